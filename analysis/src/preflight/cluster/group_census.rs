//! The members of an EvictionHook's group, in a form that can be counted again without going through all of them.
//!
//! A member that is ready and has nothing to do with a slot is a *peer*: only the number of such members matters. An owner is
//! *quiet* if it has only peers, and lacks none. Its members matter only for the sizes of their zones.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use drydock_client::evictionhook::Slot;
use drydock_drain::hooks::group::{HookGroupMember, MemberHealth};

/// The UID of a member that stands for several. Kubernetes gives no object such a UID.
const PEERS: &str = "peers";

/// The zone of a peer, whether the hook selects it, and whether it is an ungrouped replica.
type PeerKind<'a> = (Option<&'a str>, bool, bool);

const fn kind<'a>(member: &HookGroupMember<'a>) -> PeerKind<'a> {
    (member.zone, member.is_selected, member.is_ungrouped_replica)
}

fn peers<'a>(owner: Cow<'a, str>, kind: PeerKind<'a>, count: usize) -> Option<HookGroupMember<'a>> {
    Some(HookGroupMember {
        uid: PEERS,
        owner,
        zone: kind.0,
        is_selected: kind.1,
        is_ungrouped_replica: kind.2,
        peers: count.checked_sub(1)?,
        ..HookGroupMember::default()
    })
}

#[derive(Default)]
pub(crate) struct GroupCensus<'a> {
    members: Vec<HookGroupMember<'a>>,
    /// The positions in `members` of those that are no peers.
    singles: BTreeSet<usize>,
    /// The positions of the peers, by UID.
    by_uid: HashMap<&'a str, usize>,
    /// How many peers each owner has.
    by_owner: HashMap<Cow<'a, str>, BTreeMap<PeerKind<'a>, usize>>,
    /// How many peers all owners have together.
    totals: BTreeMap<PeerKind<'a>, usize>,
    /// The owners that are not quiet.
    restless: BTreeSet<Cow<'a, str>>,
}

impl<'a> GroupCensus<'a> {
    /// `replicas` says how many pods each owner wants, where that is known.
    pub(crate) fn new(
        members: Vec<HookGroupMember<'a>>,
        slots: &[&'a Slot],
        replicas: &HashMap<String, usize>,
    ) -> Self {
        let mut census = Self::default();
        let in_slots: HashSet<&str> = slots.iter().flat_map(|slot| [&*slot.uid, &*slot.pod]).collect();
        let mut uids = HashMap::<_, usize>::new();
        for member in &members {
            *uids.entry(member.uid).or_default() += 1;
        }
        for (position, member) in members.iter().enumerate() {
            // The pods of a handwritten dump may lack UIDs.
            let is_peer = member.health == MemberHealth::Ready
                && uids.get(member.uid) == Some(&1)
                && !in_slots.contains(member.uid)
                && !in_slots.contains(member.name);
            if is_peer {
                census.by_uid.insert(member.uid, position);
                for counts in [
                    census.by_owner.entry(member.owner.clone()).or_default(),
                    &mut census.totals,
                ] {
                    *counts.entry(kind(member)).or_default() += 1;
                }
            } else {
                census.singles.insert(position);
                census.restless.insert(member.owner.clone());
            }
        }
        census
            .restless
            .extend(slots.iter().map(|slot| Cow::from(&slot.owner_uid)));
        for (owner, counts) in &census.by_owner {
            if replicas
                .get(&**owner)
                .is_some_and(|wanted| *wanted > counts.values().sum())
            {
                census.restless.insert(owner.clone());
            }
        }
        Self { members, ..census }
    }

    /// Members that count the same as all, even after changes to those that are no peers, or whose UID is in `changing`.
    pub(crate) fn condensed<'u>(&self, changing: impl Iterator<Item = &'u str>) -> Vec<HookGroupMember<'a>> {
        let changing: BTreeSet<usize> = changing.filter_map(|uid| self.by_uid.get(uid).copied()).collect();
        let at = |position: &usize| self.members.get(*position);
        let mut members: Vec<_> = self.singles.union(&changing).filter_map(at).cloned().collect();
        let mut singled_out = BTreeMap::<_, usize>::new();
        for member in changing.iter().filter_map(at) {
            *singled_out.entry((&member.owner, kind(member))).or_default() += 1;
        }
        let owners: BTreeSet<_> = singled_out
            .keys()
            .map(|(owner, _)| *owner)
            .chain(&self.restless)
            .collect();
        let mut of_quiet_owners = self.totals.clone();
        for owner in owners {
            for (&kind, &count) in self.by_owner.get(owner).into_iter().flatten() {
                of_quiet_owners.entry(kind).and_modify(|total| *total -= count);
                let left = count - singled_out.get(&(owner, kind)).unwrap_or(&0);
                members.extend(peers(owner.clone(), kind, left));
            }
        }
        let rest = of_quiet_owners.into_iter();
        members.extend(rest.filter_map(|(kind, count)| peers(PEERS.into(), kind, count)));
        members
    }
}
