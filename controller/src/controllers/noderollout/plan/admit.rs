//! Decides which waiting nodes of a rollout start their drain now, or why none does.
//!
//! The nodes that a rollout processes are the *members* of its *pool*. A member that is in progress or has failed has an *entry*
//! in `status.nodes`. The rollout has one *slot* for each node that `maxUnavailable` allows to be out of service. A *window* is a
//! maintenance window from `spec.windows`. A member is *active* while it is in progress. A *pass* is one run of the planner. A
//! pass can ask for live (uncached) reads, and another pass follows once they are made.

use drydock_client::nodeagent::{DUTIES_ANNOTATION, Duty};
use drydock_client::nodemaintenance::DaemonSetPods;
use drydock_client::noderollout::{
    BlockedReason, Cause, GateTime, MAX_LISTED_NODES, NodeReason, NodeRollout, Phase, RolloutNode, Until,
    Workload,
};
use drydock_drain::maintenance::agent::Agent;
use drydock_drain::nodes::reboots;
use drydock_drain::plan::after;
use drydock_drain::rollout::{
    PostponedNodes, RolloutMember, RolloutNodeMetadata, RolloutPool, UnavailableReason, until,
};
use drydock_machinery::rollout::Windows;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;

use super::limits::{Limits, StartObstacle};
use super::pass::{CheckFailure, NeedsRead, PlannerPass};
use super::phases::job_run::unfinished_pod;
use super::protected::{self, ProtectedNodes};
use super::queue::Queue;
use super::quorum::QuorumChecks;
use super::record::recorded_bytes;
use super::{confirm, health, trigger};
use crate::cache::node_state;
use crate::cache::pod::Pod;
use crate::controllers::nodemaintenance::plan::first_names;
use crate::controllers::noderollout::children::{child_name, name_of, uid_of};
use crate::controllers::noderollout::model::{Explanation, PodScope};
use crate::controllers::noderollout::workloads::{DAEMON_SET, MAX_RECORDED};
use crate::runtime::conditions::whole_seconds;

/// No node is added to the status while the workloads and pods recorded there take more bytes than this. The limit is meant to
/// keep the rollout small enough to be stored.
const MAX_WORKLOAD_BYTES: usize = 192 * 1024;
/// Once this many members of a zone need live reads for `check`, such as the reads for `spec.gates`, the pass checks no
/// further member.
const GATE_BATCH: usize = 32;
/// How often to check again, in seconds, when a start waits for something whose change queues no reconcile.
const POLL: i32 = 2;

/// The result of deciding which nodes start.
#[derive(Debug, Default)]
pub(super) struct StartDecision {
    pub(super) starts: Vec<RolloutNode>,
    /// A reason why nodes do not start, for the rollout's condition `Blocked`.
    pub(super) obstacle: Option<StartObstacle>,
}

/// The failed nodes that are not listed in `spec.skippedNodes`.
pub(super) fn failures<'a>(rollout: &NodeRollout, entries: &'a [RolloutNode]) -> Vec<&'a RolloutNode> {
    let failed = entries.iter().filter(|entry| entry.phase == Phase::Failed);
    failed
        .filter(|entry| !rollout.spec.skipped_nodes.contains(&entry.name))
        .collect()
}

/// Whether these failed nodes stop the rollout: they exceed `maxFailed`, or the action seems to replace nodes without end.
pub(super) fn is_stopped(rollout: &NodeRollout, failed: &[&RolloutNode]) -> bool {
    failed.len() > usize::try_from(rollout.spec.max_failed.unwrap_or_default()).unwrap_or_default()
        || failed
            .iter()
            .any(|one| one.reason == NodeReason::ReplacementDeleted.as_str())
}

/// The message about the failed nodes.
pub(super) fn describe_failures(failed: &[&RolloutNode]) -> String {
    if let [one] = failed {
        return format!("Node {} has failed; retry or skip it. {}", one.name, one.message);
    }
    let names = failed.iter().map(|one| format!("{} ({})", one.name, one.reason));
    format!("Nodes have failed; retry or skip them: {}.", first_names(names))
}

