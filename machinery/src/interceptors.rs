//! Which interceptors a pod has, in which order, and from where: all sources merged into one order.
//!
//! The controller stores this order in the request of the pod; the kubectl plugin shows it before there is a request.
//!
//! | source | position |
//! | --- | --- |
//! | `spec.evictionInterceptors` | as listed, at priority 10000 |
//! | `spec.evictionResponders` | by priority, ties by domain from the top level down |
//! | annotation `evictionrequest.coordination.k8s.io/interceptors` | as listed, at priority 10000, after those |
//! | annotations `…/priority_NAME` | by priority, ties by name |
//! | EvictionInterceptor and EvictionHook objects | by priority, ties by name, but hooks that call the pod or run a Job last |
//! | a DaemonSet that controls the pod | at priority 10000, after all others of that priority, and after all hooks |
//! | other built-in interceptors | by priority, unless their role is taken or the pod has 15 |
//! | imperative eviction | always last |
//!
//! A higher priority comes first, except that a surge precedes a hook that calls the pod or runs a Job, unless that hook is
//! above the default priority.
//!
//! A faulty declaration is reported, and its interceptor runs if the name is readable. The
//! DaemonSet interceptor is part of the controller and does not count among the 15 that a pod may declare; imperative
//! eviction, which never evicts pods of DaemonSets, is left out where both do not fit.

mod annotation;
mod daemon_set;
mod declarations;
mod evacuators;
pub mod hook;
pub mod rule;
mod surge;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use drydock_client::evictioninterceptor::{CONTROLLER_PRIORITY, EvictionInterceptor, InterceptorRole};
use drydock_client::evictionrequest::{DAEMON_SET_INTERCEPTOR, IMPERATIVE_EVICTION, MAX_INTERCEPTORS};
pub use drydock_proto::kinds::evictionrequest::evacuation::EVACUATORS_ANNOTATION;

pub use self::annotation::{
    LIST_ANNOTATION, PRIORITY_ANNOTATION_PREFIXES, declares_interceptors, is_misspelled_key,
};
use self::annotation::{Priority, excerpt, name_in_key, names_in, normalized};
pub use self::declarations::Declarations;
use crate::field_error::FieldPath;
use crate::names::AllowedNames;

/// An EvictionInterceptor object that matches the pod. The derived order is that in which rules get the role.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RuleSource<'a> {
    /// The name of the interceptor.
    pub name: &'a str,
    pub priority: i32,
    /// Whether it has the role `controller`.
    pub is_controller: bool,
}

impl<'a> From<&'a EvictionInterceptor> for RuleSource<'a> {
    fn from(object: &'a EvictionInterceptor) -> Self {
        Self {
            name: &object.spec.interceptor_name,
            priority: object.spec.effective_priority(),
            is_controller: object.spec.role == Some(InterceptorRole::Controller),
        }
    }
}

/// An interceptor of a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interceptor {
    pub name: String,
    /// Its priority; imperative eviction, which is always last, has none.
    pub priority: Option<i32>,
    /// What declares it: a field, an annotation or an object.
    pub source: String,
}

/// A pod's interceptors, and what is wrong with their declarations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resolved {
    /// The interceptors in the order of their activation, imperative eviction last. All declared ones and no other when
    /// there are too many.
    pub interceptors: Vec<Interceptor>,
    /// Faults that leave no doubt about who is to run.
    pub warnings: Vec<String>,
    /// Faults that may hide an interceptor. The pod's request waits for their correction.
    pub unreadable: Vec<String>,
    /// The value of [`EVACUATORS_ANNOTATION`], if the pod declares an evacuator.
    pub evacuators: Option<String>,
    /// Set when the pod declares more interceptors than a request can contain.
    pub excess: Option<TooManyInterceptors>,
}

/// The pod declares more interceptors than a request can contain.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("it declares {count} interceptors and at most {limit} are possible; beyond that are {beyond}", limit = MAX_INTERCEPTORS - 1)]
pub struct TooManyInterceptors {
    /// How many the pod declares.
    pub count: usize,
    /// The first names beyond the limit, in order.
    pub beyond: String,
}

/// The order of a pod's interceptors. `acting_hooks` are the names of those among the rules that call the pod or run a Job.
/// `allowed` contains the reserved names that may be used.
pub fn resolve(sources: &Declarations<'_>, acting_hooks: &[&str], allowed: &AllowedNames) -> Resolved {
    let mut collector = Collector {
        declarations: Vec::new(),
        warnings: Vec::new(),
        unreadable: Vec::new(),
        controller: None,
        allowed,
        acting_hooks,
        has_daemon_set: sources.has_daemon_set,
    };
    collector.add_spec(sources);
    for (key, value) in &sources.annotations {
        collector.add_annotation(key, value);
    }
    collector.add_rules(&sources.rules);
    collector.add_built_in(sources);
    if sources.has_daemon_set {
        collector.add(
            CONTROLLER_PRIORITY,
            Rank::BuiltIn,
            0,
            DAEMON_SET_INTERCEPTOR,
            "the pod's DaemonSet".to_owned(),
        );
    }
    collector.finish(sources)
}

