//! The chart's settings that decide what a drain does. The leading controller publishes them on its Lease, for the plugin.

use std::collections::BTreeSet;
use std::str::FromStr;
use std::sync::LazyLock;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

use crate::metadata::annotation;
use crate::node_drain::DeadlineSetting;
use crate::surge::{self, MAX_SURGE_ANNOTATION, MaxSurge, SurgeMode, TIMEOUT_ANNOTATION, WorkloadList};

/// The annotation of the Lease with [`Settings::surge`].
pub const MODE_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/surge-mode";
/// The annotation of the Lease with [`Settings::surge_workloads`].
pub const WORKLOADS_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/surge-workloads";
/// The annotation of the Lease with [`Settings::bridge_deadline`].
pub const DEADLINE_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/bridge-deadline";
const ARGO_ROLLOUTS_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/surge-argo-rollouts";
const GATE_ANNOTATION: &str = "nodemaintenance.coordination.k8s.io/daemonset-gate";

/// How [`Settings::surge`] is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// The controller has published it.
    Published,
    /// It could not be read, so the chart's default is a guess.
    Assumed,
    /// The chart's values set it: the defaults, or a user's file.
    Values,
}

/// The settings, each under the name of the chart's value. [`Default`] gives the chart's defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    pub source: Source,
    /// `surge.mode`.
    pub surge: SurgeMode,
    /// `surge.workloads`; `None` if it is unknown.
    pub surge_workloads: Option<WorkloadList>,
    /// `surge.argoRollouts`.
    pub surges_rollouts: bool,
    /// `surge.maxSurge`.
    pub max_surge: Option<MaxSurge>,
    /// The controller's `--surge-timeout`.
    pub surge_timeout: Duration,
    /// `daemonSetGate.enabled`.
    pub has_gate: bool,
    /// `bridge.deadline`.
    pub bridge_deadline: Option<DeadlineSetting>,
    /// `bridge.mode: off`. Not published, since the webhook's configuration shows it.
    pub is_bridge_off: bool,
    /// `bridge.excludedNamespaces`. Not published either.
    pub unbridged_namespaces: BTreeSet<String>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            source: Source::Values,
            surge: SurgeMode::Annotated,
            surge_workloads: Some(WorkloadList::default()),
            surges_rollouts: true,
            max_surge: None,
            surge_timeout: surge::DEFAULT_TIMEOUT,
            has_gate: false,
            bridge_deadline: Some(DeadlineSetting::Auto),
            is_bridge_off: false,
            unbridged_namespaces: BTreeSet::new(),
        }
    }
}

/// A value that the chart would reject.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{name}: {cause}")]
pub struct InvalidValue {
    name: &'static str,
    cause: String,
}

impl Settings {
    /// The guess for an installation whose settings cannot be read.
    pub fn assumed() -> Self {
        Self {
            source: Source::Assumed,
            surge_workloads: None,
            bridge_deadline: None,
            ..Self::default()
        }
    }

    /// Reads the controller's Lease. `None` if no controller has published its settings there.
    pub fn published(lease: &ObjectMeta) -> Option<Self> {
        let text = |key| annotation(lease, key).unwrap_or_default();
        Some(Self {
            source: Source::Published,
            surge: text(MODE_ANNOTATION).parse().ok()?,
            surge_workloads: text(WORKLOADS_ANNOTATION).parse().ok(),
            surges_rollouts: text(ARGO_ROLLOUTS_ANNOTATION) == "true",
            max_surge: text(MAX_SURGE_ANNOTATION).parse().ok(),
            surge_timeout: surge::timeout(lease)
                .ok()
                .flatten()
                .unwrap_or(surge::DEFAULT_TIMEOUT),
            has_gate: text(GATE_ANNOTATION) == "true",
            bridge_deadline: text(DEADLINE_ANNOTATION).parse().ok(),
            ..Self::default()
        })
    }

    /// The annotations that [`Self::published`] reads. The Lease leaves out an empty one.
    pub fn annotations(&self) -> [(&'static str, String); 7] {
        let argo_rollouts = if self.surges_rollouts { "true" } else { "" };
        [
            (MODE_ANNOTATION, self.surge.to_string()),
            (WORKLOADS_ANNOTATION, self.listed().to_string()),
            (ARGO_ROLLOUTS_ANNOTATION, argo_rollouts.to_owned()),
            (
                MAX_SURGE_ANNOTATION,
                self.max_surge.map_or_default(|limit| limit.to_string()),
            ),
            (
                TIMEOUT_ANNOTATION,
                format!("{}ms", self.surge_timeout.as_millis()),
            ),
            (GATE_ANNOTATION, self.has_gate.to_string()),
            (
                DEADLINE_ANNOTATION,
                self.bridge_deadline.map_or_default(|one| one.to_string()),
            ),
        ]
    }

    /// `surge.workloads`, or no entries if it is unknown.
    pub fn listed(&self) -> &WorkloadList {
        static EMPTY: LazyLock<WorkloadList> = LazyLock::new(WorkloadList::default);
        self.surge_workloads.as_ref().unwrap_or(&EMPTY)
    }

    /// The settings after a `helm upgrade` with these values, which keeps whatever they do not set.
    pub fn with_values(mut self, values: &Value) -> Result<Self, InvalidValue> {
        let values = Values(values);
        if let Some(mode) = values.parsed("surge.mode")? {
            (self.surge, self.source) = (mode, Source::Values);
        }
        if let Some(list) = values.get("surge.workloads") {
            let entries = texts("surge.workloads", list, "NAMESPACE/NAME")?;
            let list = WorkloadList::new(entries).map_err(|cause| invalid("surge.workloads", cause))?;
            self.surge_workloads = Some(list);
        }
        if values.get("surge.maxSurge").is_some() {
            self.max_surge = values.parsed("surge.maxSurge")?;
            if self.max_surge.is_some_and(|limit| limit.of(1) == 0) {
                return Err(invalid("surge.maxSurge", "must be positive"));
            }
        }
        if values.get("bridge.deadline").is_some() {
            self.bridge_deadline = values.parsed("bridge.deadline")?;
        }
        if let Some(list) = values.get("bridge.excludedNamespaces") {
            self.unbridged_namespaces = texts("bridge.excludedNamespaces", list, "names")?
                .into_iter()
                .collect();
        }
        let switch = |name| values.get(name).and_then(Value::as_bool);
        self.surges_rollouts = switch("surge.argoRollouts").unwrap_or(self.surges_rollouts);
        self.has_gate = switch("daemonSetGate.enabled").unwrap_or(self.has_gate);
        self.is_bridge_off = values.text("bridge.mode") == "off";
        Ok(self)
    }
}

/// A file of the chart's values, read by dotted names.
struct Values<'a>(&'a Value);

