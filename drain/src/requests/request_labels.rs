//! The labels and annotations of an EvictionRequest ("request"): which labels it copies from its pod, and how it is hidden from
//! deployment and backup tools.
//!
//! Those tools find their objects by tracking labels. If a request had its pod's tracking labels, a deployment tool would mistake
//! the request for an object that it has deployed, not find it in its manifests, and prune it in the middle of a drain. Requests
//! are excluded from backups, because each is valid for one pod UID only, and Velero would fail to recreate it as an Evacuation
//! (another kind under which requests are served).

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;

/// The label that keeps an object out of Velero's backups.
pub const NO_BACKUP: (&str, &str) = ("velero.io/exclude-from-backup", "true");
/// Prefixes of labels by which deployment and backup tools track their objects.
const TRACKING_LABELS: [&str; 5] = [
    "argocd.argoproj.io/",
    "kapp.k14s.io/",
    "kustomize.toolkit.fluxcd.io/",
    "helm.toolkit.fluxcd.io/",
    "velero.io/",
];
/// Annotations that keep Argo CD from pruning or reporting a request.
const ANNOTATIONS: [(&str, &str); 2] = [
    ("argocd.argoproj.io/sync-options", "Prune=false"),
    ("argocd.argoproj.io/compare-options", "IgnoreExtraneous"),
];
/// The controller's default field manager, which is also the name in its user agent.
pub const MANAGER: &str = "drydock-controller";
/// The field manager of the requests that the bridge (our eviction webhook) writes.
pub const BRIDGE_MANAGER: &str = "drydock-eviction-bridge";
/// The field manager of the requests for pods that are nominated for descheduling.
pub const NOMINATIONS_MANAGER: &str = "drydock-descheduling-requester";
/// The field manager of the requests for preempted pods.
pub const PREEMPTION_MANAGER: &str = "drydock-preemption";
/// The field manager of the requests for pods that tolerate a `NoExecute` taint for a limited time.
pub const TAINTS_MANAGER: &str = "drydock-taints";
/// The field managers that the kubectl plugin uses.
const PLUGIN_MANAGERS: [&str; 2] = ["kubectl.drydock", "kubectl-drydock"];
/// The controller's field managers, as they appear in a request's `managedFields`.
const MANAGERS: [&str; 5] = [
    MANAGER,
    PREEMPTION_MANAGER,
    BRIDGE_MANAGER,
    NOMINATIONS_MANAGER,
    TAINTS_MANAGER,
];

/// Labels by key.
type Labels = BTreeMap<String, String>;
/// Changes to labels, by key: the new value, or `None` to remove the label.
pub type LabelChanges = BTreeMap<String, Option<String>>;

/// Decides which of a pod's labels its request gets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RequestLabels {
    excluded: Vec<String>,
}

impl RequestLabels {
    /// Leaves out the labels with these key prefixes, in addition to the tracking labels.
    pub const fn excluding(excluded: Vec<String>) -> Self {
        Self { excluded }
    }

    /// The labels for a request whose pod has `labels`.
    pub fn of_pod(&self, labels: &Labels) -> Labels {
        labels
            .iter()
            .filter(|(key, _)| !self.is_excluded(key))
            .map(|(key, value)| (key.clone(), value.clone()))
            .chain([(NO_BACKUP.0.to_owned(), NO_BACKUP.1.to_owned())])
            .collect()
    }

    /// The labels to set on a request, because they are missing or differ from its pod's.
    pub fn changes(&self, pod: &Labels, request: Option<&Labels>) -> LabelChanges {
        self.of_pod(pod)
            .into_iter()
            .filter(|(key, value)| request.and_then(|request| request.get(key)) != Some(value))
            .map(|(key, value)| (key, Some(value)))
            .collect()
    }

    /// The keys of the request's labels that `of_pod` does not return for the pod's current labels.
    pub fn extra(&self, pod: &Labels, request: Option<&Labels>) -> BTreeSet<String> {
        let keys = request.into_iter().flat_map(BTreeMap::keys);
        let wanted = self.of_pod(pod);
        keys.filter(|key| !wanted.contains_key(*key)).cloned().collect()
    }

    fn is_excluded(&self, key: &str) -> bool {
        let excluded = self.excluded.iter().map(String::as_str);
        excluded
            .chain(TRACKING_LABELS)
            .any(|prefix| key.starts_with(prefix))
    }
}

/// The annotations that Drydock puts on every request.
pub fn annotations() -> BTreeMap<String, String> {
    missing_annotations(None)
}

/// Whether this is the key of an annotation that Drydock puts on every request.
pub fn is_annotation(key: &str) -> bool {
    ANNOTATIONS.iter().any(|(known, _)| *known == key)
}

