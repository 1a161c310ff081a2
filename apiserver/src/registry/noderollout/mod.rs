//! NodeRollout: its [`REGISTRATION`], and its rules in [`NodeRolloutStrategy`].

mod columns;
mod status;
mod strategy;
mod trigger;
mod validation;

use drydock_proto::kinds::noderollout::KIND;
use serde_json::json;

use super::registration::{Registration, Sample};
use super::resource::Capabilities;
use super::served_version::Table;
pub use strategy::NodeRolloutStrategy;

/// The kind as the server serves it.
pub static REGISTRATION: Registration = Registration::new(
    KIND,
    |_| Box::new(NodeRolloutStrategy),
    &[Table {
        columns: &columns::COLUMNS,
        cells: columns::cells,
    }],
    Capabilities::NONE,
    SAMPLE,
);

const SAMPLE: Sample = Sample {
    name: |n| format!("pool-{n}"),
    spec: |n| {
        let requirement = json!({ "key": "pool", "operator": "In", "values": [n.to_string()] });
        json!({ "nodeSelector": { "nodeSelectorTerms": [{ "matchExpressions": [requirement] }] } })
    },
    change: || json!({ "topologyKey": "rack" }),
};

#[cfg(test)]
mod tests;
