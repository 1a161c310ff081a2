//! Creates objects: runs admission, defaulting and validation, and stores the result.

use drydock_machinery::object_meta;
use drydock_storage::{Entry, Outcome, Store, Transaction};
use serde_json::Value;

use super::mutate::take_managed_fields;
use super::{ManagedFieldsSource, ResourceStore, WriteRequest, WrittenObject, drop_duplicate_owners};
use crate::cache::Freshness;
use crate::error::ApiError;
use crate::registry::admission::{Operation, WriteAttributes};
use crate::registry::endpoint::Endpoint;
use crate::registry::metadata::{self, is_terminating, metadata_mut};
use crate::registry::resource::metadata_text;
use crate::registry::strategy::{VersionOrigin, WriteContext};
use crate::request::options::parse_revision;

/// How many names are tried for an object with `generateName` before the create fails.
const GENERATED_NAME_TRIES: usize = 8;

impl<S: Store> ResourceStore<S> {
    /// Stores a new object. `object` is in the API version that the client used, and fits that version's schema.
    ///
    /// # Errors
    /// The error for the client, such as 404 for a missing namespace, 409 if the name is taken, or 422 for an invalid object.
    pub async fn create(
        &self,
        request: WriteRequest<'_>,
        namespace: &str,
        object: Value,
    ) -> Result<WrittenObject, ApiError> {
        self.validate_in_served_version(request, &object, None)?;
        let mut object = request.endpoint.into_hub(object, None, self.clock.now())?;
        metadata::set_namespace(&self.resource, &mut object, namespace)?;
        let sent_revision = parse_revision(metadata_text(&object, "resourceVersion")).unwrap_or_default();
        let generate = self.before_create(request, namespace, &mut object).await?;
        if sent_revision.is_some_and(|revision| revision > 0) && !request.options.dry_run {
            return Err(ApiError::unclassified(
                "resourceVersion should not be set on objects to be created",
            ));
        }
        self.insert(request, namespace, object, generate).await
    }

    /// Prepares and checks a new object that is already in the stored version. Returns whether its name was generated.
    ///
    /// Checks the namespace, runs mutating admission, sets the system metadata, lets the kind's `Strategy` normalize and validate
    /// the object, and runs validating admission. Also records the managed fields, and adds the kind's warnings.
    pub(super) async fn before_create(
        &self,
        request: WriteRequest<'_>,
        namespace: &str,
        object: &mut Value,
    ) -> Result<bool, ApiError> {
        let mut request = request;
        let context = WriteContext {
            now: self.clock.now(),
            namespace_terminating: false,
            origin: VersionOrigin::of(request.endpoint.served_version()),
        };
        drop_duplicate_owners(request, object);
        let sent_name = metadata_text(object, "name").to_owned();
        self.check_namespace(request, namespace, object).await?;
        if self.mutate_new(request, namespace, object, &context).await? {
            request.ownership = ManagedFieldsSource::Applied;
        }
        let generate =
            metadata_text(object, "name").is_empty() && !metadata_text(object, "generateName").is_empty();
        if generate {
            generate_name(object);
        }
        self.prepare_new(object, &context);
        let strategy = &self.resource.strategy;
        self.validate_and_record(request, None, object, |object| {
            let errors = strategy.validate(object, &context);
            if errors.is_empty() {
                object_meta::validate_create(object, self.resource.is_namespaced())
            } else {
                errors
            }
        })?;
        let of_version = strategy
            .warning_on_create_through(context.origin)
            .map(str::to_owned);
        for warning in strategy.warnings_on_create(object).into_iter().chain(of_version) {
            request.caller.warnings.add(warning);
        }
        if let Some(completed) = self
            .admission
            .check(&self.new_attributes(&request, namespace, &sent_name, object))
            .await?
        {
            *object = completed;
        }
        let attributes = self.new_attributes(&request, namespace, &sent_name, object);
        self.admission.validate(&attributes).await?;
        Ok(generate)
    }

