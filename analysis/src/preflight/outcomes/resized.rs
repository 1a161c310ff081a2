//! Predicts a drain of pods that were resized in place.
//!
//! Such a pod's replacement has the size of the template, unless a webhook, such as that of the Vertical Pod Autoscaler, resizes
//! the replacement too. So the drain is simulated with both sizes, and only what happens with both is certain.

use std::collections::BTreeSet;

use drydock_drain::pods::pod_fields;

use super::outcome::{FindingOutcome, UpgradeOutcome};
use crate::checks::Check;
use crate::preflight::cluster::IndexedCluster;
use crate::preflight::finding::Severity::Warns;
use crate::preflight::input::parsed_pod::ParsedPod;
use crate::preflight::input::scope::TemplateSized;
use crate::preflight::input::serving::key;
use crate::resize::is_resized;

const CAUSE: &str = "a pod was resized in place, and its replacement fits at only one of the two sizes";

/// `None` if none of the pods is known to have been resized.
pub(crate) fn template_sized(cluster: &IndexedCluster<'_>, pods: &[&ParsedPod]) -> Option<TemplateSized> {
    let resized = pods
        .iter()
        .map(|found| &found.pod)
        .filter(|pod| is_resized(&pod.metadata));
    let copies = resized.filter_map(|pod| {
        let size = &cluster.facts.workloads.of(pod)?.template_size;
        let defaults = cluster.limits.for_containers(pod_fields::namespace(pod));
        Some((std::ptr::from_ref(pod), size.applied_to(pod, &defaults)))
    });
    Some(copies.collect::<TemplateSized>()).filter(|all| !all.is_empty())
}

/// Merges the outcomes for the pods' present size and for their templates' size. Harm at only one size becomes uncertain, and
/// `with_warnings` so does any warning.
pub(crate) fn merge<'a>(
    mut present: Vec<FindingOutcome<'a>>,
    mut template: Vec<FindingOutcome<'a>>,
    with_warnings: bool,
) -> Vec<FindingOutcome<'a>> {
    let harm = |one: &FindingOutcome<'a>| {
        let warning = Some(one.finding.check).filter(|check| {
            matches!(check, Check::NoRoom | Check::ReplacementUnschedulable)
                || (with_warnings && one.is_warning)
        });
        (one.outcome != UpgradeOutcome::Unharmed || warning.is_some())
            .then(|| (key(one.pod), one.outcome, warning))
    };
    let [of_present, of_template] =
        [&present, &template].map(|all| all.iter().filter_map(harm).collect::<BTreeSet<_>>());
    for one in &mut present {
        if harm(one).is_some_and(|harm| !of_template.contains(&harm)) {
            doubt(one, "its present size");
        }
    }
    template.retain(|one| harm(one).is_some_and(|harm| !of_present.contains(&harm)));
    for one in &mut template {
        doubt(one, "the size of its template");
    }
    present.append(&mut template);
    present
}

fn doubt(one: &mut FindingOutcome<'_>, size: &str) {
    (one.outcome, one.finding.severity) = (one.outcome.uncertain(), Warns);
    one.finding.message = format!(
        "If a pod that was resized in place is replaced at {size}, this may happen: {}",
        one.finding.message
    );
    CAUSE.clone_into(&mut one.finding.cause);
}
