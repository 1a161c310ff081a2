//! The interceptor `horizontalpodautoscaler.autoscaling.k8s.io`. Before a pod is evicted, it starts an extra pod by raising the
//! `minReplicas` of the workload's HPA.
//!
//! Starting a pod's replacement before the pod is evicted is a *surge*. This interceptor surges the pods that the Deployment
//! interceptor cannot. A *raise* is the change to the HPA, which is undone afterwards. A raise works because the HPA controller
//! [scales up to `minReplicas`][scale] whatever the metrics say.
//!
//! [scale]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/controller/podautoscaler/horizontal.go

use std::collections::BTreeSet;
use std::sync::Arc;

use drydock_connect::objects::Api;
use drydock_drain::interceptors::RuleSource;
use drydock_drain::phrases::InterceptorOutcome;
use drydock_drain::surge::{self, HPA_INTERCEPTOR, MinReplicasRaise, NoSurgeReason, Peers, TemplateFacts};
use jiff::Timestamp;
use kube::Client;
use kube::api::ListParams;

use super::blocked_surges::blocking_pdb;
use super::cluster::WorkloadCaches;
use super::model::{
    SurgeTimer, Verdicts, WaitDescription, WorkloadPod, WorkloadStage, WorkloadVerdict, active,
};
use super::objects::{Autoscaler, Slim};
use super::order::yield_to_others;
use super::reconciler::{Workload, WorkloadInterceptor, WorkloadPlan};
use super::surge_result::SurgeResult;
use super::write::{WorkloadChange, WorkloadWrite};
use crate::cache::index::Key;
use crate::cache::pod::Pod;
use crate::last_checks::hand_over::HandOver;
use crate::runtime::api::{Error, call};

pub(super) static INTERCEPTOR: WorkloadInterceptor = WorkloadInterceptor {
    // The lower priority makes this interceptor run after the Deployment interceptor. If the Deployment interceptor has replaced
    // the pod, no raise is needed.
    declaration: RuleSource {
        name: HPA_INTERCEPTOR,
        priority: 9_000,
        is_controller: false,
    },
    queue: "horizontalpodautoscaler",
    unavailable: |cluster| cluster.autoscalers.unavailable(),
    key,
    applies: |cluster, pod| autoscaler(cluster, pod).is_some_and(|hpa| hpa.has_opted_in()),
    report_annotations: |cluster, pod| cluster.report_annotations(autoscaler(cluster, pod).as_deref()),
    has_change_to_undo: MinReplicasRaise::is_recorded_on,
    later_interceptor_adds_pod: Some(|_, _, _| false),
    plan,
};

fn key(cluster: &WorkloadCaches, pod: &Pod) -> Option<Key> {
    let hpa = cluster
        .owners(pod)
        .find_map(|owner| cluster.autoscalers.index.get([&owner]).pop())?;
    Some(Key::of(&*hpa))
}

fn autoscaler(cluster: &WorkloadCaches, pod: &Pod) -> Option<Arc<Slim<Autoscaler>>> {
    cluster.autoscalers.get(&key(cluster, pod)?)
}

/// Why no extra pod can be added, or why an extra pod would not allow this pod's eviction.
fn no_surge_reason(cluster: &WorkloadCaches, pod: &Pod) -> Option<NoSurgeReason> {
    let (set, budgets, unknown) = (
        cluster.replica_set(pod),
        cluster.budgets(pod),
        TemplateFacts::default(),
    );
    let template = set.as_ref().map_or(&unknown, |set| &set.facts.template);
    let never_allowing_pdb = surge::never_allowing_budget(budgets.iter().map(Arc::as_ref));
    surge::rules_out_extra_pod(
        template,
        cluster.exclusive_claim(pod.namespace(), template),
        never_allowing_pdb,
    )
    .or_else(|| surge::rules_out_raise(&autoscaler(cluster, pod)?.metadata))
}

