//! Tracks which rollouts' Jobs have pods, so that a Job can be found even after its rollout has vanished.

use std::collections::{BTreeSet, HashMap};
use std::sync::Mutex;

use super::children::rollout_of;
use crate::cache::pod::Pod;
use crate::runtime::informer::Change;
use crate::runtime::sync::lock;

/// The Jobs that one rollout has created.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct JobScope {
    /// The UID of the rollout.
    pub rollout: String,
    /// The namespace of the Jobs.
    pub namespace: String,
}

/// The cached pods that belong to a Job and have a rollout's label, by their UID.
#[derive(Debug, Default)]
pub(crate) struct JobPods(Mutex<HashMap<String, JobScope>>);

impl JobPods {
    /// Records the change. Returns whether it concerns such a pod.
    pub(crate) fn pod_changed(&self, change: &Change<Pod>) -> bool {
        let [old, new] = [&change.old, &change.new].map(|pod| {
            let pod = pod.as_deref()?;
            Some((pod.uid(), scope_of(pod)?))
        });
        if old.is_none() && new.is_none() {
            return false;
        }
        let mut pods = lock(&self.0);
        if let Some((uid, _)) = old {
            pods.remove(uid);
        }
        pods.extend(new.map(|(uid, scope)| (uid.to_owned(), scope)));
        true
    }

    /// Where the Jobs of those pods are.
    pub(crate) fn scopes(&self) -> BTreeSet<JobScope> {
        lock(&self.0).values().cloned().collect()
    }
}

fn scope_of(pod: &Pod) -> Option<JobScope> {
    let rollout = rollout_of(pod)?;
    pod.controller_owner().filter(|(kind, _)| *kind == "Job")?;
    Some(JobScope {
        rollout: rollout.to_owned(),
        namespace: pod.namespace().to_owned(),
    })
}
