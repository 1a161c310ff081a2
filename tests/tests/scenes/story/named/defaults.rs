//! Without opt-ins and hooks, a drainer's first attempt passes, whatever happens to Drydock.

use super::{MAINTENANCE, app, drain, story};
use crate::scenes::plot::Drainer;
use crate::scenes::scene::{Amount, App, Budget, Place, Room};
use crate::scenes::story::{Act, Calls, Ending, Fault, Story};

/// Ansible, which gives up at the first rejection, drains a pinned database, a single replica and an unready one.
pub(super) fn defaults_leave_a_drain_alone() -> Story {
    let unready = Act::Unready {
        app: "api",
        node: 0,
        seconds: 60,
    };
    let acts = vec![
        (0, unready),
        (20, drain(Drainer::NeverRetries, 0, 11, Ending::Abandons)),
        (30, Act::Has { node: 0, pods: 0 }),
    ];
    let apps = vec![
        app("web", &[0]),
        app("api", &[0, 1]),
        App::database(Place::Pinned),
    ];
    story(Room::Plenty, apps, acts).without_opt_ins()
}

fn broken(calls: Calls) -> Act {
    Act::Fault(Fault::Broken { calls, seconds: 40 })
}

pub(super) fn defaults_without_a_server() -> Story {
    defaults_leave_a_drain_alone().with(2, broken(Calls::Server))
}

pub(super) fn defaults_without_a_leader() -> Story {
    defaults_leave_a_drain_alone().with(2, broken(Calls::Elections))
}

/// The bridge can confirm neither that the replica is unready, nor that the node is cordoned.
pub(super) fn defaults_while_the_controller_is_cut_off() -> Story {
    defaults_leave_a_drain_alone().with(18, broken(Calls::All))
}

pub(super) fn defaults_while_calls_are_slow() -> Story {
    defaults_leave_a_drain_alone().with(18, Act::Fault(Fault::Slow { seconds: 40 }))
}

/// The pod has a request that its PDB blocks, on a node that Cluster Autoscaler removes.
pub(super) fn defaults_beside_a_blocked_maintenance() -> Story {
    let web = App {
        budget: Budget::MinAvailable(Amount::Pods(1)),
        ..app("web", &[0])
    };
    let autoscaler = Drainer::Autoscaler { tries_again: false };
    let acts = vec![
        (0, drain(MAINTENANCE, 0, 20, Ending::Returns)),
        (5, drain(autoscaler, 0, 11, Ending::Returns)),
        (18, Act::Has { node: 0, pods: 1 }),
    ];
    story(Room::Plenty, vec![web], acts).without_opt_ins()
}
