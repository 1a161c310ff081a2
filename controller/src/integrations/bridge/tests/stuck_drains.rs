//! Tests of the metric and the Event for a drain that a pod without an EvictionRequest blocks.

use drydock_drain::nodes::BRIDGED_DRAIN_ANNOTATION;

use super::drains::{all, at, cordoned_by, node, replica, surging};
use super::*;
use crate::integrations::bridge::leader::stuck_drains::counts;
use crate::runtime::events::EventRecorder;

/// A node that kubectl cordoned at the Unix epoch, with attempts from second `since` until second 60.
fn attempted(since: i64) -> Value {
    let record = json!({"admin": {"since": at(since), "last": at(60), "until": at(960)}});
    let annotated = json!({"metadata": {"annotations": {BRIDGED_DRAIN_ANNOTATION: record.to_string()}}});
    all(&[&cordoned_by("kubectl"), &annotated])
}

#[tokio::test(start_paused = true)]
async fn pods_are_counted_while_a_drainer_tries_and_get_one_event_if_only_their_pdb_keeps_them() {
    let web = replica("StatefulSet", 1, "one");
    let (agent, guarded) = (replica("DaemonSet", 1, "one"), all(&[&web, &intercepted()]));
    let cases = [
        (&web, None, attempted(0), 0, 61, (Some(1), 1)),
        (&web, None, attempted(0), 1, 61, (Some(1), 0)),
        (&web, None, attempted(0), 0, 90, (None, 0)),
        (&web, None, attempted(50), 0, 90, (Some(1), 0)),
        (&web, None, cordoned_by("kubectl"), 0, 61, (None, 0)),
        (&agent, None, attempted(0), 0, 61, (None, 0)),
        (&guarded, None, attempted(0), 0, 61, (Some(1), 0)),
        (&web, Some(surging(1)), attempted(0), 0, 61, (None, 0)),
    ];
    for (index, (pod, request, node_patch, allowed, second, expected)) in cases.into_iter().enumerate() {
        let stores = stores(pod, request);
        stores.nodes.put(typed(node(&node_patch)));
        stores.budgets.put(typed(json!({
            "metadata": {"name": "web", "namespace": "shop"},
            "spec": {"selector": {}, "minAvailable": 1},
            "status": {"disruptionsAllowed": allowed, "currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 1},
        })));
        let (clock, (clients, _)) = (clock_at(second), api_double(answers));
        let (recorder, queued) = EventRecorder::new(clock.clone(), "test");
        let mut context = context(stores, clients.clone(), &clock);
        Arc::get_mut(&mut context).unwrap().events = recorder;
        let bridge = Bridge::new(context, clients, options());
        for _ in 0..2 {
            bridge.warn_of_blocked_pods().await;
        }
        let count = counts(&bridge.context, None).samples.get("one").copied();
        assert_eq!((count, queued.len()), expected, "{index}");
    }
}
