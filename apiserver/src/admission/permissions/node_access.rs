//! Creating or deleting a NodeMaintenance, or changing its spec, requires the verb `maintain` (or `delete`) on nodes.
//!
//! A selector that only lists nodes by name (`matchFields` on `metadata.name` with `In`) requires the permission for each listed
//! node. Any other selector may later match any node, so it requires the permission for all nodes. The check ignores which nodes
//! currently match, so a rejection does not reveal those nodes to an unauthorized user.
//!
//! A node agent's writes of NodeMaintenances skip all checks of this module: [`super::agent_access`] authorizes them instead.
//!
//! These writes do not need that permission:
//!
//! - changing the status, labels or finalizers;
//! - changing annotations, except those named below;
//! - completing a maintenance that is being deleted: the deletion was already authorized, and the controller that completes it
//!   may lack `maintain`;
//! - completing a maintenance that has `completeOnUncordon`. This needs only `patch` on nodes, because a user with that
//!   permission could complete the maintenance by uncordoning. If the selector names a single node, `patch` on that node is
//!   enough;
//! - deleting a completed maintenance with a TTL, which would be deleted anyway.
//!
//! `NODE_UID_ANNOTATION`, which binds a maintenance to one Node object, counts as part of the spec: it decides which node is
//! selected, and makes the controller complete the maintenance when that Node is gone. Completing a maintenance that has this
//! annotation needs only `patch` on nodes, as with `completeOnUncordon`.
//!
//! For a maintenance that belongs to a NodeRollout, `coordinate` on `noderollouts` plus `patch` on nodes can replace `maintain`.
//! `MEMBER_UID_ANNOTATION`, in which the rollout records the Node's UID, also counts as part of the spec, but does not lower the
//! permission needed to complete the maintenance.
//!
//! `SHUTDOWN_ANNOTATION` counts as part of the spec too, since it lets the drain evict protected pods. So does
//! `TEMPLATE_ANNOTATION`, whose change makes a rollout overwrite options of the spec.
//!
//! `spec.gracePeriodSeconds` and `spec.escalation` override the pods' own protections. So a create or spec change that leaves
//! either field set also requires `delete` on pods in all namespaces. Completing or deleting the maintenance is exempt.

use std::collections::BTreeSet;
use std::sync::Arc;

use drydock_client::GROUP;
use drydock_client::nodeagent::{NODE_UID_ANNOTATION, SHUTDOWN_ANNOTATION};
use drydock_client::nodemaintenance::{
    Escalation, NodeMaintenanceSpec, NodeSelector, NodeSelectorTerm, Stage,
};
use drydock_client::noderollout::{MEMBER_UID_ANNOTATION, TEMPLATE_ANNOTATION, UID_LABEL};
use drydock_connect::OWN_NODE_WARNING;
use drydock_machinery::field_error::quoted;
use drydock_machinery::selector::NodeMatcher;
use drydock_proto::kinds::{nodemaintenance, noderollout};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use serde::Deserialize as _;
use serde_json::Value;

use crate::admission::rule::{AdmissionRule, Permission, PermissionChecker, metadata_entry};
use crate::authorization::Decision;
use crate::error::ApiError;
use crate::host::{Host, NodeMetadata};
use crate::registry::admission::{Operation, WriteAttributes};
use crate::registry::metadata::is_terminating;
use crate::registry::part::ObjectPart;

/// The user needs one of these verbs on nodes.
const VERBS: [&str; 2] = ["maintain", "delete"];
/// The most nodes whose permissions are checked one by one. A selector that names more requires the permission for all nodes.
const MAX_REVIEWS: usize = 500;
/// How many access reviews of one write run concurrently.
const CONCURRENT_REVIEWS: usize = 16;
/// How many of the denied nodes a message names.
const MAX_NODES_NAMED: usize = 3;
/// The most comparisons (nodes times selector terms) to spend on warnings. A selector that needs more gets no warning.
const MAX_COMPARISONS: usize = 1_000_000;
/// The label of control-plane nodes.
const CONTROL_PLANE_LABEL: &str = "node-role.kubernetes.io/control-plane";

