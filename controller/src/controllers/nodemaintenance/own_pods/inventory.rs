//! Reads Drydock's own pods in full, with their volumes, using only kube-apiserver. The result is the *inventory*.
//!
//! The pod cache lacks some fields that decide where a pod can run, so this module uses the cache only to notice when to read the
//! pods again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_connect::objects::Api;
use drydock_drain::placement::{Placement, Volumes, claims};
use drydock_drain::pods::own_pods::{DNS_LABEL, DNS_NAMESPACE, is_own, needs_dns};
use drydock_drain::stand_in::server_service;
use drydock_machinery::names::API_SERVICE;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::api::ListParams;
use kube::{Client, ResourceExt};
use tokio::time::{Instant, timeout};

use crate::runtime::api::{Error, call};
use crate::runtime::informer::Store;
use crate::runtime::sync::lock;

/// How long a result is reused while none of Drydock's pods changes.
pub(crate) const MAX_AGE: Duration = Duration::from_secs(30);
/// How long a result is reused if reading the pods or a volume failed, and a retry may help.
const RETRY: Duration = Duration::from_secs(2);
/// The timeout for each part of a lookup. It limits how long the lookup delays the drain of other pods.
const DEADLINE: Duration = Duration::from_secs(5);
/// Drydock's assumed namespace, if the `APIService` names none and this process does not know a namespace of its own.
const DEFAULT_NAMESPACE: &str = "drydock-system";

/// Which pods are Drydock's.
#[derive(Debug, Clone, Default, Hash)]
pub(crate) struct OwnPodScope {
    /// Drydock's namespaces, each with the selector of drydock-apiserver's Service. The selector is empty if that Service is
    /// unknown, or is in another namespace.
    pub namespaces: BTreeMap<String, BTreeMap<String, String>>,
    /// Whether Drydock depends on cluster DNS, so that the DNS pods count as its own. Also true if Drydock's pods could not be
    /// listed.
    pub has_dns: bool,
}

impl OwnPodScope {
    /// Whether a pod with this namespace and these labels is Drydock's.
    pub(crate) fn contains(&self, namespace: &str, labels: &BTreeMap<String, String>) -> bool {
        self.namespaces
            .get(namespace)
            .is_some_and(|selector| is_own(labels, selector))
            || (self.has_dns && is_dns(namespace, labels))
    }
}

/// Whether the pod belongs to cluster DNS.
pub(crate) fn is_dns(namespace: &str, labels: &BTreeMap<String, String>) -> bool {
    namespace == DNS_NAMESPACE && labels.get(DNS_LABEL.0).is_some_and(|value| value == DNS_LABEL.1)
}

/// Drydock's own pods and their volumes, as one lookup has read them.
#[derive(Debug, Default)]
pub(crate) struct OwnPodInventory {
    /// Which pods are Drydock's.
    pub scope: OwnPodScope,
    /// Drydock's pods that have neither succeeded nor failed.
    pub pods: Vec<Pod>,
    /// The volumes that could be read.
    pub volumes: Volumes,
    /// Why the pods cannot be read, if a retry will not help.
    pub failure: Option<String>,
    /// Whether reading the pods or a volume failed, and a retry may help.
    pub is_incomplete: bool,
}

impl OwnPodInventory {
    /// How long this result may be reused while none of Drydock's pods changes.
    pub(crate) fn max_age(&self) -> Duration {
        if self.is_incomplete { RETRY } else { MAX_AGE }
    }

    /// A view of where Drydock's pods can run among `nodes`. `about_to_cordon` names the nodes that are about to be cordoned.
    pub(crate) fn placement<'a>(&'a self, nodes: &[&'a Node], about_to_cordon: &[&'a str]) -> Placement<'a> {
        Placement::new(nodes, about_to_cordon, &self.pods, &self.volumes)
    }
}

/// The UIDs and resource versions of pods.
type PodVersions = BTreeSet<(String, Option<String>)>;

/// Reads the inventory, and caches it.
pub(crate) struct OwnPodLookup {
    host: Client,
    pods: Store<crate::cache::pod::Pod>,
    namespace: Option<String>,
    last: Mutex<Option<(Instant, PodVersions, Arc<OwnPodInventory>)>>,
}

impl std::fmt::Debug for OwnPodLookup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OwnPodLookup")
    }
}

impl OwnPodLookup {
    /// Creates a lookup. `namespace` is the namespace of this process's service account; `None` with `--kubeconfig`.
    pub(crate) fn new(host: Client, pods: Store<crate::cache::pod::Pod>, namespace: Option<String>) -> Self {
        Self {
            host,
            pods,
            namespace,
            last: Mutex::default(),
        }
    }

