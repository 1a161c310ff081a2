//! The traits of the plugins that run admission webhooks and policies, and the state that decides on reinvocation.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::attributes::AdmissionAttributes;
use crate::error::ApiError;
use crate::host::KindCache;
use crate::registry::admission::WriteAttributes;

/// What mutating and validating plugins have in common: a name and configuration objects.
pub trait Plugin: Send + Sync {
    /// The name, as in `--disable-admission-plugins` and in metrics.
    fn name(&self) -> &'static str;

    /// The watch caches of the plugin's configuration objects. A write waits until these are loaded, and is rejected if that
    /// takes too long.
    fn sources(&self) -> Vec<&Arc<KindCache>>;

    /// Whether the plugin may apply to this write. Called for every write, so it must be cheap, and does not read the write's
    /// objects.
    fn may_apply(&self, write: &WriteAttributes<'_>) -> bool;
}

/// A plugin of the mutating phase.
pub trait MutatingPlugin: Send + Sync {
    /// The plugin's name and configuration objects.
    fn plugin(&self) -> &dyn Plugin;

    /// Changes the object through [`AdmissionAttributes::replace_object`], or rejects the write.
    ///
    /// # Errors
    /// The write is rejected. The error is sent to the client.
    fn admit<'a>(&'a self, mutation: &'a mut MutatingPass<'_>) -> BoxFuture<'a, Result<(), ApiError>>;
}

/// A plugin of the validating phase.
pub trait ValidatingPlugin: Send + Sync {
    /// The plugin's name and configuration objects.
    fn plugin(&self) -> &dyn Plugin;

    /// Allows or rejects the write.
    ///
    /// # Errors
    /// The write is rejected. The error is sent to the client.
    fn validate<'a>(&'a self, attributes: &'a AdmissionAttributes<'_>)
    -> BoxFuture<'a, Result<(), ApiError>>;
}

/// `reinvocationPolicy` of a mutating webhook or policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reinvocation {
    /// The webhook or policy is not run a second time.
    Never,
    /// The webhook or policy runs a second time if, after its first run, another webhook or policy has changed the object.
    IfNeeded,
}

/// A mutating pass over one write: at most two rounds over all plugins.
pub struct MutatingPass<'a> {
    /// The write, with the mutations so far.
    pub attributes: AdmissionAttributes<'a>,
    round: u8,
    /// How many runs of webhooks and policies have changed the object so far.
    changes: u32,
    /// For each webhook or policy that has run, by ID: the value of `changes` right after its last run.
    ran: HashMap<String, u32>,
}

impl<'a> MutatingPass<'a> {
    /// A pass at the start of its first round.
    pub fn new(attributes: AdmissionAttributes<'a>) -> Self {
        Self {
            attributes,
            round: 0,
            changes: 0,
            ran: HashMap::new(),
        }
    }

    /// The round: 0, or 1 for reinvocations.
    pub const fn round(&self) -> u8 {
        self.round
    }

    /// Whether a webhook or a policy runs in this round. `id` must be unique across all plugins.
    pub fn should_run(&self, id: &str, reinvocation: Reinvocation) -> bool {
        if self.round == 0 {
            return true;
        }
        reinvocation == Reinvocation::IfNeeded
            && self.ran.get(id).is_some_and(|&changes| changes < self.changes)
    }

    /// Records that the webhook or policy `id` has run, and whether it changed the object through
    /// [`AdmissionAttributes::replace_object`].
    pub fn record_run(&mut self, id: &str, changed: bool) {
        self.changes += u32::from(changed);
        self.ran.insert(id.to_owned(), self.changes);
    }

    /// Starts the second round if the first one changed the object. Returns whether it started.
    pub(super) fn start_second_round(&mut self) -> bool {
        let starts = self.round == 0 && self.changes > 0;
        self.round += u8::from(starts);
        starts
    }
}
