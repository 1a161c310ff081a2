//! Maintains the pod annotations that tell the Kubernetes descheduler which evictions are in progress.
//!
//! The [bridge](crate::integrations::bridge), our eviction webhook, delays an eviction with a 429. With its feature gate
//! `EvictionsInBackground`, the descheduler takes that 429 for an eviction in progress, if the pod has [`REQUEST_EVICT_ONLY`]. If
//! the pod also has [`EVICTION_IN_PROGRESS`], the descheduler counts the pod against its limits, even after a restart, and does
//! not evict the pod again.
//!
//! A pod gets both annotations while its unfinished EvictionRequest ("request") lists an interceptor that delays the eviction,
//! or is blocked before it can list any. `--descheduler-annotations=none` turns that off. A pod that only its PDB blocks is not
//! changed, since the bridge does not delay its eviction. Neither is a terminating pod, or an annotation that others have set.

use std::sync::Arc;

use clap::ValueEnum;
use drydock_client::evictionhook::EvictionHook;
use drydock_client::evictioninterceptor::EvictionInterceptor;
use drydock_client::evictionrequest::{BLOCKED, EvictionRequest};
use drydock_connect::objects::Api;
use drydock_drain::node_drain::deadlines::delays_eviction;
use serde_json::{Map, Value, json};

use crate::cache::context::Context;
use crate::cache::pod::{EVICTION_IN_PROGRESS, Pod, REQUEST_EVICT_ONLY};
use crate::cache::stores::{Informers, Stores};
use crate::integrations::lookup::{InterceptorFinder, PredictedInterceptors};
use crate::runtime::api::{self, Error};
use crate::runtime::informer::{Change, ObjectKey, key_of};
use crate::runtime::work_queue::{Outcome, WorkQueue};

/// The value of the annotations that Drydock writes. The descheduler checks only whether the annotations exist.
const VALUE: &str = "drydock";
/// The field manager that owns the annotations.
const FIELD_MANAGER: &str = "drydock-descheduling";

/// Which pods are annotated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Annotated {
    /// No pods; annotations that Drydock has set are removed.
    None,
    /// Pods whose request is intercepted.
    Requested,
    /// Also `request-evict-only` in advance on pods whose interceptors can delay an eviction, so that the descheduler treats even
    /// the first eviction of such a pod as in progress.
    Intercepted,
}

/// For each of the two annotations, whether a pod has it, or should have it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct DeschedulerAnnotations {
    evict_only: bool,
    in_progress: bool,
}

/// Annotates pods.
#[derive(Debug)]
pub(crate) struct Controller {
    context: Arc<Context>,
    lookup: InterceptorFinder,
    annotated: Annotated,
}

impl Controller {
    /// Creates the controller.
    pub(crate) fn new(context: Arc<Context>, lookup: InterceptorFinder, annotated: Annotated) -> Self {
        Self {
            context,
            lookup,
            annotated,
        }
    }

    /// Adds or removes the annotations of one pod.
    pub(crate) async fn reconcile(&self, key: ObjectKey) -> Outcome {
        match self.annotate(&key).await {
            Ok(()) => Outcome::Wait(None),
            Err(error) if error.is_not_found() => Outcome::Wait(None),
            // Do not retry: the permission to patch pods is installed with the bridge, and may have been removed with it.
            Err(error) if self.annotated == Annotated::None && error.is_forbidden() => {
                tracing::warn!(
                    namespace = key.0, name = key.1, %error,
                    "a pod keeps the annotations of evictions in progress: remove them, or grant deploy/bridge/rbac.yaml"
                );
                Outcome::Wait(None)
            }
            Err(error) => {
                let cause = error.cause();
                tracing::warn!(namespace = key.0, name = key.1, %error, cause, "annotating a pod failed");
                Outcome::Retry
            }
        }
    }