/// The permissions that identify the rollout controller. `coordinate` alone is not enough, because a wildcard role meant for
/// Leases, which are in the same API group, grants it too.
pub(crate) const ROLLOUT_CONTROLLER_PERMISSIONS: [Permission<'static>; 2] = [
    Permission {
        group: GROUP,
        version: "v1alpha3",
        ..Permission::core("coordinate", noderollout::KIND.plural, "")
    },
    Permission::core("patch", "nodes", ""),
];

#[derive(Clone)]
pub(crate) struct NodeAccess {
    pub(crate) access: PermissionChecker,
    pub(crate) host: Arc<dyn Host>,
    pub(crate) own_node: Option<String>,
}

fn spec(object: &Value) -> Option<NodeMaintenanceSpec> {
    NodeMaintenanceSpec::deserialize(object.get("spec")?).ok()
}

fn selector(object: &Value) -> Option<NodeSelector> {
    object
        .pointer("/spec/nodeSelector")
        .and_then(|selector| NodeSelector::deserialize(selector).ok())
}

/// The nodes that a selector lists by name; `None` for any other selector.
fn nodes_listed_by_name(selector: &NodeSelector) -> Option<BTreeSet<&str>> {
    let is_by_name = |term: &NodeSelectorTerm| {
        let mut fields = term.match_fields.iter();
        term.match_expressions.is_empty()
            && !term.match_fields.is_empty()
            && fields.all(|field| field.key == "metadata.name" && field.operator == "In")
    };
    let terms = &selector.node_selector_terms;
    if terms.is_empty() || !terms.iter().all(is_by_name) {
        return None;
    }
    let fields = terms.iter().flat_map(|term| &term.match_fields);
    Some(
        fields
            .flat_map(|field| field.values.iter().map(String::as_str))
            .collect(),
    )
}

/// Whether the write needs permission on nodes: a create, a delete, or a change of the spec or of an annotation that counts as such. The
/// module's documentation lists the exceptions.
fn needs_node_permission(write: &WriteAttributes<'_>) -> bool {
    let (Some(new), Some(old)) = (write.object, write.old) else {
        let deleted = write.old.and_then(spec);
        return !deleted
            .is_some_and(|spec| spec.stage == Stage::Complete && spec.ttl_seconds_after_complete.is_some());
    };
    if changes_spec_annotation(new, old) {
        return true;
    }
    if new.get("spec") == old.get("spec") {
        return false;
    }
    !(is_terminating(old) && only_sets_complete(new, old))
}

/// Whether the write changes an annotation that counts as part of the spec.
fn changes_spec_annotation(new: &Value, old: &Value) -> bool {
    let is_changed = |key| metadata_entry(new, "annotations", key) != metadata_entry(old, "annotations", key);
    [
        NODE_UID_ANNOTATION,
        MEMBER_UID_ANNOTATION,
        SHUTDOWN_ANNOTATION,
        TEMPLATE_ANNOTATION,
    ]
    .into_iter()
    .any(is_changed)
}

/// Whether the new stage is `Complete` and the rest of the spec is unchanged.
fn only_sets_complete(new: &Value, old: &Value) -> bool {
    let (Some(new), Some(mut ended)) = (new.get("spec"), old.get("spec").cloned()) else {
        return false;
    };
    if let Some(members) = ended.as_object_mut() {
        members.insert("stage".to_owned(), Stage::Complete.as_str().into());
    }
    *new == ended
}

/// Whether the spec sets a grace period or an escalation, both of which override the pods' own protections.
pub(crate) fn is_forced(spec: &NodeMaintenanceSpec) -> bool {
    let steps = spec.escalation.as_ref();
    spec.grace_period_seconds.is_some() || steps.is_some_and(|steps| *steps != Escalation::default())
}

