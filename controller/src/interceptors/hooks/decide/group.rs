//! Which members of a group are unavailable, and which slots have been repaid by a ready replacement.
//!
//! A pod that has gone and the replacement that is not ready yet are one unavailable member. Replacements cannot be told
//! apart, so they are matched with slots by their number, for each owner.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};

use drydock_client::evictionhook::{Phase, Slot};

use crate::interceptors::hooks::model::{Health, Member, View};
use crate::runtime::conditions::whole_seconds;

/// How many unavailable members a message names.
const NAMED: usize = 3;

pub(super) struct Group {
    /// A clause for each unavailable member, by zone. The zone of a member without a node is unknown.
    unavailable: BTreeMap<Option<String>, Vec<String>>,
    /// The UIDs of the pods among them.
    counted: HashSet<String>,
    /// How many members each zone has, unavailable ones included.
    sizes: HashMap<Option<String>, usize>,
    /// How many pods each owner has when none is missing.
    owner_pods: HashMap<String, usize>,
    has_zones: bool,
}

/// The pods and slots of one owner.
#[derive(Default)]
struct Family<'a> {
    members: Vec<&'a Member>,
    slots: Vec<&'a Slot>,
}

impl Group {
    /// The group, and the UIDs of the slots that can be freed.
    pub(super) fn count(view: &View<'_>, slots: &[Slot]) -> (Self, HashSet<String>) {
        let mut group = Self {
            unavailable: BTreeMap::new(),
            counted: HashSet::new(),
            sizes: HashMap::new(),
            owner_pods: HashMap::new(),
            has_zones: view
                .hook
                .spec
                .group
                .iter()
                .any(|one| !one.topology_key.is_empty()),
        };
        let mut families: BTreeMap<&str, Family<'_>> = BTreeMap::new();
        for member in view.members {
            families.entry(&member.owner).or_default().members.push(member);
        }
        for slot in slots {
            families.entry(&slot.owner_uid).or_default().slots.push(slot);
        }
        let holders: HashSet<&str> = slots.iter().map(|slot| slot.uid.as_str()).collect();
        let mut replaced = HashSet::new();
        for (owner, family) in families {
            group.count_family(view, owner, family, &holders, &mut replaced);
        }
        for member in view.members.iter().filter(|one| one.is_selected) {
            if !group.counted.contains(&member.uid) && member.health == Health::Ready {
                *group.sizes.entry(group.zone(member.zone.as_ref())).or_default() += 1;
            }
        }
        (group, replaced)
    }

    fn count_family(
        &mut self,
        view: &View<'_>,
        owner: &str,
        Family { members, mut slots }: Family<'_>,
        holders: &HashSet<&str>,
        replaced: &mut HashSet<String>,
    ) {
        let (terminating, live): (Vec<&Member>, Vec<_>) =
            members.iter().partition(|one| one.health == Health::Terminating);
        let known = view.replicas.get(owner).copied();
        let is_awaited = |slot: &&&Slot| {
            slot.phase != Phase::Replacing || slot.deadline.as_ref().is_some_and(|at| at.0 > view.now)
        };
        let recorded = slots
            .iter()
            .filter(is_awaited)
            .filter_map(|slot| slot.owner_pods)
            .max();
        let wanted = known
            .or_else(|| usize::try_from(recorded?).ok())
            .unwrap_or_default();
        self.owner_pods.insert(owner.to_owned(), wanted.max(live.len()));
        let mut missing = wanted.saturating_sub(live.len());
        let mut unready: Vec<&Member> = live.clone();
        unready.retain(|one| one.health != Health::Ready && !holders.contains(one.uid.as_str()));
        unready.sort_by_key(|one| one.created);

        // Slots that stay in any case are matched first. A StatefulSet's replacement has the name of its predecessor.
        let present: HashSet<&str> = live.iter().map(|one| one.uid.as_str()).collect();
        let ready = live.iter().filter(|one| one.health == Health::Ready);
        let ready: HashSet<&str> = ready.map(|one| one.name.as_str()).collect();
        slots.sort_by_key(|slot| {
            let since = slot.since.as_ref().map(|time| time.0);
            (
                slot.phase == Phase::Replacing,
                ready.contains(slot.pod.as_str()),
                Reverse(since),
            )
        });
        for slot in slots {
            let since = slot.since.as_ref().map(|time| time.0);
            let is_owed = !owner.is_empty() && !present.contains(slot.uid.as_str());
            let clause = if let Some(new) = unready.pop_if(|one| is_owed && Some(one.created) >= since) {
                format!("{} is not ready, and replaces {}", new.name, slot.pod)
            } else if is_owed && missing > 0 {
                missing -= 1;
                format!("{} has no replacement yet", slot.pod)
            } else if slot.phase == Phase::Replacing {
                replaced.insert(slot.uid.clone());
                continue;
            } else {
                format!("{} has a slot", slot.pod)
            };
            self.add(Some(&slot.zone), Some(&slot.uid), clause);
        }

        for one in unready.into_iter().filter(|one| one.is_selected) {
            self.add(
                one.zone.as_ref(),
                Some(&one.uid),
                format!("{} is not ready", one.name),
            );
        }
        let is_slotless = |one: &&Member| one.is_selected && !holders.contains(one.uid.as_str());
        for one in live.into_iter().filter(is_slotless) {
            if one.health == Health::Ready && one.request.is_evicting {
                self.add(
                    one.zone.as_ref(),
                    Some(&one.uid),
                    format!("{} is being evicted", one.name),
                );
            }
        }
        // A terminating pod counts until it is replaced, or as long as it is unknown whether it is.
        for one in terminating.into_iter().filter(is_slotless) {
            if missing > 0 || (known.is_none() && !owner.is_empty()) {
                missing = missing.saturating_sub(1);
                self.add(
                    one.zone.as_ref(),
                    Some(&one.uid),
                    format!("{} is terminating", one.name),
                );
            }
        }
        if missing > 0 {
            // The number comes from a spec, so nothing is allocated for each. No limit needs more than this.
            for _ in 0..missing.min(view.members.len() + 1) {
                self.add(None, None, "a pod is missing".to_owned());
            }
        }
    }

