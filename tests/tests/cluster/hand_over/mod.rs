//! Hooks together with every other feature, in generated scenes on the real scheduler and controller manager.
//!
//! A seed draws one of the [`scenes`](crate::scenes), and the [`operator`] disrupts it. It must come to rest, and keep the [`rules`].
//! Many scenes run side by side on one [`stage`], so that their waits overlap.

mod operator;
mod rules;
pub(crate) mod stage;
mod twins;

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::cluster::{Namespaces, Webhooks};
use futures_util::{StreamExt as _, stream};
use tokio::time::Instant;

use self::operator::Operator;
use self::rules::Rule;
use self::stage::Stage;
use crate::bridge::bridged_scope;
use crate::scenes::play::{play, remove};
use crate::scenes::scene::{Disruption, Scene, parse_seeds};
use crate::scenes::trial::Trial;

/// Replaces the seeds of the slow test, as in `17` or `3,200..400`.
const SEEDS: &str = "DRYDOCK_HAND_OVER_SEEDS";
/// Choose them anew when the drawing changes.
const FEW_SEEDS: [u64; 6] = [
    16,  // A notice taint, and a PDB that is closed.
    68,  // A Job without room, and both steps of the escalation.
    87,  // Hand-overs that end readiness, with a leader and a PDB that needs every replica.
    89,  // A cancellation.
    122, // The bridge, and a Deployment that is never surged under a PDB that is closed.
    148, // A single replica whose hand-over ends its readiness.
];
/// What those scenes must try.
const FEW_RULES: [Rule; 8] = [
    Rule::HandOverFollowsSurge,
    Rule::HandOverHasRoomInBudget,
    Rule::HandOverKeepsGroup,
    Rule::InterceptorsAreInOrder,
    Rule::EvictionFollowsSurge,
    Rule::EvictionKeepsBudget,
    Rule::EvictionFollowsHooks,
    Rule::NoticeReachesHook,
];
const NEEDS_ROOT: &str = "network namespaces need root and iproute2";
const CONCURRENT_SCENES: usize = 20;

/// Returns the rules that the scene has tried.
async fn check(stage: &Stage, name: &str, scene: &Scene) -> Result<BTreeSet<Rule>> {
    let began = Instant::now();
    let scope = match scene.disruption {
        Disruption::Bridge => bridged_scope(&stage.cluster, name).await?,
        _ => stage.cluster.scope(name).await?,
    };
    let trial = Trial::new(stage, scene, scope);
    let played = Box::pin(play(&trial, Box::pin(Operator::new(&trial).play()))).await;
    let verdict = rules::judge(&trial);
    let mut faults = verdict.violations;
    faults.extend(played.as_ref().err().map(|error| format!("{error:#}")));
    let (history, seconds) = (trial.history.print(&stage.restarts()), began.elapsed().as_secs());
    if let Ok(rest) = played {
        eprintln!(
            "{name}: {:?}, {rest:?}, {seconds} s, {:?}",
            scene.disruption, verdict.tried
        );
    }
    let removed = remove(&trial.scope).await;
    ensure!(faults.is_empty(), "{}\n{scene:?}\n{history}", faults.join("\n"));
    removed.map(|()| verdict.tried)
}

/// Returns the rules that any of the scenes has tried.
async fn check_all(prefix: &str, seeds: &[u64]) -> Result<BTreeSet<Rule>> {
    let stage = Box::pin(Stage::new()).await?;
    let webhooks = Webhooks::register(&stage.cluster.drydock).await?;
    let (mut tried, mut failed) = (BTreeSet::new(), Vec::new());
    for has_gate in [true, false] {
        let mut scenes: Vec<_> = seeds.iter().map(|seed| (*seed, Scene::draw(*seed))).collect();
        scenes.retain(|(_, scene)| scene.has_gate == has_gate);
        if scenes.is_empty() {
            continue;
        }
        stage.restart_controller(has_gate).await?;
        let checks = stream::iter(&scenes).map(async |(seed, scene)| {
            (
                *seed,
                Box::pin(check(&stage, &format!("{prefix}-{seed}"), scene)).await,
            )
        });
        let mut checks = checks.buffer_unordered(CONCURRENT_SCENES);
        while let Some((seed, result)) = checks.next().await {
            match result {
                Ok(rules) => tried.extend(rules),
                Err(error) => {
                    eprintln!("\nSeed {seed} failed: {error:#}\n");
                    failed.push(seed.to_string());
                }
            }
        }
    }
    webhooks.remove(&stage.cluster.kubectl()).await?;
    stage.remove().await?;
    ensure!(
        failed.is_empty(),
        "{} of {} scenes failed. Run them again with {SEEDS}={} make test-cluster T=hand_over::many",
        failed.len(),
        seeds.len(),
        failed.join(",")
    );
    Ok(tried)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn a_few_scenes_keep_the_rules() -> Result<()> {
    if !Namespaces::are_possible() {
        return drydock_tests::skip(NEEDS_ROOT);
    }
    let tried = check_all("few", &FEW_SEEDS).await?;
    ensure!(
        FEW_RULES.iter().all(|rule| tried.contains(rule)),
        "the scenes tried only {tried:?}; choose other seeds"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn many_scenes_keep_the_rules() -> Result<()> {
    if !Namespaces::are_possible() {
        return drydock_tests::skip(NEEDS_ROOT);
    }
    if let Ok(text) = std::env::var(SEEDS) {
        return check_all("seed", &parse_seeds(&text).context(SEEDS)?)
            .await
            .map(drop);
    }
    let tried = check_all("seed", &(0..200).collect::<Vec<_>>()).await?;
    ensure!(tried.len() == Rule::COUNT, "the scenes tried only {tried:?}");
    Ok(())
}
