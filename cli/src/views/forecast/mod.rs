//! The result of `check`, which predicts a node upgrade, and its summary for the terminal and the web page.
//!
//! Each workload has outcomes without Drydock and with it, for blocking and for going down. If workloads would gain from opting
//! in to surges, a third column shows the outcomes after that. The *bridge* is our eviction webhook, through which other
//! programs' evictions wait for Drydock. A finding is *accepted* if an annotation or `--ignore` says to disregard it.

mod bridge;
mod details;
mod opt_in;
mod summary;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use drydock_analysis::installation::bridge::InstallationState;
use drydock_analysis::manifests::JudgedManifests;
use drydock_analysis::preflight::check::{
    Assumption, DrainerKind, NEVER_BEGUN, UpgradeEffect, UpgradeOutcome, UpgradePrediction,
    WorkloadPrediction,
};
use drydock_analysis::preflight::{Check, Severity};
use drydock_drain::self_test::BridgeFailure;
use serde::Serialize;

pub(crate) use self::opt_in::ChartValues;
use self::summary::{CauseGroup, OptIn, Section};
pub(crate) use self::summary::{Detail, Summary};
use crate::output::{abridged, by_namespace, counted};
use crate::views::unread::{UnreadResource, UnreadResources};

/// The limit for the causes in one section of the summary, and for the assumptions in its notes. The limit applies neither with
/// `-o wide`, nor to a section on workloads that block the upgrade.
const MOST_CAUSES: usize = 8;
/// If more workloads than this may block a drain with their PDBs, all for one cause, the summary names only their namespaces.
/// With `-o wide`, it still names each workload.
const MAX_MAY_BLOCK_NAMES: usize = 3;
const OWN_OUTAGES: &str = "Drydock's own pods that restart (counted above)";
/// Each outcome with its label in the table and the title of its section.
const OUTCOMES: [(UpgradeOutcome, &str, &str); 4] = [
    (
        UpgradeOutcome::Blocks,
        "block a drain",
        "Workloads that block the upgrade",
    ),
    (
        UpgradeOutcome::MayBlock,
        "may block a drain",
        "Workloads that may block the upgrade",
    ),
    (UpgradeOutcome::Down, "go down", "Workloads that go down"),
    (
        UpgradeOutcome::MayGoDown,
        "may go down",
        "Workloads that may go down",
    ),
];

