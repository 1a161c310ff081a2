//! The rules for a story without opt-ins and hooks, on the chart's defaults. kube-apiserver's [front](crate::front) tells them what
//! the bridge answers and what the controller writes.

use drydock_drain::requests::request_labels::BRIDGE_MANAGER;
use drydock_tests::cluster::NAMESPACE;
use http::{Method, Uri};
use serde_json::Value;

use crate::front::Target;
use crate::scenes::findings::Findings;

const WORKLOADS: [&str; 5] = [
    "pods",
    "replicasets",
    "deployments",
    "statefulsets",
    "poddisruptionbudgets",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(
    clippy::enum_variant_names,
    reason = "each rule forbids something, and is printed by its name"
)]
pub(crate) enum DefaultsRule {
    /// The bridge rejects no eviction.
    NoRejection,
    /// Nor does it while the server or the controller is down, slow or without a leader. It has its own name so that a search fails
    /// if no review has met an outage.
    NoRejectionInOutage,
    /// The bridge requests no eviction, and the controller changes no workload or pod, except to evict for a maintenance.
    NoPodChanges,
}

impl DefaultsRule {
    pub(crate) const ALL: [Self; 3] = [Self::NoRejection, Self::NoRejectionInOutage, Self::NoPodChanges];
}

/// It records every story, but only one with the defaults is judged by it.
#[derive(Default)]
pub(crate) struct Interference {
    pub(crate) has_outage: bool,
    reviews: Findings,
    has_answered: bool,
    changes: Vec<String>,
}

impl Interference {
    /// `response` is that of the bridge, if it has given one.
    pub(crate) fn reviewed(&mut self, pod: &str, response: Option<&Value>) {
        let rule = if self.has_outage {
            DefaultsRule::NoRejectionInOutage
        } else {
            DefaultsRule::NoRejection
        };
        let Some(response) = response else {
            return self.reviews.tally.count(rule, Some("passed without an answer"));
        };
        self.has_answered = true;
        let otherwise = format!("{pod} got {}", response["status"]["message"]);
        self.reviews.expect(rule, response["allowed"] == true, &otherwise);
    }

    /// Takes each call of the controller.
    pub(crate) fn called(&mut self, method: &Method, uri: &Uri) {
        let target = Target::of(uri.path());
        let is_change = match target.resource {
            "evictionrequests" => uri.query().is_some_and(|query| query.contains(BRIDGE_MANAGER)),
            resource => WORKLOADS.contains(&resource) && target.subresource != "eviction",
        };
        if is_change && method != Method::GET && target.namespace != NAMESPACE {
            self.changes.push(format!("{method} {uri}"));
        }
    }

    pub(crate) fn judge(self) -> Findings {
        let mut findings = self.reviews;
        if self.has_answered || !self.changes.is_empty() {
            let otherwise = self.changes.join(", ");
            findings.expect(DefaultsRule::NoPodChanges, self.changes.is_empty(), &otherwise);
        }
        findings
    }
}
