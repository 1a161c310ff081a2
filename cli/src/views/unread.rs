//! The resources that a report, such as that of `check` or `preflight`, could not read, and so has not checked.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use drydock_analysis::preflight::{Doubt, UnreadKind};
use drydock_connect::objects::Unreadable;
use drydock_drain::settings::{Settings, Source};
use serde::{Serialize, Serializer};

/// What could not be read. PDBs, nodes and pods have variants of their own, since a report's verdict depends on them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnreadResource {
    Budgets,
    Nodes,
    Pods,
    /// Objects that can keep a replacement from starting, and what to call them.
    Constraint(UnreadKind, &'static str),
    /// Pods or PDBs that cannot be decoded.
    Undecodable,
    /// Objects in a dump that do not say what they are.
    WithoutKind,
    Other(&'static str),
}

impl UnreadResource {
    pub(crate) const NAMESPACES: Self = Self::Constraint(UnreadKind::Namespaces, "namespaces");
    pub(crate) const VOLUMES: Self = Self::Constraint(UnreadKind::Volumes, "volumes");
}

impl From<&'static str> for UnreadResource {
    fn from(name: &'static str) -> Self {
        Self::Other(name)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum UnreadReason {
    Forbidden,
    /// The cluster has no such kind, and so no such objects.
    NotServed,
    Other(String),
}

/// The unread resources, each with its reason. An entry is displayed and serialized as text, such as `PDBs (forbidden)`.
#[derive(Debug, Default)]
pub(crate) struct UnreadResources(BTreeMap<String, (UnreadResource, UnreadReason)>);

impl UnreadResources {
    pub(crate) fn add(&mut self, subject: impl Into<UnreadResource>, why: UnreadReason) {
        let subject = subject.into();
        let name = match subject {
            UnreadResource::Budgets => "PDBs",
            UnreadResource::Nodes => "nodes",
            UnreadResource::Pods => "pods",
            UnreadResource::Undecodable => "pods or PDBs",
            UnreadResource::WithoutKind => "objects without a kind",
            UnreadResource::Constraint(_, name) | UnreadResource::Other(name) => name,
        };
        let cause = match &why {
            UnreadReason::Forbidden => "forbidden",
            UnreadReason::NotServed => "not served",
            UnreadReason::Other(cause) => cause,
        };
        self.0.insert(format!("{name} ({cause})"), (subject, why));
    }

    /// Records an unread resource, with a free-form cause.
    pub(crate) fn explain(&mut self, subject: impl Into<UnreadResource>, cause: impl Into<String>) {
        self.add(subject, UnreadReason::Other(cause.into()));
    }

    /// Records what a prediction has not checked because of these doubts.
    pub(crate) fn add_doubts(&mut self, doubts: impl IntoIterator<Item = Doubt>) {
        for subject in doubts.into_iter().filter_map(Doubt::subject) {
            self.explain(subject, "not simulated");
        }
    }

    /// Records the objects as not checked, in one entry for each kind and cause. `namespace` is the one that is checked, if not all are.
    pub(crate) fn add_undecodable(&mut self, objects: &BTreeSet<Unreadable>, namespace: Option<&str>) {
        let mut groups = BTreeMap::<_, (&Unreadable, usize)>::new();
        for object in objects {
            let is_decisive = ["Pod", "PodDisruptionBudget"].contains(&object.kind.as_str())
                && namespace.is_none_or(|name| name == object.namespace);
            groups
                .entry((is_decisive, &object.kind, &object.cause))
                .or_insert((object, 0))
                .1 += 1;
        }
        for ((is_decisive, ..), (first, count)) in groups {
            let subject = if is_decisive {
                UnreadResource::Undecodable
            } else {
                "an object".into()
            };
            match count - 1 {
                0 => self.explain(subject, first.to_string()),
                more => self.explain(subject, format!("{first}; likewise {more} more")),
            }
        }
    }

    /// Records which of an installation's settings are guesses.
    pub(crate) fn add_guesses(&mut self, settings: &Settings) {
        if settings.source == Source::Assumed {
            self.explain("the controller's --surge", format!("assuming {}", settings.surge));
        }
        if settings.surge_workloads.is_none() {
            self.explain("the chart's surge.workloads", "assuming no entries");
        }
    }

    /// The constraints on replacements that may exist unseen.
    pub(crate) fn constraints(&self) -> BTreeSet<UnreadKind> {
        let kinds = self.0.values().filter_map(|entry| match entry {
            (UnreadResource::Constraint(kind, _), UnreadReason::Forbidden) => Some(*kind),
            _ => None,
        });
        kinds.collect()
    }

    pub(crate) fn has(&self, subject: UnreadResource) -> bool {
        self.0.values().any(|(unread, _)| *unread == subject)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// The unread resources as text, except the kinds that the cluster does not serve: those have no objects to miss.
    pub(crate) fn served(&self) -> impl Iterator<Item = &str> {
        let served = self
            .0
            .iter()
            .filter(|(_, (_, why))| *why != UnreadReason::NotServed);
        served.map(|(text, _)| text.as_str())
    }
}

impl fmt::Display for UnreadResources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.iter().collect::<Vec<_>>().join(", "))
    }
}

impl Serialize for UnreadResources {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}
