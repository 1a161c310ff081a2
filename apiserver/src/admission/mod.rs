//! Admission: the cluster's webhooks and policies, and built-in rules that depend on the user or on other objects.
//!
//! kube-apiserver runs no admission for the resources of an aggregated server, so this server does. Admission also runs for dry
//! runs, and runs again when an update or a delete is retried after a conflict. A write passes through these steps:
//!
//! ```text
//! namespace_lifecycle ─► mutating phase ─► strategy and validation ─► validating phase ─► store
//!                        plugins of                                    rules below, then
//!                        cluster_policy                                plugins of cluster_policy
//! ```
//!
//! [`cluster_policy`] runs the plugins ([`plugin`]): [`policy`] for CEL policies, and [`webhook`] for webhooks. A plugin reads
//! the write through [`attributes`], and uses [`matching`] to decide whether it applies. Its configuration objects come from
//! kube-apiserver, and [`compiled`] caches their compiled form. The built-in rules, except `namespace_lifecycle`, run after the
//! mutating phase:
//!
//! - [`namespace_lifecycle`]: no new objects in a namespace that is missing or being deleted;
//! - [`namespace_records`]: removes the objects that a deleted namespace has left, so that a new namespace of the same name does
//!   not inherit them;
//! - [`permissions::agent_access`]: a node agent writes only what concerns its own node;
//! - [`permissions::target_access`]: writing an EvictionRequest, except its status, requires permission to delete its pod;
//! - [`permissions::status_access`]: changing an EvictionRequest's status requires the RBAC verb `intercept` or `coordinate`;
//! - [`permissions::owner_references`], if enabled: changing owner references requires the same permissions as in kube-apiserver;
//! - [`permissions::node_access`]: changing the spec of a NodeMaintenance requires permission to maintain nodes;
//! - [`permissions::rollout_access`]: changing the spec of a NodeRollout requires the permissions to do the rollout's work by hand;
//! - [`permissions::wildcard_access`]: a role for all resources of the API group, as for Leases, gives no power over pods or nodes;
//! - [`topology_keys`]: warns about a `topologyKey` that is not a label of any node;
//! - [`permissions::hook_access`]: an EvictionHook requires the permissions for its action, and stays within the administrator's limits;
//! - [`target_lookup`], last: an EvictionRequest that is created in an older API version, or as an Evacuation, must name an
//!   existing pod, and gets its interceptors ([`pod_interceptors`], from [`stored_rules`]).

pub mod attributes;
pub mod cluster_policy;
pub mod compiled;
pub mod conditions;
mod configuration;
#[cfg(test)]
mod creation;
mod enabled;
pub mod matching;
mod namespace_lifecycle;
mod namespace_records;
mod permissions;
pub mod plugin;
mod pod_interceptors;
pub mod policy;
mod rule;
mod stored_rules;
mod target_lookup;
mod topology_keys;
pub mod webhook;

use std::sync::{Arc, OnceLock};

use drydock_proto::kinds::evictionrequest;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde_json::Value;

use self::cluster_policy::ClusterPolicy;
pub use self::configuration::{AdmissionFileError, AdmissionSettings};
pub use self::enabled::{EnabledPlugins, PluginName};
pub use self::namespace_records::{NamespaceGuard, NamespaceRecords, restored_record};
use self::permissions::agent_access::{AgentAccess, RemainingChecks};
use self::permissions::hook_access::HookAccess;
pub use self::permissions::hook_access::HookLimits;
use self::permissions::{node_access, rollout_access, status_access, target_access, wildcard_access};
pub use self::pod_interceptors::InterceptorRules;
use self::rule::{AdmissionRule, Permission, PermissionChecker, WILDCARD_NOTE};
pub use self::stored_rules::StoredInterceptorRules;
use crate::authorization::{Authorizer, Decision, denial, review_failure_response};
use crate::error::ApiError;
use crate::host::{AccessReview, Attributes, Host, Namespace, ResourceAttributes};
use crate::registry::admission::{Admission, WriteAttributes};
use crate::registry::caller::Caller;
use crate::registry::endpoint::Endpoint;
use crate::request::user::MASTERS;

/// The verb that permits removing objects that cannot be read, as in kube-apiserver:
/// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apiserver/pkg/endpoints/handlers/delete.go>.
const UNSAFE_DELETE_VERB: &str = "unsafe-delete-ignore-read-errors";

