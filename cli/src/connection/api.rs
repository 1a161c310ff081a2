//! Calls to the Kubernetes API through [`Api`], with the plugin's errors.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use drydock_analysis::trim;
use drydock_connect::Target;
use drydock_connect::objects::{self, Api, Unreadable};
use drydock_machinery::clock::Clock;
use drydock_machinery::codec::FieldValidation;
use drydock_machinery::patch::merge;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ListMeta;
use kube::api::{
    ApiResource, DeleteParams, DynamicObject, GetParams, ListParams, Patch, PatchParams, Preconditions,
};
use kube::{Client, ResourceExt as _};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::connection::transport::Transport;
use crate::error::Error;
use crate::terminal::same_cluster::SameCluster;
use crate::terminal::{note, printable};

/// The field manager of the creates and patches that this module builds.
const FIELD_MANAGER: &str = "kubectl-drydock";
/// The default number of objects in a page of a list.
const PAGE: u32 = 500;
/// How many objects are parsed before the task yields, so that the single-threaded runtime can download the next page.
const ITEMS_PER_TURN: usize = 16;
/// The path of Drydock's API.
pub(crate) const DRYDOCK: &str = "/apis/coordination.k8s.io/v1alpha3";

/// An API kind, either built into Kubernetes or served by Drydock.
pub(crate) trait ApiKind: kube::Resource<DynamicType = ()> + DeserializeOwned {}

impl<K: kube::Resource<DynamicType = ()> + DeserializeOwned> ApiKind for K {}

/// A page of a list. Its items are `&str` of JSON, once it is parsed.
#[derive(Deserialize)]
struct Page<Item> {
    #[serde(default)]
    metadata: ListMeta,
    /// Null is an empty list. A document without this member is no list.
    #[serde(deserialize_with = "Option::deserialize", bound = "Item: Deserialize<'de>")]
    items: Option<Vec<Item>>,
}

impl<'a> Page<&'a str> {
    fn parse(text: &'a str) -> Result<Self, Error> {
        let (metadata, items) = if let Ok(page) = serde_json::from_str::<Page<&RawValue>>(text) {
            (
                page.metadata,
                page.items.into_iter().flatten().map(RawValue::get).collect(),
            )
        } else {
            let page: Page<IgnoredAny> = decoded(serde_json::from_str(text))?;
            (page.metadata, objects::items(text))
        };
        Ok(Self {
            metadata,
            items: Some(items),
        })
    }
}

/// Whether writes take effect.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum DryRun {
    /// Changes are applied.
    #[default]
    #[value(alias = "false")]
    None,
    /// Nothing is sent.
    #[value(alias = "true")]
    Client,
    /// The server validates them and stores nothing.
    Server,
}

impl DryRun {
    /// The suffix that kubectl appends to a line of output in this mode.
    pub(crate) const fn suffix(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Client => " (dry run)",
            Self::Server => " (server dry run)",
        }
    }
}

/// The plugin's connection to a cluster: the user's client, the default namespace, and settings such as `--dry-run`.
pub struct Session {
    client: Client,
    /// An HTTP/1 client, for headers that HTTP/2 forbids. Its calls have no deadline.
    pub(crate) http1: Client,
    transport: Arc<Transport>,
    same_cluster: SameCluster,
    unreadable: Mutex<BTreeSet<Unreadable>>,
    /// How many objects a page of a list has; 0 turns paging off.
    pub(crate) chunk_size: u32,
    /// The value of `--dry-run`. `patch_status`, `patch_object`, `post_path` and `try_patch` ignore it.
    pub(crate) dry_run: DryRun,
}

impl Session {
    pub(crate) fn new(transport: Arc<Transport>, same_cluster: SameCluster) -> Self {
        let client = Arc::clone(&transport).client();
        Self {
            http1: client.clone(),
            client,
            transport,
            same_cluster,
            unreadable: Mutex::default(),
            chunk_size: PAGE,
            dry_run: DryRun::None,
        }
    }

    pub(crate) fn client(&self) -> Client {
        self.client.clone()
    }

    /// The default namespace, which applies to a pod that the command line names without a namespace.
    pub(crate) fn namespace(&self) -> &str {
        self.client.default_namespace()
    }

    /// Adds the user's connection flags to a suggested command, so that the command reaches the same cluster.
    pub(crate) fn for_same_cluster(&self, command: &str) -> String {
        self.same_cluster.command(command)
    }

    /// The user's connection flags, for suggested commands.
    pub(crate) const fn same_cluster(&self) -> &SameCluster {
        &self.same_cluster
    }

