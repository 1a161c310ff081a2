//! One run of the simulator, in a process of its own.

use std::fmt;
use std::io::Write as _;
use std::str::FromStr;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context as _, Result};
use drydock_tests::cluster::ChartDefaults;
use drydock_tests::lock;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::process::Command;
use tokio::time::{Instant, timeout};

use crate::blocking;
use crate::evictions::Eviction;
use crate::old_age;
use crate::rollouts;
use crate::runtime::simulate;
use crate::scenes::findings::Findings;
use crate::scenes::plot::{Change, Drainer, Plot};
use crate::scenes::scene::{Action, App, Kind};
use crate::scenes::story::{Rule, Story, defaults, tell};
use crate::scenes::tally::Tally;
use crate::scenes::twins::comparison::compare;
use crate::silence;
use crate::stage::Stage;

/// What the launcher passes to its process.
const CASE: &str = "DRYDOCK_SIMULATOR_CASE";
const CHART: &str = "DRYDOCK_SIMULATOR_CHART";
const RANDOM: &str = "DRYDOCK_SIMULATOR_RANDOM";
/// What comes before the outcome, among the output of the test harness.
const MARK: &str = "outcome: ";
/// Virtual time stands still while any task spins.
const HUNG: Duration = Duration::from_mins(10);
/// The most plays in which the story of a limit must reach its excuse.
const CHANCES: u64 = 16;
/// The further values of the chart for a story in which nothing opts in.
const DEFAULTS: &[&str] = &[];

#[derive(Debug, Clone)]
pub(crate) enum Case {
    /// What [`Story::find`] takes.
    Story(String),
    /// The plot of a seed, with Drydock and without.
    Twins(u64),
    /// Twelve days of one cluster.
    OldAge,
    /// The rollouts of a seed.
    Rollouts(u64),
    /// The batch of a seed, with pods whose backups have `onFailure: Block`.
    Blocking(u64),
    /// Interceptors that are down.
    Silence,
}

impl FromStr for Case {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        if let Some(seed) = text.strip_prefix("rollouts-") {
            return Ok(Self::Rollouts(seed.parse()?));
        }
        if let Some(seed) = text.strip_prefix("blocking-") {
            return Ok(Self::Blocking(seed.parse()?));
        }
        match text.strip_prefix("twins-") {
            Some(seed) => Ok(Self::Twins(seed.parse()?)),
            None if text == "old-age" => Ok(Self::OldAge),
            None if text == "silence" => Ok(Self::Silence),
            None => Story::find(text).map(|_| Self::Story(text.to_owned())),
        }
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Story(path) => f.write_str(path),
            Self::Twins(seed) => write!(f, "twins-{seed}"),
            Self::Rollouts(seed) => write!(f, "rollouts-{seed}"),
            Self::Blocking(seed) => write!(f, "blocking-{seed}"),
            Self::OldAge => f.write_str("old-age"),
            Self::Silence => f.write_str("silence"),
        }
    }
}

impl Case {
    /// The story of a seed in which nothing opts in.
    pub(crate) fn defaults(seed: u64) -> Self {
        Self::Story(format!("{}{seed}", defaults::PREFIX))
    }

    /// Both stories of a seed, and its twins unless they need Jobs or an outage of the server, which are not simulated.
    pub(crate) fn all_of(seed: u64) -> impl Iterator<Item = Self> {
        let plot = Plot::draw(seed);
        let has_job = |app: &App| {
            matches!(app.kind, Kind::Job { .. }) || app.hooks.iter().any(|hook| hook.action == Action::Job)
        };
        let is_simulated = plot.change != Change::AbsentServer && !plot.scene.apps.iter().any(has_job);
        [Self::Story(seed.to_string()), Self::defaults(seed)]
            .into_iter()
            .chain(is_simulated.then_some(Self::Twins(seed)))
    }

