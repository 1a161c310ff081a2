use std::fmt::Debug;
use std::sync::{Arc, Mutex};

use futures_util::StreamExt as _;
use k8s_openapi::api::admissionregistration::v1 as admission;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Event as KubeEvent, Namespace, Node, Pod, Secret, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::api::{ApiResource, DynamicObject, ListParams, PartialObjectMeta, Patch, PatchParams, PostParams};
use kube::client::Body;
use kube::runtime::watcher::{Config, Event};
use kube::{Client, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::repair::repair;
use super::*;

mod faults;

const NEVER: &str = "9999-12-31T23:59:59Z";

/// The requests that a mock has received, each as `METHOD URI BODY`.
type Received = Arc<Mutex<Vec<String>>>;

/// A client of a server that gives these responses in turn, and then none. It sends a NUL as a byte that is invalid in UTF-8.
fn server(responses: impl IntoIterator<Item = (u16, String)>) -> (Client, Received) {
    let (mut responses, received) = (Vec::from_iter(responses).into_iter(), Received::default());
    let requests = Arc::clone(&received);
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let (response, requests) = (responses.next(), Arc::clone(&requests));
        async move {
            let (head, body) = request.into_parts();
            let body = body.collect_bytes().await.unwrap();
            let request = format!("{} {} {}", head.method, head.uri, String::from_utf8_lossy(&body));
            requests.lock().unwrap().push(request);
            let Some((code, body)) = response else {
                return std::future::pending().await;
            };
            let bytes = body.bytes().map(|byte| if byte == 0 { 0xff } else { byte });
            http::Response::builder()
                .status(code)
                .body(Body::from(bytes.collect::<Vec<_>>()))
        }
    });
    (Client::new(service, "default"), received)
}

fn list(items: &[Value]) -> (u16, String) {
    let list = json!({"metadata": {"resourceVersion": "1"}, "items": items});
    (200, list.to_string())
}

fn events(events: &[(&str, Value)]) -> (u16, String) {
    let lines = events
        .iter()
        .map(|(type_, object)| format!("{{\"type\":\"{type_}\",\"object\":{object}}}\n"));
    (200, lines.collect())
}

fn named(name: &str, version: &str) -> Value {
    json!({"metadata": {"name": name, "namespace": "shop", "resourceVersion": version}})
}

/// An object that no repair makes a pod, with a secret as the offending value.
fn broken(name: &str) -> Value {
    let mut object = named(name, "5");
    object["metadata"]["labels"] = json!({"app": "web"});
    object["spec"] = json!({"nodeName": "one", "priority": "hunter2, expected hunter2"});
    object
}

