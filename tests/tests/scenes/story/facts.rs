//! What the acts of a story have done, as far as the history of its objects does not show it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;

use crate::fixture::name;
use crate::scenes::findings::Findings;
use crate::scenes::history::{State, uid};
use crate::scenes::moves::is_marked;
use crate::scenes::plot::Drainer;
use crate::scenes::scene::App;
use crate::scenes::trial::{Trial, node_of};
use crate::scenes::twins::twin::DEPLOYED;

#[derive(Default)]
pub(super) struct Facts {
    pub(super) drains: Vec<Drained>,
    /// The same drains, each since it marked its nodes.
    pub(super) marks: Vec<Drained>,
    /// By the UID of a pod, when anybody asked for its eviction.
    pub(super) asks: BTreeMap<String, Vec<Instant>>,
    pub(super) faults: Vec<Period>,
    /// When the watches of pods or nodes were behind without an error, by resource.
    pub(super) lags: Vec<(&'static str, Range<Instant>)>,
    /// The UIDs of the pods whose eviction by another program has passed.
    pub(super) passed: BTreeSet<String>,
    /// Those of them whose node was in service when that call began.
    pub(super) passed_in_service: BTreeSet<String>,
    /// The names of the tasks' pods, and whether a hook protects them.
    pub(super) tasks: BTreeMap<String, bool>,
    /// How many fragile pods have been started.
    pub(super) fragile_pods: usize,
    pub(super) scales: Vec<(&'static str, Instant, usize)>,
    /// When each app was deployed.
    pub(super) deploys: BTreeMap<&'static str, Vec<Instant>>,
    pub(super) quotas: Vec<Period>,
    pub(super) findings: Findings,
}

#[derive(Clone, Copy)]
pub(super) struct Period {
    pub(super) since: Instant,
    pub(super) until: Option<Instant>,
}

impl Period {
    pub(super) fn begin() -> Self {
        Self {
            since: Instant::now(),
            until: None,
        }
    }

    pub(super) fn end(&mut self) {
        self.until = Some(Instant::now());
    }

    /// Whether it lasts at that time, or had ended at most so long before.
    pub(super) fn reaches(self, at: Instant, tail: Duration) -> bool {
        self.since <= at && self.until.is_none_or(|until| at <= until + tail)
    }
}

#[derive(Clone)]
pub(super) struct Drained {
    pub(super) by: Drainer,
    pub(super) nodes: Vec<String>,
    /// While it asked for evictions.
    pub(super) period: Period,
}

impl Drained {
    pub(super) fn has_node_of(&self, pod: &Value) -> bool {
        self.nodes.iter().any(|node| node_of(pod) == Some(node))
    }

    pub(super) fn wants(&self, trial: &Trial<'_>, pod: &Value) -> bool {
        let is_selected = pod["metadata"]["labels"]["app"] == trial.scene.apps[0].name;
        self.has_node_of(pod) && (is_selected || self.by != Drainer::Selective)
    }
}

impl Facts {
    pub(super) fn ask(&mut self, pod: &Value) {
        self.asks
            .entry(uid(pod).to_owned())
            .or_default()
            .push(Instant::now());
    }

    /// Notes that the evictions of the pods with these UIDs have passed, in calls that began in that state.
    pub(super) fn pass(&mut self, pods: &[String], before: Option<&State>) {
        let was_in_service = |pod: &&String| {
            before.is_some_and(|state| {
                let own = state.get(pod).and_then(node_of);
                state
                    .all("Node")
                    .into_iter()
                    .any(|node| own == Some(name(node)) && !is_marked(node))
            })
        };
        self.passed.extend(pods.iter().cloned());
        self.passed_in_service
            .extend(pods.iter().filter(was_in_service).cloned());
    }

    pub(super) fn has_quota(&self) -> bool {
        self.quotas.last().is_some_and(|quota| quota.until.is_none())
    }

    /// Whether a drainer asked for the pod at that time, or at most so long before.
    pub(super) fn is_asked(&self, trial: &Trial<'_>, pod: &Value, at: Instant, tail: Duration) -> bool {
        let mut drains = self.drains.iter();
        drains.any(|drain| drain.period.reaches(at, tail) && drain.wants(trial, pod))
    }

    /// By how much an EKS upgrade may miss its limit. That counts from the first attempt that the bridge records, so from the end
    /// of an outage in which the drain began.
    pub(super) fn allowed_delay(&self, drain: &Drained) -> Duration {
        let since = drain.period.since;
        let outages = self
            .faults
            .iter()
            .filter(|fault| drain.by == Drainer::Eks && fault.reaches(since, Duration::ZERO));
        outages
            .map(|fault| fault.until.unwrap_or_else(Instant::now) - since)
            .max()
            .unwrap_or_default()
    }

    /// Whether the pod's machine had a spot notice.
    pub(super) fn is_doomed(&self, pod: &Value, at: Instant) -> bool {
        let mut drains = self.drains.iter();
        drains.any(|drain| {
            matches!(drain.by, Drainer::Spot(_)) && drain.period.since <= at && drain.has_node_of(pod)
        })
    }

    /// Whether the pod is older than the last deploy of its app.
    pub(super) fn is_outdated(&self, app: &App, pod: &Value) -> bool {
        let version = self.deploys.get(app.name).map(|all| all.len().to_string());
        pod["metadata"]["labels"][DEPLOYED].as_str() != version.as_deref()
    }

    /// How many replicas the owner wanted at that time.
    pub(super) fn replicas(&self, app: &App, at: Instant) -> usize {
        let last = self
            .scales
            .iter()
            .rfind(|(name, since, _)| *name == app.name && *since <= at);
        last.map_or(app.replicas(), |(.., replicas)| *replicas)
    }
}
