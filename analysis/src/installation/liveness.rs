//! Whether Drydock's controller is running, judged by its Lease and its pods. Pure functions over objects.

use drydock_drain::pods::pod_fields;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;

use crate::installation::components;

/// The name of the controller's Lease, workload and service account.
pub const CONTROLLER: &str = "drydock-controller";
/// How long another replica may take to acquire an expired Lease.
const HANDOVER_TIMEOUT: SignedDuration = SignedDuration::from_secs(5);
/// The message for [`ControllerLiveness::Handover`].
pub const WAITS_FOR_LEADER: &str =
    "The controller is electing a new leader. Work continues when a replica acquires the Lease.";
/// How long a new object may stay without a status before the controller is suspected to be down.
const FIRST_STATUS_TIMEOUT: SignedDuration = SignedDuration::from_secs(15);

/// The namespace of the controller's Lease. That is Drydock's namespace, `installed_in`, unless a flag of the controller's pods
/// names another.
pub fn lease_namespace<'a>(controllers: &'a [Pod], installed_in: &'a str) -> &'a str {
    let moved = |pod| components::flag(pod, "--leader-elect-resource-namespace");
    controllers.iter().find_map(moved).unwrap_or(installed_in)
}

/// Whether Drydock's controller is running. The strings describe the evidence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ControllerLiveness {
    /// A controller is active.
    Running(String),
    /// The Lease is released or overdue, but not for long, so another replica is expected to acquire it.
    Handover,
    /// No controller is active.
    Down(String),
    /// No Lease was found, as when the controller runs without leader election, keeps its Lease elsewhere, or has never started.
    NoLease,
    /// The Lease cannot be read, or Drydock's namespace is unknown and the likely namespaces have no Lease.
    Unknown(String),
}

impl ControllerLiveness {
    /// Judges from the controller's Lease and pods. `now` must be the cluster's time, because a laptop's clock can be minutes
    /// off.
    pub fn of(lease: Option<&Lease>, controllers: &[Pod], now: Timestamp) -> Self {
        if controllers
            .iter()
            .any(|pod| pod_fields::is_ready(pod) && components::flag(pod, "--leader-elect") == Some("false"))
        {
            return Self::Running("A controller runs without leader election.".to_owned());
        }
        let spec = lease.and_then(|lease| lease.spec.clone()).unwrap_or_default();
        let holder = spec.holder_identity.unwrap_or_default();
        let duration = SignedDuration::from_secs(spec.lease_duration_seconds.unwrap_or_default().into());
        let down = |why: &str| Self::Down(format!("No controller is active: {why}."));
        match spec.renew_time {
            _ if holder == "drydock-uninstall" => {
                down("the installer has yet to clean up after an uninstall")
            }
            // A missing Lease does not prove that the controller is down. The controller can run outside the cluster, and its
            // environment variables can move the Lease or turn off leader election.
            None if controllers.is_empty() || controllers.iter().any(pod_fields::is_ready) => Self::NoLease,
            None => down("none of its pods is ready"),
            Some(renewed) if now.duration_since(renewed.0) > duration + HANDOVER_TIMEOUT => down(&format!(
                "its leader election Lease was last renewed {:.0}",
                renewed.0
            )),
            // Assume a change of leader if the last renewal is older than a third of the Lease's duration: with the default
            // timing, a healthy leader renews more often than that.
            Some(renewed) if holder.is_empty() || now.duration_since(renewed.0) > duration / 3 => {
                Self::Handover
            }
            Some(_) => Self::Running(format!("{holder} is the leader.")),
        }
    }

    /// A message if the controller is or may be down. If the Lease is missing or unreadable, the controller is suspected once an
    /// object has waited too long for its first status. `unseen_since` is that object's creation time.
    pub fn problem(&self, unseen_since: Option<Timestamp>, now: Timestamp) -> Option<&str> {
        match self {
            Self::Running(_) | Self::Handover => None,
            Self::Down(why) => Some(why),
            Self::NoLease | Self::Unknown(_) => (now.duration_since(unseen_since?) > FIRST_STATUS_TIMEOUT)
                .then_some("The controller has not processed this object yet, and may be down."),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use serde_json::{from_value, json};

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn a_controller_is_down_when_nobody_takes_over_its_lease() {
        for (holder, duration, now, is_down) in [
            ("a", 15, 20, false),
            ("a", 15, 21, true),
            ("", 1, 3, false),
            ("", 1, 7, true),
            ("drydock-uninstall", 9999, 0, true),
        ] {
            let spec = json!({"holderIdentity": holder, "leaseDurationSeconds": duration, "renewTime": "1970-01-01T00:00:00.000000Z"});
            let lease = from_value(json!({"spec": spec})).unwrap();
            let liveness = ControllerLiveness::of(Some(&lease), &[], at(now));
            assert_eq!(
                matches!(liveness, ControllerLiveness::Down(_)),
                is_down,
                "{holder} {now}"
            );
        }
    }

    #[test]
    fn a_released_or_overdue_lease_is_being_handed_over() {
        for (holder, now, is_handed_over) in [("a", 5, false), ("a", 6, true), ("", 0, true)] {
            let spec = json!({"holderIdentity": holder, "leaseDurationSeconds": 15, "renewTime": "1970-01-01T00:00:00.000000Z"});
            let liveness =
                ControllerLiveness::of(Some(&from_value(json!({"spec": spec})).unwrap()), &[], at(now));
            assert_eq!(
                liveness == ControllerLiveness::Handover,
                is_handed_over,
                "{holder} {now}"
            );
            assert_eq!(liveness.problem(None, at(now)), None);
        }
    }

    #[test]
    fn a_missing_lease_alone_is_no_problem() {
        let pod = |ready: &str| -> Pod {
            from_value(json!({"status": {"conditions": [{"type": "Ready", "status": ready}]}})).unwrap()
        };
        for (pods, is_down) in [
            (vec![], false),
            (vec![pod("True")], false),
            (vec![pod("False")], true),
        ] {
            let liveness = ControllerLiveness::of(None, &pods, at(0));
            assert_eq!(liveness.problem(None, at(0)).is_some(), is_down, "{liveness:?}");
        }
    }

    #[test]
    fn without_a_lease_pods_and_objects_are_the_evidence() {
        let pod = json!({
            "spec": {"containers": [{"name": "c", "args": ["--leader-elect=false"]}]},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]},
        });
        assert_matches!(
            ControllerLiveness::of(None, &[from_value(pod).unwrap()], at(0)),
            ControllerLiveness::Running(_)
        );
        let unknown = ControllerLiveness::of(None, &[], at(0));
        assert!(unknown.problem(Some(at(0)), at(16)).is_some());
        assert!(unknown.problem(Some(at(0)), at(5)).is_none());
        assert!(unknown.problem(None, at(16)).is_none());
    }
}
