use drydock_analysis::installation::liveness::ControllerLiveness;
use drydock_client::nodeagent::REBOOT_REQUIRED_LABEL;
use drydock_client::nodemaintenance::RESTORED_ANNOTATION;
use drydock_client::noderollout::{BlockedReason, NodeRollout, TRIGGER_GUARD};
use drydock_drain::rollout::{OwnNodes, PostponedNodes};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};

use super::preview::Preview;
use crate::args::{ParsedArgs, selectors, short_triggers};
use crate::connection::api::{merged, typed};
use crate::terminal::Colour;
use crate::terminal::same_cluster::SameCluster;
use crate::testing::golden;
use crate::views::rollout::advice::{RolloutExplanation, SkippableNodes, advise};
use crate::views::rollout::progress::{RolloutProgress, RolloutState};
use crate::views::rollout::text;

const EARLIER: &str = "2026-01-02T11:50:00Z";

/// A Friday.
fn now() -> Timestamp {
    "2026-01-02T12:00:00Z".parse().unwrap()
}

fn rollout(changes: &Value) -> NodeRollout {
    let plain = json!({
        "metadata": {"name": "kernel", "generation": 2, "creationTimestamp": "2026-01-02T10:00:00Z"},
        "spec": {
            "nodeSelector": selectors::nodes_by_labels("pool=old").unwrap(),
            "template": {"reason": "Linux 6.12"}, "action": {"reboot": {}},
        },
        "status": {"observedGeneration": 2, "counts": {"total": 9, "done": 4, "pending": 5}},
    });
    typed(merged(&plain, changes).unwrap()).unwrap()
}

fn condition(type_: &str, reason: &str, message: &str) -> Value {
    json!({"type": type_, "status": "True", "reason": reason, "message": message, "lastTransitionTime": EARLIER})
}

fn entry(name: &str, phase: &str, reason: &str, message: &str) -> Value {
    json!({
        "name": name, "phase": phase, "reason": reason, "message": message, "startTime": EARLIER, "phaseTime": EARLIER,
        "maintenance": format!("kernel-{name}"), "job": format!("kernel-{name}"),
    })
}

/// A rollout whose `Blocked` condition has this reason.
fn waiting(reason: &str) -> NodeRollout {
    let nodes = match reason {
        "NodeFailed" => vec![entry("node-e", "Failed", "JobFailed", "The Job has failed.")],
        "Budget" => vec![entry(
            "node-e",
            "Draining",
            "Budget",
            "shop/database-0 is blocked.",
        )],
        _ => Vec::new(),
    };
    let job = json!({"namespace": "ops", "fromCronJob": "patch"});
    rollout(&json!({
        "spec": {
            "paused": reason == "Paused", "maxUnavailable": "25%",
            "windows": (reason == "Window").then(|| json!([{"days": ["Sat"], "start": "21:00", "end": "23:00"}])),
            "action": if ["NodeFailed", "JobTemplate"].contains(&reason) { json!({"reboot": null, "job": job}) } else { json!({}) },
            "gates": [{"name": "a", "when": "Before", "expression": "false"}, {"name": "b", "when": "After", "expression": "'x' != ''"}],
        },
        "status": {
            "nodes": nodes, "conditions": [condition("Blocked", reason, "The controller's message.")],
            "blockedGate": (reason == "Gate").then_some("a"),
            "nextWindow": (reason == "Window").then_some("2026-01-03T21:00:00Z"),
        },
    }))
}

fn explained(rollout: &NodeRollout) -> RolloutExplanation {
    RolloutExplanation::new(
        rollout,
        RolloutProgress::of(rollout),
        &SkippableNodes {
            next: Some("node-f".to_owned()),
            unavailable: vec!["node-g".to_owned()],
            ..SkippableNodes::default()
        },
        &SameCluster::default(),
        now(),
    )
}

