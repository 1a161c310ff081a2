//! The stories that CI plays.

mod defaults;
mod hand_overs;
mod limits;
mod neighbors;
mod outages;
mod promises;
mod regressions;

use std::time::Duration;

use super::{Act, Drain, Ending, Story};
use crate::scenes::plot::{Drainer, SURGING};
use crate::scenes::scene::{App, Budget, Disruption, Hook, Kind, Pace, Room, Scene, Step};

const MAINTENANCE: Drainer = Drainer::Drydock { is_canceled: false };

type Named = (&'static str, fn() -> Story);

macro_rules! named {
    ($($module:ident::$story:ident),* $(,)?) => {
        &[$((stringify!($story), $module::$story)),*]
    };
}

pub(crate) const NAMED: &[Named] = named![
    // The longest is first, so that in real time the others fill its wait.
    regressions::last_replica_waits_for_a_slot_after_its_surge,
    regressions::last_replica_stays_for_longer_than_a_surge_timeout,
    promises::slow_replica_stays_up,
    promises::slow_replica_outlasts_a_killed_controller,
    promises::replica_without_an_image_waits_for_the_timeout,
    promises::replica_without_room_waits_a_minute,
    promises::task_finishes,
    promises::hook_blocks,
    promises::notice_ends_a_surge_and_a_hook,
    promises::maintenance_awaits_a_wait_and_a_shutdown,
    promises::maintenance_evicts_only_what_is_declared,
    promises::members_hand_over_one_at_a_time,
    promises::unready_members_count_against_their_group,
    promises::namespace_opts_out,
    promises::namespace_opts_in_and_sets_the_pace,
    promises::surge_outlasts_the_autoscaler,
    defaults::defaults_leave_a_drain_alone,
    defaults::defaults_without_a_server,
    defaults::defaults_without_a_leader,
    defaults::defaults_while_the_controller_is_cut_off,
    defaults::defaults_while_calls_are_slow,
    defaults::defaults_beside_a_blocked_maintenance,
    outages::kube_apiserver_is_away_for_a_minute,
    outages::kube_apiserver_is_away_for_five_minutes,
    outages::kube_apiserver_is_slow,
    outages::leader_loses_its_lease,
    outages::leader_cannot_renew_during_a_hook,
    outages::server_restarts,
    outages::pods_are_listed_slowly,
    outages::replica_set_is_new_during_a_relist,
    outages::budgets_count_during_their_relist,
    outages::eviction_is_seen_after_a_hook_would_start,
    outages::slow_calls_use_up_the_timeout_of_a_hook,
    outages::controller_is_gone,
    outages::controller_is_cut_off,
    outages::maintenance_is_deleted_while_the_controller_is_gone,
    outages::second_drain_while_the_controller_is_cut_off,
    outages::nobody_leads,
    outages::only_member_hands_over_during_a_relist_of_budgets,
    outages::budget_opens_after_its_relist,
    outages::one_replica_cannot_read_the_lease,
    outages::node_after_that_of_the_server,
    outages::server_never_returns,
    outages::ready_server_is_out_of_reach,
    neighbors::replacement_needs_a_pinned_pod_to_start,
    neighbors::probe_asks_a_pinned_pod,
    neighbors::database_fits_on_no_other_node,
    neighbors::other_node_of_the_zone_is_tainted,
    neighbors::quota_spares_one_pod,
    neighbors::both_are_pinned_to_the_last_node,
    neighbors::client_recovers_while_kube_apiserver_is_away,
    neighbors::drain_begins_while_the_server_is_away,
    neighbors::maintenance_of_a_full_cluster,
    neighbors::recreated_replicas_leave_at_once,
    neighbors::old_replica_fails_before_the_uncordon,
    hand_overs::deploy_takes_over_a_missing_member,
    hand_overs::stuck_deploy_keeps_no_slot_without_a_group,
    hand_overs::stuck_deploy_holds_no_hook_without_a_group,
    hand_overs::eviction_passes_while_a_slot_is_written,
    hand_overs::one_of_two_members_hands_over_under_a_notice,
    hand_overs::member_in_service_is_evicted_as_another_is_called,
    hand_overs::both_replicas_pass_evictions_during_a_hand_over,
    hand_overs::notice_arrives_during_a_hand_over,
    hand_overs::peer_recovers_after_a_hand_over,
    hand_overs::detached_pod_stays_after_its_drain_is_canceled,
    hand_overs::member_hands_over_while_it_is_unready,
    hand_overs::member_recovers_between_its_slot_and_its_call,
    hand_overs::last_member_recovers_between_its_slot_and_its_call,
    limits::replica_in_service_is_evicted_at_the_same_instant,
    limits::nodes_of_both_replicas_get_a_notice,
    limits::starting_pod_waits_after_its_call,
    limits::last_replica_recovers_as_it_is_evicted,
    limits::surge_gets_a_node_after_the_last_replica_left,
    limits::failed_probe_ends_the_surge_beside_a_last_replica,
    limits::one_command_drains_two_nodes,
    limits::drains_of_both_members_begin_at_once,
    limits::only_other_node_is_rebooting,
    limits::recorder_stops_while_its_watch_is_behind,
    limits::replacement_crashes_as_the_hook_is_called,
    limits::node_is_cordoned_during_an_eviction,
    limits::recovery_is_hidden_by_a_late_watch,
    limits::crash_after_a_deploy_under_a_cordon,
    regressions::hook_times_out_on_the_only_member,
    regressions::slot_is_seen_after_its_hook_timed_out,
    regressions::second_drain_after_an_abandoned_one,
    regressions::probe_fails_after_the_autoscaler_gave_up,
    regressions::controller_suffers_during_a_maintenance,
    regressions::spot_node_is_cordoned_early,
    regressions::notice_is_seen_after_the_evictions,
    regressions::pod_is_unready_at_first,
    regressions::every_node_is_cordoned,
    regressions::hook_begins_on_an_unready_member,
    regressions::probe_fails_behind_a_closed_pdb,
    regressions::pods_are_seen_after_the_uncordon,
    regressions::cordon_is_seen_after_the_drain,
    regressions::replacement_is_removed_during_an_outage,
    regressions::wait_with_a_slot_keeps_the_only_disruption,
    regressions::spot_node_was_cordoned_by_an_admin,
    regressions::deploy_follows_a_drain,
    regressions::last_replica_stays_for_a_surge_that_is_queued_for_good,
    regressions::sibling_is_left_to_a_drainer_that_has_gone,
    regressions::detached_last_replica_stays_after_its_surge_was_skipped,
    regressions::recorder_is_killed_when_it_sees_a_late_cordon,
    regressions::task_arrives_as_a_maintenance_begins,
    regressions::node_is_removed_after_its_uncordon,
    regressions::eviction_yields_to_a_rolling_update,
    regressions::hook_yields_to_a_rolling_update,
];

/// A Deployment that is surged, with a replica on each of these nodes.
pub(crate) fn app(name: &'static str, placement: &[usize]) -> App {
    App {
        name,
        kind: SURGING,
        placement: placement.to_vec(),
        leader: 0,
        budget: Budget::None,
        lets_unready_go: false,
        hooks: Vec::new(),
        tie: None,
        pace: Pace {
            start: Duration::from_secs(3),
            ..Pace::QUICK
        },
    }
}

/// One replica on the first node, which takes so many seconds to become ready.
fn slow_app(name: &'static str, seconds: u64) -> App {
    let mut app = app(name, &[0]);
    app.pace.start = Duration::from_secs(seconds);
    app
}

/// A StatefulSet with a hook.
pub(crate) fn member(name: &'static str, placement: &[usize], hook: Hook) -> App {
    App {
        kind: Kind::StatefulSet,
        hooks: vec![hook],
        ..app(name, placement)
    }
}

fn drain(by: Drainer, node: usize, patience: u64, then: Ending) -> Act {
    Act::Drain(Drain {
        by,
        nodes: vec![node],
        lead: 0,
        patience,
        then,
    })
}

/// On two nodes.
pub(crate) fn scene(room: Room, apps: Vec<App>) -> Scene {
    Scene {
        nodes: 2,
        targets: 1,
        room,
        apps,
        opts_in: true,
        has_gate: false,
        disruption: Disruption::Drain,
        twist: None,
        escalation: [Step::SkipInterceptors, Step::IgnoreBudgets],
    }
}

fn story(room: Room, apps: Vec<App>, acts: Vec<(u64, Act)>) -> Story {
    Story {
        scene: scene(room, apps),
        acts,
        limit: None,
    }
}

impl Story {
    fn with(mut self, at: u64, act: Act) -> Self {
        self.acts.push((at, act));
        self.acts.sort_by_key(|(at, _)| *at);
        self
    }
}