    /// The inventory. It is read again if it has expired, or if the pod cache shows a change to one of Drydock's pods.
    pub(crate) async fn read(&self) -> Arc<OwnPodInventory> {
        let last = lock(&self.last).clone();
        let mut scope = OwnPodScope::default();
        if let Some((at, versions, inventory)) = last {
            if at.elapsed() < inventory.max_age() && versions == self.versions(&inventory.scope) {
                return inventory;
            }
            scope.clone_from(&inventory.scope);
        }
        // On an error, go on with the namespaces that are already known: the APIService may be missing while drydock-apiserver is
        // down.
        if let Err(error) = with_deadline(self.locate(&mut scope)).await {
            tracing::debug!(%error, "cannot read Drydock's APIService or Service");
        }
        let assumed = scope.namespaces.is_empty().then_some(DEFAULT_NAMESPACE);
        if let Some(namespace) = self.namespace.as_deref().or(assumed) {
            scope.namespaces.entry(namespace.to_owned()).or_default();
        }
        let versions = self.versions(&scope);
        let mut inventory = OwnPodInventory {
            scope,
            ..OwnPodInventory::default()
        };
        if !versions.is_empty() {
            self.fill(&mut inventory).await;
        }
        let inventory = Arc::new(inventory);
        *lock(&self.last) = Some((Instant::now(), versions, Arc::clone(&inventory)));
        inventory
    }

    fn versions(&self, scope: &OwnPodScope) -> PodVersions {
        let namespaces = scope.namespaces.keys().map(String::as_str);
        namespaces
            .chain(scope.has_dns.then_some(DNS_NAMESPACE))
            .flat_map(|namespace| self.pods.in_namespace(namespace))
            .filter(|pod| scope.contains(pod.as_ref().namespace(), pod.as_ref().labels()))
            .map(|pod| {
                (
                    pod.as_ref().uid().to_owned(),
                    pod.metadata.resource_version.clone(),
                )
            })
            .collect()
    }

    async fn locate(&self, scope: &mut OwnPodScope) -> Result<(), Error> {
        let registered = call(Api::<APIService>::all(self.host.clone()).get(API_SERVICE)).await?;
        let reference = registered.spec.and_then(|spec| spec.service);
        let Some((namespace, name)) = reference.and_then(|service| service.namespace.zip(service.name))
        else {
            return Ok(());
        };
        let services: Api<Service> = Api::namespaced(self.host.clone(), &namespace);
        scope.namespaces.retain(|known, _| *known == namespace);
        let selector = scope.namespaces.entry(namespace).or_default();
        *selector = call(services.get(server_service(&name)))
            .await?
            .spec
            .and_then(|spec| spec.selector)
            .unwrap_or_default();
        Ok(())
    }

    async fn fill(&self, inventory: &mut OwnPodInventory) {
        match with_deadline(self.list(&mut inventory.scope)).await {
            Ok(pods) => inventory.pods = pods,
            Err(error) => {
                tracing::warn!(%error, "cannot read Drydock's own pods; drains leave them in place");
                inventory.scope.has_dns = true;
                inventory.is_incomplete = !is_permanent(&error);
                inventory.failure = is_permanent(&error).then(|| error.to_string());
            }
        }
        let claims: BTreeSet<_> = inventory.pods.iter().flat_map(claims).collect();
        let reads: Vec<_> = claims
            .iter()
            .map(|claim| with_deadline(self.volume(claim)))
            .collect();
        let volumes = futures_util::future::join_all(reads).await;
        for (claim, volume) in claims.into_iter().zip(volumes) {
            match volume {
                Ok(volume) => inventory.volumes.extend(volume.map(|volume| (claim, volume))),
                Err(error) => {
                    tracing::warn!(claim = claim.1, %error, "cannot read a volume; drains leave its pod in place");
                    inventory.is_incomplete |= !is_permanent(&error);
                }
            }
        }
    }

    async fn list(&self, scope: &mut OwnPodScope) -> Result<Vec<Pod>, Error> {
        let api = |namespace: &str| Api::<Pod>::namespaced(self.host.clone(), namespace);
        let mut pods = Vec::new();
        for (namespace, selector) in &scope.namespaces {
            let listed = call(api(namespace).list(&ListParams::default())).await?;
            pods.extend(listed.into_iter().filter(|pod| is_own(pod.labels(), selector)));
        }
        scope.has_dns = pods.iter().any(needs_dns);
        if scope.has_dns {
            let dns = ListParams::default().labels(&format!("{}={}", DNS_LABEL.0, DNS_LABEL.1));
            pods.extend(call(api(DNS_NAMESPACE).list(&dns)).await?);
        }
        pods.retain(|pod| {
            let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
            !matches!(phase, Some("Succeeded" | "Failed"))
        });
        Ok(pods)
    }

    /// The volume of a PVC; `None` while the PVC has no `spec.volumeName`.
    async fn volume(&self, (namespace, name): &(String, String)) -> Result<Option<PersistentVolume>, Error> {
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(self.host.clone(), namespace);
        match call(claims.get(name))
            .await?
            .spec
            .and_then(|spec| spec.volume_name)
        {
            Some(volume) => call(Api::all(self.host.clone()).get(&volume)).await.map(Some),
            None => Ok(None),
        }
    }
}

fn is_permanent(error: &Error) -> bool {
    error
        .status()
        .is_some_and(|status| matches!(status.code, 403 | 404))
}

fn with_deadline<T>(calls: impl Future<Output = Result<T, Error>>) -> impl Future<Output = Result<T, Error>> {
    let calls = timeout(DEADLINE, Box::pin(calls));
    async { calls.await.unwrap_or(Err(Error::Timeout(DEADLINE))) }
}
