//! Reads objects for reports such as those of `check`, `preflight` and `explain`. A forbidden list does not fail the report, but
//! is recorded so that the report can mention it.

use std::cell::{RefCell, RefMut};
use std::collections::BTreeSet;

use drydock_analysis::installation::components::WEBHOOK;
use drydock_analysis::preflight::Webhook;
use drydock_analysis::trim;
use drydock_analysis::workloads::{WorkloadSummary, Workloads};
use drydock_client::evictionhook::EvictionHook;
use drydock_drain::surge::ArgoRollout;
use k8s_openapi::Resource as _;
use k8s_openapi::api::admissionregistration::v1::{
    MutatingWebhookConfiguration, ValidatingWebhookConfiguration,
};
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::ListParams;
use serde::Deserialize;

use crate::connection::api::{ApiKind, Session, is_served};
use crate::connection::concurrent::try_flat;
use crate::error::Error;
use crate::views::unread::{UnreadReason, UnreadResource, UnreadResources};

/// If a report on part of the cluster needs at most this many namespaces, the objects of each are listed separately.
const FEW_NAMESPACES: usize = 10;
/// An estimate: one API call takes about as long as transferring this many objects.
const OBJECTS_PER_CALL: usize = 100;

fn trim_metadata<K: ApiKind>(mut object: K) -> K {
    trim::metadata(object.meta_mut());
    object
}

/// A reader that records what it could not read. Its reads may run concurrently.
pub(crate) struct TolerantReader<'a> {
    session: &'a Session,
    unread: RefCell<UnreadResources>,
    /// Whether the report is about all pods of a live cluster (not a dump). A cluster-wide list then saves round trips, and
    /// returns little that the report does not need.
    pub(crate) covers_cluster: bool,
}

impl<'a> TolerantReader<'a> {
    pub(crate) fn new(session: &'a Session) -> Self {
        Self {
            session,
            unread: RefCell::default(),
            covers_cluster: false,
        }
    }

