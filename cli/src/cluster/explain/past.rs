//! What `explain` reads about workloads, and about pods that are gone. It draws on EvictionRequests ("requests") and on the
//! history of drains that the controller records. The history is omitted for a user who may not read it.

use drydock_analysis::explain::{Explanation, Facts, PodEvictionState, RelatedObjects, explain};
use drydock_analysis::trim;
use drydock_client::evictionrequest::EvictionRequest;
use drydock_drain::history::{RETENTION, WorkloadRef};
use drydock_drain::pods::pod_fields;
use drydock_machinery::clock::Clock;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::ListParams;

use crate::cluster::history::of_period;
use crate::cluster::tolerant_reader::TolerantReader;
use crate::connection::api::Session;
use crate::error::Error;
use crate::views::report::Report;

/// How many of a workload's latest disruptions are shown.
const LATEST: usize = 3;

/// The Deployment or StatefulSet that `KIND/NAME` stands for. `None` for any other kind.
pub(crate) fn workload(namespace: &str, kind: &str, name: &str) -> Option<WorkloadRef> {
    let kind = match kind.strip_suffix(".apps").unwrap_or(kind) {
        "deploy" | "deployment" | "deployments" => "Deployment",
        "sts" | "statefulset" | "statefulsets" => "StatefulSet",
        _ => return None,
    };
    Some(WorkloadRef {
        namespace: namespace.to_owned(),
        kind: kind.to_owned(),
        name: name.to_owned(),
    })
}

/// The workload's unfinished pods. Fails if there are none and the workload does not exist.
pub(crate) async fn pods_of(session: &Session, workload: &WorkloadRef) -> Result<Vec<Pod>, Error> {
    let namespace = Some(workload.namespace.as_str());
    let keep = |pod: Pod| {
        (!pod_fields::is_terminal(&pod) && WorkloadRef::of(&pod.metadata) == *workload)
            .then(|| trim::pod(&pod))
    };
    let pods = session
        .list_trimmed(namespace, &ListParams::default(), keep)
        .await?;
    match workload.kind.as_str() {
        _ if !pods.is_empty() => {}
        "Deployment" => drop(session.get::<Deployment>(namespace, &workload.name).await?),
        _ => drop(session.get::<StatefulSet>(namespace, &workload.name).await?),
    }
    Ok(pods)
}

async fn report(session: &Session, namespace: &str, clock: &dyn Clock) -> Result<Report, Error> {
    of_period(session, None, Some(namespace), Some(RETENTION), clock).await
}

/// A sentence on the latest disruption that the history records for a pod of this name.
async fn of_pod(session: &Session, namespace: &str, pod: &str, clock: &dyn Clock) -> Option<String> {
    let report = report(session, namespace, clock).await.ok()?;
    let row = report
        .rows()
        .filter(|row| row.pod == pod)
        .max_by_key(|row| row.since)?;
    Some(report.sentence(row))
}

/// Sentences on the latest disruptions of a workload.
pub(crate) async fn of_workload(session: &Session, workload: &WorkloadRef, clock: &dyn Clock) -> Vec<String> {
    let report = match report(session, &workload.namespace, clock).await {
        Ok(report) => report,
        Err(Error::History(why)) => return vec![format!("Past drains are not shown: {why}")],
        Err(_) => return Vec::new(),
    };
    let mut rows: Vec<_> = report.rows().filter(|row| row.workload == *workload).collect();
    rows.sort_by_key(|row| std::cmp::Reverse(row.since));
    rows.iter().take(LATEST).map(|row| report.sentence(row)).collect()
}

/// Whether an EvictionRequest or the history of drains mentions this pod, which no longer exists.
pub(crate) async fn has_left(
    session: &Session,
    namespace: &str,
    pod: &str,
    clock: &dyn Clock,
) -> Result<bool, Error> {
    Ok(explain_departed_pod(session, namespace, pod, clock)
        .await?
        .is_some())
}

/// Explains what became of a pod that no longer exists, from its last request and the history of drains. `None` if neither
/// mentions the pod.
pub(crate) async fn explain_departed_pod(
    session: &Session,
    namespace: &str,
    pod: &str,
    clock: &dyn Clock,
) -> Result<Option<Explanation>, Error> {
    let harm = Box::pin(of_pod(session, namespace, pod, clock)).await;
    let request = match last_request(session, namespace, pod).await {
        Err(_) if harm.is_some() => None,
        found => found?,
    };
    if request.is_none() && harm.is_none() {
        return Ok(None);
    }
    let mut one = explain_from_request(request.as_ref(), clock.now());
    if let Some(sentence) = harm {
        one.outcome = Some(match &one.outcome {
            Some(outcome) if one.state == PodEvictionState::Evicted => format!("{outcome} {sentence}"),
            _ => sentence,
        });
        (one.namespace, one.pod) = (namespace.to_owned(), pod.to_owned());
        (one.state, one.advice) = (PodEvictionState::Evicted, Vec::new());
    }
    Ok(Some(one))
}

/// The newest request for a pod of this name.
async fn last_request(
    session: &Session,
    namespace: &str,
    pod: &str,
) -> Result<Option<EvictionRequest>, Error> {
    let all: Vec<EvictionRequest> = TolerantReader::new(session)
        .within("requests", &[namespace].into())
        .await?;
    let own = all
        .into_iter()
        .filter(|one| one.spec.target.pod.iter().any(|target| target.name == pod));
    Ok(own.max_by_key(ResourceExt::creation_timestamp))
}

/// Explains a pod that is gone, from its request alone.
pub(crate) fn explain_from_request(request: Option<&EvictionRequest>, now: Timestamp) -> Explanation {
    let facts = Facts {
        pod: None,
        request,
        node: None,
        budgets: &[],
        maintenances: &[],
        related: &RelatedObjects::default(),
        controller_down: None,
        now,
    };
    explain(&facts)
}
