//! Records each user's eviction [`Attempts`] in an annotation of the node, so that the bridge (our eviction webhook) knows when
//! that user's drain began. Every controller replica writes the annotation, and the leader removes it when the drain is over.
//!
//! A user has *paused* if it has made no attempt for 30 s. A *drainer* is a program that drains a node.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};

use drydock_connect::objects::Api;
use drydock_drain::node_drain::{Attempts, DrainEvidence, is_being_drained};
use drydock_drain::nodes::BRIDGED_DRAIN_ANNOTATION;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use serde_json::json;

use super::{Bridge, ReviewedEviction, is_bridged};
use crate::cache::context::Context;
use crate::cache::stores::Stores;
use crate::integrations::temporary_requests::recorded_name;
use crate::registry::Registry;
use crate::runtime::api::{Error, merge_patch};
use crate::runtime::conditions::whole_seconds;
use crate::runtime::sync::lock;
use crate::runtime::work_queue::Outcome;

/// The most users that one node's annotation records.
const MAX_USERS: usize = 16;
/// From how many nodes the annotation is removed at a time.
const WORKERS: usize = 2;
/// How often the leader checks whether a drain is over.
const RECHECK: SignedDuration = SignedDuration::from_secs(10);

/// The attempts that this replica last wrote, by node and user. They are kept because the cache lags, and a write may fail.
#[derive(Debug, Default)]
pub(super) struct AttemptRecords(Mutex<HashMap<String, BTreeMap<String, Attempts>>>);

impl AttemptRecords {
    /// Drops the attempts of a node whose drain has ended.
    pub(super) fn forget(&self, node: &str) {
        lock(&self.0).remove(node);
    }
}

pub(super) fn is_recorded(node: &Node) -> bool {
    node.annotations().contains_key(BRIDGED_DRAIN_ANNOTATION)
}

/// Whether the user's drain is over: its eviction attempts have paused, and no pod is left that it could be waiting for. A pause
/// alone is not enough, because a drainer that evicts one pod at a time also pauses while that pod terminates.
fn is_finished(stores: &Stores, node: &Node, attempts: &Attempts, now: Timestamp) -> bool {
    attempts.has_paused(now)
        && !stores.pods_on(&node.name_any()).iter().any(|pod| {
            let is_requested = || stores.request_of(pod).is_some_and(|one| is_bridged(&one));
            pod.is_terminating() || attempts.pod.as_deref() == Some(pod.uid()) || is_requested()
        })
}

impl Bridge {
    /// The attempts on a node that is being drained, by user: those in its annotation, updated with the newer ones that this
    /// replica has written (`known`).
    fn attempts(
        &self,
        node: &Node,
        known: Option<&BTreeMap<String, Attempts>>,
    ) -> BTreeMap<String, Attempts> {
        let now = self.context.clock.now();
        let mut all = Attempts::all(node, now);
        for (user, own) in known.into_iter().flatten() {
            if own.is_current(node, now) && all.get(user).is_none_or(|stored| stored.last < own.last) {
                all.insert(user.clone(), own.clone());
            }
        }
        all
    }

    /// Whether any user is still trying to evict pods of the node, that is, has not paused.
    pub(super) fn has_recent_attempt(&self, node: &Node) -> bool {
        let all = self.attempts(node, lock(&self.attempt_records.0).get(&node.name_any()));
        all.values()
            .any(|attempts| !attempts.has_paused(self.context.clock.now()))
    }

    /// Records an eviction attempt, and returns when the user's drain began; `None` if the node already records too many other
    /// users. A dry run is not written, and neither is an attempt soon after the user's last recorded one. Also sets
    /// `evidence.resumed`: see [`Attempts::resumed`].
    pub(super) fn record_attempt(
        &self,
        eviction: &ReviewedEviction<'_>,
        node: &Node,
        evidence: &mut DrainEvidence,
    ) -> Option<Timestamp> {
        let (review, name, now) = (eviction.review, node.name_any(), self.context.clock.now());
        let user = recorded_name(&review.user);
        let mut known = lock(&self.attempt_records.0);
        let mut all = self.attempts(node, known.get(&name));
        let current = all.remove(user).filter(|attempts| {
            !attempts.has_given_up(node, evidence, now)
                && !is_finished(&self.context.stores, node, attempts, now)
        });
        if all.len() >= MAX_USERS {
            return None;
        }
        let since = current
            .as_ref()
            .map_or(whole_seconds(now).0, |attempts| attempts.since);
        evidence.resumed = current
            .as_ref()
            .and_then(|attempts| attempts.resumed_by(whole_seconds(now).0));
        if review.is_dry_run || current.is_some_and(|attempts| !attempts.is_stale(now)) {
            return Some(since);
        }
        let until = now
            .checked_add(self.options.lifetime_of(review))
            .unwrap_or(Timestamp::MAX);
        let attempts = Attempts {
            since,
            until: whole_seconds(until).0,
            last: whole_seconds(now).0,
            pod: Some(eviction.pod.uid().to_owned()),
            resumed: evidence.resumed,
        };
        all.insert(user.to_owned(), attempts);
        let patch = json!({"metadata": {"annotations": {BRIDGED_DRAIN_ANNOTATION: json!(all).to_string()}}});
        known.insert(name.clone(), all);
        let nodes = Api::<Node>::all(self.clients.host.clone());
        tokio::spawn(async move {
            if let Err(error) = Box::pin(merge_patch(&nodes, &name, &patch)).await {
                tracing::warn!(node = name, %error, "cannot record a drain");
            }
        });
        Some(since)
    }
}

/// Starts the workers that remove the annotation after a drain. They run even while the bridge is off, since annotations may be
/// left from when it was on.
pub(super) fn register(registry: &mut Registry) {
    let context = Arc::clone(&registry.context);
    let nodes = context.stores.nodes.clone();
    let queue = registry.queue("bridgeddrains", move |name: &String| {
        nodes.get("", name).is_none()
    });
    let changed = Arc::clone(&queue);
    registry.informers.nodes.add_handler(move |change| {
        if let Some(node) = change.new.as_ref().filter(|node| is_recorded(node)) {
            changed.add(node.name_any());
        }
    });
    registry.workers(WORKERS, queue, context, |context, name| async move {
        match Box::pin(clean(&context, &name)).await {
            Ok(next) => Outcome::Wait(next),
            Err(error) => {
                if !error.is_conflict() && !error.is_not_found() {
                    tracing::warn!(node = name, %error, "cannot remove the record of a drain");
                }
                Outcome::Retry
            }
        }
    });
}

/// Removes the node's annotation if its drain is over. Returns when to check the node again.
pub(super) async fn clean(context: &Context, name: &str) -> Result<Option<Timestamp>, Error> {
    let (stores, now) = (&context.stores, context.clock.now());
    let Some(node) = stores.nodes.get("", name) else {
        return Ok(None);
    };
    let all = Attempts::all(&node, now);
    let is_live = is_being_drained(&node) && all.values().any(|one| !is_finished(stores, &node, one, now));
    if !is_live && is_recorded(&node) {
        let patch = json!({"metadata": {
            "resourceVersion": node.metadata.resource_version,
            "annotations": {BRIDGED_DRAIN_ANNOTATION: null},
        }});
        let nodes = Api::<Node>::all(context.clients.host.clone());
        Box::pin(merge_patch(&nodes, name, &patch)).await?;
    }
    Ok(now.checked_add(RECHECK).ok().filter(|_| is_live))
}
