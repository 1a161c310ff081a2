//! The nodes that Drydock itself depends on.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Pod;

use crate::placement::{Placement, claims, node_name};

/// The nodes that a NodeRollout ("rollout") treats specially, because Drydock's own pods run there.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OwnNodes {
    /// The nodes that run drydock-apiserver. A rollout prefers to drain them last.
    pub servers: BTreeSet<String>,
    /// The nodes with a Drydock pod that cannot move, each with the reason.
    ///
    /// Only drydock-apiserver's pods and pods with a PVC, such as those of its store, count. A rollout with `until: Deleted`
    /// or `until: Drained` does not start to drain these nodes, because they would not return to service.
    pub pinned: BTreeMap<String, String>,
}

impl OwnNodes {
    /// Finds these nodes from `placement.pods`, which must be Drydock's own pods.
    pub fn of(placement: &Placement<'_>, is_server: impl Fn(&Pod) -> bool) -> Self {
        let mut own = Self::default();
        for pod in placement.pods {
            let Some(node) = node_name(pod) else { continue };
            if is_server(pod) {
                own.servers.insert(node.to_owned());
            } else if claims(pod).next().is_none() {
                continue;
            }
            if let Err(cause) = placement.elsewhere(pod) {
                let name = pod.metadata.name.as_deref().unwrap_or_default();
                let cause = format!("Drydock's pod {name} cannot move: {cause}");
                own.pinned.insert(node.to_owned(), cause);
            }
        }
        own
    }
}
