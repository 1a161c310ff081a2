//! Finds out whether a pod is *pinned*: whether it can run on no node but its current one, as with a local volume.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock};

use drydock_connect::objects::Api;
use drydock_drain::leaves_last::{NodePin, confining_terms, is_met_by, node_criteria, nodes_of};
use drydock_drain::pods::workload;
use k8s_openapi::api::core::v1::{Node, NodeSelector, PersistentVolume, PersistentVolumeClaim};
use kube::ResourceExt;
use tokio::time::{Instant, timeout_at};

use crate::cache::context::Context;
use crate::cache::pod::{Pod, Volume};
use crate::cache::stores::Stores;
use crate::runtime::api::find;
use crate::runtime::informer::Store;
use crate::runtime::sync::lock;

/// How many volumes are cached at most. The cache is cleared when it is full, which only costs further reads.
const MAX_VOLUMES: usize = 10_000;

/// A cache of each `PersistentVolume`'s node affinity. The volumes are not watched, but read one by one when a decision needs
/// them, because the controller's RBAC role allows only `get` on them.
#[derive(Debug, Default)]
pub(super) struct NodePins {
    pub(super) claims: OnceLock<Store<PersistentVolumeClaim>>,
    /// The nodes that each volume is limited to, by the UID of its PVC.
    volumes: Mutex<HashMap<Option<String>, Option<NodeSelector>>>,
}

fn volume_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.volume_name.as_deref()
}

impl NodePins {
    /// The pod's bound PVCs. The PVC of an ephemeral volume is left out, since it is deleted with the pod.
    fn claims(&self, pod: &Pod) -> Vec<Arc<PersistentVolumeClaim>> {
        let claims = pod.spec.volumes.iter().filter_map(|volume| match volume {
            Volume::Claim(name) => self.claims.get()?.get(pod.namespace(), name),
            _ => None,
        });
        claims.filter(|claim| volume_name(claim).is_some()).collect()
    }

    /// Why the pod can run only on `node`, as far as that is known without an API call; `None` if the pod is not pinned.
    /// `NodePin::Unread` means that the answer depends on a volume that is not cached.
    pub(super) fn known(&self, stores: &Stores, pod: &Pod, node: &str) -> Option<NodePin> {
        let (claims, template) = (self.claims(pod), pod.spec.placement());
        if claims.is_empty() && template.is_none() {
            return None;
        }
        let (template, known) = (template.unwrap_or_default(), lock(&self.volumes));
        let volumes = claims.iter().filter_map(|claim| {
            Some((
                claim.metadata.name.as_deref()?,
                known.get(&claim.metadata.uid)?.as_ref()?,
            ))
        });
        let volumes: Vec<_> = volumes.collect();
        let others = stores.other_nodes(node_criteria(&template, &volumes), node);
        let unread = claims
            .iter()
            .find(|claim| !known.contains_key(&claim.metadata.uid));
        match (
            NodePin::of(&template, &volumes, others.iter().map(Arc::as_ref)),
            unread,
        ) {
            (None | Some(NodePin::Labels), Some(claim)) => Some(NodePin::Unread(claim.name_any())),
            (pin, _) => pin,
        }
    }

    /// As [`Self::known`], but first reads the volumes that are not cached.
    pub(super) async fn read(
        &self,
        context: &Context,
        pod: &Pod,
        node: &str,
        until: Instant,
    ) -> Option<NodePin> {
        let known = self.known(&context.stores, pod, node);
        if !matches!(known, Some(NodePin::Unread(_))) {
            return known;
        }
        let volumes: Api<PersistentVolume> = Api::all(context.clients.host.clone());
        for claim in self.claims(pod) {
            if lock(&self.volumes).contains_key(&claim.metadata.uid) || until <= Instant::now() {
                continue;
            }
            let read = Box::pin(find(&volumes, volume_name(&claim).unwrap_or_default()));
            if let Ok(Ok(volume)) = timeout_at(until, read).await {
                let mut known = lock(&self.volumes);
                if known.len() >= MAX_VOLUMES {
                    known.clear();
                }
                known.insert(claim.uid(), volume.as_ref().and_then(nodes_of).cloned());
            }
        }
        self.known(&context.stores, pod, node)
    }

    /// Whether required pod affinity ties the pod's replacement to the current node, because it must run beside pods of other
    /// workloads that are pinned there. Each of those other pods counts as pinned only if `counts` accepts its `NodePin`.
    pub(super) async fn is_tied(
        &self,
        context: &Context,
        pod: &Pod,
        counts: fn(&NodePin, &Node) -> bool,
        until: Instant,
    ) -> bool {
        let (stores, name) = (&context.stores, pod.spec.node_name.as_deref().unwrap_or_default());
        let template = pod
            .spec
            .placement()
            .filter(|one| one.affinity.iter().any(|all| all.pod_affinity.is_some()));
        let Some((template, node)) = template.zip(stores.nodes.get("", name)) else {
            return false;
        };
        let others = stores.other_nodes(node_criteria(&template, &[]), name);
        let terms = confining_terms(&template, &node, others.iter().map(Arc::as_ref));
        for term in terms {
            let mut needed = stores.candidates_of_term(term, pod);
            needed.retain(|other| {
                !other.is_terminal() && is_met_by(term, &pod.metadata, &other.metadata, &node)
            });
            // `needed` holds the pods that satisfy the affinity term. Those that have a node must all be on this node. An
            // unscheduled pod is exempt from that test, because it may be the pending replacement of a pod that has already left
            // this node.
            let mut is_tied = needed
                .iter()
                .flat_map(|other| &other.spec.node_name)
                .all(|node| node == name);
            needed.retain(|other| workload(&other.metadata) != workload(&pod.metadata));
            is_tied &= !needed.is_empty();
            for other in needed {
                is_tied = is_tied
                    && self
                        .read(context, &other, name, until)
                        .await
                        .is_some_and(|pin| counts(&pin, &node));
            }
            if is_tied {
                return true;
            }
        }
        false
    }
}
