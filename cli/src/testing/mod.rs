//! What the unit tests share.

pub(crate) mod golden;
pub(crate) mod mock;
#[path = "../../../connect/src/objects/odd_values.rs"]
pub(crate) mod odd_values;
