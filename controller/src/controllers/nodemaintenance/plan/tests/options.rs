use drydock_drain::interceptors::ProtectionLift;
use drydock_drain::pods::empty_dirs::EmptyDirs;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use super::*;
use crate::controllers::nodemaintenance::model::{RequestObstacle, RequesterDeadlines};
use crate::controllers::nodemaintenance::successor::{Origin, RecordedEviction};
use crate::fixtures::typed;

const CRITICAL: i32 = 2_000_000_000;

impl Cluster {
    /// Two nodes, and a drain of the first with these options.
    pub(super) fn with_options(options: Value) -> Self {
        let mut cluster = Self::default();
        cluster.node("one");
        cluster.node("two");
        cluster.join(options);
        cluster
    }

    /// Adds another drain of the first node.
    pub(super) fn join(&mut self, options: Value) {
        let index = self.maintenance(&format!("m{}", self.state.maintenances.len()), &[0], &[]);
        self.set_options(index, options);
    }

    pub(super) fn set_options(&mut self, maintenance: usize, options: Value) {
        self.state.maintenances[maintenance].rules = DrainRules::of(&typed(options)).into();
    }

    /// Adds a pod to the first node. Its name is also its UID, the value of its label `app`, and the UID of its controller.
    pub(super) fn app(&mut self, name: &str, pod_type: &PodType) -> &mut PodFacts {
        self.typed_pods(0, 1, pod_type, 0);
        let pod = self.state.pods.last_mut().unwrap();
        (pod.name, pod.uid) = (name.to_owned(), name.to_owned());
        pod.labels.insert("app".to_owned(), name.to_owned());
        pod.controller = Some(PodController {
            uid: name.to_owned(),
            ..PodController::default()
        });
        pod
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.state.pods.retain(|pod| pod.name != name);
        self.state.requests.remove(name);
    }

    fn block(&mut self, name: &str, reason: &str) {
        let obstacle = RequestObstacle {
            since: self.now(),
            reason: reason.to_owned(),
            message: "m".to_owned(),
        };
        self.state.requests.get_mut(name).unwrap().obstacle = Some(obstacle);
    }

    /// Plans until nothing is left to do, and describes the result in words: the names of the pods whose eviction is requested,
    /// the first maintenance's blockers as `REASON:POD`, `tainted` if the first node has the drain taint, and `drained` if the
    /// first maintenance is drained.
    pub(super) fn settled(&mut self) -> String {
        self.settle();
        let requested = self.state.pods.iter().filter(|pod| {
            self.state
                .requests
                .get(&pod.uid)
                .is_some_and(|one| one.is_active_for_maintenance())
        });
        let mut words: Vec<_> = requested.map(|pod| pod.name.clone()).collect();
        let status = self.status(0);
        words.extend(
            status
                .blockers
                .iter()
                .map(|one| format!("{}:{}", one.reason, one.pod)),
        );
        words.extend(self.state.nodes[0].is_tainted.then(|| "tainted".to_owned()));
        words.extend(
            status
                .conditions
                .iter()
                .any(|one| one.status == "True")
                .then(|| "drained".to_owned()),
        );
        words.join(" ")
    }

    /// Advances the clock by `seconds`. One second before the end, it checks that the result of `settled` is unchanged, and that
    /// the planner asks to run again exactly at the end.
    #[track_caller]
    pub(super) fn wake_after(&mut self, seconds: i64) {
        let before = self.settled();
        self.elapsed += seconds - 1;
        assert_eq!(self.settled(), before);
        let next = self.execute().next;
        self.elapsed += 1;
        assert_eq!(next, Some(self.now()));
    }

    fn has_warned(&self, wanted: &str) -> bool {
        self.events
            .iter()
            .any(|event| matches!(event, MaintenanceEvent::Escalated { reason, .. } if *reason == wanted))
    }

    fn says(&self, words: &str) -> bool {
        self.status(0).conditions[0].message.contains(words)
    }
}

fn only(apps: &[&str]) -> Value {
    json!({"podSelector": {"matchExpressions": [{"key": "app", "operator": "In", "values": apps}]}})
}