/// When the next window opens; `None` while one is open, or if the rollout has no windows.
pub(super) fn next_window(rollout: &NodeRollout, now: Timestamp) -> Result<Option<Timestamp>, String> {
    let windows = Windows::parse(&rollout.spec.windows).map_err(|errors| errors.to_string())?;
    Ok(windows.next_opening(now))
}

/// Starts as many members as the limits allow. `entries` are the status entries of the started nodes, as updated in this pass.
pub(super) fn admit<'a>(
    pass: &PlannerPass<'a>,
    limits: &mut Option<Limits<'a>>,
    pool: &'a RolloutPool<'a>,
    entries: &[RolloutNode],
) -> Result<StartDecision, NeedsRead> {
    let rollout = pool.rollout;
    let blocked = |obstacle| {
        Ok(StartDecision {
            starts: Vec::new(),
            obstacle,
        })
    };
    let failed = failures(rollout, entries);
    let is_stopped = is_stopped(rollout, &failed);
    // `maxFailed` does not stop a retry that a user has asked for. A waiting member is a retry if it already has an entry.
    let may_start = |member: &RolloutMember<'_>| {
        pool.is_waiting(member)
            && (member.entry.is_some() || !is_stopped)
            && trigger::is_due(pass, rollout, member)
    };
    let due: Vec<_> = pool.members.iter().filter(|member| may_start(member)).collect();
    if due.is_empty() {
        let failure =
            (!failed.is_empty()).then(|| (BlockedReason::NodeFailed, describe_failures(&failed).into()));
        return blocked(failure);
    }
    if let Err(obstacle) = check_schedule(rollout, pass.now) {
        // A closed window must not hide that the next one will start no node. An alert would miss that if the windows are short.
        let protected = match obstacle.0 {
            BlockedReason::Window => ProtectedNodes::of(pass, pool)?.obstacle(pool, &due),
            _ => None,
        };
        return blocked(protected.or(Some(obstacle)));
    }
    let active: Vec<_> = pool.members.iter().filter(|member| member.is_active()).collect();
    if active.len() >= pool.limit() {
        return blocked(None);
    }
    if pass.index.cache_failure().is_some() {
        pass.poll(POLL);
        return Err(NeedsRead);
    }
    // drydock-apiserver's node normally goes last. But a rollout with a trigger and windows orders its nodes by the first window
    // in which each could have started, so other nodes can come after drydock-apiserver's. Start none of them while
    // drydock-apiserver's node is active.
    let is_by_window = rollout.spec.trigger.is_some() && !rollout.spec.windows.is_empty();
    if is_by_window
        && active
            .iter()
            .any(|member| pass.index.own.servers.contains(member.name))
    {
        return blocked(None);
    }
    let protected = ProtectedNodes::of(pass, pool)?;
    if let Some(obstacle) = protected.obstacle(pool, &due) {
        return blocked(Some(obstacle));
    }
    let mut postponed = pass.index.postponed(rollout);
    protected.postpone(&mut postponed);
    let mut waiting = pool.order(&pass.index.own, &postponed);
    let held = protected.held(pool, &due);
    waiting.retain(|member| may_start(member) && !held.contains(member.name));
    // With a `topologyKey`, nodes are processed one zone at a time. If the Nodes of all active members are deleted, the current
    // zone is unknown, so start no node.
    let known = active.iter().find(|member| member.node.is_some());
    if known.is_none() && !active.is_empty() && !rollout.spec.topology_key.is_empty() {
        return blocked(None);
    }
    waiting.retain(|member| known.is_none_or(|known| pool.zone(known) == pool.zone(member)));
    let limits = limits.get_or_insert_with(|| Limits::of(pass));
    let mut obstacle = None;
    for zone in next_zones(pass, pool, &waiting) {
        let decision = choose(pass, limits, pool, entries, zone, &postponed, active.len())?;
        obstacle = obstacle.or(decision.obstacle).filter(|_| active.is_empty());
        if !decision.starts.is_empty() {
            let starts = decision.starts;
            return Ok(StartDecision { starts, obstacle });
        }
    }
    // A failed node keeps its slot, so what keeps it from its retry also keeps the others waiting.
    let retries: Vec<_> = due
        .into_iter()
        .filter(|one| one.entry.is_some() && active.is_empty())
        .collect();
    blocked(protected.obstacle(pool, &retries).or(obstacle))
}

