//! Tests the opt-ins that leave the workload's object alone: `--surge-workloads`, and the annotation of the pod.

use drydock_drain::surge::SurgeOptIn;

use super::*;

fn lookup(cluster: &Arc<WorkloadCaches>) -> WorkloadLookup {
    let lookup = WorkloadLookup::default();
    lookup.read_from(cluster);
    lookup
}

#[tokio::test]
async fn an_entry_or_the_pods_annotation_brings_a_surge_behind_the_guards() {
    let operated = json!({"deployments": {"web": {"metadata": owned_by("Shop", "shop")}}});
    for (listed, on_pod, expected) in [
        ("shop/web", json!({}), Some(SurgeOptIn::Listed)),
        ("s*/*", json!({}), Some(SurgeOptIn::Listed)),
        ("shop/web-a,shop/shop,other/web", json!({}), None),
        ("shop/web", annotated("false"), None),
        ("shop/web", annotated("no"), None),
        ("", annotated("always"), Some(SurgeOptIn::Pod)),
    ] {
        let change = json!({"listed": listed, "pods": {"old": {"metadata": on_pod}}});
        let cluster = cluster(web(true), &[&change, &operated]);
        let pod = cluster.context.stores.pods.get("shop", "old").unwrap();
        assert_eq!(lookup(&cluster).opt_in(&pod), expected, "{change}");
        assert_eq!(
            lookup(&cluster).may_have_opted_in(&pod),
            expected.is_some(),
            "{change}"
        );
        assert_eq!(
            adds_pod(&deployment::INTERCEPTOR, &cluster),
            expected.is_some(),
            "{change}"
        );
        let writer = super::cluster(web(false), &[&change]);
        assert!(!adds_pod(&deployment::INTERCEPTOR, &writer), "{change}");
    }
}

#[tokio::test]
async fn the_bridge_suspects_an_opt_in_only_where_a_cached_object_matches() {
    let without_pod = json!({"pods": {"old": null}});
    let without_owners = json!({
        "deployments": {"web": null}, "replicasets": {"web-a": null},
        "pods": {"old": {"metadata": {"labels": {"pod-template-hash": "a"}}}},
    });
    for lag in [without_pod, without_owners] {
        for (listed, expected) in [("*/web", true), ("*/other", false)] {
            let cluster = cluster(web(true), &[&lag, &json!({"listed": listed})]);
            assert_eq!(lookup(&cluster).has_opt_in("shop"), expected, "{listed} {lag}");
        }
    }
}

#[tokio::test]
async fn a_stateful_set_follows_its_pods_annotation_but_no_entry() {
    for (on_set, on_pod, expected) in [
        (json!({}), json!({}), false),
        (json!({}), annotated("true"), true),
        (annotated("true"), annotated("false"), false),
    ] {
        let objects = json!({
            "listed": "*/*",
            "statefulsets": {"db": {"metadata": on_set, "spec": {}}},
            "pods": {"db-0": pod_of_owner("StatefulSet", "db")},
        });
        let cluster = cluster(objects, &[&json!({"pods": {"db-0": {"metadata": on_pod}}})]);
        let pod = cluster.context.stores.pods.get("shop", "db-0").unwrap();
        assert_eq!((statefulset::INTERCEPTOR.applies)(&cluster, &pod), expected);
    }
}
