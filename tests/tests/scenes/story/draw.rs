//! Grows the plot of a seed into a story. Each seed turns on only some kinds of trouble, since all at once would hide faults.

use std::time::Duration;

use fastrand::Rng;

use super::{Act, Calls, Drain, Ending, Fault, Story};
use crate::scenes::fragile::Fragile;
use crate::scenes::plot::{Change, Drainer, Notice, Plot, SURGING, draw_app};
use crate::scenes::scene::{
    Action, App, Budget, DEFAULT_PRIORITY, Disruption, Hook, Kind, Outcome, Place, Room, Scene, Tie, one_in,
    pick,
};

pub(super) const RESOURCES: [&str; 6] = [
    "pods",
    "nodes",
    "evictionrequests",
    "poddisruptionbudgets",
    "evictionhooks",
    "replicasets",
];

/// Sets the draws of fragile pods apart from the others of a seed, which so do not depend on them.
const FRAGILE_STREAM: u64 = 0x6672_6167_696c_6500;

/// What keeps replacements from starting.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shortage {
    Room,
    Image,
    Quota,
}

#[expect(clippy::struct_excessive_bools, reason = "independent choices")]
struct Author {
    random: Rng,
    scene: Scene,
    acts: Vec<(u64, Act)>,
    /// How many nodes there have been.
    nodes: usize,
    drainers: Vec<Drainer>,
    changes: Vec<Change>,
    has_faults: bool,
    /// Whether all pods of a node can fail a probe at once.
    has_hiccups: bool,
    has_crashes: bool,
    has_tasks: bool,
}

pub(super) fn any<T: Copy>(random: &mut Rng, all: &[T]) -> T {
    all[random.usize(..all.len())]
}

/// Jobs are not simulated, so a StatefulSet and a call take their places.
fn without_jobs(app: &mut App) {
    if matches!(app.kind, Kind::Job { .. }) {
        app.kind = Kind::StatefulSet;
    }
    for hook in app.hooks.iter_mut().filter(|hook| hook.action == Action::Job) {
        hook.action = Action::Http;
    }
}

/// A call that takes its pod out of service, and probably does not succeed.
fn troubled_hook(random: &mut Rng, app: &App) -> Hook {
    Hook {
        action: Action::Http,
        outcome: any(random, &[Outcome::Fails, Outcome::Hangs, Outcome::FailsOnce]),
        priority: DEFAULT_PRIORITY,
        ends_readiness: true,
        retries: one_in(random, 4),
        is_patient: one_in(random, 4),
        ..Hook::draw(random, format!("{}0", app.name))
    }
}

/// Nothing but its surge protects the app, and perhaps a PDB.
fn only_surge(random: &mut Rng, app: &mut App, nodes: usize) {
    app.placement = (0..random.usize(1..=3)).map(|replica| replica % nodes).collect();
    (app.kind, app.leader, app.hooks) = (SURGING, 0, Vec::new());
    app.budget = if random.bool() {
        Budget::None
    } else {
        Budget::draw(random, SURGING, app.replicas())
    };
}

fn grow_scene(random: &mut Rng, mut scene: Scene) -> Scene {
    scene
        .apps
        .retain_mut(|app| !matches!(app.tie.take(), Some(Tie::Database(_))));
    for name in &["a", "b", "c", "d"][scene.apps.len()..random.usize(2..=4)] {
        scene
            .apps
            .push(draw_app(random, name, scene.nodes, Drainer::Patient));
    }
    let (hooks, starts_slowly) = (random.u8(..3), one_in(random, 3));
    for app in &mut scene.apps {
        without_jobs(app);
        match hooks {
            0 => only_surge(random, app, scene.nodes),
            1 => app.hooks = vec![troubled_hook(random, app)],
            _ => {}
        }
        if starts_slowly {
            app.pace.start = Duration::from_secs(any(random, &[3, 20, 45, 90]));
        }
    }
    Scene {
        disruption: Disruption::Drain,
        room: Room::Plenty,
        ..scene
    }
}

/// In a story, the act says how long a drainer tries and what it leaves behind.
fn plain(drainer: Drainer) -> Drainer {
    match drainer {
        Drainer::GivesUp { .. } => Drainer::Patient,
        Drainer::Limited => Drainer::Eks,
        Drainer::Autoscaler { .. } => Drainer::Autoscaler { tries_again: false },
        Drainer::Drydock { .. } => Drainer::Drydock { is_canceled: false },
        other => other,
    }
}

