//! The alerts that a rollout's gate ignores. They are pending or firing because a rollout runs or waits, so they would block the
//! rollout.

/// The label matcher for all other alerts.
pub const OTHER_ALERTS: &str = r#"alertname!~"DrydockRollout.*|DrydockDrainStuck""#;
/// The same, as the plugin stored it up to release 0.7.
const RELEASED_OTHER_ALERTS: &str = r#"alertname!~"DrydockRollout.*""#;

/// Updates a query that an earlier plugin stored, so that it also ignores the alerts that were added since.
#[must_use]
pub fn with_current_exclusions(query: &str) -> String {
    query.replace(RELEASED_OTHER_ALERTS, OTHER_ALERTS)
}
