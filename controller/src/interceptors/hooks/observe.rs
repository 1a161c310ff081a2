//! Builds the input of the decision about one EvictionHook (a *hook*) from the caches.
//!
//! A *request* is a pod's EvictionRequest. A *slot* is a pod's entry in the hook's status. A *turn* is the time in which the hook
//! is the active interceptor of a request. A *surge* starts a pod's replacement before the pod is evicted.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use drydock_client::evictionhook::{EvictionHook, JOB_RUNNING, Slot, hook_name, interceptor_name};
use drydock_client::evictionrequest::{
    DAEMON_SET_INTERCEPTOR, DEPLOYMENT_INTERCEPTOR, EvictionRequest, HPA_INTERCEPTOR, IMPERATIVE_EVICTION,
};
use drydock_client::interceptor::{Turn, is_turn_of};
use drydock_drain::budgets::{holds_disruption, requires_no_pod};
use drydock_drain::hooks::{EvictionRanking, group, slots};
use drydock_drain::node_drain::deadlines::{self, DrainDeadlines};
use drydock_drain::pods::start::PodStart;
use drydock_drain::pods::work::ContainerActivity;
use drydock_drain::surge::Detachment;
use drydock_machinery::interceptors::hook::Selection;
use drydock_machinery::selector::Selector;
use jiff::Timestamp;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt;

use super::job::JobNodes;
use super::model::{HookPod, HookRequest, HookStage, MemberHealth};
use crate::cache::hooks::job_of;
use crate::cache::pod::Pod;
use crate::cache::pod::declarations::is_named;
use crate::cache::stores::Stores;
use crate::controllers::evictionrequest::budget::Budget;
use crate::controllers::evictionrequest::observe::{budget_of, selects};
use crate::interceptors::workloads::replicas::WorkloadLookup;
use crate::last_checks::hand_over::{
    HandOver, halfway_to_kill, latest_hook_start, progresses_until, ranking,
};
use crate::last_checks::last_replica::replaced_by;

const SURGES: [&str; 2] = [DEPLOYMENT_INTERCEPTOR, HPA_INTERCEPTOR];

/// What the caches have about the pods of a hook.
#[derive(Debug)]
pub(super) struct ObservedHookPods {
    /// The pods from which the [`HookPod`]s are built, including those of the hook's Jobs, by UID.
    pub(super) pods: HashMap<String, Arc<Pod>>,
    /// The requests of those pods and of the slots' pods, by the pod's UID.
    pub(super) requests: HashMap<String, Arc<EvictionRequest>>,
    /// The UIDs of the pods that the hook selects, except those in the phase Succeeded or Failed.
    pub(super) selected: HashSet<String>,
    /// The PDBs that select any pod in `selected`.
    pub(super) budgets: Vec<(Arc<PodDisruptionBudget>, Arc<Selector>)>,
    /// Which pods of the namespace are evicted last, according to the `group.last` of its hooks. Empty unless this hook needs the
    /// order: it has a `group.last` itself, or it has turns and limits how many of its pods are unavailable.
    pub(super) ranking: EvictionRanking,
}

/// The UID of the controller that would replace the pod. `None` if there is none. Also `None` for a Job's pod, a DaemonSet pod
/// and a static pod, whose replacements the hook does not wait for.
pub(super) fn owner(pod: &Pod) -> Option<Cow<'_, str>> {
    group::owner(&pod.metadata)
}

