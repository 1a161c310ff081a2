//! Why the process is not fit to serve or to act.

use std::fmt;

/// One reason. It displays with its cause, for the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unfit {
    /// What is wrong, in words that anybody may read.
    pub what: String,
    /// The underlying error, which can name objects.
    pub cause: Option<String>,
}

impl Unfit {
    pub(crate) fn new(what: impl Into<String>) -> Self {
        Self {
            what: what.into(),
            cause: None,
        }
    }
}

impl fmt::Display for Unfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cause {
            Some(cause) => write!(f, "{}: {cause}", self.what),
            None => f.write_str(&self.what),
        }
    }
}
