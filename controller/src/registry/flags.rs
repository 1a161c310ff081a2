//! Types that the flags of all controllers share.

pub(crate) use drydock_machinery::duration::GoDuration;

/// The value of a flag is invalid.
#[derive(Debug, thiserror::Error)]
#[error("--{flag}: {message}")]
pub struct InvalidFlag {
    flag: &'static str,
    message: String,
}

impl InvalidFlag {
    /// Creates the error. `flag` is the flag's name without the leading dashes.
    pub fn new(flag: &'static str, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { flag, message }
    }
}
