//! The kinds that own ReplicaSets. Drydock can *surge* their pods: it detaches a pod from its ReplicaSet, so that the replacement
//! starts before the eviction.

use std::fmt;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

/// The kind of a ReplicaSet's controller. That controller also owns the pods that a surge has detached. Displays as the kind's
/// name.
///
/// Code that treats the kinds differently calls a method of this type, or matches it exhaustively. So the compiler shows what a
/// further kind needs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ReplicaSetOwner {
    #[default]
    Deployment,
    /// A Rollout of Argo.
    Rollout,
}

impl ReplicaSetOwner {
    /// Add each new variant here: the compiler does not check this list.
    const ALL: [Self; 2] = [Self::Deployment, Self::Rollout];

    /// The variant for this `kind`, such as `Rollout`, without a check of the API group.
    pub fn named(kind: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|owner| owner.kind() == kind)
    }

    /// The kind that a reference points to.
    pub fn of(reference: &OwnerReference) -> Option<Self> {
        Self::named(&reference.kind).filter(|owner| owner.api_version() == reference.api_version)
    }

    /// The kinds whose [`Self::hash_label`] is on a pod, each with that label's value. The name of the pod's ReplicaSet ends in
    /// that value. `label` looks up a label of the pod.
    pub(crate) fn by_hash<'a>(
        label: impl Fn(&str) -> Option<&'a str>,
    ) -> impl Iterator<Item = (Self, &'a str)> {
        Self::ALL
            .into_iter()
            .filter_map(move |owner| Some((owner, label(owner.hash_label())?)))
    }

    /// The key and the value of the label with the hash of the pod's template. Pods that share both were created from the same
    /// template.
    pub fn template_label(pod: &ObjectMeta) -> Option<(&'static str, &str)> {
        let (owner, hash) = Self::by_hash(|key| Some(pod.labels.as_ref()?.get(key)?.as_str())).next()?;
        Some((owner.hash_label(), hash))
    }

    /// The [`Self::hash_label`] of each kind.
    pub fn hash_labels() -> impl Iterator<Item = &'static str> {
        Self::ALL.into_iter().map(Self::hash_label)
    }

    /// The label with the hash of a pod's template.
    pub(crate) const fn hash_label(self) -> &'static str {
        match self {
            Self::Deployment => "pod-template-hash",
            Self::Rollout => "rollouts-pod-template-hash",
        }
    }

    /// Whether an update can run several ReplicaSets side by side for days, with more pods in all than `spec.replicas`. Only
    /// each ReplicaSet then says how many pods there should be, and a surge does not wait for the update to finish.
    pub const fn updates_in_steps(self) -> bool {
        match self {
            Self::Deployment => false,
            Self::Rollout => true,
        }
    }

    /// Whether a PDB [counts the replicas twice](crate::surge::DoubleCount) while a pod is detached. Kubernetes resolves only a
    /// Deployment's ReplicaSets to their owner.
    pub const fn is_counted_twice(self) -> bool {
        match self {
            Self::Deployment => false,
            Self::Rollout => true,
        }
    }

    pub const fn kind(self) -> &'static str {
        match self {
            Self::Deployment => "Deployment",
            Self::Rollout => "Rollout",
        }
    }

    pub(crate) const fn api_version(self) -> &'static str {
        match self {
            Self::Deployment => "apps/v1",
            Self::Rollout => "argoproj.io/v1alpha1",
        }
    }
}

impl fmt::Display for ReplicaSetOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind())
    }
}
