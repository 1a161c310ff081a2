use drydock_client::evictionrequest::{
    EVICTION_BRIDGE_ANNOTATION, EVICTION_BRIDGE_REQUESTER, EvictionRequest, NODE_MAINTENANCE_REQUESTER,
};
use drydock_client::nodemaintenance::STATUS_ANNOTATION;
use serde_json::{Value, json};

use super::*;
use crate::maintenance::node_record::NodeRecord;
use crate::nodes::{AUTOSCALER_TAINT, BRIDGED_DRAIN_ANNOTATION};

mod activity;

const KARPENTER: &str = "karpenter.sh/disrupted";
const REBOOTING: &str = "karpenter.sh/rebooting";
const HANDLER: &str = "node-termination-handler";
const GPU_STATE: &str = "nvidia.com/gpu-driver-upgrade-state";
const SPOT: (&str, &str) = ("karpenter.sh/capacity-type", "spot");
const EKS: (&str, &str) = ("eks.amazonaws.com/nodegroup", "pool");
const AKS: (&str, &str) = ("kubernetes.azure.com/cluster", "group");
const GKE: (&str, &str) = ("cloud.google.com/gke-nodepool", "pool");

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

struct Builder(Value);

fn node() -> Builder {
    Builder(json!({"metadata": {}, "spec": {"taints": []}}))
}

impl Builder {
    /// Cordons the node at second 100, as this field manager.
    fn cordoned(mut self, manager: &str) -> Self {
        self.0["spec"]["unschedulable"] = json!(true);
        self.0["metadata"]["managedFields"] = json!([
            {"manager": "kubelet", "time": at(0), "fieldsV1": {"f:spec": {"f:providerID": {}}}},
            {"manager": manager, "time": at(100), "fieldsV1": {"f:spec": {"f:unschedulable": {}}}},
        ]);
        self
    }

    fn tainted(mut self, key: &str, value: &str) -> Self {
        let taint = json!({"key": key, "value": value, "effect": "NoSchedule"});
        self.0["spec"]["taints"].as_array_mut().unwrap().push(taint);
        self
    }

    fn labeled(mut self, (key, value): (&str, &str)) -> Self {
        self.0["metadata"]["labels"][key] = json!(value);
        self
    }

    fn annotated(mut self, key: &str, value: &Value) -> Self {
        self.0["metadata"]["annotations"][key] = json!(value.to_string());
        self
    }

    fn deleted(mut self) -> Self {
        self.0["metadata"]["deletionTimestamp"] = json!(at(100));
        self
    }

    fn with_event(mut self, message: &str, second: i64) -> Self {
        self.0["status"]["conditions"] = json!([
            {"type": "VMEventScheduled", "status": "True", "message": message, "lastTransitionTime": at(second)},
        ]);
        self
    }

    fn maintained(self) -> Self {
        self.cordoned("drydock-controller")
            .annotated(STATUS_ANNOTATION, &json!(NodeRecord::default()))
    }

    fn build(&self) -> Node {
        serde_json::from_value(self.0.clone()).unwrap()
    }
}

fn span(window: TimeSpan) -> (i64, i64) {
    (window.since.as_second(), window.end().as_second())
}

/// The shutdown notice and the end of the drain's time limit, as seen at second 410 with the deadline setting `auto`.
///
/// `user` is the drainer's user name. The drainer first tried to evict at second `first`, and resumed after a pause at second
/// `resumed`.
fn at_second_410(
    node: &Builder,
    user: &str,
    first: i64,
    resumed: Option<i64>,
) -> (Option<ShutdownNotice>, Option<i64>) {
    let evidence = DrainEvidence {
        deadline: Some(DeadlineSetting::Auto),
        first_attempt: Some(at(first)),
        resumed: resumed.map(at),
        caller: drainers::of_user(user),
        ..DrainEvidence::default()
    };
    let drain = NodeDrain::of(&node.build(), &evidence, at(410)).unwrap();
    (drain.notice, drain.limit.map(|limit| span(limit).1))
}

fn two_minutes(since: i64) -> TimeSpan {
    TimeSpan {
        since: at(since),
        length: AWS_NOTICE,
    }
}