impl Story {
    pub(super) fn draw(seed: u64) -> Self {
        let (plot, mut random) = (Plot::draw(seed), Rng::with_seed(!seed));
        let common = [
            Drainer::Patient,
            Drainer::Autoscaler { tries_again: false },
            Drainer::Drydock { is_canceled: false },
        ];
        let changes = vec![plot.change, any(&mut random, &Change::CYCLE)];
        let mut author = Author {
            nodes: plot.scene.nodes,
            scene: grow_scene(&mut random, plot.scene),
            acts: Vec::new(),
            drainers: vec![plain(plot.drainer), any(&mut random, &common)],
            changes,
            has_faults: one_in(&mut random, 3),
            has_hiccups: random.bool(),
            has_crashes: one_in(&mut random, 4),
            has_tasks: one_in(&mut random, 4),
            random,
        };
        author.write();
        author.delay_hooks();
        author.trouble_control_plane();
        author.add_database();
        author.loosen_quota();
        author.add_fragile_pods(&mut Rng::with_seed(seed ^ FRAGILE_STREAM));
        author.acts.sort_by_key(|(at, _)| *at);
        Self {
            scene: author.scene,
            acts: author.acts,
            limit: None,
        }
    }
}

impl Author {
    fn write(&mut self) {
        let shortages = [
            (3, None),
            (2, Some(Shortage::Room)),
            (2, Some(Shortage::Image)),
            (1, Some(Shortage::Quota)),
        ];
        let mut shortage = pick(&mut self.random, &shortages);
        match shortage {
            Some(Shortage::Room) => {
                self.scene.room = pick(&mut self.random, &[(3, Room::None), (1, Room::One)]);
            }
            Some(Shortage::Image) => self.acts.push((0, Act::Pulls(false))),
            Some(Shortage::Quota) => self.acts.push((0, Act::Quota(true))),
            None => {}
        }
        let (mut at, mut first) = (2, 0);
        for _ in 0..pick(&mut self.random, &[(1, 1), (3, 2), (2, 3), (1, 4)]) {
            let drain = self.drain(first, shortage.is_some());
            if one_in(&mut self.random, 8) {
                let nodes = if self.random.bool() {
                    drain.nodes.clone()
                } else {
                    (0..self.nodes).collect()
                };
                self.acts.push((at, Act::Cordon(nodes.clone())));
                at += any(&mut self.random, &[5, 60, 400]);
                self.acts
                    .push((at + self.random.u64(..200), Act::Uncordon(nodes)));
            }
            let (start, end) = (at + drain.lead, at + drain.lead + drain.patience);
            for _ in 0..self.random.usize(..=3) {
                let moment = self.moment(start, end);
                self.change(moment, drain.nodes[0]);
            }
            for _ in 0..usize::from(self.has_hiccups) * self.random.usize(..=2) {
                let (moment, node, seconds) = (
                    self.moment(start, end),
                    drain.nodes[0],
                    any(&mut self.random, &[2, 8]),
                );
                let apps = self.scene.apps.iter().map(|app| app.name);
                self.acts
                    .extend(apps.map(|app| (moment, Act::Unready { app, node, seconds })));
            }
            self.crashes_and_tasks(at, start, drain.nodes[0]);
            for _ in 0..usize::from(self.has_faults) * self.random.usize(1..=3) {
                let fault = (
                    self.moment(start, end).saturating_sub(2),
                    Act::Fault(self.fault()),
                );
                self.acts.push(fault);
            }
            self.acts.push((at, Act::Drain(drain)));
            // The next drain overlaps, follows, or comes when Drydock's longest timers run out.
            at = match self.random.u8(..12) {
                0..3 => start + self.random.u64(..20),
                3 => end + self.random.u64(550..950),
                _ => end + self.random.u64(5..90),
            };
            first = pick(&mut self.random, &[(1, first), (3, first + 1)]) % self.scene.nodes;
            if let Some(shortage) = shortage.take_if(|_| !one_in(&mut self.random, 3)) {
                self.relieve(shortage, at.saturating_sub(4));
            }
        }
    }

