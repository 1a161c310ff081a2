//! Pod groups that can only be disrupted together: when one member is to leave, all are requested, on whichever node.

use std::collections::BTreeMap;

use drydock_client::nodemaintenance::PodType;
use drydock_client::reason::Reason;
use drydock_drain::plan::{TargetedFrom, Treatment, after};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::own_pods::is_requested;
use super::progress::DrainProgress;
use crate::controllers::nodemaintenance::model::PodFacts;

/// No event tells that a group has been read.
const UNREAD_RETRY_SECONDS: i32 = 1;

/// A pod with its index.
type Member<'a> = (usize, &'a PodFacts);

/// Makes targets of the other members of targeted pods, or protects those if a member must stay.
pub(super) fn spread(progress: &mut DrainProgress<'_>) {
    let state = progress.state;
    let mut groups: BTreeMap<&String, Vec<Member<'_>>> = BTreeMap::new();
    for (index, pod) in state.pods.iter().enumerate().filter(|(_, pod)| !pod.is_terminal) {
        if let Some(group) = pod
            .group
            .as_ref()
            .filter(|group| state.together.contains_key(*group))
        {
            groups.entry(group).or_default().push((index, pod));
        }
    }
    for (group, members) in &groups {
        match state.together.get(*group) {
            Some(Some(cause)) => wait(progress, cause, members),
            _ => begin(progress, group, members),
        }
    }
    // By group: the node that is behind its eviction, and when its youngest member was created.
    let mut begun = BTreeMap::new();
    for (node, one) in progress.nodes.iter().enumerate() {
        for (group, youngest) in &one.groups {
            let known = begun.entry(group.clone()).or_insert((youngest.0, node));
            *known = (*known).max((youngest.0, node));
        }
    }
    for (group, (youngest, node)) in begun {
        for &(index, pod) in groups.get(&group).into_iter().flatten() {
            let follows = pod.created <= Some(youngest)
                && !progress.is_targeted(index, pod)
                && may_leave(progress, node, (index, pod));
            if let Some(from) = progress.targeted_from.get_mut(index).filter(|_| follows) {
                *from = Some(TargetedFrom::Always);
                progress.leaving_for.insert(index, node);
            }
        }
    }
}

/// Requests no further member of a group that has not been read.
fn wait(progress: &mut DrainProgress<'_>, cause: &str, members: &[Member<'_>]) {
    progress.plan_again(after(progress.now, Some(UNREAD_RETRY_SECONDS)));
    for &(index, pod) in members {
        if progress.is_targeted(index, pod) && !is_requested(progress.state, pod) {
            progress
                .protected
                .entry(index)
                .or_insert((Reason::PodGroup, cause.to_owned()));
        }
    }
}

/// Records the group on the nodes where a member is targeted.
fn begin(progress: &mut DrainProgress<'_>, group: &str, members: &[Member<'_>]) {
    let youngest = Time(
        members
            .iter()
            .filter_map(|(_, pod)| pod.created)
            .max()
            .unwrap_or_default(),
    );
    // Nodes with the same drainers have the same answer.
    let mut staying = BTreeMap::new();
    for &(index, pod) in members {
        if pod.deleted.is_some() || !progress.is_targeted(index, pod) || progress.is_paused(pod) {
            continue;
        }
        let stays = *staying
            .entry(progress.drainers_of(pod.node).to_vec())
            .or_insert_with(|| {
                members
                    .iter()
                    .find(|member| !may_leave(progress, pod.node, **member))
            });
        if let Some((_, other)) = stays {
            let message = format!(
                "PodGroup {group} can only be disrupted together, and the options of the drain keep its pod {}.",
                other.name
            );
            progress
                .protected
                .entry(index)
                .or_insert((Reason::PodGroup, message));
        } else if let Some(node) = progress.nodes.get_mut(pod.node)
            && node
                .groups
                .get(group)
                .is_none_or(|known| pod.created > Some(known.0))
        {
            node.groups.insert(group.to_owned(), youngest.clone());
        }
    }
}

/// Whether the maintenances of `node` would evict the member if it were there, and nothing protects it where it is.
fn may_leave(progress: &DrainProgress<'_>, node: usize, (index, pod): Member<'_>) -> bool {
    let profile = pod.profile();
    let mut treatments = progress.plans_of(node).map(|rules| rules.treat(&profile));
    profile.is(&PodType::Default)
        && !progress.protected.contains_key(&index)
        && !progress
            .state
            .own_pods
            .scope
            .contains(&pod.namespace, &pod.labels)
        && treatments.clone().any(|one| matches!(one, Treatment::Evict(_)))
        && !treatments.any(|one| matches!(one, Treatment::Block(..)))
}