impl ObservedHookPods {
    /// Collects the hook's pods, their requests and their PDBs. `turns` has the hook's unfinished turns, by the pod's UID.
    pub(super) fn of(
        stores: &Stores,
        hook: &EvictionHook,
        selection: &Selection,
        turns: &HashMap<String, Turn>,
    ) -> Self {
        let namespace = hook.metadata.namespace.as_deref().unwrap_or_default();
        let mut chosen = stores.candidates(namespace, hook.spec.pod_selector.as_ref());
        chosen.retain(|pod| !pod.is_terminal() && selection.selects(pod.labels()));
        let selected: HashSet<_> = chosen.iter().map(|pod| pod.uid().to_owned()).collect();
        let with_slots: HashSet<_> = slots(hook).iter().map(|slot| slot.uid.as_str()).collect();
        let owners = slots(hook).iter().map(|slot| Cow::from(&slot.owner_uid));
        let owners: BTreeSet<_> = owners.chain(chosen.iter().filter_map(|pod| owner(pod))).collect();
        let of_slots = slots(hook)
            .iter()
            .map(|slot| (slot.pod.as_str(), slot.uid.as_str()));
        let involved = of_slots.chain(turns.values().map(|turn| (turn.pod_name(), turn.pod_uid())));
        let unselected = involved
            .filter(|(_, uid)| !selected.contains(*uid))
            .filter_map(|(name, uid)| stores.pods.get(namespace, name).filter(|pod| pod.uid() == uid));
        let pods: HashMap<_, _> = stores
            .pods_of_owners(namespace, owners.iter().map(Cow::as_ref))
            .into_iter()
            .chain(unselected)
            .chain(stores.job_pods(hook))
            .chain(chosen.iter().cloned())
            .map(|pod| (pod.uid().to_owned(), pod))
            .collect();
        let requests = pods
            .keys()
            .map(String::as_str)
            .chain(with_slots)
            .filter_map(|uid| {
                let request = turns.get(uid).map(Turn::request);
                Some((
                    uid.to_owned(),
                    request.or_else(|| stores.requests.get(namespace, uid))?,
                ))
            });
        let budgets = stores.budgets_of_any(namespace, &chosen.iter().map(Arc::as_ref).collect::<Vec<_>>());
        let budgets = budgets.into_iter().filter_map(|budget| {
            let selector = stores.selectors.of_budget(&budget)?;
            Some((budget, selector))
        });
        let needs_ranking =
            EvictionRanking::includes(hook) || (!turns.is_empty() && selection.max_unavailable(1).is_some());
        Self {
            ranking: if needs_ranking {
                ranking(stores, namespace)
            } else {
                EvictionRanking::default()
            },
            requests: requests.collect(),
            pods,
            selected,
            budgets: budgets.collect(),
        }
    }

    /// Collects the facts about nodes that decide where the hook's Jobs may run.
    pub(super) fn nodes(&self, stores: &Stores) -> JobNodes {
        let selected = self.selected.iter().filter_map(|uid| self.pods.get(uid));
        let staying = selected.filter(|pod| !pod.is_terminating());
        JobNodes {
            out_of_service: stores.nodes_out_of_service(),
            has_node_pods: staying
                .clone()
                .any(|pod| pod.is_daemon_set_pod() || pod.is_mirror()),
            hosts: staying.filter_map(|pod| pod.spec.node_name.clone()).collect(),
        }
    }

    pub(super) fn budget_names(&self) -> BTreeSet<String> {
        self.budgets.iter().map(|(budget, _)| budget.name_any()).collect()
    }

    /// Whether the caches show that the slot's request was canceled, deleted or replaced, although its pod is not terminating.
    pub(super) fn seems_withdrawn(&self, slot: &Slot) -> bool {
        let request = self
            .requests
            .get(&slot.uid)
            .filter(|request| !is_canceled(request));
        self.pods
            .get(&slot.uid)
            .is_some_and(|pod| !pod.is_terminating() && !pod.is_terminal())
            && request.is_none_or(|request| request.metadata.uid.as_ref() != Some(&slot.request_uid))
    }

