//! EvictionHook: its [`REGISTRATION`], and its rules in [`EvictionHookStrategy`].

mod columns;
mod strategy;
mod validation;
mod warnings;

use drydock_proto::kinds::evictionhook::KIND;
use serde_json::json;

use super::registration::{Registration, Sample};
use super::resource::Capabilities;
use super::served_version::Table;
pub use strategy::EvictionHookStrategy;

/// The kind as the server serves it.
pub static REGISTRATION: Registration = Registration::new(
    KIND,
    |_| Box::new(EvictionHookStrategy),
    &[Table {
        columns: &columns::COLUMNS,
        cells: columns::cells,
    }],
    Capabilities::NONE,
    SAMPLE,
);

const SAMPLE: Sample = Sample {
    name: |n| format!("hook-{n}"),
    spec: |_| json!({ "podSelector": { "matchLabels": { "app": "ci" } }, "timeoutSeconds": 60, "wait": {} }),
    change: || json!({ "timeoutSeconds": 5 }),
};

#[cfg(test)]
mod tests;