/// The waiting members of each zone that may start nodes now, in order.
///
/// Normally that is only the first zone. But a rollout with a trigger and windows groups its zones by the earliest window in
/// which one of their nodes could have started, and the first zone of each group may start nodes. Otherwise a node that cannot
/// start would keep its zone at the front, and block all other zones for ever.
fn next_zones<'w, 'a>(
    pass: &PlannerPass<'a>,
    pool: &RolloutPool<'a>,
    waiting: &'w [&'w RolloutMember<'a>],
) -> Vec<&'w [&'w RolloutMember<'a>]> {
    let windows = pool.first_windows(&pass.index.own);
    let mut zones: Vec<_> = waiting.chunk_by(|a, b| pool.zone(a) == pool.zone(b)).collect();
    zones.dedup_by_key(|zone| zone.iter().filter_map(|one| windows.get(one.name)).min());
    zones
}

fn check_schedule(rollout: &NodeRollout, now: Timestamp) -> Result<(), StartObstacle> {
    if rollout.spec.paused == Some(true) {
        return Err((BlockedReason::Paused, "The rollout is paused.".into()));
    }
    match next_window(rollout, now) {
        Ok(None) => Ok(()),
        Ok(Some(at)) => Err((
            BlockedReason::Window,
            format!("The next window opens at {at}.").into(),
        )),
        Err(error) => Err((
            BlockedReason::Window,
            format!("The windows are invalid: {error}").into(),
        )),
    }
}

/// Starts the waiting members of one zone in order, and skips the members that cannot start.
fn choose<'a>(
    pass: &PlannerPass<'a>,
    limits: &mut Limits<'a>,
    pool: &'a RolloutPool<'a>,
    entries: &[RolloutNode],
    waiting: &[&RolloutMember<'a>],
    postponed: &PostponedNodes,
    mut active: usize,
) -> Result<StartDecision, NeedsRead> {
    let is_server =
        |member: &RolloutMember<'_>| member.entry.is_none() && pass.index.own.servers.contains(member.name);
    let follows_others = |server: &RolloutMember<'_>, starts: &[RolloutNode]| {
        let mut ahead = waiting.iter().take_while(|other| other.name != server.name);
        ahead.any(|other| !is_server(other) && starts.iter().all(|start| start.name != other.name))
    };
    let mut bytes: usize = entries.iter().map(recorded_bytes).sum();
    let mut decision = StartDecision::default();
    let (mut is_known, mut unread) = (true, 0);
    let mut queue = Queue::new(pass.index, pool, waiting, postponed, &limits.started);
    while let Some(member) = queue.pop() {
        let Some(node) = member.node else { continue };
        if active >= pool.limit() || unread >= GATE_BATCH {
            break;
        }
        let is_replacement = entries.iter().any(|entry| entry.replacement == member.name);
        if is_replacement || (is_server(member) && follows_others(member, &decision.starts)) {
            continue;
        }
        // drydock-apiserver's node waits until the rollout's active nodes have finished. Meanwhile, start no node that comes
        // after it in the order. Otherwise newly triggered nodes could keep the slots busy, and this node would wait for ever.
        if is_server(member) && active > 0 {
            break;
        }
        let is_full = entries.len() + decision.starts.len() >= MAX_LISTED_NODES || bytes > MAX_WORKLOAD_BYTES;
        if is_full && member.entry.is_none() {
            let message =
                "The rollout's status is too large to list another node. Retry or skip failed nodes.";
            decision.obstacle = Some((BlockedReason::NodeFailed, message.into()));
            break;
        }
        // If there is no slot for this member, skip it, and do not build a message about that. An obstacle has been found
        // already, so the message would not be reported, and thousands of members may be waiting.
        if decision.obstacle.is_some() && limits.is_full(pool, node) {
            continue;
        }
        match check(pass, limits, pool, member, node) {
            Err(CheckFailure::NeedsRead) => (is_known, unread) = (false, unread + 1),
            // All members share the Job template, so no other member can start either.
            Err(CheckFailure::Because(reason @ BlockedReason::JobTemplate, explanation)) => {
                decision.obstacle = Some((reason, explanation));
                break;
            }
            Err(CheckFailure::Because(reason, explanation)) => {
                decision.obstacle.get_or_insert((reason, explanation));
            }
            Ok(()) => {
                if let Some(closed) = pass.closed_cluster_gate(pool.rollout, &GateTime::Before)? {
                    decision.obstacle = Some((BlockedReason::Gate, closed));
                    break;
                }
                // Take the slot even if `start` still needs live reads, so that a single pass requests the reads for all nodes
                // that will start.
                let start = start(pass, limits, pool, member, node);
                limits.take(pool, node);
                queue.start(node);
                active += 1;
                is_known &= start.is_ok();
                bytes += start.as_ref().map_or(0, recorded_bytes);
                decision.starts.extend(start);
                if is_server(member) {
                    break;
                }
            }
        }
    }
    if let Some(name) = queue.deadlock_risk.filter(|_| decision.starts.is_empty()) {
        let message = format!(
            "Node {name} waits for another drain. That drain uses the disruptions that PDBs or hook groups \
             allow for this node's stateful pods, so each drain could end up waiting for the other."
        );
        decision
            .obstacle
            .get_or_insert((BlockedReason::Limit, message.into()));
    }
    if !is_known {
        pass.poll(1);
        return Err(NeedsRead);
    }
    Ok(decision)
}

