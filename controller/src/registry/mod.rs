//! How a controller joins the process: its flags implement [`Register`], and it adds its watches, queues, workers and routes
//! to the [`Registry`].

mod flags;
mod secret_paths;
mod secure_port;

use std::any::{Any, TypeId, type_name};
use std::collections::BTreeMap;
use std::hash::Hash;
use std::sync::Arc;

use bytes::Bytes;
use drydock_drain::webhooks::AdmissionWebhook;
use drydock_machinery::names::AllowedNames;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::{Extensions, Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use k8s_openapi::api::admissionregistration::v1::{
    MutatingWebhookConfiguration, ValidatingWebhookConfiguration,
};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub(crate) use self::flags::{GoDuration, InvalidFlag};
use self::secret_paths::SecretPaths;
pub(crate) use self::secure_port::{Dispatch, ReadyGrace, SecurePort};
use crate::cache::context::Context;
use crate::cache::decoding::Decoded;
use crate::cache::own_pod::OwnPod;
use crate::cache::stores::{Cached, Informers};
use crate::runtime::api::{CALL_DEADLINE, Clients};
use crate::runtime::informer::recovery::WatchImportance;
use crate::runtime::informer::{Informer, ObjectKey};
use crate::runtime::leader::LeaseAnnotations;
use crate::runtime::lease_fence::LeaseFence;
use crate::runtime::listener::Peer;
use crate::runtime::store_id::StoreId;
use crate::runtime::sync::lock;
use crate::runtime::work_queue::{self, Outcome, WorkQueue};

/// The flags of one controller. Through this trait they add the controller to the process.
pub(crate) trait Register: clap::Args {
    /// Checks the flags, before anything starts.
    ///
    /// # Errors
    ///
    /// A flag has an invalid value.
    fn validate(&self) -> Result<(), InvalidFlag> {
        Ok(())
    }

    /// Adds the controller to the process. A disabled controller should add no watch.
    fn register(self, registry: &mut Registry);
}

/// A loop that has not been started yet, and that runs until its token is cancelled.
pub(crate) type Task = Box<dyn FnOnce(CancellationToken) -> BoxFuture<'static, ()> + Send>;

/// What the process offers to controllers, and what they have added to it.
#[derive(Debug)]
pub(crate) struct Registry {
    /// The caches, clients, clock and metrics that all controllers share.
    pub context: Arc<Context>,
    /// The informers of the kinds that are always watched.
    pub informers: Informers,
    /// The interceptor names that are allowed although they are in a reserved domain (`k8s.io` or `kubernetes.io`).
    pub allowed_names: AllowedNames,
    /// The namespace of the service account, when the process runs under one.
    pub own_namespace: Option<String>,
    /// Clients whose writes are sent even while this replica does not hold the leader election Lease.
    pub unfenced: Clients,
    /// Says whether this replica may write as the leader. It is *open* while the leader election Lease is held and renewed, and
    /// always if there is no election.
    pub fence: Arc<LeaseFence>,
    /// The identity of drydock-apiserver's store.
    pub store_id: Arc<StoreId>,
    /// The routes and settings of the HTTPS port.
    pub secure_port: SecurePort,
    pub(crate) pod: OwnPod,
    pub(crate) registrations: Registrations,
}

/// The watches, loops and shared values that controllers have registered.
#[derive(Default)]
pub(crate) struct Registrations {
    /// The informers of the kinds that are not always watched. The key begins with the name of the watched type, so that watches
    /// start in the same order in every build.
    watches: BTreeMap<(&'static str, TypeId, Option<&'static str>), Box<dyn AnyInformer>>,
    shared: Extensions,
    pub(crate) leading: Vec<Task>,
    background: Vec<Task>,
    pub(crate) lease_annotations: LeaseAnnotations,
}

impl std::fmt::Debug for Registrations {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Parts")
    }
}

trait AnyInformer: Any + Send {
    fn start(self: Box<Self>, clients: &Clients, cancel: CancellationToken) -> BoxFuture<'static, ()>;
}

impl<K: Cached> AnyInformer for Informer<K> {
    fn start(self: Box<Self>, clients: &Clients, cancel: CancellationToken) -> BoxFuture<'static, ()> {
        let client = if K::IS_OURS {
            &clients.drydock
        } else {
            &clients.host
        };
        if K::IS_CUSTOM {
            return self.run_while_served(client.clone(), cancel).boxed();
        }
        self.run_as(|Decoded(object)| object, client.clone(), cancel)
            .boxed()
    }
}

