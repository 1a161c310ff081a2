//! Whether an uninstall may go ahead.
//!
//! A refusal is one line without quotation marks: Helm 4 prints the log of a hook as one quoted string, and escapes both.

use jiff::SignedDuration;

/// How many names a message lists.
const MAX_NAMED: usize = 10;

/// What the server has in progress.
#[derive(Debug, Default)]
pub(super) struct Activity {
    pub(super) rollouts: Vec<String>,
    pub(super) maintenances: Vec<String>,
    /// The maintenances on whose node a rollout has started a Job or a reboot.
    pub(super) acting: Vec<String>,
    /// Unfinished EvictionRequests whose interceptor forbids cancellation.
    pub(super) uncancelable: Vec<String>,
}

impl Activity {
    /// One sentence for each kind of activity; empty if there is none.
    pub(super) fn describe(&self) -> String {
        sentence("Unfinished rollouts", &self.rollouts)
            + &sentence("Active maintenances", &self.maintenances)
            + &sentence("Eviction requests that cannot be canceled", &self.uncancelable)
    }

    /// How to end it by hand. Without a maintenance, a node that is still held has to be released.
    fn remedy(&self, has_held_nodes: bool) -> String {
        let steps = [
            (
                !self.rollouts.is_empty(),
                "Cancel each rollout (kubectl drydock rollout cancel NAME). ",
            ),
            (
                !self.maintenances.is_empty(),
                "Return the nodes to service (kubectl drydock complete NAME). ",
            ),
            (
                self.maintenances.is_empty() && has_held_nodes,
                "Return the nodes to service (kubectl drydock release NODE). ",
            ),
            (!self.uncancelable.is_empty(), "Let the requests finish. "),
        ];
        steps
            .into_iter()
            .filter_map(|(applies, step)| applies.then_some(step))
            .collect()
    }

    /// The maintenances that may end now. A node is not returned in the middle of a Job or a reboot, for which a deleted
    /// rollout waits.
    pub(super) fn completable(&self) -> Vec<String> {
        let may_end = |name: &&String| self.rollouts.is_empty() || !self.acting.contains(name);
        self.maintenances.iter().filter(may_end).cloned().collect()
    }
}

fn sentence(what: &str, names: &[String]) -> String {
    match names.split_at(names.len().min(MAX_NAMED)) {
        ([], _) => String::new(),
        (first, []) => format!("{what}: {}. ", first.join(", ")),
        (first, more) => format!("{what}: {} and {} more. ", first.join(", "), more.len()),
    }
}

/// How to repeat the uninstall with an option. After a refusal, Helm lists the release as `uninstalling`.
fn again_with(flag: &str, value: &str, namespace: &str) -> String {
    format!(
        "with Helm, set uninstall.{value}=true; with kustomize, run `deploy/uninstall.sh {flag}`. \
         To keep or upgrade a Helm release, first run `helm -n {namespace} rollback drydock REVISION` (the last in helm history)."
    )
}

fn again_with_force(namespace: &str) -> String {
    again_with("--force", "force", namespace)
}

/// Text that includes the words of others, as Helm can print it.
fn one_line(text: &str) -> String {
    text.split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
        .replace('"', "'")
}

/// Why `--return-nodes` gives up. `remaining` is an activity or an error.
pub(super) fn timeout(after: SignedDuration, remaining: &str, namespace: &str) -> String {
    one_line(&format!(
        "Drydock is still installed: timed out after {after:#}. {}. See kubectl drydock status and \
         kubectl drydock doctor. To uninstall anyway: {}",
        remaining.trim_end_matches(['.', ' ']),
        again_with_force(namespace)
    ))
}

