//! What a seed draws: a scene, its drainer, and something that changes meanwhile.

use std::time::Duration;

use fastrand::Rng;

use super::scene::{
    Action, Amount, App, Budget, DEFAULT_PRIORITY, Disruption, Hook, Kind, Outcome, Pace, Place, Room, Scene,
    Step, Strategy, Tie, one_in, pick,
};

/// The time that [`Drainer::Limited`] gives a node.
pub(crate) const LIMIT: Duration = Duration::from_secs(45);
pub(crate) const SURGING: Kind = Kind::Deployment(Strategy::Surge);

#[derive(Debug, Clone)]
pub(crate) struct Plot {
    pub(crate) seed: u64,
    /// Its targets are drained, all at once.
    pub(crate) scene: Scene,
    /// Whether new pods get their image.
    pub(crate) can_pull: bool,
    pub(crate) drainer: Drainer,
    /// It affects the first app.
    pub(crate) change: Change,
    pub(crate) moment: Moment,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Drainer {
    /// `kubectl drain`.
    Patient,
    /// The same with a pod selector, for the first app.
    Selective,
    /// Cluster API: it lists again until the node is empty, and so also evicts the pods of hooks' Jobs.
    Relisting,
    /// It lists again too, but skips the pods that are marked as not to be disrupted.
    Karpenter,
    /// An upgrade whose [`LIMIT`] Drydock knows.
    Limited,
    /// An upgrade of an EKS node group. Only stories are long enough for its limit.
    Eks,
    /// The handler of a spot notice.
    Spot(Notice),
    /// `kubectl drain` with a short timeout.
    GivesUp { uncordons: bool },
    /// Cluster Autoscaler, which gives up its first attempt.
    Autoscaler { tries_again: bool },
    /// Ansible, which fails at the first rejection.
    NeverRetries,
    /// A NodeMaintenance. Its twin is drained as by kubectl.
    Drydock { is_canceled: bool },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Notice {
    /// A condition of the node.
    Azure,
    /// The taint of aws-node-termination-handler.
    AwsTaint,
    /// Only a cordon of a node with a spot label, from which Drydock has to guess.
    AwsLabel,
    /// Karpenter's Event. It drains as it always does.
    Karpenter,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Nothing,
    /// For a while a pod is not ready: one on a drained node, or one elsewhere.
    Readiness {
        is_drained: bool,
    },
    /// For a while no pod fits.
    Room,
    Deploy,
    Replicas(usize),
    /// For a while a policy denies creating and updating pods.
    Policy,
    /// An idle worker takes a task.
    Task,
    /// Somebody else evicts a pod, from a node in service if one is there.
    SecondEvictor,
    /// Creating a request takes over a second, from then on.
    SlowServer,
    /// For a while Drydock's server is down.
    AbsentServer,
    /// One eviction passes without a review, as when the call of the webhook breaks.
    BrokenCall,
}

/// When the change comes. If the moment does not come, the change comes later anyway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Moment {
    BeforeDrain,
    FirstSurge,
    FirstHandOver,
}

impl Notice {
    pub(crate) fn length(self) -> Duration {
        Duration::from_secs(if self == Self::Azure { 30 } else { 120 })
    }
}

impl Drainer {
    /// Those of other programs, each with its number of turns. The sum shares no factor with the number of changes, so all pairs occur.
    pub(crate) const OTHERS: [(usize, Self); 14] = [
        (2, Self::Patient),
        (1, Self::Selective),
        (2, Self::Relisting),
        (1, Self::Karpenter),
        (3, Self::Limited),
        (3, Self::Spot(Notice::Azure)),
        (1, Self::Spot(Notice::AwsTaint)),
        (1, Self::Spot(Notice::AwsLabel)),
        (1, Self::Spot(Notice::Karpenter)),
        (2, Self::GivesUp { uncordons: true }),
        (1, Self::GivesUp { uncordons: false }),
        (1, Self::Autoscaler { tries_again: true }),
        (1, Self::Autoscaler { tries_again: false }),
        (1, Self::NeverRetries),
    ];

    pub(crate) fn is_drydock(self) -> bool {
        matches!(self, Self::Drydock { .. })
    }

    pub(crate) fn is_karpenter(self) -> bool {
        matches!(self, Self::Karpenter | Self::Spot(Notice::Karpenter))
    }

    /// The time that it has, as far as Drydock can know.
    pub(crate) fn limit(self) -> Option<Duration> {
        match self {
            Self::Limited => Some(LIMIT),
            Self::Eks => Some(Duration::from_mins(15)),
            Self::Spot(notice) => Some(notice.length()),
            _ => None,
        }
    }

