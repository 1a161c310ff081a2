//! Refuses to start a drain or a rollout that a pod without a controller, or with emptyDir data, would block.
//!
//! `kubectl drain` [refuses such pods][filters] too. The controller protects them in any case; the refusal only saves the user
//! a cordoned node and a command that waits for ever.
//!
//! [filters]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/kubectl/pkg/drain/filters.go

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use drydock_analysis::preflight::{
    ClusterFacts, ProtectedPod, protected_daemon_set_pods, protected_pods, protected_replacements,
};
use drydock_drain::interceptors::ProtectionLift;
use drydock_drain::plan::Protection;
use drydock_drain::pods::empty_dirs::DISPOSABLE_VOLUMES;
use drydock_drain::pods::local_data::VolumeContent;
use drydock_machinery::disposable_volumes::MAX_ENTRIES;

use crate::error::Error;
use crate::output::abridged;
use crate::terminal::quoted;

/// How many workloads and hooks are shown, so that the refusal fits a screen.
const MOST_WORKLOADS: usize = 8;
const MOST_HOOKS: usize = 2;

/// Fails if a pod would block the drain of `facts` under an option that its spec leaves unset. If the nodes are drained
/// `in_turn`, as in a rollout, a pod's replacement can block a later node.
pub(crate) fn refuse(facts: &ClusterFacts, in_turn: bool) -> Result<(), Error> {
    let mut protected = protected_pods(facts);
    let replacements = if in_turn {
        protected_replacements(facts)
    } else {
        Vec::new()
    };
    let templates: BTreeSet<_> = replacements.iter().map(|pod| pod.workload.clone()).collect();
    protected.extend(replacements);
    let (mut lines, mut hooks, mut last) = (Vec::new(), BTreeSet::new(), Vec::new());
    for protection in [Protection::EmptyDir, Protection::Unmanaged] {
        let pods: Vec<_> = protected
            .iter()
            .filter(|pod| pod.protections.contains(&protection))
            .collect();
        if pods.is_empty() || protection.policy(&facts.spec).is_some() {
            continue;
        }
        lines.extend(paragraph(protection, &pods));
        if protection == Protection::EmptyDir {
            let daemon_sets = protected_daemon_set_pods(facts);
            lines.extend(further_losses(&templates, &daemon_sets));
            last = proposal(facts, &pods, &daemon_sets);
        }
        hooks.extend(pods.iter().filter_map(|pod| match &pod.lift {
            ProtectionLift::Incomplete(why) => Some(why),
            ProtectionLift::None | ProtectionLift::Lifted => None,
        }));
    }
    if lines.is_empty() {
        return Ok(());
    }
    lines.extend(hooks.into_iter().take(MOST_HOOKS).cloned());
    lines.extend(last);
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
                format!("  List disposable volumes in the pod's annotation {DISPOSABLE_VOLUMES}, as in a,b, or in --disposable-volumes."),
                format!("  Or pass {flag}=evict to lose them all, or {flag}=evict-disposable to start anyway and wait."),
            ]);
            lines
        }
    }
}

/// Names the workloads whose pod `templates` lack the annotation of their pods, and what else `--emptydir-pods=evict` would destroy.
fn further_losses(templates: &BTreeSet<String>, daemon_sets: &[ProtectedPod]) -> Vec<String> {
    let mut lines = Vec::new();
    if !templates.is_empty() {
        lines.push(format!(
            "  The pods of these workloads have the annotation, but their replacements will not. Add it to the pod template: {}",
            abridged(&Vec::from_iter(templates.iter().cloned()))
        ));
    }
    if !daemon_sets.is_empty() {
        lines.push("  --emptydir-pods=evict would also destroy the volumes of these DaemonSets, which otherwise keep running:".to_owned());
        lines.extend(workloads(&Vec::from_iter(daemon_sets)));
    }
    lines
}

