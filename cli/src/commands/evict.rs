//! `evict`: adds the plugin as a requester to each pod's EvictionRequest ("request"), or withdraws that requester.

use std::time::Duration;

use drydock_analysis::explain::{Explanation, PodEvictionState, why_not_cancelable};
use drydock_client::evictionrequest::{EvictionRequest, EvictionRequestStatus};
use drydock_client::requester::Requester;
use drydock_connect::objects::{Api, repairing_client};
use drydock_drain::pods::pod_fields;
use drydock_machinery::clock::Clock;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::args::{EvictFlags, Format, pod_name};
use crate::cluster::explain::{explain_one, one_line};
use crate::cluster::installation;
use crate::connection::api::Session;
use crate::connection::concurrent::{each, try_flat};
use crate::error::Error;
use crate::output::{list, print, print_as};
use crate::terminal::Terminal;
use crate::views::explanation::render;
use crate::wait::Poller;
use crate::wait::frame::Frame;
use crate::wait::interrupt::within;
use crate::wait::poll_pause::PollPause;

/// The plugin's name as a requester in an EvictionRequest.
pub(crate) const REQUESTER: &str = "kubectl.drydock";
/// The poll interval of `--wait`.
const INTERVAL: Duration = Duration::from_secs(1);

/// A pod that the command line names. Its UID is also the name of its request.
struct PodToEvict {
    name: String,
    uid: String,
}

pub(super) async fn run(session: &Session, flags: &EvictFlags, clock: &dyn Clock) -> Result<(), Error> {
    let namespace = session.namespace();
    let mut requested = Vec::new();
    let mut objects = Vec::new();
    let names = || flags.pods.iter().map(|name| pod_name(name));
    let pods = each(names(), |name| session.get::<Pod>(Some(namespace), name)).await;
    // Write one request at a time, so that no further pod is evicted after the first failure.
    for (name, pod) in names().zip(pods) {
        let pod = pod?;
        let uid = pod_fields::uid(&pod).to_owned();
        objects.push(Box::pin(change_request(session, &pod, flags.withdraw)).await?);
        requested.push(PodToEvict {
            name: name.to_owned(),
            uid,
        });
    }
    if !print_as(flags.output, &list(objects))? {
        for one in &requested {
            let done = if flags.withdraw { "withdrawn" } else { "requested" };
            print(&format!(
                "evictionrequest/{} {done} for pod/{}\n",
                one.uid, one.name
            ))?;
        }
    }
    if !flags.wait.wait {
        return Ok(());
    }
    let is_quiet = flags.output == Some(Format::Name);
    match within(
        flags.wait.timeout,
        Box::pin(wait(session, &requested, is_quiet, clock)),
    )
    .await
    {
        Some(result) => result,
        None => Err(Error::TimedOut(format!(
            "some pods are not evicted after {} s; their evictions continue. See: {}",
            flags.wait.timeout.as_secs(),
            session.for_same_cluster(&format!("kubectl drydock explain POD -n {namespace}"))
        ))),
    }
}

/// Adds the plugin as a requester to the pod's request, which is created if necessary, or withdraws the plugin. Returns the
/// request.
async fn change_request(session: &Session, pod: &Pod, withdraws: bool) -> Result<Value, Error> {
    let (namespace, uid) = (Some(session.namespace()), pod_fields::uid(pod));
    let requester = Requester::new(repairing_client(session.client()), REQUESTER);
    let (error, what) = if withdraws {
        match requester.withdraw(&session.get(namespace, uid).await?).await {
            Ok(()) => return session.get_as::<EvictionRequest, _>(namespace, uid).await,
            Err(error) => (Error::from(error), "cannot be withdrawn now"),
        }
    } else {
        match requester.request(pod).await {
            Ok(request) => return Ok(json!(request)),
            Err(error) => (
                Error::from(error),
                "is already in progress, and no requester can be added now",
            ),
        }
    };
    // The server's rejection only names fields, so look up why the request cannot change.
    if matches!(error, Error::Refused(_))
        && let Ok(request) = session.get::<EvictionRequest>(namespace, uid).await
        && let Some(why) = request.status.as_ref().and_then(why_not_cancelable)
    {
        return Err(Error::Refused(format!(
            "the eviction of pod/{} {what}. {why}",
            pod_fields::name(pod)
        )));
    }
    Err(error)
}