    /// Some stories get a database, which the apps without hooks may need. It can move if it could lose its place for good.
    fn add_database(&mut self) {
        let removes =
            |(_, act): &(u64, Act)| matches!(act, Act::Drain(drain) if drain.then == Ending::Removes);
        if !one_in(&mut self.random, 3) {
            return;
        }
        let place = if self.scene.room == Room::Plenty && !self.acts.iter().any(removes) {
            any(&mut self.random, &[Place::Pinned, Place::LargeNode, Place::Zone])
        } else {
            Place::Anywhere
        };
        for app in self.scene.apps.iter_mut().filter(|app| app.hooks.is_empty()) {
            app.tie = self.random.bool().then_some(Tie::NeedsDatabaseToStart);
        }
        self.scene.apps.push(App::database(place));
    }

    /// Half of the maintenances meet fragile pods, which are there before them or come in their first seconds.
    fn add_fragile_pods(&mut self, random: &mut Rng) {
        // A hook for all pods would change what the rules expect of an app without one.
        let all_have_hooks = self.scene.apps.iter().all(|app| !app.hooks.is_empty());
        let mut added = Vec::new();
        for (at, act) in &self.acts {
            let Act::Drain(
                drain @ Drain {
                    by: Drainer::Drydock { .. },
                    ..
                },
            ) = act
            else {
                continue;
            };
            for _ in 0..pick(random, &[(3, 0), (2, 1), (1, 2)]) {
                let mut pod = Fragile::draw(random);
                if let Some(backup) = &mut pod.backup {
                    backup.selects_all &= all_have_hooks;
                }
                let fragile = Act::Fragile {
                    node: any(random, &drain.nodes),
                    pod,
                    seconds: any(random, &[12, 25, 70]),
                    ends_with_consent: random.bool(),
                };
                added.push((
                    (at + pick(random, &[(4, 0), (1, 2), (1, 8)])).saturating_sub(2),
                    fragile,
                ));
            }
        }
        self.acts.extend(added);
    }

    fn loosen_quota(&mut self) {
        for (_, act) in &mut self.acts {
            if matches!(act, Act::Quota(true)) && self.random.bool() {
                *act = Act::QuotaSparesOne;
            }
        }
    }

    fn delay_hooks(&mut self) {
        for hook in self.scene.apps.iter_mut().flat_map(|app| &mut app.hooks) {
            let delays = if hook.action == Action::Wait {
                [0, 8, 35]
            } else {
                [0, 0, 6]
            };
            hook.delay = Duration::from_secs(any(&mut self.random, &delays));
        }
    }

    /// Some stories get one such fault, near the start of a drain.
    fn trouble_control_plane(&mut self) {
        let random = &mut self.random;
        let starts = self.acts.iter().filter_map(|(at, act)| match act {
            Act::Drain(drain) => Some(at + drain.lead),
            _ => None,
        });
        let at = (any(random, &starts.collect::<Vec<_>>()) + random.u64(..20)).saturating_sub(5);
        let seconds = pick(random, &[(3, 20), (3, 60), (1, 150), (1, 360)]);
        let fault = match random.u8(..32) {
            0..3 => Fault::Away { seconds },
            3 => Fault::Slow { seconds },
            4 => Fault::Relist {
                resource: any(random, &RESOURCES),
                seconds: seconds.min(150),
            },
            5..8 => Fault::Broken {
                calls: any(
                    random,
                    &[Calls::Renewals, Calls::Elections, Calls::Server, Calls::All],
                ),
                seconds,
            },
            8 => Fault::Gone { seconds },
            9..11 => return self.lose_node_of_server(at),
            _ => return,
        };
        self.acts.push((at, Act::Fault(fault)));
    }

    /// The server has been away for minutes at that time, and returns soon after it or much later.
    fn lose_node_of_server(&mut self, at: u64) {
        const ABSENCE: u64 = 160;
        for (begins, _) in self.acts.iter_mut().filter(|(begins, _)| *begins + 15 >= at) {
            *begins += ABSENCE;
        }
        let (calls, seconds) = (
            Calls::PendingServer,
            ABSENCE + any(&mut self.random, &[10, 30, 150]),
        );
        self.acts.push((at, Act::Fault(Fault::Broken { calls, seconds })));
    }

