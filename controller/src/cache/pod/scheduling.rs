//! What the cache keeps of how a pod gets its node: whether a scheduling gate blocks the pod, and whether the pod bypasses the
//! scheduler.

use drydock_drain::pods::scheduling_gate::GATE;
use k8s_openapi::api::core::v1::PodSchedulingGate;
use serde::Deserialize;
use serde::de::IgnoredAny;

/// The scheduling gates of a pod.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "Option<Vec<PodSchedulingGate>>")]
pub struct Gates {
    /// Whether the pod has any gate.
    pub has_any: bool,
    /// Whether the pod has Drydock's gate, with which a drain keeps a DaemonSet's pod off its node.
    pub has_ours: bool,
}

impl From<Option<Vec<PodSchedulingGate>>> for Gates {
    fn from(gates: Option<Vec<PodSchedulingGate>>) -> Self {
        let gates = gates.unwrap_or_default();
        Self {
            has_any: !gates.is_empty(),
            has_ours: gates.iter().any(|gate| gate.name == GATE),
        }
    }
}

/// An entry of `metadata.managedFields`. Only its ownership of `spec.nodeName` is decoded.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SentFields {
    #[serde(default)]
    fields_v1: OwnedFields,
}

#[derive(Default, Deserialize)]
struct OwnedFields {
    #[serde(rename = "f:spec", default)]
    spec: OwnedSpecFields,
}

#[derive(Default, Deserialize)]
struct OwnedSpecFields {
    #[serde(rename = "f:nodeName")]
    node_name: Option<IgnoredAny>,
}

impl SentFields {
    /// Whether this manager has set `spec.nodeName`, and so has bypassed the scheduler. A scheduler posts a Binding instead,
    /// which leaves no such entry.
    /// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/registry/core/pod/storage/storage.go>
    pub(crate) const fn has_node_name(&self) -> bool {
        self.fields_v1.spec.node_name.is_some()
    }
}
