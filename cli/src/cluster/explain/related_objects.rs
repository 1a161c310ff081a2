//! Reads the further objects that `explain` needs for its advice on the pods that it shows.
//!
//! A hook is an EvictionHook. An interceptor is a step that runs before a pod's eviction. A pod "leaves last" if its eviction
//! waits until other pods have left its node.

use std::collections::{BTreeSet, HashMap};

use drydock_analysis::explain::{Facts, RelatedObjects, awaited_pod, explain, neighbour_filter};
use drydock_analysis::preflight::full_quota;
use drydock_analysis::trim;
use drydock_client::evictioninterceptor::EvictionInterceptor;
use drydock_client::evictionrequest::EvictionRequest;
use drydock_drain::interceptors::heartbeat_policies;
use drydock_drain::placement;
use drydock_drain::pods::{self, PodProfile, pod_fields};
use drydock_drain::requests::preemption::nominated_node;
use drydock_drain::surge::ReplicaSetOwner;
use futures_util::FutureExt as _;
use k8s_openapi::api::core::v1::{Event, Namespace, Node, Pod, ResourceQuota};
use kube::api::ListParams;

use crate::cluster::installation;
use crate::cluster::read::pod_warnings;
use crate::cluster::tolerant_reader::TolerantReader;
use crate::connection::api::Session;
use crate::connection::concurrent::each;
use crate::error::Error;

/// Whether the advice for the pod needs the hooks of its namespace. That is so if a hook is among the pod's interceptors. It is
/// also so if the pod looks like a pod of a hook's Job, or if it runs to completion and has a do-not-evict annotation or label,
/// which a hook can override. A hook can also lift a pod's protection.
fn depends_on_hooks(facts: &Facts<'_>) -> bool {
    let is_awaited = |pod: PodProfile<'_>| pod.busy.is_some() || pod.is_hook_job();
    facts.pod.map(PodProfile::of).is_some_and(is_awaited)
        || facts.may_be_protected()
        || explain(facts).turns.iter().any(|turn| turn.is_hook)
}

fn leaves_last(facts: &Facts<'_>) -> bool {
    explain(facts).stays_because.is_some()
}

