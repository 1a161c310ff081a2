//! Stories in which nobody has asked for Drydock's protection: no workload opts in, and there is no hook.
//!
//! The bridge must then leave every eviction alone. Only the attempts matter for that, so the story of a seed loses its long waits,
//! its fragile pods and its clean-up, and most seeds get an outage.

use std::time::Duration;

use fastrand::Rng;

use super::draw::{RESOURCES, any};
use super::{Act, Calls, Fault, Story};
use crate::scenes::scene::pick;

/// What comes before a seed in the name of this form, as in `defaults-17`.
pub(crate) const PREFIX: &str = "defaults-";
/// The most seconds between two acts, so that each drain has made two attempts before the next act.
const LONGEST_PAUSE: u64 = 6;
/// A drainer makes three attempts.
const PATIENCE: u64 = 11;
const SLOWEST_START: Duration = Duration::from_secs(3);

impl Story {
    /// The same story without opt-ins and hooks.
    pub(super) fn without_opt_ins(mut self) -> Self {
        self.scene.opts_in = false;
        self.scene.apps.iter_mut().for_each(|app| app.hooks.clear());
        for (_, act) in &mut self.acts {
            if let Act::Task { has_hook, .. } = act {
                *has_hook = false;
            }
        }
        self
    }

    pub(super) fn draw_defaults(seed: u64) -> Self {
        let mut story = Self::draw(seed).without_opt_ins();
        story
            .acts
            .retain(|(_, act)| !act.is_outage() && !matches!(act, Act::Fragile { .. }));
        story.shorten();
        story.add_outage(&mut Rng::with_seed(seed.rotate_left(32)));
        story
    }

    /// Whether nothing opts in, so that only the rules of the defaults apply.
    pub(crate) fn has_defaults(&self) -> bool {
        !self.scene.opts_in
    }

    /// When the last drain has stopped, and the last expectation is checked. The other acts end then.
    pub(super) fn length(&self) -> Duration {
        let ends = self.acts.iter().filter_map(|(at, act)| match act {
            Act::Drain(drain) => Some(at + drain.lead + drain.patience),
            Act::Has { .. } => Some(*at),
            _ => None,
        });
        Duration::from_secs(ends.max().unwrap_or_default() + 1)
    }

    fn shorten(&mut self) {
        for app in &mut self.scene.apps {
            app.pace.start = app.pace.start.min(SLOWEST_START);
        }
        let (mut drawn, mut now) = (0, 0);
        for (at, act) in &mut self.acts {
            now += (*at - drawn).min(LONGEST_PAUSE);
            drawn = std::mem::replace(at, now);
            if let Act::Drain(drain) = act {
                drain.lead = drain.lead.min(LONGEST_PAUSE);
                drain.patience = drain.patience.min(PATIENCE);
            }
        }
    }

    /// The outage begins before one of the drains: so shortly that no replica has noticed, or so long that the Lease has expired, or
    /// that the bridge has begun to fail open.
    fn add_outage(&mut self, random: &mut Rng) {
        let age = pick(random, &[(4, 0), (6, 2), (5, 17), (1, 65)]);
        let seconds = age + any(random, &[3, 12, 40]);
        let broken = |calls| Fault::Broken { calls, seconds };
        let resource = any(random, &RESOURCES);
        let faults = [
            (2, None),
            (1, Some(Fault::Away { seconds })),
            (3, Some(Fault::Slow { seconds })),
            (2, Some(Fault::Relist { resource, seconds })),
            (1, Some(Fault::Gone { seconds })),
            (1, Some(broken(Calls::Renewals))),
            (2, Some(broken(Calls::Elections))),
            (2, Some(broken(Calls::Server))),
            (1, Some(broken(Calls::PendingServer))),
            (3, Some(broken(Calls::All))),
        ];
        let Some(fault) = pick(random, &faults) else {
            return;
        };
        let drains = self.acts.iter().filter(|(_, act)| matches!(act, Act::Drain(_)));
        let drain = any(random, &drains.map(|(at, _)| *at).collect::<Vec<_>>());
        let delay = age.saturating_sub(drain);
        self.acts.iter_mut().for_each(|(at, _)| *at += delay);
        self.acts.insert(0, (drain + delay - age, Act::Fault(fault)));
        self.acts.sort_by_key(|(at, _)| *at);
    }
}
