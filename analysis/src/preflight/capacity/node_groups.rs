//! Groups nodes that a pod's scheduling rules cannot tell apart, so that the simulated scheduler need try only a few of each
//! group.
//!
//! A node is identified by its position in the list of all nodes. A node is *special* if it differs from its group for one pod or
//! in one drain, as when it is being drained, or the pod names it. A special node cannot represent its group.
//!
//! A label with many values, such as a rack's, makes many groups. Its values are the *domains*. Domains with the same numbers of
//! the same kinds of nodes form a *class*, of which only a few need be tried too. A domain with a special node is *touched*, and
//! cannot represent its class.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use crate::preflight::input::memo::LruMemo;

/// A pod's resource requests as a cache key. If two pods have equal keys, each node has capacity for both, or lacks the same
/// resource for both.
#[derive(PartialEq, Eq)]
pub(crate) struct RequestsKey {
    /// The lowest pod priority that this pod cannot preempt.
    pub(crate) priority: i32,
    /// The requested resources, each with the number of nodes that have too little of it free.
    pub(crate) shortages: Vec<(String, usize)>,
}

/// How far a group has been searched for capacity.
#[derive(Default)]
struct CapacitySearch {
    tried: usize,
    with_capacity: Vec<usize>,
    /// The tried nodes that are full, by the resource that they lack.
    without_capacity: BTreeMap<String, Vec<usize>>,
}

/// Equivalent nodes of one domain, or of none.
struct Group {
    /// In order.
    nodes: Vec<usize>,
    /// The same for groups that differ only in their domain.
    kind: usize,
    domain: Option<usize>,
}

struct Domain {
    /// Sorted by kind.
    groups: Vec<usize>,
    class: usize,
}

#[derive(Default)]
struct Class {
    domains: Vec<usize>,
    /// For each kind, the nodes of all these domains, in order.
    nodes: BTreeMap<usize, Vec<usize>>,
}

/// The nodes that are searched for capacity together.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Searched {
    Group(usize),
    Kind { class: usize, kind: usize },
}

/// Nodes that represent all those that are not special.
#[derive(Default)]
pub(crate) struct NodeSample {
    pub(crate) nodes: Vec<usize>,
    /// Each entry has one of `nodes`, an example of the nodes that it also stands for, and their number.
    pub(crate) omitted: Vec<(usize, usize, usize)>,
}

pub(crate) struct NodeGroups {
    groups: Vec<Group>,
    /// The index of each node's group, by the node's position.
    pub(crate) of_node: Vec<usize>,
    /// The groups that are in no domain.
    outside: Vec<usize>,
    domains: Vec<Domain>,
    classes: Vec<Class>,
    searches: LruMemo<RequestsKey, RefCell<BTreeMap<Searched, CapacitySearch>>>,
}

/// Numbers distinct keys in the order of their first use.
fn number<K: Ord>(numbers: &mut BTreeMap<K, usize>, key: K) -> usize {
    let next = numbers.len();
    *numbers.entry(key).or_insert(next)
}

