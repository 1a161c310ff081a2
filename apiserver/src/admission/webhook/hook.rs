//! Parses the entries of a webhook configuration into webhooks that are ready to be called.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use http::Uri;
use k8s_openapi::api::admissionregistration::v1::{MutatingWebhook, WebhookClientConfig};
use serde_json::Value;

use super::credentials::WebhookCredentials;
use super::review::ReviewVersion;
use crate::admission::conditions::{CompiledConditions, ConditionCompiler};
use crate::admission::matching::Matcher;
use crate::admission::plugin::Reinvocation;
use crate::http::client::{CallTarget, ClientCertificate, ClientTlsConfig, TrustProblem, host_and_port};

/// Kubernetes' default for `timeoutSeconds`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// The port to call if the webhook's `service` or `url` has none.
const DEFAULT_PORT: u16 = 443;

/// Where a webhook is called.
pub(super) struct WebhookAddress {
    pub(super) target: CallTarget,
    /// `host:port`, or only the host if the webhook's `url` has no port. For messages.
    authority: String,
    /// The URL path. It begins with a slash.
    path: String,
}

impl WebhookAddress {
    /// The path with the `timeout` query parameter, which tells the webhook how long this server waits for its response.
    pub(super) fn path(&self, timeout: Duration) -> String {
        format!("{}?timeout={}s", self.path, timeout.as_secs())
    }

    /// The URL that is called, for messages.
    pub(super) fn url(&self, timeout: Duration) -> String {
        format!("https://{}{}", self.authority, self.path(timeout))
    }
}

/// One entry of a webhook configuration, ready to be called.
pub(super) struct CompiledWebhook {
    /// The name of the webhook configuration that contains this webhook.
    pub(super) configuration: String,
    /// The webhook's name.
    pub(super) name: String,
    /// Unique among all webhooks of the same kind, mutating or validating.
    pub(super) id: String,
    /// The webhook's address, or why it has no usable one.
    pub(super) address: Result<WebhookAddress, String>,
    /// The `AdmissionReview` version to send; `None` if this server supports none of the webhook's `admissionReviewVersions`.
    pub(super) version: Option<ReviewVersion>,
    /// Whether the request continues if the call fails: `failurePolicy: Ignore`.
    pub(super) fails_open: bool,
    pub(super) timeout: Duration,
    /// Whether the webhook's `sideEffects` allows calling it for a dry run.
    pub(super) allows_dry_run: bool,
    pub(super) reinvocation: Reinvocation,
    pub(super) matcher: Matcher,
    pub(super) conditions: Option<Box<dyn CompiledConditions>>,
}

/// A CA bundle, and the ID of a client certificate.
type TlsConfigKey = (Vec<u8>, Option<u64>);

/// Turns webhook configurations into [`CompiledWebhook`]s.
pub(super) struct WebhookCompiler {
    conditions: Arc<dyn ConditionCompiler>,
    credentials: Arc<WebhookCredentials>,
    /// TLS configurations by CA bundle and client certificate. Webhooks with the same TLS configuration, host and port share
    /// their connections.
    tls_configs: Mutex<HashMap<TlsConfigKey, Weak<ClientTlsConfig>>>,
}

impl WebhookCompiler {
    pub(super) fn new(conditions: Arc<dyn ConditionCompiler>, credentials: Arc<WebhookCredentials>) -> Self {
        Self {
            conditions,
            credentials,
            tls_configs: Mutex::default(),
        }
    }

    /// The webhooks of a configuration, in order.
    pub(super) fn compile(&self, configuration: &Value) -> Vec<CompiledWebhook> {
        let name = configuration.pointer("/metadata/name").and_then(Value::as_str);
        let name = name.unwrap_or_default();
        let webhooks = configuration.get("webhooks").and_then(Value::as_array);
        let webhooks = webhooks.into_iter().flatten().enumerate();
        webhooks
            .map(|(index, webhook)| self.parse_webhook(name, index, webhook))
            .collect()
    }

    /// Parses one webhook. `MutatingWebhook` also decodes a validating webhook, which lacks only the field `reinvocationPolicy`.
    fn parse_webhook(&self, configuration: &str, index: usize, webhook: &Value) -> CompiledWebhook {
        let decoded: MutatingWebhook = match serde_json::from_value(webhook.clone()) {
            Ok(decoded) => decoded,
            Err(error) => return unreadable(configuration, index, webhook, &error),
        };
        let conditions = decoded
            .match_conditions
            .filter(|conditions| !conditions.is_empty());
        let seconds = decoded
            .timeout_seconds
            .and_then(|seconds| u64::try_from(seconds).ok());
        CompiledWebhook {
            configuration: configuration.to_owned(),
            id: format!("{configuration}/{}/{index}", decoded.name),
            address: self.address(&decoded.client_config),
            version: ReviewVersion::first_known(&decoded.admission_review_versions),
            fails_open: decoded.failure_policy.as_deref() == Some("Ignore"),
            timeout: seconds.map_or(DEFAULT_TIMEOUT, Duration::from_secs),
            allows_dry_run: matches!(decoded.side_effects.as_str(), "None" | "NoneOnDryRun"),
            reinvocation: match decoded.reinvocation_policy.as_deref() {
                Some("IfNeeded") => Reinvocation::IfNeeded,
                _ => Reinvocation::Never,
            },
            matcher: Matcher::of_webhook(
                decoded.rules.as_ref(),
                decoded.namespace_selector.as_ref(),
                decoded.object_selector.as_ref(),
                decoded.match_policy.as_deref(),
            ),
            conditions: conditions.map(|conditions| self.conditions.compile(&conditions)),
            name: decoded.name,
        }
    }