#[test]
fn every_reason_has_advice_whose_commands_parse() {
    let mut all: Vec<NodeRollout> = BlockedReason::KNOWN
        .iter()
        .chain(&["Budget", "MaintenanceRejected", "UnmanagedPod"])
        .map(|reason| waiting(reason))
        .collect();
    all.push(rollout(&json!({
        "spec": {"action": {"reboot": null, "external": {}}}, "status": {"nodes": [entry("node-e", "Acting", "", "")]},
    })));
    let mut texts = Vec::new();
    for explained in all.iter().map(explained) {
        assert!(!explained.advice.is_empty(), "{:?}", explained.progress);
        for command in explained.advice.iter().flat_map(|one| &one.command) {
            if let Some(line) = command
                .strip_prefix("kubectl ")
                .filter(|line| line.starts_with("drydock "))
            {
                ParsedArgs::read(&line.split(' ').map(Into::into).collect::<Vec<_>>()).unwrap();
            }
        }
        texts.push(text::explanation(&explained, now(), 120, Colour::Off));
    }
    golden::check("rollout/explain.txt", &texts.join("\n"));
}

#[test]
fn a_wait_shows_a_protected_pod_and_the_advice_changes_the_template() {
    for (reason, field) in [("UnmanagedPod", "unmanagedPods"), ("EmptyDirPod", "emptyDirPods")] {
        let mut draining = waiting(reason);
        draining.status.as_mut().unwrap().nodes =
            vec![typed(entry("node-e", "Draining", reason, "")).unwrap()];
        for rollout in [waiting(reason), draining] {
            let RolloutExplanation { progress, advice, .. } = explained(&rollout);
            assert_eq!(progress.state, RolloutState::Blocked);
            let lines = text::changes(None, &progress, now());
            assert!(
                lines.contains(&format!("waits: {reason}: The controller's message.")),
                "{lines:?}"
            );
            let patch = json!({"spec": {"template": {field: "Evict"}}}).to_string();
            let mut commands = advice.iter().flat_map(|one| &one.command);
            assert!(commands.any(|one| one.contains("noderollouts") && one.contains(&patch)));
        }
    }
}

#[test]
fn a_rollout_has_stopped_only_when_nothing_more_happens_by_itself() {
    let (failed, acting) = (entry("a", "Failed", "", ""), entry("b", "Acting", "", ""));
    let mut outdated = condition("Blocked", "NodeFailed", "");
    outdated["observedGeneration"] = json!(1);
    let stopped =
        json!({"status": {"nodes": [failed], "conditions": [condition("Failed", "NodeFailed", "")]}});
    for (changes, expected) in [
        (json!({}), RolloutState::Stopped),
        (json!({"spec": {"paused": true}}), RolloutState::Stopped),
        (
            json!({"status": {"conditions": [condition("Blocked", "NodeFailed", "")]}}),
            RolloutState::Stopped,
        ),
        (
            json!({"spec": {"retries": [{"name": "a", "startTime": "2026-01-01T00:00:00Z"}]}}),
            RolloutState::Stopped,
        ),
        (
            json!({"spec": {"retries": [{"name": "a", "startTime": EARLIER}]}}),
            RolloutState::Running,
        ),
        (json!({"metadata": {"generation": 3}}), RolloutState::Running),
        (json!({"spec": {"skippedNodes": ["a"]}}), RolloutState::Running),
        (
            json!({"status": {"conditions": [outdated]}}),
            RolloutState::Waiting,
        ),
        (
            json!({"status": {"nodes": [failed, acting]}}),
            RolloutState::Running,
        ),
        (
            json!({"status": {"conditions": [condition("Blocked", "Window", "")]}}),
            RolloutState::Waiting,
        ),
        (
            json!({"metadata": {"deletionTimestamp": EARLIER}}),
            RolloutState::Canceling,
        ),
        (json!({"status": null}), RolloutState::Running),
        (
            json!({"status": {"nodes": [], "conditions": [condition("Complete", "Done", "")]}}),
            RolloutState::Complete,
        ),
        (
            json!({"spec": {"continuous": true}, "status": {"nodes": [], "conditions": [], "counts": {"pending": 0}}}),
            RolloutState::Idle,
        ),
    ] {
        let rollout = typed(merged(&json!(rollout(&stopped)), &changes).unwrap()).unwrap();
        assert_eq!(RolloutProgress::of(&rollout).state, expected, "{changes}");
    }
}

