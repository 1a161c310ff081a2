//! The record of a scene: every change of its objects, the calls that its pods got, and what the operator did.
//!
//! Pods, Jobs and nodes are in one etcd, so their revisions are in one order. A call or a step has the revision of its moment.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::calls::Caller;
use drydock_tests::clients::eventually;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::scene::Step;
use super::summary::summary;
use crate::fixture::{TIMEOUT, is_terminating, name};

/// A watch that works shows a change within this time.
pub(crate) const INSTANT: Duration = Duration::from_millis(250);

pub(crate) fn uid(object: &Value) -> &str {
    object["metadata"]["uid"].as_str().unwrap_or_default()
}

pub(crate) fn revision(object: &Value) -> u64 {
    let version = object["metadata"]["resourceVersion"].as_str();
    version.and_then(|text| text.parse().ok()).unwrap_or_default()
}

/// Objects by their UID. The simulator copies and searches a state at every step, so both are cheap.
#[derive(Clone, Default)]
pub(crate) struct State(Rc<Objects>);

#[derive(Clone, Default)]
struct Objects {
    by_uid: BTreeMap<Rc<str>, Rc<Value>>,
    by_kind: BTreeMap<Rc<str>, ByNameAndUid>,
}

type ByNameAndUid = BTreeMap<[Rc<str>; 2], Rc<Value>>;

impl State {
    pub(crate) fn get(&self, uid: &str) -> Option<&Value> {
        self.0.by_uid.get(uid).map(Rc::as_ref)
    }

    /// In the order of their names.
    pub(crate) fn all(&self, kind: &str) -> Vec<&Value> {
        let objects = self.0.by_kind.get(kind).into_iter().flat_map(BTreeMap::values);
        objects.map(Rc::as_ref).collect()
    }

    fn apply(&mut self, object: &Rc<Value>, is_removal: bool) {
        let Objects { by_uid, by_kind } = Rc::make_mut(&mut self.0);
        let kind = object["kind"].as_str().unwrap_or_default();
        let (of_kind, key) = (
            by_kind.entry(kind.into()).or_default(),
            [name(object), uid(object)].map(Rc::from),
        );
        if is_removal {
            by_uid.remove(uid(object));
            of_kind.remove(&key);
        } else {
            by_uid.insert(uid(object).into(), Rc::clone(object));
            of_kind.insert(key, Rc::clone(object));
        }
    }
}

#[derive(Clone)]
pub(crate) struct Change {
    pub(crate) object: Rc<Value>,
    pub(crate) is_removal: bool,
    /// When the watch showed it, which is never too early.
    pub(crate) seen: Instant,
}

impl Change {
    pub(crate) fn is_deletion(&self) -> bool {
        self.is_removal || is_terminating(&self.object)
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Point {
    pub(crate) revision: u64,
    pub(crate) time: Instant,
}

/// A call of an HTTP hook.
#[derive(Clone)]
pub(crate) struct Call {
    /// The UID of the pod.
    pub(crate) pod: String,
    pub(crate) hook: String,
    pub(crate) method: String,
    /// That of the response.
    pub(crate) status: u16,
    pub(crate) at: Point,
}

/// What the operator does. It is recorded before it takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Deed {
    Disrupts,
    Escalates(Step),
    /// Cancels the disruption, or returns the nodes after it.
    Releases,
}

#[derive(Default)]
struct Record {
    /// By kind, each change and the objects of that kind after it.
    timelines: BTreeMap<String, Vec<(Change, State)>>,
    /// The changes by the UID of their object.
    own_changes: BTreeMap<String, Vec<Change>>,
    present: State,
    ever: State,
    calls: Vec<Call>,
    deeds: Vec<(Deed, Point)>,
    preface: Vec<String>,
    lines: Vec<(Instant, String)>,
    /// The last line about each subject.
    last_lines: BTreeMap<String, String>,
}

impl Record {
    fn timeline(&self, kind: &str) -> &[(Change, State)] {
        self.timelines.get(kind).map_or(&[], Vec::as_slice)
    }
}

fn last_state(timeline: &[(Change, State)]) -> State {
    timeline.last().map_or_default(|(_, state)| state.clone())
}

pub(crate) struct History {
    began: Instant,
    record: RefCell<Record>,
    changed: watch::Sender<()>,
}

impl History {
    pub(crate) fn new() -> Self {
        Self {
            began: Instant::now(),
            record: RefCell::default(),
            changed: watch::Sender::new(()),
        }
    }

    /// Records a collection, whose path ends with a query. A watch that ends is continued without a gap.
    pub(crate) async fn follow(&self, caller: &Caller, path: String) -> Result<!> {
        let mut since = String::new();
        loop {
            let path = format!("{path}&watch=true&allowWatchBookmarks=true&resourceVersion={since}");
            let mut watch = eventually(&path, TIMEOUT, async || caller.watch(&path).await.map(Some)).await?;
            while let Ok(Some(line)) = watch.lines.next().await {
                let mut event: Value = serde_json::from_slice(&line).context("an event")?;
                ensure!(event["type"] != "ERROR", "the history has a gap: {event}");
                since = revision(&event["object"]).to_string();
                if event["type"] != "BOOKMARK" {
                    self.add_change(Change {
                        object: Rc::new(event["object"].take()),
                        is_removal: event["type"] == "DELETED",
                        seen: Instant::now(),
                    });
                }
            }
        }
    }