/// The title of a column in the table, and whether it counts a workload for an outcome.
type Column = (&'static str, fn(&WorkloadPrediction, UpgradeOutcome) -> bool);
const COLUMNS: [Column; 3] = [
    ("without Drydock", |one, outcome| {
        one.has(DrainerKind::KubectlDrain, outcome)
    }),
    ("with Drydock", |one, outcome| {
        one.has(DrainerKind::Drydock, outcome)
    }),
    ("after opt-in", |one, outcome| {
        [one.after_opt_in, one.outages.after_opt_in].contains(&outcome)
    }),
];

/// For one outcome: whether a workload has it without Drydock, and whether the workload has it with Drydock.
type OutcomeCase = (bool, bool);
const ONLY_WITHOUT: OutcomeCase = (true, false);
const EITHER_WAY: OutcomeCase = (true, true);
const ONLY_WITH: OutcomeCase = (false, true);

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Forecast {
    pub(crate) installation: InstallationState,
    /// Whether the server runs without a real cluster, and so can have no bridge.
    #[serde(skip)]
    pub(crate) is_standalone: bool,
    /// The workloads' namespaces in which evictions bypass the bridge, because its webhook excludes them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) unbridged_namespaces: BTreeSet<String>,
    /// The failure of the controller's self-test, if kube-apiserver does not reach the bridge.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) bridge_failure: Option<BridgeFailure>,
    #[serde(flatten)]
    pub(crate) upgrade: UpgradePrediction,
    #[serde(skip)]
    pub(crate) values: ChartValues,
    /// What could not be read.
    pub(crate) not_checked: UnreadResources,
    /// If the input is a dump, the kinds that `check` expects in it, but of which it has no object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) absent_kinds: Option<Vec<&'static str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) manifests: Option<JudgedManifests>,
}

type WorkloadFinding<'a> = (&'a WorkloadPrediction, &'a UpgradeEffect);

impl Forecast {
    /// The section of the workloads that have this outcome in one of `cases`: without Drydock, with it, or either way. Those
    /// that are proposed to opt in have a section of their own.
    fn outcome_section(
        &self,
        title: String,
        outcome: UpgradeOutcome,
        cases: &[OutcomeCase],
        detail: Detail,
    ) -> Section {
        let all = self.upgrade.workloads.iter().filter(|one| one.proposal.is_none());
        // Under the bridge, these are the outcomes that Drydock prevents. It has not if the same harm remains possible.
        let is_credit = self.installation == InstallationState::Bridged && cases == [ONLY_WITHOUT];
        let remains = |one: &WorkloadPrediction| {
            if outcome.is_outage() {
                one.outages.drydock.is_outage()
            } else {
                one.drydock <= UpgradeOutcome::MayBlock
            }
        };
        let all = all.filter(|one| !(is_credit && remains(one)));
        let case = |one: &WorkloadPrediction| {
            (
                one.has(DrainerKind::KubectlDrain, outcome),
                one.has(DrainerKind::Drydock, outcome),
            )
        };
        let mut members = members(all.filter(|one| cases.contains(&case(one))), |_, one| {
            one.outcome == outcome && !one.is_accepted && !is_own_outage(one)
        });
        // The findings with Drydock say more, so they stand for those of the same check without Drydock. A section that is only
        // about drains with Drydock has no others.
        let ours = members.iter().filter(|(_, one)| one.with == DrainerKind::Drydock);
        let ours: BTreeSet<_> = ours
            .map(|(workload, one)| (&workload.namespace, &workload.name, one.check))
            .collect();
        members.retain(|(workload, one)| {
            let is_repeated = cases.contains(&ONLY_WITH)
                || ours.contains(&(&workload.namespace, &workload.name, one.check));
            workload.has(one.with, outcome)
                && (one.with == DrainerKind::Drydock || !(case(workload).1 && is_repeated))
        });
        let exclusion =
            bridge::exclusion(&self.unbridged_namespaces, &members).filter(|_| detail != Detail::Rollout);
        let advice = advice(&members, detail).into_iter().map(str::to_owned);
        Section {
            advice: advice.chain(exclusion).collect(),
            ..section(title, outcome, members, detail)
        }
    }

    /// The section of the workloads that have this outcome until they opt in. The commands at the end are their remedy.
    fn opt_in_section(&self, title: &str, outcome: UpgradeOutcome, detail: Detail) -> Section {
        let all = self.upgrade.workloads.iter();
        let proposed = all.filter(|one| one.proposal.is_some() && one.has(DrainerKind::Drydock, outcome));
        let members = members(proposed, |workload, one| {
            // Prefer the finding without Drydock, whose cause does not repeat the title.
            let with = if workload.has(DrainerKind::KubectlDrain, outcome) {
                DrainerKind::KubectlDrain
            } else {
                DrainerKind::Drydock
            };
            one.with == with && one.outcome == outcome && !one.is_accepted
        });
        let advice = advice(&members, detail).into_iter().map(str::to_owned).collect();
        let mut section = section(format!("{title} until they opt in"), outcome, members, detail);
        for group in &mut section.groups {
            group.remedy = None;
        }
        Section { advice, ..section }
    }

    /// The section of the workloads that have this outcome only without Drydock. They need neither an alarming colour nor a remedy.
    fn prevented_section(&self, title: &str, outcome: UpgradeOutcome, detail: Detail) -> Section {
        let title = format!("{title} only without Drydock");
        let mut section = self.outcome_section(title, outcome, &[ONLY_WITHOUT], detail);
        section.outcome = UpgradeOutcome::Unharmed;
        for group in &mut section.groups {
            group.remedy = None;
        }
        section
    }

    /// The expected outages of Drydock's own workloads. If such a workload blocks a drain, that finding is listed with the other
    /// blocking workloads.
    fn own_findings(&self) -> Vec<WorkloadFinding<'_>> {
        members(self.upgrade.workloads.iter(), |workload, one| {
            let worst = if workload.outages.drydock.is_outage() {
                (DrainerKind::Drydock, workload.outages.drydock)
            } else {
                (DrainerKind::KubectlDrain, workload.outages.kubectl_drain)
            };
            (one.with, one.outcome) == worst && !one.is_accepted && is_own_outage(one)
        })
    }

    /// One line in place of the section [`Self::own_outages`]. It names the workloads, since anybody can label a pod as Drydock's.
    fn own_outages_in_brief(&self) -> Option<String> {
        let findings = self.own_findings().into_iter();
        let names: BTreeSet<String> = findings
            .map(|(one, _)| {
                format!(
                    "{}/{}",
                    one.namespace,
                    one.name.rsplit('/').next().unwrap_or_default()
                )
            })
            .collect();
        (!names.is_empty()).then(|| format!("{OWN_OUTAGES}: {}.", by_namespace(&Vec::from_iter(names))))
    }

    fn own_outages(&self, detail: Detail) -> Section {
        Section {
            advice: vec![
                "Applications keep running meanwhile. To keep Drydock's API up, see docs/install/high-availability.md.".to_owned(),
            ],
            ..section(OWN_OUTAGES.to_owned(), UpgradeOutcome::Unharmed, self.own_findings(), detail)
        }
    }

    pub(crate) fn summary(&self, detail: Detail) -> Summary {
        let is_protected = self.installation == InstallationState::Bridged || detail == Detail::Rollout;
        let parts: &[(&str, &[OutcomeCase])] = if is_protected {
            &[("", &[EITHER_WAY, ONLY_WITH])]
        } else {
            &[
                (" without Drydock", &[ONLY_WITHOUT]),
                (" with or without Drydock", &[EITHER_WAY]),
                (" with Drydock", &[ONLY_WITH]),
            ]
        };
        let mut sections = Vec::new();
        for (outcome, _, title) in OUTCOMES {
            sections.push(self.opt_in_section(title, outcome, detail));
            for (when, cases) in parts {
                sections.push(self.outcome_section(format!("{title}{when}"), outcome, cases, detail));
            }
        }
        let others = |title: &str, is_member: fn(&WorkloadPrediction, &UpgradeEffect) -> bool| {
            let members = members(self.upgrade.workloads.iter(), is_member);
            section(title.to_owned(), UpgradeOutcome::Unharmed, members, detail)
        };
        let warnings = members(self.upgrade.workloads.iter(), |workload, one| {
            warns(one) && (detail == Detail::Wide || !repeats_hook(workload, one))
        });
        sections.push(section(
            "Warnings".to_owned(),
            UpgradeOutcome::Unharmed,
            warnings,
            detail,
        ));
        sections.extend((detail != Detail::Rollout).then(|| self.own_outages(detail)));
        if is_protected && detail != Detail::Rollout {
            sections
                .extend(OUTCOMES.map(|(outcome, _, title)| self.prevented_section(title, outcome, detail)));
        }
        if detail == Detail::Wide {
            sections.push(others(
                "Other findings of workloads that have a worse outcome above",
                |workload, one| {
                    let is_worst = workload.has(one.with, one.outcome);
                    !(is_worst || one.outcome == UpgradeOutcome::Unharmed || one.is_accepted)
                },
            ));
            sections.push(others("Accepted findings", |_, one| one.is_accepted));
            sections.push(others("Notes on drains by Drydock", |_, one| {
                one.with == DrainerKind::Drydock && one.outcome == UpgradeOutcome::Unharmed && !one.is_warning
            }));
        }
        sections.retain(|section| !section.groups.is_empty());
        let mut said = BTreeSet::new();
        for section in &mut sections {
            section.advice.retain(|text| {
                text != NEVER_BEGUN || (self.upgrade.has_autoscaler && said.insert(text.clone()))
            });
        }
        let opt_in = OptIn::of(self, detail);
        let columns: Vec<_> = COLUMNS
            .into_iter()
            .take(2 + usize::from(opt_in.is_some()))
            .collect();
        Summary {
            heading: self.heading(detail),
            columns: columns.iter().map(|(title, _)| *title).collect(),
            rows: self.rows(&columns),
            sections,
            notes: self.notes(detail),
            opt_in,
        }
    }

    fn heading(&self, detail: Detail) -> String {
        if let Some(manifests) = &self.manifests {
            return format!(
                "Judged the manifests of {}. The column \"with Drydock\" decides the exit code, and assumes the defaults of Drydock's chart{}.",
                counted(manifests.workloads, "workload"),
                self.values
                    .listed
                    .as_ref()
                    .map_or("", |_| ", with the settings of --values")
            );
        }
        let upgrade = &self.upgrade;
        let spares = match upgrade.spare_nodes {
            0 => String::new(),
            count => format!(
                ", each node replaced by a new one, with {}",
                counted(count, "spare node")
            ),
        };
        let installation = if detail == Detail::Rollout {
            String::new()
        } else {
            format!(" {}", self.describe_installation())
        };
        let nodes = counted(upgrade.nodes, "node");
        let workloads = counted(upgrade.workloads.len(), "workload");
        let at_once = upgrade
            .nodes_at_once
            .map_or("one node".to_owned(), |nodes| format!("up to {nodes} nodes"));
        if self.lacks_nodes() {
            // Don't mention spare nodes. Without the Node objects, the simulation knows only the pods' `nodeName`, and has no
            // node to copy as a spare.
            return format!(
                "Simulated an upgrade for {workloads} on {nodes}, {at_once} at a time.{installation}"
            );
        }
        format!(
            "Simulated an upgrade of {nodes} with {workloads}, {at_once} at a time{spares}.{installation}"
        )
    }

    fn lacks_nodes(&self) -> bool {
        self.not_checked.has(UnreadResource::Nodes)
    }

    fn rows(&self, columns: &[Column]) -> Vec<Vec<String>> {
        let mut rows = Vec::new();
        for (outcome, label, _) in OUTCOMES {
            let count = |has: fn(&WorkloadPrediction, UpgradeOutcome) -> bool| {
                self.upgrade
                    .workloads
                    .iter()
                    .filter(|one| has(one, outcome))
                    .count()
            };
            let counts: Vec<_> = columns.iter().map(|(_, of)| count(*of)).collect();
            if counts.iter().any(|count| *count > 0)
                || matches!(outcome, UpgradeOutcome::Blocks | UpgradeOutcome::Down)
            {
                let is_unknown = (outcome == UpgradeOutcome::Blocks
                    && self.not_checked.has(UnreadResource::Budgets))
                    || self.not_checked.has(UnreadResource::Pods);
                let cells = counts.into_iter().map(|count| {
                    if is_unknown {
                        "unknown".to_owned()
                    } else {
                        count.to_string()
                    }
                });
                rows.push(
                    std::iter::once(format!("workloads that {label}"))
                        .chain(cells)
                        .collect(),
                );
            }
        }
        rows
    }

    /// One line that counts the accepted findings. It also says how many of them block a drain, because a tenant may have
    /// accepted a finding that blocks everybody's upgrade.
    fn accepted(&self) -> Option<String> {
        let accepted = members(self.upgrade.workloads.iter(), |_, one| one.is_accepted);
        let count = |worst: UpgradeOutcome| {
            let counted = accepted.iter().filter(|(_, effect)| effect.outcome <= worst);
            let distinct =
                counted.map(|(workload, effect)| (&workload.namespace, &workload.name, effect.check));
            distinct.collect::<BTreeSet<_>>().len()
        };
        let blocking = match count(UpgradeOutcome::Blocks) {
            0 => String::new(),
            count => format!(", {count} of them blocking"),
        };
        let all = counted(count(UpgradeOutcome::Unharmed), "finding");
        (!accepted.is_empty()).then(|| format!("Accepted: {all}{blocking}; -o wide lists them."))
    }

    fn notes(&self, detail: Detail) -> Vec<String> {
        let mut nodes: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for one in self
            .upgrade
            .node_findings
            .iter()
            .filter(|one| one.severity != Severity::Notes)
        {
            nodes.entry(&one.message).or_default().push(one.node.clone());
        }
        let mut lines: Vec<_> = nodes
            .iter()
            .map(|(message, nodes)| format!("{message} ({})", abridged(nodes)))
            .collect();
        lines.extend(self.own_outages_in_brief().filter(|_| detail == Detail::Rollout));
        lines.extend(self.accepted());
        lines.extend(opt_in::sources(&self.upgrade.workloads, detail));
        // The proposed opt-ins repeat this one. It is no news to whoever has opted in.
        let is_shown = |one: &&Assumption| detail == Detail::Wide || **one != Assumption::ReadyBesideOldPod;
        let mut assumptions: Vec<String> = self
            .upgrade
            .assumptions
            .iter()
            .filter(is_shown)
            .map(ToString::to_string)
            .collect();
        if detail != Detail::Wide && assumptions.len() > MOST_CAUSES {
            let rest = counted(assumptions.split_off(MOST_CAUSES).len(), "more assumption");
            assumptions.push(format!("{rest}: -o wide lists all assumptions."));
        }
        lines.extend(assumptions);
        if let Some(kinds) = self.absent_kinds.as_ref().filter(|kinds| !kinds.is_empty()) {
            lines.push(format!(
                "The dump lacks these kinds, so check assumes that the cluster has none: {}.",
                kinds.join(", ")
            ));
        }
        if !self.not_checked.is_empty() {
            lines.push(format!("not checked: {}", self.not_checked));
        }
        lines
    }
}