#[test]
fn an_idle_rollout_says_what_it_waits_for() {
    let notice = json!({"expression": short_triggers::expression("taint=notice").unwrap()});
    for (trigger, what) in [(notice, "the trigger taint=notice"), (Value::Null, "a new node")] {
        let with_pending = |pending: i32| {
            explained(&rollout(&json!({
                "spec": {"continuous": true, "trigger": trigger}, "status": {"counts": {"pending": pending}},
            })))
        };
        let (idle, working) = (with_pending(0), with_pending(1));
        assert_eq!(idle.progress.display_state, "Running");
        for (one, is_said) in [(&idle, true), (&working, false)] {
            for shown in [
                text::explanation(one, now(), 120, Colour::Off),
                text::screen(&one.progress, now(), (120, Some(24)), Colour::Off).join("\n"),
                text::changes(None, &one.progress, now()).join("\n"),
                text::overview(std::slice::from_ref(&one.progress), now(), false),
                json!(one)["awaited"].to_string(),
            ] {
                assert_eq!(shown.contains(what), is_said, "{shown}");
            }
        }
        assert!(text::changes(Some(&idle.progress), &idle.progress, now()).is_empty());
    }
}

#[test]
fn a_node_that_is_still_triggered_is_named_and_not_shown_as_done() {
    let counts = json!({"total": 3, "done": 3, "pending": 0, "stillTriggered": 1});
    let one = explained(&triggered(
        &json!({"status": {"counts": counts, "stillTriggeredNodes": ["node-e"]}}),
    ));
    let progress = &one.progress;
    let in_words = "2 of 3 nodes done, 1 still triggered";
    for (shown, done) in [
        (text::explanation(&one, now(), 120, Colour::Off), in_words),
        (
            text::screen(progress, now(), (120, Some(24)), Colour::Off).join("\n"),
            in_words,
        ),
        (text::changes(None, progress, now()).join("\n"), in_words),
        (
            text::overview(std::slice::from_ref(progress), now(), false),
            "2/3",
        ),
    ] {
        assert!(
            shown.contains("node-e still triggered") && shown.contains(done),
            "{shown}"
        );
    }
    assert_eq!(json!(one)["stillTriggeredNodes"], json!(["node-e"]));
    assert_eq!(
        one.advice[0].command.as_deref(),
        Some("kubectl get node node-e -o yaml")
    );
    assert!(text::changes(Some(progress), progress, now()).is_empty());
}

#[test]
fn a_skip_is_said_to_last_in_a_continuous_rollout() {
    for reason in ["NodeFailed", "Gate"] {
        let mut rollout = waiting(reason);
        rollout.spec.continuous = Some(true);
        let skip = explained(&rollout)
            .advice
            .into_iter()
            .find(|one| format!("{one:?}").contains("rollout skip"))
            .unwrap();
        assert!(skip.text.contains("lasts until"), "{skip:?}");
    }
}

#[test]
fn a_controller_that_is_down_replaces_stale_advice() {
    let rollout = waiting("Window");
    let progress = RolloutProgress::of(&rollout).with_controller(
        &rollout,
        &ControllerLiveness::Down("why".to_owned()),
        now(),
    );
    let advice = RolloutExplanation::new(
        &rollout,
        progress,
        &SkippableNodes::default(),
        &SameCluster::default(),
        now(),
    )
    .advice;
    assert_eq!(
        advice.iter().flat_map(|one| &one.command).collect::<Vec<_>>(),
        ["kubectl drydock doctor"]
    );
}