impl Values<'_> {
    fn get(&self, name: &str) -> Option<&Value> {
        name.split('.').try_fold(self.0, |value, key| value.get(key))
    }

    /// Empty if the value is missing or null.
    fn text(&self, name: &str) -> String {
        match self.get(name) {
            None | Some(Value::Null) => String::new(),
            // YAML reads a bare `off` as false.
            Some(Value::Bool(false)) => "off".to_owned(),
            Some(Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
        }
    }

    /// `None` if the value is missing or empty.
    fn parsed<T: FromStr<Err: ToString>>(&self, name: &'static str) -> Result<Option<T>, InvalidValue> {
        let text = self.text(name);
        let parsed = (!text.is_empty()).then(|| text.parse()).transpose();
        parsed.map_err(|cause| invalid(name, cause))
    }
}

fn texts(name: &'static str, list: &Value, items: &str) -> Result<Vec<String>, InvalidValue> {
    let list: Result<Option<_>, _> = serde_json::from_value(list.clone());
    list.map(Option::unwrap_or_default)
        .map_err(|_| invalid(name, format!("must be a list of {items}")))
}

#[expect(clippy::needless_pass_by_value, reason = "called with the errors of map_err")]
fn invalid(name: &'static str, cause: impl ToString) -> InvalidValue {
    InvalidValue {
        name,
        cause: cause.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use drydock_machinery::codec::yaml;

    use super::*;

    fn with_values(settings: Settings, text: &str) -> Result<Settings, InvalidValue> {
        settings.with_values(&yaml::decode(text.as_bytes()).unwrap().value)
    }

    fn changed() -> Settings {
        let values = "{surge: {mode: all, workloads: [shop/*], argoRollouts: false, maxSurge: 50%}, \
                      bridge: {deadline: 15m}, daemonSetGate: {enabled: true}}";
        with_values(Settings::default(), values).unwrap()
    }

    #[test]
    fn the_defaults_are_those_of_the_chart() {
        let chart = include_str!("../../deploy/chart/values.yaml");
        assert_eq!(with_values(changed(), chart), Ok(Settings::default()));
    }

    #[test]
    fn the_plugin_reads_what_the_controller_publishes() {
        for mut settings in [Settings::default(), changed()] {
            (settings.source, settings.surge_timeout) = (Source::Published, Duration::from_secs(90));
            let annotations = settings.annotations().map(|(key, value)| (key.to_owned(), value));
            let lease = ObjectMeta {
                annotations: Some(
                    annotations
                        .into_iter()
                        .filter(|(_, value)| !value.is_empty())
                        .collect(),
                ),
                ..ObjectMeta::default()
            };
            assert_eq!(Settings::published(&lease), Some(settings));
        }
        assert_eq!(Settings::published(&ObjectMeta::default()), None);
    }

    #[test]
    fn values_change_only_what_they_set() {
        assert_eq!(with_values(changed(), "image: {tag: a}"), Ok(changed()));
        let off = with_values(
            Settings::assumed(),
            "{surge: {mode: off, maxSurge: 3}, bridge: {mode: off}}",
        )
        .unwrap();
        assert_eq!(
            (
                off.source,
                off.surge,
                off.max_surge,
                off.is_bridge_off,
                off.surge_workloads
            ),
            (
                Source::Values,
                SurgeMode::Off,
                Some(MaxSurge::Pods(3)),
                true,
                None
            )
        );
    }

    #[test]
    fn an_invalid_value_is_named() {
        for (name, value) in [
            ("surge.mode", "some"),
            ("surge.maxSurge", "many"),
            ("surge.maxSurge", "0%"),
            ("surge.workloads", "[web]"),
            ("bridge.deadline", "900"),
            ("bridge.excludedNamespaces", "shop"),
        ] {
            let text = format!("{}: {value}}}", name.replace('.', ": {"));
            assert_eq!(with_values(Settings::default(), &text).unwrap_err().name, name);
        }
    }
}
