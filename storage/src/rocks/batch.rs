//! A batch: transactions that were checked and encoded one after the other, and are not durable yet.

use std::collections::HashMap;

use super::disk::column_families::{Meta, Step};
use super::parts::Parts;
use super::prepare::Prepared;
use super::state::index::{Index, Slot, conflict};
use crate::clock::Stopwatch;
use crate::record::{Committed, Place, finish_change, finish_state};
use crate::{CompactionRevisions, Entry, Event, EventKind, Key, Outcome, Revision, StoreError, Value};

/// The changes of a batch.
pub(crate) struct Batch {
    pub(crate) changed: HashMap<Key, Option<Slot>>,
    pub(crate) steps: Vec<Step>,
    pub(crate) events: Vec<Event>,
    /// The revision of its last event.
    pub(crate) revision: Revision,
    pub(crate) compaction: Option<Compaction>,
    at_ms: u64,
}

/// What a batch drops of history.
pub(crate) struct Compaction {
    /// Everything below this revision.
    pub(crate) below: Revision,
    /// When it was requested.
    pub(crate) since: Stopwatch,
}

/// The entry before the removal of a corrupted value.
fn unreadable(place: Place) -> Entry {
    Entry {
        value: Value::unreadable(),
        created: place.created,
        modified: place.modified,
    }
}

impl Batch {
    /// A batch on top of a published revision.
    pub(crate) fn new(published: Revision, at_ms: u64) -> Self {
        Self {
            changed: HashMap::new(),
            steps: Vec::new(),
            events: Vec::new(),
            revision: published,
            compaction: None,
            at_ms,
        }
    }

    /// What a key holds after the changes so far.
    fn slot<'a>(&'a self, index: &'a Index, key: &Key) -> Option<&'a Slot> {
        match self.changed.get(key) {
            Some(slot) => slot.as_ref(),
            None => index.slot(key),
        }
    }

    /// Checks a transaction and appends its write.
    pub(crate) fn apply(
        &mut self,
        parts: &Parts,
        index: &Index,
        prepared: Prepared,
    ) -> Result<Outcome, StoreError> {
        let found = self.slot(index, &prepared.key);
        if let Some(conflict) = conflict(&prepared.key, prepared.base, found, self.revision)? {
            return Ok(conflict);
        }
        parts.lifecycle.check_writable()?;
        let before = match found {
            None => None,
            Some(Slot::Whole(entry)) => Some(entry.clone()),
            Some(unread) if prepared.may_remove_corrupted => Some(unreadable(unread.place())),
            Some(unread) => return Err(unread.unread(&prepared.key)),
        };
        let event = self.append(parts, prepared, before)?;
        let revision = event.revision;
        let slot = event.new.clone().map(Slot::Whole);
        self.changed.insert(event.key.clone(), slot);
        self.events.push(event);
        self.revision = revision;
        Ok(Outcome::Committed { revision })
    }

    /// Appends the records of a write.
    fn append(
        &mut self,
        parts: &Parts,
        prepared: Prepared,
        before: Option<Entry>,
    ) -> Result<Event, StoreError> {
        let Prepared {
            key,
            value,
            state_body,
            mut history_body,
            assumed,
            ..
        } = prepared;
        let committed = Committed {
            revision: self.revision.next(),
            at_ms: self.at_ms,
        };
        let previous = before.as_ref().map(|entry| entry.modified);
        if assumed != previous {
            let old = before.as_ref().map(|entry| &entry.value);
            history_body = parts
                .records
                .history_body(&key, old, value.as_ref())
                .map_err(|error| error.of_write())?;
        }
        let place = Place {
            created: before.as_ref().map_or(committed.revision, |entry| entry.created),
            modified: committed.revision,
        };
        let kind = match (&before, &value) {
            (_, None) => EventKind::Deleted,
            (None, Some(_)) => EventKind::Created,
            (Some(_), Some(_)) => EventKind::Updated,
        };
        self.steps.push(if value.is_some() {
            Step::PutState(key.clone(), finish_state(state_body, &key, place))
        } else {
            Step::DeleteState(key.clone())
        });
        let record = finish_change(history_body, &key, kind, place.created, previous, committed);
        self.steps.push(Step::PutHistory(committed.revision, record));
        Ok(Event {
            revision: committed.revision,
            key,
            kind,
            new: value.map(|value| Entry {
                value,
                created: place.created,
                modified: place.modified,
            }),
            old: before,
        })
    }

    /// Raises the published compaction revisions, then appends what makes them durable and drops the history below them.
    pub(crate) fn raise_compaction_revisions(
        &mut self,
        parts: &Parts,
        wanted: CompactionRevisions,
        since: Stopwatch,
    ) -> Result<(), StoreError> {
        parts.lifecycle.check_writable()?;
        let current = parts.published.current();
        let highest = current.next();
        if wanted.listable_from > highest || wanted.watchable_from > highest {
            return Err(StoreError::Future {
                requested: wanted.listable_from.max(wanted.watchable_from).previous(),
                current,
            });
        }
        let before = parts.retention.compaction_revisions();
        let compaction_revisions = parts.retention.raise(wanted);
        parts.published.wake_watches();
        if compaction_revisions == before {
            return Ok(());
        }
        fail::fail_point!("compact-after-raising");
        self.steps.extend([
            Step::PutMeta(Meta::ListableFrom, compaction_revisions.listable_from.0),
            Step::PutMeta(Meta::WatchableFrom, compaction_revisions.watchable_from.0),
        ]);
        self.drop_history(before.watchable_from, compaction_revisions.watchable_from);
        self.compaction = Some(Compaction {
            below: compaction_revisions.watchable_from,
            since,
        });
        Ok(())
    }

    /// Appends the removal of the history between the previous compaction revision and the new one.
    ///
    /// A few records are deleted one by one: range deletions force flushes, and in a quiet store each flush of history
    /// leaves a log file behind that the other families still need.
    fn drop_history(&mut self, previous: Revision, compaction_revision: Revision) {
        const FEW_RECORDS: u64 = 1000;
        // A start reads history backwards from its end. Only a range deletion lets it skip corrupted blocks there.
        if compaction_revision.0.saturating_sub(previous.0) > FEW_RECORDS
            || compaction_revision >= self.revision
        {
            self.steps.push(Step::DropHistory(compaction_revision));
            return;
        }
        // One more key makes tables overlap even while the compaction revision stays. RocksDB merges only tables that overlap.
        let revisions = (previous.previous().0..compaction_revision.0).map(Revision);
        self.steps.extend(revisions.map(Step::DeleteHistory));
    }

    /// Appends the revision, if the batch took any.
    pub(crate) fn finish(&mut self) {
        if !self.events.is_empty() {
            self.steps.push(Step::PutMeta(Meta::Revision, self.revision.0));
        }
    }

    /// The bytes it adds to history.
    pub(crate) fn history_bytes(&self) -> u64 {
        let bytes = self.steps.iter().map(|step| match step {
            Step::PutHistory(_, record) => record.len() as u64,
            _ => 0,
        });
        bytes.sum()
    }
}
