//! Caches the disruption mode of each `PodGroup` that a pod names: whether its pods may be evicted singly, or only all together.
//!
//! Groups are read when a pod appears, not watched: the mode is immutable, and most clusters do not serve the kind.
//! <https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/api/scheduling/v1beta1/types.go>

use std::collections::HashMap;
use std::sync::Mutex;

use drydock_connect::objects::Api;
use drydock_drain::pods::groups::{VERSIONS, is_disrupted_together};
use kube::Client;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind};

use super::pod::Pod;
use crate::runtime::api::{Error, call};
use crate::runtime::informer::{Change, ObjectKey};
use crate::runtime::sync::lock;
use crate::runtime::work_queue::Outcome;

/// How a pod may be disrupted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum PodGroupDisruption {
    /// On its own. This also applies to a pod without a group, or whose group does not exist.
    #[default]
    Single,
    /// Only with all pods of its group.
    Together,
    /// Not known, because the pod's group has not been read yet, or the read has failed. The string says which.
    Unknown(String),
}

#[derive(Debug, Default)]
struct CachedPodGroup {
    pods: usize,
    disruption: Option<PodGroupDisruption>,
}

/// The groups that have pods.
#[derive(Debug, Default)]
pub(crate) struct PodGroups(Mutex<HashMap<ObjectKey, CachedPodGroup>>);

impl PodGroups {
    /// How the pod may be disrupted.
    pub(crate) fn disruption(&self, pod: &Pod) -> PodGroupDisruption {
        let Some(key) = group_of(pod) else {
            return PodGroupDisruption::Single;
        };
        let known = lock(&self.0).get(&key).and_then(|group| group.disruption.clone());
        known.unwrap_or_else(|| {
            PodGroupDisruption::Unknown(format!("PodGroup {} has not been read yet", key.1))
        })
    }

    /// Whether a pod names this group.
    pub(crate) fn contains(&self, key: &ObjectKey) -> bool {
        lock(&self.0).contains_key(key)
    }

    /// Records the change of a pod. Returns the pod's group if the caller should [`read`](Self::read) it: when the pod is new,
    /// and again when it is scheduled, since a pod may be created before its group.
    pub(crate) fn observe(&self, change: &Change<Pod>) -> Option<ObjectKey> {
        let (old, new) = (change.old.as_deref(), change.new.as_deref());
        if old
            .zip(new)
            .is_some_and(|(old, new)| old.uid() == new.uid() && old.spec.node_name == new.spec.node_name)
        {
            return None;
        }
        let mut groups = lock(&self.0);
        let joined = new.and_then(group_of);
        if let Some(key) = &joined {
            groups.entry(key.clone()).or_default().pods += 1;
        }
        if let Some(key) = old.and_then(group_of)
            && let Some(group) = groups.get_mut(&key)
        {
            group.pods -= 1;
            if group.pods == 0 {
                groups.remove(&key);
            }
        }
        joined
    }

    /// Reads a group from kube-apiserver, and caches its disruption mode.
    pub(crate) async fn read(&self, host: &Client, key: &ObjectKey) -> Outcome {
        let found = Box::pin(get(host, key)).await;
        let mut groups = lock(&self.0);
        let Some(group) = groups.get_mut(key) else {
            return Outcome::Wait(None);
        };
        let outcome = if found.is_ok() {
            Outcome::Wait(None)
        } else {
            Outcome::Retry
        };
        let unknown =
            |error| PodGroupDisruption::Unknown(format!("PodGroup {} cannot be read: {error}", key.1));
        group.disruption = Some(found.unwrap_or_else(unknown));
        outcome
    }
}

fn group_of(pod: &Pod) -> Option<ObjectKey> {
    pod.group_name()
        .map(|name| (pod.namespace().to_owned(), name.to_owned()))
}

async fn get(host: &Client, (namespace, name): &ObjectKey) -> Result<PodGroupDisruption, Error> {
    for version in VERSIONS {
        let resource =
            ApiResource::from_gvk(&GroupVersionKind::gvk("scheduling.k8s.io", version, "PodGroup"));
        let groups: Api<DynamicObject> = Api::namespaced_with(host.clone(), namespace, &resource);
        match call(groups.get(name)).await {
            Ok(group) if group.data.get("spec").is_some_and(is_disrupted_together) => {
                return Ok(PodGroupDisruption::Together);
            }
            Ok(_) => break,
            Err(error) if error.status().is_some_and(|status| status.code == 404) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(PodGroupDisruption::Single)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::fixtures::{api_double, failure, not_found, pod};

    #[tokio::test]
    async fn a_group_is_read_in_the_served_version_and_forgotten_with_its_last_pod() {
        let (clients, _) = api_double(|request| {
            match request
                .path
                .strip_prefix("/apis/scheduling.k8s.io/v1alpha3/namespaces/shop/podgroups/")
            {
                Some("forbidden") => failure(403, "Forbidden", "no", json!({})),
                Some("missing") | None => not_found(),
                Some(mode) => (
                    200,
                    json!({"metadata": {}, "spec": {"disruptionMode": {mode: {}}}}),
                ),
            }
        });
        let groups = PodGroups::default();
        for (name, expected) in [
            ("all", Some(PodGroupDisruption::Together)),
            ("single", Some(PodGroupDisruption::Single)),
            ("missing", Some(PodGroupDisruption::Single)),
            ("forbidden", None),
        ] {
            let member = Arc::new(pod(&json!({"spec": {"schedulingGroup": {"podGroupName": name}}})));
            let known = || {
                Some(groups.disruption(&member))
                    .filter(|found| !matches!(found, PodGroupDisruption::Unknown(_)))
            };
            let key = groups
                .observe(&Change {
                    old: None,
                    new: Some(Arc::clone(&member)),
                })
                .unwrap();
            assert_eq!(known(), None);
            let outcome = groups.read(&clients.host, &key).await;
            assert_eq!(outcome == Outcome::Retry, expected.is_none());
            assert_eq!(known(), expected);
            groups.observe(&Change {
                old: Some(member),
                new: None,
            });
            assert!(!groups.contains(&key));
        }
    }
}