#[test]
fn marks_name_the_drainer_and_auto_takes_its_limit() {
    for (node, name, minutes) in [
        (node(), None, None),
        (node().labeled(EKS).tainted(EKS.0, "gpu"), None, None),
        (node().tainted(EKS.0, "unschedulable"), Some("eks"), Some(15)),
        (node().labeled(EKS).cordoned("eks"), Some("eks"), Some(15)),
        (node().labeled(AKS).cordoned("hcp"), Some("aks"), Some(30)),
        (node().labeled(GKE).cordoned("gke"), Some("gke"), Some(60)),
        (node().labeled(GKE).cordoned("kubectl"), Some("kubectl"), None),
        (node().labeled(GKE).cordoned("kubectl.exe"), Some("kubectl"), None),
        (node().labeled(GKE).maintained(), Some("drydock"), None),
        (node().labeled(GKE).deleted(), Some("unknown"), None),
        (node().cordoned("kured"), Some("kured"), None),
        (node().labeled(EKS).cordoned(HANDLER), Some(HANDLER), Some(5)),
        (
            node().labeled(EKS).tainted(REBOOTING, ""),
            Some("karpenter"),
            None,
        ),
        (
            node().labeled(AKS).cordoned("ca").tainted(AUTOSCALER_TAINT, "1"),
            Some("cluster-autoscaler"),
            None,
        ),
        (
            node().labeled(EKS).tainted(KARPENTER, ""),
            Some("karpenter"),
            None,
        ),
    ] {
        let mut node = node.build();
        let limit = |node: &Node, setting: &str| {
            let evidence = DrainEvidence {
                deadline: setting.parse().ok(),
                first_attempt: Some(at(500)),
                ..DrainEvidence::default()
            };
            NodeDrain::of(node, &evidence, at(600))?.limit.map(span)
        };
        for _ in ["whole", "as cached"] {
            assert_eq!(drainer_name(&node), name, "{node:?}");
            assert_eq!(limit(&node, "auto"), minutes.map(|limit| (500, 500 + limit * 60)));
            assert_eq!(limit(&node, ""), None);
            let is_fixed = drainer_of(&node).is_some_and(|drainer| !drainer.is_autoscaler());
            assert_eq!(limit(&node, "100s"), is_fixed.then_some((500, 600)), "{name:?}");
            node.metadata.managed_fields = cordon_fields(&node);
        }
    }
}

#[test]
fn the_label_of_a_driver_upgrade_is_a_mark_only_while_that_is_in_progress() {
    for (state, manager, name, end) in [
        (
            "pod-deletion-required",
            "gpu-operator",
            "nvidia-gpu-operator",
            Some(700),
        ),
        ("drain-required", "kubectl", "nvidia-gpu-operator", Some(700)),
        ("upgrade-done", "gke", "gke", Some(4000)),
        ("upgrade-required", "kubectl", "kubectl", None),
        ("upgrade-failed", "kubectl", "kubectl", None),
    ] {
        let node = node().labeled(GKE).labeled((GPU_STATE, state));
        assert!(!is_being_drained(&node.build()), "{state}");
        let node = node.cordoned(manager);
        assert_eq!(drainer_name(&node.build()), Some(name), "{state}");
        assert_eq!(at_second_410(&node, "", 400, None).1, end, "{state}");
    }
}

#[test]
fn a_setting_is_auto_or_a_duration_and_predicts_an_upgrade() {
    for text in ["", "-1m", "Auto", "15"] {
        assert!(text.parse::<DeadlineSetting>().is_err(), "{text}");
    }
    for (text, node, expected) in [
        ("auto", node().labeled(AKS), Some(1800)),
        ("auto", node(), None),
        ("1m30s", node(), Some(90)),
    ] {
        let setting: DeadlineSetting = text.parse().unwrap();
        assert_eq!(setting.to_string().parse().ok(), Some(setting));
        let limit = setting.for_upgrade_of(&node.build());
        assert_eq!(limit.map(|limit| limit.as_secs()), expected);
    }
}

