//! A hook's call takes a pod out of service, and no eviction API guards that.

use std::time::Duration;

use super::{MAINTENANCE, app, drain, member, story};
use crate::scenes::plot::{Drainer, Notice, plain_hook};
use crate::scenes::scene::{Amount, App, Budget, Group, Hook, Outcome, Room};
use crate::scenes::story::{Act, Drain, Ending, Fault, Story};

fn ends_readiness(app: &str, outcome: Outcome) -> Hook {
    Hook {
        ends_readiness: true,
        ..plain_hook(&format!("{app}0"), outcome)
    }
}

/// The deploy moves the missing replica to a ReplicaSet that cannot create a pod.
fn deploy_stuck_on_a_quota(group: Option<Group>, kept: usize) -> Story {
    let web = App {
        hooks: vec![Hook {
            group,
            ..ends_readiness("web", Outcome::Succeeds)
        }],
        ..app("web", &[0, 0, 0, 0])
    };
    let acts = vec![
        (0, Act::Quota(true)),
        (0, Act::Cordon(vec![1])),
        (2, drain(Drainer::Patient, 0, 40, Ending::Returns)),
        (14, Act::Deploy { app: "web" }),
        (35, Act::Kept("web", kept)),
        (35, Act::Has { node: 0, pods: kept }),
    ];
    story(Room::Plenty, vec![web], acts)
}

/// For a group, that replica is missing all the same.
pub(super) fn deploy_takes_over_a_missing_member() -> Story {
    let group = Group {
        max_unavailable: Amount::Pods(1),
        leader_is_last: false,
        is_by_zone: false,
    };
    deploy_stuck_on_a_quota(Some(group), 3)
}

/// The old ReplicaSet lacks no pod, so the slot would wait until the deploy is repaired.
pub(super) fn stuck_deploy_keeps_no_slot_without_a_group() -> Story {
    deploy_stuck_on_a_quota(None, 2)
}

/// The write of the slot is the last slow call, so the other eviction finds no claim.
pub(super) fn eviction_passes_while_a_slot_is_written() -> Story {
    let mut db = member("db", &[0, 1, 1], ends_readiness("db", Outcome::Succeeds));
    (db.budget, db.pace.start) = (Budget::MaxUnavailable(Amount::Pods(1)), Duration::from_secs(10));
    let acts = vec![
        (0, Act::Fault(Fault::Slow { seconds: 17 })),
        (1, drain(Drainer::Patient, 0, 50, Ending::Returns)),
        (18, Act::Evict { app: "db", node: 1 }),
        (25, Act::Has { node: 0, pods: 1 }),
        (45, Act::Has { node: 0, pods: 0 }),
    ];
    story(Room::Plenty, vec![db], acts)
}

/// The notice starts only the first hook. As in a plain drain, one pod shuts down in time, and the PDB keeps the other.
pub(super) fn one_of_two_members_hands_over_under_a_notice() -> Story {
    let db = App {
        budget: Budget::MinAvailable(Amount::Pods(1)),
        ..member("db", &[0, 0], ends_readiness("db", Outcome::Hangs))
    };
    let acts = vec![
        (0, Act::Pulls(false)),
        (0, drain(Drainer::Spot(Notice::AwsTaint), 0, 120, Ending::Removes)),
        (95, Act::Has { node: 0, pods: 1 }),
        (115, Act::Has { node: 0, pods: 1 }),
        (115, Act::Kept("db", 1)),
    ];
    story(Room::Plenty, vec![db], acts)
}

fn unready(app: &'static str, node: usize, seconds: u64) -> Act {
    Act::Unready { app, node, seconds }
}

/// The PDB is met again but allows no disruption, which is enough for an unready pod. It must not wait out its backoff.
pub(super) fn peer_recovers_after_a_hand_over() -> Story {
    let hook = Hook {
        retries: false,
        is_patient: false,
        ..ends_readiness("db", Outcome::Hangs)
    };
    let db = App {
        budget: Budget::MinAvailable(Amount::Pods(1)),
        ..member("db", &[0, 1], hook)
    };
    let acts = vec![
        (0, drain(MAINTENANCE, 0, 60, Ending::Returns)),
        (2, unready("db", 1, 42)),
        (40, Act::Has { node: 0, pods: 1 }),
        (52, Act::Has { node: 0, pods: 0 }),
    ];
    story(Room::Plenty, vec![db], acts)
}

fn only_member_is_unready_for_a_moment() -> Story {
    let db = App {
        budget: Budget::MinAvailable(Amount::Pods(1)),
        lets_unready_go: true,
        ..member("db", &[0], ends_readiness("db", Outcome::Succeeds))
    };
    let acts = vec![
        (0, drain(Drainer::Patient, 0, 50, Ending::Returns)),
        (6, unready("db", 0, 4)),
    ];
    story(Room::Plenty, vec![db], acts)
}

/// The PDB lets the unready pod go, so it gets a slot and its call.
pub(super) fn member_hands_over_while_it_is_unready() -> Story {
    only_member_is_unready_for_a_moment().with(45, Act::Has { node: 0, pods: 0 })
}

