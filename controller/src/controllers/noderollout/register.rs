//! The flags, watches and workers of the noderollout controller.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use drydock_connect::flags::{List, ListOf, items};
use http::{HeaderName, HeaderValue};

use super::Controller;
use super::gates::{ClusterGates, PrometheusSource, PrometheusSources};
use super::handlers::add_handlers;
use super::metrics::{RolloutInfoGauges, RolloutMetrics, counts};
use crate::controllers::nodemaintenance::lookups::InterceptorLookups;
use crate::controllers::nodemaintenance::own_pods::inventory::OwnPodLookup;
use crate::registry::{GoDuration, InvalidFlag, Register, Registry};

/// The flags.
#[derive(Debug, clap::Args)]
#[group(skip)]
#[expect(clippy::struct_field_names, reason = "the names of the flags")]
pub(crate) struct Flags {
    /// A Prometheus server that rollout gates may query: its name, and a file in kubeconfig format with its URL and
    /// credentials. Repeatable.
    #[arg(long = "prometheus-source", env = "DRYDOCK_PROMETHEUS_SOURCE", value_name = "NAME=FILE", value_parser = ListOf(parse_source))]
    prometheus_sources: Vec<List<(String, PathBuf)>>,
    /// An HTTP header for the queries to the Prometheus source NAME, such as main=X-Scope-OrgID:TENANT for Mimir.
    /// Repeatable.
    #[arg(
        long = "prometheus-header",
        env = "DRYDOCK_PROMETHEUS_HEADER",
        hide_env_values = true,
        value_name = "NAME=HEADER:VALUE"
    )]
    prometheus_headers: Vec<String>,
    /// The series whose samples show that the Prometheus source NAME has current data. By default, the metric up is used.
    /// Repeatable.
    #[arg(long, env = "DRYDOCK_PROMETHEUS_FRESHNESS", value_name = "NAME=SELECTOR")]
    prometheus_freshness: Vec<String>,
    /// A gate trusts an empty query result only if Prometheus has had data for this long.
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

impl Flags {
    fn sources(&self) -> Result<PrometheusSources, InvalidFlag> {
        let mut by_name = BTreeMap::new();
        for (name, file) in items(&self.prometheus_sources) {
            let source = PrometheusSource {
                kubeconfig: file,
                ..PrometheusSource::default()
            };
            if by_name.insert(name.clone(), source).is_some() {
                return Err(InvalidFlag::new(
                    "prometheus-source",
                    format!("{name} is given twice"),
                ));
            }
        }
        for text in &self.prometheus_headers {
            // The message does not repeat the value, which may be a secret.
            let invalid = |message| InvalidFlag::new("prometheus-header", message);
            let (source, header) = setting_of(&mut by_name, text).map_err(invalid)?;
            let (key, value) = parse_header(header).ok_or_else(|| invalid("expected NAME=HEADER:VALUE"))?;
            source.headers.append(key, value);
        }
        for text in &self.prometheus_freshness {
            let invalid = |message| InvalidFlag::new("prometheus-freshness", message);
            let (source, selector) = setting_of(&mut by_name, text).map_err(invalid)?;
            if source.freshness.replace(selector.to_owned()).is_some() {
                return Err(invalid("a source can have only one selector"));
            }
        }
        Ok(PrometheusSources {
            by_name,
            warm_up: self.prometheus_warm_up.0,
        })
    }
}

/// Splits `NAME=VALUE`, and returns the Prometheus source called NAME, and the text VALUE.
fn setting_of<'s, 't>(
    sources: &'s mut BTreeMap<String, PrometheusSource>,
    text: &'t str,
) -> Result<(&'s mut PrometheusSource, &'t str), &'static str> {
    const EXPECTED: &str = "expected the name of a --prometheus-source, = and a value";
    match text.split_once('=') {
        Some((name, value)) if !value.trim().is_empty() => {
            Ok((sources.get_mut(name).ok_or(EXPECTED)?, value))
        }
        _ => Err(EXPECTED),
    }
}

fn parse_header(text: &str) -> Option<(HeaderName, HeaderValue)> {
    let (key, value) = text.split_once(':')?;
    Some((key.parse().ok()?, value.trim().parse().ok()?))
}

impl Register for Flags {
    fn validate(&self) -> Result<(), InvalidFlag> {
        self.sources().map(drop)
    }

    fn register(self, registry: &mut Registry) {
        let context = Arc::clone(&registry.context);
        let queue = registry.queue("noderollouts", |()| false);
        let workloads = Arc::default();
        let (job_pods, changes) = (Arc::default(), Arc::default());
        let rollouts = add_handlers(registry, &queue, &workloads, &job_pods, &changes);
        context.metrics.of::<RolloutMetrics>();
        context
            .metrics
            .register_collector(RolloutInfoGauges(rollouts.clone()));
        let counted = rollouts.clone();
        context.metrics.add_counts(move || counts(&counted));
        let controller = Controller {
            own_pods: OwnPodLookup::new(
                context.clients.host.clone(),
                context.stores.pods.clone(),
                registry.own_namespace.clone(),
            ),
            // The nodemaintenance controller keeps this index up to date.
            pods: registry.shared(),
            surges: registry.shared(),
            lookups: InterceptorLookups::new(registry),
            memory: std::sync::Mutex::default(),
            cluster_gates: ClusterGates::new(self.sources().unwrap_or_default()),
            rollouts,
            workloads,
            job_pods,
            changes,
            context,
        };
        registry.workers(1, queue, controller, |controller, ()| async move {
            Box::pin(controller.reconcile()).await
        });
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Program {
        #[command(flatten)]
        flags: Flags,
    }

    fn sources(more: &[&str]) -> Option<PrometheusSources> {
        let arguments = ["controller", "--prometheus-source=a=/a,b=/b"].iter().chain(more);
        Program::try_parse_from(arguments).unwrap().flags.sources().ok()
    }

    #[test]
    fn headers_and_selectors_belong_to_one_source() {
        let freshness = r#"--prometheus-freshness=a=up{x="1",y="2"}"#;
        let found = sources(&["--prometheus-header=a=X-Scope-OrgID: one|two", freshness])
            .unwrap()
            .by_name;
        assert_eq!(found["a"].headers["x-scope-orgid"], "one|two");
        assert_eq!(found["a"].freshness.as_deref(), Some(r#"up{x="1",y="2"}"#));
        assert!(found["b"].headers.is_empty() && found["b"].freshness.is_none());
        for faulty in [
            "--prometheus-source=a=/c",
            "--prometheus-header=c=X:1",
            "--prometheus-header=a=X",
            "--prometheus-header=a=X Y:1",
            "--prometheus-header=a=X:1\n2",
            "--prometheus-freshness=b=",
            freshness,
        ] {
            assert!(sources(&[freshness, faulty]).is_none(), "{faulty}");
        }
    }
}