    /// The simpler forms of a story keep its seed.
    fn seed(&self) -> u64 {
        match self {
            Self::Story(path) => path
                .trim_start_matches(defaults::PREFIX)
                .split('/')
                .next()
                .and_then(|seed| seed.parse().ok())
                .unwrap_or_default(),
            Self::Twins(seed) | Self::Rollouts(seed) => *seed,
            Self::Blocking(seed) => seed / blocking::BATCH,
            Self::OldAge | Self::Silence => 0,
        }
    }

    /// The findings and the timeline.
    async fn play(&self, stage: &Stage) -> Result<(Findings, String)> {
        let path = match self {
            Self::Twins(seed) => return Box::pin(compare(stage, "twin", &Plot::draw(*seed), None)).await,
            Self::OldAge => return Ok((Findings::default(), Box::pin(old_age::live(stage)).await?)),
            Self::Rollouts(seed) => return Box::pin(rollouts::play(stage, *seed)).await,
            Self::Blocking(seed) => return Box::pin(blocking::play(stage, *seed)).await,
            Self::Silence => return Ok((Findings::default(), Box::pin(silence::last(stage)).await?)),
            Self::Story(path) => path,
        };
        let story = Story::find(path)?;
        let told = Box::pin(tell(stage, "n", &story, async |fault| stage.inject(fault).await)).await?;
        let mut findings = told.findings;
        if story.has_defaults() {
            findings.add(std::mem::take(&mut lock(&stage.network.front.settings).interference).judge());
        } else if findings.violations.is_empty() {
            let noise = stage.rests().await.err().map(|error| error.to_string());
            findings.expect(Rule::RestIsQuiet, noise.is_none(), &noise.unwrap_or_default());
        }
        findings.add(std::mem::take(&mut lock(&stage.network.front.settings).findings));
        Ok((findings, told.timeline))
    }
}

#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outcome {
    /// A line for each violation, which begins with its rule and a colon.
    pub(crate) verdict: String,
    pub(crate) tally: Tally,
    timeline: String,
    pub(crate) evictions: Vec<Eviction>,
    pub(crate) seconds: u64,
    pub(crate) writes: u64,
    digest: u64,
}

/// The rule with which a verdict, or one of its lines, begins.
pub(crate) fn rule_of(violation: &str) -> &str {
    violation.split([':', '\n']).next().unwrap_or_default()
}

impl Outcome {
    pub(crate) fn passes(&self) -> bool {
        self.verdict.is_empty()
    }

    /// The first that was broken.
    pub(crate) fn rule(&self) -> &str {
        rule_of(&self.verdict)
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            timeline,
            tally,
            seconds,
            writes,
            digest,
            ..
        } = self;
        let verdict = if self.passes() { "passed" } else { &self.verdict };
        write!(
            f,
            "{timeline}\n{tally}{seconds} s, {writes} writes with the digest {digest:016x}\n{verdict}"
        )
    }
}

/// Starts the processes of cases.
pub(crate) struct Launcher {
    /// By the further values of the chart.
    charts: Vec<(&'static [&'static str], String)>,
}

impl Launcher {
    pub(crate) async fn new() -> Result<Self> {
        Self::with(&[]).await
    }

    /// Every case gets these values of the chart too.
    pub(crate) async fn with(more: &[&str]) -> Result<Self> {
        let mut charts = Vec::new();
        let of_plots = [Drainer::Patient, Drainer::Limited].map(Drainer::chart_values);
        for values in of_plots.into_iter().chain([DEFAULTS]) {
            let chart = ChartDefaults::describe(&[values, more].concat()).await?;
            charts.push((values, chart.to_string()));
        }
        Ok(Self { charts })
    }

