//! Builds three of the API writes of a surge, for `kubectl drydock doctor` to send as dry runs, and chooses pods to try them on.
//!
//! A *surge* starts a pod's replacement before the eviction. The three writes are the EvictionRequest, the patch that *detaches*
//! the pod from its ReplicaSet, and the replacement pod that the ReplicaSet then creates. This module also builds the pods that
//! would replace Drydock's own.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use drydock_client::evictionrequest::{EVICTION_BRIDGE_ANNOTATION, EVICTION_BRIDGE_REQUESTER};
use drydock_drain::budgets;
use drydock_drain::interceptors::{self, RuleSource};
use drydock_drain::pods::start::PodStart;
use drydock_drain::pods::{self, pod_fields};
use drydock_drain::requests::request_labels::RequestLabels;
use drydock_drain::requests::temporary_requests::{EvictionAttempt, PodToRequest};
use drydock_drain::self_test::NO_UID;
use drydock_drain::surge::ReplicaSetOwner;
use drydock_drain::surge::{
    self, ArgoRollout, DEPLOYMENT_INTERCEPTOR, Detachment, PodChoice, SurgeMethod, SurgeMode, WorkloadList,
};
use drydock_machinery::names::AllowedNames;
use drydock_machinery::selector::Selector;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::workloads::Workloads;

/// The labels that a workload's controller adds to those of the pod template.
const GENERATED_LABELS: [&str; 5] = [
    "pod-template-hash",
    "controller-revision-hash",
    "pod-template-generation",
    "statefulset.kubernetes.io/pod-name",
    "apps.kubernetes.io/pod-index",
];

/// A Deployment or an Argo Rollout whose pods may be surged.
#[derive(Debug, Clone)]
pub struct SurgeCandidate {
    kind: ReplicaSetOwner,
    /// Its name, namespace and UID.
    metadata: ObjectMeta,
    /// The label selector of its pods.
    pub selector: String,
    /// `spec.replicas`.
    pub replicas: i32,
    /// The labels and annotations of its pod template.
    template: ObjectMeta,
}

impl SurgeCandidate {
    /// The candidate for a Deployment; `None` if the Deployment's selector is invalid.
    pub fn of_deployment(deployment: &Deployment) -> Option<Self> {
        let spec = &deployment.spec;
        let template = spec.template.metadata.clone();
        Self::new(
            ReplicaSetOwner::Deployment,
            &deployment.metadata,
            &spec.selector,
            spec.replicas,
            template,
        )
    }

