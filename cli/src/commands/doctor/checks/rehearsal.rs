//! Turns the dry runs of a surge into `doctor`'s findings. `doctor::rehearsal` sends the dry runs.
//!
//! A surge starts a pod's replacement before the eviction. Three of its writes are tried: creating the pod's EvictionRequest,
//! detaching the pod from its ReplicaSet, and creating the replacement. An admission policy or webhook may deny any of them. The
//! eviction itself counts only if a webhook for it is out of order.
//!
//! The text of a denial is not trusted, because tenants can choose it. The text therefore comes last in the finding's message,
//! and none of it goes into the advice. A denial is at most a warning, unless its status cause reports a full store.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use drydock_client::cause::STORE_FULL;
use drydock_drain::phrases;
use drydock_drain::self_test::REQUEST_DEADLINE;
use drydock_machinery::excerpt::cut;
use drydock_machinery::policy_expression::Quantity;
use kube::core::Status;

use super::broken_webhooks::{FAILED_CALL, REPAIR_WEBHOOK, SPEED_UP_WEBHOOKS, is_unreachable};
use super::store::STORE;
use super::{Check, Facts, Finding, Fix, bridge};
use crate::error::is_webhook_denial;
use crate::output::{abridged, counted};
use crate::terminal::printable;

pub(super) const CHECK: Check = Check("Rehearsal");
/// In how many namespaces an EvictionRequest and a detach are tried at most.
pub(crate) const MAX_NAMESPACES: usize = 100;
/// For how many workloads a replacement is tried at most.
pub(crate) const MAX_WORKLOADS: usize = 500;
/// The maximum number of distinct denials that get a finding each. The rest share one finding.
const MAX_CAUSES: usize = 20;
/// At most this many bytes of a denial's text are quoted.
const MAX_CAUSE_BYTES: usize = 600;

/// The dry runs that `doctor` has sent.
#[derive(Default)]
pub(crate) struct Rehearsal {
    pub(crate) attempts: Vec<DryRunAttempt>,
    pub(crate) own_pods: Vec<OwnPodAttempt>,
    /// The outcome of an EvictionRequest that was sent as the user, who may not impersonate the controller. It shows only whether
    /// Drydock's store is full, since admission may treat the user and the controller differently.
    pub(crate) as_user: Option<DryRunOutcome>,
    /// The dry runs that were not sent, other than those beyond the limits.
    pub(crate) untried: Vec<Untried>,
    /// Whether the detaches and the replacements were tried on workloads that have not opted in, because no workload is surged.
    pub(crate) assumes_opt_in: bool,
    /// How many namespaces there are beyond [`MAX_NAMESPACES`].
    pub(crate) more_namespaces: usize,
    /// How many workloads that would be surged there are beyond [`MAX_WORKLOADS`].
    pub(crate) more_workloads: usize,
}

impl Rehearsal {
    pub(crate) fn skipped(why: &str) -> Self {
        Self {
            untried: vec![Untried::new("the dry runs of a surge", why)],
            ..Self::default()
        }
    }

    fn outcomes(&self) -> impl Iterator<Item = &DryRunOutcome> {
        let of_surges = self.attempts.iter().map(|one| &one.outcome);
        of_surges.chain(self.own_pods.iter().map(|one| &one.outcome))
    }
}

/// A part of the rehearsal that is missing.
#[derive(Debug, Clone)]
pub(crate) struct Untried {
    /// A noun phrase. It goes into the report's last line, so it has no text that a tenant can choose.
    pub(crate) what: String,
    /// A clause that follows "because".
    why: String,
}

impl Untried {
    pub(crate) fn new(what: impl Into<String>, why: impl Into<String>) -> Self {
        Self {
            what: what.into(),
            why: why.into(),
        }
    }
}

/// A write of a surge that `doctor` tries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SurgeWrite {
    Request,
    Detach,
    Replacement,
    Eviction,
}

/// The dry run of a new pod of one of Drydock's own workloads.
pub(crate) struct OwnPodAttempt {
    /// The workload as kubectl names it, such as `deployment/NAME`.
    pub(crate) workload: String,
    pub(crate) namespace: String,
    /// The workload's label `app.kubernetes.io/name`.
    pub(crate) component: String,
    pub(crate) outcome: DryRunOutcome,
}