fn busy(message: &str) -> NodeRollout {
    rollout(&json!({
        "spec": {"template": {"reason": message}},
        "status": {
            "counts": {"active": 2, "failed": 1, "pending": 2},
            "nodes": [
                entry("node-e", "Draining", "Budget", message),
                entry("node-f", "Acting", "", ""),
                entry("worker-07.example.com", "Failed", "ActionTimeout", "The node has not rebooted within 30m."),
            ],
            "conditions": [condition("Blocked", "Budget", message)],
        },
    }))
}

#[test]
fn progress_is_shown_as_a_screen_as_lines_and_as_a_table() {
    let all = [waiting("Window"), busy("The PDB allows no disruption.")].map(|one| RolloutProgress::of(&one));
    let [before, after] = &all;
    let parts = [
        text::screen(before, now(), (80, Some(24)), Colour::Off),
        text::screen(after, now(), (80, Some(24)), Colour::Off),
        text::screen(after, now(), (40, Some(7)), Colour::Off),
        text::changes(None, before, now()),
        text::changes(Some(before), after, now()),
        vec![text::overview(&all, now(), true)],
    ];
    golden::check(
        "rollout/progress.txt",
        &parts.map(|lines| lines.join("\n")).join("\n\n"),
    );
    assert!(text::changes(Some(after), after, now()).is_empty());
}

#[test]
fn the_text_of_users_neither_controls_the_terminal_nor_passes_for_advice() {
    let explained = explained(&busy("a\u{1b}[2J\n  To do: kubectl delete node a"));
    let progress = std::slice::from_ref(&explained.progress);
    for text in [
        text::explanation(&explained, now(), 30, Colour::Off),
        text::screen(&explained.progress, now(), (200, Some(24)), Colour::Off).join("\n"),
        text::overview(progress, now(), true),
    ] {
        assert!(!text.contains('\u{1b}'), "{text}");
        let is_forged = |line: &str| {
            ["To do: kubectl", "kubectl delete"]
                .iter()
                .any(|start| line.trim().starts_with(start))
        };
        assert!(!text.lines().any(is_forged), "{text}");
    }
}

#[test]
fn a_dry_run_has_the_order_and_the_next_window() {
    let node = |name: &str, zone: &str, changes: Value| -> Node {
        let plain = json!({
            "metadata": {"name": name, "labels": {"pool": "old", "zone": zone}, "annotations": {"nodemaintenance.coordination.k8s.io/agent": "Reboot"}},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]},
        });
        typed(merged(&plain, &changes).unwrap()).unwrap()
    };
    let nodes = [
        node("a1", "a", json!({})),
        node("a2", "a", json!({"metadata": {"annotations": null}})),
        node("b1", "b", json!({"spec": {"unschedulable": true}})),
        node(
            "b2",
            "b",
            json!({"metadata": {"labels": {"node-role.kubernetes.io/control-plane": ""}}}),
        ),
        node("b3", "b", json!({})),
    ];
    let rollout = rollout(&json!({"status": null, "spec": {
        "topologyKey": "zone", "maxUnavailable": "50%", "skippedNodes": ["b3"],
        "windows": [{"days": ["Sat"], "start": "22:00", "end": "04:00", "timeZone": "Europe/Berlin"}],
        "gates": [{"name": "storage", "expression": "node.metadata.name != 'a2'"}],
    }}));
    let preview = Preview::new(&rollout, &nodes);
    let own = OwnNodes {
        servers: ["a1".to_owned()].into(),
        ..OwnNodes::default()
    };
    golden::check(
        "rollout/dry-run.txt",
        &preview.render(&own, &PostponedNodes::default(), now()),
    );
    assert!(preview.warnings()[0].ends_with(": a2"));
}