#[test]
fn a_spot_label_is_a_guess_unless_the_drain_is_voluntary_and_until_the_node_outlives_it() {
    let spot = || node().labeled(SPOT);
    let reason = json!({"status": {"conditions": [{"type": "DisruptionReason", "status": "True"}]}});
    let expiring =
        |after: &str| json!({"metadata": {"creationTimestamp": at(0)}, "spec": {"expireAfter": after}});
    for (node, claim, now, expected) in [
        (spot().cordoned("handler"), None, 110, Some((105, 225))),
        (spot().cordoned("handler"), None, 225, None),
        (spot().cordoned("kubectl"), None, 110, None),
        (spot().cordoned("kops"), None, 110, None),
        (spot().labeled(EKS).cordoned("kured"), None, 110, None),
        (spot().labeled(EKS).cordoned("eksctl.exe"), None, 110, None),
        (
            spot()
                .labeled((GPU_STATE, "drain-required"))
                .cordoned("gpu-operator"),
            None,
            110,
            None,
        ),
        (spot().maintained(), None, 110, None),
        (spot().tainted(AUTOSCALER_TAINT, "100"), None, 110, None),
        (spot().tainted(EKS.0, "unschedulable"), None, 110, None),
        (spot().labeled(AKS).cordoned("handler"), None, 110, None),
        (node().cordoned("handler"), None, 110, None),
        (spot().tainted(KARPENTER, ""), None, 110, Some((105, 225))),
        (spot().tainted(KARPENTER, "").deleted(), Some(reason), 110, None),
        (
            spot().tainted(KARPENTER, "").deleted(),
            Some(expiring("100s")),
            110,
            None,
        ),
        (
            spot().tainted(KARPENTER, "").deleted(),
            Some(expiring("Never")),
            110,
            Some((100, 220)),
        ),
    ] {
        let evidence = DrainEvidence {
            node_claim: claim.as_ref().map(NodeClaim::of),
            first_attempt: Some(at(105)),
            ..DrainEvidence::default()
        };
        let notice = NodeDrain::of(&node.build(), &evidence, at(now)).unwrap().notice;
        let guess = notice.map(|notice| match notice {
            ShutdownNotice::Guessed(window) => span(window),
            ShutdownNotice::Announced(_) => panic!("nothing was announced"),
        });
        assert_eq!(guess, expected, "{} {claim:?} at {now}", node.0);
    }
}

#[test]
fn the_sign_of_a_notice_outranks_a_voluntary_drain_and_never_lapses() {
    let voluntary = || node().cordoned("kubectl");
    let karpenter = || node().tainted(KARPENTER, "").deleted();
    for (node, interrupted, expected) in [
        (voluntary().tainted(AWS_NOTICE_TAINT, "x"), None, Some((100, 220))),
        (node().tainted(AWS_NOTICE_TAINT, "x"), None, Some((105, 225))),
        (karpenter(), Some(101), Some((100, 220))),
        (karpenter(), Some(700), Some((700, 820))),
        (
            voluntary().with_event("Preempt Scheduled: soon", 95),
            None,
            Some((95, 125)),
        ),
        (voluntary().with_event("", 100), None, Some((100, 130))),
        (voluntary().with_event("Reboot Scheduled: later", 95), None, None),
    ] {
        let evidence = DrainEvidence {
            interrupted: interrupted.map(at),
            first_attempt: Some(at(105)),
            ..DrainEvidence::default()
        };
        let notice = NodeDrain::of(&node.build(), &evidence, at(900)).unwrap().notice;
        let expected = expected.map(|(since, end)| {
            let length = SignedDuration::from_secs(end - since);
            ShutdownNotice::Announced(TimeSpan {
                since: at(since),
                length,
            })
        });
        assert_eq!(notice, expected, "{}", node.0);
    }
}

#[test]
fn neither_an_early_cordon_nor_an_earlier_drain_uses_up_a_notice() {
    let spot = || node().labeled(SPOT);
    let guessed = |since| Some(ShutdownNotice::Guessed(two_minutes(since)));
    let announced = |since| Some(ShutdownNotice::Announced(two_minutes(since)));
    let tainted = || spot().cordoned(HANDLER).tainted(AWS_NOTICE_TAINT, "x");
    let upgraded = || spot().labeled(EKS).cordoned("eks");
    for (node, first, resumed, expected) in [
        (spot().cordoned(HANDLER), 400, None, (guessed(400), Some(700))),
        (spot().cordoned("other"), 400, None, (guessed(400), None)),
        (upgraded(), 100, None, (None, Some(1000))),
        (upgraded(), 100, Some(400), (guessed(400), Some(1000))),
        (tainted(), 400, None, (announced(400), Some(700))),
        (tainted(), 150, Some(400), (announced(400), Some(450))),
        // The notice's taint has no `timeAdded`. Evictions began less than two minutes after the cordon at second 100, so the
        // notice is assumed to date from the cordon.
        (tainted(), 160, None, (announced(100), Some(460))),
    ] {
        let found = at_second_410(&node, "", first, resumed);
        assert_eq!(found, expected, "{} {first} {resumed:?}", node.0);
    }
}

