//! The Prometheus alerts that must not block a NodeRollout.
//!
//! The kubectl plugin's `--block-on-alerts` adds a *gate* to a rollout: a check that must pass before the rollout goes on. That
//! gate ignores Drydock's alerts about rollouts, and `DrydockDrainStuck`, which is pending in every drain. Otherwise the rollout
//! would block itself.

/// The label matcher that excludes those alerts.
pub const OTHER_ALERTS: &str = r#"alertname!~"DrydockRollout.*|DrydockDrainStuck""#;
/// [`OTHER_ALERTS`] as the kubectl plugin stored it in rollouts up to release 0.7.
const RELEASED_OTHER_ALERTS: &str = r#"alertname!~"DrydockRollout.*""#;

/// Updates a query that an earlier plugin stored, so that it also ignores the alerts that were added since.
pub fn with_current_exclusions(query: &str) -> String {
    query.replace(RELEASED_OTHER_ALERTS, OTHER_ALERTS)
}
