//! Keeps a role that was written for Leases from gaining power over pods and nodes.
//!
//! Drydock's kinds share the API group `coordination.k8s.io` with Leases, so a leader-election role with `resources: ["*"]` covers
//! them too. A user whose write such a wildcard allows must already have power over what the object acts on:
//!
//! | kind | the user also needs |
//! | --- | --- |
//! | EvictionHook | `delete` on the pods of its namespace |
//! | EvictionInterceptor | `delete` on all pods, or `maintain` or `delete` on all nodes |
//! | NodeMaintenance, NodeRollout | `maintain` or `delete` on its nodes, or both `patch` on nodes and `delete` on all pods |
//!
//! EvictionRequests are covered by [`super::target_access`] and [`super::status_access`].

use drydock_client::GROUP;
use drydock_proto::kinds::{evictioninterceptor, evictionrequest};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use super::node_access::NodeAccess;
use crate::admission::rule::{AdmissionRule, Permission, WILDCARD_NOTE, is_write_of_kind};
use crate::error::{ApiError, Reason};
use crate::registry::admission::{Operation, WriteAttributes};
use crate::registry::part::ObjectPart;

pub(crate) struct WildcardAccess {
    pub(crate) nodes: NodeAccess,
}

/// The verbs by which the request of a write may have been authorized.
const fn verbs(write: &WriteAttributes<'_>) -> &'static [&'static str] {
    match write.operation {
        Operation::Create => &["create"],
        Operation::Update => &["update", "patch"],
        Operation::Delete if write.of_collection => &["deletecollection"],
        Operation::Delete => &["delete"],
    }
}

impl WildcardAccess {
    async fn check(&self, write: &WriteAttributes<'_>) -> Result<(), ApiError> {
        if write.resource.group != GROUP
            || is_write_of_kind(write, &evictionrequest::KIND)
            || write.changes_nothing()
            || !self.has_wildcard(write).await?
        {
            return Ok(());
        }
        let (access, delete_pods) = (
            &self.nodes.access,
            Permission::core("delete", "pods", write.namespace),
        );
        if !write.namespace.is_empty() {
            return access.require(write, delete_pods, WILDCARD_NOTE).await;
        }
        let is_interceptor = is_write_of_kind(write, &evictioninterceptor::KIND);
        let patch_nodes = Permission::core("patch", "nodes", "");
        if access.allows(write, delete_pods).await?
            && (is_interceptor || access.allows(write, patch_nodes).await?)
        {
            return Ok(());
        }
        // An EvictionInterceptor has no node selector, and so counts as selecting all nodes.
        match self.nodes.check_nodes(write).await {
            Err(error) if error.is(Reason::Forbidden) => {
                Err(Permission::core("maintain", "nodes", "").missing_error(write, WILDCARD_NOTE))
            }
            outcome => outcome,
        }
    }

    async fn has_wildcard(&self, write: &WriteAttributes<'_>) -> Result<bool, ApiError> {
        for verb in verbs(write) {
            let right = match write.part {
                // With the name, since a role may limit its wildcard to the name of its Lease, which a new object can take.
                ObjectPart::Main => Permission::wildcard(verb, write.namespace).on_object(write.name),
                ObjectPart::Status => Permission::status_wildcard(verb, write.namespace),
            };
            if self.nodes.access.allows(write, right).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl AdmissionRule for WildcardAccess {
    fn admit<'a>(&'a self, write: &'a WriteAttributes<'a>) -> BoxFuture<'a, Result<(), ApiError>> {
        self.check(write).boxed()
    }
}
