//! A large drain that is called off while pods are still being requested to leave.

use std::collections::HashSet;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::drain::Drain;
use super::supervisor::Supervisor;
use super::{LONG, rounds};
use crate::fixture::{is_terminating, name};

/// Half of the pods have an interceptor for whom nobody acts, so their requests are active when they are withdrawn.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn no_pod_is_evicted_after_a_large_drain_is_called_off() -> Result<()> {
    let cluster = Supervisor::take().await?;
    let pods = if rounds()? < LONG { 300 } else { 5_000 };
    let drain = Drain::prepare(&cluster, "called-off").await?;
    drain.add_pods(pods, |number| number % 2 == 0).await?;
    drain.start().await?;
    let requests = drain.scope.path("EvictionRequest", "");
    // Polling the whole list would take the time that an unoptimized server needs for the drain.
    let has_a_tenth =
        |page: &Value| page["metadata"]["remainingItemCount"].as_u64() >= Some(pods as u64 / 10);
    cluster.until(&format!("{requests}?limit=1"), has_a_tenth).await?;
    drain.ends_exactly().await?;

    // From its end on, no pod is requested, and those that were not evicted stay.
    let ended = drain.ended_requests().await?;
    drain.every_eviction_was_requested().await?;
    let evicted_pods_are_gone = async || {
        let left = drain.scope.pods().await?;
        let leaving = left.iter().find(|pod| is_terminating(pod));
        ensure!(leaving.is_none(), "{leaving:?}");
        Ok(Some(left.iter().map(|pod| name(pod).to_owned()).collect()))
    };
    let left: HashSet<String> = cluster
        .eventually("evicted pods to go", evicted_pods_are_gone)
        .await?;
    let evictions = drain.evictions()?;
    ensure!(
        left.len() + evictions.len() == pods,
        "{} left, {} evicted",
        left.len(),
        evictions.len()
    );
    for pod in &left {
        ensure!(!evictions.contains_key(pod), "{pod} was evicted and is there");
    }
    let guarded = (0..pods).step_by(2).map(|number| format!("pod-{number}"));
    for pod in guarded {
        ensure!(
            left.contains(&pod),
            "{pod} is gone, and its interceptor has not completed"
        );
    }
    let again = cluster.list(&requests).await?;
    // Canceled requests are deleted after a minute, so there may be fewer.
    let known: HashSet<_> = ended.iter().map(|request| Some(request.pod.as_str())).collect();
    for request in &again {
        let pod = request["spec"]["target"]["pod"]["name"].as_str();
        ensure!(known.contains(&pod), "requested after the end: {request}");
    }
    Ok(())
}