    /// Makes suggested commands name this session's context, even if the user has not given `--context`.
    pub(crate) fn name_context_in_commands(&mut self) {
        if let Some(context) = self.transport.target().and_then(Target::context) {
            let flags = &mut self.same_cluster.cluster;
            flags.retain(|(name, _)| *name != "context");
            flags.push(("context", context.to_owned()));
        }
    }

    /// This session as if `--context` had chosen its cluster.
    #[cfg(test)]
    pub(crate) fn in_context(mut self, name: &str) -> Self {
        self.same_cluster = SameCluster::of_context(name);
        self
    }

    /// The time of the last response by the cluster's clock, or else the local time.
    pub(crate) fn cluster_time(&self, clock: &dyn Clock) -> Timestamp {
        self.transport.received().date.unwrap_or_else(|| clock.now())
    }

    /// The HTTP layer that calls go through, except those of the `http1` client.
    pub(crate) fn transport(&self) -> &Transport {
        &self.transport
    }

    /// Makes this session retry, a few times, each read that fails with 500, 502, 503 or 504.
    pub(crate) fn retry_reads(&self) {
        self.transport.retry_reads();
    }

    /// Suppresses drydock-apiserver's warning that a drain selects the node that the server runs on. Call this if the command
    /// prints a fuller warning itself.
    pub(crate) fn omit_own_node_warning(&self) {
        self.transport.received().omits_own_node_warning = true;
    }

    /// How many different warnings the server has sent.
    pub(crate) fn warnings(&self) -> usize {
        self.transport.received().warnings.len()
    }

    /// The objects for which lists have returned a placeholder.
    pub(crate) fn unreadable(&self) -> MutexGuard<'_, BTreeSet<Unreadable>> {
        self.unreadable.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an object that cannot be decoded, and warns about it once.
    pub(crate) fn add_unreadable(&self, object: Unreadable) {
        if object.is_new() {
            warn_about(&object);
        }
        self.unreadable().insert(object);
    }

    /// The API for writes of kind `K`. It is untyped, so that no field that `K` lacks is lost. The plugin needs such fields to
    /// print whole objects.
    fn api<K: ApiKind>(&self, namespace: Option<&str>) -> Api<DynamicObject> {
        let resource = ApiResource::erase::<K>(&());
        match namespace {
            Some(namespace) => Api::namespaced_with(self.client(), namespace, &resource),
            None => Api::all_with(self.client(), &resource),
        }
    }

    /// Sends a strategic merge patch of the status of a cluster-scoped object.
    pub(crate) async fn patch_status<K: ApiKind>(&self, name: &str, changes: &Value) -> Result<(), Error> {
        let (api, patch) = (self.api::<K>(None), Patch::Strategic(changes));
        let params = PatchParams::apply(FIELD_MANAGER);
        checked::<K, _>(api.patch_status(name, &params, &patch).await).map(drop)
    }

    /// Sends a strategic merge patch for this object.
    pub(crate) async fn patch_object<K: ApiKind>(&self, object: &K, changes: &Value) -> Result<(), Error> {
        let (api, params) = (
            self.api::<K>(object.namespace().as_deref()),
            PatchParams::apply(FIELD_MANAGER),
        );
        checked::<K, _>(
            api.patch(&object.name_any(), &params, &Patch::Strategic(changes))
                .await,
        )
        .map(drop)
    }

    /// Reads the JSON at any path of the API, such as `/version` or a discovery document.
    pub(crate) async fn get_path(&self, path: &str) -> Result<Value, Error> {
        let request = http::Request::get(path).body(Vec::new());
        let request = request.map_err(|error| Error::Usage(error.to_string()))?;
        let response = objects::request(&self.client, request).await;
        response.map_err(|error| Error::of_call(&error, path == DRYDOCK))
    }

    /// The discovery document at [`DRYDOCK`]. Fails if it comes from the stand-in, a minimal server that answers while
    /// drydock-apiserver is down.
    pub(crate) async fn discovery(&self) -> Result<Value, Error> {
        let document = self.get_path(DRYDOCK).await?;
        if drydock_drain::stand_in::has_answered(&document) {
            return Err(Error::of_stand_in());
        }
        Ok(document)
    }

    /// Reads an object.
    pub(crate) async fn get<K: ApiKind>(&self, namespace: Option<&str>, name: &str) -> Result<K, Error> {
        self.get_as::<K, K>(namespace, name).await
    }

