//! What a seed draws: one pod, the step that saves its data, who wants the pod evicted, and what changes meanwhile.

use fastrand::Rng;

use crate::scenes::plot::{Drainer, Notice};
use crate::scenes::scene::{one_in, pick};
use crate::scenes::story::Fault;

/// The last second at which anything is drawn. A drainer's deadline is at most 45 seconds later.
pub(super) const LAST_ACT: u64 = 50;

#[derive(Debug)]
pub(super) struct Plot {
    pub(super) loss: Loss,
    pub(super) life: Life,
    pub(super) backup: Backup,
    /// How the backup is set up at the start.
    pub(super) setup: Setup,
    /// Whether an ordinary hook delays the pod for a while, before or after the backup.
    pub(super) other_hook_priority: Option<u32>,
    /// By the second at which they begin.
    pub(super) evictors: Vec<(u64, Evictor)>,
    pub(super) changes: Vec<(u64, Change)>,
}

/// What an eviction destroys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Loss {
    EmptyDir,
    /// The pod has no controller.
    Pod,
    /// Nothing that a drain protects.
    Unseen,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Life {
    Running,
    /// Pending, while its init container runs again.
    Rebooted,
    NeverStarted,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Backup {
    /// An `http` hook that calls this path.
    Call(&'static str),
    /// A `wait` hook for a label, which the pod sets when it has saved its data.
    Wait,
    /// A program with an EvictionInterceptor, which is down at first.
    Program,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Setup {
    Absent,
    /// With this `onFailure`.
    With(Option<&'static str>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Evictor {
    Drainer(Drainer),
    /// A program that calls the eviction API, and leaves the node in service.
    InService,
    /// A NodeMaintenance, with the seconds after which it skips interceptors and ignores PDBs.
    Maintenance {
        skips: Option<u64>,
        ignores: Option<u64>,
    },
    /// A person who creates an EvictionRequest, with a deadline so many seconds ahead.
    Requester {
        deadline: Option<u64>,
    },
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Change {
    /// From now on the backup succeeds.
    Repair,
    Setup(Setup),
    Life(Life),
    Fault(Fault),
}

pub(super) const BLOCK: Setup = Setup::With(Some("Block"));

impl Evictor {
    fn draw(random: &mut Rng) -> Self {
        let mut seconds = |chance| one_in(random, chance).then(|| pick(random, &[(2, 0), (1, 20)]));
        let (skips, ignores, deadline) = (seconds(2), seconds(3), seconds(2));
        let drainers = [
            (3, Drainer::Patient),
            (2, Drainer::Eks),
            (1, Drainer::Karpenter),
            (1, Drainer::Autoscaler { tries_again: true }),
            (1, Drainer::Spot(Notice::AwsLabel)),
            (1, Drainer::Spot(Notice::AwsTaint)),
            (1, Drainer::Spot(Notice::Azure)),
            (1, Drainer::Spot(Notice::Karpenter)),
        ];
        let drainer = Self::Drainer(pick(random, &drainers));
        pick(
            random,
            &[
                (5, drainer),
                (2, Self::InService),
                (5, Self::Maintenance { skips, ignores }),
                (1, Self::Requester { deadline }),
            ],
        )
    }
}

impl Plot {
    pub(super) fn draw(seed: u64) -> Self {
        let random = &mut Rng::with_seed(seed);
        let backup = pick(
            random,
            &[
                (1, Backup::Call("succeeds")),
                (1, Backup::Call("fails-once")),
                (4, Backup::Call("fails")),
                (1, Backup::Call("hangs")),
                (2, Backup::Wait),
                (2, Backup::Program),
            ],
        );
        let retry = Setup::With((backup != Backup::Program).then_some("Retry"));
        let weaker = [
            Setup::Absent,
            Setup::With(None),
            Setup::With(Some("Continue")),
            retry,
        ];
        let weaker = weaker[random.usize(..weaker.len())];
        let setup = pick(random, &[(3, BLOCK), (1, weaker)]);
        let life = pick(
            random,
            &[(5, Life::Running), (2, Life::Rebooted), (1, Life::NeverStarted)],
        );
        let fault = [
            Fault::Kill {
                after_calls: random.usize(..12),
                seconds: 5,
            },
            Fault::LostResponse {
                after_writes: random.usize(..6),
            },
            Fault::WatchesEnd,
        ];
        let possible = [
            (4, Change::Repair),
            if setup == BLOCK {
                (4, Change::Setup(weaker))
            } else {
                (1, Change::Setup(BLOCK))
            },
            if life == Life::Running {
                (5, Change::Life(Life::Rebooted))
            } else {
                (2, Change::Life(Life::Running))
            },
            (4, Change::Fault(fault[random.usize(..fault.len())])),
        ];
        let mut changes = Vec::new();
        for (chance, change) in possible {
            if one_in(random, chance) {
                changes.push((random.u64(..=LAST_ACT), change));
            }
        }
        let mut evictors = vec![(0, Evictor::draw(random))];
        let second = Evictor::draw(random);
        // A node has one drainer of each kind.
        if one_in(random, 2) && std::mem::discriminant(&second) != std::mem::discriminant(&evictors[0].1) {
            evictors.push((random.u64(..=LAST_ACT), second));
        }
        Self {
            loss: pick(random, &[(4, Loss::EmptyDir), (1, Loss::Pod), (2, Loss::Unseen)]),
            life,
            backup,
            setup,
            other_hook_priority: pick(random, &[(2, None), (1, Some(15_000)), (1, Some(30_000))]),
            evictors,
            changes,
        }
    }
}
