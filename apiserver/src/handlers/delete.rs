//! DELETE of one object.

use drydock_storage::Store;
use http::{Response, StatusCode};
use serde_json::Value;

use super::call::ResourceCall;
use super::{body, response};
use crate::error::{ApiError, Status, StatusDetails};
use crate::http::body::{RequestBody, ResponseBody};
use crate::registry::store::{DeleteRequest, Deleted};
use crate::request::negotiate::ResponseKind;
use crate::request::options::DeleteOptions;

/// Reads and decodes the options in the body; `None` if there is no body.
pub(super) async fn sent_options<S: Store>(
    call: &ResourceCall<'_, S>,
    body: RequestBody,
) -> Result<Option<Value>, ApiError> {
    let bytes = body.read().await?;
    if bytes.is_empty() {
        return Ok(None);
    }
    let media_type = body::content_type(&call.headers, true)?;
    let options = body::decode_options(&bytes, media_type)?;
    call.context.audit.record_object(&options);
    Ok(Some(options))
}

pub(super) async fn delete<S: Store>(
    call: &ResourceCall<'_, S>,
    body: RequestBody,
) -> Result<Response<ResponseBody>, ApiError> {
    let representation = call.negotiate(ResponseKind::Object)?;
    let sent = sent_options(call, body).await?;
    let options = DeleteOptions::parse(&call.context.query, sent)?;
    let format = call.format(representation)?;
    let (endpoint, namespace, name) = (&call.endpoint, &call.namespace, &call.name);
    let deleted = if options.unsafe_delete {
        call.store
            .delete_unreadable(call.caller(), endpoint, namespace, name)
            .await?
    } else {
        let request = DeleteRequest {
            caller: call.caller(),
            endpoint,
            options: &options,
            of_collection: false,
        };
        call.store.delete(request, namespace, name).await?
    };
    match deleted {
        Deleted::Removed { uid } => {
            let resource = endpoint.group_resource();
            let details = StatusDetails {
                name: call.name.clone(),
                group: resource.group.to_owned(),
                kind: resource.resource.to_owned(),
                uid: endpoint.convert_uid(&uid).into_owned(),
                ..StatusDetails::default()
            };
            response::status(&Status::success(details), representation)
        }
        Deleted::Terminating(written) => {
            let code = if options.explicitly_not_orphaned {
                StatusCode::ACCEPTED
            } else {
                StatusCode::OK
            };
            format.object(code, &written)
        }
    }
}
