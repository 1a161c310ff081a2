use drydock_drain::history::{DrainedNode, PodDeparture, PodOutcome, WorkloadImpact, WorkloadTally};
use serde_json::json;

use super::*;
use crate::terminal::Colour;
use crate::testing::golden;

fn at(minute: i64) -> Timestamp {
    "2026-06-02T02:00:00Z".parse::<Timestamp>().unwrap() + SignedDuration::from_mins(minute)
}

/// The departure of a pod of `workload`, which is given as `KIND NAMESPACE/NAME`. The workload's other replicas keep serving.
fn left(node: &str, workload: &str, outcome: impl Into<PodOutcome>, minute: i64) -> PodDeparture {
    let [kind, namespace, name] = workload.splitn(3, [' ', '/']).collect::<Vec<_>>()[..] else {
        panic!("{workload}");
    };
    let is_kubectl = node == "node-3";
    PodDeparture {
        at: at(minute),
        drained_node: DrainedNode {
            node: node.to_owned(),
            drainer: if is_kubectl { "kubectl" } else { "karpenter" }.to_owned(),
            ..DrainedNode::default()
        },
        is_task: kind == "Job",
        pod: format!("{name}-0"),
        workload: WorkloadRef {
            namespace: namespace.to_owned(),
            kind: kind.to_owned(),
            name: name.to_owned(),
        },
        was_running: true,
        impact: WorkloadImpact {
            is_served: true,
            ..WorkloadImpact::default()
        },
        outcome: outcome.into(),
        ..PodDeparture::default()
    }
}

fn down(history: &mut History, mut departure: PodDeparture, seconds: Option<i64>) {
    let (since, node) = (departure.at, departure.drained_node.node.clone());
    departure.impact.down_since = Some(since);
    history.add_all([departure]);
    let drain = history
        .drains
        .iter_mut()
        .rfind(|drain| drain.node == node)
        .unwrap();
    let harm = drain.harms.last_mut().unwrap();
    (harm.is_unconfirmed, harm.until) = (
        false,
        seconds.map(|seconds| since + SignedDuration::from_secs(seconds)),
    );
}

fn upgrade() -> HistoryReading {
    let mut history = History::beginning(at(-5000));
    let with = |hook, outcome: Outcome| PodOutcome {
        hook,
        ..outcome.into()
    };
    down(
        &mut history,
        left("node-1", "Deployment shop/old", Outcome::Strategy, -3000),
        Some(9),
    );
    down(
        &mut history,
        left("node-3", "Deployment shop/api", Outcome::ServerUnavailable, 14),
        Some(26),
    );
    let skipped = with(HookResult::NotRun, Outcome::ServerUnavailable);
    down(
        &mut history,
        left("node-3", "StatefulSet shop/db", skipped, 14),
        Some(41),
    );
    let timed_out = PodOutcome {
        message: "Timed out after 30m.".to_owned(),
        ..with(HookResult::Failed, Outcome::HookFailed)
    };
    history.add_all([left("node-5", "Job ci/build-17", timed_out, 40)]);
    for node in ["node-5", "node-7"] {
        history.add_all([left(node, "Deployment shop/web", Outcome::Surged, 48)]);
        history.add_all([left(node, "Deployment shop/api", Outcome::Surged, 48)]);
        history.add_all([left(node, "StatefulSet shop/queue", Outcome::NoInterceptors, 48)]);
    }
    history.add_all([left(
        "node-7",
        "StatefulSet shop/leader",
        with(HookResult::Completed, Outcome::HandedOver),
        50,
    )]);
    history.add_all([left("node-7", "Deployment ml/batch", Outcome::SurgeAborted, 55)]);
    down(
        &mut history,
        left("node-7", "Deployment ml/serve", Outcome::Deadline, 62),
        None,
    );
    history.drains[3].maintenances.insert("kernel-7".to_owned());
    history.drains[3].rollout = Some("kernel".to_owned());
    history.observed_until = at(70);
    for drain in &mut history.drains {
        drain.is_unfinished = false;
    }
    HistoryReading {
        history,
        is_lease_expired: false,
        is_behind: false,
        now: at(70),
    }
}

fn last_day() -> ReportScope {
    ReportScope {
        since: at(70 - 24 * 60),
        subject: None,
        namespace: None,
    }
}

fn brief(reading: &HistoryReading, scope: &ReportScope) -> String {
    text::render(&Report::new(reading, scope), false, 120, Colour::Off)
}

#[test]
fn an_upgrade_in_each_format() {
    let report = Report::new(&upgrade(), &last_day());
    golden::check("report/brief.txt", &brief(&upgrade(), &last_day()));
    golden::check("report/wide.txt", &text::render(&report, true, 80, Colour::Off));
    golden::check(
        "report/report.json",
        &(serde_json::to_string_pretty(&report).unwrap() + "\n"),
    );
}

