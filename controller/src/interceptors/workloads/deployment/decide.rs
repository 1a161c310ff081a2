//! Which pods of a Deployment or an Argo Rollout are detached, let go, or reattached.

use drydock_client::reason::Reason;
use drydock_drain::surge::{ABORT_AFTER, Deployment, FullWait, Method, Owner, Release, Skip};
use jiff::Timestamp;

use super::rollout::{Revision, Rollout};
use crate::interceptors::workloads::ends::End;
use crate::interceptors::workloads::model::{Awaited, Member, Stage, Timer, Verdict, Verdicts, active};
use crate::interceptors::workloads::order::yield_to_others;

pub(super) struct View<'a> {
    pub(super) deployment: &'a Deployment,
    /// The ReplicaSet whose pods are replaced.
    pub(super) source: Revision<'a>,
    pub(super) rollout: Rollout,
    /// Whether its pods have a hard topology spread constraint.
    pub(super) has_spread: bool,
    /// Whether the PDB allows a disruption now.
    pub(super) budget_allows: bool,
    pub(super) members: &'a [Member],
    pub(super) timer: Timer,
}

#[derive(Debug, Default)]
pub(super) struct Decision<'a> {
    pub(super) release: Vec<&'a Member>,
    /// How many replicas are unavailable, for the records of these releases.
    pub(super) unavailable: usize,
    pub(super) undo: Vec<&'a Member>,
    /// The pods whose record is to name the Lease that their replacement waits for.
    pub(super) leaders: Vec<&'a Member>,
    /// The UIDs of the pods that an aborted surge leaves as the last available replica.
    pub(super) deferred: Vec<String>,
    pub(super) verdicts: Verdicts,
}

/// Whether a release has lost its purpose. `current` is the ReplicaSet that still wants a replacement.
pub(super) fn is_obsolete(member: &Member, current: Option<&str>) -> bool {
    member.release.as_ref().is_some_and(|release| match member.stage {
        _ if release.request_uid != member.request_uid => true,
        Stage::Unrequested => true,
        // After an undo the ReplicaSet deletes a pod: past the later interceptor, or in addition to the eviction.
        Stage::Later | Stage::Evicting => false,
        Stage::Before | Stage::Active(_) | Stage::Rejected => current != Some(&release.replica_set_uid),
    })
}

pub(super) fn decide<'a>(view: &View<'a>, method: impl Fn(&Member) -> Result<Method, Skip>) -> Decision<'a> {
    let mut round = Round::new(view);
    let mut turns = active(view.members);
    // Replacements are interchangeable, so the first to be available serves the oldest release of the lowest rank.
    turns.sort_by_key(|(member, _)| {
        let time = member.release.as_ref().map(|release| release.time);
        (time.is_none(), member.rank, time)
    });
    let mut turns: Vec<_> = turns.into_iter().map(|turn| (turn, method(turn.0))).collect();
    // Pods that are let go in any case must not count for the others.
    turns.sort_by_key(|(_, method)| method.is_ok());
    for ((member, since), method) in turns {
        let verdict = match (method, round.release_of(member)) {
            // These came up after the detach, which would now open a closed PDB, close an open one, or shift traffic.
            (Err(skip @ (Skip::ClosedBudget(_) | Skip::DoubleCount(_) | Skip::RoutedCanary)), Some(_)) => {
                round.decision.undo.push(member);
                round.is_steady = false;
                round.let_go(member, Verdict::not_surged(&skip))
            }
            (Err(skip), _) => round.let_go(member, Verdict::not_surged(&skip)),
            (Ok(_), Some(release)) => round.await_replacement(member, since, release),
            (Ok(method), None) => round.admit(member, since, method),
        };
        round.decision.verdicts.insert(member.uid.clone(), verdict);
    }
    round.decision
}

/// Why waiting does not bring a replacement.
struct DeadEnd {
    /// A clause.
    cause: String,
    /// When the ReplicaSet last tried.
    since: Timestamp,
}

