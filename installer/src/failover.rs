//! Decides whether an `APIService` should name the servers or the stand-in.
//!
//! Every installer decides for itself, from what all of them can see, and a write is conditional on what was read. So there is
//! no leader, which could be on the node that has failed.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

/// How long the API may fail before the stand-in takes over. A restart of the server is shorter.
const PATIENCE: Duration = Duration::from_secs(20);
/// The same while several servers are ready. Kubernetes needs about 55 s to notice a dead node, and the others then serve.
const PATIENCE_WITH_REPLICAS: Duration = Duration::from_secs(75);
/// When a server that has been ready throughout is tried again. By then one on a dead node is no longer ready, even if the
/// controller manager has restarted meanwhile, and so has begun its 50 s anew.
const FIRST_RETRY: Duration = Duration::from_mins(2);
const MAX_RETRY: Duration = Duration::from_mins(4);

/// Whom an `APIService` names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    Server,
    StandIn,
}

/// The result of a request through kube-apiserver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Probe {
    Passed,
    /// It failed, but kube-apiserver reports the `APIService` as available. That report is up to 35 s old.
    Failed,
    Unavailable,
}

pub(crate) struct Observation {
    pub(crate) target: Target,
    pub(crate) probe: Probe,
    /// When the probe began.
    pub(crate) started: Instant,
    /// The servers that Kubernetes considers ready.
    pub(crate) ready: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Failover {
    /// Since when the servers have failed.
    failing_since: Option<Instant>,
    standing_in_since: Option<Instant>,
    /// The servers that were ready before the stand-in took over, and have been since. Their readiness proves nothing.
    suspects: BTreeSet<String>,
    retry: Duration,
}

impl Failover {
    /// The target that the `APIService` should have.
    pub(crate) fn decide(&mut self, seen: Observation, now: Instant) -> Target {
        let is_server_worth_trying = match seen.target {
            Target::Server => !self.has_failed(seen, now),
            Target::StandIn => self.may_have_recovered(&seen.ready, now),
        };
        if is_server_worth_trying {
            Target::Server
        } else {
            Target::StandIn
        }
    }

    /// Discounts the failures so far, since kube-apiserver itself has failed.
    pub(crate) fn interrupt(&mut self) {
        self.failing_since = None;
    }

    fn has_failed(&mut self, seen: Observation, now: Instant) -> bool {
        self.standing_in_since = None;
        // When a server has come, or a broken one has gone, kube-apiserver needs a moment to notice.
        if !seen.ready.is_empty() && seen.ready != self.suspects {
            self.failing_since = None;
        }
        self.suspects = seen.ready;
        if seen.probe == Probe::Passed {
            (self.failing_since, self.retry) = (None, Duration::ZERO);
            return false;
        }
        let patience = if self.suspects.len() > 1 {
            PATIENCE_WITH_REPLICAS
        } else {
            PATIENCE
        };
        let since = *self.failing_since.get_or_insert(seen.started);
        seen.probe == Probe::Unavailable && now.duration_since(since) >= patience
    }

    fn may_have_recovered(&mut self, ready: &BTreeSet<String>, now: Instant) -> bool {
        self.failing_since = None;
        if self.standing_in_since.is_none() {
            self.retry = (self.retry * 2).clamp(FIRST_RETRY, MAX_RETRY);
        }
        let is_due = now.duration_since(*self.standing_in_since.get_or_insert(now)) >= self.retry;
        self.suspects.retain(|server| ready.contains(server));
        ready
            .iter()
            .any(|server| is_due || !self.suspects.contains(server))
    }
}

#[cfg(test)]
mod tests {
    use super::Probe::{Failed, Passed, Unavailable};
    use super::*;

