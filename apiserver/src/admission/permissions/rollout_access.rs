//! Checks the permissions for creating or deleting a NodeRollout, and for changing its spec.
//!
//! The controller does a rollout's work with its own permissions, so the user must be allowed to do the same work by hand:
//!
//! - `maintain` or `delete` on the selected nodes, as in [`super::node_access`];
//! - `delete` on pods in all namespaces, if `spec.template` sets a grace period or an escalation;
//! - `create` on Jobs, if `spec.action.job` is set;
//! - `list` on the objects that a new or changed gate (a check in `spec.gates`) reads.
//!
//! Pausing or deleting a rollout starts no work, and so requires only the first of these permissions.
//!
//! Two other kinds of writes require the controller's own permissions, [`ROLLOUT_CONTROLLER_PERMISSIONS`]:
//!
//! - setting a key of `ROLLOUT_METADATA_KEYS` on a NodeMaintenance, because these keys can reboot a node or exempt pods from
//!   drains;
//! - changing `nodes`, `jobTemplateHash` or `breaker` in a rollout's status, because the controller acts on these fields.

use drydock_client::noderollout::{
    Gate, JOB_ANNOTATION, NAME_LABEL, NodeRolloutSpec, REBOOT_ANNOTATION, UID_LABEL,
};
use drydock_machinery::field_error::quoted;
use drydock_machinery::rollout::child_spec;
use drydock_proto::kinds::{nodemaintenance, noderollout};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde::Deserialize as _;
use serde_json::Value;

use super::node_access::{NodeAccess, ROLLOUT_CONTROLLER_PERMISSIONS, is_forced};
use crate::admission::rule::{AdmissionRule, Permission, is_write_of_kind, metadata_entry};
use crate::error::ApiError;
use crate::registry::admission::WriteAttributes;
use crate::registry::part::ObjectPart;

const ROLLOUT_METADATA_KEYS: [(&str, &str); 4] = [
    ("labels", NAME_LABEL),
    ("labels", UID_LABEL),
    ("annotations", REBOOT_ANNOTATION),
    ("annotations", JOB_ANNOTATION),
];

pub(crate) struct RolloutAccess {
    pub(crate) nodes: NodeAccess,
}

/// Whether a maintenance has a label or annotation that only the rollout controller may set.
pub(crate) fn has_rollout_metadata(object: &Value) -> bool {
    let mut keys = ROLLOUT_METADATA_KEYS.into_iter();
    keys.any(|(map, key)| metadata_entry(object, map, key).is_some())
}

fn spec(object: &Value) -> Option<NodeRolloutSpec> {
    NodeRolloutSpec::deserialize(object.get("spec")?).ok()
}

impl RolloutAccess {
    async fn check(&self, write: &WriteAttributes<'_>) -> Result<(), ApiError> {
        if write.part == ObjectPart::Status {
            return self.check_status(write).await;
        }
        if is_write_of_kind(write, &nodemaintenance::KIND) {
            return self.check_rollout_metadata(write).await;
        }
        let keeps_spec = write
            .object
            .zip(write.old)
            .is_some_and(|(new, old)| new.get("spec") == old.get("spec"));
        if !is_write_of_kind(write, &noderollout::KIND) || keeps_spec {
            return Ok(());
        }
        write.record_target_authorization(self.check_author(write).await)
    }

    async fn check_author(&self, write: &WriteAttributes<'_>) -> Result<(), ApiError> {
        self.nodes.check_nodes(write).await?;
        let Some(object) = write.object else {
            return Ok(());
        };
        let new = spec(object).ok_or_else(|| ApiError::internal("the spec cannot be read"))?;
        let old = write.old.and_then(spec);
        self.check_gates(write, &new.gates, old.as_ref().map_or(&[], |old| &old.gates))
            .await?;
        let paused = old.map(|old| NodeRolloutSpec {
            paused: Some(true),
            ..old
        });
        if paused.as_ref() == Some(&new) {
            return Ok(());
        }
        let access = &self.nodes.access;
        if is_forced(&child_spec(&new.template, "")) {
            let about =
                "spec.template.gracePeriodSeconds and spec.template.escalation require this permission";
            access
                .require(write, Permission::core("delete", "pods", ""), about)
                .await?;
        }
        if let Some(job) = &new.action.job {
            let right = Permission {
                group: "batch",
                ..Permission::core("create", "jobs", &job.namespace)
            };
            access
                .require(write, right, "spec.action.job requires this permission")
                .await?;
        }
        Ok(())
    }

    /// Requires `list` on the objects of each new or changed gate, because a gate's result reveals what those objects contain.
    async fn check_gates(
        &self,
        write: &WriteAttributes<'_>,
        new: &[Gate],
        old: &[Gate],
    ) -> Result<(), ApiError> {
        for (index, gate) in new.iter().enumerate() {
            let Some(objects) = gate.objects.as_ref().filter(|_| !old.contains(gate)) else {
                continue;
            };
            let (group, version) = objects.group_version();
            let right = Permission {
                group,
                version,
                ..Permission::core("list", &objects.resource, &objects.namespace).on_object(&objects.name)
            };
            let about = format!("spec.gates[{index}].objects requires this permission");
            self.nodes.access.require(write, right, &about).await?;
        }
        Ok(())
    }

    async fn check_rollout_metadata(&self, write: &WriteAttributes<'_>) -> Result<(), ApiError> {
        let set = ROLLOUT_METADATA_KEYS.into_iter().find(|(map, key)| {
            let [new, old] = [write.object, write.old].map(|object| metadata_entry(object?, map, key));
            new.is_some() && new != old
        });
        let Some((_, key)) = set else {
            return Ok(());
        };
        let about = format!("setting {} requires this permission", quoted(key));
        self.require_controller(write, &about).await
    }

    async fn check_status(&self, write: &WriteAttributes<'_>) -> Result<(), ApiError> {
        let is_changed = |pointer| {
            let [new, old] = [write.object, write.old].map(|object| object?.pointer(pointer));
            new != old
        };
        let guarded = ["/status/nodes", "/status/jobTemplateHash", "/status/breaker"];
        if !is_write_of_kind(write, &noderollout::KIND) || !guarded.into_iter().any(is_changed) {
            return Ok(());
        }
        let about = "status.breaker, status.nodes and status.jobTemplateHash require this permission";
        self.require_controller(write, about).await
    }

    async fn require_controller(&self, write: &WriteAttributes<'_>, about: &str) -> Result<(), ApiError> {
        for right in ROLLOUT_CONTROLLER_PERMISSIONS {
            self.nodes.access.require(write, right, about).await?;
        }
        Ok(())
    }
}

impl AdmissionRule for RolloutAccess {
    fn admit<'a>(&'a self, write: &'a WriteAttributes<'a>) -> BoxFuture<'a, Result<(), ApiError>> {
        self.check(write).boxed()
    }
}
