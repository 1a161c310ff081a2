//! Checks whether the control plane and Drydock's store (its own etcd) can do without a node.
//!
//! A rollout checks this before it drains the node, and again from the drain's end until its *action* on the node, such as a
//! reboot, begins: a drain can take an hour, and so can an image pull. Each time, consistent reads have to confirm that enough
//! other members are up.

use drydock_client::noderollout::{BlockedReason, Cause, Phase};
use drydock_drain::pods;
use drydock_drain::rollout::{
    NodeActivity, RolloutPool, UnavailableReason, control_plane, entries, holds_slot, is_control_plane,
    node_to_verify,
};
use k8s_openapi::api::core::v1::Node;

use super::health::{static_pod, was_control_plane};
use super::pass::{CheckFailure, NeedsRead, PlannerPass};
use crate::cache::pod::Pod;
use crate::controllers::nodemaintenance::plan::first_names;
use crate::controllers::noderollout::children::name_of;
use crate::controllers::noderollout::model::{Explanation, PodScope};
use crate::controllers::noderollout::workloads::WorkloadKey;

/// The smallest store that is protected. A smaller one loses its majority whenever a single member is down, so waiting would not
/// help.
const MIN_STORE_MEMBERS: usize = 3;
/// How often a waiting node is checked again, in seconds. Polling is needed because the node may wait for a pod on another node,
/// and such a pod's change may queue no reconcile.
const POLL: i32 = 2;

/// The namespace and name of etcd's static pod, without the node's name that the kubelet appends.
const ETCD: &str = "kube-system/etcd";

type Check = Result<(), CheckFailure<BlockedReason>>;

/// The checks for one rollout.
pub(super) struct QuorumChecks<'a> {
    pub(super) pass: &'a PlannerPass<'a>,
    /// `None` for the Job of a rollout that has vanished.
    pub(super) pool: Option<&'a RolloutPool<'a>>,
    /// The unavailable nodes. While nodes are being chosen to start, this includes those already chosen in this pass of the
    /// planner.
    pub(super) activity: &'a NodeActivity<'a>,
}