#[test]
fn the_termination_handler_is_known_by_its_account_whoever_has_marked_the_node() {
    let spot = || node().labeled(SPOT);
    let handler = "system:serviceaccount:kube-system:aws-node-termination-handler";
    let neighbor = "system:serviceaccount:node-termination-handler:ci";
    let guess = Some(ShutdownNotice::Guessed(two_minutes(400)));
    for (node, user, expected) in [
        (spot().cordoned("kubectl"), "admin", (None, None)),
        (spot().cordoned("kubectl"), neighbor, (None, None)),
        (spot().cordoned("kubectl"), handler, (guess, Some(700))),
        (spot().cordoned("kured"), handler, (guess, Some(700))),
        (spot().maintained(), handler, (guess, Some(700))),
        (spot().tainted(AUTOSCALER_TAINT, "100"), handler, (guess, None)),
        (spot().tainted(KARPENTER, "").deleted(), handler, (guess, None)),
        (node().cordoned("kubectl"), handler, (None, Some(700))),
    ] {
        assert_eq!(
            at_second_410(&node, user, 400, None),
            expected,
            "{} {user}",
            node.0
        );
    }
}

#[test]
fn a_drain_is_resumed_only_by_an_attempt_after_a_pause_and_after_a_whole_notice() {
    for (resumed, last, now, expected) in [
        (None, 60, 119, None),
        (None, 115, 120, None),
        (None, 90, 120, Some(120)),
        (Some(400), 410, 519, Some(400)),
        (Some(400), 410, 520, Some(520)),
    ] {
        let record = json!({"since": at(0), "until": at(1000), "last": at(last), "resumed": resumed.map(at)});
        let attempts: Attempts = serde_json::from_value(record).unwrap();
        assert_eq!(
            attempts.resumed_by(at(now)),
            expected.map(at),
            "{attempts:?} {now}"
        );
    }
}

#[test]
fn advice_of_azure_is_no_notice_and_leaves_the_node_in_service() {
    for (message, is_notice) in [
        (
            "SpotRebalanceRecommendation Advisory: Sat, 01 Aug 2026 12:00:30 GMT.",
            false,
        ),
        (
            "SpotRebalanceRecommendation Advisory: . Preemption is likely.",
            false,
        ),
        ("Freeze Scheduled: later. Preempt Scheduled: soon.", true),
        ("Preempt Started: .", true),
    ] {
        let mut node = node().with_event(message, 95);
        node.0["status"]["conditions"][0]["type"] = json!("PreemptionScheduled");
        assert_eq!(is_being_drained(&node.build()), is_notice, "{message}");
    }
}

#[test]
fn a_reboot_by_karpenter_is_a_voluntary_drain_with_a_limit_of_its_own() {
    let node = node().labeled(SPOT).tainted(REBOOTING, "").build();
    let period = json!({"karpenter.sh/reboot-termination-grace-period": "10m0s"});
    for (metadata, expected) in [
        (json!({"annotations": period}), Some((90, 690))),
        (json!({}), None),
        (
            json!({"annotations": period, "deletionTimestamp": at(100)}),
            Some((100, 3700)),
        ),
    ] {
        let conditions = ["DisruptionReason", "Rebooting"]
            .map(|name| json!({"type": name, "status": "True", "lastTransitionTime": at(90)}));
        let claim = json!({"metadata": metadata, "spec": {"terminationGracePeriod": "1h"}, "status": {"conditions": conditions}});
        let evidence = DrainEvidence {
            node_claim: Some(NodeClaim::of(&claim)),
            ..DrainEvidence::default()
        };
        let drain = NodeDrain::of(&node, &evidence, at(110)).unwrap();
        assert_eq!((drain.limit.map(span), drain.notice), (expected, None), "{claim}");
    }
    assert!(!is_called_off(&node, "karpenter"));
}

