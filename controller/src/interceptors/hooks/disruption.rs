//! Decides how a *hand-over*, a hook's HTTP call or Job, takes a disruption of its pod's PDB. Pure functions.
//!
//! A hand-over may take the pod out of service without the eviction API. So it first does what that API does: one conditional
//! write adds the pod's *entry* to the PDB's `status.disruptedPods`, and lowers `disruptionsAllowed`. Every other eviction and
//! hand-over then competes for the same count, whichever process makes it. See [`crate::last_checks::pdb_entries`].

use drydock_drain::budgets::{PdbVerdict, lists, requires_at_most, verdict};
use jiff::Timestamp;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};

/// On which terms a pod is to have an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Claim {
    /// If the PDB can spare the pod. An unready pod always gets an entry, in case it recovers.
    WithinBudget,
    /// Also if no other pod of the PDB is unavailable, since the pod will be killed anyway.
    UnderNotice,
    Regardless,
    /// If it has one, and the PDB can still spare the pod. Otherwise the entry of a ready pod would keep the PDB from letting an
    /// unready pod go, and both pods would wait for ever.
    IfHeld,
    Never,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Add or renew the entry.
    Write,
    Remove,
    /// The pod gets no entry, or may not use the one that it has.
    Refuse,
    /// Ask again with the number of the PDB's other healthy pods.
    CountOthers,
}

/// What to do about the entry of the pod with this name. `budget`, `is_ready` and `others` must come from fresh reads.
pub(super) fn step(
    claim: Claim,
    budget: &PodDisruptionBudget,
    pod: &str,
    is_ready: bool,
    others: Option<i32>,
) -> Step {
    let (is_listed, status) = (lists(budget, pod), budget.status.as_ref());
    let write_if = |is_allowed, otherwise| if is_allowed { Step::Write } else { otherwise };
    match (claim, others) {
        (Claim::Never | Claim::IfHeld, _) if !is_listed => Step::Refuse,
        (Claim::Never, _) => Step::Remove,
        _ if claim == Claim::Regardless || !is_ready => Step::Write,
        _ if !is_listed && matches!(verdict(budget), PdbVerdict::Allows(_)) => Step::Write,
        (Claim::WithinBudget, _) if !is_listed => Step::Refuse,
        (_, None) => Step::CountOthers,
        // A status that is behind its spec is no reason to give a disruption away.
        (Claim::IfHeld, _) => write_if(others >= status.and_then(|it| it.desired_healthy), Step::Remove),
        (_, Some(others)) => {
            let is_alone = Some(others.saturating_add(1)) >= status.and_then(|it| it.expected_pods);
            let is_spare = is_listed && requires_at_most(budget, others);
            write_if(
                is_spare || (claim == Claim::UnderNotice && is_alone),
                Step::Refuse,
            )
        }
    }
}

/// The merge patch that gives the pod's entry this time, or removes it. It applies to this version of the PDB only.
///
/// Kubernetes recomputes the counts after each write. Until then they must not be too high, so a removal leaves them alone.
pub(super) fn patch(
    budget: &PodDisruptionBudget,
    pod: &str,
    is_ready: bool,
    time: Option<Timestamp>,
) -> Value {
    let (metadata, entries) = (
        json!({"resourceVersion": budget.metadata.resource_version}),
        json!({pod: time.map(Time)}),
    );
    let Some(status) = budget.status.as_ref().filter(|_| is_ready && !lists(budget, pod)) else {
        return json!({"metadata": metadata, "status": {"disruptedPods": entries}});
    };
    let lower = |count: Option<i32>| count.unwrap_or_default().saturating_sub(1).max(0);
    json!({"metadata": metadata, "status": {
        "disruptedPods": entries, "disruptionsAllowed": lower(status.disruptions_allowed), "currentHealthy": lower(status.current_healthy),
    }})
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::typed;

    /// A PDB that requires `desired` of three pods.
    fn budget(desired: i32, allowed: i32, is_listed: bool) -> PodDisruptionBudget {
        typed(json!({
            "metadata": {"resourceVersion": "7"},
            "status": {
                "expectedPods": 3, "desiredHealthy": desired, "currentHealthy": desired + allowed, "disruptionsAllowed": allowed,
                "disruptedPods": is_listed.then(|| json!({"db-0": Timestamp::UNIX_EPOCH})),
            },
        }))
    }

    #[test]
    fn every_claim_against_every_state_of_the_pdb() {
        let claims = [
            Claim::WithinBudget,
            Claim::UnderNotice,
            Claim::Regardless,
            Claim::IfHeld,
            Claim::Never,
        ];
        // For each claim, the entry is written (w), removed (r), or refused (.).
        for (case, budget, is_ready, others, expected) in [
            ("open", budget(2, 1, false), true, 2, "www.."),
            (
                "another pod is unavailable",
                budget(2, 0, false),
                true,
                1,
                "..w..",
            ),
            (
                "the status has yet to show a recovery",
                budget(2, 0, false),
                true,
                2,
                ".ww..",
            ),
            ("never open", budget(3, 0, false), true, 2, ".ww.."),
            ("unready", budget(2, 0, false), false, 1, "www.."),
            ("held", budget(2, 0, true), true, 2, "wwwwr"),
            (
                "listed, and another pod has failed",
                budget(2, 0, true),
                true,
                1,
                "..wrr",
            ),
            (
                "the same, before the status shows it",
                budget(2, 1, true),
                true,
                1,
                "..wrr",
            ),
            ("listed, and never open", budget(3, 0, true), true, 2, ".wwrr"),
            ("listed and unready", budget(2, 0, true), false, 1, "wwwwr"),
        ] {
            let steps = claims.map(|claim| {
                let first = step(claim, &budget, "db-0", is_ready, None);
                match step(
                    claim,
                    &budget,
                    "db-0",
                    is_ready,
                    (first == Step::CountOthers).then_some(others),
                ) {
                    Step::Write => 'w',
                    Step::Remove => 'r',
                    Step::Refuse => '.',
                    Step::CountOthers => '?',
                }
            });
            assert_eq!(String::from_iter(steps), expected, "{case}");
        }
    }

    #[test]
    fn only_the_first_entry_of_a_ready_pod_lowers_the_count_and_never_below_zero() {
        for (allowed, is_listed, is_ready, expected) in [
            (2, false, true, json!(1)),
            (0, false, true, json!(0)),
            (1, true, true, Value::Null),
            (1, false, false, Value::Null),
        ] {
            let patch = patch(
                &budget(1, allowed, is_listed),
                "db-0",
                is_ready,
                Some(Timestamp::UNIX_EPOCH),
            );
            assert_eq!(patch["metadata"]["resourceVersion"], "7");
            assert_eq!(
                patch["status"]["disruptedPods"],
                json!({"db-0": "1970-01-01T00:00:00Z"})
            );
            assert_eq!(patch["status"]["disruptionsAllowed"], expected);
        }
    }
}
