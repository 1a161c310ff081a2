//! The controller's Service: which replica gets a review, and whether the bridge may or must fail open.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use drydock_tests::calls::Caller;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::scenes::story::Calls;

/// How long the manual lets the bridge reject evictions while its calls fail, and while nobody leads.
const PATIENCE: Duration = Duration::from_mins(1);
const LEADERLESS: Duration = Duration::from_mins(5);
/// A replica whose watches have failed for so long is unready, also without a review.
const READY_GRACE: Duration = Duration::from_mins(2);
/// The Lease's duration, after which a replica knows of any fault.
const DETECTION: Duration = Duration::from_secs(15);
/// The bridge answers within this time.
const ANSWER: Duration = Duration::from_secs(1);
const RECOVERY: Duration = Duration::from_secs(30);

pub(crate) fn pod_name(replica: u64) -> String {
    format!("controller-{replica}")
}

#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) replica: u64,
    pub(crate) port: Caller,
    /// The process is gone, although the Service may not know.
    pub(crate) ended: CancellationToken,
}

/// A time in which Drydock cannot work, although kube-apiserver does.
struct Breakage {
    since: Instant,
    until: Instant,
    patience: Duration,
    /// Whether the replicas can see that the server is to blame, and so stay in the Service.
    stays_ready: bool,
    first_review: Option<Instant>,
    /// Whether pods and nodes cannot be read either. The manual gives each pod its own minute then.
    is_by_pod: bool,
    /// By replica, and perhaps by pod.
    first_rejections: BTreeMap<(u64, Option<String>), Instant>,
}

#[derive(Default)]
pub(crate) struct Service {
    pub(crate) endpoints: BTreeMap<u64, Endpoint>,
    /// The replicas that a story has killed, until they are ready again. One that exits by itself has no such excuse.
    pub(crate) killed: BTreeSet<u64>,
    /// The UIDs of the pods whose last review was allowed to fail open.
    pub(crate) failed_open: BTreeSet<String>,
    breakage: Option<Breakage>,
    /// The pod that alone cannot read the Lease, and when it may conclude that nobody leads.
    blind: Option<(String, Range<Instant>)>,
}

impl Service {
    pub(crate) fn breaks(&mut self, calls: Calls, leader: Option<&str>, until: Instant) {
        let patience = match calls {
            Calls::Renewals => {
                let pod = leader.and_then(|identity| identity.split('_').next());
                self.blind = pod.map(|pod| (pod.to_owned(), Instant::now() + LEADERLESS..until + DETECTION));
                return;
            }
            Calls::Elections => LEADERLESS,
            Calls::Server | Calls::PendingServer | Calls::All => PATIENCE,
        };
        self.breakage = Some(Breakage {
            since: Instant::now(),
            until,
            patience,
            stays_ready: calls == Calls::PendingServer,
            first_review: None,
            is_by_pod: calls == Calls::All,
            first_rejections: BTreeMap::new(),
        });
    }

    /// A new process has its own patience.
    pub(crate) fn remove(&mut self, replica: u64) {
        self.endpoints.remove(&replica);
        if let Some(breakage) = &mut self.breakage {
            breakage.first_rejections.retain(|(one, _), _| *one != replica);
        }
    }

    /// Records the end of a review. Returns whether it was one that the replica could no longer reject.
    pub(crate) fn reviewed(&mut self, pod: &str, replica: Option<u64>, is_rejected: bool) -> bool {
        let now = Instant::now();
        let mut may_open = replica.map_or(!self.killed.is_empty(), |replica| self.killed.contains(&replica));
        may_open |= replica
            .zip(self.blind.as_ref())
            .is_some_and(|(replica, (pod, time))| pod_name(replica) == *pod && time.contains(&now));
        let mut must_open = false;
        if let Some(one) = self.breakage.as_mut().filter(|one| now <= one.until + RECOVERY) {
            let first = *one.first_review.get_or_insert(now);
            let is_unready = !one.stays_ready && one.since + one.patience.max(READY_GRACE) <= now + ANSWER;
            let is_over = is_unready || first + one.patience <= now + ANSWER;
            may_open |= is_over;
            must_open = now < one.until
                && match replica {
                    Some(replica) if is_rejected && one.since + DETECTION <= now => {
                        let key = (replica, one.is_by_pod.then(|| pod.to_owned()));
                        one.first_rejections.entry(key).or_insert(now).elapsed() > one.patience + ANSWER
                    }
                    _ => is_over && !is_rejected,
                };
        }
        if may_open {
            self.failed_open.insert(pod.to_owned());
        } else {
            self.failed_open.remove(pod);
        }
        must_open
    }
}
