//! The disruption controller, for PDBs that select the pods of one workload by the label `app`.

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::{Write, count, hundredths, named, namespace};
use crate::fixture::{is_terminating, is_true, name, now};
use crate::scenes::history::State;

/// How long a pod whose eviction was admitted counts as disrupted without being deleted.
const DELETION_TIMEOUT: SignedDuration = SignedDuration::from_mins(2);

pub(super) fn plan(state: &State) -> Vec<Write> {
    let (pods, workloads) = (
        state.all("Pod"),
        [state.all("Deployment"), state.all("StatefulSet")].concat(),
    );
    let budgets = state.all("PodDisruptionBudget").into_iter();
    let writes = budgets.filter_map(|budget| {
        let (app, mut pods) = (&budget["spec"]["selector"]["matchLabels"]["app"], pods.clone());
        pods.retain(|pod| pod["metadata"]["labels"]["app"] == *app && namespace(pod) == namespace(budget));
        let workload = named(&workloads, budget, app).filter(|_| !pods.is_empty());
        let scale = workload.map_or(0, |workload| count(&workload["spec"]["replicas"]));
        Write::update(budget, "status", status(budget, &pods, scale))
    });
    writes.collect()
}

/// A merge patch.
fn status(budget: &Value, pods: &[&Value], scale: usize) -> Value {
    let (least, most) = (&budget["spec"]["minAvailable"], &budget["spec"]["maxUnavailable"]);
    let (expected, desired) = match least {
        Value::Number(_) => (pods.len(), count(least)),
        Value::String(_) => (scale, hundredths(least, scale).div_ceil(100)),
        _ => (scale, scale.saturating_sub(hundredths(most, scale).div_ceil(100))),
    };
    let mut disrupted = budget["status"]["disruptedPods"]
        .as_object()
        .cloned()
        .unwrap_or_default();
    for (evicted, since) in &mut disrupted {
        let time = since.as_str().and_then(|since| since.parse::<Timestamp>().ok());
        let is_recent = time.is_some_and(|time| now().duration_since(time) < DELETION_TIMEOUT);
        if !(is_recent
            && pods
                .iter()
                .any(|pod| name(pod) == evicted && !is_terminating(pod)))
        {
            *since = Value::Null;
        }
    }
    let is_healthy = |pod: &Value| {
        is_true(pod, "Ready") && !is_terminating(pod) && disrupted.get(name(pod)).is_none_or(Value::is_null)
    };
    let healthy = pods.iter().filter(|pod| is_healthy(pod)).count();
    let allowed = if expected == 0 {
        0
    } else {
        healthy.saturating_sub(desired)
    };
    let (holds, reason) = if allowed > 0 {
        ("True", "SufficientPods")
    } else {
        ("False", "InsufficientPods")
    };
    let last = &budget["status"]["conditions"][0];
    let since = if last["status"] == holds {
        last["lastTransitionTime"].clone()
    } else {
        json!(format!("{:.0}", now()))
    };
    let condition = json!({
        "type": "DisruptionAllowed", "status": holds, "reason": reason, "message": "",
        "lastTransitionTime": since,
    });
    json!({
        "observedGeneration": budget["metadata"]["generation"], "expectedPods": expected, "desiredHealthy": desired,
        "currentHealthy": healthy, "disruptionsAllowed": allowed, "conditions": [condition],
        "disruptedPods": disrupted.values().any(Value::is_string).then_some(&disrupted),
    })
}
