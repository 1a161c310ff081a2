//! The interceptors for the pods of Deployments, StatefulSets, HPAs and ReplicaSets.
//!
//! The EvictionRequests of one workload's pods depend on each other, so they are decided together. Only the ReplicaSet
//! interceptor decides each pod on its own. A *turn* is the time in which an interceptor is active for one EvictionRequest.
//! `reconciler` collects a workload's turns under one queue key, passes the workload's pods to the interceptor, and carries out
//! the plan that the interceptor returns.

mod attempts;
mod blocked_surges;
mod cluster;
mod deployment;
mod hpa;
mod model;
mod node_autoscalers;
pub(crate) mod objects;
pub(crate) mod opt_ins;
mod order;
mod outdated;
mod partial_decode;
mod pending_decision;
mod reconciler;
pub(crate) mod register;
pub(crate) mod replicas;
mod replicaset;
mod source;
mod startups;
mod statefulset;
pub(crate) mod surge_result;
mod unreplaced;
mod write;
