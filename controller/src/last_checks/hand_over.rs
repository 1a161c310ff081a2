//! The progress of a pod's EvictionHooks (*hooks*), and the time that they still need. The hooks' reconciler, the workload
//! interceptors and the code that evicts all read it here.
//!
//! A *hand-over* is a hook's HTTP call or Job, which may take the pod out of service for good. A *slot* is a pod's entry in a
//! hook's status. A *request* is a pod's EvictionRequest. A *surge* starts a pod's replacement before the pod is evicted.

use std::sync::Arc;

use drydock_client::evictionhook::{Phase, Slot, SlotCause, hook_name};
use drydock_client::evictionrequest::{EvictionRequest, EvictionRequestStatus, TAINT_REQUESTER};
use drydock_client::nodeagent::SHUTDOWN_ANNOTATION;
use drydock_drain::hooks::{self, EvictionRanking, slots};
use drydock_drain::node_drain::deadlines::{self, DrainDeadlines};
use drydock_drain::pods::work::ContainerActivity;
use drydock_drain::requests::taints::{is_limited, requested_taint_key};
use drydock_drain::time_limit::{self, IDLE_INTERCEPTOR_TIME};
use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;

use crate::cache::hooks::job_of;
use crate::cache::node_state;
use crate::cache::pod::Pod;
use crate::cache::stores::Stores;

/// How long an eviction waits at most for the deletion of a hook's Job that has not started.
pub(crate) const JOB_DELETION: SignedDuration = SignedDuration::from_secs(10);

/// Whether a hook has a Job for this pod that has yet to start. The eviction could free the capacity that the Job needs, so that
/// the Job would start after the pod is gone.
pub(crate) fn has_unstarted_job(stores: &Stores, pod: &Pod) -> bool {
    let may_start = |slot: &Slot| {
        slot.uid == pod.uid()
            && !slot.job.is_empty()
            && matches!(slot.phase, Phase::Running | Phase::Canceling)
    };
    stores.hooks_with_slot_for(pod).iter().any(|hook| {
        slots(hook)
            .iter()
            .find(|slot| may_start(slot))
            .is_some_and(|slot| {
                let pods = stores.job_pods(hook);
                let own = pods.iter().filter(|one| job_of(hook, one) == Some(&slot.job));
                let mut live = own.filter(|one| !one.is_terminal() && !one.is_terminating());
                let has_timed_out = slot.phase == Phase::Canceling && slot.cause != Some(SlotCause::Error);
                if has_timed_out {
                    // The timed-out Job is being deleted. Count its unscheduled pod, which can still be scheduled until the
                    // garbage collector has removed it.
                    live.any(|one| one.spec.node_name.is_none())
                } else {
                    !live.any(|one| one.status.work == ContainerActivity::Running)
                }
            })
    })
}

/// If the pod [has an unstarted Job](has_unstarted_job): until when its eviction waits for that Job's deletion. The wait counts
/// from the activation of the interceptor that evicts the pod, or from `now` if that interceptor is not active.
pub(super) fn unstarted_job_until(
    stores: &Stores,
    request: &EvictionRequest,
    pod: &Pod,
    now: Timestamp,
) -> Option<Timestamp> {
    let status = request
        .status
        .as_ref()
        .filter(|_| has_unstarted_job(stores, pod))?;
    let evictor = status.interceptors.iter().find(|entry| {
        !deadlines::delays_eviction(&entry.name) && status.active_interceptors.contains(&entry.name)
    });
    let due = match evictor {
        Some(entry) => entry.activation_time.as_ref()?.0,
        None => now,
    };
    due.checked_add(JOB_DELETION).ok()
}

/// How far the HTTP calls and Jobs of a pod's hooks have got.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum HandOverProgress {
    NotBegun,
    /// A call or Job began while the pod was not ready, or an attempt failed before its call or Job could begin.
    BegunUnready,
    /// A call or Job began while the pod was ready.
    Begun,
    /// A call or Job began while the pod was ready, and its hook has since released the pod for eviction.
    Done,
}

/// What a pod's hooks have done to it so far.
#[derive(Debug)]
pub(crate) struct HandOver<'a> {
    pod: &'a Pod,
    progress: HandOverProgress,
    /// The hooks whose Job began when the pod was ready.
    job_hooks: Vec<String>,
}

