//! Adds the interceptor `kubelet.k8s.io` to the EvictionRequests of static pods that Drydock's node agent can stop. The agent,
//! not the controller, runs that interceptor.

use std::sync::Arc;

use drydock_drain::maintenance::agent::INTERCEPTOR;

use crate::cache::pod::Pod;
use crate::cache::stores::Stores;
use crate::controllers::evictionrequest::interceptors::{BuiltInInterceptor, InterceptorOrderer, RuleSource};
use crate::registry::{Register, Registry};

/// The flags.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Flags {}

impl Register for Flags {
    fn register(self, registry: &mut Registry) {
        let source = StoppedByAgent(registry.context.stores.clone());
        registry.shared::<InterceptorOrderer>().add(Arc::new(source));
    }
}

#[derive(Debug)]
struct StoppedByAgent(Stores);

impl BuiltInInterceptor for StoppedByAgent {
    fn declaration(&self) -> RuleSource<'static> {
        INTERCEPTOR
    }

    fn applies_to(&self, pod: &Pod) -> bool {
        let node = pod.spec.node_name.as_deref().filter(|_| pod.is_mirror());
        node.and_then(|node| self.0.agent(node))
            .is_some_and(|agent| agent.stops(pod.namespace(), pod.name()))
    }
}
