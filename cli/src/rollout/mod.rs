//! Pure functions that turn a NodeRollout and its nodes into data and text, for the terminal and the web page.

pub(crate) mod advice;
pub(crate) mod job_selector;
pub(crate) mod preview;
pub(crate) mod progress;
pub(crate) mod record;
pub(crate) mod settings;
pub(crate) mod text;

#[cfg(test)]
mod tests;