#[test]
fn only_the_taints_of_the_table_are_those_of_drainers() {
    for (key, value, expected) in [
        (REBOOTING, "", true),
        (AUTOSCALER_TAINT, "100", true),
        (EKS.0, "unschedulable", true),
        (EKS.0, "gpu", false),
        ("dedicated", "", false),
    ] {
        let node = node().tainted(key, value).build();
        assert_eq!(
            is_drainer_taint(signs::taint(&node, key).unwrap()),
            expected,
            "{key}={value}"
        );
    }
}

#[test]
fn autoscalers_have_limits_of_their_own() {
    let end = json!({"karpenter.sh/nodeclaim-termination-timestamp": at(600)});
    let period = json!({"terminationGracePeriod": "1h0m0s"});
    for (claim, expected) in [
        (
            json!({"metadata": {"deletionTimestamp": at(90)}, "spec": period}),
            Some((90, 3690)),
        ),
        (json!({"spec": period}), Some((100, 3700))),
        (
            json!({"metadata": {"annotations": end}, "spec": period}),
            Some((100, 600)),
        ),
        (json!({"spec": {}}), None),
    ] {
        let evidence = DrainEvidence {
            node_claim: Some(NodeClaim::of(&claim)),
            ..DrainEvidence::default()
        };
        let drain = NodeDrain::of(
            &node().tainted(KARPENTER, "").deleted().build(),
            &evidence,
            at(110),
        );
        assert_eq!(drain.unwrap().limit.map(span), expected, "{claim}");
    }
    let scaled_down = node().tainted(AUTOSCALER_TAINT, "90").build();
    let drain = NodeDrain::of(&scaled_down, &DrainEvidence::default(), at(110)).unwrap();
    assert_eq!(
        (drain.limit, drain.postponement.map(span)),
        (None, Some((90, 210)))
    );
}

#[test]
fn the_drain_of_an_autoscaler_ends_with_its_taint_and_any_other_with_the_last_mark() {
    for (node, drainer, expected) in [
        (node(), "kubectl", true),
        (node().cordoned("kured"), "kubectl", false),
        (node().cordoned("kubectl"), "karpenter", true),
        (
            node().tainted(KARPENTER, "").tainted(AUTOSCALER_TAINT, "1"),
            "cluster-autoscaler",
            false,
        ),
    ] {
        assert_eq!(is_called_off(&node.build(), drainer), expected, "{drainer}");
    }
}

#[test]
fn a_node_alone_dates_its_drain_by_the_mark_of_its_drainer() {
    for (node, expected) in [
        (node(), None),
        (node().cordoned("kubectl"), Some(100)),
        (node().cordoned("ca").tainted(AUTOSCALER_TAINT, "90"), Some(90)),
        (node().cordoned("kubectl").tainted(KARPENTER, ""), None),
        (node().tainted(KARPENTER, "").deleted(), Some(100)),
    ] {
        assert_eq!(signaled_at(&node.build()), expected.map(at), "{}", node.0);
    }
}

#[test]
fn only_a_mark_after_the_pod_begins_another_drain() {
    for (node, created, expected) in [
        (node(), 100, false),
        (node().cordoned("kubectl"), 100, true),
        (node().cordoned("kubectl"), 101, false),
        (node().tainted(AUTOSCALER_TAINT, "100"), 100, true),
        (node().tainted(AUTOSCALER_TAINT, "99"), 100, false),
        (node().tainted(AUTOSCALER_TAINT, "soon"), 100, true),
    ] {
        assert_eq!(
            is_cordoned_or_tainted_after(&node.build(), Some(at(created))),
            expected,
            "{}",
            node.0
        );
    }
}

