//! A proxy of kube-apiserver that adds a generated cluster to gets, lists and watches. Its objects cannot be written.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use drydock_apiserver::request::query::Query;
use drydock_machinery::selector::{FieldSelector, Selector};
use drydock_tests::cluster::ControlPlane;
use drydock_tests::objects::merged;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::header::{ACCEPT, CONTENT_LENGTH, HOST};
use http::request::Parts;
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::generated::{Generated, Object};

/// The fields that a selector can name, with their defaults.
const FIELDS: [(&str, &str); 6] = [
    ("metadata.name", ""),
    ("metadata.namespace", ""),
    ("spec.nodeName", ""),
    ("spec.unschedulable", "false"),
    ("status.phase", ""),
    ("status.replicas", "0"),
];

const NODE_CHANGE_INTERVAL: Duration = Duration::from_millis(20);

type Chunks = BoxStream<'static, Result<Bytes>>;

pub(super) struct Proxy {
    pub(super) cluster: Generated,
    pub(super) kubeconfig: PathBuf,
    /// Ends the open watches of generated kinds with 410.
    pub(super) expiry: CancellationToken,
    /// The latest event for the watches of nodes.
    node_event: watch::Sender<String>,
    sent: AtomicUsize,
    host: kube::Client,
}

impl Proxy {
    /// It accepts connections until the set is dropped.
    pub(super) async fn start(plane: &ControlPlane, cluster: Generated) -> Result<(Arc<Self>, JoinSet<()>)> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let kubeconfig = json!({
            "clusters": [{"name": "large", "cluster": {"server": format!("http://{}", listener.local_addr()?)}}],
            "contexts": [{"name": "large", "context": {"cluster": "large"}}],
            "current-context": "large",
        });
        let proxy = Arc::new(Self {
            cluster,
            kubeconfig: plane.folder().write("large.kubeconfig", kubeconfig.to_string())?,
            expiry: CancellationToken::new(),
            node_event: watch::Sender::new(String::new()),
            sent: AtomicUsize::new(0),
            host: plane.client().await?,
        });
        let (shared, mut serving) = (Arc::clone(&proxy), JoinSet::new());
        serving.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&shared).serve(client));
            }
        });
        Ok((proxy, serving))
    }

    /// How many generated objects it has sent.
    pub(super) fn sent(&self) -> usize {
        self.sent.load(Ordering::Relaxed)
    }

    /// Tells watches that one node is cordoned and uncordoned in turn, so that no result about all nodes stays valid.
    pub(super) async fn keep_changing_node(&self) -> Result<()> {
        let node = self.cluster.objects.get("nodes").and_then(|all| all.first());
        let node: Value = serde_json::from_str(&node.context("a node")?.json(false))?;
        loop {
            for is_cordoned in [true, false] {
                let object = merged(node.clone(), json!({"spec": {"unschedulable": is_cordoned}}));
                self.node_event
                    .send_replace(format!("{}\n", json!({"type": "MODIFIED", "object": object})));
                tokio::time::sleep(NODE_CHANGE_INTERVAL).await;
            }
        }
    }

    fn with_node_events(&self, upstream: Chunks) -> Chunks {
        let sources = (upstream, self.node_event.subscribe());
        let events = stream::unfold(sources, |(mut upstream, mut own)| async move {
            let chunk = tokio::select! {
                chunk = upstream.next() => chunk?,
                Ok(()) = own.changed() => Ok(Bytes::from(own.borrow().clone())),
            };
            Some((chunk, (upstream, own)))
        });
        events.boxed()
    }

    async fn serve(self: Arc<Self>, client: tokio::net::TcpStream) -> Result<()> {
        client.set_nodelay(true)?;
        let service = service_fn(move |request| {
            let proxy = Arc::clone(&self);
            async move {
                let response = proxy
                    .respond(request)
                    .await
                    .inspect_err(|error| eprintln!("proxy: {error:#}"))?;
                anyhow::Ok(response.map(|chunks| StreamBody::new(chunks.map_ok(Frame::data))))
            }
        });
        Ok(http1::Builder::new()
            .serve_connection(TokioIo::new(client), service)
            .await?)
    }

    async fn forward(&self, mut head: Parts, body: Bytes) -> Result<Response<Chunks>> {
        head.headers.remove(HOST);
        let mut response = self.host.send(Request::from_parts(head, body.into())).await?;
        response.headers_mut().remove(CONTENT_LENGTH);
        Ok(response.map(|body| body.into_data_stream().err_into().boxed()))
    }

    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Chunks>> {
        let (mut head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let Some(read) = Read::parse(&head, &self.cluster)? else {
            return self.forward(head, body).await;
        };
        let (found, next) = read.page();
        let (proxy, only_metadata) = (Arc::clone(&self), read.only_metadata);
        let mut objects = found.into_iter().map(move |object| {
            proxy.sent.fetch_add(1, Ordering::Relaxed);
            object.json(only_metadata)
        });
        if read.is_get
            && let Some(object) = objects.next()
        {
            return Ok(Response::new(chunks([object].into_iter())));
        }
        let parameters = head.uri.query().unwrap_or_default().split('&');
        let unpaged: Vec<_> = parameters
            .filter(|one| !one.starts_with("limit=") && !one.starts_with("continue="))
            .collect();
        head.uri = format!("{}?{}", head.uri.path(), unpaged.join("&")).parse()?;
        let is_of_nodes = head.uri.path() == "/api/v1/nodes";
        let mut response = self.forward(head, body).await?;
        if read.is_get || !response.status().is_success() {
            return Ok(response);
        }
        if read.is_watch {
            if is_of_nodes {
                response = response.map(|upstream| self.with_node_events(upstream));
            }
            let added = chunks(objects.map(|object| format!("{{\"type\":\"ADDED\",\"object\":{object}}}\n")));
            return Ok(response.map(|upstream| added.chain(self.until_expiry(upstream)).boxed()));
        }
        let (head, upstream) = response.into_parts();
        let upstream: Value = serde_json::from_slice(&upstream.try_collect::<Vec<_>>().await?.concat())?;
        Ok(Response::from_parts(
            head,
            list(upstream, objects.collect(), next, read.total())?,
        ))
    }

    fn until_expiry(&self, events: Chunks) -> Chunks {
        let expiry = self.expiry.clone();
        if expiry.is_cancelled() {
            return events;
        }
        let status = json!({"kind": "Status", "status": "Failure", "code": 410, "reason": "Expired", "message": "too old"});
        let error = format!("{}\n", json!({"type": "ERROR", "object": status}));
        let events = events.take_until(expiry.clone().cancelled_owned());
        events
            .chain(chunks([error].into_iter().filter(move |_| expiry.is_cancelled())))
            .boxed()
    }
}

