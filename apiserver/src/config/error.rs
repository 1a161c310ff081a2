//! Why the command line, the environment or the configuration file is rejected.

use std::path::PathBuf;

/// An error in the configuration. Its text is what the process prints.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The command line or an environment variable cannot be parsed, or the user asked for help or the version.
    #[error("{0}")]
    Flags(#[source] clap::Error),
    /// The configuration file cannot be read.
    #[error("cannot read the configuration file {path}: {source}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The configuration file is not a valid YAML mapping, or has an unknown field or a value that cannot be parsed.
    #[error("the configuration file {path} is invalid: {text}")]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong, on one line.
        text: String,
    },
    /// A flag fails validation. For example, its value is out of range, or it needs another flag.
    #[error("{setting}: {text}")]
    Value {
        /// The flag.
        setting: &'static str,
        /// What is wrong.
        text: String,
    },
}

impl ConfigError {
    /// Creates a [`ConfigError::Value`] for the flag `setting`.
    pub fn value(setting: &'static str, text: impl Into<String>) -> Self {
        Self::Value {
            setting,
            text: text.into(),
        }
    }
}