/// Whether a maintenance belongs to a rollout: it has the rollout's UID label, and selects exactly one node by name.
fn belongs_to_rollout(object: &Value) -> bool {
    metadata_entry(object, "labels", UID_LABEL).is_some()
        && selector(object)
            .is_some_and(|selector| nodes_listed_by_name(&selector).is_some_and(|names| names.len() == 1))
}

fn selected_nodes(nodes: &[NodeMetadata], selector: &NodeSelector) -> Vec<NodeMetadata> {
    // The default is not used in practice: validation has already rejected selectors that cannot be parsed.
    let matcher = NodeMatcher::try_from(selector).unwrap_or_default();
    let is_selected =
        |node: &&NodeMetadata| matcher.matches(&node.name, |key| node.labels.get(key).map(String::as_str));
    nodes.iter().filter(is_selected).cloned().collect()
}

impl NodeAccess {
    async fn check(&self, write: &WriteAttributes<'_>) -> Result<(), ApiError> {
        let applies = write.resource.group == GROUP && write.resource.plural == nodemaintenance::KIND.plural;
        if !applies || write.part == ObjectPart::Status || !needs_node_permission(write) {
            return Ok(());
        }
        write.record_target_authorization(self.check_permissions(write).await)?;
        if write.operation != Operation::Delete {
            self.warn(write).await;
        }
        Ok(())
    }

    async fn check_permissions(&self, write: &WriteAttributes<'_>) -> Result<(), ApiError> {
        let (ends, rebinds) = match (write.object, write.old) {
            (Some(new), Some(old)) => (only_sets_complete(new, old), changes_spec_annotation(new, old)),
            _ => (false, false),
        };
        if ends && !rebinds && self.may_complete_by_uncordon(write).await? {
            return Ok(());
        }
        let of_rollout = write.old.into_iter().chain(write.object).all(belongs_to_rollout);
        if !(of_rollout && self.may_run_rollouts(write).await?) {
            self.check_nodes(write).await?;
        }
        // Require `delete` on pods even if the grace period and the escalation are unchanged: a new stage or selector would apply
        // another user's escalation to more pods. Completing or deleting the maintenance is exempt.
        let is_forced = !ends && write.object.and_then(spec).as_ref().is_some_and(is_forced);
        let right = Permission::core("delete", "pods", "");
        if is_forced && self.access.decide(write, right).await? != Decision::Allow {
            return Err(right.missing_error(
                write,
                "spec.gracePeriodSeconds and spec.escalation require this permission",
            ));
        }
        Ok(())
    }

    async fn may_run_rollouts(&self, write: &WriteAttributes<'_>) -> Result<bool, ApiError> {
        let [coordinate, patch] = ROLLOUT_CONTROLLER_PERMISSIONS;
        Ok(self.access.allows(write, coordinate).await? && self.access.allows(write, patch).await?)
    }

    async fn may_complete_by_uncordon(&self, write: &WriteAttributes<'_>) -> Result<bool, ApiError> {
        let is_bound = write
            .old
            .is_some_and(|old| metadata_entry(old, "annotations", NODE_UID_ANNOTATION).is_some());
        let Some(spec) = write
            .old
            .and_then(spec)
            .filter(|spec| is_bound || spec.complete_on_uncordon == Some(true))
        else {
            return Ok(false);
        };
        let names = spec
            .node_selector
            .as_ref()
            .and_then(nodes_listed_by_name)
            .filter(|names| names.len() == 1);
        let name = names.and_then(|mut names| names.pop_first()).unwrap_or_default();
        let right = Permission::core("patch", "nodes", "").on_object(name);
        Ok(self.access.decide(write, right).await? == Decision::Allow)
    }