impl QuorumChecks<'_> {
    /// Whether the node may go down.
    pub(super) fn check(&self, node: &Node) -> Check {
        let result = self.control_plane(node).and_then(|()| {
            let mut stores = self.pass.index.own_stores.iter();
            stores.try_for_each(|store| self.store(store, name_of(node)))
        });
        if result.is_err() {
            self.pass.poll(POLL);
        }
        result
    }

    fn is_exempt(&self, node: &str) -> bool {
        self.pool.is_some_and(|pool| pool.exempt().contains(node))
    }

    /// Why another node may be down now or soon; `None` if it is up. A maintenance does not count on a node that this rollout has
    /// skipped or retired (`until: Drained`).
    fn outage(&self, other: &Node) -> Option<UnavailableReason<'_>> {
        let cause = control_plane::outage(self.activity, other)?;
        (cause != UnavailableReason::Maintenance || !self.is_exempt(name_of(other))).then_some(cause)
    }

    /// Applies the rule of [`control_plane`], first to the caches and then to consistent reads.
    fn control_plane(&self, node: &Node) -> Check {
        if !is_control_plane(node) {
            return Ok(());
        }
        let (pass, name) = (self.pass, name_of(node));
        let unavailable = |other: &str, cause: &str| {
            let message = format!(
                "Only one control-plane node may be unavailable at a time. Unavailable: {other} ({cause})."
            );
            Err(CheckFailure::because(BlockedReason::Limit, message))
        };
        let others = control_plane::peers(node, pass.index.cluster.nodes.iter().copied());
        for other in others.iter().copied() {
            if let Some(cause) = self.outage(other) {
                return unavailable(name_of(other), &cause.to_string());
            }
        }
        // Check the rollouts' `status.nodes` too: a deleted Node has no labels, and its replacement may not have the
        // control-plane label yet.
        let mut started = pass.index.pools.iter().flat_map(|pool| entries(pool.rollout));
        if let Some(entry) =
            started.find(|one| was_control_plane(one) && holds_slot(one) && node_to_verify(one) != name)
        {
            let cause = if entry.phase == Phase::Failed {
                "failed"
            } else {
                "not replaced yet"
            };
            return unavailable(&entry.name, cause);
        }
        // Request all reads before returning `NeedsRead` for any, so that they are made together.
        let reads = others.iter().map(|other| {
            let other = name_of(*other);
            (
                other,
                pass.node(other),
                pass.pods(&PodScope::OnNode(other.to_owned())),
            )
        });
        for (other, live, pods) in reads.collect::<Vec<_>>() {
            if let Some(cause) = self.outage(live?.ok_or(NeedsRead)?) {
                return unavailable(other, &cause.to_string());
            }
            let is_broken = |pod: &&Pod| {
                pod.is_mirror() && control_plane::is_broken(pod.is_ready(), pod.status.phase.as_deref())
            };
            let pods = pods?;
            // Also check that a skipped or retired node still has its etcd pod. A failed action or a drain may have removed the
            // manifest, and then there is no unready pod to show that etcd is down.
            if self.is_exempt(other)
                && !has_etcd(pods)
                && has_etcd(pass.pods(&PodScope::OnNode(name.to_owned()))?)
            {
                let message = format!("The skipped control-plane node {other} has no static pod {ETCD}.");
                return Err(CheckFailure::because(BlockedReason::ControlPlane, message));
            }
            if let Some(pod) = pods.iter().find(is_broken) {
                let message = format!(
                    "Static pod {}/{} of control-plane node {other} is not ready.",
                    pod.namespace(),
                    pod.name()
                );
                return Err(CheckFailure::because(BlockedReason::ControlPlane, message));
            }
        }
        Ok(())
    }

    /// A node that runs a member of Drydock's store may go down only if a majority of the members is available on other nodes. A
    /// store with fewer than `MIN_STORE_MEMBERS` members is not checked.
    fn store(&self, store: &WorkloadKey, node: &str) -> Check {
        let (pass, (namespace, kind, name)) = (self.pass, store);
        let (listed, replicas) = (
            pass.pods(&PodScope::InNamespace(namespace.clone())),
            pass.replicas(store),
        );
        let is_member = |pod: &&Pod| pods::workload(&pod.metadata) == Some((kind.as_str(), name.as_str()));
        let members: Vec<&Pod> = listed?.iter().filter(is_member).collect();
        let size = usize::try_from(replicas?.unwrap_or_default())
            .unwrap_or_default()
            .max(members.len());
        let (here, others): (Vec<&Pod>, Vec<&Pod>) = members
            .into_iter()
            .partition(|pod| pod.spec.node_name.as_deref() == Some(node));
        if here.is_empty() || size < MIN_STORE_MEMBERS {
            return Ok(());
        }
        let outages: Vec<_> = others.iter().map(|pod| self.member_outage(pod)).collect();
        let mut down = Vec::new();
        for outage in outages {
            down.extend(outage?);
        }
        let available = others.len() - down.len();
        if available > size / 2 {
            return Ok(());
        }
        let missing = size - here.len() - others.len();
        down.extend((missing > 0).then(|| format!("{missing} without a pod")));
        let cause = if down.is_empty() {
            "Too many of the members run on this node.".to_owned()
        } else {
            format!("Unavailable: {}.", first_names(down))
        };
        let message = format!(
            "Without node {node}, Drydock's store would lose its quorum: {available} of {size} members would be left. {cause}"
        );
        Err(CheckFailure::because(
            BlockedReason::OwnStore,
            Explanation::of_cause(Cause::StoreQuorum, message),
        ))
    }

    /// A text with the member's name and why it is unavailable; `None` if it is available.
    fn member_outage(&self, member: &Pod) -> Result<Option<String>, NeedsRead> {
        let name = member.name();
        let Some(node) = member.spec.node_name.as_deref().filter(|node| !node.is_empty()) else {
            return Ok(Some(format!("{name} (not scheduled)")));
        };
        Ok(match self.pass.node(node)?.map(|live| self.outage(live)) {
            None => Some(format!("{name} (node {node} is deleted)")),
            Some(Some(cause)) => Some(format!("{name} (node {node} is {cause})")),
            Some(None) if !member.is_ready() || member.is_terminating() => {
                Some(format!("{name} (not ready on node {node})"))
            }
            Some(None) => None,
        })
    }
}

fn has_etcd(pods: &[Pod]) -> bool {
    pods.iter().any(|pod| static_pod(pod).as_deref() == Some(ETCD))
}
