//! Lets `check` judge manifests. Nothing here has rules of its own about drains: [`apply`] builds the cluster that would run the
//! manifests, for the same simulation that judges a real one.
//!
//! `objects` stands in for kube-apiserver, `workloads` for the controllers and the scheduler, and `budgets` for the disruption
//! controller.

mod budgets;
mod objects;
mod workloads;

use std::collections::{BTreeMap, BTreeSet};

use drydock_analysis::preflight::check::{Assumption, UpgradePrediction};
use drydock_analysis::preflight::{ClusterFacts, ParsedPod, PodPacker};
use drydock_analysis::workloads::Workloads;
use drydock_drain::surge::WorkloadList;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::ResourceExt as _;
use serde_json::json;

use self::objects::Objects;
use crate::error::Error;
use crate::files::dump::unapplied::Unapplied;
use crate::terminal::printable;
use crate::views::forecast::{ChartValues, Forecast, InstallationState, JudgedManifests};
use crate::views::unread::UnreadResources;

/// What the output says about the manifests.
pub(super) struct Manifests {
    /// By namespace, and by kind and name as kubectl writes them.
    files: BTreeMap<(String, String), String>,
    judged: JudgedManifests,
}

/// The cluster that runs the manifests. `namespace` is that of the objects that have none.
pub(super) fn apply(unapplied: Unapplied, namespace: &str) -> Result<(ClusterFacts, Manifests), Error> {
    build(unapplied, namespace).map_err(|fault| Error::Dump(printable(&fault)))
}

fn build(unapplied: Unapplied, namespace: &str) -> Result<(ClusterFacts, Manifests), String> {
    let mut objects = Objects::new(unapplied, namespace)?;
    let (autoscalers, mut claims) = (objects.all()?, objects.all()?);
    let workloads = workloads::scale(&mut objects, &autoscalers)?;
    claims.extend(workloads::assumed_claims(&objects, &workloads));
    let judged = JudgedManifests {
        workloads: workloads.iter().filter(|one| one.replicas > 0).count(),
        left_out: objects.left_out(),
    };
    if judged.workloads == 0 {
        let left_out = Some(judged.left_out.join(", ")).filter(|names| !names.is_empty());
        return Err(format!(
            "no workload was judged: the input has neither running pods, nor a Deployment, StatefulSet or Argo Rollout with replicas{}",
            left_out.map_or_default(|names| format!(". Left out: {names}"))
        ));
    }
    let (all_nodes, pods) = workloads::run(&workloads, &claims);
    let mut packer = PodPacker::default();
    let pack = |pod: Pod| Ok(packer.pack(&ParsedPod::parse(&json!(pod).to_string())?));
    let pods: serde_json::Result<_> = pods.map(pack).collect();
    let namespaces = objects.all::<Namespace>()?.into_iter().map(without_pod_security);
    let facts = ClusterFacts {
        nodes: all_nodes.iter().map(kube::ResourceExt::name_any).collect(),
        all_nodes,
        pods: pods.map_err(|error| error.to_string())?,
        budgets: budgets::with_status(&objects, &workloads)?,
        workloads: Workloads::new(&objects.all()?, &objects.all()?, &objects.all()?, &autoscalers),
        claims,
        services: objects.all()?,
        hooks: objects.all()?,
        rules: objects.all()?,
        namespaces: namespaces.map(|one| (one.name_any(), one)).collect(),
        is_from_manifests: true,
        ..ClusterFacts::default()
    };
    let files = objects.into_files();
    Ok((facts, Manifests { files, judged }))
}

/// Admission is not judged: it depends on the cluster's exemptions, and on what its webhooks add to a pod.
fn without_pod_security(mut namespace: Namespace) -> Namespace {
    namespace
        .labels_mut()
        .retain(|key, _| !key.starts_with("pod-security.kubernetes.io/"));
    namespace
}

impl Manifests {
    /// Lets the findings name files, in place of nodes that do not exist and of commands that need a cluster. `listed` is the list
    /// of `--values`.
    pub(super) fn forecast(self, mut upgrade: UpgradePrediction, listed: Option<WorkloadList>) -> Forecast {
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
        let mut not_checked = UnreadResources::default();
        not_checked.add_doubts(upgrade.doubts.iter().copied());
        Forecast {
            installation: InstallationState::Bridged,
            upgrade,
            values: ChartValues {
                listed,
                ..ChartValues::default()
            },
            not_checked,
            manifests: Some(self.judged),
            ..Forecast::default()
        }
    }
}
