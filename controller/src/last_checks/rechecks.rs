//! Checks that the conditions under which a pod passed its interceptors still hold when the pod is taken out of service.
//!
//! A worker pod may pass its `wait` hook while idle, and then take a new task while it waits for its replacement, another hook or
//! its PDB. A completed hook cannot become active again. So this module evaluates the `wait` hook again before an `http` or `job`
//! hook starts, and before the eviction. It also checks whether the pod has got a do-not-evict annotation or label, or has lost
//! its replacement.
//!
//! An `http` or `job` hook, or an interceptor that is not built in, may take the pod out of service. Once one of them has acted
//! on the pod, only the `wait` hooks that come after it are rechecked.
//!
//! A *hook* is an EvictionHook. A *request* is a pod's EvictionRequest. A *surge* starts a pod's replacement before the pod is
//! evicted. A *drainer* is a program that drains a node, such as `kubectl drain`.

use std::sync::Arc;

use drydock_client::evictionhook::{EvictionHook, hook_name, interceptor_name};
use drydock_client::evictionrequest::{EvictionRequest, NODE_MAINTENANCE_REQUESTER};
use drydock_client::nodemaintenance::Stage;
use drydock_drain::hooks::{self, HookEvaluation, WaitState, slots};
use drydock_drain::node_drain::{self, deadlines};
use drydock_drain::nodes::is_cordoned;
use drydock_drain::phrases::InterceptorOutcome;
use drydock_drain::pods::busy::DoNotEvict;
use drydock_drain::surge::{CAPACITY_WAIT, DEFAULT_TIMEOUT, Detachment};
use drydock_drain::{plan, pods};
use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;

use super::decide::{LastCheckFacts, ResumedWait};
use super::hand_over::surge_end;
use super::last_replica::{has_lost_replacement, replaced_by};
use super::maintenances::prolongs_outage;
use super::resumed::{Rechecks, WaitEvaluation};
use crate::cache::context::Context;
use crate::cache::hooks::selects;
use crate::cache::node_state;
use crate::cache::pod::{Pod, complete_pods};
use crate::cache::stores::Stores;
use crate::runtime::api::find;

impl Rechecks {
    /// Records in `facts` what has changed since the pod passed its interceptors. Stops at the first change that makes the pod
    /// wait.
    pub(super) async fn observe(
        &self,
        context: &Context,
        request: &EvictionRequest,
        pod: &Pod,
        facts: &mut LastCheckFacts,
    ) {
        let (stores, now) = (&context.stores, facts.now);
        let mut passed = PassedInterceptors::of(stores, request, pod);
        passed
            .waits
            .retain(|hook| !facts.is_out_of_time || hook.spec.blocks_on_failure());
        // The facts have room for one wait, which must be one that outlasts the others.
        passed.waits.sort_by_key(|hook| !hook.spec.blocks_on_failure());
        for hook in passed.waits {
            let name = interceptor_name(hooks::name(&hook));
            match Box::pin(recheck(self, context, request, pod, hook)).await {
                WaitRecheck::Over => {}
                WaitRecheck::GivenUp => note_expiry(request, name, facts),
                WaitRecheck::Waiting(wait) => {
                    facts.resumed_wait = Some(wait);
                    return;
                }
            }
        }
        if passed.has_acted || facts.is_out_of_time {
            return;
        }
        facts.new_do_not_evict =
            new_do_not_evict(self, stores, request, pod, now).filter(|_| passed.heeds_do_not_evict);
        if facts.new_do_not_evict.is_none() {
            facts.unreplaced_until = unreplaced_until(self, stores, request, pod, now);
        }
        if facts.unreplaced_until.is_some_and(|until| until <= now)
            && let Some(surge) = replaced_by(request, pod)
        {
            note_expiry(request, surge.to_owned(), facts);
        }
    }
}

/// Records in `facts` that the pod's renewed wait for `interceptor` has failed, normally by timing out. The eviction then
/// normally waits for the drainer's next attempt.
///
/// This applies only if the request's sole requester is Drydock's eviction webhook, on behalf of a drainer that retries. A
/// failure that the request already shows is not recorded again.
fn note_expiry(request: &EvictionRequest, interceptor: String, facts: &mut LastCheckFacts) {
    if deadlines::has_retrying_caller(request) && !deadlines::has_given_up(request, &interceptor) {
        facts.unconfirmed_failure = Some(interceptor);
    }
}

enum WaitRecheck {
    Over,
    GivenUp,
    Waiting(ResumedWait),
}