    /// What the chart needs for it besides its defaults. Some plots have Ansible. The deadline is [`LIMIT`].
    pub(crate) fn chart_values(self) -> &'static [&'static str] {
        if self == Self::Limited {
            &["drainers/ansible.yaml", "bridge.deadline=45s"]
        } else {
            &["drainers/ansible.yaml"]
        }
    }

    /// Whether it stops after a few seconds, and does not return.
    pub(crate) fn gives_up(self) -> bool {
        matches!(
            self,
            Self::GivesUp { .. }
                | Self::Autoscaler { tries_again: false }
                | Self::Drydock { is_canceled: true }
        )
    }

    /// Whether surges and hooks get all the time that they need.
    pub(crate) fn has_time(self) -> bool {
        self.limit().is_none() && self != Self::NeverRetries
    }

    fn pace(self, random: &mut Rng) -> Pace {
        let (start, shutdown, grace) = match self {
            // Three surges in turn take longer than the notice leaves.
            Self::Spot(Notice::Azure) => (
                pick(random, &[(1, 3), (2, 10)]),
                1,
                pick(random, &[(3, 10), (1, 30)]),
            ),
            Self::Spot(_) => (pick(random, &[(1, 3), (1, 35)]), 1, 30),
            Self::Limited => (
                pick(random, &[(1, 3), (1, 8)]),
                pick(random, &[(1, 1), (1, 5)]),
                5,
            ),
            // It gives up in mid-surge.
            _ if self.gives_up() => (7, 1, 30),
            Self::Autoscaler { .. } => (7, 1, 30),
            _ => (3, 1, 30),
        };
        let [start, shutdown, grace] = [start, shutdown, grace].map(Duration::from_secs);
        Pace {
            start,
            shutdown,
            grace,
        }
    }
}

impl Change {
    /// Consecutive seeds take these in turn. What they carry is drawn anew.
    pub(crate) const CYCLE: [Self; 13] = [
        Self::Nothing,
        Self::Readiness { is_drained: true },
        Self::Room,
        Self::Deploy,
        Self::Nothing,
        Self::Replicas(0),
        Self::Policy,
        Self::Task,
        Self::Nothing,
        Self::SecondEvictor,
        Self::SlowServer,
        Self::AbsentServer,
        Self::BrokenCall,
    ];
}

fn in_turn<T: Copy>(all: &[T], seed: u64) -> T {
    all[usize::try_from(seed % all.len() as u64).unwrap_or_default()]
}

pub(crate) fn plain_hook(name: &str, outcome: Outcome) -> Hook {
    Hook {
        name: name.to_owned(),
        action: Action::Http,
        outcome,
        priority: DEFAULT_PRIORITY,
        group: None,
        ends_readiness: false,
        delay: Duration::ZERO,
        is_for_leader: false,
        retries: true,
        is_patient: true,
    }
}

pub(crate) fn draw_app(random: &mut Rng, name: &'static str, nodes: usize, drainer: Drainer) -> App {
    // The drainers leave the pods of DaemonSets alone, so none is drawn.
    let mut app = App::draw(random, name, nodes, Disruption::Bridge);
    app.pace = drainer.pace(random);
    if random.bool() {
        app.hooks.clear();
    }
    if one_in(random, 3) {
        app.budget = Budget::None;
    }
    for hook in &mut app.hooks {
        // Whoever puts such a hook before the surge has chosen to lose a replica.
        hook.ends_readiness &= hook.priority <= DEFAULT_PRIORITY;
        // Without a limit, only its own timeout ends it.
        hook.is_patient &= hook.outcome != Outcome::Hangs || drainer.limit().is_some();
    }
    app
}

/// Makes the app one whose pods are surged.
fn make_surging(random: &mut Rng, app: &mut App) {
    if app.kind != SURGING {
        app.kind = SURGING;
        app.budget = Budget::draw(random, SURGING, app.replicas());
    }
}

impl Plot {
    /// Every fourth cycle of changes is for Drydock's own drains.
    pub(crate) fn draw(seed: u64) -> Self {
        let random = &mut Rng::with_seed(seed);
        let drainer = if seed / Change::CYCLE.len() as u64 % 4 == 3 {
            let is_canceled = one_in(random, 4);
            Drainer::Drydock { is_canceled }
        } else {
            let lots = Drainer::OTHERS.map(|(weight, drainer)| vec![drainer; weight]);
            in_turn(&lots.concat(), seed)
        };
        let targets = pick(random, &[(3, 1), (1, 2)]);
        let nodes = targets + random.usize(1..=2);
        let names = &["a", "b"]
            [..pick(random, &[(2, 1), (1, 2)]).max(usize::from(drainer == Drainer::Selective) + 1)];
        let apps = names.iter().map(|name| draw_app(random, name, nodes, drainer));
        let scene = Scene {
            nodes,
            targets,
            room: Room::Plenty,
            apps: apps.collect(),
            opts_in: true,
            has_gate: false,
            disruption: if drainer.is_drydock() {
                Disruption::Drain
            } else {
                Disruption::Bridge
            },
            twist: None,
            escalation: [Step::SkipInterceptors, Step::IgnoreBudgets],
        };
        let moments = [
            (1, Moment::BeforeDrain),
            (2, Moment::FirstSurge),
            (1, Moment::FirstHandOver),
        ];
        let mut plot = Self {
            seed,
            scene,
            can_pull: true,
            drainer,
            change: in_turn(&Change::CYCLE, seed),
            moment: pick(random, &moments),
        };
        plot.sharpen(random);
        plot.add_database(random);
        plot
    }

