//! Lets `check` judge manifests. Nothing here has rules of its own about drains: [`AppliedManifests::new`] builds the cluster that would run the
//! manifests, for the same simulation that judges a real one.
//!
//! `objects` stands in for kube-apiserver, `workloads` for the controllers and the scheduler, and `budgets` for the disruption
//! controller.

mod budgets;
mod objects;
mod workloads;

use std::collections::{BTreeMap, BTreeSet};

use drydock_drain::settings::Settings;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Namespace;
use serde::Serialize;

use self::objects::Objects;
pub use self::objects::{InvalidManifests, Manifest, WORKLOADS};
use crate::installation::bridge;
use crate::installation::components::DEFAULT_NAMESPACE;
use crate::preflight::ClusterFacts;
use crate::preflight::check::{self, Assumption, UpgradePrediction, UpgradeScenario};
use crate::workloads::Workloads;

/// What was judged, if the input is manifests.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct JudgedManifests {
    pub workloads: usize,
    /// The kinds and the workloads that were not judged.
    pub left_out: Vec<String>,
}

/// The cluster that runs a set of manifests.
#[derive(Debug)]
pub struct AppliedManifests {
    pub facts: ClusterFacts,
    pub judged: JudgedManifests,
    /// By namespace, and by kind and name as kubectl writes them.
    files: BTreeMap<(String, String), String>,
}

impl AppliedManifests {
    /// `other_kinds` are those of the documents that were not read, and `namespace` is that of the objects that have none.
    pub fn new(
        manifests: impl Iterator<Item = Manifest>,
        other_kinds: BTreeSet<String>,
        namespace: &str,
        settings: Settings,
    ) -> Result<Self, InvalidManifests> {
        let mut objects = Objects::new(manifests, other_kinds, namespace)?;
        let autoscalers = objects.all("HorizontalPodAutoscaler")?;
        let mut claims = objects.all("PersistentVolumeClaim")?;
        let workloads = workloads::scale(&mut objects, &autoscalers)?;
        claims.extend(workloads::assumed_claims(&objects, &workloads));
        let judged = JudgedManifests {
            workloads: workloads.iter().filter(|one| one.replicas > 0).count(),
            left_out: objects.left_out(),
        };
        if judged.workloads == 0 {
            let left_out = Some(judged.left_out.join(", ")).filter(|names| !names.is_empty());
            return Err(InvalidManifests(format!(
                "no workload was judged: the input has neither running pods, nor a Deployment, StatefulSet or Argo Rollout with replicas{}",
                left_out.map_or_default(|names| format!(". Left out: {names}"))
            )));
        }
        let (nodes, pods) =
            workloads::run(&workloads, &claims).map_err(|error| InvalidManifests(error.to_string()))?;
        let namespaces = objects.all("Namespace")?.into_iter().map(without_pod_security);
        let facts = ClusterFacts {
            nodes: nodes
                .iter()
                .filter_map(|node| node.metadata.name.clone())
                .collect(),
            all_nodes: nodes.into(),
            pods: pods.into(),
            budgets: budgets::with_status(&objects, &workloads)?,
            workloads: Workloads::new(
                &objects.all("Deployment")?,
                &objects.all("Rollout")?,
                &objects.all("StatefulSet")?,
                &autoscalers,
            ),
            claims,
            services: objects.all("Service")?,
            hooks: objects.all("EvictionHook")?,
            rules: objects.all("EvictionInterceptor")?,
            namespaces: namespaces
                .filter_map(|one| Some((one.metadata.name.clone()?, one)))
                .collect(),
            settings,
            is_from_manifests: true,
            ..ClusterFacts::default()
        };
        Ok(Self {
            facts,
            judged,
            files: objects.into_files(),
        })
    }

    /// Predicts an upgrade, with the bridge that the chart would install. The findings name files, in place of nodes that do not
    /// exist and of commands that need a cluster.
    pub fn predict(&self, mut scenario: UpgradeScenario, now: Timestamp) -> UpgradePrediction {
        let bridge = scenario.bridge.insert(bridge::expected(&self.facts));
        bridge.excluded_namespaces.insert(DEFAULT_NAMESPACE.to_owned());
        let mut upgrade = check::predict(&self.facts, &scenario, now);
        for workload in &mut upgrade.workloads {
            for finding in &mut workload.findings {
                let budgets = finding
                    .pdbs
                    .iter()
                    .map(|name| format!("poddisruptionbudget/{name}"));
                let names = [workload.name.clone()].into_iter().chain(budgets);
                let files = names.filter_map(|name| self.files.get(&(workload.namespace.clone(), name)));
                let mut seen = BTreeSet::new();
                finding.files = files.filter(|file| seen.insert(*file)).cloned().collect();
                (finding.nodes, finding.command) = (BTreeSet::new(), None);
            }
        }
        upgrade.nodes = 0;
        upgrade.assumptions.remove(&Assumption::Admitted);
        upgrade
            .assumptions
            .insert(Assumption::Manifests(self.judged.left_out.clone()));
        upgrade
    }
}

/// Admission is not judged: it depends on the cluster's exemptions, and on what its webhooks add to a pod.
fn without_pod_security(mut namespace: Namespace) -> Namespace {
    if let Some(labels) = &mut namespace.metadata.labels {
        labels.retain(|key, _| !key.starts_with("pod-security.kubernetes.io/"));
    }
    namespace
}
