//! Computes a pod's interceptors and their order when an EvictionRequest is created in an older API version.
//!
//! A "rule" is the selectors and `matchConditions` of an EvictionInterceptor. The order is left to the controller in these cases:
//!
//! - the pod is in a Workload or `PodGroup`;
//! - the pod has more interceptors than an EvictionRequest can list;
//! - an interceptor declaration is so faulty that an interceptor may be missing, for example because its name is invalid;
//! - a rule cannot be evaluated;
//! - an EvictionHook that may select the pod has an invalid selector or `maxUnavailable`.

mod compiled;

use std::collections::BTreeMap;

use drydock_client::evictionhook::EvictionHook;
use drydock_client::evictioninterceptor::EvictionInterceptor;
use drydock_connect::objects::decode_value;
use drydock_machinery::interceptors::hook::{Selection, calls_or_runs_job};
use drydock_machinery::interceptors::rule::Rule;
use drydock_machinery::interceptors::{Declarations, RuleSource, resolve};
use drydock_machinery::names::AllowedNames;
use drydock_machinery::selector::label::may_match;
use futures_util::future::BoxFuture;
use k8s_openapi::api::core::v1::Namespace as KubeNamespace;
use serde_json::Value;
use tokio::sync::Semaphore;

use self::compiled::CompiledRules;
use super::namespace_lifecycle::{namespace_not_read, read_namespace};
use crate::error::ApiError;
use crate::host::{Host, HostEvent, Namespace};

/// Limits how many creates evaluate CEL conditions at once. An evaluation keeps running, and keeps its permit, even if its HTTP
/// request is canceled.
static EVALUATION_PERMITS: Semaphore = Semaphore::const_new(4);
/// Caches the compiled EvictionInterceptors for evaluating `matchConditions`. The capacity should exceed the number of
/// EvictionInterceptors that select one pod.
static COMPILED_RULES: CompiledRules = CompiledRules::new(256);

/// Gives access to the EvictionInterceptors and EvictionHooks, and to the names that interceptors may use.
pub trait InterceptorRules: Send + Sync {
    /// All EvictionInterceptor objects.
    ///
    /// # Errors
    /// They cannot be read.
    fn all(&self) -> BoxFuture<'_, Result<Vec<EvictionInterceptor>, ApiError>>;

    /// The EvictionHook objects of a namespace.
    ///
    /// # Errors
    /// They cannot be read.
    fn hooks(&self, namespace: &str) -> BoxFuture<'_, Result<Vec<EvictionHook>, ApiError>>;

    /// The names of a namespace's EvictionHooks. No object is decoded.
    ///
    /// # Errors
    /// They cannot be listed.
    fn hook_names(&self, namespace: &str) -> BoxFuture<'_, Result<Vec<String>, ApiError>>;

    /// The names that interceptors may have, including those allowed under the reserved domains `k8s.io` and `kubernetes.io`.
    fn names(&self) -> &AllowedNames;
}

/// The order of the interceptors of a pod.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PodInterceptors {
    /// The interceptors' names, in the order in which they act.
    pub(super) names: Vec<String>,
    /// Warnings about invalid interceptor declarations.
    pub(super) warnings: Vec<String>,
    /// The value of the annotation that lists the priorities and roles of the pod's evacuators (the Evacuation API's term for
    /// interceptors); `None` if the pod declares no evacuator.
    pub(super) evacuators: Option<String>,
}

/// The order of the pod's interceptors; `None` if the controller has to decide.
///
/// # Errors
/// The EvictionInterceptors or EvictionHooks cannot be read, or a call to kube-apiserver fails.
pub(super) async fn interceptor_order(
    host: &dyn Host,
    rules: &dyn InterceptorRules,
    namespace: &str,
    pod: &Value,
) -> Result<Option<PodInterceptors>, ApiError> {
    if is_grouped(pod) {
        return Ok(None);
    }
    let all = rules.all().await?;
    let mut declarations = Declarations::of_pod(pod);
    declarations.keep_responders(|name| all.iter().any(|rule| rule.spec.interceptor_name == name));
    let Some(matching) = matching_interceptors(host, all, namespace, pod).await? else {
        return Ok(None);
    };
    let hooks = rules.hooks(namespace).await?;
    let labels = strings(pod, "/metadata/labels");
    let may_select = |hook: &&EvictionHook| hook.spec.pod_selector.iter().all(|one| may_match(one, &labels));
    let Ok(hooks) = hooks
        .iter()
        .filter(may_select)
        .map(|hook| Selection::of(hook).map(|selection| (selection, calls_or_runs_job(&hook.spec))))
        .collect::<Result<Vec<_>, _>>()
    else {
        return Ok(None);
    };
    let selecting = hooks.iter().filter(|(hook, _)| hook.selects(&labels));
    let acting = selecting.clone().filter(|(_, acts)| *acts);
    let acting: Vec<_> = acting.map(|(hook, _)| hook.source().name).collect();
    let registered = matching.iter().map(RuleSource::from);
    declarations.rules = registered
        .chain(selecting.map(|(hook, _)| hook.source()))
        .collect();
    let order = resolve(&declarations, &acting, rules.names());
    if order.excess.is_some() || !order.unreadable.is_empty() {
        return Ok(None);
    }
    let names = order.interceptors.into_iter().map(|interceptor| interceptor.name);
    Ok(Some(PodInterceptors {
        names: names.collect(),
        warnings: order.warnings,
        evacuators: order.evacuators,
    }))
}