/// The flag that adds the volumes of `pods` that look like caches to the present entries. No lines if there is no such volume.
fn proposal(facts: &ClusterFacts, pods: &[&ProtectedPod], daemon_sets: &[ProtectedPod]) -> Vec<String> {
    let entries = |pod: &ProtectedPod, is_cache: bool| {
        let volumes = pod
            .volumes
            .iter()
            .filter(|name| pod.caches.contains(name) == is_cache);
        Vec::from_iter(volumes.map(|name| format!("{}/{name}", pod.namespace)))
    };
    // An entry gives up the volumes of that name in all pods of the namespace, so each of them must look like a cache.
    let all = pods.iter().copied().chain(daemon_sets);
    let others: BTreeSet<_> = all.flat_map(|pod| entries(pod, false)).collect();
    let caches: BTreeSet<_> = pods.iter().flat_map(|pod| entries(pod, true)).collect();
    let mut caches = caches.difference(&others).peekable();
    if caches.peek().is_none() {
        return Vec::new();
    }
    let list = facts.spec.disposable_volumes.iter().flatten().chain(caches);
    let list: Vec<_> = list.take(MAX_ENTRIES).map(String::as_str).collect();
    vec![
        "Some volumes look like caches, but that is only a guess. Check each name. To give up just those, repeat the command with:".to_owned(),
        format!("  --disposable-volumes {}", quoted(&list.join(","))),
    ]
}

/// A line for each workload, with its volumes. What looks like data comes first.
fn workloads(pods: &[&ProtectedPod]) -> Vec<String> {
    let mut counts = BTreeMap::<_, usize>::new();
    for pod in pods {
        // The hint at the end of the line must not follow a cache.
        let mut volumes = pod.volumes.to_vec();
        volumes.sort_by_key(|name| !pod.caches.contains(name));
        *counts
            .entry((Reverse(pod.content), &pod.workload, volumes))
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
    use drydock_analysis::workloads::Workloads;
    use serde_json::{Value, json};

    use super::*;
    use crate::connection::api::typed;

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
            let spec =
                json!({"podSelector": {"matchLabels": {"app": app}}, field: value, "onFailure": "Block"});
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
            let blockers = text
                .lines()
                .filter(|line| !line.contains("daemonset/") && !line.starts_with("  --"));
            let named: Vec<&str> = blockers
                .flat_map(|line| line.split([' ', ',', ':']))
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

    #[test]
    fn the_refusal_ends_with_a_flag_that_frees_only_what_looks_like_a_cache() {
        let pods = [
            pod("web", Some("ReplicaSet"), Some(("tmp", ""))),
            pod("proxy", Some("ReplicaSet"), Some(("nginx-cache", ""))),
            pod("db", Some("StatefulSet"), Some(("pgdata", ""))),
            pod("shipper", Some("DaemonSet"), Some(("spool", ""))),
        ];
        let text = refusal(&pods, &json!([]), &json!({"disposableVolumes": ["*-cache"]}));
        assert!(
            text.ends_with("--disposable-volumes '*-cache,shop/tmp'"),
            "{text}"
        );
        assert!(
            text.contains("shop/daemonset/shipper: spool") && !text.contains("proxy"),
            "{text}"
        );
        let text = refusal(
            &pods,
            &json!([]),
            &json!({"disposableVolumes": ["*-cache", "shop/tmp"]}),
        );
        assert!(
            text.contains("pgdata") && !text.contains("only a guess"),
            "{text}"
        );
    }

    #[test]
    fn a_rollout_is_refused_for_a_pod_whose_template_lacks_its_annotation() {
        let mut web = pod("web-0", Some("StatefulSet"), Some(("data", "")));
        let declared = json!({DISPOSABLE_VOLUMES: "data"});
        web["metadata"]["annotations"] = declared.clone();
        for (annotations, in_turn, is_refused) in [
            (&json!({}), true, true),
            (&json!({}), false, false),
            (&declared, true, false),
        ] {
            let template = json!({"metadata": {"annotations": annotations}});
            let set =
                json!({"metadata": {"namespace": "shop", "name": "web"}, "spec": {"template": template}});
            let facts = ClusterFacts {
                workloads: Workloads::new(&[], &[], &[typed(&set).unwrap()], &[]),
                ..facts(std::slice::from_ref(&web), &json!([]), &json!({}))
            };
            assert_eq!(
                refuse(&facts, in_turn).is_err(),
                is_refused,
                "{annotations} {in_turn}"
            );
        }
    }

    fn refusal(pods: &[Value], hooks: &Value, spec: &Value) -> String {
        refuse(&facts(pods, hooks, spec), false)
            .err()
            .map_or_default(|error| error.to_string())
    }

    fn facts(pods: &[Value], hooks: &Value, spec: &Value) -> ClusterFacts {
        let mut packer = PodPacker::default();
        let summaries = pods
            .iter()
            .map(|pod| packer.pack(&serde_json::from_value(pod.clone()).unwrap()));
        ClusterFacts {
            spec: typed(spec).unwrap(),
            pods: summaries.collect(),
            hooks: typed(hooks).unwrap(),
            ..ClusterFacts::default()
        }
    }
}