impl<'a> HandOver<'a> {
    /// Reads the progress from the pod's slots in the status of its hooks.
    pub(crate) fn of(stores: &Stores, pod: &'a Pod) -> Self {
        let (mut progress, mut job_hooks) = (HandOverProgress::NotBegun, Vec::new());
        for hook in stores.hooks_with_slot_for(pod) {
            for slot in slots(&hook).iter().filter(|slot| slot.uid == pod.uid()) {
                progress = progress.max(match slot.hand_over_time {
                    Some(_) if slot.phase == Phase::Evicting => HandOverProgress::Done,
                    Some(_) => HandOverProgress::Begun,
                    None if hooks::calls_or_runs_job(&hook.spec) && slot.attempt.is_some() => {
                        HandOverProgress::BegunUnready
                    }
                    None => HandOverProgress::NotBegun,
                });
                if hook.spec.job.is_some() && slot.hand_over_time.is_some() {
                    job_hooks.push(hooks::name(&hook).to_owned());
                }
            }
        }
        Self {
            pod,
            progress,
            job_hooks,
        }
    }

    /// Whether a hook has begun a call or a Job, or has tried to.
    pub(crate) fn has_begun(&self) -> bool {
        self.progress > HandOverProgress::NotBegun
    }

    /// Whether a call or Job has begun, and may be the reason why the pod is not ready. This includes a pod that was already
    /// unready when the hook began, but not a pod in the phase `Pending`.
    pub(crate) fn may_keep_unready(&self) -> bool {
        self.has_begun() && !self.pod.is_ready() && !self.pod.is_pending()
    }

    /// Whether the pod was ready when a hook's call or Job began, and is not ready now.
    pub(crate) fn has_ended_readiness(&self) -> bool {
        self.progress >= HandOverProgress::Begun && self.may_keep_unready()
    }

    /// Whether a hook's call or Job began while the pod was ready, and has had an effect: the hook has released the pod for
    /// eviction, or the pod is unready now.
    pub(crate) fn has_taken_effect(&self) -> bool {
        self.progress == HandOverProgress::Done
            || (self.progress == HandOverProgress::Begun && !self.pod.is_ready())
    }

    /// Whether the pod has become unready since a hook's Job began, and that hook has completed. A Job cannot be undone, so the
    /// replica recovers only when the pod is evicted and recreated.
    pub(crate) fn is_irreversible(&self, request: &EvictionRequest) -> bool {
        // Read the completion from the request, since the hook's cached slot may lag behind it.
        let has_completed = |hook: &String| {
            let mut entries = request.status.iter().flat_map(|status| &status.interceptors);
            entries.any(|entry| hook_name(&entry.name) == Some(hook) && entry.completion_time.is_some())
        };
        !self.pod.is_ready() && !self.pod.has_left_services() && self.job_hooks.iter().any(has_completed)
    }
}

/// Which pods of the namespace must be evicted last, according to the namespace's hooks.
pub(crate) fn ranking(stores: &Stores, namespace: &str) -> EvictionRanking {
    let hooks = stores.ranking_hooks(namespace);
    EvictionRanking::new(hooks.iter().map(Arc::as_ref), |hook| {
        stores.selectors.of_hook(hook).ok()
    })
}

/// Until when other pods may wait for this request to advance. Waiting longer could deadlock, because the request's active
/// interceptor may be waiting for one of those other pods.
pub(crate) fn progresses_until(stores: &Stores, request: &EvictionRequest, pod: &Pod) -> Timestamp {
    let Some(status) = &request.status else {
        return Timestamp::MAX;
    };
    let active = status.active_interceptors.first();
    let Some(entry) = status
        .interceptors
        .iter()
        .find(|entry| Some(&entry.name) == active)
    else {
        return Timestamp::MAX;
    };
    let hook = hook_name(&entry.name).and_then(|name| stores.hooks.get(pod.namespace(), name));
    let needs_no_slot = hook.is_some_and(|hook| {
        hook.spec.effective_group().is_none() || slots(&hook).iter().any(|slot| slot.uid == pod.uid())
    });
    if needs_no_slot || entry.completion_time.is_some() {
        return Timestamp::MAX;
    }
    let since = entry.activation_time.as_ref().map_or_default(|time| time.0);
    since.checked_add(IDLE_INTERCEPTOR_TIME).unwrap_or(since)
}

