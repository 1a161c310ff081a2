//! Warns of surges and hooks that can wait longer than a NodeRollout's drain timeout, after which the rollout fails the node.
//!
//! A *surge* starts a pod's replacement before the eviction, and a *hook* is an EvictionHook.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use drydock_drain::plan::{DrainRules, PodTreatment};
use drydock_drain::pods::{PodProfile, pod_fields};
use drydock_drain::surge::{
    self, DEPLOYMENT_INTERCEPTOR, PodFacts, STATEFUL_SET_INTERCEPTOR, StartupTimes, SurgeTimeout,
};
use drydock_drain::text::times;
use drydock_drain::{budgets, hooks};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use crate::preflight::{ClusterFacts, InterceptorIndex, ParsedPod, SelectorIndex};

/// At most this many workloads get a warning of their own.
const MAX_WARNINGS: usize = 5;

/// The timeouts of one pod's surge and hooks.
struct PodWaits<'a> {
    surge: Option<SurgeTimeout>,
    /// How many pods of the pod's workload are replaced at a time.
    at_once: usize,
    /// The timeouts of the pod's hooks, by name.
    hooks: Vec<(&'a str, Duration)>,
}

impl PodWaits<'_> {
    fn total(&self) -> Duration {
        let hooks = self.hooks.iter().map(|(_, timeout)| *timeout);
        hooks.fold(
            self.surge.map_or(Duration::ZERO, |one| one.length),
            Duration::saturating_add,
        )
    }
}

/// Warns of the workloads whose pods on one node can wait for `drain_timeout` or longer, the longest wait first. The first few
/// get a sentence each, and a last sentence counts the rest.
pub fn warnings(facts: &ClusterFacts, drain_timeout: Duration) -> Vec<String> {
    let escalation = facts.spec.escalation.as_ref();
    let skips_after = escalation.and_then(|steps| steps.skip_interceptors_after_seconds);
    let skips_in_time = skips_after.is_some_and(|after| seconds(after) < drain_timeout);
    let rules = DrainRules::of(&facts.spec);
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let (budgets, index) = (
        SelectorIndex::of_budgets(&facts.budgets),
        InterceptorIndex::new(facts),
    );
    let with_workers = facts.workloads_with_workers();
    for packed in facts.pods.iter() {
        let found = &packed.unpack();
        let pod = &found.pod;
        if pod_fields::is_terminal(pod) || matches!(rules.treat(&PodProfile::of(pod)), PodTreatment::Stay(_))
        {
            continue;
        }
        // The drain skips the interceptors of every pod that it does not protect.
        if skips_in_time && rules.protections(&PodProfile::of(pod)).next().is_none() {
            continue;
        }
        let name = pod_fields::workload(pod).unwrap_or_else(|| format!("pod/{}", pod_fields::name(pod)));
        let subject = format!("{name} in {}", pod_fields::namespace(pod));
        let has_workers = with_workers.contains(&(pod_fields::namespace(pod), name));
        let group = groups.entry((subject, &*packed.summary.node)).or_default();
        let candidates = budgets.candidates(&pod.metadata).into_iter();
        let budgets: Vec<_> = candidates.filter_map(|one| facts.budgets.get(one)).collect();
        group.push(wait(facts, &index, found, &budgets, has_workers));
    }
    let mut long: Vec<_> = groups
        .iter()
        .filter_map(|((subject, node), waits)| Some((longest(waits)?, subject, *node)))
        .filter(|((total, _), ..)| *total >= drain_timeout)
        .collect();
    long.sort_by_key(|((total, _), ..)| Reverse(*total));
    let mut named = BTreeSet::new();
    long.retain(|(_, subject, _)| named.insert(*subject));
    let sentences = long.iter().take(MAX_WARNINGS).map(|((total, why), subject, node)| {
        format!(
            "{subject} can delay the drain of {node} for {}, but --drain-timeout marks the node as failed after {}: {why}.",
            text(*total),
            text(drain_timeout)
        )
    });
    let more = long.len().saturating_sub(MAX_WARNINGS);
    let rest = (more > 0).then(|| format!("Further workloads that can exceed --drain-timeout: {more}."));
    sentences.chain(rest).collect()
}

