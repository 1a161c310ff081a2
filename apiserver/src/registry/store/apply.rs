//! Server-side apply: updates an object, or creates it if it does not exist.
//!
//! The merge and the ownership of fields are computed by [`drydock_machinery::apply::merge`]; the result goes through the
//! same steps as every create and update.

use drydock_machinery::apply::managed_fields::{Endpoint as Target, Writer};
use drydock_machinery::apply::merge::{self, ApplyError};
use drydock_storage::Store;
use serde_json::Value;

use super::{Change, ManagedFieldsSource, ResourceStore, WriteRequest, WrittenObject, conflict};
use crate::error::{ApiError, Reason, StatusCause};
use crate::registry::backoff::Backoff;
use crate::registry::endpoint::{Endpoint, ManagedFieldsConverter};
use crate::registry::metadata::time_text;
use crate::registry::part::ObjectPart;
use crate::registry::resource::metadata_text;

/// The object after an apply.
#[derive(Debug, Clone)]
pub enum Applied {
    /// The apply created the object.
    Created(WrittenObject),
    /// The object already existed.
    Updated(WrittenObject),
}

/// A server-side apply, as a [`Change`] of the current object.
struct ApplyChange<'a> {
    config: &'a Value,
    force: bool,
    request: WriteRequest<'a>,
    versions: &'a ManagedFieldsConverter<'a>,
    target: Target<'a>,
    writer: Writer<'a>,
}

impl ApplyChange<'_> {
    fn merge(&self, live: Option<&Value>) -> Result<Value, ApiError> {
        let merged = merge::apply(&self.target, live, self.config, &self.writer, self.force);
        merged
            .map(|applied| applied.object)
            .map_err(|error| apply_error(self.request.endpoint, metadata_text(self.config, "name"), error))
    }
}

impl Change for ApplyChange<'_> {
    fn apply(&mut self, current: &Value) -> Result<Value, ApiError> {
        self.merge(Some(current))
    }

    fn apply_converted(&mut self, current: &Value, hub: &Value) -> Result<Value, ApiError> {
        if self.writer.subresource.is_none() {
            // Let the kind's `Strategy` normalize the applied configuration first. Otherwise the merge would report a conflict
            // where an older API version's default differs from the stored value.
            let mut config = self.config.clone();
            self.request.prepare_in_served_version(&mut config, current);
            return ApplyChange {
                config: &config,
                ..*self
            }
            .merge(Some(current));
        }
        // For a status apply, let the version conversions see the stored object. Without the stored status, an interceptor's
        // heartbeat on an EvictionRequest would be converted as if it also activated that interceptor, and conflict with the
        // fields that the controller owns.
        let versions = self.versions.with_stored(hub);
        let target = Target {
            versions: &versions,
            ..self.target
        };
        ApplyChange { target, ..*self }.merge(Some(current))
    }

    fn uid_is_precondition(&self) -> bool {
        false
    }
}

impl<S: Store> ResourceStore<S> {
    /// Applies a configuration to an object, and creates the object if it does not exist. An apply to `status` does not create
    /// it.
    ///
    /// `config` is in the API version of `request.endpoint`. With `force`, the caller takes over conflicting fields from other
    /// field managers.
    ///
    /// # Errors
    /// The errors of an update or a create. Without `force`, also 409 if the apply would change fields that other managers own.
    pub async fn apply(
        &self,
        request: WriteRequest<'_>,
        namespace: &str,
        name: &str,
        config: &Value,
        force: bool,
    ) -> Result<Applied, ApiError> {
        let request = WriteRequest {
            ownership: ManagedFieldsSource::Applied,
            ..request
        };
        let manager = request.field_manager();
        let time = time_text(self.clock.now());
        let versions = ManagedFieldsConverter::new(request.endpoint, self.clock.now());
        let mut application = ApplyChange {
            config,
            force,
            request,
            versions: &versions,
            target: self.ownership_target(request, &versions),
            writer: request.writer(&manager, &time),
        };
        let mut backoff = Backoff::default();
        loop {
            match self.update(request, namespace, name, &mut application).await {
                Ok(written) => return Ok(Applied::Updated(written)),
                Err(error) if request.endpoint.is_not_found(&error) && request.part == ObjectPart::Main => {}
                Err(error) => return Err(error),
            }
            match self.create_applied(request, namespace, name, &application).await {
                Ok(written) => return Ok(Applied::Created(written)),
                // Another client created the object meanwhile, so retry the update. Do not retry for an alias resource such as
                // Evacuations: the alias may show the existing object under another name, so the update would never find it.
                Err(error)
                    if error.is(Reason::AlreadyExists)
                        && request.endpoint.served_version().alias.is_none() => {}
                Err(error) => return Err(error),
            }
            backoff.wait().await;
        }
    }

    async fn create_applied(
        &self,
        request: WriteRequest<'_>,
        namespace: &str,
        name: &str,
        application: &ApplyChange<'_>,
    ) -> Result<WrittenObject, ApiError> {
        let endpoint = request.endpoint;
        endpoint.validate_sent_for_create(application.config)?;
        let mut object = application.merge(None)?;
        self.check_identity(namespace, name, &mut object)?;
        self.validate_in_served_version(request, &object, None)?;
        let uid = metadata_text(&object, "uid");
        if !uid.is_empty() {
            return Err(conflict(
                &request,
                name,
                format!(
                    "uid mismatch: the provided object specified uid {uid}, and no existing object was found"
                ),
            ));
        }
        let mut object = endpoint.into_hub(object, None, self.clock.now())?;
        self.admission
            .check_create(request.caller, endpoint, namespace, name)
            .await?;
        let generate = self.before_create(request, namespace, &mut object).await?;
        self.insert(request, namespace, object, generate).await
    }
}

fn apply_error(endpoint: &Endpoint, name: &str, error: ApplyError) -> ApiError {
    match error {
        ApplyError::ManagedFields => ApiError::bad_request(error.to_string()),
        ApplyError::Config { .. } | ApplyError::Entries(_) | ApplyError::Changes(_) => {
            ApiError::unclassified(error.to_string())
        }
        ApplyError::Conflicts(conflicts) => ApiError::apply_conflict(&conflicts, conflicts.causes()),
        ApplyError::Decode(error) => ApiError::invalid(
            endpoint.group_kind(),
            name,
            vec![StatusCause {
                reason: "FieldValueInvalid".into(),
                message: format!("Invalid value: {error}"),
                field: "patch".to_owned(),
            }],
        ),
    }
}