#[test]
fn a_selective_drain_leaves_the_other_pods_to_the_order_of_a_later_drain() {
    let mut cluster = Cluster::with_options(only(&["web"]));
    cluster.app("web", &PodType::Default);
    cluster.app("db", &PodType::Default);
    cluster.app("csi", &PodType::DaemonSet);
    assert_eq!(cluster.settled(), "web");
    cluster.remove("web");
    assert_eq!(cluster.settled(), "drained");
    assert!(cluster.says("2 pods that do not match the podSelector"));
    cluster.join(json!({}));
    assert_eq!(cluster.settled(), "db");
    cluster.remove("db");
    assert_eq!(cluster.settled(), "csi tainted");
    cluster.state.maintenances[1].stage = Stage::Complete;
    assert_eq!(cluster.settled(), "drained");
}

#[test]
fn the_taint_is_lifted_for_a_daemon_set_that_is_not_selected() {
    let mut cluster = Cluster::with_options(only(&["logs"]));
    cluster.app("logs", &PodType::DaemonSet);
    cluster.app("rebooter", &PodType::DaemonSet);
    assert_eq!(cluster.settled(), "logs tainted");
    cluster.remove("logs");
    assert_eq!(cluster.settled(), "tainted drained");
    cluster.remove("rebooter");
    assert_eq!(cluster.settled(), "drained");
    cluster.app("logs", &PodType::DaemonSet);
    assert_eq!(cluster.settled(), "");
    cluster.app("rebooter", &PodType::DaemonSet);
    assert_eq!(cluster.settled(), "logs tainted");

    cluster.remove("rebooter");
    cluster.state.nodes[0].is_unready = true;
    cluster.settle();
    cluster.elapsed += 600;
    cluster.state.nodes[0].is_unready = false;
    assert_eq!(cluster.settled(), "logs");
    cluster.wake_after(60);
    assert_eq!(cluster.settled(), "logs tainted");
}

#[test]
fn ignored_daemon_sets_stay_without_a_taint_unless_another_drain_takes_them() {
    let mut cluster = Cluster::with_options(json!({"daemonSetPods": "Ignore"}));
    cluster.state.static_pods = StaticPods::Required;
    cluster.app("logs", &PodType::DaemonSet);
    cluster.app("etcd", &PodType::Static);
    assert_eq!(cluster.settled(), "drained");
    cluster.join(json!({}));
    assert_eq!(cluster.settled(), "logs tainted");
    cluster.state.maintenances[1].stage = Stage::Complete;
    assert_eq!(cluster.settled(), "drained");
}

/// The emptyDir volumes of a pod that has declared all but these disposable.
fn empty_dirs(undeclared: &[&str]) -> EmptyDirs {
    EmptyDirs {
        has_any: true,
        undeclared: undeclared.iter().map(ToString::to_string).collect(),
    }
}

/// Makes the maintenance at this position a shutdown's.
fn shut_down(cluster: &mut Cluster, maintenance: usize) {
    let shutdown =
        json!({"metadata": {"annotations": {drydock_client::nodeagent::SHUTDOWN_ANNOTATION: "boot"}}});
    cluster.state.maintenances[maintenance].rules = DrainRules::of_maintenance(&typed(shutdown)).into();
}

#[test]
fn by_default_no_eviction_starts_on_a_node_with_a_pod_or_data_that_would_be_lost() {
    let mut cluster = Cluster::with_options(json!({}));
    cluster.app("bare", &PodType::Default).controller = None;
    let db = cluster.app("db", &PodType::Default);
    (db.empty_dirs, db.priority) = (empty_dirs(&["data"]), CRITICAL);
    cluster.app("cache", &PodType::Default).empty_dirs = empty_dirs(&[]);
    cluster.app("logs", &PodType::DaemonSet).empty_dirs = empty_dirs(&["buffer"]);
    assert_eq!(cluster.settled(), "UnmanagedPod:bare EmptyDirPod:db");
    cluster.remove("bare");
    assert_eq!(cluster.settled(), "EmptyDirPod:db");
    cluster.state.pods[0].lift = ProtectionLift::Lifted;
    assert_eq!(cluster.settled(), "cache");
    cluster.app("debug", &PodType::Default).controller = None;
    assert_eq!(
        cluster.settled(),
        "cache UnmanagedPod:debug",
        "what has begun goes on"
    );
    cluster.remove("debug");
    cluster.remove("cache");
    assert_eq!(cluster.settled(), "db");
    cluster.remove("db");
    assert_eq!(
        cluster.settled(),
        "tainted drained",
        "the DaemonSet pod keeps running"
    );
}

