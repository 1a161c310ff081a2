//! The plain promises of the manual: what waits, and for how long.

use std::time::Duration;

use super::{MAINTENANCE, app, drain, member, slow_app, story};
use crate::scenes::fragile::{Backup, Declaration, Fragile, Volume};
use crate::scenes::plot::{Drainer, Notice, plain_hook};
use crate::scenes::scene::{Action, App, Hook, Kind, Outcome, Room, Strategy};
use crate::scenes::story::{Act, Ending, Fault, Story};

/// A drain of the first node, which has this many pods at each of these times.
fn drained(by: Drainer, room: Room, apps: Vec<App>, pods: &[(u64, usize)]) -> Story {
    let end = pods.last().map_or(0, |(at, _)| *at);
    let mut acts = vec![(2, drain(by, 0, end, Ending::Returns))];
    acts.extend(pods.iter().map(|&(at, pods)| (at, Act::Has { node: 0, pods })));
    story(room, apps, acts)
}

/// Its start takes longer than an abort, and than the wait for room.
pub(super) fn slow_replica_stays_up() -> Story {
    drained(
        Drainer::Patient,
        Room::Plenty,
        vec![slow_app("web", 90)],
        &[(85, 1), (125, 0)],
    )
    .with(125, Act::StayedUp("web"))
}

/// Both replicas restart between two attempts, so each later review reaches a new process.
pub(super) fn slow_replica_outlasts_a_killed_controller() -> Story {
    slow_replica_stays_up()
        .with(
            1,
            Act::Fault(Fault::Kill {
                after_calls: 8,
                seconds: 1,
            }),
        )
        .with(33, Act::Fault(Fault::Gone { seconds: 1 }))
}

pub(super) fn replica_without_an_image_waits_for_the_timeout() -> Story {
    let apps = vec![app("last", &[0]), app("spared", &[0, 1])];
    drained(
        Drainer::Patient,
        Room::Plenty,
        apps,
        &[(28, 2), (50, 1), (595, 1), (620, 0)],
    )
    .with(0, Act::Pulls(false))
}

pub(super) fn replica_without_room_waits_a_minute() -> Story {
    let mut story = drained(
        Drainer::Patient,
        Room::None,
        vec![app("web", &[0])],
        &[(58, 1), (80, 0)],
    );
    // After an uncordon, the replacement would start on the drained node.
    story.acts[0].1 = drain(Drainer::Patient, 0, 80, Ending::Abandons);
    story
}

/// The second task is too long for its hook.
pub(super) fn task_finishes() -> Story {
    let task = |seconds| Act::Task {
        node: 0,
        seconds,
        has_hook: true,
    };
    drained(
        Drainer::Patient,
        Room::Plenty,
        vec![app("web", &[1])],
        &[(35, 2), (55, 1), (75, 0)],
    )
    .with(0, task(40))
    .with(0, task(80))
}

pub(super) fn hook_blocks() -> Story {
    let db = member("db", &[0], plain_hook("db0", Outcome::Fails));
    drained(Drainer::Patient, Room::Plenty, vec![db], &[(70, 1)])
}

/// The notice of 120 s, less the grace period and a margin, leaves 78 s.
pub(super) fn notice_ends_a_surge_and_a_hook() -> Story {
    let apps = vec![
        slow_app("web", 100),
        member("db", &[0], plain_hook("db0", Outcome::Hangs)),
    ];
    drained(
        Drainer::Spot(Notice::AwsTaint),
        Room::Plenty,
        apps,
        &[(75, 2), (90, 0)],
    )
}

/// The node is `Drained` neither during the wait, nor while the pod terminates.
pub(super) fn maintenance_awaits_a_wait_and_a_shutdown() -> Story {
    let wait = Hook {
        action: Action::Wait,
        delay: Duration::from_secs(35),
        ..plain_hook("worker0", Outcome::Succeeds)
    };
    let mut worker = member("worker", &[0], wait);
    worker.pace.shutdown = Duration::from_secs(15);
    drained(MAINTENANCE, Room::Plenty, vec![worker], &[(45, 1), (100, 0)])
}

