//! What a seed draws: a small cluster, and what happens to it.

use std::time::Duration;

use anyhow::Result;
use fastrand::Rng;

/// The label of the pods that kwok leaves to the scenes.
pub(crate) const SIMULATED: &str = "simulated";
/// The key of the notice taint.
pub(crate) const SPOT: &str = "example.com/spot";
/// The priority of a hook that names none.
pub(crate) const DEFAULT_PRIORITY: u32 = 20_000;
/// Longer than any scene with one disruption.
const PATIENT: Duration = Duration::from_mins(15);
const HASTY: Duration = Duration::from_secs(3);

#[derive(Debug, Clone)]
pub(crate) struct Scene {
    pub(crate) nodes: usize,
    /// The first so many nodes are disrupted.
    pub(crate) targets: usize,
    pub(crate) room: Room,
    pub(crate) apps: Vec<App>,
    /// Whether the Deployments have the annotation that opts in to surges.
    pub(crate) opts_in: bool,
    /// Whether the controller has `--daemonset-gate`.
    pub(crate) has_gate: bool,
    pub(crate) disruption: Disruption,
    pub(crate) twist: Option<(Twist, Moment)>,
    /// The steps that the operator takes while a maintenance is blocked.
    pub(crate) escalation: [Step; 2],
}

/// How many more pods fit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Room {
    Plenty,
    /// On the last node.
    One,
    None,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disruption {
    Drain,
    Rollout,
    /// Calls of the eviction API.
    Bridge,
    NoticeTaint,
    Preemption,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Twist {
    Cancellation,
    /// The first step, before the maintenance is blocked.
    Escalation,
    Restart,
}

/// When the twist comes, unless the disruption ends or is blocked before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Moment {
    FirstRequest,
    FirstHandOver,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    SkipInterceptors,
    IgnoreBudgets,
}

#[derive(Debug, Clone)]
pub(crate) struct App {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    /// The node of each replica.
    pub(crate) placement: Vec<usize>,
    /// Which of the first replicas leads.
    pub(crate) leader: usize,
    pub(crate) budget: Budget,
    /// Whether the PDB has `unhealthyPodEvictionPolicy: AlwaysAllow`.
    pub(crate) lets_unready_go: bool,
    pub(crate) hooks: Vec<Hook>,
    pub(crate) pace: Pace,
    pub(crate) tie: Option<Tie>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tie {
    /// The app is the scene's database: one pod on the first node.
    Database(Place),
    /// A new pod becomes ready only while the database serves.
    NeedsDatabaseToStart,
    /// Its readiness probe asks the database.
    NeedsDatabaseToBeReady,
}

/// Where the database can run. Drydock knows only of a pinned one that it cannot move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// It selects the first node, as a local volume does.
    Pinned,
    /// Only the first node has enough memory.
    LargeNode,
    /// It selects the first node's zone, as a zonal disk does. A story adds a tainted node to that zone.
    Zone,
    Anywhere,
}

/// How long the pods of an app take.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pace {
    /// From running to ready.
    pub(crate) start: Duration,
    pub(crate) shutdown: Duration,
    pub(crate) grace: Duration,
}