    fn address(&self, config: &WebhookClientConfig) -> Result<WebhookAddress, String> {
        let bundle = config.ca_bundle.as_ref().map_or(&[][..], |bundle| &bundle.0);
        let (host, port, authority, path) = match (&config.service, &config.url) {
            (Some(service), _) => {
                let host = format!("{}.{}.svc", service.name, service.namespace);
                let port = service.port.and_then(|port| u16::try_from(port).ok());
                let port = port.unwrap_or(DEFAULT_PORT);
                let path = service.path.clone().unwrap_or_default();
                (host.clone(), port, host_and_port(&host, port), path)
            }
            (None, Some(url)) => {
                let wrong = || format!("the url {url:?} is not one of https");
                let uri: Uri = url.parse().map_err(|_| wrong())?;
                let authority = uri.authority().ok_or_else(wrong)?;
                if uri.scheme_str() != Some("https") || uri.query().is_some() {
                    return Err(wrong());
                }
                let host = authority.host().trim_matches(['[', ']']).to_owned();
                let port = authority.port_u16().unwrap_or(DEFAULT_PORT);
                (host, port, authority.to_string(), uri.path().to_owned())
            }
            (None, None) => return Err("it has neither a service nor a url".to_owned()),
        };
        let slash = if path.starts_with('/') { "" } else { "/" };
        let credential = self.credentials.of(&host_and_port(&host, port));
        let certificate = credential.and_then(|credential| credential.certificate.as_ref());
        let trust = self.trust(bundle, certificate);
        Ok(WebhookAddress {
            target: CallTarget {
                host,
                port,
                trust: trust.map_err(|problem| problem.to_string())?,
                authorization: credential.and_then(|credential| credential.authorization.clone()),
            },
            authority,
            path: format!("{slash}{path}"),
        })
    }

    fn trust(
        &self,
        bundle: &[u8],
        certificate: Option<&ClientCertificate>,
    ) -> Result<Arc<ClientTlsConfig>, TrustProblem> {
        let mut tls_configs = self.tls_configs.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (bundle.to_owned(), certificate.map(ClientCertificate::id));
        if let Some(trust) = tls_configs.get(&key).and_then(Weak::upgrade) {
            return Ok(trust);
        }
        tls_configs.retain(|_, trust| trust.strong_count() > 0);
        let trust = Arc::new(ClientTlsConfig::new(bundle, certificate)?);
        tls_configs.insert(key, Arc::downgrade(&trust));
        Ok(trust)
    }
}

/// A placeholder for a webhook that cannot be decoded, for example because a later Kubernetes release has changed its format.
///
/// The placeholder matches every write, and each call to it fails. So the webhook's `failurePolicy` decides.
fn unreadable(
    configuration: &str,
    index: usize,
    webhook: &Value,
    error: &serde_json::Error,
) -> CompiledWebhook {
    tracing::error!(configuration, index, %error, "a webhook cannot be read: its failure policy applies to every write");
    let text = |member: &str| webhook.get(member).and_then(Value::as_str).unwrap_or_default();
    CompiledWebhook {
        configuration: configuration.to_owned(),
        name: text("name").to_owned(),
        id: format!("{configuration}/{}/{index}", text("name")),
        address: Err(format!("its configuration cannot be read: {error}")),
        version: Some(ReviewVersion::V1),
        fails_open: text("failurePolicy") == "Ignore",
        timeout: DEFAULT_TIMEOUT,
        allows_dry_run: true,
        reinvocation: Reinvocation::Never,
        matcher: Matcher::of_policy(None),
        conditions: None,
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::ByteString;

    use super::*;
    use crate::admission::conditions::Unevaluated;
    use crate::fixtures::Authority;

    #[test]
    fn a_url_without_a_port_gets_the_credentials_for_port_443() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("kubeconfig");
        let users = [
            "a.example:443",
            "*.b.example:443",
            "c.example",
            "[2001:db8::1]:443",
            "*",
        ]
        .map(|name| format!("- name: '{name}'\n  user: {{token: '{name}'}}\n"));
        std::fs::write(&path, format!("users:\n{}", users.concat())).unwrap();
        let credentials = Arc::new(WebhookCredentials::read(&path).unwrap());
        let compiler = WebhookCompiler::new(Arc::new(Unevaluated), credentials);
        let bundle = ByteString(Authority::new("webhooks").pem().into_bytes());
        for (url, expected) in [
            ("https://a.example/x", "Bearer a.example:443"),
            ("https://a.example:8443/x", "Bearer *"),
            ("https://hook.b.example/x", "Bearer *.b.example:443"),
            ("https://c.example/x", "Bearer c.example"),
            ("https://[2001:db8::1]/x", "Bearer [2001:db8::1]:443"),
        ] {
            let config = WebhookClientConfig {
                ca_bundle: Some(bundle.clone()),
                service: None,
                url: Some(url.to_owned()),
            };
            let target = compiler.address(&config).unwrap().target;
            assert_eq!(target.authorization.unwrap().value(), expected, "{url}");
        }
    }
}
