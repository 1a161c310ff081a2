//! Implements [`Host`] for a real cluster. The *host* is the cluster that this aggregated API server extends, reached through its
//! kube-apiserver.
//!
//! [`KubeHost`] has separate clients for general calls, watches, token reviews and access reviews. It caches the cluster's
//! namespaces, nodes and authentication settings. Start at [`KubeHost::start`].

mod error;
mod event;
mod follow;
mod mapping;
mod mirror;
mod options;
mod review;
mod settings;

use std::{fmt, panic::AssertUnwindSafe, path::Path, sync::Arc, time::Duration};

use drydock_connect::objects::{self, Api};
use drydock_connect::{Options, Protocol, Target};
use drydock_machinery::clock::Clock;
use futures_util::{FutureExt, future::BoxFuture};
use http::Request;
use k8s_openapi::api::{
    core::v1::{Namespace as KubeNamespace, Node},
    events::v1::Event as KubeEvent,
};
use kube::{Client, api::PostParams, core::PartialObjectMeta};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{
    sync::{Semaphore, watch},
    time::sleep,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use self::{
    error::StartError,
    options::{AuthenticationOverrides, HostConfig, RequestHeaderOverrides},
};
use self::{
    error::with_timeout,
    event::kube_event,
    mapping::DiscoveryCache,
    mirror::{ClusterObjectCache, MirroredNamespace, mirror, mirrored_namespace, mirrored_node, watch_all},
    review::{access_verdict, are_rules_complete, post_review, subject_access_review, token_verdict},
    settings::AuthenticationSettings,
};
use super::{
    AccessReview, AccessVerdict, AuthenticationConfig, Host, HostError, HostEvent, HostKind, HostResource,
    KindCache, Namespace, NodeMetadata, ServedKind, TokenVerdict,
};
use crate::metrics::Metrics;

const CALL_OPTIONS: Options = Options::new(concat!("drydock-apiserver/", env!("CARGO_PKG_VERSION")));
/// Client options for watches. HTTP/2 pings detect a dead connection within 30 s.
const WATCH_OPTIONS: Options = Options {
    protocol: Protocol::Http2 {
        ping: Duration::from_secs(15),
    },
    ..CALL_OPTIONS
};
/// How long to wait for a namespace that the cache lacks, in case it was just created. If the cache still lacks the namespace
/// afterwards, it is read from kube-apiserver.
const NEW_NAMESPACE_WAIT: Duration = Duration::from_millis(50);
/// How many Kubernetes Events may be in flight to kube-apiserver at once. Further Events are dropped.
const EVENTS_IN_FLIGHT: usize = 16;

/// The [`Host`] of a real cluster: the clients of its kube-apiserver, and the caches that they fill.
pub struct KubeHost {
    client: Client,
    watches: Client,
    authentication_client: Client,
    authorization_client: Client,
    authentication: watch::Receiver<Arc<AuthenticationConfig>>,
    namespaces: Arc<ClusterObjectCache<MirroredNamespace>>,
    nodes: Arc<ClusterObjectCache<NodeMetadata>>,
    mapping: DiscoveryCache,
    events: Arc<Semaphore>,
    metrics: Metrics,
    clock: Arc<dyn Clock>,
    tasks: TaskTracker,
    /// Cancelled at shutdown, to end the watch loops.
    stop: CancellationToken,
    /// Cancelled when a watch loop has ended or panicked before shutdown.
    failed: CancellationToken,
}

impl fmt::Debug for KubeHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KubeHost")
            .field("synced", &self.is_synced())
            .finish_non_exhaustive()
    }
}

