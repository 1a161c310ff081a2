//! Registers the informer handler and the workers of the evictioninterceptor controller. The controller has no flags.

use std::sync::Arc;

use super::{Controller, add_handlers};
use crate::registry::{Register, Registry};

/// How many eviction interceptors are reconciled at a time.
const WORKERS: usize = 2;

/// The flags.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Flags {}

impl Register for Flags {
    fn register(self, registry: &mut Registry) {
        let context = Arc::clone(&registry.context);
        let interceptors = context.stores.interceptors.clone();
        let queue = registry.queue("evictioninterceptors", move |name: &String| {
            interceptors.get("", name).is_none()
        });
        let rules = registry.shared();
        add_handlers(&mut registry.informers, &rules, &queue);
        let controller = Controller::new(context, rules);
        registry.workers(WORKERS, queue, controller, |controller, key| async move {
            controller.reconcile(key).await
        });
    }
}