/// A valid declaration. The derived order is the order of the interceptors.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Declaration {
    priority: Reverse<i32>,
    rank: Rank,
    index: usize,
    name: String,
    source: String,
}

/// The kinds of sources at one priority, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Spec,
    Responder,
    ListAnnotation,
    PriorityAnnotationOrRule,
    ActingHook,
    BuiltIn,
}

/// How many faults of each kind are reported. Each becomes an event, and an annotation can have thousands.
const MAX_FAULTS: usize = 5;

struct Collector<'a> {
    declarations: Vec<Declaration>,
    warnings: Vec<String>,
    unreadable: Vec<String>,
    /// The interceptor with the role `controller`.
    controller: Option<String>,
    allowed: &'a AllowedNames,
    acting_hooks: &'a [&'a str],
    /// Whether a DaemonSet controls the pod.
    has_daemon_set: bool,
}

impl Collector<'_> {
    fn add(&mut self, priority: i32, rank: Rank, index: usize, name: &str, source: String) {
        self.declarations.push(Declaration {
            priority: Reverse(priority),
            rank,
            index,
            name: name.to_owned(),
            source,
        });
    }

    /// The name as a request contains it; `None` if it is left out. Records its faults.
    fn accept(&mut self, typed: &str, source: &str) -> Option<String> {
        let name = normalized(typed);
        if !self.allowed.validate(&FieldPath::new("name"), &name).is_empty() {
            if self.unreadable.len() < MAX_FAULTS {
                self.unreadable.push(format!(
                    "{source}: {} is not a valid interceptor name (use a name such as backup.example.com; k8s.io and \
                     kubernetes.io are reserved)",
                    excerpt(typed)
                ));
            }
            return None;
        }
        if name != typed {
            self.warnings.push(format!(
                "{source}: {typed} must be lowercase, and is read as {name}"
            ));
        }
        if name == DAEMON_SET_INTERCEPTOR && !self.has_daemon_set {
            self.warnings.push(format!(
                "{source}: {name} acts only on pods of DaemonSets, and is skipped"
            ));
            return None;
        }
        if drydock_client::evictionhook::is_reserved_name(&name) {
            self.warnings.push(format!(
                "{source}: {name} is reserved for EvictionHooks, which select their pods themselves, and is skipped"
            ));
            return None;
        }
        // Imperative eviction is always last and is added at the end.
        (name != IMPERATIVE_EVICTION).then_some(name)
    }

    fn add_list<'n>(&mut self, rank: Rank, source: &str, list: impl Iterator<Item = (&'n str, Option<i32>)>) {
        for (index, (name, priority)) in list.enumerate() {
            if let Some(name) = self.accept(name, source) {
                self.add(
                    priority.unwrap_or(CONTROLLER_PRIORITY),
                    rank,
                    index,
                    &name,
                    source.to_owned(),
                );
            }
        }
    }

    fn add_spec(&mut self, sources: &Declarations<'_>) {
        let interceptors = sources.eviction_interceptors.iter().map(|name| (*name, None));
        self.add_list(Rank::Spec, "spec.evictionInterceptors", interceptors);
        let mut responders = sources.eviction_responders.clone();
        // Ties as core/v1 defines them. Entries without a priority stay as listed.
        responders.sort_by_cached_key(|&(name, priority)| {
            let (domain, key) = name.split_once('/').unwrap_or((name, ""));
            priority.map(|_| (domain.rsplit('.').collect::<Vec<_>>(), key))
        });
        self.add_list(Rank::Responder, "spec.evictionResponders", responders.into_iter());
    }

    fn add_annotation(&mut self, key: &str, value: &str) {
        let source = format!("annotation {key}");
        if key == LIST_ANNOTATION {
            self.add_list(
                Rank::ListAnnotation,
                &source,
                names_in(key, value).map(|name| (name, None)),
            );
        } else if is_misspelled_key(key) {
            let [prefix, _] = PRIORITY_ANNOTATION_PREFIXES;
            self.unreadable.push(format!(
                "{source}: unknown key (use {LIST_ANNOTATION} or {prefix}NAME)"
            ));
        } else if let Some(name) = name_in_key(key).and_then(|name| self.accept(name, &source)) {
            let priority = Priority::parse(value);
            let fault = if priority.is_controller {
                self.assign_controller(&name).err()
            } else {
                priority
                    .fault
                    .map(|fault| format!("invalid value {}: {fault}", excerpt(value)))
            };
            if let Some(fault) = fault {
                self.warnings.push(format!(
                    "{source}: {fault}; {name} runs at priority {}",
                    priority.value
                ));
            }
            self.add(priority.value, Rank::PriorityAnnotationOrRule, 0, &name, source);
        }
    }

    fn add_rules(&mut self, rules: &[RuleSource<'_>]) {
        let mut sorted: Vec<_> = rules.iter().collect();
        sorted.sort();
        for rule in sorted {
            if let Some(hook) = drydock_client::evictionhook::hook_name(rule.name) {
                let rank = if self.acting_hooks.contains(&rule.name) {
                    Rank::ActingHook
                } else {
                    Rank::PriorityAnnotationOrRule
                };
                self.add(rule.priority, rank, 0, rule.name, format!("evictionhook/{hook}"));
                continue;
            }
            // The name of the object is that of its interceptor, which may contain a slash.
            let source = format!("evictioninterceptor/{}", rule.name.replace('/', "."));
            let Some(name) = self.accept(rule.name, &source) else {
                continue;
            };
            if rule.is_controller
                && let Err(fault) = self.assign_controller(&name)
            {
                self.warnings
                    .push(format!("{source}: {fault}; {name} is skipped"));
            } else {
                self.add(rule.priority, Rank::PriorityAnnotationOrRule, 0, &name, source);
            }
        }
    }

    /// Nobody asked for these, so they yield to all others without a warning.
    fn add_built_in(&mut self, sources: &Declarations<'_>) {
        // In core/v1 this priority marks the responder that manages the pod.
        let mut responders = sources.eviction_responders.iter();
        let has_managing_responder = responders.any(|responder| responder.1 == Some(CONTROLLER_PRIORITY));
        let mut sorted: Vec<_> = sources.built_in.iter().collect();
        sorted.sort_by_key(|one| (Reverse(one.priority), one.name));
        for one in sorted {
            let declared: BTreeSet<&str> = self
                .declarations
                .iter()
                .map(|other| other.name.as_str())
                .collect();
            let yields = declared.contains(one.name)
                || declared.len() + 1 >= MAX_INTERCEPTORS
                || (one.is_controller
                    && (has_managing_responder || self.assign_controller(one.name).is_err()));
            if !yields {
                self.add(one.priority, Rank::BuiltIn, 0, one.name, "built in".to_owned());
            }
        }
    }

    fn assign_controller(&mut self, name: &str) -> Result<(), String> {
        let holder = self.controller.get_or_insert_with(|| name.to_owned());
        if holder == name {
            Ok(())
        } else {
            Err(format!("the role controller is already assigned to {holder}"))
        }
    }

    fn finish(mut self, sources: &Declarations<'_>) -> Resolved {
        self.warnings.truncate(MAX_FAULTS);
        self.unreadable.truncate(MAX_FAULTS);
        self.declarations.sort();
        let mut seen = BTreeSet::new();
        let mut interceptors: Vec<Interceptor> = self
            .declarations
            .into_iter()
            .filter(|declaration| seen.insert(declaration.name.clone()))
            .map(|declaration| Interceptor {
                name: declaration.name,
                priority: Some(declaration.priority.0),
                source: declaration.source,
            })
            .collect();
        surge::move_before_hand_over(&mut interceptors, self.acting_hooks);
        daemon_set::move_after_hooks(&mut interceptors);
        let declared: Vec<&str> = interceptors
            .iter()
            .map(|interceptor| interceptor.name.as_str())
            .filter(|name| *name != DAEMON_SET_INTERCEPTOR)
            .collect();
        let excess = (declared.len() >= MAX_INTERCEPTORS).then(|| TooManyInterceptors {
            count: declared.len(),
            beyond: declared
                .get(MAX_INTERCEPTORS - 1..declared.len().min(2 * MAX_INTERCEPTORS))
                .unwrap_or_default()
                .join(", "),
        });
        if interceptors.len() < MAX_INTERCEPTORS {
            interceptors.push(Interceptor {
                name: IMPERATIVE_EVICTION.to_owned(),
                priority: None,
                source: "always last".to_owned(),
            });
        }
        Resolved {
            evacuators: evacuators::json(sources, &interceptors, self.controller.as_deref()),
            interceptors,
            warnings: self.warnings,
            unreadable: self.unreadable,
            excess,
        }
    }
}

#[cfg(test)]
mod tests;
