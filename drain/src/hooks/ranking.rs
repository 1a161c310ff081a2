//! Ranks pods by the `group.last` selectors of EvictionHooks, which name the pods to evict last, such as a database's leader.
//!
//! Once an interceptor has let some pods proceed ahead of others, a later interceptor cannot correct that order. So each hook
//! with a concurrency limit follows the `group.last` of all hooks in the namespace, and so do the built-in interceptors that pace
//! a workload's evictions.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use drydock_client::evictionhook::EvictionHook;
use drydock_machinery::interceptors::hook::Selection;
use jiff::SignedDuration;

/// How long a pod waits for another pod that must be evicted first, if that other pod has no EvictionRequest yet. The wait is
/// needed because the requests of one drain arrive in any order.
pub const REQUEST_ARRIVAL_WAIT: SignedDuration = SignedDuration::from_secs(2);

type Labels = BTreeMap<String, String>;

/// A pod's position in the order of evictions: it waits for lower-ranked pods whose eviction is requested too. The rank has one
/// bit set for each hook whose `group.last` selects the pod.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EvictionRank(pub u128);

impl EvictionRank {
    /// The rank of a pod that no `group.last` selects.
    pub const FIRST: Self = Self(0);
}

/// The names and selectors of one namespace's hooks that have `group.last`, normally in the order in which the hooks run.
///
/// The highest priority comes first. At equal priority, hooks with an HTTP call or a Job come last. The hooks' names break any
/// remaining tie.
#[derive(Debug, Default)]
pub struct EvictionRanking(Vec<(String, Arc<Selection>)>);

impl EvictionRanking {
    /// Whether the hook has a `group.last`, and so affects the ranking.
    pub fn includes(hook: &EvictionHook) -> bool {
        hook.spec.group.as_ref().is_some_and(|group| group.last.is_some())
    }

    /// The ranking by these hooks. A hook whose selectors do not compile is ignored.
    pub fn new<'a>(
        hooks: impl IntoIterator<Item = &'a EvictionHook>,
        compile: impl Fn(&EvictionHook) -> Option<Arc<Selection>>,
    ) -> Self {
        let mut hooks: Vec<_> = hooks.into_iter().filter(|hook| Self::includes(hook)).collect();
        hooks.sort_by_key(|&hook| {
            let spec = &hook.spec;
            (
                Reverse(spec.effective_priority()),
                super::calls_or_runs_job(spec),
                super::name(hook),
            )
        });
        let compiled = hooks
            .into_iter()
            .filter_map(|hook| Some((super::name(hook).to_owned(), compile(hook)?)));
        Self(compiled.collect())
    }

    /// Whether no hook takes part in the ranking, so that all pods have the same rank.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The rank of a pod with these labels. Where hooks disagree, the hook that comes first in this ranking wins.
    pub fn rank(&self, labels: &Labels) -> EvictionRank {
        let bits = self.0.iter().zip((0..u128::BITS).rev());
        let last = bits.filter(|((_, hook), _)| hook.selects(labels) && hook.is_last(labels));
        EvictionRank(last.map(|(_, bit)| 1_u128 << bit).sum())
    }

    /// A warning if another hook wants some of these pods in the opposite order from the hook `name`.
    pub fn conflict(&self, name: &str, pods: &[&Labels]) -> Option<String> {
        let position = self.0.iter().position(|(one, _)| one == name)?;
        let (_, own) = self.0.get(position)?;
        let is_last_only_in = |one: &Selection, other: &Selection| {
            pods.iter()
                .any(|pod| one.is_last(pod) && !other.is_last(pod) && one.selects(pod) && other.selects(pod))
        };
        let mut others = self.0.iter().enumerate().filter(|(index, _)| *index != position);
        let (index, (other, _)) =
            others.find(|(_, (_, other))| is_last_only_in(own, other) && is_last_only_in(other, own))?;
        let (first, second) = if index < position {
            (other.as_str(), name)
        } else {
            (name, other.as_str())
        };
        Some(format!(
            "EvictionHooks {first} and {second} disagree about which pod is evicted last. The group.last \
             of {first} applies, since it runs first."
        ))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn ranking(hooks: &[(&str, i32, &[&str])]) -> EvictionRanking {
        let hook = |(name, priority, last): &(&str, i32, &[&str])| -> EvictionHook {
            let last = json!({"matchExpressions": [{"key": "pod", "operator": "In", "values": last}]});
            let spec = json!({"podSelector": {}, "priority": priority, "group": {"last": last}});
            from_value(json!({"metadata": {"name": name}, "spec": spec})).unwrap()
        };
        let hooks: Vec<_> = hooks.iter().map(hook).collect();
        EvictionRanking::new(&hooks, |hook| Selection::of(hook).ok().map(Arc::new))
    }

    #[test]
    fn the_hook_that_runs_first_has_its_order_and_both_report_a_conflict() {
        let [a, b, c] = ["a", "b", "c"].map(|name| Labels::from([("pod".to_owned(), name.to_owned())]));
        let opposed = ranking(&[("late", 1, &["b"]), ("prior", 2, &["c"])]);
        assert!(opposed.rank(&a) == EvictionRank::FIRST && EvictionRank::FIRST < opposed.rank(&b));
        assert!(opposed.rank(&b) < opposed.rank(&c));
        let conflict = opposed.conflict("late", &[&a, &b, &c]);
        assert!(conflict.as_ref().unwrap().contains("group.last of prior applies"));
        assert_eq!(opposed.conflict("prior", &[&a, &b, &c]), conflict);
        assert_eq!(opposed.conflict("late", &[&a, &b]), None);

        let nested = ranking(&[("late", 1, &["c"]), ("prior", 2, &["b", "c"])]);
        assert!(nested.rank(&b) < nested.rank(&c));
        assert_eq!(nested.conflict("late", &[&a, &b, &c]), None);
    }
}
