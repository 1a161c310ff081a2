//! Runs the cluster's admission webhooks and policies: first the mutating plugins, then the validating plugins.
//!
//! kube-apiserver runs neither webhooks nor policies for [requests that it forwards][proxy]. So this server runs them, from the
//! same configuration objects that kube-apiserver uses for its own resources.
//!
//! [proxy]: https://github.com/kubernetes/kube-aggregator/blob/v0.37.2/pkg/apiserver/handler_proxy.go

use std::sync::Arc;
use std::time::Duration;

use drydock_machinery::clock::Clock;
use futures_util::future::BoxFuture;
use serde_json::Value;
use tokio::time::{Instant, timeout};

use super::attributes::{AdmissionAttributes, Phase, forbidden};
use super::configuration::AdmissionSettings;
use super::enabled::PluginName;
use super::matching::operation;
use super::plugin::{MutatingPass, MutatingPlugin, Plugin, ValidatingPlugin};
use super::policy::PolicyContext;
use super::policy::conditions::PolicyConditions;
use super::policy::mutating::MutatingPolicies;
use super::policy::validating::ValidatingPolicies;
use super::webhook::{self, MutatingWebhooks, ValidatingWebhooks, WebhookContext};
use crate::error::ApiError;
use crate::host::Host;
use crate::http::client::{Client, SystemResolver};
use crate::metrics::AdmissionMetrics;
use crate::registry::admission::WriteAttributes;

/// How long a write waits for a plugin's webhook configurations or policies to be loaded from kube-apiserver.
const SYNC_WAIT: Duration = Duration::from_secs(10);

/// The admission plugins of both phases. If there are none, as in standalone mode, every write passes unchanged.
pub struct ClusterPolicy {
    host: Arc<dyn Host>,
    clock: Arc<dyn Clock>,
    metrics: AdmissionMetrics,
    mutating: Vec<Box<dyn MutatingPlugin>>,
    validating: Vec<Box<dyn ValidatingPlugin>>,
}

impl ClusterPolicy {
    /// Combines these plugins. Each list must be in the order in which its plugins run.
    pub fn new(
        host: Arc<dyn Host>,
        clock: Arc<dyn Clock>,
        metrics: AdmissionMetrics,
        mutating: Vec<Box<dyn MutatingPlugin>>,
        validating: Vec<Box<dyn ValidatingPlugin>>,
    ) -> Self {
        Self {
            host,
            clock,
            metrics,
            mutating,
            validating,
        }
    }

    /// Builds the enabled plugins, which watch their configuration objects through the host cluster's kube-apiserver.
    pub fn of_host(
        host: &Arc<dyn Host>,
        clock: Arc<dyn Clock>,
        metrics: AdmissionMetrics,
        settings: &AdmissionSettings,
        policies: &Arc<PolicyContext>,
    ) -> Self {
        let plugins = &settings.enabled;
        let follow = |name, kind| plugins.is_enabled(name).then(|| host.follow(kind)).flatten();
        let webhooks = WebhookContext {
            client: Arc::new(Client::new(SystemResolver)),
            metrics: metrics.clone(),
            conditions: Arc::new(PolicyConditions::new(Arc::clone(policies))),
            credentials: Arc::clone(&settings.mutating_webhooks),
        };
        let mut mutating: Vec<Box<dyn MutatingPlugin>> = Vec::new();
        if plugins.is_enabled(PluginName::MutatingAdmissionPolicy)
            && let Some(plugin) = MutatingPolicies::new(policies)
        {
            mutating.push(Box::new(plugin));
        }
        if let Some(followed) = follow(PluginName::MutatingAdmissionWebhook, webhook::MUTATING) {
            mutating.push(Box::new(MutatingWebhooks::new(followed, webhooks.clone())));
        }
        let mut validating: Vec<Box<dyn ValidatingPlugin>> = Vec::new();
        if plugins.is_enabled(PluginName::ValidatingAdmissionPolicy)
            && let Some(plugin) = ValidatingPolicies::new(policies)
        {
            validating.push(Box::new(plugin));
        }
        if let Some(followed) = follow(PluginName::ValidatingAdmissionWebhook, webhook::VALIDATING) {
            validating.push(Box::new(ValidatingWebhooks::new(
                followed,
                WebhookContext {
                    credentials: Arc::clone(&settings.validating_webhooks),
                    ..webhooks
                },
            )));
        }
        Self::new(Arc::clone(host), clock, metrics, mutating, validating)
    }

    fn plugins(&self) -> impl Iterator<Item = &dyn Plugin> {
        let mutating = self.mutating.iter().map(|plugin| plugin.plugin());
        let validating = self.validating.iter().map(|plugin| plugin.plugin());
        mutating.chain(validating)
    }

    /// The kinds of configuration objects that are not loaded yet, each with the reason if known. Used by the readiness check.
    pub fn not_loaded(&self) -> Vec<String> {
        let sources = self.plugins().flat_map(Plugin::sources);
        sources
            .filter(|source| !source.is_synced())
            .map(|source| source.readiness_text())
            .collect()
    }

    /// Whether a mutating plugin may match this write, or has yet to load its configuration.
    pub fn mutates(&self, write: &WriteAttributes<'_>) -> bool {
        self.mutating
            .iter()
            .any(|plugin| may_match_write(plugin.plugin(), write))
    }