fn wait<'a>(
    facts: &'a ClusterFacts,
    index: &InterceptorIndex<'a>,
    found: &ParsedPod,
    budgets: &[&PodDisruptionBudget],
    has_workers: bool,
) -> PodWaits<'a> {
    let (pod, interceptors) = (&found.pod, index.of(found).interceptors);
    let has = |name: &str| interceptors.iter().any(|one| one.name == name);
    let workload = facts.workloads.of(pod).filter(|_| pod_fields::is_ready(pod));
    let workload = workload.filter(|workload| match &workload.deployment {
        Some(_) => has(DEPLOYMENT_INTERCEPTOR) && awaits_replacement(facts, found, budgets, has_workers),
        None => {
            has(STATEFUL_SET_INTERCEPTOR)
                && workload
                    .stateful_set
                    .as_ref()
                    .is_some_and(surge::StatefulSet::keeps_a_replica)
        }
    });
    let namespace = facts
        .namespaces
        .get(pod_fields::namespace(pod))
        .map(|one| &one.metadata);
    let deployment = workload.and_then(|workload| workload.deployment.as_ref());
    let set = workload.and_then(|workload| workload.stateful_set.as_ref());
    let acting = interceptors
        .iter()
        .filter_map(|one| hooks::find(index.hooks(pod), pod_fields::namespace(pod), &one.name))
        .filter(|hook| hook.spec.action_name().is_some());
    PodWaits {
        surge: workload.map(|workload| {
            let own = surge::timeout(&workload.metadata).ok().flatten();
            SurgeTimeout::of(
                own,
                facts.settings.surge_timeout,
                Some(StartupTimes::of(pod, None)),
            )
        }),
        at_once: deployment.map_or(set.map_or(1, |set| set.max_unavailable), |one| {
            one.with_defaults(namespace, facts.settings.max_surge)
                .max_surge
                .max(1)
        }),
        hooks: acting
            .filter_map(|hook| Some((hooks::name(hook), seconds(hook.spec.timeout_seconds?))))
            .collect(),
    }
}

/// Whether the Deployment interceptor is expected to surge the pod in a drain or, if `maxSurge` is 0, to limit how many of the
/// workload's pods leave at a time. This follows from specs, such as the workload's and its PDBs', and not from the cluster's
/// present health or capacity.
fn awaits_replacement(
    facts: &ClusterFacts,
    found: &ParsedPod,
    budgets: &[&PodDisruptionBudget],
    has_workers: bool,
) -> bool {
    let surging = facts
        .workloads
        .of(&found.pod)
        .zip(facts.surging_deployment(found));
    let Some((workload, (deployment, consent))) = surging else {
        return false;
    };
    let (namespace, labels) = (
        pod_fields::namespace(&found.pod),
        PodProfile::of(&found.pod).labels,
    );
    let selecting = budgets
        .iter()
        .copied()
        .filter(|budget| budgets::selects(budget, namespace, labels));
    let lasting = PodFacts {
        is_coordinator: has_workers || workload.controls_workload,
        never_allowing_budget: surge::never_allowing_budget(selecting),
        ..workload.configured_facts(&deployment.template, &facts.claims)
    };
    surge::method(consent, &deployment, &lasting).is_ok()
}

