//! Calls the cluster's admission webhooks that match a write, and applies their responses.
//!
//! Mutating webhooks are called in sequence, each with the result of the previous one. Validating webhooks are called
//! concurrently, with the final object. Messages, codes and audit annotations follow kube-apiserver's [mutating] and [validating]
//! dispatchers, since users and programs rely on them. Start at [`MutatingWebhooks`] and [`ValidatingWebhooks`]; [`review`]
//! encodes the `AdmissionReview` and validates the response.
//!
//! [mutating]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apiserver/pkg/admission/plugin/webhook/mutating/dispatcher.go
//! [validating]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apiserver/pkg/admission/plugin/webhook/validating/dispatcher.go

mod credentials;
mod hook;
pub mod review;

use std::sync::Arc;

use bytes::Bytes;
use drydock_machinery::patch::{self, PatchError};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all};
use http::{HeaderMap, HeaderValue, header};
use serde_json::{Value, json};
use tokio::time::Instant;

pub use self::credentials::{KubeconfigProblem, UserProblem, WebhookCredentials};
use self::hook::{CompiledWebhook, WebhookCompiler};
use self::review::{ReviewVersion, WebhookResponse, WebhookResponseError, denial, review_request};
use super::attributes::AdmissionAttributes;
use super::compiled::CompiledCache;
use super::conditions::{ConditionCompiler, MatchConditionsVerdict};
use super::enabled::PluginName;
use super::matching::operation;
use super::plugin::{MutatingPass, MutatingPlugin, Plugin, ValidatingPlugin};
use crate::error::ApiError;
use crate::host::{HostKind, KindCache};
use crate::http::client::Client;
use crate::metrics::admission::{AdmissionCall, AdmissionMetrics, RejectedBy};
use crate::registry::admission::WriteAttributes;
use crate::registry::endpoint::Endpoint;
use crate::request::AuditLevel;
use crate::telemetry::spans;

/// The Kubernetes kind that configures mutating webhooks.
pub const MUTATING: HostKind = HostKind::of_admission(
    "mutatingwebhookconfigurations",
    "MutatingWebhookConfiguration",
    &["v1"],
);
/// The Kubernetes kind that configures validating webhooks.
pub const VALIDATING: HostKind = HostKind::of_admission(
    "validatingwebhookconfigurations",
    "ValidatingWebhookConfiguration",
    &["v1"],
);
/// The same `User-Agent` that kube-apiserver sends to webhooks.
const USER_AGENT: &str = "kube-apiserver-admission";
/// The size limit of a webhook's response, in bytes. It leaves room for a base64-encoded patch that replaces a 3 MiB object.
const MAX_RESPONSE_BYTES: usize = 8 * 1024 * 1024;

/// All mutating webhooks, or all validating webhooks.
struct Webhooks {
    name: PluginName,
    step: &'static str,
    configurations: CompiledCache<Vec<CompiledWebhook>>,
    client: Arc<Client>,
    metrics: AdmissionMetrics,
}

/// Calls mutating webhooks.
pub struct MutatingWebhooks(Webhooks);

/// Calls validating webhooks.
pub struct ValidatingWebhooks(Webhooks);

/// Why a webhook has not admitted a request.
enum WebhookFailure {
    /// The call failed, so `failurePolicy` decides. In the error message, this text follows the webhook's name.
    Call(String),
    /// The webhook denied the request with this error.
    Denied(ApiError),
    /// The request fails regardless of `failurePolicy`, for example because the webhook's patch cannot be applied.
    Internal(ApiError),
}

impl WebhookFailure {
    fn internal(text: impl std::fmt::Display) -> Self {
        Self::Internal(ApiError::internal(text))
    }
}

/// The dependencies of the plugin that calls mutating webhooks, or of the one that calls validating webhooks.
#[derive(Clone)]
pub struct WebhookContext {
    /// The HTTP client that calls the webhooks.
    pub client: Arc<Client>,
    /// Counts the calls.
    pub metrics: AdmissionMetrics,
    /// Compiles the webhooks' `matchConditions`.
    pub conditions: Arc<dyn ConditionCompiler>,
    /// The credentials that this server presents to webhooks.
    pub credentials: Arc<WebhookCredentials>,
}

impl MutatingWebhooks {
    /// Creates the plugin. `source_cache` is the watch cache of the cluster's mutating webhook configurations.
    pub fn new(source_cache: Arc<KindCache>, context: WebhookContext) -> Self {
        let name = PluginName::MutatingAdmissionWebhook;
        Self(Webhooks::new(name, "admit", source_cache, context))
    }
}

