//! The selectors and expressions of an EvictionHook: compiled, and matched with a pod.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use drydock_client::evictionhook::{EvictionHook, EvictionHookSpec, Group, NAME_LABEL, interceptor_name};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde_json::Value;

use super::RuleSource;
use crate::expression::{CompileError, Expression, schemas};
use crate::policy_expression::Dialect;
use crate::rollout::max_unavailable;
use crate::selector::Selector;
use crate::selector::label::may_match;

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

/// Whether the hook calls the pod or runs a Job. Either may take the pod out of service for good, whereas a wait is harmless.
pub const fn calls_or_runs_job(spec: &EvictionHookSpec) -> bool {
    spec.http.is_some() || spec.job.is_some()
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

    /// The selection of a hook that selects a pod with these labels. Other hooks are not compiled.
    pub fn of_pod(hook: &EvictionHook, labels: &BTreeMap<String, String>) -> Option<Self> {
        if !may_match(hook.spec.pod_selector.as_ref()?, labels) {
            return None;
        }
        Self::of(hook).ok().filter(|selection| selection.selects(labels))
    }

    /// Whether the hook acts on a pod with these labels. The caller compares the namespaces. The pods of hooks' Jobs are
    /// never selected, and a deleted hook selects nothing, even if a finalizer keeps it.
    pub fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        !self.is_deleted && !labels.contains_key(NAME_LABEL) && matches(&self.pods, labels)
    }

    /// Whether a selected pod goes after the others of its group.
    pub fn is_last(&self, labels: &BTreeMap<String, String>) -> bool {
        self.last.as_ref().is_some_and(|last| matches(last, labels))
    }

    /// How many of `members` may be unavailable; `None` for a hook without a group.
    pub fn max_unavailable(&self, members: usize) -> Option<usize> {
        let limit = self.group.as_ref()?.max_unavailable.as_ref();
        Some(max_unavailable(limit, members).unwrap_or(1))
    }

    /// The hook as an entry of [`Declarations::rules`](super::Declarations::rules).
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

/// The misspelled fields and the comparisons of different types in `when` and `wait.until`, each with its field. Blocks for
/// milliseconds.
pub fn expression_warnings(spec: &EvictionHookSpec) -> Vec<String> {
    let Ok(Conditions { when, until, .. }) = Conditions::compile(spec) else {
        return Vec::new();
    };
    let all = [(WHEN, when), (UNTIL, until)].into_iter();
    all.filter_map(|(field, expression)| Some(expression?.warnings(field, POD, schemas::POD)))
        .flatten()
        .collect()
}

