//! Makes names that tenants choose safe to print. Kubernetes lets a PDB's name, or the name in an owner reference, be almost any
//! text, of any length.
//!
//! See <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/apis/policy/validation/validation.go> and
//! <https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apimachinery/pkg/api/validation/objectmeta.go>.

use std::borrow::Cow;

use drydock_machinery::excerpt::cut;

/// The maximum length of an ordinary object's name, a DNS subdomain.
pub const MAX_NAME_BYTES: usize = 253;

/// The name, cut to [`MAX_NAME_BYTES`] so that it can be printed in a report.
pub fn truncated(name: &str) -> Cow<'_, str> {
    cut(name, MAX_NAME_BYTES)
}

/// The name with `?` for spaces and special characters, so that a crafted name cannot pose as a sentence of Drydock's advice.
pub fn sanitized(name: &str) -> String {
    truncated(name).replace(
        |one: char| !one.is_ascii_alphanumeric() && !"-.".contains(one),
        "?",
    )
}
