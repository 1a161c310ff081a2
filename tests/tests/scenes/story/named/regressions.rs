//! Stories that once broke a rule. To keep one that a search has found, copy its shrunk form here.

use std::time::Duration;

use super::{MAINTENANCE, app, drain, member, slow_app, story};
use crate::scenes::plot::{Drainer, Notice, plain_hook};
use crate::scenes::scene::{Action, Amount, App, Budget, Group, Hook, Kind, Outcome, Place, Room, Strategy};
use crate::scenes::story::{Act, Drain, Ending, Fault, Story};

/// The PDB rejects the eviction of a pod that is not ready, so only the controller can evict it.
pub(super) fn hook_times_out_on_the_only_member() -> Story {
    let hook = Hook {
        ends_readiness: true,
        retries: false,
        is_patient: false,
        ..plain_hook("db0", Outcome::Hangs)
    };
    let db = App {
        kind: Kind::StatefulSet,
        budget: Budget::MaxUnavailable(Amount::Pods(1)),
        hooks: vec![hook],
        ..app("db", &[0])
    };
    story(
        Room::Plenty,
        vec![db],
        vec![
            (0, drain(Drainer::Patient, 0, 120, Ending::Abandons)),
            (40, Act::Has { node: 0, pods: 0 }),
        ],
    )
}

/// The pod that the first drain has left behind still serves, so the second drain need not wait for it.
pub(super) fn second_drain_after_an_abandoned_one() -> Story {
    let acts = vec![
        (0, drain(Drainer::Patient, 0, 10, Ending::Abandons)),
        (60, Act::AddNode(2)),
        (65, drain(Drainer::Patient, 1, 120, Ending::Returns)),
    ];
    story(Room::None, vec![app("web", &[0, 1])], acts)
}

/// The surge goes on, and ends without a replacement. That is no success.
pub(super) fn probe_fails_after_the_autoscaler_gave_up() -> Story {
    let acts = vec![
        (0, Act::Pulls(false)),
        (
            1,
            drain(Drainer::Autoscaler { tries_again: false }, 0, 20, Ending::Returns),
        ),
        (
            40,
            Act::Unready {
                app: "web",
                node: 0,
                seconds: 8,
            },
        ),
    ];
    story(Room::Plenty, vec![app("web", &[0])], acts)
}

/// Every kind of fault, during surges and hand-overs.
pub(super) fn controller_suffers_during_a_maintenance() -> Story {
    let web = App {
        budget: Budget::MinAvailable(Amount::Pods(2)),
        hooks: vec![Hook {
            ends_readiness: true,
            ..plain_hook("web0", Outcome::FailsOnce)
        }],
        ..app("web", &[0, 0])
    };
    let acts = vec![
        (0, Act::Fault(Fault::LostResponse { after_writes: 4 })),
        (
            1,
            drain(Drainer::Drydock { is_canceled: false }, 0, 240, Ending::Returns),
        ),
        (
            3,
            Act::Fault(Fault::Lag {
                resource: "pods",
                seconds: 3,
            }),
        ),
        (
            7,
            Act::Fault(Fault::Kill {
                after_calls: 3,
                seconds: 1,
            }),
        ),
        (30, Act::Fault(Fault::WatchesEnd)),
        (150, Act::StayedUp("web")),
    ];
    story(Room::Plenty, vec![web], acts)
}

/// The handler cordons on a rebalance recommendation, and the notice comes five minutes later.
pub(super) fn spot_node_is_cordoned_early() -> Story {
    let mut web = app("web", &[0, 0, 0]);
    web.pace.start = Duration::from_secs(45);
    let by = Drainer::Spot(Notice::AwsLabel);
    let drain = Drain {
        by,
        nodes: vec![0],
        lead: 300,
        patience: 120,
        then: Ending::Removes,
    };
    story(Room::Plenty, vec![web], vec![(0, Act::Drain(drain))])
}

/// Its PDB keeps it meanwhile, and it is surged when it is ready.
pub(super) fn pod_is_unready_at_first() -> Story {
    let web = App {
        budget: Budget::MinAvailable(Amount::Pods(1)),
        ..app("web", &[0])
    };
    let acts = vec![
        (
            0,
            Act::Unready {
                app: "web",
                node: 0,
                seconds: 15,
            },
        ),
        (
            3,
            drain(Drainer::Drydock { is_canceled: false }, 0, 120, Ending::Returns),
        ),
        (60, Act::Has { node: 0, pods: 0 }),
    ];
    story(Room::Plenty, vec![web], acts)
}