#[test]
fn a_repair_changes_only_what_cannot_be_held() {
    let (latest, earliest) = ("9999-12-30T22:00:00Z", "0000-01-01T00:00:00Z");
    for (time, expected) in [
        (NEVER, latest),
        ("9999-12-30T22:00:01.000001Z", latest),
        ("9999-12-30T21:00:00-02:00", latest),
        ("292277026596-12-04T15:30:07Z", latest),
        ("-0001-12-31T23:00:00Z", earliest),
        ("9999-12-30T21:59:59Z", "9999-12-30T21:59:59Z"),
        ("2026-02-30T00:00:00Z", "2026-02-30T00:00:00Z"),
        ("9999-12-31", "9999-12-31"),
    ] {
        let object =
            |at| json!({"a\"": "\\", "at": at, "annotations": {"at": time}, "args": [time], "value": time});
        assert_eq!(
            repair(&format!("{:#}", object(time))),
            format!("{:#}", object(expected))
        );
    }
    assert!(is_repaired_time(latest.parse().unwrap()));
    let odd = r#"{"\u0024serde_json::private::RawValue":"\ud800","n":[-1e999,1]}"#;
    let expected = json!({"$serde_json::private::RawValue (renamed)": "\u{fffd}", "n": [f64::MIN, 1]});
    assert_eq!(decode::<Value>(odd).unwrap(), expected);
    let deep = format!(r#"{{"a":{}"]"{},"b":1}}"#, "[".repeat(10_000), "]".repeat(10_000));
    assert_eq!(decode::<Value>(&deep).unwrap()["b"], 1);
    for cut in 0..odd.len() {
        decode::<Value>(&odd[..cut]).unwrap_err();
    }
}

/// Lists an ordinary object among the odd ones of kind `K`, as type `T`.
async fn lists_every_odd_object<K, T>(api: impl FnOnce(Client) -> Api<T>)
where
    K: DeserializeOwned,
    T: Resource + Clone + Debug + DeserializeOwned,
{
    let mut items = odd_values::one_at_a_time::<K>(&named("odd", "1"));
    items.push(named("ordinary", "1"));
    let listed = api(server([list(&items)]).0)
        .list(&ListParams::default())
        .await
        .unwrap()
        .items;
    assert_eq!(listed.len(), items.len());
    for (listed, sent) in listed.iter().zip(items) {
        assert!(!is_placeholder(listed.meta()), "{sent}");
    }
}

/// The resources that the chart lets the server, the installer or the node agent list or watch, except for Drydock's own.
fn listed_resources() -> Vec<&'static str> {
    let templates = [
        include_str!("../../../deploy/chart/templates/rbac/apiserver.yaml"),
        include_str!("../../../deploy/chart/templates/installer/rbac.yaml"),
        include_str!("../../../deploy/chart/templates/node-agent/rbac.yaml"),
    ];
    let rules = templates.into_iter().flat_map(|text| text.split("apiGroups:"));
    let resources = rules.filter_map(|rule| {
        let (resources, verbs) = rule.split_once("resources:")?.1.split_once("verbs:")?;
        let verbs = verbs.split(']').next()?;
        (verbs.contains("list") || verbs.contains("watch")).then_some(resources.split(']').next()?)
    });
    let names = resources.flat_map(|list| list.split(|c: char| !c.is_ascii_lowercase()));
    let is_own = |name: &str| {
        ["eviction", "nodemaintenances", "noderollouts"]
            .iter()
            .any(|own| name.starts_with(own))
    };
    names.filter(|name| !name.is_empty() && !is_own(name)).collect()
}

/// The kinds of the server, the installer and the node agent, and those that the controller reads without a watch. The controller
/// and the plugin have such a test too, with Drydock's own kinds.
#[tokio::test]
async fn no_extreme_value_fails_a_list() {
    macro_rules! typed {
        ($($kind:ty),*) => {[$({
            Box::pin(lists_every_odd_object::<$kind, $kind>(Api::all)).await;
            <$kind as k8s_openapi::Resource>::URL_PATH_SEGMENT
        }),*]};
    }
    let tested = typed!(
        APIService,
        ConfigMap,
        CronJob,
        EndpointSlice,
        HorizontalPodAutoscaler,
        Job,
        KubeEvent,
        Lease,
        Namespace,
        Node,
        Pod,
        Secret,
        Service,
        admission::MutatingAdmissionPolicy,
        admission::MutatingAdmissionPolicyBinding,
        admission::MutatingWebhookConfiguration,
        admission::ValidatingAdmissionPolicy,
        admission::ValidatingAdmissionPolicyBinding,
        admission::ValidatingWebhookConfiguration
    );
    let listed = listed_resources();
    assert!(
        listed.contains(&"nodes") && listed.iter().all(|one| tested.contains(one)),
        "{listed:?}"
    );
    lists_every_odd_object::<Namespace, PartialObjectMeta<Namespace>>(Api::all).await;
    let untyped = |client| Api::all_with(client, &ApiResource::erase::<Pod>(&()));
    lists_every_odd_object::<Pod, DynamicObject>(untyped).await;
}

#[tokio::test]
async fn an_unreadable_item_is_named_once_without_its_content_and_keeps_its_place() {
    static REPORTED: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let page = list(&[broken("odd"), named("ordinary", "1")]);
    let (client, _) = server([page.clone(), page, (200, broken("odd").to_string())]);
    let pods = Api::<Pod>::namespaced(client, "shop")
        .reporting_to(|one| REPORTED.lock().unwrap().push(one.to_string()));
    for _ in 0..2 {
        let [odd, ordinary] = pods
            .list(&ListParams::default())
            .await
            .unwrap()
            .items
            .try_into()
            .unwrap();
        assert!(is_placeholder(&odd.metadata) && !is_placeholder(&ordinary.metadata));
        assert_eq!(
            (odd.name_any().as_str(), odd.labels()["app"].as_str()),
            ("odd", "web")
        );
        assert_eq!(odd.spec.unwrap().node_name.as_deref(), Some("one"));
    }
    let expected = "Pod shop/odd cannot be decoded: a value is not of the expected type, i32";
    assert_eq!(*REPORTED.lock().unwrap(), [expected]);
    let error = pods.get("odd").await.unwrap_err();
    assert!(error.to_string().ends_with(expected), "{error}");
    assert!(!format!("{error:?}").contains("hunter2"));
}

