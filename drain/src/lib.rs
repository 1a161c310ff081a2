//! The rules of a drain as pure functions. The controller and the kubectl plugin share them, so the plugin predicts what the
//! controller does. The predictions themselves are in `drydock_analysis`. Each folder's `mod.rs` says what is in it.
//!
//! # Pods and nodes
//!
//! - [`pods`]: the classes of pods that a drain treats differently, and what a pod declares about its work and its data.
//! - [`role`]: whether a pod is a replica of a service or runs to completion.
//! - [`budgets`]: what a PDB allows, and whether the eviction API would reject a pod.
//! - [`placement`]: whether a pod can run on another node.
//! - [`nodes`]: the labels, taints and conditions of nodes.
//! - [`autoscalers`]: the annotations that steer Karpenter and Cluster Autoscaler.
//!
//! # EvictionRequests
//!
//! - [`requests`]: the content of the EvictionRequests that Drydock writes.
//! - [`interceptors`]: the order of a pod's interceptors.
//! - [`surge`]: which pods get a replacement before their eviction, for how long, and the patches that do and undo such a surge.
//! - [`hooks`]: the rules of EvictionHooks, such as their concurrency limits and the addresses that they may call.
//! - [`blocking`]: when a hook or an interceptor with `onFailure: Block` lets its pod go.
//! - [`leaves_last`]: when a workload's last ready pod is evicted after the other pods on its node.
//!
//! # Drains by other programs
//!
//! - [`node_drain`]: who drains a node, and the deadlines that follow.
//! - [`webhooks`]: the controller's webhooks, and the secret in their paths.
//! - [`time_limit`]: how a drain's time limit is divided among surges, hooks and grace periods.
//!
//! # NodeMaintenances and NodeRollouts
//!
//! - [`plan`]: what a maintenance does with each pod, and in which order.
//! - [`maintenance`]: which nodes a maintenance selects, what it records on them, and how they are taken back.
//! - [`rollout`]: a NodeRollout's nodes, their order, and the checks that must pass before the next node starts.
//!
//! # Reports and diagnoses
//!
//! - [`history`]: the record of what drains did to workloads, for the command `report`.
//! - [`self_test`], [`stand_in`]: the self-test of our eviction webhook, and recognizing the stand-in that answers for
//!   drydock-apiserver while it is down.
//!
//! # Helpers
//!
//! - [`settings`]: the chart's settings, as the controller publishes them and as the plugin assumes them.
//! - [`metadata`]: reading an annotation.
//! - [`phrases`]: the words that Drydock reads back from its own messages, such as how an interceptor ended.
//! - [`text`]: names, times, shell commands and advice in messages.

pub mod autoscalers;
pub mod blocking;
pub mod budgets;
pub mod history;
pub mod hooks;
pub mod interceptors;
pub mod leaves_last;
pub mod maintenance;
pub mod metadata;
pub mod node_drain;
pub mod nodes;
pub mod phrases;
pub mod placement;
pub mod plan;
pub mod pods;
pub mod requests;
pub mod role;
pub mod rollout;
pub mod self_test;
pub mod settings;
pub mod stand_in;
pub mod surge;
pub mod text;
pub mod time_limit;
pub mod webhooks;
