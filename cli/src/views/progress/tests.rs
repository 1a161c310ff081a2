use std::assert_matches;

use drydock_client::nodemaintenance::STATUS_ANNOTATION;
use serde_json::json;

use super::history::{Pace, ProgressHistory};
use super::*;
use crate::terminal::Colour;
use crate::testing::golden;

fn at(second: i64) -> Timestamp {
    let start: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
    Timestamp::from_second(start.as_second() + second).unwrap()
}

fn node(name: &str, left: usize) -> NodeProgress {
    NodeProgress {
        name: name.to_owned(),
        left,
        terminating: 0,
        left_alone: 2,
        is_cordoned: true,
        message: if left == 0 { "Drained" } else { "Draining" }.to_owned(),
    }
}

fn snapshot(left: &[usize]) -> DrainSnapshot {
    let nodes: Vec<NodeProgress> = left
        .iter()
        .enumerate()
        .map(|(index, left)| node(&format!("worker-{index:02}.eu-west-1.example.com"), *left))
        .collect();
    let drained = left.iter().filter(|left| **left == 0).count();
    DrainSnapshot {
        maintenance: "drain-pool-old".to_owned(),
        stage: Stage::Drain,
        reason: "replace the disks of the old pool before the end of the year".to_owned(),
        message: "Draining".to_owned(),
        is_drained: drained == nodes.len(),
        outcome: if drained == nodes.len() {
            "All targeted pods are gone."
        } else {
            ""
        }
        .to_owned(),
        is_ending: false,
        since: Some(at(-600)),
        selected_nodes: nodes.len(),
        drained_nodes: drained,
        nodes,
        blockers: Vec::new(),
        staying: Vec::new(),
        intercepted: Vec::new(),
        hook_hints: Vec::new(),
        same_cluster: SameCluster::default(),
        missing_nodes: None,
        is_leader_changing: false,
        ignore_budgets_after_seconds: None,
    }
}

fn held(pod: &str, since: i64) -> DrainBlocker {
    DrainBlocker {
        node: "worker-01.eu-west-1.example.com".to_owned(),
        pod: pod.to_owned(),
        reason: "Budget".to_owned(),
        message: "The PDB keep-the-database allows no disruption now: 2 pods are healthy, 2 must be."
            .to_owned(),
        since: Some(at(since)),
    }
}

#[track_caller]
fn check_screen(
    name: &str,
    snapshot: &DrainSnapshot,
    history: &ProgressHistory,
    now: Timestamp,
    rows: usize,
) {
    let mut text = String::new();
    for columns in [80, 120] {
        let lines = screen::render(snapshot, history, now, (columns, rows), Colour::Off);
        assert!(lines.len() <= rows, "{} lines", lines.len());
        for line in &lines {
            assert!(line.chars().count() <= columns, "{columns}: {line}");
        }
        text.extend([
            "-".repeat(columns),
            "\n".to_owned(),
            lines.join("\n"),
            "\n".to_owned(),
        ]);
    }
    golden::check(&format!("screen/{name}.txt"), &text);
}

#[test]
fn screens_show_nodes_pods_blockers_and_pace() {
    let mut history = ProgressHistory::default();
    history.add(&snapshot(&[8, 12, 3]), at(0));
    let mut later = snapshot(&[2, 9, 0]);
    later.blockers = vec![held("shop/database-0", -240), held("shop/database-1", -30)];
    history.add(&later, at(30));
    check_screen("draining", &later, &history, at(30), 24);
    check_screen("standstill", &later, &history, at(150), 24);

    let done = snapshot(&[0, 0, 0]);
    history.add(&done, at(200));
    check_screen("drained", &done, &history, at(200), 24);
}

#[test]
fn screens_fit_into_few_rows() {
    let mut history = ProgressHistory::default();
    let mut many = snapshot(&[5; 40]);
    history.add(&many, at(0));
    many.blockers = (0..20)
        .map(|index| held(&format!("shop/database-{index}"), -index))
        .collect();
    many.nodes[3].left = 1;
    history.add(&many, at(20));
    check_screen("many-nodes", &many, &history, at(20), 24);
    for rows in 3..12 {
        let lines = screen::render(&many, &history, at(20), (80, rows), Colour::Off);
        assert!(lines.len() <= rows, "{rows}: {}", lines.len());
    }
}

