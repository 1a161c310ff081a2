//! Removes the objects of namespaces that were deleted while Kubernetes could not reach this server.
//!
//! For each namespace with objects, this module stores a record of the namespace's UID and the cluster's UID. If the namespace is
//! gone or has another UID, its objects are removed regardless of finalizers; `remove_objects` names the exceptions.
//!
//! Objects are kept if there is no record (earlier releases wrote none), or if the record is from another cluster. Such objects
//! then count as belonging to the existing namespace of that name, or to the next one that is created.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use drydock_client::GROUP;
use drydock_proto::kinds::evictionhook;
use drydock_storage::{
    At, Corrupted, Entry, Key, KeyRange, Outcome, Page, Removable, Revision, Store, StoreError, Transaction,
    Value,
};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;

use super::namespace_lifecycle::{namespace_not_read, read_namespace};
use super::rule::is_write_of_kind;
use crate::error::ApiError;
use crate::host::Host;
use crate::registry::admission::{Operation, WriteAttributes};
use crate::registry::part::ObjectPart;
use crate::registry::resource::Resource;

/// The resource name in the storage keys of the records. The API does not serve this resource.
const RECORDS_RESOURCE: &str = "namespacerecords";
/// The namespace whose UID identifies a cluster: it [cannot be deleted][lifecycle].
///
/// [lifecycle]: https://github.com/kubernetes/apiserver/blob/v0.37.2/pkg/admission/plugin/namespace/lifecycle/admission.go
const CLUSTER_NAMESPACE: &str = "kube-system";
const SWEEP_PERIOD: Duration = Duration::from_secs(10);
const PAGE_SIZE: usize = 500;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct NamespaceRecord {
    cluster: String,
    namespace: String,
}

impl NamespaceRecord {
    fn of(entry: &Entry) -> Option<Self> {
        serde_json::from_slice(&entry.value.bytes).ok()
    }

    fn to_value(&self) -> Value {
        Value {
            bytes: serde_json::json!(self).to_string().into(),
            form: "record".into(),
            splice_offset: 0,
        }
    }
}

/// Clears the cluster's UID in a namespace record that is restored from a backup. `None` if the value is not such a record, or
/// has no cluster UID.
///
/// The record then counts as being from another cluster. So the restored objects are kept, even if their namespace was recreated
/// after the backup.
pub fn restored_record(key: &Key, value: &Value) -> Option<Value> {
    if (key.group(), key.resource()) != (GROUP, RECORDS_RESOURCE) {
        return None;
    }
    let stored: NamespaceRecord = serde_json::from_slice(&value.bytes).ok()?;
    let restored = NamespaceRecord {
        cluster: String::new(),
        namespace: stored.namespace,
    };
    (!stored.cluster.is_empty()).then(|| restored.to_value())
}

/// The part of [`NamespaceRecords`] that admission uses, without the store's type parameter.
pub trait NamespaceGuard: Send + Sync {
    /// Removes the objects left by a deleted namespace with the same name as the write's namespace. The write could otherwise
    /// conflict with those objects, or update them.
    ///
    /// Applies to creates of any namespaced kind, and to updates of EvictionHooks. Does nothing for a dry run.
    ///
    /// # Errors
    /// A call to kube-apiserver fails, or the store cannot be read or written.
    fn before_write<'a>(&'a self, write: &'a WriteAttributes<'a>) -> BoxFuture<'a, Result<(), ApiError>>;
}

/// Keeps the stored record of each namespace's UID up to date, and removes the objects of deleted namespaces.
pub struct NamespaceRecords<S: Store> {
    store: S,
    host: Arc<dyn Host>,
    resources: Vec<Arc<Resource>>,
    /// One cell for each namespace name and UID. The cell is set once the namespace's record is up to date, so that later creates
    /// need not read the record and the Namespace again.
    reconciled: Mutex<ReconciledNamespaces>,
}

type ReconciledNamespaces = HashMap<(String, String), Arc<OnceCell<()>>>;

impl<S: Store> NamespaceRecords<S> {
    /// Tracks the objects of those `resources` that are namespaced. Removes nothing unless `host` implements
    /// [`Host::namespace_uid`].
    pub fn new(store: S, host: Arc<dyn Host>, resources: &[Arc<Resource>]) -> Self {
        Self {
            store,
            host,
            resources: resources
                .iter()
                .filter(|one| one.is_namespaced())
                .cloned()
                .collect(),
            reconciled: Mutex::default(),
        }
    }

