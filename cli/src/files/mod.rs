//! Reads the files that users name: dumps and manifests, and the values of Drydock's chart.

pub(crate) mod dump;
pub(crate) mod values;
