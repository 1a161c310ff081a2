//! Objects with the extreme values that the API allows, and objects that cannot be decoded.

use drydock_analysis::preflight::check::UpgradeOutcome;
use drydock_client::evictionhook::EvictionHook;
use drydock_client::evictioninterceptor::EvictionInterceptor;
use drydock_client::evictionrequest::EvictionRequest;
use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_drain::surge::ArgoRollout;
use k8s_openapi::api::admissionregistration::v1 as admission;
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;

use super::*;
use crate::connection::api::ApiKind;
use crate::testing::odd_values::{few, one_at_a_time};

const NEVER: &str = "9999-12-31T23:59:59Z";

/// Two namespaces, each with a workload that no drain harms.
fn two_tenants() -> Objects {
    let mut all = three_nodes();
    for name in ["shop/web", "tenant/web"] {
        all.workload("Deployment", name, "ab", json!({}), &json!({}));
        all.pdb(name, 2, 1);
    }
    all
}

fn outcome(forecast: &Forecast, namespace: &str) -> UpgradeOutcome {
    let mut workloads = forecast.upgrade.workloads.iter();
    workloads.find(|one| one.namespace == namespace).unwrap().drydock
}

/// The forecasts for the cluster, and for its dumps in JSON and YAML.
async fn forecasts(all: &Objects) -> [Forecast; 3] {
    let mut yaml = String::new();
    for item in all.dump()["items"].as_array().unwrap() {
        yaml.push_str("---");
        block_yaml(item, 0, &mut yaml);
        yaml.push('\n');
    }
    [
        all.check(None, |_| false).await.unwrap(),
        check_file(&all.dump().to_string(), "").await.unwrap(),
        check_file(&yaml, "").await.unwrap(),
    ]
}

/// Writes maps in block style at any depth, as kubectl does.
fn block_yaml(value: &Value, indent: usize, out: &mut String) {
    match value.as_object().filter(|members| !members.is_empty()) {
        None => out.extend([" ", &value.to_string()]),
        Some(members) => {
            for (key, member) in members {
                out.extend(["\n", &" ".repeat(indent), key, ":"]);
                block_yaml(member, indent + 2, out);
            }
        }
    }
}

#[test]
fn odd_objects_are_judged_like_ordinary_ones() {
    // The stack of a program's main thread. Unoptimized, the YAML parser needs more than a test's to reach its limit of nesting.
    let thread = std::thread::Builder::new().stack_size(8 << 20);
    thread
        .spawn(compare_odd_objects_with_ordinary_ones)
        .unwrap()
        .join()
        .unwrap();
}

#[tokio::main(flavor = "current_thread")]
async fn compare_odd_objects_with_ordinary_ones() {
    let mut all = two_tenants();
    let expected = forecasts(&all).await.map(|forecast| json!(forecast));
    for resource in ["pods", "deployments", "poddisruptionbudgets", "nodes"] {
        all.0[resource][1]["metadata"]["managedFields"] = json!([{"time": NEVER}]);
    }
    let deep = (0..150).fold(json!(1), |inner, _| Value::from_iter([("a", inner)]));
    let volumes = json!([{"csi": {"volumeAttributes": {"$serde_json::private::RawValue": "a"}}}]);
    all.0["pods"][0]["spec"]["volumes"] = volumes.clone();
    all.0["deployments"][0]["spec"]["template"] =
        json!({"metadata": {"creationTimestamp": NEVER}, "spec": {"volumes": volumes}});
    all.0["deployments"][0]["spec"]["newField"] = deep;
    for (forecast, expected) in forecasts(&all).await.iter().zip(expected) {
        assert_eq!(json!(forecast), expected);
    }
}