#[test]
fn one_look_shows_counts_without_bars() {
    let mut history = ProgressHistory::default();
    let one = snapshot(&[3, 0]);
    history.add(&one, at(0));
    check_screen("one-look", &one, &history, at(0), 24);
}

#[test]
fn colour_does_not_change_what_is_shown() {
    let mut history = ProgressHistory::default();
    let mut one = snapshot(&[3, 0]);
    one.blockers = vec![held("shop/database-0", -10)];
    history.add(&one, at(0));
    history.add(&one, at(1));
    let plain = screen::render(&one, &history, at(1), (80, 24), Colour::Off).join("\n");
    let coloured = screen::render(&one, &history, at(1), (80, 24), Colour::On).join("\n");
    assert!(coloured.contains("\u{1b}[31m"));
    let mut stripped = String::new();
    let mut parts = coloured.split("\u{1b}[");
    stripped.push_str(parts.next().unwrap());
    for part in parts {
        stripped.push_str(part.split_once('m').unwrap().1);
    }
    assert_eq!(stripped, plain);
}

#[test]
fn pace_is_measured_over_the_last_minutes() {
    let mut history = ProgressHistory::default();
    assert_eq!(history.pace(at(0)), Pace::Unknown);
    history.add(&snapshot(&[100]), at(0));
    assert_eq!(history.pace(at(1)), Pace::Unknown);
    history.add(&snapshot(&[90]), at(20));
    assert_eq!(history.pace(at(20)), Pace::SecondsLeft(180));
    assert_eq!(history.pace(at(70)), Pace::SecondsLeft(630), "it slows down");
    assert_eq!(history.pace(at(80)), Pace::Stalled(60));
    history.add(&snapshot(&[89]), at(1000));
    history.add(&snapshot(&[88]), at(1010));
    assert_matches!(history.pace(at(1010)), Pace::SecondsLeft(_));
    history.add(&snapshot(&[0]), at(1100));
    assert_eq!(history.pace(at(5000)), Pace::SecondsLeft(0));
}

#[test]
fn lines_tell_changes_and_nothing_else() {
    let first = snapshot(&[2, 1]);
    assert_eq!(
        lines::changes(None, &first),
        [
            "drain-pool-old: stage Drain",
            "worker-00.eu-west-1.example.com: cordoned, 2 pods left",
            "worker-01.eu-west-1.example.com: cordoned, 1 pod left",
        ]
    );
    assert!(lines::changes(Some(&first), &first).is_empty());
    let mut second = snapshot(&[2, 0]);
    second.blockers = vec![held("shop/db-0", 0)];
    let changed = lines::changes(Some(&first), &second);
    assert_eq!(changed[0], "worker-01.eu-west-1.example.com: no pods left");
    assert!(
        changed[1].starts_with("shop/db-0: blocked: Budget: The PDB keep-the-database"),
        "{changed:?}"
    );
    assert_eq!(changed.len(), 2);
    // A change of only the blocker's message prints no line, because the numbers of a PDB change all the time.
    let mut third = second.clone();
    third.blockers[0].message = "other numbers".to_owned();
    assert!(lines::changes(Some(&second), &third).is_empty());
    assert_eq!(
        lines::changes(Some(&third), &snapshot(&[0, 0])),
        [
            "worker-00.eu-west-1.example.com: no pods left",
            "shop/db-0: no longer blocked: Budget",
            "drain-pool-old: drained. All targeted pods are gone.",
        ]
    );
}

#[test]
fn an_empty_node_says_once_what_it_waits_for() {
    let empty = snapshot(&[0, 1]);
    let mut waiting = empty.clone();
    for node in &mut waiting.nodes {
        node.message = "Waiting for load balancers.".to_owned();
    }
    assert_eq!(
        lines::changes(Some(&empty), &waiting),
        ["worker-00.eu-west-1.example.com: Waiting for load balancers."]
    );
    assert!(lines::changes(Some(&waiting), &waiting).is_empty());
}

