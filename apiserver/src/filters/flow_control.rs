//! Shares the server's capacity fairly between users, and rejects excess requests with 429.
//!
//! This is a small version of Kubernetes' API Priority and Fairness, with fixed priority levels. A *seat* is the right to run one
//! request. Each level has its own seats, so that no level can starve another, and shares them fairly between its users. Reads
//! and writes have separate seats. A request that needs a seat holds it until its handler returns.

mod queues;

use std::{
    hash::{BuildHasher as _, RandomState},
    time::Duration,
};

use tokio::time::Instant;

use self::queues::{LevelSizes, Queues, Seat};
use super::state::RequestState;
use crate::{
    error::ApiError,
    metrics::{FlowExecuting, Metrics},
    request::{RequestInfo, UserInfo, user::MASTERS},
};

/// How long a request may wait for a seat, counted from its arrival. This is a quarter of the default request timeout.
const MAX_WAIT: Duration = Duration::from_secs(15);
/// The groups of the cluster's own components: kubelets, and the service accounts in `kube-system`.
const SYSTEM_GROUPS: [&str; 2] = ["system:nodes", "system:serviceaccounts:kube-system"];
const SYSTEM_PREFIX: &str = "system:";
const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";

/// Limits on concurrent requests. 0 = no limit. Exempt requests, such as watches, do not count.
///
/// Each limit is divided among the priority levels. Every level gets at least one seat, so a very small limit can be exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InFlightLimits {
    /// The most concurrent reads.
    pub reading: usize,
    /// The most concurrent writes.
    pub mutating: usize,
}

impl Default for InFlightLimits {
    fn default() -> Self {
        Self {
            reading: 400,
            mutating: 200,
        }
    }
}

/// A request's priority level, which decides the pool of seats that the request uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PriorityLevel {
    /// Requests that need no seat: watches, requests of users in `system:masters`, and requests for non-resource paths such as
    /// health and discovery.
    ///
    /// The aggregator's availability checks run as a member of `system:masters`:
    /// <https://github.com/kubernetes/kube-aggregator/blob/v0.37.2/pkg/controllers/status/remote/remote_available_controller.go>
    Exempt,
    /// The cluster's own components: members of `SYSTEM_GROUPS`, and users named `system:…` that are neither service accounts nor
    /// anonymous.
    System,
    /// All other authenticated users.
    Workload,
    /// Anonymous users. Normally these requests come through kube-apiserver, because an earlier filter rejects anonymous resource
    /// requests that bypass it.
    Anonymous,
}

impl PriorityLevel {
    const LIMITED: [Self; 3] = [Self::System, Self::Workload, Self::Anonymous];

    fn of(info: &RequestInfo, user: &UserInfo) -> Self {
        if info.resource.is_none() || info.is_long_running() || user.in_group(MASTERS) {
            return Self::Exempt;
        }
        let is_component =
            user.name.starts_with(SYSTEM_PREFIX) && !user.name.starts_with(SERVICE_ACCOUNT_PREFIX);
        if user.is_anonymous() {
            Self::Anonymous
        } else if is_component || SYSTEM_GROUPS.iter().any(|group| user.in_group(group)) {
            Self::System
        } else {
            Self::Workload
        }
    }

    const fn as_str(self) -> &'static str {
        match self {
            Self::Exempt => "exempt",
            Self::System => "system",
            Self::Workload => "workload",
            Self::Anonymous => "anonymous",
        }
    }

    /// This level's share of the server's `seats`, and the sizes of its queues.
    fn sizes(self, seats: usize) -> LevelSizes {
        let (percent, queues, hand_size) = match self {
            Self::Exempt => (0, 1, 1),
            Self::System => (30, 16, 4),
            Self::Workload => (60, 64, 4),
            Self::Anonymous => (10, 1, 1),
        };
        LevelSizes {
            seats: (seats.saturating_mul(percent) / 100).max(1),
            queues,
            hand_size,
            queue_length: 50,
        }
    }
}

/// The seats and queues of each level, for either reads or writes; `None` if that kind of request has no limit.
#[derive(Debug)]
struct PriorityLevels(Option<[Queues; 3]>);

impl PriorityLevels {
    fn new(seats: usize) -> Self {
        Self((seats > 0).then(|| PriorityLevel::LIMITED.map(|level| Queues::new(level.sizes(seats)))))
    }

    fn of(&self, level: PriorityLevel) -> Option<&Queues> {
        let at = PriorityLevel::LIMITED
            .iter()
            .position(|limited| *limited == level)?;
        self.0.as_ref()?.get(at)
    }
}

