//! Tests the feedback on likely mistakes in EvictionHooks and NodeRollouts, such as a setting that would have no effect. The
//! warning or error names the field.

use super::*;
use crate::host::NodeMetadata;
use crate::registry::noderollout;

const ROLLOUTS: Sample = Sample::new(
    &noderollout::REGISTRATION,
    "/apis/coordination.k8s.io/v1alpha3/noderollouts",
);
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

fn with(sample: &Sample, n: usize, fields: &Value) -> Value {
    let mut object = sample.object(n);
    let spec = object["spec"].as_object_mut().unwrap();
    spec.extend(fields.as_object().unwrap().clone());
    object
}

async fn apply(served: &Served, sample: &Sample, n: usize, object: &Value) -> Answer {
    let line = format!("PATCH {}?fieldManager=test", sample.item(n));
    let headers = [("content-type", "application/apply-patch+yaml")];
    served.send_with(&line, &headers, object.to_string()).await
}

/// Asserts that the response has the status `code`, and returns the field that each of its warnings names.
async fn warned(answer: Answer, code: u16) -> Vec<String> {
    let fields = answer
        .warnings
        .iter()
        .map(|one| one.split(':').next().unwrap().to_owned());
    let fields = fields.collect();
    answer.json(code).await;
    fields
}

#[tokio::test]
async fn a_null_is_named_however_the_manifest_is_sent() {
    let served = Served::new().await;
    for (sample, fields, pruned, path) in [
        (
            &ROLLOUTS,
            json!({"action": {"reboot": null, "external": {}}}),
            json!({"action": {"external": {}}}),
            "spec.action.reboot",
        ),
        (
            &HOOKS,
            json!({"wait": null, "group": {}}),
            json!({"group": {}}),
            "spec.wait",
        ),
    ] {
        let post = format!("POST {}", sample.path);
        let created = served.send(&post, &with(sample, 1, &fields)).await;
        assert_eq!(warned(created, 201).await, [path]);
        let applied = apply(&served, sample, 2, &with(sample, 2, &fields)).await;
        assert_eq!(warned(applied, 201).await, [path]);

        let metadata = json!({"annotations": {LAST_APPLIED: with(sample, 3, &fields).to_string()}});
        let mut by_kubectl = with(sample, 3, &pruned);
        by_kubectl["metadata"]["annotations"] = metadata["annotations"].clone();
        assert_eq!(warned(served.send(&post, &by_kubectl).await, 201).await, [path]);
        let patch = format!("PATCH {}", sample.item(1));
        let patched = served.send(&patch, &json!({"metadata": metadata})).await;
        assert_eq!(warned(patched, 200).await, [path]);
        let labeled = served
            .send(&patch, &json!({"metadata": {"labels": {"a": "b"}}}))
            .await;
        assert_eq!(warned(labeled, 200).await, [""; 0]);
    }
}

#[tokio::test]
async fn a_rollout_with_a_null_action_is_not_created_however_the_manifest_is_sent() {
    let served = Served::new().await;
    let post = format!("POST {}", ROLLOUTS.path);
    for (action, path) in [
        (json!({"reboot": null}), "spec.action.reboot"),
        (json!({"job": null}), "spec.action.job"),
        (json!({"external": null}), "spec.action.external"),
        (json!(null), "spec.action"),
    ] {
        let manifest = with(&ROLLOUTS, 1, &json!({"action": action}));
        let mut by_kubectl = with(&ROLLOUTS, 1, &json!({"action": {}}));
        by_kubectl["metadata"]["annotations"] = json!({LAST_APPLIED: manifest.to_string()});
        for sent in [manifest, by_kubectl] {
            for answer in [
                served.send(&post, &sent).await,
                apply(&served, &ROLLOUTS, 1, &sent).await,
            ] {
                let cause = &answer.json(422).await["details"]["causes"][0];
                assert_eq!(cause["field"], path);
                assert!(cause["message"].as_str().unwrap().ends_with("reboot: {}"));
            }
        }
    }
}

