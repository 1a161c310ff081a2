//! Never worse than without Drydock, whoever drains.
//!
//! The [`comparison`] builds a plot twice. Each [`twin`] gets the same [`drainer`] and the same [`change`], and only one is protected by
//! Drydock. The [`checks`] compare their histories.

pub(crate) mod change;
pub(crate) mod checks;
pub(crate) mod comparison;
mod drainer;
mod outages;
pub(super) mod reported;
pub(super) mod twin;
