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

use crate::args::RunFlags;
use crate::certificates::Rotation;
use crate::host::{self, Host};
use crate::registration::Registration;
use crate::{Error, INSTALLER, health, registered, uninstall};

const BUSY_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// The limit of the events API.
const MAX_NOTE_BYTES: usize = 1024;

pub(crate) async fn run(host: &Host, flags: &RunFlags) -> Result<(), Error> {
    let mut terminate =
        signal(SignalKind::terminate()).map_err(|error| Error::System("handle SIGTERM", error))?;
    let listener = health::listen(flags.health_port)
        .await
        .map_err(|error| Error::System("listen on --health-port", error))?;
    let (problems, receiver) = watch::channel(vec!["starting".to_owned()]);
    tokio::spawn(health::serve(listener, receiver));
    tokio::select! {
        () = Box::pin(reconcile_for_ever(host, flags, &problems)) => {}
        _ = terminate.recv() => {}
    }
    // Deleting the namespace leaves the ClusterRole, and the APIServices would then block that very deletion.
    let namespace = host::get(&host.all::<Namespace>(), &host.namespace).await?;
    if namespace.is_some_and(|namespace| namespace.metadata.deletion_timestamp.is_some()) {
        registered::unregister(host).await?;
    }
    Ok(())
}

async fn reconcile_for_ever(host: &Host, flags: &RunFlags, problems: &watch::Sender<Vec<String>>) {
    let mut rotations = Rotation::all(flags);
    let mut registrations = Registration::all();
    let idle = rotations
        .iter()
        .map(Rotation::max_interval)
        .fold(IDLE_INTERVAL, Duration::min);
    loop {
        let now = SystemClock.now();
        let mut outcomes = join_all(rotations.iter_mut().map(|it| it.reconcile(host, now))).await;
        let versions = join_all(registrations.iter_mut().map(|it| it.reconcile(host, flags))).await;
        if versions.iter().all(Result::is_ok) {
            outcomes.push(uninstall::finish_earlier(host).await);
        }
        let errors: Vec<Error> = outcomes
            .into_iter()
            .chain(versions)
            .filter_map(Result::err)
            .collect();
        report(host, &errors, problems).await;
        tokio::time::sleep(if errors.is_empty() { idle } else { BUSY_INTERVAL }).await;
    }
}

/// Sets readiness, and reports each problem when it appears.
async fn report(host: &Host, errors: &[Error], problems: &watch::Sender<Vec<String>>) {
    let mut known = problems.send_replace(errors.iter().map(Error::to_string).collect());
    if errors.is_empty() && !known.is_empty() {
        tracing::info!("Drydock's API is available");
    }
    for error in errors {
        let message = error.to_string();
        if known.contains(&message) {
            continue;
        }
        if error.is_conflict() || matches!(error, Error::Waiting(_)) {
            tracing::info!("{message}");
        } else {
            tracing::warn!("{message}");
        }
        if matches!(error, Error::Blocked(_))
            && let Err(error) = record_event(host, message.clone()).await
        {
            tracing::warn!("{error}");
        }
        known.push(message);
    }
}

async fn record_event(host: &Host, mut note: String) -> Result<(), Error> {
    let Some(deployment) = host::get(&host.own::<Deployment>(), INSTALLER).await? else {
        return Ok(());
    };
    note.truncate(note.floor_char_boundary(MAX_NOTE_BYTES));
    let event = Event {
        type_: EventType::Warning,
        reason: "InstallationBlocked".to_owned(),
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