/// Whether the interceptor could add an extra pod for this pod, provided that this pod is ready.
pub(super) fn can_raise(cluster: &WorkloadCaches, pod: &Pod) -> bool {
    let is_below_max = |hpa: &Slim<Autoscaler>| {
        let unraised = MinReplicasRaise::of(&hpa.metadata).map(|raise| raise.replicas);
        unraised.unwrap_or(hpa.facts.replicas.max(hpa.facts.min_replicas)) < hpa.facts.max_replicas
    };
    autoscaler(cluster, pod).is_some_and(|hpa| is_below_max(&hpa)) && no_surge_reason(cluster, pod).is_none()
}

/// Whether the interceptor would add an extra pod to replace this pod.
pub(super) fn would_surge(cluster: &WorkloadCaches, pod: &Pod) -> bool {
    (pod.is_ready() || HandOver::of(&cluster.context.stores, pod).has_ended_readiness())
        && can_raise(cluster, pod)
}

/// Why the interceptor would let this pod's eviction proceed at once, without an extra pod. `None` if it would raise the HPA or
/// wait for a PDB, or if the pod has no HPA.
pub(super) fn skip(cluster: &WorkloadCaches, pod: &Pod) -> Option<SurgeResult> {
    autoscaler(cluster, pod)?;
    if let Some(skip) = no_surge_reason(cluster, pod) {
        return Some(SurgeResult::from(&skip));
    }
    let waits = would_surge(cluster, pod) || blocking_pdb(cluster, pod, false, Peers::default()).is_some();
    (!waits).then_some(if pod.is_ready() {
        SurgeResult::Other
    } else {
        SurgeResult::NotReady
    })
}

fn plan(cluster: &WorkloadCaches, workload: &Workload) -> WorkloadPlan {
    let Some(hpa) = cluster.autoscalers.get(&workload.key) else {
        let verdict = WorkloadVerdict::skipped("no HorizontalPodAutoscaler scales the pod's owner");
        return WorkloadPlan::new(Vec::new(), verdict.for_all(&workload.members));
    };
    let before = MinReplicasRaise::of(&hpa.metadata);
    let timer = cluster.timer(Some(&hpa.metadata)).for_starts(&workload.members);
    let no_surge_reason = |member: &WorkloadPod| no_surge_reason(cluster, workload.pods.get(&member.uid)?);
    let (after, verdicts) = decide(
        &hpa.facts,
        before.as_ref(),
        &workload.members,
        timer,
        no_surge_reason,
    );
    let write = match after {
        None => undo(&hpa),
        Some(after) if before.as_ref() == Some(&after) => None,
        Some(after) => {
            let added = &after.pods - &before.map_or_default(|raise| raise.pods);
            Some(WorkloadWrite::new(
                &hpa.metadata,
                WorkloadChange::Autoscaler(after.patch(&hpa.metadata)),
                Vec::from_iter(added),
            ))
        }
    };
    WorkloadPlan::new(Vec::from_iter(write), verdicts)
}

fn undo(hpa: &Slim<Autoscaler>) -> Option<WorkloadWrite> {
    MinReplicasRaise::is_recorded_on(&hpa.metadata).then(|| {
        let patch = MinReplicasRaise::undo(&hpa.metadata, hpa.facts.min_replicas);
        WorkloadWrite::new(&hpa.metadata, WorkloadChange::Autoscaler(patch), Vec::new())
    })
}

/// Restores `minReplicas` on every HPA that a surge has raised. Used with `--surge=off`, when HPAs are not watched. Returns
/// `false` if the call should be retried.
pub(super) async fn undo_all(host: Client) -> bool {
    let Err(error) = Box::pin(try_undo_all(&host)).await else {
        return true;
    };
    tracing::warn!(%error, "cannot check for HorizontalPodAutoscalers with a raised minReplicas");
    error.is_forbidden()
}

