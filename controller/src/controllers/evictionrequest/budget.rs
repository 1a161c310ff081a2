//! The state of a PodDisruptionBudget, reduced to what the decisions about one pod need.

/// A PDB that selects the pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Budget {
    pub name: String,
    /// Its resource version.
    pub version: String,
    /// `status.disruptionsAllowed`.
    pub disruptions_allowed: i32,
    /// How many of its pods are healthy. Normally `status.currentHealthy`, but that number lags, so `Stores::budget_for` and
    /// `unready::shortfall` can replace it with their own count.
    pub healthy: i32,
    /// `status.desiredHealthy`.
    pub desired_healthy: i32,
    /// Whether Kubernetes' disruption controller has observed the PDB's current generation. Also true if `sync_failure` is set.
    pub is_observed: bool,
    /// Why the disruption controller cannot compute the PDB's status.
    pub sync_failure: Option<String>,
    /// Whether the pod needs no further disruption of this PDB, assuming that no other PDB selects the pod. The pod already holds
    /// one, or the eviction API skips the PDB: the pod is pending, finished or terminating, or it is unready and the PDB allows
    /// evicting unready pods.
    /// <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/registry/core/pod/storage/eviction.go#L172-L254>
    pub exempts_pod: bool,
}

/// What is known about the PDBs of a pod.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct KnownBudgets<'a> {
    /// The PDBs that select the pod.
    pub budgets: &'a [Budget],
    /// Why PDBs cannot be watched, if they cannot. `budgets` is then empty or may be outdated.
    pub unwatched: Option<&'a str>,
}

impl Budget {
    /// How many disruptions the PDB allows now. Zero while its status is behind its spec.
    pub(crate) fn allowed_disruptions(&self) -> u32 {
        if self.is_observed {
            u32::try_from(self.disruptions_allowed).unwrap_or_default()
        } else {
            0
        }
    }
}
