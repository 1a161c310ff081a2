//! Tells a response of Kubernetes from one of a proxy in front of it.
//!
//! `kube::Client` takes every status below 400 for a success, and loses the code of an error that is not UTF-8 or is other JSON
//! than a `Status`.

use drydock_machinery::excerpt::cut;
use http::header::RETRY_AFTER;
use http::response::Parts;
use http::{Request, Response, StatusCode};
use kube::Client;
use kube::client::Body;
use kube::core::Status;
use kube::core::response::StatusDetails;

use super::tokens::members;

/// The `reason` of an error whose body was no `Status`. Its message is that body's JSON member `message`, or else its start.
pub const NO_STATUS: &str = "NoStatus";
const MAX_MESSAGE_BYTES: usize = 1024;
/// Every object, list, discovery document and version of Kubernetes has one of these members.
const KNOWN_MEMBERS: [&str; 5] = ["kind", "metadata", "items", "resources", "gitVersion"];
/// The only 404 of kube-apiserver that is no `Status`: for the path of an API that it does not serve.
const UNKNOWN_PATH: &str = "404 page not found";

/// Sends a request, and returns the JSON of its response. Replaces `Client::request_text`.
///
/// # Errors
/// The server cannot be reached, the status is not 2xx, or the body is no document of Kubernetes.
pub async fn request_text(client: &Client, request: Request<Vec<u8>>) -> kube::Result<String> {
    Ok(Box::pin(request_response(client, request)).await?.into_body())
}

/// As [`request_text`], with the headers of the response.
pub async fn request_response(client: &Client, request: Request<Vec<u8>>) -> kube::Result<Response<String>> {
    let (head, body) = successful(client, request.map(Body::from)).await?.into_parts();
    let json = text(body).await?;
    if !members(&json).any(|(key, _)| KNOWN_MEMBERS.contains(&key)) {
        return Err(not_kubernetes(head.status));
    }
    Ok(Response::from_parts(head, json))
}

/// A client for which every status but 2xx is an error, for a response that is read as a stream.
pub(super) fn checking_client(client: Client) -> Client {
    let service = tower::service_fn(move |request| {
        let client = client.clone();
        async move { successful(&client, request).await }
    });
    Client::new(service, "default")
}

/// Sends a request, and returns the response if its status is 2xx.
async fn successful(client: &Client, request: Request<Body>) -> kube::Result<Response<Body>> {
    let response = client.send(request).await?;
    if response.status().is_success() {
        return Ok(response);
    }
    let (head, body) = response.into_parts();
    let mut status = status(head.status, &text(body).await?);
    // Callers take a 404 as proof that something does not exist.
    if status.code == 404 && status.reason == NO_STATUS && status.message != UNKNOWN_PATH {
        return Err(not_kubernetes(head.status));
    }
    if let Some(seconds) = retry_after(&head) {
        let details = status.details.get_or_insert_with(|| StatusDetails {
            name: String::new(),
            group: String::new(),
            kind: String::new(),
            uid: String::new(),
            causes: Vec::new(),
            retry_after_seconds: 0,
        });
        details.retry_after_seconds = details.retry_after_seconds.max(seconds);
    }
    Err(kube::Error::Api(status.boxed()))
}

/// Invalid UTF-8 is no error: kube-apiserver passes such bytes through in `fieldsV1`.
async fn text(body: Body) -> kube::Result<String> {
    let text = String::from_utf8(body.collect_bytes().await?.into());
    Ok(text.unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned()))
}

/// The `Status` in the body of an error, or else one with the HTTP code. Any JSON map decodes as a `Status`, so only one that
/// repeats that code counts.
fn status(code: StatusCode, body: &str) -> Status {
    let message = match serde_json::from_str::<Status>(body) {
        Ok(status) if status.code == code.as_u16() => return status,
        // The body of a redirect repeats its URL, which may have a secret of the login.
        _ if code.is_redirection() => {
            "a redirect, which is not followed. A proxy may want a login".to_owned()
        }
        Ok(status) => status.message,
        Err(_) => body.trim().to_owned(),
    };
    Status::failure(&cut(&message, MAX_MESSAGE_BYTES), NO_STATUS).with_code(code.as_u16())
}

fn retry_after(head: &Parts) -> Option<u32> {
    head.headers.get(RETRY_AFTER)?.to_str().ok()?.parse().ok()
}

fn not_kubernetes(code: StatusCode) -> kube::Error {
    kube::Error::SerdeError(serde::de::Error::custom(format!(
        "its status is {code}, but its body is not from Kubernetes. A proxy may have answered instead"
    )))
}
