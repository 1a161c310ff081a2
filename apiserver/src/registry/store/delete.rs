//! Deletes one object, a collection, or an object whose stored value cannot be read.
//!
//! A delete is first *planned*: its checks and admission run, and its transaction is built. Then it is committed. An *alias* is a
//! second resource that shows the same stored objects, as Evacuations show EvictionRequests.

use std::pin::pin;
use std::sync::Arc;

use drydock_storage::{Entry, Growth, Key, Outcome, Removable, Store, StoreError, Transaction};
use futures_util::future::{BoxFuture, join_all};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use serde_json::{Value, json};

use super::{ResourceStore, WrittenObject};
use crate::cache::{CachedObject, Freshness};
use crate::error::{ApiError, StatusCause};
use crate::registry::admission::{Operation, Options, WriteAttributes};
use crate::registry::backoff::Backoff;
use crate::registry::caller::Caller;
use crate::registry::deletion::{self, Deletion};
use crate::registry::endpoint::Endpoint;
use crate::registry::metadata::{self, metadata_mut};
use crate::registry::part::ObjectPart;
use crate::registry::resource::metadata_text;
use crate::registry::strategy::{VersionOrigin, WriteContext};
use crate::request::options::{DeleteOptions, UNSAFE_DELETE};
use crate::threads::HEAVY_BYTES;

/// The most deletes of a collection that are passed to the store together: the batch size of the RocksDB store's commit thread.
const DELETE_BATCH: usize = 1024;

/// How many deletes of a collection are planned concurrently. Planning includes the calls to admission webhooks.
const CONCURRENT_DELETE_PLANS: usize = 16;

/// The outcome of a delete.
#[derive(Debug, Clone)]
pub enum Deleted {
    /// The object has been removed or, in a dry run, would be.
    Removed {
        /// Its `metadata.uid`; empty if the object could not be read.
        uid: String,
    },
    /// The object still exists, with a deletion timestamp, because it has finalizers or a grace period.
    Terminating(WrittenObject),
}

/// The parameters of a delete: the client, the API version and the options.
#[derive(Debug, Clone, Copy)]
pub struct DeleteRequest<'a> {
    /// The client.
    pub caller: Caller<'a>,
    /// The API version that the client used. The object's name and a UID precondition are interpreted in that version.
    pub endpoint: &'a Endpoint,
    /// The options of the request.
    pub options: &'a DeleteOptions,
    /// Whether the request is for a collection and names no object.
    pub of_collection: bool,
}

/// The result of planning a delete.
enum DeleteStep {
    /// There is nothing to commit, because the delete is a dry run or leaves a terminating object unchanged.
    Done(Deleted),
    Commit(Transaction),
}

impl<S: Store> ResourceStore<S> {
    /// Removes an object, or sets its deletion timestamp if finalizers or a grace period block the removal.
    ///
    /// # Errors
    /// The error for the client, such as 404 for a missing object, or 409 for a failed precondition.
    pub async fn delete(
        &self,
        request: DeleteRequest<'_>,
        namespace: &str,
        name: &str,
    ) -> Result<Deleted, ApiError> {
        let found = self.find(request.endpoint, namespace, name, Freshness::MostRecent);
        let (key, object) = found.await?;
        self.delete_entry(request, &key, object.entry()).await
    }

    /// Deletes an object, starting from its last known `entry`. After a conflict, retries with the newer entry.
    async fn delete_entry(
        &self,
        request: DeleteRequest<'_>,
        key: &Key,
        mut entry: Entry,
    ) -> Result<Deleted, ApiError> {
        let mut backoff = Backoff::default();
        loop {
            let outcome = {
                let attempt = pin!(async {
                    match self.plan_delete(request, key, &entry).await? {
                        DeleteStep::Done(deleted) => Ok(Ok(deleted)),
                        DeleteStep::Commit(transaction) => self.commit_delete(transaction, &entry).await,
                    }
                });
                self.object_budget.run(entry.value.bytes.len(), attempt).await?
            };
            match outcome {
                Ok(deleted) => return Ok(deleted),
                Err(Some(newer)) => entry = newer,
                Err(None) => {
                    let object = self.resource.decode(&entry.value).unwrap_or_default();
                    return Err(request.endpoint.not_found(&request.endpoint.name_of(&object)));
                }
            }
            backoff.wait().await;
        }
    }

