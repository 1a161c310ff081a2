//! Finds the pods that would block a drain because their eviction destroys them or their data.

use drydock_drain::hooks::{ExpressionBudget, wait_hooks};
use drydock_drain::interceptors::ProtectionLift;
use drydock_drain::plan::{DrainRules, PodTreatment, Protection};
use drydock_drain::pods::busy::DoNotEvict;
use drydock_drain::pods::empty_dirs::{EmptyDirs, likely_content};
use drydock_drain::pods::local_data::VolumeContent;
use drydock_drain::pods::{PodProfile, pod_fields};

use crate::preflight::cluster::interception::InterceptorIndex;
use crate::preflight::input::facts::ClusterFacts;

/// A pod that blocks a drain.
#[derive(Debug, Clone)]
pub struct ProtectedPod {
    /// The options that protect it.
    pub protections: Vec<Protection>,
    pub node: String,
    /// Whether a `wait` hook applies to it.
    pub has_wait_hook: bool,
    /// Its do-not-evict annotation or label, if it runs to completion.
    pub busy: Option<DoNotEvict>,
    /// Its workload as `NAMESPACE/KIND/NAME`, or else the pod as `NAMESPACE/NAME`.
    pub workload: String,
    /// Its undeclared emptyDir volumes.
    pub volumes: Box<[String]>,
    /// What they seem to contain.
    pub content: Option<VolumeContent>,
    /// Why its interceptors do not lift the protection.
    pub lift: ProtectionLift,
}

/// The pods that block the drain.
pub fn protected_pods(facts: &ClusterFacts) -> Vec<ProtectedPod> {
    let rules = DrainRules::of(&facts.spec).with_gate(facts.has_gate);
    let (mut protected, interceptors) = (Vec::new(), InterceptorIndex::new(facts));
    let expression_budget = ExpressionBudget::default();
    for packed in &facts.pods {
        let found = packed.unpack();
        let (pod, profile) = (&found.pod, PodProfile::of(&found.pod));
        if !matches!(rules.treat(&profile), PodTreatment::Block(..)) {
            continue;
        }
        let lift = interceptors.of(&found).lift;
        if lift != ProtectionLift::Lifted {
            let workload = pod_fields::workload(pod).unwrap_or_else(|| pod_fields::name(pod).to_owned());
            let hooks = interceptors.hooks(pod);
            protected.push(ProtectedPod {
                node: pod_fields::node(pod).to_owned(),
                has_wait_hook: wait_hooks::any_applies(pod, || found.object(), hooks, &expression_budget),
                busy: profile.busy,
                protections: rules.protections(&profile).collect(),
                workload: format!("{}/{workload}", pod_fields::namespace(pod)),
                volumes: EmptyDirs::of(pod).undeclared,
                content: likely_content(pod),
                lift,
            });
        }
    }
    protected
}
