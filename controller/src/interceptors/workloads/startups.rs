//! Finds out why a pod's replacement is not ready yet: it starts slowly, or it needs a Lease that the *old pod*, the one to be
//! evicted, still holds.
//!
//! The cache has neither probes nor Leases, so both are read from kube-apiserver on demand. A *surge* is the wait for a
//! replacement that starts before the old pod is evicted. [`drydock_drain::surge`] has the rules.

use std::collections::HashMap;

use drydock_connect::objects::Api;
use drydock_drain::surge::{StartupTimes, lease};
use drydock_machinery::clock::Clock;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::api::ListParams;

use super::model::{AwaitedLease, SLOW_AFTER, WorkloadPod, active};
use crate::runtime::api::{Error, call};

/// How long a surge may take before its old pods are read for their startup probes, even if no replacement is running.
const READ_STARTUP_AFTER: SignedDuration = SignedDuration::from_secs(30);
/// The usual interval between lists of Leases.
const LEASE_INTERVAL: SignedDuration = SignedDuration::from_secs(30);

/// The interval between reads of an unready replacement, and between retries.
const INTERVAL: SignedDuration = SignedDuration::from_secs(5);
/// How many Leases of a namespace are read at most.
const MAX_LEASES: u32 = 500;
/// How many old pods of a workload one check reads at most.
const MAX_PODS: usize = 10;

/// What has been read for one workload. The maps are keyed by the UID of the old pod's EvictionRequest.
#[derive(Debug, Clone, Default)]
pub(super) struct Startups {
    old_pods: HashMap<String, StartupTimes>,
    leases: HashMap<String, AwaitedLease>,
    /// The UID of the replacement, and when it was first seen past its startup probes.
    running: Option<(String, Timestamp)>,
    /// After a failed read of an old pod's startup times: when to try again.
    next_read: Timestamp,
    /// The earliest time for the next check whether the replacement is waiting for a Lease.
    next_check: Timestamp,
}

impl Startups {
    /// Sets the fields `startup` and `lease` of the workload's pods from what has been read so far.
    pub(super) fn annotate(&self, members: &mut [WorkloadPod]) {
        let is_current = self.running.as_ref().is_some_and(|(uid, _)| {
            let mut all = members.iter();
            all.any(|one| one.uid == *uid && one.is_running() && one.ready_since.is_none())
        });
        for member in members {
            member.startup = self.old_pods.get(&member.request_uid).copied();
            if is_current {
                member.lease = self.leases.get(&member.request_uid).cloned();
            }
        }
    }

    /// Reads the pods and Leases that are due to be read, and returns the updated state. `None` if no read is due.
    pub(super) async fn check(
        &self,
        host: &Client,
        clock: &dyn Clock,
        namespace: &str,
        members: &[WorkloadPod],
    ) -> Option<Self> {
        let now = clock.now();
        let turns = old_pods(members);
        let (first, since) = *turns.first()?;
        let replacement = replacement(first, members);
        let has_run =
            |time: SignedDuration| replacement.is_some_and(|pod| now.duration_since(pod.started()) >= time);
        let old: Vec<_> = turns.iter().map(|(pod, _)| *pod).collect();
        let is_slow = has_run(SLOW_AFTER) || now.duration_since(since) >= READ_STARTUP_AFTER;
        let reads = is_slow && now >= self.next_read && old.iter().any(|pod| pod.startup.is_none());
        let checks = has_run(lease::SUSPECT_AFTER) && now >= self.next_check;
        if !reads && !checks {
            return None;
        }
        let mut next = self.clone();
        let reader = StartupReader {
            pods: Api::namespaced(host.clone(), namespace),
            leases: Api::namespaced(host.clone(), namespace),
            old: &old,
            members,
            now,
        };
        // Count each interval from the end of the API calls, so that slow calls still leave the reconciler time for decisions.
        let after = |interval: SignedDuration| clock.now().checked_add(interval).unwrap_or(Timestamp::MAX);
        if reads && let Err(error) = Box::pin(reader.read_old_pods(&mut next)).await {
            tracing::warn!(namespace, pod = first.name, %error, "cannot read how long a pod took to start");
            next.next_read = after(INTERVAL);
        }
        if checks && let Some(replacement) = replacement {
            let interval = Box::pin(reader.check_leases(&mut next, replacement)).await;
            next.next_check = after(interval.unwrap_or_else(|error| {
                tracing::warn!(namespace, pod = replacement.name, %error, "cannot check whether a replacement waits for a Lease");
                INTERVAL
            }));
        }
        Some(next)
    }
}