/// The compiled expressions of a hook. Evaluations block, and fail at a cost of 100,000.
#[derive(Debug)]
pub struct Conditions {
    when: Option<Expression>,
    until: Option<Expression>,
    /// The work of the evaluations since it was last taken.
    work: AtomicU64,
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
            work: AtomicU64::new(0),
        })
    }

    /// Whether the action is to run for the pod. True without an expression.
    ///
    /// # Errors
    /// The expression cannot be evaluated, which callers must not treat as false.
    pub fn when(&self, pod: &Value) -> Result<bool, InvalidHook> {
        self.when
            .as_ref()
            .map_or(Ok(true), |when| self.evaluate(WHEN, when, pod))
    }

    /// Whether the wait is over. False without an expression.
    ///
    /// # Errors
    /// The expression cannot be evaluated.
    pub fn until(&self, pod: &Value) -> Result<bool, InvalidHook> {
        self.until
            .as_ref()
            .map_or(Ok(false), |until| self.evaluate(UNTIL, until, pod))
    }

    /// The CPU time of the evaluations since the last call. It is estimated from their steps, so a busy machine does not
    /// raise it. One evaluation counts as at most 64 ms.
    pub fn take_effort(&self) -> Duration {
        Duration::from_nanos(self.work.swap(0, Ordering::Relaxed))
    }

    fn evaluate(
        &self,
        field: &'static str,
        expression: &Expression,
        pod: &Value,
    ) -> Result<bool, InvalidHook> {
        let (result, work) = expression.evaluate_counting(&[(POD, pod)]);
        self.work.fetch_add(work, Ordering::Relaxed);
        result.map_err(|error| InvalidHook::new(field, &error))
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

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
        let order = resolve(&declarations, &[], &AllowedNames::default());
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

    /// The result of `when`, and its effort.
    fn run(source: &str, pod: &Value) -> (Result<bool, String>, Duration) {
        let conditions = Conditions::compile(&hook(&json!({"when": source})).spec).unwrap();
        let result = conditions.when(pod).map_err(|error| error.to_string());
        (result, conditions.take_effort())
    }

    #[test]
    fn values_of_different_types_cannot_be_compared_except_in_rules() {
        let pod =
            json!({"labels": {"leader": "true", "shard": "1"}, "args": ["1"], "count": 1, "none": null});
        for source in [
            "pod.labels.leader == true",
            "!(true != pod.labels.leader)",
            "pod.labels.shard == 1",
            "pod.count == '1'",
            "pod.count == true",
            "pod.labels.shard in [1, 2]",
            "pod.labels.leader in ['yes', true]",
            "1 in pod.labels",
            "pod.labels.?leader == 'true'",
            "pod.labels.?leader == optional.of(true)",
            "pod.labels.?leader.orValue(false) == true",
            "pod.args == [1]",
            "pod.args == '1'",
            "pod.labels == {'leader': true, 'shard': '1'}",
            "pod.args.exists(one, one == 1)",
            "pod.args.includes(1)",
            "pod.args.indexOf(1) >= 0",
            "pod.args.lastIndexOf(1) >= 0",
            "sets.contains(pod.args, [1])",
            "sets.equivalent(pod.args, [1])",
            "sets.intersects(pod.args, [1])",
        ] {
            let error = run(source, &pod).0.expect_err(source);
            assert!(error.contains("cannot compare"), "{source}: {error}");
            let rule = Expression::compile(source).unwrap();
            assert_eq!(rule.evaluate(&[(POD, &pod)]), Ok(false), "{source}");
        }
        for source in [
            "pod.labels.leader != null && pod.none != 'a' && pod.none != 1 && !(pod.none in [1, 'a'])",
            "pod.count == 1.0 && pod.count != 2u",
            "pod.labels.leader in [true, 'true']",
            "pod.labels.leader == true || pod.labels.leader == 'true'",
            "pod.labels.?other != optional.of(true) && !('other' in pod.labels) && !(1 in [])",
            "[1, 2, 1].lastIndexOf(1) == 2 && type(pod.count) != string",
        ] {
            assert_eq!(run(source, &pod).0, Ok(true), "{source}");
        }
    }

    #[test]
    fn a_search_costs_the_size_of_its_pattern_times_its_text() {
        let pod = json!({"x": "ab".repeat(50_000), "y": "A".repeat(30_000), "name": "web-0"});
        for source in [
            "pod.x.matches('a([ab]{999}){10}[0-9]')",
            "pod.y.find('a(.{999}){5}c') == ''",
            "pod.y.findAll('.*[^A-Z]|[A-Z]').size() > 0",
        ] {
            let error = run(source, &pod).0.expect_err(source);
            assert!(error.contains("cost limit"), "{source}: {error}");
        }
        for source in [
            "pod.x.matches('^(ab)+$')",
            r"pod.name.matches('^[\\pL0-9-]{1,63}$')",
            "pod.name.findAll('[a-z]').size() == 3",
        ] {
            assert_eq!(run(source, &pod).0, Ok(true), "{source}");
        }
    }

    #[test]
    fn steps_that_are_free_in_kubernetes_count_as_effort() {
        let pod = json!({"map": {"x": "a".repeat(200_000)}, "items": vec![0; 2000]});
        assert!(run("pod.items[0] == 0", &pod).1 < Duration::from_micros(10));
        let chain = format!("pod.items.all(i, {}true)", "true && ".repeat(400));
        for source in [
            chain.as_str(),
            "pod.items.exists(i, pod.map[pod.map.x] == '')",
            "pod.items.all(i, pod != {})",
            r"lists.range(99).all(i, !''.matches('\\pL{4}' + string(i)))",
        ] {
            let (result, effort) = run(source, &pod);
            assert!(result.expect_err(source).contains("cost limit"), "{source}");
            assert_eq!(effort, Duration::from_millis(64));
        }
    }

    #[test]
    fn misspelled_fields_and_wrong_types_get_a_warning() {
        let warnings = |source: &str| expression_warnings(&hook(&json!({"wait": {"until": source}})).spec);
        for (source, words) in [
            (
                "pod.metadata.lables.x == 'a'",
                "pod.metadata has no field 'lables'",
            ),
            ("pod.metadata.?lables.x.orValue('') == 'a'", "no field 'lables'"),
            ("has(pod.metadata.lables)", "no field 'lables'"),
            (
                "'x' in pod['metadata'][?'lables'].orValue({})",
                "no field 'lables'",
            ),
            (
                "pod.spec.containers.exists(c, c.?imag.hasValue())",
                "pod.spec.containers[] has no field 'imag'",
            ),
            (
                "has(pod.metadata.labels.example.com)",
                "labels.example has no field 'com'",
            ),
            (
                "pod.metadata.labels.leader == true",
                "labels.leader (a string) with a bool",
            ),
            (
                "pod.metadata.labels[?'shard'].orValue('') in [0, 1]",
                "(a string) with a number",
            ),
            (
                "pod.metadata.labels.?role == 'a'",
                "an optional value with a string",
            ),
            (
                "pod.metadata.labels.exists(k, v, v == 1)",
                "(a string) with a number",
            ),
            (
                "pod.status.containerStatuses[0].ready == 'true'",
                "(a bool) with a string",
            ),
            ("pod.spec.priority > '1'", "(a number) with a string"),
        ] {
            let found = warnings(source);
            let is_named = |one: &String| one.starts_with("spec.wait.until: ") && one.contains(words);
            assert_matches!(found.as_slice(), [one] if is_named(one), "{source}: {found:?}");
        }
        for source in [
            "pod.metadata.labels.?role.orValue('') in ['primary', 'master'] && pod.kind == 'Pod'",
            "pod.status.conditions.exists(pod, pod.type == 'Ready' && pod.status == 'True')",
            "pod.spec.containers.all(i, c, c.readinessProbe.httpGet.port == 80 && c.resources.limits.cpu == '1')",
            "pod.metadata.deletionTimestamp != null && int(pod.metadata.annotations['a/b']) > 1.5",
            "pod.metadata.managedFields.exists(one, has(one.fieldsV1.x)) || pod.metadata[pod.kind] == 1",
            "pod.metadata.ownerReferences[0].kind == 'Job' && pod.status.startTime < '2030'",
        ] {
            assert_eq!(warnings(source), [""; 0], "{source}");
        }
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
