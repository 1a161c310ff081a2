//! The flags for admission: the plugins that run the cluster's webhooks and policies, and the limits on EvictionHooks.

use std::path::PathBuf;

use clap::Args;
use drydock_connect::flags::{List, ListOf, items};

use super::error::ConfigError;
use crate::admission::{AdmissionSettings, EnabledPlugins, HookLimits, PluginName};

/// Flags of admission plugins.
#[derive(Debug, Args)]
pub(super) struct AdmissionFlags {
    /// Admission plugins to enable in addition to the defaults, which are all but `OwnerReferencesPermissionEnforcement`.
    #[arg(
        long,
        env = "DRYDOCK_ENABLE_ADMISSION_PLUGINS",
        value_parser = ListOf(clap::value_parser!(PluginName)),
        value_name = "PLUGINS"
    )]
    enable_admission_plugins: Vec<List<PluginName>>,
    /// Admission plugins to disable.
    #[arg(
        long,
        env = "DRYDOCK_DISABLE_ADMISSION_PLUGINS",
        value_parser = ListOf(clap::value_parser!(PluginName)),
        value_name = "PLUGINS"
    )]
    disable_admission_plugins: Vec<List<PluginName>>,
    /// File with an `AdmissionConfiguration` of `apiserver.config.k8s.io/v1`: the credentials for webhooks that ask for them.
    #[arg(long, env = "DRYDOCK_ADMISSION_CONTROL_CONFIG_FILE", value_name = "FILE")]
    admission_control_config_file: Option<PathBuf>,
    /// How many EvictionHooks a namespace may have. 0 rejects all new ones.
    #[arg(long, env = "DRYDOCK_MAX_HOOKS_PER_NAMESPACE", value_name = "N", default_value_t = HookLimits::default().per_namespace)]
    max_hooks_per_namespace: usize,
    /// The largest timeoutSeconds that an EvictionHook may set. Existing hooks keep their timeouts.
    #[arg(
        long,
        env = "DRYDOCK_MAX_HOOK_TIMEOUT_SECONDS",
        value_name = "SECONDS",
        value_parser = clap::value_parser!(i32).range(1..),
        default_value_t = HookLimits::default().timeout_seconds
    )]
    max_hook_timeout_seconds: i32,
}

impl AdmissionFlags {
    pub(super) fn validated(self) -> Result<AdmissionSettings, ConfigError> {
        let enabled = EnabledPlugins::new(
            items(&self.enable_admission_plugins),
            items(&self.disable_admission_plugins),
        );
        let enabled = enabled.map_err(|both| {
            let text = format!("{both} is named by --enable-admission-plugins too");
            ConfigError::value("--disable-admission-plugins", text)
        })?;
        let mut settings = match self.admission_control_config_file {
            None => AdmissionSettings {
                enabled,
                ..AdmissionSettings::default()
            },
            Some(path) => AdmissionSettings::read(enabled, &path)
                .map_err(|error| ConfigError::value("--admission-control-config-file", error.to_string()))?,
        };
        settings.hooks = HookLimits {
            per_namespace: self.max_hooks_per_namespace,
            timeout_seconds: self.max_hook_timeout_seconds,
        };
        Ok(settings)
    }
}
