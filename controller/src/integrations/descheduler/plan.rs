//! Decides which of the pods that a program has nominated for eviction get an EvictionRequest ("request"). Pure functions.
//!
//! An eviction is *in flight* while its request is unfinished. Limits cap the evictions in flight. Nominations of a newly created
//! pod are rejected for a while, so that a workload's pods are not moved back and forth.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;

/// The limits within which nominations are accepted. The first three count all evictions in flight, whoever requested them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NominationLimits {
    /// The most evictions in flight on one node.
    pub per_node: usize,
    /// The most evictions in flight in one namespace.
    pub per_namespace: usize,
    /// The most evictions in flight in the whole cluster.
    pub total: usize,
    /// How many nominated pods may get a request within an hour, however fast they leave.
    pub per_hour: usize,
    /// For how long a pod's nominations are rejected. The time counts from the pod's creation, and again from the cancellation of
    /// its request. The pause after a cancellation ends early if the canceled request is deleted.
    pub pause: Duration,
}

/// Where a pod is.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct PodLocation {
    /// The node; empty for a pod that is on none.
    pub node: String,
    pub namespace: String,
}

/// The evictions in flight, by the UID of their pod.
pub(crate) type EvictionsInFlight = HashMap<String, PodLocation>;

/// A pod that a program has nominated for eviction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NominatedPod {
    /// The pod's UID.
    pub uid: String,
    /// The pod's node and namespace.
    pub location: PodLocation,
    /// When the pod was created.
    pub created: Option<Timestamp>,
    /// When the pod's last request was canceled, if it was.
    pub canceled_at: Option<Timestamp>,
}

/// What becomes of a nomination.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) enum Outcome {
    /// A request is written for the pod.
    Requested,
    /// The pod's eviction is already in flight.
    InProgress,
    /// Too many evictions are in flight on the pod's node.
    NodeLimit,
    /// Too many evictions are in flight in the pod's namespace.
    NamespaceLimit,
    /// Too many evictions are in flight in the whole cluster.
    TotalLimit,
    /// Too many nominated pods got a request within the last hour.
    HourlyLimit,
    /// The pod was created, or its request was canceled, a short time ago.
    Pausing,
    /// The pod does not exist, is terminating or finished, is a static or DaemonSet pod, or can be evicted only together with its
    /// pod group.
    NotApplicable,
    /// The user may not evict the pod.
    Forbidden,
    /// The request could not be written.
    Failed,
}

impl Outcome {
    /// Every outcome.
    pub(crate) const ALL: [Self; 10] = [
        Self::Requested,
        Self::InProgress,
        Self::NodeLimit,
        Self::NamespaceLimit,
        Self::TotalLimit,
        Self::HourlyLimit,
        Self::Pausing,
        Self::NotApplicable,
        Self::Forbidden,
        Self::Failed,
    ];

    /// The outcome's name in responses and metrics.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Requested => "Requested",
            Self::InProgress => "InProgress",
            Self::NodeLimit => "NodeLimit",
            Self::NamespaceLimit => "NamespaceLimit",
            Self::TotalLimit => "TotalLimit",
            Self::HourlyLimit => "HourlyLimit",
            Self::Pausing => "Pausing",
            Self::NotApplicable => "NotApplicable",
            Self::Forbidden => "Forbidden",
            Self::Failed => "Failed",
        }
    }
}

/// The outcome of each candidate, in the given order. A candidate that is already in flight is not counted again. The others use
/// up the limits, first come, first served. `recent` is how many nominated pods got a request within the last hour.
pub(crate) fn plan(
    candidates: &[NominatedPod],
    in_flight: &EvictionsInFlight,
    recent: usize,
    limits: &NominationLimits,
    now: Timestamp,
) -> Vec<Outcome> {
    let mut used = LimitUsage::of(in_flight, recent);
    let mut taken: HashSet<&str> = HashSet::new();
    let is_recent = |at: Option<Timestamp>| {
        at.is_some_and(|at| now.duration_since(at).as_secs_f64() < limits.pause.as_secs_f64())
    };
    candidates
        .iter()
        .map(|candidate| {
            if in_flight.contains_key(&candidate.uid) || taken.contains(candidate.uid.as_str()) {
                return Outcome::InProgress;
            }
            if is_recent(candidate.created) || is_recent(candidate.canceled_at) {
                return Outcome::Pausing;
            }
            if let Some(limit) = used.limit(&candidate.location, limits) {
                return limit;
            }
            used.add(&candidate.location);
            taken.insert(&candidate.uid);
            Outcome::Requested
        })
        .collect()
}

#[derive(Debug, Default)]
struct LimitUsage {
    nodes: BTreeMap<String, usize>,
    namespaces: BTreeMap<String, usize>,
    total: usize,
    within_the_hour: usize,
}

impl LimitUsage {
    fn of(in_flight: &EvictionsInFlight, recent: usize) -> Self {
        let mut used = Self::default();
        for location in in_flight.values() {
            used.add(location);
        }
        used.within_the_hour = recent;
        used
    }

    fn add(&mut self, location: &PodLocation) {
        if !location.node.is_empty() {
            *self.nodes.entry(location.node.clone()).or_default() += 1;
        }
        *self.namespaces.entry(location.namespace.clone()).or_default() += 1;
        self.total += 1;
        self.within_the_hour += 1;
    }