    /// For a drain of this node that marks it at one time, and begins to evict at another.
    fn crashes_and_tasks(&mut self, marks: u64, evicts: u64, node: usize) {
        let random = &mut self.random;
        for app in self.scene.apps.iter().filter(|_| self.has_crashes) {
            let (app, after, seconds) = (app.name, any(random, &[0, 2, 10, 40]), any(random, &[8, 100]));
            self.acts.push((evicts, Act::Crash { app, after, seconds }));
        }
        for _ in 0..usize::from(self.has_tasks) * random.usize(1..=2) {
            let task = Act::Task {
                node,
                seconds: evicts - marks + any(random, &[3, 20, 100]),
                has_hook: random.bool(),
            };
            self.acts.push((marks.saturating_sub(2), task));
        }
    }

    /// People give up when a drain is stuck.
    fn drain(&mut self, first: usize, is_stuck: bool) -> Drain {
        let random = &mut self.random;
        let by = any(random, &self.drainers);
        let count = pick(random, &[(8, 1), (2, 2), (1, self.nodes)]);
        let patience = match by.limit() {
            Some(limit) => limit.as_secs(),
            None if is_stuck != one_in(random, 4) => random.u64(3..30),
            None => pick(random, &[(5, 120), (2, 240), (1, 700)]),
        };
        let then = match by {
            Drainer::Spot(_) => Ending::Removes,
            Drainer::Autoscaler { .. } | Drainer::Drydock { .. } => Ending::Returns,
            _ => pick(
                random,
                &[
                    (3, Ending::Returns),
                    (4, Ending::Abandons),
                    (2, Ending::Reboots),
                    (1, Ending::Removes),
                ],
            ),
        };
        // A notice counts from its mark, and a maintenance begins at once.
        let may_wait = matches!(
            by,
            Drainer::Patient | Drainer::Eks | Drainer::Spot(Notice::AwsLabel)
        );
        Drain {
            by,
            nodes: (first..first + count).map(|node| node % self.nodes).collect(),
            lead: if may_wait && one_in(random, 4) { 300 } else { 0 },
            patience,
            then,
        }
    }

    /// Most faults hide near the start or the end of a drain.
    fn moment(&mut self, start: u64, end: u64) -> u64 {
        match self.random.u8(..3) {
            0 => start + self.random.u64(..10),
            1 => self.random.u64(start..=end),
            _ => end + self.random.u64(..40),
        }
    }

    fn change(&mut self, at: u64, node: usize) {
        let random = &mut self.random;
        let subject = &self.scene.apps[random.usize(..self.scene.apps.len())];
        let (app, seconds) = (subject.name, any(random, &[2, 8, 60]));
        let is_deployment = matches!(subject.kind, Kind::Deployment(_));
        let act = match any(random, &self.changes) {
            Change::Readiness { is_drained } => Act::Unready {
                app,
                node: node + usize::from(!is_drained),
                seconds,
            },
            Change::SecondEvictor | Change::BrokenCall => Act::Evict {
                app,
                node: random.usize(..self.nodes),
            },
            Change::Deploy if is_deployment => Act::Deploy { app },
            Change::Replicas(_) => Act::Scale {
                app,
                replicas: random.usize(..=subject.replicas() + 1),
            },
            Change::Room | Change::Policy => {
                self.acts.push((at + seconds, Act::Quota(false)));
                Act::Quota(true)
            }
            _ => return,
        };
        self.acts.push((at, act));
    }

    fn fault(&mut self) -> Fault {
        let random = &mut self.random;
        match random.u8(..7) {
            0 | 1 => Fault::Kill {
                after_calls: random.usize(..25),
                seconds: any(random, &[1, 20]),
            },
            2 | 3 => Fault::LostResponse {
                after_writes: random.usize(..12),
            },
            4 | 5 => Fault::Lag {
                resource: any(random, &RESOURCES),
                seconds: any(random, &[3, 10, 40]),
            },
            _ => Fault::WatchesEnd,
        }
    }

    fn relieve(&mut self, shortage: Shortage, at: u64) {
        let act = match shortage {
            Shortage::Room => {
                self.nodes += 1;
                Act::AddNode(self.nodes - 1)
            }
            Shortage::Image => Act::Pulls(true),
            Shortage::Quota => Act::Quota(false),
        };
        self.acts.push((at, act));
    }
}
