//! Tests of what another program is doing to a node.

use super::*;
use crate::node_drain::DrainActivity::{Cordoned, Draining, Stopped, Stuck};

const GAVE_UP: DrainActivity = Stopped { may_resume: false };
const PAUSED: DrainActivity = Stopped { may_resume: true };

impl Builder {
    /// Records attempts from second `since` until second 200.
    fn attempted(self, since: i64) -> Self {
        let record = json!({"admin": {"since": at(since), "last": at(200), "until": at(1100)}});
        self.annotated(BRIDGED_DRAIN_ANNOTATION, &record)
    }
}

/// `pods` has a letter for each pod: `r` if it runs, `t` if it is terminating, `b` if it is blocked.
fn activity(node: &Builder, pods: &str, second: i64) -> Option<DrainActivity> {
    let pods = RemainingPods::of(pods.as_bytes(), |pod| *pod == b't', |pod| *pod == b'b');
    let node = node.build();
    OtherDrain::of(&node, Some(pods), Some(DeadlineSetting::Auto), at(second)).map(|one| one.activity)
}

#[test]
fn each_drainer_counts_as_draining_through_its_own_pauses() {
    let kubectl = || node().cordoned("kubectl");
    let eks = || node().cordoned("eks").labeled(EKS);
    let autoscaler = || node().tainted(AUTOSCALER_TAINT, "10");
    let cases = [
        (node().attempted(100), 201, None),
        (kubectl(), 101, Some(Cordoned)),
        (kubectl().attempted(100), 229, Some(Draining)),
        (kubectl().attempted(100), 230, Some(GAVE_UP)),
        (kubectl().attempted(100), 1100, Some(Cordoned)),
        // Somebody cordoned the node by hand, and any program may have made the attempts.
        (kubectl().attempted(150), 230, Some(PAUSED)),
        (kubectl().attempted(150), 500, Some(GAVE_UP)),
        (node().cordoned("kured").attempted(100), 1099, Some(Draining)),
        (node().cordoned("kured").attempted(100), 1100, Some(Cordoned)),
        (eks(), 101, Some(Cordoned)),
        (eks().attempted(100), 999, Some(Draining)),
        (eks().attempted(100), 1000, Some(GAVE_UP)),
        (node().tainted(KARPENTER, ""), 100_000, Some(Draining)),
        (node().tainted(KARPENTER, "").attempted(100), 1000, Some(Draining)),
        (autoscaler(), 129, Some(Draining)),
        (autoscaler(), 130, Some(Cordoned)),
        (autoscaler().attempted(10), 229, Some(Draining)),
        (autoscaler().attempted(10), 230, Some(GAVE_UP)),
        (node().maintained(), 201, None),
        (node().maintained().attempted(100), 229, Some(Draining)),
        (node().maintained().attempted(100), 230, Some(PAUSED)),
    ];
    for (node, second, expected) in cases {
        assert_eq!(activity(&node, "r", second), expected, "{} {second}", node.0);
    }
}

#[test]
fn the_remaining_pods_tell_a_stuck_drain_from_a_waiting_and_a_finished_one() {
    let attempted = node().cordoned("kubectl").attempted(100);
    for (node, pods, second, expected) in [
        (&attempted, "rb", 201, Stuck),
        (&attempted, "rb", 230, GAVE_UP),
        (&attempted, "tt", 230, Draining),
        (&attempted, "tb", 230, GAVE_UP),
        (&attempted, "", 201, Cordoned),
        (&node().cordoned("kubectl"), "b", 101, Cordoned),
        (&node().cordoned("kubectl"), "t", 101, Cordoned),
        (&node().tainted(KARPENTER, ""), "b", 101, Stuck),
        (&node().tainted(KARPENTER, ""), "", 101, Cordoned),
    ] {
        assert_eq!(
            activity(node, pods, second),
            Some(expected),
            "{} {pods} {second}",
            node.0
        );
    }
}