impl Registry {
    /// The informer of a kind that is not always watched, shared by all controllers that ask for this type.
    ///
    /// The watch is optional, since an upgraded controller may run under older RBAC roles. The process keeps working if the watch
    /// fails, and `Store::unavailable` then says why the store cannot be trusted.
    pub(crate) fn watch<K: Cached>(&mut self) -> &mut Informer<K> {
        self.watch_named(None)
    }

    /// Serves a webhook in every replica, to callers that know the path in the webhook's configuration.
    pub(crate) fn serve_webhook<S, R>(
        &mut self,
        webhook: AdmissionWebhook,
        service: S,
        respond: fn(Arc<S>, Request<Incoming>, Peer) -> R,
    ) where
        S: Send + Sync + 'static,
        R: Future<Output = Response<Full<Bytes>>> + Send + 'static,
    {
        let name = Some(webhook.configuration);
        let paths = if webhook.is_mutating {
            SecretPaths::follow(webhook, self.watch_named::<MutatingWebhookConfiguration>(name))
        } else {
            SecretPaths::follow(webhook, self.watch_named::<ValidatingWebhookConfiguration>(name))
        };
        self.secure_port.webhooks.insert(webhook.route, paths);
        self.secure_port.serve(webhook.route, service, respond);
    }

    /// As [`Self::watch`], for only the object of this name if there is one.
    fn watch_named<K: Cached>(&mut self, name: Option<&'static str>) -> &mut Informer<K> {
        let key = (type_name::<K>(), TypeId::of::<K>(), name);
        let informer = self.registrations.watches.entry(key).or_insert_with(|| {
            let (informer, store) = Informer::new(K::trim);
            lock(&self.context.stores.registered).push(Arc::new(store));
            let servers = &self.context.stores.servers;
            let server = if K::IS_OURS {
                &servers.drydock
            } else {
                &servers.host
            };
            Box::new(informer.named(name).of_server(server, WatchImportance::Optional))
        });
        let informer: &mut dyn Any = &mut **informer;
        informer
            .downcast_mut()
            .unwrap_or_else(|| unreachable!("informers are keyed by their type"))
    }

