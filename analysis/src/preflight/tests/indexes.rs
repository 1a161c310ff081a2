//! Tests that lookups and condensed counts give the same results as going through every object.

use std::collections::{BTreeSet, HashMap};

use drydock_client::evictionhook::{EvictionHook, Slot};
use drydock_drain::hooks::group::{GroupInput, HookGroup, HookGroupMember, MemberHealth};
use drydock_machinery::interceptors::hook::Selection;
use drydock_machinery::selector::label::may_match;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde_json::{Value, json};

use super::dice::Dice;
use super::{scene, typed};
use crate::preflight::cluster::admission::NamespaceLimits;
use crate::preflight::cluster::group_census::GroupCensus;
use crate::preflight::input::index::{PodLabelIndex, SelectorIndex};
use crate::preflight::{Check, PodPacker, PodSummary};

const WORDS: [&str; 3] = ["a", "b", "c"];

fn labels(dice: &mut Dice) -> Value {
    (0..dice.below(3))
        .map(|_| (dice.of(&WORDS), dice.of(&WORDS)))
        .collect()
}

fn selector(dice: &mut Dice) -> LabelSelector {
    let expressions: Vec<_> = (0..dice.below(3))
        .map(|_| {
            let operator = dice.of(&["In", "NotIn", "Exists", "DoesNotExist"]);
            json!({"key": dice.of(&WORDS), "operator": operator, "values": [dice.of(&WORDS), dice.of(&WORDS)]})
        })
        .collect();
    typed(json!({"matchLabels": labels(dice), "matchExpressions": expressions}))
}

#[test]
fn both_indexes_find_every_pair_of_a_selector_and_a_pod_that_it_selects() {
    let (dice, mut packer) = (&mut Dice(1), PodPacker::default());
    let pods: Vec<PodSummary> = (0..100)
        .map(|_| {
            packer.summarize(&typed(
                json!({"metadata": {"namespace": dice.of(&WORDS), "labels": labels(dice)}}),
            ))
        })
        .collect();
    let selectors: Vec<_> = (0..100)
        .map(|_| (dice.of(&[Some("a"), Some("b"), None]), selector(dice)))
        .collect();
    let filed = selectors
        .iter()
        .map(|(within, one)| (within.unwrap_or(SelectorIndex::ANY_NAMESPACE), Some(one)));
    let (by_pod, by_selector) = (
        SelectorIndex::of_selectors(filed),
        PodLabelIndex::new(pods.iter().collect()),
    );
    for (number, (within, selector)) in selectors.iter().enumerate() {
        let found: BTreeSet<_> = by_selector.candidates(selector, *within).positions().collect();
        for (position, pod) in by_selector.all.iter().enumerate() {
            let times = by_pod
                .candidates(&pod.metadata)
                .iter()
                .filter(|one| **one == number)
                .count();
            let pair = (times, found.contains(&position));
            if within.is_some_and(|name| name != pod.namespace()) {
                assert_eq!(pair, (0, false), "{selector:?} {pod:?}");
            } else if may_match(selector, pod.labels()) {
                assert_eq!(pair, (1, true), "{selector:?} {pod:?}");
            }
        }
    }
}

#[test]
fn a_selector_is_no_candidate_for_pods_that_lack_what_only_it_requires() {
    let of =
        |expression: Value| typed(json!({"matchLabels": {"tier": "all"}, "matchExpressions": [expression]}));
    let selectors: [LabelSelector; 2] = [
        of(json!({"key": "app", "operator": "In", "values": ["a", "b"]})),
        of(json!({"key": "db", "operator": "Exists"})),
    ];
    let index = SelectorIndex::of_selectors(selectors.iter().map(|one| ("shop", Some(one))));
    for (key, value, expected) in [("app", "b", vec![0]), ("db", "", vec![1]), ("app", "c", vec![])] {
        let labels = typed(json!({"tier": "all", key: value}));
        assert_eq!(index.candidates_in("shop", Some(&labels)), expected);
    }
}

