//! The mutating webhook that adds our scheduling gate to DaemonSet pods for a node that is being drained. It never denies a pod,
//! because the DaemonSet controller would then skip creating pods on other nodes too.
//! <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/controller/daemon/daemon_controller.go#L1041-L1048>

use std::sync::Arc;

use drydock_drain::pods::scheduling_gate::GATE;
use k8s_openapi::ByteString;
use serde_json::{Value, json};

use super::decide::needs_gate;
use super::release::PODS;
use crate::cache::context::Context;
use crate::controllers::nodemaintenance::own_pods::rescue::RescuedNodes;
use crate::integrations::admission::{PodReview, WebhookEndpoint, allowed};

#[derive(Debug)]
pub(super) struct Webhook {
    pub(super) endpoint: WebhookEndpoint,
    pub(super) context: Arc<Context>,
    pub(super) rescued: Arc<RescuedNodes>,
}

impl Webhook {
    pub(super) fn answer(&self, review: &PodReview) -> Value {
        let is_gated = needs_gate(&self.context.stores, &review.pod, |node| {
            self.rescued.contains(node)
        });
        if !review.is_dry_run {
            let action = if is_gated { "gated" } else { "admitted" };
            self.context.metrics.counter(&PODS, [action]).inc();
        }
        if !is_gated {
            return allowed();
        }
        let gate = json!({"name": GATE});
        let patch = if review.pod.spec.gates.has_any {
            json!([{"op": "add", "path": "/spec/schedulingGates/-", "value": gate}])
        } else {
            json!([{"op": "add", "path": "/spec/schedulingGates", "value": [gate]}])
        };
        json!({"allowed": true, "patchType": "JSONPatch", "patch": ByteString(patch.to_string().into_bytes())})
    }
}
