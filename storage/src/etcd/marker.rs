//! The marker of a prefix: which product wrote it, in which format.
//!
//! It is written together with the first object, and every write is conditional on it: a server stops writing when the
//! prefix was wiped, or taken over by a newer version. An import writes it first, and until all objects were compared it says
//! that the import is unfinished: such a prefix does not open as a store.

use std::sync::{OnceLock, RwLock};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::error::EtcdOpenError;
use super::keyspace::Keyspace;
use super::offset::Offset;
use crate::{Revision, sync};

/// The product in every marker.
const PRODUCT: &str = "drydock";
/// The format of a store whose revisions are etcd's.
const PLAIN_FORMAT: u32 = 1;
/// The newest format that this version reads, and writes in a migration or an import: revisions have an offset.
const FORMAT: u32 = 2;

/// The store that was migrated into a prefix, as it was left. If its revision is another one, it has served since.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdOrigin {
    /// Its identity.
    pub store: Uuid,
    /// Its last revision.
    pub revision: u64,
}

/// The origin in the marker of an import, which leaves its source as it is. Earlier releases read no offset without an origin.
const NO_ORIGIN: EtcdOrigin = EtcdOrigin {
    store: Uuid::nil(),
    revision: 0,
};

/// What a migration or an import leaves in the marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Migrated {
    from: EtcdOrigin,
    offset: u64,
}

/// The content of a marker, as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Content {
    product: String,
    format: u32,
    store: Uuid,
    /// The objects are those of an import that has not ended.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    import_unfinished: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    migrated: Option<Migrated>,
}

/// The marker of a store.
#[derive(Debug)]
pub(super) struct Marker {
    content: RwLock<Content>,
    /// When it was written; none if not yet.
    written: RwLock<Option<Revision>>,
    /// It is that of an import, which never becomes one of a store that it finds.
    is_of_import: bool,
    /// Fixed by its first use: an open store cannot change how it counts.
    offset: OnceLock<Offset>,
}

impl Marker {
    /// The marker of a prefix without one, to be written with the first object.
    pub(super) fn absent() -> Self {
        let content = Content {
            product: PRODUCT.to_owned(),
            format: PLAIN_FORMAT,
            store: Uuid::new_v4(),
            import_unfinished: false,
            migrated: None,
        };
        Self {
            content: RwLock::new(content),
            written: RwLock::new(None),
            is_of_import: false,
            offset: OnceLock::new(),
        }
    }

    /// The marker of an import. What it is noted to have been written at is what the import replaces.
    pub(super) fn of_import() -> Self {
        Self {
            is_of_import: true,
            ..Self::absent()
        }
    }

    /// Whether this is the marker of a store of this product, in any format.
    pub(super) fn is_of_product(bytes: &[u8]) -> bool {
        serde_json::from_slice::<Content>(bytes).is_ok_and(|content| content.product == PRODUCT)
    }

    /// Reads the marker that was found. An import refuses that of any store, and an open store one with another offset.
    pub(super) fn learn(&self, keys: &Keyspace, bytes: &[u8], at: Revision) -> Result<(), EtcdOpenError> {
        let prefix = || keys.prefix().to_owned();
        let content = serde_json::from_slice::<Content>(bytes)
            .ok()
            .filter(|content| content.product == PRODUCT)
            .ok_or_else(|| EtcdOpenError::OtherProduct { prefix: prefix() })?;
        if content.format > FORMAT {
            return Err(EtcdOpenError::NewerFormat {
                prefix: prefix(),
                found: content.format,
                supported: FORMAT,
            });
        }
        if content.import_unfinished {
            return Err(EtcdOpenError::ImportUnfinished { prefix: prefix() });
        }
        let offset = Offset(content.migrated.map_or(0, |migrated| migrated.offset));
        if self.is_of_import || *self.offset.get_or_init(|| offset) != offset {
            return Err(EtcdOpenError::NotEmpty { prefix: prefix() });
        }
        *sync::write(&self.content) = content;
        self.note_written(at);
        Ok(())
    }

    /// Notes that it was written.
    pub(super) fn note_written(&self, at: Revision) {
        *sync::write(&self.written) = Some(at);
    }