/// What has to be rechecked, given the interceptors that have been active for the request.
struct PassedInterceptors {
    /// The `wait` hooks to evaluate again: those whose wait was over, whose `when` expression was false, or whose selector did
    /// not match the pod. A hook is left out if it failed or timed out, if it is being deleted, or if a later interceptor has
    /// acted on the pod.
    waits: Vec<Arc<EvictionHook>>,
    /// Whether do-not-evict annotations and labels count. They are ignored once a `wait` hook has been active for the pod,
    /// because the hook knows better whether the pod is busy. A hook whose `when` expression was false does not have this effect.
    heeds_do_not_evict: bool,
    /// Whether an `http` or `job` hook, or an interceptor that is not built in, may have taken the pod out of service.
    has_acted: bool,
}

impl PassedInterceptors {
    fn of(stores: &Stores, request: &EvictionRequest, pod: &Pod) -> Self {
        let mut passed = Self {
            waits: Vec::new(),
            heeds_do_not_evict: true,
            has_acted: false,
        };
        let Some(status) = &request.status else {
            return passed;
        };
        for target in &status.target_interceptors {
            let mut entries = status.interceptors.iter();
            let Some(entry) =
                entries.find(|entry| entry.name == target.name && entry.activation_time.is_some())
            else {
                continue;
            };
            let has_acted = match hook_name(&entry.name).map(|name| stores.hooks.get(pod.namespace(), name)) {
                None => pods::is_application_interceptor(&entry.name),
                Some(None) => false,
                Some(Some(hook)) if hook.spec.wait.is_some() => {
                    let outcome = InterceptorOutcome::of(entry);
                    passed.heeds_do_not_evict &= outcome == Some(InterceptorOutcome::NotApplicable);
                    if matches!(
                        outcome,
                        Some(
                            InterceptorOutcome::WaitIsOver
                                | InterceptorOutcome::NotApplicable
                                | InterceptorOutcome::NotSelected
                        )
                    ) && hook.metadata.deletion_timestamp.is_none()
                    {
                        passed.waits.push(hook);
                    }
                    false
                }
                Some(Some(hook)) => slots(&hook)
                    .iter()
                    .any(|slot| slot.uid == pod.uid() && slot.attempt.is_some()),
            };
            if has_acted {
                passed.waits.clear();
                passed.has_acted = true;
            }
        }
        passed
    }
}

async fn recheck(
    rechecks: &Rechecks,
    context: &Context,
    request: &EvictionRequest,
    pod: &Pod,
    hook: Arc<EvictionHook>,
) -> WaitRecheck {
    let (stores, name, uid) = (
        &context.stores,
        hooks::name(&hook),
        request.uid().unwrap_or_default(),
    );
    if !selects(&stores.selectors, &hook, pod) {
        rechecks.forget(&uid, name);
        return WaitRecheck::Over;
    }
    let versions = Some((pod.resource_version(), hook.metadata.generation));
    let seen = match rechecks.get(&uid, name) {
        Some(seen) if seen.versions == versions => seen,
        before => {
            let evaluated = evaluate(context, pod, &hook).await;
            WaitEvaluation {
                since: before.map_or_else(|| context.clock.now(), |before| before.since),
                versions: versions.filter(|_| evaluated.is_ok()),
                evaluation: evaluated.unwrap_or_else(HookEvaluation::Error),
            }
        }
    };
    let now = context.clock.now();
    let end = after(seen.since, hooks::timeout(&hook.spec));
    let is_escalated = request.spec.ignore_budgets_after().is_some_and(|at| at <= now);
    let state = WaitState::of(&hook.spec, &seen.evaluation, end <= now, is_escalated);
    if matches!(state, WaitState::NotApplicable | WaitState::Over) {
        rechecks.forget(&uid, name);
    } else {
        rechecks.remember(&stores.requests, request, name, seen);
    }
    let (state, has_failed) = match state {
        WaitState::NotApplicable | WaitState::Over => return WaitRecheck::Over,
        WaitState::GivenUp(_) => return WaitRecheck::GivenUp,
        WaitState::Waiting(sentence) => (format!("{sentence} It times out at {end:.0}."), false),
        WaitState::Faulty(sentence) | WaitState::Blocked(sentence) => (sentence, true),
    };
    WaitRecheck::Waiting(ResumedWait {
        hook: name.to_owned(),
        state,
        has_failed,
        blocks: hook.spec.blocks_on_failure(),
    })
}