    /// Some limits are races, and any change of the product draws other latencies. So their stories are played with one random seed
    /// after another, until they reach their excuse or break a rule.
    pub(crate) async fn run(&self, case: &Case) -> Result<Outcome> {
        let mut outcome = self.launch(case, case.seed()).await?;
        if let Case::Story(path) = case
            && let Some((rule, excuse)) = Story::find(path)?.limit
        {
            let mut seeds = 1..CHANCES;
            while outcome.passes() && !outcome.tally.has_excused(rule, excuse) {
                match seeds.next() {
                    Some(seed) => outcome = self.launch(case, seed).await?,
                    None => {
                        outcome.verdict = format!(
                            "{:?}: {rule:?} never needed the excuse {excuse:?}",
                            Rule::AsWritten
                        );
                    }
                }
            }
        }
        Ok(outcome)
    }

    async fn launch(&self, case: &Case, seed: u64) -> Result<Outcome> {
        let values = match case {
            Case::Twins(seed) => Plot::draw(*seed).drainer.chart_values(),
            Case::Blocking(_) => Drainer::Limited.chart_values(),
            Case::Story(path) if Story::find(path)?.has_defaults() => DEFAULTS,
            Case::Story(_) | Case::OldAge | Case::Silence | Case::Rollouts(_) => {
                Drainer::Patient.chart_values()
            }
        };
        let (_, chart) = self
            .charts
            .iter()
            .find(|(known, _)| *known == values)
            .context("a chart")?;
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["seeds_keep_the_rules", "--exact", "--ignored", "--nocapture"])
            .kill_on_drop(true);
        // The product reads flags from the environment, and a backtrace is no part of a verdict.
        for (name, _) in
            std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("DRYDOCK_"))
        {
            command.env_remove(name);
        }
        command
            .env("RUST_LIB_BACKTRACE", "0")
            .env(CASE, case.to_string())
            .env(RANDOM, seed.to_string())
            .env(CHART, chart);
        let output = timeout(HUNG, command.output())
            .await
            .with_context(|| format!("{case} hangs"))??;
        let [printed, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        let outcome = printed.split_once(MARK).and_then(|(_, rest)| rest.lines().next());
        Ok(serde_json::from_str(
            outcome.with_context(|| format!("{case} has no outcome: {errors}"))?,
        )?)
    }
}

/// In a process that a [`Launcher`] has started, plays its case and prints the outcome.
pub(crate) fn play_if_launched() -> Option<Result<()>> {
    let (case, chart) = std::env::var(CASE).ok().zip(std::env::var(CHART).ok())?;
    Some(play(&case, &chart))
}

fn play(case: &str, chart: &str) -> Result<()> {
    // The runtime would swallow the panic of a task.
    static PANICS: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        lock(&PANICS).push(format!("Panic: {panic}\n"));
        print(panic);
    }));
    let (case, mut chart): (Case, Value) = (case.parse()?, serde_json::from_str(chart)?);
    // Only the leader has a part in a rollout, and a second replica would take time to simulate.
    if matches!(case, Case::Rollouts(_)) {
        chart["replicas"] = 1.into();
    }
    let outcome = simulate(std::env::var(RANDOM)?.parse()?, async move || {
        let (began, stage) = (Instant::now(), Box::pin(Stage::new(&chart)).await?);
        let played = Box::pin(stage.run(&chart, Box::pin(case.play(&stage)))).await;
        // An error has its cause first, and then perhaps a timeline.
        let (Findings { violations, tally }, timeline) = played.unwrap_or_else(|error| {
            let cause = error.root_cause().to_string();
            let violations = cause.lines().take(1).map(str::to_owned).collect();
            (
                Findings {
                    violations,
                    ..Findings::default()
                },
                format!("{error:#}"),
            )
        });
        let (writes, digest) = stage.network.front.server.digest().await?;
        let verdict = lock(&PANICS).concat() + &violations.join("\n");
        Ok(Outcome {
            verdict,
            tally,
            timeline,
            evictions: std::mem::take(&mut lock(&stage.network.front.settings).evictions),
            seconds: began.elapsed().as_secs(),
            writes,
            digest,
        })
    })?;
    Ok(writeln!(
        std::io::stdout(),
        "{MARK}{}",
        serde_json::to_string(&outcome)?
    )?)
}
