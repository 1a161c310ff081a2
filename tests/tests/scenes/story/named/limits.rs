//! Limits and known faults. Each story names the excuse that it needs, and fails in the simulator if it does not reach it.

use std::time::Duration;

use super::{MAINTENANCE, app, drain, slow_app, story};
use crate::scenes::plot::{Drainer, Notice, plain_hook};
use crate::scenes::scene::{Action, Amount, App, Budget, Hook, Kind, Outcome, Place, Room};
use crate::scenes::story::{Act, Drain, Ending, Fault, Rule, Story};

fn limit(rule: Rule, excuse: &'static str, apps: Vec<App>, acts: Vec<(u64, Act)>) -> Story {
    Story {
        limit: Some((rule, excuse)),
        ..story(Room::Plenty, apps, acts)
    }
}

/// By the cache, each replica has another on a node in service. Both leave at once, as they would without Drydock.
pub(super) fn nodes_of_both_replicas_get_a_notice() -> Story {
    let drain = Drain {
        by: Drainer::Spot(Notice::AwsTaint),
        nodes: vec![0, 1],
        lead: 0,
        patience: 120,
        then: Ending::Removes,
    };
    let acts = vec![
        (0, Act::AddNode(2)),
        (
            1,
            Act::Fault(Fault::Lag {
                resource: "nodes",
                seconds: 2,
            }),
        ),
        (2, Act::Drain(drain)),
        (15, Act::Has { node: 2, pods: 2 }),
    ];
    limit(
        Rule::SurgeComesFirst,
        "two notices at once",
        vec![app("web", &[0, 1])],
        acts,
    )
}

/// The second pod is still starting when its call has ended, so its wait lasts for over a minute. It had never served.
pub(super) fn starting_pod_waits_after_its_call() -> Story {
    let call = Hook {
        ends_readiness: true,
        ..plain_hook("web0", Outcome::Succeeds)
    };
    let wait = Hook {
        action: Action::Wait,
        priority: 5000,
        retries: false,
        ..plain_hook("web1", Outcome::Succeeds)
    };
    let web = App {
        hooks: vec![call, wait],
        ..slow_app("web", 75)
    };
    let acts = vec![
        (
            0,
            Act::Scale {
                app: "web",
                replicas: 2,
            },
        ),
        (3, drain(Drainer::Patient, 1, 90, Ending::Abandons)),
        (70, Act::Has { node: 1, pods: 1 }),
        (85, Act::Has { node: 1, pods: 0 }),
        (85, Act::StayedUp("web")),
    ];
    limit(Rule::HandOverEnds, "still starting", vec![web], acts)
}

/// Nobody drains the node, so the report need not have the crash.
pub(super) fn crash_after_a_deploy_under_a_cordon() -> Story {
    let acts = vec![
        (0, Act::Cordon(vec![0])),
        (
            8,
            Act::Crash {
                app: "web",
                after: 10,
                seconds: 8,
            },
        ),
        (9, Act::Deploy { app: "web" }),
        (
            35,
            Act::WasDown {
                app: "web",
                at_most: 9,
            },
        ),
    ];
    limit(Rule::ReportIsTrue, "only a cordon", vec![app("web", &[0])], acts)
}

/// By the cache, the database is still down, so it does not stay for the surge.
pub(super) fn last_replica_recovers_as_it_is_evicted() -> Story {
    let acts = vec![
        (
            0,
            Act::Unready {
                app: "db",
                node: 0,
                seconds: 5,
            },
        ),
        (
            4,
            Act::Fault(Fault::Lag {
                resource: "pods",
                seconds: 4,
            }),
        ),
        (6, drain(MAINTENANCE, 0, 60, Ending::Returns)),
        (50, Act::Has { node: 0, pods: 0 }),
        (50, Act::StayedUp("web")),
    ];
    limit(
        Rule::LastReplicaStays,
        "ready at that instant",
        vec![slow_app("web", 20), App::database(Place::Anywhere)],
        acts,
    )
}

