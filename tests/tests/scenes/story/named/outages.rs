//! The bridge holds while the control plane does not, and lets go when Drydock itself is gone or broken.

use super::{MAINTENANCE, app, drain, member, slow_app, story};
use crate::scenes::plot::{Drainer, plain_hook};
use crate::scenes::scene::{Action, Amount, App, Budget, Hook, Kind, Outcome, Place, Room};
use crate::scenes::story::{Act, Calls, Ending, Fault, Story};

/// Pods whose hook blocks for ever. They are several, so that each replica gets reviews.
fn held() -> App {
    let hook = Hook {
        action: Action::Wait,
        ..plain_hook("db0", Outcome::Hangs)
    };
    member("db", &[0; 3], hook)
}

/// The fault begins in mid-surge, and ends just before an attempt. Only a leader can call the hook that follows the surge, and must
/// do so within 30 s of that end.
fn survives(seconds: u64, fault: fn(u64) -> Fault) -> Story {
    let web = App {
        hooks: vec![plain_hook("web0", Outcome::Succeeds)],
        ..slow_app("web", 30)
    };
    let acts = vec![
        (0, drain(Drainer::Patient, 0, seconds + 60, Ending::Returns)),
        (10, Act::Fault(fault(seconds))),
        (seconds + 44, Act::Has { node: 0, pods: 3 }),
        (seconds + 44, Act::StayedUp("web")),
    ];
    story(Room::Plenty, vec![web, held()], acts)
}

pub(super) fn kube_apiserver_is_away_for_a_minute() -> Story {
    survives(60, |seconds| Fault::Away { seconds })
}

pub(super) fn kube_apiserver_is_away_for_five_minutes() -> Story {
    survives(300, |seconds| Fault::Away { seconds })
}

pub(super) fn kube_apiserver_is_slow() -> Story {
    survives(60, |seconds| Fault::Slow { seconds })
}

pub(super) fn leader_loses_its_lease() -> Story {
    survives(40, |seconds| Fault::Broken {
        calls: Calls::Renewals,
        seconds,
    })
}

/// The hook asks to be called every 5 s, which must stop at the renew deadline.
pub(super) fn leader_cannot_renew_during_a_hook() -> Story {
    let acts = vec![
        (0, drain(Drainer::Patient, 0, 35, Ending::Returns)),
        (
            5,
            Act::Fault(Fault::Broken {
                calls: Calls::Elections,
                seconds: 25,
            }),
        ),
    ];
    story(
        Room::Plenty,
        vec![member("db", &[0], plain_hook("db0", Outcome::Hangs))],
        acts,
    )
}

pub(super) fn server_restarts() -> Story {
    survives(40, |seconds| Fault::Broken {
        calls: Calls::Server,
        seconds,
    })
}

pub(super) fn pods_are_listed_slowly() -> Story {
    survives(150, |seconds| Fault::Relist {
        resource: "pods",
        seconds,
    })
}

/// The cache lacks the owner of the pod that is evicted.
pub(super) fn replica_set_is_new_during_a_relist() -> Story {
    let acts = vec![
        (
            0,
            Act::Fault(Fault::Relist {
                resource: "replicasets",
                seconds: 50,
            }),
        ),
        (5, Act::Deploy { app: "web" }),
        (20, Act::Has { node: 1, pods: 1 }),
        (20, drain(Drainer::Patient, 1, 90, Ending::Abandons)),
        (90, Act::Has { node: 1, pods: 0 }),
    ];
    story(Room::Plenty, vec![slow_app("web", 3)], acts)
}

/// Without PDBs, the hook would start and the surge would be skipped.
pub(super) fn budgets_count_during_their_relist() -> Story {
    let hook = Hook {
        ends_readiness: true,
        ..plain_hook("db0", Outcome::Succeeds)
    };
    let db = App {
        budget: Budget::MinAvailable(Amount::Pods(1)),
        ..member("db", &[0], hook)
    };
    let acts = vec![
        (
            0,
            Act::Fault(Fault::Relist {
                resource: "poddisruptionbudgets",
                seconds: 40,
            }),
        ),
        (20, drain(Drainer::Patient, 0, 40, Ending::Returns)),
        (58, Act::Has { node: 0, pods: 1 }),
    ];
    story(Room::Plenty, vec![db, slow_app("web", 3)], acts)
}

