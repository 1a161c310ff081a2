//! Finds the nodes whose drain a PDB would block, so that a NodeRollout can drain them later.
//!
//! A *surge* starts a pod's replacement before the eviction. The extra healthy pod can make the PDB allow a disruption.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::budgets::{EvictionHealth, PdbVerdict, exempts, verdict};
use crate::pods;

/// A pod that a PDB selects.
#[derive(Debug, Clone, Copy)]
pub struct PdbPod<'a> {
    pub metadata: &'a ObjectMeta,
    pub node: Option<&'a str>,
    /// Its health, as the eviction API judges it.
    pub health: EvictionHealth,
}

/// The nodes with a pod whose eviction would be rejected even after a surge, because its PDB allows no disruption or because it
/// has several PDBs.
///
/// DaemonSet pods and static pods do not count.
#[derive(Debug, Default)]
pub struct BlockedNodes {
    /// The names of the blocked nodes.
    pub names: BTreeSet<String>,
    /// The names of the pods that the PDBs added so far select, by namespace. Used to detect a pod with two PDBs.
    pdb_pods: BTreeMap<String, HashSet<String>>,
}

impl BlockedNodes {
    /// Adds the nodes that this PDB blocks. `selected` are the PDB's pods, and `is_surged` says whether the pod at an index gets
    /// a surge.
    ///
    /// `is_in_use` says that a rollout is working on a node that ran pods of the PDB's workloads. A PDB that has merely used up
    /// its allowed disruptions then does not count as blocking, since they should come back when that node is done.
    pub fn add(
        &mut self,
        budget: &PodDisruptionBudget,
        selected: &[PdbPod<'_>],
        is_in_use: bool,
        is_surged: impl Fn(usize) -> bool,
    ) {
        let (allows_no_disruption, opens_with_another_pod) = match verdict(budget) {
            PdbVerdict::Allows(_) | PdbVerdict::NotObserved => (false, false),
            PdbVerdict::Exhausted { .. } if is_in_use => (false, false),
            PdbVerdict::NotComputable(_) => (true, false),
            PdbVerdict::Exhausted { .. } | PdbVerdict::Never { .. } => {
                let mut status = budget.status.iter();
                (
                    true,
                    status.any(|status| status.current_healthy >= status.desired_healthy),
                )
            }
        };
        let guarded = self
            .pdb_pods
            .entry(budget.metadata.namespace.clone().unwrap_or_default())
            .or_default();
        // `is_surged` may scan all nodes, so cache its result by the pod's owner, such as its ReplicaSet. One result for the
        // whole PDB would not do, because a canary may get no surge although the stable pods do.
        let mut surged = HashMap::new();
        for (index, pod) in selected.iter().enumerate() {
            if pod.health == EvictionHealth::NotRunning
                || pods::is_daemon_set_pod(pod.metadata)
                || pods::is_static(pod.metadata)
            {
                continue;
            }
            // The eviction API rejects a pod that has two PDBs. See
            // <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/registry/core/pod/storage/eviction.go>.
            let has_two = !guarded.insert(pod.metadata.name.clone().unwrap_or_default());
            let owner = pods::controller(pod.metadata).map(|owner| (&owner.kind, &owner.name));
            let mut is_freed = || {
                opens_with_another_pod
                    && pod.health == EvictionHealth::Ready
                    && *surged.entry(owner).or_insert_with(|| is_surged(index))
            };
            if has_two || (allows_no_disruption && !exempts(budget, pod.health) && !is_freed()) {
                self.names.extend(pod.node.map(str::to_owned));
            }
        }
    }
}
