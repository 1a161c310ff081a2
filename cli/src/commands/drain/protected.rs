//! Refuses to start a drain or a rollout that a pod without a controller, or with emptyDir data, would block.
//!
//! `kubectl drain` [refuses such pods][filters] too. The controller protects them in any case; the refusal only saves the user
//! a cordoned node and a command that waits for ever.
//!
//! [filters]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/kubectl/pkg/drain/filters.go

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use drydock_analysis::preflight::{ClusterFacts, ProtectedPod, protected_pods};
use drydock_drain::interceptors::ProtectionLift;
use drydock_drain::plan::Protection;
use drydock_drain::pods::empty_dirs::DISPOSABLE_VOLUMES;
use drydock_drain::pods::local_data::VolumeContent;

use crate::error::Error;
use crate::output::abridged;

/// How many workloads and hooks are shown, so that the refusal fits a screen.
const MOST_WORKLOADS: usize = 8;
const MOST_HOOKS: usize = 2;

/// Fails if a pod would block the drain of `facts` under an option that its spec leaves unset.
pub(crate) fn refuse(facts: &ClusterFacts) -> Result<(), Error> {
    let protected = protected_pods(facts);
    let (mut lines, mut hooks) = (Vec::new(), BTreeSet::new());
    for protection in [Protection::EmptyDir, Protection::Unmanaged] {
        let pods: Vec<_> = protected
            .iter()
            .filter(|pod| pod.protections.contains(&protection))
            .collect();
        if pods.is_empty() || protection.policy(&facts.spec).is_some() {
            continue;
        }
        lines.extend(paragraph(protection, &pods));
        hooks.extend(pods.iter().filter_map(|pod| match &pod.lift {
            ProtectionLift::Incomplete(why) => Some(why),
            ProtectionLift::None | ProtectionLift::Lifted => None,
        }));
    }
    if lines.is_empty() {
        return Ok(());
    }
    lines.extend(hooks.into_iter().take(MOST_HOOKS).cloned());
    Err(Error::Protected(lines.join("\n")))
}

fn paragraph(protection: Protection, pods: &[&ProtectedPod]) -> Vec<String> {
    let flag = protection.flag();
    match protection {
        Protection::Unmanaged => {
            let names: Vec<String> = pods.iter().map(|pod| pod.workload.clone()).collect();
            vec![
                format!("No controller would recreate these pods: {}", abridged(&names)),
                format!(
                    "  Pass {flag}=evict to lose them, or {flag}=block to start anyway and wait until the pods are gone."
                ),
            ]
        }
        Protection::EmptyDir => {
            let mut lines = vec!["These emptyDir volumes would be lost:".to_owned()];
            lines.extend(workloads(pods));
            lines.extend([
                format!("  List disposable volumes in the pod's annotation {DISPOSABLE_VOLUMES}, as in a,b."),
                format!("  Or pass {flag}=evict to lose them all, or {flag}=evict-disposable to start anyway and wait."),
            ]);
            lines
        }
    }
}

/// A line for each workload, with its volumes. What looks like data comes first.
fn workloads(pods: &[&ProtectedPod]) -> Vec<String> {
    let mut counts = BTreeMap::<_, usize>::new();
    for pod in pods {
        *counts
            .entry((Reverse(pod.content), &pod.workload, &pod.volumes))
            .or_default() += 1;
    }
    let shown = counts.iter().take(MOST_WORKLOADS);
    let mut lines: Vec<String> = shown
        .map(|((Reverse(content), workload, volumes), count)| {
            let count = if *count > 1 {
                format!(" ({count} pods)")
            } else {
                String::new()
            };
            let hint = if *content == Some(VolumeContent::Data) {
                " (looks like data)"
            } else {
                ""
            };
            format!("    {workload}{count}: {}{hint}", abridged(volumes))
        })
        .collect();
    let more = counts.len() - lines.len();
    if more > 0 {
        lines.push(format!(
            "    and {more} more, which kubectl drydock preflight lists"
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use drydock_analysis::preflight::PodPacker;
    use serde_json::{Value, json};

    use super::*;
    use crate::api::typed;

    fn pod(name: &str, owner: Option<&str>, volume: Option<(&str, &str)>) -> Value {
        let owners = Vec::from_iter(
            owner.map(|kind| json!({"kind": kind, "name": name.split('-').next(), "controller": true})),
        );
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
        let mut declared = pod("declared", Some("ReplicaSet"), Some(("data", "")));
        declared["metadata"]["annotations"] = json!({DISPOSABLE_VOLUMES: "data"});
        let pods = [
            declared,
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
            (
                json!({}),
                "both replicaset/memory statefulset/db replicaset/cached bare both grouped",
            ),
            (
                json!({"unmanagedPods": "Evict"}),
                "both replicaset/memory statefulset/db replicaset/cached",
            ),
            (
                json!({"unmanagedPods": "Block"}),
                "both replicaset/memory statefulset/db replicaset/cached",
            ),
            (json!({"emptyDirPods": "Evict"}), "bare both grouped"),
            (json!({"unmanagedPods": "Block", "emptyDirPods": "Block"}), ""),
            (
                json!({"unmanagedPods": "Evict", "emptyDirPods": "EvictDisposable"}),
                "",
            ),
            (json!({"podSelector": {"matchLabels": {"app": "declared"}}}), ""),
        ] {
            let text = refusal(&pods, &hooks, &spec);
            let named: Vec<&str> = text
                .split([' ', ',', ':', '\n'])
                .filter_map(|word| word.strip_prefix("shop/"))
                .collect();
            assert_eq!(
                (named.join(" "), text.is_empty()),
                (expected.to_owned(), expected.is_empty()),
                "{spec}"
            );
            assert_eq!(
                text.contains("EvictionHook grouped"),
                expected.contains("grouped"),
                "{text}"
            );
        }
    }

    #[test]
    fn a_long_refusal_fits_a_screen_and_begins_with_the_data() {
        let caches = (0..200).map(|n| {
            pod(
                &format!("app{}-{n}", n / 2),
                Some("ReplicaSet"),
                Some(("tmp", "")),
            )
        });
        let databases = (0..3).map(|n| pod(&format!("zoo-{n}"), Some("StatefulSet"), Some(("pgdata", ""))));
        let bare = (0..50).map(|n| pod(&format!("bare-{n}"), None, None));
        let pods: Vec<_> = caches.chain(databases).chain(bare).collect();
        let text = refusal(&pods, &json!([]), &json!({}));
        let lines: Vec<_> = text.lines().collect();
        assert!(lines.len() <= 20, "{text}");
        assert!(
            lines[2].contains("shop/statefulset/zoo (3 pods): pgdata"),
            "{text}"
        );
        for part in ["93 more", DISPOSABLE_VOLUMES, "--emptydir-pods=evict"] {
            assert!(text.contains(part), "{text}");
        }
    }

    fn refusal(pods: &[Value], hooks: &Value, spec: &Value) -> String {
        let mut packer = PodPacker::default();
        let summaries = pods
            .iter()
            .map(|pod| packer.pack(&serde_json::from_value(pod.clone()).unwrap()));
        let facts = ClusterFacts {
            spec: typed(spec).unwrap(),
            pods: summaries.collect(),
            hooks: typed(hooks).unwrap(),
            ..ClusterFacts::default()
        };
        refuse(&facts).err().map_or_default(|error| error.to_string())
    }
}