impl ValidatingWebhooks {
    /// Creates the plugin. `source_cache` is the watch cache of the cluster's validating webhook configurations.
    pub fn new(source_cache: Arc<KindCache>, context: WebhookContext) -> Self {
        let name = PluginName::ValidatingAdmissionWebhook;
        Self(Webhooks::new(name, "validating", source_cache, context))
    }
}

impl Webhooks {
    fn new(
        name: PluginName,
        step: &'static str,
        source_cache: Arc<KindCache>,
        context: WebhookContext,
    ) -> Self {
        let compiler = WebhookCompiler::new(context.conditions, context.credentials);
        Self {
            name,
            step,
            configurations: CompiledCache::new(source_cache, move |object| compiler.compile(object)),
            client: context.client,
            metrics: context.metrics,
        }
    }

    fn call_labels<'a>(
        &self,
        hook: &'a CompiledWebhook,
        attributes: &AdmissionAttributes<'_>,
    ) -> AdmissionCall<'a> {
        AdmissionCall {
            name: &hook.name,
            step: self.step,
            operation: operation(attributes.operation()),
        }
    }

    /// The endpoint whose API version is used to send the write to `hook`; `None` if the webhook is skipped for this write.
    async fn matched_endpoint(
        &self,
        hook: &CompiledWebhook,
        attributes: &AdmissionAttributes<'_>,
    ) -> Result<Option<Endpoint>, ApiError> {
        let Some(endpoint) = hook.matcher.find(attributes).await? else {
            return Ok(None);
        };
        let Some(conditions) = &hook.conditions else {
            return Ok(Some(endpoint));
        };
        let started = Instant::now();
        let verdict = conditions.evaluate(attributes, &endpoint).await;
        let (excluded, failed) = (
            verdict == MatchConditionsVerdict::NotMet,
            matches!(verdict, MatchConditionsVerdict::Failed(_)),
        );
        let call = self.call_labels(hook, attributes);
        self.metrics
            .conditions(call, "webhook", excluded, failed, started.elapsed());
        match verdict {
            MatchConditionsVerdict::Met => Ok(Some(endpoint)),
            MatchConditionsVerdict::NotMet => Ok(None),
            MatchConditionsVerdict::Failed(text) if hook.fails_open => {
                tracing::warn!(webhook = hook.name, text, "match conditions failed: not called");
                Ok(None)
            }
            MatchConditionsVerdict::Failed(text) => Err(attributes.forbidden(text)),
        }
    }

    /// Calls a webhook. Passes the response's warnings on to the client, and its audit annotations to the request's audit event.
    async fn call_webhook(
        &self,
        hook: &CompiledWebhook,
        attributes: &AdmissionAttributes<'_>,
        endpoint: &Endpoint,
        is_mutating: bool,
    ) -> Result<WebhookResponse, WebhookFailure> {
        if attributes.write().dry_run && !hook.allows_dry_run {
            return Err(WebhookFailure::Internal(ApiError::bad_request(format!(
                "admission webhook {:?} does not support dry run",
                hook.name
            ))));
        }
        let version = hook.version.ok_or_else(|| {
            let text = "webhook does not accept known AdmissionReview versions (v1, v1beta1)";
            WebhookFailure::Call(format!("could not create admission objects: {text}"))
        })?;
        let uid = uuid::Uuid::new_v4().to_string();
        let body = review_request(attributes, endpoint, version, &uid).map_err(WebhookFailure::Internal)?;
        let name = if is_mutating {
            "Call mutating webhook"
        } else {
            "Call validating webhook"
        };
        let exchange = self.exchange(hook, body, version, &uid, is_mutating);
        let answer = spans::in_child_span(name, exchange).await;
        let answer = answer.map_err(|error| WebhookFailure::Call(error.to_string()))?;
        for (key, value) in &answer.audit_annotations {
            attributes
                .audit()
                .annotate(format!("{}/{key}", hook.name), value.as_str());
        }
        for warning in &answer.warnings {
            attributes.warn(warning.as_str());
        }
        if answer.allowed {
            Ok(answer)
        } else {
            Err(WebhookFailure::Denied(denial(&hook.name, answer.status)))
        }
    }

    async fn exchange(
        &self,
        hook: &CompiledWebhook,
        body: Bytes,
        version: ReviewVersion,
        uid: &str,
        is_mutating: bool,
    ) -> Result<WebhookResponse, WebhookResponseError> {
        let address = hook
            .address
            .as_ref()
            .map_err(|problem| WebhookResponseError::Call(format!("could not get REST client: {problem}")))?;
        let deadline = Instant::now() + hook.timeout;
        let path = address.path(hook.timeout);
        let mut headers = HeaderMap::new();
        headers.insert(header::USER_AGENT, HeaderValue::from_static(USER_AGENT));
        spans::propagate(&mut headers);
        let response = self
            .client
            .post(
                &address.target,
                &path,
                &headers,
                body,
                MAX_RESPONSE_BYTES,
                deadline,
            )
            .await
            .map_err(|error| {
                WebhookResponseError::Call(format!("Post \"{}\": {error}", address.url(hook.timeout)))
            })?;
        review::read(
            response.code,
            &response.headers,
            &response.body,
            version,
            uid,
            is_mutating,
        )
    }

    /// Records a call's outcome in the metrics, and applies `failurePolicy`. `Ok(None)` means that the call failed open.
    fn apply_failure_policy<T>(
        &self,
        hook: &CompiledWebhook,
        attributes: &AdmissionAttributes<'_>,
        started: Instant,
        result: Result<T, WebhookFailure>,
    ) -> Result<Option<T>, ApiError> {
        let call = self.call_labels(hook, attributes);
        let (code, by) = match &result {
            Ok(_) => (200, None),
            Err(WebhookFailure::Call(_)) => (500, Some(RejectedBy::Call)),
            Err(WebhookFailure::Denied(error)) => (error.status().code, Some(RejectedBy::Webhook)),
            Err(WebhookFailure::Internal(_)) => (500, Some(RejectedBy::Internal)),
        };
        let goes_on = result.is_ok() || matches!(result, Err(WebhookFailure::Call(_))) && hook.fails_open;
        self.metrics.called(call, code, !goes_on, started.elapsed());
        if let Some(by) = by.filter(|_| !goes_on) {
            let code = if by == RejectedBy::Internal { 0 } else { code };
            self.metrics.rejected(call, by, code);
        }
        match result {
            Ok(answer) => Ok(Some(answer)),
            Err(WebhookFailure::Call(text)) => {
                tracing::warn!(
                    webhook = hook.name,
                    configuration = hook.configuration,
                    fails_open = hook.fails_open,
                    text,
                    "calling a webhook failed"
                );
                if hook.fails_open {
                    self.metrics.failed_open(call);
                    return Ok(None);
                }
                Err(ApiError::internal(format_args!(
                    "failed calling webhook {:?}: {text}",
                    hook.name
                )))
            }
            Err(WebhookFailure::Denied(error) | WebhookFailure::Internal(error)) => Err(error),
        }
    }

    /// Calls a mutating webhook and applies its patch. Returns whether the object changed.
    async fn mutate(
        &self,
        hook: &CompiledWebhook,
        mutation: &mut MutatingPass<'_>,
        endpoint: &Endpoint,
        suffix: &str,
    ) -> Result<bool, WebhookFailure> {
        let answer = self
            .call_webhook(hook, &mutation.attributes, endpoint, true)
            .await?;
        let is_empty = |patch: &[u8]| match serde_json::from_slice::<Value>(patch) {
            Ok(Value::Array(operations)) => Ok(operations.is_empty()),
            Ok(Value::Null) => Ok(true),
            Ok(_) => Err("it is not a list".to_owned()),
            Err(error) => Err(error.to_string()),
        };
        let undecodable = |text: String| {
            WebhookFailure::Call(format!("received undecodable patch in webhook response: {text}"))
        };
        if answer.patch.is_empty() || is_empty(&answer.patch).map_err(undecodable)? {
            return Ok(false);
        }
        let Some(object) = mutation
            .attributes
            .object(endpoint)
            .map_err(WebhookFailure::Internal)?
        else {
            return Err(WebhookFailure::internal(format_args!(
                "admission webhook {:?} attempted to modify the object, which is not supported for this operation",
                hook.name
            )));
        };
        if answer.patch_type != "JSONPatch" {
            return Err(WebhookFailure::Call(format!(
                "unsupported patch type {:?}",
                answer.patch_type
            )));
        }
        let patched = match patch::json::apply(object, &answer.patch) {
            Ok(patched) => patched.value,
            Err(PatchError::Operation { source, .. }) => return Err(WebhookFailure::internal(source)),
            Err(error @ PatchError::TooManyOperations { .. }) => return Err(WebhookFailure::internal(error)),
            Err(error) => return Err(undecodable(error.to_string())),
        };
        let audit = mutation.attributes.audit();
        if audit.includes(AuditLevel::Request) {
            let patch: Value = serde_json::from_slice(&answer.patch).unwrap_or_default();
            let value = json!({"configuration": hook.configuration, "webhook": hook.name, "patch": patch,
                "patchType": answer.patch_type});
            let key = format!("patch.webhook.admission.k8s.io/{suffix}");
            audit.annotate_at(AuditLevel::Request, key, value.to_string());
        }
        mutation
            .attributes
            .replace_object(endpoint, patched)
            .map_err(WebhookFailure::Internal)
    }
}

