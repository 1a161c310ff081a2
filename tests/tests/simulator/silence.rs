//! Three interceptors are down, while a maintenance drains one node and kubectl another. Each keeps its pods for as long as its
//! EvictionInterceptor says.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::fixture::{Build as _, is_terminating, maintenance, name, object, path_of};
use crate::scenes::moves;
use crate::scenes::play::play;
use crate::scenes::plot::Drainer;
use crate::scenes::scene::{App, Kind, Room};
use crate::scenes::story::named::{app, scene};
use crate::scenes::trial::{Trial, node_of};
use crate::stage::Stage;

const RETRY: Duration = Duration::from_secs(20);

/// Returns the timeline.
pub(crate) async fn last(stage: &Stage) -> Result<String> {
    let rules = [
        ("closed", json!({"onFailure": "Block"})),
        ("patient", json!({"heartbeatDeadlineSeconds": 1500})),
        ("plain", json!({})),
    ];
    let member = |&(name, _): &(&'static str, Value)| App {
        kind: Kind::StatefulSet,
        ..app(name, &[0, 1])
    };
    let scene = scene(Room::Plenty, rules.iter().map(member).collect());
    let trial = Trial::new(stage, &scene, stage.cluster.scope("down").await?);
    let (scope, nodes) = (&trial.scope, [0, 1].map(|index| trial.node_name(index)));
    let drains = async {
        for (app, spec) in &rules {
            let program = format!("{app}.example.com");
            let selects = json!({"interceptorName": program, "podSelector": {"matchLabels": {"app": app}}});
            let rule = object("EvictionInterceptor", &program).spec(selects);
            let rule = scope.create(rule.spec(spec.clone())).await?;
            scope.becomes(&path_of(&rule), "Accepted").await?;
        }
        moves::mark(&trial, Drainer::Patient, &nodes[1..]).await?;
        let drain = path_of(&scope.create(maintenance("disk", &[&nodes[0]])).await?);
        let start = Instant::now();
        let leaves = async |second: u64, expected: &str| {
            loop {
                let state = trial.history.present();
                let mut pods = state.all("Pod");
                pods.retain(|pod| node_of(pod).is_some_and(|node| nodes.iter().any(|one| one == node)));
                if start.elapsed().as_secs() >= second {
                    pods.retain(|pod| !is_terminating(pod));
                    let mut names: Vec<_> = pods.into_iter().map(name).collect();
                    names.sort_unstable();
                    ensure!(names.join(" ") == expected, "after {second} s: {names:?}");
                    return Ok(());
                }
                pods.retain(|pod| node_of(pod) == Some(&nodes[1]));
                moves::evict_all(&trial, Drainer::Patient, &pods, true).await?;
                sleep(RETRY).await;
            }
        };
        leaves(1160, "closed-0 closed-1 patient-0 patient-1 plain-0 plain-1").await?;
        leaves(1460, "closed-0 closed-1 patient-0 patient-1").await?;
        leaves(1600, "closed-0 closed-1").await?;

        let blocker = scope.get(&drain).await?["status"]["blockers"][0].take();
        let message = blocker["message"].as_str().unwrap_or_default();
        ensure!(
            blocker["reason"] == "InterceptorSilent"
                && message.contains("closed.example.com has sent no heartbeat since"),
            "{blocker}"
        );
        let escalation = json!({"spec": {"escalation": {"skipInterceptorsAfterSeconds": 0}}});
        scope.patch(&drain, escalation).await?;
        leaves(1660, "closed-1").await?;
        let rule = scope.path("EvictionInterceptor", "closed.example.com");
        scope
            .patch(&rule, json!({"spec": {"onFailure": "Continue"}}))
            .await?;
        leaves(1720, "").await
    };
    Box::pin(play(&trial, drains))
        .await
        .with_context(|| trial.history.print(&[]))?;
    Ok(trial.history.print(&[]))
}
