//! Which volumes are attached to a node. `status.volumesAttached` of the node cannot tell: Kubernetes removes a volume
//! from it before the detach begins.
//! <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/controller/volume/attachdetach/reconciler/reconciler.go#L249-L276>

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Mutex};

use drydock_connect::objects::Api;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::ListParams;
use kube::{Client, ResourceExt};

use crate::cache::decoding::decode_parts;
use crate::cache::pod::Pod;
use crate::cache::stores::Cached;
use crate::registry::Registry;
use crate::runtime::api::{Error, for_each_listed};
use crate::runtime::informer::{Change, Store};
use crate::runtime::sync::lock;

/// `AttachmentWatchProgress::departures` is cleared when it reaches this size. That is safe but costly: for a node that is
/// missing from that map, the controller has to list all attachments of the cluster.
const MAX_DEPARTURES: usize = 10_000;

/// The names of the attached volumes, by node and attachment.
#[derive(Debug, Default)]
pub(super) struct Attachments(BTreeMap<(String, String), String>);

impl Attachments {
    /// All attachments, by a consistent read.
    pub(super) async fn read(host: &Client) -> Result<Self, Error> {
        let mut all = Self::default();
        let api: Api<VolumeAttachment> = Api::all(host.clone());
        for_each_listed(&api, ListParams::default(), |one| all.apply(None, Some(&one))).await?;
        Ok(all)
    }

    fn apply(&mut self, old: Option<&VolumeAttachment>, new: Option<&VolumeAttachment>) {
        let key = |one: &VolumeAttachment| (one.spec.node_name.clone(), one.name_any());
        if let Some(old) = old {
            self.0.remove(&key(old));
        }
        if let Some(new) = new
            && new.status.as_ref().is_some_and(|status| status.attached)
        {
            let volume = new.spec.source.persistent_volume_name.clone();
            self.0.insert(key(new), volume.unwrap_or_else(|| new.name_any()));
        }
    }

    /// The volumes that are attached to the node, in a stable order.
    pub(super) fn of(&self, node: &str) -> Vec<String> {
        let from_node = self.0.range((node.to_owned(), String::new())..);
        let of_node = from_node.take_while(|(key, _)| key.0 == node);
        of_node.map(|(_, volume)| volume.clone()).collect()
    }
}

/// Tracks whether the watch of attachments is known to have delivered all attachments of a node. The API cannot select
/// attachments by node, so the alternative is to list those of the whole cluster.
///
/// A watch delivers changes in order. Suppose that the watch shows a detach, on any node, that began after this node's last pod
/// with a PVC started to terminate. Then the watch has also shown all attachments of this node's pods, because those are older.
/// The detach of that last pod's own volume normally provides this proof.
#[derive(Debug, Default)]
struct AttachmentWatchProgress {
    /// The latest `deletionTimestamp` of an attachment that the watch has delivered.
    last_detach: Option<Timestamp>,
    /// By node: when the controller last saw a pod with a PVC leave. A pod leaves when it starts terminating, finishes, or
    /// disappears.
    departures: HashMap<String, Timestamp>,
}

impl AttachmentWatchProgress {
    fn pod_changed(&mut self, change: &Change<Pod>, now: Timestamp) {
        let is_staying = |pod: &&Arc<Pod>| !pod.is_terminating() && !pod.is_terminal();
        if let Some(old) = change.old.as_ref().filter(is_staying)
            && !change.new.iter().any(|new| is_staying(&new))
            && old.claims().next().is_some()
        {
            if self.departures.len() >= MAX_DEPARTURES {
                self.departures.clear();
            }
            self.departures
                .extend(old.spec.node_name.clone().map(|node| (node, now)));
        }
    }

    fn has_caught_up(&self, node: &str) -> bool {
        // Compare whole seconds, because a `deletionTimestamp` has no finer resolution.
        let times = self.last_detach.zip(self.departures.get(node));
        times.is_some_and(|(detach, departure)| detach.as_second() >= departure.as_second())
    }
}

