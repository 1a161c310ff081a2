//! Gathers the input for the decision about one EvictionRequest ("request"): the stored request, its pod, the PDBs that select
//! the pod, and the pod's interceptors.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_client::evictionrequest::{
    BLOCKING_ANNOTATION, CANCELED, EVICTION_BRIDGE_REQUESTER, EvictionRequest, NODE_MAINTENANCE_REQUESTER,
};
use drydock_connect::objects::Api;
use drydock_drain::blocking::is_under_notice;
pub(crate) use drydock_drain::budgets::selector_of;
use drydock_drain::budgets::{EvictionHealth, PdbVerdict, exempts, verdict};
use drydock_drain::interceptors::heartbeat_policies;
use drydock_drain::metadata::annotation;
use drydock_drain::node_drain::deadlines;
use drydock_drain::requests::request_labels::{self, LabelChanges};
use drydock_machinery::interceptors::EVACUATORS_ANNOTATION;
use drydock_machinery::selector::Selector;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;

use super::budget::Budget;
use super::gone_pods::GonePods;
use super::interceptors::{InterceptorOrder, OrderError};
use super::snapshot::{CallerDependency, EvictionExemption, PodDeletion, Request, Target, TargetPod};
use super::suspension::suspension;
use super::{Options, status};
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::cache::pod_groups::PodGroupDisruption;
use crate::cache::request::{digest, label_digest};
use crate::cache::stores::{Stores, is_ready};
use crate::controllers::evictioninterceptor::rules::InterceptorRuleCache;
use crate::last_checks::blocking;
use crate::last_checks::caller::{awaits_caller, is_left_to_caller};
use crate::runtime::api::{Error, call, find};
use crate::runtime::informer::{ObjectKey, key_of};
use crate::runtime::sync::lock;

/// The longest default TTL of a canceled request from which Drydock has withdrawn. It is short because a canceled request is
/// final, and no other requester can ask for the pod's eviction until the request is deleted.
const WITHDRAWN_TTL: Duration = Duration::from_mins(1);

fn caller(stores: &Stores, request: &EvictionRequest, pod: &Pod) -> CallerDependency {
    if !deadlines::has_retrying_caller(request) {
        return CallerDependency::default();
    }
    let active = request
        .status
        .as_ref()
        .and_then(|status| status.active_interceptors.first());
    let before = deadlines::gave_up(request);
    let give_up = active.map(|name| deadlines::with_give_up(before, name));
    CallerDependency {
        is_awaited: awaits_caller(stores, request, pod),
        evicts: is_left_to_caller(stores, request, pod),
        gave_up_annotation: give_up.filter(|after| Some(after.as_str()) != before),
    }
}

/// The annotation that tells the SDKs and the plugin which interceptors outlast the bridge's deadline, if it has to change.
fn blocking_annotation(request: &EvictionRequest, blocking: &[String]) -> Option<(String, String)> {
    let names = if is_under_notice(request) {
        String::new()
    } else {
        blocking.join(",")
    };
    let stored = annotation(&request.metadata, BLOCKING_ANNOTATION).unwrap_or_default();
    (stored != names).then(|| (BLOCKING_ANNOTATION.to_owned(), names))
}

/// The state of one request, for [`mod@super::decide`].
#[derive(Debug)]
pub(crate) struct ObservedRequest {
    pub request: Request,
    /// Its pod, reduced to what decisions read.
    pub target: Target,
    /// The order of the pod's interceptors. `None` once the request's status lists them, and whenever `pod` is `None`.
    pub order: Option<Result<InterceptorOrder, OrderError>>,
    /// The request's pod. `None` if the pod is gone, if the request is finished, or if `request.is_aborted`.
    pub pod: Option<Arc<Pod>>,
}

/// Reads the state of requests from the stores, and from the API where the stores may be stale.
#[derive(Debug)]
pub(crate) struct Observer {
    context: Arc<Context>,
    rules: Arc<InterceptorRuleCache>,
    options: Options,
    gone_pods: Arc<GonePods>,
    /// The requests with foreign labels: labels that are not copied from the pod, but that this controller must not remove.
    ///
    /// An entry has the hashes of the request's labels and of the labels to copy from the pod. While both are unchanged, the
    /// request's metadata need not be read again.
    foreign_labels: Mutex<HashMap<ObjectKey, [Option<u64>; 2]>>,
}

