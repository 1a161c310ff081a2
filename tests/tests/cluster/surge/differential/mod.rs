//! Never worse than `kubectl drain`: each scene is built twice, and drained once by kubectl and once by Drydock, on the real
//! scheduler and controller manager. Many scenes run side by side, so that their waits overlap.

mod apps;
mod kubelet;
mod scene;
mod twin;

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::cluster::Part;
use futures_util::{StreamExt as _, stream};
use serde_json::Value;
use tokio::sync::Semaphore;

use self::scene::{App, Rollout, Rule, Scene};
use self::twin::{Outcome, Twin};
use crate::fixture::{Cluster, TIMEOUT};
use crate::plugin::Plugin;

/// How much later than kubectl Drydock may be.
const ALLOWED_DELAY: Duration = Duration::from_mins(1);
/// For this long a new rollout counts as progress, and a replacement is awaited.
const ABORT_AFTER: Duration = Duration::from_secs(30);
/// A drain counts as blocked when no pod has changed for this long. kubectl retries every 5 s.
const KUBECTL_QUIET: Duration = Duration::from_secs(20);
const DRYDOCK_QUIET: Duration = Duration::from_secs(45);
const CONCURRENT_SCENES: usize = 8;
/// Scenes are set up a few at a time. Otherwise all drains begin at once, and measure how busy the machine is.
static SETUP: Semaphore = Semaphore::const_new(2);

/// The findings of `preflight`.
struct Prediction(Vec<Value>);

impl Prediction {
    fn has(&self, word: &str) -> bool {
        self.0
            .iter()
            .any(|one| one["check"] == word || one["severity"] == word)
    }
}

fn loses_spread(kubectl: &Outcome, drydock: &Outcome) -> bool {
    drydock.skew > kubectl.skew.max(1)
}

fn is_never_worse(scene: &Scene, kubectl: &Outcome, drydock: &Outcome) -> Result<()> {
    // kwok starts a pod at once, so kubectl's lowest count can be higher by luck than what it guarantees.
    let lowest = kubectl.lowest.min(kubectl.guaranteed);
    ensure!(drydock.lowest >= lowest, "fewer replicas during the drain");
    ensure!(drydock.ready >= kubectl.ready, "fewer replicas after the drain");
    // A skew must buy something that kubectl did not get.
    let moves_blocked_pod = scene.lifts_guards && drydock.ready_on_drained < kubectl.ready_on_drained;
    let prevents_outage = kubectl.guaranteed == 0;
    let is_worth_it = (moves_blocked_pod && drydock.lowest >= drydock.ready_before)
        || (prevents_outage && drydock.lowest > 0 && drydock.ready > kubectl.ready);
    ensure!(
        !loses_spread(kubectl, drydock) || is_worth_it,
        "the spread is lost"
    );
    ensure!(
        scene.app != App::Gateway { is_local: true } || drydock.cut_offs <= kubectl.cut_offs,
        "a node had no serving endpoint"
    );
    match (kubectl.duration, drydock.duration) {
        (Some(theirs), Some(ours)) => {
            // The allowed delay counts from the last replacement that became ready.
            let rollout = ABORT_AFTER * u32::from(scene.rollout == Rollout::Broken);
            let progress = drydock.last_progress.max(rollout);
            ensure!(ours <= theirs + ALLOWED_DELAY + progress, "too late");
        }
        (Some(_), None) => ensure!(
            scene.app != App::Leader && drydock.ready == 1 && drydock.ready_on_drained == 1,
            "it waits, and not for the last available replica"
        ),
        (None, _) => {}
    }
    ensure!(
        drydock.duration.is_none() || drydock.released == 0,
        "a pod stays released"
    );
    Ok(())
}

