//! Collects the findings from the simulated drains of all nodes, and merges them into one prediction for each workload. An
//! *effect* is a finding together with its outcome for the workload.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use drydock_client::nodemaintenance::PodType;
use drydock_drain::budgets;
use drydock_drain::interceptors::ProtectionLift;
use drydock_drain::plan::{DrainRules, Protection};
use drydock_drain::pods::{self, PodProfile, pod_fields};
use drydock_drain::surge::SurgeOptIn;
use drydock_drain::text::names;
use k8s_openapi::api::core::v1::Pod;

use super::accepted::{self, IGNORE_ANNOTATION};
use super::assumptions::Assumption;
use super::lost_pods::LostPods;
use super::upgrade::{
    DrainerKind, EffectMessage, Outages, UpgradeEffect, UpgradeScenario, WorkloadPrediction,
};
use super::upgrader::{FindingComparison, has_autoscaler};
use crate::checks::Check;
use crate::explain::is_drydock;
use crate::preflight::cluster::IndexedCluster;
use crate::preflight::finding::Severity::Warns;
use crate::preflight::input::parsed_pod::ParsedPod;
use crate::preflight::outcomes::outcome::{FindingOutcome, NEVER_BEGUN, UpgradeOutcome};
use crate::preflight::outcomes::trials::Key;
use crate::preflight::simulation::walk::PlanWalk;

/// The pods that are not evicted because they block a drain. A pod that only may block comes with the cause of that doubt.
struct Blockers<'a>(HashSet<(*const Pod, Option<&'a str>)>);

impl<'a> Blockers<'a> {
    fn among(all: &'a [FindingOutcome<'_>]) -> Self {
        let blocking = all.iter().filter(|one| {
            one.outcome <= UpgradeOutcome::MayBlock && !one.finding.check.blocks_after_eviction()
        });
        let pods = blocking.map(|one| {
            let doubt = (one.outcome == UpgradeOutcome::MayBlock).then(|| one.finding.summary());
            (std::ptr::from_ref(one.pod), doubt)
        });
        Self(pods.collect())
    }

    /// Whether the finding is an outage of a pod that blocks the drain whenever the cause of the outage applies.
    fn prevent(&self, one: &'a FindingOutcome<'_>) -> bool {
        let has = |doubt| self.0.contains(&(std::ptr::from_ref(one.pod), doubt));
        one.outcome.is_outage() && (has(None) || has(Some(one.finding.summary())))
    }
}

/// What the drains have found so far.
pub(crate) struct EffectCollector<'a> {
    cluster: &'a IndexedCluster<'a>,
    scenario: &'a UpgradeScenario,
    /// By workload, each effect with the nodes on which it occurs. Effects are boxed to save memory, since a `BTreeMap` allocates
    /// room for eleven keys at a time.
    all: BTreeMap<Key, BTreeMap<Box<UpgradeEffect>, BTreeSet<String>>>,
    /// The workloads that some finding expects to stay up, but that have neither a Service nor a readiness probe to show that a
    /// started pod works.
    unprobed: BTreeSet<Key>,
    /// The workloads with emptyDir volumes, and whether those block Drydock's own drain.
    empty_dirs: BTreeMap<Key, bool>,
    opt_ins: BTreeMap<Key, SurgeOptIn>,
    pub(crate) assumptions: BTreeSet<Assumption>,
    pub(crate) has_autoscaler: bool,
}

impl<'a> EffectCollector<'a> {
    pub(crate) fn new(cluster: &'a IndexedCluster<'a>, scenario: &'a UpgradeScenario) -> Self {
        Self {
            cluster,
            scenario,
            all: BTreeMap::new(),
            unprobed: BTreeSet::new(),
            empty_dirs: BTreeMap::new(),
            opt_ins: BTreeMap::new(),
            has_autoscaler: has_autoscaler(cluster.facts),
            assumptions: cluster
                .webhooks
                .names()
                .map(Assumption::Webhook)
                .chain([Assumption::Admitted])
                .collect(),
        }
    }

    /// Records which workloads a drain evicts, so that they are listed even without a finding.
    pub(crate) fn add_evicted(&mut self, walk: &PlanWalk<'_>) {
        for pod in walk.leaving.iter().filter(|pod| !pods::is_static(&pod.metadata)) {
            self.all.entry(self.cluster.workload_key(pod)).or_default();
        }
    }

