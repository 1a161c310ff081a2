//! Works out why a call of the eviction API failed, from the response and the pod's PDBs. Pure functions.
//!
//! The responses are those of <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/registry/core/pod/storage/eviction.go>

use std::time::Duration;

use drydock_client::evictionrequest::MAX_MESSAGE_BYTES;
use drydock_client::reason::Reason;
use drydock_drain::phrases;

use super::budget::{Budget, KnownBudgets};
use crate::controllers::rejection;
use crate::runtime::api::Error;

/// The length limit of a quoted error, in bytes. A webhook's message may be long, and is stored in every EvictionRequest that the
/// webhook blocks.
const MAX_CAUSE_BYTES: usize = 1024;

/// Why a pod was not evicted or deleted: kube-apiserver refused, an API call failed, or the controller's own check found that a
/// PDB cannot spare the pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    /// The reason for the EvictionRequest's condition `Blocked`.
    pub reason: Reason,
    /// The message of the condition `Blocked`. It can say more than `cause`, such as how many healthy pods a PDB requires.
    pub message: String,
    /// The short cause that [`Self::interceptor_message`] quotes.
    pub cause: String,
    /// The value of the `result` label in the metric of evictions.
    pub result: &'static str,
    /// The retry delay that the eviction API's response asked for.
    pub retry_after: Option<Duration>,
}

impl Refusal {
    /// Classifies the error of an eviction call, given the pod's PDBs.
    pub(crate) fn from_error(error: &Error, known: KnownBudgets<'_>) -> Self {
        let Some(status) = error.status() else {
            let cause = error.cause().map(|cause| format!(": {cause}"));
            let text = format!("{error}{}", cause.unwrap_or_default());
            return Self::of_text(Reason::EvictionFailed, &text, "failed", None);
        };
        let details = status.details.as_ref();
        let causes = details.map_or(&[][..], |details| details.causes.as_slice());
        let has_cause = |reason: &str| causes.iter().any(|cause| cause.reason == reason);
        let seconds = details.map_or(0, |details| details.retry_after_seconds);
        let retry_after = (seconds > 0).then(|| Duration::from_secs(seconds.into()));
        let causes: Vec<&str> = causes.iter().map(|cause| cause.message.as_str()).collect();
        let text = format!("{} {}", status.message, causes.join(" "));
        let text = text.trim().trim_end_matches('.');
        if is_by_webhook(text) {
            return Self::of_text(Reason::Webhook, text, "refused", retry_after);
        }
        if has_cause("NamespaceTerminating") {
            return Self::of_text(Reason::NamespaceTerminating, text, "refused", retry_after);
        }
        let has_several = status.code == 500 && text.contains("more than one PodDisruptionBudget");
        if has_several || has_cause("DisruptionBudget") {
            return Self::by_budgets(known, has_several, text, retry_after);
        }
        let text = if text.is_empty() {
            format!("the API responded with code {}", status.code)
        } else {
            text.to_owned()
        };
        match status.code {
            429 => Self::of_text(Reason::Throttled, &text, "throttled", retry_after),
            401 | 503 | 504 => Self::of_text(Reason::EvictionFailed, &text, "failed", retry_after),
            _ => Self::of_text(Reason::EvictionFailed, &text, "refused", retry_after),
        }
    }

    /// Builds a refusal by this PDB without calling the eviction API. The caller has found that the PDB cannot spare the pod.
    pub(crate) fn by_budget(budget: &Budget) -> Self {
        let known = KnownBudgets {
            budgets: std::slice::from_ref(budget),
            unwatched: None,
        };
        Self::by_budgets(known, false, "", None)
    }

    fn of_text(reason: Reason, text: &str, result: &'static str, retry_after: Option<Duration>) -> Self {
        let cause = truncate_cause(text).to_owned();
        Self {
            reason,
            message: format!("{cause}."),
            cause,
            result,
            retry_after,
        }
    }

