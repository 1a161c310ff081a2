//! Hooks, busy pods, and requesters with a deadline.

use super::*;

/// The hook `db` is the active interceptor, and has this slot.
fn hooked(conditions: &Value, slot: &Value) -> Scene {
    let name = "db.hook.drydock";
    let report = json!({
        "name": name, "activationTime": "2026-01-01T00:01:00Z", "expectedFinishTime": "2026-01-01T00:20:00Z",
    });
    let status = json!({
        "targetInterceptors": [{"name": name}], "activeInterceptors": [name], "interceptors": [report],
        "conditions": conditions,
    });
    let mut scene = Scene::new(Some(pod(&json!({}))), Some(request(0, &status)));
    scene.surroundings.hooks = vec![typed(json!({
        "metadata": {"name": "db", "namespace": "shop"},
        "spec": {"timeoutSeconds": 600, "job": {"fromCronJob": "handover"}},
        "status": {"slots": [slot]},
    }))];
    scene
}

#[test]
fn a_hook_shows_its_timeout_the_holder_of_its_slot_and_the_log_of_its_job() {
    let slot =
        |pod: &str, uid: &str, phase: &str| json!({"pod": pod, "uid": uid, "phase": phase, "job": "j"});
    let running = hooked(&json!([]), &slot("db-0", "u-1", "Running"));
    running.says(
        "waits 10m more at most, until 2026-01-01T00:20:00Z",
        "Without a heartbeat",
    );
    let waiting = hooked(&blocked("HookSlot", "m"), &slot("db-1", "u-2", "Running"));
    waiting.says("held by db-1 (Running)", "kubectl logs");
    waiting.says("kubectl drydock explain pod/db-1 -n shop", "kubectl logs");
    let mut ended = slot("db-0", "u-1", "Failed");
    hooked(&blocked("HookFailed", "m"), &ended)
        .says("kubectl describe evictionhook db -n shop", "kubectl logs");
    ended["message"] = json!(drydock_drain::hooks::job_failure("shop", "j", "exit code 1."));
    let mut failed = hooked(&blocked("HookFailed", "m"), &ended);
    failed.says("kubectl logs job/j -n shop", "kubectl describe");
    failed.surroundings.hooks.clear();
    failed.says("kubectl describe evictionhook db -n shop", "kubectl logs");
}

#[test]
fn a_busy_pod_shows_the_end_of_the_wait_also_without_its_blocker() {
    let marks = json!({"karpenter.sh/do-not-disrupt": "true"});
    let busy = pod(&json!({"/metadata/annotations": marks, "/spec/restartPolicy": "Never"}));
    let mut scene = Scene::new(Some(busy), None);
    let stages = json!([{"name": "Drain", "startTimestamp": "2026-01-01T00:00:00Z"}]);
    scene.maintenances[0].status = typed(json!({"stageStatuses": stages}));
    scene.says("does not keep it here", "BusyPod");
    scene.maintenances[0].spec.busy_pod_timeout_seconds = Some(2700);
    scene.says("waits until 2026-01-01T00:45:00Z", "does not keep it here");
    scene.says("requested in 35m", "Nothing");
    scene.maintenances[0].spec.busy_pod_timeout_seconds = Some(600);
    scene.says("has not requested", "BusyPod");
}

#[test]
fn a_taint_is_named_as_the_requester_with_its_deadline() {
    let mut request = request(0, &json!({}));
    let deadline = "2026-01-01T00:12:00Z";
    request.spec.requesters[1] = typed(json!({"name": "taint.drydock", "deadline": deadline}));
    let notice = json!({"by": "example.com/spot", "until": deadline}).to_string();
    request.metadata.annotations = typed(json!({drydock_drain::taints::TAINT_ANNOTATION: notice}));
    Scene::new(Some(pod(&json!({}))), Some(request)).says(
        &format!("taint.drydock (the node's taint example.com/spot; the pod is deleted by {deadline})"),
        "k8s.io (the node's",
    );
}
