//! The lines below a cause in the summary of `check`, each about single workloads.

use std::collections::{BTreeMap, BTreeSet};

use super::WorkloadFinding;

/// A line for each workload that comes from manifests, with the files of its findings.
pub(super) fn files(members: &[WorkloadFinding<'_>]) -> Vec<(String, Option<String>)> {
    let known = members.iter().filter(|(_, effect)| !effect.files.is_empty());
    let lines: BTreeSet<_> = known.map(|member| subject(*member)).collect();
    lines.into_iter().map(|line| (line, None)).collect()
}

/// The workload, and the nodes or the files that the finding is about.
fn subject((workload, effect): WorkloadFinding<'_>) -> String {
    let (namespace, name) = (&workload.namespace, &workload.name);
    let nodes: Vec<&str> = effect.nodes.iter().map(String::as_str).collect();
    match (nodes.as_slice(), effect.files.as_slice()) {
        ([], []) => format!("{namespace}/{name}"),
        ([], files) => format!("{namespace}/{name} in {}", files.join(", ")),
        (nodes, _) => format!("{namespace}/{name} on {}", nodes.join(", ")),
    }
}

/// The lines for `-o wide`: each message after the names of its workloads, paired with its suggested command. Workloads share a
/// line only if the message is about their PDBs.
pub(super) fn messages(members: &[WorkloadFinding<'_>]) -> Vec<(String, Option<String>)> {
    let mut subjects: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();
    for (workload, effect) in members {
        let own = (!effect.check.is_about_budgets()).then_some(&workload.name);
        let key = (
            &workload.namespace,
            own,
            effect.check,
            &effect.message.text,
            &effect.command,
        );
        subjects
            .entry(key)
            .or_default()
            .insert(subject((workload, effect)));
    }
    let lines = subjects
        .into_iter()
        .map(|((_, _, check, message, command), subjects)| {
            (
                format!("{}: {message} [{check}]", Vec::from_iter(subjects).join("; ")),
                command.clone(),
            )
        });
    lines.collect()
}
