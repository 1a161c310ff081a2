//! Which emptyDir volumes of a pod a drain may destroy. Only a declaration permits that: the [guess](crate::pods::local_data) from a
//! volume's name decides no more than the order in which messages name the volumes.
//!
//! The annotations are Cluster Autoscaler's, and have [its syntax]. It ignores volumes in memory, but a database can keep its only
//! copy there, so Drydock does not.
//!
//! [its syntax]: https://github.com/kubernetes/autoscaler/blob/master/cluster-autoscaler/utils/drain/drain.go

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::metadata::annotation;
use crate::pods::busy::SAFE_TO_EVICT;
use crate::pods::local_data::{VolumeContent, content, writable_mounts};

/// The annotation of a pod that lists its disposable volumes, separated by commas without spaces.
pub const DISPOSABLE_VOLUMES: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";

/// The emptyDir volumes that Istio and Linkerd inject. Their proxies fill them at each start.
const MESH_VOLUMES: [&str; 5] = [
    "istio-data",
    "istio-envoy",
    "istio-xds",
    "linkerd-identity-end-entity",
    "linkerd-proxy-init-xtables-lock",
];
/// Further volumes that Istio injects. Others could choose these names too, so they count only beside another volume of a mesh.
const UNPREFIXED_MESH_VOLUMES: [&str; 3] = ["credential-socket", "workload-certs", "workload-socket"];

/// The emptyDir volumes of a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EmptyDirs {
    /// Whether the pod has one.
    pub has_any: bool,
    /// The names of those that are not disposable. What looks like data comes first.
    pub undeclared: Box<[String]>,
}

impl EmptyDirs {
    /// A volume is disposable if the pod declares it so, if no container or sidecar can write to it, or if a mesh injected it.
    pub fn of(pod: &Pod) -> Self {
        let has_any = names(pod).next().is_some();
        let mut undeclared = Vec::new();
        if has_any && !is_safe_to_evict(&pod.metadata) {
            undeclared.extend(unlisted(pod));
            undeclared.sort_by_key(|(_, content)| Reverse(*content));
        }
        Self {
            has_any,
            undeclared: undeclared.into_iter().map(|(name, _)| name.to_owned()).collect(),
        }
    }
}

/// Whether the pod's owner has declared that nothing is lost with the pod.
pub fn is_safe_to_evict(pod: &ObjectMeta) -> bool {
    annotation(pod, SAFE_TO_EVICT) == Some("true")
}

/// A guess at the most valuable content of the pod's emptyDir volumes; `None` if it has none. Use it only to warn.
///
/// A volume that the pod lists as disposable is believed. [`is_safe_to_evict`] is not, since owners also set that annotation to get
/// an autoscaler past a PDB, without a thought for their volumes.
pub fn likely_content(pod: &Pod) -> Option<VolumeContent> {
    names(pod).next()?;
    Some(unlisted(pod).into_values().max().unwrap_or(VolumeContent::Cache))
}

/// The pod's undeclared emptyDir volumes that look like caches. Use the guess only to propose a declaration.
pub fn likely_caches(pod: &Pod) -> impl Iterator<Item = &str> {
    let volumes = unlisted(pod).into_iter();
    volumes.filter_map(|(name, content)| (content == VolumeContent::Cache).then_some(name))
}

/// The value of [`DISPOSABLE_VOLUMES`] that keeps the pod's present entries, and adds its undeclared volumes.
pub fn complete_declaration(pod: &Pod) -> String {
    let undeclared = EmptyDirs::of(pod).undeclared;
    // Leave out entries that name no volume: they are free text, which must not get into a command.
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let wanted: HashSet<&str> = listed(pod).chain(undeclared.iter().map(String::as_str)).collect();
    let names = volumes.map(|volume| volume.name.as_str());
    Vec::from_iter(names.filter(|name| wanted.contains(name))).join(",")
}

