//! Checks whether scheduled backups are failing, from the Events that Drydock's server records on its `APIService`.

use drydock_analysis::installation::components;
use drydock_drain::text::times::ago;
use jiff::Timestamp;

use super::{Check, Facts, Finding, Fix, SERVER};

const CHECK: Check = Check("Backups");
const FAILED: &str = "BackupFailed";
/// The reason of the Event that reports a successful backup after a failure.
const TAKEN: &str = "BackupTaken";

pub(super) fn check(facts: &Facts) -> Option<Finding> {
    let events = match &facts.server_events {
        Ok(events) => events,
        Err(error) => {
            components::flag(&facts.workload(SERVER)?.spec.template, "--backup-interval")?;
            return Some(if error.is_forbidden() {
                CHECK.skipped(
                    "You may not list Events in the namespace kube-system, which report failed backups.",
                )
            } else {
                CHECK.unread("Events about backups", error)
            });
        }
    };
    let (at, latest) = events
        .iter()
        .filter(|event| matches!(event.reason.as_deref(), Some(FAILED | TAKEN)))
        .filter_map(|event| Some((event.event_time.as_ref()?.0, event)))
        .max_by_key(|(at, _)| *at)?;
    // Ignore an Event from before the server's start. The cause may have been fixed since, for example by a restore, and the
    // restarted server records a new Event if its backups still fail. If the start time is unknown, trust the Event only while
    // the API responds, since the Event may come from an earlier server.
    let is_current = server_start(facts).map_or(facts.api.is_ok(), |start| at >= start);
    (latest.reason.as_deref() == Some(FAILED) && is_current).then(|| {
        let (age, cause) = (ago(Some(at), facts.now), latest.message.as_deref().unwrap_or_default());
        CHECK.warning(
            format!("The last scheduled backup failed {age} ago: {cause}"),
            Fix::advice(
                "If the store was lost and the existing backups come from it, restore one of them. For other causes, \
                 see DrydockBackupOverdue in docs/operations/alerts.md.",
            ),
        )
    })
}

fn server_start(facts: &Facts) -> Option<Timestamp> {
    let pods = facts.pods.iter().flatten();
    pods.filter(|pod| components::component(pod) == Some(SERVER))
        .filter_map(components::started)
        .max()
}
