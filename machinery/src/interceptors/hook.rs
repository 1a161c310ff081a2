//! The selectors and expressions of an EvictionHook: compiled, and matched with a pod.

use std::collections::BTreeMap;

use drydock_client::evictionhook::{EvictionHook, EvictionHookSpec, Group, NAME_LABEL, interceptor_name};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde_json::Value;

use super::RuleSource;
use crate::expression::{CompileError, Expression};
use crate::policy_expression::Dialect;
use crate::rollout::max_unavailable;
use crate::selector::Selector;

/// The variable of a hook's expressions.
const POD: &str = "pod";
const WHEN: &str = "spec.when";
const UNTIL: &str = "spec.wait.until";

/// A field of a hook that does not compile, or that cannot be evaluated for a pod.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {why}")]
pub struct InvalidHook {
    field: &'static str,
    why: String,
}

impl InvalidHook {
    fn new(field: &'static str, why: &dyn std::fmt::Display) -> Self {
        Self {
            field,
            why: why.to_string(),
        }
    }
}

/// Which pods of its namespace a hook selects, and how many of them may be unavailable.
#[derive(Debug)]
pub struct Selection {
    interceptor: String,
    priority: i32,
    is_deleted: bool,
    pods: Selector,
    last: Option<Selector>,
    group: Option<Group>,
}

impl Selection {
    /// The selection of a hook. Compiles no expression.
    ///
    /// # Errors
    /// A selector or a limit that is not valid.
    pub fn of(hook: &EvictionHook) -> Result<Self, InvalidHook> {
        let compile = |field, selector: &LabelSelector| {
            Selector::try_from(selector).map_err(|errors| InvalidHook::new(field, &errors))
        };
        let group = hook.spec.effective_group();
        max_unavailable(group.as_ref().and_then(|group| group.max_unavailable.as_ref()), 1)
            .map_err(|error| InvalidHook::new("spec.group.maxUnavailable", &error))?;
        let pods = hook.spec.pod_selector.as_ref();
        let pods = pods.ok_or_else(|| InvalidHook::new("spec.podSelector", &"Required value"))?;
        let last = group.as_ref().and_then(|group| group.last.as_ref());
        Ok(Self {
            interceptor: interceptor_name(hook.metadata.name.as_deref().unwrap_or_default()),
            priority: hook.spec.effective_priority(),
            is_deleted: hook.metadata.deletion_timestamp.is_some(),
            pods: compile("spec.podSelector", pods)?,
            last: last.map(|last| compile("spec.group.last", last)).transpose()?,
            group,
        })
    }

    /// Whether the hook acts on a pod with these labels. The caller compares the namespaces. The pods of hooks' Jobs are
    /// never selected, and a deleted hook selects nothing, even if a finalizer keeps it.
    #[must_use]
    pub fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        !self.is_deleted && !labels.contains_key(NAME_LABEL) && matches(&self.pods, labels)
    }

    /// Whether a selected pod goes after the others of its group.
    #[must_use]
    pub fn is_last(&self, labels: &BTreeMap<String, String>) -> bool {
        self.last.as_ref().is_some_and(|last| matches(last, labels))
    }

    /// How many of `members` may be unavailable; `None` for a hook without a group.
    #[must_use]
    pub fn max_unavailable(&self, members: usize) -> Option<usize> {
        let limit = self.group.as_ref()?.max_unavailable.as_ref();
        Some(max_unavailable(limit, members).unwrap_or(1))
    }

    /// The hook as an entry of [`Declarations::rules`](super::Declarations::rules).
    #[must_use]
    pub fn source(&self) -> RuleSource<'_> {
        RuleSource {
            name: &self.interceptor,
            priority: self.priority,
            is_controller: false,
        }
    }
}

fn matches(selector: &Selector, labels: &BTreeMap<String, String>) -> bool {
    selector.matches(|key| labels.get(key).map(String::as_str))
}

/// Compiles an expression of a hook. Blocks for milliseconds.
///
/// # Errors
/// The first reason to reject it.
pub fn compile_expression(source: &str) -> Result<Expression, CompileError> {
    Expression::compile_as(Dialect::Hook, &[POD], source)
}

/// The compiled expressions of a hook. Evaluations block, and fail at a cost of 100,000.
#[derive(Debug)]
pub struct Conditions {
    when: Option<Expression>,
    until: Option<Expression>,
}

impl Conditions {
    /// Compiles `when` and `wait.until`. Blocks for milliseconds: cache the result.
    ///
    /// # Errors
    /// The first expression that is not valid.
    pub fn compile(spec: &EvictionHookSpec) -> Result<Self, InvalidHook> {
        let compile = |field, source: &str| {
            let compiled = (!source.is_empty()).then(|| compile_expression(source));
            compiled
                .transpose()
                .map_err(|error| InvalidHook::new(field, &error))
        };
        Ok(Self {
            when: compile(WHEN, &spec.when)?,
            until: compile(UNTIL, spec.wait.as_ref().map_or("", |wait| &wait.until))?,
        })
    }

    /// Whether [`Self::when`] reads the pod.
    #[must_use]
    pub const fn has_when(&self) -> bool {
        self.when.is_some()
    }

