//! Updates of an object or its status, by PUT and by PATCH.

use std::pin::pin;

use drydock_machinery::apply::managed_fields::keep_times_of_unchanged;
use drydock_machinery::field_error::ErrorList;
use drydock_machinery::object_meta;
use drydock_storage::{Entry, Key, Limit, Outcome, Store, Transaction};
use serde_json::Value;

use super::mutate::take_managed_fields;
use super::{
    ManagedFieldsSource, ResourceStore, WriteRequest, WrittenObject, conflict, drop_duplicate_owners, growth,
    set_managed_fields,
};
use crate::cache::Freshness;
use crate::error::ApiError;
use crate::registry::admission::{Operation, WriteAttributes};
use crate::registry::backoff::Backoff;
use crate::registry::deletion;
use crate::registry::metadata::{self, metadata_mut};
use crate::registry::part::ObjectPart;
use crate::registry::resource::metadata_text;
use crate::registry::strategy::{VersionOrigin, WriteContext};
use crate::request::options::parse_revision;

/// Computes the new object of an update from the current one.
pub trait Change: Send {
    /// Returns the complete new object. Both objects are in the API version that the client used, and fit its schema; the current
    /// one has its resourceVersion. Called again with the newer object after a conflict with a concurrent write.
    ///
    /// # Errors
    /// The error for the client.
    fn apply(&mut self, current: &Value) -> Result<Value, ApiError>;

    /// Called instead of [`Self::apply`] if the client used an older API version. `current` is converted to that version, and may
    /// lack some fields. `hub` is the complete stored object.
    ///
    /// # Errors
    /// The error for the client.
    fn apply_converted(&mut self, current: &Value, _hub: &Value) -> Result<Value, ApiError> {
        self.apply(current)
    }

    /// True if a changed `metadata.uid` is a failed precondition (409, as for PUT), and false if it is an invalid field (422).
    fn uid_is_precondition(&self) -> bool;
}

/// The outcome of one attempt to update an object.
enum UpdateAttempt {
    Done(WrittenObject),
    /// A concurrent write was committed first. Holds the current entry, or `None` if the object was removed.
    Conflict(Option<Entry>),
}

impl<S: Store> ResourceStore<S> {
    /// Updates an object. After a conflict with a concurrent write it retries with the newer object. The retry fails with 409 if
    /// the client sent the resourceVersion of the older object.
    ///
    /// # Errors
    /// The error for the client, such as 404 for a missing object, 409 for an outdated resourceVersion, or 422 for an invalid
    /// object.
    pub async fn update(
        &self,
        request: WriteRequest<'_>,
        namespace: &str,
        name: &str,
        change: &mut dyn Change,
    ) -> Result<WrittenObject, ApiError> {
        let found = self.find(request.endpoint, namespace, name, Freshness::MostRecent);
        let (key, object) = found.await?;
        let mut entry = object.entry();
        let mut backoff = Backoff::default();
        loop {
            // Reserve memory by the size of the stored object, because even a small patch decodes the whole object.
            let bytes = entry.value.bytes.len();
            let attempt = pin!(self.try_update(request, &key, entry, change));
            match self.object_budget.run(bytes, attempt).await? {
                UpdateAttempt::Done(written) => return Ok(written),
                UpdateAttempt::Conflict(Some(newer)) => entry = newer,
                UpdateAttempt::Conflict(None) => {
                    return Err(request.endpoint.not_found(name));
                }
            }
            backoff.wait().await;
        }
    }