/// The writable emptyDir volumes that neither [`DISPOSABLE_VOLUMES`] nor a mesh accounts for, each with its likely content.
fn unlisted(pod: &Pod) -> BTreeMap<&str, VolumeContent> {
    let mut disposable: HashSet<&str> = listed(pod).chain(MESH_VOLUMES).collect();
    if names(pod).any(|name| MESH_VOLUMES.contains(&name)) {
        disposable.extend(UNPREFIXED_MESH_VOLUMES);
    }
    let mut volumes = BTreeMap::new();
    for (volume, path) in writable_mounts(pod) {
        if let Some(content) = content(volume, path).filter(|_| !disposable.contains(volume.name.as_str())) {
            let most = volumes.entry(volume.name.as_str()).or_insert(content);
            *most = content.max(*most);
        }
    }
    volumes
}

/// The names of all emptyDir volumes of the pod.
pub fn names(pod: &Pod) -> impl Iterator<Item = &str> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let empty_dirs = volumes.filter(|volume| volume.empty_dir.is_some());
    empty_dirs.map(|volume| volume.name.as_str())
}

fn listed(pod: &Pod) -> impl Iterator<Item = &str> {
    let list = annotation(&pod.metadata, DISPOSABLE_VOLUMES);
    list.into_iter().flat_map(|list| list.split(','))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    /// A pod that writes to emptyDir volumes of these names, in memory.
    fn pod(names: &str, annotations: &Value) -> Pod {
        let each = |make: fn(&str) -> Value| Vec::from_iter(names.split_whitespace().map(make));
        let volumes = each(|name| json!({"name": name, "emptyDir": {"medium": "Memory"}}));
        let mounts = each(|name| json!({"name": name, "mountPath": format!("/{name}")}));
        let spec = json!({"volumes": volumes, "containers": [{"volumeMounts": mounts}]});
        from_value(json!({"metadata": {"annotations": annotations}, "spec": spec})).unwrap()
    }

    #[test]
    fn only_a_declaration_or_a_mesh_makes_a_written_volume_disposable() {
        let istio = "istio-envoy istio-data workload-socket credential-socket workload-certs";
        for (names, annotations, expected) in [
            ("cache tmp data", json!({}), "data cache tmp"),
            ("cache tmp data", json!({DISPOSABLE_VOLUMES: "tmp,cache"}), "data"),
            ("cache tmp", json!({DISPOSABLE_VOLUMES: "tmp,other,cache,"}), ""),
            ("cache tmp", json!({DISPOSABLE_VOLUMES: "tmp, cache"}), "cache"),
            ("cache tmp", json!({DISPOSABLE_VOLUMES: "*"}), "cache tmp"),
            (
                "tmp",
                json!({DISPOSABLE_VOLUMES: "tmp", SAFE_TO_EVICT: "false"}),
                "",
            ),
            ("cache data", json!({SAFE_TO_EVICT: "true"}), ""),
            ("data", json!({SAFE_TO_EVICT: "True"}), "data"),
            (istio, json!({}), ""),
            ("linkerd-identity-end-entity data", json!({}), "data"),
            ("workload-certs", json!({}), "workload-certs"),
            (
                "istio-backup envoy-config",
                json!({}),
                "istio-backup envoy-config",
            ),
        ] {
            let found = EmptyDirs::of(&pod(names, &annotations));
            assert_eq!(found.undeclared.join(" "), expected, "{names} {annotations}");
            assert!(found.has_any);
        }
        assert_eq!(EmptyDirs::of(&pod("", &json!({}))), EmptyDirs::default());
    }

    #[test]
    fn a_warning_believes_a_listed_volume_but_not_a_blanket_declaration() {
        let content = |annotations| likely_content(&pod("data", &annotations));
        assert_eq!(
            content(json!({DISPOSABLE_VOLUMES: "data"})),
            Some(VolumeContent::Cache)
        );
        assert_eq!(content(json!({SAFE_TO_EVICT: "true"})), Some(VolumeContent::Data));
    }

    #[test]
    fn the_advised_declaration_keeps_the_listed_volumes_and_frees_the_pod() {
        let names = "a b istio-data";
        let advised = complete_declaration(&pod(names, &json!({DISPOSABLE_VOLUMES: "b,$(x)"})));
        assert_eq!(advised, "a,b");
        assert!(
            EmptyDirs::of(&pod(names, &json!({DISPOSABLE_VOLUMES: advised})))
                .undeclared
                .is_empty()
        );
    }
}