    /// Whether [`Self::until`] reads the pod.
    #[must_use]
    pub const fn has_until(&self) -> bool {
        self.until.is_some()
    }

    /// Whether the action is to run for the pod. True without an expression.
    ///
    /// # Errors
    /// The expression cannot be evaluated, which callers must not treat as false.
    pub fn when(&self, pod: &Value) -> Result<bool, InvalidHook> {
        self.when
            .as_ref()
            .map_or(Ok(true), |when| evaluate(WHEN, when, pod))
    }

    /// Whether the wait is over. False without an expression.
    ///
    /// # Errors
    /// The expression cannot be evaluated.
    pub fn until(&self, pod: &Value) -> Result<bool, InvalidHook> {
        self.until
            .as_ref()
            .map_or(Ok(false), |until| evaluate(UNTIL, until, pod))
    }
}

fn evaluate(field: &'static str, expression: &Expression, pod: &Value) -> Result<bool, InvalidHook> {
    let result = expression.evaluate(&[(POD, pod)]);
    result.map_err(|error| InvalidHook::new(field, &error))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::super::{Declarations, LIST_ANNOTATION, resolve};
    use super::*;
    use crate::names::AllowedNames;

    fn hook(spec: &Value) -> EvictionHook {
        from_value(json!({"metadata": {"name": "db"}, "spec": spec})).unwrap()
    }

    fn labels(labels: &Value) -> BTreeMap<String, String> {
        from_value(labels.clone()).unwrap()
    }

    #[test]
    fn a_hook_selects_neither_the_pods_of_hook_jobs_nor_any_once_it_is_deleted() {
        let mut object = hook(&json!({"podSelector": {"matchLabels": {"app": "db"}},
            "group": {"maxUnavailable": "50%", "last": {"matchLabels": {"role": "primary"}}}}));
        let (selection, member) = (Selection::of(&object).unwrap(), labels(&json!({"app": "db"})));
        assert!(selection.selects(&member) && !selection.is_last(&member));
        assert!(selection.is_last(&labels(&json!({"role": "primary"}))));
        assert_eq!(selection.max_unavailable(5), Some(2));
        assert!(!selection.selects(&labels(&json!({"app": "web"}))));
        assert!(!selection.selects(&labels(&json!({"app": "db", NAME_LABEL: "other"}))));
        object.metadata.deletion_timestamp = from_value(json!("2026-01-01T00:00:00Z")).unwrap();
        assert!(!Selection::of(&object).unwrap().selects(&member));
        assert!(Selection::of(&hook(&json!({}))).is_err());
    }

    #[test]
    fn a_hook_joins_the_order_by_its_priority_and_a_pod_cannot_declare_one() {
        let selection = Selection::of(&hook(&json!({"podSelector": {}}))).unwrap();
        let annotations = labels(&json!({LIST_ANNOTATION: "a.io, Other.hook.drydock, hook.drydock"}));
        let mut declarations = Declarations::of_annotations(&annotations);
        declarations.rules.push(selection.source());
        let order = resolve(&declarations, &AllowedNames::default());
        let names: Vec<&str> = order.interceptors.iter().map(|one| one.name.as_str()).collect();
        assert_eq!(names, ["db.hook.drydock", "a.io", "imperative-eviction.k8s.io"]);
        assert_eq!(order.interceptors[0].source, "evictionhook/db");
        assert!(order.unreadable.is_empty());
        assert_eq!(
            order
                .warnings
                .iter()
                .filter(|one| one.contains("reserved"))
                .count(),
            2
        );
    }

    #[test]
    fn an_expression_that_fails_or_costs_too_much_is_an_error_and_not_false() {
        let when = |source: &str, pod: &Value| {
            let conditions = Conditions::compile(&hook(&json!({"when": source})).spec);
            conditions
                .and_then(|conditions| conditions.when(pod))
                .map_err(|error| error.to_string())
        };
        let leads = "pod.metadata.labels.?role.orValue('') in ['primary', 'master']";
        assert_eq!(
            when(leads, &json!({"metadata": {"labels": {"role": "master"}}})),
            Ok(true)
        );
        assert_eq!(when(leads, &json!({"metadata": {"labels": {}}})), Ok(false));
        assert_eq!(when("", &json!({})), Ok(true));
        assert!(when(leads, &json!({})).unwrap_err().starts_with("spec.when: "));
        assert!(
            when("namespace == null", &json!({}))
                .unwrap_err()
                .contains("undeclared")
        );
        let many = json!({"items": vec![0; 200]});
        let costly = when("pod.items.all(a, pod.items.all(b, a == b))", &many).unwrap_err();
        assert!(costly.contains("cost"), "{costly}");
    }

    #[test]
    fn a_wait_without_an_expression_never_ends_by_itself() {
        let until = |wait: Value| {
            Conditions::compile(&hook(&json!({"wait": wait})).spec)?.until(&json!({"idle": true}))
        };
        assert_eq!(until(json!({})), Ok(false));
        assert_eq!(until(json!({"until": "pod.idle"})), Ok(true));
    }
}