fn is_predicted(scene: &Scene, kubectl: &Outcome, drydock: &Outcome, prediction: &Prediction) -> Result<()> {
    let (waits, lacks_replacement) = (
        drydock.duration.is_none(),
        prediction.has("ReplacementUnschedulable"),
    );
    // A wait for a replacement that cannot start may last only for the last replica, or for one that a PDB needs.
    let cannot_spare_pod = drydock.ready <= drydock.protected.max(1);
    ensure!(
        if waits {
            prediction.has("Blocks") || (lacks_replacement && cannot_spare_pod)
        } else {
            !prediction.has("Blocks")
        },
        "preflight is wrong about the end"
    );
    ensure!(
        !loses_spread(kubectl, drydock) || prediction.has("SpreadAtRisk"),
        "preflight missed the lost spread"
    );
    // Preflight reads no Leases, so it cannot know that a replacement needs one.
    if scene.app == App::Leader {
        return Ok(());
    }
    let is_down = prediction.has("SingleReplica") || prediction.has("AllReplicas");
    ensure!(drydock.lowest > 0 || is_down, "preflight missed the downtime");
    if waits {
        return Ok(());
    }
    ensure!(
        (drydock.placed < scene.placement.len()) == prediction.has("NoRoom"),
        "preflight is wrong about the room"
    );
    // With a spread, where the scheduler puts one replacement decides whether the next pod is surged.
    if scene.rule.spread_key().is_none() || scene.pods_to_evict() == 1 {
        ensure!(
            !prediction.has("Surged") || drydock.lowest >= drydock.ready_before,
            "preflight promised a surge"
        );
        ensure!(
            drydock.was_aborted == lacks_replacement,
            "preflight is wrong about the wait"
        );
    }
    Ok(())
}

async fn compare(cluster: &Cluster, plugin: &Plugin, name: &str, scene: &Scene) -> Result<Outcome> {
    let setup = SETUP.acquire().await?;
    let (theirs, ours) = tokio::try_join!(
        Box::pin(Twin::build(cluster, format!("{name}-kubectl"), scene)),
        Box::pin(Twin::build(cluster, format!("{name}-drydock"), scene)),
    )?;
    let mut preflight = plugin.command(&format!("preflight -l {} -o json", ours.selector()));
    let output = tokio::time::timeout(TIMEOUT, preflight.output()).await??;
    let errors = String::from_utf8_lossy(&output.stderr);
    // The gate is that of the test's own kubelet, and preflight cannot know that it will be removed.
    let names_gate = scene.app.needs_kubelet() && errors == "not checked: scheduling gates (not simulated)\n";
    ensure!(errors.is_empty() || names_gate, "preflight: {errors}");
    let prediction = Prediction(serde_json::from_slice(&output.stdout)?);
    drop(setup);
    let by_kubectl = plugin.kubectl_command(&format!("drain -l {}", theirs.selector()));
    let by_drydock = plugin.command(&format!("drain -l {} --name {name} --wait", ours.selector()));
    let (kubectl, drydock) = tokio::try_join!(
        Box::pin(theirs.drain(cluster, by_kubectl, KUBECTL_QUIET)),
        Box::pin(ours.drain(cluster, by_drydock, DRYDOCK_QUIET)),
    )?;
    let requests = ours.request_messages().await?;
    tokio::try_join!(theirs.remove(), ours.remove())?;
    let findings: Vec<_> = prediction
        .0
        .iter()
        .map(|one| format!("{}: {}", one["check"], one["message"]))
        .collect();
    is_never_worse(scene, &kubectl, &drydock)
        .and_then(|()| is_predicted(scene, &kubectl, &drydock, &prediction))
        .with_context(|| format!("kubectl {kubectl:?}\nDrydock {drydock:?}\n{findings:#?}\n{requests:#?}"))?;
    Ok(drydock)
}

