//! Which pods of a Deployment are released, let go, or returned to their ReplicaSet.

use drydock_client::reason::Reason;
use drydock_drain::surge::{Deployment, Method, Release, Skip};
use jiff::Timestamp;

use crate::interceptors::workloads::model::{Awaited, Member, Stage, Timer, Verdict, Verdicts, active};

pub(super) struct View<'a> {
    pub(super) deployment: &'a Deployment,
    /// The UID of the ReplicaSet with the current template.
    pub(super) current: &'a str,
    /// Whether that one is scaled to `replicas`, and all others to 0.
    pub(super) is_rolled_out: bool,
    /// Why it cannot create a pod.
    pub(super) failure: Option<&'a str>,
    pub(super) members: &'a [Member],
    pub(super) timer: Timer,
}

#[derive(Debug, Default)]
pub(super) struct Decision<'a> {
    pub(super) release: Vec<&'a Member>,
    pub(super) undo: Vec<&'a Member>,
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
    // Replacements are interchangeable, so the first to be available serves the oldest release.
    turns.sort_by_key(|(member, _)| {
        member
            .release
            .as_ref()
            .map_or(Timestamp::MAX, |release| release.time)
    });
    let mut turns: Vec<_> = turns.into_iter().map(|turn| (turn, method(turn.0))).collect();
    // Pods that are let go in any case must not count for the others.
    turns.sort_by_key(|(_, method)| method.is_ok());
    for ((member, since), method) in turns {
        let verdict = match (method, round.release_of(member)) {
            // The replacement would open a PDB that was closed after the release.
            (Err(skip @ Skip::ClosedBudget(_)), Some(_)) => {
                round.decision.undo.push(member);
                round.is_steady = false;
                round.let_go(member, Verdict::skipped(skip))
            }
            (Err(skip), _) => round.let_go(member, Verdict::skipped(skip)),
            (Ok(_), Some(release)) => round.await_replacement(member, release),
            (Ok(method), None) => round.admit(member, since, method),
        };
        round.decision.verdicts.insert(member.uid.clone(), verdict);
    }
    round.decision
}

/// The counts that change from one verdict to the next.
struct Round<'v, 'a> {
    view: &'v View<'a>,
    /// The current ReplicaSet, unless the Deployment is scaled to 0.
    wanted: Option<&'a str>,
    /// Whether no pod is about to be deleted by a rollout, by scaling or after an undo.
    is_steady: bool,
    available: usize,
    released: usize,
    /// Whether an eviction is about to make room for the next pod.
    is_moving: bool,
    /// The ReplicaSet's pods that are not available, the oldest last.
    pending: Vec<&'a Member>,
    last_progress: Timestamp,
    /// One timeout covers all waiting pods.
    timed_out: Option<Verdict>,
    decision: Decision<'a>,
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
    fn counts(&self, member: &Member) -> bool {
        (member.release.is_some() || member.owner == self.current)
            && !member.stage.is_past()
            && self.is_available(member)
    }
}

impl<'v, 'a> Round<'v, 'a> {
    fn new(view: &'v View<'a>) -> Self {
        let members = || view.members.iter();
        let owned = || members().filter(|member| member.owner == view.current);
        let wanted = (view.deployment.replicas > 0).then_some(view.current);
        let undo: Vec<_> = members().filter(|member| is_obsolete(member, wanted)).collect();
        let released = members().filter(|member| member.release.is_some()).count();
        let mut pending: Vec<_> = owned().filter(|member| !view.is_available(member)).collect();
        pending.sort_by_key(|member| std::cmp::Reverse(member.created));
        Self {
            view,
            wanted,
            is_steady: view.deployment.is_observed
                && view.is_rolled_out
                && undo.is_empty()
                && members().len() - released <= view.deployment.replicas,
            available: members().filter(|member| view.counts(member)).count(),
            released,
            is_moving: members().any(|member| member.stage == Stage::Evicting),
            pending,
            last_progress: view.timer.last_progress(view.members),
            timed_out: None,
            decision: Decision {
                undo,
                ..Decision::default()
            },
        }
    }

    fn release_of(&self, member: &'a Member) -> Option<&'a Release> {
        member
            .release
            .as_ref()
            .filter(|_| !is_obsolete(member, self.wanted))
    }

    fn available_without(&self, member: &Member) -> usize {
        self.available - usize::from(self.view.counts(member))
    }

    fn let_go(&mut self, member: &Member, verdict: Verdict) -> Verdict {
        self.available = self.available_without(member);
        self.is_moving = true;
        verdict
    }

    fn await_replacement(&mut self, member: &'a Member, release: &Release) -> Verdict {
        let replicas = self.view.deployment.replicas;
        if self.timed_out.is_none() && self.is_steady && self.available_without(member) >= replicas {
            let message =
                format!("Replaced: {replicas} of {replicas} replicas are available without this pod.");
            return self.let_go(member, Verdict::Complete(message));
        }
        let awaited = match (self.pending.pop(), self.view.failure) {
            (None, Some(why)) => Awaited(
                Some(Reason::ReplacementUnschedulable),
                format!("a replacement to be created: {why}"),
            ),
            (None, None) if !self.is_steady => rollout(),
            (pod, _) => Awaited::replacement(pod),
        };
        let verdict = self
            .timed_out
            .clone()
            .unwrap_or_else(|| self.view.timer.wait(release.time, &awaited));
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
        let (deployment, timer) = (self.view.deployment, self.view.timer);
        let Deployment {
            max_surge,
            max_unavailable,
            ..
        } = *deployment;
        let awaited = match method {
            _ if !self.is_steady || member.owner != self.view.current => rollout(),
            Method::Surge if self.released < max_surge => {
                self.released += 1;
                self.last_progress = timer.now;
                self.decision.release.push(member);
                Awaited::replacement(None)
            }
            Method::Surge => Awaited(
                None,
                format!("other pods of the Deployment to be replaced first (maxSurge is {max_surge})"),
            ),
            Method::Paced if self.available_without(member) + max_unavailable >= deployment.replicas => {
                let message =
                    format!("Not replaced first: maxSurge is 0, and maxUnavailable is {max_unavailable}.");
                return self.let_go(member, Verdict::Complete(message));
            }
            Method::Paced => Awaited::replacement(self.pending.last().copied()),
        };
        let since = if self.is_moving && self.is_steady {
            timer.now
        } else {
            since.max(self.last_progress)
        };
        timer.wait(since, &awaited)
    }
}

fn rollout() -> Awaited {
    Awaited(None, "the Deployment to finish rolling out or scaling".to_owned())
}
