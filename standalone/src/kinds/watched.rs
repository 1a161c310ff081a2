//! Kinds that the controller watches, as plain objects: nothing binds, attaches or scales.

use drydock_proto::kinds::Scope;

use super::BuiltIn;

pub(super) fn kinds() -> Vec<BuiltIn> {
    vec![
        BuiltIn {
            kind: "PersistentVolumeClaim",
            plural: "persistentvolumeclaims",
            singular: "persistentvolumeclaim",
            short_names: &["pvc"],
            members: &["spec", "status"],
            ..BuiltIn::V1
        },
        BuiltIn {
            group: "storage.k8s.io",
            kind: "VolumeAttachment",
            plural: "volumeattachments",
            singular: "volumeattachment",
            scope: Scope::Cluster,
            members: &["spec", "status"],
            ..BuiltIn::V1
        },
        BuiltIn {
            group: "autoscaling",
            version: "v2",
            kind: "HorizontalPodAutoscaler",
            plural: "horizontalpodautoscalers",
            singular: "horizontalpodautoscaler",
            short_names: &["hpa"],
            members: &["spec", "status"],
            ..BuiltIn::V1
        },
    ]
}
