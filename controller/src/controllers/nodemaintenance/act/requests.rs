//! Writes the EvictionRequests ("requests") of NodeMaintenances.
//!
//! All maintenances share one entry in a request's `spec.requesters`, the *maintenance requester*. Where possible, it is added
//! and removed by server-side apply, so that those writes do not touch the entries of other requesters.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};

use drydock_client::evictionrequest::{self, EvictionRequest, NODE_MAINTENANCE_REQUESTER};
use drydock_client::metadata::Lean;
use drydock_connect::objects::Api;
use drydock_drain::requests::request_labels::{self, RequestLabels};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Resource;
use kube::api::Preconditions;
use serde_json::{Value, json};

use crate::cache::context::Context;
use crate::cache::request::has_all_requesters;
use crate::controllers::nodemaintenance::model::{PodFacts, RequestAction, RequestFacts, RequesterDeadlines};
use crate::controllers::nodemaintenance::replacement::REPLACED_ANNOTATION;
use crate::controllers::nodemaintenance::request_facts::entry_for_deadlines;
use crate::controllers::nodemaintenance::successor::{KEPT_SECONDS, Origin, SUCCESSOR_ANNOTATION};
use crate::runtime::api::{self, Error, call, find, merge_patch};
use crate::runtime::sync::lock;

/// The field manager for server-side apply. It is shared with the evictionrequest controller, which later keeps the request's
/// labels in sync with the pod's.
const FIELD_MANAGER: &str = request_labels::MANAGER;
/// The size limit of each in-memory map or set in this file. A full map or set is cleared.
const MAX_REMEMBERED: usize = 100_000;

/// Writes the EvictionRequests of maintenances.
#[derive(Debug)]
pub(super) struct MaintenanceRequestWriter {
    context: Arc<Context>,
    /// By pod UID: how many finished requests were deleted to make way for a new one. The pod's next request gets this number as
    /// an annotation. A restart only resets the counts.
    replaced: Mutex<HashMap<String, u32>>,
}

/// The effect of a successful `MaintenanceRequestWriter::write`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestWriteResult {
    /// The request was created, or the maintenance requester was added to it.
    Requested,
    /// The maintenance requester was removed, or the request has finished meanwhile.
    Withdrawn,
    /// The old request is gone, and a new one can be created.
    Deleted,
    /// The write neither added nor removed the maintenance requester, or nothing was written.
    Nothing,
}

impl MaintenanceRequestWriter {
    pub(super) fn new(context: Arc<Context>) -> Self {
        Self {
            context,
            replaced: Mutex::default(),
        }
    }

    /// Applies the action to the pod's request. `node` is the name of the pod's node, and `request` is the request that the plan
    /// saw.
    ///
    /// # Errors
    ///
    /// [`Error`] if an API call fails.
    pub(super) async fn write(
        &self,
        node: &str,
        pod: &PodFacts,
        request: Option<&RequestFacts>,
        action: RequestAction,
        deadlines: RequesterDeadlines,
    ) -> Result<RequestWriteResult, Error> {
        let written = self.try_write(node, pod, request, action, deadlines).await?;
        if written == RequestWriteResult::Requested {
            lock(&self.replaced).remove(&pod.uid);
        }
        Ok(written)
    }

    /// Forgets each pod for whose UID `is_known` returns false.
    pub(super) fn forget(&self, is_known: impl Fn(&str) -> bool) {
        lock(&self.replaced).retain(|uid, _| is_known(uid));
    }

    async fn try_write(
        &self,
        node: &str,
        pod: &PodFacts,
        request: Option<&RequestFacts>,
        action: RequestAction,
        deadlines: RequesterDeadlines,
    ) -> Result<RequestWriteResult, Error> {
        let requests: Api<EvictionRequest> =
            Api::namespaced(self.context.clients.drydock.clone(), &pod.namespace);
        match action {
            RequestAction::Create { origin } => {
                let origin = origin.and_then(|is_first| origin_of(node, pod, is_first));
                self.create(pod, origin.as_deref(), deadlines).await
            }
            RequestAction::Join { origin } => {
                let origin = origin.and_then(|is_first| origin_of(node, pod, is_first));
                let uid = request.map(|request| request.uid.as_str());
                let config = join_apply_config(pod, uid, origin.as_deref(), deadlines);
                api::apply(&requests, &pod.uid, FIELD_MANAGER, &config).await?;
                Ok(RequestWriteResult::Requested)
            }
            RequestAction::Amend => self.amend(&requests, pod, request, deadlines).await,
            RequestAction::Withdraw => self.withdraw(&requests, pod, request).await,
            RequestAction::Replace { count } => self.replace(&requests, pod, count).await,
        }
    }

