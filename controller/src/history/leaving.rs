//! Finds out, for the history of drains, whether a pod that has left its node was part of a drain, and how it left.
//!
//! A *request* is an EvictionRequest, and a *hook* is an EvictionHook. The *bridge* is our eviction webhook. A *surge* starts a
//! pod's replacement before its eviction. A *task* is a pod that is not a serving replica, such as a Job's pod.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use drydock_client::evictionhook::{self, EvictionHook};
use drydock_client::evictionrequest::{DEPLOYMENT_INTERCEPTOR, EvictionRequest};
use drydock_client::noderollout::NAME_LABEL;
use drydock_drain::history::{
    self, DrainedNode, HookResult, Outcome, PodDeparture, PodOutcome, WorkloadImpact, WorkloadRef,
};
use drydock_drain::node_drain::drainers::UNKNOWN;
use drydock_drain::node_drain::{drainer_of, is_being_drained};
use drydock_drain::pods::is_application_interceptor;
use drydock_machinery::names::AllowedNames;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;

use super::drained_nodes::ChangeTime;
use super::interceptors::Intercepted;
use crate::cache::hooks::selects;
use crate::cache::pod::Pod;
use crate::cache::stores::{Stores, is_ready};
use crate::interceptors::workloads::replicas::WorkloadLookup;
use crate::runtime::informer::Watch as _;

/// For how long after an outage of kube-apiserver the failures of drydock-apiserver are still blamed on kube-apiserver.
const HOST_RECOVERY_GRACE: Duration = Duration::from_secs(30);

pub(super) fn is_own(pod: &Pod, own_namespace: &str) -> bool {
    let component = || pod.labels().get("app.kubernetes.io/name");
    pod.namespace() == own_namespace && component().is_some_and(|name| name.starts_with("drydock-"))
}

/// Whether the history records the pod. It omits DaemonSet and static pods, which belong to their node, the pods of hooks' Jobs,
/// and Drydock's own pods, whose absence shows up in the outcomes of other pods instead.
pub(super) fn is_recorded(pod: &Pod, own_namespace: &str) -> bool {
    !(pod.is_daemon_set_pod() || pod.is_mirror() || is_of_drydock(pod, own_namespace))
}

/// Whether the pod is Drydock's own, or runs a hook's Job. The history records any other pod that takes a Service's last endpoint.
pub(super) fn is_of_drydock(pod: &Pod, own_namespace: &str) -> bool {
    is_own(pod, own_namespace) || (pod.spec.can_finish && pod.labels().contains_key(evictionhook::NAME_LABEL))
}

/// Whether the pod is a serving replica of a workload. A pod that can run to completion counts only if its first
/// container has a readiness probe.
pub(super) fn is_replica(pod: &Pod) -> bool {
    history::is_replica(&pod.metadata, pod.spec.can_finish, pod.spec.is_probed)
}

/// Whether the pod serves only its own node, so that nobody misses the pod while that node is drained. Unlike a DaemonSet's pod,
/// it has to leave before the node counts as drained.
pub(super) fn serves_only_its_node(pod: &Pod) -> bool {
    let chosen_node = pod.spec.node_name.as_deref().filter(|_| pod.is_placed_by_creator);
    history::serves_only_its_node(&pod.metadata, chosen_node, is_replica(pod))
}

/// Describes the node's drain; `None` if the node is not being drained.
pub(super) fn drained_node(stores: &Stores, node: &Node) -> Option<DrainedNode> {
    let rollout_of = |name: &str| {
        stores
            .maintenances
            .get("", name)?
            .labels()
            .get(NAME_LABEL)
            .cloned()
    };
    DrainedNode::of(node, rollout_of)
}

/// The pod's request, unless it was canceled.
pub(super) fn request_of(stores: &Stores, pod: &Pod) -> Option<Arc<EvictionRequest>> {
    let request = stores.request_of(pod);
    request.filter(|request| !request.is_finished() || request.is_evicted())
}