    fn by_budgets(
        known: KnownBudgets<'_>,
        has_several: bool,
        text: &str,
        retry_after: Option<Duration>,
    ) -> Self {
        if let Some(cause) = known.unwatched {
            let message = format!(
                "{text}. PodDisruptionBudgets cannot be watched, so it is not known when the pod can be evicted: {cause}."
            );
            return Self {
                message: truncate_cause(&message).to_owned(),
                ..Self::of_text(Reason::BudgetNotObserved, text, "budget", retry_after)
            };
        }
        let budgets = known.budgets;
        let names: Vec<&str> = budgets.iter().map(|budget| budget.name.as_str()).collect();
        let blocked_by = rejection::budgets(&names);
        let (reason, message) = match budgets {
            // The cache does not have the rejecting PDB yet, so take the reason from kube-apiserver's response.
            [] => {
                let reason = if has_several {
                    Reason::MultipleBudgets
                } else if text.contains("still being processed") {
                    Reason::BudgetNotObserved
                } else {
                    Reason::Budget
                };
                return Self::of_text(reason, text, "budget", retry_after);
            }
            [budget] if !budget.is_observed && budget.sync_failure.is_none() => (
                Reason::BudgetNotObserved,
                format!(
                    "PodDisruptionBudget {} has changed, and Kubernetes has not updated its status yet.",
                    budget.name
                ),
            ),
            [budget] => match &budget.sync_failure {
                // Address the advice to the PDB's owner, since an operator that manages the PDB would revert anybody else's edit.
                // Whether there is such an operator is not known here.
                Some(failure) => (
                    Reason::BudgetNotComputable,
                    format!(
                        "PodDisruptionBudget {} cannot be computed: {failure}. To fix the PDB, its owner \
                         can set minAvailable to an integer, or change the selector.",
                        budget.name
                    ),
                ),
                // The PDB has more healthy pods than it requires, so its numbers would not explain the rejection. This happens,
                // for example, if its healthy count does not reflect a recent eviction yet, or if it uses `maxUnavailable` or a
                // percentage but selects only pods without a controller.
                None if budget.healthy > budget.desired_healthy => (
                    Reason::Budget,
                    format!("PodDisruptionBudget {} allows no disruption.", budget.name),
                ),
                None => (
                    Reason::Budget,
                    phrases::shortfall(&budget.name, budget.healthy, budget.desired_healthy),
                ),
            },
            _ => (
                Reason::MultipleBudgets,
                format!(
                    "{} PodDisruptionBudgets select the pod, and the eviction API supports one: {}.",
                    budgets.len(),
                    names.join(", ")
                ),
            ),
        };
        Self {
            reason,
            message: truncate_cause(&message).to_owned(),
            cause: truncate_cause(&blocked_by).to_owned(),
            result: "budget",
            retry_after,
        }
    }

    /// The status message for the interceptor that calls the eviction API, after this many failed attempts.
    pub(crate) fn interceptor_message(&self, retries: i32) -> String {
        rejection::message(&self.cause, retries, MAX_MESSAGE_BYTES)
    }
}

/// Whether the text reports a webhook's rejection, a failed webhook call, or a denial by a validating or mutating admission
/// policy.
fn is_by_webhook(text: &str) -> bool {
    text.contains("admission webhook \"")
        || text.contains("failed calling webhook")
        || text.contains("failed to call webhook")
        || text.contains(" denied request: ")
}

