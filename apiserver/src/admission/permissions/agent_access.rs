//! Restricts a node agent (Drydock's DaemonSet pod) to writes that concern its own node, as the `NodeRestriction` plugin does for
//! kubelets.
//!
//! An agent is a service account that has the verb `maintain-own` on nodes, but may not `maintain` all nodes. The agent's node is
//! the node that its token is bound to. An agent may write:
//!
//! - the NodeMaintenances for a shutdown of exactly that node. These may set a grace period or an escalation, for which other
//!   users need permission to delete pods;
//! - the status of EvictionRequests for mirror pods of that node, as far as [`super::status_access`] allows it.

use std::sync::Arc;

use drydock_client::nodeagent::SHUTDOWN_ANNOTATION;
use drydock_client::nodemaintenance::NodeSelector;
use drydock_machinery::field_error::quoted;
use drydock_machinery::rollout::selector_of;
use drydock_proto::kinds::{evictionrequest, nodemaintenance};
use serde::Deserialize as _;
use serde_json::Value;

use super::rollout_access::has_rollout_metadata;
use crate::admission::rule::{Permission, PermissionChecker, is_write_of_kind, metadata_entry};
use crate::error::ApiError;
use crate::host::Host;
use crate::registry::admission::WriteAttributes;
use crate::registry::part::ObjectPart;

const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";
/// The key in a user's `extra` that names the node to which the token, or the token's pod, is bound. See
/// <https://github.com/kubernetes/apiserver/blob/v0.37.2/pkg/authentication/serviceaccount/util.go>.
const NODE_NAME: &str = "authentication.kubernetes.io/node-name";
const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";

pub(crate) struct AgentAccess {
    pub(crate) access: PermissionChecker,
    pub(crate) host: Arc<dyn Host>,
}

/// Which permission checks must still run after this check has allowed a write.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RemainingChecks {
    /// No checks: an agent writes its own node's shutdown maintenance, which requires no other permission.
    Nothing,
    /// The admission rules that apply to every user. Either the user is not an agent, or an agent writes a status.
    Rules,
}

impl AgentAccess {
    /// # Errors
    /// 403 for a write that an agent may not make, 500 if a call to kube-apiserver fails, 429 if too many access reviews are
    /// waiting.
    pub(crate) async fn check(&self, write: &WriteAttributes<'_>) -> Result<RemainingChecks, ApiError> {
        if !self.is_agent(write).await? {
            return Ok(RemainingChecks::Rules);
        }
        let outcome = self.check_agent(write).await;
        write.record_target_authorization(outcome)?;
        Ok(match write.part {
            ObjectPart::Main => RemainingChecks::Nothing,
            ObjectPart::Status => RemainingChecks::Rules,
        })
    }

    async fn is_agent(&self, write: &WriteAttributes<'_>) -> Result<bool, ApiError> {
        let may = |verb| self.access.allows(write, Permission::core(verb, "nodes", ""));
        // Require that the user lacks `maintain`: a wildcard role grants both verbs, and must not make its holder an agent.
        Ok(write.caller.user.name.starts_with(SERVICE_ACCOUNT_PREFIX)
            && may("maintain-own").await?
            && !may("maintain").await?)
    }

    async fn check_agent(&self, write: &WriteAttributes<'_>) -> Result<(), ApiError> {
        let user = write.caller.user;
        let forbid = |why: &str| {
            let why = format!("User {} is a node agent, and {why}", quoted(&user.name));
            ApiError::forbidden(write.endpoint.group_resource(), &write.served_name(), why)
        };
        let Some([node]) = user.extra.get(NODE_NAME).map(Vec::as_slice) else {
            return Err(forbid("its token is not bound to a node"));
        };
        let is_own = match write.part {
            ObjectPart::Main if is_write_of_kind(write, &nodemaintenance::KIND) => {
                let mut objects = write.object.into_iter().chain(write.old);
                objects.all(|object| is_shutdown_of(object, node))
            }
            ObjectPart::Status if is_write_of_kind(write, &evictionrequest::KIND) => {
                self.is_for_mirror_pod(write, node).await?
            }
            _ => false,
        };
        if is_own {
            return Ok(());
        }
        Err(forbid(&format!(
            "may write only the shutdown maintenances of node {} and the status of requests for its mirror pods",
            quoted(node)
        )))
    }

    async fn is_for_mirror_pod(&self, write: &WriteAttributes<'_>, node: &str) -> Result<bool, ApiError> {
        let target = |field| write.old?.pointer("/spec/target/pod")?.get(field)?.as_str();
        let (Some(name), Some(uid)) = (target("name"), target("uid")) else {
            return Ok(false);
        };
        let pod = self.host.pod(write.namespace, name).await;
        let pod = pod.map_err(|error| ApiError::internal("the pod could not be looked up").because(error))?;
        Ok(pod.is_some_and(|pod| {
            let text = |pointer| pod.pointer(pointer).and_then(Value::as_str);
            text("/metadata/uid") == Some(uid)
                && text("/spec/nodeName") == Some(node)
                && metadata_entry(&pod, "annotations", MIRROR_ANNOTATION).is_some()
        }))
    }
}

fn is_shutdown_of(maintenance: &Value, node: &str) -> bool {
    let selector = maintenance.pointer("/spec/nodeSelector");
    selector.and_then(|selector| NodeSelector::deserialize(selector).ok()) == Some(selector_of(node))
        && metadata_entry(maintenance, "annotations", SHUTDOWN_ANNOTATION).is_some()
        && !has_rollout_metadata(maintenance)
}