/// The leader is killed after the pod has got its slot. The next leader finds the pod ready, and so does not call it.
pub(super) fn member_recovers_between_its_slot_and_its_call() -> Story {
    let kill = Fault::Kill {
        after_calls: 8,
        seconds: 1,
    };
    only_member_is_unready_for_a_moment()
        .with(5, Act::Fault(kill))
        .with(45, Act::Has { node: 0, pods: 1 })
}

/// An unready member needs no room in its group, and the next leader calls it. A plain drain would have evicted it at once.
pub(super) fn last_member_recovers_between_its_slot_and_its_call() -> Story {
    let db = member("db", &[0, 1], ends_readiness("db", Outcome::Succeeds));
    let acts = vec![
        (0, unready("db", 1, 45)),
        (1, drain(Drainer::Patient, 0, 50, Ending::Returns)),
        (8, unready("db", 0, 4)),
        (
            8,
            Act::Fault(Fault::Kill {
                after_calls: 2,
                seconds: 1,
            }),
        ),
        (40, Act::Has { node: 0, pods: 0 }),
    ];
    story(Room::Plenty, vec![db], acts)
}

/// No group binds the member on the node in service, and the watch shows its eviction only after the call.
pub(super) fn member_in_service_is_evicted_as_another_is_called() -> Story {
    let db = member("db", &[0, 1, 1], ends_readiness("db", Outcome::Succeeds));
    let acts = vec![
        (
            1,
            Act::Fault(Fault::Lag {
                resource: "pods",
                seconds: 3,
            }),
        ),
        (2, Act::Evict { app: "db", node: 1 }),
        (2, drain(Drainer::Patient, 0, 30, Ending::Returns)),
        (25, Act::StayedUp("db")),
    ];
    story(Room::Plenty, vec![db], acts)
}

/// The deploy's pod never gets its image, but it has no slot either.
pub(super) fn stuck_deploy_holds_no_hook_without_a_group() -> Story {
    let web = App {
        hooks: vec![plain_hook("web0", Outcome::Succeeds)],
        ..app("web", &[0, 1])
    };
    let acts = vec![
        (0, Act::Cordon(vec![0])),
        (0, Act::Pulls(false)),
        (1, Act::Deploy { app: "web" }),
        (5, drain(Drainer::Patient, 0, 80, Ending::Abandons)),
        (80, Act::Has { node: 0, pods: 0 }),
        (80, Act::StayedUp("web")),
    ];
    story(Room::Plenty, vec![web], acts)
}

/// The first replica is unready at its hook, so the second is not reattached after its drain. It stays all the same, also when
/// another replica wants a surge.
pub(super) fn detached_pod_stays_after_its_drain_is_canceled() -> Story {
    let hook = Hook {
        is_patient: false,
        ..ends_readiness("web", Outcome::Hangs)
    };
    let web = App {
        hooks: vec![hook],
        ..app("web", &[0, 1])
    };
    let acts = vec![
        (0, Act::Cordon(vec![1])),
        (2, drain(MAINTENANCE, 0, 110, Ending::Returns)),
        (10, Act::AddNode(2)),
        (15, drain(Drainer::Patient, 1, 35, Ending::Returns)),
        (55, drain(Drainer::Patient, 2, 40, Ending::Returns)),
        (110, Act::StayedUp("web")),
    ];
    story(Room::Plenty, vec![web], acts)
}

/// The other members are on a node in service, so they do not wait at the hook. Both replicas let their evictions pass.
pub(super) fn both_replicas_pass_evictions_during_a_hand_over() -> Story {
    let hook = Hook {
        ends_readiness: true,
        delay: Duration::from_secs(8),
        ..plain_hook("db0", Outcome::Hangs)
    };
    let mut db = member("db", &[0, 1, 1, 1, 1], hook);
    (db.budget, db.pace.start) = (Budget::MinAvailable(Amount::Pods(3)), Duration::from_secs(10));
    let late = Drain {
        by: Drainer::Patient,
        nodes: vec![1],
        lead: 6,
        patience: 1,
        then: Ending::Abandons,
    };
    let acts = vec![
        (0, Act::Drain(late)),
        (1, Act::Uncordon(vec![1])),
        (3, drain(Drainer::Patient, 0, 40, Ending::Returns)),
        (30, Act::Kept("db", 3)),
    ];
    story(Room::Plenty, vec![db], acts)
}

/// The first member never comes back, so the two under the notice serve until their machine is gone.
pub(super) fn notice_arrives_during_a_hand_over() -> Story {
    let db = App {
        budget: Budget::MinAvailable(Amount::Pods(2)),
        ..member("db", &[0, 1, 1], ends_readiness("db", Outcome::Hangs))
    };
    let acts = vec![
        (0, Act::Pulls(false)),
        (0, drain(MAINTENANCE, 0, 130, Ending::Returns)),
        (5, drain(Drainer::Spot(Notice::AwsTaint), 1, 120, Ending::Removes)),
        (115, Act::Kept("db", 2)),
    ];
    story(Room::Plenty, vec![db], acts)
}