    /// The candidate for an Argo Rollout; `None` if the Rollout's selector is invalid or missing. `deployment` finds the
    /// candidate of a Deployment by its namespace and name, from which the Rollout may take its template and its selector.
    pub fn of_rollout<'a>(
        rollout: &ArgoRollout,
        deployment: impl FnOnce(&str, &str) -> Option<&'a Self>,
    ) -> Option<Self> {
        let namespace = rollout.metadata.namespace.as_deref().unwrap_or_default();
        let referenced = rollout
            .referenced_deployment()
            .and_then(|name| deployment(namespace, name));
        let selector: Option<LabelSelector> = rollout.spec("/selector");
        let mut candidate = Self::new(
            ReplicaSetOwner::Rollout,
            &rollout.metadata,
            &selector.clone().unwrap_or_default(),
            rollout.spec("/replicas"),
            referenced
                .map(|one| one.template.clone())
                .or_else(|| rollout.spec("/template/metadata")),
        )?;
        if selector.is_none() {
            candidate.selector.clone_from(&referenced?.selector);
        }
        Some(candidate)
    }

    fn new(
        kind: ReplicaSetOwner,
        metadata: &ObjectMeta,
        selector: &LabelSelector,
        replicas: Option<i32>,
        template: Option<ObjectMeta>,
    ) -> Option<Self> {
        Some(Self {
            kind,
            metadata: ObjectMeta {
                name: metadata.name.clone(),
                namespace: metadata.namespace.clone(),
                uid: metadata.uid.clone(),
                ..ObjectMeta::default()
            },
            selector: Selector::try_from(selector).ok()?.to_string(),
            replicas: replicas.unwrap_or(1),
            template: template.unwrap_or_default(),
        })
    }

    pub fn namespace(&self) -> &str {
        self.metadata.namespace.as_deref().unwrap_or_default()
    }

    /// Its name as kubectl writes it, such as `deployment/web`.
    pub fn name(&self) -> String {
        let name = self.metadata.name.as_deref().unwrap_or_default();
        format!("{}/{name}", self.kind.kind().to_lowercase())
    }

    /// Whether the ReplicaSet belongs to this workload, and has a pod that a surge would replace, or is replacing.
    pub fn runs(&self, set: &PodOwner, detached: &DetachedOwners) -> bool {
        let owner = pods::controller(&set.metadata).map(|owner| &owner.uid);
        (set.status.ready_replicas > 0 || detached.contains(&set.metadata))
            && owner == self.metadata.uid.as_ref()
    }

    /// The name of the pod's ReplicaSet, if the pod is a ready replica of this workload, and is not being surged already.
    pub fn replica_set_of<'a>(&self, pod: &'a Pod) -> Option<&'a str> {
        let is_replica = pod_fields::workload(pod) == Some(self.name())
            && pod_fields::is_ready(pod)
            && pod.metadata.deletion_timestamp.is_none()
            && !surge::has_detachment_metadata(&pod.metadata);
        let owner = pods::controller(&pod.metadata).filter(|owner| owner.kind == "ReplicaSet")?;
        is_replica.then_some(owner.name.as_str())
    }
}

/// The workloads and ReplicaSets from which a surge has detached a pod. Their status does not count that pod, although it runs.
#[derive(Debug, Default)]
pub struct DetachedOwners(BTreeSet<String>);

impl DetachedOwners {
    /// The owners of those of these pods that are detached.
    pub fn of(pods: &[ObjectMeta]) -> Self {
        let uids = |pod| {
            Some([
                Detachment::of(pod)?.replica_set_uid,
                pods::controller(pod)?.uid.clone(),
            ])
        };
        Self(pods.iter().filter_map(uids).flatten().collect())
    }

    /// Whether this workload or ReplicaSet is one of them.
    pub fn contains(&self, owner: &ObjectMeta) -> bool {
        owner.uid.as_ref().is_some_and(|uid| self.0.contains(uid))
    }
}

/// The settings and objects that decide whether the pods of a [`SurgeCandidate`] are surged. The state of the nodes is not
/// considered.
#[derive(Debug)]
pub struct SurgeRules {
    /// The controller's `--surge`.
    pub mode: SurgeMode,
    /// The controller's `--surge-workloads`.
    pub listed: WorkloadList,
    /// The workloads of the candidates.
    pub workloads: Workloads,
    /// The PVCs. Only those that are [exclusive](surge::is_exclusive) have to be included.
    pub claims: Vec<PersistentVolumeClaim>,
    /// The PDBs. Only those that [never allow](surge::never_allows) a disruption have to be included.
    pub budgets: Vec<PodDisruptionBudget>,
}

impl SurgeRules {
    /// Whether these rules allow a surge of the workload's pods. The controller checks more, such as their topology spread.
    pub fn surges(&self, candidate: &SurgeCandidate, namespace: &Namespace) -> bool {
        self.method(candidate, namespace) == Some(SurgeMethod::Surge)
    }