    /// Records which of a node's pods have emptyDir volumes at which `kubectl drain` stops. `rules` are those of Drydock's own drain.
    pub(crate) fn add_empty_dirs(&mut self, pods: &[&ParsedPod], rules: &DrainRules) {
        for found in pods {
            let (pod, profile) = (&found.pod, PodProfile::of(&found.pod));
            if profile.has_empty_dir && profile.is(&PodType::Default) && !pod_fields::is_terminal(pod) {
                let is_protected = rules.protections(&profile).any(|one| one == Protection::EmptyDir)
                    && self.cluster.interceptors.of(found).lift != ProtectionLift::Lifted;
                *self.empty_dirs.entry(self.cluster.workload_key(pod)).or_default() |= is_protected;
            }
        }
    }

    /// Records how the workloads of a node's pods have opted in to surges.
    pub(crate) fn add_opt_ins(&mut self, pods: &[&ParsedPod]) {
        for found in pods {
            if let Some(Ok(source)) = self.cluster.facts.surge_opt_in(found) {
                self.opt_ins.insert(self.cluster.workload_key(&found.pod), source);
            }
        }
    }

    /// Adds the findings for the pods that never run again.
    pub(crate) fn add_lost(&mut self, lost: &LostPods<'_>) {
        let bridge = self.scenario.bridge.as_ref();
        for one in &lost.pods {
            let pod = &one.packed.unpack().pod;
            let is_bridged = bridge.is_none_or(|bridge| bridge.protects(pod));
            self.add(FindingComparison {
                without_drydock: lost.outcomes(self.cluster, pod, one, false),
                with_drydock: lost.outcomes(self.cluster, pod, one, is_bridged),
            });
        }
    }

    /// Adds the findings of one drain. A pod with a finding in the drain with Drydock also gets a warning if its `check-ignore`
    /// annotations name an unknown check.
    pub(crate) fn add(&mut self, columns: FindingComparison<'_>) {
        let faults = columns.with_drydock.iter().filter_map(|judged| {
            let fault = accepted::annotated(self.cluster.facts, judged.pod).find_map(Result::err)?;
            let finding = Warns.finding(
                Check::InvalidAnnotation,
                format!("In the annotation {IGNORE_ANNOTATION}, {fault}."),
            );
            Some(FindingOutcome::new(judged.pod, finding, UpgradeOutcome::Unharmed))
        });
        let faults: Vec<_> = faults.collect();
        for (with, all) in [
            (DrainerKind::KubectlDrain, columns.without_drydock),
            (DrainerKind::Drydock, columns.with_drydock),
            (DrainerKind::Drydock, faults),
        ] {
            let blockers = Blockers::among(&all);
            for judged in &all {
                self.add_one(
                    self.cluster.workload_key(judged.pod),
                    with,
                    judged.clone(),
                    blockers.prevent(judged),
                );
            }
        }
    }

    /// Warns of each PDB in manifests that counts no pod. Such a PDB is listed as if it were a workload.
    pub(crate) fn add_idle_budgets(&mut self) {
        let facts = self.cluster.facts;
        for budget in facts.budgets.iter().filter(|_| facts.is_from_manifests) {
            if budget.status.as_ref().and_then(|status| status.current_healthy) > Some(0) {
                continue;
            }
            let name = names::truncated(budgets::name(budget));
            let message = format!("The PDB {name} selects no pod of the workloads that were judged.");
            let finding = Warns
                .finding(Check::BudgetSelectsNothing, message)
                .because("the PDB selects no pod of the workloads that were judged")
                .with_remedy(
                    "Compare the PDB's namespace and selector with those of the pods that it should protect.",
                );
            // Findings are accepted by the annotations of a pod and its namespace.
            let stand_in = Pod {
                metadata: budget.metadata.clone(),
                ..Pod::default()
            };
            let key = (
                pod_fields::namespace(&stand_in).to_owned(),
                format!("poddisruptionbudget/{name}"),
            );
            let judged = FindingOutcome::new(&stand_in, finding, UpgradeOutcome::Unharmed);
            self.add_one(key, DrainerKind::Drydock, judged, false);
        }
    }