    /// The shared instance of `T`, created on first use.
    pub(crate) fn shared<T: Default + Send + Sync + 'static>(&mut self) -> Arc<T> {
        Arc::clone(self.registrations.shared.get_or_insert_default())
    }

    /// Sets the shared instance of `T`. Call it before any controller has asked for that instance.
    pub(crate) fn share<T: Send + Sync + 'static>(&mut self, value: T) {
        self.registrations.shared.insert(Arc::new(value));
    }

    /// Publishes a setting of the leader as an annotation on the leader election Lease, where other programs can read it. An
    /// empty value removes the annotation.
    pub(crate) fn lease_annotation(&mut self, key: impl Into<String>, value: impl Into<String>) {
        self.registrations
            .lease_annotations
            .set(&key.into(), value.into());
    }

    /// Creates a work queue, whose metrics are labeled with `name`. `is_gone` tells whether a key's object no longer exists.
    pub(crate) fn queue<K>(
        &self,
        name: &'static str,
        is_gone: impl Fn(&K) -> bool + Send + Sync + 'static,
    ) -> Arc<WorkQueue<K>>
    where
        K: Ord + Hash + Clone + Send + Sync + 'static,
    {
        let Context {
            clock,
            metrics,
            stores,
            ..
        } = &*self.context;
        let queue = Arc::new(WorkQueue::new(Arc::clone(clock), metrics.queue(name)).with_is_gone(is_gone));
        let shown = Arc::clone(&queue);
        metrics.add_unfinished_work(name, move || shown.processing());
        for server in [&stores.servers.drydock, &stores.servers.host] {
            let queue = Arc::downgrade(&queue);
            server.on_return(move || queue.upgrade().iter().for_each(|queue| queue.end_backoffs()));
        }
        queue
    }

    /// Creates a work queue whose keys are EvictionRequests.
    pub(crate) fn request_queue(&self, name: &'static str) -> Arc<WorkQueue<ObjectKey>> {
        let requests = self.context.stores.requests.clone();
        self.queue(name, move |key: &ObjectKey| {
            requests.get(&key.0, &key.1).is_none()
        })
    }

    /// Runs `count` workers that reconcile the keys of `queue`, while this replica is the leader.
    pub(crate) fn workers<C, K, R>(
        &mut self,
        count: usize,
        queue: Arc<WorkQueue<K>>,
        controller: C,
        reconcile: fn(Arc<C>, K) -> R,
    ) where
        C: Send + Sync + 'static,
        K: Ord + Hash + Clone + Send + Sync + 'static,
        R: Future<Output = Outcome> + Send + 'static,
    {
        let reconcile = self.on_current_caches(controller, reconcile);
        self.while_leading(move |cancel| {
            work_queue::run(queue, count, cancel.clone(), move |key| {
                reconcile(key, cancel.clone())
            })
        });
    }

    /// As [`workers`](Self::workers), for a controller that evicts pods.
    ///
    /// When this replica stops leading, as at shutdown, running reconciles get [`CALL_DEADLINE`] to finish. An eviction that is
    /// cut off can use up a PDB's allowed disruption for two minutes without deleting the pod.
    pub(crate) fn evicting_workers<C, K, R>(
        &mut self,
        count: usize,
        queue: Arc<WorkQueue<K>>,
        controller: C,
        reconcile: fn(Arc<C>, K) -> R,
    ) where
        C: Send + Sync + 'static,
        K: Ord + Hash + Clone + Send + Sync + 'static,
        R: Future<Output = Outcome> + Send + 'static,
    {
        let reconcile = self.on_current_caches(controller, reconcile);
        self.while_leading(move |cancel| {
            work_queue::run_with_grace(queue, count, cancel.clone(), CALL_DEADLINE, move |key| {
                reconcile(key, cancel.clone())
            })
        });
    }

    /// Wraps `reconcile` so that it first waits until the leader may write, and then until the caches of Drydock's kinds have
    /// caught up with drydock-apiserver.
    ///
    /// After a restore of drydock-apiserver, the kinds are relisted one by one. A reconcile that compared a relisted kind with a
    /// stale kind would cancel evictions that are still wanted.
    fn on_current_caches<C, K, R>(
        &self,
        controller: C,
        reconcile: fn(Arc<C>, K) -> R,
    ) -> impl Fn(K, CancellationToken) -> BoxFuture<'static, Outcome> + Clone + use<C, K, R>
    where
        C: Send + Sync + 'static,
        K: Send + 'static,
        R: Future<Output = Outcome> + Send + 'static,
    {
        let (controller, server) = (
            Arc::new(controller),
            Arc::clone(&self.context.stores.servers.drydock),
        );
        let fence = Arc::clone(&self.fence);
        move |key, cancel| {
            let fence = Arc::clone(&fence);
            let (controller, server) = (Arc::clone(&controller), Arc::clone(&server));
            Box::pin(async move {
                let waiting = async {
                    fence.until_open().await;
                    server.until_current().await;
                };
                match cancel.run_until_cancelled(waiting).await {
                    Some(()) => reconcile(controller, key).await,
                    None => Outcome::Wait(None),
                }
            })
        }
    }

    /// Runs a loop while this replica is the leader. The loop first waits for the initial lists of the informers, except those of
    /// optional watches whose list is unlikely to succeed.
    pub(crate) fn while_leading<R>(&mut self, run: impl FnOnce(CancellationToken) -> R + Send + 'static)
    where
        R: Future<Output = ()> + Send + 'static,
    {
        self.registrations
            .leading
            .push(Box::new(|cancel| run(cancel).boxed()));
    }

    /// Runs a loop in every replica. If the loop ends before it is cancelled, the process exits.
    pub(crate) fn in_background<R>(&mut self, run: impl FnOnce(CancellationToken) -> R + Send + 'static)
    where
        R: Future<Output = ()> + Send + 'static,
    {
        self.registrations
            .background
            .push(Box::new(|cancel| run(cancel).boxed()));
    }

    /// Starts the watches and background loops. Returns the routes for the HTTPS port, and the loops that the leader runs.
    pub(crate) fn start(
        self,
        watches: &Clients,
        cancel: &CancellationToken,
        tasks: &mut JoinSet<()>,
    ) -> (SecurePort, Vec<Task>) {
        self.informers.spawn(watches, cancel, tasks);
        for informer in self.registrations.watches.into_values() {
            tasks.spawn(informer.start(watches, cancel.clone()));
        }
        for task in self.registrations.background {
            tasks.spawn(task(cancel.clone()));
        }
        (self.secure_port, self.registrations.leading)
    }
}