impl View<'_> {
    /// Whether the turns depend on a schedulable node. A surge goes on while the scheduler places its replacements.
    pub(super) fn needs_node(&self) -> bool {
        self.members.iter().all(|member| member.release.is_none())
            || self.members.iter().any(|member| member.unschedulable.is_some())
    }

    fn is_available(&self, member: &Member) -> bool {
        member.is_available(self.deployment.min_ready_seconds, self.timer.now)
    }

    /// Whether the pod serves, and can be expected to stay.
    fn serves(&self, member: &Member) -> bool {
        let is_of_source = member.release.is_some() || member.owner == self.source.uid;
        let stands_in = is_of_source || !self.deployment.splits_traffic;
        stands_in && !member.stage.is_past() && self.is_available(member)
    }

    /// Whether a detached pod must return to its ReplicaSet. `is_short` says that the source lacks an available pod of its own.
    /// If a shrunken one lacks none, the detached pod is the one too many, and is evicted.
    fn must_reattach(&self, member: &Member, is_short: bool) -> bool {
        let Some(release) = &member.release else {
            return false;
        };
        let is_wanted = self.deployment.replicas > 0 && self.source.replicas > 0;
        let wanted = is_wanted.then_some(self.source.uid);
        let has_shrunk = match member.stage {
            // The pod of an aborted canary must not go on serving for as long as a hook takes.
            Stage::Later => {
                self.deployment.kind == Owner::Rollout && wanted != Some(release.replica_set_uid.as_str())
            }
            Stage::Evicting => false,
            _ => is_short && release.replicas > Some(self.source.replicas),
        };
        has_shrunk || is_obsolete(member, wanted)
    }

    /// Whether it also counts towards the replicas of the source.
    fn counts(&self, member: &Member) -> bool {
        (member.release.is_some() || member.owner == self.source.uid) && self.serves(member)
    }

    /// Whether a pod that is not available is on its way. A slow start cannot be told from a readiness probe that will
    /// never pass, so both count until the pod is older than the timeout.
    fn is_starting(&self, pod: &Member) -> bool {
        match (pod.ready_since, &pod.unschedulable) {
            (Some(_), _) => true,
            (None, Some(_)) => pod.is_room_coming,
            (None, None) => {
                !pod.is_failing
                    && self.timer.now.duration_since(pod.started()).unsigned_abs()
                        <= self.timer.longest_start()
            }
        }
    }

    /// `pending` has the source's pods that are not available, the oldest last.
    fn dead_end(&self, pending: &[&Member]) -> Option<DeadEnd> {
        // Pods that were unavailable before the first release are no replacements.
        let releases = self.members.iter().filter_map(|member| member.release.as_ref());
        let earlier = releases.min_by_key(|release| release.time).map_or(0, |first| {
            let earlier = pending
                .iter()
                .filter(|pod| pod.created.as_second() < first.time.as_second());
            earlier.count().min(first.unavailable)
        });
        let replacements = pending.get(..pending.len() - earlier)?;
        if replacements.iter().any(|pod| self.is_starting(pod)) {
            return None;
        }
        let newest = replacements.first();
        let cause = match (self.source.failure, newest) {
            (Some(why), _) => format!("the ReplicaSet cannot create a pod: {why}"),
            (None, Some(pod)) => match &pod.unschedulable {
                Some(why) => format!("the pod {} cannot be scheduled: {why}", pod.name),
                None => format!("the pod {} fails to start", pod.name),
            },
            (None, None) => return None,
        };
        Some(DeadEnd {
            cause: cause.trim_end_matches('.').to_owned(),
            since: newest.map(|pod| pod.created).unwrap_or_default(),
        })
    }
}

/// The counts that change from one verdict to the next.
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
struct Round<'v, 'a> {
    view: &'v View<'a>,
    /// Whether the source lacks an available pod, not counting detached ones.
    is_short: bool,
    /// Whether no pod is about to be deleted by a rollout, by scaling or after an undo.
    is_steady: bool,
    /// The available replicas of the source, released ones included.
    available: usize,
    /// The available replicas of all ReplicaSets.
    serving: usize,
    released: usize,
    /// Whether an eviction is about to make room for the next pod.
    is_moving: bool,
    /// Whether a pod has been let go and is still there.
    is_leaving: bool,
    /// Whether the source has all its pods, and each has a node.
    is_placed: bool,
    /// The source's pods that are not available, the oldest last.
    pending: Vec<&'a Member>,
    last_progress: Timestamp,
    dead_end: Option<DeadEnd>,
    /// One abort covers all waiting pods.
    aborted: Option<Verdict>,
    /// So does one timeout.
    timed_out: Option<Verdict>,
    decision: Decision<'a>,
}

