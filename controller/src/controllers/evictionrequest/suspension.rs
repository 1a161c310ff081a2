//! Suspends the EvictionRequests ("requests") that may no longer be wanted.
//!
//! A request that was restored from a backup is suspended until a user confirms it. While a NodeMaintenance seems to be restored
//! but lacks the annotation, the requests of maintenances are suspended too, so that no pod is evicted before they are annotated.
//!
//! A request is also suspended while its only requester is about to withdraw, unless canceling is forbidden. A withdrawal is
//! expected after a user has released the node from its maintenance by force, the node has lost its `NoExecute` taint, or another
//! program has called off its drain.
//!
//! No request is suspended while a NodeMaintenance is among its requesters and still drains the pod's node.

use drydock_client::evictionrequest::{
    EvictionRequest, NODE_MAINTENANCE_REQUESTER, RESTORED_ANNOTATION, TAINT_REQUESTER,
};
use drydock_client::nodemaintenance::Stage;
use drydock_drain::maintenance::node_release::released_from;
use drydock_drain::maintenance::returned_nodes::returned_node;
use drydock_drain::node_drain::deadlines::DrainDeadlines;
use drydock_drain::requests::taints;
use k8s_openapi::api::core::v1::Node;

use super::snapshot::Suspension;
use crate::cache::node_state;
use crate::cache::pod::Pod;
use crate::cache::stores::Stores;
use crate::last_checks::called_off::{ends_with_its_requester, is_called_off};

/// Why the request must not proceed now. `None` if it may.
pub(super) fn suspension(stores: &Stores, request: &EvictionRequest, pod: &Pod) -> Option<Suspension> {
    let node = stores.node_of(pod);
    let is_over = node.as_ref().is_some_and(|node| {
        let drainer = DrainDeadlines::of(request).and_then(|deadlines| deadlines.drainer);
        is_for_removed_taint(request, node)
            || drainer.is_some_and(|drainer| is_called_off(stores, request, pod, node, &drainer))
    });
    let mut requesters = request.spec.requesters.iter();
    let node = node.filter(|_| requesters.any(|one| one.name == NODE_MAINTENANCE_REQUESTER));
    let is_released = node
        .as_ref()
        .is_some_and(|node| released_from(node).next().is_some());
    let record = node.as_deref().and_then(node_state::record);
    let suspension = if request
        .metadata
        .annotations
        .iter()
        .any(|all| all.contains_key(RESTORED_ANNOTATION))
    {
        Suspension::Restored
    } else if ((is_released || is_over) && ends_with_its_requester(request))
        || (node.is_some() && record.is_none() && is_restore_suspected(stores))
    {
        Suspension::NoLongerWanted
    } else {
        return None;
    };
    let is_wanted = record.unwrap_or_default().drainers().any(|one| {
        stores.maintenances.get("", &one.name).is_some_and(|stored| {
            stored.spec.stage == Stage::Drain
                && one.is(&one.name, stored.metadata.uid.as_deref().unwrap_or_default())
        })
    });
    (!is_wanted).then_some(suspension)
}

/// Whether the caches show a maintenance that was restored, but is not annotated yet.
fn is_restore_suspected(stores: &Stores) -> bool {
    let mut maintenances = stores.maintenances.all().into_iter();
    maintenances.any(|one| returned_node(&one, |name| stores.nodes.get("", name)).is_some())
}

