//! Ends and confirms the outages in which a Service had no ready endpoint.
//!
//! A hook that moves a database's leader leaves the leader's Service empty for a moment. So such a gap stays unconfirmed during
//! the pod's hook, and is dropped if another pod ends it in time. Here a *hook* is also the interceptor of an application.

use std::collections::{BTreeSet, HashMap};

use drydock_client::evictionrequest::EvictionRequest;
use jiff::{SignedDuration, Timestamp};

use super::availability::AvailabilityTracker;
use super::endpoints::EndpointTracker;
use super::outcome::{HookResult, PodOutcome};
use super::record::{Harm, History, WorkloadEffect};
use super::workload::WorkloadRef;
use crate::pods::is_application_interceptor;
use crate::text::times::timestamp;

/// For how many seconds after a completed hook another pod may end the gap.
const HAND_OVER_SECONDS: i64 = 10;
/// A longer gap is an outage whatever the hook does. Some hooks run for hours, and the report must not stay in doubt meanwhile.
const LONGEST_HAND_OVER: SignedDuration = SignedDuration::from_mins(1);
/// How long a completion is remembered. It covers a change of the recorder.
const RETENTION: SignedDuration = SignedDuration::from_mins(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HookProgress {
    Running,
    Completed(Timestamp),
}

impl HookProgress {
    fn of(request: &EvictionRequest, now: Timestamp) -> Option<Self> {
        let status = request.status.as_ref().filter(|status| !status.is_finished())?;
        let reports = status.interceptors.iter();
        let begun =
            reports.filter(|one| one.activation_time.is_some() && is_application_interceptor(&one.name));
        let mut ends = begun.map(|one| timestamp(one.completion_time.as_ref()));
        let last = ends.clone().max()?;
        match PodOutcome::of(request, None, false, now).hook {
            HookResult::Failed => None,
            _ if ends.any(|end| end.is_none()) => Some(Self::Running),
            HookResult::Completed => last.map(Self::Completed),
            HookResult::None | HookResult::NotRun | HookResult::Unfinished => None,
        }
    }
}

/// The hooks that are running or have just completed, by the namespace and name of their pod.
#[derive(Debug, Default)]
pub struct RecentHooks(HashMap<(String, String), HookProgress>);

impl RecentHooks {
    /// Records the latest state of an EvictionRequest.
    pub fn observe(&mut self, request: &EvictionRequest, is_deleted: bool, now: Timestamp) {
        let Some((namespace, pod)) = request
            .metadata
            .namespace
            .as_ref()
            .zip(request.spec.target.pod.as_ref())
        else {
            return;
        };
        let key = (namespace.clone(), pod.name.clone());
        if let Some(progress) = HookProgress::of(request, now).filter(|_| !is_deleted) {
            self.0.insert(key, progress);
        } else if self.0.get(&key) == Some(&HookProgress::Running) {
            self.0.remove(&key);
        }
    }

    /// Forgets old completions.
    pub fn expire(&mut self, now: Timestamp) {
        self.0.retain(
            |_, progress| !matches!(progress, HookProgress::Completed(at) if now.duration_since(*at) > RETENTION),
        );
    }

    /// The progress of the pod's hook, if that hook excuses the gap so far, or still may.
    fn excusing(&self, harm: &Harm, now: Timestamp) -> Option<HookProgress> {
        let progress = *self.0.get(&(harm.workload.namespace.clone(), harm.pod.clone()))?;
        let end = harm.until.unwrap_or(now);
        let is_in_time = match progress {
            HookProgress::Running => true,
            HookProgress::Completed(at) => end.as_second() - at.as_second() <= HAND_OVER_SECONDS,
        };
        // If the pod has left, its outcome decides: the hooks of a terminating pod complete without having done anything.
        let is_honored = harm.is_indirect() || harm.pod_outcome.hook == HookResult::Completed;
        (is_in_time && is_honored && end.duration_since(harm.since) <= LONGEST_HAND_OVER).then_some(progress)
    }
}

/// When the last of the harm's Services had an endpoint again, and whether other pods than the lost one brought them all back.
/// `None` while one of them is down. A Service that was deleted counts as back.
fn recovery(harm: &Harm, endpoints: &EndpointTracker, now: Timestamp) -> Option<(Timestamp, bool)> {
    let (mut end, mut is_by_others) = (None, true);
    for name in &harm.services {
        if let Some(service) = endpoints.get(&harm.workload.namespace, name) {
            let (since, pod) = &service.up;
            if service.is_down_since(harm.since) {
                return None;
            }
            (end, is_by_others) = (end.max(Some(*since)), is_by_others && *pod != harm.pod);
        }
    }
    Some((end.unwrap_or(now), is_by_others))
}

/// Continues a workload's outage that has ended, if one of its Services is still down. A database's replica may be back long
/// before its primary.
fn continue_for_services(harm: &mut Harm, endpoints: &EndpointTracker) {
    harm.services = std::mem::take(&mut harm.awaited_services);
    harm.services.retain(|name| {
        let service = endpoints.get(&harm.workload.namespace, name);
        service.is_some_and(|service| service.is_down_since(harm.since))
    });
    harm.until.take_if(|_| !harm.services.is_empty());
}

impl History {
    /// Ends, confirms or drops the outages of Services. Returns whether anything has changed, and the workloads that have no pod
    /// while their Service is down, for [`Self::record_wants_replicas`].
    pub fn settle_service_gaps(
        &mut self,
        (endpoints, workloads, hooks): (&EndpointTracker, &AvailabilityTracker, &RecentHooks),
        now: Timestamp,
    ) -> (bool, Vec<WorkloadRef>) {
        let (mut has_changed, mut empty) = (false, Vec::new());
        for drain in &mut self.drains {
            let mut handed_over = BTreeSet::new();
            drain.harms.retain_mut(|harm| {
                if !harm.awaited_services.is_empty() && !harm.is_ongoing() {
                    continue_for_services(harm, endpoints);
                    has_changed = true;
                }
                if harm.services.is_empty() || !(harm.is_ongoing() || harm.is_unconfirmed) {
                    return true;
                }
                let before = (harm.until, harm.is_unconfirmed);
                if let Some((end, is_by_others)) =
                    recovery(harm, endpoints, now).filter(|_| harm.is_ongoing())
                {
                    harm.until = Some(end.max(harm.since));
                    harm.is_unconfirmed &= is_by_others;
                }
                match hooks.excusing(harm, now).filter(|_| harm.is_unconfirmed) {
                    Some(HookProgress::Completed(_)) if !harm.is_ongoing() => {
                        handed_over.extend((!harm.is_indirect()).then(|| harm.workload.id()));
                        has_changed = true;
                        return false;
                    }
                    Some(_) => {}
                    // The owner may have scaled the workload to zero, and kept its Service.
                    None if harm.is_ongoing()
                        && harm.workload.has_scale()
                        && workloads.of(&harm.workload).pods == 0 =>
                    {
                        empty.push(harm.workload.clone());
                    }
                    None => harm.is_unconfirmed = false,
                }
                has_changed |= before != (harm.until, harm.is_unconfirmed);
                true
            });
            if !handed_over.is_empty() {
                drain.tally(WorkloadEffect::HandedOver).ids.extend(handed_over);
            }
        }
        (has_changed, empty)
    }

    /// Records whether the controller can watch Services, and if not, whether it gets a 403. Returns whether that has changed.
    pub fn observe_services(&mut self, is_watched: bool, is_forbidden: bool, now: Timestamp) -> bool {
        let has_changed = std::mem::replace(&mut self.lacks_services, !is_watched) == is_watched;
        if has_changed && is_watched {
            self.lacked_services_until = Some(now);
        }
        let is_forbidden = is_forbidden && !is_watched;
        std::mem::replace(&mut self.are_services_forbidden, is_forbidden) != is_forbidden || has_changed
    }
}
