//! The controller's admission webhooks, and the secret in their paths.
//!
//! kube-apiserver presents no credential to a webhook on managed clusters. So the path that a webhook's configuration names ends
//! in a random secret, which only the readers of that configuration know, and the controller answers no other path.

use k8s_openapi::api::admissionregistration::v1::WebhookClientConfig;

/// How many hexadecimal digits a secret has at least.
const SECRET_DIGITS: usize = 32;

/// A webhook that the controller can serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AdmissionWebhook {
    /// The name of its configuration.
    pub configuration: &'static str,
    /// Whether the configuration is a `MutatingWebhookConfiguration`.
    pub is_mutating: bool,
    /// Its path without the secret.
    pub route: &'static str,
}

impl AdmissionWebhook {
    /// The eviction bridge.
    pub const EVICTIONS: Self = Self::validating("drydock-eviction-bridge", "/admit/evictions");
    /// The bridge for Drydock's own pods. As shipped, it gets only the evictions of drydock-apiserver's pods.
    pub const OWN_EVICTIONS: Self = Self::validating("drydock-own-evictions", "/admit/own-evictions");
    /// The scheduler's deletions of preempted pods.
    pub const PREEMPTIONS: Self = Self::validating("drydock-preemption", "/admit/preemptions");
    /// The scheduling gate of DaemonSet pods.
    pub const DAEMON_SET_PODS: Self = Self {
        configuration: "drydock-daemonset-gate",
        is_mutating: true,
        route: "/admit/daemonset-pods",
    };
    /// Every webhook.
    pub const ALL: [Self; 4] = [
        Self::EVICTIONS,
        Self::OWN_EVICTIONS,
        Self::PREEMPTIONS,
        Self::DAEMON_SET_PODS,
    ];

    const fn validating(configuration: &'static str, route: &'static str) -> Self {
        Self {
            configuration,
            is_mutating: false,
            route,
        }
    }

    /// Its path with this secret.
    pub fn path(self, secret: u128) -> String {
        format!("{}/{secret:0SECRET_DIGITS$x}", self.route)
    }

    /// The path that kube-apiserver calls, if that is this webhook's route followed by a secret.
    pub fn secret_path(self, client: &WebhookClientConfig) -> Option<&str> {
        let path = match (&client.service, &client.url) {
            (Some(service), _) => service.path.as_deref()?,
            (None, url) => url.as_deref().and_then(|url| url.get(url.find(self.route)?..))?,
        };
        let secret = path.strip_prefix(self.route)?.strip_prefix('/')?;
        (secret.len() >= SECRET_DIGITS && secret.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(path)
    }
}

/// The text without the secrets of any paths in it. kube-apiserver quotes the URL of a webhook that has failed closed.
pub fn without_secrets(text: &str) -> String {
    AdmissionWebhook::ALL
        .iter()
        .fold(text.to_owned(), |text, webhook| {
            let start = format!("{}/", webhook.route);
            let mut parts = text.split(&start);
            let first = parts.next().unwrap_or_default().to_owned();
            parts.fold(first, |text, part| {
                text + &start + "SECRET" + part.trim_start_matches(|one: char| one.is_ascii_hexdigit())
            })
        })
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn only_the_own_route_with_a_long_secret_counts() {
        let (webhook, path) = (AdmissionWebhook::EVICTIONS, AdmissionWebhook::EVICTIONS.path(7));
        let service = |path: Option<&str>| json!({"service": {"namespace": "a", "name": "b", "path": path}});
        for (client, is_secret) in [
            (service(Some(&path)), true),
            (json!({"url": format!("https://localhost:1{path}")}), true),
            (service(None), false),
            (service(Some("/admit/evictions")), false),
            (service(Some("/admit/evictions/abc")), false),
            (service(Some(&AdmissionWebhook::PREEMPTIONS.path(7))), false),
        ] {
            let client = from_value(client).unwrap();
            assert_eq!(
                webhook.secret_path(&client),
                is_secret.then_some(&*path),
                "{client:?}"
            );
        }
    }

    #[test]
    fn a_quoted_url_loses_its_secret() {
        let text = format!(
            "Post https://a{}?timeout=3s: EOF",
            AdmissionWebhook::OWN_EVICTIONS.path(0xfe)
        );
        assert_eq!(
            without_secrets(&text),
            "Post https://a/admit/own-evictions/SECRET?timeout=3s: EOF"
        );
    }
}
