//! A named format of strings.

/// A named format.
#[derive(Debug, Clone, Copy)]
pub struct Format {
    pub name: &'static str,
    /// The length of its pattern, as costs count it.
    pub(in crate::policy_expression) pattern: u64,
    pub(in crate::policy_expression) errors: fn(&str) -> Vec<String>,
}

impl PartialEq for Format {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}
