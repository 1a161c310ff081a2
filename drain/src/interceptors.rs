//! Predicts the interceptors that a pod's EvictionRequest (its *request*) will have. [`drydock_machinery::interceptors`] merges
//! their sources: the pod itself, EvictionInterceptor rules, EvictionHooks and the built-in interceptors.

use std::cell::OnceCell;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use drydock_client::evictionhook::{EvictionHook, hook_name};
use drydock_client::evictioninterceptor::EvictionInterceptor;
use drydock_client::evictionrequest::{
    BLOCKED, DEFAULT_HEARTBEAT_DEADLINE_SECONDS, EvictionRequestStatus, IMPERATIVE_EVICTION,
};
use drydock_machinery::interceptors::hook::Selection;
use drydock_machinery::interceptors::rule::{InvalidRule, Rule};
use drydock_machinery::interceptors::{Declarations, resolve};
pub use drydock_machinery::interceptors::{Interceptor, RuleSource, TooManyInterceptors};
use drydock_machinery::names::AllowedNames;
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::Deserialize;
use serde_json::Value;

use crate::pods::start::PodStart;
use crate::pods::{EVERY_POD, is_application_interceptor};

/// What its EvictionInterceptor says about an interceptor that stops sending heartbeats.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HeartbeatPolicy {
    /// `spec.heartbeatDeadlineSeconds`.
    pub deadline: Option<Duration>,
    /// Whether a missed deadline keeps the pod.
    pub blocks: bool,
}

impl HeartbeatPolicy {
    /// For how long the interceptor may be silent in a request with this heartbeat deadline.
    ///
    /// The server fills in the request's default, so that value expresses no wish of the requester, and must not cut short
    /// the time that the application's owner has asked for.
    pub fn window(self, of_request: Duration) -> Duration {
        match self.deadline {
            Some(own)
                if of_request.as_secs() == u64::from(DEFAULT_HEARTBEAT_DEADLINE_SECONDS.unsigned_abs()) =>
            {
                own
            }
            Some(own) => own.min(of_request),
            None => of_request,
        }
    }
}

/// The policies of these EvictionInterceptors, by interceptor. An interceptor has at most one, which is named after it.
pub fn heartbeat_policies<'a>(
    rules: impl IntoIterator<Item = &'a EvictionInterceptor>,
) -> HashMap<String, HeartbeatPolicy> {
    let policy = |rule: &EvictionInterceptor| {
        let seconds = rule.spec.heartbeat_deadline_seconds;
        let policy = HeartbeatPolicy {
            deadline: seconds
                .and_then(|seconds| u64::try_from(seconds).ok())
                .map(Duration::from_secs),
            blocks: rule.spec.blocks_on_failure(),
        };
        (rule.spec.interceptor_name.clone(), policy)
    };
    rules.into_iter().map(policy).collect()
}

/// Whether a pod's interceptors show that its owner has prepared for the eviction. A drain then evicts the pod even if it has no
/// controller, or has emptyDir data. Of several interceptors, the greatest value counts.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProtectionLift {
    /// The pod has no interceptor of its application.
    #[default]
    None,
    /// It has one, which might let the pod go without having saved anything. The sentence says what is missing.
    Incomplete(String),
    /// The pod is evicted only after an interceptor that was meant for it has succeeded.
    Lifted,
}