/// Whether a hook or an interceptor of the application has been activated for the pod, and so may have made the pod unready.
pub(super) fn has_begun_hand_over(stores: &Stores, pod: &Pod) -> bool {
    request_of(stores, pod).is_some_and(|request| {
        let mut reports = request.status.iter().flat_map(|status| &status.interceptors);
        reports.any(|one| one.activation_time.is_some() && is_application_interceptor(&one.name))
    })
}

/// Whether drydock-apiserver does not answer although kube-apiserver has been answering for `HOST_RECOVERY_GRACE`.
pub(super) fn is_server_unavailable(stores: &Stores) -> bool {
    stores.requests.state().answered_for().is_none()
        && stores.pods.state().answered_for() >= Some(HOST_RECOVERY_GRACE)
}

/// A pod that has left or stopped serving, with what was known at that moment.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct LeavingPod {
    /// The pod's last state before the change.
    pub(super) pod: Arc<Pod>,
    pub(super) at: Timestamp,
    pub(super) revision: u64,
    pub(super) node: Option<Arc<Node>>,
    pub(super) request: Option<Arc<EvictionRequest>>,
    /// Why the bridge in this controller replica allowed the pod's eviction, if it did so without making a request.
    pub(super) admit_reason: Option<Outcome>,
    pub(super) is_evicted: bool,
    /// Whether something other than an eviction has disrupted the pod, such as the scheduler, the kubelet, a taint or a reboot.
    pub(super) was_stopped: bool,
    /// Whether the pod has reached the phase Failed or Succeeded without being deleted, as in a node's shutdown.
    pub(super) has_ended: bool,
    /// Whether the pod has run to completion, or is a task that has failed by itself on a working node.
    pub(super) has_finished: bool,
    /// Whether the pod has only stopped serving, and stays on its node.
    pub(super) stays: bool,
    /// Whether the pod is still ready, so that it has left a Service by a change of its labels.
    pub(super) is_relabeled: bool,
    /// Whether the history would ignore the change but for its `services`, as it does for a DaemonSet's pod.
    pub(super) is_only_endpoint: bool,
    /// Whether only a relist has shown the change, so that the pod has left at an unknown time before `at`.
    pub(super) is_from_relist: bool,
    pub(super) is_preempted: bool,
    pub(super) was_server_unavailable: bool,
    pub(super) impact: WorkloadImpact,
    /// The Services that have lost their last ready endpoint.
    pub(super) services: BTreeSet<String>,
}

impl LeavingPod {
    pub(super) const fn moment(&self) -> ChangeTime {
        ChangeTime {
            at: self.at,
            revision: self.revision,
        }
    }

