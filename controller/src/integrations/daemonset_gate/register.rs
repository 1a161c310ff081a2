//! The flag, the webhook route and the workers of the scheduling gate for DaemonSet pods.

use std::future::ready;
use std::sync::Arc;

use drydock_drain::pods::scheduling_gate::{DRAIN_ANNOTATION, invalid_annotation};
use drydock_drain::webhooks::AdmissionWebhook;
use drydock_machinery::excerpt::cut;
use k8s_openapi::api::core::v1::ObjectReference;

use super::release::{GateRemover, is_gated};
use super::webhook::Webhook;
use crate::cache::context::Context;
use crate::controllers::nodemaintenance::observe::DaemonSetGate;
use crate::integrations::admission::WebhookEndpoint;
use crate::registry::{Register, Registry};
use crate::runtime::events::EventContent;
use crate::runtime::informer::{ObjectKey, key_of};
use crate::runtime::work_queue::{self, Outcome};

/// How many gated pods are released or deleted at a time.
const RELEASE_WORKERS: usize = 8;

/// The flags.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Flags {
    /// Serve the mutating webhook /admit/daemonset-pods, which adds a scheduling gate to DaemonSet pods so that
    /// DaemonSets can be drained step by step. If false, the controller removes any remaining gates.
    #[arg(long, env = "DRYDOCK_DAEMONSET_GATE", action = clap::ArgAction::Set, default_value_t = false, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) daemonset_gate: bool,
}

impl Register for Flags {
    fn register(self, registry: &mut Registry) {
        let context = Arc::clone(&registry.context);
        register_releaser(registry, self.daemonset_gate);
        if !self.daemonset_gate {
            return;
        }
        registry.shared::<DaemonSetGate>().turn_on();
        register_warnings(registry);
        let webhook = Webhook {
            endpoint: WebhookEndpoint::new("CREATE"),
            context,
            rescued: registry.shared(),
        };
        registry.serve_webhook(
            AdmissionWebhook::DAEMON_SET_PODS,
            webhook,
            |webhook, request, peer| async move {
                let answer = |review| ready(webhook.answer(&review));
                webhook.endpoint.respond(request, &peer, answer).await
            },
        );
    }
}

fn register_releaser(registry: &mut Registry, is_on: bool) {
    let releaser = Arc::new(GateRemover {
        context: Arc::clone(&registry.context),
        host: registry.unfenced.host.clone(),
        rescued: registry.shared(),
        is_on,
    });
    let queue = registry.queue("gatedpods", |_: &ObjectKey| false);
    let changed = Arc::clone(&queue);
    registry.informers.pods.add_handler(move |change| {
        if let Some(pod) = change.new.as_deref().filter(|pod| is_gated(pod)) {
            changed.add(key_of(pod));
        }
    });
    registry.in_background(move |cancel| {
        work_queue::run(queue, RELEASE_WORKERS, cancel, move |key| {
            let releaser = Arc::clone(&releaser);
            async move { Box::pin(releaser.reconcile(&key)).await }
        })
    });
}

fn register_warnings(registry: &mut Registry) {
    let context = Arc::clone(&registry.context);
    let pods = context.stores.pods.clone();
    let queue = registry.queue("daemonsetgate", move |key: &ObjectKey| {
        pods.get(&key.0, &key.1).is_none()
    });
    registry.informers.pods.add_handler({
        let queue = Arc::clone(&queue);
        move |change| {
            let new = change.new.as_deref();
            if let Some(pod) = new.filter(|pod| invalid_annotation(&pod.metadata).is_some()) {
                queue.add(key_of(pod));
            }
        }
    });
    registry.workers(1, queue, context, |context, key| {
        warn(&context, &key);
        ready(Outcome::Wait(None))
    });
}

/// Reports an invalid value of the pod's `DRAIN_ANNOTATION`. The Event is on the pod's DaemonSet, so that all pods of the
/// DaemonSet share one Event.
fn warn(context: &Context, (namespace, name): &ObjectKey) {
    if let Some(pod) = context.stores.pods.get(namespace, name)
        && let Some(value) = invalid_annotation(&pod.metadata)
        && let Some(owner) = pod.controller_reference().filter(|_| pod.is_daemon_set_pod())
    {
        let daemon_set = ObjectReference {
            api_version: Some(owner.api_version.clone()),
            kind: Some(owner.kind.clone()),
            name: Some(owner.name.clone()),
            namespace: Some(namespace.clone()),
            uid: Some(owner.uid.clone()),
            ..ObjectReference::default()
        };
        let value = cut(value, 64);
        let note = format!(
            "The pod annotation {DRAIN_ANNOTATION} is ignored: {value:?} is neither \"true\" nor \"false\"."
        );
        let event = EventContent::warning("InvalidAnnotation", "Gate", note);
        context.events.publish(&daemon_set, event);
    }
}
