//! Standalone mode's API over a store in memory, without a listener and without its controllers.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use anyhow::Result;
use bytes::Bytes;
use clap::Parser;
use drydock_apiserver::backend::ServerStore;
use drydock_apiserver::config::ServerFlags;
use drydock_apiserver::encryption::Encryption;
use drydock_apiserver::host::{
    AccessReview, AccessVerdict, AuthenticationConfig, Host, HostError, HostEvent, Namespace, NodeMetadata,
    TokenVerdict, TrustBundle,
};
use drydock_apiserver::http::body::{RequestBody, ResponseBody};
use drydock_apiserver::http::connection::{Connection, Service as _};
use drydock_apiserver::registry::resource::Resource;
use drydock_apiserver::request::UserInfo;
use drydock_apiserver::request::user::MASTERS;
use drydock_apiserver::server::{AssembledServer, ServerAdditions};
use drydock_storage::memory::MemoryStore;
use drydock_storage::{Events as _, KeyRange, Revision, Signal, Store as _};
use drydock_tests::cluster::pki::Authority;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, ready};
use http::{Request, Response};
use serde_json::Value;
use tokio::sync::watch;

use crate::runtime::VirtualClock;

const ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 443);

#[derive(Parser)]
struct Defaults {
    #[command(flatten)]
    flags: ServerFlags,
}

pub(crate) struct Server {
    pub(crate) store: MemoryStore,
    pub(crate) resources: Vec<Arc<Resource>>,
    assembled: AssembledServer<ServerStore>,
}

impl Server {
    pub(crate) async fn start() -> Result<Self> {
        let (config, memory) = (
            Defaults::parse_from(["server"]).flags.validated()?,
            MemoryStore::new(),
        );
        let (store, encryption) = (ServerStore::Memory(memory.clone()), Encryption::load(None).await?);
        let nobody = TrustBundle::from_pem(&Authority::new("unused")?.certificate())?;
        let (base, mut parts) = drydock_standalone::parts(
            &config,
            &store,
            encryption,
            Arc::new(VirtualClock),
            nobody,
            Box::new(drop),
        )?;
        parts.host = Arc::new(Trusting(parts.host));
        let (extend, resources) = (parts.extend, parts.resources.clone());
        parts.extend = Box::new(|stores, address| ServerAdditions {
            extensions: extend(stores, address).extensions,
            ..ServerAdditions::default()
        });
        let assembled = Box::pin(base.assemble(&config, store, parts, ADDRESS)).await?;
        Ok(Self {
            store: memory,
            resources,
            assembled,
        })
    }

    /// The bearer token is the name of the user.
    pub(crate) fn call(&self, request: Request<Bytes>) -> BoxFuture<'_, Response<ResponseBody>> {
        Box::pin(async move {
            let connection = Connection::new(ADDRESS, true, None);
            Box::pin(
                self.assembled
                    .chain
                    .serve(&connection, request.map(RequestBody::from_bytes)),
            )
            .await
        })
    }

    /// How many writes there have been, and a hash of all their bytes.
    pub(crate) async fn digest(&self) -> Result<(u64, u64)> {
        let writes = self.store.current_revision().await?.0 - Revision::INITIAL.0;
        let mut events = self
            .store
            .watch(&KeyRange::all(), Revision::INITIAL.next())
            .await?;
        let mut hasher = DefaultHasher::new();
        for _ in 0..writes {
            if let Some(Signal::Change(event)) = events.next().await {
                (event.key.to_string(), event.new.map(|entry| entry.value.bytes)).hash(&mut hasher);
            }
        }
        Ok((writes, hasher.finish()))
    }
}

/// A host at which every token is the name of an administrator.
struct Trusting(Arc<dyn Host>);

type Answer<'a, T> = BoxFuture<'a, Result<T, HostError>>;

impl Host for Trusting {
    fn review_token<'a>(&'a self, token: &'a str) -> Answer<'a, TokenVerdict> {
        let user = UserInfo {
            name: token.to_owned(),
            groups: vec![MASTERS.to_owned()],
            ..UserInfo::default()
        };
        ready(Ok(TokenVerdict::Authenticated(Arc::new(user)))).boxed()
    }

    fn authentication(&self) -> watch::Receiver<Arc<AuthenticationConfig>> {
        self.0.authentication()
    }

    fn review_access<'a>(&'a self, review: &'a AccessReview) -> Answer<'a, AccessVerdict> {
        self.0.review_access(review)
    }

    fn namespace<'a>(&'a self, name: &'a str) -> Answer<'a, Namespace> {
        self.0.namespace(name)
    }

    fn pod<'a>(&'a self, namespace: &'a str, name: &'a str) -> Answer<'a, Option<Value>> {
        self.0.pod(namespace, name)
    }

    fn nodes(&self) -> Answer<'_, Arc<[NodeMetadata]>> {
        self.0.nodes()
    }

    fn served_locally<'a>(&'a self, group: &'a str) -> Answer<'a, Vec<String>> {
        self.0.served_locally(group)
    }

    fn record_event(&self, _: HostEvent) {}

    fn is_synced(&self) -> bool {
        true
    }
}
