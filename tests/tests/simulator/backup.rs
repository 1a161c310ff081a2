//! Backs up and restores Drydock's own objects. Pods and nodes stay as they are, since a cluster keeps those elsewhere.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, anyhow, ensure};
use drydock_apiserver::registry::restored::annotate_restored;
use drydock_storage::{At, Entry, Key, KeyRange, Outcome, Page, Store as _, Transaction};

use crate::runtime::now;
use crate::server::Server;

const KINDS: [&str; 4] = [
    "EvictionHook",
    "EvictionRequest",
    "NodeMaintenance",
    "NodeRollout",
];

pub(crate) struct Backup(BTreeMap<Key, Entry>);

impl Backup {
    pub(crate) async fn take(server: &Server) -> Result<Self> {
        let mut entries = BTreeMap::new();
        for resource in server.resources.iter().filter(|one| KINDS.contains(&one.kind)) {
            let (group, plural) = resource.key_prefix();
            let all = Page {
                limit: 1000,
                ..Page::default()
            };
            let scan = server
                .store
                .scan(&KeyRange::resource(group, plural), At::Latest, all)
                .await?;
            entries.extend(scan.entries);
        }
        Ok(Self(entries))
    }

    /// Annotates the unfinished objects, as `drydock-apiserver storage restore` does.
    pub(crate) async fn restore(self, server: &Server) -> Result<()> {
        let (Self(mut present), mut transactions) = (Self::take(server).await?, Vec::new());
        for (key, entry) in self.0 {
            let mut resources = server.resources.iter();
            let resource = resources.find(|one| one.key_prefix() == (key.group(), key.resource()));
            let resource = resource.context("the resource of a key")?;
            let value = resource.decode(&entry.value).and_then(|mut object| {
                annotate_restored(resource.kind, &mut object, now());
                resource.encode(&object)
            });
            let value = value.map_err(|error| anyhow!("{key}: {error:?}"))?;
            transactions.push(match present.remove(&key) {
                Some(newer) => Transaction::update(key, newer.modified, value),
                None => Transaction::create(key, value),
            });
        }
        let newer = present.into_iter();
        transactions.extend(newer.map(|(key, entry)| Transaction::delete(key, entry.modified)));
        for transaction in transactions {
            let outcome = server.store.transact(transaction).await?;
            ensure!(matches!(outcome, Outcome::Committed { .. }), "{outcome:?}");
        }
        Ok(())
    }
}