#[tokio::test]
async fn nothing_that_depends_on_an_unreadable_object_is_unharmed() {
    for (resource, index, field, name) in [
        (
            "poddisruptionbudgets",
            1,
            "minAvailable",
            "PodDisruptionBudget tenant/web",
        ),
        ("pods", 2, "priority", "Pod tenant/web-0"),
    ] {
        let mut all = two_tenants();
        all.0[resource][index]["metadata"]["uid"] = json!("1");
        all.0[resource][index]["spec"][field] = json!(["hunter2"]);
        for forecast in forecasts(&all).await {
            assert_eq!(outcome(&forecast, "shop"), UpgradeOutcome::Unharmed);
            assert_ne!(outcome(&forecast, "tenant"), UpgradeOutcome::Unharmed);
            let summary = forecast.summary(Detail::Wide).render(1000, Colour::Off);
            assert!(
                summary.contains(&format!("{name} cannot be decoded")),
                "{summary}"
            );
        }
    }
}

/// Which of the generated objects `check` judges. All of them are listed in either case.
#[derive(Clone, Copy)]
enum Judged {
    Few,
    All,
}

/// Checks a dump with odd objects of one kind, and returns the kind. `ordinary` is what the kind has in `tenant`.
async fn check_kind<K: ApiKind>(judged: Judged) -> String {
    let all = two_tenants();
    let mut items = all.dump()["items"].take().as_array().unwrap().clone();
    let of_tenant = |item: &&Value| item["metadata"]["namespace"] == "tenant";
    let tenant: Vec<Value> = items.iter().filter(of_tenant).cloned().collect();
    let ordinary = tenant
        .iter()
        .chain(&items)
        .find(|item| item["kind"] == *K::kind(&()))
        .cloned();
    let ordinary = ordinary.unwrap_or_else(
        || json!({"apiVersion": K::api_version(&()), "kind": K::kind(&()), "metadata": {"name": "web"}}),
    );

    let singles = one_at_a_time::<K>(&ordinary);
    let (count, list) = (singles.len(), json!({"items": singles}));
    let session = mock::session(move |_| (200, list.clone()));
    let listed = session
        .list_trimmed::<K, K>(None, &ListParams::default(), Some)
        .await;
    assert_eq!(
        (listed.unwrap().len(), session.unreadable().first()),
        (count, None)
    );

    let odd_objects = match judged {
        Judged::Few => few::<K>(&ordinary),
        Judged::All => singles,
    };
    for (number, odd) in odd_objects.into_iter().enumerate() {
        let others = tenant.iter().filter(|item| item["kind"] != odd["kind"]).cloned();
        for mut item in others.collect::<Vec<_>>().into_iter().chain([odd]) {
            let key = if item["kind"] == "Node" {
                "name"
            } else {
                "namespace"
            };
            item["metadata"][key] = json!(format!("odd-{number}"));
            items.push(item);
        }
    }
    let dump = json!({"apiVersion": "v1", "items": items, "kind": "List"});
    let forecast = check_file(&dump.to_string(), "").await.unwrap();
    assert!(
        !forecast.not_checked.to_string().contains("decoded"),
        "{}",
        forecast.not_checked
    );
    forecast.summary(Detail::Wide).render(100, Colour::Off);
    K::kind(&()).into_owned()
}

#[tokio::test]
async fn no_extreme_value_fails_a_list_or_a_check() {
    check_every_kind(Judged::Few).await;
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn no_single_extreme_value_fails_a_check() {
    check_every_kind(Judged::All).await;
}

async fn check_every_kind(judged: Judged) {
    macro_rules! check_kinds {
        ($($kind:ty),*) => {[$(Box::pin(check_kind::<$kind>(judged)).await),*]};
    }
    let tested = check_kinds!(
        core::Pod,
        core::Node,
        core::Namespace,
        core::Service,
        core::PersistentVolumeClaim,
        core::PersistentVolume,
        core::ResourceQuota,
        core::LimitRange,
        PodDisruptionBudget,
        Deployment,
        StatefulSet,
        HorizontalPodAutoscaler,
        admission::ValidatingWebhookConfiguration,
        admission::MutatingWebhookConfiguration,
        APIService,
        Lease,
        ArgoRollout,
        EvictionHook,
        EvictionInterceptor,
        EvictionRequest,
        NodeMaintenance
    );
    for known in &*crate::files::dump::kinds::KNOWN {
        assert!(
            tested.contains(&known.resource.kind),
            "{} is not tested",
            known.resource.kind
        );
    }
}
