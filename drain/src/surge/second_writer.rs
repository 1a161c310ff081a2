//! Whether a surge (starting a pod's replacement before the eviction) may run two pods that write to the same volume.
//!
//! An application with one replica may not be built to share its files, so the person who owns the workload has to consent.

use std::collections::HashSet;

use k8s_openapi::api::core::v1::{PodSpec, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::settings::lifts_guards;
use crate::pods::local_data::can_have_data;

/// The CSI drivers whose inline volumes are known to serve one pod: they supply secrets, certificates, sockets, images or a
/// monitoring agent. The volume of any other driver may be a file system that the pods share.
const SINGLE_POD_DRIVERS: [&str; 10] = [
    "container-image.csi.k8s.io",
    "csi.cert-manager.io",
    "csi.oneagent.dynatrace.com",
    "csi.sharedresource.openshift.io",
    "csi.spiffe.io",
    "csi.vso.hashicorp.com",
    "image.csi.k8s.io",
    "k8s.csi.datadoghq.com",
    "secrets-store.csi.k8s.io",
    "spiffe.csi.cert-manager.io",
];

/// The `maxReplicas` that KEDA gives its HPA if the `ScaledObject` has no `maxReplicaCount`.
const KEDA_DEFAULT_MAX: usize = 100;
/// The `maxReplicas` that stands for no limit, as in Knative's HPAs.
const UNLIMITED: usize = i32::MAX as usize;

pub(super) fn is_of_keda(hpa: &ObjectMeta) -> bool {
    let mut owners = hpa.owner_references.iter().flatten();
    // Recognize KEDA's HPA by its name too, since a restore from a backup can drop the owner reference.
    owners.any(|owner| owner.kind == "ScaledObject")
        || hpa
            .name
            .as_ref()
            .is_some_and(|name| name.starts_with("keda-hpa-"))
}

/// Whether somebody has chosen to let this HPA run several replicas.
///
/// A `maxReplicas` that is the default of KEDA or Knative shows no such choice: many people use KEDA only to scale
/// between 0 and 1.
pub fn is_meant_to_scale_out(hpa: &ObjectMeta, max_replicas: usize) -> bool {
    let is_default = max_replicas == UNLIMITED || (is_of_keda(hpa) && max_replicas == KEDA_DEFAULT_MAX);
    max_replicas > 1 && !is_default
}

/// Whether the workload's configuration shows that several of its pods may write at once. An ordinary opt-in does not show that:
/// it is often set on many workloads at a time, without a look at their volumes.
///
/// `scales_out` says whether the workload's HPA [`is_meant_to_scale_out`].
pub fn allows_second_writer(workload: &ObjectMeta, replicas: usize, scales_out: bool) -> bool {
    replicas > 1 || scales_out || lifts_guards(workload)
}

/// The name of a volume that two pods with this spec can both write to. Init containers count, since the replacement's init
/// containers run while the old pod is still running.
pub fn shared_volume(pod: &PodSpec) -> Option<&str> {
    let containers = || pod.containers.iter().chain(pod.init_containers.iter().flatten());
    let mounts = containers()
        .flat_map(|container| container.volume_mounts.iter().flatten())
        .filter(|mount| mount.read_only != Some(true));
    let devices = containers().flat_map(|container| container.volume_devices.iter().flatten());
    let written: HashSet<_> = mounts
        .map(|mount| &mount.name)
        .chain(devices.map(|device| &device.name))
        .collect();
    let mut volumes = pod.volumes.iter().flatten();
    volumes
        .find(|volume| written.contains(&volume.name) && is_shared_and_writable(volume))
        .map(|volume| volume.name.as_str())
}

/// Whether two pods with this volume write to the same storage. An `ephemeral` volume is not shared: each pod gets its own PVC.
fn is_shared_and_writable(volume: &Volume) -> bool {
    macro_rules! is_writable {
        ($($source:ident),*) => {
            [$(volume.$source.as_ref().is_some_and(|source| source.read_only != Some(true))),*].contains(&true)
        };
    }
    if let Some(csi) = &volume.csi {
        return csi.read_only != Some(true) && !SINGLE_POD_DRIVERS.contains(&csi.driver.as_str());
    }
    is_writable!(
        persistent_volume_claim,
        nfs,
        azure_file,
        cephfs,
        glusterfs,
        quobyte
    ) || is_writable!(iscsi, fc, rbd, portworx_volume, scale_io, storageos, flex_volume)
        || is_writable!(aws_elastic_block_store, azure_disk, cinder, gce_persistent_disk)
        || volume.vsphere_volume.is_some()
        || volume.photon_persistent_disk.is_some()
        || volume.flocker.is_some()
        || volume.host_path.as_ref().is_some_and(can_have_data)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn is_shared(kind: &str, source: &Value, list: &str, container: &Value) -> bool {
        let spec = json!({"volumes": [{"name": "unused", "nfs": {}}, {"name": "a", kind: source}], list: [container]});
        shared_volume(&from_value(spec).unwrap())
            .inspect(|name| assert_eq!(*name, "a"))
            .is_some()
    }

    #[test]
    fn a_maximum_that_nobody_chose_is_no_consent() {
        let owners = json!([{"apiVersion": "keda.sh/v1alpha1", "kind": "ScaledObject", "name": "web"}]);
        let keda = json!({"name": "renamed", "ownerReferences": owners});
        let opted_in =
            json!({"ownerReferences": owners, "annotations": {crate::surge::SURGE_ANNOTATION: "true"}});
        for (hpa, max_replicas, expected) in [
            (&json!({}), 1, false),
            (&json!({}), 100, true),
            (&json!({}), 2_147_483_647, false),
            (&json!({"name": "keda-hpa-web"}), 100, false),
            (&keda, 100, false),
            (&keda, 3, true),
            (&opted_in, 100, false),
        ] {
            let found = is_meant_to_scale_out(&from_value(hpa.clone()).unwrap(), max_replicas);
            assert_eq!(found, expected, "{hpa} {max_replicas}");
        }
    }

    #[test]
    fn claims_network_volumes_and_data_on_the_node_are_shared() {
        let writer = json!({"volumeMounts": [{"name": "a"}]});
        for (kind, source, expected) in [
            ("persistentVolumeClaim", json!({}), true),
            ("persistentVolumeClaim", json!({"readOnly": true}), false),
            ("nfs", json!({"readOnly": false}), true),
            ("nfs", json!({"readOnly": true}), false),
            ("iscsi", json!({}), true),
            ("azureDisk", json!({}), true),
            ("hostPath", json!({"path": "/srv/wiki"}), true),
            ("hostPath", json!({"path": "/var/run/datadog"}), false),
            ("hostPath", json!({"path": "/srv/a", "type": "Socket"}), false),
            ("csi", json!({"driver": "file.csi.azure.com"}), true),
            ("csi", json!({"driver": "unknown.example.com"}), true),
            ("csi", json!({}), true),
            (
                "csi",
                json!({"driver": "smb.csi.k8s.io", "readOnly": true}),
                false,
            ),
            ("csi", json!({"driver": "secrets-store.csi.k8s.io"}), false),
            ("csi", json!({"driver": "csi.cert-manager.io"}), false),
            ("ephemeral", json!({}), false),
            ("emptyDir", json!({}), false),
            ("secret", json!({}), false),
        ] {
            assert_eq!(
                is_shared(kind, &source, "containers", &writer),
                expected,
                "{kind} {source}"
            );
        }
    }

    #[test]
    fn any_container_writes_through_a_mount_or_a_device() {
        let read = json!({"name": "a", "readOnly": true});
        for (container, expected) in [
            (json!({"volumeMounts": [read]}), false),
            (json!({"volumeMounts": [read, {"name": "a"}]}), true),
            (json!({"volumeDevices": [{"name": "a"}]}), true),
            (json!({}), false),
        ] {
            for list in ["containers", "initContainers"] {
                let found = is_shared("persistentVolumeClaim", &json!({}), list, &container);
                assert_eq!(found, expected, "{list} {container}");
            }
        }
    }
}