    /// When it was written; none if not yet.
    pub(super) fn written(&self) -> Option<Revision> {
        *sync::read(&self.written)
    }

    pub(super) fn bytes(&self) -> Vec<u8> {
        serde_json::to_vec(&*sync::read(&self.content)).unwrap_or_default()
    }

    /// Its bytes until an import has ended.
    pub(super) fn unfinished_bytes(&self) -> Vec<u8> {
        let content = Content {
            import_unfinished: true,
            ..sync::read(&self.content).clone()
        };
        serde_json::to_vec(&content).unwrap_or_default()
    }

    /// Its bytes at the end of an import, or of a migration from `origin`.
    pub(super) fn finished_bytes(&self, origin: Option<EtcdOrigin>, Offset(offset): Offset) -> Vec<u8> {
        let from = origin.unwrap_or(NO_ORIGIN);
        let content = Content {
            format: FORMAT,
            migrated: Some(Migrated { from, offset }),
            ..sync::read(&self.content).clone()
        };
        serde_json::to_vec(&content).unwrap_or_default()
    }

    /// Where the store was migrated from.
    pub(super) fn origin(&self) -> Option<EtcdOrigin> {
        let migrated = sync::read(&self.content).migrated?;
        Some(migrated.from).filter(|from| *from != NO_ORIGIN)
    }

    /// When the migration or import into this store ended: its last write is the marker, which nothing writes again.
    pub(super) fn migrated_at(&self) -> Option<Revision> {
        let migrated = sync::read(&self.content).migrated;
        migrated.and(self.written())
    }

    /// What the store adds to etcd's revisions.
    pub(super) fn offset(&self) -> Offset {
        *self.offset.get_or_init(|| Offset(0))
    }

    /// The identity of the store.
    pub(super) fn store(&self) -> Uuid {
        sync::read(&self.content).store
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn only_a_marker_of_ours_is_accepted() {
        let keys = Keyspace::new("/p").unwrap();
        let marker = Marker::absent();
        assert_eq!(marker.written(), None);
        let other = Marker::absent();
        marker.learn(&keys, &other.bytes(), Revision(7)).unwrap();
        assert_eq!(
            (marker.store(), marker.written()),
            (other.store(), Some(Revision(7)))
        );
        for bytes in [
            "",
            "x",
            r#"{"product":"other","format":1,"store":"00000000-0000-0000-0000-000000000000"}"#,
        ] {
            let found = marker.learn(&keys, bytes.as_bytes(), Revision(8));
            assert_matches!(found, Err(EtcdOpenError::OtherProduct { .. }));
        }
        let newer =
            r#"{"product":"drydock","format":3,"store":"00000000-0000-0000-0000-000000000000","more":1}"#;
        let found = marker.learn(&keys, newer.as_bytes(), Revision(8));
        assert_matches!(
            found,
            Err(EtcdOpenError::NewerFormat {
                found: 3,
                supported: 2,
                ..
            })
        );
        let found = marker.learn(&keys, &other.unfinished_bytes(), Revision(8));
        assert_matches!(found, Err(EtcdOpenError::ImportUnfinished { .. }));
        assert_eq!(marker.written(), Some(Revision(7)));
    }

    /// Release 0.4.0 reads format 1 only, and would serve a migrated store without its offset.
    #[test]
    fn only_a_store_with_an_offset_has_the_newer_format() {
        let format = |bytes: Vec<u8>| serde_json::from_slice::<Content>(&bytes).unwrap().format;
        let from = EtcdOrigin {
            store: Uuid::nil(),
            revision: 7,
        };
        let marker = Marker::of_import();
        assert_eq!(format(marker.bytes()), 1);
        assert_eq!(format(marker.finished_bytes(Some(from), Offset(9))), 2);
    }

    #[test]
    fn an_import_does_not_take_a_store_for_its_own() {
        let keys = Keyspace::new("/p").unwrap();
        let marker = Marker::of_import();
        let found = marker.learn(&keys, &Marker::absent().bytes(), Revision(7));
        assert_matches!(found, Err(EtcdOpenError::NotEmpty { .. }));
        assert_eq!(marker.written(), None);
    }
}