/// One dry run of a surge's write.
pub(crate) struct DryRunAttempt {
    pub(crate) namespace: String,
    pub(crate) step: SurgeWrite,
    /// For a replacement, the workload as kubectl names it.
    pub(crate) workload: Option<String>,
    /// The names that a denial may quote: the pod's name and UID, and the name of its ReplicaSet. They are
    /// removed from the texts of denials before the texts are compared, so that one policy's denials are grouped.
    pub(crate) names: Vec<String>,
    pub(crate) outcome: DryRunOutcome,
}

/// The response to a dry run.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum DryRunOutcome {
    Allowed,
    /// The dry run has met a concurrent change or a full quota, which says nothing about a later surge.
    Inconclusive,
    /// Admission has not judged the dry run, because of a timeout, a lost connection, a rate limit or an expired login.
    Unanswered,
    Denied(String),
    /// Drydock's store is full. `limit` names the limit that was reached, and comes from the `field` of the status cause.
    StoreFull {
        limit: String,
        message: String,
    },
}

impl DryRunOutcome {
    pub(crate) fn of_rejection(step: SurgeWrite, status: &Status) -> Self {
        let cause = |reason: &str| {
            let mut causes = status.details.iter().flat_map(|details| &details.causes);
            causes.find(|cause| cause.reason == reason)
        };
        if let Some(full) = cause(STORE_FULL).filter(|_| step == SurgeWrite::Request) {
            return Self::StoreFull {
                limit: full.field.clone(),
                message: printable(&cut(&full.message, MAX_CAUSE_BYTES)),
            };
        }
        let text = without_object(&status.message);
        // Recognize a quota's rejection by its text, because quota admission gives no structured cause:
        // https://github.com/kubernetes/apiserver/blob/v0.34.3/pkg/admission/plugin/resourcequota/controller.go
        let is_quota = text.starts_with("exceeded quota: ") || text.starts_with("status unknown for quota: ");
        // A webhook may choose any code for its denial. Otherwise 401 is an expired login, and 404 and 409 are races.
        let has_own_code = !is_webhook_denial(status);
        if status.code == 429 || (status.code == 401 && has_own_code) {
            return Self::Unanswered;
        }
        if status.code == 504 && has_own_code {
            return Self::Denied(phrases::slow_admission("the dry run timed out"));
        }
        let is_race = matches!(status.code, 404 | 409) && has_own_code;
        if is_race || is_quota || cause("NamespaceTerminating").is_some() {
            return Self::Inconclusive;
        }
        Self::Denied(printable(&cut(text, MAX_CAUSE_BYTES)))
    }

    /// Like [`Self::of_rejection`], for a pod that is created only after its predecessor is gone. A full quota then has room
    /// again, but a quota that was lowered below the current usage has none.
    pub(crate) fn of_rejected_successor(status: &Status) -> Self {
        let text = without_object(&status.message);
        if is_over_quota(text) == Some(true) {
            return Self::Denied(printable(&cut(text, MAX_CAUSE_BYTES)));
        }
        Self::of_rejection(SurgeWrite::Replacement, status)
    }

    /// The outcome for the controller, if the dry run of an EvictionRequest or of a detach has taken this long.
    ///
    /// The controller waits longer for a detach. But kube-apiserver repeats the admission of a patch if the pod changes meanwhile,
    /// and times out after 34 s.
    pub(crate) fn for_controller_after(self, time: Duration) -> Self {
        match self {
            Self::Allowed | Self::Inconclusive | Self::Unanswered if time > REQUEST_DEADLINE => {
                let seconds = REQUEST_DEADLINE.as_secs();
                Self::Denied(phrases::slow_admission(format!(
                    "the dry run took more than {seconds} s, so the controller's write can time out"
                )))
            }
            other => other,
        }
    }

    /// Whether a webhook could not be reached in time. That, unlike its response, does not depend on the object.
    pub(crate) fn is_broken_webhook(&self) -> bool {
        matches!(self, Self::Denied(cause) if is_unreachable(cause) || phrases::is_slow_admission(cause))
    }
}

/// Whether the usage exceeds the limit in a message such as `exceeded quota: q, requested: pods=1, used: pods=5, limited: pods=4`.
/// Both lists have the same resources in the same order.
fn is_over_quota(message: &str) -> Option<bool> {
    let (_, rest) = message.strip_prefix("exceeded quota: ")?.split_once(", used: ")?;
    let (used, limited) = rest.split_once(", limited: ")?;
    let amount = |entry: &str| Some(Quantity::parse(entry.split_once('=')?.1).ok()?.nanos());
    let mut pairs = used.split(',').map(amount).zip(limited.split(',').map(amount));
    Some(pairs.any(|(used, limit)| limit.is_some() && used > limit))
}

