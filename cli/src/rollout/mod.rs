//! The state of a NodeRollout, as pure functions from objects to data and text. The terminal and the web page share them.

pub(crate) mod advice;
pub(crate) mod job_selector;
pub(crate) mod preview;
pub(crate) mod progress;
pub(crate) mod settings;
pub(crate) mod text;

#[cfg(test)]
mod tests;
