//! Observes pods, nodes and Services for the history of drains, and tracks the period for which its observations are complete.
//!
//! Every controller replica runs an observer. Only the *recorder*, the replica that holds the recorder's Lease, writes the
//! observations to the history. A *gap* is a period whose observations may be incomplete. A *request* is an EvictionRequest, and
//! a *task* is a pod that is not a serving replica.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_drain::history::{
    AvailabilityTracker, DrainedNode, EndpointTracker, LivePod, NodeDrainProgress, NodeOccupancy,
    PodObservation, PodOnNode, RecentHooks, WorkloadRef,
};
use drydock_drain::node_drain::is_being_drained;
use drydock_drain::requests::preemption::Preemption;
use drydock_machinery::names::AllowedNames;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use kube::{Resource, ResourceExt as _};

use super::drained_nodes::{DrainedNodes, LAG, revision};
use super::leaving::{
    LeavingPod, drained_node, has_begun_hand_over, is_own, is_recorded, is_replica, is_server_unavailable,
    request_of, serves_only_its_node,
};
use super::losses::ClusterSnapshot;
use super::{metrics, services};
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::cache::pod::pod_condition::PodCondition;
use crate::cache::stores::{Stores, is_ready};
use crate::interceptors::workloads::replicas::WorkloadLookup;
use crate::last_checks::hand_over::HandOver;
use crate::registry::Registry;
use crate::runtime::informer::{Change, Informer, Object, Watch as _};
use crate::runtime::lease_fence::LeaseFence;
use crate::runtime::store_id::StoreId;
use crate::runtime::sync::lock;

/// The interval at which the observer and the recorder run.
pub(super) const TICK: Duration = Duration::from_secs(1);
/// If two ticks are further apart than this, the pause counts as a gap, because the stalled process has seen all changes late.
const STALL: SignedDuration = SignedDuration::from_secs(10);
/// How long observations are kept in case this replica becomes the recorder. The previous recorder's last write may be up to a
/// minute (`HEARTBEAT`) old.
const RETENTION: SignedDuration = SignedDuration::from_mins(2);
/// The most entries in each of the observer's queues.
pub(super) const CAPACITY: usize = 8192;

/// What a replica has seen.
#[derive(Debug, Default)]
pub(super) struct ObserverState {
    pub(super) availability: AvailabilityTracker,
    pub(super) endpoints: EndpointTracker,
    pub(super) hooks: RecentHooks,
    pub(super) occupancy: NodeOccupancy,
    drained_nodes: DrainedNodes,
    /// The latest departure of one of Drydock's own pods from a drained node: that node, and the time.
    own_departure: Option<(DrainedNode, Timestamp)>,
    /// The pods that have left or stopped serving, on any node. Each waits here for [`LAG`], so that the other watches can catch
    /// up, and may then become an observation.
    leaving: VecDeque<LeavingPod>,
    /// The observations that the recorder has not taken yet.
    pub(super) observations: VecDeque<PodObservation>,
    /// Since when the observations are complete; `None` while pods or nodes are not watched.
    pub(super) complete_since: Option<Timestamp>,
    /// Until when the observations are complete.
    pub(super) complete_until: Timestamp,
    /// A gap that was noticed late, because the watch of nodes reported a drain only after its pods had left: when the gap began,
    /// and when it was noticed.
    pub(super) late_gap: Option<(Timestamp, Timestamp)>,
    last_tick: Timestamp,
    /// The last time at which apparently no replica could record. Older observations expire only `RETENTION` after this time, so
    /// that the next recorder still gets them.
    no_recorder_at: Timestamp,
    /// The resource version up to which pods are known, and the highest version so far in the relist that is being handled.
    revisions: (u64, u64),
    /// The resource version of the last relist of pods that showed a pod as having left.
    listed_revision: Option<u64>,
    is_listing_pods: bool,
    is_listing_nodes: bool,
    /// The resource version of the pod deletion that is being handled.
    deletion_revision: u64,
    /// The EvictionHooks and EvictionInterceptors whose deletion a watch has reported.
    pub(super) deleted_hooks: HashSet<String>,
    /// Whether a hook or an interceptor was created or has disappeared since the recorder last checked.
    pub(super) have_hooks_changed: bool,
}

impl ObserverState {
    /// Takes the resource version of the last relist, once all pods that the relist showed as leaving have been taken from
    /// `leaving`.
    pub(super) fn take_listed_revision(&mut self) -> Option<u64> {
        self.listed_revision
            .take_if(|_| !self.leaving.iter().any(|one| one.is_from_relist))
    }