    async fn try_update(
        &self,
        request: WriteRequest<'_>,
        key: &Key,
        entry: Entry,
        change: &mut dyn Change,
    ) -> Result<UpdateAttempt, ApiError> {
        let mut request = request;
        let mut old = self.decode(key, &entry.value)?;
        let mut new = self.apply_change(request, key, &entry, &mut old, change)?;
        let context = WriteContext {
            now: self.clock.now(),
            namespace_terminating: false,
            origin: VersionOrigin::of(request.endpoint.served_version()),
        };
        if self
            .mutate_update(request, key, &entry, &mut new, &old, &context)
            .await?
        {
            request.ownership = ManagedFieldsSource::Applied;
        }
        self.check_revision(request, &new, &entry, &request.endpoint.name_of(&old))?;
        self.complete_update(request, &mut new, &old, &context)?;
        let value = self.resource.encode(&new)?;
        let is_noop = value.bytes == entry.value.bytes && value.form == entry.value.form;
        let attributes = WriteAttributes {
            name: key.name(),
            object: Some(&new),
            old: Some(&old),
            revision: Some(entry.modified),
            ..self.attributes(&request, Operation::Update, key.namespace(), &new)
        };
        self.admission.check(&attributes).await?;
        self.admission.validate(&attributes).await?;
        // Skip the write if nothing changes. But do rewrite a stale value, such as one that is encrypted with an old key. An
        // administrator can then rotate the key by reading and writing back every object.
        if is_noop && (request.options.dry_run || !self.is_stale(key, &entry).await?) {
            return Ok(UpdateAttempt::Done(WrittenObject::from_entry(entry)));
        }
        let is_obsolete = |finalizer: &str| self.resource.strategy.is_finalizer_obsolete(&new, finalizer);
        let removes = deletion::is_complete(&new, is_obsolete);
        let transaction = if removes {
            Transaction::delete(key.clone(), entry.modified)
        } else {
            let update = growth::UpdateSizes {
                strategy: &*self.resource.strategy,
                scope: self.resource.scope,
                part: request.part,
                old: (&old, entry.value.bytes.len()),
                new: (&new, value.bytes.len()),
            };
            // A full store compares only total lengths. An update could hide its growth by shrinking the managed fields, which
            // may grow again even in a full store. So reject such an update here if the store is full. The store counts as full
            // if it would reject a create for any reason except the number of objects.
            if let Err(full) = self
                .store
                .check_room(&Transaction::create(key.clone(), value.clone()))
                && full.limit() != Some(Limit::Objects)
                && update.hides_growth()
            {
                return Err(full.into());
            }
            Transaction::update(key.clone(), entry.modified, value.clone()).growing(update.growth())
        };
        self.check_share(request, &transaction, Some(entry.value.bytes.len()))
            .await?;
        if request.options.dry_run {
            self.store.check_room(&transaction)?;
            return Ok(UpdateAttempt::Done(WrittenObject {
                value,
                revision: Some(entry.modified),
            }));
        }
        Ok(match self.transact(transaction).await? {
            Outcome::Committed { revision } => UpdateAttempt::Done(WrittenObject {
                value,
                revision: Some(if removes { entry.modified } else { revision }),
            }),
            Outcome::Conflict { current, .. } => UpdateAttempt::Conflict(current),
        })
    }

    async fn is_stale(&self, key: &Key, entry: &Entry) -> Result<bool, ApiError> {
        let stale = self.store.is_stale(key, entry.modified).await;
        stale.map_err(|error| self.store_error(error))
    }

    /// Runs the mutating phase of admission, if it applies to this write. Admission sees the object as the client changed it,
    /// plus the managed fields that the update would record. Returns whether the phase ran.
    async fn mutate_update(
        &self,
        request: WriteRequest<'_>,
        key: &Key,
        entry: &Entry,
        new: &mut Value,
        old: &Value,
        context: &WriteContext,
    ) -> Result<bool, ApiError> {
        let attributes = self.attributes(&request, Operation::Update, key.namespace(), new);
        if !self.admission.mutates(&attributes) {
            return Ok(false);
        }
        if request.ownership == ManagedFieldsSource::Recorded {
            let mut prepared = new.clone();
            self.prepare_update(request, &mut prepared, old, context);
            self.record_managed_fields(request, Some(old), &mut prepared)?;
            take_managed_fields(&mut prepared, new);
        }
        let attributes = WriteAttributes {
            name: key.name(),
            object: Some(new),
            old: Some(old),
            revision: Some(entry.modified),
            ..self.attributes(&request, Operation::Update, key.namespace(), new)
        };
        if let Some(mutated) = self.mutate(request, &attributes).await? {
            self.reject_invalid_mutation(request, &mutated, Some(old))?;
            *new = mutated;
        }
        Ok(true)
    }

    /// Applies the change, converts the result to the stored version, and checks its name, namespace and UID.
    fn apply_change(
        &self,
        request: WriteRequest<'_>,
        key: &Key,
        entry: &Entry,
        old: &mut Value,
        change: &mut dyn Change,
    ) -> Result<Value, ApiError> {
        // Add the resourceVersion, which `Change::apply` expects but stored objects do not contain.
        let set_revision = |object: &mut Value| {
            metadata_mut(object).insert("resourceVersion".to_owned(), entry.modified.to_string().into());
        };
        let endpoint = request.endpoint;
        let mut new = if endpoint.served_version().is_hub() {
            set_revision(old);
            let changed = change.apply(old);
            metadata_mut(old).remove("resourceVersion");
            changed?
        } else {
            let mut current = endpoint.from_hub(old.clone())?;
            set_revision(&mut current);
            let mut changed = change.apply_converted(&current, old)?;
            request.prepare_in_served_version(&mut changed, &current);
            self.validate_in_served_version(request, &changed, Some(&current))?;
            endpoint.into_hub(changed, Some(old), self.clock.now())?
        };

        let name = &*endpoint.name_of(old);
        let uid = metadata_text(old, "uid");
        let sent_uid = metadata_text(&new, "uid");
        let is_other_uid = !sent_uid.is_empty() && sent_uid != uid;
        if is_other_uid && !change.uid_is_precondition() {
            return Err(ApiError::immutable_uid(
                endpoint.group_kind(),
                name,
                &endpoint.convert_uid(sent_uid),
            ));
        }
        self.check_identity(key.namespace(), key.name(), &mut new)?;
        if is_other_uid {
            let (sent_uid, uid) = (
                endpoint.convert_uid(metadata_text(&new, "uid")),
                endpoint.convert_uid(uid),
            );
            return Err(conflict(
                &request,
                name,
                format!(
                    "StorageError: invalid object, Code: 4, Key: /{key}, ResourceVersion: 0, AdditionalErrorMsg: \
                     Precondition failed: UID in precondition: {sent_uid}, UID in object meta: {uid}"
                ),
            ));
        }
        Ok(new)
    }