/// Runs the built-in admission rules, and the cluster's admission webhooks and policies, for each write.
pub struct AdmissionChain {
    host: Arc<dyn Host>,
    agents: AgentAccess,
    rules: Vec<Box<dyn AdmissionRule>>,
    hooks: HookAccess,
    lookup: target_lookup::TargetLookup,
    authorizer: Arc<Authorizer>,
    checks_namespaces: bool,
    namespaces: OnceLock<Arc<dyn NamespaceGuard>>,
    policy: Option<ClusterPolicy>,
}

impl AdmissionChain {
    /// A chain with the built-in rules. `own_node` is the node that this server runs on, if any: a NodeMaintenance that selects
    /// that node gets a warning.
    pub fn new(host: Arc<dyn Host>, authorizer: Arc<Authorizer>, own_node: Option<String>) -> Self {
        let access = PermissionChecker::new(Arc::clone(&authorizer));
        let nodes = node_access::NodeAccess {
            access: access.clone(),
            host: Arc::clone(&host),
            own_node,
        };
        let rules: Vec<Box<dyn AdmissionRule>> = vec![
            Box::new(target_access::TargetAccess {
                access: access.clone(),
            }),
            Box::new(status_access::StatusAccess {
                access: access.clone(),
            }),
            Box::new(nodes.clone()),
            Box::new(rollout_access::RolloutAccess { nodes: nodes.clone() }),
            Box::new(wildcard_access::WildcardAccess { nodes }),
            Box::new(topology_keys::TopologyKeys {
                host: Arc::clone(&host),
            }),
        ];
        Self {
            hooks: HookAccess {
                access: access.clone(),
                limits: HookLimits::default(),
            },
            agents: AgentAccess {
                access,
                host: Arc::clone(&host),
            },
            lookup: target_lookup::TargetLookup {
                host: Arc::clone(&host),
                rules: OnceLock::new(),
            },
            host,
            rules,
            authorizer,
            checks_namespaces: true,
            namespaces: OnceLock::new(),
            policy: None,
        }
    }

    /// Also runs the cluster's admission webhooks and policies.
    #[must_use]
    pub fn with_policy(self, policy: ClusterPolicy) -> Self {
        Self {
            policy: Some(policy),
            ..self
        }
    }

    /// Replaces the default limits on EvictionHooks.
    #[must_use]
    pub fn with_hook_limits(mut self, limits: HookLimits) -> Self {
        self.hooks.limits = limits;
        self
    }

    /// Sets whether to reject new objects in namespaces that are missing or being deleted. The default is to reject them.
    #[must_use]
    pub fn with_namespace_check(self, checks_namespaces: bool) -> Self {
        Self {
            checks_namespaces,
            ..self
        }
    }

    /// Sets where admission reads EvictionInterceptors and EvictionHooks. Without this call, only the controller determines an
    /// EvictionRequest's interceptors, and the number of hooks in a namespace is not limited. Later calls are ignored.
    pub fn set_interceptor_rules(&self, rules: Arc<dyn InterceptorRules>) {
        self.lookup.rules.get_or_init(|| rules);
    }

    /// Sets the guard that removes the objects left by a deleted namespace, before a write to a new namespace of the same name.
    /// Later calls are ignored.
    pub fn set_namespace_guard(&self, guard: Arc<dyn NamespaceGuard>) {
        self.namespaces.get_or_init(|| guard);
    }

    /// The kinds of webhook configurations and policies that are not yet loaded from kube-apiserver.
    pub fn not_loaded(&self) -> Vec<String> {
        self.policy.as_ref().map_or_default(ClusterPolicy::not_loaded)
    }

    async fn review_unsafe_delete(
        &self,
        caller: Caller<'_>,
        endpoint: &Endpoint,
        namespace: &str,
        name: &str,
    ) -> Result<(), ApiError> {
        let review = review(caller, UNSAFE_DELETE_VERB, endpoint, namespace, name);
        let forbid = |why: String| ApiError::forbidden(endpoint.group_resource(), name, why);
        match self.authorizer.decide(&review).await {
            Ok(Decision::Allow) => {
                let access = &self.agents.access;
                let wildcard = Permission::wildcard(UNSAFE_DELETE_VERB, namespace);
                let delete_pods = Permission::core("delete", "pods", namespace);
                if access.has(caller, wildcard).await? && !access.has(caller, delete_pods).await? {
                    return Err(forbid(format!("not permitted to delete pods: {WILDCARD_NOTE}")));
                }
                Ok(())
            }
            Ok(Decision::Forbid(reason)) => Err(forbid(format!(
                "not permitted to do \"{UNSAFE_DELETE_VERB}\", reason: {reason}"
            ))),
            Err(error) => Err(review_failure_response(
                forbid(format!(
                    "error while checking permission for \"{UNSAFE_DELETE_VERB}\""
                )),
                error,
            )),
        }
    }
}

