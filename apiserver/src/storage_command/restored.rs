//! Annotates the objects of a store that is restored: see [`restored`].

use std::sync::Arc;

use drydock_storage::{Key, Value};
use jiff::Timestamp;

use crate::admission::restored_record;
use crate::error::ApiError;
use crate::registry::registration::UnusableSchema;
use crate::registry::resource::Resource;
use crate::registry::{kinds, restored};

/// The annotations of one restore.
pub(super) struct RestoreAnnotator {
    resources: Vec<Arc<Resource>>,
    now: Timestamp,
}

impl RestoreAnnotator {
    pub(super) fn new(now: Timestamp) -> Result<Self, UnusableSchema> {
        Ok(Self {
            resources: kinds::resources(&Arc::default())?,
            now,
        })
    }

    /// The object with its annotation, or the record of a namespace without its cluster; `None` if nothing changes.
    pub(super) fn annotate(&self, key: &Key, value: &Value) -> Result<Option<Value>, ApiError> {
        let prefix = (key.group(), key.resource());
        let Some(resource) = self.resources.iter().find(|one| one.key_prefix() == prefix) else {
            return Ok(restored_record(key, value));
        };
        let mut object = resource.decode(value)?;
        if !restored::annotate_restored(resource.kind, &mut object, self.now) {
            return Ok(None);
        }
        resource.encode(&object).map(Some)
    }
}
