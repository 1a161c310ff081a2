//! Compact forms of the pods of a whole cluster. A parsed pod takes about 20 KiB, so a pod is kept parsed only while its drain is
//! being simulated.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use drydock_drain::budgets::EvictionHealth;
use drydock_drain::placement::claims;
use drydock_drain::pods::scheduling_gate::GATE;
use drydock_drain::pods::services::served_ports;
use drydock_drain::pods::{MIRROR_ANNOTATION, NO_LABELS, busy, is_static, pod_fields};
use drydock_drain::rollout::control_plane;
use drydock_drain::surge::{self, DETACHED_KEY};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodAffinityTerm};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::defaults::DEFAULTED;
use super::parsed_pod::ParsedPod;
use super::resources::{Amounts, priority, requests};
use crate::packed::{PackedText, TextPacker};
use crate::readiness::stuck_after;
use crate::trim;

/// The facts about a pod that affect the eviction of other pods: its resource requests, its labels, its owner and its health.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct PodSummary {
    pub name: Box<str>,
    /// The name of its node; empty before the pod is scheduled.
    pub node: Box<str>,
    /// The pod's namespace, labels and owners, and whether it is terminating, static, detached from its ReplicaSet by a surge, or
    /// sized by a `LimitRange`. Consecutive pods with equal metadata share one allocation.
    pub metadata: Arc<ObjectMeta>,
    /// Whether it has ended.
    pub is_terminal: bool,
    pub(crate) uid: Box<str>,
    pub(crate) created: Timestamp,
    pub(crate) priority: i32,
    pub(crate) requests: Arc<Amounts>,
    /// The terms of its required anti-affinity. Consecutive pods with equal terms share one allocation.
    pub(crate) anti_affinity: Option<Arc<[PodAffinityTerm]>>,
    /// Its [`served_ports`]. Consecutive pods with equal ports share one allocation.
    pub(crate) ports: Arc<BTreeSet<String>>,
    pub(crate) health: EvictionHealth,
    pub(crate) is_ready: bool,
    /// Whether it is a static pod that would make a control-plane node unhealthy.
    pub(crate) is_broken_static_pod: bool,
    pub(crate) is_pending: bool,
    pub(crate) is_gated: bool,
    pub(crate) has_claim: bool,
    pub(crate) can_finish: bool,
    pub(crate) is_probed: bool,
    stuck_after: Timestamp,
}

impl PodSummary {
    pub fn namespace(&self) -> &str {
        self.metadata.namespace.as_deref().unwrap_or_default()
    }

    pub fn labels(&self) -> &BTreeMap<String, String> {
        self.metadata.labels.as_ref().unwrap_or(&NO_LABELS)
    }

    pub(crate) fn key(&self) -> (&str, &str) {
        (self.namespace(), &self.name)
    }

    pub(crate) fn is_stuck(&self, now: Timestamp) -> bool {
        now > self.stuck_after
    }
}

pub(crate) fn anti_affinity_terms(pod: &Pod) -> Option<&[PodAffinityTerm]> {
    let rules = pod.spec.as_ref()?.affinity.as_ref()?.pod_anti_affinity.as_ref()?;
    rules
        .required_during_scheduling_ignored_during_execution
        .as_deref()
}

pub(crate) fn can_finish(pod: &Pod) -> bool {
    busy::can_finish(pod.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref()))
}

pub(crate) fn is_probed(pod: &Pod) -> bool {
    let first = pod.spec.as_ref().and_then(|spec| spec.containers.first());
    first.is_some_and(|one| one.readiness_probe.is_some())
}

/// A pod that can be unpacked to simulate its eviction. Its JSON is kept beside the summary, because CEL expressions may read any
/// field.
#[derive(Debug, Clone)]
pub struct PackedPod {
    /// The facts that can be read without [`Self::unpack`].
    pub summary: PodSummary,
    source: PodSource,
}

#[derive(Debug, Clone)]
enum PodSource {
    Json {
        text: PackedText,
        has_newer_fields: bool,
    },
    /// The first replica of a manifest. The summary has all that differs from it.
    Sibling(Arc<ParsedPod>),
}

impl PackedPod {
    /// The pod, ready to be simulated.
    pub fn unpack(&self) -> ParsedPod {
        let own = &self.summary;
        match &self.source {
            // Parsing does not fail, because the same text was parsed before it was packed.
            PodSource::Json {
                text,
                has_newer_fields,
            } => ParsedPod::parse_trimmed(&text.text(), *has_newer_fields).unwrap_or_default(),
            PodSource::Sibling(first) => first.replica(&own.name, own.metadata.labels.as_ref(), &own.node),
        }
    }

    /// The JSON of [`ParsedPod::object`], packed.
    pub fn json(&self) -> PackedText {
        match &self.source {
            PodSource::Json { text, .. } => text.clone(),
            PodSource::Sibling(_) => TextPacker::default().pack(&self.unpack().json()),
        }
    }
}

/// Compacts the pods of a list, one after another. Lists are sorted by name, so replicas are adjacent and can share their metadata.
#[derive(Debug, Default)]
pub struct PodPacker {
    texts: TextPacker,
    last: Arc<ObjectMeta>,
    last_anti_affinity: Option<Arc<[PodAffinityTerm]>>,
    last_ports: Arc<BTreeSet<String>>,
    requests: HashSet<Arc<Amounts>>,
}

