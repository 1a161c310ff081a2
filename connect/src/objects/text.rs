//! Reads a response as text.

use http::Request;
use kube::Client;

/// Replaces `Client::request_text`, which fails for invalid UTF-8. kube-apiserver passes such bytes through in `fieldsV1`.
///
/// # Errors
/// The server cannot be reached, or rejects the request.
pub async fn request_text(client: &Client, request: Request<Vec<u8>>) -> kube::Result<String> {
    match client.request_text(request).await {
        Err(kube::Error::FromUtf8(error)) => Ok(String::from_utf8_lossy(error.as_bytes()).into_owned()),
        response => response,
    }
}
