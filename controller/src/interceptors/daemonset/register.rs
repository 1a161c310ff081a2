//! Sets up the event handlers and workers of the DaemonSet interceptor.

use std::sync::Arc;

use drydock_client::evictionrequest::DAEMON_SET_INTERCEPTOR;

use super::DaemonSetInterceptor;
use crate::interceptors::turns::Turns;
use crate::registry::{Register, Registry};

/// How many DaemonSet pods are evicted at a time.
const WORKERS: usize = 8;

/// The flags.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Flags {}

impl Register for Flags {
    fn register(self, registry: &mut Registry) {
        let context = Arc::clone(&registry.context);
        let queue = registry.request_queue("daemonsets");
        let turns = Turns::watch(&mut registry.informers.requests, DAEMON_SET_INTERCEPTOR);
        let interceptor =
            DaemonSetInterceptor::new(Arc::clone(&context), registry.shared(), Arc::clone(&queue));
        interceptor.add_handlers(&mut registry.informers);
        registry.evicting_workers(
            WORKERS,
            queue,
            interceptor.clone(),
            |interceptor, key| async move { interceptor.reconcile(&key).await },
        );
        registry.while_leading(|cancel| async move {
            let running = turns.run(&context, move |turn| interceptor.clone().intercept(turn));
            cancel.run_until_cancelled(running).await;
        });
    }
}