#[derive(Debug)]
pub(super) struct FlowControl {
    reading: PriorityLevels,
    mutating: PriorityLevels,
    hasher: RandomState,
}

/// Holds a request's seat, and counts the request as executing, until it is dropped.
pub(super) struct Admitted {
    _seat: Seat,
    _executing: FlowExecuting,
}

impl FlowControl {
    pub(super) fn new(limits: InFlightLimits, metrics: &Metrics) -> Self {
        for level in PriorityLevel::LIMITED {
            let seats = [limits.reading, limits.mutating].map(|seats| level.sizes(seats).seats);
            metrics.flow().set_seats(level.as_str(), seats.iter().sum());
        }
        Self {
            reading: PriorityLevels::new(limits.reading),
            mutating: PriorityLevels::new(limits.mutating),
            hasher: RandomState::new(),
        }
    }

    /// Waits for a seat, if the request needs one.
    ///
    /// # Errors
    /// 429 if the user's queue is full, or if this request has waited too long.
    pub(super) async fn filter(
        &self,
        state: &RequestState,
        user: &UserInfo,
        deadline: Option<Instant>,
        metrics: &Metrics,
    ) -> Result<Option<Admitted>, ApiError> {
        let level = PriorityLevel::of(&state.info, user);
        let levels = if state.info.is_mutating() {
            &self.mutating
        } else {
            &self.reading
        };
        let Some(queues) = levels.of(level) else {
            metrics.flow().dispatched(level.as_str());
            return Ok(None);
        };
        let waiting = metrics.flow().waiting(level.as_str());
        let latest = state.received + MAX_WAIT;
        let latest = deadline.map_or(latest, |deadline| latest.min(deadline));
        match queues.enter(self.hasher.hash_one(&user.name), latest).await {
            Ok(seat) => Ok(Some(Admitted {
                _seat: seat,
                _executing: waiting.dispatched(),
            })),
            Err(rejection) => {
                waiting.rejected(rejection.as_str());
                let error = ApiError::overloaded();
                if let Some(labels) = &state.labels {
                    metrics.terminated(labels, error.code().as_u16());
                }
                Err(error)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use http::Method;

    use super::*;
    use crate::request::Query;

    fn level(target: &str, name: &str, groups: &[&str]) -> PriorityLevel {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let info = RequestInfo::parse(&Method::GET, path, &Query::parse(query)).unwrap();
        let user = UserInfo {
            name: name.to_owned(),
            groups: groups.iter().map(|group| (*group).to_owned()).collect(),
            ..UserInfo::default()
        };
        PriorityLevel::of(&info, &user)
    }

    #[test]
    fn requests_belong_to_a_level_by_their_user_and_path() {
        let list = "/apis/g/v/rs";
        for (target, name, groups, expected) in [
            (list, "alice", &[][..], PriorityLevel::Workload),
            (list, "alice", &[MASTERS], PriorityLevel::Exempt),
            (list, "system:anonymous", &[], PriorityLevel::Anonymous),
            (list, "system:kube-scheduler", &[], PriorityLevel::System),
            (list, "system:node:n", &["system:nodes"], PriorityLevel::System),
            (
                list,
                "system:serviceaccount:a:b",
                &["system:serviceaccounts:a"],
                PriorityLevel::Workload,
            ),
            (
                list,
                "system:serviceaccount:kube-system:b",
                &["system:serviceaccounts:kube-system"],
                PriorityLevel::System,
            ),
            ("/apis/g/v/rs?watch=1", "alice", &[], PriorityLevel::Exempt),
            ("/apis/g/v", "alice", &[], PriorityLevel::Exempt),
            ("/readyz", "system:anonymous", &[], PriorityLevel::Exempt),
        ] {
            assert_eq!(level(target, name, groups), expected, "{target} {name}");
        }
    }

    #[test]
    fn every_level_has_a_seat_of_each_kind() {
        let levels = PriorityLevels::new(1);
        assert!(
            PriorityLevel::LIMITED
                .iter()
                .all(|level| levels.of(*level).is_some())
        );
        assert!(levels.of(PriorityLevel::Exempt).is_none());
        assert!(PriorityLevels::new(0).of(PriorityLevel::Workload).is_none());
        assert_eq!(PriorityLevel::Workload.sizes(200).seats, 120);
        assert_eq!(PriorityLevel::Anonymous.sizes(usize::MAX).seats, usize::MAX / 100);
    }
}
