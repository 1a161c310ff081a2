//! A story: a scene, and what happens to it in up to two hours, with Drydock's real timers.
//!
//! A seed [`draw`]s one, and [`named`] has those that are written out. [`tell`] plays it. Meanwhile [`waits`] checks that no pod waits
//! in vain, and afterwards [`rules`] judges the history and [`report`] what Drydock says of it.
//! A story that fails is shrunk through its [`simpler`] forms. Each seed also has a form in which nothing opts in: see [`defaults`].

pub(crate) mod defaults;
mod draw;
mod facts;
mod mishaps;
pub(crate) mod named;
mod report;
mod rule;
mod rules;
mod simpler;
mod telling;
mod waits;

use std::fmt;

use anyhow::{Context as _, Result};

pub(crate) use self::named::NAMED;
pub(crate) use self::rule::Rule;
pub(crate) use self::telling::tell;
use super::plot::Drainer;
use crate::scenes::fragile::Fragile;
use crate::scenes::scene::Scene;

#[derive(Debug, Clone)]
pub(crate) struct Story {
    scene: Scene,
    /// Each with the second at which it begins, in that order.
    acts: Vec<(u64, Act)>,
    /// The excuse that the story of a limit must reach.
    #[allow(dead_code, reason = "most need a race, which only the simulator repeats")]
    pub(crate) limit: Option<(Rule, &'static str)>,
}

/// Nodes are numbers, and times are seconds. An act on a pod or node that does not exist does nothing.
#[derive(Debug, Clone)]
enum Act {
    Drain(Drain),
    /// `kubectl cordon`.
    Cordon(Vec<usize>),
    Uncordon(Vec<usize>),
    /// A node with plenty of room joins.
    AddNode(usize),
    /// Whether new pods get their image.
    Pulls(bool),
    /// Whether a quota rejects all new pods.
    Quota(bool),
    /// The quota allows one pod more than the apps had at first.
    QuotaSparesOne,
    /// A pod of the app fails its probe for a while: one on this node, if there is one.
    Unready {
        app: &'static str,
        node: usize,
        seconds: u64,
    },
    /// The app's next new pod does that, when it has been ready for so long.
    Crash {
        app: &'static str,
        after: u64,
        seconds: u64,
    },
    /// A CI runner starts a pod, which succeeds after a while. A `wait` hook may protect it.
    Task {
        node: usize,
        seconds: u64,
        has_hook: bool,
    },
    /// A fragile pod runs for a while. Then its owner deletes it, or first annotates it and lets a drain have it.
    Fragile {
        node: usize,
        pod: Fragile,
        seconds: u64,
        ends_with_consent: bool,
    },
    /// Somebody evicts a pod of the app, once: one on this node, if there is one.
    Evict {
        app: &'static str,
        node: usize,
    },
    Deploy {
        app: &'static str,
    },
    Scale {
        app: &'static str,
        replicas: usize,
    },
    /// Sets one of the surge's annotations, by its name without the prefix: on the app, or else on the Namespace. An empty value
    /// removes it.
    Annotate(Option<&'static str>, &'static str, &'static str),
    Fault(Fault),
    /// What a named story expects by now: the node has so many pods.
    Has {
        node: usize,
        pods: usize,
    },
    /// The app has always had a ready pod.
    StayedUp(&'static str),
    /// The app has always had so many ready pods.
    Kept(&'static str, usize),
    /// It has been down once, and for no longer than this.
    WasDown {
        app: &'static str,
        at_most: u64,
    },
    /// Its only pod has been down, for at most 10 s longer than in a copy of the scene that is drained without Drydock.
    NoLongerDown(&'static str),
}

#[derive(Debug, Clone)]
struct Drain {
    by: Drainer,
    nodes: Vec<usize>,
    /// How long after marking the nodes it begins to evict.
    lead: u64,
    /// How long after that it stops, unless the nodes are empty before.
    patience: u64,
    then: Ending,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ending {
    /// The drainer removes its marks.
    Returns,
    /// The marks stay, as after Ctrl-C.
    Abandons,
    /// The machines reboot with the pods that are left, and then the drainer removes its marks.
    Reboots,
    /// The machines vanish.
    Removes,
}

/// What happens to the controller.
#[derive(Debug, Clone, Copy)]
#[allow(dead_code, reason = "only the simulator injects them")]
pub(crate) enum Fault {
    /// The replica that makes the next call after so many is killed, and stays down for a while.
    Kill {
        after_calls: usize,
        seconds: u64,
    },
    /// The next write after so many is applied, and its response is lost.
    LostResponse {
        after_writes: usize,
    },
    /// The watches of a resource deliver nothing for a while.
    Lag {
        resource: &'static str,
        seconds: u64,
    },
    WatchesEnd,
    /// kube-apiserver is unavailable: to the controller, to drainers, and to the kubelet that publishes a replica's readiness.
    Away {
        seconds: u64,
    },
    /// Each call of the controller takes 3 s.
    Slow {
        seconds: u64,
    },
    /// The watches of a resource expire, and listing it again takes so long.
    Relist {
        resource: &'static str,
        seconds: u64,
    },
    /// These calls fail, while drainers go on.
    Broken {
        calls: Calls,
        seconds: u64,
    },
    /// All replicas are killed.
    Gone {
        seconds: u64,
    },
}

/// Some of the controller's calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Calls {
    /// Those of the present leader for its Lease, which it then loses.
    Renewals,
    /// Those of all replicas for that Lease, so that none leads.
    Elections,
    /// Those for Drydock's own kinds, although the server's pod is ready.
    Server,
    /// The same, because that pod waits for the node with its volume.
    PendingServer,
    All,
}

impl Act {
    fn is_outage(&self) -> bool {
        use Fault::{Away, Broken, Gone, Relist, Slow};
        matches!(
            self,
            Self::Fault(Away { .. } | Slow { .. } | Relist { .. } | Broken { .. } | Gone { .. })
        )
    }
}

impl Story {
    /// Whether it has a fault of the control plane, which only the simulator injects.
    pub(crate) fn has_outage(&self) -> bool {
        self.acts.iter().any(|(_, act)| act.is_outage())
    }

    /// The story of a name, a seed, or a seed after `defaults-`. Each `/N` after that chooses one of its simpler forms.
    pub(crate) fn find(path: &str) -> Result<Self> {
        let mut parts = path.split('/');
        let first = parts.next().unwrap_or_default();
        let seed = |text: &str| {
            text.parse()
                .with_context(|| format!("{first} is no seed or name of a story"))
        };
        let named = NAMED.iter().find(|(name, _)| *name == first);
        let story = match (named, first.strip_prefix(defaults::PREFIX)) {
            (Some((_, story)), _) => story(),
            (None, Some(rest)) => Self::draw_defaults(seed(rest)?),
            (None, None) => Self::draw(seed(first)?),
        };
        parts.try_fold(story, |story, part| {
            let simpler = story.simpler().into_iter().nth(part.parse()?);
            simpler.with_context(|| format!("{path} has no form {part}"))
        })
    }
}

impl fmt::Display for Story {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} nodes, room: {:?}", self.scene.nodes, self.scene.room)?;
        for app in &self.scene.apps {
            writeln!(f, "{app:?}")?;
        }
        self.acts
            .iter()
            .try_for_each(|(at, act)| writeln!(f, "{at:5} s  {act:?}"))
    }
}
