//! Creates, updates and deletes objects of every kind.
//!
//! ```text
//! create   into_hub ─ mutate ─ metadata ─ strategy ─ validate ─ managed fields ─ admission ─ encode ─ transact
//! update   decode ─ change ─ into_hub ─ mutate ─ restore ─ strategy ─ validate ─ managed fields ─ encode ─ admission ─ transact
//!            ▲                                                                                                           │
//!            └───────────────────────────────── conflict with a concurrent write ◄───────────────────────────────────────┘
//! delete   decode ─ preconditions ─ mutate ─ admission ─ finalizers ─ transact
//! ```
//!
//! `into_hub` converts the object to the stored version (the *hub*). `metadata` sets the system metadata, such as the UID.
//! `change` applies the client's PUT or patch, and `restore` resets the fields that an update may not change. `strategy` lets the
//! kind's `Strategy` normalize the object.
//!
//! `mutate` is the mutating phase of admission, and `admission` is the validating phase. If the mutating phase applies to a
//! create or update, the `managed fields` step moves before `mutate`.
//!
//! `transact` commits a create only if the key is absent, and an update or delete only if the key still has the revision that was
//! read.
//!
//! Each change of a stored object is one storage transaction. The client is told of success only after the commit.

mod apply;
mod budget;
mod create;
mod delete;
mod growth;
mod mutate;
mod shares;
mod update;

use std::sync::Arc;

use drydock_connect::objects::decode_value;
use drydock_machinery::apply::managed_fields::{self, Writer, default_manager, record_update};
use drydock_machinery::clock::Clock;
use drydock_machinery::field_error::ErrorList;
use drydock_machinery::object_meta;
use drydock_storage::{Entry, Key, Outcome, Revision, Store, StoreError, Transaction};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::SemaphorePermit;

pub use self::apply::Applied;
use self::budget::MemoryBudget;
pub use self::delete::{DeleteRequest, Deleted};
pub use self::shares::NamespaceShares;
pub use self::update::Change;
use super::admission::{Admission, Operation, Options, WriteAttributes};
use super::caller::Caller;
use super::endpoint::{Endpoint, ManagedFieldsConverter};
use super::metadata::{self, metadata_mut, time_text};
use super::part::ObjectPart;
use super::resource::{Resource, metadata_text};
use crate::cache::{CachedObject, Freshness, ListQuery, ReadError, Scope, Selection, WatchCache};
use crate::error::{ApiError, BODY_LIMIT};
use crate::request::options::WriteOptions;
use crate::telemetry::spans;

/// The parameters of a write: the client, the API version, the options, and whether the status or the rest is written.
#[derive(Debug, Clone, Copy)]
pub struct WriteRequest<'a> {
    /// The client.
    pub caller: Caller<'a>,
    /// The options of the request.
    pub options: &'a WriteOptions,
    /// The resource name and API version in which the client sent the object.
    pub endpoint: &'a Endpoint,
    /// Whether the status or the rest of the object is written.
    pub part: ObjectPart,
    /// Whether the managed fields of the new object are still to be computed.
    pub ownership: ManagedFieldsSource,
}

impl<'a> WriteRequest<'a> {
    /// The name of the field manager.
    fn field_manager(&self) -> String {
        let named = self.options.field_manager.clone();
        named.unwrap_or_else(|| default_manager(self.caller.user_agent))
    }

    /// For a write of the main resource, lets the kind's `Strategy` normalize an object that was sent in an older API version.
    /// Adds the strategy's warning, if any, to the response.
    fn prepare_in_served_version(&self, sent: &mut Value, current: &Value) {
        let strategy = &self.endpoint.resource().strategy;
        if self.part == ObjectPart::Main
            && let Some(warning) =
                strategy.prepare_in_served_version(self.endpoint.served_version(), sent, current)
        {
            self.caller.warnings.add(warning);
        }
    }

    /// Describes this write for its entry in `managedFields`.
    fn writer(&self, manager: &'a str, time: &'a str) -> Writer<'a> {
        Writer {
            manager,
            api_version: &self.endpoint.served_version().api_version,
            subresource: (self.part == ObjectPart::Status).then_some("status"),
            time,
        }
    }
}

/// Whether the managed fields of a written object are still to be computed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ManagedFieldsSource {
    /// The registry still has to compute them: the writer becomes the owner of the fields that it changes.
    Recorded,
    /// The object already has them, from a server-side apply or because they were recorded before mutating admission.
    Applied,
}

/// The object after a write.
#[derive(Debug, Clone)]
pub struct WrittenObject {
    /// The object, encoded for the store. After a dry run, or an update that removed the object, the store may not have it.
    pub value: drydock_storage::Value,
    /// The resourceVersion for the response: the revision at which the object was last stored. `None` for a create in a dry run.
    pub revision: Option<Revision>,
}

impl WrittenObject {
    fn from_entry(entry: Entry) -> Self {
        Self {
            value: entry.value,
            revision: Some(entry.modified),
        }
    }
}