impl KubeHost {
    /// Connects to kube-apiserver, reads the authentication settings, and starts watches that run until `stop`.
    ///
    /// # Errors
    /// [`StartError`]. The server must not listen before this has succeeded: until the CAs are known, no client certificate can
    /// be verified.
    pub async fn start(
        config: &HostConfig,
        overrides: &AuthenticationOverrides,
        metrics: Metrics,
        clock: Arc<dyn Clock>,
        stop: CancellationToken,
    ) -> Result<Arc<Self>, StartError> {
        let general = target(config.kubeconfig.as_deref()).await?;
        let authentication = target_or(config.authentication_kubeconfig.as_deref(), &general).await?;
        let authorization = target_or(config.authorization_kubeconfig.as_deref(), &general).await?;
        let settings =
            AuthenticationSettings::load(authentication.client(WATCH_OPTIONS), config, overrides).await?;
        let host = Arc::new(Self {
            client: general.client(CALL_OPTIONS),
            watches: general.client(WATCH_OPTIONS),
            authentication_client: authentication.client(CALL_OPTIONS),
            authorization_client: authorization.client(CALL_OPTIONS),
            authentication: settings.subscribe(),
            namespaces: Arc::default(),
            nodes: Arc::default(),
            mapping: DiscoveryCache::default(),
            events: Arc::new(Semaphore::new(EVENTS_IN_FLIGHT)),
            metrics,
            clock,
            tasks: TaskTracker::new(),
            stop,
            failed: CancellationToken::new(),
        });
        host.watch_until_shutdown(settings);
        Ok(host)
    }

    /// Waits until the background tasks have ended. The watch loops among them end once the `stop` token has fired.
    pub async fn join(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }

    fn spawn(&self, name: String, work: BoxFuture<'static, ()>) {
        let (stop, failed) = (self.stop.clone(), self.failed.clone());
        self.tasks.spawn(watch_until(stop, failed, name, work));
    }

    fn watch_until_shutdown(&self, settings: AuthenticationSettings) {
        let until = |name: &str, work| self.spawn(name.to_owned(), work);
        let events = watch_all(Api::<PartialObjectMeta<KubeNamespace>>::all(self.watches.clone()));
        let namespaces = Arc::clone(&self.namespaces);
        until(
            "namespaces",
            mirror(events, namespaces, "namespaces", mirrored_namespace).boxed(),
        );
        let events = watch_all(Api::<PartialObjectMeta<Node>>::all(self.watches.clone()));
        until(
            "nodes",
            mirror(events, Arc::clone(&self.nodes), "nodes", mirrored_node).boxed(),
        );
        until("authentication settings", settings.follow().boxed());
    }
}

/// Runs the watch loop `work` until `stop`. If the loop ends or panics earlier, its cache goes stale, so this logs an error and
/// cancels `failed`.
async fn watch_until(
    stop: CancellationToken,
    failed: CancellationToken,
    name: String,
    work: BoxFuture<'static, ()>,
) {
    tokio::select! {
        () = stop.cancelled() => {}
        ended = AssertUnwindSafe(work).catch_unwind() => {
            let panicked = ended.is_err();
            tracing::error!(panicked, "stopped watching {name} in kube-apiserver");
            failed.cancel();
        }
    }
}

/// Like [`watch_until`], for a cache that may be dropped before shutdown, which cancels `unused`. The loop `work` can notice the
/// drop first and return, so only its panic counts as a failure.
async fn watch_while_used(
    unused: CancellationToken,
    stop: CancellationToken,
    failed: CancellationToken,
    name: String,
    work: BoxFuture<'static, ()>,
) {
    let work = work.then(|()| std::future::pending()).boxed();
    unused
        .run_until_cancelled_owned(watch_until(stop, failed, name, work))
        .await;
}

async fn target(kubeconfig: Option<&Path>) -> Result<Target, StartError> {
    Target::load(kubeconfig).await.map_err(|source| match kubeconfig {
        Some(path) => StartError::Kubeconfig {
            path: path.to_owned(),
            source,
        },
        None => StartError::InCluster(source),
    })
}

async fn target_or(kubeconfig: Option<&Path>, general: &Target) -> Result<Target, StartError> {
    match kubeconfig {
        Some(_) => target(kubeconfig).await,
        None => Ok(general.clone()),
    }
}

impl Host for KubeHost {
    fn authentication(&self) -> watch::Receiver<Arc<AuthenticationConfig>> {
        self.authentication.clone()
    }