    /// Reads an object of kind `K`, and parses it as `T`.
    pub(crate) async fn get_as<K: ApiKind, T: DeserializeOwned>(
        &self,
        namespace: Option<&str>,
        name: &str,
    ) -> Result<T, Error> {
        if name.is_empty() {
            return Err(Error::Usage("a name is empty".to_owned()));
        }
        // Report "not found" here: no object has such a name, and kube would reject it as a malformed HTTP request.
        if name.contains(['/', '%']) {
            return Err(Error::NotFound(format!("{} {name:?} not found", K::plural(&()))));
        }
        let request = kube::core::Request::new(K::url_path(&(), namespace)).get(name, &GetParams::default());
        let request = request.map_err(|error| Error::Usage(error.to_string()))?;
        checked::<K, _>(objects::request(&self.client, request).await)
    }

    /// Reads an object; `None` when it does not exist.
    pub(crate) async fn find<K: ApiKind>(
        &self,
        namespace: Option<&str>,
        name: &str,
    ) -> Result<Option<K>, Error> {
        optional(self.get(namespace, name).await)
    }

    /// Reads all objects of a namespace or of all namespaces.
    pub(crate) async fn all<K: ApiKind>(&self, namespace: Option<&str>) -> Result<Vec<K>, Error> {
        self.list(namespace, &ListParams::default()).await
    }

    /// Reads the objects that match selectors.
    pub(crate) async fn list<K: ApiKind>(
        &self,
        namespace: Option<&str>,
        selectors: &ListParams,
    ) -> Result<Vec<K>, Error> {
        self.list_as::<K, K>(namespace, selectors).await
    }

    /// Lists the objects of kind `K` that match the selectors, page by page, and parses each as `T`.
    pub(crate) async fn list_as<K: ApiKind, T: DeserializeOwned>(
        &self,
        namespace: Option<&str>,
        selectors: &ListParams,
    ) -> Result<Vec<T>, Error> {
        self.list_with::<K, T>(namespace, selectors, |json| serde_json::from_str(json).map(Some))
            .await
    }

    /// Lists objects, and drops most of their `managedFields` before parsing. Only what `keep` returns for each object stays in
    /// memory.
    pub(crate) async fn list_trimmed<K: ApiKind, T>(
        &self,
        namespace: Option<&str>,
        selectors: &ListParams,
        mut keep: impl FnMut(K) -> Option<T>,
    ) -> Result<Vec<T>, Error> {
        self.list_with::<K, T>(namespace, selectors, |json| trim::parse(json).map(&mut keep))
            .await
    }

    /// Counts the objects of all namespaces by listing one item and reading `remainingItemCount`. `None` if more items remain
    /// and the server does not say how many.
    pub(crate) async fn count<K: ApiKind>(&self) -> Result<Option<usize>, Error> {
        let text = self.page::<K>(None, &ListParams::default().limit(1)).await?;
        let page = Page::parse(&text)?;
        let is_last = page.metadata.continue_.is_none_or(|token| token.is_empty());
        let remaining = page.metadata.remaining_item_count.or(is_last.then_some(0));
        Ok(remaining.and_then(|count| {
            usize::try_from(count)
                .ok()?
                .checked_add(page.items.unwrap_or_default().len())
        }))
    }

    /// Fetches one page of a list as text. This bypasses the untyped [`Api`], because converting its objects to their types would
    /// take most of the time of a large list.
    async fn page<K: ApiKind>(&self, namespace: Option<&str>, params: &ListParams) -> Result<String, Error> {
        let requests = kube::core::Request::new(K::url_path(&(), namespace));
        let request = requests
            .list(params)
            .map_err(|error| Error::Usage(error.to_string()))?;
        checked::<K, _>(objects::request_text(&self.client, request).await)
    }

    /// Lists objects page by page, and passes the JSON of each to `keep`. Only what `keep` returns stays in memory.
    /// If `keep` fails, it is called again with the repaired JSON, and then with that of a placeholder.
    pub(crate) async fn list_with<K: ApiKind, T>(
        &self,
        namespace: Option<&str>,
        selectors: &ListParams,
        mut keep: impl FnMut(&str) -> serde_json::Result<Option<T>>,
    ) -> Result<Vec<T>, Error> {
        let mut params = selectors.clone().limit(self.chunk_size);
        let mut items = Vec::new();
        let mut next = Some(Box::pin(self.page::<K>(namespace, &params)).await?);
        while let Some(text) = next {
            let page = Page::parse(&text)?;
            params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            // Fetch the next page while this one is parsed, so that the server encodes and compresses it meanwhile.
            let fetch = async {
                match params.continue_token {
                    Some(_) => Box::pin(self.page::<K>(namespace, &params)).await.map(Some),
                    None => Ok(None),
                }
            };
            let parse = async {
                for (index, item) in page.items.iter().flatten().enumerate() {
                    items.extend(self.item::<K, _>(item, &mut keep)?);
                    if index % ITEMS_PER_TURN == ITEMS_PER_TURN - 1 {
                        tokio::task::yield_now().await;
                    }
                }
                Ok::<_, Error>(())
            };
            next = tokio::try_join!(fetch, parse)?.0;
        }
        Ok(items)
    }