#[test]
fn a_pod_that_only_its_hook_frees_gets_no_deadline_from_any_drain() {
    for (options, has_deadline) in [
        (json!({}), false),
        (json!({"disposableVolumes": ["other"]}), false),
        (json!({"disposableVolumes": ["shop/d*"]}), true),
        (json!({"emptyDirPods": "Evict"}), true),
    ] {
        let mut cluster = Cluster::with_options(options.clone());
        cluster.join(json!({"emptyDirPods": "Evict", "escalation": {"skipInterceptorsAfterSeconds": 0}}));
        let db = cluster.app("db", &PodType::Default);
        (db.empty_dirs, db.lift) = (empty_dirs(&["data"]), ProtectionLift::Lifted);
        cluster.app("web", &PodType::Default);
        cluster.settle();
        let deadlines = ["db", "web"].map(|name| cluster.state.requests[name].deadlines.deadline.is_some());
        assert_eq!(deadlines, [has_deadline, true], "{options}");
    }
}

#[test]
fn a_shutdown_evicts_what_another_drain_of_its_node_protects() {
    let mut cluster = Cluster::with_options(json!({"unmanagedPods": "Block"}));
    cluster.app("bare", &PodType::Default).controller = None;
    cluster.app("web", &PodType::Default);
    assert_eq!(cluster.settled(), "UnmanagedPod:bare");
    cluster.join(json!({}));
    shut_down(&mut cluster, 1);
    assert_eq!(cluster.settled(), "bare web");
}

#[test]
fn a_group_stays_while_a_member_is_on_a_node_where_no_eviction_starts() {
    let mut cluster = Cluster::with_options(json!({}));
    cluster.state.atomic_groups.insert("shop/g".to_owned(), None);
    cluster.app("a", &PodType::Default).group = Some("shop/g".to_owned());
    let other = cluster.app("b", &PodType::Default);
    (other.node, other.group) = (1, Some("shop/g".to_owned()));
    let bare = cluster.app("bare", &PodType::Default);
    (bare.node, bare.controller) = (1, None);
    let second = cluster.maintenance("second", &[1], &[]);
    cluster.set_options(second, json!({}));
    assert_eq!(cluster.settled(), "PodGroup:a");
    cluster.remove("bare");
    assert_eq!(cluster.settled(), "a b");
}

