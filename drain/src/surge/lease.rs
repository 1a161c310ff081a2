//! Detects a replacement that cannot become ready while the old pod holds a Lease, as when only the leader reports ready.
//!
//! A *surge* starts the replacement first, and evicts the old pod once the replacement is ready. With such a Lease, the surge
//! would wait in vain. But ending the surge early evicts what may be the last replica. So the old pod stays, up to the
//! surge's timeout, for as long as a slow start could also explain why the replacement is not ready.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::Pod;

use super::startup::{self, StartupTimes, containers};
use crate::pods::pod_fields;

/// How long a replacement runs unready before a Lease is suspected to be the cause.
pub const SUSPECT_AFTER: SignedDuration = SignedDuration::from_secs(30);

/// If a pod had been ready for longer than this when it acquired a Lease, its readiness does not depend on that Lease.
const READY_WITHOUT_LEASE: SignedDuration = SignedDuration::from_secs(5);

/// The time since which all of the pod's `spec.containers` have been running. `None` if one of them is not running, or has not
/// passed its startup probe. Sidecars in `initContainers` are ignored.
pub fn running_since(pod: &Pod) -> Option<Timestamp> {
    let starts = containers(pod).map(|container| {
        let status = startup::statuses(pod).find(|status| status.name == container.name)?;
        let is_starting = container.startup_probe.is_some() && status.started != Some(true);
        if is_starting {
            None
        } else {
            startup::started(status)
        }
    });
    starts.collect::<Option<Vec<_>>>()?.into_iter().max()
}

/// The time since which the replacement has been running but unready after passing its startup probes. `None` until that has
/// lasted for [`SUSPECT_AFTER`].
///
/// Kubernetes does not record when a startup probe passed, so the caller passes `first_seen_running`: when [`running_since`]
/// first returned `Some`.
pub fn unready_since(replacement: &Pod, first_seen_running: Timestamp, now: Timestamp) -> Option<Timestamp> {
    let running = running_since(replacement)?;
    let has_startup_probe = containers(replacement).any(|one| one.startup_probe.is_some());
    let since = if has_startup_probe {
        first_seen_running.max(running)
    } else {
        running
    };
    (!pod_fields::is_ready(replacement) && now.duration_since(since) >= SUSPECT_AFTER).then_some(since)
}

/// The Lease that the `old` pod holds and may need in order to be ready. `replacement` is the name of the new pod, and
/// `ready_peers` names the other ready pods of the old pod's template.
pub fn needed_for_readiness<'a>(
    old: &Pod,
    replacement: &str,
    ready_peers: &[&str],
    leases: &'a [Lease],
    now: Timestamp,
) -> Option<&'a Lease> {
    let held = |pod: &str| -> Vec<&'a Lease> {
        let all = leases.iter();
        all.filter(|lease| is_held_by(lease, pod, now)).collect()
    };
    let (own, ready) = (held(pod_fields::name(old)), startup::ready_since(old)?);
    // Do not blame a Lease if the replacement holds at least as many Leases as the old pod (some applications give each pod one),
    // or if a peer is ready without a Lease.
    let replacement_holds_as_many = held(replacement).len() >= own.len();
    if replacement_holds_as_many || ready_peers.iter().any(|peer| held(peer).is_empty()) {
        return None;
    }
    let acquired = |lease: &Lease| Some(lease.spec.as_ref()?.acquire_time.as_ref()?.0);
    own.into_iter()
        .filter(|lease| acquired(lease).is_none_or(|time| time.duration_since(ready) <= READY_WITHOUT_LEASE))
        .max_by_key(|lease| acquired(lease))
}

/// The time from which a slow start no longer explains the unready replacement, so that it must be waiting for the
/// [`needed_for_readiness`] Lease. `None` if the replacement has restarted or is not running.
///
/// `old` has the startup times of the pod that holds the Lease. A slow start remains a possible cause until the replacement has
/// taken twice as long as that pod, and its readiness probes have had time to succeed.
///
/// `unready_since` is the result of [`unready_since`].
pub fn awaited_from(old: StartupTimes, replacement: &Pod, unready_since: Timestamp) -> Option<Timestamp> {
    if startup::has_restarted(replacement) {
        return None;
    }
    let running = running_since(replacement)?;
    let accepted = startup::accepted(replacement).unwrap_or(running);
    let probes = containers(replacement).filter_map(|one| one.readiness_probe.as_ref());
    let first_result = probes
        .map(|probe| startup::after_runs(probe, probe.success_threshold.unwrap_or(1)))
        .max();
    let after = |time: Timestamp, wait: Duration| time.checked_add(wait).unwrap_or(Timestamp::MAX);
    let slow_start = after(accepted, old.took.saturating_mul(2));
    let slow_warm_up = after(running, old.warm_up.saturating_mul(2));
    Some(after(unready_since, first_result.unwrap_or_default()).max(slow_start.max(slow_warm_up)))
}