impl NodeGroups {
    /// Groups the nodes by `keys`, which has the kind and the domain of each node.
    pub(crate) fn by<K: Ord, D: Ord>(keys: impl Iterator<Item = (K, Option<D>)>) -> Self {
        let (mut kinds, mut domains, mut numbers) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let (mut groups, mut of_node) = (Vec::<Group>::new(), Vec::new());
        for (node, (kind, domain)) in keys.enumerate() {
            let (kind, domain) = (
                number(&mut kinds, kind),
                domain.map(|one| number(&mut domains, one)),
            );
            let group = number(&mut numbers, (domain, kind));
            match groups.get_mut(group) {
                Some(group) => group.nodes.push(node),
                None => groups.push(Group {
                    nodes: vec![node],
                    kind,
                    domain,
                }),
            }
            of_node.push(group);
        }
        let mut by_domain = BTreeMap::<_, Vec<_>>::new();
        for ((domain, _), group) in numbers {
            by_domain.entry(domain).or_default().push(group);
        }
        let outside = by_domain.remove(&None).unwrap_or_default();
        let (mut shapes, mut classes, mut domains) =
            (BTreeMap::new(), BTreeMap::<_, Class>::new(), Vec::new());
        for own in by_domain.into_values() {
            let members = || own.iter().filter_map(|group| groups.get(*group));
            let shape: Vec<_> = members().map(|group| (group.kind, group.nodes.len())).collect();
            let class = number(&mut shapes, shape);
            let alike = classes.entry(class).or_default();
            alike.domains.push(domains.len());
            for group in members() {
                alike.nodes.entry(group.kind).or_default().extend(&group.nodes);
            }
            domains.push(Domain { groups: own, class });
        }
        for nodes in classes.values_mut().flat_map(|class| class.nodes.values_mut()) {
            nodes.sort_unstable();
        }
        Self {
            groups,
            of_node,
            outside,
            domains,
            classes: classes.into_values().collect(),
            searches: LruMemo::new(),
        }
    }

    /// Splits the groups, so that the nodes of each also agree in `key`.
    pub(crate) fn split<K: Ord>(&self, mut key: impl FnMut(usize) -> K) -> Self {
        Self::by((0..self.of_node.len()).map(|node| {
            let group = self.group_of(node);
            (
                (group.map(|one| one.kind), key(node)),
                group.and_then(|one| one.domain),
            )
        }))
    }

    fn group_of(&self, node: usize) -> Option<&Group> {
        self.groups.get(*self.of_node.get(node)?)
    }

    fn members(&self, group: usize) -> &[usize] {
        self.groups.get(group).map_or(&[], |group| &group.nodes)
    }

    fn groups_in(&self, domain: usize) -> &[usize] {
        self.domains.get(domain).map_or(&[], |domain| &domain.groups)
    }

    fn touched(&self, special: &BTreeSet<usize>) -> BTreeSet<usize> {
        special
            .iter()
            .filter_map(|node| self.group_of(*node)?.domain)
            .collect()
    }

    /// The groups for which no class stands.
    fn unclassed<'s>(&'s self, touched: &'s BTreeSet<usize>) -> impl Iterator<Item = usize> + 's {
        let within = touched.iter().flat_map(|domain| self.groups_in(*domain));
        self.outside.iter().chain(within).copied()
    }

    /// A sample with `size` domains of each class, and `size` nodes of each group, as far as there are so many.
    pub(crate) fn sample(&self, special: &BTreeSet<usize>, size: usize) -> NodeSample {
        let (touched, mut sample) = (self.touched(special), NodeSample::default());
        let of_groups = counts(special.iter().filter_map(|node| self.of_node.get(*node).copied()));
        let of_classes = counts(
            touched
                .iter()
                .filter_map(|domain| Some(self.domains.get(*domain)?.class)),
        );
        let show = |group: usize, sample: &mut NodeSample| {
            let all = self.members(group);
            let mut ordinary = all.iter().copied().filter(|node| !special.contains(node));
            sample.nodes.extend(ordinary.by_ref().take(size));
            if let Some((like, last)) = ordinary.next().zip(sample.nodes.last()) {
                let count = all.len() - of_groups.get(&group).unwrap_or(&0) - size;
                sample.omitted.push((*last, like, count));
            }
        };
        for group in self.unclassed(&touched) {
            show(group, &mut sample);
        }
        for (index, class) in self.classes.iter().enumerate() {
            let mut ordinary = class.domains.iter().copied().filter(|one| !touched.contains(one));
            let shown: Vec<_> = ordinary.by_ref().take(size).collect();
            for &group in shown.iter().flat_map(|domain| self.groups_in(*domain)) {
                show(group, &mut sample);
            }
            if let Some((like, last)) = ordinary.next().zip(shown.last()) {
                let domains = class.domains.len() - of_classes.get(&index).unwrap_or(&0) - size;
                let pairs = self.groups_in(*last).iter().zip(self.groups_in(like));
                sample.omitted.extend(pairs.filter_map(|(shown, like)| {
                    let like = self.members(*like);
                    Some((
                        *self.members(*shown).first()?,
                        *like.first()?,
                        like.len() * domains,
                    ))
                }));
            }
        }
        sample
    }

