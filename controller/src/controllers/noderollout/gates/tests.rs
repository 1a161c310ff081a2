use std::sync::Arc;
use std::time::Duration;

use drydock_client::noderollout::NodeRollout;
use drydock_machinery::rollout::Gates;
use http::{HeaderMap, Request, Response};
use jiff::{SignedDuration, Timestamp};
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};

use super::{ClusterGates, GateContext, PrometheusSource, PrometheusSources};
use crate::controllers::noderollout::model::{CompiledGates, GateSet};
use crate::fixtures::typed;
use crate::runtime::sync::lock;

type Calls = Arc<std::sync::Mutex<Vec<String>>>;

/// A client of a mock server, and the URIs that the server has received. `respond` gives the status and the body for a URI. With
/// status 0, the server never responds.
fn server(respond: impl Fn(&str) -> (u16, Value) + Send + 'static) -> (Client, Calls) {
    let calls = Calls::default();
    let seen = Arc::clone(&calls);
    let service = tower::service_fn(move |request: Request<Body>| {
        let uri = request.uri().to_string();
        let (status, body) = respond(&uri);
        lock(&seen).push(uri);
        async move {
            if status == 0 {
                std::future::pending::<()>().await;
            }
            let response = Response::builder().status(status);
            Ok::<_, !>(response.body(Body::from(body.to_string().into_bytes())).unwrap())
        }
    });
    (Client::new(service, "default"), calls)
}

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn freeze(objects: &Value) -> Value {
    json!({"name": "freeze", "objects": objects, "expression": "object.data.frozen != 'true'"})
}

fn config_maps() -> Value {
    json!({"apiVersion": "v1", "resource": "configmaps", "namespace": "ops", "name": "freeze"})
}

fn list(values: &[Option<&str>]) -> Value {
    let item = |value: Option<&str>| {
        let data = value.map(|value| json!({"frozen": value}));
        json!({"metadata": {"namespace": "ops", "name": "freeze"}, "data": data})
    };
    json!({"items": values.iter().copied().map(item).collect::<Value>()})
}

/// Evaluates a rollout with this gate at this time. Returns why the gate is closed, or an empty string if it is open.
async fn closed(gates: &ClusterGates, host: &Client, gate: Value, second: i64) -> String {
    let rollout: NodeRollout = typed(json!({"metadata": {"uid": "r"}, "spec": {"gates": [gate]}}));
    let compiled = Gates::of(&rollout.spec).map_err(|errors| errors.to_string());
    let compiled = Arc::new(CompiledGates::from([(
        "r".to_owned(),
        ((Vec::new(), false), compiled),
    )]));
    let round = GateContext {
        host,
        compiled: &compiled,
        now: at(second),
    };
    let set = GateSet {
        rollout: "r".to_owned(),
        is_after: false,
    };
    gates.observe(&[], round.now);
    let closed = gates.first_closed(round, &rollout, &set).await;
    if let Some(closed) = &closed {
        assert!(
            closed.message.contains(&format!("ate {:?} ", closed.gate)),
            "{closed:?}"
        );
    }
    closed.unwrap_or_default().message
}

fn gates() -> ClusterGates {
    ClusterGates::new(PrometheusSources::default())
}

#[tokio::test]
async fn a_gate_on_objects_is_open_only_if_it_finds_some_and_holds_for_all() {
    for (status, body, expected) in [
        (200, list(&[Some("false"), Some("no")]), ""),
        (
            200,
            list(&[Some("false"), Some("true")]),
            "On configmaps ops/freeze, gate \"freeze\" is false.",
        ),
        (200, list(&[None]), "gate \"freeze\" cannot be evaluated"),
        (
            200,
            list(&[]),
            "Gate \"freeze\" finds no configmaps named freeze in namespace ops.",
        ),
        (
            200,
            json!({"metadata": {"continue": "x"}, "items": []}),
            "more than 500 objects",
        ),
        (200, json!({}), "the response is not a list"),
        (200, json!("x".repeat(4 << 20)), "larger than 4 MiB"),
        (403, json!({}), "Add a rule to the chart value rollouts.gateRules"),
        (404, json!({}), "v1 has no namespaced resource configmaps"),
        (
            500,
            json!({"message": "etcd is down"}),
            "status 500 Internal Server Error: etcd is down",
        ),
    ] {
        let (host, calls) = server(move |_| (status, body.clone()));
        let message = closed(&gates(), &host, freeze(&config_maps()), 0).await;
        assert!(
            message.contains(expected) && message.is_empty() == expected.is_empty(),
            "{message}"
        );
        let path = "/api/v1/namespaces/ops/configmaps?limit=500&fieldSelector=metadata.name%3Dfreeze";
        assert_eq!(*lock(&calls), [path]);
    }
}

