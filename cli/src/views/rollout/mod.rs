//! A NodeRollout's progress, advice, record and settings.

pub(crate) mod advice;
pub(crate) mod progress;
pub(crate) mod record;
pub(crate) mod settings;
pub(crate) mod text;
