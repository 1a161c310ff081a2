//! Runs twins and stories on the real control plane, with the flags and webhooks that the chart renders.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::cluster::{ChartDefaults, Namespaces, Part};
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::NEEDS_ROOT;
use super::stage::Stage;
use crate::fixture::path_of;
use crate::scenes::moves::UNREVIEWED;
use crate::scenes::play::remove;
use crate::scenes::plot::{Change, Drainer, Notice, Plot};
use crate::scenes::scene::{Outcome, parse_seeds};
use crate::scenes::story::{NAMED, Story, tell};
use crate::scenes::tally::Tally;
use crate::scenes::twins::change;
use crate::scenes::twins::checks::Check;
use crate::scenes::twins::comparison::{Outage, Ticket, compare};

/// Replaces the named stories, as in `17,4/2/0`.
const STORIES: &str = "DRYDOCK_STORIES";
/// Its outcome needs a fault that only the simulator injects. `member_hands_over_while_it_is_unready` is the same without that fault.
const DECIDED_BY_ITS_FAULT: &str = "member_recovers_between_its_slot_and_its_call";
/// Replaces the seeds of the slow test, as in `17` or `3,200..400`.
const SEEDS: &str = "DRYDOCK_TWIN_SEEDS";
const MANY_SEEDS: std::ops::Range<u64> = 0..100;
/// Short scenes that leave a slow machine time to spare. A test below says what they draw.
const FEW_SEEDS: [u64; 5] = [21, 42, 78, 88, 346];
const CONCURRENT_SCENES: usize = 12;
/// With many more on two cores, the controller misses the time that the rules give it to react.
const CONCURRENT_STORIES: usize = 5;
/// How long after the start of their drains the scenes of [`Change::AbsentServer`] lose the server.
const OUTAGE_AFTER: Duration = Duration::from_millis(1500);

/// Lets the twin without Drydock past the webhook, and gives a busy machine more time to answer the other.
fn adapt(webhook: &mut Value) {
    let expression = format!("!('{UNREVIEWED}' in request.userInfo.groups)");
    let mut conditions = webhook["matchConditions"].as_array().cloned().unwrap_or_default();
    conditions.push(json!({"name": "reviewed", "expression": expression}));
    webhook["matchConditions"] = json!(conditions);
    webhook["timeoutSeconds"] = json!(10);
}

async fn install(stage: &Stage, values: &[&str]) -> Result<ChartDefaults> {
    let installed = ChartDefaults::install(&stage.cluster.drydock, values, adapt).await?;
    stage.restart_controller_with(&installed.flags()).await?;
    installed.await_bridge().await?;
    Ok(installed)
}

/// Runs scenes that need the same controller, and either all lose the server or none.
async fn compare_batch(stage: &Stage, prefix: &str, plots: &[Plot]) -> Result<Vec<(u64, Result<Tally>)>> {
    let installed = install(stage, plots[0].drainer.chart_values()).await?;
    let has_outage = plots[0].change == Change::AbsentServer;
    let outage = &Outage::default();
    let tickets = plots.iter().map(|_| {
        let building = has_outage.then(|| outage.building.subscribe());
        building.map(|building| Ticket { outage, building })
    });
    let scenes: Vec<_> = plots.iter().zip(tickets).collect();
    let comparisons = stream::iter(scenes).map(async |(plot, ticket)| {
        let result = Box::pin(compare(stage, &format!("{prefix}-{}", plot.seed), plot, ticket)).await;
        let result = result.and_then(|(findings, timelines)| {
            let violations = findings.violations.join("\n");
            ensure!(violations.is_empty(), "{violations}\n{timelines}");
            Ok(findings.tally)
        });
        let result = result.inspect_err(|error| eprintln!("\nSeed {} failed: {error:#}\n", plot.seed));
        (plot.seed, result)
    });
    let server = async {
        if !has_outage {
            return Ok(());
        }
        outage.building.closed().await;
        sleep(OUTAGE_AFTER).await;
        let drydock = &stage.cluster.drydock;
        drydock.kill_part(Part::ApiServer);
        outage.has_begun.send_replace(true);
        sleep(change::WHILE).await;
        let started = drydock.start_part(Part::ApiServer).await;
        outage.has_ended.send_replace(true);
        started?;
        drydock.available().await
    };
    let results = comparisons.buffer_unordered(CONCURRENT_SCENES).collect();
    let (results, served) = tokio::join!(results, Box::pin(server));
    installed.remove().await?;
    served.map(|()| results)
}