/// Evaluates the hook's CEL expressions on a consistent read of the pod. An error holds a clause that says why they cannot be
/// evaluated at the moment.
async fn evaluate(context: &Context, pod: &Pod, hook: &Arc<EvictionHook>) -> Result<HookEvaluation, String> {
    let (stores, pods) = (
        &context.stores,
        complete_pods(&context.clients.host, Some(pod.namespace())),
    );
    let read = find(&pods, pod.name()).await;
    let read = read.map_err(|error| format!("the pod cannot be read: {error}"))?;
    let Some(complete) = read.filter(|read| read.metadata.uid == pod.metadata.uid) else {
        return Ok(HookEvaluation::NotApplicable);
    };
    let complete = serde_json::to_value(complete).map_err(|error| error.to_string())?;
    let expressions = stores.quotas.compile(&stores.selectors, Arc::clone(hook)).await;
    let evaluation = stores
        .quotas
        .evaluate(pod.namespace(), expressions, complete)
        .await;
    evaluation
        .ok_or_else(|| "the namespace's hooks have used up the time that the controller allows for their expressions for now".to_owned())
}

/// The pod's do-not-evict annotation or label, if it is new and must delay the eviction. The result's `until` says when the delay
/// ends at the latest.
///
/// *New* means added since the pod's surge began, or since Karpenter tried to evict the pod.
fn new_do_not_evict(
    rechecks: &Rechecks,
    stores: &Stores,
    request: &EvictionRequest,
    pod: &Pod,
    now: Timestamp,
) -> Option<DoNotEvict> {
    let do_not_evict = pod.do_not_evict()?;
    let is_since_surge = Detachment::of(&pod.metadata).is_some_and(|detachment| detachment.was_unmarked)
        || rechecks.has_new_do_not_evict(&request.uid().unwrap_or_default());
    let node = stores.node_of(pod)?;
    let mut requesters = request.spec.requesters.iter();
    if !requesters.any(|requester| requester.name == NODE_MAINTENANCE_REQUESTER) {
        // Without a NodeMaintenance, honor the annotation only if the drainer is Karpenter, which would not evict the pod now
        // either. Cluster Autoscaler, by contrast, checks its annotation only before it begins to evict.
        let is_karpenters = node_drain::drainer_of(&node) == Some(&node_drain::drainers::KARPENTER);
        // If Karpenter is the only drainer, count the annotation as new, since Karpenter does not try to evict an annotated pod.
        // Karpenter does not cordon, so a cordon shows a second drainer. That drainer may have tried to evict an annotated pod,
        // and must not be blocked for ever.
        let drains_alone = request.spec.requesters.len() == 1 && !is_cordoned(&node);
        let counts = is_karpenters && (is_since_surge || drains_alone) && deadlines::is_for_drain(request);
        return pod
            .do_not_evict_by(DoNotEvict::for_karpenter)
            .filter(|do_not_evict| counts && do_not_evict.lasts(now));
    }
    let record = node_state::record(&node).filter(|_| is_since_surge)?;
    let ends = record.drainers().map(|drainer| {
        let maintenance = stores.maintenances.get("", &drainer.name)?;
        let mut stages = maintenance.status.as_ref()?.stage_statuses.iter();
        let start = stages
            .find(|stage| stage.name == Stage::Drain)?
            .start_timestamp
            .as_ref()?;
        plan::DrainRules::of_maintenance(&maintenance).busy_until(do_not_evict, start.0)
    });
    // The maintenance with the shortest wait decides. A maintenance that does not wait for busy pods gives `None`, which sorts
    // first.
    let until = ends.min().flatten();
    until.filter(|until| now < *until).map(|_| DoNotEvict {
        until,
        ..do_not_evict
    })
}

/// If the pod is ready and has lost its replacement, returns until when its eviction waits for a new replacement.
///
/// A pod has lost its replacement if its surge had succeeded, but by now every other pod with the same owner is unavailable or
/// has been replaced too.
fn unreplaced_until(
    rechecks: &Rechecks,
    stores: &Stores,
    request: &EvictionRequest,
    pod: &Pod,
    now: Timestamp,
) -> Option<Timestamp> {
    // Drydock may make a pod unready to take it out of its Services before the eviction. Such a pod counts as ready, since
    // the kubelet makes it ready again if no eviction follows.
    if !(pod.is_ready() || pod.has_left_services()) || !has_lost_replacement(stores, request, pod, now) {
        return None;
    }
    let since = rechecks.unreplaced_since(&stores.requests, request, now);
    let siblings = stores.siblings(pod);
    let mut coming = siblings
        .iter()
        .filter(|other| !other.is_terminating() && !other.is_terminal() && !stores.is_available(other, now))
        .peekable();
    let lacks_capacity = coming.peek().is_some()
        && coming.all(|other| other.unschedulable().is_some() && other.status.nominated_node.is_none());
    let is_short = lacks_capacity
        && (deadlines::caller_may_time_out(request) || prolongs_outage(stores, request, pod, now));
    let timeout = since
        .checked_add(if is_short {
            CAPACITY_WAIT.unsigned_abs()
        } else {
            DEFAULT_TIMEOUT
        })
        .ok()?;
    Some(surge_end(stores, request, pod).map_or(timeout, |end| end.min(timeout)))
}