    /// Runs [`Self::prepare_update`], validates the result, records managed fields if that is still to be done, and adds the
    /// kind's warnings.
    fn complete_update(
        &self,
        request: WriteRequest<'_>,
        new: &mut Value,
        old: &Value,
        context: &WriteContext,
    ) -> Result<(), ApiError> {
        // If the managed fields have already been computed for this write, set them aside during `prepare_update`, which may
        // replace them with the stored ones.
        match request.ownership {
            ManagedFieldsSource::Applied => {
                let entries = metadata_mut(new).remove("managedFields");
                self.prepare_update(request, new, old, context);
                set_managed_fields(new, entries);
            }
            ManagedFieldsSource::Recorded => self.prepare_update(request, new, old, context),
        }
        self.validate_and_record(request, Some(old), new, |new| {
            self.update_errors(request.part, new, old, context)
        })?;
        if request.part == ObjectPart::Main {
            for warning in self.resource.strategy.warnings_on_update(new, old) {
                request.caller.warnings.add(warning);
            }
        }
        keep_times_of_unchanged(old, new);
        Ok(())
    }

    /// Restores what the update may not change, and lets the kind's `Strategy` normalize the object. Increments the generation if
    /// anything besides metadata and status has changed.
    fn prepare_update(
        &self,
        request: WriteRequest<'_>,
        new: &mut Value,
        old: &Value,
        context: &WriteContext,
    ) {
        match request.part {
            ObjectPart::Status => {
                metadata::keep_all_but_status(new, old);
                self.resource.strategy.prepare_for_status_update(new, old);
            }
            ObjectPart::Main => {
                metadata::restore_immutable(new, old);
                drop_duplicate_owners(request, new);
                if self.resource.has_status {
                    metadata::keep_status(new, Some(old));
                }
                self.resource.strategy.prepare_for_update(new, old, context);
                metadata::advance_generation(new, old);
            }
        }
    }

    fn update_errors(&self, part: ObjectPart, new: &Value, old: &Value, context: &WriteContext) -> ErrorList {
        let strategy = &self.resource.strategy;
        if part == ObjectPart::Status {
            return strategy.validate_status_update(new, old, context);
        }
        let errors = strategy.validate_update(new, old, context);
        if errors.is_empty() {
            object_meta::validate_update(new, old)
        } else {
            errors
        }
    }

    /// Checks the rules that are specific to the API version that the client used. Both objects are in that version.
    pub(super) fn validate_in_served_version(
        &self,
        request: WriteRequest<'_>,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<(), ApiError> {
        let endpoint = request.endpoint;
        if endpoint.served_version().is_hub() {
            return Ok(());
        }
        let strategy = &self.resource.strategy;
        let errors = strategy.validate_served_version(endpoint.served_version(), request.part, new, old);
        if errors.is_empty() {
            return Ok(());
        }
        let name = metadata_text(new, "name");
        Err(ApiError::invalid_fields(endpoint.group_kind(), name, &errors))
    }

    /// Repeats [`Self::validate_in_served_version`] after mutating admission has changed the object. Both objects are in the
    /// stored version.
    pub(super) fn reject_invalid_mutation(
        &self,
        request: WriteRequest<'_>,
        mutated: &Value,
        old: Option<&Value>,
    ) -> Result<(), ApiError> {
        let endpoint = request.endpoint;
        if endpoint.served_version().is_hub() {
            return Ok(());
        }
        let mutated = endpoint.from_hub(mutated.clone())?;
        let old = old.map(|old| endpoint.from_hub(old.clone())).transpose()?;
        self.validate_in_served_version(request, &mutated, old.as_ref())
    }

    fn check_revision(
        &self,
        request: WriteRequest<'_>,
        new: &Value,
        entry: &Entry,
        name: &str,
    ) -> Result<(), ApiError> {
        let text = metadata_text(new, "resourceVersion");
        let sent = parse_revision(text).map_err(|_| {
            ApiError::unclassified(format!("strconv.ParseUint: parsing {text:?}: invalid syntax"))
        })?;
        match sent {
            None | Some(0) if self.resource.capabilities.unconditional_update => Ok(()),
            None | Some(0) => Err(ApiError::revision_required(
                request.endpoint.group_resource(),
                name,
            )),
            Some(sent) if sent == entry.modified.0 => Ok(()),
            Some(_) => Err(conflict(
                &request,
                name,
                "the object has been modified; please apply your changes to the latest version and try again",
            )),
        }
    }
}
