//! The settings for surges, which start a pod's replacement before the eviction: the controller's `--surge` mode, and the
//! annotations that override its flags.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use drydock_machinery::interceptors::Declarations;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

use super::DEPLOYMENT_INTERCEPTOR;
use crate::metadata::annotation;

/// Opts in to surges with `"true"`, or out with `"false"`. Set on a pod, a workload, an HPA or a Namespace. On a Deployment or an
/// Argo Rollout, [`ALWAYS`] also lifts the guards; elsewhere that value means `"true"`.
pub const SURGE_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/surge";
/// The value of [`SURGE_ANNOTATION`] that [lifts the guards](super::SurgeOptIn::Always).
pub const ALWAYS: &str = "always";
/// Overrides `--surge-timeout` for one workload or HPA. The leading controller also publishes the flag's value under this key on
/// its Lease.
pub const TIMEOUT_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/surge-timeout";
/// A [`MaxSurge`], on a Deployment, an Argo Rollout or a Namespace.
pub const MAX_SURGE_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/max-surge";
/// The annotations that are read on a workload. Only the first is read on its pods too.
pub const WORKLOAD_ANNOTATIONS: [&str; 3] = [SURGE_ANNOTATION, TIMEOUT_ANNOTATION, MAX_SURGE_ANNOTATION];
/// The default of `--surge-timeout`.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_mins(10);

/// How many characters of an invalid value a message repeats.
const MAX_QUOTED: usize = 64;

/// The value of `--surge`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SurgeMode {
    /// No pod is surged: the built-in interceptors for Deployments, ReplicaSets, StatefulSets and HPAs are off.
    Off,
    /// The Deployment interceptor surges a pod only if its workload has [opted in](super::select).
    #[default]
    Annotated,
    /// Deployments need no opt-in to be surged, but can opt out.
    All,
}

/// The error for a string that is not a [`SurgeMode`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("must be off, annotated or all")]
pub struct UnknownSurgeMode;

impl FromStr for SurgeMode {
    type Err = UnknownSurgeMode;

    fn from_str(text: &str) -> Result<Self, UnknownSurgeMode> {
        let mut modes = [Self::Off, Self::Annotated, Self::All].into_iter();
        modes
            .find(|mode| mode.to_string() == text)
            .ok_or(UnknownSurgeMode)
    }
}

impl fmt::Display for SurgeMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Off => "off",
            Self::Annotated => "annotated",
            Self::All => "all",
        })
    }
}

/// How many pods of a Deployment a drain replaces at a time. It overrides `maxSurge` in the Deployment's strategy.
///
/// If that `maxSurge` is 0, only the workload's own annotation overrides it. The Namespace's annotation and the controller's
/// `--max-surge` do not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MaxSurge {
    /// A number of pods.
    Pods(usize),
    /// A percentage of the replicas.
    Percent(usize),
}

/// The error for a string that is not a [`MaxSurge`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("must be a number of pods or a percentage, such as 3 or 50%")]
pub struct InvalidMaxSurge;

impl MaxSurge {
    /// The number of pods. A percentage is rounded up, as in a rolling update.
    pub const fn of(self, replicas: usize) -> usize {
        match self {
            Self::Pods(pods) => pods,
            Self::Percent(percent) => replicas.saturating_mul(percent).div_ceil(100),
        }
    }
}

impl fmt::Display for MaxSurge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pods(pods) => write!(f, "{pods}"),
            Self::Percent(percent) => write!(f, "{percent}%"),
        }
    }
}

impl FromStr for MaxSurge {
    type Err = InvalidMaxSurge;

    fn from_str(text: &str) -> Result<Self, InvalidMaxSurge> {
        let parsed = match text.strip_suffix('%') {
            Some(percent) => percent.parse().map(Self::Percent),
            None => text.parse().map(Self::Pods),
        };
        parsed.map_err(|_| InvalidMaxSurge)
    }
}

