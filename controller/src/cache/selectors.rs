//! Caches the compiled selectors of EvictionHooks and PDBs, and the compiled CEL expressions of hooks. Tenants can make them
//! large, so each is compiled once per generation.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock};

use drydock_client::evictionhook::EvictionHook;
use drydock_drain::budgets::selector_of;
use drydock_machinery::interceptors::hook::{Conditions, InvalidHook, Selection};
use drydock_machinery::selector::Selector;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;

use crate::cache::pod::Pod;
use crate::runtime::informer::{Change, Informer};
use crate::runtime::sync::lock;

/// The size limit of each cache. A full cache is cleared, so a cluster with more objects compiles some of them again.
const MAX_COMPILED: usize = 50_000;

/// The expressions of a hook, or why they do not compile.
pub(crate) type Expressions = Arc<Result<Conditions, InvalidHook>>;

/// The compiled selectors.
#[derive(Debug, Default)]
pub struct Selectors {
    hooks: Compiled<Result<Arc<Selection>, InvalidHook>>,
    expressions: Compiled<Arc<OnceLock<Expressions>>>,
    budgets: Compiled<Option<Arc<Selector>>>,
}

impl Selectors {
    /// Adds handlers that drop the compiled entries of deleted hooks and PDBs.
    pub(super) fn follow(
        self: &Arc<Self>,
        hooks: &mut Informer<EvictionHook>,
        budgets: &mut Informer<PodDisruptionBudget>,
    ) {
        let this = Arc::clone(self);
        hooks.add_handler(move |change| {
            this.hooks.forget_deleted(change);
            this.expressions.forget_deleted(change);
        });
        let this = Arc::clone(self);
        budgets.add_handler(move |change| this.budgets.forget_deleted(change));
    }

    /// The hook's compiled pod selectors.
    pub fn of_hook(&self, hook: &EvictionHook) -> Result<Arc<Selection>, InvalidHook> {
        self.hooks
            .get(&hook.metadata, || Selection::of(hook).map(Arc::new))
    }

    /// The cell that caches a hook's compiled expressions. It starts empty: compiling can take long, so the caller must fill the
    /// cell on a blocking thread.
    pub(super) fn expressions(&self, hook: &EvictionHook) -> Arc<OnceLock<Expressions>> {
        self.expressions.get(&hook.metadata, Arc::default)
    }

    /// The PDB's compiled selector. `None` if the selector is missing or invalid, in which case the PDB selects no pod.
    pub fn of_budget(&self, budget: &PodDisruptionBudget) -> Option<Arc<Selector>> {
        self.budgets
            .get(&budget.metadata, || selector_of(budget).map(Arc::new))
    }

    /// Whether the PDB selects this pod. The caller must compare the namespaces.
    pub fn budget_selects(&self, budget: &PodDisruptionBudget, pod: &Pod) -> bool {
        let label = |key: &str| pod.labels().get(key).map(String::as_str);
        self.of_budget(budget)
            .is_some_and(|selector| selector.matches(label))
    }
}

/// The generation of an object, and whether it is being deleted.
type Version = (i64, bool);

/// A cache of compiled values by the UID of their object, each with the version from which it was compiled.
#[derive(Debug)]
struct Compiled<T>(Mutex<HashMap<String, (Version, T)>>);

impl<T> Default for Compiled<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Clone> Compiled<T> {
    fn get(&self, object: &ObjectMeta, compile: impl FnOnce() -> T) -> T {
        // Do not cache without a UID and a generation, since nothing would distinguish one spec from another.
        let (Some(uid), Some(generation)) = (&object.uid, object.generation) else {
            return compile();
        };
        let version = (generation, object.deletion_timestamp.is_some());
        if let Some((known, compiled)) = lock(&self.0).get(uid)
            && *known == version
        {
            return compiled.clone();
        }
        let compiled = compile();
        let mut all = lock(&self.0);
        if all.len() >= MAX_COMPILED {
            all.clear();
        }
        all.insert(uid.clone(), (version, compiled.clone()));
        compiled
    }

    fn forget_deleted<K: Resource>(&self, change: &Change<K>) {
        let [old, new] = [&change.old, &change.new].map(|state| state.as_ref()?.meta().uid.as_ref());
        if let Some(uid) = old
            && old != new
        {
            lock(&self.0).remove(uid);
        }
    }
}

#[cfg(test)]
mod tests {
    use kube::runtime::watcher::Event;
    use serde_json::{Value, json};

    use super::*;
    use crate::cache::stores::Informers;
    use crate::fixtures::{pod, typed};

    #[test]
    fn selectors_of_budgets_are_compiled_once_per_generation() {
        let selectors = Selectors::default();
        let web = pod(&json!({"metadata": {"labels": {"app": "web"}}}));
        let selects = |uid: Option<&str>, generation: i64, app: &str| {
            let budget = typed(json!({
                "metadata": {"name": "b", "uid": uid, "generation": generation},
                "spec": {"selector": {"matchLabels": {"app": app}}},
            }));
            selectors.budget_selects(&budget, &web)
        };
        assert!(selects(Some("1"), 1, "web"));
        // The generation is unchanged, so the cached selector is used and the new one is ignored.
        assert!(selects(Some("1"), 1, "db"));
        assert!(!selects(Some("1"), 2, "db"));
        assert!(!selects(Some("2"), 2, "db"));
        assert!(selects(None, 1, "web"));
        assert!(!selects(None, 1, "db"));
        let without = typed(json!({"metadata": {"uid": "3", "generation": 1}}));
        assert!(!selectors.budget_selects(&without, &web));
    }

    #[test]
    fn a_hook_is_compiled_once_per_generation_and_forgotten_when_it_is_deleted() {
        let (mut informers, stores) = Informers::new();
        let hook = |generation: i64, deleted: Value| -> EvictionHook {
            let metadata =
                json!({"name": "db", "uid": "1", "generation": generation, "deletionTimestamp": deleted});
            typed(json!({"metadata": metadata, "spec": {"podSelector": {}}}))
        };
        let mut compile = |hook: EvictionHook| {
            informers.hooks.deliver(Event::Apply(hook.clone()));
            stores.selectors.of_hook(&hook).unwrap()
        };
        let first = compile(hook(1, Value::Null));
        assert!(Arc::ptr_eq(&first, &compile(hook(1, Value::Null))));
        assert!(!Arc::ptr_eq(&first, &compile(hook(2, Value::Null))));
        let last = compile(hook(2, json!("2026-01-01T00:00:00Z")));
        assert!(!last.selects(&[].into()));
        informers.hooks.deliver(Event::Delete(hook(2, Value::Null)));
        assert_eq!(Arc::strong_count(&last), 1);
    }
}