    /// Builds the `HookPod`s for the decision, sorted by name.
    pub(super) fn members(
        &self,
        (stores, replicas): (&Stores, &WorkloadLookup),
        hook: &EvictionHook,
        turns: &HashMap<String, Turn>,
        now: Timestamp,
    ) -> Vec<HookPod> {
        let namespace = hook.metadata.namespace.as_deref().unwrap_or_default();
        let mut observer = HookPodBuilder {
            observed: self,
            stores,
            replicas,
            hook,
            interceptor: interceptor_name(&hook.name_any()),
            healthy: vec![OnceCell::new(); self.budgets.len()],
            outdated: vec![OnceCell::new(); self.budgets.len()],
            has_turns: !turns.is_empty(),
            newest_turn: OnceCell::new(),
            raised: replicas.raised_pods(namespace),
            surges: HashMap::new(),
            now,
        };
        let is_evicted = |uid: &str| self.requests.get(uid).is_some_and(|request| request.is_evicted());
        let present = self
            .pods
            .values()
            .filter(|pod| !pod.is_terminal() && !pod.spec.gates.has_ours && !is_evicted(pod.uid()));
        // Pods behind Drydock's scheduling gate were left out above. Add those for which the hook is the active interceptor,
        // since they need a verdict.
        let gated = turns
            .keys()
            .filter_map(|uid| self.pods.get(uid))
            .filter(|pod| pod.spec.gates.has_ours);
        let members = present
            .chain(gated)
            .map(|pod| observer.member(pod, turns.contains_key(pod.uid())));
        let mut members: Vec<_> = members.collect();
        // If a slot's pod is missing from the cache, the cache may just be behind. So treat that pod as terminating while its
        // request is unfinished. A request reports its pod as gone only once kube-apiserver has confirmed that.
        let is_uncached = |slot: &&Slot| {
            let request = self.requests.get(&slot.uid);
            !self.pods.contains_key(&slot.uid) && request.is_some_and(|request| !request.is_finished())
        };
        members.extend(slots(hook).iter().filter(is_uncached).map(|slot| HookPod {
            name: slot.pod.clone(),
            uid: slot.uid.clone(),
            health: MemberHealth::Terminating,
            ..HookPod::default()
        }));
        members.sort_by(|a, b| (&a.name, &a.uid).cmp(&(&b.name, &b.uid)));
        members
    }
}

/// The key of `HookPodBuilder::surges`. Pods with the same key are assumed to get the same prediction.
#[derive(PartialEq, Eq, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
struct SurgeKey {
    interceptor: &'static str,
    owner: String,
    node: Option<String>,
    /// The labels decide which PDBs and spread constraints count the pod.
    labels: Option<BTreeMap<String, String>>,
    is_ready: bool,
    is_terminating: bool,
    /// Whether a surge has taken the pod from its ReplicaSet.
    is_detached: bool,
    /// Whether the pod itself names the interceptor, which counts as an opt-in.
    has_opted_in: bool,
}

/// Builds a `HookPod` from each cached pod.
struct HookPodBuilder<'a> {
    observed: &'a ObservedHookPods,
    stores: &'a Stores,
    replicas: &'a WorkloadLookup,
    hook: &'a EvictionHook,
    interceptor: String,
    /// The number of healthy pods of each PDB in [`ObservedHookPods::budgets`]. It is counted from the cached pods, because a PDB's
    /// status lags.
    healthy: Vec<OnceCell<i32>>,
    /// For each PDB in [`ObservedHookPods::budgets`], the UIDs of its pods that a rolling update may still delete.
    outdated: Vec<OnceCell<Vec<String>>>,
    /// Whether the hook is the active interceptor for any pod.
    has_turns: bool,
    /// When the hook last became the active interceptor of a request.
    newest_turn: OnceCell<Timestamp>,
    /// The UIDs of the pods for which a surge has raised an HPA's `minReplicas`.
    raised: HashSet<String>,
    /// Caches whether an interceptor would surge a pod.
    surges: HashMap<SurgeKey, bool>,
    now: Timestamp,
}