impl Observer {
    /// Creates an observer.
    pub(crate) fn new(
        context: Arc<Context>,
        rules: Arc<InterceptorRuleCache>,
        options: Options,
        gone_pods: Arc<GonePods>,
    ) -> Self {
        Self {
            context,
            rules,
            options,
            gone_pods,
            foreign_labels: Mutex::default(),
        }
    }

    /// The current state of the request.
    ///
    /// # Errors
    ///
    /// [`Error`] if an API call fails.
    pub(crate) async fn observe(&self, request: &EvictionRequest) -> Result<ObservedRequest, Error> {
        let rules = self.context.stores.interceptors.all();
        let mut model = status::to_model(request, &heartbeat_policies(rules.iter().map(Arc::as_ref)));
        let reference = request.spec.target.pod.clone().unwrap_or_default();
        let without_pod = |request, target| {
            Ok(ObservedRequest {
                request,
                target,
                order: None,
                pod: None,
            })
        };
        if model.finished_at.is_some() {
            let default_ttl = self.options.default_ttl;
            let stays_longer = model.ttl.is_none() && (default_ttl.is_zero() || default_ttl > WITHDRAWN_TTL);
            if stays_longer && self.is_withdrawn(request).await? {
                model.ttl = Some(WITHDRAWN_TTL);
            }
            return without_pod(model, Target::Absent { name: reference.name });
        }
        let namespace = request.metadata.namespace.as_deref().unwrap_or_default();
        let pod = match self.context.stores.pods.get(namespace, &reference.name) {
            Some(pod) if pod.uid() == reference.uid => Some(pod),
            known if self.gone_pods.contains(&reference.uid) => known,
            _ if reference.name.is_empty() => None,
            // Read the pod from kube-apiserver, because the cache may not have a new pod yet. A missing pod finishes the request,
            // which cannot be undone.
            _ => {
                let pods: Api<Pod> = Api::namespaced(self.context.clients.host.clone(), namespace);
                Box::pin(find(&pods, &reference.name)).await?.map(Arc::new)
            }
        };
        let name = reference.name;
        let Some(pod) = pod else {
            return without_pod(model, Target::Absent { name });
        };
        if pod.uid() != reference.uid {
            return without_pod(model, Target::Replaced { name });
        }
        if model.is_aborted {
            // The request was deleted, so the decision only needs to know whether the pod is gone or has finished.
            return without_pod(model, Target::Present(self.target_pod(&pod)));
        }
        let order = if model.interceptors.is_empty() {
            let pod = super::native::without_completed_responders(&pod, request);
            Some(Box::pin(self.order(&pod)).await?)
        } else {
            None
        };
        if let Some(Ok(order)) = &order
            && let Some(evacuators) = &order.evacuators
            && request.annotations().get(EVACUATORS_ANNOTATION) != Some(evacuators)
        {
            model
                .missing_annotations
                .insert(EVACUATORS_ANNOTATION.to_owned(), evacuators.clone());
        }
        let mut target = self.target_pod(&pod);
        // The pod's `PodGroup` may require that its pods are disrupted together. Ignore that if a NodeMaintenance is a requester,
        // because a maintenance evicts all pods of such a group.
        let mut requesters = request.spec.requesters.iter();
        if !requesters.any(|requester| requester.name == NODE_MAINTENANCE_REQUESTER) {
            target.disruption = self.options.groups.disruption(&pod);
        }
        for interceptor in &mut model.interceptors {
            interceptor.is_off = self.options.orders.is_off(&interceptor.name);
        }
        if !pod.is_terminating() {
            target.blocking = self.blocking(request, &pod, order.as_ref());
            let annotation = blocking_annotation(request, &target.blocking);
            model.missing_annotations.extend(annotation);
        }
        if !target.blocking.is_empty() {
            model.missed = Box::pin(self.missed(request, &pod)).await?;
        }
        model.suspension = suspension(&self.context.stores, request, &pod);
        model.caller = caller(&self.context.stores, request, &pod);
        model.label_changes = self.label_changes(request, &pod).await?;
        Ok(ObservedRequest {
            target: Target::Present(target),
            request: model,
            order,
            pod: Some(pod),
        })
    }