/// With every node cordoned there is no surge to stay for. The PDB keeps one pod until there is one.
pub(super) fn surge_gets_a_node_after_the_last_replica_left() -> Story {
    let web = App {
        budget: Budget::MinAvailable(Amount::Pods(2)),
        placement: vec![0, 0, 1],
        ..slow_app("web", 20)
    };
    let acts = vec![
        (0, Act::Cordon(vec![0, 1])),
        (5, drain(MAINTENANCE, 0, 60, Ending::Returns)),
        (6, Act::Uncordon(vec![1])),
        (50, Act::Has { node: 0, pods: 0 }),
        (50, Act::StayedUp("web")),
    ];
    limit(
        Rule::LastReplicaStays,
        "no schedulable node",
        vec![web, App::database(Place::Anywhere)],
        acts,
    )
}

/// The PDB would let the unready pod go, so its surge ends. It recovers before the next attempt, and the database leaves first.
pub(super) fn failed_probe_ends_the_surge_beside_a_last_replica() -> Story {
    let web = App {
        budget: Budget::MinAvailable(Amount::Pods(1)),
        lets_unready_go: true,
        ..slow_app("web", 30)
    };
    let acts = vec![
        (0, drain(Drainer::Patient, 0, 70, Ending::Returns)),
        (
            7,
            Act::Unready {
                app: "web",
                node: 0,
                seconds: 2,
            },
        ),
        (60, Act::Has { node: 0, pods: 0 }),
    ];
    limit(
        Rule::LastReplicaStays,
        "a failed probe ended the surge",
        vec![web, App::database(Place::Anywhere)],
        acts,
    )
}

/// Nothing shows that the nodes return together, so the pinned pod does not stay for the other one.
pub(super) fn one_command_drains_two_nodes() -> Story {
    let web = App {
        placement: vec![1],
        ..slow_app("web", 25)
    };
    let drain = Drain {
        by: Drainer::Patient,
        nodes: vec![0, 1],
        lead: 0,
        patience: 60,
        then: Ending::Returns,
    };
    let acts = vec![
        (0, Act::AddNode(2)),
        (3, Act::Drain(drain)),
        (20, Act::Has { node: 0, pods: 0 }),
        (55, Act::StayedUp("web")),
        (
            55,
            Act::WasDown {
                app: "db",
                at_most: 50,
            },
        ),
    ];
    limit(
        Rule::LastReplicaStays,
        "surge on another node",
        vec![web, App::database(Place::Pinned)],
        acts,
    )
}

/// Each member has another on a node whose drain has not begun, so none stays for a surge.
pub(super) fn drains_of_both_members_begin_at_once() -> Story {
    let db = App {
        kind: Kind::StatefulSet,
        ..app("db", &[0, 1])
    };
    let drain = Drain {
        by: Drainer::Patient,
        nodes: vec![0, 1],
        lead: 0,
        patience: 60,
        then: Ending::Returns,
    };
    let acts = vec![
        (0, Act::AddNode(2)),
        (
            2,
            Act::Fault(Fault::Lag {
                resource: "nodes",
                seconds: 2,
            }),
        ),
        (3, Act::Drain(drain)),
        (45, Act::StayedUp("web")),
    ];
    let api = App {
        placement: vec![1],
        ..slow_app("api", 20)
    };
    limit(
        Rule::LastReplicaStays,
        "two drains begin at once",
        vec![slow_app("web", 20), api, db],
        acts,
    )
}

/// The other node is not cordoned, but it is not ready either, so there is no surge.
pub(super) fn only_other_node_is_rebooting() -> Story {
    let acts = vec![
        (0, drain(Drainer::Patient, 1, 5, Ending::Reboots)),
        (3, Act::Uncordon(vec![1])),
        (10, drain(Drainer::Patient, 0, 30, Ending::Abandons)),
        (35, Act::Has { node: 0, pods: 0 }),
    ];
    limit(
        Rule::SurgeComesFirst,
        "no schedulable node",
        vec![app("web", &[0])],
        acts,
    )
}