    /// The attributes of a create, as the validating phase of admission sees them.
    fn new_attributes<'a>(
        &'a self,
        request: &'a WriteRequest<'a>,
        namespace: &'a str,
        sent_name: &'a str,
        object: &'a Value,
    ) -> WriteAttributes<'a> {
        let mut attributes = WriteAttributes {
            object: Some(object),
            ..self.attributes(request, Operation::Create, namespace, object)
        };
        if !sent_name.is_empty() {
            // The attributes keep the name that the client sent, even if mutating admission has renamed the object.
            attributes.name = sent_name;
        }
        attributes
    }

    /// Checks that the namespace accepts new objects. If the object has no name yet, the error uses its `generateName`.
    async fn check_namespace(
        &self,
        request: WriteRequest<'_>,
        namespace: &str,
        object: &Value,
    ) -> Result<(), ApiError> {
        let mut attributes = self.attributes(&request, Operation::Create, namespace, object);
        if attributes.name.is_empty() {
            attributes.name = metadata_text(object, "generateName");
        }
        self.admission.check_namespace(&attributes).await
    }

    /// Runs the mutating phase of admission, if it applies to this write. Returns whether the phase ran.
    ///
    /// Admission sees the object before the kind normalizes it: without a UID or timestamps, but with the managed fields that the
    /// new object would get.
    async fn mutate_new(
        &self,
        request: WriteRequest<'_>,
        namespace: &str,
        object: &mut Value,
        context: &WriteContext,
    ) -> Result<bool, ApiError> {
        let attributes = self.attributes(&request, Operation::Create, namespace, object);
        if !self.admission.mutates(&attributes) {
            return Ok(false);
        }
        if request.ownership == ManagedFieldsSource::Recorded {
            let mut prepared = object.clone();
            self.prepare_new(&mut prepared, context);
            self.record_managed_fields(request, None, &mut prepared)?;
            take_managed_fields(&mut prepared, object);
        }
        metadata::drop_system_metadata(object);
        let attributes = WriteAttributes {
            object: Some(object),
            ..self.attributes(&request, Operation::Create, namespace, object)
        };
        if let Some(mutated) = self.mutate(request, &attributes).await? {
            self.reject_invalid_mutation(request, &mutated, None)?;
            *object = mutated;
        }
        Ok(true)
    }

    /// Sets a new object's system metadata, drops its status if that is a subresource, and lets the kind normalize the object.
    fn prepare_new(&self, object: &mut Value, context: &WriteContext) {
        metadata::set_on_create(object, &uuid::Uuid::new_v4().to_string(), context.now);
        if self.resource.has_status {
            metadata::keep_status(object, None);
        }
        self.resource.strategy.prepare_for_create(object, context);
    }

    /// Stores the object if its name is free. A dry run stores nothing. If `generate` is set, a name that is taken is replaced
    /// with a newly generated one.
    pub(super) async fn insert(
        &self,
        request: WriteRequest<'_>,
        namespace: &str,
        mut object: Value,
        generate: bool,
    ) -> Result<WrittenObject, ApiError> {
        for attempt in 1.. {
            let name = metadata_text(&object, "name");
            let key = self.resource.key(namespace, name);
            let key = key.map_err(|error| request.endpoint.not_found(name).because(error))?;
            let value = self.resource.encode(&object)?;
            let transaction = Transaction::create(key.clone(), value.clone());
            self.check_share(request, &transaction, None).await?;
            let existing = if request.options.dry_run {
                match self.read(&key, Freshness::MostRecent).await? {
                    None => {
                        self.store.check_room(&transaction)?;
                        return Ok(WrittenObject {
                            value,
                            revision: None,
                        });
                    }
                    Some(existing) => existing.entry(),
                }
            } else {
                match self.transact(transaction).await? {
                    Outcome::Committed { revision } => {
                        return Ok(WrittenObject {
                            value,
                            revision: Some(revision),
                        });
                    }
                    Outcome::Conflict { current, .. } => match current {
                        Some(existing) => existing,
                        // The store reports a conflict, but no object with this name, so try the same name again.
                        None => continue,
                    },
                }
            };
            if generate && attempt < GENERATED_NAME_TRIES {
                generate_name(&mut object);
                continue;
            }
            return Err(self.name_taken(request.endpoint, &object, &existing));
        }
        Err(ApiError::internal("no free name was found"))
    }

    fn name_taken(&self, endpoint: &Endpoint, object: &Value, existing: &Entry) -> ApiError {
        let name = &*endpoint.name_of(object);
        let resource = endpoint.group_resource();
        if !metadata_text(object, "generateName").is_empty() {
            return ApiError::generated_name_taken(resource, name);
        }
        match self.resource.decode(&existing.value) {
            Ok(existing) if is_terminating(&existing) => ApiError::already_exists_deleting(resource, name),
            _ => ApiError::already_exists(resource, name),
        }
    }
}

fn generate_name(object: &mut Value) {
    let name = object_meta::generate_name(metadata_text(object, "generateName"), &mut fastrand::Rng::new());
    metadata_mut(object).insert("name".to_owned(), name.into());
}
