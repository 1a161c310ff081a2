//! The interface through which the registry calls admission control, which may mutate or reject a write. Unlike validation,
//! admission can depend on the user and on other objects.
//!
//! Admission covers Drydock's own rules and the *cluster's policy*: the admission webhooks and policies that are configured in
//! kube-apiserver. The *target* of a write is what its object acts on, such as an EvictionRequest's pod or a NodeMaintenance's
//! nodes.

use std::borrow::Cow;

use drydock_storage::Revision;
use futures_util::future::BoxFuture;
use serde_json::Value;

use super::caller::Caller;
use super::endpoint::Endpoint;
use super::part::ObjectPart;
use super::resource::Resource;
use crate::error::{ApiError, Reason};
use crate::request::audit::TARGET_AUTHORIZATION;
use crate::request::options::{DeleteOptions, WriteOptions};

/// The kind of write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// A new object.
    Create,
    /// A change of an existing object, by PUT or PATCH.
    Update,
    /// A delete request, whether it removes the object or only sets its deletion timestamp.
    Delete,
}

/// The options of a write.
#[derive(Debug, Clone, Copy)]
pub enum Options<'a> {
    /// The options of a create or an update, including a patch.
    Write(&'a WriteOptions),
    Delete(&'a DeleteOptions),
}

/// A write as admission sees it. The objects are in the stored version (the hub).
#[derive(Debug, Clone, Copy)]
pub struct WriteAttributes<'a> {
    /// The kind of write.
    pub operation: Operation,
    /// The resource that stores the object.
    pub resource: &'a Resource,
    /// The resource name and API version that the client used.
    pub endpoint: &'a Endpoint,
    /// The client that sent the write.
    pub caller: Caller<'a>,
    /// Whether the status or the rest of the object is written.
    pub part: ObjectPart,
    /// The namespace; empty for cluster-scoped objects.
    pub namespace: &'a str,
    /// The object's name in the stored version. In a create with `generateName`, this field is empty until the name is generated.
    /// The exception is `Admission::check_namespace`, which gets the `generateName` prefix here. If mutating admission renames
    /// a new object that was sent with a name, this field keeps the name from before the mutation.
    pub name: &'a str,
    /// The new object. The mutating phase gets it before the kind's strategy normalizes it, and later checks get it normalized.
    /// `None` for a delete, and in the calls of `Admission::mutates` and `Admission::check_namespace`.
    pub object: Option<&'a Value>,
    /// The stored object. `None` for a create, and when `Admission::mutates` is called for an update.
    pub old: Option<&'a Value>,
    /// The revision of the stored object, which is its resourceVersion; `None` if `old` is.
    pub revision: Option<Revision>,
    /// The options of the request.
    pub options: Options<'a>,
    /// Whether this delete is part of a `deletecollection` request, which names no object.
    pub of_collection: bool,
    /// Whether the write is a dry run.
    pub dry_run: bool,
}

impl WriteAttributes<'_> {
    /// The object's name in the API version that the client used. It differs from the stored name for an Evacuation, which shows
    /// an EvictionRequest in an older API.
    pub fn served_name(&self) -> Cow<'_, str> {
        self.name_in(self.endpoint)
    }

    /// The object's name in the API version of `endpoint`.
    pub fn name_in(&self, endpoint: &Endpoint) -> Cow<'_, str> {
        match self.object.or(self.old) {
            Some(object) if endpoint.served_version().alias.is_some() => endpoint.name_of(object),
            _ => Cow::Borrowed(self.name),
        }
    }

    /// Records in the audit log whether the caller was authorized for the write's target, such as a pod or nodes. `outcome` is
    /// the result of that check. An error other than 403 is not recorded.
    ///
    /// # Errors
    /// The error in `outcome`, unchanged.
    pub fn record_target_authorization(&self, outcome: Result<(), ApiError>) -> Result<(), ApiError> {
        let decision = match &outcome {
            Ok(()) => "allow",
            Err(error) if error.is(Reason::Forbidden) => "forbid",
            Err(_) => return outcome,
        };
        self.caller.audit.annotate(TARGET_AUTHORIZATION, decision);
        outcome
    }

    /// Whether an update changes only managed fields and the resourceVersion. Such an update of an EvictionRequest needs no
    /// permission on its pod, because storage migration tools send these updates without having that permission.
    pub fn changes_nothing(&self) -> bool {
        let (Some(new), Some(old)) = (self.object, self.old) else {
            return false;
        };
        let bookkeeping = ["managedFields", "resourceVersion"];
        without(Some(new), &["metadata"]).eq(without(Some(old), &["metadata"]))
            && without(new.get("metadata"), &bookkeeping).eq(without(old.get("metadata"), &bookkeeping))
    }
}