    /// At the end of a relist, corrects the `impact` of the pods that the relist showed as leaving, because a relist reports its
    /// changes in no order.
    ///
    /// If all ready pods of a workload became ready after the observations were last complete, it is unknown whether the workload
    /// was down meanwhile. So the impact says neither that the workload was down, nor that another pod kept serving.
    fn end_list_of_pods(&mut self, stores: &Stores) {
        self.revisions = (self.revisions.1, 0);
        if !self.leaving.iter().any(|one| one.is_from_relist) {
            return;
        }
        self.listed_revision = Some(self.revisions.0);
        let mut pods = stores.pods.all();
        pods.retain(|pod| {
            !pod.is_terminating() && pod.ready_since().is_some_and(|at| at <= self.complete_until)
        });
        let served: HashSet<_> = pods.iter().map(|pod| WorkloadRef::of(&pod.metadata)).collect();
        for LeavingPod {
            pod,
            impact,
            services,
            ..
        } in self.leaving.iter_mut().filter(|one| one.is_from_relist)
        {
            services.retain(|name| self.endpoints.is_down(pod.namespace(), name));
            let workload = WorkloadRef::of(&pod.metadata);
            impact
                .down_since
                .take_if(|_| self.availability.of(&workload).ready > 0);
            impact.is_served = served.contains(&workload);
        }
        self.leaving
            .retain(|one| !one.is_only_endpoint || !one.services.is_empty());
    }

    /// The resource version of the change that is being handled. A change from a relist is only known to be later than the last
    /// watch event, so it gets that event's version plus one.
    fn revision_of(&mut self, new: Option<&Arc<Pod>>) -> u64 {
        let deletion = std::mem::take(&mut self.deletion_revision);
        let own = new.map_or(deletion, |pod| revision(&**pod));
        if self.is_listing_pods {
            self.revisions.1 = self.revisions.1.max(own);
            return self.revisions.0.saturating_add(1);
        }
        self.revisions.0 = own;
        own
    }

    /// Notes that the observations up to this time are incomplete.
    pub(super) fn record_gap(&mut self, until: Timestamp) {
        self.complete_since = self.complete_since.map(|since| since.max(until));
    }
}

pub(super) struct Observer {
    pub(super) context: Arc<Context>,
    /// Drydock's namespace.
    pub(super) namespace: String,
    pub(super) store_id: Arc<StoreId>,
    replicas: Arc<WorkloadLookup>,
    allowed_names: AllowedNames,
    /// Tells for how long the controller has had no leader. While no replica can hold the leader's Lease, the recorder's Lease
    /// may be vacant too.
    fence: Arc<LeaseFence>,
    seen: Mutex<ObserverState>,
}

fn target_of(stores: &Stores, request: &EvictionRequest) -> Option<Arc<Pod>> {
    let name = &request.spec.target.pod.as_ref()?.name;
    let pod = stores.pods.get(request.metadata.namespace.as_ref()?, name);
    pod.filter(|pod| pod.metadata.uid == request.metadata.name)
}

/// The name under which the history lists a hook or an interceptor: `namespace/name`, or only the name if it is cluster-scoped.
fn qualified<K: Resource>(object: &K) -> String {
    let prefix = object.namespace().map(|namespace| namespace + "/");
    prefix.unwrap_or_default() + &object.name_any()
}

