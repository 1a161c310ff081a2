//! The distance between the revisions of a store and those of its etcd.
//!
//! Revisions must not go back when a store migrates here, and etcd's own can only be raised while all its members are stopped.
//! So a migrated or imported store adds a constant, which its marker holds. Only `store`, the end of a watch and an export convert: all
//! other modules count as etcd does.

use crate::{
    At, CompactionRevisions, Entry, Event, Found, Outcome, Revision, Scan, Signal, StoreError, Transaction,
    Write,
};

/// What a store adds to etcd's revisions; 0 unless it was migrated or imported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Offset(pub(super) u64);

impl Offset {
    /// The store's revision for one of etcd.
    pub(super) fn up(self, revision: Revision) -> Revision {
        Revision(revision.0.saturating_add(self.0))
    }

    /// etcd's revision for one of the store. Those from before the migration become 0, which is never served and no key has.
    pub(super) fn down(self, revision: Revision) -> Revision {
        Revision(revision.0.saturating_sub(self.0))
    }

    pub(super) fn at(self, at: At) -> At {
        match at {
            At::Latest => At::Latest,
            At::Exactly(revision) => At::Exactly(self.down(revision)),
        }
    }

    pub(super) fn transaction(self, mut transaction: Transaction) -> Transaction {
        if let Write::Update { base, .. } | Write::Delete { base } = &mut transaction.write {
            *base = self.down(*base);
        }
        transaction
    }

    pub(super) fn entry(self, entry: Entry) -> Entry {
        Entry {
            value: entry.value,
            created: self.up(entry.created),
            modified: self.up(entry.modified),
        }
    }

    pub(super) fn outcome(self, outcome: Outcome) -> Outcome {
        match outcome {
            Outcome::Committed { revision } => Outcome::Committed {
                revision: self.up(revision),
            },
            Outcome::Conflict { revision, current } => Outcome::Conflict {
                revision: self.up(revision),
                current: current.map(|entry| self.entry(entry)),
            },
        }
    }

    pub(super) fn found(self, found: Found) -> Found {
        Found {
            revision: self.up(found.revision),
            entry: found.entry.map(|entry| self.entry(entry)),
        }
    }

    pub(super) fn scan(self, scan: Scan) -> Scan {
        let entries = scan.entries.into_iter();
        Scan {
            revision: self.up(scan.revision),
            entries: entries.map(|(key, entry)| (key, self.entry(entry))).collect(),
            ..scan
        }
    }

    pub(super) fn signal(self, signal: Signal) -> Signal {
        match signal {
            Signal::Change(event) => Signal::Change(Event {
                revision: self.up(event.revision),
                new: event.new.map(|entry| self.entry(entry)),
                old: event.old.map(|entry| self.entry(entry)),
                ..event
            }),
            Signal::Progress(revision) => Signal::Progress(self.up(revision)),
            Signal::Compacted(revision) => Signal::Compacted(self.up(revision)),
        }
    }

    pub(super) fn compaction_revisions(
        self,
        compaction_revisions: CompactionRevisions,
    ) -> CompactionRevisions {
        CompactionRevisions {
            listable_from: self.up(compaction_revisions.listable_from),
            watchable_from: self.up(compaction_revisions.watchable_from),
        }
    }

    /// The error of a request for the state `at`.
    pub(super) fn error(self, error: StoreError, at: At) -> StoreError {
        let asked = |requested| match at {
            At::Latest => self.up(requested),
            At::Exactly(revision) => revision,
        };
        match error {
            StoreError::Compacted {
                requested,
                compaction_revision,
            } => StoreError::Compacted {
                requested: asked(requested),
                compaction_revision: self.up(compaction_revision),
            },
            StoreError::Future { requested, current } => StoreError::Future {
                requested: asked(requested),
                current: self.up(current),
            },
            error => error,
        }
    }
}
