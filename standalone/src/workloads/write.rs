//! The writes that a plan consists of.

use drydock_apiserver::error::ApiError;
use drydock_apiserver::registry::part::ObjectPart;
use drydock_storage::Store;
use serde_json::Value;

use crate::object::text;
use crate::objects::{Kind, ObjectRef, Objects};

#[derive(Debug, Clone)]
pub(super) enum Write {
    Create(Kind, Value),
    /// It fails if the object has changed since it was read.
    Update(Kind, ObjectPart, Value),
    Delete(Kind, Value),
}

impl Write {
    /// The update that `edit` makes, if it changes the object.
    pub(super) fn edit(
        kind: Kind,
        part: ObjectPart,
        object: &Value,
        edit: impl FnOnce(&mut Value),
    ) -> Option<Self> {
        let mut edited = object.clone();
        edit(&mut edited);
        (edited != *object).then_some(Self::Update(kind, part, edited))
    }

    pub(super) async fn send<S: Store>(self, objects: &Objects<S>) -> Result<(), ApiError> {
        match self {
            Self::Create(kind, object) => {
                let namespace = text(&object, "/metadata/namespace").to_owned();
                objects.create(kind, &namespace, object).await
            }
            Self::Update(kind, part, object) => {
                let replace = |stored: &mut Value| {
                    stored.clone_from(&object);
                    Ok(())
                };
                let at = ObjectRef::to(kind, &object);
                objects.edit(at, part, replace).await.map(drop)
            }
            Self::Delete(kind, object) => objects.delete(kind, &object, None).await,
        }
    }
}