/// Builds an access review for the caller's `verb` on an object that this server serves.
fn review(caller: Caller<'_>, verb: &str, endpoint: &Endpoint, namespace: &str, name: &str) -> AccessReview {
    AccessReview {
        user: Arc::clone(caller.user),
        attributes: Attributes::Resource(ResourceAttributes {
            verb: verb.to_owned(),
            group: endpoint.resource().group.to_owned(),
            version: endpoint.served_version().version.to_owned(),
            resource: endpoint.served_version().names.plural.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            ..ResourceAttributes::default()
        }),
    }
}

impl Admission for AdmissionChain {
    fn check_namespace<'a>(&'a self, write: &'a WriteAttributes<'a>) -> BoxFuture<'a, Result<(), ApiError>> {
        async move {
            if !self.checks_namespaces {
                return Ok(());
            }
            namespace_lifecycle::check(&*self.host, write).await
        }
        .boxed()
    }

    fn mutates(&self, write: &WriteAttributes<'_>) -> bool {
        self.policy.as_ref().is_some_and(|policy| policy.mutates(write))
    }

    fn mutate<'a>(
        &'a self,
        write: &'a WriteAttributes<'a>,
    ) -> BoxFuture<'a, Result<Option<Value>, ApiError>> {
        async move {
            match &self.policy {
                Some(policy) => policy.mutate(write).await,
                None => Ok(None),
            }
        }
        .boxed()
    }

    fn check<'a>(&'a self, write: &'a WriteAttributes<'a>) -> BoxFuture<'a, Result<Option<Value>, ApiError>> {
        async move {
            if self.agents.check(write).await? == RemainingChecks::Rules {
                for rule in &self.rules {
                    rule.admit(write).await?;
                }
            }
            if let Some(guard) = self.namespaces.get() {
                guard.before_write(write).await?;
            }
            self.hooks.check(write, self.lookup.rules.get()).await?;
            self.lookup.add_interceptors(write).await
        }
        .boxed()
    }

    fn validate<'a>(&'a self, write: &'a WriteAttributes<'a>) -> BoxFuture<'a, Result<(), ApiError>> {
        async move {
            match &self.policy {
                Some(policy) => policy.validate(write).await,
                None => Ok(()),
            }
        }
        .boxed()
    }

    fn check_create<'a>(
        &'a self,
        caller: Caller<'a>,
        endpoint: &'a Endpoint,
        namespace: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), ApiError>> {
        let review = review(caller, "create", endpoint, namespace, name);
        async move {
            match self.authorizer.decide(&review).await {
                Ok(Decision::Allow) => Ok(()),
                Ok(Decision::Forbid(reason)) => Err(denial(&review, &reason)),
                Err(error) => Err(review_failure_response(
                    ApiError::internal("the permission to create could not be reviewed"),
                    error,
                )),
            }
        }
        .boxed()
    }

    fn check_unsafe_delete<'a>(
        &'a self,
        caller: Caller<'a>,
        endpoint: &'a Endpoint,
        namespace: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), ApiError>> {
        self.review_unsafe_delete(caller, endpoint, namespace, name)
            .boxed()
    }

    fn is_exempt_from_shares<'a>(&'a self, caller: Caller<'a>) -> BoxFuture<'a, Result<bool, ApiError>> {
        async move {
            // A wildcard does not count: a GitOps tool with `cluster-admin` writes what tenants give it.
            let (access, wildcard) = (&self.agents.access, Permission::wildcard("coordinate", ""));
            let coordinate = Permission {
                resource: evictionrequest::KIND.plural,
                ..wildcard
            };
            Ok(caller.user.in_group(MASTERS)
                || (access.has(caller, coordinate).await? && !access.has(caller, wildcard).await?))
        }
        .boxed()
    }

    fn is_namespace_terminating<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, bool> {
        async move {
            !namespace.is_empty()
                && matches!(
                    self.host.namespace(namespace).await,
                    Ok(Namespace::Terminating(_) | Namespace::Missing)
                )
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests;
