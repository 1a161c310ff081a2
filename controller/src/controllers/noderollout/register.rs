//! The flags, watches and workers of the noderollout controller.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use super::Controller;
use super::gates::{ClusterGates, Sources};
use super::metrics::{Named, RolloutMetrics, counts};
use super::triggers::add_handlers;
use crate::controllers::nodemaintenance::own_pods::inventory::Lookup;
use crate::registry::{GoDuration, InvalidFlag, Register, Registry};

/// The flags.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct Flags {
    /// A Prometheus that the gates of rollouts may name, and a file in kubeconfig format with its URL and credentials. Repeatable.
    #[arg(long = "prometheus-source", env = "DRYDOCK_PROMETHEUS_SOURCE", value_delimiter = ',', value_name = "NAME=FILE", value_parser = parse_source)]
    prometheus_sources: Vec<(String, PathBuf)>,
    /// How long a Prometheus must have had data before a gate trusts an empty result.
    #[arg(
        long,
        env = "DRYDOCK_PROMETHEUS_WARM_UP",
        default_value = "3m",
        value_name = "DURATION"
    )]
    prometheus_warm_up: GoDuration,
}

fn parse_source(text: &str) -> Result<(String, PathBuf), &'static str> {
    match text.split_once('=') {
        Some((name, file)) if !name.is_empty() && !file.is_empty() => Ok((name.to_owned(), file.into())),
        _ => Err("expected NAME=FILE"),
    }
}

impl Register for Flags {
    fn validate(&self) -> Result<(), InvalidFlag> {
        let mut names = BTreeSet::new();
        match self
            .prometheus_sources
            .iter()
            .find(|(name, _)| !names.insert(name.clone()))
        {
            Some((name, _)) => Err(InvalidFlag::new(
                "prometheus-source",
                format!("{name} is given twice"),
            )),
            None => Ok(()),
        }
    }

    fn register(self, registry: &mut Registry) {
        let context = Arc::clone(&registry.context);
        let queue = registry.queue("noderollouts", |()| false);
        let workloads = Arc::default();
        let changes = Arc::default();
        let rollouts = add_handlers(registry, &queue, &workloads, &changes);
        context.metrics.of::<RolloutMetrics>();
        context.metrics.register_collector(Named(rollouts.clone()));
        context.metrics.add_counts(move || counts(&rollouts));
        let controller = Controller {
            own_pods: Lookup::new(
                context.clients.host.clone(),
                context.stores.pods.clone(),
                registry.own_namespace.clone(),
            ),
            // The nodemaintenance controller keeps it up to date.
            pods: registry.shared(),
            surges: registry.shared(),
            memory: std::sync::Mutex::default(),
            cluster_gates: ClusterGates::new(Sources {
                kubeconfigs: self.prometheus_sources.into_iter().collect(),
                warm_up: self.prometheus_warm_up.0,
            }),
            workloads,
            changes,
            context,
        };
        registry.workers(1, queue, controller, |controller, ()| async move {
            Box::pin(controller.reconcile()).await
        });
    }
}