/// The longest total wait of a workload's pods on one node, and its causes.
///
/// The surge timeouts of pods that are replaced one after another are added up only if they were extended for a slow start. Other
/// timeouts count for the slowest pod only, because several pods in a row rarely use them up.
fn longest(waits: &[PodWaits<'_>]) -> Option<(Duration, String)> {
    let slowest = waits.iter().max_by_key(|wait| wait.total())?;
    let surges = waits.iter().filter_map(|wait| wait.surge);
    let mut starts: Vec<_> = surges
        .filter(|one| one.is_extended())
        .map(|one| one.length)
        .collect();
    starts.sort_by_key(|length| Reverse(*length));
    let later: Vec<_> = starts.iter().step_by(slowest.at_once).skip(1).copied().collect();
    let mut causes = Vec::from_iter(slowest.surge.map(|timeout| timeout.to_string()));
    if !later.is_empty() {
        causes.push(format!(
            "{} pods are replaced in {} rounds",
            starts.len(),
            later.len() + 1
        ));
    }
    let hooks = slowest.hooks.iter();
    causes.extend(hooks.map(|(name, timeout)| format!("EvictionHook {name} waits up to {}", text(*timeout))));
    let total = later.into_iter().fold(slowest.total(), Duration::saturating_add);
    (!causes.is_empty()).then(|| (total, causes.join("; ")))
}

fn seconds(count: i32) -> Duration {
    Duration::from_secs(count.try_into().unwrap_or_default())
}

fn text(duration: Duration) -> String {
    times::seconds(duration.as_secs())
}

#[cfg(test)]
mod tests {
    use drydock_drain::settings::Settings;
    use drydock_drain::surge::{MAX_SURGE_ANNOTATION, SURGE_ANNOTATION, SurgeMode, TIMEOUT_ANNOTATION};
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::preflight::PodPacker;
    use crate::workloads::Workloads;

    /// A cluster with the Deployment `web`. Each character of `nodes` names the node of one pod. Each pod took `minutes` to
    /// start.
    fn facts(nodes: &str, minutes: u8, annotations: &Value) -> ClusterFacts {
        let pods = nodes.chars().map(|node| {
            let ready = format!("2026-01-01T00:{minutes:02}:00Z");
            let object = json!({
                "metadata": {
                    "namespace": "shop", "labels": {"pod-template-hash": "h"},
                    "ownerReferences": [{"kind": "ReplicaSet", "name": "web-h", "controller": true}],
                },
                "spec": {"nodeName": node},
                "status": {
                    "startTime": "2026-01-01T00:00:00Z",
                    "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": ready}],
                },
            });
            PodPacker::default().pack(&from_value(object).unwrap())
        });
        let metadata = json!({"name": "web", "namespace": "shop", "annotations": annotations});
        let web = from_value(json!({"metadata": metadata, "spec": {"replicas": nodes.len()}})).unwrap();
        ClusterFacts {
            pods: pods.collect(),
            workloads: Workloads::new(&[web], &[], &[], &[]),
            settings: Settings {
                surge: SurgeMode::All,
                ..Settings::default()
            },
            ..ClusterFacts::default()
        }
    }

    fn warned(facts: &ClusterFacts, minutes: u64) -> String {
        warnings(facts, Duration::from_mins(minutes)).join("\n")
    }

    #[test]
    fn a_surge_is_named_if_it_can_use_up_the_drain_timeout() {
        let plain = json!({});
        for (nodes, start, annotations, limit, expected) in [
            ("aaaa", 0, &plain, 11, None),
            ("a", 0, &plain, 5, Some("the controller's --surge-timeout is 10m")),
            ("ab", 15, &plain, 60, None),
            ("ab", 15, &plain, 20, Some("of a for 30m")),
            ("abb", 20, &plain, 60, Some("of b for 80m")),
            ("a", 0, &json!({TIMEOUT_ANNOTATION: "2h"}), 60, Some("for 120m")),
            ("a", 15, &json!({TIMEOUT_ANNOTATION: "1m"}), 20, None),
            ("a", 15, &json!({SURGE_ANNOTATION: "false"}), 5, None),
            ("a", 15, &json!({MAX_SURGE_ANNOTATION: "0"}), 5, None),
        ] {
            let found = warned(&facts(nodes, start, annotations), limit);
            assert_eq!(found.lines().count(), usize::from(expected.is_some()), "{found}");
            assert!(found.contains(expected.unwrap_or_default()), "{found}");
        }
    }

    #[test]
    fn no_surge_is_awaited_behind_a_pdb_that_never_opens() {
        let mut facts = facts("a", 15, &json!({}));
        let spec = json!({"selector": {}, "maxUnavailable": 0});
        facts.budgets = vec![from_value(json!({"metadata": {"namespace": "shop"}, "spec": spec})).unwrap()];
        assert_eq!(warned(&facts, 5), "");
    }

    #[test]
    fn hooks_add_to_the_surge_unless_the_drain_skips_interceptors_in_time() {
        let mut facts = facts("a", 15, &json!({}));
        let spec = json!({"podSelector": {}, "wait": {}, "timeoutSeconds": 2400});
        let hook = json!({"metadata": {"name": "flush", "namespace": "shop"}, "spec": spec});
        facts.hooks = vec![from_value(hook).unwrap()];
        let found = warned(&facts, 60);
        assert!(
            found.contains("for 70m") && found.contains("flush waits up to 40m"),
            "{found}"
        );
        facts.spec.escalation = from_value(json!({"skipInterceptorsAfterSeconds": 3000})).unwrap();
        assert_eq!(warned(&facts, 60), "");
    }
}
