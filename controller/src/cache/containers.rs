//! Reduces a pod's containers to the two facts that the pod cache keeps: whether the first has a readiness probe, and what they
//! write to emptyDir volumes.

use drydock_drain::local_data::{self, VolumeContent};
use k8s_openapi::api::core::v1::{self, EmptyDirVolumeSource, VolumeMount};
use serde::Deserialize;
use serde::de::IgnoredAny;

/// A pod's containers, or its init containers.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
pub(super) struct Containers(Option<Box<[Container]>>);

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Container {
    readiness_probe: Option<IgnoredAny>,
    restart_policy: Option<String>,
    volume_mounts: Option<Vec<VolumeMount>>,
}

impl Containers {
    /// Whether the first container has a readiness probe.
    pub(super) fn is_probed(&self) -> bool {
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

/// [`local_data::empty_dir_content`] of a pod with these containers, and with emptyDir volumes of these names and mediums.
pub(super) fn empty_dir_content<'a>(
    empty_dirs: impl Iterator<Item = (&'a str, Option<&'a str>)>,
    main: Containers,
    init: Containers,
) -> Option<VolumeContent> {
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
        return None;
    }
    local_data::empty_dir_content(&v1::Pod {
        spec: Some(v1::PodSpec {
            volumes: Some(volumes),
            containers: main.typed(),
            init_containers: Some(init.typed()),
            ..v1::PodSpec::default()
        }),
        ..v1::Pod::default()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixtures::pod;

    #[test]
    fn the_cache_judges_empty_dirs_by_their_medium_and_their_mounts() {
        use VolumeContent::{Data, Disposable};
        let mount = |is_read_only: bool| json!([{"name": "v", "mountPath": "/var/lib/postgresql/data", "readOnly": is_read_only}]);
        let writer = json!([{"volumeMounts": mount(false)}]);
        let sidecar = json!([{"restartPolicy": "Always", "volumeMounts": mount(false)}]);
        for (medium, main, init, expected) in [
            ("", writer.clone(), json!(null), Data),
            ("Memory", writer.clone(), json!(null), Disposable),
            ("", json!([{"volumeMounts": mount(true)}]), writer, Disposable),
            ("", json!([{}]), sidecar, Data),
        ] {
            let volumes = json!([{"name": "v", "emptyDir": {"medium": medium}}]);
            let spec = json!({"volumes": volumes, "containers": main, "initContainers": init});
            let cached = pod(&json!({"spec": spec})).spec;
            assert_eq!(
                (cached.empty_dir, cached.volumes),
                (Some(expected), vec![]),
                "{spec}"
            );
        }
        assert_eq!(pod(&json!({})).spec.empty_dir, None);
    }
}
