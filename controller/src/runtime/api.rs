//! Calls to the Kubernetes API. Every call has a deadline. The methods of `Error` recognize the failures that callers handle
//! specially, such as a conflict or a missing object.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::future::Future;
use std::time::Duration;

use drydock_connect::objects::{Api, request_text};
use kube::Client;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions};
use kube::core::Status;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use crate::runtime::transport::SERVED_BY_DRYDOCK;

/// The default deadline of one call. The function `write` gives a write to kube-apiserver more time.
pub const CALL_DEADLINE: Duration = Duration::from_secs(15);

/// The deadline of a write to kube-apiserver. It is long enough that kube-apiserver, with its default settings, gives up first:
/// after [15 s in its queue][queue] and [34 s of work][work].
///
/// [queue]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apiserver/pkg/server/config.go
/// [work]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apiserver/pkg/endpoints/handlers/rest.go
const HOST_WRITE_DEADLINE: Duration = Duration::from_mins(1);

/// How many objects a page of a list has.
const PAGE: u32 = 500;

/// The clients of kube-apiserver and of drydock-apiserver. They are the same client unless the controller is configured to reach
/// drydock-apiserver directly, bypassing kube-apiserver.
#[derive(Clone)]
pub struct Clients {
    /// The client for Kubernetes' own kinds, served by kube-apiserver.
    pub host: Client,
    /// The client for Drydock's kinds.
    pub drydock: Client,
}

impl Debug for Clients {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Clients")
    }
}

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The API responded with an error.
    #[error("{} ({})", .0.message, .0.code)]
    Status(Box<Status>),
    /// The call failed in the client. For example, the API could not be reached, its response could not be decoded, or a write
    /// was not sent because this replica is not the leader.
    #[error("the API call failed")]
    Client(#[source] Box<kube::Error>),
    /// The API did not respond within this time.
    #[error("no response from the API within {:.1} s", .0.as_secs_f64())]
    Timeout(Duration),
}

impl Error {
    /// The `Status` of the error, if the API responded with one.
    pub fn status(&self) -> Option<&Status> {
        match self {
            Self::Status(status) => Some(status),
            Self::Client(_) | Self::Timeout(_) => None,
        }
    }

    /// Whether the response is 409, as when a concurrent write came first, or the object to create exists already.
    pub fn is_conflict(&self) -> bool {
        self.status().is_some_and(|status| status.code == 409)
    }

    /// Whether a server-side apply conflicts with a field that another manager owns.
    pub fn is_field_conflict(&self) -> bool {
        let details = self.status().and_then(|status| status.details.as_ref());
        self.is_conflict()
            && details.is_some_and(|details| {
                let mut causes = details.causes.iter();
                causes.any(|cause| cause.reason == "FieldManagerConflict")
            })
    }

    /// Whether the response is 403: the controller lacks a permission, or admission has denied the call.
    pub fn is_forbidden(&self) -> bool {
        self.status().is_some_and(|status| status.code == 403)
    }

    /// Whether the API rejected the content of the object.
    pub fn is_invalid(&self) -> bool {
        self.status().is_some_and(|status| status.code == 422)
    }

    /// Whether the object does not exist. A 404 that names no object does not count. Such a 404 means that the API is not served
    /// at the moment, such as while the `APIService` is being registered again.
    pub fn is_not_found(&self) -> bool {
        self.status().is_some_and(|status| {
            let details = status.details.as_ref();
            status.code == 404 && details.is_some_and(|details| !details.name.is_empty())
        })
    }

    /// Whether an admission webhook has denied the call. The webhook chooses the code, which then says nothing about the object.
    pub fn is_webhook_denial(&self) -> bool {
        self.status()
            .is_some_and(|status| status.message.starts_with("admission webhook \""))
    }

    /// Whether a write failed only because its object has changed or is gone, which a watch will report.
    pub fn is_outdated(&self) -> bool {
        (self.is_conflict() || self.is_not_found()) && !self.is_webhook_denial()
    }

    /// The source of the error, for the log.
    pub fn cause(&self) -> Option<String> {
        std::error::Error::source(self).map(ToString::to_string)
    }
}

/// Waits for the response to one call, for at most [`CALL_DEADLINE`]. Dropping the future cancels the call, which the server may
/// nevertheless have executed.
///
/// # Errors
///
/// The call failed or timed out.
pub fn call<T>(call: impl Future<Output = kube::Result<T>>) -> impl Future<Output = Result<T, Error>> {
    within(CALL_DEADLINE, call)
}

