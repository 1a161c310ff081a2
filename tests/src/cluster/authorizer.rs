//! A webhook authorizer that kube-apiserver can gain and lose while it runs.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::{ControlPlane, Folder};
use crate::calls::Caller;
use crate::clients::eventually;

/// If kube-apiserver misses the change of the file, it polls once a minute.
const RELOAD_DEADLINE: Duration = Duration::from_secs(90);

type Denies = Arc<dyn Fn(&Value) -> bool + Send + Sync>;

/// Where the webhook is among the authorizers of kube-apiserver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WebhookPosition {
    /// There are only Node and RBAC.
    Absent,
    /// Before them, so that it can deny what RBAC allows.
    First,
    /// After them, so that it gets no request that RBAC allows.
    Last,
}

/// A webhook that denies some requests, and has no opinion on the others. kube-apiserver caches none of its verdicts.
pub struct WebhookAuthorizer {
    folder: Folder,
}

impl WebhookAuthorizer {
    /// The reason of its denials.
    pub const REASON: &str = "the webhook protects it";

    /// Serves until the runtime ends. `denies` gets the `resourceAttributes` of each review.
    ///
    /// # Errors
    /// No port is free, or a file cannot be written.
    pub async fn start(
        position: WebhookPosition,
        denies: impl Fn(&Value) -> bool + Send + Sync + 'static,
    ) -> Result<Self> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
        let kubeconfig = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "webhook",
            "clusters": [{"name": "webhook", "cluster": {"server": format!("http://{}", listener.local_addr()?)}}],
            "contexts": [{"name": "webhook", "context": {"cluster": "webhook"}}],
        });
        let webhook = Self {
            folder: Folder::temporary()?,
        };
        webhook.folder.write("kubeconfig", kubeconfig.to_string())?;
        webhook.configure(position)?;
        let denies: Denies = Arc::new(denies);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let denies = Arc::clone(&denies);
                let service = service_fn(move |request| authorize(request, Arc::clone(&denies)));
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        Ok(webhook)
    }

    /// The file for [`super::Options::authorization_config`].
    pub fn config(&self) -> PathBuf {
        self.folder.path().join("authorization.json")
    }

    /// Adds or removes the webhook, and waits until kube-apiserver has reloaded its configuration.
    ///
    /// # Errors
    /// It has not done so in time.
    pub async fn move_to(&self, position: WebhookPosition, plane: &ControlPlane) -> Result<()> {
        self.configure(position)?;
        let admin = Caller::new(plane.raw_client(Some(&plane.pki().admin))?);
        let review = json!({ "spec": { "namespace": "default" } });
        eventually("the authorizers to change", RELOAD_DEADLINE, async || {
            let response = admin
                .post("/apis/authorization.k8s.io/v1/selfsubjectrulesreviews", &review)
                .await?;
            let has_webhook = response.expect(201)?.pointer("/status/incomplete") == Some(&json!(true));
            Ok((has_webhook == (position != WebhookPosition::Absent)).then_some(()))
        })
        .await
    }

    fn configure(&self, position: WebhookPosition) -> Result<()> {
        let webhook = json!({"type": "Webhook", "name": "webhook", "webhook": {
            "timeout": "30s", "authorizedTTL": "1ns", "unauthorizedTTL": "1ns", "failurePolicy": "Deny",
            "subjectAccessReviewVersion": "v1", "matchConditionSubjectAccessReviewVersion": "v1",
            "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": self.folder.path().join("kubeconfig")},
        }});
        let mut authorizers = vec![
            json!({"type": "Node", "name": "node"}),
            json!({"type": "RBAC", "name": "rbac"}),
        ];
        match position {
            WebhookPosition::Absent => {}
            WebhookPosition::First => authorizers.insert(0, webhook),
            WebhookPosition::Last => authorizers.push(webhook),
        }
        let config = json!({
            "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthorizationConfiguration", "authorizers": authorizers,
        });
        Ok(std::fs::write(self.config(), config.to_string())?)
    }
}

async fn authorize(request: Request<Incoming>, denies: Denies) -> Result<Response<Full<Bytes>>> {
    let review: Value = serde_json::from_slice(&request.into_body().collect().await?.to_bytes())?;
    let is_denied = review.pointer("/spec/resourceAttributes").is_some_and(&*denies);
    let verdict = json!({
        "apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview",
        "status": {"allowed": false, "denied": is_denied, "reason": is_denied.then_some(WebhookAuthorizer::REASON)},
    });
    let response = Response::builder().header("content-type", "application/json");
    Ok(response.body(Full::from(verdict.to_string()))?)
}