/// Prints and returns how often each check applied, and why it was excused.
async fn compare_all(prefix: &str, seeds: impl IntoIterator<Item = u64>) -> Result<Tally> {
    let mut groups: BTreeMap<_, Vec<Plot>> = BTreeMap::new();
    for plot in seeds.into_iter().map(Plot::draw) {
        let needs = (
            plot.change == Change::AbsentServer,
            plot.drainer == Drainer::Limited,
        );
        groups.entry(needs).or_default().push(plot);
    }
    ensure!(!groups.is_empty(), "no scene would run");
    let stage = Box::pin(Stage::new()).await?;
    let policy = try_join_all(change::policy().map(|object| stage.cluster.apply(object))).await?;
    let (mut tally, mut failed) = (Tally::default(), Vec::new());
    for ((has_outage, _), mut plots) in groups {
        // The longest go first, so that the others fill their waits.
        plots.sort_by_key(|plot| std::cmp::Reverse(plot.drainer.limit()));
        for batch in plots.chunks(if has_outage { CONCURRENT_SCENES } else { usize::MAX }) {
            for (seed, result) in Box::pin(compare_batch(&stage, prefix, batch)).await? {
                match result {
                    Ok(own) => tally.add(&own),
                    Err(_) => failed.push(seed.to_string()),
                }
            }
        }
    }
    eprintln!("{tally}");
    for object in &policy {
        stage.cluster.delete(&path_of(object)).await?;
    }
    stage.remove().await?;
    ensure!(
        failed.is_empty(),
        "{} scenes failed. Run them again with {SEEDS}={} make test-cluster T=twins::many",
        failed.len(),
        failed.join(",")
    );
    Ok(tally)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_few_drains_are_never_worse_than_without_drydock() -> Result<()> {
    if !Namespaces::are_possible() {
        return drydock_tests::skip(NEEDS_ROOT);
    }
    compare_all("few-twins", FEW_SEEDS).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn many_drains_are_never_worse_than_without_drydock() -> Result<()> {
    if !Namespaces::are_possible() {
        return drydock_tests::skip(NEEDS_ROOT);
    }
    if let Ok(text) = std::env::var(SEEDS) {
        return compare_all("twins", parse_seeds(&text).context(SEEDS)?)
            .await
            .map(drop);
    }
    let unused = compare_all("twins", MANY_SEEDS).await?.unused(&Check::ALL);
    ensure!(unused.is_empty(), "these checks never applied: {unused:?}");
    Ok(())
}

/// The simulator's faults of the controller and its watches are left out. The stories take half an hour of real time.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn stories_keep_the_rules() -> Result<()> {
    if !Namespaces::are_possible() {
        return drydock_tests::skip(NEEDS_ROOT);
    }
    let playable = NAMED
        .iter()
        .filter(|(name, story)| !story().has_outage() && *name != DECIDED_BY_ITS_FAULT);
    let names = std::env::var(STORIES)
        .unwrap_or_else(|_| playable.map(|(name, _)| *name).collect::<Vec<_>>().join(","));
    let stories = names.split(',').map(|name| Ok((name, Story::find(name)?)));
    let stories: Vec<_> = stories.collect::<Result<_>>().context(STORIES)?;
    let stage = Box::pin(Stage::new()).await?;
    let installed = install(&stage, Drainer::Patient.chart_values()).await?;
    let told = stream::iter(stories.iter().enumerate()).map(async |(index, (name, story))| {
        let told = Box::pin(tell(&stage, &format!("story-{index}"), story, async |_| Ok(()))).await?;
        remove(&told.scope).await?;
        let violations = told.findings.violations;
        eprintln!("Story {name} broke {violations:#?}");
        if !violations.is_empty() {
            eprintln!("{story}\n{}\n", told.timeline);
        }
        anyhow::Ok((!violations.is_empty()).then_some(*name))
    });
    let results: Vec<_> = told.buffer_unordered(CONCURRENT_STORIES).collect().await;
    installed.remove().await?;
    stage.remove().await?;
    let failed: Vec<_> = results
        .into_iter()
        .filter_map(Result::transpose)
        .collect::<Result<_>>()?;
    ensure!(
        failed.is_empty(),
        "these stories failed: {STORIES}={}",
        failed.join(",")
    );
    Ok(())
}

#[test]
fn the_few_seeds_draw_what_they_were_chosen_for() {
    let [blocked, deployed, called_off, slow, spot] = FEW_SEEDS.map(Plot::draw);
    for (plot, drainer, change, placement) in [
        (&blocked, Drainer::Patient, Change::Nothing, &[0][..]),
        (
            &deployed,
            Drainer::Drydock { is_canceled: false },
            Change::Deploy,
            &[0],
        ),
        (
            &called_off,
            Drainer::GivesUp { uncordons: true },
            Change::Nothing,
            &[0],
        ),
        (&slow, Drainer::Relisting, Change::SlowServer, &[0]),
        (
            &spot,
            Drainer::Spot(Notice::Azure),
            Change::Nothing,
            &[0, 0, 0, 2],
        ),
    ] {
        let app = plot.subject();
        assert_eq!(
            (plot.drainer, plot.change, &app.placement[..]),
            (drainer, change, placement)
        );
        assert!(app.may_surge() && plot.scene.apps.len() == 1, "{plot:?}");
        assert_eq!(
            plot.replacements_start(),
            plot.seed != called_off.seed,
            "{plot:?}"
        );
    }
    assert!(!blocked.subject().budget_allows(0), "only a surge ends it");
    assert_eq!(deployed.subject().hooks[0].outcome, Outcome::Fails);
    let pace = spot.subject().pace;
    assert!(
        pace.start * 3 + pace.grace > Notice::Azure.length(),
        "three surges fit"
    );
    assert!(
        pace.grace * 2 < Notice::Azure.length(),
        "a slow machine has no time to spare"
    );
}

#[test]
fn the_many_seeds_draw_every_drainer_and_every_change() {
    let plots: Vec<_> = MANY_SEEDS.map(Plot::draw).collect();
    for (_, drainer) in Drainer::OTHERS {
        assert!(plots.iter().any(|plot| plot.drainer == drainer), "{drainer:?}");
    }
    for change in Change::CYCLE {
        for is_drydock in [false, true] {
            let has_both = |plot: &Plot| {
                discriminant(&plot.change) == discriminant(&change) && plot.drainer.is_drydock() == is_drydock
            };
            assert!(plots.iter().any(has_both), "{change:?}");
        }
    }
}
