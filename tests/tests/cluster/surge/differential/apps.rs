//! Workloads that need more than a surge with the usual timeout.

use anyhow::{Context as _, Result, ensure};
use drydock_tests::cluster::{Options, Webhooks};

use super::scene::{App, Rule, Scene};
use super::twin::Outcome;
use super::{compare_all, seeds};
use crate::fixture::Cluster;
use crate::surge::argo::FLAG;
use crate::surge::argo_controller::start_argo;

/// Half of the time that a slow starter takes.
const SHORT_TIMEOUT: &str = "--surge-timeout=20s";

/// Compares the scenes with Argo's controller and the chart's unready delay. Slow starters go last.
async fn compare_apps(scenes: Vec<(String, Scene)>) -> Result<Vec<(String, Outcome)>> {
    let cluster = Cluster::start(Options::default()).await?;
    Webhooks::register(&cluster.drydock).await?;
    let _argo = start_argo(&cluster).await?;
    let flags = [&Webhooks::FLAGS[..], &[FLAG, "--surge-unready-delay=2s"]].concat();
    let (usual, slow): (Vec<_>, Vec<_>) = scenes
        .into_iter()
        .partition(|(_, scene)| scene.app.start().is_zero());
    let mut outcomes = Vec::new();
    for (scenes, more) in [(usual, None), (slow, Some(SHORT_TIMEOUT))] {
        let names: Vec<_> = scenes.iter().map(|(name, _)| name.clone()).collect();
        let flags = [&flags[..], more.as_slice()].concat();
        outcomes.extend(
            names
                .into_iter()
                .zip(compare_all(&cluster, &flags, scenes).await?),
        );
    }
    Ok(outcomes)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn rollouts_slow_starters_leaders_and_gateways_reach_their_goals() -> Result<()> {
    // The lowest number of ready replicas, and how often a node lost its endpoint early.
    let goals = [
        ("argo", App::Rollout, 1, (1, 0)),
        ("argo-three", App::Rollout, 3, (3, 0)),
        ("leader", App::Leader, 1, (0, 0)),
        ("leader-of-three", App::Leader, 3, (0, 0)),
        ("local-gateway", App::Gateway { is_local: true }, 1, (1, 0)),
        ("gateway", App::Gateway { is_local: false }, 1, (1, 1)),
        ("model", App::SlowStarter { has_lease: false }, 1, (1, 0)),
        (
            "model-with-lease",
            App::SlowStarter { has_lease: true },
            1,
            (1, 0),
        ),
    ];
    let scenes = goals.map(|(name, app, replicas, _)| {
        let plain = Scene::new(Rule::None, 3, &[0, 1, 2][..replicas], &[0]);
        (name.to_owned(), Scene { app, ..plain })
    });
    let outcomes = Box::pin(compare_apps(scenes.into())).await?;
    for (name, .., goal) in goals {
        let (_, outcome) = outcomes.iter().find(|(found, _)| found == name).context(name)?;
        println!("{name}: {:?} {:?}", outcome.duration, outcome.history);
        ensure!(
            outcome.duration.is_some() && (outcome.lowest, outcome.cut_offs) == goal,
            "{name}: {outcome:?}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn drydock_is_never_worse_for_generated_workloads() -> Result<()> {
    let scenes = seeds(16)?.map(|seed| (format!("app-{seed}"), Scene::generate_app(seed)));
    for (name, outcome) in Box::pin(compare_apps(scenes.collect())).await? {
        println!("{name}: {:?}", outcome.history);
    }
    Ok(())
}