#[test]
fn block_wins_on_a_shared_node_and_can_change_both_ways() {
    let block = json!({"unmanagedPods": "Block", "emptyDirPods": "Block"});
    let evict = json!({"unmanagedPods": "Evict", "emptyDirPods": "Evict"});
    let mut cluster = Cluster::with_options(evict.clone());
    cluster.join(block.clone());
    cluster.app("bare", &PodType::Default).controller = None;
    cluster.app("render", &PodType::Default).empty_dirs = empty_dirs(&[]);
    cluster.app("csi", &PodType::DaemonSet);
    let blocked = "UnmanagedPod:bare EmptyDirPod:render";
    assert_eq!(cluster.settled(), blocked);
    assert!(
        cluster.status(0).blockers[0]
            .message
            .contains(r#" m1 --type=merge -p '{"spec":{"unmanagedPods":"Evict"}}'"#)
    );
    cluster.set_options(1, evict);
    assert_eq!(cluster.settled(), "bare render");
    cluster.set_options(1, block);
    assert_eq!(cluster.settled(), blocked);
}

#[test]
fn an_entry_that_only_pdbs_hold_times_out_but_never_into_the_daemon_set_step() {
    let mut cluster = Cluster::with_options(json!({}));
    cluster.app("engine", &PodType::Default);
    cluster.app("slow", &PodType::Default);
    cluster.app("vault", &PodType::Default).priority = CRITICAL;
    cluster.app("last", &PodType::Default).priority = i32::MAX;
    cluster.app("csi", &PodType::DaemonSet);
    cluster.settle();
    cluster.block("engine", "Budget");
    cluster.settle();
    cluster.elapsed += 100;
    assert_eq!(cluster.settled(), "engine slow Budget:engine");
    for (gone, next) in [("slow", "vault"), ("vault", "last")] {
        cluster.remove(gone);
        cluster.wake_after(30);
        assert_eq!(cluster.settled(), format!("engine {next} Budget:engine"));
    }
    assert!(cluster.has_warned("EntryTimedOut"));
    cluster.remove("last");
    cluster.settle();
    cluster.elapsed += 100;
    assert_eq!(cluster.settled(), "engine Budget:engine");
}

#[test]
fn an_entry_whose_pods_keep_coming_back_times_out_too() {
    let mut cluster = Cluster::with_options(json!({"entryTimeoutSeconds": 30}));
    cluster.app("web", &PodType::Default);
    cluster.app("vault", &PodType::Default).priority = CRITICAL;
    cluster.settle();
    cluster.remove("web");
    cluster.app("web", &PodType::Default).created = after(now(), Some(1));
    let life = RecordedEviction {
        origin: Origin {
            node: "one".to_owned(),
            uid: "web".to_owned(),
            ..Origin::default()
        },
        namespace: "shop".to_owned(),
        requested_at: now(),
        ended_at: Some(now()),
    };
    cluster.state.evictions = vec![life; 3];
    assert_eq!(cluster.settled(), "ComesBack:web");
    cluster.wake_after(30);
    assert_eq!(cluster.settled(), "vault ComesBack:web");
}

#[test]
fn under_forbid_an_escalation_ends_with_its_drain_and_reaches_other_requests_when_due() {
    let mut cluster = Cluster::with_options(json!({"escalation": {"ignoreBudgetsAfterSeconds": 60}}));
    for name in ["ours", "theirs"] {
        cluster.app(name, &PodType::Default);
        cluster.settle();
        let request = cluster.state.requests.get_mut(name).unwrap();
        request.is_cancellation_forbidden = true;
        request.has_maintenance_requester = name == "ours";
    }
    cluster.state.requests.get_mut("theirs").unwrap().deadlines = RequesterDeadlines::default();
    cluster.wake_after(60);
    assert_eq!(
        cluster.state.requests["theirs"].deadlines,
        RequesterDeadlines::default()
    );
    cluster.settle();
    assert_eq!(
        cluster.state.requests["theirs"].deadlines.ignore_budgets_after,
        Some(cluster.now())
    );
    cluster.state.maintenances[0].stage = Stage::Complete;
    cluster.settle();
    assert_eq!(
        cluster.state.requests["ours"].deadlines,
        RequesterDeadlines::default()
    );
}

#[test]
fn an_empty_node_is_not_drained_before_its_cordon_is_observed() {
    let mut cluster = Cluster::with_options(json!({}));
    cluster.execute();
    assert!(cluster.says("not cordoned"));
    assert_eq!(cluster.settled(), "tainted drained");
}

#[test]
fn volumes_detach_before_the_daemon_set_step_or_time_out() {
    for detaches in [true, false] {
        let mut cluster = Cluster::with_options(json!({"volumeDetachTimeoutSeconds": 10}));
        cluster.join(json!({}));
        cluster.app("db", &PodType::Default);
        cluster.app("csi", &PodType::DaemonSet);
        cluster.state.nodes[0].unused_volumes = vec!["pv-1".to_owned()];
        assert_eq!(cluster.settled(), "db");
        cluster.elapsed += 1000;
        cluster.remove("db");
        assert_eq!(cluster.settled(), "VolumeAttached:");
        if detaches {
            cluster.state.nodes[0].unused_volumes.clear();
        } else {
            cluster.wake_after(300);
        }
        assert_eq!(cluster.settled(), "csi tainted");
        cluster.remove("csi");
        assert_eq!(cluster.settled(), "tainted drained");
        assert_eq!(
            [cluster.has_warned("VolumeDetachTimedOut"), cluster.says("pv-1")],
            [!detaches; 2]
        );
    }
}

#[test]
fn a_shutdown_waits_for_no_volume_even_beside_another_drain() {
    let mut cluster = Cluster::with_options(json!({"volumeDetachTimeoutSeconds": 600}));
    cluster.app("csi", &PodType::DaemonSet);
    cluster.state.nodes[0].unused_volumes = vec!["pv-1".to_owned()];
    assert_eq!(cluster.settled(), "VolumeAttached:");
    cluster.join(json!({}));
    shut_down(&mut cluster, 1);
    assert_eq!(cluster.settled(), "csi tainted");
}

#[test]
fn unreadable_attachments_hold_only_a_node_that_had_volumes() {
    for (seconds, has_claims, expected) in [
        (Some(9), true, "VolumeAttached:"),
        (Some(9), false, "tainted drained"),
        (None, true, "VolumeAttached:"),
        (Some(0), true, "tainted drained"),
    ] {
        let mut cluster = Cluster::with_options(json!({"volumeDetachTimeoutSeconds": seconds}));
        cluster.state.volumes_unknown = Some("forbidden".to_owned());
        cluster.app("db", &PodType::Default).has_pvcs = has_claims;
        cluster.settle();
        cluster.remove("db");
        assert_eq!(cluster.settled(), expected);
    }
}

#[test]
fn requests_carry_the_earliest_terms_of_the_maintenances_that_take_their_pod() {
    let mut cluster = Cluster::with_options(
        json!({"gracePeriodSeconds": 9, "escalation": {"skipInterceptorsAfterSeconds": 60}}),
    );
    cluster.app("web", &PodType::Default);
    cluster.app("db", &PodType::Default);
    cluster.execute();
    let first = RequesterDeadlines {
        grace_period_seconds: Some(9),
        deadline: after(now(), Some(60)),
        ignore_budgets_after: None,
    };
    assert_eq!(cluster.state.requests["web"].deadlines, first);
    cluster.elapsed = 10;
    let mut options = only(&["web"]);
    options["escalation"] = json!({"skipInterceptorsAfterSeconds": 55, "ignoreBudgetsAfterSeconds": 5});
    cluster.join(options);
    cluster.wake_after(5);
    assert_eq!(
        cluster.state.requests["web"].deadlines,
        RequesterDeadlines {
            ignore_budgets_after: Some(cluster.now()),
            ..first
        }
    );
    assert_eq!(cluster.state.requests["db"].deadlines, first);
    cluster.wake_after(45);
    assert!(cluster.has_warned("BudgetsIgnored") && !cluster.has_warned("InterceptorsSkipped"));
    cluster.state.maintenances[1].stage = Stage::Complete;
    cluster.settle();
    assert_eq!(cluster.state.requests["web"].deadlines, first);
    assert!(cluster.has_warned("InterceptorsSkipped"));
}

#[test]
fn a_terminating_pod_is_ignored_once_no_maintenance_waits_for_it() {
    let mut cluster = Cluster::with_options(json!({"escalation": {"ignoreTerminatingAfterSeconds": 20}}));
    cluster.app("stuck", &PodType::Default).deleted = Some(now());
    cluster.settle();
    cluster.block("stuck", "Finalizers");
    cluster.wake_after(20);
    assert_eq!(cluster.settled(), "stuck tainted drained");
    assert!(cluster.has_warned("TerminatingPodsIgnored") && cluster.says("shop/stuck"));
    cluster.join(json!({}));
    assert_eq!(cluster.settled(), "stuck Finalizers:stuck tainted");
}

#[test]
fn only_a_daemon_set_pod_is_excused_by_a_pdb_that_cannot_be_computed() {
    let forced = json!({"escalation": {"ignoreBudgetsAfterSeconds": 0}});
    for (pod_type, reason, options, rest) in [
        (
            PodType::DaemonSet,
            "BudgetNotComputable",
            json!({}),
            " tainted drained",
        ),
        (PodType::DaemonSet, "BudgetNotComputable", forced, " tainted"),
        (PodType::DaemonSet, "Budget", json!({}), " tainted"),
        (PodType::Default, "BudgetNotComputable", json!({}), ""),
    ] {
        let mut cluster = Cluster::with_options(options);
        cluster.app("p", &pod_type);
        cluster.settle();
        cluster.block("p", reason);
        assert_eq!(cluster.settled(), format!("p {reason}:p{rest}"));
    }
}

#[test]
fn an_uncordon_completes_the_maintenances_that_allow_it() {
    for (was_cordoned, other_allows) in [(false, true), (true, true), (false, false)] {
        let mut cluster = Cluster::with_options(json!({"completeOnUncordon": true}));
        cluster.join(json!({"completeOnUncordon": other_allows}));
        cluster.state.maintenances[1].stage = Stage::Cordon;
        cluster.state.nodes[0].is_unschedulable = was_cordoned;
        assert_eq!(cluster.settled(), "tainted drained");
        assert_eq!(
            cluster.state.nodes[0]
                .record
                .as_ref()
                .unwrap()
                .complete_on_uncordon,
            other_allows
        );
        cluster.state.nodes[0].is_unschedulable = false;
        cluster.app("new", &PodType::Default);
        assert_eq!(cluster.execute().nodes, []);
        cluster.settle();
        let node = &cluster.state.nodes[0];
        assert!(cluster.state.requests.is_empty() && !node.is_tainted);
        assert_eq!(node.is_unschedulable, !other_allows);
        assert_eq!(cluster.state.maintenances[0].stage, Stage::Complete);
    }
}

#[test]
fn a_completed_maintenance_names_what_holds_it_and_expires_afterwards() {
    let mut cluster = Cluster::with_options(json!({"ttlSecondsAfterComplete": 5}));
    cluster.app("db", &PodType::Default);
    cluster.settle();
    cluster
        .state
        .requests
        .get_mut("db")
        .unwrap()
        .is_cancellation_forbidden = true;
    cluster.state.maintenances[0].stage = Stage::Complete;
    cluster.wake_after(5);
    assert_eq!(cluster.settled(), "db CancellationForbidden:db");
    assert_eq!(cluster.status(0).conditions[0].reason, "Completed");
    assert!(!cluster.state.maintenances[0].is_deleting);
    cluster.remove("db");
    assert_eq!(cluster.settled(), "");
    assert!(cluster.state.maintenances[0].is_deleting);
}

#[test]
fn a_group_that_goes_together_leaves_whole_or_not_at_all() {
    let member = |cluster: &mut Cluster, name, node, second| {
        let pod = cluster.app(name, &PodType::Default);
        (pod.node, pod.group, pod.created) = (
            node,
            Some("shop/g".to_owned()),
            Timestamp::from_second(second).ok(),
        );
    };
    let gang = |options, unread: Option<&str>| {
        let mut cluster = Cluster::with_options(options);
        cluster
            .state
            .atomic_groups
            .insert("shop/g".to_owned(), unread.map(str::to_owned));
        member(&mut cluster, "here", 0, 1);
        member(&mut cluster, "there", 1, 2);
        cluster
    };
    assert_eq!(gang(only(&["here"]), None).settled(), "PodGroup:here");
    assert_eq!(gang(json!({}), Some("forbidden")).settled(), "PodGroup:here");
    let mut single = gang(json!({}), None);
    single.state.atomic_groups.clear();
    assert_eq!(single.settled(), "here");

    let mut cluster = gang(json!({"gracePeriodSeconds": 1}), None);
    assert_eq!(cluster.settled(), "here there");
    assert_eq!(
        cluster.state.requests["there"].deadlines,
        RequesterDeadlines::default()
    );
    cluster.remove("here");
    member(&mut cluster, "replacement", 1, 3);
    assert_eq!(cluster.settled(), "there tainted drained");
    cluster.state.maintenances[0].stage = Stage::Complete;
    assert_eq!(cluster.settled(), "drained");
}

#[test]
fn a_group_stays_whole_while_one_of_its_drains_may_not_evict_every_member() {
    for (free_node, selective_node) in [(0, 1), (1, 0)] {
        for has_begun in [false, true] {
            let mut cluster = Cluster::default();
            for name in ["one", "two", "three"] {
                cluster.node(name);
            }
            cluster.state.atomic_groups.insert("shop/g".to_owned(), None);
            let names = ["a", "b", "c"];
            for (node, name) in names.into_iter().enumerate() {
                let pod = cluster.app(name, &PodType::Default);
                (pod.node, pod.group) = (node, Some("shop/g".to_owned()));
            }
            let free = cluster.maintenance("free", &[free_node], &[]);
            cluster.set_options(free, json!({}));
            if has_begun {
                assert_eq!(cluster.settled(), "a b c");
            }
            let selective = cluster.maintenance("selective", &[selective_node], &[]);
            cluster.set_options(selective, only(&[names[selective_node]]));
            assert_eq!(cluster.settled(), format!("PodGroup:{}", names[free_node]));
            cluster.set_options(selective, json!({}));
            cluster.elapsed += 60;
            assert_eq!(cluster.settled(), "a b c");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// Drains with random options start on one node at random times. The test computes the expected evictions itself, without
    /// using `DrainRules`.
    #[test]
    fn only_pods_that_a_drain_takes_and_none_protects_leave_and_drained_is_true(
        drains in proptest::collection::vec((any::<[bool; 4]>(), 0_usize..4), 1..4),
        pods in proptest::collection::vec(any::<[bool; 4]>(), 0..10),
    ) {
        let mut cluster = Cluster::default();
        cluster.node("one");
        for (number, [is_web, is_agent, has_data, is_critical]) in pods.into_iter().enumerate() {
            let pod = cluster.app(&number.to_string(), &if is_agent { PodType::DaemonSet } else { PodType::Default });
            pod.labels.insert("app".to_owned(), if is_web { "web" } else { "db" }.to_owned());
            (pod.empty_dirs, pod.priority) = (if has_data { empty_dirs(&["data"]) } else { EmptyDirs::default() }, if is_critical { CRITICAL } else { 0 });
        }
        for (number, ([selects, ignores, blocks, times_out], rounds)) in drains.iter().copied().enumerate() {
            let mut options = if selects { only(&["web"]) } else { json!({}) };
            options["daemonSetPods"] = json!(ignores.then_some("Ignore"));
            options["emptyDirPods"] = json!((!blocks).then_some("Evict"));
            options["entryTimeoutSeconds"] = json!(times_out.then_some(0));
            cluster.join(options);
            // Whether a drain that selects the pod forbids its eviction; `None` if no drain selects the pod.
            let verdict = |pod: &PodFacts| drains[..=number].iter()
                .filter(|([selects, ignores, ..], _)| (!selects || pod.labels["app"] == "web") && (!ignores || pod.pod_type == 0))
                .map(|([_, _, blocks, _], _)| *blocks && pod.empty_dirs.has_any)
                // A DaemonSet pod with data stays without blocking, unless another drain wants it gone.
                .fold(None, |all: Option<(bool, bool)>, blocks| Some(all.map_or((blocks, blocks), |(any, each)| (any || blocks, each && blocks))))
                .and_then(|(any, each)| (pod.pod_type == 0 || !each).then_some(any));
            for _ in 0..if number + 1 == drains.len() { 5 } else { rounds } {
                let is_drained = cluster.settled().ends_with("drained");
                let state = cluster.state.clone();
                let taken = state.pods.iter().filter(|pod| verdict(pod).is_some());
                let first = taken.map(|pod| (pod.pod_type, pod.priority)).min();
                prop_assert_eq!(is_drained, first.is_none());
                let is_held = state.pods.iter().any(|pod| verdict(pod) == Some(true));
                for pod in &state.pods {
                    let is_due = !is_held && verdict(pod) == Some(false) && first == Some((pod.pod_type, pod.priority));
                    prop_assert_eq!(state.requests.contains_key(&pod.uid), is_due, "{:?}", pod);
                    if is_due {
                        prop_assert!(pod.pod_type == 0 || state.nodes[0].is_tainted);
                        cluster.remove(&pod.name);
                    }
                }
            }
        }
    }
}

#[test]
fn an_own_pod_that_is_not_selected_is_a_blocker_only_if_selected_pods_stay_for_it() {
    use crate::controllers::nodemaintenance::own_pods::decisions::OwnPodDecision;
    for (selected, blockers) in [("web", vec![]), ("csi", vec!["OwnPod"])] {
        let mut cluster = Cluster::with_options(only(&[selected]));
        cluster.app("csi", &PodType::DaemonSet);
        cluster.own_pod(0, "server", OwnPodDecision::Evict(Vec::new()));
        assert!(cluster.requested_uids().is_empty());
        assert_eq!(cluster.outcome(), ("True", blockers));
    }
}
