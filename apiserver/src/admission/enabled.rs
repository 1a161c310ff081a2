//! The names of the admission plugins, as used in flags, and which plugins are enabled.

use std::fmt;

/// An admission plugin that the flags can enable or disable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum PluginName {
    /// Rejects new objects in namespaces that are missing or being deleted.
    #[value(name = "NamespaceLifecycle")]
    NamespaceLifecycle,
    /// Rejects owner references that need permissions which the user does not have. Off by default, as in kube-apiserver.
    #[value(name = "OwnerReferencesPermissionEnforcement")]
    OwnerReferencesPermissionEnforcement,
    /// Runs `MutatingAdmissionPolicy` objects.
    #[value(name = "MutatingAdmissionPolicy")]
    MutatingAdmissionPolicy,
    /// Calls mutating webhooks.
    #[value(name = "MutatingAdmissionWebhook")]
    MutatingAdmissionWebhook,
    /// Runs `ValidatingAdmissionPolicy` objects.
    #[value(name = "ValidatingAdmissionPolicy")]
    ValidatingAdmissionPolicy,
    /// Calls validating webhooks.
    #[value(name = "ValidatingAdmissionWebhook")]
    ValidatingAdmissionWebhook,
}

impl PluginName {
    /// The name in flags and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NamespaceLifecycle => "NamespaceLifecycle",
            Self::OwnerReferencesPermissionEnforcement => "OwnerReferencesPermissionEnforcement",
            Self::MutatingAdmissionPolicy => "MutatingAdmissionPolicy",
            Self::MutatingAdmissionWebhook => "MutatingAdmissionWebhook",
            Self::ValidatingAdmissionPolicy => "ValidatingAdmissionPolicy",
            Self::ValidatingAdmissionWebhook => "ValidatingAdmissionWebhook",
        }
    }
}

impl fmt::Display for PluginName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The plugins that run: the default plugins and the explicitly enabled plugins, minus the disabled plugins.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EnabledPlugins {
    enabled: Vec<PluginName>,
    disabled: Vec<PluginName>,
}

impl EnabledPlugins {
    /// Combines `--enable-admission-plugins` and `--disable-admission-plugins`. All plugins but
    /// `OwnerReferencesPermissionEnforcement` run by default.
    ///
    /// # Errors
    /// Returns a plugin that both flags name.
    pub fn new(enabled: Vec<PluginName>, disabled: Vec<PluginName>) -> Result<Self, PluginName> {
        match disabled.iter().find(|name| enabled.contains(name)) {
            Some(both) => Err(*both),
            None => Ok(Self { enabled, disabled }),
        }
    }

    /// Whether a plugin runs.
    pub fn is_enabled(&self, name: PluginName) -> bool {
        let by_default = name != PluginName::OwnerReferencesPermissionEnforcement;
        (by_default || self.enabled.contains(&name)) && !self.disabled.contains(&name)
    }
}
