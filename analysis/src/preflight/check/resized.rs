//! Predicts a drain of pods that were resized in place.
//!
//! Such a pod's replacement has the size of the template, unless a webhook, such as that of the Vertical Pod Autoscaler, resizes
//! the replacement too. So the drain is simulated with both sizes, and only what happens with both is certain.

use std::collections::BTreeSet;

use drydock_drain::pods::pod_fields;
use k8s_openapi::api::core::v1::Pod;

use super::outcome::{FindingOutcome, UpgradeOutcome};
use crate::checks::Check;
use crate::preflight::cluster::IndexedCluster;
use crate::preflight::finding::Finding;
use crate::preflight::finding::Severity::{Notes, Warns};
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

/// Merges the results for the pods' present size and for their templates' size. `harm` identifies the results that matter. Those
/// that occur with only one size are passed to `doubt`, with the name of that size.
fn merge<T, K: Ord>(
    mut present: Vec<T>,
    mut template: Vec<T>,
    harm: impl Fn(&T) -> Option<K>,
    doubt: impl Fn(&mut T, &str),
) -> Vec<T> {
    let [of_present, of_template] =
        [&present, &template].map(|all| all.iter().filter_map(&harm).collect::<BTreeSet<_>>());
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

fn doubt(finding: &mut Finding, size: &str) {
    finding.severity = Warns;
    finding.message = format!(
        "If a pod that was resized in place is replaced at {size}, this may happen: {}",
        finding.message
    );
    CAUSE.clone_into(&mut finding.cause);
}

/// Merges the findings of one drain.
pub(crate) fn merge_findings<'a>(
    present: Vec<(&'a Pod, Finding)>,
    template: Vec<(&'a Pod, Finding)>,
) -> Vec<(&'a Pod, Finding)> {
    merge(
        present,
        template,
        |(pod, finding)| (finding.severity != Notes).then(|| (key(pod), finding.check, finding.severity)),
        |(_, finding), size| doubt(finding, size),
    )
}

/// Merges the outcomes of one drain in an upgrade.
pub(crate) fn merge_outcomes<'a>(
    present: Vec<FindingOutcome<'a>>,
    template: Vec<FindingOutcome<'a>>,
) -> Vec<FindingOutcome<'a>> {
    let harm = |one: &FindingOutcome<'a>| {
        let lacks_room = Some(one.finding.check)
            .filter(|check| matches!(check, Check::NoRoom | Check::ReplacementUnschedulable));
        (one.outcome != UpgradeOutcome::Unharmed || lacks_room.is_some())
            .then(|| (key(one.pod), one.outcome, lacks_room))
    };
    merge(present, template, harm, |one, size| {
        one.outcome = one.outcome.uncertain();
        doubt(&mut one.finding, size);
    })
}
