//! Which volumes are attached to a node. `status.volumesAttached` of the node cannot tell: Kubernetes removes a volume
//! from it before the detach begins.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, Mutex};

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;

use crate::cache::pod::Pod;
use crate::cache::stores::Cached;
use crate::registry::Registry;
use crate::runtime::informer::{Change, Store};
use crate::runtime::sync::lock;

/// The attached volumes, and the claims that name them.
#[derive(Debug)]
pub(super) struct Volumes {
    attachments: Store<VolumeAttachment>,
    claims: Store<PersistentVolumeClaim>,
    /// The name of the volume, by node and attachment.
    attached: Mutex<BTreeMap<(String, String), String>>,
}

impl Volumes {
    /// Watches both kinds. `changed` gets the node of each attachment that changes.
    pub(super) fn watch(
        registry: &mut Registry,
        changed: impl Fn(&str) + Send + Sync + 'static,
    ) -> Arc<Self> {
        let volumes = Arc::new(Self {
            attachments: registry.watch().store(),
            claims: registry.watch().store(),
            attached: Mutex::default(),
        });
        let this = Arc::clone(&volumes);
        registry
            .watch()
            .add_handler(move |change: &Change<VolumeAttachment>| {
                this.apply(change);
                change.states().for_each(|one| changed(&one.spec.node_name));
            });
        volumes
    }

    fn apply(&self, change: &Change<VolumeAttachment>) {
        let key = |one: &VolumeAttachment| (one.spec.node_name.clone(), one.name_any());
        let mut attached = lock(&self.attached);
        if let Some(old) = &change.old {
            attached.remove(&key(old));
        }
        if let Some(new) = &change.new
            && new.status.as_ref().is_some_and(|status| status.attached)
        {
            let volume = new.spec.source.persistent_volume_name.clone();
            attached.insert(key(new), volume.unwrap_or_else(|| new.name_any()));
        }
    }

    /// Why it is not known which volumes are attached, or to whom they belong.
    pub(super) fn unavailable(&self) -> Option<String> {
        self.attachments
            .unavailable()
            .or_else(|| self.claims.unavailable())
    }

    /// The volumes that are attached to the node, in a stable order.
    pub(super) fn attached_to(&self, node: &str) -> Vec<String> {
        let attached = lock(&self.attached);
        let of_node = attached
            .range((node.to_owned(), String::new())..)
            .take_while(|(key, _)| key.0 == node);
        of_node.map(|(_, volume)| volume.clone()).collect()
    }

    /// Those of them that none of its pods uses.
    pub(super) fn unused<'a>(&self, node: &str, pods: impl Iterator<Item = &'a Pod>) -> Vec<String> {
        let mut volumes = self.attached_to(node);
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
        ..ObjectMeta::default()
    };
}

impl Cached for VolumeAttachment {
    fn trim(&mut self) {
        keep_identity(&mut self.metadata);
    }
}

impl Cached for PersistentVolumeClaim {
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
