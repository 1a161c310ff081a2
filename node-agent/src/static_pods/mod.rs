//! The interceptor `kubelet.k8s.io`: stops static pods during a drain, and starts them again after it.
//!
//! A turn is never completed. It ends with the mirror pod, which the kubelet deletes after the pod has terminated.

mod manifests;

use std::collections::HashMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_client::interceptor::{BoxError, Feed, Turn};
use drydock_client::nodeagent::{Duty, STATIC_POD_INTERCEPTOR};
use drydock_client::reason::Reason;
use drydock_connect::objects::Api;
use futures_util::FutureExt;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use tokio::time::{Instant, sleep, timeout};

pub(crate) use self::manifests::Manifests;
use crate::agent::Agent;
use crate::error::{Error, call, found};
use crate::record::Record;

/// Without the API nobody can complete the maintenance, and a stopped pod may be the cause.
const MAX_OUTAGE: Duration = Duration::from_mins(5);
const PROBE_INTERVAL: Duration = Duration::from_secs(30);
const SCAN_INTERVAL: Duration = Duration::from_secs(5);
/// While a targeted pod is there. Pods are polled by name: a watch would need permission to list all pods of the cluster.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_INTERVAL: Duration = Duration::from_secs(30);

pub(crate) async fn run(agent: &Arc<Agent>, manifests: Manifests) -> ! {
    let (feed, manifests) = (Feed::new(STATIC_POD_INTERCEPTOR), Arc::new(manifests));
    let turns = feed.run(agent.client.clone(), None, {
        let (agent, manifests) = (Arc::clone(agent), Arc::clone(&manifests));
        move |turn| intercept(Arc::clone(&agent), Arc::clone(&manifests), turn)
    });
    tokio::select! {
        () = turns => pending().await,
        never = follow_requests(agent, &feed) => never,
        never = keep_directory(agent, &manifests) => never,
    }
}

async fn intercept(agent: Arc<Agent>, manifests: Arc<Manifests>, turn: Turn) -> Result<String, BoxError> {
    let pod = format!("{}/{}", turn.namespace(), turn.pod_name());
    // An outage of the API, or configuration management, can bring the manifest back during the turn.
    loop {
        match stop(&agent, &manifests, &turn, &pod).await {
            Ok(()) => turn.progress("Waiting for the kubelet to stop the pod."),
            Err(error) => turn.blocked(Reason::StaticPod, format!("The node agent {error}")),
        }
        sleep(SCAN_INTERVAL).await;
    }
}

async fn stop(agent: &Agent, manifests: &Manifests, turn: &Turn, pod: &str) -> Result<(), Error> {
    if !manifests.running(pod)?.is_empty()
        && turn.fence().await.is_ok()
        && agent.record().is_some_and(|record| record.drains_static_pods())
    {
        for file in manifests.running(pod)? {
            manifests.stop(&file)?;
            tracing::info!(pod, file, "renamed the manifest to stop the pod");
        }
    }
    Ok(())
}

/// Feeds the requests of the node's targeted static pods, and no others.
async fn follow_requests(agent: &Agent, feed: &Feed) -> ! {
    let mut current: HashMap<String, Arc<EvictionRequest>> = HashMap::new();
    let (mut nodes, mut offers) = (agent.node.subscribe(), agent.offer.subscribe());
    loop {
        let record = agent.record().unwrap_or_default();
        let mut pods = agent.offer.borrow().static_pods.clone();
        pods.retain(|_| record.drains_static_pods());
        let mut before = std::mem::take(&mut current);
        let mut interval = IDLE_INTERVAL;
        for pod in pods {
            match read_request(agent, &record, &pod).await {
                Ok(Target::None) => {}
                Ok(Target::Unrequested) => interval = BUSY_INTERVAL,
                Ok(Target::Requested(request)) => {
                    interval = BUSY_INTERVAL;
                    feed.observe(&request);
                    before.retain(|_, known| known.metadata.name != request.metadata.name);
                    current.insert(pod, request);
                }
                Err(error) => {
                    tracing::warn!(pod, "{error}");
                    interval = interval.min(SCAN_INTERVAL);
                    current.extend(before.remove_entry(&pod));
                }
            }
        }
        for request in before.values() {
            feed.forget(request);
        }
        tokio::select! {
            _ = nodes.changed() => {}
            _ = offers.changed() => {}
            () = sleep(interval) => {}
        }
    }
}