/// By the caches, the PDB still allows the hand-over.
pub(super) fn eviction_is_seen_after_a_hook_would_start() -> Story {
    let hook = Hook {
        ends_readiness: true,
        ..plain_hook("db0", Outcome::Succeeds)
    };
    let db = App {
        budget: Budget::MinAvailable(Amount::Pods(2)),
        ..member("db", &[0, 1, 1], hook)
    };
    let lag = |resource| {
        Act::Fault(Fault::Lag {
            resource,
            seconds: 10,
        })
    };
    let acts = vec![
        (0, lag("pods")),
        (0, lag("poddisruptionbudgets")),
        (1, Act::Evict { app: "db", node: 1 }),
        (2, drain(Drainer::Patient, 0, 60, Ending::Returns)),
    ];
    story(Room::Plenty, vec![db], acts)
}

/// The pod must still be called.
pub(super) fn slow_calls_use_up_the_timeout_of_a_hook() -> Story {
    let hook = Hook {
        retries: false,
        is_patient: false,
        ..plain_hook("db0", Outcome::Hangs)
    };
    let acts = vec![
        (0, Act::Fault(Fault::Slow { seconds: 40 })),
        (1, drain(Drainer::Patient, 0, 70, Ending::Returns)),
        (70, Act::Has { node: 0, pods: 0 }),
    ];
    story(Room::Plenty, vec![member("db", &[0], hook)], acts)
}

/// The pods stay for so long after the fault has begun, and then go.
fn opens_after(patience: u64, fault: fn(u64) -> Fault) -> Story {
    let acts = vec![
        (0, drain(Drainer::Patient, 0, patience + 60, Ending::Abandons)),
        (8, Act::Fault(fault(patience + 50))),
        (patience + 8, Act::Has { node: 0, pods: 3 }),
        (patience + 48, Act::Has { node: 0, pods: 0 }),
    ];
    story(Room::Plenty, vec![held()], acts)
}

pub(super) fn controller_is_gone() -> Story {
    opens_after(0, |seconds| Fault::Gone { seconds })
}

pub(super) fn controller_is_cut_off() -> Story {
    opens_after(60, |seconds| Fault::Broken {
        calls: Calls::All,
        seconds,
    })
}

pub(super) fn nobody_leads() -> Story {
    opens_after(300, |seconds| Fault::Broken {
        calls: Calls::Elections,
        seconds,
    })
}

/// The former leader cannot see that the other replica leads, so its reviews fail open in the end.
pub(super) fn one_replica_cannot_read_the_lease() -> Story {
    let acts = vec![
        (0, drain(Drainer::Patient, 0, 400, Ending::Abandons)),
        (
            8,
            Act::Fault(Fault::Broken {
                calls: Calls::Renewals,
                seconds: 390,
            }),
        ),
        (308, Act::Has { node: 0, pods: 1 }),
        (398, Act::Has { node: 0, pods: 0 }),
    ];
    story(
        Room::Plenty,
        vec![member("db", &[0], plain_hook("db0", Outcome::Hangs))],
        acts,
    )
}

/// A drain begins when these calls have failed for three minutes, and the leader has exited. They fail for so much longer.
fn drain_after_three_minutes(calls: Calls, longer: u64) -> Story {
    let acts = vec![
        (
            0,
            Act::Fault(Fault::Broken {
                calls,
                seconds: 180 + longer,
            }),
        ),
        (180, drain(Drainer::Patient, 0, 90, Ending::Abandons)),
    ];
    story(Room::Plenty, vec![slow_app("dns", 3)], acts)
}