/// Waits until all pods are evicted. Fails if one of the evictions is canceled.
async fn wait(
    session: &Session,
    requested: &[PodToEvict],
    is_quiet: bool,
    clock: &dyn Clock,
) -> Result<(), Error> {
    let terminal = Terminal::detect();
    let mut frame = Frame::default();
    let mut before: Vec<String> = Vec::new();
    let mut pause = PollPause::new(Api::namespaced(session.client(), session.namespace()));
    // If the wait gives up, suggest `explain` to resume it. Repeating `evict` would evict a replacement pod of the same name.
    let commands = requested.iter().map(|one| {
        let namespace = session.namespace();
        session.for_same_cluster(&format!(
            "kubectl drydock explain er/{} -n {namespace} --watch",
            one.uid
        ))
    });
    let commands = commands.collect::<Vec<_>>().join("\n  ");
    let mut wait = Poller::new(
        session,
        format!("The evictions continue. To follow them:\n  {commands}"),
    );
    loop {
        let Some(explanations) = wait
            .poll(Box::pin(explain_all(session, requested, clock)))
            .await?
        else {
            if wait.has_printed() {
                frame = Frame::default();
            }
            continue;
        };
        let now = clock.now();
        if terminal.is_live && !is_quiet {
            let (columns, rows) = Terminal::size();
            let lines: Vec<String> = explanations
                .iter()
                .flat_map(|one| {
                    let text = render(one, now, columns, terminal.colour);
                    text.lines().map(str::to_owned).collect::<Vec<_>>()
                })
                .take(rows.saturating_sub(1).max(3))
                .collect();
            frame.draw(&lines)?;
        } else {
            let lines: Vec<String> = explanations.iter().map(one_line).collect();
            for line in lines.iter().filter(|line| !is_quiet && !before.contains(line)) {
                print(&format!("{} {line}\n", now.strftime("%H:%M:%S")))?;
            }
            before = lines;
        }
        if let Some(canceled) = explanations
            .iter()
            .find(|one| one.state == PodEvictionState::Canceled)
        {
            return Err(Error::Ended(format!(
                "the eviction was canceled: {}",
                one_line(canceled)
            )));
        }
        let Some(awaited) = explanations
            .iter()
            .find(|one| one.state != PodEvictionState::Evicted)
        else {
            return Ok(());
        };
        let is_finished = |one: &EvictionRequest| one.status.iter().any(EvictionRequestStatus::is_finished);
        pause
            .until(
                awaited.request.as_deref().unwrap_or_default(),
                is_finished,
                INTERVAL,
            )
            .await;
    }
}

/// Explains each pod whose Pod or request still exists. If both are gone, the eviction is done.
async fn explain_all(
    session: &Session,
    requested: &[PodToEvict],
    clock: &dyn Clock,
) -> Result<Vec<Explanation>, Error> {
    let controller = installation::controller(session, clock).await;
    try_flat(requested, |one| {
        explain_one(
            session,
            session.namespace(),
            &one.name,
            &one.uid,
            &controller,
            clock,
        )
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn the_requester_has_a_valid_name() {
        let allowed = drydock_machinery::names::AllowedNames::default();
        let path = drydock_machinery::field_error::FieldPath::new("name");
        assert!(
            allowed.validate(&path, REQUESTER).is_empty(),
            "the server accepts the name"
        );
        assert_eq!((pod_name("pod/a"), pod_name("a")), ("a", "a"));
    }

    #[tokio::test]
    async fn a_rejection_during_the_job_of_a_hook_says_what_follows() {
        let pod = crate::connection::api::typed(
            json!({"metadata": {"namespace": "default", "name": "db", "uid": "u"}}),
        )
        .unwrap();
        for (policy, words) in [("Forbid", "Job cannot be canceled"), ("Allow", "spec is invalid")] {
            let session = crate::testing::mock::session_with_bodies(move |_, body| {
                if !body.is_null() {
                    return (422, json!({"code": 422, "message": "spec is invalid"}));
                }
                let running = json!({"type": "HookJobRunning", "status": "True", "reason": "", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
                let status = json!({"evictionRequestCancellationPolicy": policy, "conditions": [running]});
                (
                    200,
                    json!({"metadata": {"namespace": "default", "name": "u"}, "status": status}),
                )
            });
            for withdraws in [true, false] {
                let error = Box::pin(change_request(&session, &pod, withdraws))
                    .await
                    .unwrap_err();
                assert_matches!(&error, Error::Refused(text) if text.contains(words), "{error}");
            }
        }
    }
}
