//! Answers the questions of other components, such as EvictionHooks (*hooks*) and NodeRollouts, about a pod's workload and what
//! its interceptors would do.
//!
//! A *surge* starts a pod's replacement before the pod is evicted. A *request* is a pod's EvictionRequest.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, OnceLock};

use drydock_drain::history;
use drydock_drain::hooks::group;
use drydock_drain::surge::{
    DEPLOYMENT_INTERCEPTOR, HPA_INTERCEPTOR, MinReplicasRaise, STATEFUL_SET_INTERCEPTOR, SurgeOptIn,
};
use jiff::Timestamp;
use kube::api::ObjectMeta;

use super::cluster::WorkloadCaches;
use super::objects::{Slim, WorkloadFacts};
use super::opt_ins::{self, PodHandler};
use super::surge_result::SurgeResult;
use super::{deployment, hpa, outdated, replicaset, statefulset};
use crate::cache::index::Key;
use crate::cache::pod::Pod;
use crate::cache::pod::declarations::is_named;
use crate::cache::stores::Stores;
use crate::controllers::noderollout::surges::SurgingInterceptor;
use crate::registry::Registry;

/// Answers other components' questions about workloads. With `--surge=off` it has no caches, and knows no workload.
#[derive(Debug, Default)]
pub(crate) struct WorkloadLookup(OnceLock<Arc<WorkloadCaches>>);

impl WorkloadLookup {
    pub(super) fn read_from(&self, cluster: &Arc<WorkloadCaches>) {
        self.0.get_or_init(|| Arc::clone(cluster));
    }

    /// Maps the UID of each ReplicaSet and StatefulSet in `owners` to its desired replicas, not counting a surge's extra pods.
    /// `owners` has the UIDs of the owners of a hook's pods.
    ///
    /// A rolling update moves replicas to a new ReplicaSet, which may have no pod yet and is then not in `owners`. A hook with a
    /// `group` (`has_group`) must still count the moved replicas, so they are added to the workload's largest ReplicaSet in
    /// `owners`.
    ///
    /// `is_awaited` says whether the hook selects a pod, or may select it once it is ready. Each other live pod of the new
    /// ReplicaSet lowers the added number by one, since the hook will not count that pod.
    pub(crate) fn of(
        &self,
        namespace: &str,
        owners: &HashSet<&str>,
        has_group: bool,
        is_awaited: impl Fn(&Pod) -> bool,
    ) -> HashMap<String, usize> {
        let Some(cluster) = self.0.get() else {
            return HashMap::new();
        };
        let given = |of: &ObjectMeta| of.uid.clone().filter(|uid| owners.contains(uid.as_str()));
        let mut all = HashMap::new();
        for set in cluster.stateful_sets.in_namespace(namespace) {
            all.extend(given(&set.metadata).map(|uid| (uid, desired(cluster, &set, set.facts.replicas))));
        }
        let mut revisions: HashMap<_, Vec<_>> = HashMap::new();
        for set in cluster.replica_sets.in_namespace(namespace) {
            if let Some(uid) = given(&set.metadata) {
                let replicas = desired(cluster, &set, set.facts.replicas);
                revisions
                    .entry(Key::of_controller(&*set))
                    .or_default()
                    .push((replicas, uid));
            }
        }
        let is_outside = |pod: &Pod| {
            let is_given = group::owner(&pod.metadata).is_some_and(|uid| owners.contains(&*uid));
            !is_given && !is_awaited(pod) && !pod.is_terminal() && !pod.is_terminating()
        };
        for (key, mut sets) in revisions {
            let counted = sets.iter().map(|(replicas, _)| replicas).sum();
            if has_group && let Some((key, (largest, _))) = key.zip(sets.iter_mut().max()) {
                *largest += uncounted(cluster, &key, counted, is_outside);
            }
            all.extend(sets.into_iter().map(|(replicas, uid)| (uid, replicas)));
        }
        all
    }

    /// The UIDs of those of `pods` that are ready, and that a rolling update may still delete. The caller has waited `since` then.
    pub(crate) fn outdated_pods(&self, pods: &[Arc<Pod>], since: Timestamp, now: Timestamp) -> Vec<String> {
        self.0
            .get()
            .map_or_default(|cluster| outdated::pods(cluster, pods, since, now))
    }

    /// Whether an operator manages the pod. See [`history::has_operator`].
    pub(crate) fn has_operator(&self, pod: &Pod) -> bool {
        let set = self.0.get().and_then(|cluster| cluster.stateful_sets.of(pod));
        history::has_operator(&pod.metadata, set.as_ref().map(|set| &set.metadata))
    }

    /// The UIDs of the pods for which a surge has raised an HPA's `minReplicas`.
    pub(crate) fn raised_pods(&self, namespace: &str) -> HashSet<String> {
        let autoscalers = self
            .0
            .get()
            .map(|cluster| cluster.autoscalers.in_namespace(namespace));
        let raises = autoscalers
            .into_iter()
            .flatten()
            .filter_map(|hpa| MinReplicasRaise::of(&hpa.metadata));
        raises.flat_map(|raise| raise.pods).collect()
    }

