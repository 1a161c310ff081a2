//! Runs the cluster's `ValidatingAdmissionPolicy` and `MutatingAdmissionPolicy` objects, and the `matchConditions` of webhooks.
//!
//! ```text
//! policy ──► definition ─┐
//! binding ─► definition ─┼─► bound ──► validating, mutating ──► evaluation (threads with large stacks) ──► 403, 422, warnings
//! params ──► params ─────┘                              ▲            │
//!                                         authorizer ───┴── the next `authorizer` check that has no answer yet
//! ```
//!
//! [`definition`] compiles policies, [`params`] finds the parameter objects that bindings refer to, and [`bound`] finds the
//! policies that apply to a write. [`input`] builds the CEL variables, and [`evaluation`] runs the expressions.
//!
//! If this server cannot compile a policy's expressions or decode its binding, the policy's `failurePolicy` applies. The metric
//! `drydock_admission_policies_not_compiled` counts such failures, and an Event on the policy or binding shows the error.

mod bound;
mod cel_inputs;
pub mod conditions;
mod definition;
mod evaluation;
mod evaluation_pool;
mod input;
mod metrics;
pub mod mutating;
mod params;
pub mod validating;

use std::collections::HashSet;
use std::sync::{Arc, Mutex, PoisonError};

use serde_json::Value;

use self::evaluation_pool::EvaluationPool;
use self::metrics::PolicyMetrics;
use self::params::ParamCaches;
use crate::authorization::Authorizer;
use crate::host::{Host, HostEvent};
use crate::registry::resource::metadata_text;

/// The capacity of `reported`, the set that limits events to one for each resourceVersion of a policy or binding. The set is
/// cleared when it is full.
const MAX_REPORTED: usize = 4_096;

/// The state shared by all admission policies.
pub struct PolicyContext {
    host: Arc<dyn Host>,
    authorizer: Arc<Authorizer>,
    params: ParamCaches,
    metrics: PolicyMetrics,
    /// The concurrency pool shared by the evaluations of all policies.
    evaluations: EvaluationPool,
    reported: Mutex<HashSet<String>>,
}

impl PolicyContext {
    /// Creates the context, and registers the metrics of policies.
    #[must_use]
    pub fn new(
        host: Arc<dyn Host>,
        authorizer: Arc<Authorizer>,
        registry: &mut prometheus_client::registry::Registry,
    ) -> Arc<Self> {
        Arc::new(Self {
            params: ParamCaches::new(Arc::clone(&host)),
            metrics: PolicyMetrics::register(registry),
            evaluations: EvaluationPool::for_all_policies(),
            host,
            authorizer,
            reported: Mutex::default(),
        })
    }

    /// Counts an unusable policy or binding in `drydock_admission_policies_not_compiled`. Also logs the error and records an
    /// event, unless this resourceVersion of the object is already in `reported`.
    fn report(&self, object: PolicyIdentity<'_>, problem: PolicyProblem, error: &str) {
        self.metrics.not_compiled(object.kind, object.name);
        let state = format!("{}/{}/{}", object.kind, object.name, object.version);
        {
            let mut reported = self.reported.lock().unwrap_or_else(PoisonError::into_inner);
            if reported.len() >= MAX_REPORTED {
                reported.clear();
            }
            if !reported.insert(state) {
                return;
            }
        }
        let (reason, action) = match problem {
            PolicyProblem::NotCompiled => ("PolicyNotCompiled", "compile"),
            PolicyProblem::Unreadable => ("PolicyBindingNotRead", "read"),
        };
        tracing::error!(kind = object.kind, name = object.name, error, "{reason}");
        let note = format!("Drydock cannot {action} this object, so the failure policy decides: {error}");
        self.host.record_event(HostEvent {
            api_version: "admissionregistration.k8s.io/v1".to_owned(),
            kind: object.kind.to_owned(),
            namespace: String::new(),
            name: object.name.to_owned(),
            uid: object.uid.to_owned(),
            warning: true,
            reason: reason.to_owned(),
            action: action.to_owned(),
            note: note.into(),
        });
    }
}

/// Why a policy or binding cannot be used.
#[derive(Debug, Clone, Copy)]
enum PolicyProblem {
    /// One of the policy's expressions cannot be compiled, or the policy cannot be decoded.
    NotCompiled,
    /// The binding cannot be decoded.
    Unreadable,
}

/// Identifies a policy or binding in events, logs and metrics.
#[derive(Clone, Copy)]
struct PolicyIdentity<'a> {
    kind: &'static str,
    name: &'a str,
    uid: &'a str,
    /// The object's resourceVersion.
    version: &'a str,
}

impl<'a> PolicyIdentity<'a> {
    fn of(kind: &'static str, object: &'a Value) -> Self {
        Self {
            kind,
            name: metadata_text(object, "name"),
            uid: metadata_text(object, "uid"),
            version: metadata_text(object, "resourceVersion"),
        }
    }
}

#[cfg(test)]
mod tests;