#[test]
fn a_name_or_a_namespace_narrows_it() {
    let named = |name: &str| Some(ReportSubject::Named(name.to_owned()));
    for (subject, namespace, expected) in [
        (named("node-3"), None, &["db", "api"][..]),
        (named("kernel"), None, &["serve", "batch"]),
        (named("kernel-7"), None, &["serve", "batch"]),
        (Some(ReportSubject::Node("kernel".to_owned())), None, &[]),
        (None, Some("ci".to_owned()), &["build-17"]),
    ] {
        let scope = ReportScope {
            subject,
            namespace,
            ..last_day()
        };
        let report = Report::new(&upgrade(), &scope);
        assert!(
            report.rows().map(|row| &row.workload.name).eq(expected),
            "{scope:?}"
        );
    }
    // A workload that is still down is reported, however long ago its pod left.
    let last_minute = ReportScope {
        since: at(69),
        ..last_day()
    };
    assert_eq!(Report::new(&upgrade(), &last_minute).down.len(), 1);
}

fn quiet() -> HistoryReading {
    let mut reading = upgrade();
    for drain in &mut reading.history.drains {
        drain.harms.clear();
    }
    reading
}

#[test]
fn it_never_says_that_nothing_was_down_in_a_time_that_it_did_not_see() {
    assert!(brief(&quiet(), &last_day()).contains("no workload was down"));
    let changes: [fn(&mut HistoryReading); 3] = [
        |reading| {
            reading.history.gaps.push(RecordingGap {
                from: at(10),
                until: at(12),
            });
        },
        |reading| reading.history.observed_until = at(68),
        |reading| (reading.history.observed_until, reading.is_lease_expired) = (at(69), true),
    ];
    for change in changes {
        let mut reading = quiet();
        change(&mut reading);
        // A gap in the recording also counts in the report on one rollout. That holds even for a gap before the rollout's first
        // recorded drain, since the gap may hide an earlier drain.
        for subject in [None, Some(ReportSubject::Rollout("kernel".to_owned()))] {
            let scope = ReportScope {
                subject,
                ..last_day()
            };
            let text = brief(&reading, &scope);
            assert!(
                text.contains("Not observed") && !text.contains("no workload was down"),
                "{text}"
            );
            assert!(!Report::new(&reading, &scope).is_complete);
        }
    }
}

#[test]
fn it_claims_nothing_for_what_is_cut_came_before_the_history_or_is_not_written_yet() {
    let (mut cut, mut young, mut behind) = (quiet(), quiet(), quiet());
    behind.is_behind = true;
    cut.history.cuts.drains_until = Some(at(5));
    young.history.since = at(5);
    let text = brief(&young, &last_day());
    assert_eq!(
        text.matches("02:05").count(),
        1,
        "the start is named once: {text}"
    );
    for (reading, words) in [
        (cut, "is known to have been down"),
        (behind, "The recorder is behind"),
        (young, "Since 02:05:00Z: 3 nodes"),
    ] {
        let text = brief(&reading, &last_day()).replace('\n', " ");
        assert!(text.contains(words), "{text}");
        assert!(!text.contains("was corrupted"), "{text}");
        assert!(!Report::new(&reading, &last_day()).is_complete);
    }
    let epilogue = text::epilogue(&Report::new(&quiet(), &last_day()), 120).concat();
    assert_eq!(epilogue, "");
    let epilogue = text::epilogue(&Report::new(&upgrade(), &last_day()), 120).concat();
    assert!(epilogue.contains("shop/db"), "{epilogue}");
}

#[test]
fn a_drain_that_has_moved_no_pod_does_not_read_as_an_empty_node() {
    let mut reading = upgrade();
    reading.history.drains.drain(..3);
    let drain = &mut reading.history.drains[0];
    (drain.pods, drain.is_unfinished) = (0, true);
    drain.harms.clear();
    drain.tallies.clear();
    let text = brief(&reading, &last_day()).replace('\n', " ");
    assert!(text.contains("not drained. No pod was removed;"), "{text}");
}

#[test]
fn a_node_is_drained_only_once_it_is_empty() {
    let mut reading = upgrade();
    reading.history.drains[3].is_unfinished = true;
    let own = ReportScope {
        subject: Some(ReportSubject::Node("node-7".to_owned())),
        ..last_day()
    };
    for (scope, words) in [
        (
            last_day(),
            "3 nodes taken out of service by karpenter (2) and kubectl (1), and 2 of them drained.",
        ),
        (own, "1 node taken out of service by karpenter, and not drained."),
    ] {
        let text = brief(&reading, &scope).replace('\n', " ");
        assert!(
            text.contains(words)
                && text.contains("Not drained: node-7 (")
                && !text.contains("Slowest to evict: node-7"),
            "{text}"
        );
    }
}

