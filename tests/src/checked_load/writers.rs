//! Writers. Each has objects of its own, and knows the outcome of a write before it sends the next one of the object.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::{Context as _, Result, bail, ensure};
use fastrand::Rng;
use http::StatusCode;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::client::{Answer, Client, unexpected};
use super::state::{Load, count, read};
use crate::ledger::run::Phase;
use crate::ledger::wire::{stored, written};
use crate::ledger::{Event, Kind, Rule, Version, Violation};
use crate::load::Call;
use crate::lock;

/// What a conditional change fills an object up with: usually, and in a hurry, so that a lagging server has much to catch up with.
const SMALL_BYTES: usize = 1_800;
const LARGE_BYTES: usize = 60_000;
/// After so many faults no request that nobody answered can still be under way.
const OVER_AFTER: u64 = 2;

/// An object of a writer.
struct Own {
    object: u32,
    version: Version,
    /// The revision of its last write.
    revision: u64,
    is_there: bool,
    /// During which fault a create was not answered. It may still arrive after a deletion, which only its sender could
    /// rule out by waiting.
    doubted_during: Option<u64>,
}

/// One writer.
struct Lane {
    load: Arc<Load>,
    client: Client,
    random: Rng,
}

/// All writers, each with its objects.
pub(crate) struct Writers(Vec<(Lane, Vec<Own>)>);

impl Writers {
    /// Divides the objects among the clients, and creates them.
    pub(crate) async fn fill(clients: Vec<Client>) -> Result<Self> {
        let (lanes, mut filling) = (clients.len(), JoinSet::new());
        for (number, client) in (0..).zip(clients) {
            let load = Arc::clone(&client.load);
            let mut random = Rng::with_seed(load.profile.seed.wrapping_add(u64::from(number)));
            let objects = (number..load.profile.objects).step_by(lanes).map(|object| Own {
                object,
                version: Version {
                    serial: 0,
                    group: random.u16(..load.profile.groups),
                },
                revision: 0,
                is_there: false,
                doubted_during: None,
            });
            let mut objects: Vec<Own> = objects.collect();
            let mut lane = Lane { load, client, random };
            filling.spawn(async move {
                for own in &mut objects {
                    if lane.load.run.phase() == Phase::Load {
                        lane.step(own).await?;
                    }
                }
                Ok((lane, objects))
            });
        }
        filling
            .join_all()
            .await
            .into_iter()
            .collect::<Result<_>>()
            .map(Self)
            .context("create the objects")
    }

    /// Starts the writers, spread over one beat. They write until the load ends.
    pub(crate) fn start(self, tasks: &mut JoinSet<()>) {
        let (started, lanes) = (Instant::now(), u32::try_from(self.0.len()).unwrap_or(u32::MAX));
        for (number, (lane, objects)) in (0..).zip(self.0) {
            let first = started + lane.load.profile.beat * number / lanes;
            if !objects.is_empty() {
                tasks.spawn(lane.run(objects, first));
            }
        }
    }
}

impl Lane {
    async fn run(mut self, mut objects: Vec<Own>, first: Instant) {
        let (mut phases, answered) = (self.load.run.phases(), self.load.answered.add());
        let mut beats = interval_at(first, self.load.profile.beat);
        // A healthy server has to keep the rate over the whole time, so late ticks are made up for. Those of an outage are not.
        if self.client.tolerates_faults() {
            beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        }
        loop {
            for own in &mut objects {
                if self.load.is_hurried.load(Ordering::Relaxed) {
                    beats.reset_immediately();
                }
                tokio::select! {
                    biased;
                    _ = phases.wait_for(|phase| *phase > Phase::Load) => return,
                    _ = beats.tick() => {}
                }
                if let Err(violation) = self.step(own).await {
                    // The ledger could not judge later writes of the object.
                    return self
                        .load
                        .violation(&format!("the writer of object {}", own.object), &violation);
                }
                count(&answered);
            }
        }
    }

    /// The next request for an object.
    async fn step(&mut self, own: &mut Own) -> Result<()> {
        self.client.return_home();
        let (began, faults, profile) = (Instant::now(), read(&self.load.faults), &self.load.profile);
        let may_remove = own
            .doubted_during
            .is_none_or(|during| during + OVER_AFTER <= faults);
        let kind = match self.random.u8(..100) {
            _ if !own.is_there => Kind::Added,
            chance if chance < profile.get_percent => return self.read(own).await,
            chance if chance < profile.get_percent + profile.delete_percent && may_remove => Kind::Deleted,
            _ => Kind::Modified,
        };
        if self.write(own, kind).await? {
            count(&self.load.counters.writes);
            lock(&self.load.latencies).record(began.elapsed());
            self.client.record_wait(began);
        }
        Ok(())
    }

    /// Reads an object: it must be as it was last written.
    async fn read(&mut self, own: &Own) -> Result<()> {
        let began = Instant::now();
        let found = self.found(own.object).await?;
        let expected = own.is_there.then_some((own.version, own.revision));
        if found != expected {
            let detail = format!("a get shows {found:?} instead of {expected:?}");
            return Err(Violation::new(Rule::Snapshot, detail).into());
        }
        count(&self.load.counters.gets);
        self.client.record_wait(began);
        Ok(())
    }