    /// Returns from each set of equivalent nodes the first that has capacity, and is neither special nor `filled`. If a set has no
    /// such node, returns one of its full nodes for each resource that they lack.
    ///
    /// `lacks` names a resource that a node is short of. It must not depend on the simulated drain, because the search is cached,
    /// and resumes where the last one for this `demand` stopped.
    pub(crate) fn worth_trying<'r>(
        &self,
        special: &BTreeSet<usize>,
        filled: &BTreeSet<usize>,
        demand: RequestsKey,
        lacks: impl Fn(usize) -> Option<&'r str>,
    ) -> Vec<usize> {
        let (searches, touched) = (
            self.searches.get_or_insert_with(demand, RefCell::default),
            self.touched(special),
        );
        let (mut searches, mut found) = (searches.borrow_mut(), Vec::new());
        for group in self.unclassed(&touched) {
            let is_ordinary = |node| !special.contains(&node) && !filled.contains(&node);
            let search = searches.entry(Searched::Group(group)).or_default();
            found.extend(search.resume(self.members(group), is_ordinary, &lacks));
        }
        let is_ordinary = |node| {
            let domain = self.group_of(node).and_then(|group| group.domain);
            !filled.contains(&node) && domain.is_none_or(|domain| !touched.contains(&domain))
        };
        for (class, alike) in self.classes.iter().enumerate() {
            // This spares a pass over the nodes of a class that has only a few large domains.
            if alike.domains.iter().all(|domain| touched.contains(domain)) {
                continue;
            }
            for (&kind, nodes) in &alike.nodes {
                let search = searches.entry(Searched::Kind { class, kind }).or_default();
                found.extend(search.resume(nodes, is_ordinary, &lacks));
            }
        }
        found
    }
}

fn counts(all: impl Iterator<Item = usize>) -> BTreeMap<usize, usize> {
    let mut counts = BTreeMap::new();
    for one in all {
        *counts.entry(one).or_default() += 1;
    }
    counts
}

impl CapacitySearch {
    fn resume<'r>(
        &mut self,
        nodes: &[usize],
        is_ordinary: impl Fn(usize) -> bool,
        lacks: impl Fn(usize) -> Option<&'r str>,
    ) -> Vec<usize> {
        let first = |nodes: &Vec<usize>| nodes.iter().copied().find(|node| is_ordinary(*node));
        if let Some(node) = first(&self.with_capacity) {
            return vec![node];
        }
        while let Some(&node) = nodes.get(self.tried) {
            self.tried += 1;
            if let Some(resource) = lacks(node) {
                self.without_capacity
                    .entry(resource.to_owned())
                    .or_default()
                    .push(node);
            } else {
                self.with_capacity.push(node);
                if is_ordinary(node) {
                    return vec![node];
                }
            }
        }
        self.without_capacity.values().filter_map(first).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn a_full_cluster_is_searched_once_for_all_its_drains() {
        let (groups, tried) = (NodeGroups::by((0..100).map(|_| ((), None::<()>))), Cell::new(0));
        let lacks = |node| {
            tried.set(tried.get() + 1);
            (node != 50).then_some(if node < 90 { "cpu" } else { "memory" })
        };
        for drained in 0..100 {
            let demand = RequestsKey {
                priority: 0,
                shortages: Vec::new(),
            };
            let expected = if drained == 50 { vec![0, 90] } else { vec![50] };
            let found = groups.worth_trying(&[drained].into(), &BTreeSet::new(), demand, lacks);
            assert_eq!(found, expected);
        }
        assert_eq!(tried.get(), 100);
    }
}
