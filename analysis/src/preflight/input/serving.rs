//! Which pods count toward a workload's availability. A pod *serves* if it is a ready replica of a workload other than a
//! DaemonSet or a Job.

use std::collections::BTreeMap;

use drydock_drain::pods::{self, pod_fields};
use drydock_drain::role;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::index::namespace;
use super::pod_summary::PodSummary;

/// The namespace and name (such as `deployment/web`) of the pod's workload, if the pod serves.
pub(crate) fn serving_workload(pod: &Pod) -> Option<(&str, String)> {
    workload(&pod.metadata).filter(|_| pod_fields::is_ready(pod))
}

/// Like [`serving_workload`], for a pod's summary.
pub(crate) fn served_by(pod: &PodSummary) -> Option<(&str, String)> {
    workload(&pod.metadata).filter(|_| pod.is_ready)
}

fn workload(pod: &ObjectMeta) -> Option<(&str, String)> {
    let (kind, _) = pods::workload(pod)?;
    let serves = !["DaemonSet", "Job"].contains(&kind) && !role::is_worker_of_workload(pod);
    serves.then_some((namespace(pod), pod_fields::workload_of(pod)?))
}

/// The number of serving pods, by the namespace and name of their workload.
pub(crate) type ReadyCounts<'a> = BTreeMap<(&'a str, String), usize>;

/// The namespace and name of the pod's workload, or of the pod itself if it has none.
pub(crate) fn key(pod: &Pod) -> (String, String) {
    let name = pod_fields::workload(pod).unwrap_or_else(|| format!("pod/{}", pod_fields::name(pod)));
    (pod_fields::namespace(pod).to_owned(), name)
}
