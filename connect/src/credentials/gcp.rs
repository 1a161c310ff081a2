//! The `gcp` auth provider, which kubectl has removed and kube still implements.

use http::header::AUTHORIZATION;
use http::{HeaderValue, Request, Response, Uri};
use kube::client::{Body, ConfigExt as _};
use serde_json::json;
use tower::{BoxError, Layer as _, ServiceExt as _, service_fn};

use crate::Error;
use crate::kubeconfig::Provider;

pub(super) async fn authorization(provider: &Provider) -> Result<HeaderValue, Error> {
    // kube's error would quote the output of the command.
    let failed = || Error::Plugin("gcp".to_owned(), "failed: use gke-gcloud-auth-plugin".to_owned());
    header(provider).await.ok_or_else(failed)
}

/// kube exposes the token only by adding it to a request.
async fn header(provider: &Provider) -> Option<HeaderValue> {
    let mut config = kube::Config::new(Uri::default());
    config.auth_info.auth_provider =
        serde_json::from_value(json!({"name": "gcp", "config": provider.config})).ok()?;
    let layer = tokio::task::spawn_blocking(move || config.auth_layer().ok()?)
        .await
        .ok()??;
    let echo = service_fn(|mut request: Request<Body>| {
        std::future::ready(Ok::<_, BoxError>(Response::new(
            request.headers_mut().remove(AUTHORIZATION),
        )))
    });
    let response = layer.layer(echo).boxed().oneshot(Request::new(Body::empty()));
    response.await.ok()?.into_body()
}