    /// The pod's departure from a drained node; `None` if the pod stays, or did not leave as part of a drain. `last_seen` is the
    /// node as it was last seen in this drain. `is_alone` says that no other pod left the node at that moment.
    pub(super) fn departure(
        &self,
        stores: &Stores,
        (replicas, allowed): (&WorkloadLookup, &AllowedNames),
        last_seen: Option<&Arc<Node>>,
        is_alone: bool,
    ) -> Option<PodDeparture> {
        let node = self.node.as_ref().filter(|node| is_being_drained(node));
        let node = node.or(last_seen).filter(|_| !self.stays)?;
        let drain = drained_node(stores, node)?;
        let is_mere_cordon = node.metadata.deletion_timestamp.is_none()
            && stores.node_of(&self.pod).is_some()
            && (drain.drainer == "kubectl" || drainer_of(node) == Some(&UNKNOWN));
        // Ignore a pod that finished by itself without a request, unless a maintenance drains the node. With another drainer,
        // nothing shows that the drain has waited for the pod.
        if self.has_finished && self.request.is_none() && drain.maintenances.is_empty() {
            return None;
        }
        let has_wait = || self.hooks(stores).any(|hook| hook.spec.wait.is_some());
        let is_task = !is_replica(&self.pod);
        Some(PodDeparture {
            at: self.at,
            revision: self.revision,
            drained_node: drain,
            requested: self
                .request
                .as_ref()
                .and_then(|one| Some(one.creation_timestamp()?.0)),
            pod: self.pod.name().to_owned(),
            workload: WorkloadRef::of(&self.pod.metadata),
            regarding: WorkloadRef::reference(&self.pod.metadata),
            owner: self.pod.other_owner.as_deref().map(str::to_owned),
            is_task,
            has_operator: replicas.has_operator(&self.pod),
            has_finished: self.has_finished,
            has_wait: is_task && has_wait(),
            was_stopped: self.was_stopped || self.is_preempted,
            is_isolated: is_alone && is_mere_cordon,
            is_evicted: self.is_evicted,
            // Do not count a task that is merely missing from a relist as interrupted: it may have run to completion.
            was_running: !self.pod.is_pending()
                && (!self.is_from_relist || !is_task || self.is_evicted || self.was_stopped),
            impact: self.impact,
            services: self.services.clone(),
            outcome: if self.has_finished {
                PodOutcome::default()
            } else if self.is_from_relist {
                // Do not use the request: after a relist it shows its present state, not what had been done when the pod left.
                self.admit_reason.unwrap_or_default().into()
            } else {
                PodOutcome {
                    opted_in_by: replicas.opt_in(&self.pod),
                    ..self.pod_outcome(stores, replicas, allowed)
                }
            },
        })
    }

    /// The hooks that select the pod and are not being deleted. A Pending pod has none.
    fn hooks(&self, stores: &Stores) -> impl Iterator<Item = Arc<EvictionHook>> {
        let hooks = stores.hooks.in_namespace(self.pod.namespace()).into_iter();
        hooks.filter(|hook| {
            hook.metadata.deletion_timestamp.is_none()
                && !self.pod.is_pending()
                && selects(&stores.selectors, hook, &self.pod)
        })
    }

    /// The details for a pod whose hooks and interceptors have not been run; `None` if it has none.
    fn skipped_hook(&self, stores: &Stores, allowed: &AllowedNames) -> Option<PodOutcome> {
        let skipped = |is_interceptor, message: &str| PodOutcome {
            hook: HookResult::NotRun,
            is_interceptor,
            message: message.to_owned(),
            ..PodOutcome::default()
        };
        if self.hooks(stores).next().is_some() {
            return Some(skipped(false, ""));
        }
        // A working bridge has evaluated the conditions, and would have made a request if they held.
        let is_unevaluated = || {
            use Outcome::{BridgeFailed, ServerUnavailable, Unprotected};
            self.bypass(stores).is_some()
                || matches!(
                    self.admit_reason,
                    Some(BridgeFailed | ServerUnavailable | Unprotected)
                )
        };
        match Intercepted::of(stores, allowed, &self.pod) {
            Intercepted::Yes => Some(skipped(true, "")),
            Intercepted::Perhaps if is_unevaluated() => Some(skipped(
                true,
                "An EvictionInterceptor selects the pod. Whether its conditions held is not known.",
            )),
            Intercepted::Perhaps | Intercepted::No => None,
        }
    }