    /// Creates the request. If another client has created it meanwhile, adds the maintenance requester to that request.
    async fn create(
        &self,
        pod: &PodFacts,
        origin: Option<&str>,
        deadlines: RequesterDeadlines,
    ) -> Result<RequestWriteResult, Error> {
        let requests: &Api<Lean<EvictionRequest>> =
            &Api::namespaced(self.context.clients.drydock.clone(), &pod.namespace);
        let replaced = lock(&self.replaced).get(&pod.uid).copied();
        let config = full_apply_config(&self.context.labels, pod, origin, replaced, Some(deadlines));
        match api::apply(requests, &pod.uid, FIELD_MANAGER, &config).await {
            // Another requester has created the request with conflicting values, such as other labels or another TTL. Add only
            // the maintenance requester, and keep those values.
            Err(error) if error.is_conflict() => {
                let config = join_apply_config(pod, None, origin, deadlines);
                api::apply(requests, &pod.uid, FIELD_MANAGER, &config).await?;
            }
            created => drop(created?),
        }
        Ok(RequestWriteResult::Requested)
    }

    /// Changes the grace period and the deadlines of the maintenance requester, or of the first requester if there is no
    /// maintenance requester. It uses a merge patch, because an apply would have to repeat every other field that `FIELD_MANAGER`
    /// owns.
    async fn amend(
        &self,
        requests: &Api<EvictionRequest>,
        pod: &PodFacts,
        observed: Option<&RequestFacts>,
        deadlines: RequesterDeadlines,
    ) -> Result<RequestWriteResult, Error> {
        if let Some(mut request) = self.context.stores.requests.get(&pod.namespace, &pod.uid) {
            if !has_all_requesters(&request) {
                let whole = call(requests.get(&pod.uid)).await?;
                // Write nothing, because the plan was made from an outdated request. The watch will deliver the newer version,
                // and cause a new plan.
                if whole.metadata.resource_version != request.metadata.resource_version {
                    return Ok(RequestWriteResult::Nothing);
                }
                request = Arc::new(whole);
            }
            let mut requesters = request.spec.requesters.clone();
            let Some(amended) = requesters.get_mut(entry_for_deadlines(&request)) else {
                return Ok(RequestWriteResult::Nothing);
            };
            // Write nothing if the maintenance requester was added or removed since planning. Deadlines that were planned for our
            // entry must not be written to another requester's entry, nor the reverse.
            if observed.map(|it| it.has_maintenance_requester)
                != Some(amended.name == NODE_MAINTENANCE_REQUESTER)
            {
                return Ok(RequestWriteResult::Nothing);
            }
            *amended = evictionrequest::Requester {
                name: amended.name.clone(),
                ..requester_entry(deadlines)
            };
            let patch = json!({
                "metadata": { "resourceVersion": request.metadata.resource_version },
                "spec": { "requesters": requesters },
            });
            merge_patch(requests, &pod.uid, &patch).await?;
        }
        Ok(RequestWriteResult::Nothing)
    }

