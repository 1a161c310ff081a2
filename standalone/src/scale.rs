//! The subresource `scale` of workloads, as `kubectl scale` uses it: GET, and PUT or a merge patch with `spec.replicas`.

use std::sync::Arc;

use drydock_apiserver::error::ApiError;
use drydock_apiserver::handlers::{Extension, ResponseFuture};
use drydock_apiserver::http::body::{RequestBody, ResponseBody};
use drydock_apiserver::registry::part::ObjectPart;
use drydock_apiserver::registry::store::ManagedFieldsSource;
use drydock_apiserver::request::options::WriteOptions;
use drydock_apiserver::request::{RequestContext, ResourceRequest, Verb};
use drydock_machinery::codec;
use drydock_storage::Store;
use futures_util::FutureExt as _;
use http::{HeaderMap, Response, StatusCode};
use serde_json::{Value, json};

use crate::body;
use crate::object::{integer, member_mut, set, text};
use crate::objects::{Kind, ObjectRef, Objects};
use crate::workloads::spec::replicas;

/// Serves the subresource.
pub(crate) struct Scales<S: Store> {
    pub(crate) objects: Arc<Objects<S>>,
}

fn kind_of(request: &ResourceRequest) -> Option<Kind> {
    let mut kinds = [Kind::DEPLOYMENTS, Kind::REPLICA_SETS, Kind::STATEFUL_SETS].into_iter();
    kinds.find(|kind| kind.group == request.group && kind.plural == request.resource)
}

/// The replicas that a body asks for. Go omits a 0 from the Scale of a PUT.
fn requested(verb: Verb, sent: &Value) -> Result<i32, ApiError> {
    let replicas = match sent.pointer("/spec/replicas") {
        None if verb == Verb::Update && text(sent, "/kind") == "Scale" => Some(0),
        found => found.and_then(|number| i32::try_from(number.as_u64()?).ok()),
    };
    replicas.ok_or_else(|| {
        ApiError::bad_request(
            "standalone mode needs a Scale or a merge patch with a spec.replicas of 0 or more",
        )
    })
}

fn scale_of(workload: &Value) -> Value {
    let field = |name: &str| workload.get("metadata")?.get(name);
    json!({
        "apiVersion": "autoscaling/v1", "kind": "Scale",
        "metadata": {
            "name": field("name"), "namespace": field("namespace"), "uid": field("uid"),
            "resourceVersion": field("resourceVersion"), "creationTimestamp": field("creationTimestamp"),
        },
        "spec": {"replicas": replicas(workload)},
        "status": {"replicas": integer(workload, "/status/replicas").unwrap_or(0)},
    })
}

impl<S: Store> Scales<S> {
    async fn respond(
        &self,
        context: RequestContext,
        body: RequestBody,
    ) -> Result<Response<ResponseBody>, ApiError> {
        let request = context.info.resource.as_ref().ok_or_else(ApiError::no_route)?;
        let at = ObjectRef {
            kind: kind_of(request).ok_or_else(ApiError::no_route)?,
            namespace: &request.namespace,
            name: &request.name,
        };
        let options = match request.verb {
            Verb::Get => {
                let workload = self.objects.get(at.kind, at.namespace, at.name).await?;
                return body::json(StatusCode::OK, &scale_of(&workload));
            }
            Verb::Update => WriteOptions::parse("UpdateOptions", &context.query)?,
            Verb::Patch => WriteOptions::parse("PatchOptions", &context.query)?,
            _ => return Err(ApiError::method_not_allowed()),
        };
        let sent = codec::json::decode(&body.read().await?).map(|decoded| decoded.value);
        let sent = sent.unwrap_or_default();
        let replicas = requested(request.verb, &sent)?;
        let mut scaled = Value::Null;
        let edit = |workload: &mut Value| {
            set(member_mut(workload, "spec"), "replicas", json!(replicas));
            if let Some(precondition) = sent.pointer("/metadata/resourceVersion") {
                set(
                    member_mut(workload, "metadata"),
                    "resourceVersion",
                    precondition.clone(),
                );
            }
            scaled.clone_from(workload);
            Ok(())
        };
        let caller = (&context).into();
        if let Some(revision) = self
            .objects
            .edit_as(
                caller,
                &options,
                ManagedFieldsSource::Recorded,
                at,
                ObjectPart::Main,
                edit,
            )
            .await?
        {
            set(
                member_mut(&mut scaled, "metadata"),
                "resourceVersion",
                json!(revision.to_string()),
            );
        }
        body::json(StatusCode::OK, &scale_of(&scaled))
    }
}

impl<S: Store> Extension for Scales<S> {
    fn serves(&self, resource: &ResourceRequest) -> bool {
        kind_of(resource).is_some()
            && resource.version == "v1"
            && resource.subresource == "scale"
            && !resource.namespace.is_empty()
            && resource.surplus_segments == 0
    }

    fn handle(&self, context: RequestContext, _: HeaderMap, body: RequestBody) -> ResponseFuture<'_> {
        self.respond(context, body).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_scale_may_omit_its_replicas() {
        for (verb, sent, expected) in [
            (Verb::Patch, json!({"spec": {"replicas": 3}}), Some(3)),
            (Verb::Update, json!({"kind": "Scale", "spec": {}}), Some(0)),
            (Verb::Patch, json!({"kind": "Scale", "spec": {}}), None),
            (Verb::Update, Value::Null, None),
            (Verb::Patch, json!([{"op": "replace"}]), None),
            (Verb::Patch, json!({"spec": {"replicas": -1}}), None),
            (Verb::Patch, json!({"spec": {"replicas": "3"}}), None),
        ] {
            assert_eq!(requested(verb, &sent).ok(), expected, "{sent}");
        }
    }
}
