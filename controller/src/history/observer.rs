//! Observes pods and nodes in every replica, and tracks the period for which its observations are complete.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_drain::history::{
    AvailabilityTracker, DrainedNode, LivePod, NodeDrainProgress, NodeOccupancy, PodObservation, PodOnNode,
    WorkloadRef,
};
use drydock_drain::node_drain::is_being_drained;
use drydock_drain::preemption::Preemption;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use kube::{Resource, ResourceExt as _};

use super::leaving::{
    Leaving, has_begun_hand_over, is_own, is_recorded, is_replica, is_server_unavailable, request_of,
    serves_only_its_node, site,
};
use super::losses::Surroundings;
use super::marks::{LAG, Marks, revision};
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::cache::pod_condition::PodCondition;
use crate::cache::stores::{Stores, is_ready};
use crate::interceptors::workloads::replicas::Replicas;
use crate::last_checks::hand_over::HandOver;
use crate::registry::Registry;
use crate::runtime::informer::{Change, Informer, Object, Watch as _};
use crate::runtime::lease_fence::LeaseFence;
use crate::runtime::sync::lock;

/// How often the observer and the recorder work.
pub(super) const TICK: Duration = Duration::from_secs(1);
/// A longer pause between two ticks is a gap in the history, because the process has seen all changes late.
const STALL: SignedDuration = SignedDuration::from_secs(10);
/// How long observations are kept for a change of the recorder, whose last write may be a heartbeat ago.
const MEMORY: SignedDuration = SignedDuration::from_mins(2);
/// The bound of each queue.
pub(super) const CAPACITY: usize = 8192;

/// What a replica has seen.
#[derive(Debug, Default)]
pub(super) struct Seen {
    pub(super) census: AvailabilityTracker,
    pub(super) occupancy: NodeOccupancy,
    marks: Marks,
    /// The last drained node that one of Drydock's own pods has left.
    own_departure: Option<(DrainedNode, Timestamp)>,
    /// The pods that have left or stopped serving, on any node. Each waits here for [`LAG`] before it becomes an observation.
    leaving: VecDeque<Leaving>,
    /// The observations that the recorder has not taken yet.
    pub(super) observations: VecDeque<PodObservation>,
    /// Since when the observations are complete; `None` while pods or nodes are not watched.
    pub(super) complete_since: Option<Timestamp>,
    /// Until when the observations are complete.
    pub(super) complete_until: Timestamp,
    /// A gap that a lagging watch of nodes has revealed afterwards: when the gap began, and when it was noticed.
    pub(super) missed: Option<(Timestamp, Timestamp)>,
    last_tick: Timestamp,
    /// When it last seemed that no replica could record. Observations age only from then.
    troubled_at: Timestamp,
    /// The resource version up to which pods are known, and the highest version so far in the relist that is being handled.
    revisions: (u64, u64),
    /// The resource version of the last list that has shown a departure.
    listed_revision: Option<u64>,
    is_listing_pods: bool,
    is_listing_nodes: bool,
    /// The resource version of the pod deletion that is being handled.
    deletion: u64,
    /// The hooks and interceptors whose deletion a watch has reported.
    pub(super) deleted_hooks: HashSet<String>,
    /// Whether a hook or an interceptor was created or has disappeared.
    pub(super) have_hooks_changed: bool,
}

impl Seen {
    /// Takes the resource version of the last relist, once all pods that the relist showed as leaving have been interpreted.
    pub(super) fn take_listed_revision(&mut self) -> Option<u64> {
        self.listed_revision
            .take_if(|_| !self.leaving.iter().any(|one| one.is_listed))
    }

