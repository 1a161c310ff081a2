//! The ReplicaSets of a Deployment.
//!
//! A rolling update starts all new pods at once, and removes an old pod for each that becomes ready. `maxSurge`,
//! `maxUnavailable`, `minReadySeconds` and `revisionHistoryLimit` have no effect on it.

use std::cmp::Reverse;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use drydock_apiserver::registry::part::ObjectPart;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::ownership::own;
use super::spec::{replicas, template};
use super::write::Write;
use crate::object::{Condition, integer, is_terminating, labels, member_mut, set, set_condition, text};
use crate::objects::Kind;

const HASH_LABEL: &str = "pod-template-hash";
const REVISION: &str = "deployment.kubernetes.io/revision";

/// Creates or scales ReplicaSets, or else writes the status.
pub(super) fn plan(deployment: &Value, sets: &[&Value], now: Timestamp) -> Vec<Write> {
    let latest = sets.iter().copied().map(revision).max().unwrap_or(0);
    let is_paused = deployment.pointer("/spec/paused") == Some(&Value::Bool(true));
    let usable = |one: &&Value| !is_terminating(one) && (is_paused || has_template(one, deployment));
    let Some(current) = sets
        .iter()
        .copied()
        .filter(usable)
        .max_by_key(|one| revision(one))
    else {
        if is_paused {
            return Vec::new();
        }
        let created = new_replica_set(deployment, latest.saturating_add(1));
        return vec![Write::Create(Kind::REPLICA_SETS, created)];
    };
    let mut old: Vec<&Value> = sets.iter().copied().filter(|one| *one != current).collect();
    old.sort_by_key(|one| Reverse(count(one, "readyReplicas")));

    let wanted = replicas(deployment);
    let (size, mut kept) = if text(deployment, "/spec/strategy/type") != "Recreate" {
        (wanted, (wanted - count(current, "readyReplicas")).max(0))
    } else if old.iter().copied().any(has_pods) {
        (0, 0)
    } else {
        (wanted, 0)
    };
    let mut writes = Vec::from_iter(Write::edit(
        Kind::REPLICA_SETS,
        ObjectPart::Main,
        current,
        |one| {
            resize(one, size);
            // A rollback makes an old ReplicaSet the newest.
            if revision(one) < latest {
                set_revision(one, latest.saturating_add(1));
            }
        },
    ));
    for one in old {
        let size = replicas(one).clamp(0, kept);
        kept -= size;
        writes.extend(Write::edit(Kind::REPLICA_SETS, ObjectPart::Main, one, |one| {
            resize(one, size);
        }));
    }
    if writes.is_empty() {
        let report = |deployment: &mut Value| report(deployment, sets, current, now);
        writes.extend(Write::edit(
            Kind::DEPLOYMENTS,
            ObjectPart::Status,
            deployment,
            report,
        ));
    }
    writes
}

fn report(deployment: &mut Value, sets: &[&Value], current: &Value, now: Timestamp) {
    let sum = |field: &str| sets.iter().map(|one| count(one, field)).sum::<i64>();
    let (generation, ready) = (integer(deployment, "/metadata/generation"), sum("readyReplicas"));
    for (field, value) in [
        ("observedGeneration", generation.unwrap_or(0)),
        ("replicas", sum("replicas")),
        ("updatedReplicas", count(current, "replicas")),
        ("readyReplicas", ready),
        ("availableReplicas", ready),
    ] {
        set(member_mut(deployment, "status"), field, json!(value));
    }
    let (status, reason) = if ready >= replicas(deployment) {
        ("True", "MinimumReplicasAvailable")
    } else {
        ("False", "MinimumReplicasUnavailable")
    };
    let available = Condition {
        type_: "Available",
        status,
        reason,
        message: "",
    };
    set_condition(deployment, available, now);
}

/// A count in the status of a ReplicaSet. Anybody can write any number there.
fn count(replica_set: &Value, field: &str) -> i64 {
    let count = integer(replica_set, &format!("/status/{field}"));
    count.unwrap_or(0).clamp(0, i32::MAX.into())
}

fn has_pods(replica_set: &Value) -> bool {
    replicas(replica_set) > 0
        || count(replica_set, "replicas") + count(replica_set, "terminatingReplicas") > 0
}

fn resize(replica_set: &mut Value, size: i64) {
    set(member_mut(replica_set, "spec"), "replicas", json!(size));
}

fn revision(replica_set: &Value) -> u64 {
    let annotations = replica_set.pointer("/metadata/annotations");
    let revision = annotations.and_then(|all| all.get(REVISION)?.as_str()?.parse().ok());
    revision.unwrap_or(0)
}

fn set_revision(replica_set: &mut Value, revision: u64) {
    let annotations = member_mut(member_mut(replica_set, "metadata"), "annotations");
    set(annotations, REVISION, json!(revision.to_string()));
}

fn has_template(replica_set: &Value, deployment: &Value) -> bool {
    let found = template(replica_set);
    let hash = labels(found).remove(HASH_LABEL);
    found == template(deployment) || hash.is_some_and(|hash| *found == hashed_template(deployment, &hash))
}

fn hashed_template(deployment: &Value, hash: &str) -> Value {
    let mut template = template(deployment).clone();
    let labels = member_mut(member_mut(&mut template, "metadata"), "labels");
    set(labels, HASH_LABEL, json!(hash));
    template
}

/// It has no replicas yet: the next plan scales it.
fn new_replica_set(deployment: &Value, revision: u64) -> Value {
    // ReplicaSets are recognized by their templates, so the hash only has to make the name unique.
    let mut hasher = DefaultHasher::new();
    (
        text(deployment, "/metadata/uid"),
        template(deployment).to_string(),
        revision,
    )
        .hash(&mut hasher);
    let hash = format!("{:08x}", hasher.finish() >> 32);
    let template = hashed_template(deployment, &hash);
    let mut selector = deployment.pointer("/spec/selector").cloned().unwrap_or_default();
    set(member_mut(&mut selector, "matchLabels"), HASH_LABEL, json!(hash));
    // A name has at most 253 characters.
    let prefix: String = text(deployment, "/metadata/name").chars().take(244).collect();
    let mut created = json!({
        "metadata": {"name": format!("{}-{hash}", prefix.trim_end_matches('.')), "labels": labels(&template)},
        "spec": {"replicas": 0, "selector": selector, "template": template},
    });
    set_revision(&mut created, revision);
    own(deployment, &mut created);
    created
}