/// The members of an object in order, except those named.
fn without<'a>(
    object: Option<&'a Value>,
    names: &'a [&str],
) -> impl Iterator<Item = (&'a String, &'a Value)> {
    let members = object.and_then(Value::as_object).into_iter().flatten();
    members.filter(|(name, _)| !names.contains(&name.as_str()))
}

/// Mutates the object of a write, and decides whether the write is allowed. The mutating and validating phases run for dry runs
/// too, and again when an update or delete is retried after a conflict.
pub trait Admission: Send + Sync {
    /// Whether the mutating phase may apply to this write. If not, the registry does not call `mutate`. The answer must not
    /// depend on `write.object` or `write.old`.
    fn mutates(&self, write: &WriteAttributes<'_>) -> bool;

    /// The mutating phase: the cluster's policy may change the object. Runs before the kind's strategy normalizes the object.
    /// Returns the changed object, or `None` if it does not change. For a delete there is nothing to change.
    ///
    /// # Errors
    /// A webhook or policy rejected the write, with a status code of its choice, or could not be run.
    fn mutate<'a>(&'a self, write: &'a WriteAttributes<'a>)
    -> BoxFuture<'a, Result<Option<Value>, ApiError>>;

    /// Checks that the namespace accepts a new object, unless that check is disabled. Runs before the mutating phase;
    /// `write.object` is `None`.
    ///
    /// # Errors
    /// 403 if the namespace is terminating, 404 if it does not exist, 500 or 503 if it cannot be looked up.
    fn check_namespace<'a>(&'a self, write: &'a WriteAttributes<'a>) -> BoxFuture<'a, Result<(), ApiError>>;

    /// Checks Drydock's own admission rules, after the kind's strategy has validated the object. For a create, may return the
    /// object with added values, such as the interceptors of an EvictionRequest's pod.
    ///
    /// # Errors
    /// 403, 404 or 422 if a rule rejects the write, such as for a missing permission or a missing target. 429 or 5xx if a
    /// permission review or a lookup fails.
    fn check<'a>(&'a self, write: &'a WriteAttributes<'a>) -> BoxFuture<'a, Result<Option<Value>, ApiError>>;

    /// The validating phase: the policy of the cluster checks the final object.
    ///
    /// # Errors
    /// A webhook or policy rejected the write, with a status code of its choice, or could not be run.
    fn validate<'a>(&'a self, write: &'a WriteAttributes<'a>) -> BoxFuture<'a, Result<(), ApiError>>;

    /// Checks that the caller may create the object. Needed when a server-side apply creates it, because that request was
    /// authorized only as a patch.
    ///
    /// # Errors
    /// 403 if the caller may not. 429 if too many permission reviews are waiting, and 500 if the review fails otherwise.
    fn check_create<'a>(
        &'a self,
        caller: Caller<'a>,
        endpoint: &'a Endpoint,
        namespace: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), ApiError>>;

    /// Checks that the caller may delete an object whose stored value cannot be read. No other admission rule can run without the
    /// object.
    ///
    /// # Errors
    /// 403 if the caller may not, or if the permission review fails. 429 instead if too many reviews are waiting.
    fn check_unsafe_delete<'a>(
        &'a self,
        caller: Caller<'a>,
        endpoint: &'a Endpoint,
        namespace: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), ApiError>>;

    /// Whether the caller may grow a namespace beyond its share of the store. Drydock's controller may, so that drains go on, and
    /// so may members of `system:masters`.
    ///
    /// # Errors
    /// 429 if too many permission reviews are waiting, and 500 if a review fails otherwise.
    fn is_exempt_from_shares<'a>(&'a self, caller: Caller<'a>) -> BoxFuture<'a, Result<bool, ApiError>>;

    /// Whether a namespace is being deleted or does not exist; false if it cannot be looked up.
    fn is_namespace_terminating<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, bool>;
}