/// For a pod that will be killed whatever Drydock does: the midpoint between the announcement of the kill and the request's
/// deadline. The second half is reserved for the pod's hooks.
///
/// The kill is announced by the start of the node's shutdown, by a shutdown notice, or by a taint of `--notice-taints`. If the
/// request was created later, the time counts from its creation. `None` if no kill is announced, or if the request has no
/// deadline.
pub(crate) fn halfway_to_kill(stores: &Stores, request: &EvictionRequest, pod: &Pod) -> Option<Timestamp> {
    let deadline = deadlines::deadline(request)?;
    let of_drainer = DrainDeadlines::of(request).and_then(|drain_deadlines| drain_deadlines.notice);
    let announcements = [
        notice_start(request, pod),
        shutdown_start(stores, pod),
        of_drainer,
    ];
    let announced = announcements.into_iter().flatten().min()?;
    let created = request.creation_timestamp().map_or(announced, |time| time.0);
    let start = announced.max(created);
    start.checked_add(deadline.duration_since(start) / 2).ok()
}

/// The latest time at which the request's pending HTTP and Job hooks can start, and still get the time that is reserved for them
/// before `deadline`.
pub(crate) fn latest_hook_start(
    stores: &Stores,
    request: &EvictionRequest,
    deadline: Timestamp,
) -> Option<Timestamp> {
    let namespace = request.metadata.namespace.as_deref()?;
    let pending = request.status.as_ref()?.pending_interceptors();
    let pending: Vec<_> = pending
        .filter_map(|name| stores.hooks.get(namespace, hook_name(name)?))
        .collect();
    let wait = deadline.duration_since(request.creation_timestamp()?.0);
    let needed = time_limit::for_hooks(wait, pending.iter().map(|hook| &hook.spec))?;
    deadline.checked_sub(needed).ok()
}

/// When a surge should stop waiting at the latest: at its deadline, or earlier to leave time for the hooks that follow it.
pub(crate) fn surge_end(stores: &Stores, request: &EvictionRequest, pod: &Pod) -> Option<Timestamp> {
    let deadline = deadlines::surge_deadline(request)?;
    let mut pending = request
        .status
        .iter()
        .flat_map(EvictionRequestStatus::pending_interceptors);
    let has_hook = pending.any(|name| hook_name(name).is_some());
    let earlier = [
        halfway_to_kill(stores, request, pod).filter(|_| has_hook),
        latest_hook_start(stores, request, deadline),
    ];
    Some(earlier.into_iter().flatten().fold(deadline, Timestamp::min))
}

/// When the pod's `tolerationSeconds` for a taint of `--notice-taints` began to count. The request may be older than that.
fn notice_start(request: &EvictionRequest, pod: &Pod) -> Option<Timestamp> {
    let mut requesters = request.spec.requesters.iter();
    let end = requesters
        .find(|one| one.name == TAINT_REQUESTER)?
        .deadline
        .as_ref()?
        .0;
    let key = requested_taint_key(request).unwrap_or_default();
    let mut limited = pod.spec.tolerations.iter().filter(|one| is_limited(one));
    let toleration = limited.find(|one| one.key.as_ref().is_none_or(|own| own.is_empty() || *own == key));
    let start = toleration.and_then(|one| {
        end.checked_sub(SignedDuration::from_secs(one.toleration_seconds?))
            .ok()
    });
    Some(start.unwrap_or_default())
}

/// When the node agent began to drain the pod's node for a shutdown.
pub(crate) fn shutdown_start(stores: &Stores, pod: &Pod) -> Option<Timestamp> {
    let node = stores.node_of(pod)?;
    let record = node_state::record(&node)?;
    let mut maintenances = record
        .drainers()
        .filter_map(|one| stores.maintenances.get("", &one.name));
    let shutdown = maintenances.find(|one| one.annotations().contains_key(SHUTDOWN_ANNOTATION))?;
    Some(shutdown.creation_timestamp()?.0)
}