    fn review_token<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<TokenVerdict, HostError>> {
        async move {
            let review = json!({
                "apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token},
            });
            let reviewed = post_review(
                &self.authentication_client,
                "/apis/authentication.k8s.io/v1/tokenreviews",
                &review,
                |code, took| self.metrics.token_review(code, took),
            )
            .await?;
            token_verdict(reviewed)
        }
        .boxed()
    }

    fn review_access<'a>(
        &'a self,
        review: &'a AccessReview,
    ) -> BoxFuture<'a, Result<AccessVerdict, HostError>> {
        async move {
            let reviewed = post_review(
                &self.authorization_client,
                "/apis/authorization.k8s.io/v1/subjectaccessreviews?timeout=10s",
                &subject_access_review(review),
                |code, took| self.metrics.access_review(code, took),
            )
            .await?;
            access_verdict(reviewed)
        }
        .boxed()
    }

    fn has_complete_rules(&self) -> BoxFuture<'_, Result<bool, HostError>> {
        async move {
            // kube-apiserver demands a namespace, but any will do. The role `system:basic-user` permits this review.
            let review = json!({
                "apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectRulesReview",
                "spec": {"namespace": "kube-system"},
            });
            let path = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews?timeout=10s";
            are_rules_complete(post_review(&self.authorization_client, path, &review, |_, _| ()).await?)
        }
        .boxed()
    }

    fn namespace<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Namespace, HostError>> {
        async move {
            if !self.namespaces.is_synced() {
                return Err(HostError::NotSynced("namespaces"));
            }
            // A placeholder may lack labels, and so match a policy's exemption. The read below then fails with the cause.
            let cached = || {
                self.namespaces
                    .get(name)
                    .filter(|namespace| !namespace.is_placeholder)
            };
            if let Some(namespace) = cached() {
                return Ok(namespace.state());
            }
            sleep(NEW_NAMESPACE_WAIT).await;
            if let Some(namespace) = cached() {
                return Ok(namespace.state());
            }
            let api = Api::<PartialObjectMeta<KubeNamespace>>::all(self.client.clone());
            let live = with_timeout(api.get_opt(name)).await?;
            Ok(live.map_or(Namespace::Missing, |object| {
                mirrored_namespace(object.metadata).state()
            }))
        }
        .boxed()
    }

    fn namespace_uid(&self, name: &str) -> Option<String> {
        self.namespaces.get(name)?.uid.clone()
    }

    fn pod<'a>(
        &'a self,
        namespace: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<Value>, HostError>> {
        async move {
            let path = format!(
                "/api/v1/namespaces/{}/pods/{}",
                percent_encoding::utf8_percent_encode(namespace, percent_encoding::NON_ALPHANUMERIC),
                percent_encoding::utf8_percent_encode(name, percent_encoding::NON_ALPHANUMERIC),
            );
            let request = Request::get(path)
                .body(Vec::new())
                .map_err(|error| HostError::Unreachable(Arc::new(error)))?;
            match with_timeout(objects::request(&self.client, request)).await {
                Ok(pod) => Ok(Some(pod)),
                Err(HostError::Status { code: 404, .. }) => Ok(None),
                Err(error) => Err(error),
            }
        }
        .boxed()
    }

    fn nodes(&self) -> BoxFuture<'_, Result<Arc<[NodeMetadata]>, HostError>> {
        let result = if self.nodes.is_synced() {
            let nodes = self.nodes.lock();
            Ok(nodes.values().map(|node| NodeMetadata::clone(node)).collect())
        } else {
            Err(HostError::NotSynced("nodes"))
        };
        std::future::ready(result).boxed()
    }

    fn served_locally<'a>(&'a self, group: &'a str) -> BoxFuture<'a, Result<Vec<String>, HostError>> {
        async move {
            let request = Request::get("/apis/apiregistration.k8s.io/v1/apiservices")
                .body(Vec::new())
                .map_err(|error| HostError::Unreachable(Arc::new(error)))?;
            let list: ApiServices = with_timeout(objects::request(&self.client, request)).await?;
            let local = list
                .items
                .into_iter()
                .filter(|item| item.spec.group == group && item.spec.service.is_none());
            Ok(local.map(|item| item.spec.version).collect())
        }
        .boxed()
    }

    fn resources_of<'a>(
        &'a self,
        api_version: &'a str,
        kind: &'a str,
    ) -> BoxFuture<'a, Result<Vec<HostResource>, HostError>> {
        self.mapping.resources_of(&self.client, api_version, kind).boxed()
    }

    fn record_event(&self, event: HostEvent) {
        let Ok(permit) = Arc::clone(&self.events).try_acquire_owned() else {
            tracing::debug!(reason = event.reason, "event dropped: too many in flight");
            return;
        };
        let namespace = if event.namespace.is_empty() {
            "kube-system"
        } else {
            &event.namespace
        };
        let api: Api<KubeEvent> = Api::namespaced(self.client.clone(), namespace);
        let object = kube_event(&event, namespace, self.clock.now());
        self.tasks.spawn(async move {
            let _permit = permit;
            if let Err(error) = with_timeout(api.create(&PostParams::default(), &object)).await {
                tracing::debug!(%error, "event not recorded");
            }
        });
    }

    fn is_synced(&self) -> bool {
        self.namespaces.is_synced() && self.nodes.is_synced() && !self.failed.is_cancelled()
    }

    fn served_kind<'a>(
        &'a self,
        group: &'a str,
        version: &'a str,
        kind: &'a str,
    ) -> BoxFuture<'a, Result<Option<ServedKind>, HostError>> {
        follow::served_kind(&self.client, group, version, kind).boxed()
    }

    fn read<'a>(
        &'a self,
        kind: &'a HostKind,
        namespace: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<Value>, HostError>> {
        follow::read(&self.client, kind, namespace, name).boxed()
    }

    fn follow(&self, kind: HostKind) -> Option<Arc<KindCache>> {
        let name = kind.resource.clone().into_owned();
        let followed = Arc::new(KindCache::new(kind));
        let work = follow::follow(self.watches.clone(), Arc::downgrade(&followed)).boxed();
        let (stop, failed) = (self.stop.clone(), self.failed.clone());
        self.tasks
            .spawn(watch_while_used(followed.unused(), stop, failed, name, work));
        Some(followed)
    }

    fn failed(&self) -> BoxFuture<'_, ()> {
        self.failed.cancelled().boxed()
    }
}