/// No recorder ever sees the cordon. The report is incomplete, but its gap begins after the eviction.
pub(super) fn recorder_stops_while_its_watch_is_behind() -> Story {
    let acts = vec![
        (
            0,
            Act::Fault(Fault::Lag {
                resource: "nodes",
                seconds: 100,
            }),
        ),
        (2, drain(Drainer::Patient, 0, 20, Ending::Returns)),
        (80, Act::Fault(Fault::Gone { seconds: 5 })),
        (
            90,
            Act::WasDown {
                app: "db",
                at_most: 5,
            },
        ),
    ];
    limit(
        Rule::ReportIsTrue,
        "a late watch before a gap",
        vec![App::database(Place::Anywhere)],
        acts,
    )
}

/// The replacement is ready for a second, in which the first hook is called.
pub(super) fn replacement_crashes_as_the_hook_is_called() -> Story {
    let hook = Hook {
        ends_readiness: true,
        delay: Duration::from_secs(6),
        ..plain_hook("web1", Outcome::Succeeds)
    };
    let first = plain_hook("web0", Outcome::FailsOnce);
    let web = App {
        hooks: vec![first, hook],
        ..slow_app("web", 8)
    };
    let acts = vec![
        (
            0,
            Act::Crash {
                app: "web",
                after: 1,
                seconds: 20,
            },
        ),
        (0, drain(Drainer::Patient, 0, 60, Ending::Returns)),
        (50, Act::Has { node: 0, pods: 0 }),
    ];
    limit(Rule::SurgeComesFirst, "another replica failed", vec![web], acts)
}

/// One drainer evicts from a node in service just as another cordons it.
pub(super) fn node_is_cordoned_during_an_eviction() -> Story {
    let late = Drain {
        by: Drainer::Patient,
        nodes: vec![0],
        lead: 6,
        patience: 40,
        then: Ending::Abandons,
    };
    let acts = vec![
        (0, Act::Drain(late)),
        (1, Act::Uncordon(vec![0])),
        (6, drain(Drainer::Eks, 0, 40, Ending::Abandons)),
        (40, Act::Has { node: 0, pods: 0 }),
    ];
    limit(
        Rule::SurgeComesFirst,
        "marked during the call",
        ["a", "b", "c", "d", "e", "f"]
            .map(|name| app(name, &[0, 0]))
            .into(),
        acts,
    )
}

/// By the cache, the pod is still unready, so it leaves as it would without Drydock.
pub(super) fn recovery_is_hidden_by_a_late_watch() -> Story {
    let acts = vec![
        (
            0,
            Act::Unready {
                app: "web",
                node: 0,
                seconds: 5,
            },
        ),
        (
            4,
            Act::Fault(Fault::Lag {
                resource: "pods",
                seconds: 30,
            }),
        ),
        (12, drain(Drainer::Patient, 0, 30, Ending::Returns)),
        (40, Act::Has { node: 0, pods: 0 }),
    ];
    limit(Rule::SurgeComesFirst, "unready", vec![app("web", &[0])], acts)
}

/// The other replica's node is in service, so nothing holds that one, and it counts until the instant at which both are evicted.
pub(super) fn replica_in_service_is_evicted_at_the_same_instant() -> Story {
    let db = App {
        kind: Kind::StatefulSet,
        ..app("db", &[1, 0])
    };
    let drain = Drain {
        by: Drainer::Patient,
        nodes: vec![1, 0],
        lead: 3,
        patience: 40,
        then: Ending::Returns,
    };
    let acts = vec![
        (0, Act::Drain(drain)),
        (1, Act::Uncordon(vec![1])),
        (40, Act::StayedUp("web")),
    ];
    limit(
        Rule::LastReplicaStays,
        "two drains begin at once",
        vec![db, slow_app("web", 20)],
        acts,
    )
}