#[test]
fn it_names_a_stopped_drainer_a_finished_job_and_the_victim_of_a_replacement() {
    let mut reading = quiet();
    let finished = PodDeparture {
        has_finished: true,
        ..left("node-3", "Job ci/test", Outcome::Unknown, 15)
    };
    reading.history.add_all([finished]);
    let stop = DrainerStop {
        since: at(14),
        seconds: 300,
        held_seconds: None,
    };
    reading.history.drains[1].stop = Some(stop);
    let mut victim = upgrade().history.drains[1].harms[0].clone();
    (victim.workload.name, victim.pod_outcome) = ("low".to_owned(), Outcome::Preempted.into());
    reading.history.drains[1].harms.push(victim);
    let text = brief(&reading, &last_day()).replace('\n', " ");
    for words in [
        "13 pods of 5 workloads removed; 1 workload was down",
        "its pod was preempted",
        "Allowed to finish: 1.",
        "The drain of node-3 by kubectl stopped after about 5m",
        "bridge.deadline",
    ] {
        assert!(text.contains(words), "{words}: {text}");
    }
    let printed = json!(Report::new(&reading, &last_day()));
    assert_eq!(printed["workloads"]["finished"], 1);
    assert_eq!(printed["drains"][0]["stop"]["seconds"], 300);
}

#[test]
fn another_drain_is_advised_only_until_the_node_is_drained() {
    // Columns: whether the stopped drain is unfinished, whether a later drain of the same node is unfinished (`None` if there is
    // none), and whether the report advises another drain.
    for (own, later, is_advised) in [
        (true, None, true),
        (false, None, false),
        (true, Some(true), true),
        (true, Some(false), false),
    ] {
        let mut reading = quiet();
        let drains = &mut reading.history.drains;
        let same = drains[1].clone();
        drains.extend(later.map(|is_unfinished| DrainRecord {
            is_unfinished,
            started: at(50),
            ended: at(51),
            ..same
        }));
        drains[1].is_unfinished = own;
        drains[1].stop = Some(DrainerStop {
            since: at(14),
            seconds: 30,
            held_seconds: None,
        });
        let text = brief(&reading, &last_day()).replace('\n', " ");
        assert!(text.contains("bridge.deadline"), "{text}");
        assert_eq!(text.contains("drain again"), is_advised, "{text}");
    }
}

#[test]
fn without_a_recorder_nothing_is_still_down() {
    let reading = HistoryReading {
        now: at(600),
        ..upgrade()
    };
    let text = brief(&reading, &last_day());
    assert!(
        text.contains("at least 8m") && !text.contains("still down"),
        "{text}"
    );
}

#[test]
fn repeated_drains_count_no_node_twice_and_hide_no_workload() {
    let mut reading = upgrade();
    for minute in 63..70 {
        let mut again = left("node-3", "StatefulSet shop/db", Outcome::NoInterceptors, minute);
        again.drained_node.drainer = "drydock".to_owned();
        down(&mut reading.history, again, Some(50));
    }
    reading.history.drains[4].is_unfinished = false;
    let text = brief(&reading, &last_day());
    let heading = "3 nodes drained, by karpenter, drydock and kubectl.";
    assert!(text.contains(heading) && text.contains("shop/api"), "{text}");
}

#[test]
fn a_flood_fits_on_a_screen_hides_nobody_and_stays_text() {
    let mut reading = upgrade();
    let evil = "\u{1b}[2J\n\u{202e}";
    for index in 0..500 {
        let mut departure = left(
            "node-9",
            &format!("Evil{evil} tenant/{evil}{index}"),
            Outcome::Deadline,
            65,
        );
        (departure.drained_node.drainer, departure.outcome.message) = (evil.to_owned(), evil.to_owned());
        down(&mut reading.history, departure, None);
    }
    let cut = WorkloadTally {
        others: 700,
        ..WorkloadTally::default()
    };
    reading.history.drains[4]
        .tallies
        .insert(WorkloadEffect::Down, cut);
    reading
        .history
        .cuts
        .namespaces
        .insert("tenant".to_owned(), at(65));
    let text = brief(&reading, &last_day());
    assert!(
        text.lines().count() <= 24 && text.lines().all(|line| line.chars().count() <= 120),
        "{text}"
    );
    for words in [
        "1203 workloads were down",
        "shop/db",
        "ml/serve",
        "and 497 more",
        "700 harmed workloads",
        "such as tenant",
    ] {
        assert!(text.replace('\n', " ").contains(words), "{words}: {text}");
    }
    let report = Report::new(&reading, &last_day());
    let all = text + &text::render(&report, true, 80, Colour::Off) + &text::epilogue(&report, 80).concat();
    let all = all + &json!(report.summary([9; 3], false)).to_string();
    assert!(!all.contains(['\u{1b}', '\u{202e}']), "{all}");
    assert_eq!(json!(report)["cut"]["harms"], 700);
}

