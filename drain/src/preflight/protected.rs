//! Finds the pods that would block a drain because their eviction destroys them or their data.

use super::facts::ClusterFacts;
use super::interception::InterceptorIndex;
use crate::plan::{DrainRules, PodTreatment, Protection};
use crate::pod_fields;
use crate::pods::PodProfile;

/// The pods that block the drain, as `NAMESPACE/NAME`. A pod is listed once for each option that protects it.
#[must_use]
pub fn protected_pods(facts: &ClusterFacts) -> Vec<(Protection, String)> {
    let rules = DrainRules::of(&facts.spec).with_gate(facts.has_gate);
    let (mut protected, interceptors) = (Vec::new(), InterceptorIndex::new(facts));
    for packed in &facts.pods {
        let found = packed.unpack();
        let profile = PodProfile::of(&found.pod);
        if matches!(rules.treat(&profile), PodTreatment::Block(..))
            && !interceptors.of(&found).lifts_protection
        {
            let protections = rules.protections(&profile);
            protected.extend(protections.map(|one| (one, pod_fields::full_name(&found.pod))));
        }
    }
    protected
}
