//! Drains and [`rollouts`] in virtual time. A seed repeats byte for byte, and an hour takes seconds.
//!
//! ```text
//! stories, twins ──┐                          ┌─▶ the bridge of one of the replicas
//! model ───────────┼─▶ front (kube-apiserver) ┴─▶ server (standalone's API, in memory)
//! replicas, network┘
//! ```
//!
//! The server and the controller's [`replicas`] are the product's own code. The stories, their generator and their checks are in
//! [`scenes`], compiled with this [`stage`]. Each [`case`] runs in a process of its own, on one paused [`runtime`].

// The future of a request through the whole server is nested deeply.
#![recursion_limit = "256"]
#![expect(
    clippy::similar_names,
    reason = "tests fail by panicking, also where JSON has another shape"
)]

mod backup;
mod batch;
mod blocking;
mod case;
mod defaults;
mod evictions;
mod front;
mod known;
mod leases;
mod model;
mod network;
mod old_age;
mod replicas;
mod rollouts;
mod runtime;
mod search;
mod server;
mod service;
mod silence;
mod stage;

#[allow(dead_code, reason = "the cluster suite uses the rest")]
#[path = "../cluster/fixture"]
mod fixture {
    mod api;
    mod objects;
    mod scope;

    pub(crate) use drydock_tests::objects::{condition, eviction_request, is_true};

    pub(crate) use self::api::Api;
    pub(crate) use self::objects::*;
    pub(crate) use self::scope::Scope;
    pub(crate) use crate::runtime::now;

    pub(crate) const TIMEOUT: std::time::Duration = std::time::Duration::from_mins(1);
}

#[allow(dead_code, reason = "the cluster suite uses the rest")]
#[path = "../scenes/mod.rs"]
mod scenes;

use std::path::Path;

use anyhow::{Context as _, Result, ensure};

use self::case::{Case, Launcher};
use self::scenes::scene::parse_seeds;
use self::scenes::story::NAMED;
use self::scenes::story::defaults::PREFIX;

/// The seeds of the search, as in `3,200..400`. `defaults-0..5000` plays only their stories in which nothing opts in.
const SEEDS: &str = "DRYDOCK_SIMULATOR_SEEDS";
/// Those of the search for faults of rollouts.
const ROLLOUT_SEEDS: &str = "DRYDOCK_SIMULATOR_ROLLOUT_SEEDS";
/// Those of the search for evictions without a backup.
const BLOCKING_SEEDS: &str = "DRYDOCK_SIMULATOR_BLOCKING_SEEDS";
/// One case to print instead of a search.
const SEED: &str = "DRYDOCK_SIMULATOR_SEED";
/// The directory in which a search records the [`evictions`].
const RECORD: &str = "DRYDOCK_SIMULATOR_RECORD";

#[tokio::test]
async fn the_named_stories_keep_the_rules() -> Result<()> {
    let launcher = Launcher::new().await?;
    let cases: Vec<_> = NAMED
        .iter()
        .map(|(name, _)| Case::Story((*name).to_owned()))
        .collect();
    search::search(&launcher, &cases, None).await
}

#[tokio::test]
async fn surging_every_deployment_breaks_each_rule_of_the_defaults() -> Result<()> {
    let launcher = Launcher::with(&["surge.mode=all"]).await?;
    let mut verdicts = String::new();
    for name in ["defaults_leave_a_drain_alone", "defaults_without_a_server"] {
        verdicts += &launcher.run(&name.parse()?).await?.verdict;
    }
    for rule in defaults::DefaultsRule::ALL {
        ensure!(
            verdicts.contains(&format!("{rule:?}:")),
            "{rule:?} held:\n{verdicts}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn a_story_repeats_byte_for_byte() -> Result<()> {
    let (launcher, case) = (
        Launcher::new().await?,
        Case::Story("controller_suffers_during_a_maintenance".to_owned()),
    );
    let (first, second) = tokio::try_join!(launcher.run(&case), launcher.run(&case))?;
    ensure!(
        first.writes > 50 && first.evictions.len() == 2,
        "too little has happened:\n{first}"
    );
    ensure!(first == second, "{first}\n\nand then:\n{second}");
    Ok(())
}

#[tokio::test]
async fn rollouts_keep_their_rules_whatever_the_operator_does() -> Result<()> {
    let seeds = std::env::var(ROLLOUT_SEEDS).ok().filter(|text| !text.is_empty());
    let seeds = parse_seeds(seeds.as_deref().unwrap_or("0..40")).context(ROLLOUT_SEEDS)?;
    let cases: Vec<_> = seeds.into_iter().map(Case::Rollouts).collect();
    search::search(&Launcher::new().await?, &cases, None).await
}

#[tokio::test]
async fn a_pod_under_block_leaves_only_after_its_backup() -> Result<()> {
    let seeds = std::env::var(BLOCKING_SEEDS).ok().filter(|text| !text.is_empty());
    let seeds = parse_seeds(seeds.as_deref().unwrap_or("0..40")).context(BLOCKING_SEEDS)?;
    let batches = seeds.chunk_by(|one, next| one / blocking::BATCH == next / blocking::BATCH);
    let cases: Vec<_> = batches.map(|batch| Case::Blocking(batch[0])).collect();
    search::search(&Launcher::new().await?, &cases, None).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_cluster_stays_healthy_for_twelve_days() -> Result<()> {
    search::explain(&Launcher::new().await?, Case::OldAge).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_silent_interceptor_keeps_its_pods_for_as_long_as_its_rule_says() -> Result<()> {
    search::explain(&Launcher::new().await?, Case::Silence).await
}

/// The process of each case starts here too.
#[test]
#[ignore = "slow: make simulate"]
fn seeds_keep_the_rules() -> Result<()> {
    if let Some(played) = case::play_if_launched() {
        return played;
    }
    let variable = |name| std::env::var(name).ok().filter(|text| !text.is_empty());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let launcher = Launcher::new().await?;
        if let Some(case) = variable(SEED) {
            return search::explain(&launcher, case.parse().context(SEED)?).await;
        }
        let text = variable(SEEDS).unwrap_or_else(|| "0..200".to_owned());
        let seeds = parse_seeds(text.trim_start_matches(PREFIX)).context(SEEDS)?;
        let cases: Vec<_> = if text.starts_with(PREFIX) {
            seeds.into_iter().map(Case::defaults).collect()
        } else {
            seeds.into_iter().flat_map(Case::all_of).collect()
        };
        search::search(&launcher, &cases, variable(RECORD).as_deref().map(Path::new)).await
    })
}
