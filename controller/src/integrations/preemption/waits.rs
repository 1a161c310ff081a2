//! Tracks which preemptors wait for which victims, and records such a wait on the victim's EvictionRequest (its *request*).
//!
//! A *preemptor* is a pending pod for which the scheduler deletes pods of lower priority, its *victims*. The preemption webhook
//! delays such a deletion, so that the victim's interceptors can run first.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_client::evictionrequest::{EvictionRequest, PREEMPTION_REQUESTER, Requester};
use drydock_drain::requests::preemption::{PREEMPTION_ANNOTATION, Preemption, WAIT_ANNOTATION};
use drydock_drain::requests::request_labels::PREEMPTION_MANAGER;
use jiff::Timestamp;
use k8s_openapi::api::scheduling::v1::PriorityClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{Client, ResourceExt};
use serde_json::json;

use super::decide::{InvalidWait, Nominee, may_be_repeated, nominated_node, parse_wait};
use super::stall::SchedulerQueues;
use crate::cache::pod::Pod;
use crate::cache::stores::{Cached, drop_bookkeeping};
use crate::integrations::temporary_requests::{ExpiringRequester, PodToRequest};
use crate::runtime::api::Error;
use crate::runtime::conditions::whole_seconds;
use crate::runtime::informer::{Change, ObjectKey, Store};
use crate::runtime::sync::lock;

pub(super) const REQUESTER: ExpiringRequester = ExpiringRequester {
    name: PREEMPTION_REQUESTER,
    manager: PREEMPTION_MANAGER,
    annotation: PREEMPTION_ANNOTATION,
};

impl Cached for PriorityClass {
    fn trim(&mut self) {
        drop_bookkeeping(self);
    }
}

/// How long a preemptor of this class waits for its victims' interceptors. Zero if the class has no annotation for that.
pub(super) fn wait_of(class: &PriorityClass) -> Result<Duration, InvalidWait> {
    let text = class.annotations().get(WAIT_ANNOTATION);
    text.map_or(Ok(Duration::ZERO), |text| {
        parse_wait(text, class.value.unwrap_or_default())
    })
}

/// Creates or joins the victim's request, and stores the preemption in an annotation of that request. The request bypasses PDBs,
/// as preemption does.
pub(super) async fn record(
    drydock: &Client,
    target: &PodToRequest,
    preemption: &Preemption,
    existing: Option<&EvictionRequest>,
) -> Result<(), Error> {
    let entry = Requester {
        deadline: Some(Time(preemption.deadline)),
        ignore_budgets_after: Some(whole_seconds(preemption.since)),
        ..Requester::named(REQUESTER.name)
    };
    REQUESTER
        .join(drydock, target, entry, json!(preemption).to_string(), existing)
        .await
}

/// Values by a key, and then by the UID of a pod.
type Groups<K, V> = HashMap<K, HashMap<String, V>>;

fn remove<K: Eq + Hash, V>(groups: &mut Groups<K, V>, key: &K, uid: &str) -> Option<V> {
    let group = groups.get_mut(key)?;
    let removed = group.remove(uid);
    if group.is_empty() {
        groups.remove(key);
    }
    removed
}

#[derive(Debug, Default)]
struct Indexes {
    /// The unschedulable pods that have a `nominatedNodeName`, by that node. Each has the time at which this process saw the
    /// nomination appear, or `None` if the pod was already nominated when this process first saw it.
    nominated: Groups<String, (Arc<Pod>, Option<Timestamp>)>,
    /// The recorded deadlines of victims, by the UID of their preemptor.
    by_preemptor: Groups<String, Timestamp>,
    /// The recorded preemptions, by the namespace and the name of the victim.
    by_victim: Groups<ObjectKey, Preemption>,
    queues: SchedulerQueues,
}

#[derive(Debug)]
pub(super) struct PreemptorWaits {
    classes: Store<PriorityClass>,
    indexes: Mutex<Indexes>,
}

impl PreemptorWaits {
    pub(super) fn new(classes: Store<PriorityClass>) -> Self {
        let indexes = Mutex::default();
        Self { classes, indexes }
    }

    pub(super) fn pod_changed(&self, change: &Change<Pod>, now: Timestamp) {
        lock(&self.indexes).queues.pod_changed(change, now);
        let [before, after] = [&change.old, &change.new].map(|pod| {
            let pod = pod.as_ref()?;
            Some((nominated_node(pod)?.to_owned(), pod.uid()))
        });
        if before.is_none() && after.is_none() {
            return;
        }
        let nominated = &mut lock(&self.indexes).nominated;
        let known = before
            .as_ref()
            .and_then(|(node, uid)| remove(nominated, node, uid));
        let appeared = match known {
            Some((_, appeared)) if before == after => appeared,
            _ => change.old.as_ref().map(|_| now),
        };
        if let Some(((node, uid), pod)) = after.zip(change.new.clone()) {
            nominated
                .entry(node)
                .or_default()
                .insert(uid.to_owned(), (pod, appeared));
        }
    }

    pub(super) fn request_changed(&self, change: &Change<EvictionRequest>) {
        let [before, after] = [&change.old, &change.new].map(|request| {
            let request = request.as_deref()?;
            let (preemption, victim) = (Preemption::of(request)?, request.spec.target.pod.clone()?);
            Some((preemption, (request.namespace()?, victim.name), victim.uid))
        });
        let mut indexes = lock(&self.indexes);
        if let Some((preemption, victim, uid)) = before {
            remove(&mut indexes.by_preemptor, &preemption.uid, &uid);
            remove(&mut indexes.by_victim, &victim, &uid);
        }
        if let Some((preemption, victim, uid)) = after {
            let deadline = preemption.deadline;
            indexes
                .by_victim
                .entry(victim)
                .or_default()
                .insert(uid.clone(), preemption.clone());
            indexes
                .by_preemptor
                .entry(preemption.uid)
                .or_default()
                .insert(uid, deadline);
        }
    }