/// Caches the attached volumes of each node, and the cluster's PVCs. The PVCs show which volumes a pod uses.
#[derive(Debug)]
pub(super) struct VolumeCache {
    attachments: Store<VolumeAttachment>,
    claims: Store<PersistentVolumeClaim>,
    attached: Mutex<Attachments>,
    progress: Mutex<AttachmentWatchProgress>,
}

impl VolumeCache {
    /// Starts watching `VolumeAttachment`s and PVCs. `changed` is called with the node's name whenever an attachment changes.
    pub(super) fn watch(
        registry: &mut Registry,
        changed: impl Fn(&str) + Send + Sync + 'static,
    ) -> Arc<Self> {
        let volumes = Arc::new(Self {
            attachments: registry.watch().store(),
            claims: registry.watch().store(),
            attached: Mutex::default(),
            progress: Mutex::default(),
        });
        let (this, clock) = (Arc::clone(&volumes), Arc::clone(&registry.context.clock));
        registry
            .informers
            .pods
            .add_handler(move |change: &Change<Pod>| lock(&this.progress).pod_changed(change, clock.now()));
        let this = Arc::clone(&volumes);
        registry
            .watch()
            .add_handler(move |change: &Change<VolumeAttachment>| {
                lock(&this.attached).apply(change.old.as_deref(), change.new.as_deref());
                let detaches = change
                    .states()
                    .filter_map(|one| one.metadata.deletion_timestamp.as_ref());
                if let Some(latest) = detaches.map(|time| time.0).max() {
                    let mut progress = lock(&this.progress);
                    progress.last_detach = progress.last_detach.max(Some(latest));
                }
                change.states().for_each(|one| changed(&one.spec.node_name));
            });
        volumes
    }

    /// Why the cache of attachments or of PVCs cannot be trusted, such as a watch that keeps failing; `None` if both can.
    pub(super) fn unavailable(&self) -> Option<String> {
        self.attachments
            .unavailable()
            .or_else(|| self.claims.unavailable())
    }

    /// The volumes that the cache shows as attached to the node, in a stable order.
    pub(super) fn attached_to(&self, node: &str) -> Vec<String> {
        lock(&self.attached).of(node)
    }

    /// [`Self::attached_to`], if the cache is known to have all attachments of the pods that have left the node.
    pub(super) fn confirmed(&self, node: &str) -> Option<Vec<String>> {
        let has_caught_up = lock(&self.progress).has_caught_up(node);
        has_caught_up.then(|| self.attached_to(node))
    }

    /// The volumes in `volumes` that no unfinished pod in `pods` uses.
    pub(super) fn unused<'a>(
        &self,
        mut volumes: Vec<String>,
        pods: impl Iterator<Item = &'a Pod>,
    ) -> Vec<String> {
        if !volumes.is_empty() {
            let used: HashSet<String> = pods
                .filter(|pod| !pod.is_terminal())
                .flat_map(|pod| {
                    pod.claims()
                        .filter_map(|name| self.claims.get(pod.namespace(), &name))
                })
                .filter_map(|claim| claim.spec.as_ref()?.volume_name.clone())
                .collect();
            volumes.retain(|volume| !used.contains(volume));
        }
        volumes
    }
}

fn keep_identity(metadata: &mut ObjectMeta) {
    *metadata = ObjectMeta {
        name: metadata.name.take(),
        namespace: metadata.namespace.take(),
        uid: metadata.uid.take(),
        resource_version: metadata.resource_version.take(),
        deletion_timestamp: metadata.deletion_timestamp.take(),
        ..ObjectMeta::default()
    };
}

impl Cached for VolumeAttachment {
    decode_parts!();

    fn trim(&mut self) {
        keep_identity(&mut self.metadata);
    }
}

impl Cached for PersistentVolumeClaim {
    decode_parts!();

    fn trim(&mut self) {
        keep_identity(&mut self.metadata);
        self.status = None;
        self.spec = self.spec.take().map(|spec| PersistentVolumeClaimSpec {
            volume_name: spec.volume_name,
            access_modes: spec.access_modes,
            ..PersistentVolumeClaimSpec::default()
        });
    }
}