#[test]
fn snapshot_counts_pods_that_have_to_leave() {
    let maintenance: NodeMaintenance = serde_json::from_value(json!({
        "metadata": {"name": "m", "creationTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {"stage": "Drain"},
        "status": {
            "selectedNodes": 2, "drainedNodes": 1,
            "nodeStatuses": [{"nodeRef": {"name": "b"}, "drainMessage": "Draining"}],
            "blockers": [{"reason": "NoNodeSelected", "message": "m", "since": "2026-01-01T00:00:00Z"}],
        },
    }))
    .unwrap();
    let nodes: Vec<Node> = ["a", "b"]
        .map(|name| {
            serde_json::from_value(json!({"metadata": {"name": name}, "spec": {"unschedulable": true}}))
                .unwrap()
        })
        .to_vec();
    let pod = |name: &str, node: &str, phase: &str| -> Pod {
        serde_json::from_value(json!({
            "metadata": {"name": name}, "spec": {"nodeName": node, "containers": []}, "status": {"phase": phase},
        }))
        .unwrap()
    };
    let mut fixed = pod("static", "b", "Running");
    fixed.metadata.annotations = Some([("kubernetes.io/config.mirror".to_owned(), "x".to_owned())].into());
    let pods = [
        pod("one", "b", "Running"),
        pod("done", "b", "Succeeded"),
        fixed,
        pod("far", "c", "Running"),
    ];
    let snapshot = DrainSnapshot::new(&maintenance, &nodes, &pods);
    assert_eq!(snapshot.left(), 1);
    let names: Vec<_> = snapshot
        .nodes
        .iter()
        .map(|node| (node.name.as_str(), node.left, node.left_alone))
        .collect();
    assert_eq!(names, [("b", 1, 1), ("a", 0, 0)]);
    assert_eq!(snapshot.nodes[0].message, "Draining");
    assert_eq!(
        (snapshot.blockers[0].pod.as_str(), snapshot.drained_nodes),
        ("", 1)
    );
}

#[test]
fn maintenance_of_many_nodes_is_read_from_its_status() {
    let maintenance: NodeMaintenance = serde_json::from_value(json!({
        "metadata": {"name": "m"},
        "spec": {"stage": "Drain"},
        "status": {
            "selectedNodes": 5000, "drainedNodes": 4998,
            "nodeStatuses": [
                {"nodeRef": {"name": "a"}, "drainMessage": "Draining", "activeEvictionRequests": 2, "podsPendingEvictionRequest": 1},
                {"nodeRef": {"name": "b"}, "drainMessage": "Drained"},
            ],
        },
    }))
    .unwrap();
    let snapshot = DrainSnapshot::from_status(&maintenance);
    assert_eq!(
        (snapshot.left(), snapshot.selected_nodes, snapshot.drained_nodes),
        (3, 5000, 4998)
    );
    assert_eq!(snapshot.nodes[0].name, "a");
}

/// The snapshot of a maintenance with one node and one pod. `metadata` is the pod's. The maintenance's status says `Drained`, and
/// lists the pod `system/server` as one that stays because Drydock needs it.
fn reported_as_drained(is_cordoned: bool, metadata: &serde_json::Value) -> DrainSnapshot {
    let unless = |key| json!({"matchExpressions": [{"key": key, "operator": "DoesNotExist"}]});
    let spec = json!({
        "stage": "Drain", "podSelector": unless("keep"), "escalation": {"ignoreTerminatingAfterSeconds": 60},
        "drainPlan": [{"podType": "Default", "podPriority": 0, "podSelector": unless("cluster.x-k8s.io/drain")}],
    });
    let maintenance = json!({"spec": spec, "status": {
        "drainedNodes": 1,
        "conditions": [{"type": "Drained", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}],
        "blockers": [{"node": "a", "namespace": "system", "pod": "server", "reason": "OwnPod"}],
    }});
    let node = json!({"metadata": {"name": "a"}, "spec": {"unschedulable": is_cordoned}});
    let pod = json!({"metadata": metadata, "spec": {"nodeName": "a"}});
    DrainSnapshot::new(
        &serde_json::from_value(maintenance).unwrap(),
        &[serde_json::from_value(node).unwrap()],
        &[serde_json::from_value(pod).unwrap()],
    )
}

#[test]
fn drained_is_believed_only_when_nodes_and_pods_agree() {
    let server = json!({"namespace": "system", "name": "server"});
    let agent = json!({"ownerReferences": [{"kind": "DaemonSet", "controller": true}]});
    let spared = json!({"labels": {"cluster.x-k8s.io/drain": "skip"}});
    let other = json!({"namespace": "shop", "name": "server"});
    for (is_cordoned, pod, is_drained) in [
        (true, &server, true),
        (true, &agent, true),
        (true, &spared, true),
        (true, &json!({"labels": {"keep": ""}}), true),
        (true, &json!({"deletionTimestamp": "2025-12-31T23:59:00Z"}), true),
        (true, &json!({"deletionTimestamp": "2025-12-31T23:59:01Z"}), false),
        (true, &other, false),
        (false, &server, false),
    ] {
        let snapshot = reported_as_drained(is_cordoned, pod);
        assert_eq!(
            (snapshot.is_drained, snapshot.drained_nodes),
            (is_drained, usize::from(is_drained)),
            "{pod}"
        );
    }
}

#[test]
fn drained_is_not_believed_when_no_node_is_selected_any_more() {
    let maintenance = json!({"spec": {"stage": "Drain"}, "status": {
        "conditions": [{"type": "Drained", "status": "True", "reason": "", "message": "", "lastTransitionTime": at(0)}],
    }});
    let maintenance = serde_json::from_value(maintenance).unwrap();
    assert!(DrainSnapshot::from_status(&maintenance).is_drained);
    assert!(!DrainSnapshot::new(&maintenance, &[], &[]).is_drained);
}

#[test]
fn an_own_pod_is_named_once_and_not_as_a_blocker() {
    let snapshot = reported_as_drained(true, &json!({"namespace": "system", "name": "server"}));
    let screen = screen::render(
        &snapshot,
        &ProgressHistory::default(),
        at(0),
        (80, 24),
        Colour::Off,
    );
    for text in [screen.join(" "), lines::changes(None, &snapshot).join(" ")] {
        assert!(
            text.contains("system/server stays on a (OwnPod)") && text.contains("reboot"),
            "{text}"
        );
        assert!(!text.contains("blocked") && !text.contains("Blockers"), "{text}");
        assert!(text.contains("Once all other workloads have left"), "{text}");
    }
    assert!(lines::changes(Some(&snapshot), &snapshot).is_empty());
}

#[test]
fn a_full_list_of_blockers_need_not_name_every_own_pod() {
    for (listed, has_own_pods, is_drained) in [(20, true, true), (19, true, false), (20, false, false)] {
        let maintenance = json!({"spec": {"stage": "Drain"}, "status": {
            "conditions": [{"type": "Drained", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}],
            "blockers": vec![json!({"node": "b", "pod": "dns", "reason": "OwnPod"}); listed],
        }});
        let record = json!({"hasOwnPods": has_own_pods}).to_string();
        let node = json!({"metadata": {"name": "a", "annotations": {STATUS_ANNOTATION: record}}, "spec": {"unschedulable": true}});
        let snapshot = DrainSnapshot::new(
            &serde_json::from_value(maintenance).unwrap(),
            &[serde_json::from_value(node).unwrap()],
            &[serde_json::from_value(json!({"spec": {"nodeName": "a"}})).unwrap()],
        );
        assert_eq!(snapshot.is_drained, is_drained, "{listed} {has_own_pods}");
    }
}

#[test]
fn a_drain_is_given_up_with_more_released_nodes_than_blockers() {
    for (listed, active, expected) in [(20, 0, true), (20, 1, false), (19, 0, false)] {
        let maintenance = json!({"spec": {"stage": "Drain"}, "status": {
            "selectedNodes": 30, "drainedNodes": 2,
            "drainStatus": {"activeEvictionRequests": active},
            "blockers": vec![json!({"node": "a", "reason": "Released"}); listed],
        }});
        let maintenance = serde_json::from_value(maintenance).unwrap();
        assert_eq!(
            DrainSnapshot::from_status(&maintenance).is_given_up(&maintenance),
            expected,
            "{listed} {active}"
        );
    }
}

#[test]
fn a_returning_node_has_no_pods_left_and_no_own_pod_hints() {
    let mut snapshot = reported_as_drained(false, &json!({"name": "controller"}));
    assert_eq!(snapshot.clone().without_ended_drain(), snapshot);
    snapshot.stage = Stage::Complete;
    assert_eq!(
        lines::changes(None, &snapshot.without_ended_drain())[1..],
        ["a: back in service"]
    );
}

#[test]
fn only_an_uncordoned_node_of_an_ended_maintenance_is_back_in_service() {
    for (stage, is_ending, is_cordoned, is_back) in [
        (Stage::Complete, false, false, true),
        (Stage::Drain, true, false, true),
        (Stage::Complete, false, true, false),
        (Stage::Drain, false, false, false),
    ] {
        let mut one = snapshot(&[0]);
        one.stage = stage;
        one.is_ending = is_ending;
        one.nodes[0].is_cordoned = is_cordoned;
        for shown in [
            lines::changes(None, &one),
            screen::render(&one, &ProgressHistory::default(), at(0), (120, 24), Colour::Off),
        ] {
            assert_eq!(shown.concat().contains("back in service"), is_back, "{shown:?}");
        }
    }
}

#[test]
fn an_active_interceptor_is_shown_instead_of_an_estimate() {
    let mut history = ProgressHistory::default();
    history.add(&snapshot(&[4]), at(0));
    let before = snapshot(&[2]);
    history.add(&before, at(30));
    let screen = |snapshot| screen::render(snapshot, &history, at(30), (80, 24), Colour::Off).join("\n");
    assert!(screen(&before).contains("about 30s to go"));
    let request = json!({"status": {
        "activeInterceptors": ["a.example.com"], "evictionRequestCancellationPolicy": "Forbid",
        "interceptors": [{"name": "a.example.com", "message": "copying\n12 GiB", "expectedFinishTime": at(2370)}],
    }});
    let mut after = before.clone();
    after.intercepted.extend(ActiveInterceptor::of(
        &Pod::default(),
        &serde_json::from_value(request).unwrap(),
    ));
    let shown = screen(&after);
    assert!(
        shown.contains("a.example.com (39m to go)") && !shown.contains("about"),
        "{shown}"
    );
    for text in [shown, lines::changes(Some(&before), &after).concat()] {
        assert!(
            text.contains("copying 12 GiB. An interceptor forbids cancellation"),
            "{text}"
        );
    }
    assert!(lines::changes(Some(&after), &after).is_empty());
    let ended = lines::changes(Some(&after), &before).concat();
    assert!(ended.contains("no longer waiting for a.example.com"), "{ended}");
    let mut last = after.clone();
    "imperative-eviction.k8s.io".clone_into(&mut last.intercepted[0].held.reason);
    let ended = lines::changes(Some(&last), &before).concat();
    assert!(ended.ends_with("no longer waiting"), "{ended}");
}

#[test]
fn a_pdb_bypass_is_shown_during_the_drain() {
    for (stage, is_shown) in [("Drain", true), ("Complete", false)] {
        let object = json!({"spec": {"stage": stage, "escalation": {"ignoreBudgetsAfterSeconds": 30}}});
        let snapshot = DrainSnapshot::from_status(&serde_json::from_value(object).unwrap());
        let text = screen::render(
            &snapshot,
            &ProgressHistory::default(),
            at(0),
            (80, 24),
            Colour::Off,
        )
        .join(" ");
        assert_eq!(
            text.contains("From 30s after the drain's start"),
            is_shown,
            "{text}"
        );
    }
}

#[test]
fn a_wait_names_terminating_pods_and_a_change_of_the_leader() {
    let before = snapshot(&[2]);
    let mut after =
        before
            .clone()
            .with_controller(&NodeMaintenance::default(), &ControllerLiveness::Handover, at(0));
    after.nodes[0].terminating = 1;
    let changed = lines::changes(Some(&before), &after);
    assert!(changed[0].ends_with("2 pods left, 1 terminating"), "{changed:?}");
    assert_eq!(changed[1..], [WAITS_FOR_LEADER]);
    assert!(lines::changes(Some(&after), &after).is_empty());
}

#[test]
fn an_interceptor_that_has_completed_is_not_waited_for() {
    for (completed, is_awaited) in [(None, true), (Some("2026-01-01T00:00:00Z"), false)] {
        let report = serde_json::json!({"name": "a.example.com", "completionTime": completed});
        let status = serde_json::json!({"activeInterceptors": ["a.example.com"], "interceptors": [report]});
        let request = serde_json::from_value(serde_json::json!({"status": status})).unwrap();
        assert_eq!(
            ActiveInterceptor::of(&Pod::default(), &request).is_some(),
            is_awaited
        );
    }
}

#[test]
fn an_eviction_is_waited_for_only_while_it_is_postponed() {
    let name = "imperative-eviction.k8s.io";
    let terminating = serde_json::json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}});
    for (message, pod, is_awaited) in [
        ("The wait has begun again.", Pod::default(), true),
        (
            "The wait has begun again.",
            serde_json::from_value(terminating).unwrap(),
            false,
        ),
        ("", Pod::default(), false),
    ] {
        let status = serde_json::json!({"activeInterceptors": [name], "interceptors": [{"name": name, "message": message}]});
        let request = serde_json::from_value(serde_json::json!({"status": status})).unwrap();
        assert_eq!(ActiveInterceptor::of(&pod, &request).is_some(), is_awaited);
    }
}