/// Whether the pod holds the Lease, and the Lease has not expired.
///
/// Programs usually set their host name, which is the pod's name, as `holderIdentity`, alone or followed by a separator and a
/// suffix.
pub fn is_held_by(lease: &Lease, pod: &str, now: Timestamp) -> bool {
    lease.spec.as_ref().is_some_and(|spec| {
        let suffix = spec
            .holder_identity
            .as_ref()
            .and_then(|holder| holder.strip_prefix(pod));
        suffix.is_some_and(|suffix| !suffix.starts_with(char::is_alphanumeric)) && !has_expired(spec, now)
    })
}

fn has_expired(lease: &LeaseSpec, now: Timestamp) -> bool {
    let term = lease.renew_time.as_ref().zip(lease.lease_duration_seconds);
    term.is_some_and(|(renewed, seconds)| now.duration_since(renewed.0).as_secs() > i64::from(seconds))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn pod(started: i64, ready: Option<i64>, probes: &Value, is_started: bool) -> Pod {
        let mut container = probes.clone();
        container["name"] = json!("main");
        let state = json!({"running": {"startedAt": at(started)}});
        let ready =
            ready.map(|ready| json!({"type": "Ready", "status": "True", "lastTransitionTime": at(ready)}));
        from_value(json!({
            "metadata": {"name": "web-1"},
            "spec": {"containers": [container]},
            "status": {
                "startTime": at(started),
                "conditions": Vec::from_iter(ready),
                "containerStatuses": [{"name": "main", "started": is_started, "state": state}],
            },
        }))
        .unwrap()
    }

    fn lease(spec: &Value) -> Lease {
        from_value(json!({"metadata": {"name": "lock"}, "spec": spec})).unwrap()
    }

    #[test]
    fn a_replacement_idles_30_seconds_after_its_startup_probe_and_not_before_its_readiness_probe() {
        let startup = json!({"startupProbe": {}});
        for (probes, is_started, from) in [
            (json!({}), true, Some(30)),
            (startup.clone(), true, Some(130)),
            (startup, false, None),
            (
                json!({"readinessProbe": {"initialDelaySeconds": 300}}),
                true,
                Some(310),
            ),
        ] {
            let new = pod(0, None, &probes, is_started);
            let found = (0..1000).find(|now| {
                let since = unready_since(&new, at(100), at(*now));
                let from = since.and_then(|since| awaited_from(StartupTimes::default(), &new, since));
                from.is_some_and(|from| from <= at(*now))
            });
            assert_eq!(found, from, "{probes}");
        }
    }

    #[test]
    fn a_lease_is_awaited_unless_a_slow_start_explains_the_wait() {
        let micro = |second| format!("{:.6}", at(second));
        let held = |acquired, transitions: i32| json!({"holderIdentity": "web-1_x", "acquireTime": micro(acquired), "leaseTransitions": transitions});
        let expired =
            json!({"holderIdentity": "web-1", "renewTime": micro(9000), "leaseDurationSeconds": 15});
        for (case, ready, spec, wait) in [
            ("a leader", 2, held(1, 0), Some(4)),
            ("a standby that took over", 5002, held(5000, 3), Some(4)),
            ("a slow start after the Lease", 901, held(1, 3), Some(1800)),
            ("a slow start before the Lease", 900, held(899, 0), Some(1800)),
            ("a slow start in a rolling update", 900, held(902, 3), Some(1800)),
            (
                "no time of acquisition",
                900,
                json!({"holderIdentity": "web-1"}),
                Some(1800),
            ),
            (
                "a hyphen",
                2,
                json!({"holderIdentity": "web-1-external"}),
                Some(4),
            ),
            ("ready without the Lease", 2, held(60, 3), None),
            ("another holder", 2, json!({"holderIdentity": "web-10_x"}), None),
            ("an expired Lease", 2, expired, None),
        ] {
            let (leases, now) = ([lease(&spec)], at(10_000));
            let (old, new) = (
                pod(0, Some(ready), &json!({}), true),
                pod(10_000, None, &json!({}), true),
            );
            let found = needed_for_readiness(&old, "web-2", &[], &leases, now)
                .and_then(|lease| awaited_from(StartupTimes::of(&old, lease.spec.as_ref()), &new, now));
            assert_eq!(found, wait.map(|wait| at(10_000 + wait)), "{case}");
        }
    }

    #[test]
    fn a_lease_is_not_needed_if_a_peer_is_ready_without_one_or_the_replacement_has_its_own() {
        let old = pod(0, Some(2), &json!({}), true);
        for (holders, peers, expected) in [
            (&["web-1"][..], &["web-3"][..], false),
            (&["web-1", "web-3"], &["web-3"], true),
            (&["web-1", "web-2"], &[], false),
            (&["web-1", "web-1", "web-2"], &[], true),
        ] {
            let leases: Vec<_> = holders
                .iter()
                .map(|holder| lease(&json!({"holderIdentity": holder})))
                .collect();
            let found = needed_for_readiness(&old, "web-2", peers, &leases, at(100));
            assert_eq!(found.is_some(), expected, "{holders:?} {peers:?}");
        }
    }
}
