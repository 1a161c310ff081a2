//! Reduces a pod's containers to the two facts that the pod cache keeps: whether the first has a readiness probe, and which
//! emptyDir volumes a drain must not destroy.

use drydock_drain::pods::empty_dirs::EmptyDirs;
use k8s_openapi::api::core::v1::{self, EmptyDirVolumeSource, VolumeMount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize;
use serde::de::IgnoredAny;

/// A pod's containers, or its init containers.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
pub(crate) struct Containers(Option<Box<[Container]>>);

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Container {
    readiness_probe: Option<IgnoredAny>,
    restart_policy: Option<String>,
    volume_mounts: Option<Vec<VolumeMount>>,
}

impl Containers {
    /// Whether the first container has a readiness probe.
    pub(crate) fn is_probed(&self) -> bool {
        let first = self.0.iter().flatten().next();
        first.is_some_and(|one| one.readiness_probe.is_some())
    }

    fn typed(self) -> Vec<v1::Container> {
        let all = self.0.into_iter().flatten();
        all.map(|one| v1::Container {
            restart_policy: one.restart_policy,
            volume_mounts: one.volume_mounts,
            ..v1::Container::default()
        })
        .collect()
    }
}

/// [`EmptyDirs::of`] a pod with this metadata and these containers, and with emptyDir volumes of these names and mediums.
pub(crate) fn empty_dirs<'a>(
    metadata: &ObjectMeta,
    empty_dirs: impl Iterator<Item = (&'a str, Option<&'a str>)>,
    main: Containers,
    init: Containers,
) -> EmptyDirs {
    let volume = |(name, medium): (&str, Option<&str>)| v1::Volume {
        name: name.to_owned(),
        empty_dir: Some(EmptyDirVolumeSource {
            medium: medium.map(str::to_owned),
            ..EmptyDirVolumeSource::default()
        }),
        ..v1::Volume::default()
    };
    let volumes: Vec<_> = empty_dirs.map(volume).collect();
    if volumes.is_empty() {
        return EmptyDirs::default();
    }
    EmptyDirs::of(&v1::Pod {
        metadata: ObjectMeta {
            annotations: metadata.annotations.clone(),
            ..ObjectMeta::default()
        },
        spec: Some(v1::PodSpec {
            volumes: Some(volumes),
            containers: main.typed(),
            init_containers: Some(init.typed()),
            ..v1::PodSpec::default()
        }),
        status: None,
    })
}

#[cfg(test)]
mod tests {
    use drydock_drain::pods::busy::SAFE_TO_EVICT;
    use drydock_drain::pods::empty_dirs::DISPOSABLE_VOLUMES;
    use serde_json::json;

    use super::*;
    use crate::fixtures::pod;

    #[test]
    fn the_cache_judges_empty_dirs_by_their_mounts_and_the_annotations() {
        let mount =
            |is_read_only: bool| json!([{"name": "v", "mountPath": "/tmp", "readOnly": is_read_only}]);
        let writer = json!([{"volumeMounts": mount(false)}]);
        let reader = json!([{"volumeMounts": mount(true)}]);
        let sidecar = json!([{"restartPolicy": "Always", "volumeMounts": mount(false)}]);
        let none = json!(null);
        for (annotations, main, init, expected) in [
            (json!({}), &writer, &none, "v"),
            (json!({DISPOSABLE_VOLUMES: "v"}), &writer, &none, ""),
            (json!({SAFE_TO_EVICT: "true"}), &writer, &none, ""),
            (json!({}), &reader, &writer, ""),
            (json!({}), &reader, &sidecar, "v"),
        ] {
            let volumes = json!([{"name": "v", "emptyDir": {"medium": "Memory"}}]);
            let spec = json!({"volumes": volumes, "containers": main, "initContainers": init});
            let cached = pod(&json!({"metadata": {"annotations": annotations}, "spec": spec})).spec;
            assert!(cached.empty_dirs.has_any && cached.volumes.is_empty());
            assert_eq!(
                cached.empty_dirs.undeclared.join(" "),
                expected,
                "{annotations} {spec}"
            );
        }
        assert_eq!(pod(&json!({})).spec.empty_dirs, EmptyDirs::default());
    }
}