#[tokio::test]
async fn a_stored_rollout_with_a_null_action_can_be_restored_paused_and_deleted() {
    let served = Served::new().await;
    let manifest = with(&ROLLOUTS, 1, &json!({"action": {"reboot": null}}));
    let mut backup = with(
        &ROLLOUTS,
        1,
        &json!({"action": {"external": {"until": "Completed"}}}),
    );
    backup["metadata"]["annotations"] = json!({LAST_APPLIED: manifest.to_string()});
    apply(&served, &ROLLOUTS, 1, &backup).await.json(201).await;
    let item = ROLLOUTS.item(1);
    let pause = json!({"spec": {"paused": true}});
    let mut paused = served
        .send(&format!("PATCH {item}"), &pause)
        .await
        .json(200)
        .await;
    paused["spec"]["action"] = json!({"reboot": null});
    served.send(&format!("PUT {item}"), &paused).await.json(200).await;
    apply(&served, &ROLLOUTS, 1, &manifest).await.json(200).await;
    served
        .send(&format!("DELETE {item}"), &Value::Null)
        .await
        .json(200)
        .await;
}

#[tokio::test]
async fn mistakes_in_valid_fields_are_named_on_create_and_on_update() {
    let served = Served::new().await;
    let node = |name: &str, key: &str| NodeMetadata {
        name: name.to_owned(),
        labels: [(key.to_owned(), "a".to_owned())].into(),
    };
    *served.host.nodes.lock().unwrap() = [node("one", "rack"), node("two", "pool")].into();
    let gate = json!({"name": "a", "when": "Before", "expression": "node.metadata.labels.frozen != true"});
    let cases: [(&Sample, Value, &[&str]); 8] = [
        (
            &HOOKS,
            json!({"group": {"topologyKey": "rack"}, "timeoutSeconds": 3599}),
            &[],
        ),
        (
            &HOOKS,
            json!({"group": {"topologyKey": "zone"}}),
            &["spec.group.topologyKey"],
        ),
        (
            &HOOKS,
            json!({"when": "pod.metadata.?lables.hasValue()"}),
            &["spec.when"],
        ),
        (
            &HOOKS,
            json!({"wait": {"until": "pod.metadata.labels.idle == true"}}),
            &["spec.wait.until"],
        ),
        (&HOOKS, json!({"timeoutSeconds": 3600}), &["spec.timeoutSeconds"]),
        (&ROLLOUTS, json!({"topologyKey": "rack"}), &[]),
        (&ROLLOUTS, json!({"topologyKey": "zone"}), &["spec.topologyKey"]),
        (&ROLLOUTS, json!({"gates": [gate]}), &["spec.gates[0].expression"]),
    ];
    for (n, (sample, fields, expected)) in cases.into_iter().enumerate() {
        let created = served
            .send(&format!("POST {}", sample.path), &with(sample, n, &fields))
            .await;
        assert_eq!(warned(created, 201).await, expected, "{fields}");
        served.create(sample, n + 100).await;
        let patch = format!("PATCH {}", sample.item(n + 100));
        let patched = served.send(&patch, &json!({"spec": fields})).await;
        assert_eq!(warned(patched, 200).await, expected, "{fields}");
    }
}

#[tokio::test]
async fn a_port_number_is_rejected_with_the_advice_to_name_it() {
    let served = Served::new().await;
    served.create(&HOOKS, 1).await;
    let fields = json!({"wait": null, "http": {"port": 8080}});
    let hook = with(&HOOKS, 2, &fields);
    for answer in [
        served.send(&format!("POST {}", HOOKS.path), &hook).await,
        served
            .send(&format!("PATCH {}", HOOKS.item(1)), &json!({"spec": fields}))
            .await,
        apply(&served, &HOOKS, 2, &hook).await,
    ] {
        let cause = &answer.json(422).await["details"]["causes"][0];
        assert_eq!(cause["field"], "spec.http.port");
        assert!(
            cause["message"]
                .as_str()
                .unwrap()
                .contains("name of a container port")
        );
    }
}