/// As [`call`], for a write through `api`. A write to kube-apiserver gets a longer deadline.
///
/// Like kubectl, this waits for kube-apiserver to finish. With a shorter deadline, a slow admission webhook could make every
/// attempt time out. A timeout could also cut off an eviction call midway, which can use up a PDB's allowed disruption
/// [for two minutes][disruption] without deleting the pod.
///
/// [disruption]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/controller/disruption/disruption.go
///
/// # Errors
///
/// The call failed or timed out.
pub fn write<K: kube::Resource, T>(
    api: &Api<K>,
    call: impl Future<Output = kube::Result<T>>,
) -> impl Future<Output = Result<T, Error>> {
    // Keep the short deadline for writes to drydock-apiserver. If that server has lost power, a call that goes through
    // kube-apiserver's aggregator hangs until a timeout ends it.
    let is_drydock = api.resource_url().starts_with(SERVED_BY_DRYDOCK);
    within(
        if is_drydock {
            CALL_DEADLINE
        } else {
            HOST_WRITE_DEADLINE
        },
        call,
    )
}

async fn within<T>(deadline: Duration, call: impl Future<Output = kube::Result<T>>) -> Result<T, Error> {
    match tokio::time::timeout(deadline, call).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(kube::Error::Api(status))) => Err(Error::Status(status)),
        Ok(Err(error)) => Err(Error::Client(Box::new(error))),
        Err(_) => Err(Error::Timeout(deadline)),
    }
}

/// Reads an object that may not exist. Unlike `Api::get_opt`, this returns `None` only for a 404 that [names the
/// object](Error::is_not_found).
///
/// # Errors
///
/// The call failed in any other way, or timed out.
pub async fn find<K: Clone + DeserializeOwned + Debug>(api: &Api<K>, name: &str) -> Result<Option<K>, Error> {
    match call(api.get(name)).await {
        Err(error) if error.is_not_found() => Ok(None),
        read => read.map(Some),
    }
}

/// Lists objects in pages, so that they need not fit into memory together. The read is consistent.
///
/// # Errors
///
/// The call for a page failed or timed out.
pub async fn for_each_listed<K>(
    api: &Api<K>,
    params: ListParams,
    mut visit: impl FnMut(K),
) -> Result<(), Error>
where
    K: Clone + DeserializeOwned + Debug,
{
    let mut params = params.limit(PAGE);
    loop {
        let page = call(api.list(&params)).await?;
        page.items.into_iter().for_each(&mut visit);
        match page.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => params = params.continue_token(&token),
            None => return Ok(()),
        }
    }
}

/// Sends a merge patch of an object.
///
/// # Errors
///
/// The call failed or timed out.
pub async fn merge_patch<K>(api: &Api<K>, name: &str, patch: &Value) -> Result<K, Error>
where
    K: kube::Resource + Clone + DeserializeOwned + Debug,
{
    write(
        api,
        api.patch(name, &PatchParams::default(), &Patch::Merge(patch)),
    )
    .await
}

/// Sends a server-side apply of an object, without `force`, so that it takes over no field from another field manager.
///
/// # Errors
///
/// The call failed or timed out. The error is a conflict if another manager owns a field with another value. A UID in `config`
/// adds two cases: a conflict if the object is gone, and 422 if the object has another UID.
pub async fn apply<K>(api: &Api<K>, name: &str, manager: &str, config: &Value) -> Result<K, Error>
where
    K: kube::Resource + Clone + DeserializeOwned + Debug,
{
    write(
        api,
        api.patch(name, &PatchParams::apply(manager), &Patch::Apply(config)),
    )
    .await
}

/// Sends a merge patch of an object's status.
///
/// # Errors
///
/// The call failed or timed out.
pub async fn merge_patch_status<K>(api: &Api<K>, name: &str, patch: &StatusPatch) -> Result<K, Error>
where
    K: kube::Resource + Clone + DeserializeOwned + Debug,
{
    write(
        api,
        api.patch_status(name, &PatchParams::default(), &Patch::Merge(patch)),
    )
    .await
}

/// Creates a subresource of an object, such as an eviction.
///
/// If an error response has a `Retry-After` header in seconds, the error's `details` get that delay, unless they have a longer
/// one.
///
/// # Errors
///
/// The call failed or timed out.
pub async fn create_subresource<K: kube::Resource + Clone>(
    api: &Api<K>,
    subresource: &str,
    name: &str,
    body: &impl Serialize,
) -> Result<(), Error> {
    write(api, async {
        let body = serde_json::to_vec(body).map_err(kube::Error::SerdeError)?;
        let request = kube::core::Request::new(api.resource_url())
            .create_subresource(subresource, name, &PostParams::default(), body)
            .map_err(kube::Error::BuildRequest)?;
        request_text(&api.clone().into_client(), request).await.map(drop)
    })
    .await
}