    /// Removes the objects of deleted namespaces at startup and then every `SWEEP_PERIOD`, until `stopped` fires.
    pub async fn run(self: Arc<Self>, stopped: CancellationToken) {
        let sweeps = async {
            let mut has_adopted = false;
            loop {
                let Some(cluster) = self.host.namespace_uid(CLUSTER_NAMESPACE) else {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    continue;
                };
                match self.sweep(&cluster, !has_adopted).await {
                    Ok(()) => has_adopted = true,
                    Err(error) => tracing::warn!(%error, "cannot remove the objects of deleted namespaces"),
                }
                tokio::time::sleep(SWEEP_PERIOD).await;
            }
        };
        stopped.run_until_cancelled(sweeps).await;
    }

    /// Reconciles each namespace whose record is unreadable or differs from the namespace cache. Leaves a record from another
    /// cluster alone while the cache has no namespace of that name.
    ///
    /// With `adopt`, also creates records for namespaces that have objects but no record. A failure in one namespace does not
    /// skip the others.
    pub(crate) async fn sweep(&self, cluster: &str, adopt: bool) -> Result<(), ApiError> {
        self.lock_reconciled()
            .retain(|(name, uid), _| self.host.namespace_uid(name).as_ref() == Some(uid));
        let mut due = BTreeSet::new();
        for resource in self.resources.iter().filter(|_| adopt) {
            let (group, plural) = resource.key_prefix();
            let note = |key: Key, _| due.extend([key.namespace().to_owned()]);
            self.scan(&KeyRange::resource(group, plural), note).await?;
        }
        let compare = |key: Key, entry: Option<Entry>| {
            let is_current = match (
                entry.as_ref().and_then(NamespaceRecord::of),
                self.host.namespace_uid(key.name()),
            ) {
                (Some(record), Some(uid)) => record.cluster == cluster && record.namespace == uid,
                (Some(record), None) => record.cluster != cluster,
                (None, _) => false,
            };
            if is_current {
                due.remove(key.name());
            } else {
                due.insert(key.name().to_owned());
            }
        };
        self.scan(&KeyRange::resource(GROUP, RECORDS_RESOURCE), compare)
            .await?;
        let mut result = Ok(());
        for namespace in due {
            result = result.and(self.reconcile_namespace(cluster, &namespace).await);
        }
        result
    }

    /// Brings a namespace's record up to date. If the record is from this cluster, and the namespace was deleted or recreated
    /// since, first removes the namespace's old objects.
    async fn reconcile_namespace(&self, cluster: &str, namespace: &str) -> Result<(), ApiError> {
        let key = Key::new(GROUP, RECORDS_RESOURCE, "", namespace)
            .map_err(|error| ApiError::internal("the namespace has no valid key").because(error))?;
        // Read the record before the Namespace. If their UIDs then differ, the record must be the outdated one.
        let found = match self.store.get(&key).await {
            // Delete a record that is corrupt or cannot be decrypted. No user could repair it, and without a record the
            // namespace's objects are kept.
            Err(StoreError::Corrupt { .. } | StoreError::Sealed { .. }) => {
                self.store
                    .remove_corrupted(&key, Removable::CorruptedOrSealed)
                    .await?;
                self.store.get(&key).await?
            }
            found => found?,
        };
        let live = match read_namespace(&*self.host, namespace).await? {
            None => None,
            Some(object) => Some(NamespaceRecord {
                cluster: cluster.to_owned(),
                namespace: text(&object, "/metadata/uid")
                    .ok_or_else(|| ApiError::internal("the namespace has no UID"))?,
            }),
        };
        let stored = found.entry.as_ref().and_then(NamespaceRecord::of);
        if stored == live {
            return Ok(());
        }
        if stored.is_some_and(|stored| stored.cluster == cluster) {
            self.remove_objects(namespace, found.revision, live.is_some())
                .await?;
        }
        let value = live.as_ref().map(NamespaceRecord::to_value);
        let transaction = match (found.entry, value) {
            (None, None) => return Ok(()),
            (None, Some(value)) => Transaction::create(key, value),
            (Some(old), None) => Transaction::delete(key, old.modified),
            (Some(old), Some(value)) => Transaction::update(key, old.modified, value),
        };
        // Ignore a conflict: it means that another request or replica has already updated the record.
        self.store.transact(transaction).await?;
        Ok(())
    }

