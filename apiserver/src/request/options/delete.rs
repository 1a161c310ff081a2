//! The options of delete and deletecollection.

use serde::Deserialize;

use super::causes::{cause, check_dry_run, invalid};
use crate::{error::ApiError, request::query::Query};

/// What happens to the dependents of a deleted object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Propagation {
    /// The dependents are deleted after the object.
    Background,
    /// The dependents are deleted, and the object waits for those whose owner reference sets `blockOwnerDeletion`.
    Foreground,
    /// The dependents stay.
    Orphan,
}

/// What must hold for the object to be deleted.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Preconditions {
    /// The UID that the object must have.
    pub uid: Option<String>,
    /// The resourceVersion that the object must have.
    pub resource_version: Option<String>,
}

impl Preconditions {
    /// Reads the query parameters `uid` and `resourceVersion`, as `Convert_url_Values_To_v1_DeleteOptions` does in
    /// <https://github.com/kubernetes/apimachinery/blob/v0.34.3/pkg/apis/meta/v1/conversion.go>.
    fn in_query(query: &Query) -> Option<Self> {
        let value = |name| {
            query
                .first(name)
                .filter(|text| !text.is_empty())
                .map(str::to_owned)
        };
        let found = Self {
            uid: value("uid"),
            resource_version: value("resourceVersion"),
        };
        (found != Self::default()).then_some(found)
    }
}

/// The options of delete and deletecollection.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DeleteOptions {
    /// Whether to check everything and remove nothing.
    pub dry_run: bool,
    /// What happens to dependents. If `None`, an `orphan` or `foregroundDeletion` finalizer that the object already has decides.
    pub propagation: Option<Propagation>,
    /// Whether the deprecated `orphanDependents: false` was used. If so, a delete that leaves the object terminating is answered
    /// with 202 instead of 200.
    pub explicitly_not_orphaned: bool,
    /// What must hold for the object.
    pub preconditions: Preconditions,
    /// Grace period in seconds; kinds without graceful deletion ignore it.
    pub grace_period_seconds: Option<i64>,
    /// Whether this is an unsafe delete, which removes an object only if its stored value cannot be read, and ignores finalizers.
    /// It needs its own permission, excludes all other options, and may break whatever depends on the object.
    pub unsafe_delete: bool,
}

/// The name of the option for [`DeleteOptions::unsafe_delete`].
pub const UNSAFE_DELETE: &str = "ignoreStoreReadErrorWithClusterBreakingPotential";

/// `DeleteOptions` on the wire.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct DeleteOptionsBody {
    kind: Option<String>,
    api_version: Option<String>,
    dry_run: Option<Vec<String>>,
    propagation_policy: Option<String>,
    orphan_dependents: Option<bool>,
    preconditions: Option<Preconditions>,
    grace_period_seconds: Option<i64>,
    ignore_store_read_error_with_cluster_breaking_potential: Option<bool>,
}

impl DeleteOptions {
    /// Reads the options from the body, or from the query if there is no body.
    ///
    /// # Errors
    /// 400 for a body that is not `DeleteOptions` or a grace period that is not a number, 422 for other invalid values.
    pub fn parse(query: &Query, body: Option<serde_json::Value>) -> Result<Self, ApiError> {
        let body = match body {
            Some(serde_json::Value::Null) => DeleteOptionsBody::default(),
            Some(value) => {
                serde_json::from_value(value).map_err(|error| ApiError::bad_request(error.to_string()))?
            }
            None => DeleteOptionsBody {
                dry_run: query
                    .has("dryRun")
                    .then(|| query.all("dryRun").map(str::to_owned).collect()),
                propagation_policy: query.first("propagationPolicy").map(str::to_owned),
                orphan_dependents: query.boolean("orphanDependents"),
                grace_period_seconds: query.integer("gracePeriodSeconds")?,
                ignore_store_read_error_with_cluster_breaking_potential: query.boolean(UNSAFE_DELETE),
                preconditions: Preconditions::in_query(query),
                ..DeleteOptionsBody::default()
            },
        };
        Self::check(body)
    }