impl HookPodBuilder<'_> {
    /// Builds the `HookPod` for one pod. `has_turn` says whether this process is running the hook's turn for the pod's request.
    fn member(&mut self, pod: &Arc<Pod>, has_turn: bool) -> HookPod {
        let observed = self.observed;
        let node = self.stores.node_of(pod);
        let request = observed
            .requests
            .get(pod.uid())
            .filter(|request| !is_canceled(request));
        HookPod {
            name: pod.name().to_owned(),
            uid: pod.uid().to_owned(),
            owner: owner(pod).unwrap_or_default().into_owned(),
            node: pod.spec.node_name.clone().unwrap_or_default(),
            zone: node.map(|node| group::zone(&self.hook.spec, &node).to_owned()),
            created: pod.creation_timestamp().map_or_default(|time| time.0),
            health: MemberHealth::new(pod.is_terminating(), pod.is_ready(), pod.is_pending()),
            is_restarting: pod.status.start == PodStart::Again,
            is_stuck: pod.unschedulable().is_some() || pod.status.work == ContainerActivity::Stuck,
            is_selected: observed.selected.contains(pod.uid()),
            rank: observed.ranking.rank(pod.labels()),
            is_surged: Detachment::of(&pod.metadata).is_some() || self.raised.contains(pod.uid()),
            is_replaced: request.is_some_and(|request| replaced_by(request, pod).is_some()),
            is_task: group::is_task(
                &self.hook.spec,
                &pod.metadata,
                pod.spec.can_finish,
                pod.spec.is_probed,
            ),
            is_ungrouped_replica: group::is_ungrouped_replica(&self.hook.spec, &pod.metadata),
            holds_disruption: has_turn
                && observed
                    .budgets
                    .iter()
                    .any(|(budget, _)| holds_disruption(budget, pod.name())),
            awaits_update: has_turn && self.awaits_update(pod),
            job: job_of(self.hook, pod).map(str::to_owned),
            budgets: request.map_or_default(|_| self.budgets(pod)),
            request: request.map_or_default(|request| self.request(request, pod, has_turn)),
        }
    }

    /// Whether the pod is ready, and a rolling update may still delete another ready pod of its PDB.
    fn awaits_update(&self, pod: &Pod) -> bool {
        let mut budgets = self.observed.budgets.iter().zip(&self.outdated);
        pod.is_ready()
            && budgets.any(|((budget, selector), outdated)| {
                let find = || {
                    let pods = self.stores.pods_of_budget(budget);
                    self.replicas.outdated_pods(&pods, self.newest_turn(), self.now)
                };
                selects(Some(selector), pod) && outdated.get_or_init(find).iter().any(|uid| uid != pod.uid())
            })
    }

    fn newest_turn(&self) -> Timestamp {
        *self.newest_turn.get_or_init(|| {
            let statuses = self
                .observed
                .requests
                .values()
                .flat_map(|request| &request.status);
            let entries = statuses.flat_map(|status| &status.interceptors);
            let own = entries.filter(|entry| entry.name == self.interceptor);
            let activations = own.filter_map(|entry| Some(entry.activation_time.as_ref()?.0));
            activations.max().unwrap_or(self.now)
        })
    }

    /// The PDBs that can block the pod's eviction. While the hook has turns, their allowed disruptions are capped by the healthy
    /// pods in the cache, because a PDB's status lags.
    fn budgets(&self, pod: &Pod) -> Vec<Budget> {
        // Return no PDB if the cache of PDBs has not synced, or its watch has been failing for a long time. The eviction API
        // still enforces the PDBs later. Return none for a Pending pod either, since the eviction API ignores PDBs for such a
        // pod.
        // <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/registry/core/pod/storage/eviction.go>
        if self.stores.unusable_budgets().is_some() || pod.is_pending() {
            return Vec::new();
        }
        let all = self.observed.budgets.iter().zip(&self.healthy);
        let selecting: Vec<_> = all
            .filter(|((_, selector), _)| selects(Some(selector), pod))
            .map(|((budget, _), count)| (budget, || *count.get_or_init(|| self.stores.healthy_pods(budget))))
            .collect();
        if let [(only, healthy)] = selecting.as_slice()
            && (budget_of(&Stores::budget_for(only, pod, healthy), pod).exempts_pod
                || (requires_no_pod(only) && HandOver::of(self.stores, pod).has_ended_readiness()))
        {
            return Vec::new();
        }
        let allowed = selecting.into_iter().map(|(budget, healthy)| {
            let mut budget = budget_of(budget, pod);
            if self.has_turns {
                let spare = healthy().saturating_sub(budget.desired_healthy).max(0);
                budget.disruptions_allowed = budget.disruptions_allowed.min(spare);
            }
            budget
        });
        allowed.collect()
    }

    /// Builds the `HookRequest` for a request that has not been canceled.
    fn request(&mut self, request: &EvictionRequest, pod: &Arc<Pod>, has_turn: bool) -> HookRequest {
        let unstarted = HookRequest {
            uid: request.uid().unwrap_or_default(),
            stage: HookStage::Before,
            progresses_until: Timestamp::MAX,
            is_escalated: request
                .spec
                .ignore_budgets_after()
                .is_some_and(|at| at <= self.now),
            ..HookRequest::default()
        };
        let Some(status) = request
            .status
            .as_ref()
            .filter(|status| !status.target_interceptors.is_empty())
        else {
            return unstarted;
        };
        let order: Vec<&str> = status
            .target_interceptors
            .iter()
            .map(|one| one.name.as_str())
            .collect();
        let position = |name: &str| order.iter().position(|one| *one == name);
        let active = status.active_interceptors.first().cloned().unwrap_or_default();
        let own = position(&self.interceptor);
        let entry = status
            .interceptors
            .iter()
            .find(|entry| entry.name == self.interceptor);
        let is_done = entry.is_some_and(|entry| entry.completion_time.is_some()) || position(&active) > own;
        let stage = match entry.and_then(|entry| entry.activation_time.as_ref()) {
            _ if own.is_none() => HookStage::Unrequested,
            Some(since) if has_turn && is_turn_of(request, &self.interceptor) => HookStage::Active(since.0),
            _ if is_done => HookStage::Past,
            _ => HookStage::Before,
        };
        let (passed, to_come) = order.split_at(position(&active).unwrap_or_default());
        let mut seen = HookRequest {
            stage,
            is_evicting: active == IMPERATIVE_EVICTION,
            will_surge: stage != HookStage::Before && self.will_surge(pod, to_come),
            is_cancellation_forbidden: status.is_condition_true(JOB_RUNNING),
            ..unstarted
        };
        if let HookStage::Active(_) = stage {
            seen.passed = passed.iter().map(|name| (*name).to_owned()).collect();
            // Under `Block`, another program gets no eviction without the hook, and then evicts the DaemonSet pod itself.
            let is_awaited = self.hook.spec.blocks_on_failure() && DrainDeadlines::of(request).is_some();
            seen.awaits_drain = !is_awaited && awaits_drain(request, pod, to_come);
            seen.halfway_to_kill = halfway_to_kill(self.stores, request, pod);
            seen.latest_hook_start = deadlines::deadline(request)
                .and_then(|deadline| latest_hook_start(self.stores, request, deadline));
        } else if active != self.interceptor {
            seen.progresses_until = progresses_until(self.stores, request, pod);
        }
        HookRequest { active, ..seen }
    }

    /// Whether a surge will add a ready replacement once this hook is done. The hook then must not wait for the PDB, which may
    /// allow a disruption only once that replacement is ready.
    ///
    /// Either one of the request's remaining interceptors (`to_come`) will surge the pod, or the replacement already exists and
    /// is waiting for a Lease that this pod holds.
    fn will_surge(&mut self, pod: &Arc<Pod>, to_come: &[&str]) -> bool {
        let detachment = Detachment::of(&pod.metadata);
        if detachment.as_ref().is_some_and(|one| one.lease.is_some()) {
            return true;
        }
        let mut surges = SURGES.into_iter().filter(|name| to_come.contains(name));
        surges.any(|name| {
            let key = SurgeKey {
                interceptor: name,
                owner: owner(pod).unwrap_or_default().into_owned(),
                node: pod.spec.node_name.clone(),
                labels: pod.metadata.labels.clone(),
                is_ready: pod.is_ready(),
                is_terminating: pod.is_terminating(),
                is_detached: detachment.is_some(),
                has_opted_in: is_named(pod, name),
            };
            *self
                .surges
                .entry(key)
                .or_insert_with(|| self.replicas.would_surge(name, pod))
        })
    }
}

/// Whether this is a DaemonSet pod whose request is not part of a drain, so that Drydock will not evict it yet.
///
/// `to_come` are the request's remaining interceptors. Each must be a hook, or one of the built-in interceptors that evict pods.
/// Any other interceptor might terminate the pod without a drain.
fn awaits_drain(request: &EvictionRequest, pod: &Pod, to_come: &[&str]) -> bool {
    let is_built_in = |name: &&str| {
        hook_name(name).is_some() || [DAEMON_SET_INTERCEPTOR, IMPERATIVE_EVICTION].contains(name)
    };

    pod.is_daemon_set_pod() && to_come.iter().all(is_built_in) && !deadlines::is_for_drain(request)
}

fn is_canceled(request: &EvictionRequest) -> bool {
    !request.is_evicted() && (request.is_finished() || request.aborted_at().is_some())
}