#[test]
fn a_condensed_group_counts_as_the_whole_one() {
    use MemberHealth::{Pending, Ready, Terminating, Unready};
    let names: Vec<_> = (0..24).map(|number| format!("p{number}")).collect();
    for seed in 0..200 {
        let dice = &mut Dice(seed);
        let limit =
            json!({"maxUnavailable": dice.of(&["10%", "20%", "50%"]), "topologyKey": dice.of(&["", "zone"])});
        let hook: EvictionHook = typed(json!({"spec": {"podSelector": {}, "group": limit}}));
        let (selection, is_ungrouped_replica) = (Selection::of(&hook).unwrap(), dice.below(3) == 0);
        let whole: Vec<_> = names
            .iter()
            .map(|name| HookGroupMember {
                name,
                uid: name,
                owner: dice.of(&["", "a", "b", "c"]).into(),
                zone: dice.of(&[Some("x"), Some("y")]),
                health: if dice.below(12) == 0 {
                    dice.of(&[Pending, Unready, Terminating])
                } else {
                    Ready
                },
                is_selected: dice.below(8) > 0,
                is_ungrouped_replica,
                ..HookGroupMember::default()
            })
            .collect();
        let replicas = HashMap::from(["a", "b"].map(|owner| (owner.to_owned(), dice.below(8))));
        let mut slot = Slot::default();
        (slot.pod, slot.owner_uid) = (dice.of(&names), dice.of(&WORDS).to_owned());
        dice.of(&["p1", "gone"]).clone_into(&mut slot.uid);
        let (slots, lost, surged) = (dice.of(&[vec![], vec![&slot]]), dice.of(&names), dice.of(&names));
        let census = GroupCensus::new(whole.clone(), &slots, &replicas);
        let [condensed, whole] =
            [census.condensed([&*lost, &*surged].into_iter()), whole].map(|mut members| {
                for member in &mut members {
                    member.is_surged = member.uid == surged;
                    if member.uid == lost {
                        member.health = Pending;
                    }
                }
                let group = HookGroup::count(&GroupInput {
                    spec: &hook.spec,
                    members: &members,
                    slots: &slots,
                    replicas: &replicas,
                    now: Timestamp::UNIX_EPOCH,
                });
                let next = HookGroupMember {
                    zone: Some("x"),
                    ..HookGroupMember::default()
                };
                (
                    group.most_at_once(&selection),
                    group.why_no_slot(&selection, &next),
                )
            });
        assert_eq!(condensed, whole, "seed {seed}");
    }
}

#[test]
fn of_many_quotas_the_first_that_rejects_a_pod_is_named() {
    let base = scene("a")
        .with("surge", "all")
        .with("pods.0.spec.priorityClassName", "system-a");
    let rejection = |quotas: &[Value]| {
        let scene = base.with("quotas", quotas);
        let facts = scene.facts();
        let refusal = NamespaceLimits::new(&facts, &[]).refusal(&facts.pods[0].unpack().pod);
        let mut findings = scene.predict().findings.into_iter();
        let waiting = findings.find(|one| one.check == Check::ReplacementUnschedulable);
        (refusal, waiting.map(|one| one.message))
    };
    let mut rejections = BTreeSet::new();
    for seed in 0..30 {
        let dice = &mut Dice(seed);
        let quotas: Vec<_> = (0..5)
            .map(|number| {
                let class = json!({"scopeName": "PriorityClass", "operator": "In", "values": [dice.of(&["system-a", "b"])]});
                let resource = if dice.below(12) == 0 { "cpu" } else { dice.of(&["pods", "count/pods"]) };
                json!({
                    "metadata": {"name": format!("q{number}"), "namespace": "shop"},
                    "spec": dice.of(&[json!({}), json!({"scopeSelector": {"matchExpressions": [class]}})]),
                    "status": {"hard": {resource: dice.of(&["5", "6", "7"])}, "used": {resource: dice.of(&["4", "5"])}},
                })
            })
            .collect();
        let each: Vec<_> = quotas.chunks(1).map(rejection).collect();
        let refusing = each.iter().find(|(refusal, _)| refusal.is_some());
        let first = refusing.or_else(|| each.iter().find(|(_, waiting)| waiting.is_some()));
        assert_eq!(
            rejection(&quotas),
            first.cloned().unwrap_or_default(),
            "seed {seed}"
        );
        rejections.insert(first.cloned());
    }
    assert!(rejections.len() > 4, "{rejections:?}");
}
