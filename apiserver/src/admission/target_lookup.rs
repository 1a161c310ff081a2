//! Looks up the pod when an EvictionRequest is created in an older API version. In those versions, the create fails if the pod
//! does not exist. The new EvictionRequest lists the pod's interceptors from the start, unless only the controller can determine
//! them.
//!
//! This runs after the permission checks, including [`super::permissions::target_access`], so the response reveals nothing to a user who may
//! not delete the pod.

use std::sync::{Arc, OnceLock};

use drydock_client::GROUP;
use drydock_machinery::field_error::{ErrorList, FieldError, FieldPath, quoted};
use drydock_proto::kinds::evictionrequest;
use serde_json::Value;

use super::pod_interceptors::{self, InterceptorRules};
use crate::error::{ApiError, GroupResource};
use crate::host::Host;
use crate::registry::admission::{Operation, WriteAttributes};
use crate::registry::evictionrequest::record_evacuators;

/// The resource that the 404 for a missing pod names.
const PODS: GroupResource<'static> = GroupResource {
    group: "",
    resource: "pods",
};

pub(super) struct TargetLookup {
    pub(super) host: Arc<dyn Host>,
    /// Where to read EvictionInterceptors and EvictionHooks. Set during startup, once their stores exist.
    pub(super) rules: OnceLock<Arc<dyn InterceptorRules>>,
}

impl TargetLookup {
    /// Returns the new EvictionRequest with its pod's interceptors added. `None` if the write is not a create in an older
    /// version, or if the controller has to determine the interceptors.
    ///
    /// # Errors
    /// 404 if there is no such pod, 422 if it has another UID, 500 or 503 if the pod or its namespace cannot be looked up, or the
    /// error of listing EvictionInterceptors or EvictionHooks.
    pub(super) async fn add_interceptors(
        &self,
        write: &WriteAttributes<'_>,
    ) -> Result<Option<Value>, ApiError> {
        let applies = write.operation == Operation::Create
            && write.resource.group == GROUP
            && write.resource.plural == evictionrequest::KIND.plural
            && !write.endpoint.served_version().is_hub();
        let Some(object) = write.object.filter(|_| applies) else {
            return Ok(None);
        };
        let pod = self.target_pod(write, object).await?;
        let Some(rules) = self.rules.get() else {
            return Ok(None);
        };
        let order = pod_interceptors::interceptor_order(&*self.host, &**rules, write.namespace, &pod).await?;
        let Some(order) = order else {
            return Ok(None);
        };
        if !write.dry_run {
            for warning in order.warnings {
                self.host
                    .record_event(pod_interceptors::warning_event(&pod, &warning));
            }
        }
        let mut completed = object.clone();
        evictionrequest::declare_interceptors(&mut completed, &order.names);
        record_evacuators(&mut completed, order.evacuators.map(Value::from));
        Ok(Some(completed))
    }

    /// Reads the pod that the EvictionRequest targets, and checks its UID.
    async fn target_pod(&self, write: &WriteAttributes<'_>, object: &Value) -> Result<Value, ApiError> {
        let string = |pointer: &str| {
            object
                .pointer(pointer)
                .and_then(Value::as_str)
                .unwrap_or_default()
        };
        let (name, uid) = (string("/spec/target/pod/name"), string("/spec/target/pod/uid"));
        let pod = self.host.pod(write.namespace, name).await;
        let pod = pod.map_err(|error| ApiError::internal("the pod could not be looked up").because(error))?;
        let pod = pod.ok_or_else(|| ApiError::not_found(PODS, name))?;
        let found = pod
            .pointer("/metadata/uid")
            .and_then(Value::as_str)
            .unwrap_or_default();
        if found == uid {
            return Ok(pod);
        }
        let path = FieldPath::new("spec").child("target").child("pod").child("uid");
        let detail = format!("must be the UID of pod {}: {}", quoted(name), quoted(found));
        let errors = ErrorList::from(FieldError::invalid(&path, uid, &detail));
        Err(ApiError::invalid_fields(
            write.endpoint.group_kind(),
            &write.served_name(),
            &write.endpoint.errors_in_served_version(errors),
        ))
    }
}