#[test]
fn an_after_gate_that_cannot_be_evaluated_is_named_before_the_first_action() {
    let gate =
        |name: &str, expression: &str| json!({"name": name, "when": "After", "expression": expression});
    let gates = [
        gate("later", "node.metadata.name == 'b'"),
        gate("typo", "node.metadta.name == 'a'"),
        gate("text", "node.metadata.name"),
    ];
    let rollout = rollout(&json!({"status": null, "spec": {"gates": gates, "action": {"reboot": null}}}));
    let node: Node = typed(json!({"metadata": {"name": "a1", "labels": {"pool": "old"}}})).unwrap();
    let warnings = Preview::new(&rollout, &[node]).warnings();
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(warnings[0].contains("no such key: metadta"), "{warnings:?}");
    assert!(warnings[1].contains("\"text\""), "{warnings:?}");
}

fn pool_node(name: &str, spec: &Value) -> Node {
    let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
    typed(json!({"metadata": {"name": name, "labels": {"pool": "old"}}, "spec": spec, "status": status}))
        .unwrap()
}

/// A rollout with a trigger, a circuit breaker, a gate on objects, a Prometheus gate, and exclusion from load balancers.
fn triggered(changes: &Value) -> NodeRollout {
    let config_map =
        json!({"apiVersion": "v1", "resource": "configmaps", "namespace": "ops", "name": "freeze"});
    let rollout = rollout(&json!({"spec": {
        "continuous": true, "action": {"reboot": null, "external": {"until": "Recovered"}},
        "trigger": {"expression": short_triggers::expression("taint=notice").unwrap(), "forSeconds": 300},
        "breaker": {"maxTriggered": "20%", "maxStarts": 3}, "loadBalancers": {"exclude": true},
        "gates": [
            {"name": "freeze", "objects": config_map, "expression": "!has(object.data)"},
            {"name": "alerts", "prometheus": {"source": "main", "query": "ALERTS"}},
            {"name": TRIGGER_GUARD, "when": "Before", "expression": "false"},
        ],
    }}));
    typed(merged(&json!(rollout), changes).unwrap()).unwrap()
}

#[test]
fn a_dry_run_lists_the_triggered_nodes_and_counts_the_whole_pool() {
    let tainted = json!({"taints": [{"key": "notice", "effect": "NoSchedule"}]});
    let nodes = [
        pool_node("a", &tainted),
        pool_node("b", &json!({"unschedulable": true})),
        pool_node("c", &tainted),
    ];
    let rollout = triggered(&json!({"status": null}));
    let preview = Preview::new(&rollout, &nodes);
    let text = preview.render(&OwnNodes::default(), &PostponedNodes::default(), now())
        + &preview.warnings().join("\n");
    golden::check("rollout/dry-run-trigger.txt", &(text + "\n"));
    let typo = triggered(&json!({"spec": {"trigger": {"expression": "node.spec.typo"}}}));
    assert!(Preview::new(&typo, &nodes).warnings()[0].contains("no such key: typo"));
}

#[test]
fn a_continuous_rollout_that_selects_by_the_reboot_label_is_warned_about() {
    let selector = selectors::nodes_by_labels(&format!("pool=old,{REBOOT_REQUIRED_LABEL}=true")).unwrap();
    for is_continuous in [true, false] {
        let rollout = rollout(&json!({"spec": {"nodeSelector": selector, "continuous": is_continuous}}));
        let warnings = Preview::new(&rollout, &[]).warnings().concat();
        assert_eq!(warnings.contains("--when reboot-required"), is_continuous);
    }
}

#[test]
fn advice_is_about_the_closed_gate_and_never_removes_a_guard() {
    let closed = |name: &str, spec: Value| {
        let blocked = condition("Blocked", "Gate", &format!("gate \"{name}\" is false"));
        explained(&triggered(
            &json!({"spec": spec, "status": {"blockedGate": name, "conditions": [blocked]}}),
        ))
    };
    let commands = |explained: RolloutExplanation| -> Vec<String> {
        explained
            .advice
            .into_iter()
            .filter_map(|one| one.command)
            .collect()
    };
    let found = commands(closed("freeze", json!({})));
    assert_eq!(found[0], "kubectl get configmaps/freeze -n ops -o yaml");
    assert!(
        found[1].contains(TRIGGER_GUARD) && found[1].contains("alerts") && !found[1].contains("freeze"),
        "{found:?}"
    );
    assert!(found[2].contains("freeze"), "{found:?}");
    assert_eq!(found.len(), 3, "skipping a node does not help");
}