    fn method(&self, candidate: &SurgeCandidate, namespace: &Namespace) -> Option<SurgeMethod> {
        let workload = self.workloads.get(candidate.namespace(), &candidate.name())?;
        let defaults = Some(&namespace.metadata);
        let deployment = workload.deployment.as_ref()?.with_defaults(defaults, None);
        let pod = json!({"metadata": candidate.template});
        let built_in = [RuleSource {
            name: DEPLOYMENT_INTERCEPTOR,
            priority: 10_000,
            is_controller: true,
        }];
        let declared = interceptors::of_pod(
            (&pod, PodStart::Never),
            (&interceptors::Rules::default(), &[]),
            &[],
            None,
            &built_in,
            &AllowedNames::default(),
        );
        let has_other_controller = declared
            .interceptors
            .iter()
            .all(|one| one.name != DEPLOYMENT_INTERCEPTOR);
        let owner = (candidate.kind, &workload.metadata);
        let choice = PodChoice {
            has_other_controller,
            ..PodChoice::new(&candidate.template, surge::is_named_on(&pod))
        };
        let consent = surge::select((self.mode, &self.listed), choice, owner, defaults).ok()?;
        let no_labels = BTreeMap::new();
        let labels = candidate.template.labels.as_ref().unwrap_or(&no_labels);
        let all = self.budgets.iter();
        let own = all.filter(|budget| budgets::selects(budget, candidate.namespace(), labels));
        let mut facts = workload.configured_facts(&deployment.template, &self.claims);
        facts.never_allowing_budget = surge::never_allowing_budget(own);
        surge::method(consent, &deployment, &facts).ok()
    }
}

/// A ReplicaSet, Deployment, StatefulSet or DaemonSet. Its template stays JSON, so that a pod made from it keeps the fields that
/// only a newer Kubernetes knows.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct PodOwner {
    pub metadata: ObjectMeta,
    spec: PodOwnerSpec,
    status: PodOwnerStatus,
}

impl PodOwner {
    /// A label of its pod template.
    pub fn pod_label(&self, key: &str) -> Option<&str> {
        self.spec.template.pointer("/metadata/labels")?.get(key)?.as_str()
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodOwnerSpec {
    replicas: Option<usize>,
    template: Value,
    volume_claim_templates: Vec<Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodOwnerStatus {
    ready_replicas: usize,
}

/// The EvictionRequest that the bridge (our eviction webhook) creates when this user evicts the pod.
pub fn request(pod: &ObjectMeta, user: &str, now: Timestamp) -> Value {
    let (target, asked) = (
        PodToRequest::of(pod, &RequestLabels::default()),
        EvictionAttempt::now(user, now, Duration::ZERO),
    );
    let (entry, annotation) = (asked.entry(EVICTION_BRIDGE_REQUESTER), json!(asked).to_string());
    target.labeled(target.manifest(
        Map::new(),
        Some(&entry),
        Some((EVICTION_BRIDGE_ANNOTATION, &annotation)),
    ))
}

/// The strategic merge patch with which the controller detaches the pod from its ReplicaSet.
pub fn detach(pod: &Pod, set: &PodOwner, owner: &SurgeCandidate, now: Timestamp) -> Value {
    let detachment = Detachment {
        replica_set: set.metadata.name.clone().unwrap_or_default(),
        replica_set_uid: set.metadata.uid.clone().unwrap_or_default(),
        replicas: set.spec.replicas,
        request_uid: NO_UID.to_owned(),
        time: now,
        unavailable: 0,
        lease: None,
        was_unmarked: false,
    };
    let started = pod
        .status
        .as_ref()
        .and_then(|status| Some(status.start_time.as_ref()?.0));
    detachment.first_patch(&pod.metadata, started, (owner.kind, &owner.metadata))
}

/// The pod that Kubernetes' ReplicaSet controller creates.
pub fn replacement(set: &PodOwner) -> Value {
    pod_from_template(set, "ReplicaSet", &set.metadata, None)
}

/// The pod that would replace a pod of this workload. `kind` is the kind of the pod's owner, so `ReplicaSet` for a Deployment.
/// A current pod, `sibling`, supplies the owner and the generated labels, which admission may look at.
pub fn successor(workload: &PodOwner, kind: &str, sibling: Option<&Pod>) -> Value {
    let sibling = sibling.map(|pod| &pod.metadata);
    let owner = sibling.and_then(pods::controller).map(|owner| ObjectMeta {
        name: Some(owner.name.clone()),
        uid: Some(owner.uid.clone()),
        ..ObjectMeta::default()
    });
    pod_from_template(
        workload,
        kind,
        owner.as_ref().unwrap_or(&workload.metadata),
        sibling,
    )
}

/// See `GetPodFromTemplate` in <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/controller/controller_utils.go>.
fn pod_from_template(
    workload: &PodOwner,
    kind: &str,
    owner: &ObjectMeta,
    sibling: Option<&ObjectMeta>,
) -> Value {
    let (name, template) = (owner.name.as_deref().unwrap_or_default(), &workload.spec.template);
    let object_at = |pointer| {
        let found = template.pointer(pointer).and_then(Value::as_object);
        found.cloned().unwrap_or_default()
    };
    let (mut labels, mut spec) = (object_at("/metadata/labels"), object_at("/spec"));
    for key in GENERATED_LABELS {
        let value = sibling.and_then(|one| one.labels.as_ref()?.get(key));
        labels.extend(value.map(|value| (key.to_owned(), json!(value))));
    }
    // A StatefulSet adds a volume for each claim template. Without these volumes, the containers' mounts would be invalid.
    let claims = workload.spec.volume_claim_templates.iter();
    for claim in claims.filter_map(|claim| claim.pointer("/metadata/name")?.as_str()) {
        if let Value::Array(volumes) = spec.entry("volumes").or_insert_with(|| json!([])) {
            volumes.retain(|one| one.get("name").is_none_or(|name| name != claim));
            volumes.push(
                json!({"name": claim, "persistentVolumeClaim": {"claimName": format!("{claim}-{name}-0")}}),
            );
        }
    }
    let owner = json!({
        "apiVersion": "apps/v1", "kind": kind, "name": name, "uid": owner.uid,
        "controller": true, "blockOwnerDeletion": true,
    });
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "generateName": format!("{name}-"),
            "labels": labels,
            "annotations": template.pointer("/metadata/annotations"),
            "finalizers": template.pointer("/metadata/finalizers"),
            "ownerReferences": [owner],
        },
        "spec": spec,
    })
}