    /// Corrects the impact on each workload at the end of a relist, whose changes come in no order. A workload whose ready pods are
    /// all new may have been down meanwhile, and counts neither as down nor as served.
    fn end_list_of_pods(&mut self, stores: &Stores) {
        self.revisions = (self.revisions.1, 0);
        if !self.leaving.iter().any(|one| one.is_listed) {
            return;
        }
        self.listed_revision = Some(self.revisions.0);
        let mut pods = stores.pods.all();
        pods.retain(|pod| {
            !pod.is_terminating() && pod.ready_since().is_some_and(|at| at <= self.complete_until)
        });
        let served: HashSet<_> = pods.iter().map(|pod| WorkloadRef::of(&pod.metadata)).collect();
        for Leaving { pod, impact, .. } in self.leaving.iter_mut().filter(|one| one.is_listed) {
            let workload = WorkloadRef::of(&pod.metadata);
            impact.down_since.take_if(|_| self.census.of(&workload).ready > 0);
            impact.is_served = served.contains(&workload);
        }
    }

    /// The resource version of the change that is being handled. A change from a relist is only known to be later than the end of
    /// the watch, so it gets the version after that.
    fn revision_of(&mut self, new: Option<&Arc<Pod>>) -> u64 {
        let deletion = std::mem::take(&mut self.deletion);
        let own = new.map_or(deletion, |pod| revision(&**pod));
        if self.is_listing_pods {
            self.revisions.1 = self.revisions.1.max(own);
            return self.revisions.0.saturating_add(1);
        }
        self.revisions.0 = own;
        own
    }

    /// Notes that the observations up to this time are incomplete.
    pub(super) fn miss(&mut self, until: Timestamp) {
        self.complete_since = self.complete_since.map(|since| since.max(until));
    }
}

pub(super) struct Observer {
    pub(super) context: Arc<Context>,
    /// Drydock's namespace.
    pub(super) namespace: String,
    replicas: Arc<Replicas>,
    /// The fence of the controllers' Lease. While no replica can hold that Lease, the recorder's Lease may be vacant too.
    fence: Arc<LeaseFence>,
    seen: Mutex<Seen>,
}

/// The pod of a request.
fn target_of(stores: &Stores, request: &EvictionRequest) -> Option<Arc<Pod>> {
    let name = &request.spec.target.pod.as_ref()?.name;
    let pod = stores.pods.get(request.metadata.namespace.as_ref()?, name);
    pod.filter(|pod| pod.metadata.uid == request.metadata.name)
}

/// The name of a hook or an interceptor in the history's inventory: `namespace/name`, or only the name without a namespace.
fn qualified<K: Resource>(object: &K) -> String {
    let prefix = object.namespace().map(|namespace| namespace + "/");
    prefix.unwrap_or_default() + &object.name_any()
}

impl Observer {
    pub(super) fn register(registry: &mut Registry, namespace: String) -> Arc<Self> {
        let this = Arc::new(Self {
            context: Arc::clone(&registry.context),
            namespace,
            replicas: registry.shared(),
            fence: Arc::clone(&registry.fence),
            seen: Mutex::default(),
        });
        let informers = &mut registry.informers;
        let own = Arc::clone(&this);
        informers
            .pods
            .add_deletion_handler(move |pod| own.seen().deletion = revision(pod));
        let own = Arc::clone(&this);
        informers.pods.add_handler(move |change| own.on_pod(change));
        let own = Arc::clone(&this);
        informers.nodes.add_handler(move |change| own.on_node(change));
        let own = Arc::clone(&this);
        informers
            .requests
            .add_handler(move |change| own.on_request(change));
        let own = Arc::clone(&this);
        informers.pods.add_list_handler(move |is_listing| {
            if !is_listing {
                own.seen().end_list_of_pods(&own.context.stores);
            }
        });
        this.follow_lists(&mut informers.pods, |seen| &mut seen.is_listing_pods);
        this.follow_lists(&mut informers.nodes, |seen| &mut seen.is_listing_nodes);
        this.follow_names(&mut informers.hooks);
        this.follow_names(&mut informers.interceptors);
        this
    }