#[test]
fn no_safeguard_is_offered_for_removal_while_the_wait_is_about_to_end() {
    let offers_patch = |rollout: &NodeRollout, now: &str| {
        let advice = advise(
            rollout,
            &RolloutProgress::of(rollout),
            &SkippableNodes::default(),
            now.parse().unwrap(),
        );
        format!("{advice:?}").contains("kubectl patch")
    };
    assert!(offers_patch(&waiting("Window"), "2026-01-03T19:00:00Z"));
    assert!(!offers_patch(&waiting("Window"), "2026-01-03T20:50:00Z"));
    let gated = triggered(
        &json!({"status": {"blockedGate": "alerts", "conditions": [condition("Blocked", "Gate", "")]}}),
    );
    assert!(offers_patch(&gated, "2026-01-02T11:56:00Z"));
    assert!(!offers_patch(&gated, "2026-01-02T11:51:00Z"));
    assert!(
        !offers_patch(&waiting("Limit"), EARLIER),
        "only active nodes use up the limit"
    );
}

#[test]
fn only_the_gate_that_the_status_names_is_offered_for_removal() {
    let gate = |name: &str| json!({"name": name, "prometheus": {"source": "main", "query": "ALERTS"}});
    for (field, message, removed) in [
        ("alerts", "Reworded, and about \"main\".", Some("alerts")),
        ("main", "Gate \"alerts\" is closed.", Some("main")),
        ("edited-away", "Gate \"alerts\" is closed.", None),
        ("", "On node n1, the gates do not compile: gate \"main\".", None),
        ("", "Reworded, and about \"main\".", None),
    ] {
        let rollout = rollout(&json!({"spec": {"gates": [gate("main"), gate("alerts")]},
            "status": {"blockedGate": field, "conditions": [condition("Blocked", "Gate", message)]}}));
        let advice = explained(&rollout).advice;
        let patch = advice
            .iter()
            .flat_map(|one| &one.command)
            .find(|one| one.contains(" patch "));
        let missing: Vec<&str> = ["main", "alerts"]
            .into_iter()
            .filter(|name| patch.is_some_and(|patch| !patch.contains(&format!("\"name\":\"{name}\""))))
            .collect();
        assert_eq!(missing, Vec::from_iter(removed), "{message}: {advice:?}");
        assert!(!advice.is_empty(), "{message}");
    }
}

#[test]
fn the_cause_in_the_status_decides_the_advice_whatever_the_message_says() {
    for (reason, cause, expected, unexpected) in [
        ("OwnStore", "StoreQuorum", "etcd", "rollout skip"),
        ("OwnStore", "OnlyStoreCopy", "rollout skip", "doctor"),
        ("OwnStore", "OwnPodsUnreadable", "permissions", "backup"),
        ("JobTemplate", "PodRejected", "get namespace ops", "cronjob"),
        ("JobTemplate", "JobNotCreated", "cronjob", "get namespace"),
    ] {
        for message in [
            "Reworded.",
            "The store would lose its quorum.",
            "Job a has no pod.",
        ] {
            let mut rollout = waiting(reason);
            let status = rollout.status.as_mut().unwrap();
            status.blocked_cause = Some(cause.into());
            message.clone_into(&mut status.conditions[0].message);
            let advice = format!("{:?}", explained(&rollout).advice);
            assert!(
                advice.contains(expected) && !advice.contains(unexpected),
                "{advice}"
            );
        }
    }
}