pub(super) fn truncate_cause(text: &str) -> &str {
    text.get(..text.floor_char_boundary(MAX_CAUSE_BYTES))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn refusal(status: Value, budgets: &[Budget]) -> Refusal {
        refusal_of(status, selected_by(budgets))
    }

    fn selected_by(budgets: &[Budget]) -> KnownBudgets<'_> {
        KnownBudgets {
            budgets,
            unwatched: None,
        }
    }

    fn refusal_of(status: Value, known: KnownBudgets<'_>) -> Refusal {
        let error = Error::Status(Box::new(serde_json::from_value(status).unwrap()));
        Refusal::from_error(&error, known)
    }

    fn budget(name: &str) -> Budget {
        Budget {
            name: name.to_owned(),
            healthy: 2,
            desired_healthy: 3,
            is_observed: true,
            ..Budget::default()
        }
    }

    /// The response of the eviction API when the pod's PDB rejects the eviction.
    fn by_budget(cause: &str) -> Value {
        json!({
            "code": 429, "reason": "TooManyRequests",
            "message": "Cannot evict pod as it would violate the pod's disruption budget.",
            "details": {"causes": [{"reason": "DisruptionBudget", "message": cause}]},
        })
    }

    #[test]
    fn budgets_are_named_with_their_numbers() {
        let needs = by_budget("The disruption budget db needs 3 healthy pods and has 2 currently");
        let unobserved = Budget {
            is_observed: false,
            ..budget("db")
        };
        let failed = Budget {
            is_observed: false,
            sync_failure: Some("found no controllers for pod \"web\"".to_owned()),
            ..budget("db")
        };
        let several = json!({"code": 500, "message": "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support."});
        for (status, budgets, reason, message) in [
            (
                &needs,
                vec![budget("db")],
                Reason::Budget,
                "PodDisruptionBudget db allows no disruption: 2 healthy, 3 required.",
            ),
            (
                &needs,
                vec![Budget {
                    desired_healthy: 0,
                    ..budget("db")
                }],
                Reason::Budget,
                "PodDisruptionBudget db allows no disruption.",
            ),
            (
                &needs,
                vec![],
                Reason::Budget,
                "Cannot evict pod as it would violate the pod's disruption budget. The disruption budget db needs 3 healthy pods and has 2 currently.",
            ),
            (
                &needs,
                vec![unobserved],
                Reason::BudgetNotObserved,
                "PodDisruptionBudget db has changed, and Kubernetes has not updated its status yet.",
            ),
            (
                &needs,
                vec![failed],
                Reason::BudgetNotComputable,
                "PodDisruptionBudget db cannot be computed: found no controllers for pod \"web\". To fix \
                 the PDB, its owner can set minAvailable to an integer, or change the selector.",
            ),
            (
                &several,
                vec![budget("db"), budget("other")],
                Reason::MultipleBudgets,
                "2 PodDisruptionBudgets select the pod, and the eviction API supports one: db, other.",
            ),
        ] {
            let refusal = refusal(status.clone(), &budgets);
            assert_eq!((refusal.reason, refusal.message.as_str()), (reason, message));
            assert_eq!(refusal.result, "budget");
        }
        let unknown = refusal(
            by_budget("The disruption budget db is still being processed by the server."),
            &[],
        );
        assert_eq!(unknown.reason, Reason::BudgetNotObserved);
        let unwatched = KnownBudgets {
            budgets: &[],
            unwatched: Some("forbidden (403)"),
        };
        let unwatched = refusal_of(needs, unwatched);
        assert_eq!(unwatched.reason, Reason::BudgetNotObserved);
        assert!(
            unwatched.message.contains("budget db needs 3") && unwatched.message.contains("forbidden (403)"),
            "{}",
            unwatched.message
        );
    }

    #[test]
    fn overload_webhooks_and_namespaces_are_not_budgets() {
        let one = [budget("db")];
        let overload = json!({"code": 429, "message": "Too many requests, please try again later.", "details": {"retryAfterSeconds": 7}});
        let throttled = refusal(overload, &one);
        assert_eq!(
            (throttled.reason, throttled.result),
            (Reason::Throttled, "throttled")
        );
        assert_eq!(throttled.retry_after, Some(Duration::from_secs(7)));
        for (code, message) in [
            (403, "admission webhook \"w\" denied the request: not today"),
            (429, "admission webhook \"w\" denied the request: wait"),
            (
                500,
                "Internal error occurred: failed calling webhook \"w\": context deadline exceeded",
            ),
            (
                422,
                "pods \"web\" is forbidden: ValidatingAdmissionPolicy 'p' with binding 'b' denied request: no",
            ),
            (403, "policy 'p' with binding 'b' denied request: no"),
        ] {
            let refusal = refusal(json!({"code": code, "message": message}), &one);
            assert_eq!(refusal.reason, Reason::Webhook, "{message}");
            assert_eq!(refusal.cause, message);
        }
        let terminating = json!({
            "code": 403,
            "message": "unable to create new content in namespace shop because it is being terminated",
            "details": {"causes": [{"reason": "NamespaceTerminating", "message": "namespace shop is being terminated"}]},
        });
        assert_eq!(refusal(terminating, &one).reason, Reason::NamespaceTerminating);
        for code in [401, 404, 500, 503] {
            let failed = refusal(json!({"code": code, "message": "no"}), &one);
            assert_eq!(failed.reason, Reason::EvictionFailed, "{code}");
        }
        assert_eq!(
            Refusal::from_error(&Error::Timeout(Duration::from_secs(15)), selected_by(&one)).reason,
            Reason::EvictionFailed
        );
    }

    #[test]
    fn long_texts_are_cut() {
        let text = format!(
            "admission webhook \"w\" denied the request: {}",
            "ö".repeat(40_000)
        );
        let refusal = refusal(json!({"code": 403, "message": text}), &[]);
        assert!((MAX_CAUSE_BYTES - 1..=MAX_CAUSE_BYTES).contains(&refusal.cause.len()));
        assert!(
            refusal
                .interceptor_message(7)
                .ends_with(", number of retries: 7.")
        );
    }
}