#[tokio::test]
async fn the_path_has_the_group_and_the_labels_and_never_leads_to_secrets() {
    let (host, calls) = server(|_| (200, list(&[Some("no")])));
    let labeled = json!({"apiVersion": "ceph.rook.io/v1", "resource": "cephclusters", "labelSelector": {"matchLabels": {"a": "b"}}});
    assert_eq!(closed(&gates(), &host, freeze(&labeled), 0).await, "");
    for (version, resource) in [
        ("v1", "secrets"),
        ("/v1", "secrets"),
        ("v1", "pods/../secrets"),
        ("v1", ""),
    ] {
        let objects = json!({"apiVersion": version, "resource": resource});
        let message = closed(&gates(), &host, freeze(&objects), 0).await;
        assert!(message.contains("cannot be evaluated"), "{message}");
    }
    assert_eq!(
        *lock(&calls),
        ["/apis/ceph.rook.io/v1/cephclusters?limit=500&labelSelector=a%3Db"]
    );
}

#[tokio::test]
async fn only_a_closed_result_is_reused() {
    for (frozen, expected) in [("true", 2), ("false", 3)] {
        let ((host, calls), gates) = (server(move |_| (200, list(&[Some(frozen)]))), gates());
        for second in [0, 1, 5] {
            closed(&gates, &host, freeze(&config_maps()), second).await;
        }
        assert_eq!(lock(&calls).len(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_never_responds_closes_the_gate_and_delays_few_rounds() {
    let ((host, calls), gates) = (server(|_| (0, Value::Null)), gates());
    for second in [0, 10, 20] {
        let message = closed(&gates, &host, freeze(&config_maps()), second).await;
        assert_eq!(
            message,
            "Gate \"freeze\" cannot be evaluated: no result within 5 s."
        );
    }
    assert_eq!(lock(&calls).len(), 1);
}

#[test]
fn the_last_return_is_the_latest_of_any_rollout_or_else_the_start_of_the_controller() {
    let gates = gates();
    let rollout = |phase: &str, second| -> NodeRollout {
        typed(json!({"status": {"nodes": [{"phase": phase, "phaseTime": at(second)}]}}))
    };
    for (rollouts, now, expected) in [
        (vec![rollout("Verifying", 5)], 10, 10),
        (vec![rollout("Acting", 25), rollout("Verifying", 20)], 30, 21),
        (Vec::new(), 40, 21),
    ] {
        gates.observe(&rollouts, at(now));
        assert_eq!(lock(&gates.state).last_return, Some(at(expected)));
    }
}

#[tokio::test]
async fn a_gate_on_prometheus_is_open_only_for_a_complete_recent_and_empty_result() {
    let vector =
        |result: Value| json!({"status": "success", "data": {"resultType": "vector", "result": result}});
    let age = |seconds: &str| vector(json!([{"metric": {}, "value": [1.5, seconds]}]));
    let alert = json!({"metric": {"alertname": "DiskFull"}, "value": [1.5, "1"]});
    let (none, mut partial) = (vector(json!([])), vector(json!([])));
    partial["warnings"] = json!(["store b is down"]);
    let flagged = |is_partial: bool| json!({"isPartial": is_partial, "data": none["data"]});
    let scalar = json!({"data": {"resultType": "scalar", "result": [1.5, "0"]}});
    for (age, since_return, result, expected) in [
        (age("3"), 10, (200, none.clone()), ""),
        (
            age("3"),
            10,
            (200, vector(json!([alert, alert]))),
            "Gate \"quiet\" is closed by alert DiskFull.",
        ),
        (age("3"), 2, (200, none.clone()), "waits for recent samples"),
        (age("200"), 3600, (200, none.clone()), "waits for recent samples"),
        (age("NaN"), 10, (200, none.clone()), "waits for recent samples"),
        (none.clone(), 10, (200, none.clone()), "has had data for 180 s"),
        (age("3"), 10, (200, partial), "may be incomplete: store b is down"),
        (age("3"), 10, (200, flagged(true)), "may be incomplete"),
        (age("3"), 10, (200, flagged(false)), ""),
        (age("3"), 10, (200, scalar), "not a vector"),
        (
            age("3"),
            10,
            (400, json!({"error": "parse error"})),
            "status 400 Bad Request: parse error",
        ),
    ] {
        let (client, _) = server(move |uri| {
            if uri.ends_with("=ALERTS") {
                result.clone()
            } else {
                (200, age.clone())
            }
        });
        let sources = PrometheusSources {
            warm_up: Duration::from_mins(3),
            ..PrometheusSources::default()
        };
        let spec = typed(json!({"source": "main", "query": "ALERTS"}));
        let checked = sources
            .check_with(
                &client,
                &PrometheusSource::default(),
                "quiet",
                &spec,
                SignedDuration::from_secs(since_return),
            )
            .await;
        let message = checked.map_or_else(|error| error.to_string(), Option::unwrap_or_default);
        assert!(
            message.contains(expected) && message.is_empty() == expected.is_empty(),
            "{message}"
        );
    }
}

/// Why a gate with this query is closed; empty if it is open. The mock Prometheus returns one series with a recent sample for
/// each query for which `has_series` is true.
async fn closed_by_query(
    source: &PrometheusSource,
    query: &str,
    has_series: fn(&str, &HeaderMap) -> bool,
) -> String {
    let service = tower::service_fn(move |request: Request<Body>| async move {
        let mut parameters = form_urlencoded::parse(request.uri().query().unwrap().as_bytes());
        let is_found = has_series(&parameters.next().unwrap().1, request.headers());
        let series =
            json!({"metric": {"alertname": "DiskFull", "alertstate": "pending"}, "value": [1.5, "1"]});
        let body =
            json!({"data": {"resultType": "vector", "result": Vec::from_iter(is_found.then_some(series))}});
        Ok::<_, !>(Response::new(Body::from(body.to_string().into_bytes())))
    });
    let (client, sources) = (Client::new(service, "default"), PrometheusSources::default());
    let spec = typed(json!({"source": "main", "query": query}));
    let checked = sources.check_with(&client, source, "quiet", &spec, SignedDuration::from_mins(1));
    checked.await.unwrap().unwrap_or_default()
}

#[tokio::test]
async fn a_query_for_firing_alerts_is_closed_by_a_pending_one() {
    // The query as the kubectl plugin of release 0.2 stored it.
    let query = r#"ALERTS{alertstate="firing",alertname!~"DrydockRollout.*",severity="critical"}"#;
    let source = PrometheusSource::default();
    assert_eq!(
        closed_by_query(&source, query, |asked, _| !asked.contains(r#"="firing""#)).await,
        "Gate \"quiet\" is closed by alert DiskFull (pending)."
    );
    assert_eq!(
        closed_by_query(&source, query, |asked, _| !asked.contains("ALERTS")).await,
        ""
    );
    // With `absent`, only the query that is widened to pending alerts is empty. That must not open the gate.
    let absent = format!("absent({query})");
    assert_ne!(
        closed_by_query(&source, &absent, |asked, _| !asked.contains("pending")).await,
        ""
    );
}

#[tokio::test]
async fn the_alert_that_is_pending_in_every_drain_closes_no_gate_of_an_earlier_plugin() {
    for (query, is_open) in [
        (
            r#"ALERTS{alertname!~"DrydockRollout.*",severity="warning"}"#,
            true,
        ),
        (
            r#"ALERTS{alertstate="firing",alertname!~"DrydockRollout.*",severity="warning"}"#,
            true,
        ),
        // The controller leaves a query without the plugin's exclusion unchanged, so `DrydockDrainStuck` closes the gate.
        (r#"ALERTS{severity="warning"}"#, false),
    ] {
        let message = closed_by_query(&PrometheusSource::default(), query, |asked, _| {
            !asked.contains("DrydockDrainStuck")
        })
        .await;
        assert_eq!(message.is_empty(), is_open, "{query}: {message}");
    }
}

#[tokio::test]
async fn a_source_has_its_own_headers_and_its_own_proof_of_freshness() {
    let mut source = PrometheusSource::default();
    source.headers.insert("x-scope-orgid", "shop".parse().unwrap());
    let has_only_up: fn(&str, &HeaderMap) -> bool = |asked, headers| {
        assert_eq!(headers["x-scope-orgid"], "shop");
        asked.contains("(up)")
    };
    assert_eq!(closed_by_query(&source, "ALERTS", has_only_up).await, "");
    source.freshness = Some(r#"up{cluster="here"}"#.to_owned());
    let message = closed_by_query(&source, "ALERTS", has_only_up).await;
    assert!(
        message.contains(r#""main" for up{cluster="here"} has had data"#),
        "{message}"
    );
}

#[tokio::test]
async fn a_source_that_is_not_configured_or_lacks_its_file_closes_the_gate() {
    let (host, _) = server(|_| (0, Value::Null));
    let directory = tempfile::tempdir().unwrap();
    for (source, expected) in [
        ("other", "has no Prometheus source \"other\""),
        ("main", "does not exist"),
    ] {
        let main = PrometheusSource {
            kubeconfig: directory.path().join("missing"),
            ..PrometheusSource::default()
        };
        let gates = ClusterGates::new(PrometheusSources {
            by_name: [("main".to_owned(), main)].into(),
            ..PrometheusSources::default()
        });
        let gate = json!({"name": "quiet", "prometheus": {"source": source, "query": "ALERTS"}});
        let message = closed(&gates, &host, gate, 0).await;
        assert!(message.contains(expected), "{message}");
    }
}
