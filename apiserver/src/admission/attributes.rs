//! A write as admission webhooks and policies see it, converted to any served version of the resource.
//!
//! The "hub" is the version in which objects are stored. Webhooks and policies get copies of the objects, so they cannot change
//! the originals by accident. A copy is made on first use, one for each version that a matching webhook or policy needs.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use jiff::Timestamp;
use serde_json::{Map, Value, json};
use tokio::sync::OnceCell;

use super::namespace_lifecycle::namespace_not_read;
use crate::error::ApiError;
use crate::host::{Host, Namespace};
use crate::registry::admission::{Operation, Options, WriteAttributes};
use crate::registry::endpoint::Endpoint;
use crate::registry::metadata::metadata_mut;
use crate::registry::part::ObjectPart;
use crate::registry::resource::metadata_text;
use crate::request::AuditRecord;
use crate::request::options::{DeleteOptions, Propagation, WriteOptions};

/// The phase of admission.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Webhooks and policies may still change the object.
    Mutating,
    /// Objects are as they will be stored.
    Validating,
}

type NamespaceLabels = Arc<BTreeMap<String, String>>;

/// A write, and its objects in the versions that were asked for.
pub struct AdmissionAttributes<'a> {
    write: WriteAttributes<'a>,
    phase: Phase,
    host: &'a Arc<dyn Host>,
    now: Timestamp,
    /// The object in the stored version, as changed by the mutating phase; `None` if nothing has changed it.
    changed: Option<Value>,
    endpoints: Vec<Endpoint>,
    /// The object converted to each served version on first use, in the order of `endpoints`.
    objects: Vec<OnceLock<Value>>,
    old_objects: Vec<OnceLock<Value>>,
    namespace: OnceCell<NamespaceLabels>,
}

impl<'a> AdmissionAttributes<'a> {
    /// Wraps a write for one phase of admission. `now` is used when a mutated object is converted back to the stored version.
    pub fn new(write: WriteAttributes<'a>, phase: Phase, host: &'a Arc<dyn Host>, now: Timestamp) -> Self {
        let endpoints: Vec<Endpoint> = Endpoint::all(write.endpoint.resource()).collect();
        let empty = || endpoints.iter().map(|_| OnceLock::new()).collect();
        Self {
            write,
            phase,
            host,
            now,
            changed: None,
            objects: empty(),
            old_objects: empty(),
            endpoints,
            namespace: OnceCell::new(),
        }
    }

    /// The original write. Its object lacks the changes of the mutating phase: for those, see [`Self::hub`].
    pub const fn write(&self) -> &WriteAttributes<'a> {
        &self.write
    }

    /// The kind of write.
    pub const fn operation(&self) -> Operation {
        self.write.operation
    }

    /// The subresource of the request, or empty.
    pub const fn subresource(&self) -> &'static str {
        match self.write.part {
            ObjectPart::Main => "",
            ObjectPart::Status => "status",
        }
    }

    /// The object's name, as it appears in the version of `endpoint`. Empty for a create before its name is generated, and for
    /// the delete of a collection.
    pub fn name(&self, endpoint: &Endpoint) -> Cow<'_, str> {
        if self.write.of_collection || self.write.name.is_empty() {
            return Cow::Borrowed("");
        }
        self.write.name_in(endpoint)
    }

    /// The served versions of the resource: first the version of the request, then the others in order of preference.
    pub fn versions(&self) -> impl Iterator<Item = &Endpoint> {
        let requested = self.write.endpoint.served_version().id();
        let is_other = move |endpoint: &&Endpoint| endpoint.served_version().id() != requested;
        std::iter::once(self.write.endpoint).chain(self.endpoints.iter().filter(is_other))
    }

    /// The new object in the stored version, with the mutations so far; `None` for a delete.
    pub fn hub(&self) -> Option<&Value> {
        self.changed.as_ref().or(self.write.object)
    }

    /// The existing object in the stored version; `None` for a create.
    pub const fn old_hub(&self) -> Option<&Value> {
        self.write.old
    }

    /// The new object in the version of `endpoint`, with the mutations so far; `None` for a delete.
    ///
    /// # Errors
    /// 500 for a bug in a conversion.
    pub fn object(&self, endpoint: &Endpoint) -> Result<Option<&Value>, ApiError> {
        let Some(hub) = self.hub() else {
            return Ok(None);
        };
        // Add the stored resourceVersion only when validating an update. In the mutating phase, the object keeps the
        // resourceVersion that the client's update or patch has left in it, if any.
        let revision = self.phase == Phase::Validating && self.write.operation == Operation::Update;
        self.cached_in_version(&self.objects, endpoint, hub, revision)
            .map(Some)
    }

    /// The existing object in the version of `endpoint`; `None` for a create.
    ///
    /// # Errors
    /// 500 for a bug in a conversion.
    pub fn old_object(&self, endpoint: &Endpoint) -> Result<Option<&Value>, ApiError> {
        let Some(hub) = self.old_hub() else {
            return Ok(None);
        };
        self.cached_in_version(&self.old_objects, endpoint, hub, true)
            .map(Some)
    }

    fn cached_in_version<'b>(
        &self,
        copies: &'b [OnceLock<Value>],
        endpoint: &Endpoint,
        hub: &Value,
        with_revision: bool,
    ) -> Result<&'b Value, ApiError> {
        let id = endpoint.served_version().id();
        let index = self
            .endpoints
            .iter()
            .position(|own| own.served_version().id() == id);
        let copy = index
            .and_then(|index| copies.get(index))
            .ok_or_else(|| ApiError::internal("a version of another resource"))?;
        if let Some(shown) = copy.get() {
            return Ok(shown);
        }
        let mut object = endpoint.from_hub(hub.clone())?;
        if with_revision && let Some(revision) = self.write.revision {
            metadata_mut(&mut object).insert("resourceVersion".to_owned(), revision.to_string().into());
        }
        Ok(copy.get_or_init(|| object))
    }

    /// Replaces the object with the result of a mutating webhook or policy, given in the version of `endpoint`. Fields that the
    /// version does not have are dropped. Returns whether the object changed.
    ///
    /// # Errors
    /// 500 if the object has another kind or version, has no metadata, does not fit the schema, or cannot be converted to the
    /// stored version.
    pub fn replace_object(&mut self, endpoint: &Endpoint, mut object: Value) -> Result<bool, ApiError> {
        let text = |member: &str| object.get(member).and_then(Value::as_str).unwrap_or_default();
        let (version, kind) = (text("apiVersion"), text("kind"));
        if *version != *endpoint.served_version().api_version || kind != endpoint.kind() {
            return Err(ApiError::internal(format_args!(
                "the object became a {kind} in version {version}"
            )));
        }
        if object
            .get("metadata")
            .is_none_or(|metadata| !metadata.is_object())
        {
            return Err(ApiError::internal("the object has lost its metadata"));
        }
        endpoint.conform(&mut object).map_err(ApiError::internal)?;
        let hub = endpoint
            .into_hub(object, self.hub(), self.now)
            .map_err(ApiError::internal)?;
        if self.hub() == Some(&hub) {
            return Ok(false);
        }
        self.changed = Some(hub);
        self.objects = self.endpoints.iter().map(|_| OnceLock::new()).collect();
        Ok(true)
    }

    /// The mutated object in the stored version; `None` if nothing changed it.
    pub fn into_changed(self) -> Option<Value> {
        self.changed
    }

    /// The request's options as the `CreateOptions`, `UpdateOptions` or `DeleteOptions` that webhooks and policies see.
    pub fn options(&self) -> Value {
        match self.write.options {
            Options::Write(options) => write_options(self.write.operation, options),
            Options::Delete(options) => delete_options(options),
        }
    }

    /// The labels of the namespace of the request; `None` for a cluster-scoped object.
    ///
    /// # Errors
    /// 404 if there is no such namespace, 500 or 503 if it cannot be looked up.
    pub async fn namespace_labels(&self) -> Result<Option<&NamespaceLabels>, ApiError> {
        if self.write.namespace.is_empty() {
            return Ok(None);
        }
        let name = self.write.namespace;
        let look_up = async || match self.host.namespace(name).await {
            Ok(Namespace::Active(labels) | Namespace::Terminating(labels)) => Ok(labels),
            Ok(Namespace::Missing) => Err(ApiError::namespace_not_found(name)),
            Err(error) => Err(namespace_not_read(error)),
        };
        self.namespace.get_or_try_init(look_up).await.map(Some)
    }

    /// A 403 that rejects this write, with `why` as the explanation.
    pub fn forbidden(&self, why: impl std::fmt::Display) -> ApiError {
        forbidden(&self.write, why)
    }

    /// Adds a warning for the client.
    pub fn warn(&self, text: impl Into<String>) {
        self.write.caller.warnings.add(text);
    }

    /// The audit record of the request, for annotations.
    pub const fn audit(&self) -> &AuditRecord {
        self.write.caller.audit
    }
}

