//! The interceptors for Deployments, StatefulSets, autoscalers and ReplicaSets.
//!
//! The requests of one workload depend on each other, so they are decided together. A *turn* is the time in which an interceptor
//! is active for one request. `reconciler` collects a workload's turns under one queue key, passes the workload's pods to the
//! interceptor, and carries out the plan that the interceptor returns.

mod attempts;
mod cluster;
mod deployment;
pub(crate) mod ends;
mod hpa;
mod model;
mod node_autoscalers;
pub(crate) mod objects;
mod order;
mod own_request;
mod reconciler;
pub mod register;
pub mod replicas;
mod replicaset;
mod sent;
mod setbacks;
mod source;
mod startups;
mod statefulset;
mod ticket;
mod unreplaced;
mod write;
