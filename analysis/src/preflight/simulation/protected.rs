//! Finds the pods that would block a drain because their eviction destroys them or their data.

use drydock_drain::hooks::{ExpressionBudget, wait_hooks};
use drydock_drain::interceptors::ProtectionLift;
use drydock_drain::plan::{DrainRules, Exemption, PodTreatment, Protection, undeclared_volumes};
use drydock_drain::pods::busy::{DoNotEvict, SAFE_TO_EVICT};
use drydock_drain::pods::empty_dirs::{DISPOSABLE_VOLUMES, likely_caches, likely_content};
use drydock_drain::pods::local_data::VolumeContent;
use drydock_drain::pods::{PodProfile, pod_fields};
use k8s_openapi::api::core::v1::Pod;

use crate::preflight::cluster::interception::InterceptorIndex;
use crate::preflight::input::facts::ClusterFacts;

/// A pod that a drain does not evict.
#[derive(Debug, Clone)]
pub struct ProtectedPod {
    /// The options that protect it.
    pub protections: Vec<Protection>,
    pub namespace: String,
    pub node: String,
    /// Whether a `wait` hook applies to it.
    pub has_wait_hook: bool,
    /// Its do-not-evict annotation or label, if it runs to completion.
    pub busy: Option<DoNotEvict>,
    /// Its workload as `NAMESPACE/KIND/NAME`, or else the pod as `NAMESPACE/NAME`.
    pub workload: String,
    /// Its undeclared emptyDir volumes.
    pub volumes: Box<[String]>,
    /// Its emptyDir volumes that look like caches.
    pub caches: Box<[String]>,
    /// What its volumes seem to contain.
    pub content: Option<VolumeContent>,
    /// Why its interceptors do not lift the protection.
    pub lift: ProtectionLift,
}

/// The pods that block the drain.
pub fn protected_pods(facts: &ClusterFacts) -> Vec<ProtectedPod> {
    protected(facts, |rules, pod| blocks(rules, pod))
}

/// The DaemonSet pods that the drain leaves running because of their emptyDir volumes.
pub fn protected_daemon_set_pods(facts: &ClusterFacts) -> Vec<ProtectedPod> {
    protected(facts, |rules, pod| {
        rules.treat(&PodProfile::of(pod)) == PodTreatment::Stay(Exemption::EmptyDir)
    })
}

/// The replacements that would block the drain of a later node, although their pods do not: such a pod was annotated, but its
/// workload's pod template was not.
pub fn protected_replacements(facts: &ClusterFacts) -> Vec<ProtectedPod> {
    protected(facts, |rules, pod| {
        let Some(workload) = facts.workloads.of(pod).filter(|_| !blocks(rules, pod)) else {
            return false;
        };
        let annotations = pod.metadata.annotations.get_or_insert_default();
        annotations.retain(|key, _| ![SAFE_TO_EVICT, DISPOSABLE_VOLUMES].contains(&key.as_str()));
        annotations.extend(workload.template_metadata().annotations.unwrap_or_default());
        blocks(rules, pod)
    })
}

fn blocks(rules: &DrainRules, pod: &Pod) -> bool {
    matches!(rules.treat(&PodProfile::of(pod)), PodTreatment::Block(..))
}

/// The pods that `select` accepts, as it has left them, unless an interceptor lifts their protection.
fn protected(facts: &ClusterFacts, select: impl Fn(&DrainRules, &mut Pod) -> bool) -> Vec<ProtectedPod> {
    let rules = DrainRules::of(&facts.spec).with_gate(facts.settings.has_gate);
    let (mut protected, interceptors) = (Vec::new(), InterceptorIndex::new(facts));
    let expression_budget = ExpressionBudget::default();
    for packed in facts.pods.iter() {
        let mut found = packed.unpack();
        if !select(&rules, &mut found.pod) {
            continue;
        }
        let (pod, profile) = (&found.pod, PodProfile::of(&found.pod));
        let lift = interceptors.of(&found).lift;
        if lift != ProtectionLift::Lifted {
            let workload = pod_fields::workload(pod).unwrap_or_else(|| pod_fields::name(pod).to_owned());
            let hooks = interceptors.hooks(pod);
            protected.push(ProtectedPod {
                node: pod_fields::node(pod).to_owned(),
                has_wait_hook: wait_hooks::any_applies(pod, || found.object(), hooks, &expression_budget),
                busy: profile.busy,
                protections: rules.protections(&profile).collect(),
                namespace: profile.namespace.to_owned(),
                workload: format!("{}/{workload}", profile.namespace),
                volumes: undeclared_volumes(&rules.spec, &profile)
                    .map(str::to_owned)
                    .collect(),
                caches: likely_caches(pod).map(str::to_owned).collect(),
                content: likely_content(pod),
                lift,
            });
        }
    }
    protected
}