enum Target {
    None,
    Unrequested,
    Requested(Arc<EvictionRequest>),
}

async fn read_request(agent: &Agent, record: &Record, pod: &str) -> Result<Target, Error> {
    let (namespace, name) = pod.split_once('/').unwrap_or_default();
    let pods: Api<Pod> = Api::namespaced(agent.client.clone(), namespace);
    let is_here = |pod: &Pod| {
        pod.spec
            .iter()
            .any(|spec| spec.node_name.as_ref() == Some(&agent.node_name))
    };
    let pod = call("read the pod", pods.get(name).map(found)).await?;
    let Some(uid) = pod
        .filter(|pod| is_here(pod) && record.targets(pod))
        .and_then(|pod| pod.uid())
    else {
        return Ok(Target::None);
    };
    let requests: Api<EvictionRequest> = Api::namespaced(agent.client.clone(), namespace);
    let request = call("read the EvictionRequest", requests.get(&uid).map(found)).await?;
    Ok(request.map_or(Target::Unrequested, |request| {
        Target::Requested(Arc::new(request))
    }))
}

/// Offers the pods of the directory, and puts manifests back when it is time.
async fn keep_directory(agent: &Agent, manifests: &Manifests) -> ! {
    let mut nodes = agent.node.subscribe();
    let mut last_contact = Instant::now();
    let mut last_scan = None;
    loop {
        let pods = manifests.pods().map_err(|error| error.to_string());
        if last_scan.as_ref() != Some(&pods) {
            match &pods {
                Ok(pods) => tracing::info!(?pods, "static pods that a drain stops"),
                Err(error) => tracing::warn!("drains do not stop static pods: {error}"),
            }
            agent.set_duty(&Duty::StaticPods, pods.is_ok());
            agent.publish(|offer| &mut offer.static_pods, pods.clone().unwrap_or_default());
            last_scan = Some(pods);
        }
        if let Err(error) = put_back_if_due(agent, manifests, &mut last_contact).await {
            tracing::warn!("{error}");
        }
        timeout(SCAN_INTERVAL, nodes.changed()).await.ok();
    }
}

async fn put_back_if_due(
    agent: &Agent,
    manifests: &Manifests,
    last_contact: &mut Instant,
) -> Result<(), Error> {
    let stopped = manifests.stopped()?;
    if stopped.is_empty() || (last_contact.elapsed() >= PROBE_INTERVAL && is_api_reachable(agent).await) {
        *last_contact = Instant::now();
    }
    let cause = if agent
        .record()
        .is_some_and(|record| record.drainers().next().is_none())
    {
        "the drain has ended"
    } else if last_contact.elapsed() >= MAX_OUTAGE {
        "the API is unreachable"
    } else {
        return Ok(());
    };
    for file in stopped {
        match manifests.put_back(&file) {
            Ok(()) => tracing::info!(file, "restored the manifest: {cause}"),
            Err(error) => tracing::warn!("{error}"),
        }
    }
    *last_contact = Instant::now();
    Ok(())
}

/// Asks for a maintenance of the node, which takes both kube-apiserver and Drydock's server.
async fn is_api_reachable(agent: &Agent) -> bool {
    let record = agent.record().unwrap_or_default();
    let Some(holder) = record.drainers().next() else {
        return false;
    };
    let maintenances = agent.maintenances();
    let read = call(
        "read the NodeMaintenance",
        maintenances.get_metadata(&holder.name).map(found),
    );
    read.await.inspect_err(|error| tracing::warn!("{error}")).is_ok()
}

#[cfg(test)]
mod tests;
