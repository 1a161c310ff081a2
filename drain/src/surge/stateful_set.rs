//! The settings of a StatefulSet that decide how the interceptor `statefulset.apps.k8s.io` paces the evictions of its pods.

use k8s_openapi::api::apps::v1::StatefulSetSpec;

use super::deployment::scaled;

/// The parts of a StatefulSet's spec that the interceptor reads.
#[derive(Debug, Clone, Default)]
pub struct StatefulSet {
    /// `spec.replicas`.
    pub replicas: usize,
    /// How many pods the interceptor lets be evicted at a time: the rolling update's `maxUnavailable`, and at least 1.
    pub max_unavailable: usize,
    /// `spec.minReadySeconds`.
    pub min_ready_seconds: i32,
    /// Whether the update strategy is `OnDelete`. The interceptor then does not pace the evictions.
    pub is_on_delete: bool,
    /// The lowest ordinal whose pod a rolling update replaces: `spec.ordinals.start` plus the update's `partition`.
    pub first_updated: i32,
    /// `status.updateRevision`. Empty if it is not known.
    pub update_revision: String,
}

impl From<&StatefulSetSpec> for StatefulSet {
    fn from(spec: &StatefulSetSpec) -> Self {
        let replicas = usize::try_from(spec.replicas.unwrap_or(1)).unwrap_or_default();
        let strategy = spec.update_strategy.as_ref();
        let limit = strategy.and_then(|strategy| strategy.rolling_update.as_ref()?.max_unavailable.as_ref());
        let partition = strategy.and_then(|strategy| strategy.rolling_update.as_ref()?.partition);
        let start = spec.ordinals.as_ref().and_then(|ordinals| ordinals.start);
        Self {
            replicas,
            max_unavailable: limit.map_or(1, |limit| scaled(limit, replicas).max(1)),
            min_ready_seconds: spec.min_ready_seconds.unwrap_or_default(),
            is_on_delete: strategy.and_then(|strategy| strategy.type_.as_deref()) == Some("OnDelete"),
            first_updated: partition
                .unwrap_or_default()
                .saturating_add(start.unwrap_or_default()),
            update_revision: String::new(),
        }
    }
}

impl StatefulSet {
    /// Whether the interceptor lets only some of the replicas be evicted at a time.
    pub const fn keeps_a_replica(&self) -> bool {
        !self.is_on_delete && self.replicas > self.max_unavailable
    }
}
