//! The kinds that `check` reads.

use std::sync::LazyLock;

use drydock_client::evictionhook::EvictionHook;
use drydock_client::evictioninterceptor::EvictionInterceptor;
use drydock_client::evictionrequest::EvictionRequest;
use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_drain::surge::ArgoRollout;
use k8s_openapi::api::admissionregistration::v1::{
    MutatingWebhookConfiguration, ValidatingWebhookConfiguration,
};
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{
    LimitRange, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, ResourceQuota, Service,
};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::api::ApiResource;

use crate::connection::api::ApiKind;

/// The resources from which `check` concludes that Drydock or a webhook protects pods. A mere manifest protects nothing, so
/// `Dump` removes manifests of these resources from the dump.
pub(super) const PROTECTING_RESOURCES: [&str; 5] = [
    "apiservices",
    "evictionhooks",
    "evictioninterceptors",
    "mutatingwebhookconfigurations",
    "validatingwebhookconfigurations",
];

pub(crate) struct KnownKind {
    pub(crate) resource: ApiResource,
    /// Whether `check` tells the user if a dump has no object of this kind. For EvictionHooks, `Dump::open` decides that instead.
    pub(super) is_absence_reported: bool,
    /// Checks that the JSON parses as this kind. That is done while the file is read, so that an error can name the file.
    pub(super) validate: fn(&str) -> serde_json::Result<()>,
}

fn known<K: ApiKind>(is_absence_reported: bool) -> KnownKind {
    KnownKind {
        resource: ApiResource::erase::<K>(&()),
        is_absence_reported,
        validate: |json| serde_json::from_str::<K>(json).map(drop),
    }
}

pub(crate) static KNOWN: LazyLock<Vec<KnownKind>> = LazyLock::new(|| {
    vec![
        known::<Pod>(true),
        known::<Node>(true),
        known::<Namespace>(true),
        known::<PodDisruptionBudget>(true),
        known::<Deployment>(true),
        known::<StatefulSet>(true),
        known::<HorizontalPodAutoscaler>(true),
        known::<Service>(true),
        known::<PersistentVolumeClaim>(true),
        known::<PersistentVolume>(true),
        known::<ResourceQuota>(true),
        known::<LimitRange>(true),
        known::<ValidatingWebhookConfiguration>(true),
        known::<MutatingWebhookConfiguration>(false),
        known::<APIService>(false),
        known::<Lease>(false),
        known::<ArgoRollout>(false),
        known::<EvictionHook>(false),
        known::<EvictionInterceptor>(false),
        known::<EvictionRequest>(false),
        known::<NodeMaintenance>(false),
    ]
});

/// Looks up a kind by API group and name. The group matters, since Knative also has a Service, and Kruise a StatefulSet. The name
/// is compared case-insensitively, so that the caller can report a misspelling such as `NODE`.
pub(super) fn find(api_version: &str, kind: &str) -> Option<&'static KnownKind> {
    let group = api_version.split_once('/').map_or("", |(group, _)| group);
    KNOWN
        .iter()
        .find(|known| known.resource.kind.eq_ignore_ascii_case(kind) && known.resource.group == group)
}

/// Whether `check` may need an object of this kind, judging by the kind's name without its API group. Also true for a list of
/// such objects, and for `List`.
pub(super) fn may_be_read(kind: &str) -> bool {
    let of_items = kind.strip_suffix("List").unwrap_or(kind);
    kind == "List"
        || KNOWN
            .iter()
            .any(|known| known.resource.kind.eq_ignore_ascii_case(of_items))
}