/// Looks for an obstacle to the member's start. The caller checks the gates that query Prometheus or test other objects.
fn check(
    pass: &PlannerPass<'_>,
    limits: &Limits<'_>,
    pool: &RolloutPool<'_>,
    member: &RolloutMember<'_>,
    node: &Node,
) -> Result<(), CheckFailure<BlockedReason>> {
    let (rollout, name) = (pool.rollout, member.name);
    let obstacle = |reason, explanation| Err(CheckFailure::Because(reason, explanation));
    if let Some(other) = other_maintenance(limits, rollout, member, node) {
        return obstacle(
            BlockedReason::OtherMaintenance,
            format!("Node {name} is {other}.").into(),
        );
    }
    let pods = rollout
        .spec
        .action
        .job
        .iter()
        .flat_map(|_| pass.index.pods_on(name));
    if let Some(message) = unfinished_pod(rollout, pods.collect::<Vec<_>>().iter().map(|pod| &**pod)) {
        return obstacle(
            BlockedReason::NodeFailed,
            format!("Node {name} waits for its earlier Job. {message}").into(),
        );
    }
    if let Err((reason, explanation)) = limits.check(pool, node) {
        return obstacle(reason, explanation);
    }
    let (pool, activity) = (Some(pool), &limits.activity);
    QuorumChecks { pass, pool, activity }.check(node)?;
    if matches!(until(rollout), Some(Until::Deleted | Until::Drained))
        && let Some(cause) = pass.index.pinned(name)
    {
        let message = format!(
            "The rollout does not drain node {name}: {cause}. Move Drydock's store, or skip the node."
        );
        return obstacle(
            BlockedReason::OwnStore,
            Explanation::of_cause(Cause::OnlyStoreCopy, message),
        );
    }
    if rollout.spec.action.reboot.is_some() && !can_reboot(pass, node) {
        pass.poll(POLL);
        let message = format!(
            "Node {name} has no ready node agent that can reboot it. Set the chart value nodeAgent.reboot.enabled."
        );
        return obstacle(BlockedReason::NoAgent, message.into());
    }
    if let Some(cause) = reboots::blocker(node).filter(|_| rollout.spec.action.reboot.is_some()) {
        return obstacle(
            BlockedReason::RebootBlocked,
            format!("The reboot of node {name} is blocked: {cause}.").into(),
        );
    }
    if let Some(closed) = pass.closed_gate(rollout, node, GateTime::Before)? {
        return obstacle(BlockedReason::Gate, closed);
    }
    if rollout.spec.action.job.is_some()
        && let Err(explanation) = pass.template(rollout)?
    {
        return obstacle(BlockedReason::JobTemplate, explanation);
    }
    Ok(())
}