/// The first events of a watcher, as words.
async fn watched<K>(client: Client, config: Config, count: usize) -> Vec<String>
where
    K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Send + 'static,
{
    let events = Api::<K>::all(client).watcher(config).take(count);
    let words = events.map(|event| match event {
        Ok(Event::Init) => "init".to_owned(),
        Ok(Event::InitDone) => "done".to_owned(),
        Ok(Event::InitApply(object)) => format!("listed {}", object.name_any()),
        Ok(Event::Apply(object)) => format!("+{}", object.name_any()),
        Ok(Event::Delete(object)) => format!("-{}", object.name_any()),
        Err(_) => "error".to_owned(),
    });
    Box::pin(words.collect()).await
}

#[tokio::test(start_paused = true)]
async fn invalid_utf8_fails_neither_a_list_nor_a_watch() {
    let mut odd = named("odd", "2");
    odd["metadata"]["managedFields"] = json!([{"fieldsV1": {"f:!": {}}}]);
    let responses = [list(&[odd.clone()]), events(&[("MODIFIED", odd)])];
    let (client, _) = server(responses.map(|(code, body)| (code, body.replace('!', "\0"))));
    let events = watched::<Pod>(client, Config::default(), 4).await;
    assert_eq!(events, ["init", "listed odd", "done", "+odd"]);
}