    /// Why the Deployment or HPA interceptor would let the pod's eviction proceed at once, if the eviction were requested now.
    ///
    /// Returns `None` in these cases:
    ///
    /// - The interceptor would surge the pod, or make it wait for other pods or for its PDB. A wait for the PDB is not predicted
    ///   if what prevents the surge lasts until a person changes the PDB or the workload.
    /// - The pod is unready, but needs a request so that another pod's surge does not count on it.
    /// - The answer is unknown, or `interceptor` names neither of the two.
    pub(crate) fn skip(&self, interceptor: &str, pod: &Arc<Pod>) -> Option<SurgeResult> {
        let cluster = self.0.get()?;
        let end = match interceptor {
            DEPLOYMENT_INTERCEPTOR => deployment::skip(cluster, pod)?,
            HPA_INTERCEPTOR => hpa::skip(cluster, pod)?,
            _ => return None,
        };
        let replicas = || {
            cluster
                .owners(pod)
                .last()
                .map_or_default(|owner| cluster.pods(&owner))
        };
        let needs_request =
            end == SurgeResult::NotReady && may_be_counted(&cluster.context.stores, pod, &replicas());
        (!needs_request).then_some(end)
    }

    /// Why the pod gets no surge, if its workload has not opted in. That is the reason unless an opt-in would bring no surge
    /// either.
    pub(crate) fn without_opt_in(&self, pod: &Arc<Pod>) -> Option<history::Outcome> {
        deployment::without_opt_in(self.0.get()?, pod)
    }

    /// How the pod's Deployment or Argo Rollout has opted in to surges, if it has.
    pub(crate) fn opt_in(&self, pod: &Pod) -> Option<SurgeOptIn> {
        deployment::opt_in_source(self.0.get()?, pod)
    }

    /// Calls `handler` for each pod that may have gained or lost a workload interceptor.
    pub(crate) fn follow_opt_ins(&self, registry: &mut Registry, handler: &PodHandler) {
        if let Some(cluster) = self.0.get() {
            opt_ins::follow(registry, cluster, handler);
        }
    }

    /// The pod's built-in interceptors that can wait for a replacement.
    pub(crate) fn interceptors(&self, pod: &Pod) -> Vec<&'static str> {
        let Some(cluster) = self.0.get() else {
            return Vec::new();
        };
        [
            &deployment::INTERCEPTOR,
            &hpa::INTERCEPTOR,
            &statefulset::INTERCEPTOR,
        ]
        .into_iter()
        .filter(|one| (one.applies)(cluster, pod) || is_named(pod, one.declaration.name))
        .map(|one| one.declaration.name)
        .collect()
    }

    /// Whether the pod's workload has opted in. While the cache lacks that workload, any opt-in in the namespace counts.
    pub(crate) fn may_have_opted_in(&self, pod: &Pod) -> bool {
        let Some(cluster) = self.0.get() else {
            return false;
        };
        let is_cached = |key: Key| cluster.owner(&key).is_some() || cluster.stateful_sets.get(&key).is_some();
        let lacks_workload = || {
            matches!(pod.controller_owner(), Some(("ReplicaSet" | "StatefulSet", _)))
                && !cluster.owners(pod).any(is_cached)
        };
        !self.interceptors(pod).is_empty()
            || (replicaset::INTERCEPTOR.applies)(cluster, pod)
            || (lacks_workload()
                && (deployment::seems_opted_in(cluster, pod) || self.has_workload_opt_in(pod.namespace())))
    }

    /// Whether anything opts in for the namespace, even one of its pods. This reads all of them, so do not call it for each pod.
    pub(crate) fn has_opt_in(&self, namespace: &str) -> bool {
        self.has_workload_opt_in(namespace)
            || self.0.get().is_some_and(|cluster| {
                let pods = cluster.context.stores.pods.in_namespace(namespace);
                pods.iter().any(|pod| deployment::seems_opted_in(cluster, pod))
            })
    }

    /// Whether the controller's flags, the Namespace or a workload in it opts in. A ReplicaSet has the annotations of its Deployment or
    /// Argo Rollout, so it shows the opt-in of an owner that is not cached.
    fn has_workload_opt_in(&self, namespace: &str) -> bool {
        self.0.get().is_some_and(|cluster| {
            deployment::has_opt_in(cluster, namespace)
                || cluster.replica_sets.has_opt_in(namespace)
                || cluster.stateful_sets.has_opt_in(namespace)
                || cluster.autoscalers.has_opt_in(namespace)
        })
    }

    /// Whether this interceptor may block the pod's eviction until a new pod is ready: the pod's own replacement, or that of an
    /// earlier pod.
    pub(crate) fn awaits_replacement(&self, interceptor: &str, pod: &Arc<Pod>) -> bool {
        let cluster = self.0.get();
        match interceptor {
            DEPLOYMENT_INTERCEPTOR => cluster.is_none_or(|one| deployment::awaits_replacement(one, pod)),
            HPA_INTERCEPTOR => cluster.is_none_or(|one| hpa::skip(one, pod).is_none()),
            STATEFUL_SET_INTERCEPTOR => cluster
                .and_then(|one| one.stateful_sets.of(pod))
                .is_some_and(|set| !set.facts.is_on_delete && set.facts.replicas > set.facts.max_unavailable),
            _ => false,
        }
    }

    /// All pods of this pod's Deployment, if a surge would delay this pod's eviction when it is the last available replica.
    /// `None` otherwise, or if a surge has already detached the pod from its ReplicaSet.
    pub(crate) fn protected_replicas(&self, pod: &Arc<Pod>) -> Option<Vec<Arc<Pod>>> {
        deployment::protected_replicas(self.0.get()?, pod)
    }

    /// Whether the Deployment or HPA interceptor would add an extra pod to replace this pod now, or has already done so.
    pub(crate) fn would_surge(&self, interceptor: &str, pod: &Arc<Pod>) -> bool {
        self.0.get().is_some_and(|cluster| match interceptor {
            HPA_INTERCEPTOR => hpa::would_surge(cluster, pod),
            _ => deployment::would_surge(cluster, pod),
        })
    }
}