/// Reads the objects that the advice for the `shown` pods needs.
pub(super) async fn related_objects(
    session: &Session,
    shown: &[Facts<'_>],
    on_nodes: Vec<Pod>,
    cached_nodes: Vec<Node>,
) -> Result<RelatedObjects, Error> {
    // Treat the pods that leave last as blocked too. The reads below may show that such a pod no longer waits for other pods, and
    // that something else blocks it.
    let blocked = shown
        .iter()
        .filter(|facts| explain(facts).blocked.is_some() || leaves_last(facts));
    let namespaces: BTreeSet<&str> = blocked
        .filter_map(|facts| facts.pod.map(pod_fields::namespace))
        .collect();
    let hooked = shown.iter().filter(|facts| depends_on_hooks(facts));
    let hooked: BTreeSet<&str> = hooked
        .filter_map(|facts| facts.pod.map(pod_fields::namespace))
        .collect();
    let surgeable = shown.iter().filter_map(|facts| facts.pod).filter(|pod| {
        pods::workload(&pod.metadata).is_some_and(|(kind, _)| ReplicaSetOwner::named(kind).is_some())
    });
    let mounting = surgeable
        .clone()
        .filter(|pod| placement::claims(pod).next().is_some());
    let mounting: BTreeSet<&str> = mounting.map(pod_fields::namespace).collect();
    let surgeable: BTreeSet<&str> = surgeable.map(pod_fields::namespace).collect();
    let read = TolerantReader::new(session);
    let matters = neighbour_filter(shown);
    let nodes = async {
        if namespaces.is_empty() || !cached_nodes.is_empty() {
            return Ok(cached_nodes);
        }
        read.all_as("nodes", |node| Some(trim::node(node))).await
    };
    let protected = shown.iter().filter(|facts| facts.may_be_protected());
    let protected = protected.filter_map(|facts| facts.pod.map(pod_fields::namespace));
    let labeled = &surgeable | &protected.collect();
    let of_surges = async {
        let (settings, quotas) = tokio::join!(
            Box::pin(surge_settings(session, &labeled)),
            Box::pin(read.within("ResourceQuotas", &surgeable)),
        );
        let full_quotas = full_quotas(&quotas?, shown);
        Ok(RelatedObjects {
            full_quotas,
            ..settings
        })
    };
    let of_workloads = &namespaces | &surgeable;
    let (neighbours, (requests, has_all_requests), hooks, nodes, workloads, claims, of_surges, rules) = tokio::try_join!(
        read.within_as("pods", &namespaces, |pod| matters(&pod).then(|| trim::pod(&pod))),
        Box::pin(other_requests(session, shown)),
        Box::pin(read.hooks(&hooked)),
        Box::pin(nodes),
        Box::pin(read.workloads(&of_workloads)),
        read.within_as("volumes", &mounting, |one| Some(trim::claim(one))),
        Box::pin(of_surges),
        Box::pin(interceptor_rules(session, shown).map(Ok)),
    )?;
    Ok(RelatedObjects {
        hooks,
        events: Box::pin(warnings(session, shown, &neighbours)).await,
        neighbours,
        on_nodes,
        nodes,
        workloads,
        claims,
        requests,
        has_all_requests,
        heartbeat_policies: heartbeat_policies(rules.iter().flatten()),
        lacks_heartbeat_policies: rules.is_none(),
        rules: rules.unwrap_or_default(),
        ..of_surges
    })
}

fn full_quotas(quotas: &[ResourceQuota], shown: &[Facts<'_>]) -> HashMap<String, String> {
    let of_pod = |pod: &Pod| Some((pod.metadata.uid.clone()?, full_quota(quotas, pod)?.to_owned()));
    shown.iter().filter_map(|facts| of_pod(facts.pod?)).collect()
}

/// The controller's settings and those Namespaces that can be read, which decide whether a workload has opted in to surges.
async fn surge_settings(session: &Session, namespaces: &BTreeSet<&str>) -> RelatedObjects {
    if namespaces.is_empty() {
        return RelatedObjects::default();
    }
    let (settings, namespaces) = tokio::join!(
        Box::pin(installation::settings(session)),
        each(namespaces, |name| Box::pin(session.get::<Namespace>(None, name))),
    );
    RelatedObjects {
        settings,
        namespaces: namespaces.into_iter().flatten().collect(),
        ..RelatedObjects::default()
    }
}

/// The EvictionInterceptors, if a shown pod waits for an interceptor whose heartbeat deadline they can change, or if they
/// may lift its protection. `None` if they cannot be read.
async fn interceptor_rules(session: &Session, shown: &[Facts<'_>]) -> Option<Vec<EvictionInterceptor>> {
    let mut turns = shown.iter().flat_map(|facts| explain(facts).turns);
    if !turns.any(|turn| turn.deadline.is_some() && !turn.is_hook)
        && !shown.iter().any(Facts::may_be_protected)
    {
        return Some(Vec::new());
    }
    session.list(None, &ListParams::default()).await.ok()
}

/// The Warning Events about pods, from each namespace in which a blocked pod waits for an unready pod.
async fn warnings(session: &Session, shown: &[Facts<'_>], neighbours: &[Pod]) -> Vec<Event> {
    let awaited = shown
        .iter()
        .filter_map(|facts| awaited_pod(facts.pod?, &explain(facts).blocked?, neighbours));
    pod_warnings(session, awaited.map(pod_fields::namespace).collect()).await
}

/// Lists the cluster's unfinished EvictionRequests, if a shown pod is nominated to a node or leaves last. A user who may not list
/// them cluster-wide gets all EvictionRequests in the namespaces of such pods instead. The `bool` is true for a cluster-wide
/// list.
async fn other_requests(
    session: &Session,
    shown: &[Facts<'_>],
) -> Result<(Vec<EvictionRequest>, bool), Error> {
    let waiting = shown
        .iter()
        .filter(|facts| facts.pod.and_then(nominated_node).is_some() || leaves_last(facts));
    let namespaces: BTreeSet<&str> = waiting
        .filter_map(|facts| facts.pod.map(pod_fields::namespace))
        .collect();
    if namespaces.is_empty() {
        return Ok((Vec::new(), false));
    }
    let unfinished = |one: EvictionRequest| (!one.is_finished()).then_some(one);
    match session
        .list_trimmed(None, &ListParams::default(), unfinished)
        .await
    {
        Err(error) if error.is_forbidden() => Ok((
            TolerantReader::new(session)
                .within("requests", &namespaces)
                .await?,
            false,
        )),
        all => Ok((all?, true)),
    }
}