/// An annotation whose value cannot be read. An invalid [`SURGE_ANNOTATION`] opts out, and any other counts as absent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("The annotation {key} {}: {value:?} is not {expected}.", self.effect())]
pub struct InvalidAnnotation {
    key: &'static str,
    value: String,
    expected: &'static str,
}

impl InvalidAnnotation {
    fn effect(&self) -> &'static str {
        if self.key == SURGE_ANNOTATION {
            r#"counts as "false""#
        } else {
            "is ignored"
        }
    }
}

/// A warning for each annotation that is on the pod but not on its workload, and has no effect on a pod.
pub fn misplaced_annotations<'a>(
    pod: &'a ObjectMeta,
    workload: &'a ObjectMeta,
) -> impl Iterator<Item = String> + 'a {
    let has = |object: &ObjectMeta, key: &str| object.annotations.iter().any(|all| all.contains_key(key));
    let misplaced = [TIMEOUT_ANNOTATION, MAX_SURGE_ANNOTATION]
        .into_iter()
        .filter(move |key| has(pod, key) && !has(workload, key));
    misplaced.map(|key| format!("The annotation {key} has no effect in spec.template.metadata. Move it to the workload's own metadata."))
}

/// Whether [`SURGE_ANNOTATION`] opts in or out.
///
/// # Errors
///
/// If it is none of true, false and [`ALWAYS`].
pub fn opt_in(object: &ObjectMeta) -> Result<Option<bool>, InvalidAnnotation> {
    if lifts_guards(object) {
        return Ok(Some(true));
    }
    read(
        object,
        SURGE_ANNOTATION,
        r#""true", "false" or "always""#,
        boolean,
    )
}

/// Whether the pod or pod template opts in, by naming the Deployment interceptor.
pub fn is_named_on(pod: &Value) -> bool {
    Declarations::of_pod(pod).names(DEPLOYMENT_INTERCEPTOR)
}

/// Whether [`SURGE_ANNOTATION`] is [`ALWAYS`].
pub(super) fn lifts_guards(workload: &ObjectMeta) -> bool {
    annotation(workload, SURGE_ANNOTATION).is_some_and(|text| text.trim().eq_ignore_ascii_case(ALWAYS))
}

/// The value of an annotation that is true or false.
pub(crate) fn boolean_annotation(
    object: &ObjectMeta,
    key: &'static str,
) -> Result<Option<bool>, InvalidAnnotation> {
    read(object, key, r#""true" or "false""#, boolean)
}

fn boolean(text: &str) -> Option<bool> {
    text.to_ascii_lowercase().parse().ok()
}

/// The value of [`TIMEOUT_ANNOTATION`].
///
/// # Errors
///
/// If it is not a positive duration.
pub fn timeout(object: &ObjectMeta) -> Result<Option<Duration>, InvalidAnnotation> {
    read(
        object,
        TIMEOUT_ANNOTATION,
        "a positive duration such as 90s or 15m",
        |text| {
            drydock_machinery::duration::parse(text)
                .ok()
                .filter(|timeout| !timeout.is_zero())
        },
    )
}

/// The value of [`MAX_SURGE_ANNOTATION`].
///
/// # Errors
///
/// If it is neither a number nor a percentage.
pub fn max_surge(object: &ObjectMeta) -> Result<Option<MaxSurge>, InvalidAnnotation> {
    let expected = "a number of pods or a percentage, such as 3 or 50%";
    read(object, MAX_SURGE_ANNOTATION, expected, |text| text.parse().ok())
}

fn read<T>(
    object: &ObjectMeta,
    key: &'static str,
    expected: &'static str,
    parse: fn(&str) -> Option<T>,
) -> Result<Option<T>, InvalidAnnotation> {
    let parsed = annotation(object, key).map(|text| {
        parse(text.trim()).ok_or_else(|| InvalidAnnotation {
            key,
            value: text.chars().take(MAX_QUOTED).collect(),
            expected,
        })
    });
    parsed.transpose()
}