/// The objects of one resource: reads from the cache, writes to the store.
pub struct ResourceStore<S: Store> {
    pub resource: Arc<Resource>,
    /// The watch cache, with the current objects and their recent history.
    pub cache: WatchCache<S>,
    store: S,
    admission: Arc<dyn Admission>,
    clock: Arc<dyn Clock>,
    body_budget: MemoryBudget,
    object_budget: MemoryBudget,
    shares: Option<Arc<NamespaceShares<S>>>,
}

impl<S: Store> ResourceStore<S> {
    /// Creates the registry of one resource, which reads from `cache` and writes to `store`.
    pub fn new(
        resource: Arc<Resource>,
        store: S,
        cache: WatchCache<S>,
        admission: Arc<dyn Admission>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            resource,
            cache,
            store,
            admission,
            clock,
            body_budget: MemoryBudget::for_two_documents(BODY_LIMIT),
            object_budget: MemoryBudget::for_two_documents(drydock_storage::Value::MAX_BYTES),
            shares: None,
        }
    }

    /// Limits each namespace to its share of the store.
    #[must_use]
    pub fn with_shares(self, shares: Arc<NamespaceShares<S>>) -> Self {
        Self {
            shares: Some(shares),
            ..self
        }
    }

    /// Waits until there is memory to decode the body of a write. The caller must keep the returned permit until the write ends.
    pub async fn reserve_body(&self, body: &[u8]) -> Option<SemaphorePermit<'_>> {
        self.body_budget.reserve(body.len()).await
    }

    /// The server's clock.
    pub fn clock(&self) -> &dyn Clock {
        &*self.clock
    }

    /// The server's clock, for streams that outlive a request.
    pub fn shared_clock(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.clock)
    }

    /// Finds an object by the name that it has in the API version of `endpoint`. Returns its storage key too.
    ///
    /// # Errors
    /// 404, 500 for a stored value that cannot be decoded, and the errors of the cache.
    pub async fn find(
        &self,
        endpoint: &Endpoint,
        namespace: &str,
        name: &str,
        freshness: Freshness,
    ) -> Result<(Key, Arc<CachedObject>), ApiError> {
        let key = endpoint.key(namespace, name)?;
        let found = self.read(&key, freshness).await?;
        let object = found.ok_or_else(|| endpoint.not_found(name))?;
        endpoint.check_name(object.value(), name)?;
        Ok((key, object))
    }

    /// Reads the object with this storage key from the watch cache.
    ///
    /// # Errors
    /// The watch cache cannot serve the read.
    pub async fn read(
        &self,
        key: &Key,
        freshness: Freshness,
    ) -> Result<Option<Arc<CachedObject>>, ReadError> {
        spans::in_child_span("cacher.Get", self.cache.get(key, freshness)).await
    }

    /// Checks that the object's name and namespace match the URL's. Fills in an omitted namespace. The namespace of a
    /// cluster-scoped object is removed instead of checked.
    ///
    /// # Errors
    /// 400 if the object has no name, or if its name or namespace differs from the URL's.
    pub fn check_identity(&self, namespace: &str, name: &str, object: &mut Value) -> Result<(), ApiError> {
        let sent = metadata_text(object, "name");
        if sent.is_empty() {
            return Err(ApiError::bad_request(format!(
                "the name of the object ({name} based on URL) was undeterminable: name must be provided"
            )));
        }
        if sent != name {
            return Err(ApiError::bad_request(format!(
                "the name of the object ({sent}) does not match the name on the URL ({name})"
            )));
        }
        metadata::set_namespace(&self.resource, object, namespace)
    }

    fn attributes<'a>(
        &'a self,
        request: &WriteRequest<'a>,
        operation: Operation,
        namespace: &'a str,
        object: &'a Value,
    ) -> WriteAttributes<'a> {
        WriteAttributes {
            operation,
            resource: &self.resource,
            endpoint: request.endpoint,
            caller: request.caller,
            part: request.part,
            namespace,
            name: metadata_text(object, "name"),
            object: None,
            old: None,
            revision: None,
            options: Options::Write(request.options),
            of_collection: false,
            dry_run: request.options.dry_run,
        }
    }

    /// Validates an object, and then records its managed fields, unless `request.ownership` says that they are already computed.
    /// Validation comes first, because computing the managed fields can take more memory than the object itself.
    fn validate_and_record(
        &self,
        request: WriteRequest<'_>,
        old: Option<&Value>,
        new: &mut Value,
        validate: impl FnOnce(&Value) -> ErrorList,
    ) -> Result<(), ApiError> {
        if request.ownership == ManagedFieldsSource::Applied {
            return reject_invalid(request.endpoint, new, validate(new));
        }
        // Set aside the managed fields that the client sent, so that they are not validated. They are only an input of
        // `record_managed_fields`, which ignores a malformed list.
        let sent = metadata_mut(new).remove("managedFields");
        reject_invalid(request.endpoint, new, validate(new))?;
        set_managed_fields(new, sent);
        self.record_managed_fields(request, old, new)?;
        match request.part {
            ObjectPart::Main => {
                reject_invalid(request.endpoint, new, object_meta::validate_managed_fields(new))
            }
            ObjectPart::Status => Ok(()),
        }
    }

    /// Updates `metadata.managedFields`: the client becomes the owner of the fields that this write changes. Fields are compared
    /// and recorded in the version of the request.
    fn record_managed_fields(
        &self,
        request: WriteRequest<'_>,
        old: Option<&Value>,
        new: &mut Value,
    ) -> Result<(), ApiError> {
        let manager = request.field_manager();
        let endpoint = request.endpoint;
        let served_version = endpoint.served_version();
        let time = time_text(self.clock.now());
        let writer = request.writer(&manager, &time);
        let versions = ManagedFieldsConverter::new(endpoint, self.clock.now());
        let target = self.ownership_target(request, &versions);
        if served_version.is_hub() {
            record_update(&target, old, new, &writer);
        } else {
            let old = old.map(|old| endpoint.from_hub(old.clone())).transpose()?;
            let mut converted = endpoint.from_hub(new.clone())?;
            record_update(&target, old.as_ref(), &mut converted, &writer);
            let entries = metadata_mut(&mut converted).remove("managedFields");
            set_managed_fields(new, endpoint.stored_managed_fields(entries));
        }
        Ok(())
    }

    fn ownership_target<'a>(
        &self,
        request: WriteRequest<'a>,
        versions: &'a ManagedFieldsConverter<'a>,
    ) -> managed_fields::Endpoint<'a> {
        managed_fields::Endpoint {
            schema: &request.endpoint.served_version().schema,
            reset_fields: self.resource.reset_fields(request.part),
            versions,
        }
    }

    /// Lists and decodes the objects in `scope` with a consistent read, for the server's own use.
    ///
    /// # Errors
    /// The errors of the cache, and 500 for an object that cannot be decoded.
    pub async fn objects<T: DeserializeOwned + Send>(&self, scope: Scope) -> Result<Vec<T>, ApiError> {
        let read = |object: &CachedObject| {
            let value = self.decode(object.key(), &object.entry().value)?;
            decode_value(&value).map_err(|error| {
                ApiError::storage_read(format!("the stored object {} has another shape", object.key()))
                    .because(error)
            })
        };
        let mut objects = Vec::new();
        for object in self.most_recent(scope).await? {
            objects.push(read(&object)?);
            // Yield after each object: there may be many large ones, and other requests share this worker thread.
            tokio::task::yield_now().await;
        }
        Ok(objects)
    }

    /// Lists the names of the objects in `scope`, without decoding the objects.
    ///
    /// # Errors
    /// The watch cache cannot serve the list.
    pub async fn names(&self, scope: Scope) -> Result<Vec<String>, ApiError> {
        let objects = self.most_recent(scope).await?;
        Ok(objects
            .iter()
            .map(|object| object.key().name().to_owned())
            .collect())
    }

    async fn most_recent(&self, scope: Scope) -> Result<Vec<Arc<CachedObject>>, ApiError> {
        let (group, plural) = self.resource.key_prefix();
        let query = ListQuery {
            selection: Selection::new(group, plural, scope, None, None),
            start: None,
            limit: 0,
        };
        let page = self.cache.list(&query, Freshness::MostRecent.into()).await?;
        Ok(page.objects.collect())
    }

    /// Decodes a stored value to an object in the stored version. The error names the key.
    fn decode(&self, key: &Key, value: &drydock_storage::Value) -> Result<Value, ApiError> {
        self.resource.decode(value).map_err(|error| {
            ApiError::storage_read(format!("the stored object {key} cannot be decoded")).because(error)
        })
    }

    /// Converts an error of the store. If the store could not read a value, also asks the cache to check that key.
    fn store_error(&self, error: StoreError) -> ApiError {
        if let StoreError::Corrupt { key, .. } | StoreError::Sealed { key, .. } = &error {
            self.cache.report_unreadable(key);
        }
        error.into()
    }

    async fn transact(&self, transaction: Transaction) -> Result<Outcome, ApiError> {
        spans::in_child_span("Transact", self.store.transact(transaction))
            .await
            .map_err(|error| self.store_error(error))
    }
}

fn conflict(request: &WriteRequest<'_>, name: &str, why: impl std::fmt::Display) -> ApiError {
    ApiError::conflict(request.endpoint.group_resource(), name, why)
}

/// Fails with 422 if there are `errors`. The response names the object and its fields as the endpoint's version shows them.
fn reject_invalid(endpoint: &Endpoint, hub: &Value, errors: ErrorList) -> Result<(), ApiError> {
    if errors.is_empty() {
        return Ok(());
    }
    Err(ApiError::invalid_fields(
        endpoint.group_kind(),
        &endpoint.name_of(hub),
        &endpoint.errors_in_served_version(errors),
    ))
}

fn set_managed_fields(object: &mut Value, entries: Option<Value>) {
    let metadata = metadata_mut(object);
    match entries {
        Some(entries) => metadata.insert("managedFields".to_owned(), entries),
        None => metadata.remove("managedFields"),
    };
}

/// Removes duplicate owner references, with a warning to the client.
fn drop_duplicate_owners(request: WriteRequest<'_>, object: &mut Value) {
    if let Some(warning) = object_meta::drop_duplicate_owners(object) {
        request.caller.warnings.add(warning);
    }
}