    fn add_one(&mut self, key: Key, with: DrainerKind, judged: FindingOutcome<'_>, is_behind_blocker: bool) {
        let (pod, finding) = (judged.pod, judged.finding);
        // Skip static pods, and the pods of DaemonSets that no drain has evicted so far. Keep the finding that such a pod's
        // `do-not-disrupt` annotation prevents Karpenter from replacing its node, or that it is a Service's last endpoint.
        let is_of_node = pods::is_static(&pod.metadata) || pods::is_daemon_set_pod(&pod.metadata);
        let matters = matches!(finding.check, Check::DoNotDisrupt | Check::LastEndpoint);
        if is_of_node && !self.all.contains_key(&key) && !matters {
            return;
        }
        if matches!(
            finding.check,
            Check::Surged | Check::Protected | Check::Paced | Check::FewerReplicas
        ) && self.cluster.is_available_once_started(pod)
            && self.cluster.service_of(pod).is_none()
            && !is_drydock(pod)
        {
            self.unprobed.insert(key.clone());
        }
        let mut budgets = self.cluster.budgets.of(pod);
        budgets.retain(|_| {
            finding.check.is_about_budgets()
                || (finding.doubt.is_some() && judged.outcome == UpgradeOutcome::MayBlock)
        });
        let is_accepted = || {
            let mut annotated = accepted::annotated(self.cluster.facts, pod).flatten();
            self.scenario
                .ignored
                .iter()
                .any(|ignore| ignore.covers(&key.0, &key.1, finding.check))
                || annotated.any(|check| check.is_none_or(|check| check == finding.check))
        };
        let effect = UpgradeEffect {
            with,
            outcome: judged.outcome,
            check: finding.check,
            cause: finding.summary().to_owned(),
            is_accepted: (judged.is_warning || judged.outcome != UpgradeOutcome::Unharmed) && is_accepted(),
            message: EffectMessage {
                text: finding.message,
                caveat: (self.has_autoscaler
                    && with == DrainerKind::KubectlDrain
                    && finding.check.is_blocking_budget())
                .then_some(NEVER_BEGUN),
            },
            remedy: finding.remedy,
            pdbs: budgets
                .into_iter()
                .map(|budget| names::truncated(budgets::name(budget)).into_owned())
                .collect(),
            nodes: BTreeSet::new(),
            files: Vec::new(),
            command: finding.command,
            is_warning: judged.is_warning,
            is_behind_blocker,
            surge_change: finding.surge_change,
            objection: finding.objection,
            is_of_drydock: is_drydock(pod),
            doubt: finding.doubt,
        };
        let nodes = self
            .all
            .entry(key)
            .or_default()
            .entry(Box::new(effect))
            .or_default();
        nodes.insert(pod_fields::node(pod).to_owned());
    }

    /// Returns the prediction for each workload, and the assumptions. A workload's outcome is that of its worst effect that the
    /// user has not accepted.
    pub(crate) fn finish(mut self) -> (Vec<WorkloadPrediction>, BTreeSet<Assumption>) {
        let effects = self.all.values().flat_map(BTreeMap::keys);
        let checks = effects
            .filter(|effect| !effect.is_accepted)
            .map(|effect| effect.check)
            .collect();
        let lacks_spares = !self.scenario.is_rollout && self.scenario.spare_nodes == 0;
        self.assumptions.extend(Assumption::behind(
            &checks,
            lacks_spares,
            self.scenario.bridge.is_some(),
        ));
        // The summary before a rollout lists the pods that block it.
        if !(self.empty_dirs.is_empty() || self.scenario.is_rollout) {
            self.assumptions.insert(Assumption::EmptyDirs {
                workloads: self.empty_dirs.len(),
                protected: self.empty_dirs.values().filter(|blocks| **blocks).count(),
            });
        }
        let workloads = self.all.into_iter().map(|(key, effects)| {
            let opted_in_by = self.opt_ins.get(&key).copied();
            let (namespace, name) = key;
            let findings: Vec<_> = effects
                .into_iter()
                .map(|(effect, nodes)| UpgradeEffect { nodes, ..*effect })
                .collect();
            let mut workload = WorkloadPrediction {
                namespace,
                name,
                kubectl_drain: UpgradeOutcome::Unharmed,
                drydock: UpgradeOutcome::Unharmed,
                after_opt_in: UpgradeOutcome::Unharmed,
                outages: Outages::default(),
                opted_in_by,
                proposal: None,
                findings,
            };
            workload.conclude();
            workload
        });
        let workloads: Vec<_> = workloads.collect();
        let unprobed: Vec<_> = workloads
            .iter()
            .filter(|one| one.drydock == UpgradeOutcome::Unharmed)
            .filter(|one| self.unprobed.contains(&(one.namespace.clone(), one.name.clone())))
            .map(|one| {
                format!(
                    "{}/{}",
                    one.namespace,
                    one.name.rsplit('/').next().unwrap_or_default()
                )
            })
            .collect();
        self.assumptions
            .extend((!unprobed.is_empty()).then_some(Assumption::OnlyStarted(unprobed)));
        self.assumptions.extend(
            self.scenario
                .nodes_at_once
                .map(|_| Assumption::CapacityForSeveralDrains),
        );
        (workloads, self.assumptions)
    }
}