    fn item<K: ApiKind, T>(
        &self,
        json: &str,
        mut parse: impl FnMut(&str) -> serde_json::Result<T>,
    ) -> Result<T, Error> {
        objects::decode_with(json, &mut parse).or_else(|error| {
            let object = Unreadable::new(&K::kind(&()), json, &error)
                .with_field(json, |json| serde_json::from_str::<K>(json).map(drop));
            let Some(Ok(placeholder)) = object.placeholder(json).map(|json| parse(&json)) else {
                return Err(Error::Decode(object.to_string()));
            };
            self.add_unreadable(object);
            Ok(placeholder)
        })
    }

    /// Creates a cluster-scoped object; [`Error::Conflict`] when it exists already.
    pub(crate) async fn create<K: ApiKind>(&self, object: &Value) -> Result<Value, Error> {
        self.post::<K>(object, "").await
    }

    /// Creates a cluster-scoped object only if the server knows every field; [`Error::Refused`] otherwise.
    pub(crate) async fn create_strictly<K: ApiKind>(&self, object: &Value) -> Result<Value, Error> {
        self.post::<K>(object, "&fieldValidation=Strict").await
    }

    /// Builds the request by hand, because [`Api`] cannot ask for strict validation of a POST.
    async fn post<K: ApiKind>(&self, object: &Value, query: &str) -> Result<Value, Error> {
        let dry_run = match self.dry_run {
            DryRun::Client => return Ok(object.clone()),
            DryRun::Server => "&dryRun=All",
            DryRun::None => "",
        };
        let path = K::url_path(&(), None);
        let uri = format!("{path}?fieldManager={FIELD_MANAGER}{dry_run}{query}");
        let response = self.post_path(&uri, object).await;
        response.map_err(|error| Error::of_call(&error, uri.starts_with(DRYDOCK)))
    }

    /// Posts to a path with its query, whatever `--dry-run` says.
    pub(crate) async fn post_path(&self, uri: &str, object: &Value) -> kube::Result<Value> {
        let request = http::Request::post(uri)
            .header(http::header::CONTENT_TYPE, "application/json")
            .body(object.to_string().into_bytes())
            .map_err(|error| kube::Error::BuildRequest(kube::core::request::Error::BuildRequest(error)))?;
        objects::request(&self.client, request).await
    }

    /// Sends a merge patch for a cluster-scoped object.
    pub(crate) async fn patch<K: ApiKind>(&self, name: &str, changes: &Value) -> Result<Value, Error> {
        if self.dry_run == DryRun::Client {
            return merged(&self.get_as::<K, _>(None, name).await?, changes);
        }
        self.send_patch::<K>(name, changes, self.dry_run == DryRun::Server)
            .await
    }

    /// Sends a merge patch as a server-side dry run, whatever `--dry-run` says.
    pub(crate) async fn try_patch<K: ApiKind>(&self, name: &str, changes: &Value) -> Result<Value, Error> {
        self.send_patch::<K>(name, changes, true).await
    }

    async fn send_patch<K: ApiKind>(
        &self,
        name: &str,
        changes: &Value,
        dry_run: bool,
    ) -> Result<Value, Error> {
        let params = PatchParams {
            dry_run,
            ..PatchParams::apply(FIELD_MANAGER).validation_strict()
        };
        typed(checked::<K, _>(
            self.api::<K>(None)
                .patch(name, &params, &Patch::Merge(changes))
                .await,
        )?)
    }

    /// Deletes this object. A UID precondition protects a newer object of the same name.
    pub(crate) async fn delete<K: ApiKind>(&self, object: &K) -> Result<(), Error> {
        if self.dry_run == DryRun::Client {
            return Ok(());
        }
        let params = DeleteParams {
            dry_run: self.dry_run == DryRun::Server,
            preconditions: Some(Preconditions {
                uid: object.uid(),
                resource_version: None,
            }),
            ..DeleteParams::default()
        };
        let api = self.api::<K>(object.namespace().as_deref());
        checked::<K, _>(api.delete(&object.name_any(), &params).await)
    }
}

