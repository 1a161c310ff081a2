//! The store that a server runs on: RocksDB or etcd, whichever the configuration chooses, or one in memory.

use std::path::Path;
use std::time::Duration;

use drydock_storage::etcd::{EtcdEvents, EtcdNotice, EtcdStore};
use drydock_storage::memory::{MemoryEvents, MemoryStore};
use drydock_storage::rocks::{RocksEvents, RocksStore};
use drydock_storage::{
    At, CompactionRevisions, Events, Found, Health, Key, KeyRange, Outcome, Page, Removable, Revision, Scan,
    Signal, Store, StoreError, Transaction,
};
use prometheus_client::registry::Registry;
use tokio::sync::broadcast;

use super::{Backend, BackupError, BackupReport};

#[derive(Clone)]
pub enum ServerStore {
    /// Embedded RocksDB, in the data directory.
    Rocks(RocksStore),
    Etcd(EtcdStore),
    /// In memory, without files or threads. No flag selects it: it is for tests and simulations.
    Memory(MemoryStore),
}

/// The event stream of a watch on a [`ServerStore`].
pub enum ServerEvents {
    /// From RocksDB.
    Rocks(RocksEvents),
    /// From etcd.
    Etcd(EtcdEvents),
    /// From the store in memory.
    Memory(MemoryEvents),
}

/// Evaluates `$call` with the concrete store inside a [`ServerStore`].
macro_rules! of {
    ($self:expr, $store:ident => $call:expr) => {
        match $self {
            ServerStore::Rocks($store) => $call,
            ServerStore::Etcd($store) => $call,
            ServerStore::Memory($store) => $call,
        }
    };
}

impl Store for ServerStore {
    type Events = ServerEvents;

    async fn transact(&self, transaction: Transaction) -> Result<Outcome, StoreError> {
        of!(self, store => store.transact(transaction).await)
    }

    fn check_room(&self, transaction: &Transaction) -> Result<(), StoreError> {
        of!(self, store => store.check_room(transaction))
    }

    async fn transact_many(&self, transactions: Vec<Transaction>) -> Vec<Result<Outcome, StoreError>> {
        of!(self, store => store.transact_many(transactions).await)
    }

    async fn get(&self, key: &Key) -> Result<Found, StoreError> {
        of!(self, store => store.get(key).await)
    }

    async fn scan(&self, range: &KeyRange, at: At, page: Page) -> Result<Scan, StoreError> {
        of!(self, store => store.scan(range, at, page).await)
    }

    async fn remove_corrupted(&self, key: &Key, which: Removable) -> Result<Outcome, StoreError> {
        of!(self, store => store.remove_corrupted(key, which).await)
    }

    async fn watch(&self, range: &KeyRange, first: Revision) -> Result<ServerEvents, StoreError> {
        match self {
            Self::Rocks(store) => store.watch(range, first).await.map(ServerEvents::Rocks),
            Self::Etcd(store) => store.watch(range, first).await.map(ServerEvents::Etcd),
            Self::Memory(store) => store.watch(range, first).await.map(ServerEvents::Memory),
        }
    }

    async fn is_stale(&self, key: &Key, at: Revision) -> Result<bool, StoreError> {
        of!(self, store => store.is_stale(key, at).await)
    }

    async fn current_revision(&self) -> Result<Revision, StoreError> {
        of!(self, store => store.current_revision().await)
    }

    fn request_progress(&self) {
        of!(self, store => store.request_progress());
    }

    async fn compact(&self, through: Revision) -> Result<(), StoreError> {
        of!(self, store => store.compact(through).await)
    }

    fn compaction_revisions(&self) -> CompactionRevisions {
        of!(self, store => store.compaction_revisions())
    }

    fn health(&self) -> Health {
        of!(self, store => store.health())
    }

    async fn close(&self, grace: Duration) -> Result<(), StoreError> {
        of!(self, store => store.close(grace).await)
    }
}

impl Events for ServerEvents {
    async fn next(&mut self) -> Option<Signal> {
        match self {
            Self::Rocks(events) => events.next().await,
            Self::Etcd(events) => events.next().await,
            Self::Memory(events) => events.next().await,
        }
    }
}

impl Backend for ServerStore {
    fn register_metrics(&self, registry: &mut Registry) {
        of!(self, store => store.register_metrics(registry));
    }

    fn identity(&self) -> Option<uuid::Uuid> {
        of!(self, store => store.identity())
    }

    fn member_notices(&self) -> Option<broadcast::Receiver<EtcdNotice>> {
        of!(self, store => Backend::member_notices(store))
    }

    fn external_backup_hint(&self) -> Option<&'static str> {
        of!(self, store => store.external_backup_hint())
    }

    fn last_backup(&self, directory: &Path) -> Result<Option<jiff::Timestamp>, BackupError> {
        of!(self, store => store.last_backup(directory))
    }

    fn back_up(&self, folder: &Path, keep: usize) -> Result<BackupReport, BackupError> {
        of!(self, store => store.back_up(folder, keep))
    }

    fn back_up_incrementally(&self, folder: &Path, keep: usize) -> Result<BackupReport, BackupError> {
        of!(self, store => store.back_up_incrementally(folder, keep))
    }
}
