//! What members of etcd do that people should know of. The log has the same.

use std::fmt;
use std::time::Duration;

use tokio::sync::broadcast;

/// How many notices wait for a reader; it misses older ones.
const QUEUE: usize = 64;

/// What changed at a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EtcdMemberChange {
    /// It does not serve any more.
    Gone {
        /// What was tried, and what came of it.
        reason: String,
    },
    /// It serves again.
    Serves,
    /// It answers late.
    Slow {
        /// How long it took.
        took: Duration,
    },
    /// It says that etcd is full: deletes only.
    Full,
    /// It says that etcd has space again.
    HasSpace,
    /// It says that the data of a member is corrupt: reads only.
    Corrupt,
    /// It says that the CORRUPT alarm is disarmed.
    Sound,
}

/// A change at a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcdNotice {
    /// The client URL of the member.
    pub endpoint: String,
    /// What changed.
    pub change: EtcdMemberChange,
}

impl fmt::Display for EtcdNotice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let endpoint = &self.endpoint;
        match &self.change {
            EtcdMemberChange::Gone { reason } => {
                write!(f, "etcd member {endpoint} is unavailable: {reason}")
            }
            EtcdMemberChange::Serves => write!(f, "etcd member {endpoint} is available again"),
            EtcdMemberChange::Slow { took } => {
                write!(f, "etcd member {endpoint} is slow: a probe took {took:.1?}")
            }
            EtcdMemberChange::Full => write!(
                f,
                "etcd member {endpoint} raised the NOSPACE alarm: only deletes are accepted"
            ),
            EtcdMemberChange::HasSpace => write!(f, "etcd member {endpoint} has space again"),
            EtcdMemberChange::Corrupt => write!(
                f,
                "etcd member {endpoint} reports the CORRUPT alarm: no write is accepted"
            ),
            EtcdMemberChange::Sound => {
                write!(f, "etcd member {endpoint} no longer reports the CORRUPT alarm")
            }
        }
    }
}

/// Where notices are sent.
#[derive(Debug)]
pub(super) struct Notices(broadcast::Sender<EtcdNotice>);

impl Default for Notices {
    fn default() -> Self {
        Self(broadcast::Sender::new(QUEUE))
    }
}

impl Notices {
    pub(super) fn send(&self, endpoint: &str, change: EtcdMemberChange) {
        let notice = EtcdNotice {
            endpoint: endpoint.to_owned(),
            change,
        };
        // Nobody has to listen.
        let _unheard = self.0.send(notice);
    }

    pub(super) fn receive(&self) -> broadcast::Receiver<EtcdNotice> {
        self.0.subscribe()
    }
}
