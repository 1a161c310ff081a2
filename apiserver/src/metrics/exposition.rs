//! `/metrics`: every registered metric in the Prometheus text format.

use bytes::Bytes;
use http::{HeaderValue, Response, header};
use prometheus_client::registry::Registry;

/// The metrics of the process, as `/metrics` shows them.
#[derive(Debug)]
pub struct Exposition(Registry);

impl Exposition {
    /// The metrics of `registry`.
    pub fn new(registry: Registry) -> Self {
        Self(registry)
    }

    /// The response to `GET /metrics`, in the Prometheus text format 0.0.4.
    pub fn respond(&self) -> Response<Bytes> {
        let mut text = String::new();
        // Writing to a String cannot fail, so an error means that a metric cannot be encoded. Log it, and serve the truncated
        // text.
        if prometheus_client::encoding::prometheus_text::encode(&mut text, &self.0).is_err() {
            tracing::error!("encoding the metrics failed");
        }
        let mut response = Response::new(Bytes::from(text));
        response.headers_mut().insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8; escaping=underscores"),
        );
        response
    }
}