async fn try_undo_all(host: &Client) -> Result<(), Error> {
    let autoscalers = Api::<Slim<Autoscaler>>::all(host.clone());
    for hpa in call(autoscalers.list(&ListParams::default())).await? {
        if let Some(write) = undo(&hpa) {
            write.send(host).await?;
        }
    }
    Ok(())
}

/// If the HPA was already raised for the pod, turns a verdict that skips the surge into a failure, since the pod is then evicted
/// without its extra pod.
///
/// A pod that the Deployment interceptor has detached from its ReplicaSet is exempt, because it has its own replacement.
fn fail_if_raised(
    before: Option<&MinReplicasRaise>,
    member: &WorkloadPod,
    verdict: WorkloadVerdict,
) -> WorkloadVerdict {
    let has_begun =
        member.detachment.is_none() && before.is_some_and(|raise| raise.pods.contains(&member.uid));
    if has_begun { verdict.once_begun() } else { verdict }
}

/// The verdicts after somebody else has changed the `minReplicas` that the surge set.
fn verdicts_after_foreign_change(before: Option<&MinReplicasRaise>, members: &[WorkloadPod]) -> Verdicts {
    let verdict = WorkloadVerdict::skipped("somebody else has changed minReplicas");
    active(members)
        .into_iter()
        .map(|(member, _)| {
            (
                member.uid.clone(),
                fail_if_raised(before, member, verdict.clone()),
            )
        })
        .collect()
}

/// Returns the raise that the HPA should have, or `None` to restore the HPA, and the verdict for each waiting pod.
fn decide(
    hpa: &Autoscaler,
    before: Option<&MinReplicasRaise>,
    members: &[WorkloadPod],
    timer: SurgeTimer,
    no_surge_reason: impl Fn(&WorkloadPod) -> Option<NoSurgeReason>,
) -> (Option<MinReplicasRaise>, Verdicts) {
    if before.is_some_and(|raise| raise.raised() != hpa.min_replicas) {
        return (None, verdicts_after_foreign_change(before, members));
    }
    let mut raise = before.cloned().unwrap_or(MinReplicasRaise {
        min_replicas: hpa.min_replicas,
        replicas: hpa.replicas.max(hpa.min_replicas),
        pods: BTreeSet::new(),
    });
    let requested = members
        .iter()
        .filter(|member| member.stage != WorkloadStage::Unrequested && raise.pods.contains(&member.uid));
    raise.pods = requested.map(|member| member.uid.clone()).collect();
    let mut ready = members
        .iter()
        .filter(|member| member.ready_since.is_some() && !member.stage.is_past())
        .count();
    let pending = || members.iter().filter(|member| !member.needs_replacement());
    let awaited = WaitDescription::replacement(pending().next());
    let without_capacity = pending()
        .max_by_key(|pod| pod.created)
        .filter(|_| pending().all(WorkloadPod::lacks_capacity));
    let last_progress = timer.last_progress(members);
    let mut turns = active(members);
    turns.sort_by_key(|(member, _)| member.detachment.is_none());
    let mut verdicts = Verdicts::new();
    for (member, since) in turns {
        let others_ready = ready - usize::from(member.ready_since.is_some());
        let is_queued = |other: &WorkloadPod| {
            let is_decided = |verdict: &WorkloadVerdict| verdict.is_final() || verdict.is_blocked_by_pdb();
            !raise.pods.contains(&other.uid) && !verdicts.get(&other.uid).is_some_and(is_decided)
        };
        let not_yet = |why: &dyn std::fmt::Display| {
            member
                .keep_turn(why)
                .unwrap_or_else(|| WorkloadVerdict::skipped(why))
        };
        let verdict = if member.detachment.is_some() {
            ready = others_ready;
            WorkloadVerdict::skipped("the pod has a replacement already")
        } else if let Some(skip) = no_surge_reason(member) {
            WorkloadVerdict::skipped(skip)
        } else if !member.needs_replacement() {
            not_yet(&NoSurgeReason::NotReady)
        } else if raise.replicas >= hpa.max_replicas {
            not_yet(&"the HorizontalPodAutoscaler is at maxReplicas")
        } else if let Some(verdict) = member.after_timeout(timer.now) {
            raise.pods.remove(&member.uid);
            verdict
        } else if is_queued(member)
            && let Some(wait) = yield_to_others((member, since), members, timer.now, is_queued)
        {
            wait
        } else {
            if raise.raised() < hpa.max_replicas && member.may_try(timer.now) {
                raise.pods.insert(member.uid.clone());
            }
            if let Some(verdict) = member.while_denied(timer) {
                verdict
            } else if raise.pods.contains(&member.uid) && others_ready >= raise.replicas {
                ready = others_ready;
                WorkloadVerdict::Complete(
                    SurgeResult::Surged,
                    InterceptorOutcome::ExtraPodIsReady.message_prefix().to_owned(),
                )
            } else {
                let since = member.queued_since(since).max(last_progress);
                wait_for_extra_pod(member, since, timer, &awaited, without_capacity)
            }
        };
        if matches!(
            verdict,
            WorkloadVerdict::TimedOut(_) | WorkloadVerdict::Failed(_) | WorkloadVerdict::Aborted(_)
        ) {
            raise.pods.remove(&member.uid);
        }
        verdicts.insert(member.uid.clone(), fail_if_raised(before, member, verdict));
    }
    (Some(raise).filter(|raise| !raise.pods.is_empty()), verdicts)
}