    pub(super) fn seen(&self) -> MutexGuard<'_, Seen> {
        lock(&self.seen)
    }

    /// Why this replica cannot record.
    pub(super) fn blindness(&self) -> Option<String> {
        let stores = &self.context.stores;
        stores.pods.unavailable().or_else(|| stores.nodes.unavailable())
    }

    /// The hooks and interceptors that the server has; `None` while that is not known.
    pub(super) fn hook_names(&self) -> Option<BTreeSet<String>> {
        let (hooks, interceptors) = (&self.context.stores.hooks, &self.context.stores.interceptors);
        (hooks.is_synced() && interceptors.is_synced()).then(|| {
            let names = hooks.all().into_iter().map(|one| qualified(&*one));
            names
                .chain(interceptors.all().iter().map(|one| qualified(&**one)))
                .collect()
        })
    }

    /// Records each relist as a gap until its end, since a relist follows a watch that has lost changes.
    fn follow_lists<K: Object>(
        self: &Arc<Self>,
        informer: &mut Informer<K>,
        flag: fn(&mut Seen) -> &mut bool,
    ) {
        let own = Arc::clone(self);
        informer.add_list_handler(move |is_listing| {
            let mut seen = own.seen();
            *flag(&mut seen) = is_listing;
            if !is_listing {
                seen.miss(own.context.clock.now());
            }
        });
    }

    fn follow_names<K: Object>(self: &Arc<Self>, informer: &mut Informer<K>) {
        let own = Arc::clone(self);
        informer.add_deletion_handler(move |object| {
            let mut seen = own.seen();
            // Only the recorder takes these names, so the set must be bounded in the other replicas.
            if seen.deleted_hooks.len() >= CAPACITY {
                seen.deleted_hooks.clear();
            }
            seen.deleted_hooks.insert(qualified(object));
        });
        let own = Arc::clone(self);
        informer.add_handler(move |change| {
            if change.old.is_none() || change.new.is_none() {
                own.seen().have_hooks_changed = true;
            }
        });
    }

    fn on_node(&self, change: &Change<Node>) {
        let (now, mut seen) = (self.context.clock.now(), self.seen());
        if let Some(since) = seen.marks.observe(change.old.as_ref(), change.new.as_ref(), now) {
            let earlier = seen
                .missed
                .filter(|(_, shown)| now.duration_since(*shown) <= MEMORY);
            seen.missed = Some((earlier.map_or(since, |(at, _)| at.min(since)), now));
            seen.miss(now);
        }
    }

    fn on_request(&self, change: &Change<EvictionRequest>) {
        let Context { stores, clock, .. } = &*self.context;
        let Some(old) = &change.old else { return };
        match change
            .new
            .as_ref()
            .filter(|new| new.metadata.uid == old.metadata.uid)
        {
            // Compute the outcome now: the cache keeps little of a finished request, and the watch of requests may be ahead of the
            // watch of pods.
            Some(new) if new.is_evicted() && !old.is_finished() => {
                let pod = target_of(stores, old);
                stores.outcomes.of_request(old, pod.as_deref(), clock.now());
            }
            Some(new) if new.is_evicted() => {}
            Some(new) if !new.is_finished() => {
                let attempts = new
                    .status
                    .as_ref()
                    .and_then(|status| status.pod_eviction_status.as_ref());
                if attempts.is_some_and(|attempts| attempts.last_attempt_time.is_some()) {
                    stores.outcomes.revise(new, clock.now());
                }
            }
            _ => stores.outcomes.forget(&old.name_any()),
        }
    }

    fn member<'a>(&self, pod: Option<&'a Arc<Pod>>) -> Option<LivePod<'a>> {
        let pod = pod.filter(|pod| !pod.is_terminating() && !pod.is_terminal())?;
        (is_recorded(pod, &self.namespace) && !serves_only_its_node(pod)).then(|| LivePod {
            metadata: &pod.metadata,
            is_replica: is_replica(pod),
            ready_since: pod.ready_since(),
        })
    }

    fn occupant<'a>(&self, pod: Option<&'a Arc<Pod>>) -> Option<PodOnNode<'a>> {
        let pod = pod.filter(|pod| !pod.is_terminal() && is_recorded(pod, &self.namespace))?;
        Some(PodOnNode {
            node: pod.spec.node_name.as_deref()?,
            is_terminating: pod.is_terminating(),
        })
    }

    /// The state of the nodes that are being drained.
    pub(super) fn progress(&self, now: Timestamp) -> Vec<NodeDrainProgress> {
        let stores = &self.context.stores;
        let marked: Vec<_> = self.seen().marks.current().cloned().collect();
        let of = |node: &Arc<Node>| {
            Some((
                node.name_any(),
                NodeDrainProgress::new(site(stores, node)?, node, now),
            ))
        };
        let mut nodes: BTreeMap<_, _> = marked.iter().filter_map(of).collect();
        if !nodes.values().any(NodeDrainProgress::needs_requests) {
            return nodes.into_values().collect();
        }
        for request in stores.requests.all().iter().filter(|one| !one.is_finished()) {
            let pod = target_of(stores, request);
            let occupant = self.occupant(pod.as_ref()).filter(|one| !one.is_terminating);
            if let Some(progress) = occupant.and_then(|one| nodes.get_mut(one.node)) {
                progress.add(request);
            }
        }
        nodes.into_values().collect()
    }

    fn on_pod(&self, change: &Change<Pod>) {
        let Context { stores, clock, .. } = &*self.context;
        let (old, new, now) = (change.old.as_ref(), change.new.as_ref(), clock.now());
        let node = || stores.node_of(old?);
        let is_disrupted = || {
            if let Some(unready) = old.filter(|pod| !pod.is_ready()) {
                return HandOver::of(stores, unready).has_ended_readiness();
            }
            old.is_some_and(|pod| has_begun_hand_over(stores, pod))
                || new.is_some_and(|pod| pod.has_left_services())
                || node().is_some_and(|node| !is_ready(&node) && is_being_drained(&node))
        };
        let mut seen = self.seen();
        let (revision, is_listed) = (seen.revision_of(new), seen.is_listing_pods);
        seen.occupancy
            .observe(self.occupant(old), self.occupant(new), now);
        let impact = seen
            .census
            .observe((self.member(old), self.member(new)), is_disrupted, now);
        let Some(pod) = old else { return };
        let last = new.filter(|new| new.uid() == pod.uid());
        let is_deleted = last.is_none_or(|last| last.is_terminating());
        if is_deleted
            && is_own(pod, &self.namespace)
            && let Some(site) = node().and_then(|node| site(stores, &node))
        {
            seen.own_departure = Some((site, now));
        }
        let Some(impact) = impact.filter(|_| pod.spec.node_name.is_some()) else {
            return;
        };
        let has_ended = !is_deleted && last.is_some_and(|last| last.is_terminal());
        let has_succeeded = last.is_some_and(|last| last.status.phase.as_deref() == Some("Succeeded"));
        let status = &last.unwrap_or(pod).status;
        let was_stopped = status.conditions.iter().any(PodCondition::is_disruption)
            || (has_ended && status.has_lost_container);
        // A task that fails by itself on a working node has run to its end too.
        let has_finished = has_ended
            && pod.spec.can_finish
            && (has_succeeded
                || (!is_replica(pod) && !was_stopped && node().is_none_or(|node| is_ready(&node))));
        let (stays, request) = (!is_deleted && !has_ended, request_of(stores, pod));
        if has_finished && request.is_none() && pod.busy().is_none() {
            return;
        }
        if let Some(request) = request.as_ref().filter(|_| !stays && !has_finished) {
            stores.outcomes.of_request(request, Some(pod), now);
        }
        if seen.leaving.len() >= CAPACITY {
            return seen.miss(now);
        }
        seen.leaving.push_back(Leaving {
            at: now,
            revision,
            is_listed,
            node: node(),
            is_preempted: status.conditions.iter().any(PodCondition::is_preempted)
                || request.as_deref().and_then(Preemption::of).is_some(),
            request,
            pass: stores.outcomes.admitted_eviction(pod.uid(), now),
            is_evicted: pod.is_evicted || last.is_some_and(|last| last.is_evicted),
            was_stopped,
            has_ended,
            has_finished,
            stays,
            was_server_unavailable: is_server_unavailable(stores),
            impact,
            pod: Arc::clone(pod),
        });
    }

    /// Finds out what the pods that have left until this time had to do with drains.
    fn interpret(&self, seen: &mut Seen, until: Timestamp, now: Timestamp) {
        let stores = &self.context.stores;
        let surroundings = Surroundings {
            stores,
            census: &seen.census,
            marks: &seen.marks,
            own: (&self.namespace, seen.own_departure.as_ref()),
            now,
        };
        let loss = surroundings.losses();
        let mut dismissed = Vec::new();
        // After an outage, the watch of nodes may deliver a cordon long after a relist of pods has shown the drain's evictions.
        let knows_nodes =
            !seen.is_listing_nodes && (stores.nodes.failure().is_none() || stores.nodes.state().is_current());
        let is_due = |leaving: &mut Leaving| leaving.at <= until && (knows_nodes || !leaving.is_listed);
        let mut removals: HashMap<_, usize> = HashMap::new();
        for one in seen.leaving.iter().filter(|one| !one.stays && !one.has_ended) {
            *removals.entry(one.pod.spec.node_name.clone()).or_default() += 1;
        }
        while let Some(leaving) = seen.leaving.pop_front_if(is_due) {
            let name = leaving.pod.spec.node_name.as_deref().unwrap_or_default();
            let marked = seen.marks.during(name, leaving.moment());
            if marked.is_none() && !leaving.has_finished && !leaving.is_listed {
                dismissed.push((name.to_owned(), leaving.moment()));
            }
            let is_alone = removals.get(&leaving.pod.spec.node_name) == Some(&1);
            let departure = leaving.departure(stores, &self.replicas, marked, is_alone);
            let departure = departure.map(PodObservation::Departure);
            seen.observations
                .extend(departure.or_else(|| loss(&leaving).map(PodObservation::Loss)));
        }
        drop(loss);
        seen.marks.dismiss(dismissed);
    }

    /// Turns changes of pods into observations. The last tick of a process does not wait for other watches.
    pub(super) fn tick(&self, is_last: bool) {
        let Context { stores, clock, .. } = &*self.context;
        let now = clock.now();
        let until = now
            .checked_sub(if is_last { SignedDuration::ZERO } else { LAG })
            .unwrap_or(now);
        let is_blind = self.blindness().is_some();
        let mut seen = self.seen();
        let has_stalled = now.duration_since(std::mem::replace(&mut seen.last_tick, now)) > STALL;
        seen.complete_since = seen
            .complete_since
            .filter(|_| !has_stalled)
            .or(Some(now))
            .filter(|_| !is_blind);
        let is_listing = seen.is_listing_pods || seen.is_listing_nodes;
        if !is_listing && stores.pods.failure().is_none() && stores.nodes.failure().is_none() {
            seen.complete_until = until;
        }
        if is_blind || self.fence.leaderless_for() > STALL.unsigned_abs() {
            seen.troubled_at = now;
        }
        seen.marks.expire(now);
        seen.occupancy.expire(now);
        self.interpret(&mut seen, until, now);
        while let Some(oldest) = seen.observations.front().map(PodObservation::at)
            && (seen.observations.len() > CAPACITY
                || now.duration_since(oldest.max(seen.troubled_at)) > MEMORY)
        {
            seen.observations.pop_front();
            seen.miss(oldest);
        }
        if seen.leaving.is_empty() && seen.observations.is_empty() {
            seen.leaving.shrink_to_fit();
            seen.observations.shrink_to_fit();
        }
    }
}