impl ProtectionLift {
    /// Judges how one interceptor of a pod is set up. `is_named` says whether the pod itself names the interceptor, and `hooks` are
    /// those of its namespace.
    pub fn by<'a>(
        name: &str,
        is_named: bool,
        start: PodStart,
        mut rules: impl Iterator<Item = &'a EvictionInterceptor>,
        mut hooks: impl Iterator<Item = &'a EvictionHook>,
    ) -> Self {
        if let Some(name) = hook_name(name) {
            let hook = hooks.find(|hook| hook.metadata.name.as_deref() == Some(name));
            return hook.map_or(Self::None, |hook| Self::by_hook(name, hook, start));
        }
        if !is_application_interceptor(name) {
            return Self::None;
        }
        let rule = rules.find(|rule| rule.spec.interceptor_name == name);
        let Some(EvictionInterceptor { spec, .. }) = rule else {
            let missing = (true, "has no EvictionInterceptor with onFailure: Block");
            return Self::unless(&format!("The interceptor {name}"), &[missing]);
        };
        Self::unless(
            &format!("EvictionInterceptor {name}"),
            &[
                (!spec.blocks_on_failure(), NOT_BLOCKING),
                (!is_named && is_empty(spec.pod_selector.as_ref()), NOT_SELECTIVE),
            ],
        )
    }

    fn by_hook(name: &str, hook: &EvictionHook, start: PodStart) -> Self {
        let spec = &hook.spec;
        let (has_action, blocks) = (spec.action_name().is_some(), spec.blocks_on_failure());
        Self::unless(
            &format!("EvictionHook {name}"),
            &[
                (crate::hooks::fault(hook).is_some(), "is not accepted"),
                (!has_action, "has no wait, http or job"),
                (has_action && !blocks, NOT_BLOCKING),
                (
                    blocks && crate::hooks::without_action(spec, start).is_some(),
                    "skips a pod that has never started",
                ),
                (is_empty(spec.pod_selector.as_ref()), NOT_SELECTIVE),
                // The expression is evaluated only when the eviction is under way, and may then skip the action.
                (!spec.when.is_empty(), "has a when"),
            ],
        )
    }

    /// Lifted, unless one of the `flaws` holds.
    fn unless(interceptor: &str, flaws: &[(bool, &str)]) -> Self {
        let flaws: Vec<&str> = flaws
            .iter()
            .filter(|(holds, _)| *holds)
            .map(|(_, flaw)| *flaw)
            .collect();
        if flaws.is_empty() {
            return Self::Lifted;
        }
        let flaws = flaws.join(", and ");
        Self::Incomplete(format!(
            "{interceptor} does not permit the eviction, because it {flaws}."
        ))
    }
}

const NOT_BLOCKING: &str = "lacks onFailure: Block";
/// An interceptor for all pods says nothing about the data of one.
const NOT_SELECTIVE: &str = "has an empty podSelector";

fn is_empty(selector: Option<&LabelSelector>) -> bool {
    selector.is_none_or(|selector| {
        selector.match_labels.iter().all(BTreeMap::is_empty)
            && selector.match_expressions.iter().all(Vec::is_empty)
    })
}

/// The interceptors of a pod that has no request yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeclaredInterceptors {
    /// The interceptors, in the order of their activation.
    pub interceptors: Vec<Interceptor>,
    /// Problems that do not block the request.
    pub warnings: Vec<String>,
    /// Problems that block the request with the reason `InterceptorAnnotation`.
    pub unreadable: Vec<String>,
    /// Set if the request would be canceled because the pod has too many interceptors.
    pub excess: Option<TooManyInterceptors>,
    /// Why the request would be blocked with the reason `InterceptorRule`.
    pub unknown_rule: Option<String>,
    /// Whether one of the interceptors lifts the pod's protection.
    pub lift: ProtectionLift,
}

/// An EvictionInterceptor, compiled once for all pods.
#[derive(Debug)]
struct CompiledRule<'a> {
    object: &'a EvictionInterceptor,
    selectors: Result<Rule, InvalidRule>,
    /// CEL `matchConditions` take milliseconds to compile, so that waits until the selectors match a pod.
    whole: OnceCell<Result<Rule, InvalidRule>>,
}

impl CompiledRule<'_> {
    /// The whole rule, if its selectors match.
    fn if_selecting(
        &self,
        labels: &BTreeMap<String, String>,
        namespace: Option<&Namespace>,
    ) -> Option<Result<&Rule, &InvalidRule>> {
        match &self.selectors {
            Ok(rule) if rule.selects(namespace, labels) => {
                Some(self.whole.get_or_init(|| Rule::compile(self.object)).as_ref())
            }
            Ok(_) => None,
            Err(error) => Some(Err(error)),
        }
    }
}

/// The EvictionInterceptors of a cluster.
#[derive(Debug, Default)]
pub struct Rules<'a> {
    all: Vec<CompiledRule<'a>>,
    by_interceptor: HashMap<&'a str, Vec<&'a EvictionInterceptor>>,
}

impl<'a> Rules<'a> {
    pub fn new(objects: &'a [EvictionInterceptor]) -> Self {
        let mut rules = Self::default();
        for object in objects {
            let named = rules.by_interceptor.entry(&object.spec.interceptor_name);
            named.or_default().push(object);
            rules.all.push(CompiledRule {
                object,
                selectors: Rule::selectors(object),
                whole: OnceCell::new(),
            });
        }
        rules
    }