    /// From this second on: the ready servers, one letter each, and the result of a request to their Service.
    type Phase = (u64, &'static str, Probe);

    /// The seconds at which the target changes, with installers that start at these seconds and look once a second.
    fn switches(starts: &[u64], phases: &[Phase]) -> Vec<u64> {
        let mut installers: Vec<_> = starts.iter().map(|start| (*start, Failover::default())).collect();
        let (origin, mut target, mut switches) = (Instant::now(), Target::Server, Vec::new());
        for second in 0..800 {
            let (_, ready, probe) = *phases.iter().rfind(|phase| phase.0 <= second).unwrap();
            let now = origin + Duration::from_secs(second);
            for (_, installer) in installers.iter_mut().filter(|(start, _)| *start <= second) {
                let seen = Observation {
                    target,
                    probe: if target == Target::Server { probe } else { Passed },
                    started: now,
                    ready: ready.chars().map(String::from).collect(),
                };
                let wanted = installer.decide(seen, now);
                if wanted != target {
                    target = wanted;
                    switches.push(second);
                }
            }
        }
        switches
    }

    #[track_caller]
    fn check(phases: &[Phase], expected: &[u64]) {
        assert_eq!(switches(&[0], phases), expected);
        assert_eq!(switches(&[0, 0], phases), expected, "with two installers");
    }

    #[test]
    fn restarts_switch_nothing() {
        let phases = [
            (0, "a", Passed),
            (10, "", Unavailable),
            (29, "b", Unavailable),
            (35, "b", Passed),
            (40, "", Unavailable),
            (55, "c", Passed),
        ];
        check(&phases, &[]);
    }

    #[test]
    fn an_outage_switches_once_in_each_direction() {
        check(
            &[
                (0, "a", Passed),
                (10, "", Unavailable),
                (31, "a", Unavailable),
                (36, "a", Passed),
            ],
            &[30, 31],
        );
        check(
            &[(0, "a", Passed), (10, "", Unavailable), (700, "b", Passed)],
            &[30, 700],
        );
    }

    #[test]
    fn a_server_on_a_dead_node_gets_nothing_back_although_it_still_counts_as_ready() {
        let phases = [
            (0, "a", Passed),
            (10, "a", Failed),
            (15, "a", Unavailable),
            (110, "", Unavailable),
            (300, "a", Passed),
        ];
        check(&phases, &[30, 300]);
        assert_eq!(switches(&[0, 140], &phases), [30, 300]);
    }

    #[test]
    fn failures_that_kube_apiserver_does_not_confirm_switch_nothing() {
        check(&[(0, "a", Passed), (10, "a", Failed)], &[]);
    }

    #[test]
    fn one_dead_node_of_three_is_left_to_kubernetes() {
        check(
            &[
                (0, "abc", Passed),
                (10, "abc", Unavailable),
                (65, "bc", Unavailable),
                (68, "bc", Passed),
            ],
            &[],
        );
        check(
            &[
                (0, "ab", Passed),
                (10, "ab", Unavailable),
                (65, "b", Unavailable),
                (68, "b", Passed),
            ],
            &[],
        );
    }

    #[test]
    fn a_quorum_that_is_lost_with_two_nodes_is_covered() {
        let phases = [
            (0, "abc", Passed),
            (10, "abc", Unavailable),
            (20, "ab", Unavailable),
            (60, "a", Unavailable),
            (65, "", Unavailable),
            (200, "c", Passed),
        ];
        check(&phases, &[80, 200]);
    }

    #[test]
    fn a_ready_server_that_cannot_be_reached_is_tried_with_backoff() {
        let firewall = [(0, "a", Passed), (10, "a", Unavailable), (400, "a", Passed)];
        let seconds = switches(&[0], &firewall);
        let periods: Vec<u64> = seconds.windows(2).map(|pair| pair[1] - pair[0]).collect();
        assert_eq!((seconds[0], periods), (30, vec![121, 21, 241]));
        assert_eq!(switches(&[0, 0], &firewall).len(), seconds.len());
    }

    #[test]
    fn a_new_installer_hands_back_to_a_ready_server_at_once() {
        let now = Instant::now();
        let seen = Observation {
            target: Target::StandIn,
            probe: Unavailable,
            started: now,
            ready: ["a".to_owned()].into(),
        };
        assert_eq!(Failover::default().decide(seen, now), Target::Server);
    }

    #[test]
    fn an_outage_of_kube_apiserver_does_not_count() {
        let (mut failover, start) = (Failover::default(), Instant::now());
        let seen = |started| Observation {
            target: Target::Server,
            probe: Unavailable,
            started,
            ready: BTreeSet::new(),
        };
        assert_eq!(failover.decide(seen(start), start), Target::Server);
        failover.interrupt();
        let later = start + 2 * PATIENCE;
        assert_eq!(failover.decide(seen(later), later), Target::Server);
        assert_eq!(failover.decide(seen(later), later + PATIENCE), Target::StandIn);
    }
}
