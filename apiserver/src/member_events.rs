//! Records Kubernetes Events about the members of this server's etcd, so that operators see which member is down, slow or full.
//!
//! The Events are attached to the `APIService` of Drydock's newest API version, because that API fails when etcd fails. For a
//! flapping member, each replica of this server records at most one Event per reason each minute. The server's log still has
//! every change.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::backend::{EtcdMemberChange, EtcdNotice};
use crate::host::{Host, HostEvent};

/// The shortest time between two Events with the same reason about the same etcd member.
const MIN_EVENT_INTERVAL: Duration = Duration::from_mins(1);

/// Records an Event for each received change of an etcd member, except repeats within `MIN_EVENT_INTERVAL`. Runs until `stopped`
/// is cancelled or the channel of `notices` closes.
pub(crate) async fn run(mut notices: Receiver<EtcdNotice>, host: Arc<dyn Host>, stopped: CancellationToken) {
    let mut reported = LastReported::default();
    loop {
        let notice = tokio::select! {
            () = stopped.cancelled() => return,
            notice = notices.recv() => notice,
        };
        match notice {
            Ok(notice) => {
                if reported.is_due(&notice, Instant::now()) {
                    host.record_event(event(&notice));
                }
            }
            Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => return,
        }
    }
}

/// When an Event was last recorded, by etcd endpoint and reason. The number of endpoints bounds the map's size.
#[derive(Default)]
struct LastReported(HashMap<(String, &'static str), Instant>);

impl LastReported {
    fn is_due(&mut self, notice: &EtcdNotice, now: Instant) -> bool {
        let last = self.0.entry((notice.endpoint.clone(), reason(&notice.change)));
        match last {
            std::collections::hash_map::Entry::Vacant(entry) => {
                entry.insert(now);
                true
            }
            std::collections::hash_map::Entry::Occupied(mut entry) => {
                let is_due = now.duration_since(*entry.get()) >= MIN_EVENT_INTERVAL;
                if is_due {
                    entry.insert(now);
                }
                is_due
            }
        }
    }
}

fn reason(change: &EtcdMemberChange) -> &'static str {
    match change {
        EtcdMemberChange::Gone { .. } => "EtcdMemberGone",
        EtcdMemberChange::Serves => "EtcdMemberServes",
        EtcdMemberChange::Slow { .. } => "EtcdMemberSlow",
        EtcdMemberChange::Full => "EtcdFull",
        EtcdMemberChange::HasSpace => "EtcdHasSpace",
        EtcdMemberChange::Corrupt => "EtcdCorrupt",
        EtcdMemberChange::Sound => "EtcdSound",
    }
}

fn event(notice: &EtcdNotice) -> HostEvent {
    let is_warning = !matches!(
        notice.change,
        EtcdMemberChange::Serves | EtcdMemberChange::HasSpace | EtcdMemberChange::Sound
    );
    HostEvent::about_server(is_warning, reason(&notice.change), "Probe", notice.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gone(endpoint: &str, reason: &str) -> EtcdNotice {
        EtcdNotice {
            endpoint: endpoint.to_owned(),
            change: EtcdMemberChange::Gone {
                reason: reason.to_owned(),
            },
        }
    }

    #[test]
    fn events_name_the_member() {
        let found = event(&gone("https://a:2379", "timeout"));
        assert!(found.warning && found.reason == "EtcdMemberGone");
        let start = "etcd member https://a:2379 is unavailable: timeout";
        assert!(found.note.starts_with(start), "{found:?}");
        let back = EtcdNotice {
            change: EtcdMemberChange::Serves,
            ..gone("https://a:2379", "")
        };
        assert!(!event(&back).warning);
    }

    #[test]
    fn every_change_is_an_event_of_its_own_that_names_the_member() {
        let took = Duration::from_millis(1530);
        for (change, reason, warning, note) in [
            (
                EtcdMemberChange::Slow { took },
                "EtcdMemberSlow",
                true,
                "is slow: a probe took 1.5s",
            ),
            (
                EtcdMemberChange::Serves,
                "EtcdMemberServes",
                false,
                "is available again",
            ),
            (
                EtcdMemberChange::Full,
                "EtcdFull",
                true,
                "raised the NOSPACE alarm: only deletes are accepted",
            ),
            (
                EtcdMemberChange::HasSpace,
                "EtcdHasSpace",
                false,
                "has space again",
            ),
        ] {
            let found = event(&EtcdNotice {
                endpoint: "https://a:2379".to_owned(),
                change,
            });
            assert_eq!((found.reason.as_str(), found.warning), (reason, warning));
            assert_eq!(*found.note, format!("etcd member https://a:2379 {note}"));
        }
    }

    #[test]
    fn a_member_that_comes_and_goes_is_reported_once_a_minute() {
        let (mut reported, began) = (LastReported::default(), Instant::now());
        let mut is_due =
            |endpoint, seconds| reported.is_due(&gone(endpoint, "x"), began + Duration::from_secs(seconds));
        assert_eq!(
            [
                ("a", 0),
                ("a", 59),
                ("b", 59),
                ("a", 60),
                ("a", 61),
                ("b", 118),
                ("b", 119)
            ]
            .map(|(endpoint, seconds)| is_due(endpoint, seconds)),
            [true, false, true, true, false, false, true]
        );
    }
}