/// Strips a prefix such as `pods "NAME" is forbidden: ` from the message of a rejection.
fn without_object(message: &str) -> &str {
    let parts = message.split_once("\" is forbidden: ");
    parts
        .filter(|(object, _)| object.matches(' ').count() == 1)
        .map_or(message, |(_, cause)| cause)
}

/// The namespaces in which one write is denied for the same cause.
struct Denial<'a> {
    step: SurgeWrite,
    /// The text of the denial in the first of these namespaces.
    cause: &'a str,
    namespaces: BTreeSet<String>,
    /// For a replacement, the workloads as `NAMESPACE/KIND/NAME`.
    workloads: BTreeSet<String>,
    /// The position of the first of these denials among the attempts.
    position: usize,
}

pub(super) fn check(facts: &Facts) -> Vec<Finding> {
    let Some(rehearsal) = &facts.rehearsal else {
        return Vec::new();
    };
    let mut findings = Vec::from_iter(
        rehearsal
            .outcomes()
            .chain(&rehearsal.as_user)
            .find_map(full_store),
    );
    let denials = denials(&rehearsal.attempts);
    let is_bridged = |denial: &Denial<'_>| {
        denial
            .namespaces
            .iter()
            .any(|name| !bridge::excludes(facts, name))
    };
    let (shown, rest) = denials.split_at(denials.len().min(MAX_CAUSES));
    findings.extend(
        shown
            .iter()
            .map(|denial| warning(denial, rehearsal.assumes_opt_in).leaves_unprotected(is_bridged(denial))),
    );
    if !rest.is_empty() {
        let namespaces: BTreeSet<_> = rest
            .iter()
            .flat_map(|denial| denial.namespaces.iter().cloned())
            .collect();
        let message = format!(
            "Not shown: {}, in {}.",
            counted(rest.len(), "more denial"),
            abridged(&Vec::from_iter(namespaces))
        );
        let fix = Fix::advice("Fix the denials above, and repeat this command to see the others.");
        findings.push(
            CHECK
                .warning(message, fix)
                .leaves_unprotected(rest.iter().any(is_bridged)),
        );
    }
    findings.extend(summary(rehearsal));
    let gaps = untried(rehearsal).into_iter();
    findings.extend(
        gaps.map(|Untried { what, why }| CHECK.skipped(format!("Not tried: {what}, because {why}."))),
    );
    findings
}

/// What the rehearsal has left untried, apart from what lies beyond its limits.
pub(super) fn untried(rehearsal: &Rehearsal) -> Vec<Untried> {
    let mut all = rehearsal.untried.clone();
    let count = |outcome: &DryRunOutcome| rehearsal.outcomes().filter(|one| *one == outcome).count();
    let (unanswered, inconclusive) = (
        count(&DryRunOutcome::Unanswered),
        count(&DryRunOutcome::Inconclusive),
    );
    let writes = |count| format!("admission for {}", counted(count, "write"));
    if unanswered > 0 {
        all.push(Untried::new(
            writes(unanswered),
            "a timeout, a rate limit or a lost connection ended the dry runs",
        ));
    }
    if inconclusive > 0 && inconclusive == rehearsal.outcomes().count() {
        all.push(Untried::new(
            writes(inconclusive),
            "every dry run met a full quota or a concurrent change",
        ));
    }
    all
}

/// A sentence that says which limits the rehearsal has reached, if any.
pub(super) fn reached_limit(rehearsal: &Rehearsal) -> Option<String> {
    let limits = [
        (MAX_WORKLOADS, "workloads", rehearsal.more_workloads),
        (MAX_NAMESPACES, "namespaces", rehearsal.more_namespaces),
    ];
    let reached = limits.iter().filter(|(.., more)| *more > 0);
    let clauses: Vec<_> = reached
        .map(|(limit, noun, more)| format!("{limit} {noun} ({more} more not tried)"))
        .collect();
    (!clauses.is_empty()).then(|| {
        format!(
            "The dry runs stopped at their limit of {}.",
            clauses.join(" and ")
        )
    })
}