    fn pod_outcome(&self, stores: &Stores, replicas: &WorkloadLookup, allowed: &AllowedNames) -> PodOutcome {
        let requested = self.request.as_ref();
        let requested = requested.map(|one| stores.outcomes.of_request(one, Some(&self.pod), self.at));
        let Some(mut result) = requested else {
            let skipped = self.skipped_hook(stores, allowed);
            return PodOutcome {
                outcome: self.outcome_without_request(stores, replicas, skipped.is_some()),
                ..skipped.unwrap_or_default()
            };
        };
        if result.outcome == Outcome::Bypassed {
            result.outcome = self
                .bypass(stores)
                .or(self.admit_reason)
                .unwrap_or(Outcome::Bypassed);
        }
        // Work out again why the surge was skipped. The leader keeps the reason in memory, and the leader may have changed before
        // the pod was evicted.
        if result.outcome == Outcome::Unknown {
            result.outcome = self
                .skipped_surge(replicas)
                .filter(|skip| is_inherent(*skip))
                .unwrap_or(Outcome::Unknown);
        }
        if matches!(result.outcome, Outcome::NoInterceptors | Outcome::NotEligible) {
            result.outcome = self.without_opt_in(replicas).unwrap_or(result.outcome);
        }
        // The pod may have left, or its request may have hit its deadline, before the request listed any interceptor.
        let is_unlisted = self.request.as_ref().is_some_and(|request| {
            let mut statuses = request.status.iter();
            !request.is_finished() && statuses.all(|status| status.target_interceptors.is_empty())
        });
        if (result.outcome == Outcome::Deadline || is_unlisted)
            && result.hook == HookResult::None
            && let Some(skipped) = self.skipped_hook(stores, allowed)
        {
            (result.hook, result.is_interceptor) = (skipped.hook, skipped.is_interceptor);
        }
        result
    }

    /// Why the bridge could not protect the pod, if a cause is known.
    fn bypass(&self, stores: &Stores) -> Option<Outcome> {
        if !self.is_evicted {
            let is_lost = self.has_ended || self.node.as_ref().is_none_or(|node| !is_ready(node));
            return Some(if is_lost {
                Outcome::NodeLost
            } else {
                Outcome::Deleted
            });
        }
        if !stores.outcomes.has_bridge() {
            return Some(Outcome::BridgeOff);
        }
        // Check whether drydock-apiserver was unavailable when the pod left, and also whether it is now, because a watch notices
        // a power loss only after some seconds.
        (self.was_server_unavailable || is_server_unavailable(stores)).then_some(Outcome::ServerUnavailable)
    }

    /// Why the pod gets no surge. The reason is expensive to compute, so it is only computed for a workload that is down.
    fn skipped_surge(&self, replicas: &WorkloadLookup) -> Option<Outcome> {
        self.impact.down_since?;
        replicas
            .skip(DEPLOYMENT_INTERCEPTOR, &self.pod)
            .map(Outcome::from)
    }

    /// Why the pod got no surge, if its workload has not opted in. `None` for a pod that was not evicted, since no opt-in would
    /// have helped it.
    fn without_opt_in(&self, replicas: &WorkloadLookup) -> Option<Outcome> {
        let outcome = replicas.without_opt_in(&self.pod).filter(|_| self.is_evicted)?;
        (outcome == Outcome::NotOptedIn || is_inherent(outcome)).then_some(outcome)
    }

    /// The outcome of a pod without a request. `admit_reason` may be missing, because the bridge in another controller replica
    /// may have allowed the eviction.
    fn outcome_without_request(&self, stores: &Stores, replicas: &WorkloadLookup, has_hook: bool) -> Outcome {
        let (is_down, skip) = (self.impact.down_since.is_some(), self.skipped_surge(replicas));
        let inherent = skip.filter(|skip| is_inherent(*skip));
        let known = inherent
            // For a pod with a hook, it matters more why that hook was not run.
            .or_else(|| self.without_opt_in(replicas).filter(|_| !has_hook))
            .or_else(|| self.bypass(stores))
            .or(self.admit_reason)
            .or(skip);
        known.unwrap_or_else(|| {
            if has_hook || (is_down && replicas.would_surge(DEPLOYMENT_INTERCEPTOR, &self.pod)) {
                Outcome::NotRequested
            } else {
                Outcome::NotEligible
            }
        })
    }
}

/// Whether the surge was skipped because of the workload's own strategy or volume, so that it would have been skipped however the
/// pod was removed.
const fn is_inherent(skip: Outcome) -> bool {
    matches!(skip, Outcome::Strategy | Outcome::Volume)
}
