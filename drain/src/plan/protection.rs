//! The options that keep a drain from destroying a pod or its data, and the sentences that say how to get past them.

use drydock_client::nodemaintenance::{NodeMaintenanceSpec, PodPolicy};
use drydock_client::reason::Reason;
use drydock_machinery::disposable_volumes;
use drydock_machinery::excerpt::cut;

use crate::interceptors::ProtectionLift;
use crate::pods::PodProfile;
use crate::pods::empty_dirs::DISPOSABLE_VOLUMES;

/// How much of a message the names of volumes may take, so that the advice still fits into a blocker.
const MAX_VOLUME_NAMES_BYTES: usize = 200;

/// What a pod's eviction would destroy. A drain does not evict such a pod, unless the maintenance's spec allows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protection {
    /// No controller would recreate the pod.
    Unmanaged,
    /// The pod's emptyDir data would be lost.
    EmptyDir,
}

/// The object in which an administrator changes a drain's options.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OptionsOwner<'a> {
    /// The NodeMaintenance of this name.
    Maintenance(&'a str),
    /// The template of this NodeRollout. Its maintenances come and go.
    Rollout(&'a str),
}

/// The pod's emptyDir volumes that neither the pod nor the drain's `disposableVolumes` declares disposable.
pub fn undeclared_volumes<'a>(
    spec: &'a NodeMaintenanceSpec,
    pod: &'a PodProfile<'_>,
) -> impl Iterator<Item = &'a str> {
    let entries = spec.disposable_volumes.as_deref();
    let entries = entries.filter(|_| spec.empty_dir_pods != Some(PodPolicy::Block));
    let names = pod.undeclared_empty_dirs.iter().map(String::as_str);
    names.filter(move |name| !disposable_volumes::lists(entries.unwrap_or_default(), pod.namespace, name))
}

impl Protection {
    /// The reason in the blocker for such a pod.
    pub const fn reason(self) -> Reason {
        match self {
            Self::Unmanaged => Reason::UnmanagedPod,
            Self::EmptyDir => Reason::EmptyDirPod,
        }
    }

    /// The field of the maintenance's spec that forbids or allows the eviction.
    pub const fn field(self) -> &'static str {
        match self {
            Self::Unmanaged => "unmanagedPods",
            Self::EmptyDir => "emptyDirPods",
        }
    }

    /// The flag of the kubectl plugin that sets that field.
    pub const fn flag(self) -> &'static str {
        match self {
            Self::Unmanaged => "--unmanaged-pods",
            Self::EmptyDir => "--emptydir-pods",
        }
    }

    /// The value of that field, if it is set.
    pub const fn policy(self, spec: &NodeMaintenanceSpec) -> Option<&PodPolicy> {
        match self {
            Self::Unmanaged => spec.unmanaged_pods.as_ref(),
            Self::EmptyDir => spec.empty_dir_pods.as_ref(),
        }
    }

    /// Whether an annotation of the pod can end this protection. An explicit `Block` heeds none.
    pub const fn heeds_annotations(self, spec: &NodeMaintenanceSpec) -> bool {
        matches!(
            (self, self.policy(spec)),
            (_, None) | (Self::EmptyDir, Some(PodPolicy::EvictDisposable))
        )
    }

    /// Whether that field forbids the eviction of a pod like this one, before any exception.
    pub fn covers(self, spec: &NodeMaintenanceSpec, pod: &PodProfile<'_>) -> bool {
        let (applies, is_declared) = match self {
            Self::Unmanaged => (!pod.has_controller, pod.is_safe_to_evict),
            Self::EmptyDir => (pod.has_empty_dir, undeclared_volumes(spec, pod).next().is_none()),
        };
        let is_allowed =
            self.policy(spec) == Some(&PodPolicy::Evict) || (is_declared && self.heeds_annotations(spec));
        applies && !is_allowed
    }

    /// What a protected pod would lose, and what its owner can do.
    pub fn describe(self, spec: &NodeMaintenanceSpec, pod: &PodProfile<'_>, lift: &ProtectionLift) -> String {
        let volumes = Vec::from_iter(undeclared_volumes(spec, pod));
        let names = volumes.join(", ");
        let names = cut(&names, MAX_VOLUME_NAMES_BYTES);
        let loss = match self {
            Self::Unmanaged => "No controller would recreate the pod.".to_owned(),
            Self::EmptyDir if self.heeds_annotations(spec) => format!(
                "The pod's emptyDir volumes would be lost: {names}. If they are disposable, list them in the pod's annotation \
                 {DISPOSABLE_VOLUMES}, without spaces."
            ),
            Self::EmptyDir => {
                let names = if volumes.is_empty() {
                    String::new()
                } else {
                    format!(": {names}")
                };
                format!(
                    "The pod's emptyDir volumes would be lost{names}. No annotation counts, nor disposableVolumes, since emptyDirPods is Block."
                )
            }
        };
        match lift {
            ProtectionLift::Incomplete(why) => format!("{loss} {why}"),
            ProtectionLift::None | ProtectionLift::Lifted => loss,
        }
    }

    /// What an administrator can do to evict such pods anyway.
    ///
    /// A maintenance gets a patch that names its version, since the author of a `v1alpha1` manifest has no such field. A rollout
    /// gets none: its status cuts the messages of its nodes short.
    pub fn advise(self, owner: OptionsOwner<'_>) -> String {
        let (flag, field) = (self.flag(), self.field());
        let alternative = match owner {
            OptionsOwner::Maintenance(name) => format!(
                r#"run: kubectl patch nodemaintenances.v1alpha3.coordination.k8s.io {name} --type=merge -p '{{"spec":{{"{field}":"Evict"}}}}'"#
            ),
            OptionsOwner::Rollout(name) => format!("set spec.template.{field} of rollout {name} to Evict."),
        };
        format!("To evict all such pods anyway, pass {flag}=evict, or {alternative}")
    }
}