    /// Removes the maintenance requester.
    async fn withdraw(
        &self,
        requests: &Api<EvictionRequest>,
        pod: &PodFacts,
        request: Option<&RequestFacts>,
    ) -> Result<RequestWriteResult, Error> {
        // Apply a configuration without the requester: an apply removes the omitted fields that only `FIELD_MANAGER` owns.
        // Include the request's UID, so that the apply cannot recreate a deleted request.
        let with_uid = |mut config: Value| {
            if let (Some(request), Some(metadata)) = (request, config.get_mut("metadata")) {
                metadata["uid"] = json!(request.uid);
            }
            config
        };
        let config = with_uid(full_apply_config(&self.context.labels, pod, None, None, None));
        let applied = api::apply(requests, &pod.uid, FIELD_MANAGER, &config).await;
        let mut left: EvictionRequest = match applied {
            // Another client may have changed the request's labels or annotations. Apply without them, to keep that client's
            // values.
            Err(error) if error.is_conflict() => {
                let config = with_uid(minimal_apply_config(pod));
                api::apply(requests, &pod.uid, FIELD_MANAGER, &config).await?
            }
            applied => applied?,
        };
        let is_listed = |request: &EvictionRequest| {
            let mut names = request.spec.requesters.iter();
            names.any(|requester| requester.name == NODE_MAINTENANCE_REQUESTER)
        };
        if is_listed(&left) && !left.is_finished() {
            // Remove the maintenance requester by a merge patch. The apply has kept the entry because another field manager
            // owns it, such as that of an earlier release.
            left.spec
                .requesters
                .retain(|requester| requester.name != NODE_MAINTENANCE_REQUESTER);
            let patch = json!({
                "metadata": { "resourceVersion": left.metadata.resource_version },
                "spec": { "requesters": left.spec.requesters },
            });
            merge_patch(requests, &pod.uid, &patch).await?;
        }
        Ok(RequestWriteResult::Withdrawn)
    }

    /// Deletes a finished request whose pod still exists, so that the next plan can create a new request.
    async fn replace(
        &self,
        requests: &Api<EvictionRequest>,
        pod: &PodFacts,
        count: u32,
    ) -> Result<RequestWriteResult, Error> {
        let request = find(requests, &pod.uid).await?;
        let Some(request) = request.filter(EvictionRequest::is_finished) else {
            return Ok(RequestWriteResult::Nothing);
        };
        let preconditions = Preconditions {
            uid: request.metadata.uid,
            resource_version: request.metadata.resource_version,
        };
        api::delete(requests, &pod.uid, preconditions).await?;
        let mut replaced = lock(&self.replaced);
        if replaced.len() >= MAX_REMEMBERED {
            replaced.clear();
        }
        replaced.insert(pod.uid.clone(), count);
        Ok(RequestWriteResult::Deleted)
    }
}

/// The entry of the maintenance requester.
fn requester_entry(deadlines: RequesterDeadlines) -> evictionrequest::Requester {
    evictionrequest::Requester {
        name: NODE_MAINTENANCE_REQUESTER.to_owned(),
        grace_period_seconds: deadlines.grace_period_seconds,
        deadline: deadlines.deadline.map(Time),
        ignore_budgets_after: deadlines.ignore_budgets_after.map(Time),
    }
}

/// The smallest apply configuration for the pod's request: its name and its target.
fn minimal_apply_config(pod: &PodFacts) -> Value {
    json!({
        "apiVersion": EvictionRequest::api_version(&()),
        "kind": EvictionRequest::kind(&()),
        "metadata": { "name": pod.uid, "namespace": pod.namespace },
        "spec": { "target": { "pod": { "name": pod.name, "uid": pod.uid } } },
    })
}

/// The full apply configuration of a request that a maintenance creates. It already includes the labels that are copied from the
/// pod, so that no later write has to add them. If `requester_deadlines` is `None`, it omits the maintenance requester.
fn full_apply_config(
    rules: &RequestLabels,
    pod: &PodFacts,
    origin: Option<&str>,
    replaced: Option<u32>,
    requester_deadlines: Option<RequesterDeadlines>,
) -> Value {
    let mut config = minimal_apply_config(pod);
    let labels = rules.of_pod(&pod.labels);
    let mut annotations = request_labels::annotations();
    annotations.extend(origin.map(|origin| (SUCCESSOR_ANNOTATION.to_owned(), origin.to_owned())));
    annotations.extend(replaced.map(|count| (REPLACED_ANNOTATION.to_owned(), count.to_string())));
    if let Some(metadata) = config.get_mut("metadata") {
        metadata["labels"] = json!(labels);
        metadata["annotations"] = json!(annotations);
    }
    if let Some(spec) = config.get_mut("spec") {
        if let Some(deadlines) = requester_deadlines {
            spec["requesters"] = json!([requester_entry(deadlines)]);
        }
        if origin.is_some() {
            spec["ttlSecondsAfterFinished"] = json!(KEPT_SECONDS);
        }
    }
    config
}

