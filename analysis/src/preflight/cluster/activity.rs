//! Guesses from existing EvictionRequests whether the program behind an interceptor is running.

use drydock_client::evictionhook::hook_name;
use drydock_client::evictionrequest::EvictionRequest;
use drydock_drain::pods::is_application_interceptor;
use drydock_drain::text::times::timestamp;
use jiff::Timestamp;

/// Whether an interceptor has reported a heartbeat in any EvictionRequest, which is taken as the sign that its program runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InterceptorActivity {
    /// The interceptor last reported at this time.
    LastReported(Timestamp),
    /// The interceptor was activated, but has reported no heartbeat. The fields are its earliest activation, and the number of
    /// requests in which it is silent.
    Silent(Timestamp, usize),
    /// No request has activated the interceptor, or only too recently to tell.
    NeverActivated,
    /// Drydock's controller runs the interceptor, which is built in or an EvictionHook.
    BuiltIn,
}

/// How long after its activation an interceptor that has not reported counts as silent.
const SILENT_AFTER_SECONDS: i64 = 120;

/// What the requests of the cluster say about an interceptor.
pub fn interceptor_activity(name: &str, requests: &[EvictionRequest], now: Timestamp) -> InterceptorActivity {
    if !is_application_interceptor(name) || hook_name(name).is_some() {
        return InterceptorActivity::BuiltIn;
    }
    let reports = requests
        .iter()
        .filter_map(|request| request.status.as_ref())
        .flat_map(|status| &status.interceptors)
        .filter(|report| report.name == name);
    let mut last: Option<Timestamp> = None;
    let mut silent: Option<(Timestamp, usize)> = None;
    for report in reports {
        let times = [&report.start_time, &report.heartbeat_time];
        let reported = times
            .into_iter()
            .filter_map(|time| timestamp(time.as_ref()))
            .max();
        last = last.max(reported);
        if reported.is_none()
            && let Some(activated) = timestamp(report.activation_time.as_ref())
            && now.duration_since(activated).as_secs() > SILENT_AFTER_SECONDS
        {
            let (since, count) = silent.unwrap_or((activated, 0));
            silent = Some((since.min(activated), count + 1));
        }
    }
    match (last, silent) {
        (Some(last), _) => InterceptorActivity::LastReported(last),
        (None, Some((since, count))) => InterceptorActivity::Silent(since, count),
        (None, None) => InterceptorActivity::NeverActivated,
    }
}

#[cfg(test)]
mod tests {
    use drydock_client::evictionrequest::IMPERATIVE_EVICTION;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn interceptor_is_silent_only_when_it_never_answered() {
        let now: Timestamp = "2026-01-01T01:00:00Z".parse().unwrap();
        let request = |report: Value| -> EvictionRequest {
            serde_json::from_value(json!({"status": {"interceptors": [report]}})).unwrap()
        };
        let silent = request(json!({"name": "a.example.com", "activationTime": "2026-01-01T00:10:00Z"}));
        let recent = request(json!({"name": "a.example.com", "activationTime": "2026-01-01T00:59:00Z"}));
        let answered = request(json!({
            "name": "a.example.com", "activationTime": "2026-01-01T00:10:00Z",
            "startTime": "2026-01-01T00:11:00Z", "heartbeatTime": "2026-01-01T00:12:00Z",
        }));
        let heard =
            |requests: &[EvictionRequest]| super::interceptor_activity("a.example.com", requests, now);
        let at = |text: &str| text.parse::<Timestamp>().unwrap();
        assert_eq!(heard(&[]), InterceptorActivity::NeverActivated);
        assert_eq!(
            heard(std::slice::from_ref(&recent)),
            InterceptorActivity::NeverActivated
        );
        assert_eq!(
            heard(&[silent.clone(), recent]),
            InterceptorActivity::Silent(at("2026-01-01T00:10:00Z"), 1)
        );
        assert_eq!(
            heard(&[silent, answered]),
            InterceptorActivity::LastReported(at("2026-01-01T00:12:00Z"))
        );
        assert_eq!(
            super::interceptor_activity(IMPERATIVE_EVICTION, &[], now),
            InterceptorActivity::BuiltIn
        );
    }
}
