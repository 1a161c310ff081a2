//! A surge starts a pod's replacement before the pod is evicted. This module decides which pods are surged, and builds the
//! patches that Drydock applies to pods and HPAs for a surge, each with the patch that undoes it.
//! [`balance`] has the deletion costs that keep a workload spread out when it scales down.

mod argo;
pub mod balance;
mod blocking_pdb;
mod constraints;
mod counts;
pub mod deletion_cost;
mod deployment;
mod detachment;
mod double_count;
pub mod lease;
mod raise;
mod second_writer;
mod selection;
mod serving;
mod settings;
mod startup;
mod stateful_set;
#[cfg(test)]
mod tests;
mod timeout;
mod topology;
mod waiting;
mod workload_list;

pub use drydock_client::evictionrequest::{
    DEPLOYMENT_INTERCEPTOR, HPA_INTERCEPTOR, REPLICA_SET_INTERCEPTOR, STATEFUL_SET_INTERCEPTOR,
};

pub use self::argo::ArgoRollout;
pub use self::blocking_pdb::{BlockingPdb, Peers};
pub use self::constraints::{Constraints, HONOR_TAINTS};
pub use self::counts::{ReplicaCounts, is_available};
pub use self::deployment::{
    Deployment, NoSurgeReason, PodFacts, SIDE_EFFECTS_NOTICE, SurgeMethod, SurgeOptIn, TemplateFacts,
    ignored_opt_in, is_exclusive, method, needs_every_replica, never_allowing_budget, never_allows, scaled,
    scaled_up, selects_one_node,
};
pub use self::detachment::{DETACHED_KEY, Detachment, controller_of, has_detachment_metadata, reattach};
pub use self::double_count::DoubleCount;
pub use self::raise::{MinReplicasRaise, RAISE_ANNOTATION, rules_out_extra_pod, rules_out_raise};
pub use self::second_writer::{allows_second_writer, is_meant_to_scale_out, shared_volume};
pub use self::selection::{PodChoice, joint_opt_in, select};
pub use self::serving::{
    describe_missing_pre_stop, describe_missing_probe, is_backend, lacks_pre_stop, lacks_readiness_probe,
};
pub(crate) use self::settings::boolean_annotation;
pub use self::settings::{
    ALWAYS, DEFAULT_TIMEOUT, InvalidAnnotation, InvalidMaxSurge, MAX_SURGE_ANNOTATION, MaxSurge,
    SURGE_ANNOTATION, SurgeMode, TIMEOUT_ANNOTATION, UnknownSurgeMode, WORKLOAD_ANNOTATIONS, is_named_on,
    max_surge, misplaced_annotations, opt_in, timeout,
};
pub use self::startup::{StartupTimes, start_time};
pub use self::stateful_set::StatefulSet;
pub use self::timeout::{SurgeTimeout, TimeoutBasis};
pub use self::topology::{ClusterLayout, SchedulingObstacle, Topology};
pub use self::waiting::{ABORT_AFTER, CAPACITY_WAIT, FullTimeoutReason, is_start_failure};
pub use self::workload_list::{InvalidWorkloadList, WorkloadList};
pub use crate::pods::owner::ReplicaSetOwner;