    fn zone(&self, zone: Option<&String>) -> Option<String> {
        zone.filter(|_| self.has_zones).cloned()
    }

    fn add(&mut self, zone: Option<&String>, uid: Option<&String>, clause: String) {
        let zone = self.zone(zone);
        self.counted.extend(uid.cloned());
        *self.sizes.entry(zone.clone()).or_default() += 1;
        self.unavailable.entry(zone).or_default().push(clause);
    }

    /// Why a ready member cannot have a slot now, as a clause.
    pub(super) fn obstacle(&self, view: &View<'_>, member: &Member) -> Option<String> {
        let zone = self.zone(member.zone.as_ref());
        if let Some((other, clauses)) = self.unavailable.iter().find(|(other, _)| **other != zone) {
            let other = other
                .as_ref()
                .map_or("an unknown zone".to_owned(), |name| format!("zone {name:?}"));
            return Some(format!(
                "one zone goes at a time, and in {other} {}",
                list(clauses)
            ));
        }
        let clauses = self.unavailable.get(&zone)?;
        let limit = view
            .selection
            .max_unavailable(self.sizes.get(&zone).copied().unwrap_or_default())?;
        (clauses.len() >= limit).then(|| format!("maxUnavailable is {limit}, and {}", list(clauses)))
    }

    /// A new slot for the member.
    pub(super) fn take(&mut self, view: &View<'_>, member: &Member) -> Slot {
        if self.counted.insert(member.uid.clone()) {
            let clauses = self
                .unavailable
                .entry(self.zone(member.zone.as_ref()))
                .or_default();
            clauses.push(format!("{} has a slot", member.name));
        }
        let mut slot = Slot::default();
        slot.start_time = Some(whole_seconds(view.now));
        slot.pod.clone_from(&member.name);
        slot.uid.clone_from(&member.uid);
        slot.request_uid.clone_from(&member.request.uid);
        slot.owner_uid.clone_from(&member.owner);
        slot.node.clone_from(&member.node);
        slot.zone = self.zone(member.zone.as_ref()).unwrap_or_default();
        if !member.owner.is_empty() && !view.replicas.contains_key(&member.owner) {
            slot.owner_pods = self
                .owner_pods
                .get(&member.owner)
                .and_then(|pods| i32::try_from(*pods).ok());
        }
        slot
    }
}

fn list(clauses: &[String]) -> String {
    let named = clauses.get(..NAMED).unwrap_or(clauses).join("; ");
    match clauses.len().saturating_sub(NAMED) {
        0 => named,
        more => format!("{named}; {more} more are unavailable"),
    }
}