/// The verdict for a pod that waits for the HPA's extra pod. `without_capacity` is the newest unready pod, if every unready pod
/// is unschedulable and no node is coming for it. Pods that an EvictionHook has made unready do not count.
fn wait_for_extra_pod(
    member: &WorkloadPod,
    since: Timestamp,
    timer: SurgeTimer,
    awaited: &WaitDescription,
    without_capacity: Option<&WorkloadPod>,
) -> WorkloadVerdict {
    let usual = timer.for_pod(member).wait(since, awaited);
    match without_capacity {
        Some(pod) => {
            let cause = format!("the pod {} cannot be scheduled", pod.name);
            timer.for_lack_of_capacity(member, since.max(pod.created), awaited, &cause, usual)
        }
        None => usual,
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::super::model::fixtures::{at, completed, member, timer};
    use super::*;

    fn decide(
        hpa: &Autoscaler,
        before: Option<&MinReplicasRaise>,
        members: &[WorkloadPod],
        timer: SurgeTimer,
    ) -> (Option<MinReplicasRaise>, Verdicts) {
        super::decide(hpa, before, members, timer, |_| None)
    }

    fn hpa(min_replicas: usize, max_replicas: usize) -> Autoscaler {
        Autoscaler {
            target: None,
            min_replicas,
            max_replicas,
            replicas: 2,
        }
    }

    #[test]
    fn the_minimum_rises_above_the_replicas_by_one_per_request_within_the_maximum() {
        let members = ["a", "b"].map(|name| member(name, WorkloadStage::Active(at(0))));
        for (max, raised, skipped) in [(9, Some(4), 0), (3, Some(3), 0), (2, None, 2)] {
            let (raise, verdicts) = decide(&hpa(1, max), None, &members, timer(0));
            assert_eq!(
                (raise.map(|raise| raise.raised()), completed(&verdicts).len()),
                (raised, skipped)
            );
        }
    }

    #[test]
    fn a_pod_that_has_handed_over_gets_its_extra_pod_and_the_last_of_a_hook_gets_it_last() {
        let mut members = Vec::from(["a", "b"].map(|name| member(name, WorkloadStage::Active(at(0)))));
        members[0].rank = drydock_drain::hooks::EvictionRank(1);
        (members[1].ready_since, members[1].is_unready_by_hook) = (None, true);
        let (raise, verdicts) = decide(&hpa(1, 3), None, &members, timer(0));
        assert!(raise.as_ref().unwrap().pods.contains("b") && completed(&verdicts).is_empty());
        members.push(member("c", WorkloadStage::Unrequested));
        assert_eq!(
            completed(&decide(&hpa(3, 3), raise.as_ref(), &members, timer(1)).1),
            ["b"]
        );
    }

    #[test]
    fn a_pod_that_gains_nothing_goes_at_once_and_an_unready_one_behind_a_pdb_gets_its_extra_pod_later() {
        let mut members = [member("a", WorkloadStage::Active(at(0)))];
        let (raise, verdicts) = super::decide(&hpa(1, 9), None, &members, timer(0), |_| {
            Some(NoSurgeReason::Pinned)
        });
        assert_eq!((raise, completed(&verdicts)), (None, vec!["a"]));
        (members[0].ready_since, members[0].blocking_pdb) =
            (None, Some(super::super::model::fixtures::blocking_pdb()));
        let (raise, verdicts) = decide(&hpa(1, 9), None, &members, timer(9000));
        assert!(raise.is_none() && verdicts["a"].is_blocked_by_pdb());
        (members[0].ready_since, members[0].pdb_blocked_at) = (Some(at(9001)), at(9000));
        let (raise, verdicts) = decide(&hpa(1, 9), None, &members, timer(9001));
        assert!(raise.is_some() && !verdicts["a"].is_final());
    }

    #[test]
    fn a_pod_that_goes_without_its_extra_pod_has_not_succeeded() {
        let members = ["a", "b"].map(|name| member(name, WorkloadStage::Active(at(0))));
        let (raise, _) = decide(&hpa(1, 9), None, &members, timer(0));
        let gives_up = |min, members: &[WorkloadPod]| {
            decide(&hpa(min, 9), raise.as_ref(), members, timer(1)).1["a"].clone()
        };
        assert_matches!(gives_up(7, &members), WorkloadVerdict::Unreplaced(..), "an edit");
        let mut members = Vec::from(members);
        members.push(member("c", WorkloadStage::Unrequested));
        assert!(!gives_up(4, &members).gives_up());
        members[0].ready_since = None;
        assert_matches!(
            gives_up(4, &members),
            WorkloadVerdict::Unreplaced(..),
            "a failed probe"
        );
    }

    #[test]
    fn an_extra_pod_without_room_is_awaited_for_a_minute_if_the_caller_may_give_up() {
        let mut members = [
            member("a", WorkloadStage::Active(at(0))),
            member("new", WorkloadStage::Unrequested),
        ];
        (members[1].ready_since, members[1].unschedulable) = (None, Some("No room.".to_owned()));
        for (is_impatient, now, is_over) in [(true, 59, false), (true, 60, true), (false, 60, false)] {
            members[0].caller_may_time_out = is_impatient;
            let (raise, verdicts) = decide(&hpa(1, 9), None, &members, timer(now));
            assert_eq!((verdicts["a"].is_final(), raise.is_none()), (is_over, is_over));
        }
    }

    #[test]
    fn each_extra_pod_lets_one_go_and_every_end_restores() {
        let mut members = Vec::from(["a", "b"].map(|name| member(name, WorkloadStage::Active(at(0)))));
        let (raise, _) = decide(&hpa(1, 9), None, &members, timer(0));
        let next =
            |min, members: &[WorkloadPod], now| decide(&hpa(min, 9), raise.as_ref(), members, timer(now));
        assert_eq!(next(4, &members, 600).0, None, "timeout");
        assert_eq!(next(7, &members, 1).0, None, "edit");
        members.push(member("c", WorkloadStage::Unrequested));
        assert_eq!(completed(&next(4, &members, 1).1), ["a"]);
        members[0].stage = WorkloadStage::Rejected;
        let (kept, verdicts) = next(4, &members, 1);
        assert!(kept == raise && !verdicts["b"].is_final());
        members[1].stage = WorkloadStage::Unrequested;
        assert_eq!(next(4, &members, 1).0.unwrap().raised(), 3, "cancellation");
        assert_eq!(next(4, &members[1..], 1).0, None, "eviction");
    }
}