/// Whether the request was made for a `NoExecute` taint that the node no longer has.
///
/// The request's deadline may have passed during an outage of the controller. Without this check, the pod could then be evicted
/// before Drydock withdraws the request.
fn is_for_removed_taint(request: &EvictionRequest, node: &Node) -> bool {
    let first = request.spec.requesters.first();
    first.is_some_and(|one| one.name == TAINT_REQUESTER)
        && taints::requested_taint_key(request)
            .is_some_and(|key| taints::no_execute(node).all(|taint| taint.key != key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{empty_stores, pod, typed};
    use drydock_client::evictionrequest::NODE_MAINTENANCE_REQUESTER as OURS;
    use drydock_client::nodemaintenance::{RELEASED_ANNOTATION, STATUS_ANNOTATION};
    use serde_json::json;

    #[test]
    fn a_request_for_a_taint_proceeds_only_while_the_node_has_it() {
        for (key, expected) in [("spot", None), ("other", Some(Suspension::NoLongerWanted))] {
            let (stores, taints) = (empty_stores(), json!([{"key": key, "effect": "NoExecute"}]));
            stores.nodes.put(typed(
                json!({"metadata": {"name": "one"}, "spec": {"taints": taints}}),
            ));
            let request = typed(json!({
                "metadata": {"annotations": {taints::TAINT_ANNOTATION: r#"{"by":"spot"}"#}},
                "spec": {"requesters": [{"name": TAINT_REQUESTER}]},
            }));
            assert_eq!(suspension(&stores, &request, &pod(&json!({}))), expected);
        }
    }

    #[test]
    fn a_request_of_a_maintenance_waits_while_a_restore_is_not_annotated_yet() {
        for (requester, is_cordoned, expected) in [
            (OURS, false, Some(Suspension::NoLongerWanted)),
            (OURS, true, None),
            ("a.example.com", false, None),
        ] {
            let stores = empty_stores();
            stores.nodes.put(typed(json!({
                "metadata": {"name": "one", "creationTimestamp": "2027-01-01T00:00:00Z"},
                "spec": {"unschedulable": is_cordoned},
            })));
            let term =
                json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["one"]}]});
            stores.maintenances.put(typed(json!({
                "metadata": {"name": "m"},
                "spec": {"stage": "Drain", "nodeSelector": {"nodeSelectorTerms": [term]}},
                "status": {"startTime": "2027-01-02T00:00:00Z", "nodeStatuses": [{"nodeRef": {"name": "one"}}]},
            })));
            let request = typed(json!({"metadata": {}, "spec": {"requesters": [{"name": requester}]}}));
            let found = suspension(&stores, &request, &pod(&json!({})));
            assert_eq!(found, expected, "{requester} {is_cordoned}");
        }
    }

    #[test]
    fn a_request_in_doubt_proceeds_only_for_a_maintenance_that_drains_its_node() {
        let draining = |uid: &str| {
            let record = json!({"maintenances": [{"name": "m", "uid": uid, "stage": "Drain"}]});
            json!({STATUS_ANNOTATION: record.to_string()})
        };
        let released = || json!({RELEASED_ANNOTATION: "u"});
        for (annotation, requester, node, expected) in [
            (RESTORED_ANNOTATION, OURS, json!({}), Some(Suspension::Restored)),
            (RESTORED_ANNOTATION, OURS, draining("u"), None),
            (
                RESTORED_ANNOTATION,
                OURS,
                draining("vanished"),
                Some(Suspension::Restored),
            ),
            (
                RESTORED_ANNOTATION,
                "a.example.com",
                draining("u"),
                Some(Suspension::Restored),
            ),
            ("other", OURS, released(), Some(Suspension::NoLongerWanted)),
            ("other", "a.example.com", released(), None),
            ("other", OURS, json!({}), None),
        ] {
            let stores = empty_stores();
            stores
                .nodes
                .put(typed(json!({"metadata": {"name": "one", "annotations": node}})));
            stores.maintenances.put(typed(
                json!({"metadata": {"name": "m", "uid": "u"}, "spec": {"stage": "Drain"}}),
            ));
            let request = typed(json!({
                "metadata": {"annotations": {annotation: "x"}}, "spec": {"requesters": [{"name": requester}]},
            }));
            assert_eq!(
                suspension(&stores, &request, &pod(&json!({}))),
                expected,
                "{annotation} {requester} {node}"
            );
        }
    }
}
