//! What an interceptor has to say, and the patch that says it within the server's rules. Pure.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use serde_json::{Map, Value, json};

use crate::evictionrequest::{
    CancellationPolicy, EvictionRequest, INTERCEPTOR_BLOCKED, InterceptorStatus, MAX_MESSAGE_BYTES,
};

/// Less than a third of the shortest heartbeat deadline.
const HEARTBEAT_INTERVAL: Duration = Duration::from_mins(3);
/// The server rejects heartbeats that are closer to each other.
const MIN_HEARTBEAT_STEP_SECONDS: i64 = 60;
/// The server rejects an expected finish that has passed when the write arrives.
const MIN_FINISH_LEAD_SECONDS: i64 = 3;

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Report {
    message: String,
    /// The reason of the condition [`INTERCEPTOR_BLOCKED`].
    blocked: Option<String>,
    pub(super) expected_finish: Option<Timestamp>,
    pub(super) policy: Option<CancellationPolicy>,
    pub(super) is_complete: bool,
    /// How many fences were asked for.
    pub(super) fences: u64,
}

impl Report {
    /// What an earlier process has reported, which stays until the function reports something else.
    pub(super) fn stored(request: &EvictionRequest, name: &str) -> Self {
        let Some(entry) = entry_of(request, name).filter(|entry| entry.start_time.is_some()) else {
            return Self::default();
        };
        Self {
            message: entry.message.clone(),
            blocked: blocked_condition(request).map(|condition| condition.reason.clone()),
            ..Self::default()
        }
    }

    pub(super) fn say(&mut self, mut message: String, blocked: Option<&str>) {
        message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
        self.message = message;
        self.blocked = blocked.map(str::to_owned);
    }

    /// The merge patch of the status. It applies to this version of the request only.
    pub(super) fn patch(&self, request: &EvictionRequest, name: &str, now: Timestamp) -> Value {
        let stored = request.status.clone().unwrap_or_default();
        let mut entries = stored.interceptors;
        if let Some(entry) = entries.iter_mut().find(|entry| entry.name == name) {
            self.fill(entry, now);
        }
        let mut status = Map::from_iter([("interceptors".to_owned(), json!(entries))]);
        let before = blocked_condition(request);
        let after = self.blocked.as_ref().map(|reason| Condition {
            type_: INTERCEPTOR_BLOCKED.to_owned(),
            status: "True".to_owned(),
            reason: reason.clone(),
            message: self.message.clone(),
            last_transition_time: before.map_or(Time(now), |before| before.last_transition_time.clone()),
            observed_generation: None,
        });
        if after.as_ref() != before {
            let mut conditions = stored.conditions;
            conditions.retain(|condition| condition.type_ != INTERCEPTOR_BLOCKED);
            conditions.extend(after);
            status.insert("conditions".to_owned(), json!(conditions));
        }
        if let Some(policy) = &self.policy {
            status.insert("evictionRequestCancellationPolicy".to_owned(), json!(policy));
        }
        json!({"metadata": {"resourceVersion": request.metadata.resource_version}, "status": status})
    }

    fn fill(&self, entry: &mut InterceptorStatus, now: Timestamp) {
        entry.message.clone_from(&self.message);
        entry.start_time.get_or_insert(Time(now));
        let last = entry.heartbeat_time.as_ref().map(|time| time.0.as_second());
        if last.is_none_or(|last| now.as_second() - last >= MIN_HEARTBEAT_STEP_SECONDS) {
            entry.heartbeat_time = Some(Time(now));
        }
        if let Some(at) = self.expected_finish {
            let is_ahead = at.as_second() - now.as_second() >= MIN_FINISH_LEAD_SECONDS;
            entry.expected_finish_time = is_ahead.then_some(Time(at));
        }
        entry.completion_time = self.is_complete.then_some(Time(now));
    }
}

pub(super) fn entry_of<'a>(request: &'a EvictionRequest, name: &str) -> Option<&'a InterceptorStatus> {
    request
        .status
        .as_ref()?
        .interceptors
        .iter()
        .find(|entry| entry.name == name)
}

fn blocked_condition(request: &EvictionRequest) -> Option<&Condition> {
    let mut conditions = request.status.as_ref()?.conditions.iter();
    conditions.find(|condition| condition.type_ == INTERCEPTOR_BLOCKED && condition.status == "True")
}

/// The time until the next heartbeat is due.
pub(super) fn until_heartbeat(request: &EvictionRequest, name: &str, now: Timestamp) -> Duration {
    let last = entry_of(request, name).and_then(|entry| entry.heartbeat_time.as_ref());
    last.map_or(Duration::ZERO, |last| {
        let age = Duration::try_from(now.duration_since(last.0)).unwrap_or_default();
        HEARTBEAT_INTERVAL.saturating_sub(age)
    })
}