/// Why an uninstall without `--force` must not start. `activity` is an error if the server is unavailable.
pub(super) fn refusal(
    activity: Result<&Activity, &crate::Error>,
    held_nodes: &[String],
    return_nodes: bool,
    namespace: &str,
) -> Option<String> {
    let nodes = sentence("Nodes under maintenance", held_nodes);
    let explanation = match activity {
        Err(_) if nodes.is_empty() => return None,
        Ok(active) if return_nodes || (active.describe().is_empty() && nodes.is_empty()) => return None,
        Err(error) => format!(
            "{nodes}The server is unavailable: {error}. Repair it (kubectl drydock doctor), or release each node \
             (kubectl drydock release NODE --force), and uninstall again. To release them all: {}",
            again_with_force(namespace)
        ),
        Ok(active) => format!(
            "{}{nodes}{}Then uninstall again. Or in one step: {}",
            active.describe(),
            active.remedy(!held_nodes.is_empty()),
            again_with("--return-nodes", "returnNodes", namespace)
        ),
    };
    Some(one_line(&format!(
        "refusing to uninstall; nothing was changed. {explanation}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rollout_refuses_and_keeps_the_nodes_that_it_acts_on() {
        let mut activity = Activity {
            rollouts: vec!["kernel".to_owned()],
            ..Activity::default()
        };
        let message = refusal(Ok(&activity), &[], false, "ns").unwrap();
        assert!(
            message.contains("Unfinished rollouts: kernel. Cancel each rollout"),
            "{message}"
        );
        activity.maintenances = vec!["draining".to_owned(), "rebooting".to_owned()];
        activity.acting = vec!["rebooting".to_owned()];
        assert_eq!(activity.completable(), ["draining"]);
        activity.rollouts.clear();
        assert_eq!(activity.completable(), ["draining", "rebooting"]);
    }

    #[test]
    fn a_refusal_has_only_the_steps_that_apply_and_helm_first() {
        let activity = Activity {
            maintenances: vec!["kernel".to_owned()],
            ..Activity::default()
        };
        assert_eq!(
            refusal(Ok(&activity), &["n1".to_owned()], false, "ns").unwrap(),
            "refusing to uninstall; nothing was changed. Active maintenances: kernel. Nodes under \
             maintenance: n1. Return the nodes to service (kubectl drydock complete NAME). Then uninstall \
             again. Or in one step: with Helm, set uninstall.returnNodes=true; with kustomize, run \
             `deploy/uninstall.sh --return-nodes`. To keep or upgrade a Helm \
             release, first run `helm -n ns rollback drydock REVISION` (the last in helm history)."
        );
    }

    #[test]
    fn a_timeout_is_one_line() {
        let message = timeout(SignedDuration::from_mins(2), "cannot list \"a\":\n503", "ns");
        assert!(
            message.contains("after 2m. cannot list 'a': 503. See"),
            "{message}"
        );
    }

    #[test]
    fn a_refusal_names_what_is_in_progress_and_the_option_that_helps() {
        let nodes: Vec<String> = (0..12).map(|number| format!("n{number}")).collect();
        let (some, none) = (nodes.as_slice(), [].as_slice());
        let idle = Activity::default();
        let draining = Activity {
            maintenances: vec!["kernel".to_owned()],
            ..Activity::default()
        };
        let migrating = Activity {
            uncancelable: vec!["db/1".to_owned()],
            ..Activity::default()
        };
        let down = crate::Error::Blocked("503:\n\"down\"".to_owned());
        for (activity, held, return_nodes, expected) in [
            (Ok(&idle), none, false, None),
            (Err(&down), none, false, None),
            (Ok(&draining), some, true, None),
            (Ok(&draining), none, false, Some(["kernel", "--return-nodes"])),
            (Ok(&migrating), none, false, Some(["db/1", "--return-nodes"])),
            (Ok(&idle), some, false, Some(["n9 and 2 more", "--return-nodes"])),
            (
                Ok(&migrating),
                none,
                false,
                Some(["db/1", "Let the requests finish"]),
            ),
            (Ok(&idle), some, false, Some(["n9 and 2 more", "release NODE"])),
            (Err(&down), some, true, Some(["503", "uninstall.force"])),
        ] {
            let message = refusal(activity, held, return_nodes, "ns");
            assert_eq!(message.is_some(), expected.is_some(), "{activity:?}: {message:?}");
            assert!(
                message.iter().all(|text| !text.contains(['\n', '"'])),
                "{message:?}"
            );
            for part in expected.into_iter().flatten() {
                assert!(message.as_ref().unwrap().contains(part), "{message:?}");
            }
        }
    }
}
