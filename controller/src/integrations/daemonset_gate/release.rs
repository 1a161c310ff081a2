//! Removes gates, and deletes gated pods. Every replica runs this, without the Lease and with the host's API alone: a gated
//! pod may be the network or the storage of drydock-apiserver.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_drain::gate::{GATE, removal};
use futures_util::{StreamExt, stream};
use kube::api::{Patch, PatchParams, Preconditions};
use kube::{Api, Client};
use tokio::sync::Notify;

use super::decide::{Fate, fate};
use super::metrics::GateMetrics;
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::controllers::nodemaintenance::own_pods::rescue::Rescued;
use crate::runtime::api::{self, call};
use crate::runtime::events::{EventContent, object_reference};
use crate::runtime::informer::{Change, ObjectKey, key_of};
use crate::runtime::sync::lock;

/// How often gated pods are checked against their nodes. That reads only caches.
const INTERVAL: Duration = Duration::from_secs(1);
const BACKOFF: Duration = Duration::from_secs(10);
const CONCURRENT_WRITES: usize = 8;

pub(super) struct Releaser {
    context: Arc<Context>,
    host: Client,
    rescued: Arc<Rescued>,
    /// While the gate is turned off, every gate is removed.
    is_on: bool,
    gated: Mutex<HashMap<ObjectKey, Arc<Pod>>>,
    added: Notify,
}

impl Releaser {
    pub(super) fn new(context: Arc<Context>, host: Client, rescued: Arc<Rescued>, is_on: bool) -> Self {
        Self {
            context,
            host,
            rescued,
            is_on,
            gated: Mutex::default(),
            added: Notify::new(),
        }
    }

    pub(super) fn observe(&self, change: &Change<Pod>) {
        if let Some(old) = change.old.as_ref().filter(|pod| pod.spec.gates.has_ours) {
            lock(&self.gated).remove(&key_of(&**old));
        }
        let new = change.new.as_ref();
        if let Some(new) = new.filter(|pod| pod.spec.gates.has_ours && !pod.is_terminating()) {
            lock(&self.gated).insert(key_of(&**new), Arc::clone(new));
            self.added.notify_one();
        }
    }

    pub(super) async fn run(&self) {
        loop {
            let gated: Vec<Arc<Pod>> = lock(&self.gated).values().cloned().collect();
            if gated.is_empty() {
                self.added.notified().await;
                continue;
            }
            let writes: Vec<_> = gated.iter().map(|pod| self.reconcile(pod)).collect();
            let results = stream::iter(writes).buffer_unordered(CONCURRENT_WRITES);
            let results: Vec<bool> = results.collect().await;
            tokio::time::sleep(if results.contains(&false) {
                BACKOFF
            } else {
                INTERVAL
            })
            .await;
        }
    }

    /// Returns `false` if a write failed.
    async fn reconcile(&self, pod: &Pod) -> bool {
        let stores = &self.context.stores;
        let fate = match (self.is_on, stores.nodes.is_synced()) {
            (false, _) => Fate::Release,
            (true, false) => Fate::Keep,
            (true, true) => fate(stores, pod, |node| self.rescued.contains(node)),
        };
        let pods: Api<Pod> = Api::namespaced(self.host.clone(), pod.namespace());
        let (action, written) = match fate {
            Fate::Keep => return true,
            Fate::Release => {
                let (params, patch) = (PatchParams::default(), Patch::Strategic(removal()));
                (
                    "released",
                    call(pods.patch(pod.name(), &params, &patch)).await.map(drop),
                )
            }
            Fate::Delete => {
                // The version keeps this from deleting a pod whose gate was just removed.
                let preconditions = Preconditions {
                    uid: pod.metadata.uid.clone(),
                    resource_version: pod.metadata.resource_version.clone(),
                };
                ("deleted", api::delete(&pods, pod.name(), preconditions).await)
            }
        };
        let metrics = self.context.metrics.of::<GateMetrics>();
        match written {
            Ok(()) => metrics.count(action),
            // Another replica was faster.
            Err(error) if error.is_conflict() || error.is_not_found() => {}
            Err(error) => {
                metrics.count("failed");
                tracing::warn!(namespace = pod.namespace(), pod = pod.name(), %error, "a gated pod could not be {action}");
                let note =
                    format!("The pod has the scheduling gate {GATE} and could not be {action}: {error}");
                let event = EventContent::warning("GateRemovalFailed", "Ungate", note);
                self.context.events.publish(&object_reference(pod), event);
                return false;
            }
        }
        true
    }
}