    /// The pod's interceptors with `onFailure: Block`. `order` is set until the request lists its interceptors.
    fn blocking(
        &self,
        request: &EvictionRequest,
        pod: &Pod,
        order: Option<&Result<InterceptorOrder, OrderError>>,
    ) -> Vec<String> {
        let listed = match order {
            Some(order) => order.as_ref().ok().map(|order| order.names.clone()),
            None => blocking::listed(request),
        };
        blocking::interceptors(&self.context.stores, pod, listed.as_deref())
    }

    /// The interceptor with `onFailure: Block` that the request has [missed](blocking), if a new request would run it. Only the
    /// bridge and maintenances make a new request by themselves.
    async fn missed(&self, request: &EvictionRequest, pod: &Pod) -> Result<Option<String>, Error> {
        let mut active = request
            .status
            .iter()
            .flat_map(|status| &status.active_interceptors);
        let mut requesters = request.spec.requesters.iter().map(|one| one.name.as_str());
        let can_restart = active.any(|name| !deadlines::delays_eviction(name))
            && !request.is_cancellation_forbidden()
            && requesters.all(|name| [EVICTION_BRIDGE_REQUESTER, NODE_MAINTENANCE_REQUESTER].contains(&name));
        let awaited = || blocking::awaited(&self.context.stores, request, pod, self.context.clock.now());
        let Some(missed) = can_restart.then(awaited).flatten() else {
            return Ok(None);
        };
        let order = self
            .order(&super::native::without_completed_responders(pod, request))
            .await?;
        Ok(order
            .is_ok_and(|order| order.names.contains(&missed))
            .then_some(missed))
    }

    async fn order(&self, pod: &Pod) -> Result<Result<InterceptorOrder, OrderError>, Error> {
        let Context { stores, clients, .. } = &*self.context;
        let Options { orders, allowed, .. } = &self.options;
        orders
            .order_to_store(&self.rules, stores, &clients.host, allowed, pod)
            .await
    }

    /// Whether the request is canceled and has no requesters, and `was_requested_by_us` finds Drydock in its managed fields.
    async fn is_withdrawn(&self, request: &EvictionRequest) -> Result<bool, Error> {
        Ok(request.spec.requesters.is_empty()
            && request
                .status
                .as_ref()
                .is_some_and(|status| status.is_condition_true(CANCELED))
            && request_labels::was_requested_by_us(
                &self
                    .metadata(&key_of(request))
                    .await?
                    .managed_fields
                    .unwrap_or_default(),
            ))
    }

    /// Reads the request's metadata from the server, since cached requests have no labels and no managed fields.
    async fn metadata(&self, key: &ObjectKey) -> Result<ObjectMeta, Error> {
        let requests: Api<EvictionRequest> = Api::namespaced(self.context.clients.drydock.clone(), &key.0);
        Ok(Box::pin(call(requests.get_metadata(&key.1))).await?.metadata)
    }

    /// The changes that bring the request's labels in line with the pod's. A label that the pod no longer has is removed only if
    /// Drydock alone set it on the request.
    async fn label_changes(&self, request: &EvictionRequest, pod: &Pod) -> Result<LabelChanges, Error> {
        let (key, rules) = (key_of(request), &self.context.labels);
        let (present, wanted) = (
            label_digest(&request.metadata),
            digest(&rules.of_pod(pod.labels())),
        );
        if present == wanted {
            self.forget(&key);
            return Ok(LabelChanges::new());
        }
        if present.is_none() {
            return Ok(rules.changes(pod.labels(), None));
        }
        if lock(&self.foreign_labels).get(&key) == Some(&[present, wanted]) {
            return Ok(LabelChanges::new());
        }
        let current = self.metadata(&key).await?;
        let mut changes = rules.changes(pod.labels(), current.labels.as_ref());
        let extra = rules.extra(pod.labels(), current.labels.as_ref());
        let ours = request_labels::set_by_us_alone(current.managed_fields.as_deref().unwrap_or_default());
        changes.extend(extra.intersection(&ours).map(|label| (label.clone(), None)));
        if changes.is_empty() {
            lock(&self.foreign_labels).insert(key, [label_digest(&current), wanted]);
        }
        Ok(changes)
    }

