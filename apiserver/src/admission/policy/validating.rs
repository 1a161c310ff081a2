//! Runs the cluster's `ValidatingAdmissionPolicy` objects, and applies the `validationActions` of their bindings.

use std::collections::BTreeMap;
use std::sync::Arc;

use drydock_machinery::policy_expression::{AccessCheck, Decisions, Input, Value as Cel};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde::Serialize;

use super::bound::{self, BoundPolicies, FailedOpen, Invocation, PolicyMisconfiguration, VALUE_SEPARATOR};
use super::cel_inputs::CelInputs;
use super::definition::{self, Binding, PolicyDefinition, ValidatingPrograms};
use super::evaluation::{self, ConditionsOutcome, PolicyResults, ValidationOutcome};
use super::metrics::Action;
use super::{PolicyContext, PolicyProblem};
use crate::admission::PluginName;
use crate::admission::attributes::AdmissionAttributes;
use crate::admission::plugin::{Plugin, ValidatingPlugin};
use crate::error::{ApiError, PolicyReason};
use crate::host::HostKind;

const POLICIES: HostKind = HostKind::of_admission(
    "validatingadmissionpolicies",
    "ValidatingAdmissionPolicy",
    &["v1"],
);
const BINDINGS: HostKind = HostKind::of_admission(
    "validatingadmissionpolicybindings",
    "ValidatingAdmissionPolicyBinding",
    &["v1"],
);
/// The most failed validations that the audit annotation `validation_failure` lists.
const MAX_AUDITED: usize = 50;

/// The plugin that runs the cluster's `ValidatingAdmissionPolicy` objects.
pub struct ValidatingPolicies(BoundPolicies<ValidatingPrograms>);

impl ValidatingPolicies {
    /// Starts watching policies and bindings; `None` in standalone mode, which has no policies.
    pub fn new(context: &Arc<PolicyContext>) -> Option<Self> {
        let (policies, bindings) = (
            (POLICIES, definition::parse_validating as fn(&_) -> _),
            (BINDINGS, definition::validating_binding as fn(&_) -> _),
        );
        BoundPolicies::new(context, PluginName::ValidatingAdmissionPolicy, policies, bindings).map(Self)
    }
}

impl ValidatingPlugin for ValidatingPolicies {
    fn plugin(&self) -> &dyn Plugin {
        &self.0
    }

    fn validate<'a>(
        &'a self,
        attributes: &'a AdmissionAttributes<'_>,
    ) -> BoxFuture<'a, Result<(), ApiError>> {
        async move {
            let context = &*self.0.context;
            let mut dispatch = ValidatingPass {
                context,
                attributes,
                inputs: CelInputs::new(context, attributes),
                decisions: Arc::default(),
                denied: None,
                annotations: BTreeMap::new(),
                audited: Vec::new(),
                failed_open: FailedOpen::of_validations(),
            };
            for found in self.0.invocations_for(attributes).await {
                match found {
                    Ok(invocation) => dispatch.invoke(&invocation).await?,
                    Err(misconfiguration) => dispatch.misconfigured(&misconfiguration),
                }
            }
            dispatch.finish()
        }
        .boxed()
    }
}

/// The evaluation of all policies for one write.
struct ValidatingPass<'a> {
    context: &'a PolicyContext,
    attributes: &'a AdmissionAttributes<'a>,
    inputs: CelInputs<'a>,
    decisions: Arc<Decisions>,
    /// The first rejection.
    denied: Option<ApiError>,
    /// The values of audit annotations, by key.
    annotations: BTreeMap<String, Vec<String>>,
    audited: Vec<AuditedFailure>,
    failed_open: FailedOpen,
}

/// A failed validation, as listed in the audit annotation `validation_failure`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct AuditedFailure {
    message: String,
    policy: String,
    binding: String,
    expression_index: usize,
    validation_actions: Vec<String>,
}

type Policy = bound::Policy<ValidatingPrograms>;

