//! The nodes on which a plan relies on the absence of pods.

use std::collections::{BTreeMap, BTreeSet};

use super::progress::DrainProgress;
use super::{own_pods, volumes};
use crate::controllers::nodemaintenance::model::Vacancy;

pub(super) fn find(progress: &DrainProgress<'_>) -> BTreeMap<usize, Vacancy> {
    let state = progress.state;
    let mut advancing = BTreeSet::new();
    for (index, (node, facts)) in progress.nodes.iter().zip(&state.nodes).enumerate() {
        let record = facts.record.as_ref().filter(|_| !progress.starts_anew(index));
        let first = progress.plans_of(index).filter_map(|rules| rules.entries.first());
        let first = first.map(|entry| &entry.position).min();
        if node.level.as_ref() > first.max(record.and_then(|record| record.reached.as_ref())) {
            advancing.extend(progress.drainers_of(index).iter().copied());
        }
    }
    for index in progress.fates.keys() {
        if let Some(pod) = state.pods.get(*index)
            && progress.is_targeted(*index, pod)
            && !own_pods::is_requested(state, pod)
        {
            advancing.extend(progress.drainers_of(pod.node).iter().copied());
        }
    }
    let mut vacancies = BTreeMap::new();
    for (index, (node, facts)) in progress.nodes.iter().zip(&state.nodes).enumerate() {
        let drainers = progress.drainers_of(index);
        let was_drained = facts.record.as_ref().is_some_and(|record| {
            let is_named = |drainer: &usize| record.drainers().any(|one| one.name == progress.name(*drainer));
            record.is_drained() && facts.is_unschedulable && drainers.iter().all(is_named)
        });
        let is_step = node.is_drained() || drainers.iter().any(|drainer| advancing.contains(drainer));
        if !drainers.is_empty() && is_step && !(was_drained && node.is_drained()) {
            let includes_volumes = node.had_claims
                && !node.has_default_pods
                && node.detach.is_none()
                && volumes::timeout(progress, index).is_some();
            vacancies.insert(index, Vacancy { includes_volumes });
        }
    }
    vacancies
}
