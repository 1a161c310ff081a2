//! Tests on a real control plane: one binary with a module per topic, so that the control plane is started once.
//!
//! `DRYDOCK_TEST_CLUSTER=skip` skips the suite; `DRYDOCK_KUBERNETES_VERSION` chooses the release.

#![expect(
    clippy::indexing_slicing,
    clippy::similar_names,
    reason = "tests fail by panicking, also where JSON has another shape"
)]

mod abuse;
mod actor;
mod admission;
mod audit;
mod bridge;
mod bridged_drains;
mod budgets_away;
mod chart;
mod client_certificates;
mod clients;
mod conformance;
mod connections;
mod control_plane;
mod daemonsets;
mod descheduler;
mod direct;
mod drain;
mod drain_options;
mod durability;
mod encodings;
mod encryption;
mod etcd;
mod evictions;
mod examples;
mod faults;
mod generated;
mod gitops;
mod harm;
mod host_away;
mod informers;
mod installer;
mod invalid;
mod kubectl;
mod leases;
mod least_privilege;
mod manifests;
mod metrics;
mod monitoring;
mod node_agent;
mod oracle;
mod own_pods;
mod pages;
mod plugin;
mod plugin_advice;
mod plugin_drain;
mod plugin_kubectl;
mod plugin_page;
mod plugin_pool;
mod plugin_prediction;
mod plugin_recovery;
mod plugin_rollout;
mod plugin_scene;
mod plugin_ui;
mod plugin_watch;
mod policies;
mod python;
mod requests;
mod rights;
mod rollout_rights;
mod rollouts;
mod security;
mod servers;
mod shipped_policies;
mod stage;
mod standalone;
mod stories;
mod surge;
mod vanished;
mod versions;
mod watchers;
mod webhook;