#[test]
fn a_later_drain_of_some_pods_does_not_undo_the_drain_of_a_node() {
    let mut reading = upgrade();
    let mut later = reading.history.drains[3].clone();
    (later.pods, later.is_unfinished) = (2, true);
    reading.history.drains.push(later);
    let text = brief(&reading, &last_day()).replace('\n', " ");
    assert!(
        text.contains("3 nodes drained")
            && text.contains("pods remain after a later drain: node-7 (2 pods removed)")
            && !text.contains("Not drained"),
        "{text}"
    );
}

#[test]
fn a_cut_whose_namespaces_are_not_known_lists_none() {
    let mut reading = quiet();
    reading.history.drains[1]
        .tallies
        .entry(WorkloadEffect::Down)
        .or_default()
        .others = 4;
    let text = brief(&reading, &last_day());
    assert!(text.contains("4 harmed workloads.\n"), "{text}");
}

#[test]
fn it_says_that_it_cannot_see_the_leader_of_an_operators_workload() {
    let mut reading = quiet();
    reading.history.add_all([PodDeparture {
        has_operator: true,
        ..left("node-3", "Cluster shop/pg", Outcome::NoInterceptors, 15)
    }]);
    for (namespace, is_cut, expected) in [
        (None, false, [true, true]),
        (Some("shop"), false, [true, true]),
        (Some("sho"), false, [false, false]),
        (Some("ci"), true, [true, false]),
    ] {
        reading.history.drains[1].has_more_operated = is_cut;
        let scope = ReportScope {
            namespace: namespace.map(str::to_owned),
            ..last_day()
        };
        let text = brief(&reading, &scope);
        assert_eq!(
            ["leader", "shop/pg"].map(|word| text.contains(word)),
            expected,
            "{text}"
        );
        assert!(Report::new(&reading, &scope).is_complete);
    }
}

#[test]
fn a_report_is_incomplete_for_a_period_in_which_services_were_not_watched() {
    for (lacks_services, is_forbidden, until, is_complete) in [
        (true, true, None, false),
        (true, false, None, false),
        (false, false, Some(5), false),
        (false, false, Some(-5), true),
    ] {
        let mut history = History::beginning(at(-100));
        history.observed_until = at(10);
        (history.lacks_services, history.lacked_services_until) = (lacks_services, until.map(at));
        history.are_services_forbidden = is_forbidden;
        let reading = HistoryReading {
            history,
            is_lease_expired: false,
            is_behind: false,
            now: at(10),
        };
        let report = Report::new(
            &reading,
            &ReportScope {
                since: at(0),
                subject: None,
                namespace: None,
            },
        );
        let text = text::render(&report, true, 999, Colour::Off);
        assert_eq!(report.is_complete, is_complete);
        assert_eq!(text.contains("could not watch Services"), !is_complete, "{text}");
        assert_eq!(text.contains("permission"), is_forbidden, "{text}");
    }
}

#[test]
fn a_rollout_with_more_done_nodes_than_recorded_drains_says_why() {
    let scope = ReportScope {
        since: at(0),
        subject: None,
        namespace: None,
    };
    let report = Report::new(&upgrade(), &scope);
    let drained = report
        .drains
        .iter()
        .map(|drain| &drain.node)
        .collect::<std::collections::BTreeSet<_>>()
        .len();
    for (done, lines) in [(drained, 1), (drained + 1, 2)] {
        let counts = serde_json::from_value(json!({"total": done, "done": done})).unwrap();
        assert_eq!(text::rollout(&report, &counts).lines().count(), lines);
    }
}

#[test]
fn it_names_the_sources_of_opt_ins() {
    let listed = |outcome: Outcome| PodOutcome {
        opted_in_by: Some(SurgeOptIn::Listed),
        ..outcome.into()
    };
    let mut reading = quiet();
    reading.history.add_all([
        left("node-3", "Deployment shop/a", listed(Outcome::Surged), 15),
        left("node-7", "Deployment shop/a", listed(Outcome::Surged), 16),
        left("node-7", "Deployment shop/b", listed(Outcome::SurgeTimedOut), 16),
    ]);
    reading.history = History::from_data(Some(&reading.history.compact(at(16)))).unwrap();
    let report = serde_json::json!(Report::new(&reading, &last_day()));
    assert_eq!(report["surgedPods"], serde_json::json!({"list": 2}));
    assert_eq!(report["degraded"][0]["optedInBy"], "list");
    assert!(brief(&reading, &last_day()).contains("surge.workloads: 2 pods"));
}
