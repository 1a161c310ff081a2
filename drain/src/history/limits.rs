//! Keeps the drain history within its limits of age and size. A *harm* is the entry for a workload that suffered in a drain.
//!
//! A tenant can create any number of workloads. So a history that is too large first loses the data about workloads, in this
//! order: the IDs of unharmed workloads, the names of workloads that operators manage, the harms that ended over a day ago, and
//! then the other harms. Harms are removed first from the namespace that has the most. Whole drains are removed for size only as
//! a last resort.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, HashSet, VecDeque};

use jiff::{SignedDuration, Timestamp};
use serde::Serialize;

use super::record::{Harm, History};

/// The size limit of the stored JSON: half of what a `ConfigMap` can hold.
pub const MAX_BYTES: usize = 512 * 1024;
/// How long drains and gaps in the recording are kept.
pub const RETENTION: SignedDuration = SignedDuration::from_hours(7 * 24);
/// The period that `kubectl drydock report` covers by default, unless the report is about one node, NodeMaintenance or
/// NodeRollout.
///
/// If the history is too large, the harms that ended before this period are removed before more recent harms.
pub const DEFAULT_PERIOD: SignedDuration = SignedDuration::from_hours(24);
/// How many drains are kept. That many drains, not counting their harms, typically take half to three quarters of [`MAX_BYTES`].
pub(super) const MAX_DRAINS: usize = 1000;
/// When namespaces are compared by the size of their harms, each harm's size is rounded up to a multiple of this. So namespaces
/// with equally many harms of a usual size are tied, and the oldest of their harms is removed first.
const HARM_BYTES: usize = 1024;
/// At most this many namespaces are listed as having lost harms to the size limit.
const MAX_CUT_NAMESPACES: usize = 20;
/// Bytes kept free for the counts that replace the removed entries.
const RESERVED_BYTES: usize = 8 * 1024;

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

impl History {
    /// Removes the entries that are too old, and then further entries until the history fits into `limit` bytes. Returns the rest
    /// as JSON.
    pub(super) fn trim_to_limits(&mut self, limit: usize, now: Timestamp) -> String {
        let is_recent = |at: Timestamp| now.duration_since(at) < RETENTION;
        self.drains.retain(|drain| is_recent(drain.ended_at()));
        self.gaps.retain(|gap| is_recent(gap.until));
        self.cuts.namespaces.retain(|_, at| is_recent(*at));
        self.cuts.drains_until.take_if(|at| !is_recent(*at));
        self.lacked_services_until.take_if(|at| !is_recent(*at));
        self.inventory.loss.take_if(|loss| !is_recent(loss.at));
        self.cut_drains(self.drains.len().saturating_sub(MAX_DRAINS));
        let is_old = |harm: &Harm| now.duration_since(harm.active_until(now)) > DEFAULT_PERIOD;
        loop {
            let text = json(self);
            if text.len() <= limit {
                return text;
            }
            let excess = text.len() - limit + RESERVED_BYTES.min(limit / 16);
            // Remove whole drains only as a last resort. That can become necessary if nodes and NodeMaintenances have very long
            // names.
            let has_cut = self.cut_ids(excess)
                || self.cut_operator_workloads(excess)
                || self.cut_harms(excess, is_old)
                || self.cut_harms(excess, |_| true)
                || self.cut_drains(self.drains.len().div_ceil(10));
            if !has_cut {
                return text;
            }
        }
    }

    fn cut_ids(&mut self, excess: usize) -> bool {
        let mut saved = 0;
        for tally in self
            .drains
            .iter_mut()
            .flat_map(|drain| drain.tallies.values_mut().chain([&mut drain.finished]))
        {
            if saved < excess && !tally.ids.is_empty() {
                saved += json(&tally.ids).len();
                tally.others += std::mem::take(&mut tally.ids).len();
            }
        }
        saved > 0
    }

    fn cut_operator_workloads(&mut self, excess: usize) -> bool {
        let mut saved = 0;
        for drain in &mut self.drains {
            if saved < excess && !drain.operated.is_empty() {
                saved += json(&std::mem::take(&mut drain.operated)).len();
                drain.has_more_operated = true;
            }
        }
        saved > 0
    }

    /// Removes harms and keeps only their count, until `excess` bytes are saved. Each step removes the oldest harm of the
    /// namespace whose harms take the most space. Only harms that pass `may_cut` are considered. Returns whether any was removed.
    fn cut_harms(&mut self, excess: usize, may_cut: impl Fn(&Harm) -> bool) -> bool {
        let mut namespaces: BTreeMap<&str, VecDeque<(usize, usize)>> = BTreeMap::new();
        let harms = self.drains.iter().flat_map(|drain| &drain.harms).enumerate();
        for (index, harm) in harms.filter(|(_, harm)| may_cut(harm)) {
            let own = namespaces.entry(&harm.workload.namespace).or_default();
            own.push_back((index, json(harm).len()));
        }
        let entry = |total: usize, own: VecDeque<(usize, usize)>| Some((total, Reverse(*own.front()?), own));
        let weighed = namespaces.into_values().filter_map(|own| {
            let total = own.iter().map(|(_, size)| size.div_ceil(HARM_BYTES)).sum();
            entry(total, own)
        });
        let mut largest: BinaryHeap<_> = weighed.collect();
        let (mut cut, mut saved) = (HashSet::new(), 0);
        while saved < excess
            && let Some((total, Reverse((index, size)), mut own)) = largest.pop()
        {
            own.pop_front();
            cut.insert(index);
            saved += size;
            largest.extend(entry(total - size.div_ceil(HARM_BYTES), own));
        }
        let mut is_cut = (0..).map(|index| cut.contains(&index));
        let named = &mut self.cuts.namespaces;
        for drain in &mut self.drains {
            for harm in drain.harms.extract_if(.., |_| is_cut.next() == Some(true)) {
                drain.tallies.entry(harm.effect).or_default().others += 1;
                let latest = named.entry(harm.workload.namespace).or_default();
                *latest = drain.ended.max(*latest);
            }
        }
        let mut latest = Vec::from_iter(std::mem::take(named));
        latest.sort_by_key(|(_, at)| Reverse(*at));
        named.extend(latest.into_iter().take(MAX_CUT_NAMESPACES));
        saved > 0
    }

    /// Removes this many of the oldest drains.
    fn cut_drains(&mut self, count: usize) -> bool {
        let ends = self.drains.drain(..count).map(|drain| drain.ended);
        self.cuts.drains_until = ends.chain(self.cuts.drains_until).max();
        count > 0
    }
}