#[test]
fn a_time_in_the_far_future_dates_neither_a_drain_nor_a_notice() {
    let record = json!({"admin": {"since": at(400), "until": at(1000)}});
    let mut node = node()
        .cordoned("kubectl")
        .tainted(AWS_NOTICE_TAINT, "")
        .annotated(BRIDGED_DRAIN_ANNOTATION, &record);
    node.0["metadata"]["managedFields"][1]["time"] = json!(at(1_000_000));
    node.0["spec"]["taints"][0]["timeAdded"] = json!(at(1_000_000));
    assert_eq!(Attempts::all(&node.build(), at(410)).len(), 1);
    let (notice, _) = at_second_410(&node, "admin", 400, None);
    assert_eq!(notice, Some(ShutdownNotice::Announced(two_minutes(400))));
    let drain = NodeDrain::of(&node.build(), &DrainEvidence::default(), at(410));
    assert_eq!(drain.unwrap().since, at(410));
}

#[test]
fn attempts_expire_and_do_not_outlast_their_cordon() {
    for (since, now, expected) in [(90, 999, 1), (90, 1000, 0), (69, 200, 0)] {
        let record = json!({"admin": {"since": at(since), "until": at(1000)}});
        let node = node()
            .cordoned("kubectl")
            .annotated(BRIDGED_DRAIN_ANNOTATION, &record);
        assert_eq!(
            Attempts::all(&node.build(), at(now)).len(),
            expected,
            "{since} {now}"
        );
    }
}

#[test]
fn the_time_of_a_drain_binds_no_maintenance_unless_the_machine_vanishes() {
    let (bridge, maintenance) = (EVICTION_BRIDGE_REQUESTER, NODE_MAINTENANCE_REQUESTER);
    for (requesters, notice, expected) in [
        (vec![bridge], None, Some(at(100))),
        (vec![bridge, maintenance], None, None),
        (vec![bridge, maintenance], Some(at(0)), Some(at(100))),
        (vec!["other.example.com"], None, None),
    ] {
        let note = json!({"by": "admin", "deadline": at(100), "notice": notice}).to_string();
        let requesters: Vec<_> = requesters.iter().map(|name| json!({"name": name})).collect();
        let request: EvictionRequest = serde_json::from_value(json!({
            "metadata": {"annotations": {EVICTION_BRIDGE_ANNOTATION: note}}, "spec": {"requesters": requesters},
        }))
        .unwrap();
        assert_eq!(deadlines::deadline(&request), expected, "{requesters:?}");
        assert_eq!(deadlines::surge_deadline(&request), expected);
    }
}

#[test]
fn the_controller_evicts_for_a_retrying_caller_only_what_was_prepared_and_has_not_failed_since() {
    let (surge, hook) = ("deployment.apps.k8s.io", "db.hook.drydock");
    let none = json!({});
    for (note, order, gave_up, is_detached, expected) in [
        (&none, vec![surge], None, true, (false, false)),
        (&none, vec![surge], None, false, (false, true)),
        (&none, vec![], None, false, (false, true)),
        (&none, vec![hook], None, false, (false, false)),
        (&none, vec![hook], Some(hook), false, (true, true)),
        (&none, vec![surge, hook], Some(surge), false, (true, true)),
        (
            &json!({"askedAfter": surge}),
            vec![surge, hook],
            Some(surge),
            false,
            (false, false),
        ),
        (
            &json!({"asksOnce": true}),
            vec![surge],
            Some(surge),
            false,
            (false, false),
        ),
    ] {
        let order: Vec<_> = order.iter().map(|name| json!({"name": name})).collect();
        let mut request = json!({
            "metadata": {"annotations": {EVICTION_BRIDGE_ANNOTATION: note.to_string()}},
            "spec": {"requesters": [{"name": EVICTION_BRIDGE_REQUESTER}]}, "status": {"targetInterceptors": order},
        });
        if let Some(names) = gave_up {
            request["metadata"]["annotations"][deadlines::GAVE_UP_ANNOTATION] =
                json!(deadlines::with_give_up(None, names));
        }
        let mut request: EvictionRequest = serde_json::from_value(request).unwrap();
        let judge = |request: &EvictionRequest| {
            (
                deadlines::awaits_caller(request),
                deadlines::is_left_to_caller(request, is_detached),
            )
        };
        assert_eq!(judge(&request), expected, "{note} {order:?} {gave_up:?}");
        let other = serde_json::from_value(json!({"name": NODE_MAINTENANCE_REQUESTER})).unwrap();
        request.spec.requesters.push(other);
        assert_eq!(
            judge(&request),
            (false, false),
            "another requester wants it in any case"
        );
    }
}
