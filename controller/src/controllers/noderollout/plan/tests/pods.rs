//! Helpers that change the pods of the in-memory test cluster, and update the controller's cache of them.

use std::sync::Arc;

use k8s_openapi::api::batch::v1::Job;
use serde_json::{Value, json};

use super::world::World;
use crate::cache::pod::Pod;
use crate::controllers::noderollout::model::PodScope;
use crate::fixtures::{merge, pod, typed};
use crate::runtime::informer::Change;

fn owner(kind: &str, name: &str) -> Value {
    json!([{"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": "w", "controller": true}])
}

/// The status of a Job's pod with an init container and a main container, in one of the states that a kubelet reports.
pub(super) fn job_pod_status(state: &str) -> Value {
    let waiting = |reason| json!({"waiting": {"reason": reason}});
    let exited = |code| json!({"terminated": {"exitCode": code, "startedAt": "1970-01-01T00:01:40Z"}});
    let (phase, init, main) = match state {
        "pulling" => ("Pending", waiting("ImagePullBackOff"), waiting("PodInitializing")),
        "between containers" => ("Pending", exited(0), waiting("ImagePullBackOff")),
        "running" => ("Running", exited(0), json!({"running": {}})),
        "backing off" => ("Running", exited(0), waiting("CrashLoopBackOff")),
        "failed" => ("Failed", exited(0), exited(1)),
        "killed" => ("Failed", exited(0), exited(143)),
        "succeeded" => ("Succeeded", exited(0), exited(0)),
        _ => panic!("unknown state {state}"),
    };
    json!({"phase": phase, "initContainerStatuses": [{"state": init}], "containerStatuses": [{"state": main}]})
}

impl World {
    /// Adds or replaces a pod of the workload `web` of this kind.
    pub(super) fn put_pod(&mut self, name: &str, kind: &str, node: &str, is_ready: bool) {
        self.put(
            name,
            node,
            is_ready,
            &json!({"ownerReferences": owner(kind, "web")}),
        );
    }

    /// Adds or replaces the mirror pod `etcd-NODE`.
    pub(super) fn put_static_pod(&mut self, node: &str, is_ready: bool) {
        let metadata =
            json!({"namespace": "kube-system", "annotations": {"kubernetes.io/config.mirror": "x"}});
        self.put(&format!("etcd-{node}"), node, is_ready, &metadata);
    }

    /// Adds or replaces `store-NODE`, a member of Drydock's store.
    pub(super) fn put_store_member(&mut self, node: &str, is_ready: bool) {
        let name = format!("store-{node}");
        let metadata =
            json!({"name": name, "namespace": "drydock", "ownerReferences": owner("StatefulSet", "store")});
        if !self.pods.contains_key(&name) {
            self.own.pods.push(typed(json!({"metadata": metadata})));
        }
        self.put(&name, node, is_ready, &metadata);
    }

    /// Adds or replaces a pod of the Job, with this status.
    pub(super) fn put_job_pod(&mut self, name: &str, job: &Job, status: &Value) {
        let template = &job.spec.as_ref().unwrap().template;
        let owner = json!({
            "apiVersion": "batch/v1", "kind": "Job", "name": job.metadata.name, "uid": job.metadata.uid,
            "controller": true,
        });
        let metadata = json!({
            "name": name, "uid": name, "namespace": job.metadata.namespace, "ownerReferences": [owner],
            "labels": template.metadata.as_ref().unwrap().labels,
        });
        let spec = json!({"nodeName": template.spec.as_ref().unwrap().node_name});
        self.put_object(&json!({"metadata": metadata, "spec": spec, "status": status}));
    }

    fn put(&mut self, name: &str, node: &str, is_ready: bool, metadata: &Value) {
        let status = if is_ready { "True" } else { "False" };
        let ready = json!({"type": "Ready", "status": status, "lastTransitionTime": self.time()});
        let mut value = json!({
            "metadata": {"name": name, "uid": name}, "spec": {"nodeName": node}, "status": {"conditions": [ready]},
        });
        merge(&mut value["metadata"], metadata);
        self.put_object(&value);
    }

    /// Adds or replaces any pod.
    pub(super) fn put_object(&mut self, value: &Value) {
        let new = Arc::new(pod(value));
        let old = self.pods.insert(new.name().to_owned(), Arc::clone(&new));
        self.deliver(Change { old, new: Some(new) });
    }

    pub(super) fn delete_pod(&mut self, name: &str) {
        let old = self.pods.remove(name);
        self.deliver(Change { old, new: None });
    }

    /// Pauses the watch of pods, or lets it catch up.
    pub(super) fn hold_pod_watch(&mut self, is_held: bool) -> &mut Self {
        if is_held {
            self.held_pod_changes.get_or_insert_default();
        } else {
            for change in self.held_pod_changes.take().into_iter().flatten() {
                self.deliver(change);
            }
        }
        self
    }

    fn deliver(&mut self, change: Change<Pod>) {
        if let Some(held) = &mut self.held_pod_changes {
            held.push(change);
        } else {
            self.index.pod_changed(&change);
            self.workloads.pod_changed(&change);
            self.job_pods.pod_changed(&change);
        }
    }

    pub(super) fn list_pods(&self, scope: &PodScope) -> Vec<Pod> {
        let all = self.pods.values().map(|pod| Pod::clone(pod));
        all.filter(|pod| match scope {
            PodScope::OnNode(node) => pod.spec.node_name.as_ref() == Some(node),
            PodScope::InNamespace(namespace) => pod.namespace() == namespace,
        })
        .collect()
    }
}