    fn add_change(&self, change: Change) {
        self.note(uid(&change.object), summary(&change.object, change.is_removal));
        let mut record = self.record.borrow_mut();
        record.present.apply(&change.object, change.is_removal);
        record.ever.apply(&change.object, false);
        let own = record.own_changes.entry(uid(&change.object).to_owned());
        own.or_default().push(change.clone());
        let kind = change.object["kind"].as_str().unwrap_or_default();
        let timeline = record.timelines.entry(kind.to_owned()).or_default();
        let mut state = last_state(timeline);
        state.apply(&change.object, change.is_removal);
        timeline.push((change, state));
        self.changed.send_replace(());
    }

    /// Waits for the next change of an object, but no longer than this.
    pub(crate) async fn next_change(&self, patience: Duration) {
        timeout(patience, self.changed.subscribe().changed()).await.ok();
    }

    pub(crate) fn add_call(&self, call: Call) {
        self.record.borrow_mut().calls.push(call);
    }

    pub(crate) fn add_deed(&self, deed: Deed, at: Point) {
        self.note("operator", format!("== The operator: {deed:?}"));
        self.record.borrow_mut().deeds.push((deed, at));
    }

    /// Adds a line that is printed before the others.
    pub(crate) fn add_preface(&self, line: String) {
        self.record.borrow_mut().preface.push(line);
    }

    /// Adds a line to the printed history, unless it repeats the last one about its subject.
    pub(crate) fn note(&self, subject: &str, line: String) {
        let mut record = self.record.borrow_mut();
        if record
            .last_lines
            .insert(subject.to_owned(), line.clone())
            .as_ref()
            != Some(&line)
        {
            record.lines.push((Instant::now(), line));
        }
    }

    /// For how long nothing worth a line has happened.
    pub(crate) fn silence(&self) -> Duration {
        let record = self.record.borrow();
        record.lines.last().map_or(self.began, |line| line.0).elapsed()
    }

    pub(crate) fn present(&self) -> State {
        self.record.borrow().present.clone()
    }

    /// The last state of every object, also of those that are gone.
    pub(crate) fn ever(&self) -> State {
        self.record.borrow().ever.clone()
    }

    /// The objects of one of Kubernetes' kinds at a revision.
    pub(crate) fn at(&self, kind: &str, until: u64) -> State {
        let record = self.record.borrow();
        let timeline = record.timeline(kind);
        last_state(&timeline[..timeline.partition_point(|(change, _)| revision(&change.object) <= until)])
    }

    /// Each state of such objects from a time until before a revision, and until when it lasted.
    pub(crate) fn states(&self, kind: &str, since: Instant, before: u64) -> Vec<(State, Instant)> {
        let record = self.record.borrow();
        let timeline = record.timeline(kind);
        let ends = timeline
            .iter()
            .skip(1)
            .map(|(next, _)| next.seen)
            .chain([Instant::now()]);
        let states = timeline.iter().zip(ends).skip_while(|(_, until)| *until < since);
        states
            .take_while(|((change, _), _)| revision(&change.object) < before)
            .map(|((_, state), until)| (state.clone(), until))
            .collect()
    }

    pub(crate) fn changes(&self, kind: &str) -> Vec<Change> {
        let record = self.record.borrow();
        record
            .timeline(kind)
            .iter()
            .map(|(change, _)| change.clone())
            .collect()
    }

    /// The first change of an object that satisfies the condition.
    pub(crate) fn first(&self, object: &Value, holds: impl Fn(&Change) -> bool) -> Option<Change> {
        let record = self.record.borrow();
        record
            .own_changes
            .get(uid(object))?
            .iter()
            .find(|one| holds(one))
            .cloned()
    }

    pub(crate) fn calls(&self) -> Vec<Call> {
        self.record.borrow().calls.clone()
    }

    pub(crate) fn calls_of(&self, pod: &Value) -> Vec<Call> {
        let (record, pod) = (self.record.borrow(), uid(pod));
        record
            .calls
            .iter()
            .filter(|call| call.pod == pod)
            .cloned()
            .collect()
    }

    pub(crate) fn when(&self, deed: Deed) -> Option<Point> {
        let record = self.record.borrow();
        record.deeds.iter().find(|one| one.0 == deed).map(|one| one.1)
    }

    pub(crate) fn has(&self, deed: Deed) -> bool {
        self.when(deed).is_some()
    }

    /// The lines from the disruption on, or all if it never began.
    pub(crate) fn print(&self, restarts: &[Instant]) -> String {
        let began = self.when(Deed::Disrupts).map_or(self.began, |at| at.time);
        let mut lines = self.record.borrow().lines.clone();
        lines.extend(
            restarts
                .iter()
                .map(|at| (*at, "== The controller is killed".to_owned())),
        );
        lines.retain(|(at, _)| *at >= began);
        lines.sort_by_key(|(at, _)| *at);
        let lines = lines
            .iter()
            .map(|(at, line)| format!("{:6.1} s  {line}", (*at - began).as_secs_f32()));
        let preface = self.record.borrow().preface.clone();
        preface.into_iter().chain(lines).collect::<Vec<_>>().join("\n")
    }
}
