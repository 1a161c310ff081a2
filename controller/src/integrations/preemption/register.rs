//! The flag, the watch, the webhook route and the workers that give the scheduler's preemption victims time for their
//! interceptors.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use drydock_drain::requests::preemption::{PREEMPTION_ANNOTATION, WAIT_ANNOTATION};
use drydock_drain::webhooks::AdmissionWebhook;
use drydock_machinery::excerpt::cut;
use k8s_openapi::api::scheduling::v1::PriorityClass;
use kube::ResourceExt;

use super::supervisor::Supervisor;
use super::waits::{PreemptorWaits, wait_of};
use super::webhook::{Webhook, check_version};
use crate::integrations::admission::WebhookEndpoint;
use crate::integrations::lookup::InterceptorFinder;
use crate::registry::{Register, Registry};
use crate::runtime::events::{EventContent, object_reference};
use crate::runtime::informer::key_of;
use crate::runtime::work_queue::Outcome;

const WORKERS: usize = 4;

/// The flags.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Flags {
    /// Serve the validating webhook /admit/preemptions. When the scheduler preempts a pod that has a hook or another
    /// interceptor of its application, the webhook lets the pod's interceptors run first, if the priority class of the
    /// preempting pod allows that.
    #[arg(long, env = "DRYDOCK_PREEMPTION_BRIDGE", action = clap::ArgAction::Set, default_value_t = false, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    preemption_bridge: bool,
}

impl Register for Flags {
    fn register(self, registry: &mut Registry) {
        let context = Arc::clone(&registry.context);
        let waits = self.preemption_bridge.then(|| register_webhook(registry));
        let queue = registry.request_queue("preemptions");
        registry.informers.requests.add_handler({
            let queue = Arc::clone(&queue);
            move |change| {
                let request = change.new.as_deref();
                if let Some(request) =
                    request.filter(|one| one.annotations().contains_key(PREEMPTION_ANNOTATION))
                {
                    queue.add(key_of(request));
                }
            }
        });
        let supervisor = Supervisor { context, waits };
        registry.workers(WORKERS, queue, supervisor, |supervisor, key| async move {
            supervisor.reconcile(key).await
        });
    }
}

fn register_webhook(registry: &mut Registry) -> Arc<PreemptorWaits> {
    let context = Arc::clone(&registry.context);
    let waits = Arc::new(PreemptorWaits::new(registry.watch::<PriorityClass>().store()));
    registry.informers.pods.add_handler({
        let (waits, clock) = (Arc::clone(&waits), Arc::clone(&context.clock));
        move |change| waits.pod_changed(change, clock.now())
    });
    registry.informers.requests.add_handler({
        let waits = Arc::clone(&waits);
        move |change| waits.request_changed(change)
    });
    register_warnings(registry);
    let can_wait = Arc::new(AtomicBool::new(false));
    let checks = Box::pin(check_version(registry.unfenced.clone(), Arc::clone(&can_wait)));
    registry.in_background(|cancel| async move {
        cancel.run_until_cancelled(checks).await;
    });
    let webhook = Webhook {
        endpoint: WebhookEndpoint::new("DELETE"),
        context,
        clients: registry.secure_port.clients.clone(),
        lookup: InterceptorFinder::new(registry),
        waits: Arc::clone(&waits),
        can_wait,
    };
    registry.serve_webhook(
        AdmissionWebhook::PREEMPTIONS,
        webhook,
        |webhook, request, peer| async move {
            let answer = |review| webhook.answer(review);
            webhook.endpoint.respond(request, &peer, answer).await
        },
    );
    waits
}

fn register_warnings(registry: &mut Registry) {
    let classes = registry.watch::<PriorityClass>().store();
    let queue = registry.queue("priorityclasses", {
        let classes = classes.clone();
        move |name: &String| classes.get("", name).is_none()
    });
    registry.watch::<PriorityClass>().add_handler({
        let queue = Arc::clone(&queue);
        move |change| {
            if let Some(class) = &change.new {
                queue.add(class.name_any());
            }
        }
    });
    let events = registry.context.events.clone();
    registry.workers(1, queue, (classes, events), |shared, name| {
        let (classes, events) = &*shared;
        if let Some(class) = classes.get("", &name)
            && let Err(error) = wait_of(&class)
        {
            let value = class
                .annotations()
                .get(WAIT_ANNOTATION)
                .map_or("", String::as_str);
            let note = format!(
                "The annotation {WAIT_ANNOTATION}: {:?} is ignored: {error}.",
                cut(value, 64)
            );
            let event = EventContent::warning("InvalidAnnotation", "Preempt", note);
            events.publish(&object_reference(&*class), event);
        }
        ready(Outcome::Wait(None))
    });
}