/// Drydock's annotations whose keys are not in `present`. A value that somebody else has set is thus kept.
pub fn missing_annotations(present: Option<&BTreeMap<String, String>>) -> BTreeMap<String, String> {
    let is_missing = |key: &str| present.is_none_or(|present| !present.contains_key(key));
    ANNOTATIONS
        .into_iter()
        .filter(|(key, _)| is_missing(key))
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

/// Whether the plugin or one of the controller's `MANAGERS` has ever requested this eviction. They write requests by server-side
/// apply, and a field manager still owns `spec.target` after it has withdrawn as a requester.
pub fn was_requested_by_us(managers: &[ManagedFieldsEntry]) -> bool {
    managers
        .iter()
        .filter(|entry| entry.operation.as_deref() == Some("Apply"))
        .filter_map(|entry| entry.manager.as_deref())
        .any(|manager| PLUGIN_MANAGERS.contains(&manager) || MANAGERS.contains(&manager))
}

/// The keys of the labels that, according to `managedFields`, only the controller's `MANAGERS` own.
pub fn set_by_us_alone(managers: &[ManagedFieldsEntry]) -> BTreeSet<String> {
    let keys = |is_ours: bool| -> BTreeSet<String> {
        managers
            .iter()
            .filter(|entry| {
                let manager = entry.manager.as_deref().unwrap_or_default();
                MANAGERS.contains(&manager) == is_ours
            })
            .filter_map(|entry| {
                entry
                    .fields_v1
                    .as_ref()?
                    .0
                    .pointer("/f:metadata/f:labels")?
                    .as_object()
            })
            .flat_map(|labels| labels.keys())
            .filter_map(|key| key.strip_prefix("f:").map(str::to_owned))
            .collect()
    };
    &keys(true) - &keys(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn typed<T: serde::de::DeserializeOwned>(value: serde_json::Value) -> T {
        serde_json::from_value(value).unwrap()
    }

    fn labels(keys: &[&str]) -> BTreeMap<String, String> {
        keys.iter()
            .map(|key| ((*key).to_owned(), "x".to_owned()))
            .collect()
    }

    #[test]
    fn tracking_labels_are_left_out() {
        let rules = RequestLabels::excluding(vec!["example.com/".to_owned()]);
        let pod = labels(&[
            "app",
            "argocd.argoproj.io/instance",
            "example.com/tool",
            "helm.toolkit.fluxcd.io/name",
            "kapp.k14s.io/app",
            "kustomize.toolkit.fluxcd.io/name",
            "velero.io/exclude-from-backup",
            "velero.io/restore-name",
        ]);
        let expected = json!({"app": "x", NO_BACKUP.0: "true"});
        assert_eq!(json!(rules.of_pod(&pod)), expected);
        assert_eq!(json!(rules.changes(&pod, None)), expected);
    }

    #[test]
    fn labels_of_the_pod_overwrite_those_of_the_request() {
        let rules = RequestLabels::default();
        let pod = labels(&["app", "tier", "kapp.k14s.io/app"]);
        let mut request = labels(&["app", "kapp.k14s.io/app", "own"]);
        request.insert("tier".to_owned(), "other".to_owned());
        request.insert(NO_BACKUP.0.to_owned(), NO_BACKUP.1.to_owned());
        let changes = rules.changes(&pod, Some(&request));
        assert_eq!(
            changes,
            BTreeMap::from([("tier".to_owned(), Some("x".to_owned()))])
        );
        let extra = BTreeSet::from(["kapp.k14s.io/app".to_owned(), "own".to_owned()]);
        assert_eq!(rules.extra(&pod, Some(&request)), extra);
        assert!(rules.extra(&pod, None).is_empty());
        request.insert("tier".to_owned(), "x".to_owned());
        assert!(rules.changes(&pod, Some(&request)).is_empty());
    }

    #[test]
    fn annotations_of_others_are_kept() {
        let present = BTreeMap::from([(
            "argocd.argoproj.io/sync-options".to_owned(),
            "Prune=false,Delete=false".to_owned(),
        )]);
        let missing = missing_annotations(Some(&present));
        assert_eq!(
            missing.into_keys().collect::<Vec<_>>(),
            ["argocd.argoproj.io/compare-options"]
        );
        assert_eq!(missing_annotations(None).len(), 2);
    }

    #[test]
    fn a_request_for_a_taint_counts_as_ours() {
        for (manager, is_ours) in [("drydock-taints", true), ("descheduler", false)] {
            let entry = typed(json!({"manager": manager, "operation": "Apply"}));
            assert_eq!(was_requested_by_us(&[entry]), is_ours, "{manager}");
        }
    }

    #[test]
    fn labels_that_somebody_else_set_are_not_ours() {
        let entry = |manager: &str, keys: &[&str]| -> ManagedFieldsEntry {
            let labels: serde_json::Map<_, _> =
                keys.iter().map(|key| (format!("f:{key}"), json!({}))).collect();
            typed(json!({"manager": manager, "fieldsV1": {"f:metadata": {"f:labels": labels}}}))
        };
        let managers = [
            entry(MANAGER, &["app", "shared"]),
            entry(BRIDGE_MANAGER, &["app", "tier"]),
            entry("kubectl", &["shared", "own"]),
            typed(json!({"manager": MANAGER, "subresource": "status", "fieldsV1": {"f:status": {}}})),
        ];
        assert_eq!(
            set_by_us_alone(&managers),
            BTreeSet::from(["app".to_owned(), "tier".to_owned()])
        );
    }
}