const fn is_own_outage(effect: &UpgradeEffect) -> bool {
    effect.is_of_drydock && effect.outcome.is_outage()
}

fn warns(effect: &UpgradeEffect) -> bool {
    effect.with == DrainerKind::Drydock && effect.is_warning && !effect.is_accepted
}

/// Whether this finding about a Job or running work is redundant: the warning about the workload's hook already says when the
/// eviction continues.
fn repeats_hook(workload: &WorkloadPrediction, effect: &UpgradeEffect) -> bool {
    matches!(effect.check, Check::Job | Check::RunningWork)
        && workload
            .findings
            .iter()
            .any(|one| one.check == Check::Hook && warns(one))
}

fn members<'a>(
    workloads: impl Iterator<Item = &'a WorkloadPrediction>,
    is_member: impl Fn(&WorkloadPrediction, &UpgradeEffect) -> bool,
) -> Vec<WorkloadFinding<'a>> {
    let all = workloads.flat_map(|workload| workload.findings.iter().map(move |effect| (workload, effect)));
    all.filter(|(workload, effect)| is_member(workload, effect))
        .collect()
}

fn advice(members: &[WorkloadFinding<'_>], detail: Detail) -> Vec<&'static str> {
    let is_surged = |(workload, effect): &WorkloadFinding<'_>| {
        effect.with == DrainerKind::KubectlDrain
            && workload.drydock == UpgradeOutcome::Unharmed
            && workload.findings.iter().any(|one| one.check == Check::Surged)
            && workload.findings.iter().all(|one| one.check != Check::DataStore)
    };
    let is_blocked_by_pdb =
        |(_, effect): &WorkloadFinding<'_>| detail != Detail::Rollout && effect.check.is_blocking_budget();
    let surge = members
        .iter()
        .all(is_surged)
        .then_some("Drydock prevents this: it starts a replacement pod before the eviction.");
    surge
        .into_iter()
        .chain(members.iter().any(is_blocked_by_pdb).then_some(NEVER_BEGUN))
        .collect()
}

/// The finding's remedy, or `None` if the prediction without Drydock advises an EvictionHook for a workload that already has one.
/// That prediction can give such advice because it ignores hooks.
fn remedy((workload, effect): WorkloadFinding<'_>) -> Option<&'static str> {
    let has_advised_hook = effect.with == DrainerKind::KubectlDrain
        && matches!(effect.check, Check::Job | Check::RunningWork | Check::Unmanaged)
        && workload.findings.iter().any(|one| one.check == Check::Hook);
    effect.remedy.filter(|_| !has_advised_hook)
}

/// Groups the findings by cause and remedy, the largest group first.
fn section(
    title: String,
    outcome: UpgradeOutcome,
    members: Vec<WorkloadFinding<'_>>,
    detail: Detail,
) -> Section {
    let mut causes: BTreeMap<_, Vec<WorkloadFinding<'_>>> = BTreeMap::new();
    for member in members {
        causes
            .entry((member.1.cause.as_str(), remedy(member)))
            .or_default()
            .push(member);
    }
    let mut groups: Vec<_> = causes
        .iter()
        .map(|((cause, _), members)| group(cause, members, detail))
        .collect();
    groups.sort_by_key(|(count, _)| Reverse(*count));
    let mut groups: Vec<CauseGroup> = groups.into_iter().map(|(_, group)| group).collect();
    // Shorten a long list of causes, but never leave out one that blocks the upgrade.
    if detail != Detail::Wide && outcome != UpgradeOutcome::Blocks && groups.len() > MOST_CAUSES {
        let rest = groups.split_off(MOST_CAUSES).len();
        groups.push(CauseGroup {
            cause: counted(rest, "more cause"),
            names: "-o wide lists all causes".to_owned(),
            remedy: None,
            details: Vec::new(),
        });
    }
    Section {
        title,
        outcome,
        groups,
        advice: Vec::new(),
    }
}

/// Builds the group for one cause. Also returns how many workloads it has.
fn group(cause: &str, members: &[WorkloadFinding<'_>], detail: Detail) -> (usize, CauseGroup) {
    let mut workloads: BTreeMap<(&str, &str), BTreeSet<&str>> = BTreeMap::new();
    for (workload, effect) in members {
        let pdbs = workloads
            .entry((&workload.namespace, &workload.name))
            .or_default();
        pdbs.extend(effect.pdbs.iter().map(String::as_str));
    }
    let names: Vec<String> = workloads
        .iter()
        .map(|((namespace, name), pdbs)| {
            let name = name.split_once('/').map_or(*name, |(_, name)| name);
            match pdbs
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .as_slice()
            {
                [] => format!("{namespace}/{name}"),
                [pdb] => format!("{namespace}/{name} (PDB {pdb})"),
                pdbs => format!("{namespace}/{name} (PDBs {})", abridged(pdbs)),
            }
        })
        .collect();
    let has_pdbs = workloads.values().any(|pdbs| !pdbs.is_empty());
    // Name only the namespaces if there are many workloads, and the outcome of all is only "may block". An operator can have a
    // PDB for each node, and the user need not act on any of those PDBs.
    let is_routine = has_pdbs
        && names.len() > MAX_MAY_BLOCK_NAMES
        && members
            .iter()
            .all(|(_, one)| one.outcome == UpgradeOutcome::MayBlock);
    let group = CauseGroup {
        cause: match names.len() {
            1 => cause.to_owned(),
            count => format!("{cause} ({count} workloads)"),
        },
        names: match (is_routine, has_pdbs) {
            (true, _) => {
                let namespaces: BTreeSet<String> = workloads
                    .keys()
                    .map(|(namespace, _)| (*namespace).to_owned())
                    .collect();
                format!("in {}", abridged(&Vec::from_iter(namespaces)))
            }
            (false, true) => abridged(&names),
            (false, false) => by_namespace(&names),
        },
        remedy: members.first().copied().and_then(remedy),
        details: if detail == Detail::Wide {
            details::messages(members)
        } else {
            details::files(members)
        },
    };
    (names.len(), group)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assumptions_are_counted_or_listed_but_never_dropped() {
        let mut forecast = Forecast::default();
        let webhooks = (0..MOST_CAUSES + 2).map(|number| Assumption::Webhook(number.to_string()));
        forecast.upgrade.assumptions.extend(webhooks);
        assert_eq!(forecast.summary(Detail::Wide).notes.len(), MOST_CAUSES + 2);
        let brief = forecast.summary(Detail::Brief).notes;
        assert!(
            brief.last().unwrap().starts_with("2 more assumptions"),
            "{brief:?}"
        );
    }
}
