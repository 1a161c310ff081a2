//! How CPU time and peak memory grow with the input: every row at a usual size, and at ten times that.
//!
//! [`dumps`] and [`scenes`] are the tables of rows. Each size gets one cluster, in which the scenes run one after the other.

mod cost;
mod dumps;
mod scenes;
mod shape;
mod stage;

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use drydock_tests::environment::number;
use drydock_tests::load::{Goal, Report, Unit, show};

use self::cost::Cost;
use self::shape::Shape;
use super::on_new_cluster;
use super::settings::Settings;

/// The most growth where the work grows tenfold.
const WORK: f64 = 15.0;
/// The most growth where only the cluster around the work does.
const AROUND: f64 = 2.0;
const SCALES: [u64; 2] = [1, 10];

/// What is measured, and what has come of it so far.
struct Growth {
    seed: u64,
    /// The sizes, in percent of those in the tables.
    percent: u64,
    only: Vec<String>,
    /// By name: the goal of a row, and its cost at each scale that it has passed.
    rows: BTreeMap<String, (f64, Vec<Cost>)>,
    failures: Vec<String>,
}

impl Growth {
    fn wants(&self, row: &str) -> bool {
        self.only.iter().any(|part| row.contains(part))
    }

    fn size(&self, usual: u64, scale: u64) -> u64 {
        (usual * self.percent).div_ceil(100) * scale
    }

    /// The same for both scales, whichever other rows are selected.
    fn draw(&self, name: &str) -> Shape {
        let mix = |seed: u64, byte| seed.wrapping_mul(31).wrapping_add(u64::from(byte));
        Shape::draw(&mut fastrand::Rng::with_seed(name.bytes().fold(self.seed, mix)))
    }

    fn record(&mut self, row: String, goal: f64, cost: Cost) {
        println!(
            "{row}: {}, {}",
            show(cost.cpu),
            Unit::Bytes.show(cost.peak as f64)
        );
        self.rows.entry(row).or_insert((goal, Vec::new())).1.push(cost);
    }

    fn fail(&mut self, what: &str, scale: u64, error: &anyhow::Error) {
        let failure = format!("FAILED at {scale} times the usual size: {what}: {error:#}");
        println!("{failure}");
        self.failures.push(failure);
    }

    /// Adds the ratios, those farthest beyond their goals first.
    fn report(&self, report: &mut Report) {
        let mut ratios = Vec::new();
        for (row, (goal, costs)) in &self.rows {
            let [few, many] = costs[..] else { continue };
            for (what, unit, values) in [
                (
                    "CPU",
                    Unit::Seconds,
                    [few, many].map(|cost| cost.cpu.as_secs_f64()),
                ),
                ("memory", Unit::Bytes, [few, many].map(|cost| cost.peak as f64)),
            ] {
                let [few, many] = values;
                let beside = values.map(|value| unit.show(value));
                ratios.push((format!("{row}, {what}"), *goal, many / few, beside));
            }
        }
        ratios.sort_by(|a, b| (b.2 / b.1).total_cmp(&(a.2 / a.1)));
        for (row, goal, ratio, beside) in ratios {
            report.add(&row, Goal::AtMost(goal, Unit::Ratio), ratio, &beside);
        }
    }
}

/// Fails if a row has not done its job, but not if it has only missed its goal.
pub(crate) async fn measure(settings: &Settings, report: &mut Report) -> Result<()> {
    let only = std::env::var("DRYDOCK_GROWTH").unwrap_or_default();
    let mut growth = Growth {
        seed: number("DRYDOCK_GROWTH_SEED", 1)?,
        percent: number("DRYDOCK_GROWTH_PERCENT", 100)?.max(1),
        only: only.split(',').map(str::to_owned).collect(),
        rows: BTreeMap::new(),
        failures: Vec::new(),
    };
    report.note(format!("seed {}; sizes at {} %", growth.seed, growth.percent));
    dumps::measure(&mut growth).await?;
    let mut scenes: Vec<_> = scenes::SCENES.iter().collect();
    scenes.retain(|scene| scene.rows().any(|row| growth.wants(&row)));
    for scale in SCALES.into_iter().filter(|_| !scenes.is_empty()) {
        let played = on_new_cluster(settings, async |bench| {
            Box::pin(stage::play(bench, &scenes, scale, &mut growth)).await
        });
        if let Err(error) = Box::pin(played).await {
            growth.fail("the cluster", scale, &error);
        }
    }
    growth.report(report);
    ensure!(growth.failures.is_empty(), "{}", growth.failures.join("\n"));
    ensure!(
        !growth.rows.is_empty(),
        "DRYDOCK_GROWTH: no row's name contains {only:?}"
    );
    Ok(())
}
