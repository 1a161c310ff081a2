//! Refuses to start a drain or a rollout that a pod without a controller, or with emptyDir data, would block.
//!
//! `kubectl drain` [refuses such pods][filters] too. The controller protects them in any case; the refusal only saves the user
//! a cordoned node and a command that waits for ever.
//!
//! [filters]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/kubectl/pkg/drain/filters.go

use drydock_drain::plan::Protection;
use drydock_drain::preflight::{ClusterFacts, protected_pods};

use crate::error::Error;
use crate::output::abridged;

/// Fails if a pod would block the drain of `facts` under an option that its spec leaves unset.
pub(crate) fn refuse(facts: &ClusterFacts) -> Result<(), Error> {
    let protected = protected_pods(facts);
    let mut lines = Vec::new();
    for (protection, problem, flag, loss, keep) in [
        (
            Protection::Unmanaged,
            "No controller would recreate these pods",
            "--unmanaged-pods",
            "them",
            "block",
        ),
        (
            Protection::EmptyDir,
            "These pods have emptyDir data",
            "--emptydir-pods",
            "the data",
            "evict-disposable",
        ),
    ] {
        let pods = protected.iter().filter(|(why, _)| *why == protection);
        let pods: Vec<String> = pods.map(|(_, name)| name.clone()).collect();
        if !pods.is_empty() && protection.policy(&facts.spec).is_none() {
            lines.push(format!(
                "{problem}: {}\n  Pass {flag}=evict to lose {loss}, or {flag}={keep} to start anyway and wait until the pods are gone.",
                abridged(&pods)
            ));
        }
    }
    if lines.is_empty() {
        return Ok(());
    }
    Err(Error::Protected(lines.join("\n")))
}

#[cfg(test)]
mod tests {
    use drydock_drain::preflight::PodPacker;
    use serde_json::{Value, json};

    use super::*;
    use crate::api::typed;

    fn pod(name: &str, owner: Option<&str>, volume: Option<(&str, &str)>) -> Value {
        let owners = Vec::from_iter(owner.map(|kind| json!({"kind": kind, "name": "x", "controller": true})));
        let volumes = Vec::from_iter(
            volume.map(|(name, medium)| json!({"name": name, "emptyDir": {"medium": medium}})),
        );
        let mounts =
            Vec::from_iter(volume.map(|(name, _)| json!({"name": name, "mountPath": format!("/{name}")})));
        json!({
            "metadata": {"namespace": "shop", "name": name, "labels": {"app": name}, "ownerReferences": owners},
            "spec": {"volumes": volumes, "containers": [{"name": "main", "volumeMounts": mounts}]},
        })
    }

    #[test]
    fn only_pods_that_block_under_an_unset_option_are_refused() {
        let (mut finished, mut terminating) = (pod("finished", None, None), pod("terminating", None, None));
        finished["status"] = json!({"phase": "Succeeded"});
        terminating["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        let pods = [
            pod("bare", None, None),
            pod("both", None, Some(("data", ""))),
            pod("db", Some("StatefulSet"), Some(("data", ""))),
            pod("hooked", None, Some(("data", ""))),
            pod("grouped", None, None),
            pod("agent", Some("DaemonSet"), Some(("data", ""))),
            pod("memory", Some("ReplicaSet"), Some(("data", "Memory"))),
            pod("cached", Some("ReplicaSet"), Some(("cache", ""))),
            finished,
            terminating,
        ];
        let hook = |app: &str, field: &str, value: Value| {
            let spec = json!({"podSelector": {"matchLabels": {"app": app}}, field: value});
            json!({"metadata": {"namespace": "shop", "name": app}, "spec": spec})
        };
        let hooks = json!([
            hook("hooked", "http", json!({"port": "admin"})),
            hook("grouped", "group", json!({}))
        ]);
        for (spec, expected) in [
            (json!({}), "bare both grouped both db"),
            (json!({"unmanagedPods": "Evict"}), "both db"),
            (json!({"unmanagedPods": "Block"}), "both db"),
            (json!({"emptyDirPods": "Evict"}), "bare both grouped"),
            (json!({"unmanagedPods": "Block", "emptyDirPods": "Block"}), ""),
            (
                json!({"unmanagedPods": "Evict", "emptyDirPods": "EvictDisposable"}),
                "",
            ),
            (json!({"podSelector": {"matchLabels": {"app": "cached"}}}), ""),
        ] {
            let mut packer = PodPacker::default();
            let summaries = pods
                .iter()
                .map(|pod| packer.pack(&serde_json::from_value(pod.clone()).unwrap()));
            let facts = ClusterFacts {
                spec: typed(&spec).unwrap(),
                pods: summaries.collect(),
                hooks: typed(&hooks).unwrap(),
                ..ClusterFacts::default()
            };
            let text = refuse(&facts).err().map_or_default(|error| error.to_string());
            let named: Vec<&str> = text
                .split([' ', ',', '\n'])
                .filter_map(|word| word.strip_prefix("shop/"))
                .collect();
            assert_eq!(
                (named.join(" "), text.is_empty()),
                (expected.to_owned(), expected.is_empty()),
                "{spec}"
            );
        }
    }
}