/// Tells the user that an object cannot be decoded.
pub(crate) fn warn_about(object: &Unreadable) {
    note(&format!("Warning: {}", printable(&object.to_string())));
}

fn checked<K: ApiKind, T>(response: Result<T, kube::Error>) -> Result<T, Error> {
    response.map_err(|error| Error::of_call(&error, K::url_path(&(), None).starts_with(DRYDOCK)))
}

/// Whether the discovery document at [`DRYDOCK`] lists a kind.
pub(crate) fn is_served<K: ApiKind>(discovery: &Value) -> bool {
    let resources = discovery.get("resources").and_then(Value::as_array);
    let mut names = resources
        .into_iter()
        .flatten()
        .filter_map(|one| one.get("name")?.as_str());
    names.any(|name| name == K::plural(&()))
}

/// Turns a "not found" error into `None`.
pub(crate) fn optional<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}

/// Applies a merge patch locally, and returns the patched object.
pub(crate) fn merged(object: &Value, changes: &Value) -> Result<Value, Error> {
    let patched = merge::apply(object, changes.to_string().as_bytes(), FieldValidation::Ignore);
    Ok(patched.map_err(|error| Error::Decode(error.to_string()))?.value)
}

/// Converts a value to another type by way of JSON.
pub(crate) fn typed<T: DeserializeOwned>(object: impl Serialize) -> Result<T, Error> {
    decoded(serde_json::to_value(object).and_then(|value| objects::decode_value(&value)))
}