#[test]
fn the_nodes_that_use_up_the_limit_can_be_skipped() {
    let nodes = [
        pool_node("a", &json!({})),
        pool_node("b", &json!({"unschedulable": true})),
    ];
    for (limit, expected) in [(1, vec!["b"]), (2, vec![])] {
        let rollout = rollout(&json!({"spec": {"maxUnavailable": limit}}));
        let skippable = SkippableNodes::of(
            &rollout,
            &Vec::from_iter(&nodes),
            &OwnNodes::default(),
            &PostponedNodes::default(),
        );
        assert_eq!(skippable.unavailable, expected);
    }
}

#[test]
fn a_restored_rollout_waits_whatever_the_status_of_the_backup_says() {
    let mut rollout = busy("stale");
    rollout.metadata.annotations = typed(json!({RESTORED_ANNOTATION: ""})).unwrap();
    let RolloutExplanation { progress, advice, .. } = explained(&rollout);
    assert_eq!(
        (progress.state, progress.display_state.as_str()),
        (RolloutState::Waiting, "Blocked(Restored)")
    );
    assert!(
        advice.iter().all(|one| !one.text.contains("node-e")),
        "{advice:?}"
    );
}

#[test]
fn a_wait_prints_the_next_cause_of_the_same_reason() {
    let [first, second] = ["gate \"a\" is false", "gate \"b\" is false"].map(|message| {
        RolloutProgress::of(&rollout(
            &json!({"status": {"conditions": [condition("Blocked", "Gate", message)]}}),
        ))
    });
    assert_eq!(
        text::changes(Some(&first), &second, now()),
        ["waits: Gate: gate \"b\" is false"]
    );
}

#[test]
fn a_condition_type_that_no_node_has_gets_a_warning() {
    let node = json!({"metadata": {"name": "a"}, "status": {"conditions": [{"type": "KernelDeadlock", "status": "False"}]}});
    let nodes = [serde_json::from_value(node).unwrap()];
    for (when, warns) in [
        ("condition=KernelDeadlock", false),
        ("condition=KernelDedlock", true),
        ("taint=a", false),
    ] {
        let trigger = json!({"expression": crate::args::short_triggers::expression(when).unwrap()});
        let rollout = serde_json::from_value(json!({"spec": {"trigger": trigger}})).unwrap();
        let warnings = Preview::new(&rollout, &nodes).warnings().join("\n");
        assert_eq!(
            warnings.contains("no selected node has a condition"),
            warns,
            "{when}: {warnings}"
        );
    }
}

#[test]
fn nobody_is_sent_to_look_at_a_failed_node_that_is_deleted() {
    for (maintenance, is_shown) in [("kernel-a", true), ("", false)] {
        let mut failed = entry("a", "Failed", "ActionTimeout", "");
        failed["maintenance"] = json!(maintenance);
        let rollout = json!({"metadata": {"name": "kernel"}, "status": {"nodes": [failed]}});
        let rollout: NodeRollout = serde_json::from_value(rollout).unwrap();
        let advice = advise(
            &rollout,
            &RolloutProgress::of(&rollout),
            &SkippableNodes::default(),
            now(),
        );
        let has = |words| {
            advice
                .iter()
                .flat_map(|one| &one.command)
                .any(|command| command.contains(words))
        };
        assert_eq!((has("get node"), has("rollout retry")), (is_shown, true));
    }
}

#[test]
fn a_node_that_waits_for_a_command_is_finished_by_the_annotation_and_not_by_complete() {
    use drydock_client::noderollout::USES_EXEC_ANNOTATION;

    for (start, words) in [
        (None, "repeat rollout start --exec"),
        (Some(EARLIER), "has started its command"),
    ] {
        let node = merged(
            &entry("a", "Acting", "Action", ""),
            &json!({"actionStartTime": start}),
        )
        .unwrap();
        let rollout = rollout(&json!({
            "metadata": {"annotations": {USES_EXEC_ANNOTATION: "true"}},
            "spec": {"action": {"reboot": null, "external": {}}}, "status": {"nodes": [node]},
        }));
        let advice = advise(
            &rollout,
            &RolloutProgress::of(&rollout),
            &SkippableNodes::default(),
            now(),
        );
        let advice = json!(advice).to_string();
        let command = "kernel-a noderollout.coordination.k8s.io/exec=succeeded --overwrite";
        assert!(
            advice.contains(words) && advice.contains(command) && !advice.contains("complete"),
            "{advice}"
        );
    }
}

