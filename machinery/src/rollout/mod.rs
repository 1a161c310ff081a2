//! The meaning of the spec of a NodeRollout, for the server that validates it and the controller that carries it out.

mod gates;
mod limit;
mod template;
mod windows;

pub use gates::{ClosedGate, Gates};
pub use limit::{MaxUnavailableError, max_unavailable};
pub use template::{child_spec, selector_of};
pub use windows::Windows;