/// No replacement can start, so the pod leaves without one.
pub(super) fn every_node_is_cordoned() -> Story {
    let acts = vec![
        (0, Act::Cordon(vec![0, 1])),
        (1, drain(Drainer::Patient, 0, 240, Ending::Abandons)),
        (100, Act::Has { node: 0, pods: 0 }),
    ];
    story(Room::Plenty, vec![app("web", &[0])], acts)
}

/// A spot notice starts the hook at once, which then keeps the member unready. Its PDB would reject that eviction for ever.
pub(super) fn hook_begins_on_an_unready_member() -> Story {
    let db = App {
        kind: Kind::StatefulSet,
        budget: Budget::MaxUnavailable(Amount::Pods(1)),
        hooks: vec![Hook {
            ends_readiness: true,
            ..plain_hook("db0", Outcome::Succeeds)
        }],
        ..app("db", &[0])
    };
    let acts = vec![
        (
            0,
            Act::Unready {
                app: "db",
                node: 0,
                seconds: 10,
            },
        ),
        (3, drain(Drainer::Spot(Notice::AwsTaint), 0, 120, Ending::Removes)),
        (40, Act::Has { node: 0, pods: 0 }),
    ];
    story(Room::Plenty, vec![db], acts)
}

/// For a moment each PDB still counts its pod as healthy. That must start neither the hook nor an eviction.
pub(super) fn probe_fails_behind_a_closed_pdb() -> Story {
    let member = |name, hooks| App {
        kind: Kind::StatefulSet,
        budget: Budget::MinAvailable(Amount::Pods(1)),
        hooks,
        ..app(name, &[0])
    };
    let hook = Hook {
        ends_readiness: true,
        ..plain_hook("db0", Outcome::Succeeds)
    };
    let fails = |app| Act::Unready {
        app,
        node: 0,
        seconds: 2,
    };
    let acts = vec![
        (
            0,
            drain(Drainer::Drydock { is_canceled: false }, 0, 40, Ending::Returns),
        ),
        (22, fails("db")),
        (22, fails("queue")),
        (35, Act::Has { node: 0, pods: 2 }),
    ];
    story(
        Room::Plenty,
        vec![member("db", vec![hook]), member("queue", Vec::new())],
        acts,
    )
}

/// Until then nothing shows that the hook has made the pod unready.
pub(super) fn slot_is_seen_after_its_hook_timed_out() -> Story {
    let lag = Fault::Lag {
        resource: "evictionhooks",
        seconds: 10,
    };
    let mut story = hook_times_out_on_the_only_member();
    story.acts.insert(0, (0, Act::Fault(lag)));
    story
}

/// A whole drain passes while one watch is late without an error. The report must not say that nothing was down.
fn drain_during_a_lag(resource: &'static str) -> Story {
    let db = App {
        kind: Kind::StatefulSet,
        ..app("db", &[0])
    };
    let acts = vec![
        (
            0,
            Act::Fault(Fault::Lag {
                resource,
                seconds: 40,
            }),
        ),
        (5, drain(Drainer::Patient, 0, 20, Ending::Returns)),
        (30, Act::Has { node: 0, pods: 0 }),
    ];
    story(Room::Plenty, vec![db], acts)
}

pub(super) fn pods_are_seen_after_the_uncordon() -> Story {
    drain_during_a_lag("pods")
}

pub(super) fn cordon_is_seen_after_the_drain() -> Story {
    drain_during_a_lag("nodes")
}

/// By the cache, each replica has another on a node in service.
pub(super) fn notice_is_seen_after_the_evictions() -> Story {
    let acts = vec![
        (
            0,
            Act::Fault(Fault::Lag {
                resource: "nodes",
                seconds: 3,
            }),
        ),
        (1, drain(Drainer::Spot(Notice::AwsTaint), 0, 120, Ending::Removes)),
        (30, Act::StayedUp("web")),
    ];
    story(Room::Plenty, vec![app("web", &[0, 0])], acts)
}