#[test]
fn a_line_says_once_what_a_pod_waits_for() {
    let before = snapshot(&[1]);
    for (reason, message, expected) in [
        (
            "deployment.apps.k8s.io",
            "Waiting for web-2.",
            "a/b: Waiting for web-2.",
        ),
        ("deployment.apps.k8s.io", "", "a/b: waiting for replacement"),
        (
            "db.hook.drydock",
            "Waiting for it.",
            "a/b: hook db: Waiting for it.",
        ),
        ("a.example.com", "Copying.", "a/b: a.example.com: Copying."),
        ("BusyPod", "It is at work.", "a/b: BusyPod: It is at work."),
    ] {
        let mut after = before.clone();
        let held = DrainBlocker {
            reason: reason.to_owned(),
            message: message.to_owned(),
            ..held("a/b", 0)
        };
        match Reason::parse(reason) {
            Some(_) => after.blockers.push(held),
            None => after.intercepted.push(ActiveInterceptor {
                held,
                expected_finish: None,
            }),
        }
        assert_eq!(lines::changes(Some(&before), &after), [expected]);
    }
}

#[test]
fn a_message_that_grows_or_becomes_a_blocker_is_not_repeated() {
    let saying = |message: &str| {
        let mut one = snapshot(&[1]);
        let held = DrainBlocker {
            reason: "deployment.apps.k8s.io".to_owned(),
            message: message.to_owned(),
            ..held("a/b", 0)
        };
        one.intercepted.push(ActiveInterceptor {
            held,
            expected_finish: None,
        });
        one
    };
    assert_eq!(
        lines::changes(Some(&saying("One.")), &saying("One. Two.")),
        ["a/b: Two."]
    );
    let mut blocked = snapshot(&[1]);
    blocked.blockers.push(held("a/b", 0));
    let before = saying(&blocked.blockers[0].message);
    assert_eq!(lines::changes(Some(&before), &blocked), ["a/b: blocked: Budget"]);
}

#[test]
fn healthy_waits_are_not_called_blockers() {
    let mut snapshot = snapshot(&[1]);
    snapshot.blockers.push(DrainBlocker {
        reason: "BusyPod".to_owned(),
        ..held("ci/build", 0)
    });
    let text = screen::render(
        &snapshot,
        &ProgressHistory::default(),
        at(0),
        (80, 24),
        Colour::Off,
    )
    .concat();
    assert!(text.contains("ci/build") && !text.contains("Blockers"), "{text}");
}