impl Observer {
    pub(super) fn register(registry: &mut Registry, namespace: String) -> Arc<Self> {
        let this = Arc::new(Self {
            context: Arc::clone(&registry.context),
            namespace,
            store_id: Arc::clone(&registry.store_id),
            replicas: registry.shared(),
            allowed_names: registry.allowed_names.clone(),
            fence: Arc::clone(&registry.fence),
            seen: Mutex::default(),
        });
        let informers = &mut registry.informers;
        metrics::expose(&this.context.metrics, &mut informers.namespaces);
        let own = Arc::clone(&this);
        informers.services.add_handler(move |change| {
            let Context { stores, clock, .. } = &*own.context;
            services::on_service(&mut own.state().endpoints, stores, change, clock.now());
        });
        let own = Arc::clone(&this);
        informers
            .pods
            .add_deletion_handler(move |pod| own.state().deletion_revision = revision(pod));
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
                own.state().end_list_of_pods(&own.context.stores);
            }
        });
        this.follow_lists(&mut informers.pods, |state| &mut state.is_listing_pods);
        this.follow_lists(&mut informers.nodes, |state| &mut state.is_listing_nodes);
        this.follow_names(&mut informers.hooks);
        this.follow_names(&mut informers.interceptors);
        this
    }

    pub(super) fn state(&self) -> MutexGuard<'_, ObserverState> {
        lock(&self.seen)
    }

    /// Why this replica cannot record.
    pub(super) fn why_cannot_record(&self) -> Option<String> {
        let stores = &self.context.stores;
        // Wait for the first list of Services only while it goes well. A history without them is better than none.
        let services = &stores.services;
        let is_listing =
            !services.is_synced() && services.failure().is_none() && services.state().stall().is_none();
        let essential = stores.pods.unavailable().or_else(|| stores.nodes.unavailable());
        essential.or_else(|| services.unavailable().filter(|_| is_listing))
    }

    /// The names of all EvictionHooks and EvictionInterceptors; `None` until both caches are synced.
    pub(super) fn hook_names(&self) -> Option<BTreeSet<String>> {
        let (hooks, interceptors) = (&self.context.stores.hooks, &self.context.stores.interceptors);
        (hooks.is_synced() && interceptors.is_synced()).then(|| {
            let names = hooks.all().into_iter().map(|one| qualified(&*one));
            names
                .chain(interceptors.all().iter().map(|one| qualified(&**one)))
                .collect()
        })
    }

    /// Tracks the informer's relists. The time up to the end of each relist is a gap, since a relist follows a watch that has
    /// lost changes.
    fn follow_lists<K: Object>(
        self: &Arc<Self>,
        informer: &mut Informer<K>,
        flag: fn(&mut ObserverState) -> &mut bool,
    ) {
        let own = Arc::clone(self);
        informer.add_list_handler(move |is_listing| {
            let mut state = own.state();
            *flag(&mut state) = is_listing;
            if !is_listing {
                state.record_gap(own.context.clock.now());
            }
        });
    }

    fn follow_names<K: Object>(self: &Arc<Self>, informer: &mut Informer<K>) {
        let own = Arc::clone(self);
        informer.add_deletion_handler(move |object| {
            let mut state = own.state();
            // Clear the set when it is full: only the recorder drains it, so it would grow without limit in the other replicas.
            if state.deleted_hooks.len() >= CAPACITY {
                state.deleted_hooks.clear();
            }
            state.deleted_hooks.insert(qualified(object));
        });
        let own = Arc::clone(self);
        informer.add_handler(move |change| {
            if change.old.is_none() || change.new.is_none() {
                own.state().have_hooks_changed = true;
            }
        });
    }

    fn on_node(&self, change: &Change<Node>) {
        let (now, mut state) = (self.context.clock.now(), self.state());
        if let Some(since) = state
            .drained_nodes
            .observe(change.old.as_ref(), change.new.as_ref(), now)
        {
            let earlier = state
                .late_gap
                .filter(|(_, shown)| now.duration_since(*shown) <= RETENTION);
            state.late_gap = Some((earlier.map_or(since, |(at, _)| at.min(since)), now));
            state.record_gap(now);
        }
    }

    fn on_request(&self, change: &Change<EvictionRequest>) {
        let Context { stores, clock, .. } = &*self.context;
        if let Some(latest) = change.latest() {
            self.state()
                .hooks
                .observe(latest, change.new.is_none(), clock.now());
        }
        let Some(old) = &change.old else { return };
        match change
            .new
            .as_ref()
            .filter(|new| new.metadata.uid == old.metadata.uid)
        {
            // Compute and remember the pod's outcome now, from the unfinished request. The cache keeps little of a finished
            // request, and the watch of requests may be ahead of the watch of pods.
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
        let draining: Vec<_> = self.state().drained_nodes.current().cloned().collect();
        let of = |node: &Arc<Node>| {
            Some((
                node.name_any(),
                NodeDrainProgress::new(drained_node(stores, node)?, node, now),
            ))
        };
        let mut nodes: BTreeMap<_, _> = draining.iter().filter_map(of).collect();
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
        let mut state = self.state();
        let (revision, is_from_relist) = (state.revision_of(new), state.is_listing_pods);
        state
            .occupancy
            .observe(self.occupant(old), self.occupant(new), now);
        let impact = state
            .availability
            .observe((self.member(old), self.member(new)), is_disrupted, now);
        let services = services::on_pod(&mut state.endpoints, stores, &self.namespace, change, now);
        let Some(pod) = old else { return };
        let is_only_endpoint = impact.is_none() && !services.is_empty();
        let of_endpoint = || {
            state
                .availability
                .without_outage(&WorkloadRef::of(&pod.metadata), now)
        };
        let impact = impact.or_else(|| is_only_endpoint.then(of_endpoint));
        let last = new.filter(|new| new.uid() == pod.uid());
        let is_deleted = last.is_none_or(|last| last.is_terminating());
        if is_deleted
            && is_own(pod, &self.namespace)
            && let Some(drain) = node().and_then(|node| drained_node(stores, &node))
        {
            state.own_departure = Some((drain, now));
        }
        let Some(impact) = impact.filter(|_| pod.spec.node_name.is_some()) else {
            return;
        };
        let has_ended = !is_deleted && last.is_some_and(|last| last.is_terminal());
        let has_succeeded = last.is_some_and(|last| last.status.phase.as_deref() == Some("Succeeded"));
        let status = &last.unwrap_or(pod).status;
        let was_stopped = status.conditions.iter().any(PodCondition::is_disruption)
            || (has_ended && status.has_lost_container);
        // A task counts as finished if it has succeeded, or has failed by itself on a working node.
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
        if state.leaving.len() >= CAPACITY {
            return state.record_gap(now);
        }
        state.leaving.push_back(LeavingPod {
            at: now,
            revision,
            is_from_relist,
            node: node(),
            is_preempted: status.conditions.iter().any(PodCondition::is_preempted)
                || request.as_deref().and_then(Preemption::of).is_some(),
            request,
            admit_reason: stores.outcomes.admitted_eviction(pod.uid(), now),
            is_evicted: pod.is_evicted || last.is_some_and(|last| last.is_evicted),
            was_stopped,
            has_ended,
            has_finished,
            stays,
            is_relabeled: stays && last.is_some_and(|last| last.is_ready()),
            is_only_endpoint,
            was_server_unavailable: is_server_unavailable(stores),
            impact,
            services,
            pod: Arc::clone(pod),
        });
    }

    /// Turns the pods that have left by `until` into observations: departures from a drained node, or indirect losses, such as a
    /// preemption on another node.
    fn interpret(&self, state: &mut ObserverState, until: Timestamp, now: Timestamp) {
        let stores = &self.context.stores;
        let snapshot = ClusterSnapshot {
            stores,
            availability: &state.availability,
            drained_nodes: &state.drained_nodes,
            own: (&self.namespace, state.own_departure.as_ref()),
            now,
        };
        let loss = snapshot.losses();
        let mut dismissed = Vec::new();
        // Hold back the pods from a relist until the cache of nodes is current. After an outage, the watch of nodes may deliver a
        // cordon long after a relist of pods has shown the drain's evictions.
        let knows_nodes = !state.is_listing_nodes
            && (stores.nodes.failure().is_none() || stores.nodes.state().is_current());
        let is_due =
            |leaving: &mut LeavingPod| leaving.at <= until && (knows_nodes || !leaving.is_from_relist);
        let mut removals: HashMap<_, usize> = HashMap::new();
        for one in state.leaving.iter().filter(|one| !one.stays && !one.has_ended) {
            *removals.entry(one.pod.spec.node_name.clone()).or_default() += 1;
        }
        while let Some(leaving) = state.leaving.pop_front_if(is_due) {
            let name = leaving.pod.spec.node_name.as_deref().unwrap_or_default();
            let draining = state.drained_nodes.during(name, leaving.moment());
            if draining.is_none() && !leaving.has_finished && !leaving.is_from_relist {
                dismissed.push((name.to_owned(), leaving.moment()));
            }
            let is_alone = removals.get(&leaving.pod.spec.node_name) == Some(&1);
            let departure =
                leaving.departure(stores, (&self.replicas, &self.allowed_names), draining, is_alone);
            let departure = departure.map(PodObservation::Departure);
            state
                .observations
                .extend(departure.or_else(|| loss(&leaving).map(PodObservation::Loss)));
        }
        drop(loss);
        state.drained_nodes.add_unattributed(dismissed);
    }

    /// Turns changes of pods into observations. With `is_last`, as when the recorder stops, it does not wait `LAG` for the other
    /// watches.
    pub(super) fn tick(&self, is_last: bool) {
        let Context { stores, clock, .. } = &*self.context;
        let now = clock.now();
        let until = now
            .checked_sub(if is_last { SignedDuration::ZERO } else { LAG })
            .unwrap_or(now);
        let cannot_record = self.why_cannot_record().is_some();
        let mut state = self.state();
        let has_stalled = now.duration_since(std::mem::replace(&mut state.last_tick, now)) > STALL;
        state.complete_since = state
            .complete_since
            .filter(|_| !has_stalled)
            .or(Some(now))
            .filter(|_| !cannot_record);
        let is_listing = state.is_listing_pods || state.is_listing_nodes;
        if !is_listing && stores.pods.failure().is_none() && stores.nodes.failure().is_none() {
            state.complete_until = until;
        }
        if cannot_record || self.fence.leaderless_for() > STALL.unsigned_abs() {
            state.no_recorder_at = now;
        }
        state.drained_nodes.expire(now);
        state.occupancy.expire(now);
        state.hooks.expire(now);
        self.interpret(&mut state, until, now);
        while let Some(oldest) = state.observations.front().map(PodObservation::at)
            && (state.observations.len() > CAPACITY
                || now.duration_since(oldest.max(state.no_recorder_at)) > RETENTION)
        {
            state.observations.pop_front();
            state.record_gap(oldest);
        }
        if state.leaving.is_empty() && state.observations.is_empty() {
            state.leaving.shrink_to_fit();
            state.observations.shrink_to_fit();
        }
    }
}