/// Deletes an object under preconditions.
///
/// # Errors
///
/// The call failed or timed out. The error is a conflict if a precondition does not hold.
pub async fn delete<K>(api: &Api<K>, name: &str, preconditions: Preconditions) -> Result<(), Error>
where
    K: kube::Resource + Clone + DeserializeOwned + Debug,
{
    write(
        api,
        api.delete(name, &DeleteParams::default().preconditions(preconditions)),
    )
    .await?;
    Ok(())
}

/// A merge patch of a status, with the resource version as a precondition.
#[derive(Debug, Serialize)]
pub struct StatusPatch {
    metadata: Precondition,
    /// The top-level fields (*members*) of the status to write, as JSON. `None` removes a field.
    status: BTreeMap<String, Option<Box<RawValue>>>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Precondition {
    resource_version: Option<String>,
}

impl StatusPatch {
    fn new(resource_version: Option<&str>, status: BTreeMap<String, Option<Box<RawValue>>>) -> Self {
        let resource_version = resource_version.map(str::to_owned);
        Self {
            metadata: Precondition { resource_version },
            status,
        }
    }

    /// The patch that writes one top-level field of the status.
    pub fn of_member(resource_version: Option<&str>, name: &str, value: &impl Serialize) -> Self {
        let value = to_raw_value(value).ok();
        Self::new(resource_version, BTreeMap::from([(name.to_owned(), value)]))
    }
}

/// The merge patch that turns the status `before` into `after`; `None` if nothing changes.
///
/// Each top-level field that has changed is sent in full. A field that `after` lacks is removed only if it is in the top two
/// levels of the status, or inside a list, which a merge patch replaces as a whole.
pub fn status_patch<S: Serialize>(
    resource_version: Option<&str>,
    before: Option<&S>,
    after: &S,
) -> Option<StatusPatch> {
    let (before, after) = (before.map_or_default(json_of), json_of(after));
    let mut before = members(&before);
    let mut changes = BTreeMap::new();
    for (name, value) in members(&after) {
        match before.remove(&name) {
            Some(old) if old.get() == value.get() => {}
            Some(old) => drop(changes.insert(name, Some(with_removed_fields(old, value)))),
            None => drop(changes.insert(name, Some(value.to_owned()))),
        }
    }
    changes.extend(before.into_keys().map(|name| (name, None)));
    (!changes.is_empty()).then(|| StatusPatch::new(resource_version, changes))
}

/// Returns `new`, with `null` for each field that only `old` has. A merge patch merges objects, and would otherwise keep those
/// fields.
fn with_removed_fields(old: &RawValue, new: &RawValue) -> Box<RawValue> {
    if !new.get().starts_with('{') {
        return new.to_owned();
    }
    let mut fields: BTreeMap<_, _> = members(old.get()).into_keys().map(|name| (name, None)).collect();
    fields.extend(
        members(new.get())
            .into_iter()
            .map(|(name, value)| (name, Some(value))),
    );
    to_raw_value(&fields).unwrap_or_else(|_| new.to_owned())
}

/// Serializes a status. Equal fields give equal JSON, because structs and maps are written in a fixed order, so fields can be
/// compared as text.
fn json_of(status: &impl Serialize) -> String {
    serde_json::to_string(status).unwrap_or_default()
}

/// The members of a JSON object; empty for any other JSON.
fn members(json: &str) -> BTreeMap<String, &RawValue> {
    serde_json::from_str(json).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube::client::Body;
    use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
    use serde_json::json;

    #[test]
    fn a_timeout_names_the_time_that_was_waited() {
        let text = |waited| Error::Timeout(waited).to_string();
        assert_eq!(text(CALL_DEADLINE), "no response from the API within 15.0 s");
        assert_eq!(
            text(Duration::from_millis(870)),
            "no response from the API within 0.9 s"
        );
    }

    /// Makes one read and then five different writes, and returns which of them succeed if each response takes `seconds`.
    async fn succeed_after(kind: &GroupVersionKind, seconds: u64) -> [bool; 6] {
        let service = tower::service_fn(move |_: http::Request<Body>| async move {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            http::Response::builder().body(Body::from(json!({"metadata": {}}).to_string().into_bytes()))
        });
        let (client, body) = (Client::new(service, "default"), json!({}));
        let api = Api::<DynamicObject>::all_with(client, &ApiResource::from_gvk(kind));
        let status = StatusPatch::of_member(None, "a", &1);
        [
            find(&api, "a").await.is_ok(),
            merge_patch(&api, "a", &body).await.is_ok(),
            merge_patch_status(&api, "a", &status).await.is_ok(),
            apply(&api, "a", "manager", &body).await.is_ok(),
            create_subresource(&api, "eviction", "a", &body).await.is_ok(),
            delete(
                &api,
                "a",
                Preconditions {
                    uid: Some("u".to_owned()),
                    resource_version: None,
                },
            )
            .await
            .is_ok(),
        ]
    }

    #[tokio::test(start_paused = true)]
    async fn writes_to_kube_apiserver_outlast_its_own_timeouts() {
        let host = GroupVersionKind::gvk("", "v1", "Pod");
        let drydock = GroupVersionKind::gvk("coordination.k8s.io", "v1alpha3", "Example");
        assert_eq!(
            succeed_after(&host, 15 + 34).await,
            [false, true, true, true, true, true]
        );
        assert_eq!(succeed_after(&host, 61).await, [false; 6]);
        assert_eq!(succeed_after(&drydock, 14).await, [true; 6]);
        assert_eq!(succeed_after(&drydock, 16).await, [false; 6]);
    }

    #[test]
    fn status_patch_contains_only_changed_members() {
        let patch = |version, before: Option<&Value>, after| json!(status_patch(version, before, after));
        let before = json!({"a": 1, "b": [1], "c": "gone"});
        let after = json!({"a": 1, "b": [2], "d": true});
        assert_eq!(
            patch(Some("7"), Some(&before), &after),
            json!({"metadata": {"resourceVersion": "7"}, "status": {"b": [2], "c": null, "d": true}})
        );
        assert_eq!(
            patch(None, None, &after),
            json!({"metadata": {"resourceVersion": null}, "status": after})
        );
        let (nested, smaller) = (json!({"a": {"b": 1, "c": 2}}), json!({"a": {"b": 1}}));
        assert_eq!(
            patch(None, Some(&nested), &smaller)["status"],
            json!({"a": {"b": 1, "c": null}})
        );
        assert_eq!(patch(Some("7"), Some(&after), &after), Value::Null);
        assert_eq!(patch(None, None, &json!({})), Value::Null);
        assert_eq!(
            json!(StatusPatch::of_member(Some("7"), "b", &[2])),
            json!({"metadata": {"resourceVersion": "7"}, "status": {"b": [2]}})
        );
    }

    #[test]
    fn missing_api_is_not_a_missing_object() {
        let error = |status: Value| Error::Status(Box::new(serde_json::from_value(status).unwrap()));
        let missing = json!({"code": 404, "reason": "NotFound", "message": "the server could not find the requested resource", "details": {}});
        assert!(!error(missing).is_not_found());
        assert!(!error(json!({"code": 404, "message": "404 page not found"})).is_not_found());
        let object = json!({"code": 404, "reason": "NotFound", "details": {"name": "uid-1", "kind": "evictionrequests"}});
        assert!(error(object).is_not_found());
    }

    #[tokio::test]
    async fn error_of_a_subresource_contains_the_retry_after_header() {
        let details =
            json!({"code": 429, "message": "wait", "details": {"retryAfterSeconds": 9}}).to_string();
        for (header, body, message, seconds) in [
            (
                Some("7"),
                "Too many requests\n".to_owned(),
                "Too many requests",
                7,
            ),
            (Some("7"), details.clone(), "wait", 9),
            (Some("11"), details.clone(), "wait", 11),
            (None, details, "wait", 9),
            (Some("Wed, 21 Oct 2015 07:28:00 GMT"), "no".to_owned(), "no", 0),
        ] {
            let service = tower::service_fn(move |_: http::Request<Body>| {
                let mut response = http::Response::builder().status(429);
                if let Some(header) = header {
                    response = response.header("Retry-After", header);
                }
                let response = response.body(Body::from(body.clone().into_bytes()));
                async move { response }
            });
            let pods: Api<k8s_openapi::api::core::v1::Pod> =
                Api::namespaced(Client::new(service, "default"), "shop");
            let error = create_subresource(&pods, "eviction", "web", &json!({}))
                .await
                .unwrap_err();
            let status = error.status().unwrap();
            assert_eq!((status.code, status.message.as_str()), (429, message));
            let found = status
                .details
                .as_ref()
                .map_or(0, |details| details.retry_after_seconds);
            assert_eq!(found, seconds);
        }
    }
}