struct StartupReader<'a> {
    pods: Api<Pod>,
    leases: Api<Lease>,
    old: &'a [&'a WorkloadPod],
    members: &'a [WorkloadPod],
    now: Timestamp,
}

impl StartupReader<'_> {
    async fn read_old_pods(&self, known: &mut Startups) -> Result<(), Error> {
        // Rebuild the map from the workload's current pods, which drops the entries of pods that are gone.
        let present = self.members.iter();
        known.old_pods = present
            .filter_map(|one| Some((one.request_uid.clone(), one.startup?)))
            .collect();
        for member in self.old {
            if member.startup.is_some() {
                continue;
            }
            let pod = call(self.pods.get(&member.name)).await?;
            let startup = StartupTimes::of(&pod, None);
            known.old_pods.insert(member.request_uid.clone(), startup);
        }
        Ok(())
    }

    /// Checks whether the replacement is waiting for a Lease that an old pod holds, and records such Leases in `known`. Returns
    /// the time until the next check.
    async fn check_leases(
        &self,
        known: &mut Startups,
        replacement: &WorkloadPod,
    ) -> Result<SignedDuration, Error> {
        let now = self.now;
        known.leases.clear();
        let new = Box::new(call(self.pods.get(&replacement.name)).await?);
        let seen = known.running.take().filter(|(uid, _)| *uid == replacement.uid);
        if lease::running_since(&new).is_none() {
            return Ok(INTERVAL);
        }
        let (_, first_seen) = known
            .running
            .insert(seen.unwrap_or_else(|| (replacement.uid.clone(), now)));
        let Some(unready_since) = lease::unready_since(&new, *first_seen, now) else {
            return Ok(INTERVAL);
        };
        let page = ListParams::default().limit(MAX_LEASES);
        let leases = call(self.leases.list(&page)).await?.items;
        // List Leases only rarely, because a slow start can last for most of an hour.
        let mut interval = LEASE_INTERVAL;
        for member in self.old {
            if !leases.iter().any(|one| lease::is_held_by(one, &member.name, now)) {
                continue;
            }
            let old = call(self.pods.get(&member.name)).await?;
            let peers = self.members.iter().filter(|one| {
                one.uid != member.uid && one.ready_since.is_some() && one.source() == member.source()
            });
            let peers: Vec<_> = peers.map(|one| one.name.as_str()).collect();
            let needed = lease::needed_for_readiness(&old, &replacement.name, &peers, &leases, now);
            let startup = StartupTimes::of(&old, needed.and_then(|one| one.spec.as_ref()));
            known.old_pods.insert(member.request_uid.clone(), startup);
            if let Some((needed, from)) = needed.zip(lease::awaited_from(startup, &new, unready_since)) {
                let awaited = AwaitedLease {
                    name: needed.metadata.name.clone().unwrap_or_default(),
                    is_certain: from <= now,
                };
                known.leases.insert(member.request_uid.clone(), awaited);
                if from > now {
                    interval = interval.min(from.duration_since(now).max(INTERVAL));
                }
            }
        }
        Ok(interval)
    }
}

/// The waiting pods whose startup times predict those of their replacements: the pods that a surge has detached from their
/// ReplicaSet, or else the first waiting pod.
fn old_pods(members: &[WorkloadPod]) -> Vec<(&WorkloadPod, Timestamp)> {
    let mut turns = active(members);
    turns.sort_by_key(|(member, _)| member.detachment.is_none());
    let detached = turns
        .iter()
        .filter(|(member, _)| member.detachment.is_some())
        .count();
    turns.truncate(detached.clamp(1, MAX_PODS));
    turns
}