fn full_store(outcome: &DryRunOutcome) -> Option<Finding> {
    let DryRunOutcome::StoreFull { limit, message } = outcome else {
        return None;
    };
    let remedy = match limit.as_str() {
        "disk" => {
            "Enlarge the server's PersistentVolumeClaim, or free space on its volume: see docs/operations/storage.md."
        }
        "etcd" => {
            "Raise etcd's quota (Helm: etcd.quotaGiB), or delete objects and defragment etcd: see docs/operations/etcd.md."
        }
        _ => {
            "Delete the EvictionRequests and other Drydock objects that you no longer need, or raise the server's \
             --storage-object-bytes-limit: see docs/reference/sizes.md#full-store."
        }
    };
    Some(STORE.failed(
        format!("Drydock's store is full and rejects new EvictionRequests, so no pod gets its surge or its hooks. Cause: {message}"),
        Fix::advice(remedy),
    ))
}

/// The finding that says how many dry runs were sent, and how many were rejected or inconclusive. `None` if none was sent.
fn summary(rehearsal: &Rehearsal) -> Option<Finding> {
    rehearsal.outcomes().next()?;
    let sent = |step| rehearsal.attempts.iter().filter(|one| one.step == step).count();
    let count =
        |is_counted: fn(&DryRunOutcome) -> bool| rehearsal.outcomes().filter(|one| is_counted(one)).count();
    let mut sentences = vec![format!(
        "Tried with dry runs: the EvictionRequest in {}, the detach in {}, {}, and {} of Drydock's own.",
        counted(sent(SurgeWrite::Request), "namespace"),
        sent(SurgeWrite::Detach),
        counted(sent(SurgeWrite::Replacement), "replacement pod"),
        counted(rehearsal.own_pods.len(), "pod"),
    )];
    if rehearsal.assumes_opt_in {
        sentences.push("No workload is surged yet, so the dry runs used those that could opt in.".to_owned());
    }
    let rejected = count(|one| matches!(one, DryRunOutcome::Denied(_) | DryRunOutcome::StoreFull { .. }));
    let allowed = count(|one| *one == DryRunOutcome::Allowed);
    if rejected > 0 {
        sentences.push(format!(
            "Apart from the {} above, {} passed.",
            counted(rejected, "rejection"),
            counted(allowed, "dry run")
        ));
    }
    sentences.extend(reached_limit(rehearsal));
    let inconclusive = count(|one| *one == DryRunOutcome::Inconclusive);
    if inconclusive > 0 {
        sentences.push(format!(
            "{} proved nothing, because of a full quota or a concurrent change.",
            counted(inconclusive, "dry run")
        ));
    }
    Some(if rejected + allowed == 0 {
        CHECK.skipped(sentences.join(" "))
    } else {
        CHECK.ok(sentences.join(" "))
    })
}

/// Groups the denials by write and cause. The groups with the most namespaces come first. Otherwise the order is that of the
/// attempts, which take the namespaces in turn, so that one tenant's many causes do not hide those of others.
fn denials(attempts: &[DryRunAttempt]) -> Vec<Denial<'_>> {
    let mut by_cause: BTreeMap<(SurgeWrite, String), Denial<'_>> = BTreeMap::new();
    for (position, attempt) in attempts.iter().enumerate() {
        if let DryRunOutcome::Denied(cause) = &attempt.outcome {
            let denial = by_cause
                .entry((attempt.step, shared_part(attempt, cause)))
                .or_insert_with(|| Denial {
                    step: attempt.step,
                    cause,
                    namespaces: BTreeSet::new(),
                    workloads: BTreeSet::new(),
                    position,
                });
            denial.namespaces.insert(attempt.namespace.clone());
            let workload = attempt.workload.as_ref();
            denial
                .workloads
                .extend(workload.map(|name| format!("{}/{name}", attempt.namespace)));
        }
    }
    let mut all: Vec<_> = by_cause.into_values().collect();
    all.sort_by_key(|denial| (Reverse(denial.namespaces.len()), denial.position));
    all
}