    /// Some plots get a database, which the first app may need. Its machine must return.
    fn add_database(&mut self, random: &mut Rng) {
        if self.seed % 5 == 4 && self.drainer.has_time() && self.drainer != Drainer::Selective {
            let is_calm = self.change == Change::Nothing && self.subject().hooks.is_empty();
            self.scene.apps[0].tie = (is_calm && !one_in(random, 4)).then_some(Tie::NeedsDatabaseToStart);
            let place = if self.scene.room == Room::Plenty {
                Place::LargeNode
            } else {
                Place::Anywhere
            };
            self.scene
                .apps
                .push(App::database(pick(random, &[(1, Place::Pinned), (2, place)])));
        }
    }

    /// Gives the drainer and the change something to act on. Independent draws would rarely do that.
    fn sharpen(&mut self, random: &mut Rng) {
        let app = &mut self.scene.apps[0];
        if matches!(self.drainer, Drainer::Spot(_)) && random.bool() {
            (app.kind, app.placement) = (SURGING, vec![0, 0, 0, self.scene.nodes - 1]);
            app.budget = Budget::None;
        }
        if self.drainer.gives_up() && random.bool() {
            make_surging(random, app);
        }
        match &mut self.change {
            Change::Nothing if self.drainer.gives_up() => {
                (app.kind, app.placement, app.budget) = (SURGING, vec![0], Budget::None);
                (app.hooks, self.can_pull) = (Vec::new(), false);
            }
            Change::Nothing => match random.u8(..3) {
                0 => self.scene.room = Room::None,
                1 => self.can_pull = false,
                _ => {}
            },
            Change::Readiness { .. } if random.bool() => {
                (app.kind, app.placement) = (SURGING, vec![0]);
                (app.budget, app.lets_unready_go) = (Budget::MinAvailable(Amount::Pods(1)), false);
                self.moment = Moment::BeforeDrain;
            }
            Change::Readiness { is_drained } => *is_drained = random.bool(),
            Change::Deploy | Change::Replicas(_) => {
                make_surging(random, app);
                if let Change::Replicas(replicas) = &mut self.change {
                    *replicas = pick(
                        random,
                        &[(1, 0), (1, app.replicas() - 1), (1, app.replicas() + 1)],
                    );
                }
                if random.bool() {
                    (app.hooks, self.moment) =
                        (vec![plain_hook("a0", Outcome::Fails)], Moment::FirstHandOver);
                }
            }
            Change::Task => {
                make_surging(random, app);
                app.hooks.clear();
                app.pace.start = app.pace.start.max(Duration::from_secs(5));
                self.moment = Moment::FirstSurge;
            }
            Change::SecondEvictor if random.bool() => {
                (app.kind, app.placement) = (
                    Kind::StatefulSet,
                    vec![0, self.scene.nodes - 1, self.scene.nodes - 1],
                );
                (app.budget, self.moment) = (Budget::MaxUnavailable(Amount::Pods(1)), Moment::FirstHandOver);
                app.hooks = vec![Hook {
                    ends_readiness: true,
                    ..plain_hook("a0", Outcome::Succeeds)
                }];
            }
            Change::SlowServer => {
                make_surging(random, app);
                self.moment = Moment::BeforeDrain;
            }
            Change::Room | Change::Policy | Change::AbsentServer | Change::BrokenCall => {
                make_surging(random, app);
            }
            Change::SecondEvictor => {}
        }
        app.leader %= app.replicas();
        if self.change == Change::Nothing {
            self.moment = Moment::BeforeDrain;
        }
    }

    /// The app that the change affects.
    pub(crate) fn subject(&self) -> &App {
        &self.scene.apps[0]
    }

    /// Whether a replacement gets a node and starts, at the latest when the change is over.
    pub(crate) fn replacements_start(&self) -> bool {
        self.can_pull && self.scene.room == Room::Plenty
    }

    /// Whether the app's pods are surged, and their replacements start.
    pub(crate) fn can_surge(&self, app: &App) -> bool {
        app.may_surge() && app.budget != Budget::Two && self.replacements_start()
    }
}
