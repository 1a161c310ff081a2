//! Judges Drydock's installation by the objects that it consists of.

pub mod bridge;
pub mod components;
pub mod liveness;
