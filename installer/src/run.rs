//! `run`: polls a handful of named objects, often while something is missing and rarely at rest.

use std::time::Duration;

use drydock_machinery::clock::{Clock, SystemClock};
use futures_util::future::join_all;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Namespace;
use kube::Resource;
use kube::runtime::events::{Event, EventType, Recorder};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::args::{Mode, RunFlags};
use crate::certificates::Rotation;
use crate::health::Health;
use crate::host::{self, Host};
use crate::registration::{self, Registration};
use crate::stand_in::StandIn;
use crate::{
    Error, INSTALLER, controller_upgrade, listener, node_labels, registered, uninstall, webhook_paths,
};

const BUSY_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// How long the stand-in answers after it has left its Service, until kube-apiserver and kube-proxy know.
const SHUTDOWN_DELAY: Duration = Duration::from_secs(2);
/// The limit of the events API.
const MAX_NOTE_BYTES: usize = 1024;

pub(crate) async fn run(host: &Host, flags: &RunFlags) -> Result<(), Error> {
    let mut terminate =
        signal(SignalKind::terminate()).map_err(|error| Error::System("handle SIGTERM", error))?;
    let socket = listener::listen(flags.health_port)
        .await
        .map_err(|error| Error::System("listen on --health-port", error))?;
    let (health, receiver) = watch::channel(Health {
        problems: vec!["starting".to_owned()],
        is_standing_in: false,
    });
    tokio::spawn(listener::serve(socket, None, move |request| {
        receiver.borrow().respond(request.uri.path())
    }));
    let stand_in = StandIn::start(host, flags).await?;
    tokio::select! {
        () = Box::pin(reconcile_for_ever(host, flags, &stand_in, &health)) => {}
        () = Box::pin(stand_in.keep_endpoint()) => {}
        () = Box::pin(node_labels::keep(host)) => {}
        _ = terminate.recv() => {}
    }
    let (left, ()) = tokio::join!(
        Box::pin(leave(host, flags, &stand_in, &health)),
        Box::pin(node_labels::last_pass(host))
    );
    left
}

async fn leave(
    host: &Host,
    flags: &RunFlags,
    stand_in: &StandIn<'_>,
    health: &watch::Sender<Health>,
) -> Result<(), Error> {
    // Deleting the namespace leaves the ClusterRole, and the APIServices would then block that very deletion.
    let namespace = host::get(&host.all::<Namespace>(), &host.namespace).await?;
    if namespace.is_some_and(|namespace| namespace.metadata.deletion_timestamp.is_some()) {
        return registered::unregister(host).await;
    }
    if !stand_in.leave().await {
        // The next installer may be of a release that does not know the stand-in, or none may come.
        return registration::hand_back(host, flags).await;
    }
    let is_standing_in = health.borrow().is_standing_in;
    if is_standing_in {
        tokio::time::sleep(SHUTDOWN_DELAY).await;
    }
    Ok(())
}

async fn reconcile_for_ever(
    host: &Host,
    flags: &RunFlags,
    stand_in: &StandIn<'_>,
    health: &watch::Sender<Health>,
) {
    let mut rotations = Rotation::all(flags);
    let mut registrations = Registration::all();
    let mut reported = Vec::new();
    let mut awaits_controller = true;
    let idle = rotations
        .iter()
        .map(Rotation::max_interval)
        .fold(IDLE_INTERVAL, Duration::min);
    loop {
        let now = SystemClock.now();
        let mut outcomes = join_all(rotations.iter_mut().map(|it| it.reconcile(host, now))).await;
        if flags.bridge {
            let issues_certificates = !matches!(flags.certificates, Mode::External);
            outcomes.push(webhook_paths::reconcile(host, issues_certificates).await);
        }
        let warning = stand_in.load_certificate().await.err();
        let can_stand_in = stand_in.can_serve();
        let versions = join_all(
            registrations
                .iter_mut()
                .map(|it| it.reconcile(host, flags, can_stand_in)),
        )
        .await;
        stand_in.observe(registrations.iter().any(|it| it.is_failing));
        if versions.iter().all(Result::is_ok) {
            outcomes.push(uninstall::finish_earlier(host).await);
        }
        if awaits_controller {
            let upgraded = controller_upgrade::check(host, now).await;
            awaits_controller = upgraded.is_err();
            outcomes.push(upgraded);
        }
        let errors: Vec<Error> = outcomes
            .into_iter()
            .chain(versions)
            .filter_map(Result::err)
            .collect();
        let before = health.send_replace(Health {
            problems: errors.iter().map(Error::to_string).collect(),
            is_standing_in: registrations.iter().any(|it| it.is_standing_in),
        });
        if errors.is_empty() && !before.problems.is_empty() {
            tracing::info!("Drydock's API is available");
        }
        reported = report(host, errors.iter().chain(&warning), &reported).await;
        match errors.len() {
            0 => tokio::time::sleep(idle).await,
            // A stuck rollout may last for days, and nothing else needs a pass every second meanwhile.
            1 if awaits_controller => {
                let upgraded = controller_upgrade::wait(host, BUSY_INTERVAL);
                tokio::time::timeout(idle, upgraded).await.ok();
            }
            _ => tokio::time::sleep(BUSY_INTERVAL).await,
        }
    }
}

/// Reports each problem that is not `known`, and returns the messages of all.
async fn report(host: &Host, errors: impl Iterator<Item = &Error>, known: &[String]) -> Vec<String> {
    let mut messages = Vec::new();
    for error in errors {
        let message = error.to_string();
        let is_new = !known.contains(&message) && !messages.contains(&message);
        messages.push(message.clone());
        if !is_new {
            continue;
        }
        if error.is_conflict() || matches!(error, Error::Waiting(_)) {
            tracing::info!("{message}");
        } else {
            tracing::warn!("{message}");
        }
        if let Some(reason) = error.event_reason()
            && let Err(error) = record_event(host, reason, message).await
        {
            tracing::warn!("{error}");
        }
    }
    messages
}

async fn record_event(host: &Host, reason: &str, mut note: String) -> Result<(), Error> {
    let Some(deployment) = host::get(&host.own::<Deployment>(), INSTALLER).await? else {
        return Ok(());
    };
    note.truncate(note.floor_char_boundary(MAX_NOTE_BYTES));
    let event = Event {
        type_: EventType::Warning,
        reason: reason.to_owned(),
        note: Some(note),
        action: "Reconcile".to_owned(),
        secondary: None,
    };
    // A shared recorder would merge events that differ only in their note.
    let recorder = Recorder::new(host.client.clone(), INSTALLER.into());
    host::call(
        "record an event".to_owned(),
        recorder.publish(&event, &deployment.object_ref(&())),
    )
    .await
}