/// No pod leaves while one is protected. The owner of the database under a hook that may time out deletes it, and the owner of
/// the cache then annotates that.
pub(super) fn maintenance_evicts_only_what_is_declared() -> Story {
    let stay = |pod, seconds, ends_with_consent| Act::Fragile {
        node: 0,
        pod,
        seconds,
        ends_with_consent,
    };
    let database = Fragile::with_volumes(&[Volume::Data]);
    let hasty = Backup {
        on_failure: None,
        finishes: false,
        ..Backup::BLOCKING
    };
    drained(
        MAINTENANCE,
        Room::Plenty,
        vec![app("web", &[0])],
        &[(14, 5), (24, 4), (55, 0)],
    )
    .with(0, stay(database.saved_by(hasty), 15, false))
    .with(0, stay(Fragile::with_volumes(&[Volume::Cache]), 25, true))
    .with(0, stay(database.saved_by(Backup::BLOCKING), 60, false))
    .with(
        0,
        stay(Fragile::BARE.declared(Declaration::SafeToEvict(true)), 60, false),
    )
}

/// The hook names no group, and the first member still looks ready when the second could start.
pub(super) fn members_hand_over_one_at_a_time() -> Story {
    let hook = Hook {
        ends_readiness: true,
        delay: Duration::from_secs(3),
        ..plain_hook("db0", Outcome::FailsOnce)
    };
    drained(
        Drainer::Patient,
        Room::Plenty,
        vec![member("db", &[0, 0], hook)],
        &[(60, 0)],
    )
    .with(60, Act::StayedUp("db"))
}

/// The member on the other node fails its probe for 20 s, and then each replacement runs for 20 s before it is ready.
pub(super) fn unready_members_count_against_their_group() -> Story {
    let hook = Hook {
        ends_readiness: true,
        ..plain_hook("db0", Outcome::Succeeds)
    };
    let mut db = member("db", &[0, 0, 1], hook);
    db.pace.start = Duration::from_secs(20);
    drained(
        Drainer::Patient,
        Room::Plenty,
        vec![db],
        &[(18, 2), (40, 1), (65, 0)],
    )
    .with(
        0,
        Act::Unready {
            app: "db",
            node: 1,
            seconds: 20,
        },
    )
}

/// Only `web` is surged, and the drain has time for one start of its pods.
fn one_opts_out(by: Drainer, web: App) -> Story {
    let cache = App {
        kind: Kind::Deployment(Strategy::OptedOut),
        ..app("cache", &[0])
    };
    drained(by, Room::Plenty, vec![web, cache], &[(40, 0)])
        .with(40, Act::StayedUp("web"))
        .with(
            40,
            Act::WasDown {
                app: "cache",
                at_most: 10,
            },
        )
}

pub(super) fn namespace_opts_out() -> Story {
    one_opts_out(Drainer::Patient, app("web", &[0]))
        .with(0, Act::Annotate(None, "surge", "false"))
        .with(0, Act::Annotate(Some("web"), "surge", "true"))
}

pub(super) fn namespace_opts_in_and_sets_the_pace() -> Story {
    one_opts_out(
        MAINTENANCE,
        App {
            placement: vec![0; 2],
            ..slow_app("web", 20)
        },
    )
    .with(0, Act::Annotate(None, "surge", "true"))
    .with(0, Act::Annotate(Some("web"), "surge", ""))
    .with(0, Act::Annotate(None, "max-surge", "100%"))
    .with(0, Act::Annotate(Some("cache"), "surge", "false"))
}

/// What Cluster Autoscaler has begun goes on after it has given up.
pub(super) fn surge_outlasts_the_autoscaler() -> Story {
    let acts = vec![
        (
            0,
            drain(Drainer::Autoscaler { tries_again: false }, 0, 10, Ending::Returns),
        ),
        (45, Act::Has { node: 0, pods: 0 }),
    ];
    story(Room::Plenty, vec![slow_app("web", 30)], acts)
}