    /// What a get shows, repeated until it is answered.
    async fn found(&mut self, object: u32) -> Result<Option<(Version, u64)>> {
        let response = self.client.ask(&self.load.profile.place.read(object)).await?;
        match response.status {
            StatusCode::OK => Ok(Some(stored(&response.start, object)?)),
            StatusCode::NOT_FOUND => Ok(None),
            _ => Err(unexpected("a get", &response)),
        }
    }

    /// Writes until the outcome is known; `false`: nothing was written, since etcd is full.
    async fn write(&mut self, own: &mut Own, kind: Kind) -> Result<bool> {
        let next = match kind {
            Kind::Deleted => own.version,
            Kind::Added if own.version.serial == 0 && own.revision == 0 => own.version,
            Kind::Added | Kind::Modified => Version {
                serial: own.version.serial + 1,
                group: if self.random.u8(..100) < self.load.profile.move_percent {
                    self.random.u16(..self.load.profile.groups)
                } else {
                    own.version.group
                },
            },
        };
        let call = self.call(own, kind, next);
        let beyond = self.load.run.ledger().acknowledged_to();
        let (began, mut in_doubt) = (Instant::now(), false);
        loop {
            ensure!(
                began.elapsed() < self.load.profile.patience,
                "no server answers a write"
            );
            if in_doubt && let Some(revision) = self.outcome(own, kind, next).await? {
                return self.done(own, kind, next, revision, beyond);
            }
            match self.client.call(&call).await? {
                Answer::Response(response) => match (response.status, kind) {
                    (StatusCode::OK | StatusCode::CREATED, _) => {
                        let revision = match kind {
                            Kind::Deleted => own.revision,
                            _ => written(&response.start, own.object, next)?,
                        };
                        return self.done(own, kind, next, revision, beyond);
                    }
                    // Of the write that was not answered.
                    (StatusCode::CONFLICT, _) | (StatusCode::NOT_FOUND, Kind::Deleted) if in_doubt => {}
                    _ => return Err(unexpected(&format!("{kind:?} of {:?}", own.object), &response)),
                },
                Answer::NotExecuted { is_full: true } if !in_doubt => {
                    count(&self.load.counters.full);
                    return Ok(false);
                }
                Answer::NotExecuted { .. } => {}
                Answer::Unknown => {
                    if !std::mem::replace(&mut in_doubt, true) {
                        count(&self.load.counters.doubts);
                    }
                    if kind == Kind::Added {
                        own.doubted_during = Some(read(&self.load.faults));
                    }
                }
            }
        }
    }

    /// A write that may have to be repeated is conditional, so that it happens once.
    fn call(&self, own: &Own, kind: Kind, next: Version) -> Call {
        let (place, now) = (&self.load.profile.place, self.load.run.now());
        match (kind, self.client.tolerates_faults()) {
            (Kind::Added, _) => place.create(own.object, next, now),
            (Kind::Modified, false) => place.change(own.object, next, now),
            (Kind::Modified, true) => {
                let is_hurried = self.load.is_hurried.load(Ordering::Relaxed);
                let bytes = if is_hurried { LARGE_BYTES } else { SMALL_BYTES };
                place.change_at(own.object, next, now, own.revision, bytes)
            }
            (Kind::Deleted, false) => place.remove(own.object),
            (Kind::Deleted, true) => place.remove_at(own.object, own.revision),
        }
    }

    /// Whether a write in doubt has happened, and at which revision; a deletion shows none, so that it is the old one.
    async fn outcome(&mut self, own: &Own, kind: Kind, next: Version) -> Result<Option<u64>> {
        let found = self.found(own.object).await?;
        match (kind, found) {
            (Kind::Deleted, None) => Ok(Some(own.revision)),
            (Kind::Added | Kind::Modified, Some((version, revision))) if version == next => {
                Ok(Some(revision))
            }
            (Kind::Added, None) => Ok(None),
            (Kind::Modified | Kind::Deleted, Some(found)) if found == (own.version, own.revision) => Ok(None),
            _ => {
                let detail = format!(
                    "{kind:?} of {next:?} over {:?} at {}: a get shows {found:?}",
                    own.version, own.revision
                );
                Err(Violation::new(Rule::Snapshot, detail).into())
            }
        }
    }

    /// Records a write that happened.
    fn done(&self, own: &mut Own, kind: Kind, next: Version, revision: u64, beyond: u64) -> Result<bool> {
        let load = &self.load;
        if kind == Kind::Deleted {
            own.is_there = false;
            own.doubted_during = None;
            count(&load.counters.removals);
            load.run.ledger().acknowledge_removal(own.object, beyond)?;
            return Ok(true);
        }
        if revision <= own.revision {
            bail!("the revision went from {} to {revision}", own.revision);
        }
        (own.version, own.revision, own.is_there) = (next, revision, true);
        load.newest.fetch_max(revision, Ordering::SeqCst);
        load.run.ledger().acknowledge(Event {
            revision,
            kind,
            key: own.object,
            value: next,
        })?;
        Ok(true)
    }
}