    /// The limit that another eviction on this node and in this namespace would exceed.
    fn limit(&self, location: &PodLocation, limits: &NominationLimits) -> Option<Outcome> {
        let count = |map: &BTreeMap<String, usize>, key: &str| map.get(key).copied().unwrap_or_default();
        if self.total >= limits.total {
            Some(Outcome::TotalLimit)
        } else if !location.node.is_empty() && count(&self.nodes, &location.node) >= limits.per_node {
            Some(Outcome::NodeLimit)
        } else if count(&self.namespaces, &location.namespace) >= limits.per_namespace {
            Some(Outcome::NamespaceLimit)
        } else if self.within_the_hour >= limits.per_hour {
            Some(Outcome::HourlyLimit)
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn pod_location(node: &str, namespace: &str) -> PodLocation {
        PodLocation {
            node: node.to_owned(),
            namespace: namespace.to_owned(),
        }
    }

    fn candidate(uid: &str, node: &str, namespace: &str) -> NominatedPod {
        NominatedPod {
            uid: uid.to_owned(),
            location: pod_location(node, namespace),
            created: Some(at(0)),
            canceled_at: None,
        }
    }

    fn limits(per_node: usize, per_namespace: usize, total: usize) -> NominationLimits {
        NominationLimits {
            per_node,
            per_namespace,
            total,
            per_hour: 1000,
            pause: Duration::from_mins(5),
        }
    }

    #[test]
    fn limits_count_what_is_in_flight() {
        use Outcome::{InProgress, NamespaceLimit, NodeLimit, Requested, TotalLimit};
        let in_flight: EvictionsInFlight = [
            ("a".to_owned(), pod_location("one", "shop")),
            ("b".to_owned(), pod_location("two", "bank")),
        ]
        .into();
        let candidates = [
            candidate("a", "one", "shop"),
            candidate("c", "one", "bank"),
            candidate("d", "one", "bank"),
            candidate("c", "one", "bank"),
            candidate("e", "two", "bank"),
            candidate("f", "three", "bank"),
            candidate("g", "", "shop"),
        ];
        let planned = |limits: &NominationLimits| plan(&candidates, &in_flight, 0, limits, at(1000));
        assert_eq!(
            planned(&limits(2, 9, 9)),
            [
                InProgress, Requested, NodeLimit, InProgress, Requested, Requested, Requested
            ]
        );
        assert_eq!(
            planned(&limits(9, 2, 9)),
            [
                InProgress,
                Requested,
                NamespaceLimit,
                InProgress,
                NamespaceLimit,
                NamespaceLimit,
                Requested
            ]
        );
        assert_eq!(
            planned(&limits(9, 9, 3)),
            [
                InProgress, Requested, TotalLimit, InProgress, TotalLimit, TotalLimit, TotalLimit
            ]
        );
    }

    #[test]
    fn pods_that_have_just_come_or_were_just_asked_are_left_alone() {
        let young = NominatedPod {
            created: Some(at(701)),
            ..candidate("a", "one", "shop")
        };
        let asked = NominatedPod {
            canceled_at: Some(at(701)),
            ..candidate("b", "one", "shop")
        };
        let candidates = [young, asked];
        let planned = |second| {
            plan(
                &candidates,
                &EvictionsInFlight::new(),
                0,
                &limits(9, 9, 9),
                at(second),
            )
        };
        assert_eq!(planned(1000), [Outcome::Pausing; 2]);
        assert_eq!(planned(1001), [Outcome::Requested; 2]);
    }

    #[test]
    fn pods_that_leave_fast_are_limited_as_well() {
        let candidates = ["a", "b", "c"].map(|uid| candidate(uid, uid, "shop"));
        let limits = NominationLimits {
            per_hour: 10,
            ..limits(9, 9, 9)
        };
        let planned = |recent| plan(&candidates, &EvictionsInFlight::new(), recent, &limits, at(1000));
        assert_eq!(planned(7), [Outcome::Requested; 3]);
        assert_eq!(
            planned(9),
            [Outcome::Requested, Outcome::HourlyLimit, Outcome::HourlyLimit]
        );
        assert_eq!(planned(10), [Outcome::HourlyLimit; 3]);
    }

    proptest! {
        #[test]
        fn no_limit_is_ever_exceeded(
            in_flight in prop::collection::vec((0_u8..3, 0_u8..3), 0..8),
            nominated in prop::collection::vec((0_u8..20, 0_u8..3, 0_u8..3), 0..20),
            (per_node, per_namespace, total) in (0_usize..6, 0_usize..6, 0_usize..12),
        ) {
            let mut flying: EvictionsInFlight = in_flight
                .iter()
                .enumerate()
                .map(|(index, (node, namespace))| (format!("f{index}"), pod_location(&node.to_string(), &namespace.to_string())))
                .collect();
            let candidates: Vec<NominatedPod> = nominated
                .iter()
                .map(|(uid, node, namespace)| candidate(&format!("c{uid}"), &node.to_string(), &namespace.to_string()))
                .collect();
            let before = LimitUsage::of(&flying, 0);
            let outcomes = plan(&candidates, &flying, 0, &limits(per_node, per_namespace, total), at(1000));
            for (candidate, outcome) in candidates.iter().zip(outcomes) {
                if outcome == Outcome::Requested {
                    flying.insert(candidate.uid.clone(), candidate.location.clone());
                }
            }
            let after = LimitUsage::of(&flying, 0);
            prop_assert!(after.total <= total.max(before.total));
            for (node, count) in &after.nodes {
                prop_assert!(*count <= per_node.max(before.nodes.get(node).copied().unwrap_or_default()));
            }
            for (namespace, count) in &after.namespaces {
                prop_assert!(*count <= per_namespace.max(before.namespaces.get(namespace).copied().unwrap_or_default()));
            }
        }
    }
}
