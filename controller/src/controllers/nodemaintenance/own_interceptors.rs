//! Finds out which of the pods that `Block` would keep have an interceptor of their own. A rule may need the complete pod
//! for that, so it is done between observing and planning, and remembered for a while.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use drydock_drain::plan::{Treatment, after};
use drydock_drain::pods::is_own_interceptor;
use drydock_machinery::names::AllowedNames;
use futures_util::{StreamExt, stream};
use jiff::Timestamp;

use super::model::ClusterState;
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::controllers::evictioninterceptor::rules::Rules;
use crate::controllers::evictionrequest::interceptors::Orders;
use crate::registry::Registry;
use crate::runtime::sync::lock;

/// How long an answer for an unchanged pod is used. Rules and namespaces change too.
const MAX_AGE_SECONDS: i32 = 10;
/// How many pods are looked up at a time.
const CONCURRENT_LOOKUPS: usize = 16;

/// The lookup.
#[derive(Debug)]
pub(super) struct OwnInterceptors {
    context: Arc<Context>,
    orders: Arc<Orders>,
    rules: Arc<Rules>,
    allowed: AllowedNames,
    /// By the UID of the pod.
    answers: Mutex<HashMap<String, Answer>>,
}

#[derive(Debug, Clone)]
struct Answer {
    pod: Arc<Pod>,
    expires: Option<Timestamp>,
    has_one: bool,
}

impl OwnInterceptors {
    pub(super) fn new(registry: &mut Registry) -> Self {
        Self {
            context: Arc::clone(&registry.context),
            orders: registry.shared(),
            rules: registry.shared(),
            allowed: registry.allowed_names.clone(),
            answers: Mutex::default(),
        }
    }

    /// Sets `has_own_interceptor` where it matters. Returns when to look again.
    pub(super) async fn resolve(&self, state: &mut ClusterState, now: Timestamp) -> Option<Timestamp> {
        let lookups = stream::iter(self.candidates(state))
            .map(|(index, pod)| async move { (index, self.answer(pod, now).await) });
        let found: Vec<_> = lookups.buffer_unordered(CONCURRENT_LOOKUPS).collect().await;
        let next = found.iter().filter_map(|(_, answer)| answer.expires).min();
        let mut answers = lock(&self.answers);
        answers.retain(|_, answer| answer.expires > Some(now));
        for (index, answer) in found {
            if let Some(pod) = state.pods.get_mut(index).filter(|_| answer.has_one) {
                pod.has_own_interceptor = true;
            }
            answers.insert(answer.pod.uid().to_owned(), answer);
        }
        next
    }

    /// The pods that a maintenance keeps unless they have one, with their indexes.
    fn candidates(&self, state: &ClusterState) -> Vec<(usize, Arc<Pod>)> {
        let draining = || state.maintenances.iter().filter(|one| one.is_draining());
        let mut by_node: HashMap<usize, Vec<_>> = HashMap::new();
        for maintenance in draining() {
            for node in &maintenance.nodes {
                by_node.entry(*node).or_default().push(maintenance);
            }
        }
        let pods = state.pods.iter().enumerate().filter(|(_, pod)| {
            let of_node = by_node.get(&pod.node).into_iter().flatten().copied();
            // The member of a group may be requested for any node.
            let mut all = of_node.chain(pod.group.iter().flat_map(|_| draining()));
            all.any(|one| matches!(one.rules.treat(&pod.profile()), Treatment::Block(..)))
        });
        pods.filter_map(|(index, pod)| {
            let cached = self.context.stores.pods.get(&pod.namespace, &pod.name)?;
            (cached.uid() == pod.uid).then_some((index, cached))
        })
        .collect()
    }

    async fn answer(&self, pod: Arc<Pod>, now: Timestamp) -> Answer {
        let known = lock(&self.answers).get(pod.uid()).cloned();
        let previous = match known {
            Some(known) if Arc::ptr_eq(&known.pod, &pod) && known.expires > Some(now) => return known,
            known => known.is_some_and(|known| known.has_one),
        };
        let (stores, host) = (&self.context.stores, &self.context.clients.host);
        let has_one = match self
            .orders
            .of(&self.rules, stores, host, &self.allowed, &pod)
            .await
        {
            Ok(Ok(order)) => order.names.iter().any(|name| is_own_interceptor(name)),
            // An outage neither starts an eviction nor cancels one.
            _ => previous,
        };
        Answer {
            pod,
            expires: after(now, Some(MAX_AGE_SECONDS)),
            has_one,
        }
    }
}