/// The apply configuration that adds the maintenance requester to a request. With `uid`, the apply cannot create the request.
fn join_apply_config(
    pod: &PodFacts,
    uid: Option<&str>,
    origin: Option<&str>,
    deadlines: RequesterDeadlines,
) -> Value {
    let mut config = minimal_apply_config(pod);
    if let Some(metadata) = config.get_mut("metadata") {
        if let Some(uid) = uid {
            metadata["uid"] = json!(uid);
        }
        if let Some(origin) = origin {
            metadata["annotations"] = json!({ SUCCESSOR_ANNOTATION: origin });
        }
    }
    if let Some(spec) = config.get_mut("spec") {
        spec["requesters"] = json!([requester_entry(deadlines)]);
    }
    config
}

/// The value of `SUCCESSOR_ANNOTATION`, which names the pod's node and controller. From these annotations the planner counts how
/// often a controller recreates its pod on the node. `None` if the pod has no controller.
fn origin_of(node: &str, pod: &PodFacts, is_first: bool) -> Option<String> {
    let controller = pod.controller.as_ref()?;
    let origin = Origin {
        node: node.to_owned(),
        kind: controller.kind.clone(),
        name: controller.name.clone(),
        uid: controller.uid.clone(),
        is_first,
        deployment: pod.deployment.clone(),
        cause: pod.comes_back.map(|cause| cause.to_string()),
    };
    serde_json::to_string(&origin).ok()
}

/// The names of maintenances' requests that were deleted before they finished. When such a request is created again,
/// `PlanExecutor` publishes an Event.
#[derive(Debug, Default)]
pub(crate) struct DeletedRequests(Mutex<HashSet<String>>);

impl DeletedRequests {
    /// Records that the unfinished request of this name was deleted.
    pub(crate) fn add(&self, name: &str) {
        let mut deleted = lock(&self.0);
        if deleted.len() >= MAX_REMEMBERED {
            deleted.clear();
        }
        deleted.insert(name.to_owned());
    }

    /// Whether the request of this name was deleted. Removes the name from the set.
    pub(crate) fn take(&self, name: &str) -> bool {
        lock(&self.0).remove(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cache::request::trim;
    use crate::controllers::nodemaintenance::model::PodProperties;
    use crate::controllers::nodemaintenance::request_facts::request_facts;
    use crate::controllers::nodemaintenance::shared::CowArc;
    use crate::fixtures::{ReceivedRequest, api_double, clock_at, context, empty_stores, typed};

    #[tokio::test]
    async fn an_amendment_keeps_the_requesters_that_are_not_cached() {
        let mut requesters: Vec<Value> = (0..20)
            .map(|n| json!({"name": format!("r{n}.example.com")}))
            .collect();
        requesters.push(json!({"name": NODE_MAINTENANCE_REQUESTER}));
        let whole = json!({
            "metadata": {"name": "uid-1", "namespace": "shop", "resourceVersion": "1"},
            "spec": {"requesters": requesters},
        });
        let mut cached: EvictionRequest = typed(whole.clone());
        trim(&mut cached);
        let (facts, stores) = (request_facts(&cached, "web"), empty_stores());
        stores.requests.put(cached);
        let (clients, received) = api_double(move |_: &ReceivedRequest| (200, whole.clone()));
        let pod = PodFacts {
            node: 0,
            namespace_deleted: None,
            pod: CowArc::from(PodProperties {
                uid: "uid-1".to_owned(),
                namespace: "shop".to_owned(),
                ..PodProperties::default()
            }),
        };
        let deadlines = RequesterDeadlines {
            grace_period_seconds: Some(3),
            ..RequesterDeadlines::default()
        };
        let requester = MaintenanceRequestWriter::new(context(stores, clients, &clock_at(0)));
        let written = requester.write("one", &pod, Some(&facts), RequestAction::Amend, deadlines);
        written.await.unwrap();
        requesters[20]["gracePeriodSeconds"] = json!(3);
        let patch = received.lock().unwrap().pop().unwrap().body;
        assert_eq!(patch["spec"]["requesters"], json!(requesters));
    }
}
