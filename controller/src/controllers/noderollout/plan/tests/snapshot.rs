//! A snapshot of the store brings back a rollout whose node has long been in service again.

use drydock_client::nodemaintenance::{STATUS_ANNOTATION, WAS_RESTORED_ANNOTATION};
use serde_json::json;

use super::world::World;

#[test]
fn a_rollout_takes_no_step_before_it_is_annotated_as_restored() {
    for (annotations, waits) in [(json!({}), true), (json!({WAS_RESTORED_ANNOTATION: ""}), false)] {
        let mut world = World::new(2, &json!({"action": {"external": {"until": "Rebooted"}}}));
        let child = world.settle().entry("n1").maintenance;
        let status = json!({"nodeStatuses": [{"nodeRef": {"name": "n1"}}]});
        world.patch_maintenance(
            &child,
            &json!({"metadata": {"annotations": annotations}, "status": status}),
        );
        world.boot("n1");
        world.cordon("n1", false);
        world.patch_node(
            "n1",
            &json!({"metadata": {"annotations": {STATUS_ANNOTATION: null}}}),
        );
        assert_eq!(world.plan().0.is_empty(), waits);
    }
}
