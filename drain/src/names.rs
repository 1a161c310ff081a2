//! Makes names that tenants choose safe to print. Kubernetes lets the name of a PDB or of an owner be almost any text, of any
//! length.

use std::borrow::Cow;

use drydock_machinery::excerpt::cut;

/// No name of an ordinary object is longer.
pub const MAX_NAME_BYTES: usize = 253;

/// The name, cut to a length that a report can repeat.
#[must_use]
pub fn truncated(name: &str) -> Cow<'_, str> {
    cut(name, MAX_NAME_BYTES)
}

/// The name with `?` for spaces and special characters, so that a crafted name cannot pose as a sentence of Drydock's advice.
pub(crate) fn sanitized(name: &str) -> String {
    truncated(name).replace(
        |one: char| !one.is_ascii_alphanumeric() && !"-.".contains(one),
        "?",
    )
}