impl Plugin for Webhooks {
    fn name(&self) -> &'static str {
        self.name.as_str()
    }

    fn sources(&self) -> Vec<&Arc<KindCache>> {
        vec![self.configurations.source_cache()]
    }

    fn may_apply(&self, write: &WriteAttributes<'_>) -> bool {
        let configurations = self.configurations.items();
        let mut hooks = configurations.items.iter().flat_map(|item| &item.compiled);
        hooks.any(|hook| hook.matcher.may_match(write))
    }
}

impl MutatingPlugin for MutatingWebhooks {
    fn plugin(&self) -> &dyn Plugin {
        &self.0
    }

    fn admit<'a>(&'a self, mutation: &'a mut MutatingPass<'_>) -> BoxFuture<'a, Result<(), ApiError>> {
        async move {
            let configurations = self.0.configurations.items();
            let hooks = configurations.items.iter().flat_map(|item| &item.compiled);
            for (index, hook) in hooks.enumerate() {
                if !mutation.should_run(&hook.id, hook.reinvocation) {
                    continue;
                }
                let Some(endpoint) = self.0.matched_endpoint(hook, &mutation.attributes).await? else {
                    continue;
                };
                let suffix = format!("round_{}_index_{index}", mutation.round());
                let started = Instant::now();
                let result = self.0.mutate(hook, mutation, &endpoint, &suffix).await;
                let changed = matches!(result, Ok(true));
                let attributes = &mutation.attributes;
                annotate_mutation(hook, attributes, &suffix, changed);
                if self
                    .0
                    .apply_failure_policy(hook, attributes, started, result)?
                    .is_none()
                {
                    let key = format!("failed-open.mutation.webhook.admission.k8s.io/{suffix}");
                    attributes.audit().annotate(key, hook.name.as_str());
                }
                mutation.record_run(&hook.id, changed);
            }
            Ok(())
        }
        .boxed()
    }
}