    /// Removes an object only if the store cannot read its value, because that is corrupt or cannot be decrypted. Preconditions,
    /// finalizers and admission rules cannot be checked, so the user needs a separate permission.
    ///
    /// # Errors
    /// The error for the client, such as 403 without that permission, 409 for a concurrent change, or 422 if the store can read
    /// the value, even if this server cannot decode it.
    pub async fn delete_unreadable(
        &self,
        caller: Caller<'_>,
        endpoint: &Endpoint,
        namespace: &str,
        name: &str,
    ) -> Result<Deleted, ApiError> {
        let key = &endpoint.key(namespace, name)?;
        let resource = endpoint.group_resource();
        self.admission
            .check_unsafe_delete(caller, endpoint, namespace, name)
            .await?;
        match self.store.get(key).await {
            Err(StoreError::Corrupt { .. } | StoreError::Sealed { .. }) => {}
            Err(error) => return Err(error.into()),
            Ok(found) if found.entry.is_none() => return Err(endpoint.not_found(name)),
            Ok(_) => {
                let cause = StatusCause {
                    reason: "FieldValueInvalid".into(),
                    message:
                        "Invalid value: true: is exclusively used to delete corrupt object(s), try again by \
                              removing this option"
                            .to_owned(),
                    field: UNSAFE_DELETE.to_owned(),
                };
                return Err(ApiError::invalid(resource, name, vec![cause]));
            }
        }
        tracing::warn!(%key, user = caller.user.name, "removing an object that cannot be read");
        match self
            .store
            .remove_corrupted(key, Removable::CorruptedOrSealed)
            .await
        {
            Ok(Outcome::Committed { .. }) => Ok(Deleted::Removed { uid: String::new() }),
            Ok(Outcome::Conflict { .. }) | Err(StoreError::NotCorrupted) => {
                Err(ApiError::conflict(resource, name, "the object has been modified"))
            }
            Err(error) => Err(self.store_error(error)),
        }
    }

    /// Deletes many objects, and skips those that have been removed concurrently.
    ///
    /// Each delete is a separate transaction, and so gets its own revision. A watch can then resume between any two deletes.
    ///
    /// # Errors
    /// The first error. Some of the objects may have been deleted by then.
    pub async fn delete_many(
        &self,
        request: DeleteRequest<'_>,
        objects: &[Arc<CachedObject>],
    ) -> Result<(), ApiError> {
        // Delete large objects one by one, because each must reserve memory from `object_budget`. While a batch commits, the
        // futures that plan later deletes are not polled. Their reservations would block other writes for that time.
        let is_small = |object: &CachedObject| object.value().bytes.len() < HEAVY_BYTES;
        let runs: Vec<_> = objects
            .chunk_by(|one, next| is_small(one) && is_small(next))
            .collect();
        for run in runs {
            match run {
                [one] if !is_small(one) => match self.delete_entry(request, one.key(), one.entry()).await {
                    Err(error) if !request.endpoint.is_not_found(&error) => return Err(error),
                    _ => {}
                },
                small => self.delete_in_batches(request, small).await?,
            }
        }
        Ok(())
    }

