//! Reads the history of drains: a `ConfigMap` that the controller's recorder writes, some seconds behind the cluster. The recorder
//! has its own Lease, on which it publishes a watermark: the time up to which the history is complete.

use std::time::Duration;

use drydock_analysis::installation::components::DEFAULT_NAMESPACE;
use drydock_analysis::installation::liveness::ControllerLiveness;
use drydock_drain::history::{
    CONFIG_MAP, DEFAULT_PERIOD, HEARTBEAT, History, LEASE, RETENTION, StoreLoss, UnreadableHistory,
    WATERMARK_ANNOTATION, Watermark,
};
use drydock_drain::text::hints::DOCTOR;
use drydock_drain::text::shell;
use drydock_machinery::clock::Clock;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt as _;
use tokio::time::Instant;

use crate::cluster::installation;
use crate::connection::api::Session;
use crate::error::Error;
use crate::terminal::{Terminal, note};
use crate::views::report::{HistoryReading, Report, ReportScope, ReportSubject, text};
use crate::wait::interrupt::within;
use crate::wait::{Poller, REPEAT};

/// The timeout for reading the history at the end of a drain.
const EPILOGUE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for the controller's history recorder to catch up. With the default timing of leader election, this is longer
/// than a change of leader takes.
const RECORDER_TIMEOUT: Duration = Duration::from_secs(20);
/// How long to wait for a recorder that publishes no watermark, because it has no Lease.
const USUAL_LAG: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(500);

/// Builds a report from the history as it is now, without waiting for the recorder to catch up.
pub(crate) async fn of_period(
    session: &Session,
    subject: Option<ReportSubject>,
    namespace: Option<&str>,
    period: Option<SignedDuration>,
    clock: &dyn Clock,
) -> Result<Report, Error> {
    Ok(of_reading(
        &read(session, clock).await?,
        subject,
        namespace,
        period,
    ))
}

/// Builds the report for `period`. The default is the last day, or the whole history if the report is about one node, maintenance
/// or rollout.
pub(crate) fn of_reading(
    reading: &HistoryReading,
    subject: Option<ReportSubject>,
    namespace: Option<&str>,
    period: Option<SignedDuration>,
) -> Report {
    let period = period.unwrap_or(if subject.is_some() {
        RETENTION
    } else {
        DEFAULT_PERIOD
    });
    let scope = ReportScope {
        since: reading.now.checked_sub(period.min(RETENTION)).unwrap_or_default(),
        subject,
        namespace: namespace.filter(|name| !name.is_empty()).map(str::to_owned),
    };
    Report::new(reading, &scope)
}

/// The namespace of the history's `ConfigMap`, which is that of the controller's Lease.
pub(crate) async fn history_namespace(session: &Session) -> Result<String, Error> {
    let installed_in = Box::pin(own_namespace(session)).await?;
    Ok(Box::pin(installation::find_lease_namespace(session, &installed_in)).await)
}

/// The namespace in which Drydock is installed.
async fn own_namespace(session: &Session) -> Result<String, Error> {
    Ok(match installation::service(session).await {
        Ok(Some((namespace, _))) => namespace,
        // Standalone mode (Drydock's server without a cluster) has no `APIService`, and may keep the history in `default`.
        Ok(None)
            if matches!(
                session.find::<ConfigMap>(Some("default"), CONFIG_MAP).await,
                Ok(Some(_))
            ) =>
        {
            "default".to_owned()
        }
        Err(error) if !error.is_forbidden() => return Err(error),
        _ => DEFAULT_NAMESPACE.to_owned(),
    })
}

/// Reads the history without waiting for the recorder, so the result may be some seconds behind the cluster.
async fn read(session: &Session, clock: &dyn Clock) -> Result<HistoryReading, Error> {
    Ok(read_in(session, &history_namespace(session).await?, clock)
        .await?
        .0)
}