    /// The resources that could not be read so far, each with the reason.
    pub(crate) fn unread(&self) -> RefMut<'_, UnreadResources> {
        self.unread.borrow_mut()
    }

    pub(crate) fn into_unread(self) -> UnreadResources {
        self.unread.into_inner()
    }

    pub(crate) fn or_default<T: Default>(
        &self,
        what: impl Into<UnreadResource>,
        read: Result<T, Error>,
    ) -> Result<T, Error> {
        let why = match read {
            Err(Error::Forbidden(_)) => UnreadReason::Forbidden,
            // Tolerate a 404 too: standalone mode (Drydock's server without a cluster) does not serve every built-in kind.
            Err(error) if error.is_not_found() => UnreadReason::NotServed,
            read => return read,
        };
        self.unread().add(what, why);
        Ok(T::default())
    }

    pub(crate) async fn all<K: ApiKind>(&self, what: impl Into<UnreadResource>) -> Result<Vec<K>, Error> {
        self.all_as(what, |object| Some(trim_metadata(object))).await
    }

    /// Lists the objects of all namespaces, and collects what `keep` returns for each.
    pub(crate) async fn all_as<K: ApiKind, T>(
        &self,
        what: impl Into<UnreadResource>,
        keep: impl FnMut(K) -> Option<T>,
    ) -> Result<Vec<T>, Error> {
        let read = self
            .session
            .list_trimmed(None, &ListParams::default(), keep)
            .await;
        self.or_default(what, read)
    }

    /// Lists the objects of these namespaces. The result may include objects of other namespaces.
    pub(crate) async fn within<K: ApiKind>(
        &self,
        what: impl Into<UnreadResource>,
        namespaces: &BTreeSet<&str>,
    ) -> Result<Vec<K>, Error> {
        self.within_as(what, namespaces, |object| Some(trim_metadata(object)))
            .await
    }

    /// Like `within`, but collects what `keep` returns for each object. Tries one cluster-wide list if that seems cheaper than
    /// one list for each namespace. If the cluster-wide list fails, lists each namespace after all.
    pub(crate) async fn within_as<K: ApiKind, T>(
        &self,
        what: impl Into<UnreadResource>,
        namespaces: &BTreeSet<&str>,
        mut keep: impl FnMut(K) -> Option<T>,
    ) -> Result<Vec<T>, Error> {
        let (session, everything) = (self.session, ListParams::default());
        let is_small =
            |count: Option<usize>| count.is_none_or(|count| count <= namespaces.len() * OBJECTS_PER_CALL);
        let is_cheaper = if self.covers_cluster {
            namespaces.len() > 1
        } else {
            namespaces.len() > FEW_NAMESPACES && Box::pin(session.count::<K>()).await.is_ok_and(is_small)
        };
        if is_cheaper && let Ok(all) = Box::pin(session.list_trimmed(None, &everything, &mut keep)).await {
            return Ok(all);
        }
        let (what, keep) = (what.into(), RefCell::new(keep));
        try_flat(namespaces, async |namespace| {
            let read = session.list_trimmed(Some(namespace), &everything, |one| keep.borrow_mut()(one));
            self.or_default(what, read.await)
        })
        .await
    }

    /// Lists the EvictionHooks.
    pub(crate) async fn hooks(&self, namespaces: &BTreeSet<&str>) -> Result<Vec<EvictionHook>, Error> {
        self.within("EvictionHooks", namespaces).await
    }

    pub(crate) async fn workloads(&self, namespaces: &BTreeSet<&str>) -> Result<Workloads, Error> {
        let (deployments, sets, rollouts, autoscalers) = tokio::try_join!(
            self.within_as("deployments", namespaces, |one: Deployment| Some(
                WorkloadSummary::from(&one)
            )),
            self.within_as("statefulsets", namespaces, |one: StatefulSet| Some(
                WorkloadSummary::from(&one)
            )),
            Box::pin(self.argo_rollouts(namespaces)),
            self.within_as("autoscalers", namespaces, |one| Some(trim::autoscaler(one))),
        )?;
        Ok(Workloads::join(
            deployments.into_iter().chain(sets),
            &rollouts,
            &autoscalers,
        ))
    }

    /// The admission webhooks other than Drydock's eviction webhook. Most users lack the permission to read them, so a failed
    /// read is recorded only if `records_failure` is set. The caller sets it if a custom resource owns a pod to drain, since that
    /// resource's operator may have a webhook on evictions.
    pub(crate) async fn webhooks(&self, records_failure: bool) -> Vec<Webhook> {
        #[derive(Deserialize)]
        struct Configuration {
            metadata: ObjectMeta,
            webhooks: Option<Vec<Webhook>>,
        }
        let (session, everything) = (self.session, ListParams::default());
        let mut all: Vec<Configuration> = Vec::new();
        let (validating, mutating) = tokio::join!(
            session.list_as::<ValidatingWebhookConfiguration, _>(None, &everything),
            session.list_as::<MutatingWebhookConfiguration, _>(None, &everything),
        );
        for read in [validating, mutating] {
            match read {
                Ok(found) => all.extend(found),
                Err(error) if records_failure && !error.is_not_found() => {
                    let why = if error.is_forbidden() {
                        UnreadReason::Forbidden
                    } else {
                        UnreadReason::Other(error.to_string())
                    };
                    self.unread().add("eviction webhooks", why);
                }
                Err(_) => {}
            }
        }
        all.retain(|configuration| configuration.metadata.name.as_deref() != Some(WEBHOOK));
        all.into_iter()
            .filter_map(|configuration| configuration.webhooks)
            .flatten()
            .collect()
    }

    /// Lists Argo Rollouts. Checks discovery first: without the CRD, some users would get a 403, and the report would list the
    /// Rollouts as not checked.
    async fn argo_rollouts(&self, namespaces: &BTreeSet<&str>) -> Result<Vec<ArgoRollout>, Error> {
        let path = format!("/apis/{}", ArgoRollout::API_VERSION);
        match self.session.get_path(&path).await {
            Ok(discovery) if is_served::<ArgoRollout>(&discovery) => {
                self.within("Argo Rollouts", namespaces).await
            }
            // The cluster has no Argo Rollouts, or discovery has failed. Do not record that as a failed read: if a pod's Rollout
            // is unknown, the prediction for that pod says so.
            Ok(_) | Err(_) => Ok(Vec::new()),
        }
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::coordination::v1::Lease;
    use serde_json::json;

    use super::*;
    use crate::testing::mock;

    #[tokio::test]
    async fn other_namespaces_are_listed_only_if_they_add_little() {
        let names: Vec<_> = (0..12).map(|number| format!("team-{number}")).collect();
        for (remaining, lists) in [(Some(149_999), 12), (Some(500), 1), (None, 1)] {
            let session = mock::session_with_bodies(move |uri, _| {
                let next = uri.query().unwrap().ends_with("limit=1").then_some("next");
                (
                    200,
                    json!({"metadata": {"continue": next, "remainingItemCount": remaining}, "items": [{}]}),
                )
            });
            let namespaces = names.iter().map(String::as_str).collect();
            let found: Vec<Lease> = TolerantReader::new(&session)
                .within("Leases", &namespaces)
                .await
                .unwrap();
            assert_eq!(found.len(), lists, "{remaining:?}");
        }
    }

    #[tokio::test]
    async fn hooks_that_may_not_be_read_are_named_as_unread() {
        let session = mock::session(|_| (403, json!({"code": 403, "message": "rejected"})));
        let read = TolerantReader::new(&session);
        assert_eq!(read.hooks(&["shop"].into()).await.unwrap(), []);
        assert_eq!(read.unread().iter().next(), Some("EvictionHooks (forbidden)"));
    }
}
