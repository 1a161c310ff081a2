//! Finds the waiting nodes of a rollout that have a *protected* pod: one that the rollout's template does not let a drain evict.
//!
//! No eviction starts on such a node, so starting it would only keep it cordoned until its drain times out. It therefore does not
//! start. The exception is a node whose protected pods are all expected to finish, because they are *busy* (they have a do-not-evict
//! annotation) or an EvictionHook waits for them. A node for CI always has such pods, until a cordon keeps new ones away.

use std::collections::{BTreeMap, BTreeSet};

use drydock_drain::interceptors::ProtectionLift;
use drydock_drain::plan::{OptionsOwner, Protection};
use drydock_drain::rollout::{PostponedNodes, RolloutMember, RolloutPool, is_control_plane};

use super::index::{drain_rules, protection};
use super::limits::StartObstacle;
use super::pass::{NeedsRead, PlannerPass};
use crate::cache::pod::Pod;
use crate::controllers::nodemaintenance::observe::pod_properties;
use crate::controllers::noderollout::children::name_of;
use crate::controllers::noderollout::model::PodScope;

/// How often to look again, in seconds, while a protected pod keeps a node from starting. A change of that pod or of its
/// interceptors queues no reconcile.
const POLL: i32 = 5;

/// A pod that keeps its node from starting.
struct BlockingPod<'a> {
    pod: &'a Pod,
    protection: Protection,
    lift: ProtectionLift,
}

/// The waiting nodes of one rollout that have a protected pod.
#[derive(Default)]
pub(super) struct ProtectedNodes<'a> {
    /// The nodes that do not start, each with the first of its blocking pods by name, so that the message stays the same.
    blocked: BTreeMap<&'a str, BlockingPod<'a>>,
    /// The nodes with a protected pod that is expected to finish.
    finishing: BTreeSet<&'a str>,
}

impl<'a> ProtectedNodes<'a> {
    pub(super) fn of(pass: &PlannerPass<'a>, pool: &RolloutPool<'a>) -> Result<Self, NeedsRead> {
        let (pods, mut nodes) = (pass.index.protected_pods(pool), Self::default());
        if pods.is_empty() {
            return Ok(nodes);
        }
        let interceptors = pass.interceptors(pool.rollout, pods)?;
        for (pod, protection) in pods {
            let interception = interceptors.get(pod.uid()).cloned().unwrap_or_default();
            if interception.lift == ProtectionLift::Lifted {
                continue;
            }
            let node = pod.spec.node_name.as_deref().unwrap_or_default();
            let comes_first = |other: &BlockingPod<'_>| {
                (pod.namespace(), pod.name()) < (other.pod.namespace(), other.pod.name())
            };
            if interception.has_wait_hook || pod.busy().is_some_and(|busy| busy.lasts(pass.now)) {
                nodes.finishing.insert(node);
            } else if nodes.blocked.get(node).is_none_or(comes_first) {
                let (protection, lift) = (*protection, interception.lift);
                nodes.blocked.insert(
                    node,
                    BlockingPod {
                        pod,
                        protection,
                        lift,
                    },
                );
                pass.poll(POLL);
            }
        }
        Ok(nodes)
    }

    /// Adds the nodes to those that the rollout's order puts last.
    pub(super) fn postpone(&self, postponed: &mut PostponedNodes) {
        postponed
            .protected
            .extend(self.blocked.keys().copied().map(str::to_owned));
        postponed
            .finishing
            .extend(self.finishing.iter().copied().map(str::to_owned));
    }

    /// The members among `due` that a protected pod keeps from starting.
    ///
    /// Unless the action is a reboot, it may upgrade the kubelet, and a worker must not be newer than the control plane. So the
    /// workers of a zone also wait for a control-plane node of that zone, except for a retry.
    pub(super) fn held<'m>(&self, pool: &RolloutPool<'_>, due: &[&RolloutMember<'m>]) -> BTreeSet<&'m str> {
        let is_blocked = |member: &RolloutMember<'_>| self.blocked.contains_key(member.name);
        let is_worker = |member: &RolloutMember<'_>| !member.node.is_some_and(is_control_plane);
        let may_upgrade = pool.rollout.spec.action.reboot.is_none();
        let leading = due
            .iter()
            .filter(|member| may_upgrade && is_blocked(member) && !is_worker(member));
        let zones: BTreeSet<&str> = leading.map(|member| pool.zone(member)).collect();
        let held = due.iter().filter(|member| {
            is_blocked(member)
                || (is_worker(member) && member.entry.is_none() && zones.contains(pool.zone(member)))
        });
        held.map(|member| member.name).collect()
    }

    /// Why the rollout is blocked, if protected pods keep every one of these members from starting.
    pub(super) fn obstacle(
        &self,
        pool: &RolloutPool<'_>,
        due: &[&RolloutMember<'_>],
    ) -> Option<StartObstacle> {
        let (rollout, held) = (pool.rollout, self.held(pool, due));
        if held.len() < due.len() {
            return None;
        }
        let blocked: Vec<_> = held
            .iter()
            .filter_map(|node| self.blocked.get_key_value(*node))
            .collect();
        let (
            node,
            BlockingPod {
                pod,
                protection,
                lift,
            },
        ) = blocked.first()?;
        let others = match (blocked.len(), held.len() - blocked.len()) {
            (1, 0) => String::new(),
            (count, 0) => format!(" All {count} waiting nodes have a protected pod."),
            _ => {
                " The workers wait for the control-plane nodes, since the action may upgrade them.".to_owned()
            }
        };
        let message = format!(
            "Node {node} does not start because of pod {}/{}.{others} {} {}",
            pod.namespace(),
            pod.name(),
            protection.describe(&drain_rules(rollout).spec, &pod_properties(pod).profile(), lift),
            protection.advise(OptionsOwner::Rollout(name_of(rollout)))
        );
        Some((protection.reason().as_str().into(), message.into()))
    }
}

/// Confirms that this round has considered all protected pods that a live list shows on the node.
pub(super) fn confirm<'a>(
    pass: &PlannerPass<'a>,
    pool: &RolloutPool<'a>,
    node: &str,
) -> Result<(), NeedsRead> {
    let rules = drain_rules(pool.rollout);
    let live = pass.pods(&PodScope::OnNode(node.to_owned()))?.iter();
    let mut unseen: BTreeSet<&str> = live
        .filter(|pod| protection(&rules, pod).is_some())
        .map(Pod::uid)
        .collect();
    for (pod, _) in pass.index.protected_pods(pool) {
        unseen.remove(pod.uid());
    }
    unseen.is_empty().then_some(()).ok_or(NeedsRead)
}