#[cfg(test)]
mod tests {
    use drydock_drain::surge::SURGE_ANNOTATION;
    use drydock_machinery::codec::FieldValidation;
    use drydock_machinery::patch::merge;
    use serde::de::DeserializeOwned;

    use super::*;

    fn typed<T: DeserializeOwned>(value: Value) -> T {
        serde_json::from_value(value).unwrap()
    }

    fn web(patch: &Value) -> Deployment {
        let labels = json!({"app": "web"});
        let plain = json!({
            "metadata": {"name": "web", "namespace": "shop", "uid": "d"},
            "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": {"containers": []}}},
        });
        typed(
            merge::apply(&plain, patch.to_string().as_bytes(), FieldValidation::Ignore)
                .unwrap()
                .value,
        )
    }

    #[test]
    fn only_workloads_that_would_be_surged_are_chosen() {
        let in_template = |part: Value| json!({"spec": {"template": part}});
        let other_controller = json!({"interceptor.evictionrequest.coordination.k8s.io/priority_db.example.com": "10000/controller"});
        for (mode, patch, expected) in [
            (SurgeMode::All, json!({}), true),
            (SurgeMode::Off, json!({}), false),
            (SurgeMode::Annotated, json!({}), false),
            (
                SurgeMode::Annotated,
                json!({"metadata": {"annotations": {SURGE_ANNOTATION: "true"}}}),
                true,
            ),
            (
                SurgeMode::All,
                json!({"metadata": {"annotations": {SURGE_ANNOTATION: "false"}}}),
                false,
            ),
            (SurgeMode::All, json!({"spec": {"replicas": 0}}), false),
            (
                SurgeMode::All,
                json!({"spec": {"strategy": {"type": "Recreate"}}}),
                false,
            ),
            (
                SurgeMode::All,
                in_template(json!({"metadata": {"labels": {"frozen": "true"}}})),
                false,
            ),
            (
                SurgeMode::All,
                in_template(json!({"metadata": {"annotations": other_controller}})),
                false,
            ),
            (
                SurgeMode::All,
                in_template(
                    json!({"spec": {"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]}}),
                ),
                false,
            ),
        ] {
            let deployment = web(&patch);
            let rules = SurgeRules {
                mode,
                listed: WorkloadList::default(),
                workloads: Workloads::new(std::slice::from_ref(&deployment), &[], &[], &[]),
                claims: typed(
                    json!([{"metadata": {"namespace": "shop", "name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"]}}]),
                ),
                budgets: typed(
                    json!([{"metadata": {"namespace": "shop", "name": "p"}, "spec": {"maxUnavailable": 0, "selector": {"matchLabels": {"frozen": "true"}}}}]),
                ),
            };
            let candidate = SurgeCandidate::of_deployment(&deployment).unwrap();
            assert_eq!(
                rules.surges(&candidate, &Namespace::default()),
                expected,
                "{mode} {patch}"
            );
        }
    }

    #[test]
    fn a_rollout_takes_a_missing_selector_from_its_deployment() {
        let spec = json!({"workloadRef": {"kind": "Deployment", "name": "web"}});
        let rollout = typed(json!({"metadata": {"name": "canary", "namespace": "shop"}, "spec": spec}));
        let web = SurgeCandidate::of_deployment(&web(&json!({}))).unwrap();
        let find = |namespace: &str, name: &str| ((namespace, name) == ("shop", "web")).then_some(&web);
        let candidate = SurgeCandidate::of_rollout(&rollout, find).unwrap();
        assert_eq!(
            (candidate.name().as_str(), &candidate.selector),
            ("rollout/canary", &web.selector)
        );
        assert!(SurgeCandidate::of_rollout(&rollout, |_, _| None).is_none());
    }

    #[test]
    fn only_a_ready_replica_of_the_workload_is_chosen() {
        let candidate = SurgeCandidate::of_deployment(&web(&json!({}))).unwrap();
        for (set, ready, expected) in [
            ("web-1", "True", true),
            ("web-1", "False", false),
            ("other-1", "True", false),
        ] {
            let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": set, "uid": "rs", "controller": true});
            let pod = typed(json!({
                "metadata": {"labels": {"pod-template-hash": "1"}, "ownerReferences": [owner]},
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            }));
            assert_eq!(candidate.replica_set_of(&pod), expected.then_some(set));
        }
    }

    #[test]
    fn a_successor_has_the_current_template_its_claims_and_the_generated_labels() {
        let spec = json!({
            "template": {"metadata": {"labels": {"version": "new"}}, "spec": {"volumes": [{"name": "tls"}]}},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}}],
        });
        let set = typed(json!({"metadata": {"name": "db", "uid": "s"}, "spec": spec}));
        let labels = json!({"version": "old", "team": "gone", "controller-revision-hash": "h"});
        let pod = successor(
            &set,
            "StatefulSet",
            Some(&typed(json!({"metadata": {"labels": labels}}))),
        );
        assert_eq!(
            pod["metadata"]["labels"],
            json!({"version": "new", "controller-revision-hash": "h"})
        );
        assert_eq!(pod["metadata"]["ownerReferences"][0]["kind"], "StatefulSet");
        assert_eq!(
            pod["spec"]["volumes"],
            json!([{"name": "tls"}, {"name": "data", "persistentVolumeClaim": {"claimName": "data-db-0"}}])
        );
    }

    #[test]
    fn the_replacement_is_the_template_with_a_generated_name_and_its_owner() {
        let template = json!({"metadata": {"name": "ignored", "labels": {"app": "web"}}, "spec": {"fieldOfTomorrow": 1}});
        let pod = replacement(&typed(
            json!({"metadata": {"name": "web-1", "uid": "rs"}, "spec": {"template": template}}),
        ));
        assert_eq!(pod["spec"], template["spec"]);
        let metadata: ObjectMeta = typed(pod["metadata"].clone());
        assert_eq!(pods::controller(&metadata).unwrap().uid, "rs");
        assert_eq!(
            (metadata.name, metadata.generate_name.unwrap()),
            (None, "web-1-".to_owned())
        );
        assert_eq!(metadata.labels.unwrap()["app"], "web");
    }
}
