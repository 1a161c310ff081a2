//! Findings of `kubectl drydock check` that a user has accepted, by an annotation or by `--ignore`. They do not affect a
//! workload's predicted outcome.

use std::fmt;
use std::str::FromStr;

use drydock_drain::metadata::annotation;
use drydock_drain::pods::pod_fields;
use k8s_openapi::api::core::v1::Pod;

use crate::checks::{Check, UnknownCheck};
use crate::preflight::input::facts::ClusterFacts;

/// The annotation that accepts findings, on a pod, its namespace, or its Deployment, Argo Rollout or StatefulSet. Its value is
/// `*`, or names of checks separated by commas.
pub const IGNORE_ANNOTATION: &str = "nodemaintenance.coordination.k8s.io/check-ignore";

const ANY: &str = "*";

/// A value of `--ignore`: `CHECK`, `NAMESPACE/WORKLOAD` or `NAMESPACE/WORKLOAD:CHECK`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ignore {
    /// The namespace and the workload. The workload is `*`, `NAME` or `KIND/NAME`.
    workload: Option<(String, String)>,
    check: Option<Check>,
}

/// The error for a text that is not a valid [`Ignore`].
#[derive(Debug, thiserror::Error)]
pub enum InvalidIgnore {
    /// The `CHECK` part names no known check. A text without a `/` is read as a `CHECK`.
    #[error("{0}. To name a workload, write NAMESPACE/NAME, or NAMESPACE/* for all workloads of a namespace")]
    Check(#[from] UnknownCheck),
    /// The namespace or the workload is empty.
    #[error("must be CHECK, NAMESPACE/WORKLOAD or NAMESPACE/WORKLOAD:CHECK")]
    Form,
}

impl FromStr for Ignore {
    type Err = InvalidIgnore;

    fn from_str(text: &str) -> Result<Self, InvalidIgnore> {
        let Some((namespace, rest)) = text.split_once('/') else {
            return Ok(Self {
                workload: None,
                check: Some(text.parse()?),
            });
        };
        let (name, check) = match rest.rsplit_once(':') {
            Some((name, check)) => (name, Some(check.parse()?)),
            None => (rest, None),
        };
        if namespace.is_empty() || name.is_empty() {
            return Err(InvalidIgnore::Form);
        }
        Ok(Self {
            workload: Some((namespace.to_owned(), name.to_owned())),
            check,
        })
    }
}

impl fmt::Display for Ignore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.workload, self.check) {
            (Some((namespace, name)), Some(check)) => write!(f, "{namespace}/{name}:{check}"),
            (Some((namespace, name)), None) => write!(f, "{namespace}/{name}"),
            (None, check) => f.write_str(check.map_or(ANY, Check::as_str)),
        }
    }
}

impl Ignore {
    /// Whether this `--ignore` value accepts a finding of `check` for the workload, which is named as in kubectl:
    /// `deployment/web`.
    pub(crate) fn covers(&self, namespace: &str, workload: &str, check: Check) -> bool {
        let bare = workload.split_once('/').map_or(workload, |(_, name)| name);
        self.check.is_none_or(|own| own == check)
            && self
                .workload
                .as_ref()
                .is_none_or(|(own, name)| own == namespace && [ANY, workload, bare].contains(&name.as_str()))
    }
}

/// The checks that the annotations on the pod, its workload and its namespace accept. An item of `None` accepts all checks.
pub(crate) fn annotated<'a>(
    facts: &'a ClusterFacts,
    pod: &'a Pod,
) -> impl Iterator<Item = Result<Option<Check>, UnknownCheck>> + 'a {
    let workload_and_namespace = [
        facts.workloads.of(pod).map(|workload| &workload.metadata),
        facts.namespace(pod).map(|namespace| &namespace.metadata),
    ];
    let values = workload_and_namespace
        .into_iter()
        .flatten()
        .filter_map(|object| annotation(object, IGNORE_ANNOTATION));
    // Read at most `Check::ALL.len()` entries per annotation, so that a very long annotation is not parsed in full for every
    // finding.
    let words = values
        .chain(pod_fields::annotation(pod, IGNORE_ANNOTATION))
        .flat_map(|value| value.split(',').take(Check::ALL.len()));
    let words = words.map(str::trim).filter(|word| !word.is_empty());
    words.map(|word| (word != ANY).then(|| word.parse()).transpose())
}