/// Describes the other maintenance or rollout that is working on the node, if any.
fn other_maintenance(
    limits: &Limits<'_>,
    rollout: &NodeRollout,
    member: &RolloutMember<'_>,
    node: &Node,
) -> Option<String> {
    match limits.activity.unavailable(node)? {
        slot @ UnavailableReason::Active(_) => return Some(slot.to_string()),
        slot @ UnavailableReason::Failed(other) if other != name_of(rollout) => {
            return Some(slot.to_string());
        }
        _ => {}
    }
    let Some(mut record) = node_state::record(node) else {
        let is_closing = limits.activity.is_under_maintenance(node);
        return is_closing.then(|| UnavailableReason::Maintenance.to_string());
    };
    let own = member.entry.map(|entry| &entry.maintenance);
    record.maintenances.retain(|one| Some(&one.name) != own);
    (!record.maintenances.is_empty()).then(|| format!("under maintenance {}", record.names()))
}

fn can_reboot(pass: &PlannerPass<'_>, node: &Node) -> bool {
    let agent = Agent::of(node, |namespace, name| {
        let is_agent = |pod: &Pod| (pod.namespace(), pod.name()) == (namespace, name) && pod.is_ready();
        pass.index.pods_on(name_of(node)).iter().any(|pod| is_agent(pod))
    });
    let duties = node.annotations().get(DUTIES_ANNOTATION);
    agent.is_some() && duties.is_some_and(|duties| Duty::Reboot.is_in(duties))
}

/// Builds the status entry for a member that starts. Returns `NeedsRead` until live reads confirm what the caches say.
fn start<'a>(
    pass: &PlannerPass<'a>,
    limits: &Limits<'_>,
    pool: &RolloutPool<'a>,
    member: &RolloutMember<'_>,
    cached: &Node,
) -> Result<RolloutNode, NeedsRead> {
    let rollout = pool.rollout;
    let node = pass.node(member.name);
    let confirmed = confirm::availability(pass).and(confirm::pods(pass, member.name));
    let node = confirmed.and(node)?.ok_or(NeedsRead)?;
    protected::confirm(pass, pool, member.name)?;
    let is_same = uid_of(node) == uid_of(cached)
        && node.labels() == cached.labels()
        && !RolloutNodeMetadata::is_done(node, uid_of(rollout))
        && limits.activity.unavailable(node) == limits.activity.unavailable(cached)
        && other_maintenance(limits, rollout, member, node).is_none()
        && (rollout.spec.action.job.is_none()
            || unfinished_pod(rollout, pass.pods(&PodScope::OnNode(member.name.to_owned()))?).is_none());
    // The start time identifies an attempt, so a retry must start at least a second after the start of the failed attempt.
    let earliest = member
        .entry
        .and_then(|entry| after(entry.start_time.as_ref()?.0, Some(1)));
    if !is_same || earliest.is_some_and(|at| at > pass.now) {
        return Err(NeedsRead);
    }
    let mut workloads = member.entry.map_or_default(|entry| entry.workloads.clone());
    let drains_daemon_sets = rollout.spec.template.daemon_set_pods == Some(DaemonSetPods::Drain);
    let pods = pass.index.pods_on(member.name);
    for new in pass.index.cluster.workloads.record(&pods) {
        if workloads.len() >= MAX_RECORDED {
            break;
        }
        let is_new =
            |old: &Workload| (&old.namespace, &old.kind, &old.name) != (&new.namespace, &new.kind, &new.name);
        if (drains_daemon_sets || new.kind != DAEMON_SET) && workloads.iter().all(is_new) {
            workloads.push(new);
        }
    }
    let mut entry = RolloutNode {
        name: member.name.to_owned(),
        uid: uid_of(node).to_owned(),
        phase: Phase::Draining,
        start_time: Some(whole_seconds(pass.now)),
        phase_time: Some(whole_seconds(pass.now)),
        boot_id: pass.boot_id(rollout, node)?.to_owned(),
        before: Some(pass.details(node)?.versions(rollout)),
        ready_at_start: Some(health::record(node, &pods, member.entry)),
        workloads,
        ..RolloutNode::default()
    };
    entry.maintenance = child_name(rollout, &entry);
    if rollout.spec.action.job.is_some() {
        entry.job.clone_from(&entry.maintenance);
    }
    Ok(entry)
}