#[tokio::test(start_paused = true)]
async fn a_watcher_delivers_odd_objects_resumes_after_the_last_event_and_lists_again_after_410() {
    let mut dated = named("dated", "4");
    dated["metadata"]["managedFields"] = json!([{"time": NEVER}]);
    let first = json!({"metadata": {"resourceVersion": "1", "continue": "next"}, "items": [dated]});
    let bookmark = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"resourceVersion": "7"}});
    let (client, received) = server([
        (200, first.to_string()),
        list(&[named("a", "1")]),
        events(&[("MODIFIED", dated), ("DELETED", broken("gone"))]),
        (500, String::new()),
        (200, events(&[("BOOKMARK", bookmark)]).1 + r#"{"type":"ADD"#),
        events(&[("ERROR", json!({"code": 410}))]),
        list(&[]),
    ]);
    let expected = [
        "init",
        "listed dated",
        "listed a",
        "done",
        "+dated",
        "-gone",
        "error",
        "error",
        "init",
        "done",
    ];
    assert_eq!(watched::<Pod>(client, Config::default(), 10).await, expected);
    let parts = [
        "limit=500",
        "continue=next",
        "Version=1",
        "Version=4",
        "Version=4",
        "Version=7",
        "limit=500",
    ];
    for (request, part) in received.lock().unwrap().iter().zip(parts) {
        assert!(request.contains(part), "{request} lacks {part}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_streaming_list_starts_again_unless_it_has_reached_its_bookmark() {
    let metadata = json!({"resourceVersion": "9", "annotations": {"k8s.io/initial-events-end": "true"}});
    let end = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata});
    let (client, received) = server([
        events(&[("ADDED", named("a", "2"))]),
        events(&[("ADDED", broken("b")), ("BOOKMARK", end)]),
        events(&[("ADDED", named("c", "10"))]),
    ]);
    let found = watched::<Pod>(client, Config::default().streaming_lists(), 7).await;
    assert_eq!(
        found,
        ["init", "listed a", "error", "init", "listed b", "done", "+c"]
    );
    let resumed = received.lock().unwrap().pop().unwrap();
    assert!(
        resumed.contains("Version=9") && !resumed.contains("sendInitialEvents"),
        "{resumed}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_change_that_has_no_safe_placeholder_is_not_skipped() {
    let mut odd = named("odd", "2");
    odd["webhooks"] = json!(1);
    let (client, _) = server([
        list(&[]),
        events(&[("ADDED", odd.clone()), ("ADDED", named("next", "3"))]),
        list(&[odd]),
    ]);
    let found = watched::<admission::ValidatingWebhookConfiguration>(client, Config::default(), 5).await;
    assert_eq!(found, ["init", "done", "error", "init", "error"]);
}

#[tokio::test]
async fn a_write_repeats_the_original_values_and_not_the_repaired_ones() {
    let taint = |key, time| json!({"key": key, "effect": "NoSchedule", "timeAdded": time});
    let taints = [
        taint("a", NEVER),
        taint("b", "9999-12-31T00:00:00Z"),
        taint("c", "9999-12-30T22:00:00Z"),
    ];
    let deep = (0..300).fold(json!({}), |inner, _| Value::from_iter([("f:a", inner)]));
    let managers = json!([{"time": NEVER, "fieldsV1": deep}]);
    let stored = json!({"metadata": {"name": "one", "managedFields": managers}, "spec": {"taints": taints}});
    let node = (200, stored.to_string());
    let (client, received) = server([
        node.clone(),
        (403, String::new()),
        list(&[stored]),
        node.clone(),
        node,
    ]);
    let nodes = Api::<Node>::all(client);
    let mut read = nodes.get("one").await.unwrap().spec.unwrap().taints.unwrap();
    read.reverse();
    let patch = |taints: Value| json!({"spec": {"taints": taints}});
    nodes
        .patch("one", &PatchParams::default(), &Patch::Merge(patch(json!(read))))
        .await
        .unwrap();
    let expected = patch(taints.into_iter().rev().collect()).to_string();
    assert!(received.lock().unwrap()[3].ends_with(&expected), "{received:?}");
    nodes
        .patch("one", &PatchParams::default(), &Patch::Merge(patch(json!([]))))
        .await
        .unwrap();
    assert_eq!(
        received.lock().unwrap().len(),
        5,
        "an ordinary write needs no read"
    );

    let key = "$serde_json::private::RawValue";
    let stored = json!({"metadata": {"annotations": {key: "a"}, "managedFields": managers}, "spec": {"acquireTime": "9999-12-31T23:59:59.000000Z"}});
    let (client, received) = server(vec![(200, stored.to_string()); 3]);
    let leases = Api::<Lease>::namespaced(client, "shop");
    let mut lease = leases.get("l").await.unwrap();
    lease.spec.as_mut().unwrap().holder_identity = Some("me".to_owned());
    leases.replace("l", &PostParams::default(), &lease).await.unwrap();
    let sent = received.lock().unwrap().pop().unwrap();
    assert!(
        sent.contains("9999-12-31T23:59:59.000000Z") && sent.contains(&format!("\"{key}\"")),
        "{sent}"
    );
    assert!(!sent.contains("managedFields"), "{sent}");
}

#[test]
fn a_reflector_has_the_last_complete_list_and_the_events_after_it() {
    let object = |name| serde_json::from_value::<Node>(json!({"metadata": {"name": name}})).unwrap();
    let mut reflector = Reflector::default();
    for (event, changes, expected) in vec![
        (Event::Init, false, &[][..]),
        (Event::InitApply(object("b")), false, &[]),
        (Event::InitApply(object("a")), false, &[]),
        (Event::InitDone, true, &["a", "b"]),
        (Event::Delete(object("c")), false, &["a", "b"]),
        (Event::Apply(object("aa")), true, &["a", "aa", "b"]),
        (Event::Apply(object("aa")), false, &["a", "aa", "b"]),
        (Event::Delete(object("b")), true, &["a", "aa"]),
        (Event::Init, false, &["a", "aa"]),
        (Event::InitApply(object("z")), false, &["a", "aa"]),
        (Event::InitDone, true, &["z"]),
    ] {
        assert_eq!(reflector.apply(event, |node| node.metadata.name), changes);
        assert!(reflector.values().eq(expected));
        assert_eq!(reflector.is_synced(), !expected.is_empty());
    }
}