    /// Requires `maintain` or `delete` on every node that `spec.nodeSelector` may match, before and after the write.
    pub(crate) async fn check_nodes(&self, write: &WriteAttributes<'_>) -> Result<(), ApiError> {
        if self.may_maintain(write, "").await? {
            return Ok(());
        }
        // A selector that cannot be decoded might match any node, so it requires the permission for all nodes.
        let selectors: Vec<NodeSelector> = write
            .old
            .into_iter()
            .chain(write.object)
            .map(|object| selector(object).unwrap_or_default())
            .collect();
        let mut names = BTreeSet::new();
        for selector in &selectors {
            let listed = nodes_listed_by_name(selector).ok_or_else(|| {
                missing(
                    write,
                    "a selector other than matchFields of metadata.name with In requires permission for all nodes",
                )
            })?;
            names.extend(listed);
        }
        if names.len() > MAX_REVIEWS {
            return Err(missing(
                write,
                &format!("a selector of more than {MAX_REVIEWS} names requires permission for all nodes"),
            ));
        }
        let names: Vec<String> = names.into_iter().map(str::to_owned).collect();
        let denied: Vec<String> = stream::iter(names)
            .map(|name| async move {
                let allowed = self.may_maintain(write, &name).await?;
                Ok::<_, ApiError>((!allowed).then_some(name))
            })
            .buffered(CONCURRENT_REVIEWS)
            .try_filter_map(async |denied| Ok(denied))
            .try_collect()
            .await?;
        if denied.is_empty() {
            return Ok(());
        }
        let shown: Vec<String> = denied
            .iter()
            .take(MAX_NODES_NAMED)
            .map(|name| quoted(name))
            .collect();
        let others = denied.len() - shown.len();
        let rest = if others > 0 {
            format!(" and {others} more")
        } else {
            String::new()
        };
        Err(missing(write, &format!("nodes {}{rest}", shown.join(", "))))
    }

    /// Whether the user has `maintain` or `delete` on a node; an empty name stands for all nodes.
    async fn may_maintain(&self, write: &WriteAttributes<'_>, name: &str) -> Result<bool, ApiError> {
        for verb in VERBS {
            let right = Permission::core(verb, "nodes", "").on_object(name);
            if self.access.decide(write, right).await? == Decision::Allow {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Warns about a selector that is probably a mistake. Call this after the permission check, because the warnings reveal which
    /// nodes match.
    async fn warn(&self, write: &WriteAttributes<'_>) {
        let before = write.old.and_then(selector);
        let Some(selector) = write
            .object
            .and_then(selector)
            .filter(|now| Some(now) != before.as_ref())
        else {
            return;
        };
        // If the nodes cannot be listed, skip the warnings rather than fail the write.
        let Ok(nodes) = self.host.nodes().await else {
            return;
        };
        if nodes.len().saturating_mul(selector.node_selector_terms.len()) > MAX_COMPARISONS {
            return;
        }
        let matching = selected_nodes(&nodes, &selector);
        if matching.is_empty() {
            return;
        }
        let is_control_plane = |node: &NodeMetadata| node.labels.contains_key(CONTROL_PLANE_LABEL);
        let warnings = write.caller.warnings;
        let control_plane_nodes = nodes.iter().filter(|node| is_control_plane(node)).count();
        if matching.len() == nodes.len() {
            warnings.add("spec.nodeSelector: matches every node of the cluster");
        } else if control_plane_nodes > 0
            && matching.iter().filter(|node| is_control_plane(node)).count() == control_plane_nodes
        {
            warnings.add("spec.nodeSelector: matches every control-plane node");
        }
        if let Some(own) = &self.own_node
            && matching.iter().any(|node| node.name == *own)
        {
            warnings.add(format!(
                "spec.nodeSelector: matches node {own:?}, {OWN_NODE_WARNING}"
            ));
        }
    }
}

fn missing(write: &WriteAttributes<'_>, about: &str) -> ApiError {
    Permission::core("maintain", "nodes", "").missing_error(write, about)
}

impl AdmissionRule for NodeAccess {
    fn admit<'a>(&'a self, write: &'a WriteAttributes<'a>) -> BoxFuture<'a, Result<(), ApiError>> {
        self.check(write).boxed()
    }
}