fn annotate_mutation(
    hook: &CompiledWebhook,
    attributes: &AdmissionAttributes<'_>,
    suffix: &str,
    changed: bool,
) {
    let audit = attributes.audit();
    if !audit.includes(AuditLevel::Metadata) {
        return;
    }
    let value = json!({"configuration": hook.configuration, "webhook": hook.name, "mutated": changed});
    audit.annotate(
        format!("mutation.webhook.admission.k8s.io/{suffix}"),
        value.to_string(),
    );
}

impl ValidatingPlugin for ValidatingWebhooks {
    fn plugin(&self) -> &dyn Plugin {
        &self.0
    }

    fn validate<'a>(
        &'a self,
        attributes: &'a AdmissionAttributes<'_>,
    ) -> BoxFuture<'a, Result<(), ApiError>> {
        async move {
            let configurations = self.0.configurations.items();
            let hooks = configurations.items.iter().flat_map(|item| &item.compiled);
            let mut calls = Vec::new();
            for hook in hooks {
                if let Some(endpoint) = self.0.matched_endpoint(hook, attributes).await? {
                    // A validating webhook's index in audit annotations counts only the webhooks that match. A mutating webhook's
                    // index also counts those that do not.
                    calls.push(self.validate_by(hook, attributes, endpoint, calls.len()));
                }
            }
            join_all(calls).await.into_iter().collect()
        }
        .boxed()
    }
}

impl ValidatingWebhooks {
    async fn validate_by(
        &self,
        hook: &CompiledWebhook,
        attributes: &AdmissionAttributes<'_>,
        endpoint: Endpoint,
        index: usize,
    ) -> Result<(), ApiError> {
        let started = Instant::now();
        let result = self.0.call_webhook(hook, attributes, &endpoint, false).await;
        if self
            .0
            .apply_failure_policy(hook, attributes, started, result)?
            .is_none()
        {
            let key = format!("failed-open.validating.webhook.admission.k8s.io/round_0_index_{index}");
            attributes.audit().annotate(key, hook.name.as_str());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
