//! Tests stored objects with values that Rust's types and `serde_json` do not take as they are.

use drydock_storage::{Key, Transaction};

use super::drain_options::MAINTENANCES;
use super::*;

const RESERVED_KEY: &str = "$serde_json::private::RawValue";

fn targets(key: &str) -> Value {
    json!([{"podType": "Default", "podPriority": 1, "podSelector": {"matchLabels": {key: "a"}}}])
}

#[tokio::test]
async fn a_selector_in_the_status_of_a_maintenance_is_validated() {
    let served = Served::new().await;
    served.create(&MAINTENANCES, 1).await;
    for (key, code) in [(RESERVED_KEY, 422), ("app", 200)] {
        for status in [
            json!({"drainStatus": {"reachedDrainTargets": targets(key)}}),
            json!({"nodeStatuses": [{"nodeRef": {"name": "a"}, "drainTargets": targets(key)}]}),
        ] {
            let line = format!("PATCH {}/status", MAINTENANCES.item(1));
            served
                .send(&line, &json!({"status": status}))
                .await
                .bytes(code)
                .await;
        }
    }
}

#[tokio::test]
async fn a_stored_object_with_the_reserved_key_can_be_read_changed_and_deleted() {
    let mut object = Served::new().await.create(&MAINTENANCES, 1).await;
    object["metadata"]
        .as_object_mut()
        .unwrap()
        .remove("resourceVersion");
    object["status"] = json!({"drainStatus": {"reachedDrainTargets": targets(RESERVED_KEY)}});
    let resource = MAINTENANCES.registration.resource(&Arc::default()).unwrap();
    let name = (MAINTENANCES.name)(1);
    let key = Key::new("coordination.k8s.io", MAINTENANCES.kind.plural, "", &name).unwrap();
    let store = MemoryStore::new();
    let create = Transaction::create(key, resource.encode(&object).unwrap());
    store.transact(create).await.unwrap();
    let served = Served::over(store);
    served.ready().await;

    let table = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
    let listed = served
        .send_with(&format!("GET {}", MAINTENANCES.path), &table, "")
        .await;
    assert!(listed.text(200).await.contains(&name));
    let (item, change) = (MAINTENANCES.item(1), json!({"status": {"selectedNodes": 1}}));
    let changed = served.send(&format!("PATCH {item}/status"), &change).await;
    assert!(changed.text(200).await.contains(RESERVED_KEY));
    served
        .send(&format!("DELETE {item}"), &Value::Null)
        .await
        .bytes(200)
        .await;
}

#[tokio::test]
async fn a_hook_that_was_last_changed_in_the_year_9999_does_not_fail_requests() {
    let served = Served::new().await;
    let pod = json!({"metadata": {"name": "web-1", "uid": (REQUESTS.name)(1)}});
    served.host.pods.lock().unwrap().insert("web-1".to_owned(), pod);
    let mut managers = served.create(&HOOKS, 1).await["metadata"]["managedFields"].take();
    managers[0]["manager"] = json!("other");
    managers[0]["time"] = json!("9999-12-31T23:59:59Z");
    let patch = json!({"metadata": {"managedFields": managers, "labels": {"new": "label"}}});
    let hook = served.send(&format!("PATCH {}", HOOKS.item(1)), &patch).await;
    assert!(hook.text(200).await.contains("9999-12-31"));

    let request = json!({
        "apiVersion": "coordination.k8s.io/v1alpha1", "kind": "EvictionRequest", "metadata": {"name": (REQUESTS.name)(1)},
        "spec": {"target": {"podRef": {"name": "web-1", "uid": (REQUESTS.name)(1)}}, "requesters": [{"name": "a.example.com"}]},
    });
    let line = format!("POST {}", REQUESTS.path.replace("v1alpha3", "v1alpha1"));
    served.send(&line, &request).await.bytes(201).await;
}