/// Whether another replica is ready and has an unfinished request.
///
/// If so, the unready `pod` needs a request too, which tells the interceptor that `pod` is leaving. Otherwise `pod` could become
/// ready just before it is deleted, and the other replica's surge would count `pod` as available.
fn may_be_counted(stores: &Stores, pod: &Pod, replicas: &[Arc<Pod>]) -> bool {
    replicas.iter().any(|other| {
        let request = stores.request_of(other);
        other.uid() != pod.uid()
            && !other.is_terminating()
            && other.is_ready()
            && request.is_some_and(|one| !one.is_finished())
    })
}

impl SurgingInterceptor for WorkloadCaches {
    fn would_surge(&self, pod: &Arc<Pod>) -> bool {
        deployment::would_surge(self, pod)
            || ((hpa::INTERCEPTOR.applies)(self, pod) && hpa::would_surge(self, pod))
    }
}

/// The desired replicas of a ReplicaSet or StatefulSet, not counting those that a surge has added through an HPA.
fn desired<F: WorkloadFacts>(cluster: &WorkloadCaches, set: &Slim<F>, replicas: usize) -> usize {
    if set.metadata.deletion_timestamp.is_some() {
        return 0;
    }
    let targets = [Some(Key::of(set)), Key::of_controller(set)];
    unraised(cluster, targets.iter().flatten(), replicas)
}

/// `replicas`, or the lower number from before a surge raised the `minReplicas` of an HPA that scales one of `targets`.
fn unraised<'a>(
    cluster: &WorkloadCaches,
    targets: impl IntoIterator<Item = &'a Key>,
    replicas: usize,
) -> usize {
    let autoscalers = cluster.autoscalers.index.get(targets);
    let before = autoscalers
        .iter()
        .filter_map(|hpa| Some(MinReplicasRaise::of(&hpa.metadata)?.replicas));
    before.fold(replicas, usize::min)
}

/// The desired replicas of a Deployment or Argo Rollout, minus `counted`, and minus its pods for which `is_outside` is true.
fn uncounted(
    cluster: &WorkloadCaches,
    key: &Key,
    counted: usize,
    is_outside: impl Fn(&Pod) -> bool,
) -> usize {
    let owner = cluster
        .owner(key)
        .filter(|one| one.metadata.deletion_timestamp.is_none());
    let wanted = owner.map_or(0, |one| unraised(cluster, [key], one.facts.replicas));
    match wanted.saturating_sub(counted) {
        0 => 0,
        more => more.saturating_sub(cluster.pods(key).iter().filter(|pod| is_outside(pod)).count()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixtures::{empty_stores, pod, typed};

    #[test]
    fn an_unready_pod_needs_a_request_only_beside_a_serving_one_that_is_being_evicted() {
        for (readiness, is_requested, expected) in [
            ("True", true, true),
            ("True", false, false),
            ("False", true, false),
        ] {
            let (stores, unready) = (empty_stores(), Arc::new(pod(&json!({}))));
            let status = json!({"conditions": [{"type": "Ready", "status": readiness}]});
            let old = Arc::new(pod(
                &json!({"metadata": {"name": "old", "uid": "old"}, "status": status}),
            ));
            if is_requested {
                stores
                    .requests
                    .put(typed(json!({"metadata": {"name": "old", "namespace": "shop"}})));
            }
            assert_eq!(
                may_be_counted(&stores, &unready, &[Arc::clone(&unready), old]),
                expected
            );
        }
    }
}