fn chunks(texts: impl Iterator<Item = String> + Send + 'static) -> Chunks {
    stream::iter(texts).map(|text| Ok(text.into())).boxed()
}

/// A page of a list. The real objects are on the last one.
fn list(
    upstream: Value,
    mut items: Vec<String>,
    next: Option<usize>,
    total: Option<usize>,
) -> Result<Chunks> {
    let own = upstream
        .get("items")
        .and_then(Value::as_array)
        .map_or(&[][..], Vec::as_slice);
    items.extend(own.iter().filter(|_| next.is_none()).map(Value::to_string));
    let remaining = total.zip(next).map(|(total, next)| total - next + own.len());
    let rest = json!({"items": null, "metadata": {"continue": next.map(|next| next.to_string()), "remainingItemCount": remaining}});
    let rest = merged(upstream, rest).to_string();
    let start = format!("{},\"items\":[", rest.strip_suffix('}').context("a list")?);
    Ok(chunks([start, items.join(","), "]}".to_owned()].into_iter()))
}

/// A get, list or watch of a generated kind.
struct Read<'a> {
    /// Those of its namespace.
    candidates: &'a [Object],
    labels: Selector,
    fields: FieldSelector,
    start: usize,
    limit: usize,
    is_get: bool,
    is_watch: bool,
    only_metadata: bool,
}

