//! Tests of how the summary counts and explains the outcomes.

use super::*;

/// The summary with single spaces, so that the table's rows can be compared.
fn words(forecast: &Forecast) -> String {
    let text = forecast.summary(Detail::Brief).render(999, Colour::Off);
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

async fn without_bridge(mut objects: Objects) -> Forecast {
    objects.0[DRYDOCK] = json!({"resources": []});
    objects
        .check(None, |path| path.contains("/drydock-system/"))
        .await
        .unwrap()
}

#[tokio::test]
async fn a_workload_that_may_block_is_also_counted_as_going_down() {
    let mut objects = three_nodes();
    let tolerant = json!({"tolerations": [{"operator": "Exists"}]});
    objects.workload("StatefulSet", "shop/db", "a", json!({}), &tolerant);
    let text = words(&objects.check(None, |_| false).await.unwrap());
    assert!(
        text.contains("go down 1 1 ") && !text.contains("may block"),
        "{text}"
    );
    let text = words(&without_bridge(objects).await);
    for expected in [
        "may block a drain 0 1 ",
        "go down 1 1 ",
        "go down with or without Drydock",
    ] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
}

#[tokio::test]
async fn an_outage_that_remains_possible_is_not_listed_as_prevented() {
    for (scheduler, is_prevented) in [("default-scheduler", true), ("batch", false)] {
        let mut objects = three_nodes();
        objects.workload(
            "Deployment",
            "shop/web",
            "a",
            json!({}),
            &json!({"schedulerName": scheduler}),
        );
        objects.opt_in();
        let mut forecast = objects.check(None, |_| false).await.unwrap();
        forecast.installation = InstallationState::Bridged;
        assert_eq!(words(&forecast).contains("only without Drydock"), is_prevented);
    }
}

#[tokio::test]
async fn each_cause_of_a_block_is_named() {
    let mut objects = three_nodes();
    objects.workload("Pod", "shop/tool", "a", json!({}), &json!({}));
    objects.pdb("shop/tool", 1, 1);
    let text = words(&without_bridge(objects).await);
    for expected in ["--unmanaged-pods", "(PDB tool)", "go down 0 0 "] {
        assert_eq!(text.matches(expected).count(), 1, "{expected}: {text}");
    }
}

#[tokio::test]
async fn the_note_about_autoscalers_needs_a_sign_of_one() {
    let mut plain = three_nodes();
    plain.workload("Deployment", "shop/web", "a", json!({}), &json!({}));
    plain.pdb("shop/web", 1, 1);
    let (mut managed, mut installed) = (plain.clone(), plain.clone());
    managed.0["nodes"][2]["metadata"]["labels"] = json!({"karpenter.sh/nodepool": "default"});
    installed.workload(
        "Deployment",
        "kube-system/cluster-autoscaler",
        "b",
        json!({}),
        &json!({}),
    );
    for (objects, has_note) in [(plain, false), (managed, true), (installed, true)] {
        let forecast = objects.check(None, |_| false).await.unwrap();
        for text in [words(&forecast), json!(forecast).to_string()] {
            assert_eq!(text.contains("cannot help there"), has_note, "{text}");
        }
    }
}

#[tokio::test]
async fn a_data_store_is_not_advised_to_opt_in_and_its_surge_is_a_warning() {
    let mut objects = three_nodes();
    let redis = json!({"containers": [{"ports": [{"containerPort": 6379}]}]});
    objects.workload(
        "Deployment",
        "shop/redis",
        "a",
        json!({"template": {"spec": redis}}),
        &redis,
    );
    let text = words(&objects.check(None, |_| false).await.unwrap());
    assert!(
        text.contains("no opt-in is proposed, since the workload looks like a data store"),
        "{text}"
    );
    assert!(!text.contains("surge=true"), "{text}");
    objects.opt_in();
    let text = words(&objects.check(None, |_| false).await.unwrap());
    assert!(
        text.contains("Warnings a surged workload looks like a data store"),
        "{text}"
    );
    assert!(!text.contains("Drydock prevents this"), "{text}");
}

#[tokio::test]
async fn workloads_with_empty_dirs_are_counted_and_their_volumes_named() {
    let mut objects = three_nodes();
    let with = |name: &str| {
        let volumes = json!([{"name": name, "emptyDir": {}}, {"name": "unused", "emptyDir": {}}]);
        json!({"volumes": volumes, "containers": [{"volumeMounts": [{"name": name, "mountPath": "/tmp"}]}]})
    };
    objects.workload("Deployment", "shop/web", "ab", json!({}), &with("tmp"));
    objects.workload("Deployment", "shop/api", "a", json!({}), &with("istio-envoy"));
    objects.workload("DaemonSet", "shop/agent", "abc", json!({}), &with("spool"));
    for forecast in [
        objects.check(None, |_| false).await.unwrap(),
        without_bridge(objects).await,
    ] {
        let text = words(&forecast);
        assert!(
            text.contains("emptyDir volumes: 2. ") && text.contains("own drain at 1 of them"),
            "{text}"
        );
        let wide = forecast.summary(Detail::Wide).render(999, Colour::Off);
        for text in [wide, json!(forecast).to_string()] {
            assert!(
                text.contains("lost: tmp") && text.contains("istio-envoy (disposable)"),
                "{text}"
            );
        }
    }
}