    /// Runs the mutating phase. Returns the changed object, or `None` if no plugin changed it.
    ///
    /// # Errors
    /// A plugin's error, or 403 if a plugin's configuration is not loaded in time.
    pub async fn mutate(&self, write: &WriteAttributes<'_>) -> Result<Option<Value>, ApiError> {
        let started = Instant::now();
        let result = self.run_mutating(write).await;
        let operation = operation(write.operation);
        self.metrics
            .step("admit", operation, result.is_err(), started.elapsed());
        result
    }

    async fn run_mutating(&self, write: &WriteAttributes<'_>) -> Result<Option<Value>, ApiError> {
        let attributes = AdmissionAttributes::new(*write, Phase::Mutating, &self.host, self.clock.now());
        let mut mutation = MutatingPass::new(attributes);
        loop {
            for plugin in &self.mutating {
                wait_until_loaded(plugin.plugin(), write).await?;
                if plugin.plugin().may_apply(write) {
                    let run = plugin.admit(&mut mutation);
                    self.timed("admit", plugin.plugin(), write, run).await?;
                }
            }
            if !mutation.start_second_round() {
                return Ok(mutation.attributes.into_changed());
            }
        }
    }

    /// Runs the validating phase.
    ///
    /// # Errors
    /// A plugin's error, or 403 if a plugin's configuration is not loaded in time.
    pub async fn validate(&self, write: &WriteAttributes<'_>) -> Result<(), ApiError> {
        if !self
            .validating
            .iter()
            .any(|plugin| may_match_write(plugin.plugin(), write))
        {
            return Ok(());
        }
        let started = Instant::now();
        let result = self.run_validating(write).await;
        let operation = operation(write.operation);
        self.metrics
            .step("validate", operation, result.is_err(), started.elapsed());
        result
    }

    async fn run_validating(&self, write: &WriteAttributes<'_>) -> Result<(), ApiError> {
        let attributes = AdmissionAttributes::new(*write, Phase::Validating, &self.host, self.clock.now());
        for plugin in &self.validating {
            wait_until_loaded(plugin.plugin(), write).await?;
            if plugin.plugin().may_apply(write) {
                let run = plugin.validate(&attributes);
                self.timed("validate", plugin.plugin(), write, run).await?;
            }
        }
        Ok(())
    }

    /// Runs a plugin, and records its duration and outcome in the metrics.
    async fn timed(
        &self,
        step: &'static str,
        plugin: &dyn Plugin,
        write: &WriteAttributes<'_>,
        run: BoxFuture<'_, Result<(), ApiError>>,
    ) -> Result<(), ApiError> {
        let started = Instant::now();
        let result = run.await;
        let operation = operation(write.operation);
        self.metrics
            .plugin(plugin.name(), step, operation, result.is_err(), started.elapsed());
        result
    }
}

/// Whether the plugin may match this write, or cannot tell because its configuration is not loaded yet.
fn may_match_write(plugin: &dyn Plugin, write: &WriteAttributes<'_>) -> bool {
    plugin.sources().iter().any(|source| !source.is_synced()) || plugin.may_apply(write)
}

async fn wait_until_loaded(plugin: &dyn Plugin, write: &WriteAttributes<'_>) -> Result<(), ApiError> {
    let sources = plugin.sources();
    if sources.iter().all(|source| source.is_synced()) {
        return Ok(());
    }
    let loaded = async {
        for source in sources {
            source.synced().await;
        }
    };
    timeout(SYNC_WAIT, loaded)
        .await
        .map_err(|_| forbidden(write, "not yet ready to handle request"))
}

#[cfg(test)]
mod tests {
    use drydock_machinery::clock::ManualClock;
    use futures_util::FutureExt as _;
    use prometheus_client::registry::Registry;

    use super::*;
    use crate::fixtures::{FakeHost, noon};
    use crate::host::{AuthenticationConfig, HostKind, KindCache};
    use crate::metrics::Metrics;

    /// A plugin that allows every write, and whose configuration objects come from this watch cache.
    struct Configured(Arc<KindCache>);

    impl Plugin for Configured {
        fn name(&self) -> &'static str {
            "Configured"
        }

        fn sources(&self) -> Vec<&Arc<KindCache>> {
            vec![&self.0]
        }

        fn may_apply(&self, _: &WriteAttributes<'_>) -> bool {
            true
        }
    }

    impl ValidatingPlugin for Configured {
        fn plugin(&self) -> &dyn Plugin {
            self
        }

        fn validate<'a>(&'a self, _: &'a AdmissionAttributes<'_>) -> BoxFuture<'a, Result<(), ApiError>> {
            std::future::ready(Ok(())).boxed()
        }
    }

    #[test]
    fn what_is_not_loaded_is_named_with_the_reason() {
        let followed = Arc::new(KindCache::new(HostKind::of_admission("things", "Thing", &["v1"])));
        let policy = ClusterPolicy::new(
            FakeHost::new(AuthenticationConfig::default()),
            Arc::new(ManualClock::new(noon())),
            Metrics::register(&mut Registry::default(), [])
                .admission()
                .clone(),
            Vec::new(),
            vec![Box::new(Configured(Arc::clone(&followed)))],
        );
        followed.set_problem("no right to list".to_owned());
        assert_eq!(
            policy.not_loaded(),
            ["things.admissionregistration.k8s.io: no right to list"]
        );
        followed.replace(Vec::new());
        assert!(policy.not_loaded().is_empty());
    }
}