impl<'a> Read<'a> {
    fn parse(head: &Parts, cluster: &'a Generated) -> Result<Option<Self>> {
        let roots = ["/api/v1/", "/apis/apps/v1/", "/apis/policy/v1/"];
        let path = roots.iter().find_map(|root| head.uri.path().strip_prefix(root));
        let (namespace, resource, name) = match *path.unwrap_or_default().split('/').collect::<Vec<_>>() {
            [resource] => (None, resource, None),
            [resource, name] => (None, resource, Some(name)),
            ["namespaces", namespace, resource] => (Some(namespace), resource, None),
            ["namespaces", namespace, resource, name] => (Some(namespace), resource, Some(name)),
            _ => return Ok(None),
        };
        let Some(all) = cluster
            .objects
            .get(resource)
            .filter(|_| head.method == Method::GET)
        else {
            return Ok(None);
        };
        let range = namespace.map_or(0..all.len(), |name| {
            all.partition_point(|one| &*one.namespace < name)
                ..all.partition_point(|one| &*one.namespace <= name)
        });
        let query = Query::parse(head.uri.query().unwrap_or_default());
        let text = |key| query.first(key).unwrap_or_default();
        let named = name.map(|name| format!("metadata.name={name}"));
        let fields = FieldSelector::parse(named.as_deref().unwrap_or(text("fieldSelector")))?;
        fields.check_supported(&FIELDS.map(|(field, _)| field))?;
        let is_watch = query.boolean("watch") == Some(true);
        let is_resumed =
            is_watch && !query.has("sendInitialEvents") && !matches!(text("resourceVersion"), "" | "0");
        let accept = head.headers.get(ACCEPT).and_then(|value| value.to_str().ok());
        Ok(Some(Self {
            candidates: all.get(range).filter(|_| !is_resumed).unwrap_or_default(),
            labels: Selector::parse(text("labelSelector"))?,
            fields,
            start: text("continue").parse().unwrap_or(0),
            limit: text("limit")
                .parse()
                .ok()
                .filter(|limit| *limit > 0)
                .unwrap_or(usize::MAX),
            is_get: name.is_some(),
            is_watch,
            only_metadata: accept.is_some_and(|accept| accept.contains("as=PartialObjectMetadata")),
        }))
    }

    /// The generated objects of all pages. kube-apiserver does not count under a selector.
    fn total(&self) -> Option<usize> {
        (self.fields.is_everything() && self.labels.requirements().is_empty())
            .then_some(self.candidates.len())
    }

    /// The objects to send, and where the next page starts.
    fn page(&self) -> (Vec<Object>, Option<usize>) {
        let mut fields = FIELDS.to_vec();
        fields.retain(|(field, _)| self.fields.values(field).next().is_some());
        let matches = |object: &Object| {
            let values: BTreeMap<_, _> = fields
                .iter()
                .map(|&(field, default)| {
                    (
                        field,
                        object
                            .text(field.split('.'))
                            .unwrap_or_else(|| default.to_owned()),
                    )
                })
                .collect();
            let mut labels = self.labels.requirements().iter();
            self.fields.matches(|field| values.get(field).map(String::as_str))
                && labels.all(|one| one.matches(object.text(["metadata", "labels", one.key()]).as_deref()))
        };
        let mut found = self
            .candidates
            .iter()
            .enumerate()
            .skip(self.start)
            .filter(|(_, object)| matches(object));
        let page = found
            .by_ref()
            .take(self.limit)
            .map(|(_, object)| object.clone())
            .collect();
        (page, found.next().map(|(index, _)| index))
    }
}