impl<'v, 'a> Round<'v, 'a> {
    fn new(view: &'v View<'a>) -> Self {
        let members = || view.members.iter();
        let owned = || members().filter(|member| member.owner == view.source.uid);
        let is_short = owned().filter(|member| view.serves(member)).count() < view.source.replicas;
        let undo: Vec<_> = members()
            .filter(|member| view.must_reattach(member, is_short))
            .collect();
        let released = members().filter(|member| member.release.is_some()).count();
        let available = members().filter(|member| view.counts(member)).count();
        let mut pending: Vec<_> = owned()
            .filter(|member| !view.is_available(member) && !member.is_handed_over)
            .collect();
        let handed_over = members().filter(|member| member.is_handed_over).count();
        pending.sort_by_key(|member| std::cmp::Reverse(member.created));
        let has_no_surplus = match view.rollout {
            Rollout::Complete => members().len() - released <= view.source.replicas,
            Rollout::Stalled => owned().count() <= view.source.replicas,
            Rollout::Progressing => false,
        };
        Self {
            view,
            is_short,
            is_steady: view.deployment.is_observed && undo.is_empty() && has_no_surplus,
            available,
            serving: members().filter(|member| view.serves(member)).count(),
            released,
            is_moving: members().any(|member| member.stage == Stage::Evicting),
            is_leaving: members().any(|member| member.stage.is_past()),
            is_placed: owned().filter(|member| !member.is_unbound).count() >= view.source.replicas,
            dead_end: view.dead_end(&pending),
            pending,
            last_progress: view.timer.last_progress(view.members),
            aborted: None,
            timed_out: None,
            decision: Decision {
                undo,
                unavailable: view.source.replicas.saturating_sub(available + handed_over),
                ..Decision::default()
            },
        }
    }

