//! Tests of `explain` for EvictionHooks, pods with a do-not-evict annotation, and requesters with a deadline.

use drydock_drain::requests::preemption::PREEMPTION_ANNOTATION;

use super::*;

/// A scene in which the EvictionHook `db` is the active interceptor, and has `slot` in its `status.slots`.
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
    scene.related.hooks = vec![typed(json!({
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
    running.says("times out in 10m, at 2026-01-01T00:20:00Z", "Without a heartbeat");
    let waiting = hooked(&blocked("HookSlot", "m"), &slot("db-1", "u-2", "Running"));
    waiting.says("held by db-1 (Running)", "kubectl logs");
    waiting.says("kubectl drydock explain pod/db-1 -n shop", "kubectl logs");
    let mut ended = slot("db-0", "u-1", "Failed");
    hooked(&blocked("HookFailed", "m"), &ended)
        .says("kubectl describe evictionhook db -n shop", "kubectl logs");
    ended["cause"] = json!("JobFailed");
    let mut failed = hooked(&blocked("HookFailed", "m"), &ended);
    failed.says("kubectl logs job/j -n shop", "kubectl describe");
    failed.related.hooks.clear();
    failed.says("kubectl describe evictionhook db -n shop", "kubectl logs");
}

#[test]
fn only_the_job_that_a_hook_runs_is_said_to_have_a_timeout() {
    let owner =
        json!([{"apiVersion": "batch/v1", "kind": "Job", "name": "j", "uid": "j", "controller": true}]);
    let labels = json!({drydock_client::evictionhook::NAME_LABEL: "db"});
    let runner = pod(&json!({"/metadata/labels": labels, "/metadata/ownerReferences": owner}));
    let mut scene = Scene::new(Some(runner), None);
    let stages = json!([{"name": "Drain", "startTimestamp": "2026-01-01T00:00:00Z"}]);
    scene.maintenances[0].status = typed(json!({"stageStatuses": stages}));
    scene.says("kubectl drydock evict db-0", "at the latest");
    for (job, expected, unexpected) in [
        ("other", "drydock evict", "at the latest"),
        ("j", "at the latest", "drydock evict"),
    ] {
        let slot = json!({"pod": "db-1", "phase": "Running", "job": job});
        scene.related.hooks = hooked(&json!([]), &slot).related.hooks;
        scene.says(expected, unexpected);
    }
}

#[test]
fn a_busy_pod_shows_the_end_of_the_wait_also_without_its_blocker() {
    let marks = json!({"karpenter.sh/do-not-disrupt": "true"});
    let busy = pod(&json!({"/metadata/annotations": marks, "/spec/restartPolicy": "Never"}));
    let mut scene = Scene::new(Some(busy), None);
    let stages = json!([{"name": "Drain", "startTimestamp": "2026-01-01T00:00:00Z"}]);
    scene.maintenances[0].status = typed(json!({"stageStatuses": stages}));
    scene.maintenances[0].spec.busy_pod_timeout_seconds = Some(0);
    scene.says("does not block this eviction", "BusyPod");
    scene.maintenances[0].spec.busy_pod_timeout_seconds = None;
    scene.says("waits until 2026-01-01T00:45:00Z", "does not block this eviction");
    scene.says("requested in 35m", "Nothing");
    let waits =
        json!({"metadata": {"name": "ci", "namespace": "shop"}, "spec": {"podSelector": {}, "wait": {}}});
    scene.related.hooks = vec![typed(waits)];
    scene.says("has not requested", "BusyPod");
    scene.related.hooks.clear();
    scene.maintenances[0].spec.busy_pod_timeout_seconds = Some(600);
    scene.says("has not requested", "BusyPod");
}

#[test]
fn a_taint_is_named_as_the_requester_with_its_deadline() {
    let mut request = request(0, &json!({}));
    let deadline = "2026-01-01T00:12:00Z";
    request.spec.requesters[1] = typed(json!({"name": "taint.drydock", "deadline": deadline}));
    let notice = json!({"by": "example.com/spot", "until": deadline}).to_string();
    request.metadata.annotations = typed(json!({drydock_drain::requests::taints::TAINT_ANNOTATION: notice}));
    Scene::new(Some(pod(&json!({}))), Some(request)).says(
        &format!("taint.drydock (the node's taint example.com/spot; the pod is deleted by {deadline})"),
        "k8s.io (the node's",
    );
}

#[test]
fn a_preemptor_names_its_node_and_its_victims() {
    let pending = |node: &str| {
        let pod = json!({
            "metadata": {"name": "urgent", "namespace": "shop", "uid": "u-9"},
            "spec": {"nodeName": node, "containers": []}, "status": {"nominatedNodeName": "n2"},
        });
        let mut scene = Scene::new(Some(typed(pod)), None);
        scene.maintenances.clear();
        scene
    };
    let victim = |name: &str, preemptor: &str, is_withdrawn: bool| -> EvictionRequest {
        let record = json!({
            "namespace": "shop", "name": "urgent", "uid": preemptor, "withdrawn": is_withdrawn,
            "since": "2026-01-01T00:09:00Z", "deadline": "2026-01-01T00:11:00Z",
        });
        typed(json!({
            "metadata": {"namespace": "batch", "annotations": {PREEMPTION_ANNOTATION: record.to_string()}},
            "spec": {"target": {"pod": {"name": name, "uid": name}}},
        }))
    };
    let mut scene = pending("");
    scene.says("The pod is nominated to node n2", "drydock explain");
    scene.related.requests = vec![
        victim("low", "u-9", false),
        victim("spared", "u-9", true),
        victim("foreign", "u-8", false),
    ];
    scene.says(
        "on node n2 for its preemption victim batch/low, which is deleted by 2026-01-01T00:11:00Z",
        "spared",
    );
    scene.says("kubectl drydock explain pod/low -n batch", "foreign");
    scene.related.requests = vec![victim("low", "u-9", false); 6];
    scene.says("6 victims in all", "nominated");
    pending("n2").says("on node n2", "nominated");
}

#[test]
fn a_failing_hook_shows_the_whole_wait_and_its_limit_also_during_a_retry() {
    let slot =
        |phase: &str, attempt: i32| json!({"pod": "db-0", "uid": "u-1", "phase": phase, "attempt": attempt});
    let failed = hooked(&blocked("HookFailed", "m"), &slot("Failed", 1));
    failed.says("HookFailed, for 9m", "times out");
    for mut scene in [failed, hooked(&json!([]), &slot("Running", 7))] {
        scene.related.hooks[0].spec.on_failure = typed(json!("Block"));
        scene.says("waiting for 9m. The wait has no time limit", "at most");
        scene.request.as_mut().unwrap().spec.requesters[0].deadline = typed(json!("2026-01-01T00:28:00Z"));
        scene.says(
            "stops waiting at 2026-01-01T00:28:00Z",
            "The wait has no time limit",
        );
    }
    hooked(&json!([]), &slot("Running", 1)).says("active for 9m", "has failed");
}

#[test]
fn the_timeout_of_a_hook_comes_before_a_later_deadline_unless_it_blocks() {
    let mut scene = hooked(
        &json!([]),
        &json!({"pod": "db-0", "uid": "u-1", "phase": "Running"}),
    );
    scene.request.as_mut().unwrap().spec.requesters[0].deadline = typed(json!("2026-01-01T00:28:00Z"));
    for (policy, expected, unexpected) in [
        ("Continue", "step times out in 10m", "18m"),
        ("Block", "step in 18m", "step times out"),
    ] {
        scene.related.hooks[0].spec.on_failure = typed(json!(policy));
        scene.says(expected, unexpected);
    }
}

#[test]
fn a_crash_behind_a_failing_hook_is_named_to_its_pod_and_to_those_that_wait_for_the_slot() {
    let crashing = |name: &str, uid: &str| {
        let container = json!({"name": "main", "state": {"waiting": {"reason": "CrashLoopBackOff"}}});
        pod(&json!({
            "/metadata/name": name, "/metadata/uid": uid, "/status/conditions": [], "/status/containerStatuses": [container],
        }))
    };
    for (conditions, name, uid, phase) in [
        (blocked("HookFailed", "m"), "db-0", "u-1", "Failed"),
        (json!([]), "db-0", "u-1", "Running"),
        (blocked("HookSlot", "m"), "db-1", "u-2", "Failed"),
    ] {
        let mut scene = hooked(
            &conditions,
            &json!({"pod": name, "uid": uid, "phase": phase, "attempt": 3}),
        );
        scene.says("To do", "kubectl delete");
        scene.related.neighbours = vec![crashing(name, uid)];
        if name == "db-0" {
            scene.pod = Some(crashing(name, uid));
        }
        let text = render(&scene.explain(), now(), 999, Colour::Off);
        let (log, delete) = (
            format!("logs {name} -n shop -c main"),
            format!("delete pod {name}"),
        );
        let steps = ["keeps crashing", &log, "roll back", &delete, "skipInterceptors"];
        assert!(
            steps.map(|words| text.find(words).expect(&text)).is_sorted(),
            "{text}"
        );
    }
}

#[test]
fn the_wait_for_a_slot_shows_the_unready_pod() {
    let conditions = blocked(
        "HookSlot",
        "db-2 is not ready, so the slot of db-1 is not free yet",
    );
    let mut scene = hooked(
        &conditions,
        &json!({"pod": "db-1", "uid": "u-2", "phase": "Replacing"}),
    );
    scene.related.neighbours = vec![pod(&json!({"/metadata/name": "db-2", "/status/conditions": []}))];
    scene.says("kubectl describe pod db-2 -n shop", "kubectl get pods");
}
