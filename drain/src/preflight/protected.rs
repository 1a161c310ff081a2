//! Finds the pods that would block a drain because their eviction destroys them or their data.

use super::facts::ClusterFacts;
use super::interception::InterceptorIndex;
use crate::empty_dirs::{EmptyDirs, likely_content};
use crate::interceptors::ProtectionLift;
use crate::local_data::VolumeContent;
use crate::plan::{DrainRules, PodTreatment, Protection};
use crate::pod_fields;
use crate::pods::PodProfile;

/// A pod that blocks a drain.
#[derive(Debug, Clone)]
pub struct ProtectedPod {
    /// The options that protect it.
    pub protections: Vec<Protection>,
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
#[must_use]
pub fn protected_pods(facts: &ClusterFacts) -> Vec<ProtectedPod> {
    let rules = DrainRules::of(&facts.spec).with_gate(facts.has_gate);
    let (mut protected, interceptors) = (Vec::new(), InterceptorIndex::new(facts));
    for packed in &facts.pods {
        let found = packed.unpack();
        let (pod, profile) = (&found.pod, PodProfile::of(&found.pod));
        if !matches!(rules.treat(&profile), PodTreatment::Block(..)) {
            continue;
        }
        let lift = interceptors.of(&found).lift;
        if lift != ProtectionLift::Lifted {
            let workload = pod_fields::workload(pod).unwrap_or_else(|| pod_fields::name(pod).to_owned());
            protected.push(ProtectedPod {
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