/// The text of a denial without the names of the namespace and the objects, so that one policy's denials compare equal.
fn shared_part(attempt: &DryRunAttempt, cause: &str) -> String {
    // Pod Security's message names the policy level and then the offending containers. Drop the containers, whose names differ
    // between workloads.
    if let Some((level, _)) = cause
        .split_once("\": ")
        .filter(|_| cause.starts_with("violates PodSecurity "))
    {
        return level.to_owned();
    }
    // Match names by prefix: a replacement pod's generated name starts with its ReplicaSet's name, cut to 58 bytes.
    let is_name = |word: &str| {
        let mut names = attempt.names.iter().filter(|name| !name.is_empty());
        word == attempt.namespace || names.any(|name| word.starts_with(name.get(..58).unwrap_or(name)))
    };
    let words = cause.split(|one: char| !one.is_ascii_alphanumeric() && !"-.".contains(one));
    let words: Vec<_> = words
        .map(|word| {
            if is_name(word.trim_end_matches('.')) {
                ""
            } else {
                word
            }
        })
        .collect();
    words.join(" ")
}

fn warning(denial: &Denial<'_>, assumes_opt_in: bool) -> Finding {
    let Denial {
        step,
        cause,
        namespaces,
        workloads,
        ..
    } = denial;
    let names = |all: &BTreeSet<String>| all.iter().cloned().collect::<Vec<_>>();
    let location = match names(namespaces).as_slice() {
        [only] => format!("In the namespace {only}"),
        all => format!("In the namespaces {}", abridged(all)),
    };
    let effect = match step {
        SurgeWrite::Request => "Drydock cannot create an EvictionRequest, so pods get no surge and no hooks.",
        SurgeWrite::Detach => {
            "Drydock cannot detach a pod from its ReplicaSet, so no replacement starts, and a drain waits."
        }
        SurgeWrite::Replacement => {
            "a ReplicaSet cannot create a replacement pod, so a drain waits. A plain drain would lose the pod too."
        }
        SurgeWrite::Eviction => "no pod can be evicted, so a drain waits. A plain drain would wait too.",
    };
    let affected = if workloads.is_empty() {
        String::new()
    } else {
        format!(" Affected: {}.", abridged(&names(workloads)))
    };
    let when = if assumes_opt_in && matches!(step, SurgeWrite::Detach | SurgeWrite::Replacement) {
        " Drains wait only for workloads that opt in."
    } else {
        ""
    };
    CHECK.warning(
        format!("{location}, {effect}{when}{affected} Cause: {cause}"),
        Fix::advice(remedy(*step, cause)),
    )
}

/// Chooses the advice from the text of a denial, because these admission errors have no machine-readable cause. Drydock's server,
/// which admits EvictionRequests, uses the same wording as kube-apiserver.
fn remedy(step: SurgeWrite, cause: &str) -> &'static str {
    let has_call_failed = cause.starts_with(FAILED_CALL);
    match step {
        SurgeWrite::Request if phrases::is_slow_admission(cause) => {
            "Drydock's server calls the admission webhooks that match EvictionRequests, and waits for one that it cannot reach \
             even if that webhook fails open. Let the pods of drydock-apiserver reach these webhooks, lower their \
             timeoutSeconds, or exclude the API group coordination.k8s.io from them: see \
             docs/reference/admission.md#webhook-connections."
        }
        SurgeWrite::Request if cause.contains("paramKind kind") && cause.contains("not yet synced") => {
            "Drydock's server evaluates this policy too, and may not read its parameter. Create a ClusterRole that can get, \
             list and watch the parameter's kind, with the label drydock.dev/aggregate-to-policy-params=true, which adds it \
             to the role drydock-apiserver-policy-params: see docs/reference/admission.md#parameters."
        }
        SurgeWrite::Request if has_call_failed => {
            "Drydock's server calls this webhook itself, so the pods of drydock-apiserver must reach it too, like \
             kube-apiserver. Check the NetworkPolicies, the firewall and the webhook's client certificates, or exclude the \
             API group coordination.k8s.io from the webhook: see docs/reference/admission.md#webhook-connections."
        }
        _ if phrases::is_slow_admission(cause) => SPEED_UP_WEBHOOKS,
        SurgeWrite::Eviction => REPAIR_WEBHOOK,
        _ if has_call_failed => REPAIR_WEBHOOK,
        SurgeWrite::Request => {
            "Let the service account drydock-controller create EvictionRequests: exempt that account, or the API group \
             coordination.k8s.io, from the policy or webhook that the cause names."
        }
        SurgeWrite::Detach => {
            "Let the service account drydock-controller change the ownerReferences, labels and annotations of pods: exempt \
             that account from the policy or webhook that the cause names."
        }
        SurgeWrite::Replacement => {
            "Before you drain, change the workload's pod template or the rule that the cause names, so that the workload \
             can create pods again."
        }
    }
}