/// The Warning event about a pod's invalid interceptor declaration, in the same form as the controller records it.
pub(super) fn warning_event(pod: &Value, warning: &str) -> HostEvent {
    HostEvent {
        api_version: "v1".to_owned(),
        kind: "Pod".to_owned(),
        namespace: text(pod, "/metadata/namespace"),
        name: text(pod, "/metadata/name"),
        uid: text(pod, "/metadata/uid"),
        warning: true,
        reason: "InvalidInterceptor".to_owned(),
        action: "Declare".to_owned(),
        note: format!("Faulty {warning}.").into(),
    }
}

/// The EvictionInterceptors that match the pod. `None` if that cannot be determined: a selector is invalid, or `matchConditions`
/// cannot be evaluated.
async fn matching_interceptors(
    host: &dyn Host,
    all: Vec<EvictionInterceptor>,
    namespace: &str,
    pod: &Value,
) -> Result<Option<Vec<EvictionInterceptor>>, ApiError> {
    let labels = strings(pod, "/metadata/labels");
    let mut selected = Vec::new();
    let mut known = None;
    for object in all {
        if known.is_none() {
            known = Some(labelled_namespace(host, namespace).await?);
        }
        let Ok(selectors) = Rule::selectors(&object) else {
            return Ok(None);
        };
        if selectors.selects(known.as_ref(), &labels) {
            selected.push(object);
        }
    }
    if selected
        .iter()
        .all(|object| object.spec.match_conditions.is_empty())
    {
        return Ok(Some(selected));
    }
    let Some(namespace) = complete_namespace(host, namespace).await? else {
        return Ok(None);
    };
    let pod = pod.clone();
    let failed = "the conditions of interceptors could not be evaluated";
    let permit = EVALUATION_PERMITS.acquire().await;
    let permit = permit.map_err(|error| ApiError::internal(failed).because(error))?;
    // Use a blocking thread: evaluating conditions takes milliseconds, and so does compiling them the first time.
    let evaluated = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        filter_by_conditions(selected, &pod, &namespace)
    });
    evaluated
        .await
        .map_err(|error| ApiError::internal(failed).because(error))
}

/// The EvictionInterceptors whose `matchConditions` are true; `None` if the conditions of any of `objects` cannot be compiled or
/// evaluated.
fn filter_by_conditions(
    objects: Vec<EvictionInterceptor>,
    pod: &Value,
    namespace: &KubeNamespace,
) -> Option<Vec<EvictionInterceptor>> {
    let mut matched = Vec::new();
    for object in objects {
        let rule = COMPILED_RULES.get_or_compile(&object).ok()?;
        if rule.conditions_hold(pod, Some(namespace)).ok()? {
            matched.push(object);
        }
    }
    Some(matched)
}

/// A Namespace with only its name and labels. It has no labels if the namespace is missing.
async fn labelled_namespace(host: &dyn Host, name: &str) -> Result<KubeNamespace, ApiError> {
    let labels = match host.namespace(name).await {
        Ok(Namespace::Active(labels) | Namespace::Terminating(labels)) => BTreeMap::clone(&labels),
        Ok(Namespace::Missing) => BTreeMap::new(),
        Err(error) => return Err(namespace_not_read(error)),
    };
    let mut namespace = KubeNamespace::default();
    namespace.metadata.name = Some(name.to_owned());
    namespace.metadata.labels = Some(labels);
    Ok(namespace)
}

/// Reads the whole Namespace for CEL conditions; `None` if it is missing or cannot be decoded.
async fn complete_namespace(host: &dyn Host, name: &str) -> Result<Option<KubeNamespace>, ApiError> {
    let object = read_namespace(host, name).await?;
    Ok(object.and_then(|object| decode_value(&object).ok()))
}

/// Whether the pod belongs to a Workload or `PodGroup`. The controller reads the disruption mode of a `PodGroup`, and this
/// server does not.
fn is_grouped(pod: &Value) -> bool {
    ["/spec/workloadRef", "/spec/schedulingGroup"]
        .iter()
        .any(|pointer| pod.pointer(pointer).is_some_and(|value| !value.is_null()))
}

fn text(object: &Value, pointer: &str) -> String {
    let text = object.pointer(pointer).and_then(Value::as_str);
    text.unwrap_or_default().to_owned()
}

/// The string entries of the JSON object at `pointer`, such as labels.
fn strings(object: &Value, pointer: &str) -> BTreeMap<String, String> {
    let members = object.pointer(pointer).and_then(Value::as_object);
    let members = members.into_iter().flatten();
    members
        .filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())))
        .collect()
}