/// Compares all scenes under a controller with `--surge=all` and these flags. Returns Drydock's outcomes in the same order.
async fn compare_all(
    cluster: &Cluster,
    flags: &[&str],
    scenes: Vec<(String, Scene)>,
) -> Result<Vec<Outcome>> {
    let plugin = &Plugin::new(cluster).await?;
    cluster
        .restart_controller(&[&["--surge=all"], flags].concat())
        .await?;
    let comparisons = stream::iter(scenes.iter().enumerate()).map(|(index, (name, scene))| async move {
        let outcome = Box::pin(compare(cluster, plugin, name, scene)).await;
        (index, outcome.with_context(|| format!("{name}: {scene:?}")))
    });
    let mut results: Vec<_> = comparisons.buffer_unordered(CONCURRENT_SCENES).collect().await;
    // The next test starts the usual controller.
    cluster.drydock.stop_part(Part::Controller).await?;
    results.sort_by_key(|(index, _)| *index);
    let failures = results.iter().filter_map(|(_, result)| result.as_ref().err());
    let failures: Vec<_> = failures.map(|error| format!("{error:#}")).collect();
    ensure!(
        failures.is_empty(),
        "{} scenes failed:\n{}",
        failures.len(),
        failures.join("\n\n")
    );
    results.into_iter().map(|(_, result)| result).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn drydock_is_never_worse_than_kubectl_drain() -> Result<()> {
    let zones = Scene::new(Rule::ZoneSpread, 6, &[0, 1, 2], &[2]);
    let together = Scene::new(Rule::None, 2, &[0, 0, 0, 0], &[0]);
    let scenes = [
        ("three-zones", zones.clone()),
        (
            "all-zones",
            Scene {
                drained: vec![0, 1, 2],
                ..zones
            },
        ),
        ("single-spread", Scene::new(Rule::ZoneSpread, 6, &[0], &[0])),
        (
            "one-per-node",
            Scene::new(Rule::NodeAntiAffinity, 3, &[0, 1, 2], &[0]).with_pdb("minAvailable", 2),
        ),
        (
            "host-port",
            Scene {
                lifts_guards: true,
                ..Scene::new(Rule::HostPort, 3, &[0, 1, 2], &[0])
            },
        ),
        (
            "full-quota",
            Scene {
                spare_quota: Some(0),
                ..together.clone()
            },
        ),
        (
            "all-at-once",
            Scene {
                max_surge: Some("100%"),
                ..together
            },
        ),
        (
            "paused",
            Scene {
                rollout: Rollout::Paused,
                ..Scene::new(Rule::None, 2, &[0], &[0])
            },
        ),
    ];
    let scenes = scenes.map(|(name, scene)| (name.to_owned(), scene));
    let outcomes = compare_all(&Cluster::exclusive().await?, &[], scenes.into()).await?;
    ensure!(
        outcomes.iter().all(|outcome| outcome.duration.is_some()),
        "{outcomes:#?}"
    );
    // The lowest and the final number of ready replicas. How many a full quota lets through at once is a race.
    let counts: Vec<_> = outcomes
        .iter()
        .map(|outcome| (outcome.lowest, outcome.ready))
        .collect();
    ensure!(
        matches!(
            counts[..],
            [(2, 3), (2, 3), (1, 1), (2, 2), (2, 2), (1.., 4), (4, 4), (1, 1)]
        ),
        "{counts:?}"
    );
    ensure!(
        outcomes.iter().any(|outcome| outcome.highest == 8),
        "max-surge: {outcomes:#?}"
    );
    Ok(())
}

/// `DRYDOCK_SURGE_SEED` is the first seed, and `DRYDOCK_SURGE_SCENES` their number.
fn seeds(default_count: u64) -> Result<Range<u64>> {
    let setting = |name: &str, default: u64| std::env::var(name).map_or(Ok(default), |text| text.parse());
    let first = setting("DRYDOCK_SURGE_SEED", 0).context("DRYDOCK_SURGE_SEED")?;
    let count = setting("DRYDOCK_SURGE_SCENES", default_count).context("DRYDOCK_SURGE_SCENES")?;
    ensure!(count > 0, "no scene would run");
    Ok(first..first + count)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn drydock_is_never_worse_in_generated_scenes() -> Result<()> {
    let seeds = seeds(60)?;
    let scenes = seeds
        .clone()
        .map(|seed| (format!("seed-{seed}"), Scene::generate(seed)));
    let outcomes = compare_all(&Cluster::exclusive().await?, &[], scenes.collect()).await?;
    for (seed, outcome) in seeds.zip(outcomes) {
        println!("seed {seed}: skew {}, {:?}", outcome.skew, outcome.history);
    }
    Ok(())
}