    /// Forgets the result of the last check of the request's labels.
    pub(crate) fn forget(&self, key: &ObjectKey) {
        lock(&self.foreign_labels).remove(key);
    }

    fn target_pod(&self, pod: &Pod) -> TargetPod {
        let unwatched_budgets = self.context.stores.unwatched_budgets();
        TargetPod {
            name: pod.name().to_owned(),
            is_terminal: pod.is_terminal(),
            is_ready: pod.is_ready(),
            deletion: self.deletion(pod),
            disruption: PodGroupDisruption::Single,
            exemption: if pod.is_mirror() {
                Some(EvictionExemption::StaticPod)
            } else {
                pod.is_daemon_set_pod().then_some(
                    if pod.is_tolerant_daemon_set_pod()
                        && !drydock_drain::pods::scheduling_gate::has_opted_in(&pod.metadata)
                    {
                        EvictionExemption::TolerantDaemonSetPod
                    } else {
                        EvictionExemption::DaemonSetPod
                    },
                )
            },
            budgets: if unwatched_budgets.is_none() {
                self.budgets(pod)
            } else {
                Vec::new()
            },
            blocking: Vec::new(),
            unwatched_budgets,
        }
    }

    fn deletion(&self, pod: &Pod) -> Option<PodDeletion> {
        let ends_at = pod.metadata.deletion_timestamp.as_ref()?.0;
        let node = pod.spec.node_name.as_deref();
        let node = node.and_then(|name| self.context.stores.nodes.get("", name));
        Some(PodDeletion {
            ends_at,
            finalizers: pod.metadata.finalizers.clone().unwrap_or_default(),
            unready_node: node
                .filter(|node| !is_ready(node))
                .and_then(|node| node.metadata.name.clone()),
        })
    }

    /// The PDBs that select the pod, sorted by name. Empty for a pending pod, because the eviction API ignores its PDBs.
    /// <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/registry/core/pod/storage/eviction.go#L389-L397>
    fn budgets(&self, pod: &Pod) -> Vec<Budget> {
        if pod.is_pending() {
            return Vec::new();
        }
        let budgets = self.context.stores.budgets_of(pod);
        budgets.iter().map(|budget| budget_of(budget, pod)).collect()
    }
}

/// Reduces a PDB to what the decisions about this pod need.
pub(crate) fn budget_of(budget: &PodDisruptionBudget, pod: &Pod) -> Budget {
    let status = budget.status.clone().unwrap_or_default();
    let number = Option::unwrap_or_default;
    let (healthy, desired_healthy) = (number(status.current_healthy), number(status.desired_healthy));
    let verdict = verdict(budget);
    let health = EvictionHealth::new(pod.status.phase.as_deref(), pod.is_terminating(), pod.is_ready());
    Budget {
        name: budget.metadata.name.clone().unwrap_or_default(),
        version: budget.metadata.resource_version.clone().unwrap_or_default(),
        disruptions_allowed: number(status.disruptions_allowed),
        healthy,
        desired_healthy,
        is_observed: verdict != PdbVerdict::NotObserved,
        sync_failure: match verdict {
            PdbVerdict::NotComputable(cause) => Some(cause),
            _ => None,
        },
        exempts_pod: exempts(budget, health) || drydock_drain::budgets::holds_disruption(budget, pod.name()),
    }
}

/// Whether a PDB's selector matches the pod. `None` matches no pod.
pub(crate) fn selects(selector: Option<&Selector>, pod: &Pod) -> bool {
    selector.is_some_and(|selector| selector.matches(|key| pod.labels().get(key).map(String::as_str)))
}