    async fn annotate(&self, key: &ObjectKey) -> Result<(), Error> {
        let stores = &self.context.stores;
        let Some(pod) = stores.pods.get(&key.0, &key.1) else {
            return Ok(());
        };
        if pod.is_terminating() {
            return Ok(());
        }
        let request = stores.request_of(&pod);
        let mut wanted = match self.annotated {
            Annotated::None => DeschedulerAnnotations::default(),
            _ => wanted(&pod, request.as_deref()),
        };
        if self.annotated == Annotated::Intercepted && !wanted.evict_only {
            wanted.evict_only = self.is_intercepted(&pod).await?;
        }
        let wanted = without_foreign(&pod, wanted);
        if wanted == own_annotations(&pod) {
            return Ok(());
        }
        let pods: Api<Pod> = Api::namespaced(self.context.clients.host.clone(), &key.0);
        api::apply(&pods, &key.1, FIELD_MANAGER, &configuration(&pod, wanted)).await?;
        Ok(())
    }

    /// Whether the pod has an interceptor that can delay its eviction. Also true if the pod's interceptors are unknown.
    async fn is_intercepted(&self, pod: &Pod) -> Result<bool, Error> {
        if pod.is_terminal() || pod.is_mirror() {
            return Ok(false);
        }
        let Context { stores, clients, .. } = &*self.context;
        Ok(match self.lookup.predict(stores, &clients.host, pod).await? {
            PredictedInterceptors::Known(names) => names.iter().any(|name| delays_eviction(name)),
            PredictedInterceptors::Unknown => true,
            PredictedInterceptors::TooMany(_) | PredictedInterceptors::Grouped => false,
        })
    }
}

/// The annotations that the pod should have, given its request.
fn wanted(pod: &Pod, request: Option<&EvictionRequest>) -> DeschedulerAnnotations {
    let takes_time = request.is_some_and(|request| {
        let status = request.status.as_ref();
        let mut targets = status.iter().flat_map(|status| &status.target_interceptors);
        let mut conditions = status.iter().flat_map(|status| &status.conditions);
        let has_unknown_interceptors = targets.clone().next().is_none()
            && conditions.any(|condition| condition.type_ == BLOCKED && condition.status == "True");
        !request.is_finished()
            && request.aborted_at().is_none()
            && (has_unknown_interceptors || targets.any(|target| delays_eviction(&target.name)))
    });
    let is_wanted = takes_time && !pod.is_terminal();
    DeschedulerAnnotations {
        evict_only: is_wanted,
        in_progress: is_wanted,
    }
}

/// The annotations that Drydock has put on the pod.
fn own_annotations(pod: &Pod) -> DeschedulerAnnotations {
    let is_ours = |key| pod.annotations().get(key).is_some_and(|value| value == VALUE);
    DeschedulerAnnotations {
        evict_only: is_ours(REQUEST_EVICT_ONLY),
        in_progress: is_ours(EVICTION_IN_PROGRESS),
    }
}

/// `wanted`, without the annotations that others have already put on the pod.
fn without_foreign(pod: &Pod, wanted: DeschedulerAnnotations) -> DeschedulerAnnotations {
    let is_free = |key| pod.annotations().get(key).is_none_or(|value| value == VALUE);
    DeschedulerAnnotations {
        evict_only: wanted.evict_only && is_free(REQUEST_EVICT_ONLY),
        in_progress: wanted.in_progress && is_free(EVICTION_IN_PROGRESS),
    }
}

/// The server-side apply configuration that sets the `wanted` annotations. Applying it removes any other annotation that
/// `FIELD_MANAGER` owns.
fn configuration(pod: &Pod, wanted: DeschedulerAnnotations) -> Value {
    let annotations: Map<String, Value> = [
        (REQUEST_EVICT_ONLY, wanted.evict_only),
        (EVICTION_IN_PROGRESS, wanted.in_progress),
    ]
    .into_iter()
    .filter(|(_, is_wanted)| *is_wanted)
    .map(|(key, _)| (key.to_owned(), json!(VALUE)))
    .collect();
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        // The UID keeps the apply from changing a newer pod of the same name.
        "metadata": { "name": pod.name(), "uid": pod.uid(), "annotations": annotations },
    })
}

