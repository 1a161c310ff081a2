//! How a drain's time limit is divided among surges (starting a replacement first), EvictionHooks ("hooks") and grace periods.
//!
//! The bridge (our eviction webhook) sets its deadlines by these rules, and `kubectl drydock check` uses them for its
//! predictions.

use drydock_client::evictionhook::EvictionHookSpec;
use jiff::SignedDuration;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::hooks;
use crate::surge::controller_of;

/// The shortest [`margin`].
pub const MIN_MARGIN: SignedDuration = SignedDuration::from_secs(5);
const MAX_MARGIN: SignedDuration = SignedDuration::from_secs(60);
/// How long a replacement is assumed to need to become ready, if the startup time is unknown.
pub const DEFAULT_STARTUP_TIME: SignedDuration = SignedDuration::from_secs(60);
/// The time allowed for an EvictionRequest to get past an interceptor that has nothing to do.
pub const IDLE_INTERCEPTOR_TIME: SignedDuration = SignedDuration::from_secs(5);
/// Kubernetes' default for `terminationGracePeriodSeconds`.
const DEFAULT_GRACE_SECONDS: i64 = 30;

/// The part of a time limit that is set aside for the draining program's polling and the kubelet's cleanup.
pub fn margin(limit: SignedDuration) -> SignedDuration {
    (limit / 10).clamp(MIN_MARGIN, MAX_MARGIN)
}

/// How long after a drain's start a pod's eviction may be delayed. `reserve` is the time that the drain still needs after that
/// eviction, such as the pod's grace period.
///
/// The result is at least the [`margin`], so that surges have time to start their replacements. Starting those is also the
/// fastest way to make a PDB allow the evictions.
pub fn longest_wait(limit: SignedDuration, reserve: SignedDuration) -> SignedDuration {
    limit
        .saturating_sub(reserve.saturating_add(margin(limit)))
        .max(margin(limit))
}

/// The duration of a `terminationGracePeriodSeconds`, with Kubernetes' default if it is not set.
pub fn grace_period(seconds: Option<i64>) -> SignedDuration {
    SignedDuration::from_secs(seconds.unwrap_or(DEFAULT_GRACE_SECONDS).max(0))
}

/// How long the last of a PDB's drained pods waits for the replacements of the pods that are evicted before it.
///
/// The pods are evicted in rounds, as many at a time as the PDB allows. Each round waits for its replacements to start, and also
/// takes `overhead`. `starts` has an entry for each drained pod that is ready: its startup time, if known.
pub fn wait_behind_pdb(
    pod: &ObjectMeta,
    grace: SignedDuration,
    overhead: SignedDuration,
    budget: &PodDisruptionBudget,
    starts: &[Option<SignedDuration>],
) -> SignedDuration {
    let spare = budget
        .status
        .as_ref()
        .and_then(|status| status.expected_pods?.checked_sub(status.desired_healthy?));
    let at_once = usize::try_from(spare.unwrap_or(1)).unwrap_or(1).max(1);
    let waits = starts.len().div_ceil(at_once).saturating_sub(1);
    let mut known: Vec<_> = starts.iter().flatten().copied().collect();
    known.sort_unstable();
    let start = known
        .get(known.len() / 2)
        .copied()
        .unwrap_or(DEFAULT_STARTUP_TIME);
    // A ReplicaSet creates the replacement while the old pod is still terminating. For other controllers, such as a StatefulSet,
    // assume that each round also takes the grace period.
    let is_overlapping = controller_of(pod).is_some_and(|owner| owner.kind == "ReplicaSet");
    let round = if is_overlapping {
        start
    } else {
        start.saturating_add(grace)
    };
    round
        .max(SignedDuration::ZERO)
        .saturating_add(overhead)
        .saturating_mul(i32::try_from(waits).unwrap_or(i32::MAX))
}

/// How much time is reserved for the HTTP calls and Jobs of a pod's hooks. It comes from the end of `wait`, the time for which
/// the pod's eviction may be delayed. `None` if no hook has a call or a Job.
///
/// Each such hook gets its timeout plus [`IDLE_INTERCEPTOR_TIME`], but all together get at most half of `wait`.
///
/// If one of these hooks has an explicit `group`, which limits how many pods it handles at a time, the whole half is reserved.
/// The pod may have to queue behind the group's other pods.
pub fn for_hooks<'a>(
    wait: SignedDuration,
    specs: impl Iterator<Item = &'a EvictionHookSpec>,
) -> Option<SignedDuration> {
    let needs = specs
        .filter(|spec| hooks::calls_or_runs_job(spec))
        .map(|spec| match spec.group {
            Some(_) => SignedDuration::MAX,
            None => hooks::timeout(spec).saturating_add(IDLE_INTERCEPTOR_TIME),
        });
    Some(
        needs
            .reduce(SignedDuration::saturating_add)?
            .min(wait.max(SignedDuration::ZERO) / 2),
    )
}