fn decoded<T>(result: serde_json::Result<T>) -> Result<T, Error> {
    result.map_err(|error| Error::Decode(error.to_string()))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::{Arc, Mutex};

    use drydock_client::nodemaintenance::NodeMaintenance;
    use http::Request;
    use k8s_openapi::api::core::v1::{Node, Pod};
    use kube::client::Body;
    use serde_json::json;

    use super::*;
    use crate::error::ExitStatus;

    const VERSION: &str = r#"{"gitVersion":"v1.34.0"}"#;

    fn over(client: Client) -> Session {
        Session::new(
            Transport::new(client, crate::connection::transport::Settings::default()),
            SameCluster::default(),
        )
    }

    /// A session whose server gives these responses in turn. Also returns a log of the requests that the server receives.
    fn session(responses: Vec<(u16, String)>) -> (Session, Arc<Mutex<Vec<String>>>) {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&seen);
        let responses = Arc::new(Mutex::new(responses.into_iter()));
        let service = tower::service_fn(move |request: Request<Body>| {
            log.lock()
                .unwrap()
                .push(format!("{} {}", request.method(), request.uri()));
            let (code, body) = responses.lock().unwrap().next().unwrap();
            let response = http::Response::builder()
                .status(code)
                .body(Body::from(body.into_bytes()));
            async move { response }
        });
        let client = Client::new(service, "default");
        (over(client), seen)
    }

    async fn failure(code: u16, body: &str, is_ours: bool) -> Error {
        let (session, _) = session(vec![(code, body.to_owned())]);
        if is_ours {
            session.get::<NodeMaintenance>(None, "a").await.unwrap_err()
        } else {
            session.get::<Node>(None, "a").await.unwrap_err()
        }
    }

    #[tokio::test]
    async fn errors_tell_a_missing_object_from_a_missing_api() {
        let named = r#"{"code":404,"message":"nodemaintenances \"a\" not found","details":{"name":"a"}}"#;
        for (code, body, is_ours, expected) in [
            (404, named, true, ExitStatus::NotFound),
            (404, "404 page not found", true, ExitStatus::NotInstalled),
            (503, "service unavailable", true, ExitStatus::NotInstalled),
            (404, named, false, ExitStatus::NotFound),
            (403, r#"{"code":403,"message":"no"}"#, true, ExitStatus::Forbidden),
            (
                401,
                r#"{"code":401,"message":"Unauthorized"}"#,
                true,
                ExitStatus::Forbidden,
            ),
            (
                409,
                r#"{"code":409,"message":"exists"}"#,
                true,
                ExitStatus::Refused,
            ),
            (
                422,
                r#"{"code":422,"message":"invalid"}"#,
                true,
                ExitStatus::Refused,
            ),
            (500, "boom", true, ExitStatus::Failure),
        ] {
            let error = failure(code, body, is_ours).await;
            assert_eq!(error.exit_status(), expected, "{code} {body}: {error}");
        }
    }

    #[tokio::test]
    async fn lists_are_read_page_by_page() {
        let page = |items: &str, token: &str| {
            (
                200,
                format!(r#"{{"metadata":{{"continue":"{token}"}},"items":[{items}]}}"#),
            )
        };
        let (session, seen) = session(vec![
            page(r#"{"n":1},{"n":2}"#, "next one"),
            page(r#"{"n":3}"#, ""),
        ]);
        let query = ListParams::default().fields("spec.nodeName=a");
        let items = session.list_as::<Pod, Value>(None, &query).await.unwrap();
        let items: Vec<_> = items.iter().map(|item| item["n"].clone()).collect();
        assert_eq!(items, [1, 2, 3]);
        assert_eq!(
            *seen.lock().unwrap(),
            [
                "GET /api/v1/pods?&fieldSelector=spec.nodeName%3Da&limit=500",
                "GET /api/v1/pods?&fieldSelector=spec.nodeName%3Da&limit=500&continue=next+one",
            ]
        );
    }

    #[tokio::test]
    async fn a_closed_connection_is_a_missing_cluster() {
        let service = tower::service_fn(|_: Request<Body>| async {
            Err::<http::Response<Body>, std::io::Error>(std::io::ErrorKind::ConnectionRefused.into())
        });
        let client = Client::new(service, "default");
        let session = over(client);
        let error = session.get::<Node>(None, "a").await.unwrap_err();
        assert_eq!(error.exit_status(), ExitStatus::Unreachable, "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn requests_that_a_busy_server_refused_are_repeated_as_it_asks() {
        let calls = Arc::new(Mutex::new(0));
        let counted = Arc::clone(&calls);
        let service = tower::service_fn(move |_: Request<Body>| {
            *counted.lock().unwrap() += 1;
            let is_busy = *counted.lock().unwrap() < 3;
            let response = http::Response::builder()
                .status(if is_busy { 429 } else { 200 })
                .header("Retry-After", "2")
                .body(Body::from(VERSION.as_bytes().to_vec()));
            async move { response }
        });
        let client = Client::new(service, "default");
        let session = over(client);
        let object = session.get_path("/version").await.unwrap();
        assert_eq!(
            (object, *calls.lock().unwrap()),
            (json!({"gitVersion": "v1.34.0"}), 3)
        );
    }

    #[tokio::test]
    async fn a_name_cannot_change_the_path() {
        let (session, seen) = session(vec![(200, r#"{"metadata":{}}"#.to_owned())]);
        session.get::<Pod>(Some("a/b"), "c d?").await.unwrap();
        assert_eq!(
            *seen.lock().unwrap(),
            ["GET /api/v1/namespaces/a%2Fb/pods/c%20d%3F"]
        );
    }

    #[tokio::test]
    async fn an_option_that_the_server_would_drop_creates_nothing() {
        let status =
            json!({"code": 400, "message": "strict decoding error: unknown field \"spec.podSelector\""});
        let (session, seen) = session(vec![(400, status.to_string())]);
        let object = json!({"spec": {"stage": "Drain", "podSelector": {}}});
        let error = session
            .create_strictly::<NodeMaintenance>(&object)
            .await
            .unwrap_err();
        assert!(error.to_string().contains("spec.podSelector"), "{error}");
        assert_eq!(error.exit_status(), ExitStatus::Refused);
        assert!(seen.lock().unwrap()[0].ends_with("&fieldValidation=Strict"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_has_a_deadline() {
        let service = tower::service_fn(|_: Request<Body>| {
            std::future::pending::<Result<http::Response<Body>, std::io::Error>>()
        });
        let error = over(Client::new(service, "default"))
            .all::<Node>(None)
            .await
            .unwrap_err();
        assert_matches!(error, Error::NoResponse(30), "{error}");
    }

    #[tokio::test]
    async fn the_time_is_that_of_the_cluster() {
        let service = tower::service_fn(|_: Request<Body>| async {
            http::Response::builder()
                .header("Date", "Thu, 01 Jan 1970 00:01:00 GMT")
                .body(Body::from(VERSION.as_bytes().to_vec()))
        });
        let session = over(Client::new(service, "default"));
        session.get_path("/version").await.unwrap();
        assert_eq!(
            session
                .cluster_time(&drydock_machinery::clock::SystemClock)
                .as_second(),
            60
        );
    }
}
