//! A pod's interceptors with the priorities and roles that its Evacuation shows.

use drydock_client::evictionrequest::DAEMON_SET_INTERCEPTOR;
use drydock_proto::kinds::evictionrequest::evacuation::Evacuator;

use super::annotation::{PRIORITY_ANNOTATION_PREFIXES, Priority, name_in_key, normalized};
use super::{Declarations, Interceptor};

/// Roles are free text, and must fit into one annotation.
const MAX_ROLE_CHARS: usize = 253;

/// `None` unless the pod declares an evacuator, since recording the list can cost a write.
pub(super) fn json(
    sources: &Declarations<'_>,
    order: &[Interceptor],
    controller: Option<&str>,
) -> Option<String> {
    let [_, prefix] = PRIORITY_ANNOTATION_PREFIXES;
    if order.len() > super::MAX_INTERCEPTORS || !sources.annotations.keys().any(|key| key.starts_with(prefix))
    {
        return None;
    }
    let role = |name: &str| {
        if name == controller.unwrap_or(DAEMON_SET_INTERCEPTOR) {
            return Some("controller");
        }
        sources
            .annotations
            .iter()
            .filter(|(key, _)| name_in_key(key).is_some_and(|typed| normalized(typed) == name))
            .find_map(|(_, value)| Priority::parse(value).other_role)
    };
    let evacuators = order.iter().map(|one| Evacuator {
        evacuator_class: one.name.clone(),
        priority: one.priority.unwrap_or(0),
        role: role(&one.name).map(|role| role.chars().take(MAX_ROLE_CHARS).collect()),
    });
    serde_json::to_string(&evacuators.collect::<Vec<_>>()).ok()
}