    async fn delete_in_batches(
        &self,
        request: DeleteRequest<'_>,
        objects: &[Arc<CachedObject>],
    ) -> Result<(), ApiError> {
        let plans: Vec<_> = objects.iter().map(|object| self.plan(request, object)).collect();
        let plans = stream::iter(plans)
            .buffered(CONCURRENT_DELETE_PLANS)
            .ready_chunks(DELETE_BATCH);
        let mut plans = pin!(plans);
        // Commit the deletes that are ready before waiting for more. Slow webhooks then delay the deletion of a collection, but
        // do not keep it from making progress.
        while let Some(batch) = plans.next().await {
            let mut transactions = Vec::with_capacity(batch.len());
            let mut planned = Vec::with_capacity(batch.len());
            let mut first_error = None;
            for (key, plan) in batch {
                match plan {
                    Ok(DeleteStep::Commit(transaction)) => {
                        transactions.push(transaction);
                        planned.push(key);
                    }
                    Ok(DeleteStep::Done(_)) => {}
                    Err(error) => {
                        first_error = Some(error);
                        break;
                    }
                }
            }
            let outcomes = self.store.transact_many(transactions).await;
            let mut conflicted = Vec::new();
            for (key, outcome) in planned.into_iter().zip(outcomes) {
                if let Outcome::Conflict {
                    current: Some(current),
                    ..
                } = outcome.map_err(|error| self.store_error(error))?
                {
                    conflicted.push((key, current));
                }
            }
            for result in join_all(
                conflicted
                    .into_iter()
                    .map(|(key, current)| self.delete_entry(request, key, current)),
            )
            .await
            {
                match result {
                    Err(error) if !request.endpoint.is_not_found(&error) => return Err(error),
                    _ => {}
                }
            }
            if let Some(error) = first_error {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Plans the delete of an object of a collection.
    fn plan<'a>(
        &'a self,
        request: DeleteRequest<'a>,
        object: &'a CachedObject,
    ) -> BoxFuture<'a, (&'a Key, Result<DeleteStep, ApiError>)> {
        async move {
            let plan = self.plan_delete(request, object.key(), &object.entry()).await;
            (object.key(), plan)
        }
        .boxed()
    }

    /// Checks preconditions, admission and the kind's rules, and decides what the delete does.
    async fn plan_delete(
        &self,
        request: DeleteRequest<'_>,
        key: &Key,
        entry: &Entry,
    ) -> Result<DeleteStep, ApiError> {
        let DeleteRequest {
            caller,
            endpoint,
            options,
            of_collection,
        } = request;
        let mut object = self.decode(key, &entry.value)?;
        check_preconditions(request, &object, entry)?;
        let mut context = WriteContext {
            now: self.clock.now(),
            namespace_terminating: false,
            origin: VersionOrigin::of(request.endpoint.served_version()),
        };
        let attributes = WriteAttributes {
            operation: Operation::Delete,
            resource: &self.resource,
            endpoint,
            caller,
            part: ObjectPart::Main,
            namespace: key.namespace(),
            name: key.name(),
            object: None,
            old: Some(&object),
            revision: Some(entry.modified),
            options: Options::Delete(options),
            of_collection,
            dry_run: options.dry_run,
        };
        if self.admission.mutates(&attributes) {
            self.admission.mutate(&attributes).await?;
        }
        self.admission.check(&attributes).await?;
        self.admission.validate(&attributes).await?;
        let strategy = &self.resource.strategy;
        let is_blocked = is_blocked_by_alias(endpoint, &object);
        if is_blocked || strategy.refuse_delete(&object, &context).is_some() {
            // The delete would be blocked or refused, but may go ahead if the namespace is terminating. Other deletes skip this
            // lookup, because looking up a missing namespace costs a call to kube-apiserver.
            context.namespace_terminating = self.admission.is_namespace_terminating(key.namespace()).await;
        }
        if let Some(why) = strategy.refuse_delete(&object, &context) {
            let name = endpoint.name_of(&object);
            return Err(ApiError::forbidden(endpoint.group_resource(), &name, why));
        }
        let has_changed = self.set_alias_finalizer(
            endpoint,
            &mut object,
            is_blocked && !context.namespace_terminating,
        );
        let grace = self
            .resource
            .capabilities
            .grace_period
            .and_then(|grace_period| grace_period(&object, options.grace_period_seconds));
        let collection = endpoint.served_version().collection_finalizers();
        let is_obsolete = |finalizer: &str| strategy.is_finalizer_obsolete(&object, finalizer);
        let deletion = deletion::decide(&object, options, &collection, is_obsolete, grace, context.now);
        let deletion = match deletion {
            Deletion::Unchanged if has_changed => Deletion::SetTimestamp(object.clone()),
            other => other,
        };
        let transaction = match deletion {
            Deletion::Unchanged => {
                return Ok(DeleteStep::Done(Deleted::Terminating(WrittenObject::from_entry(
                    entry.clone(),
                ))));
            }
            Deletion::Remove => Transaction::delete(key.clone(), entry.modified),
            Deletion::SetTimestamp(terminating) => {
                let value = self.resource.encode(&terminating)?;
                Transaction::update(key.clone(), entry.modified, value).growing(Growth::Deletion)
            }
        };
        if options.dry_run {
            return self.dry_run(transaction, &object, entry).map(DeleteStep::Done);
        }
        Ok(DeleteStep::Commit(transaction))
    }

    /// The result of a dry run: what committing `transaction` would return. `object` is the decoded value of `entry`.
    fn dry_run(&self, transaction: Transaction, object: &Value, entry: &Entry) -> Result<Deleted, ApiError> {
        self.store.check_room(&transaction)?;
        Ok(match transaction.write.into_value() {
            Some(value) => Deleted::Terminating(WrittenObject {
                value,
                revision: Some(entry.modified),
            }),
            None => Deleted::Removed {
                uid: metadata_text(object, "uid").to_owned(),
            },
        })
    }

    /// Commits a planned delete. The inner `Err` means a conflict with a concurrent write. It holds the current entry, or `None`
    /// if the object was removed.
    async fn commit_delete(
        &self,
        transaction: Transaction,
        entry: &Entry,
    ) -> Result<Result<Deleted, Option<Entry>>, ApiError> {
        let put = transaction.write.value().cloned();
        Ok(match self.transact(transaction).await? {
            Outcome::Conflict { current, .. } => Err(current),
            Outcome::Committed { revision } => Ok(if let Some(value) = put {
                Deleted::Terminating(WrittenObject {
                    value,
                    revision: Some(revision),
                })
            } else {
                let object = self.resource.decode(&entry.value).unwrap_or_default();
                Deleted::Removed {
                    uid: metadata_text(&object, "uid").to_owned(),
                }
            }),
        })
    }

    /// Adds the alias's finalizer (`Alias::hold`) to the object if `is_blocked`, and otherwise removes that finalizer. Returns
    /// whether the finalizers changed.
    ///
    /// An Evacuation shows the EvictionRequest's requesters as finalizers, but they are not stored as finalizers. The alias's
    /// finalizer blocks the removal on their behalf. A delete of the EvictionRequest itself does not wait for the requesters, and
    /// so removes that finalizer.
    fn set_alias_finalizer(&self, endpoint: &Endpoint, object: &mut Value, is_blocked: bool) -> bool {
        let alias_finalizers: Vec<&str> = self
            .resource
            .served_versions
            .iter()
            .filter_map(|served_version| Some(served_version.alias?.hold))
            .collect();
        if alias_finalizers.is_empty() {
            return false;
        }
        let mut finalizers = metadata::strings(object, "finalizers");
        let before = finalizers.clone();
        finalizers.retain(|finalizer| !alias_finalizers.contains(&finalizer.as_str()));
        if let Some(alias) = endpoint.served_version().alias.filter(|_| is_blocked) {
            finalizers.push(alias.hold.to_owned());
        }
        let has_changed = finalizers != before;
        if has_changed {
            metadata_mut(object).insert("finalizers".to_owned(), json!(finalizers));
        }
        has_changed
    }
}

/// Whether this is a delete through an alias that must wait for finalizers which only the alias shows, such as an Evacuation's
/// requesters.
fn is_blocked_by_alias(endpoint: &Endpoint, object: &Value) -> bool {
    endpoint.served_version().alias.is_some_and(|alias| {
        // The controller continues the eviction of a terminating EvictionRequest only while it has the finalizer `alias.hold`. If
        // an earlier delete has stopped the eviction, do not block: adding the finalizer would resume the eviction.
        let is_stopped = metadata::is_terminating(object)
            && !metadata::strings(object, "finalizers")
                .iter()
                .any(|name| name == alias.hold);
        !is_stopped && (alias.is_held)(object)
    })
}

fn check_preconditions(request: DeleteRequest<'_>, object: &Value, entry: &Entry) -> Result<(), ApiError> {
    let endpoint = request.endpoint;
    let preconditions = &request.options.preconditions;
    let conflict = |why: String| ApiError::conflict(endpoint.group_kind(), &endpoint.name_of(object), why);
    let uid = endpoint.convert_uid(metadata_text(object, "uid"));
    if let Some(wanted) = preconditions.uid.as_deref()
        && wanted != uid
    {
        return Err(conflict(format!(
            "the UID in the precondition ({wanted}) does not match the UID in record ({uid}). The object might have been \
             deleted and then recreated"
        )));
    }
    let revision = entry.modified.to_string();
    if let Some(wanted) = preconditions.resource_version.as_deref()
        && wanted != revision
    {
        return Err(conflict(format!(
            "the ResourceVersion in the precondition ({wanted}) does not match the ResourceVersion in record \
             ({revision}). The object might have been modified"
        )));
    }
    Ok(())
}
