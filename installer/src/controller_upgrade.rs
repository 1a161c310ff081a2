//! Keeps a new installer unready until the controller's upgrade has ended, so that `helm upgrade --wait` covers it.
//!
//! Helm ignores pods that are terminating. But an old controller keeps the Lease during its preStop hook, and answers the webhooks
//! on open connections even longer. A drain in that time would get the old settings, and so no surge after a new opt-in.

use std::collections::BTreeSet;
use std::time::Duration;

use drydock_drain::pods::is_terminal;
use drydock_machinery::clock::{Clock, SystemClock};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::ListParams;

use crate::host::{self, Host};
use crate::{CONTROLLER, Error};

/// Fails with [`Error::Waiting`] while controllers of several revisions may run.
pub(crate) async fn check(host: &Host, now: Timestamp) -> Result<(), Error> {
    let selector = ListParams::default().labels(&format!("app.kubernetes.io/name={CONTROLLER}"));
    let pods = host::list_matching(&host.own::<Pod>(), selector, Some).await?;
    if is_under_way(&pods, now) {
        return Err(Error::Waiting(format!("the old pods of {CONTROLLER} to end")));
    }
    Ok(())
}

/// Returns once [`check`] succeeds.
pub(crate) async fn wait(host: &Host, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        if check(host, SystemClock.now()).await.is_ok() {
            return;
        }
    }
}

fn is_under_way(pods: &[Pod], now: Timestamp) -> bool {
    let live = pods.iter().filter(|pod| may_run(pod, now));
    let revisions = live.filter_map(|pod| pod.labels().get("pod-template-hash"));
    revisions.collect::<BTreeSet<_>>().len() > 1
}

/// A pod that outlasts its grace period is on a node that is down, and may stay for ever.
fn may_run(pod: &Pod, now: Timestamp) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    let grace_end = pod.metadata.deletion_timestamp.as_ref();
    !is_terminal(phase) && grace_end.is_none_or(|end| now <= end.0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(revision: &str, phase: &str, grace_end: Option<&str>) -> Pod {
        let metadata = json!({"labels": {"pod-template-hash": revision}, "deletionTimestamp": grace_end});
        serde_json::from_value(json!({"metadata": metadata, "status": {"phase": phase}})).unwrap()
    }

    #[test]
    fn an_upgrade_lasts_while_a_pod_of_another_revision_may_run() {
        let now = "2026-01-01T00:01:00Z".parse().unwrap();
        let (later, earlier) = (Some("2026-01-01T00:01:20Z"), Some("2026-01-01T00:00:59Z"));
        for (other, expected) in [
            (pod("old", "Running", later), true),
            (pod("newer", "Pending", None), true),
            (pod("old", "Running", earlier), false),
            (pod("old", "Succeeded", later), false),
            (pod("old", "Failed", None), false),
            (pod("new", "Running", later), false),
        ] {
            let pods = [pod("new", "Running", None), other];
            assert_eq!(is_under_way(&pods, now), expected, "{:?}", pods[1]);
        }
        assert!(!is_under_way(&[], now));
    }
}