/// The uncordon removes the replacement, which was never ready. The report must not blame it for the outage.
pub(super) fn replacement_is_removed_during_an_outage() -> Story {
    let hook = Hook {
        action: Action::Wait,
        priority: 30_000,
        ..plain_hook("web0", Outcome::Succeeds)
    };
    let web = App {
        budget: Budget::MaxUnavailable(Amount::Pods(1)),
        hooks: vec![hook],
        ..slow_app("web", 7)
    };
    let acts = vec![
        (0, drain(Drainer::Patient, 0, 4, Ending::Returns)),
        (
            2,
            Act::Unready {
                app: "web",
                node: 0,
                seconds: 8,
            },
        ),
        (12, Act::Has { node: 1, pods: 0 }),
    ];
    story(Room::Plenty, vec![web], acts)
}

/// The surge ends since every node is cordoned. The slot that the last replica then waits for has no timeout.
pub(super) fn last_replica_waits_for_a_slot_after_its_surge() -> Story {
    let web = App {
        hooks: vec![plain_hook("web0", Outcome::Succeeds)],
        placement: vec![0, 1],
        ..slow_app("web", 8)
    };
    let acts = vec![
        (0, drain(Drainer::Patient, 0, 700, Ending::Returns)),
        (1, drain(Drainer::Patient, 1, 700, Ending::Abandons)),
        (690, Act::Has { node: 0, pods: 1 }),
        (690, Act::StayedUp("web")),
    ];
    story(Room::Plenty, vec![web], acts)
}

/// The group has a second slot, but the PDB has no second disruption.
pub(super) fn wait_with_a_slot_keeps_the_only_disruption() -> Story {
    let group = Group {
        max_unavailable: Amount::Pods(2),
        leader_is_last: false,
        is_by_zone: false,
    };
    let hook = Hook {
        action: Action::Wait,
        group: Some(group),
        is_patient: false,
        ..plain_hook("db0", Outcome::Hangs)
    };
    let db = App {
        budget: Budget::MinAvailable(Amount::Pods(1)),
        ..member("db", &[0, 0], hook)
    };
    let acts = vec![
        (0, drain(Drainer::Patient, 0, 60, Ending::Returns)),
        (50, Act::Has { node: 0, pods: 2 }),
    ];
    story(Room::Plenty, vec![db], acts)
}

/// The cordon is kubectl's, so only the caller shows that the drain is not planned. The database must not wait for the surge.
pub(super) fn spot_node_was_cordoned_by_an_admin() -> Story {
    let acts = vec![
        (0, Act::Cordon(vec![0])),
        (2, drain(Drainer::Spot(Notice::AwsLabel), 0, 120, Ending::Removes)),
        (20, Act::Has { node: 0, pods: 1 }),
        (45, Act::StayedUp("web")),
    ];
    story(
        Room::Plenty,
        vec![slow_app("web", 30), App::database(Place::Anywhere)],
        acts,
    )
}

/// The drain still touches the workload, so the report has the outage of its deploy.
pub(super) fn deploy_follows_a_drain() -> Story {
    let web = App {
        kind: Kind::Deployment(Strategy::Recreate),
        ..app("web", &[0, 1])
    };
    let acts = vec![
        (0, drain(Drainer::Patient, 0, 15, Ending::Returns)),
        (20, Act::Deploy { app: "web" }),
    ];
    story(Room::Plenty, vec![web], acts)
}

/// Each new pod opens the PDB for a moment, until the Deployment deletes an old one. Nothing else may take that disruption.
/// It is a race, so there are several apps.
fn deploy_behind_a_closed_pdb(has_hook: bool) -> Story {
    let mut story = story(
        Room::Plenty,
        Vec::new(),
        vec![
            (0, Act::Annotate(None, "surge", "false")),
            (2, drain(MAINTENANCE, 0, 60, Ending::Returns)),
        ],
    );
    for (name, at) in [("a", 6), ("b", 7), ("c", 8), ("d", 9)] {
        let hook = Hook {
            ends_readiness: true,
            ..plain_hook(&format!("{name}0"), Outcome::Succeeds)
        };
        story.scene.apps.push(App {
            kind: Kind::Deployment(Strategy::OptedOut),
            budget: Budget::MinAvailable(Amount::Pods(3)),
            hooks: has_hook.then_some(hook).into_iter().collect(),
            placement: vec![0, 0, 1],
            ..slow_app(name, 6)
        });
        story = story
            .with(at, Act::Deploy { app: name })
            .with(40, Act::Kept(name, 3));
    }
    story
}

pub(super) fn eviction_yields_to_a_rolling_update() -> Story {
    deploy_behind_a_closed_pdb(false)
}

pub(super) fn hook_yields_to_a_rolling_update() -> Story {
    deploy_behind_a_closed_pdb(true)
}