    fn check(body: DeleteOptionsBody) -> Result<Self, ApiError> {
        let kind = body.kind.as_deref().unwrap_or_default();
        let version = body.api_version.as_deref().unwrap_or_default();
        // Kubernetes registers this kind without a version, so any well-formed one will do. Ruby's client sends `meta/v1`.
        if !matches!(kind, "" | "DeleteOptions") || version.matches('/').count() > 1 {
            return Err(ApiError::bad_request(format!(
                "the object provided is unrecognized (must be of type DeleteOptions): {kind:?} in version {version:?}"
            )));
        }
        let mut causes = Vec::new();
        let dry_run = check_dry_run(body.dry_run.iter().flatten().map(String::as_str), &mut causes);
        if body.propagation_policy.is_some() && body.orphan_dependents.is_some() {
            causes.push(cause(
                "FieldValueInvalid",
                "propagationPolicy",
                format!(
                    "Invalid value: {:?}: orphanDependents and deletionPropagation cannot be both set",
                    body.propagation_policy.as_deref().unwrap_or_default()
                ),
            ));
        }
        let unsafe_delete = body.ignore_store_read_error_with_cluster_breaking_potential == Some(true);
        if unsafe_delete {
            for (is_set, other) in [
                (
                    body.dry_run.as_ref().is_some_and(|values| !values.is_empty()),
                    "dryRun",
                ),
                (body.propagation_policy.is_some(), "propagationPolicy"),
                (body.orphan_dependents.is_some(), "orphanDependents"),
                (body.grace_period_seconds.is_some(), "gracePeriodSeconds"),
                (body.preconditions.is_some(), "preconditions"),
            ] {
                if is_set {
                    let why = format!("Invalid value: true: cannot be set together with .{other}");
                    causes.push(cause("FieldValueInvalid", UNSAFE_DELETE, why));
                }
            }
        }
        let propagation = match (body.propagation_policy.as_deref(), body.orphan_dependents) {
            (Some("Background"), _) | (None, Some(false)) => Some(Propagation::Background),
            (Some("Foreground"), _) => Some(Propagation::Foreground),
            (Some("Orphan"), _) | (None, Some(true)) => Some(Propagation::Orphan),
            (None, None) => None,
            (Some(other), _) => {
                causes.push(cause(
                    "FieldValueNotSupported",
                    "propagationPolicy",
                    format!(
                        "Unsupported value: {other:?}: supported values: \"Foreground\", \"Background\", \"Orphan\", \"nil\""
                    ),
                ));
                None
            }
        };
        if !causes.is_empty() {
            return Err(invalid("DeleteOptions", causes));
        }
        Ok(Self {
            dry_run,
            propagation,
            explicitly_not_orphaned: body.orphan_dependents == Some(false),
            preconditions: body.preconditions.unwrap_or_default(),
            grace_period_seconds: body.grace_period_seconds,
            unsafe_delete,
        })
    }

    /// Like [`Self::parse`], for a deletecollection, whose query also has the options of a list.
    ///
    /// # Errors
    /// Those of [`Self::parse`]. 400 for a `shardSelector`, and 422 for an unsafe delete, because corrupt objects must be deleted
    /// one by one.
    pub fn parse_for_collection(query: &Query, body: Option<serde_json::Value>) -> Result<Self, ApiError> {
        // Lists and watches ignore this selector, because their clients can filter the result. A delete cannot be undone.
        if query.all("shardSelector").any(|selector| !selector.is_empty()) {
            return Err(ApiError::bad_request(
                "shardSelector is not supported for deletecollection: list the objects, and delete them one by one",
            ));
        }
        let is_in_query = body.is_none();
        let mut options = Self::parse(query, body)?;
        if is_in_query {
            // The query's `resourceVersion` is an option of the list, and not a precondition for each object.
            options.preconditions.resource_version = None;
        }
        if options.unsafe_delete {
            let why = "Invalid value: true: is not allowed with DELETECOLLECTION, try again after removing the option";
            return Err(invalid(
                "DeleteOptions",
                vec![cause("FieldValueInvalid", UNSAFE_DELETE, why)],
            ));
        }
        Ok(options)
    }
}
