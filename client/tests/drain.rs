//! The SDK's drain against scripted responses, in simulated time. The cluster suite runs it against the real server.
#![cfg(test)]
#![cfg(feature = "sdk")]

use std::time::Duration;

use drydock_client::drain::{Drain, Outcome};
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};

/// The outcome of a drain of node `a` that gets these responses, and then the last one for ever.
async fn run(responses: Vec<(u16, Value)>) -> String {
    let last = responses.last().cloned().unwrap();
    let mut responses = responses.into_iter();
    let service = tower::service_fn(move |_: http::Request<Body>| {
        let (code, body) = responses.next().unwrap_or_else(|| last.clone());
        let body = Body::from(body.to_string().into_bytes());
        std::future::ready(http::Response::builder().status(code).body(body))
    });
    let drain = Drain::new("m", ["a"]);
    match drain
        .run(Client::new(service, "default"), Duration::from_mins(1))
        .await
    {
        Ok(Outcome::TimedOut(blockers)) => format!("blocked by {}", blockers[0].reason),
        Ok(outcome) => format!("{outcome:?}"),
        Err(error) => error.to_string(),
    }
}

/// The maintenance, blocked by a PDB, with the values at these paths replaced.
fn stored(changes: &[(&str, Value)]) -> (u16, Value) {
    let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["a"]}]});
    let drained = json!({
        "type": "Drained", "status": "False", "observedGeneration": 1, "reason": "", "message": "",
        "lastTransitionTime": "2026-01-01T00:00:00Z",
    });
    let mut object = json!({
        "metadata": {"name": "m", "uid": "1", "generation": 1},
        "spec": {"stage": "Drain", "nodeSelector": {"nodeSelectorTerms": [term]}},
        "status": {"selectedNodes": 1, "blockers": [{"reason": "Budget"}], "conditions": [drained]},
    });
    for (path, value) in changes {
        *object.pointer_mut(path).unwrap() = value.clone();
    }
    (200, object)
}

fn failure(code: u16, name: &str) -> (u16, Value) {
    (
        code,
        json!({"code": code, "message": "no", "details": {"name": name}}),
    )
}

#[tokio::test(start_paused = true)]
async fn a_drain_outlasts_outages_and_is_drained_only_if_that_is_certain() {
    let is_drained = || ("/status/conditions/0/status", json!("True"));
    let (blocked, drained) = (|| stored(&[]), || stored(&[is_drained()]));
    let drained_but = |path, value| stored(&[is_drained(), (path, value)]);
    let complete = || drained_but("/spec/stage", json!("Complete"));
    let (down, exists) = (|| failure(503, ""), || failure(409, "m"));
    for (responses, expected) in [
        (
            vec![blocked(), down(), failure(404, ""), failure(429, ""), drained()],
            "Drained",
        ),
        (vec![failure(504, ""), exists(), drained()], "Drained"),
        (vec![blocked()], "blocked by Budget"),
        (vec![blocked(), down()], "blocked by Budget"),
        (
            vec![drained_but("/metadata/generation", json!(2))],
            "blocked by Budget",
        ),
        (vec![down()], "no (503)"),
        (vec![failure(403, ""), drained()], "no (403)"),
        (vec![blocked(), failure(404, "m")], "Ended"),
        (vec![blocked(), complete()], "Ended"),
        (vec![blocked(), drained_but("/metadata/uid", json!("2"))], "Ended"),
        (vec![exists(), complete()], "does not drain these nodes"),
        (
            vec![
                exists(),
                drained_but("/spec/nodeSelector/nodeSelectorTerms", json!([])),
            ],
            "does not drain these nodes",
        ),
        (
            vec![drained_but("/status/selectedNodes", json!(0))],
            "only 0 of the 1 nodes",
        ),
    ] {
        let outcome = run(responses).await;
        assert!(outcome.contains(expected), "{outcome}, not {expected}");
    }
}