/// Its hook's timeout counts from its arrival.
pub(super) fn task_arrives_as_a_maintenance_begins() -> Story {
    let acts = vec![
        (0, drain(MAINTENANCE, 1, 100, Ending::Returns)),
        (
            0,
            Act::Task {
                node: 1,
                seconds: 80,
                has_hook: true,
            },
        ),
        (75, Act::Has { node: 1, pods: 0 }),
    ];
    story(Room::Plenty, vec![app("web", &[0])], acts)
}

/// The second cordon ends the surges that no PDB keeps. Their pods are still detached, and stay for the one that goes on.
pub(super) fn detached_last_replica_stays_after_its_surge_was_skipped() -> Story {
    let api = App {
        budget: Budget::MinAvailable(Amount::Pods(1)),
        ..slow_app("api", 20)
    };
    let web = App {
        budget: Budget::MaxUnavailable(Amount::Pods(1)),
        placement: vec![0, 0],
        ..slow_app("web", 20)
    };
    let acts = vec![
        (0, drain(MAINTENANCE, 0, 50, Ending::Returns)),
        (4, drain(Drainer::Patient, 1, 46, Ending::Abandons)),
        (45, Act::StayedUp("web")),
    ];
    story(Room::Plenty, vec![api, web], acts)
}

/// The recorder is killed before it has stored its gap. The other replica has seen the cordon as late, and must name that gap.
pub(super) fn recorder_is_killed_when_it_sees_a_late_cordon() -> Story {
    let acts = vec![
        (
            0,
            Act::Task {
                node: 0,
                seconds: 30,
                has_hook: false,
            },
        ),
        (
            0,
            Act::Fault(Fault::Lag {
                resource: "nodes",
                seconds: 40,
            }),
        ),
        (2, drain(Drainer::Patient, 0, 11, Ending::Reboots)),
        (
            31,
            Act::Fault(Fault::Kill {
                after_calls: 7,
                seconds: 20,
            }),
        ),
    ];
    story(Room::Plenty, vec![slow_app("web", 45)], acts)
}

/// One surge is aborted after its drainer has gone. The other pod is the last replica until that is evident.
pub(super) fn sibling_is_left_to_a_drainer_that_has_gone() -> Story {
    let web = App {
        hooks: vec![plain_hook("web0", Outcome::Succeeds)],
        ..app("web", &[0, 1])
    };
    let acts = vec![
        (0, Act::AddNode(2)),
        (0, Act::Quota(true)),
        (2, drain(Drainer::Patient, 1, 13, Ending::Abandons)),
        (6, drain(Drainer::Patient, 0, 100, Ending::Abandons)),
        (90, Act::Has { node: 0, pods: 0 }),
        (90, Act::StayedUp("web")),
    ];
    story(Room::Plenty, vec![web], acts)
}

/// Nobody can evict a pod with two PDBs, so the drain is stuck in any case. The database serves meanwhile.
pub(super) fn last_replica_stays_for_a_surge_that_is_queued_for_good() -> Story {
    let web = App {
        budget: Budget::Two,
        ..app("web", &[0, 0])
    };
    let acts = vec![
        (0, drain(MAINTENANCE, 0, 45, Ending::Returns)),
        (44, Act::StayedUp("db")),
    ];
    story(Room::Plenty, vec![web, App::database(Place::Anywhere)], acts)
}

/// A probe ends the surge of `web`, which then leaves last. The deploy starts the other surge's timeout again.
pub(super) fn last_replica_stays_for_longer_than_a_surge_timeout() -> Story {
    let acts = vec![
        (0, Act::Pulls(false)),
        (2, drain(Drainer::Eks, 0, 900, Ending::Returns)),
        (
            9,
            Act::Unready {
                app: "web",
                node: 0,
                seconds: 2,
            },
        ),
        (60, Act::Deploy { app: "api" }),
        (660, Act::StayedUp("api")),
    ];
    story(Room::Plenty, vec![app("api", &[0]), app("web", &[0])], acts)
}

/// The drainer has asked for one app only. The other ends with its machine, which no ReplicaSet has chosen.
pub(super) fn node_is_removed_after_its_uncordon() -> Story {
    let acts = vec![
        (0, drain(Drainer::Selective, 0, 60, Ending::Removes)),
        (6, Act::Uncordon(vec![0])),
        (30, Act::Has { node: 1, pods: 2 }),
    ];
    story(Room::Plenty, vec![slow_app("api", 20), app("web", &[0])], acts)
}