#[derive(Deserialize)]
struct ApiServices {
    items: Vec<ApiServiceItem>,
}

#[derive(Deserialize)]
struct ApiServiceItem {
    spec: ApiServiceSpec,
}

#[derive(Deserialize)]
struct ApiServiceSpec {
    #[serde(default)]
    group: String,
    #[serde(default)]
    version: String,
    service: Option<Value>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_loop_that_ends_too_early_is_a_failure() {
        let works: [(BoxFuture<'static, ()>, bool); 3] = [
            (async { panic!("a bug") }.boxed(), true),
            (std::future::ready(()).boxed(), true),
            (std::future::pending().boxed(), false),
        ];
        for (work, expected) in works {
            let (stop, failed) = (CancellationToken::new(), CancellationToken::new());
            if !expected {
                stop.cancel();
            }
            watch_until(stop, failed.clone(), "settings".to_owned(), work).await;
            assert_eq!(failed.is_cancelled(), expected);
        }
    }

    #[tokio::test]
    async fn a_loop_that_ends_with_its_cache_is_no_failure() {
        for panics in [false, true] {
            let (unused, failed) = (CancellationToken::new(), CancellationToken::new());
            let cache = unused.clone().drop_guard();
            let work = async move {
                assert!(!panics, "a bug");
                drop(cache);
            };
            watch_while_used(
                unused,
                CancellationToken::new(),
                failed.clone(),
                "things".to_owned(),
                work.boxed(),
            )
            .await;
            assert_eq!(failed.is_cancelled(), panics);
        }
    }
}