    /// Removes the namespace's objects that existed at revision `until`, at which the outdated record was read. The following are
    /// kept:
    ///
    /// - newer objects, because they may belong to a new namespace of the same name;
    /// - in a recreated namespace, EvictionRequests whose pod exists;
    /// - objects that cannot be read.
    async fn remove_objects(
        &self,
        namespace: &str,
        until: Revision,
        is_recreated: bool,
    ) -> Result<(), ApiError> {
        for resource in &self.resources {
            let (group, plural) = resource.key_prefix();
            let mut old = Vec::new();
            let note = |key, entry: Option<Entry>| {
                old.extend(
                    entry
                        .filter(|entry| entry.created <= until)
                        .map(|entry| (key, entry)),
                );
            };
            self.scan(&KeyRange::namespace(group, plural, namespace), note)
                .await?;
            for (key, entry) in old {
                if is_recreated && self.has_pod(resource, namespace, &entry).await? {
                    continue;
                }
                let mut base = entry.modified;
                loop {
                    match self
                        .store
                        .transact(Transaction::delete(key.clone(), base))
                        .await?
                    {
                        Outcome::Conflict {
                            current: Some(newer), ..
                        } if newer.created <= until => base = newer.modified,
                        Outcome::Conflict { .. } => break,
                        Outcome::Committed { .. } => {
                            tracing::info!(%key, "removed an object of a namespace that was deleted");
                            break;
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Whether the object is an EvictionRequest whose target pod exists, by name and UID. That pod is in the new namespace, so
    /// the EvictionRequest belongs there too: an earlier release, or a server with a stale cache, accepted it without updating
    /// the namespace's record.
    async fn has_pod(&self, resource: &Resource, namespace: &str, entry: &Entry) -> Result<bool, ApiError> {
        let object = resource.decode(&entry.value).unwrap_or_default();
        let Some(name) = text(&object, "/spec/target/pod/name") else {
            return Ok(false);
        };
        let pod = self
            .host
            .pod(namespace, &name)
            .await
            .map_err(namespace_not_read)?;
        Ok(pod.is_some_and(|pod| text(&pod, "/metadata/uid") == text(&object, "/spec/target/pod/uid")))
    }

    /// Visits every key of a range, with its entry if that can be read.
    async fn scan(
        &self,
        range: &KeyRange,
        mut visit: impl FnMut(Key, Option<Entry>),
    ) -> Result<(), StoreError> {
        let mut after = String::new();
        loop {
            let page = Page {
                after: after.clone(),
                limit: PAGE_SIZE,
                corrupted: Corrupted::SetApart,
            };
            let scan = self.store.scan(range, At::Latest, page).await?;
            let read = scan.entries.into_iter().map(|(key, entry)| (key, Some(entry)));
            for (key, entry) in read.chain(scan.corrupted.into_iter().map(|(key, _)| (key, None))) {
                after = after.max(key.as_str().to_owned());
                visit(key, entry);
            }
            if !scan.more {
                return Ok(());
            }
        }
    }

    fn lock_reconciled(&self) -> MutexGuard<'_, ReconciledNamespaces> {
        self.reconciled.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<S: Store> NamespaceGuard for NamespaceRecords<S> {
    fn before_write<'a>(&'a self, write: &'a WriteAttributes<'a>) -> BoxFuture<'a, Result<(), ApiError>> {
        async move {
            // For an EvictionHook, check updates as well as creates, and bypass the namespace cache. A server-side apply could
            // update a hook left by the deleted namespace, and no field of a hook shows which namespace UID it was created under.
            let is_hook = is_write_of_kind(write, &evictionhook::KIND)
                && write.part == ObjectPart::Main
                && write.object.is_some();
            if write.namespace.is_empty()
                || write.dry_run
                || !(is_hook || write.operation == Operation::Create)
            {
                return Ok(());
            }
            let Some(cluster) = self.host.namespace_uid(CLUSTER_NAMESPACE) else {
                return Ok(());
            };
            let reconcile = || self.reconcile_namespace(&cluster, write.namespace).boxed();
            let Some(uid) = self.host.namespace_uid(write.namespace).filter(|_| !is_hook) else {
                return reconcile().await;
            };
            let cell = Arc::clone(
                self.lock_reconciled()
                    .entry((write.namespace.to_owned(), uid))
                    .or_default(),
            );
            cell.get_or_try_init(reconcile).await.copied()
        }
        .boxed()
    }
}

fn text(object: &serde_json::Value, pointer: &str) -> Option<String> {
    Some(object.pointer(pointer)?.as_str()?.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_record_belongs_to_no_cluster() {
        let record = |cluster: &str| {
            NamespaceRecord {
                cluster: cluster.to_owned(),
                namespace: "uid".to_owned(),
            }
            .to_value()
        };
        let restored =
            |resource, value| restored_record(&Key::new(GROUP, resource, "", "shop").unwrap(), &value);
        assert_eq!(
            restored(RECORDS_RESOURCE, record("here")).unwrap().bytes,
            record("").bytes
        );
        assert!(restored(RECORDS_RESOURCE, record("")).is_none());
        assert!(restored("nodemaintenances", record("here")).is_none());
    }
}