impl Pace {
    /// The grace period is long enough for the controller to react on a busy machine. Most pods do not use it up.
    pub(crate) const QUICK: Self = Self {
        start: Duration::ZERO,
        shutdown: Duration::from_secs(1),
        grace: Duration::from_secs(30),
    };
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Deployment(Strategy),
    StatefulSet,
    DaemonSet,
    Job { is_busy: bool, finishes: bool },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Strategy {
    Surge,
    NoSurge,
    Recreate,
    /// It could be surged, but does not opt in.
    OptedOut,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Budget {
    None,
    MinAvailable(Amount),
    MaxUnavailable(Amount),
    /// Two PDBs, each of which would let all pods go.
    Two,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Amount {
    Pods(usize),
    Percent(usize),
}

#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "independent choices")]
pub(crate) struct Hook {
    pub(crate) name: String,
    pub(crate) action: Action,
    pub(crate) outcome: Outcome,
    pub(crate) priority: u32,
    pub(crate) group: Option<Group>,
    pub(crate) ends_readiness: bool,
    /// How long a wait takes, or how long after a call the pod fails its probe.
    pub(crate) delay: Duration,
    pub(crate) is_for_leader: bool,
    /// Whether `onFailure` is `Retry`.
    pub(crate) retries: bool,
    /// Whether its timeout is longer than the scene. Otherwise it is a few seconds, and a slow machine changes no result.
    pub(crate) is_patient: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    None,
    Wait,
    Http,
    Job,
}

/// What the application makes of the action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Succeeds,
    FailsOnce,
    Fails,
    Hangs,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Group {
    pub(crate) max_unavailable: Amount,
    pub(crate) leader_is_last: bool,
    pub(crate) is_by_zone: bool,
}

/// One of these values, each as likely as its weight.
pub(crate) fn pick<T: Copy>(random: &mut Rng, weighted: &[(usize, T)]) -> T {
    let lots = weighted
        .iter()
        .flat_map(|(weight, value)| std::iter::repeat_n(*value, *weight));
    let lots: Vec<T> = lots.collect();
    lots[random.usize(..lots.len())]
}

pub(crate) fn one_in(random: &mut Rng, count: usize) -> bool {
    random.usize(..count) == 0
}

impl Scene {
    pub(crate) fn draw(seed: u64) -> Self {
        use Disruption::{Bridge, Drain, NoticeTaint, Preemption, Rollout};
        let random = &mut Rng::with_seed(seed);
        let disruption = pick(
            random,
            &[
                (7, Drain),
                (2, Rollout),
                (2, Bridge),
                (2, NoticeTaint),
                (1, Preemption),
            ],
        );
        let nodes = pick(random, &[(1, 1), (6, 2), (5, 3)]);
        let names = &["a", "b"][..pick(random, &[(3, 1), (1, 2)])];
        let apps: Vec<App> = names
            .iter()
            .map(|name| App::draw(random, name, nodes, disruption))
            .collect();
        // A DaemonSet needs two nodes to meet its group, and a Job a lack of room to outlive its pod.
        let has_daemon_set = apps.iter().any(|app| app.kind == Kind::DaemonSet);
        let has_job = apps
            .iter()
            .flat_map(|app| &app.hooks)
            .any(|hook| hook.action == Action::Job);
        let targets = pick(random, &[(3, 1), (if has_daemon_set { 6 } else { 1 }, 2)]);
        let room = pick(
            random,
            &[
                (6, Room::Plenty),
                (1, Room::One),
                (if has_job { 4 } else { 2 }, Room::None),
            ],
        );
        let twist = pick(
            random,
            &[
                (4, None),
                (2, Some(Twist::Cancellation)),
                (2, disruption.has_maintenance().then_some(Twist::Escalation)),
                (1, Some(Twist::Restart)),
            ],
        );
        let moment = pick(random, &[(1, Moment::FirstRequest), (3, Moment::FirstHandOver)]);
        let mut escalation = [Step::SkipInterceptors, Step::IgnoreBudgets];
        random.shuffle(&mut escalation);
        Self {
            nodes,
            targets: if disruption == Preemption {
                1
            } else {
                nodes.min(targets)
            },
            room,
            opts_in: true,
            has_gate: !(has_daemon_set && one_in(random, 3)),
            apps,
            disruption,
            twist: twist.map(|twist| (twist, moment)),
            escalation,
        }
    }

    pub(crate) fn hook(&self, name: &str) -> Option<&Hook> {
        let mut all = self.apps.iter().flat_map(|app| &app.hooks);
        all.find(|hook| hook.name == name)
    }

    pub(crate) fn database(&self) -> Option<&App> {
        self.apps.iter().find(|app| app.place().is_some())
    }

    /// Whether every replacement finds a node.
    pub(crate) fn fits_replacements(&self) -> bool {
        let at_a_time = match self.disruption {
            Disruption::Rollout => 1,
            _ => self.targets,
        };
        self.room == Room::Plenty && at_a_time < self.nodes
    }

    /// Whether a surge of the app may time out just as its replacement becomes ready. The ReplicaSet then deletes any pod.
    pub(crate) fn has_racing_surge(&self, app: &App) -> bool {
        app.may_surge() && self.room == Room::One
    }
}

impl Disruption {
    pub(crate) fn has_maintenance(self) -> bool {
        matches!(self, Self::Drain | Self::Rollout)
    }

    pub(crate) fn can_be_refused(self) -> bool {
        !matches!(self, Self::NoticeTaint | Self::Preemption)
    }
}

impl App {
    pub(crate) fn draw(random: &mut Rng, name: &'static str, nodes: usize, disruption: Disruption) -> Self {
        let job = Kind::Job {
            is_busy: random.bool(),
            finishes: random.bool(),
        };
        // Of the disruptions, only a drain asks a DaemonSet's pods to leave.
        let daemon_sets = if disruption == Disruption::Drain { 4 } else { 0 };
        let kind = pick(
            random,
            &[
                (8, Kind::Deployment(Strategy::Surge)),
                (1, Kind::Deployment(Strategy::NoSurge)),
                (2, Kind::Deployment(Strategy::Recreate)),
                (5, Kind::StatefulSet),
                (daemon_sets, Kind::DaemonSet),
                (2, job),
            ],
        );
        let placement: Vec<usize> = match kind {
            Kind::DaemonSet => (0..nodes).collect(),
            Kind::Job { .. } => vec![0],
            _ => {
                let others = (1..pick(random, &[(2, 1), (2, 2), (1, 3)]))
                    .map(|_| pick(random, &[(2, 0), (1, 1), (1, 2)]) % nodes);
                std::iter::once(0).chain(others).collect()
            }
        };
        let replicas = placement.len();
        let budget = match Budget::draw(random, kind, replicas) {
            // A drain leaves a DaemonSet's pods alone if their PDB cannot be computed.
            budget if kind == Kind::DaemonSet && budget.needs_scale() => Budget::None,
            budget => budget,
        };
        let hooks = 0..pick(random, &[(1, 0), (12, 1), (6, 2), (2, 3)]);
        Self {
            name,
            kind,
            placement,
            leader: random.usize(..replicas),
            budget,
            lets_unready_go: one_in(random, 5),
            hooks: hooks
                .map(|index| Hook::draw(random, format!("{name}{index}")))
                .collect(),
            pace: Pace::QUICK,
            tie: None,
        }
    }

    pub(crate) fn database(place: Place) -> Self {
        Self {
            name: "db",
            kind: Kind::StatefulSet,
            placement: vec![0],
            leader: 0,
            budget: Budget::None,
            lets_unready_go: false,
            hooks: Vec::new(),
            pace: Pace::QUICK,
            tie: Some(Tie::Database(place)),
        }
    }

    pub(crate) fn is_pinned(&self) -> bool {
        self.place() == Some(Place::Pinned)
    }

    /// `None` unless it is the database.
    pub(crate) fn place(&self) -> Option<Place> {
        match self.tie {
            Some(Tie::Database(place)) => Some(place),
            _ => None,
        }
    }

    pub(crate) fn replicas(&self) -> usize {
        self.placement.len()
    }

    /// Whether the eviction API lets a ready pod go while so many others are healthy.
    pub(crate) fn budget_allows(&self, others: usize) -> bool {
        self.budget_allows_of(self.replicas(), others)
    }

    /// The same after the app was scaled to so many replicas.
    pub(crate) fn budget_allows_of(&self, replicas: usize, others: usize) -> bool {
        let pods = |amount| match amount {
            Amount::Pods(pods) => pods,
            Amount::Percent(percent) => (replicas * percent).div_ceil(100),
        };
        match self.budget {
            Budget::None => true,
            Budget::Two => false,
            budget if budget.needs_scale() && matches!(self.kind, Kind::Job { .. }) => false,
            Budget::MinAvailable(amount) => others >= pods(amount),
            Budget::MaxUnavailable(amount) => others + pods(amount) >= replicas,
        }
    }

    /// Whether its pods count as unavailable for this hook only with a slot.
    pub(crate) fn counts_only_slots(&self, hook: &Hook) -> bool {
        hook.group.is_none() && matches!(self.kind, Kind::Deployment(_))
    }

    /// Whether its pods are surged, given a node for the replacement.
    pub(crate) fn may_surge(&self) -> bool {
        let never_allows = matches!(
            self.budget,
            Budget::MaxUnavailable(Amount::Pods(0)) | Budget::MinAvailable(Amount::Percent(100))
        );
        self.kind == Kind::Deployment(Strategy::Surge) && !never_allows
    }

    /// Whether its pods may wait for new ones: in a surge, or in turns under `maxSurge: 0`.
    pub(crate) fn awaits_replacements(&self) -> bool {
        self.may_surge() || self.kind == Kind::Deployment(Strategy::NoSurge)
    }

    /// Whether the hook hands over before the surge, and so whatever the PDB says.
    pub(crate) fn acts_before_surge(&self, hook: &Hook) -> bool {
        self.may_surge() && hook.acts() && hook.priority > DEFAULT_PRIORITY
    }
}

impl Budget {
    pub(crate) fn draw(random: &mut Rng, kind: Kind, replicas: usize) -> Self {
        // Only a surge gets past a PDB that needs every replica.
        let tight = if kind == Kind::Deployment(Strategy::Surge) {
            10
        } else {
            2
        };
        pick(
            random,
            &[
                (4, Self::None),
                (2, Self::MinAvailable(Amount::Pods(1))),
                (4, Self::MinAvailable(Amount::Pods(replicas - 1))),
                (tight, Self::MinAvailable(Amount::Pods(replicas))),
                (1, Self::MinAvailable(Amount::Percent(50))),
                (1, Self::MinAvailable(Amount::Percent(100))),
                (1, Self::MaxUnavailable(Amount::Pods(0))),
                (3, Self::MaxUnavailable(Amount::Pods(1))),
                (1, Self::MaxUnavailable(Amount::Percent(50))),
                (1, Self::Two),
            ],
        )
    }

    /// Whether Kubernetes computes it only for a controller with the subresource `scale`.
    pub(crate) fn needs_scale(self) -> bool {
        matches!(
            self,
            Self::MaxUnavailable(_) | Self::MinAvailable(Amount::Percent(_))
        )
    }
}

impl Hook {
    pub(crate) fn draw(random: &mut Rng, name: String) -> Self {
        use Outcome::{Fails, FailsOnce, Hangs, Succeeds};
        let action = pick(
            random,
            &[
                (1, Action::None),
                (2, Action::Wait),
                (6, Action::Http),
                (4, Action::Job),
            ],
        );
        let outcome = match action {
            Action::None => Succeeds,
            Action::Wait => pick(random, &[(2, Succeeds), (1, Hangs)]),
            Action::Http | Action::Job => {
                pick(random, &[(8, Succeeds), (1, FailsOnce), (1, Fails), (1, Hangs)])
            }
        };
        let amounts = [
            (3, Amount::Pods(1)),
            (1, Amount::Pods(2)),
            (1, Amount::Percent(50)),
        ];
        let group = Group {
            max_unavailable: pick(random, &amounts),
            leader_is_last: random.bool(),
            is_by_zone: one_in(random, 4),
        };
        let retries = !one_in(random, 3);
        let may_time_out = outcome == Hangs || !retries;
        Self {
            name,
            action,
            outcome,
            priority: pick(
                random,
                &[(1, 30_000), (6, DEFAULT_PRIORITY), (1, 15_000), (1, 5000)],
            ),
            group: (random.bool() || action == Action::None).then_some(group),
            ends_readiness: !one_in(random, 3) && matches!(action, Action::Http | Action::Job),
            delay: Duration::ZERO,
            is_for_leader: one_in(random, 6) && action != Action::None,
            retries,
            is_patient: random.bool() || !may_time_out,
        }
    }

    pub(crate) fn timeout(&self) -> Duration {
        if self.is_patient { PATIENT } else { HASTY }
    }

    pub(crate) fn never_succeeds(&self) -> bool {
        matches!(self.outcome, Outcome::Fails | Outcome::Hangs)
    }

    pub(crate) fn acts(&self) -> bool {
        matches!(self.action, Action::Http | Action::Job)
    }

    /// How many of so many pods may have a slot.
    pub(crate) fn slots(&self, pods: usize) -> usize {
        match self.group.map(|group| group.max_unavailable) {
            Some(Amount::Pods(slots)) => slots,
            Some(Amount::Percent(percent)) => (pods * percent / 100).max(1),
            None if self.acts() => 1,
            None => pods,
        }
    }
}

/// Seeds as in `17` or `3,200..400`.
pub(crate) fn parse_seeds(text: &str) -> Result<Vec<u64>> {
    let mut seeds = Vec::new();
    for part in text.split(',') {
        match part.split_once("..") {
            Some((first, end)) => seeds.extend(first.parse::<u64>()?..end.parse()?),
            None => seeds.push(part.parse()?),
        }
    }
    Ok(seeds)
}