/// Adds the event handlers that queue a pod whose annotations may have to change, after a change of the pod, of its request, of
/// an EvictionHook or of an EvictionInterceptor.
pub(crate) fn add_handlers(
    informers: &mut Informers,
    stores: &Stores,
    queue: &Arc<WorkQueue<ObjectKey>>,
    annotated: Annotated,
) {
    informers.requests.add_handler({
        let queue = Arc::clone(queue);
        move |change: &Change<EvictionRequest>| {
            let pod = change
                .latest()
                .and_then(|request| Some((request, request.spec.target.pod.as_ref()?)));
            let Some((request, pod)) = pod.filter(|_| annotated != Annotated::None) else {
                return;
            };
            let namespace = request.metadata.namespace.clone().unwrap_or_default();
            queue.add((namespace, pod.name.clone()));
        }
    });
    informers.pods.add_handler({
        let (queue, requests) = (Arc::clone(queue), stores.requests.clone());
        move |change: &Change<Pod>| {
            let Some(pod) = &change.new else { return };
            let is_known = own_annotations(pod) != DeschedulerAnnotations::default()
                || (annotated != Annotated::None && requests.get(pod.namespace(), pod.uid()).is_some());
            let is_new_to_rules = annotated == Annotated::Intercepted
                && change
                    .old
                    .as_ref()
                    .is_none_or(|old| old.labels() != pod.labels() || old.annotations() != pod.annotations());
            if is_known || is_new_to_rules {
                queue.add(key_of(&**pod));
            }
        }
    });
    if annotated == Annotated::Intercepted {
        informers.hooks.add_handler({
            let (queue, pods) = (Arc::clone(queue), stores.pods.clone());
            move |change: &Change<EvictionHook>| {
                let specs = [&change.old, &change.new].map(|state| state.as_ref().map(|hook| &hook.spec));
                if let Some(hook) = change.latest().filter(|_| specs[0] != specs[1]) {
                    for pod in pods.in_namespace(drydock_drain::hooks::namespace(hook)) {
                        queue.add(key_of(&*pod));
                    }
                }
            }
        });
        let (queue, pods) = (Arc::clone(queue), stores.pods.clone());
        informers
            .interceptors
            .add_handler(move |change: &Change<EvictionInterceptor>| {
                let specs = [&change.old, &change.new].map(|state| state.as_ref().map(|rule| &rule.spec));
                if specs[0] != specs[1] {
                    for pod in pods.all() {
                        queue.add(key_of(&*pod));
                    }
                }
            });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{api_double, clock_at, context, empty_stores, merge, pod, typed};
    use crate::runtime::informer::Store;
    use drydock_client::evictionrequest::IMPERATIVE_EVICTION;

    fn annotated(evict_only: Option<&str>, in_progress: Option<&str>) -> Value {
        let mut annotations = Map::new();
        for (key, value) in [
            (REQUEST_EVICT_ONLY, evict_only),
            (EVICTION_IN_PROGRESS, in_progress),
        ] {
            annotations.extend(value.map(|value| (key.to_owned(), json!(value))));
        }
        json!({"metadata": {"annotations": annotations}})
    }

    fn condition(type_: &str) -> Value {
        json!([{"type": type_, "status": "True", "reason": "X", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}])
    }

    /// A request of the pod `web` with these interceptors and this condition.
    fn request(interceptors: &[&str], condition_type: &str) -> Value {
        let targets: Vec<Value> = interceptors.iter().map(|name| json!({ "name": name })).collect();
        json!({
            "metadata": {"name": "uid-1", "namespace": "shop"},
            "spec": {"target": {"pod": {"name": "web", "uid": "uid-1"}}},
            "status": {"targetInterceptors": targets, "conditions": condition(condition_type)},
        })
    }

    /// Reconciles the pod. Returns the annotation names in the server-side apply, or `None` if nothing was written.
    async fn reconcile(pod_patch: &Value, request: Option<Value>, mode: Annotated) -> Option<Vec<String>> {
        let mut stores = empty_stores();
        stores.pods = Store::synced_with(vec![pod(pod_patch)]);
        stores.requests = Store::synced_with(request.map(typed).into_iter().collect());
        let (clients, received) = api_double(|request| (200, request.body.clone()));
        let context = context(stores, clients, &clock_at(0));
        let controller = Controller::new(context, InterceptorFinder::default(), mode);
        let outcome = controller.reconcile(("shop".to_owned(), "web".to_owned())).await;
        assert_eq!(outcome, Outcome::Wait(None));
        let received = received.lock().unwrap();
        let written = received.last()?;
        assert!(
            written.query.contains("fieldManager=drydock-descheduling"),
            "{}",
            written.query
        );
        assert!(!written.query.contains("force=true"), "{}", written.query);
        assert_eq!(written.body["metadata"]["uid"], "uid-1");
        let annotations = written.body["metadata"]["annotations"].as_object().unwrap();
        Some(
            annotations
                .keys()
                .map(|key| key.rsplit('/').next().unwrap().to_owned())
                .collect(),
        )
    }

    #[tokio::test]
    async fn annotations_are_there_while_a_request_takes_time() {
        let both = Some(vec![
            "eviction-in-progress".to_owned(),
            "request-evict-only".to_owned(),
        ]);
        let none = Some(Vec::new());
        let intercepted = || Some(request(&["a.example.com", IMPERATIVE_EVICTION], "Blocked"));
        let plain = |condition| Some(request(&[IMPERATIVE_EVICTION], condition));
        let ours = annotated(Some(VALUE), Some(VALUE));
        let bare = json!({});
        for (pod, request, expected) in [
            (&bare, intercepted(), both.clone()),
            // A pod without interceptors gets no annotations, unless a fault may hide them.
            (&bare, plain("Other"), None),
            (&bare, plain("Blocked"), None),
            (&bare, Some(request(&[], "Other")), None),
            (&bare, Some(request(&[], "Blocked")), both.clone()),
            (&ours, intercepted(), None),
            (&ours, plain("Canceled"), none.clone()),
            (&ours, None, none.clone()),
            (&bare, None, None),
            // Annotations that others have set are left unchanged.
            (
                &annotated(Some("true"), None),
                intercepted(),
                Some(vec!["eviction-in-progress".to_owned()]),
            ),
            (&annotated(Some("true"), Some("true")), intercepted(), None),
            (&annotated(Some("true"), Some(VALUE)), None, none),
        ] {
            let written = reconcile(pod, request.clone(), Annotated::Requested).await;
            assert_eq!(written, expected, "{pod} {request:?}");
        }
        let mut leaving = ours;
        merge(
            &mut leaving,
            &json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}),
        );
        assert_eq!(reconcile(&leaving, None, Annotated::Requested).await, None);
    }

    #[tokio::test]
    async fn annotations_of_an_earlier_process_are_taken_off_when_nothing_is_annotated() {
        let ours = annotated(Some(VALUE), Some(VALUE));
        let intercepted = || Some(request(&["a.example.com", IMPERATIVE_EVICTION], "Blocked"));
        let written = reconcile(&ours, intercepted(), Annotated::None).await;
        assert_eq!(written, Some(Vec::new()));
        let foreign = annotated(Some("true"), Some("true"));
        for pod in [foreign, json!({})] {
            assert_eq!(
                reconcile(&pod, intercepted(), Annotated::None).await,
                None,
                "{pod}"
            );
        }
    }

    #[tokio::test]
    async fn intercepted_pods_are_known_before_their_first_request() {
        let intercepted = json!({"metadata": {"annotations": {"evictionrequest.coordination.k8s.io/interceptors": "a.example.com"}}});
        let written = reconcile(&intercepted, None, Annotated::Intercepted).await;
        assert_eq!(written, Some(vec!["request-evict-only".to_owned()]));
        assert_eq!(reconcile(&intercepted, None, Annotated::Requested).await, None);
        assert_eq!(reconcile(&json!({}), None, Annotated::Intercepted).await, None);
    }
}