/// Reads the history once the recorder has caught up with the time of this call, so that the report includes a drain that a
/// script has just run. Gives up waiting after a timeout, or if the recorder has stopped.
pub(crate) async fn read_current(session: &Session, clock: &dyn Clock) -> Result<HistoryReading, Error> {
    let (namespace, began) = (history_namespace(session).await?, Instant::now());
    let (mut called, mut has_seen_watermark) = (None, false);
    let mut wait = Poller::new(session, REPEAT)
        .strict_at_first()
        .give_up_when_unreachable();
    loop {
        let read = Box::pin(read_in(session, &namespace, clock));
        let Some((mut reading, has_watermark)) = wait.poll(read).await? else {
            continue;
        };
        // Remember that a watermark was seen, so that one failed read of the Lease does not end the wait early.
        has_seen_watermark |= has_watermark;
        // The recorder must be a full second past the time of the call, because the cluster's time comes from the `Date` header,
        // which has only whole seconds.
        let called = *called.get_or_insert(reading.now);
        reading.is_behind = reading.history.observed_until.duration_since(called).as_secs() < 1
            && (has_seen_watermark || began.elapsed() < USUAL_LAG);
        if !reading.is_behind || reading.has_stopped() || began.elapsed() >= RECORDER_TIMEOUT {
            return Ok(reading);
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Reads the history. Also returns whether the recorder's Lease has a watermark. An expired Lease counts, but one that an earlier
/// recorder left behind does not.
async fn read_in(
    session: &Session,
    namespace: &str,
    clock: &dyn Clock,
) -> Result<(HistoryReading, bool), Error> {
    let lease = session.find::<Lease>(Some(namespace), LEASE).await.ok().flatten();
    let (mut history, version) = stored_in(session, namespace).await?;
    let now = session.cluster_time(clock);
    // Ignore a Lease that was last renewed long before the history was written. An earlier recorder has left that Lease behind,
    // and the current one does not use it, for example because it runs without leader election.
    let lease = lease.filter(|lease| {
        let renewed = lease.spec.as_ref().and_then(|spec| spec.renew_time.as_ref());
        renewed.is_some_and(|at| history.observed_until.duration_since(at.0) < HEARTBEAT)
    });
    let watermark = lease.as_ref().and_then(watermark);
    if let Some(watermark) = watermark
        .as_ref()
        .filter(|one| Some(&one.resource_version) == version.as_ref())
    {
        history.observed_until = history.observed_until.max(watermark.until);
    }
    let reading = HistoryReading {
        is_lease_expired: matches!(
            ControllerLiveness::of(lease.as_ref(), &[], now),
            ControllerLiveness::Down(_)
        ),
        is_behind: false,
        now: now.max(history.observed_until),
        history,
    };
    Ok((reading, watermark.is_some()))
}

/// The last watermark that any holder of the Lease has published.
fn watermark(lease: &Lease) -> Option<Watermark> {
    serde_json::from_str(lease.annotations().get(WATERMARK_ANNOTATION)?).ok()
}

/// The history's record that Drydock's server has lost hooks or interceptors. `None` if the history records no such loss, or
/// cannot be read.
pub(crate) async fn store_loss(session: &Session) -> Option<StoreLoss> {
    history(session).await?.inventory.loss
}

/// The history, or `None` if it cannot be read, for example for lack of permission.
pub(crate) async fn history(session: &Session) -> Option<History> {
    history_in(session, &history_namespace(session).await.ok()?)
        .await
        .ok()
}

/// The history of the Drydock installation in this namespace.
pub(crate) async fn history_in(session: &Session, namespace: &str) -> Result<History, Error> {
    Ok(stored_in(session, namespace).await?.0)
}

/// Explains why the history's `ConfigMap` is missing. Takes the recorder's Lease as a sign that the `ConfigMap` once existed.
async fn why_missing(session: &Session, namespace: &str) -> String {
    let create = session.for_same_cluster(&format!(
        "kubectl create configmap {CONFIG_MAP} -n {}",
        shell::quoted(namespace)
    ));
    if let Ok(installed_in) = Box::pin(own_namespace(session)).await
        && installed_in != namespace
        && Box::pin(installation::find_lease_namespace(session, &installed_in)).await == namespace
    {
        return format!(
            "The controller's --leader-elect-resource-namespace moves it there, where the chart does not create it. Copy the Role \
             drydock-controller-history and its binding to that namespace, and run: {create}"
        );
    }
    let remedy = format!(
        "The controller has no permission to create it. Apply the chart or the manifests again, or run: {create}"
    );
    if matches!(session.find::<Lease>(Some(namespace), LEASE).await, Ok(Some(_)))
        || matches!(installation::service(session).await, Ok(Some(_)))
    {
        format!("It was deleted. {remedy}")
    } else {
        "Drydock is not installed there".to_owned()
    }
}

/// The history, and the resource version of its `ConfigMap`.
async fn stored_in(session: &Session, namespace: &str) -> Result<(History, Option<String>), Error> {
    let location = format!("the ConfigMap {namespace}/{CONFIG_MAP}");
    let Some(found) = session.find::<ConfigMap>(Some(namespace), CONFIG_MAP).await? else {
        let why = why_missing(session, namespace).await;
        return Err(Error::NotFound(format!(
            "there is no history of drains: {location} does not exist. {why}"
        )));
    };
    let history = History::from_data(found.data.as_ref()).map_err(|why| {
        let advice = match why {
            UnreadableHistory::Empty => format!(
                "No controller has written it, or somebody has just emptied it. See: {}",
                session.for_same_cluster(DOCTOR)
            ),
            UnreadableHistory::NewerVersion(_) => "Upgrade this plugin.".to_owned(),
            UnreadableHistory::Corrupted(_) => "The controller replaces it within a minute.".to_owned(),
        };
        Error::History(format!("{location} cannot be read, since {why}. {advice}"))
    })?;
    Ok((history, found.metadata.resource_version))
}

/// Prints what the history has recorded so far about a drain that has just ended. Prints nothing if the history cannot be read.
pub(crate) async fn epilogue(
    session: &Session,
    subject: ReportSubject,
    since: Option<Timestamp>,
    clock: &dyn Clock,
) {
    let Some(Ok(reading)) = within(EPILOGUE_TIMEOUT, Box::pin(read(session, clock))).await else {
        return;
    };
    let prefix = if matches!(subject, ReportSubject::Rollout(_)) {
        "nr"
    } else {
        "nm"
    };
    let command = session.for_same_cluster(&format!("kubectl drydock report {prefix}/{}", subject.name()));
    let scope = ReportScope {
        since: since.unwrap_or_default(),
        subject: Some(subject),
        namespace: None,
    };
    let mut lines = text::epilogue(&Report::new(&reading, &scope), Terminal::size().0);
    lines.push(format!("To see how workloads were affected:\n  {command}"));
    note(&lines.join("\n"));
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicI64, Ordering};

    use drydock_machinery::clock::ManualClock;
    use serde_json::{Value, json};

    use super::*;
    use crate::testing::mock;

    const NOW: i64 = 1_800_000_000;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(NOW + second).unwrap()
    }

    /// A cluster whose history was last written 30 s ago. The recorder's Lease is held by `holder`.
    ///
    /// `watermark` gets the number of earlier reads of the Lease. It returns the resource version and the time of the watermark
    /// that the recorder `a` has published.
    fn cluster(
        has_history: bool,
        holder: &'static str,
        watermark: fn(i64) -> Option<(&'static str, i64)>,
    ) -> Session {
        let reads = AtomicI64::new(0);
        mock::session(move |path| match path.rsplit('/').next() {
            Some(CONFIG_MAP) if has_history && path.contains(DEFAULT_NAMESPACE) => {
                let data = History::beginning(at(-30)).compact(at(0));
                (200, json!({"metadata": {"resourceVersion": "7"}, "data": data}))
            }
            Some(LEASE) => {
                let annotations = watermark(reads.fetch_add(1, Ordering::Relaxed)).map(|(version, until)| {
                    json!({WATERMARK_ANNOTATION: json!({"resourceVersion": version, "until": at(until)}).to_string()})
                });
                let spec = json!({"holderIdentity": holder, "leaseDurationSeconds": 15, "renewTime": format!("{:.6}", at(0))});
                (
                    200,
                    json!({"metadata": {"annotations": annotations}, "spec": spec}),
                )
            }
            _ => (404, json!({"code": 404, "message": "not found"})),
        })
    }

    async fn current(session: &Session) -> Result<Value, Error> {
        let reading = Box::pin(read_current(session, &ManualClock::new(at(0)))).await?;
        Ok(json!(of_reading(
            &reading,
            None,
            None,
            Some(SignedDuration::from_secs(10))
        )))
    }

    #[tokio::test(start_paused = true)]
    async fn a_report_waits_for_the_recorder_or_is_incomplete() {
        type Watermarks = fn(i64) -> Option<(&'static str, i64)>;
        let cases: [(Watermarks, bool, i64); 5] = [
            (|read| Some(("7", read - 3)), true, 1),
            (|_| Some(("7", -1)), false, -1),
            // The watermark is for another version of the `ConfigMap`, as when somebody has edited the history.
            (|read| Some(("6", read)), false, -30),
            // The watermark disappears after two reads, as when the Lease can no longer be read.
            (|read| (read < 2).then_some(("7", -1)), false, -30),
            // A recorder without leader election publishes no watermark.
            (|_| None, true, -30),
        ];
        for (watermark, is_complete, until) in cases {
            let report = current(&cluster(true, "a", watermark)).await.unwrap();
            assert_eq!(
                json!([report["isComplete"], report["recordedUntil"]]),
                json!([is_complete, at(until)])
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_recorder_is_waited_for_like_its_predecessor() {
        for holder in ["b", ""] {
            let report = current(&cluster(true, holder, |_| Some(("6", -99))))
                .await
                .unwrap();
            assert_eq!(report["isComplete"], false, "{holder}");
        }
    }

    #[tokio::test]
    async fn a_deleted_history_is_not_taken_for_a_missing_installation() {
        let error = current(&cluster(false, "a", |_| None))
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("It was deleted") && !error.contains("not installed"),
            "{error}"
        );
    }

    #[tokio::test]
    async fn the_history_is_read_from_the_namespace_of_a_moved_lease() {
        for has_history in [true, false] {
            let session = mock::session(move |path| {
                if path.ends_with("/pods") {
                    let container = json!({"name": "c", "args": ["--leader-elect-resource-namespace=moved"]});
                    (200, json!({"items": [{"spec": {"containers": [container]}}]}))
                } else if path.contains("/apiservices/") {
                    (
                        200,
                        json!({"spec": {"service": {"namespace": "ops", "name": "server"}}}),
                    )
                } else if has_history && path.contains("/moved/configmaps/") {
                    (200, json!({"data": History::beginning(at(-30)).compact(at(0))}))
                } else {
                    (404, json!({"code": 404, "message": "not found"}))
                }
            });
            let error = Box::pin(read(&session, &ManualClock::new(at(0))))
                .await
                .err()
                .map(|error| error.to_string());
            assert_eq!(error.is_none(), has_history, "{error:?}");
            if let Some(error) = error {
                assert!(
                    error.contains("drydock-history -n moved") && !error.contains("deleted"),
                    "{error}"
                );
            }
        }
    }
}