    fn release_of(&self, member: &'a Member) -> Option<&'a Release> {
        member
            .release
            .as_ref()
            .filter(|_| !self.view.must_reattach(member, self.is_short))
    }

    fn available_without(&self, member: &Member) -> usize {
        self.available - usize::from(self.view.counts(member))
    }

    fn serving_without(&self, member: &Member) -> usize {
        self.serving - usize::from(self.view.serves(member))
    }

    fn let_go(&mut self, member: &Member, verdict: Verdict) -> Verdict {
        self.available = self.available_without(member);
        self.serving = self.serving_without(member);
        (self.is_moving, self.is_leaving) = (true, true);
        verdict
    }

    /// Why a turn that began at `since` has waited in vain for [`ABORT_AFTER`].
    fn stuck(&self, since: Timestamp) -> Option<&str> {
        let dead_end = self.dead_end.as_ref().filter(|_| self.is_steady)?;
        let since = since.max(self.last_progress).max(dead_end.since);
        (self.view.timer.now.duration_since(since) >= ABORT_AFTER).then_some(&dead_end.cause)
    }

    /// Aborts the Deployment's surge if this pod waits in vain and can be spared. Returns whether it is aborted.
    fn aborts(&mut self, member: &Member, since: Timestamp) -> bool {
        let (others, view) = (self.serving_without(member), self.view);
        if self.aborted.is_none()
            && FullWait::of(others, view.budget_allows, view.deployment.has_own_timeout).is_none()
        {
            let message = self
                .stuck(since)
                .map(|cause| format!("Not replaced first: {cause}."));
            self.aborted = message.map(Verdict::Aborted);
        }
        self.aborted.is_some()
    }

    /// After an abort a pod goes without a replacement, as soon as another replica is available.
    fn go_unless_last(&mut self, member: &Member, since: Timestamp) -> Verdict {
        if self.serving_without(member) > 0 {
            let later = "Not replaced first: the surge was aborted, and another replica is available.";
            let verdict = self
                .aborted
                .clone()
                .unwrap_or_else(|| Verdict::Complete(End::Aborted, later.to_owned()));
            return self.let_go(member, verdict);
        }
        self.decision.deferred.push(member.uid.clone());
        self.wait(member, since, &self.awaited(self.pending.first().copied()))
    }

    fn awaited(&self, pod: Option<&Member>) -> Awaited {
        match (pod, self.view.source.failure) {
            (None, Some(why)) => Awaited(
                Some(Reason::ReplacementUnschedulable),
                format!("a replacement to be created: {why}"),
            ),
            (None, None) if !self.is_steady => rollout(self.view.deployment.kind),
            (pod, _) => Awaited::replacement(pod),
        }
    }

    /// The timeout of a pod that is not released counts from the last progress. A pod ahead of it that is at a hook is
    /// progress, for however long.
    fn wait(&self, member: &Member, since: Timestamp, awaited: &Awaited) -> Verdict {
        let timer = self.view.timer;
        if self.is_moving && self.is_steady {
            return timer.wait(timer.now, awaited);
        }
        timer.wait(since.max(self.last_progress).max(member.paused_at), awaited)
    }

    fn await_replacement(&mut self, member: &'a Member, since: Timestamp, release: &Release) -> Verdict {
        let (view, available) = (self.view, self.available_without(member));
        let replicas = view.source.replicas;
        if self.timed_out.is_none() {
            // Replicas that were unavailable before the release may never recover, so they are not awaited for long.
            let has_waited = view.budget_allows && view.timer.now.duration_since(since) >= ABORT_AFTER;
            let excluded = if has_waited { release.unavailable } else { 0 };
            if self.is_steady && available >= replicas.saturating_sub(excluded).max(1) {
                let available = available.min(replicas);
                let message =
                    format!("Replaced: {available} of {replicas} replicas are available without this pod.");
                return self.let_go(member, Verdict::Complete(End::Surged, message));
            }
            // A timeout would evict the pod too, and delete a replacement that is likely to take over at once.
            let is_overdue = || {
                view.timer
                    .wait(release.time, &Awaited::replacement(None))
                    .is_final()
            };
            let awaited = member
                .lease
                .as_ref()
                .filter(|lease| lease.is_certain || is_overdue());
            if let Some(lease) = release.lease.as_ref().or(awaited.map(|lease| &lease.name)) {
                self.decision
                    .leaders
                    .extend(release.lease.is_none().then_some(member));
                let message = format!(
                    "Not replaced first: the replacement runs, and waits for this pod's Lease {lease}."
                );
                return self.let_go(member, Verdict::Complete(End::Other, message));
            }
            if self.aborts(member, since) {
                // The undo also ends the backoff of a ReplicaSet whose pods were rejected.
                self.decision.undo.push(member);
                return self.go_unless_last(member, since);
            }
        }
        let pod = self.pending.pop();
        let verdict = self
            .timed_out
            .clone()
            .unwrap_or_else(|| view.timer.wait(release.time, &self.awaited(pod)));
        if verdict.is_final() {
            self.decision.undo.push(member);
            self.timed_out = Some(verdict.clone());
        }
        verdict
    }

    fn admit(&mut self, member: &'a Member, since: Timestamp, method: Method) -> Verdict {
        if let Some(verdict) = &self.timed_out {
            return verdict.clone();
        }
        if self.aborted.is_some() || member.is_deferred {
            return self.go_unless_last(member, since);
        }
        let view = self.view;
        let kind = view.deployment.kind;
        let others_first = |why: &str| {
            Awaited(
                None,
                format!("other pods of the {kind} to be replaced first ({why})"),
            )
        };
        if self.is_steady && member.owner != view.source.uid && kind == Owner::Rollout {
            return self.wait(member, since, &others_first("one ReplicaSet at a time"));
        }
        if !self.is_steady || member.owner != view.source.uid {
            return self.wait(member, since, &rollout(kind));
        }
        let is_queued = |other: &Member| other.owner == view.source.uid;
        if let Some(wait) = yield_to_others((member, since), view.members, view.timer.now, is_queued) {
            return wait;
        }
        let is_last = self.serving_without(member) == 0;
        let method = match method {
            // The other replicas do not start, so only a surge keeps the application up.
            Method::EvictFirst(_) if is_last && self.is_placed && self.stuck(since).is_some() => {
                Method::Surge
            }
            method => method,
        };
        let Deployment {
            max_surge,
            max_unavailable,
            ..
        } = *view.deployment;
        let can_go = self.available_without(member) + max_unavailable.max(1) >= view.source.replicas;
        // Whether a surge keeps the spread is judged from pods that stay where they are.
        let is_alone = !view.has_spread || self.released == 0;
        let awaited = match method {
            _ if !is_alone => others_first("it has a topology spread constraint"),
            Method::Surge if self.released >= max_surge => others_first(&format!("maxSurge is {max_surge}")),
            Method::Surge if !view.has_spread || (self.is_placed && !self.is_leaving) => {
                self.released += 1;
                self.last_progress = view.timer.now;
                self.decision.release.push(member);
                Awaited::replacement(None)
            }
            Method::Paced if can_go => {
                let message =
                    format!("Not replaced first: maxSurge is 0, and maxUnavailable is {max_unavailable}.");
                return self.let_go(member, Verdict::Complete(End::Strategy, message));
            }
            Method::EvictFirst(obstacle) if can_go && !is_last => {
                return self.let_go(
                    member,
                    Verdict::Complete(End::Placement, format!("Not replaced first: {obstacle}.")),
                );
            }
            _ => {
                if self.released == 0 && self.aborts(member, since) {
                    return self.go_unless_last(member, since);
                }
                self.awaited(self.pending.last().copied())
            }
        };
        self.wait(member, since, &awaited)
    }
}

fn rollout(kind: Owner) -> Awaited {
    Awaited(None, format!("the {kind} to finish rolling out or scaling"))
}
