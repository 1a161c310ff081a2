//! A surge costs neither the pods beside it, nor the other replicas of its workload.

use super::{MAINTENANCE, app, drain, member, slow_app, story};
use crate::scenes::plot::{Drainer, plain_hook};
use crate::scenes::scene::{Amount, App, Budget, Kind, Outcome, Place, Room, Strategy, Tie};
use crate::scenes::story::{Act, Calls, Ending, Fault, Story};

/// If the pinned pod left first, the surge could not end until its node returns.
fn beside_a_pinned_pod(by: Drainer, web: App) -> Story {
    let acts = vec![
        (0, drain(by, 0, 120, Ending::Returns)),
        (38, Act::Has { node: 0, pods: 2 }),
        (70, Act::Has { node: 0, pods: 1 }),
        (70, Act::Has { node: 1, pods: 1 }),
        (
            70,
            Act::WasDown {
                app: "db",
                at_most: 12,
            },
        ),
    ];
    story(Room::Plenty, vec![App::database(Place::Pinned), web], acts)
}

pub(super) fn replacement_needs_a_pinned_pod_to_start() -> Story {
    let web = App {
        tie: Some(Tie::NeedsDatabaseToStart),
        ..slow_app("web", 40)
    };
    beside_a_pinned_pod(Drainer::Patient, web).with(70, Act::StayedUp("web"))
}

/// The PDB would reject the eviction of the unready pod for ever.
pub(super) fn probe_asks_a_pinned_pod() -> Story {
    let web = App {
        tie: Some(Tie::NeedsDatabaseToBeReady),
        budget: Budget::MaxUnavailable(Amount::Pods(1)),
        ..slow_app("web", 40)
    };
    beside_a_pinned_pod(Drainer::Drydock { is_canceled: false }, web)
}

/// Nothing shows that the database cannot start elsewhere. It still serves after 12 s, and the drain is over at `end`.
fn beside_a_database(by: Drainer, place: Place, mut apps: Vec<App>, end: u64) -> Story {
    let acts = vec![
        (1, drain(by, 0, end + 60, Ending::Returns)),
        (12, Act::StayedUp("db")),
        (end, Act::NoLongerDown("db")),
    ];
    apps.push(App::database(place));
    story(Room::Plenty, apps, acts)
}

fn client(name: &'static str, seconds: u64) -> App {
    App {
        tie: Some(Tie::NeedsDatabaseToStart),
        ..slow_app(name, seconds)
    }
}

pub(super) fn database_fits_on_no_other_node() -> Story {
    beside_a_database(Drainer::Patient, Place::LargeNode, vec![client("web", 15)], 40)
        .with(40, Act::StayedUp("web"))
}

pub(super) fn other_node_of_the_zone_is_tainted() -> Story {
    let web = App {
        tie: Some(Tie::NeedsDatabaseToBeReady),
        budget: Budget::MaxUnavailable(Amount::Pods(1)),
        ..slow_app("web", 15)
    };
    beside_a_database(Drainer::Patient, Place::Zone, vec![web], 40)
}

/// If the database left first, a replacement that needs it could take its share of the quota.
pub(super) fn quota_spares_one_pod() -> Story {
    let clients = ["api", "cart", "shop", "web"].map(|name| client(name, 3));
    beside_a_database(Drainer::Patient, Place::Anywhere, clients.into(), 60).with(0, Act::QuotaSparesOne)
}

/// The selector of the pool pins both pods to its only node, and the surge waits a minute for another.
pub(super) fn both_are_pinned_to_the_last_node() -> Story {
    let by = Drainer::Autoscaler { tries_again: false };
    let mut story = beside_a_database(by, Place::Anywhere, vec![app("web", &[0])], 90);
    story.scene.nodes = 1;
    story
}

/// The first evictions arrive before the watch of pods has caught up.
pub(super) fn client_recovers_while_kube_apiserver_is_away() -> Story {
    let acts = vec![
        (
            0,
            Act::Unready {
                app: "web",
                node: 0,
                seconds: 20,
            },
        ),
        (4, Act::Fault(Fault::Away { seconds: 60 })),
        (5, drain(Drainer::Patient, 0, 150, Ending::Returns)),
        (80, Act::StayedUp("db")),
        (
            120,
            Act::WasDown {
                app: "db",
                at_most: 12,
            },
        ),
    ];
    story(
        Room::Plenty,
        vec![client("web", 20), App::database(Place::LargeNode)],
        acts,
    )
}

/// When the server returns, the drain is over 30 s old, and no pod has a request yet.
pub(super) fn drain_begins_while_the_server_is_away() -> Story {
    let acts = vec![
        (
            0,
            Act::Fault(Fault::Broken {
                calls: Calls::PendingServer,
                seconds: 41,
            }),
        ),
        (5, drain(Drainer::Patient, 0, 150, Ending::Returns)),
        (60, Act::StayedUp("db")),
        (
            100,
            Act::WasDown {
                app: "db",
                at_most: 12,
            },
        ),
    ];
    story(
        Room::Plenty,
        vec![App::database(Place::LargeNode), client("web", 20)],
        acts,
    )
}

/// A maintenance waits for room until the surge times out.
pub(super) fn maintenance_of_a_full_cluster() -> Story {
    let mut story = beside_a_database(MAINTENANCE, Place::Anywhere, vec![app("web", &[0])], 630);
    story.scene.room = Room::None;
    story
}

/// The surge's interceptor is in both requests, and skips both pods. Neither stays for the other, or for the hook.
pub(super) fn recreated_replicas_leave_at_once() -> Story {
    let recreated = |name| App {
        kind: Kind::Deployment(Strategy::Recreate),
        ..app(name, &[0])
    };
    let apps = vec![
        recreated("wiki"),
        recreated("mail"),
        member("queue", &[0], plain_hook("queue0", Outcome::Hangs)),
    ];
    let acts = vec![
        (0, drain(MAINTENANCE, 0, 15, Ending::Returns)),
        (10, Act::Has { node: 0, pods: 1 }),
    ];
    story(Room::Plenty, apps, acts)
}

/// After a reattachment, the ReplicaSet would delete the unready replica.
pub(super) fn old_replica_fails_before_the_uncordon() -> Story {
    let web = App {
        pace: slow_app("web", 10).pace,
        ..app("web", &[0, 1])
    };
    let acts = vec![
        (0, drain(Drainer::Patient, 0, 18, Ending::Returns)),
        (
            5,
            Act::Unready {
                app: "web",
                node: 1,
                seconds: 45,
            },
        ),
        (70, Act::Has { node: 0, pods: 1 }),
    ];
    story(Room::Plenty, vec![web], acts)
}