    /// For each rule, a selector of the pods that it can concern. A rule with an invalid selector concerns all.
    pub fn pod_selectors(&self) -> impl Iterator<Item = &'a LabelSelector> {
        self.all.iter().map(|rule| {
            let own = rule.object.spec.pod_selector.as_ref();
            own.filter(|_| rule.selectors.is_ok()).unwrap_or(&EVERY_POD)
        })
    }

    /// The rules at the positions `candidates` whose selectors match the pod, each with whether its conditions hold.
    fn selecting(
        &self,
        candidates: &[usize],
        pod: &Value,
        labels: &BTreeMap<String, String>,
        namespace: Option<&Namespace>,
    ) -> Vec<(&'a EvictionInterceptor, Result<bool, InvalidRule>)> {
        let candidates = candidates.iter().filter_map(|rule| self.all.get(*rule));
        let selecting: Vec<_> = candidates
            .filter_map(|rule| Some((rule.object, rule.if_selecting(labels, namespace)?)))
            .collect();
        let valid: Vec<_> = selecting.iter().filter_map(|(_, rule)| rule.ok()).collect();
        let mut verdicts = Rule::conditions_of_each_hold(&valid, pod, namespace).into_iter();
        let with_verdict = |(object, rule): (_, Result<_, &InvalidRule>)| match rule {
            Ok(_) => Some((object, verdicts.next()?)),
            Err(error) => Some((object, Err(error.clone()))),
        };
        selecting.into_iter().filter_map(with_verdict).collect()
    }
}

/// The interceptors that the pod's request will have, in order. `candidates` are the positions of the `rules` that can concern the
/// pod, and `hooks` include those of its namespace that select it. `built_in` lists the built-in interceptors that apply although
/// the pod does not name them.
pub fn of_pod(
    (pod, start): (&Value, PodStart),
    (rules, candidates): (&Rules<'_>, &[usize]),
    hooks: &[&EvictionHook],
    namespace: Option<&Namespace>,
    built_in: &[RuleSource<'_>],
    allowed: &AllowedNames,
) -> DeclaredInterceptors {
    let labels = pod.pointer("/metadata/labels");
    let labels = labels
        .and_then(|labels| BTreeMap::deserialize(labels).ok())
        .unwrap_or_default();
    let selections: Vec<(Selection, bool)> = hooks
        .iter()
        .filter_map(|hook| {
            Some((
                Selection::of_pod(hook, &labels)?,
                crate::hooks::calls_or_runs_job(&hook.spec),
            ))
        })
        .collect();
    let acting = selections.iter().filter(|(_, acts)| *acts);
    let acting: Vec<_> = acting.map(|(selection, _)| selection.source().name).collect();
    let mut declarations = Declarations::of_pod(pod);
    declarations.keep_responders(|name| rules.by_interceptor.contains_key(name));
    declarations
        .rules
        .extend(selections.iter().map(|(selection, _)| selection.source()));
    declarations.built_in = built_in.to_vec();
    let mut unknown_rule = None;
    for (rule, holds) in rules.selecting(candidates, pod, &labels, namespace) {
        match holds {
            Ok(true) => declarations.rules.push(rule.into()),
            Ok(false) => {}
            Err(error) => {
                let name = rule.metadata.name.as_deref().unwrap_or_default();
                unknown_rule = Some(format!(
                    "It is unknown whether EvictionInterceptor {name} matches the pod: {error}"
                ));
            }
        }
    }
    // Allow the names of the matching rules and hooks: drydock-apiserver validated them when it stored those objects.
    let mut allowed = allowed.clone();
    allowed.extend(declarations.rules.iter().map(|rule| rule.name.to_owned()));
    let resolved = resolve(&declarations, &acting, &allowed);
    let lift = |one: &Interceptor| {
        let named = rules.by_interceptor.get(one.name.as_str()).into_iter().flatten();
        ProtectionLift::by(
            &one.name,
            declarations.names(&one.name),
            start,
            named.copied(),
            hooks.iter().copied(),
        )
    };
    let lift = resolved.interceptors.iter().map(lift).max();
    DeclaredInterceptors {
        lift: lift.filter(|_| resolved.excess.is_none()).unwrap_or_default(),
        interceptors: resolved.interceptors,
        warnings: resolved.warnings,
        unreadable: resolved.unreadable,
        excess: resolved.excess,
        unknown_rule,
    }
}

/// Whether the controller has postponed the eviction, as for a pod that has taken on new work since its hook completed.
///
/// Ignore the result for a terminating pod. This function reads a status message, and that message remains after the eviction.
pub fn is_postponed(status: &EvictionRequestStatus) -> bool {
    let mut reports = status.interceptors.iter();
    !status.is_condition_true(BLOCKED)
        && reports.any(|report| {
            report.name == IMPERATIVE_EVICTION
                && status.active_interceptors.contains(&report.name)
                && !report.message.is_empty()
        })
}

#[cfg(test)]
mod tests;