#[tokio::test]
async fn the_wait_says_once_what_a_draining_node_waits_for() {
    for (left, message, expected) in [
        (2, "", "2 pods left; shop/web: Waiting for the replacement."),
        (0, "Waiting for load balancers.", "Waiting for load balancers."),
    ] {
        let session = crate::testing::mock::session(move |path| {
            let name = "deployment.apps.k8s.io";
            let node =
                json!({"nodeRef": {"name": "a"}, "activeEvictionRequests": left, "drainMessage": message});
            let pod = json!({"metadata": {"namespace": "shop", "name": "web", "uid": "u"}, "spec": {"nodeName": "a"}});
            let report = json!({"name": name, "message": "Waiting for the replacement."});
            let found = match path.rsplit('/').next().unwrap() {
                "kernel-a" => {
                    json!({"spec": {"stage": "Drain", "nodeSelector": selectors::nodes_by_name(vec!["a"])}, "status": {"nodeStatuses": [node]}})
                }
                "pods" => json!({"items": [pod]}),
                _ => json!({"status": {"activeInterceptors": [name], "interceptors": [report]}}),
            };
            (200, found)
        });
        let draining = rollout(&json!({"status": {"nodes": [entry("a", "Draining", "", "")]}}));
        let before = RolloutProgress::of(&draining);
        let mut after = before.clone();
        Box::pin(crate::cluster::rollouts::describe_drains(&session, &mut after)).await;
        assert_eq!(
            text::changes(Some(&before), &after, now()),
            [format!("node/a Draining: {expected}")]
        );
        assert!(text::changes(Some(&after), &after, now()).is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_history_does_not_time_out_a_wait_that_has_succeeded() {
    use std::time::Duration;

    use drydock_machinery::clock::SystemClock;

    use super::follow::{RolloutGoal, follow};
    use crate::follow::DrainGoal;

    let session = crate::testing::mock::session_of(|uri, _| {
        let done = |name| json!({"type": name, "status": "True", "reason": name, "message": "", "lastTransitionTime": EARLIER});
        let node = json!({"metadata": {"name": "a"}, "spec": {"unschedulable": true}});
        let (code, object) = match uri.path().rsplit('/').next().unwrap() {
            "m" => (
                200,
                json!({"spec": {"stage": "Drain", "nodeSelector": selectors::nodes_by_name(vec!["a"])}, "status": {"conditions": [done("Drained")]}}),
            ),
            "a" => (200, node),
            "nodes" => (200, json!({"items": [node]})),
            "r" => (
                200,
                json!({"spec": {}, "status": {"conditions": [done("Complete")]}}),
            ),
            name if uri.query().is_none() => (404, json!({"details": {"name": name}})),
            _ => (200, json!({"items": []})),
        };
        let delay = Duration::from_mins(uri.path().contains("/configmaps/").into());
        async move {
            tokio::time::sleep(delay).await;
            http::Response::builder().status(code).body(object).unwrap()
        }
    });
    let (timeout, began) = (Duration::from_secs(1), tokio::time::Instant::now());
    let drain = crate::follow::follow(&session, "m", DrainGoal::Drained, timeout, None, &SystemClock);
    Box::pin(drain).await.unwrap();
    let rollout = follow(
        &session,
        "r",
        RolloutGoal::Complete,
        timeout,
        None,
        None,
        &SystemClock,
    );
    Box::pin(rollout).await.unwrap();
    assert!(began.elapsed() > timeout * 3, "both have waited for the history");
}
