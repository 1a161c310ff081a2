//! Authenticates kube-apiserver to a webhook, by the secret in the path that the webhook's configuration names.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use drydock_drain::webhooks::AdmissionWebhook;
use k8s_openapi::api::admissionregistration::v1::{
    MutatingWebhookConfiguration, ValidatingWebhookConfiguration, WebhookClientConfig,
};
use tokio::time::Instant;

use crate::cache::stores::Cached;
use crate::runtime::informer::Informer;
use crate::runtime::sync::lock;

/// For how long a path is still accepted after it has left the configuration. kube-apiserver may learn of the change later.
const OVERLAP: Duration = Duration::from_secs(30);
/// How many paths are remembered, however often the configuration changes.
const MAX_PATHS: usize = 16;

/// A kind of webhook configuration.
pub(super) trait Configuration: Cached {
    fn clients(&self) -> impl Iterator<Item = &WebhookClientConfig>;
}

impl Cached for ValidatingWebhookConfiguration {}

impl Configuration for ValidatingWebhookConfiguration {
    fn clients(&self) -> impl Iterator<Item = &WebhookClientConfig> {
        self.webhooks.iter().flatten().map(|one| &one.client_config)
    }
}

impl Cached for MutatingWebhookConfiguration {}

impl Configuration for MutatingWebhookConfiguration {
    fn clients(&self) -> impl Iterator<Item = &WebhookClientConfig> {
        self.webhooks.iter().flatten().map(|one| &one.client_config)
    }
}

/// The paths at which a webhook answers, newest first. A former path has the time until which it is accepted.
#[derive(Default)]
pub(super) struct SecretPaths(Mutex<Vec<(String, Option<Instant>)>>);

impl SecretPaths {
    /// The paths of `webhook`, kept up to date by the informer of its configuration.
    pub(super) fn follow<K: Configuration>(
        webhook: AdmissionWebhook,
        informer: &mut Informer<K>,
    ) -> Arc<Self> {
        let paths = Arc::new(Self::default());
        let followed = Arc::clone(&paths);
        informer.add_handler(move |change| {
            let clients = change
                .new
                .iter()
                .flat_map(|configuration| configuration.clients());
            followed.replace(clients.filter_map(|client| webhook.secret_path(client)));
        });
        paths
    }

    fn replace<'a>(&self, current: impl Iterator<Item = &'a str>) {
        let mut new: Vec<_> = current.map(|path| (path.to_owned(), None)).collect();
        let (mut paths, now) = (lock(&self.0), Instant::now());
        let former = paths
            .drain(..)
            .map(|(path, end)| (path, end.or(Some(now + OVERLAP))));
        new.extend(former.filter(|(_, end)| *end > Some(now)));
        new.truncate(MAX_PATHS);
        *paths = new;
    }

    pub(super) fn accepts(&self, given: &str) -> bool {
        lock(&self.0).iter().any(|(path, end)| {
            verify_slices_are_equal(path.as_bytes(), given.as_bytes()).is_ok()
                && end.is_none_or(|end| Instant::now() < end)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_former_path_is_accepted_only_briefly() {
        let paths = SecretPaths::default();
        let accepted = || ["/a", "/b", "/", ""].map(|path| paths.accepts(path));
        assert_eq!(accepted(), [false; 4]);
        paths.replace(["/a"].into_iter());
        paths.replace(["/b"].into_iter());
        tokio::time::advance(OVERLAP / 2).await;
        // A relist does not extend the overlap.
        paths.replace(["/b"].into_iter());
        assert_eq!(accepted(), [true, true, false, false]);
        tokio::time::advance(OVERLAP / 2).await;
        assert_eq!(accepted(), [false, true, false, false]);
        paths.replace(std::iter::empty());
        tokio::time::advance(OVERLAP).await;
        assert_eq!(accepted(), [false; 4]);
    }
}
