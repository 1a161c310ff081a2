//! Delays the planning of NodeMaintenances briefly, so that a burst of watch events leads to one plan. Some changes, such as one
//! to a maintenance's spec, skip the delay.

use std::time::Duration;

use drydock_client::nodemaintenance::NodeMaintenance;
use tokio::sync::Notify;

use crate::runtime::informer::Change;

const DELAY: Duration = Duration::from_millis(200);

/// The delay before a plan.
#[derive(Debug, Default)]
pub(crate) struct Debounce(Notify);

impl Debounce {
    /// Waits until the next plan is due.
    pub(crate) async fn wait(&self) {
        tokio::select! {
            () = tokio::time::sleep(DELAY) => {}
            () = self.0.notified() => {}
        }
    }

    /// Ends the current or the next wait if a maintenance was created or deleted, or its spec or finalizers changed.
    pub(crate) fn changed(&self, change: &Change<NodeMaintenance>) {
        let is_minor_update = matches!((&change.old, &change.new), (Some(old), Some(new))
            if old.spec == new.spec
                && old.metadata.deletion_timestamp == new.metadata.deletion_timestamp
                && old.metadata.finalizers == new.metadata.finalizers);
        if !is_minor_update {
            self.0.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::typed;
    use serde_json::json;
    use std::sync::Arc;

    #[tokio::test(start_paused = true)]
    async fn a_change_of_spec_does_not_wait_and_one_of_status_does() {
        let debounce = Debounce::default();
        for (new, expected) in [
            (json!({"spec": {"stage": "Complete"}}), Duration::ZERO),
            (
                json!({"metadata": {"deletionTimestamp": "1970-01-01T00:00:00Z"}}),
                Duration::ZERO,
            ),
            (json!({"status": {"drainedNodes": 1}}), DELAY),
        ] {
            debounce.changed(&Change {
                old: Some(Arc::default()),
                new: Some(Arc::new(typed(new))),
            });
            let begun = tokio::time::Instant::now();
            debounce.wait().await;
            assert_eq!(begun.elapsed(), expected);
        }
    }
}