    /// The pods that may be preempting `victim`: those of higher priority that are nominated to its node.
    pub(super) fn nominees(&self, victim: &Pod) -> Vec<Nominee> {
        let indexes = lock(&self.indexes);
        let on_node = victim
            .spec
            .node_name
            .as_ref()
            .and_then(|node| indexes.nominated.get(node));
        let nominated = on_node.into_iter().flat_map(HashMap::values);
        let priority = |pod: &Pod| pod.spec.priority.unwrap_or_default();
        let higher = nominated.filter(|(pod, _)| priority(pod) > priority(victim));
        higher
            .map(|(pod, appeared)| {
                let deadlines = indexes.by_preemptor.get(pod.uid());
                let named = Some(pod).filter(|pod| pod.namespace() == victim.namespace());
                Nominee {
                    namespace: named.map_or("", |pod| pod.namespace()).to_owned(),
                    name: named.map_or("", |pod| pod.name()).to_owned(),
                    uid: pod.uid().to_owned(),
                    appeared: *appeared,
                    wait: self.wait(pod).unwrap_or_default(),
                    deadline: deadlines.and_then(|all| all.values().min().copied()),
                }
            })
            .collect()
    }

    /// The preemptor, while it is nominated to any node.
    pub(super) fn preemptor(&self, preemption: &Preemption) -> Option<Arc<Pod>> {
        let indexes = lock(&self.indexes);
        let found = indexes
            .nominated
            .values()
            .find_map(|pods| pods.get(&preemption.uid));
        found.map(|(pod, _)| Arc::clone(pod))
    }

    /// How long the preemptor may wait. A member of a pod group never waits, since the capacity that the rest of the group needs
    /// on other nodes would stay idle meanwhile.
    fn wait(&self, pod: &Pod) -> Option<Duration> {
        let name = pod.spec.priority_class_name.as_deref();
        let class = self
            .classes
            .get("", name.filter(|_| pod.group_name().is_none())?)?;
        wait_of(&class).ok()
    }

    /// Whether the preemptor's scheduler seems to have stopped scheduling at `since`. See `SchedulerQueues::is_stalled`.
    pub(super) fn is_stalled(&self, preemptor: &Pod, since: Timestamp) -> bool {
        let scheduler = preemptor.spec.scheduler_name.as_deref();
        scheduler.is_some_and(|name| lock(&self.indexes).queues.is_stalled(name, since))
    }

    /// The preemption for which the scheduler may still be deleting an earlier pod of this name.
    pub(super) fn of_predecessor(&self, pod: &Pod, now: Timestamp) -> Option<Preemption> {
        let key = (pod.namespace().to_owned(), pod.name().to_owned());
        let indexes = lock(&self.indexes);
        let victims = indexes.by_victim.get(&key)?.iter();
        let earlier = victims.filter(|(uid, one)| *uid != pod.uid() && may_be_repeated(one.deadline, now));
        earlier.map(|(_, one)| one).max_by_key(|one| one.since).cloned()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::fixtures::{merge, pod, typed};

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn preemptor(patch: &Value) -> Arc<Pod> {
        let unschedulable = json!({"type": "PodScheduled", "status": "False", "message": "no room"});
        let mut pending = json!({
            "metadata": {"name": "urgent", "uid": "uid-9"},
            "spec": {"nodeName": null, "priority": 10, "priorityClassName": "patient"},
            "status": {"nominatedNodeName": "one", "conditions": [unschedulable]},
        });
        merge(&mut pending, patch);
        Arc::new(pod(&pending))
    }

    #[test]
    fn a_nomination_keeps_the_time_at_which_it_appeared() {
        let class =
            json!({"metadata": {"name": "patient", "annotations": {WAIT_ANNOTATION: "90s"}}, "value": 10});
        let waits = PreemptorWaits::new(Store::synced_with(vec![typed(class)]));
        let mut old = None;
        for (second, patch, expected) in [
            (1, json!({}), Some((None, 90))),
            (2, json!({"status": {"nominatedNodeName": "two"}}), None),
            (3, json!({}), Some((Some(at(3)), 90))),
            (
                4,
                json!({"spec": {"schedulingGroup": {"podGroupName": "g"}}}),
                Some((Some(at(3)), 0)),
            ),
            (5, json!({"spec": {"priority": 0}}), None),
            (6, json!({"spec": {"nodeName": "one"}}), None),
        ] {
            let new = Some(preemptor(&patch));
            let change = Change {
                old,
                new: new.clone(),
            };
            waits.pod_changed(&change, at(second));
            let found = waits.nominees(&pod(&json!({}))).pop();
            assert_eq!(
                found.map(|one| (one.appeared, one.wait.as_secs())),
                expected,
                "{patch}"
            );
            old = new;
        }
        assert!(lock(&waits.indexes).nominated.is_empty());
    }

    #[test]
    fn a_nominee_is_named_only_within_its_namespace() {
        for (namespace, expected) in [("shop", ["shop", "urgent"]), ("bank", ["", ""])] {
            let waits = PreemptorWaits::new(Store::synced_with(Vec::new()));
            let new = Some(preemptor(&json!({"metadata": {"namespace": namespace}})));
            waits.pod_changed(&Change { old: None, new }, at(0));
            let found = waits.nominees(&pod(&json!({}))).remove(0);
            assert_eq!([found.namespace, found.name], expected);
        }
    }
}