impl ValidatingPass<'_> {
    async fn invoke(&mut self, invocation: &Invocation<ValidatingPrograms>) -> Result<(), ApiError> {
        let policy = &invocation.policy;
        let uses_namespace_object = policy.compiled.uses_namespace_object;
        let mut input = self
            .inputs
            .input(&invocation.endpoint, uses_namespace_object)
            .await?;
        let params = invocation.params.as_deref();
        input.set("params", params.map_or(Cel::Null, Cel::from_json));
        let findings = self.evaluate(policy, input).await?;
        self.apply_validation_actions(&policy.compiled, invocation.binding(), findings);
        Ok(())
    }

    async fn evaluate(&mut self, policy: &Arc<Policy>, input: Input) -> Result<PolicyResults, ApiError> {
        let own = Arc::clone(policy);
        let without_namespace = {
            let mut input = input.clone();
            input.set("namespaceObject", Cel::Null);
            input
        };
        let work =
            move |decisions: &Decisions| evaluate(&own.compiled, &input, &without_namespace, decisions);
        let user = self.attributes.write().caller.user;
        let pool = &policy.compiled.pool;
        let outcome = evaluation::run(self.context, pool, user, &mut self.decisions, work).await?;
        Ok(match outcome {
            Ok(findings) => findings,
            Err(error) => {
                let identity = policy.compiled.identity();
                self.context.report(identity, PolicyProblem::NotCompiled, &error);
                PolicyResults {
                    validations: vec![ValidationOutcome::Failed(error)],
                    annotations: Vec::new(),
                }
            }
        })
    }

    /// Applies the binding's `validationActions` to the policy's results, and collects the policy's audit annotations.
    fn apply_validation_actions(
        &mut self,
        policy: &PolicyDefinition<ValidatingPrograms>,
        binding: &Binding,
        findings: PolicyResults,
    ) {
        let (name, bound) = (policy.name(), binding.name());
        for (index, finding) in findings.validations.into_iter().enumerate() {
            let (message, reason, failed) = match finding {
                ValidationOutcome::Passed => {
                    self.context.metrics.validated(name, bound, Action::Allow, false);
                    continue;
                }
                ValidationOutcome::Failed(_) if policy.ignores_failures => {
                    self.context.metrics.validated(name, bound, Action::Allow, true);
                    continue;
                }
                ValidationOutcome::Failed(message) => (message, None, true),
                ValidationOutcome::Denied(message, reason) => (message, reason, false),
            };
            for action in &binding.actions {
                let action = match action.as_str() {
                    "Deny" => {
                        self.deny(policy, Some(bound), &message, reason.as_deref());
                        Action::Deny
                    }
                    "Warn" => {
                        self.attributes.warn(format!(
                            "Validation failed for ValidatingAdmissionPolicy '{name}' with binding '{bound}': {message}"
                        ));
                        Action::Warn
                    }
                    "Audit" => {
                        self.audited.push(AuditedFailure {
                            message: message.clone(),
                            policy: name.to_owned(),
                            binding: bound.to_owned(),
                            expression_index: index,
                            validation_actions: binding.actions.clone(),
                        });
                        Action::Audit
                    }
                    _ => continue,
                };
                self.context.metrics.validated(name, bound, action, failed);
            }
        }
        for (key, value) in findings.annotations {
            match value {
                Ok(mut value) => {
                    bound::truncate_annotation(&mut value);
                    let values = self.annotations.entry(format!("{name}/{key}")).or_default();
                    if !values.contains(&value) {
                        values.push(value);
                    }
                }
                Err(_) if policy.ignores_failures => {}
                Err(error) => self.deny(policy, Some(bound), &error, None),
            }
        }
    }

    fn misconfigured(&mut self, misconfiguration: &PolicyMisconfiguration<ValidatingPrograms>) {
        let policy = &misconfiguration.policy.compiled;
        let binding = misconfiguration.binding();
        let action = policy.action_of_failure();
        let metrics = &self.context.metrics;
        metrics.validated(policy.name(), binding.unwrap_or_default(), action, true);
        match action {
            Action::Deny => self.deny(policy, binding, &misconfiguration.text(), None),
            _ => self.failed_open.add(misconfiguration),
        }
    }

    /// Rejects the write, unless it is rejected already: the client gets the first rejection.
    fn deny(
        &mut self,
        policy: &PolicyDefinition<ValidatingPrograms>,
        binding: Option<&str>,
        message: &str,
        reason: Option<&str>,
    ) {
        if self.denied.is_some() {
            return;
        }
        let name = policy.name();
        let message = match binding {
            Some(binding) => {
                format!(
                    "ValidatingAdmissionPolicy '{name}' with binding '{binding}' denied request: {message}"
                )
            }
            None => format!("ValidatingAdmissionPolicy '{name}' denied request: {message}"),
        };
        let reason = PolicyReason::of(reason);
        self.denied = Some(
            self.attributes
                .forbidden(&message)
                .denied_by_policy(reason, message),
        );
    }

    fn finish(mut self) -> Result<(), ApiError> {
        for (key, values) in self.annotations {
            self.attributes
                .audit()
                .annotate(key, values.join(VALUE_SEPARATOR));
        }
        self.failed_open.annotate(self.attributes);
        if !self.audited.is_empty() {
            self.audited.truncate(MAX_AUDITED);
            let text = serde_json::to_string(&self.audited).map_err(ApiError::internal)?;
            let key = "validation.policy.admission.k8s.io/validation_failure";
            self.attributes.audit().annotate(key, text);
        }
        self.denied.map_or(Ok(()), Err)
    }
}

/// Evaluates a policy. The inner error is a compile error; the outer error is an authorization check that must be answered first.
fn evaluate(
    definition: &PolicyDefinition<ValidatingPrograms>,
    input: &Input,
    without_namespace: &Input,
    decisions: &Decisions,
) -> Result<Result<PolicyResults, String>, Box<AccessCheck>> {
    let programs = match definition.programs() {
        Ok(programs) => programs,
        Err(error) => return Ok(Err(error)),
    };
    let conditions = evaluation::conditions(
        &programs.conditions,
        &programs.composed,
        without_namespace,
        decisions,
    )?;
    Ok(Ok(match conditions {
        ConditionsOutcome::Met => evaluation::validate(&programs, input, decisions)?,
        ConditionsOutcome::NotMet => PolicyResults::default(),
        ConditionsOutcome::Failed(_) if definition.ignores_failures => PolicyResults::default(),
        ConditionsOutcome::Failed(error) => PolicyResults {
            validations: vec![ValidationOutcome::Failed(error)],
            annotations: Vec::new(),
        },
    }))
}