fn after(at: Timestamp, delay: SignedDuration) -> Timestamp {
    at.checked_add(delay).unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests {
    use drydock_drain::surge::{DEPLOYMENT_INTERCEPTOR, HPA_INTERCEPTOR};
    use std::time::Duration;

    use drydock_client::evictionhook::interceptor_name;
    use drydock_client::reason::Reason;
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{api_double, clock_at, context, empty_stores, merge, pod, typed};
    use crate::last_checks::{Evictor, LastChecks};
    use crate::runtime::informer::Store;

    /// Checks a busy pod whose `wait` hook has ended with `message`. The first check is at once, the second after the hook's
    /// timeout.
    ///
    /// Each result is `None` if the pod may be evicted. It is `Some(None)` if the pod only waits, and `Some(Some(reason))` if the
    /// request also gets a `Blocked` condition.
    async fn blocked_reasons(message: &str, on_failure: &str, slots: Value) -> [Option<Option<Reason>>; 2] {
        let hook = |name: &str, spec: Value, slots: Value| {
            typed(
                json!({"metadata": {"name": name, "namespace": "shop", "uid": name}, "spec": spec, "status": {"slots": slots}}),
            )
        };
        let wait = json!({"podSelector": {}, "wait": {"until": "false"}, "timeoutSeconds": 60, "onFailure": on_failure});
        let mut stores = empty_stores();
        stores.hooks = Store::synced_with(vec![
            hook("idle", wait, json!([])),
            hook(
                "flush",
                json!({"podSelector": {}, "http": {"port": "admin"}}),
                slots,
            ),
        ]);
        let names = ["idle", "flush"].map(interceptor_name);
        let entries = names
            .each_ref()
            .map(|name| json!({"name": name, "activationTime": Timestamp::UNIX_EPOCH, "completionTime": Timestamp::UNIX_EPOCH, "message": message}));
        let request = typed(json!({
            "metadata": {"name": "uid-1", "namespace": "shop", "uid": "request"},
            "status": {"targetInterceptors": names.each_ref().map(|name| json!({"name": name})), "processedInterceptors": names, "interceptors": entries},
        }));
        let (clients, _) = api_double(|_| (200, json!({"metadata": {"uid": "uid-1"}})));
        let (clock, pod) = (clock_at(5000), Arc::new(pod(&json!({}))));
        let context = context(stores, clients, &clock);
        let checks = LastChecks::default();
        let check = || checks.check(&context, Evictor::Controller, &request, &pod);
        let first = check().await;
        clock.advance(Duration::from_mins(1));
        [first, check().await].map(|answer| answer.err().map(|blocked| blocked.cause.reason()))
    }

    #[tokio::test]
    async fn a_wait_that_was_over_begins_again_with_its_own_timeout_unless_a_hook_has_acted() {
        let (waits, blocked) = (Some(None), Some(Some(Reason::HookFailed)));
        let slot = |attempt: Option<i32>| json!([{"pod": "web", "uid": "uid-1", "phase": "Evicting", "attempt": attempt}]);
        for (message, on_failure, slots, expected) in [
            (
                InterceptorOutcome::WaitIsOver.message_prefix(),
                "Continue",
                json!([]),
                [waits, None],
            ),
            (
                InterceptorOutcome::NotApplicable.message_prefix(),
                "Continue",
                json!([]),
                [waits, None],
            ),
            (
                InterceptorOutcome::NotSelected.message_prefix(),
                "Continue",
                json!([]),
                [waits, None],
            ),
            (
                InterceptorOutcome::WaitIsOver.message_prefix(),
                "Block",
                json!([]),
                [waits, blocked],
            ),
            (
                "Continuing, since onFailure is Continue.",
                "Continue",
                json!([]),
                [None, None],
            ),
            (
                InterceptorOutcome::WaitIsOver.message_prefix(),
                "Block",
                slot(None),
                [waits, blocked],
            ),
            (
                InterceptorOutcome::WaitIsOver.message_prefix(),
                "Block",
                slot(Some(1)),
                [None, None],
            ),
        ] {
            let case = format!("{message} {on_failure} {slots}");
            assert_eq!(
                Box::pin(blocked_reasons(message, on_failure, slots)).await,
                expected,
                "{case}"
            );
        }
    }

    #[test]
    fn a_wait_that_runs_out_is_a_failure_that_a_retrying_caller_has_to_confirm() {
        use drydock_client::evictionrequest::{EVICTION_BRIDGE_ANNOTATION, EVICTION_BRIDGE_REQUESTER};
        for (requester, gave_up, expected) in [
            (EVICTION_BRIDGE_REQUESTER, "other", Some("idle")),
            (EVICTION_BRIDGE_REQUESTER, "other,idle", None),
            (NODE_MAINTENANCE_REQUESTER, "other", None),
        ] {
            let annotations =
                json!({EVICTION_BRIDGE_ANNOTATION: "{}", deadlines::GAVE_UP_ANNOTATION: gave_up});
            let request = json!({"metadata": {"annotations": annotations}, "spec": {"requesters": [{"name": requester}]}});
            let mut facts = LastCheckFacts::default();
            note_expiry(&typed(request), "idle".to_owned(), &mut facts);
            assert_eq!(
                facts.unconfirmed_failure.as_deref(),
                expected,
                "{requester} {gave_up}"
            );
        }
    }

    #[test]
    fn a_pod_that_has_lost_its_extra_pod_waits_a_minute_for_room_if_its_caller_may_give_up() {
        use drydock_client::evictionrequest::{EVICTION_BRIDGE_ANNOTATION, EVICTION_BRIDGE_REQUESTER};
        for (requester, expected) in [(EVICTION_BRIDGE_REQUESTER, 60), (NODE_MAINTENANCE_REQUESTER, 600)] {
            let message = InterceptorOutcome::ExtraPodIsReady.message_prefix();
            let request = typed(json!({
                "metadata": {"annotations": {EVICTION_BRIDGE_ANNOTATION: "{}"}}, "spec": {"requesters": [{"name": requester}]},
                "status": {"interceptors": [{"name": HPA_INTERCEPTOR, "message": message, "completionTime": Timestamp::UNIX_EPOCH}]},
            }));
            let (stores, mut new) = (empty_stores(), replica("new", false, &json!({})));
            new.status.conditions =
                typed(json!([{"type": "PodScheduled", "status": "False", "message": "no room"}]));
            stores.pods.put(new);
            let old = replica("old", true, &json!({}));
            let until = unreplaced_until(
                &Rechecks::default(),
                &stores,
                &request,
                &old,
                Timestamp::UNIX_EPOCH,
            );
            assert_eq!(until.map(Timestamp::as_second), Some(expected));
        }
    }

    #[test]
    fn a_replacement_stands_in_only_after_its_min_ready_seconds() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let entry = json!({"name": HPA_INTERCEPTOR, "message": InterceptorOutcome::ExtraPodIsReady.message_prefix(), "completionTime": at(0)});
        let request = typed(json!({"metadata": {}, "status": {"interceptors": [entry]}}));
        let (stores, old) = (empty_stores(), replica("old", true, &json!({})));
        stores.pods.put(replica("new", true, &json!({})));
        stores.min_ready.set("rs", 30);
        assert_eq!(
            [29, 30].map(|now| has_lost_replacement(&stores, &request, &old, at(now))),
            [true, false]
        );
    }

    #[tokio::test]
    async fn without_a_surge_a_mark_counts_only_while_karpenter_drains_alone() {
        use drydock_client::evictionrequest::{EVICTION_BRIDGE_ANNOTATION, EVICTION_BRIDGE_REQUESTER};
        use drydock_drain::pods::busy::{DO_NOT_DISRUPT, SAFE_TO_EVICT};
        let taints = |key: &str| json!({"taints": [{"key": key, "effect": "NoSchedule"}]});
        let joined_by =
            |name: &str| json!({"requesters": [{"name": EVICTION_BRIDGE_REQUESTER}, {"name": name}]});
        for (patch, stays) in [
            (json!({}), true),
            (json!({"marks": {DO_NOT_DISRUPT: "2h"}}), true),
            (json!({"marks": {DO_NOT_DISRUPT: "1h"}}), false),
            (
                json!({"marks": {DO_NOT_DISRUPT: "2h", SAFE_TO_EVICT: "false"}}),
                true,
            ),
            (
                json!({"marks": {DO_NOT_DISRUPT: "1h", SAFE_TO_EVICT: "false"}}),
                false,
            ),
            (
                json!({"marks": {DO_NOT_DISRUPT: null, SAFE_TO_EVICT: "false"}}),
                false,
            ),
            (json!({"node": {"unschedulable": true}}), false),
            (
                json!({"node": taints(drydock_drain::nodes::AUTOSCALER_TAINT)}),
                false,
            ),
            (json!({"terms": {"deadline": Timestamp::UNIX_EPOCH}}), false),
            (joined_by(NODE_MAINTENANCE_REQUESTER), false),
            (joined_by("admin.example.com"), false),
        ] {
            let mut scene = json!({
                "marks": {DO_NOT_DISRUPT: "true"}, "node": taints("karpenter.sh/disrupted"),
                "terms": {"drainer": "karpenter"}, "requesters": [{"name": EVICTION_BRIDGE_REQUESTER}],
            });
            merge(&mut scene, &patch);
            let worker = Arc::new(pod(&json!({
                "metadata": {"annotations": scene["marks"]}, "spec": {"nodeName": "one"},
                "status": {"phase": "Running", "startTime": Timestamp::UNIX_EPOCH, "containerStatuses": [{"state": {"running": {}}}]},
            })));
            let request = typed(json!({
                "metadata": {"annotations": {EVICTION_BRIDGE_ANNOTATION: scene["terms"].to_string()}},
                "spec": {"requesters": scene["requesters"]},
            }));
            let (stores, checks) = (empty_stores(), LastChecks::default());
            stores
                .nodes
                .put(typed(json!({"metadata": {"name": "one"}, "spec": scene["node"]})));
            let context = context(stores, api_double(|_| (200, json!({}))).0, &clock_at(5000));
            for evictor in [Evictor::Controller, Evictor::Bridge, Evictor::HandOver] {
                let answer = checks.check(&context, evictor, &request, &worker).await;
                assert_eq!(answer.is_err(), stays, "{evictor:?} {patch}");
            }
        }
    }

    fn replica(uid: &str, is_ready: bool, metadata: &Value) -> Pod {
        let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web-a", "uid": "rs", "controller": true});
        let mut patch = json!({
            "metadata": {"name": uid, "uid": uid, "ownerReferences": [owner]},
            "status": {"conditions": [{"type": "Ready", "status": if is_ready { "True" } else { "False" }}]},
        });
        merge(&mut patch, &json!({"metadata": metadata}));
        pod(&patch)
    }

    #[test]
    fn a_pod_whose_replacement_has_failed_since_waits_for_the_timeout() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let record = json!({"replicaSet": "web-a", "replicaSetUid": "rs", "requestUid": "r", "time": at(0)});
        let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "d", "controller": true});
        let detached = json!({"annotations": {drydock_drain::surge::DETACHED_KEY: record.to_string()}, "ownerReferences": [owner]});
        let terminating = json!({"deletionTimestamp": at(50)});
        for (message, is_ready, new, waits) in [
            (
                InterceptorOutcome::Replaced.message_prefix(),
                true,
                replica("new", false, &json!({})),
                true,
            ),
            (
                InterceptorOutcome::Replaced.message_prefix(),
                true,
                replica("new", true, &terminating),
                true,
            ),
            (
                InterceptorOutcome::Replaced.message_prefix(),
                true,
                replica("new", true, &json!({})),
                false,
            ),
            (
                InterceptorOutcome::Replaced.message_prefix(),
                false,
                replica("new", false, &json!({})),
                false,
            ),
            (
                "Not replaced first.",
                true,
                replica("new", false, &json!({})),
                false,
            ),
        ] {
            let entry = json!({"name": DEPLOYMENT_INTERCEPTOR, "message": message, "completionTime": at(10)});
            let request = typed(json!({"metadata": {"uid": "r"}, "status": {"interceptors": [entry]}}));
            let (old, mut stores) = (replica("old", is_ready, &detached), empty_stores());
            stores.pods = Store::synced_with(vec![old.clone(), new]);
            let rechecks = Rechecks::default();
            let found = [100, 699, 700]
                .map(|now| unreplaced_until(&rechecks, &stores, &request, &old, at(now)) > Some(at(now)));
            assert_eq!(found, [waits, waits, false], "{message} {is_ready}");
        }
    }
}