/// The newest pod that runs, is not ready, and can be the replacement of `old`.
fn replacement<'a>(old: &WorkloadPod, members: &'a [WorkloadPod]) -> Option<&'a WorkloadPod> {
    let replaces = |pod: &WorkloadPod| {
        old.detachment.as_ref().is_none_or(|detachment| {
            pod.owner == detachment.replica_set_uid && pod.created.as_second() >= detachment.time.as_second()
        })
    };
    members
        .iter()
        .filter(|pod| pod.is_running() && !pod.needs_replacement() && replaces(pod))
        .max_by_key(|pod| pod.started())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use drydock_machinery::clock::ManualClock;
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{api_double, failure};
    use crate::interceptors::workloads::model::fixtures::{at, member, timer};
    use crate::interceptors::workloads::model::{WaitDescription, WorkloadStage};

    /// When the replacement starts.
    const START: i64 = 10_000;

    fn pod(name: &str, started: i64, ready: Option<i64>) -> Value {
        let ready =
            ready.map(|ready| json!({"type": "Ready", "status": "True", "lastTransitionTime": at(ready)}));
        json!({
            "metadata": {"name": name},
            "spec": {"containers": [{"name": "main"}]},
            "status": {
                "startTime": at(started),
                "conditions": Vec::from_iter(ready),
                "containerStatuses": [{"name": "main", "state": {"running": {"startedAt": at(started)}}}],
            },
        })
    }

    /// At which second each step happens, in the wait for a replacement that never becomes ready.
    #[derive(Debug, Default, PartialEq)]
    struct WaitTimeline {
        first_list: Option<i64>,
        lease_awaited: Option<i64>,
        timed_out: Option<i64>,
    }

    /// Simulates the wait. The old pod started at second 0, became ready at `ready`, and acquired a Lease at `acquired`. If
    /// `ready` is `None`, reading the old pod fails.
    async fn course(ready: Option<i64>, acquired: Option<i64>) -> WaitTimeline {
        let (clients, received) = api_double(move |request| match (request.last_segment(), ready) {
            ("old", None) => failure(500, "InternalError", "no", json!({})),
            ("old", ready) => (200, pod("old", 0, ready)),
            ("new", _) => (200, pod("new", START, None)),
            _ => {
                let lease = acquired.map(|time| {
                    let spec = json!({"holderIdentity": "old_1", "acquireTime": format!("{:.6}", at(time))});
                    json!({"metadata": {"name": "lock"}, "spec": spec})
                });
                (200, json!({"metadata": {}, "items": Vec::from_iter(lease)}))
            }
        });
        let mut members = [
            member("old", WorkloadStage::Active(at(START))),
            member("new", WorkloadStage::Unrequested),
        ];
        members[0].request_uid = "request".to_owned();
        (members[1].created, members[1].ready_since) = (at(START), None);
        let (clock, mut known, mut course) = (
            ManualClock::new(at(START)),
            Startups::default(),
            WaitTimeline::default(),
        );
        for second in (0..3000).step_by(10) {
            if let Some(next) = known.check(&clients.host, &clock, "shop", &members).await {
                known = next;
            }
            known.annotate(&mut members);
            let mut requests = std::mem::take(&mut *received.lock().unwrap()).into_iter();
            if requests.any(|one| one.last_segment() == "leases") {
                course.first_list.get_or_insert(second);
            }
            let timer = timer(START + second).for_starts(&members);
            let is_over = timer
                .wait(at(START), &WaitDescription::replacement(None))
                .is_final();
            let is_awaited = members[0].lease.as_ref().is_some_and(|lease| lease.is_certain);
            if is_awaited || is_over {
                course.lease_awaited = is_awaited.then_some(second);
                course.timed_out = is_over.then_some(second);
                break;
            }
            clock.advance(Duration::from_secs(10));
        }
        course
    }

    #[tokio::test]
    async fn a_leader_goes_early_and_a_slow_starter_late_with_or_without_a_lease() {
        for (case, ready, acquired, lease_awaited, timed_out) in [
            ("a fast starter", Some(5), None, None, Some(600)),
            ("a slow starter", Some(900), None, None, Some(1800)),
            ("a pod that cannot be read", None, None, None, Some(2700)),
            ("a leader", Some(5), Some(4), Some(30), None),
            ("a standby that took over", Some(5002), Some(5000), Some(30), None),
            (
                "a slow starter with a Lease",
                Some(900),
                Some(0),
                Some(1800),
                Some(1800),
            ),
            (
                "a slow starter that leads by chance",
                Some(900),
                Some(4000),
                None,
                Some(1800),
            ),
        ] {
            let expected = WaitTimeline {
                first_list: Some(30),
                lease_awaited,
                timed_out,
            };
            assert_eq!(Box::pin(course(ready, acquired)).await, expected, "{case}");
        }
    }
}