/// A 403 that rejects `write`, with `why` as the explanation. An object without a name is named by its `generateName`.
pub fn forbidden(write: &WriteAttributes<'_>, why: impl std::fmt::Display) -> ApiError {
    let shown = write.served_name();
    let generated = || write.object.map(|object| metadata_text(object, "generateName"));
    let name = if shown.is_empty() {
        generated().unwrap_or_default()
    } else {
        &shown
    };
    ApiError::forbidden(write.endpoint.group_resource(), name, why)
}

/// An options object with these members; null ones are left out.
fn options_object<const N: usize>(kind: &str, members: [(&str, Value); N]) -> Value {
    let types = [("kind", json!(kind)), ("apiVersion", json!("meta.k8s.io/v1"))];
    let present = members.into_iter().filter(|(_, value)| !value.is_null());
    let members = types.into_iter().chain(present);
    members.map(|(name, value)| (name.to_owned(), value)).collect()
}

fn write_options(operation: Operation, options: &WriteOptions) -> Value {
    let kind = if operation == Operation::Create {
        "CreateOptions"
    } else {
        "UpdateOptions"
    };
    options_object(
        kind,
        [
            ("dryRun", json!(options.dry_run.then_some(["All"]))),
            ("fieldManager", json!(options.field_manager)),
            ("fieldValidation", json!(options.sent_field_validation)),
        ],
    )
}

fn delete_options(options: &DeleteOptions) -> Value {
    let preconditions: Map<String, Value> = [
        ("uid", &options.preconditions.uid),
        ("resourceVersion", &options.preconditions.resource_version),
    ]
    .into_iter()
    .filter_map(|(member, value)| Some((member.to_owned(), json!(value.as_ref()?))))
    .collect();
    let propagation = options.propagation.map(|propagation| match propagation {
        Propagation::Background => "Background",
        Propagation::Foreground => "Foreground",
        Propagation::Orphan => "Orphan",
    });
    options_object(
        "DeleteOptions",
        [
            ("gracePeriodSeconds", json!(options.grace_period_seconds)),
            (
                "preconditions",
                json!((!preconditions.is_empty()).then_some(preconditions)),
            ),
            (
                "orphanDependents",
                json!(options.explicitly_not_orphaned.then_some(false)),
            ),
            (
                "propagationPolicy",
                json!(propagation.filter(|_| !options.explicitly_not_orphaned)),
            ),
            ("dryRun", json!(options.dry_run.then_some(["All"]))),
        ],
    )
}
