//! Tests on real control planes, in one executable so that they can share them. Start at [`fixture`].
//!
//! `DRYDOCK_KUBERNETES_VERSION` chooses the release of Kubernetes.

#![expect(
    clippy::similar_names,
    reason = "tests fail by panicking, also where JSON has another shape"
)]

mod apiserver;
mod autoscaler;
mod balance;
mod bridge;
mod check;
mod clients;
mod controller;
mod eviction;
mod fixture;
mod hand_over;
mod hooks;
mod install;
mod karpenter;
mod maintenance;
mod node_agent;
mod plugin;
mod report;
mod rollout;
#[path = "../scenes/mod.rs"]
mod scenes;
mod scheduling;
mod surge;
mod taints;
mod tenants;

use self::hand_over::stage;
