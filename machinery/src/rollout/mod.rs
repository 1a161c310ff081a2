//! The meaning of the spec of a NodeRollout, for the server that validates it and the controller that carries it out.

mod condition;
mod gate_sources;
mod gates;
mod limit;
mod template;
mod trigger;
mod warnings;
mod windows;

pub use gates::{ClosedGate, Gates};
pub use limit::{MaxUnavailableError, max_unavailable};
pub use template::maintenance_spec;
pub use template::{child_spec, immutable_options, mutable_options, selector_of};
pub use trigger::CompiledTrigger;
pub use warnings::expression_warnings;
pub use windows::Windows;
