//! `/livez` and `/readyz` for the kubelet, and `/metrics`.

use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Response, StatusCode};

const METRIC: &str = "drydock_installer_stand_in_active";

/// The result of the last reconcile.
pub(crate) struct Health {
    /// The installer is ready while there are none.
    pub(crate) problems: Vec<String>,
    /// Whether an `APIService` names the stand-in.
    pub(crate) is_standing_in: bool,
}

impl Health {
    pub(crate) fn respond(&self, path: &str) -> Response<String> {
        let (status, body) = match path {
            "/readyz" if !self.problems.is_empty() => {
                // Anybody may ask, and a problem can name objects.
                (
                    StatusCode::SERVICE_UNAVAILABLE,
                    "not ready: see the log".to_owned(),
                )
            }
            "/readyz" | "/livez" => (StatusCode::OK, "ok".to_owned()),
            "/metrics" => (
                StatusCode::OK,
                format!(
                    "# HELP {METRIC} Whether the stand-in answers for Drydock's API.\n# TYPE {METRIC} gauge\n{METRIC} {}\n",
                    u8::from(self.is_standing_in)
                ),
            ),
            _ => (StatusCode::NOT_FOUND, "not found".to_owned()),
        };
        let mut response = Response::new(body);
        *response.status_mut() = status;
        // Prometheus rejects a scrape without a content type.
        let text = HeaderValue::from_static("text/plain; charset=utf-8");
        response.headers_mut().insert(CONTENT_TYPE, text);
        response
    }
}