/// A script uncordons the server's node, and drains the next one while the server starts.
pub(super) fn node_after_that_of_the_server() -> Story {
    drain_after_three_minutes(Calls::PendingServer, 15)
        .with(235, Act::Has { node: 0, pods: 0 })
        .with(235, Act::StayedUp("dns"))
}

/// The replica that has stayed ready delays the drain by one minute. The server returns only for the story's clean-up.
pub(super) fn server_never_returns() -> Story {
    drain_after_three_minutes(Calls::PendingServer, 80)
        .with(235, Act::Has { node: 0, pods: 1 })
        .with(255, Act::Has { node: 0, pods: 0 })
}

/// Replicas that cannot reach a ready server have left the Service, and delay nothing.
pub(super) fn ready_server_is_out_of_reach() -> Story {
    drain_after_three_minutes(Calls::Server, 10).with(185, Act::Has { node: 0, pods: 0 })
}

/// The next leader finds a request that nothing holds any more, and a maintenance that was deleted.
pub(super) fn maintenance_is_deleted_while_the_controller_is_gone() -> Story {
    let acts = vec![
        (0, drain(MAINTENANCE, 0, 10, Ending::Returns)),
        (5, Act::Fault(Fault::Gone { seconds: 40 })),
        (25, Act::Evict { app: "web", node: 0 }),
        (80, Act::StayedUp("db")),
    ];
    story(
        Room::Plenty,
        vec![slow_app("web", 15), App::database(Place::Anywhere)],
        acts,
    )
}

/// The first drain has used up the minute. The second node's cordon cannot be read, so its pods wait once more.
pub(super) fn second_drain_while_the_controller_is_cut_off() -> Story {
    let acts = vec![
        (
            0,
            Act::Fault(Fault::Broken {
                calls: Calls::All,
                seconds: 180,
            }),
        ),
        (1, drain(Drainer::Patient, 0, 90, Ending::Returns)),
        (95, drain(Drainer::Patient, 1, 75, Ending::Returns)),
        (105, Act::StayedUp("web")),
        (170, Act::Has { node: 1, pods: 0 }),
    ];
    story(Room::Plenty, vec![held(), app("web", &[1])], acts)
}

/// The eviction API rejects the pod that its hook has made unready. It must not stay down until the PDBs are cached again.
pub(super) fn only_member_hands_over_during_a_relist_of_budgets() -> Story {
    let hook = Hook {
        ends_readiness: true,
        ..plain_hook("db0", Outcome::Succeeds)
    };
    let db = App {
        budget: Budget::MaxUnavailable(Amount::Pods(1)),
        ..member("db", &[0], hook)
    };
    // The relist begins once the cache has the status of the PDB, without which the hook would not start.
    let acts = vec![
        (
            3,
            Act::Fault(Fault::Relist {
                resource: "poddisruptionbudgets",
                seconds: 60,
            }),
        ),
        (20, drain(MAINTENANCE, 0, 60, Ending::Returns)),
        (
            50,
            Act::WasDown {
                app: "db",
                at_most: 10,
            },
        ),
    ];
    story(Room::Plenty, vec![db], acts)
}

/// The eviction was last rejected while no PDB was known. It must not wait for the end of its backoff.
pub(super) fn budget_opens_after_its_relist() -> Story {
    let db = App {
        kind: Kind::StatefulSet,
        budget: Budget::MaxUnavailable(Amount::Pods(1)),
        ..app("db", &[0, 1])
    };
    let acts = vec![
        (
            0,
            Act::Unready {
                app: "db",
                node: 1,
                seconds: 160,
            },
        ),
        (
            0,
            Act::Fault(Fault::Relist {
                resource: "poddisruptionbudgets",
                seconds: 150,
            }),
        ),
        (2, drain(MAINTENANCE, 0, 200, Ending::Returns)),
        (155, Act::Has { node: 0, pods: 1 }),
        (170, Act::Has { node: 0, pods: 0 }),
    ];
    story(Room::Plenty, vec![db], acts)
}
