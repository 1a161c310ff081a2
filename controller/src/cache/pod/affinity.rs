//! What the cache keeps of a pod's node selector and required affinity. A drain reads both to tell whether the pod can move to
//! another node.

use std::collections::BTreeMap;

use drydock_drain::pods::scheduling_gate::pinned_node;
use k8s_openapi::api::core::v1::{NodeSelector, PodAffinityTerm};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

/// Limits the memory that one pod can take. A pod with a longer selector or affinity is treated as if it had none.
const MAX_RULE_BYTES: usize = 4096;

/// A selector or an affinity, stored as JSON text. It is seldom read, and the text takes far less memory than the typed value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PackedJson(Option<Box<str>>);

impl PackedJson {
    fn of(rule: Option<impl Serialize>) -> Self {
        let text = rule.and_then(|rule| serde_json::to_string(&rule).ok());
        Self(text.filter(|text| text.len() <= MAX_RULE_BYTES).map(Box::from))
    }

    pub(crate) fn unpack<T: DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_str(self.0.as_ref()?).ok()
    }
}

pub(crate) fn packed_labels<'de, D: Deserializer<'de>>(labels: D) -> Result<PackedJson, D::Error> {
    Option::<BTreeMap<String, String>>::deserialize(labels).map(PackedJson::of)
}

/// The affinity of a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "Option<SentAffinity>")]
pub struct Affinity {
    /// The one node that the required node affinity names. `None` once the pod is bound.
    ///
    /// The DaemonSet controller assigns its pods to their nodes in this way:
    /// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/controller/daemon/util/daemonset_util.go>
    pub pinned_node: Option<Box<str>>,
    /// The pod's required affinity to nodes and to pods. The cache drops it for the pod of a DaemonSet.
    pub(crate) required: PackedJson,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SentAffinity {
    node_affinity: Option<Required<NodeSelector>>,
    pod_affinity: Option<Required<Vec<PodAffinityTerm>>>,
}

#[derive(Serialize, Deserialize)]
struct Required<T> {
    #[serde(rename = "requiredDuringSchedulingIgnoredDuringExecution")]
    rule: Option<T>,
}

impl From<Option<SentAffinity>> for Affinity {
    fn from(sent: Option<SentAffinity>) -> Self {
        let sent = sent.unwrap_or_default();
        let nodes = sent.node_affinity.as_ref().and_then(|one| one.rule.as_ref());
        let is_required = nodes.is_some() || sent.pod_affinity.iter().any(|one| one.rule.is_some());
        Self {
            pinned_node: nodes.and_then(|nodes| pinned_node(&nodes.node_selector_terms).map(Box::from)),
            required: PackedJson::of(is_required.then_some(&sent)),
        }
    }
}