impl PodPacker {
    /// Packs the pod's summary and its JSON, so that its eviction can be simulated.
    pub fn pack(&mut self, found: &ParsedPod) -> PackedPod {
        PackedPod {
            summary: self.summarize(&found.pod),
            source: PodSource::Json {
                text: self.texts.pack(&found.json()),
                has_newer_fields: found.has_newer_fields(),
            },
        }
    }

    /// Makes a pod like `first` for each place: a name with labels, and a node. They share `first` instead of copying it.
    pub(crate) fn replicas(
        &mut self,
        first: ParsedPod,
        places: impl Iterator<Item = (ObjectMeta, String)>,
    ) -> impl Iterator<Item = PackedPod> {
        let (summary, first) = (self.summarize(&first.pod), Arc::new(first));
        places.map(move |(identity, node)| {
            let mut summary = summary.clone();
            (summary.name, summary.node) = (identity.name.unwrap_or_default().into(), node.into());
            if summary.metadata.labels != identity.labels {
                Arc::make_mut(&mut summary.metadata).labels = identity.labels;
            }
            PackedPod {
                summary,
                source: PodSource::Sibling(Arc::clone(&first)),
            }
        })
    }

    /// Makes only the pod's summary, without its JSON. That is enough for a pod that is not evicted.
    pub fn summarize(&mut self, pod: &Pod) -> PodSummary {
        let whole = &pod.metadata;
        let metadata = ObjectMeta {
            namespace: whole.namespace.clone(),
            labels: whole.labels.clone(),
            owner_references: whole.owner_references.clone(),
            deletion_timestamp: whole.deletion_timestamp.clone(),
            annotations: trim::entries(whole.annotations.as_ref(), |key| {
                [DETACHED_KEY, MIRROR_ANNOTATION, DEFAULTED].contains(&key)
            }),
            uid: whole
                .uid
                .clone()
                .filter(|_| surge::has_detachment_metadata(whole)),
            ..ObjectMeta::default()
        };
        if *self.last != metadata {
            self.last = Arc::new(metadata);
        }
        if self.last_anti_affinity.as_deref() != anti_affinity_terms(pod) {
            self.last_anti_affinity = anti_affinity_terms(pod).map(Arc::from);
        }
        let ports = served_ports(pod);
        if *self.last_ports != ports {
            self.last_ports = Arc::new(ports);
        }
        let requests = requests(pod);
        let requests = self
            .requests
            .get(&requests)
            .cloned()
            .unwrap_or_else(|| Arc::new(requests));
        self.requests.insert(Arc::clone(&requests));
        let mut gates = pod
            .spec
            .iter()
            .flat_map(|spec| spec.scheduling_gates.iter().flatten());
        PodSummary {
            name: pod_fields::name(pod).into(),
            node: pod_fields::node(pod).into(),
            metadata: Arc::clone(&self.last),
            is_terminal: pod_fields::is_terminal(pod),
            is_broken_static_pod: is_static(&pod.metadata)
                && control_plane::is_broken(
                    pod_fields::is_ready(pod),
                    pod.status.as_ref().and_then(|status| status.phase.as_deref()),
                ),
            uid: pod_fields::uid(pod).into(),
            created: whole.creation_timestamp.as_ref().map_or_default(|time| time.0),
            priority: priority(pod),
            requests,
            anti_affinity: self.last_anti_affinity.clone(),
            ports: Arc::clone(&self.last_ports),
            health: EvictionHealth::of(pod),
            is_ready: pod_fields::is_ready(pod),
            is_pending: pod_fields::phase(pod) == "Pending",
            is_gated: gates.any(|gate| gate.name == GATE),
            has_claim: claims(pod).next().is_some(),
            can_finish: can_finish(pod),
            is_probed: is_probed(pod),
            stuck_after: stuck_after(pod),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_replica_unpacks_with_its_own_name_labels_and_node() {
        let pod = |name: &str| json!({"metadata": {"name": name, "labels": {"id": name}}, "spec": {"nodeName": name, "hostname": "h"}});
        let parsed = |name| ParsedPod::parse(&pod(name).to_string()).unwrap();
        let places = ["a", "b"].map(|name| (parsed(name).pod.metadata, name.to_owned()));
        let replicas: Vec<_> = PodPacker::default()
            .replicas(parsed("a"), places.into_iter())
            .collect();
        assert_eq!(replicas[1].unpack().pod, parsed("b").pod);
        assert_eq!(replicas[1].unpack().object(), pod("b"));
    }

    #[test]
    fn replicas_share_their_metadata_and_unpack_whole() {
        let mut packer = PodPacker::default();
        let [first, second, other] = [("a", "web"), ("b", "web"), ("c", "db")].map(|(name, app)| {
            let object = json!({
                "metadata": {"name": name, "uid": name, "labels": {"app": app}, "annotations": {"address": name}},
                "spec": {"containers": [{"env": [{"name": name}]}], "unknown": 1},
            });
            let pod = packer.pack(&ParsedPod::parse(&object.to_string()).unwrap());
            assert_eq!(pod.unpack().object(), object);
            pod.summary
        });
        assert!(
            Arc::ptr_eq(&first.metadata, &second.metadata) && Arc::ptr_eq(&first.requests, &other.requests)
        );
        assert_eq!(other.labels()["app"], "db");
    }
}
