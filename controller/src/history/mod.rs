//! Records what drains did to workloads, in the `ConfigMap` that [`drydock_drain::history`] describes.
//!
//! ```text
//! pods, nodes, Services ──▶ observer (every replica) ──▶ recorder (holder of its Lease) ──▶ ConfigMap, Events, metrics
//! ```
//!
//! The history must report outages of drydock-apiserver, but the controller has no leader during a long outage. So the recorder
//! has a separate Lease, and needs only kube-apiserver. Every replica keeps its observations of the last two minutes, so that a
//! change of the Lease's holder leaves no gap. No drain waits for the recorder.

mod config_map;
mod drained_nodes;
mod interceptors;
mod leaving;
mod losses;
mod metrics;
mod observer;
mod owners;
mod recorder;
mod services;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use drydock_drain::history::{LEASE, Watermark};
use kube::Client;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

use self::observer::{Observer, TICK};
use self::recorder::{Recorder, annotation};
use crate::registry::Registry;
use crate::runtime::leader::{Election, ElectionTiming};
use crate::runtime::lease_fence::LeaseFence;

/// A controller replica that competes for the recorder's Lease.
#[derive(Debug)]
pub(crate) struct Candidate {
    namespace: String,
    identity: String,
    timing: ElectionTiming,
}

impl Candidate {
    /// A candidate for the Lease in this namespace.
    pub(crate) const fn new(namespace: String, identity: String, timing: ElectionTiming) -> Self {
        Self {
            namespace,
            identity,
            timing,
        }
    }
}

/// Starts the observer and the recorder.
///
/// Call it before the controllers register, so that the observer's pod handler runs first. The bridge (our eviction webhook)
/// remembers why it allowed an eviction, and the observer must read that reason before the bridge's own pod handler removes it.
///
/// The history is stored in `namespace` if the process has no service account. Without a `candidate`, this replica records
/// without an election.
pub(crate) fn register(registry: &mut Registry, namespace: String, candidate: Option<Candidate>) {
    let namespace = registry.own_namespace.clone().unwrap_or(namespace);
    let observer = Observer::register(registry, namespace);
    let (host, ticking) = (registry.unfenced.host.clone(), Arc::clone(&observer));
    registry.in_background(|cancel| async move {
        while cancel
            .run_until_cancelled(tokio::time::sleep(TICK))
            .await
            .is_some()
        {
            ticking.tick(false);
        }
    });
    registry.in_background(|cancel| {
        let run = async move {
            while !cancel.is_cancelled() {
                Box::pin(serve_term(&observer, &host, candidate.as_ref(), &cancel)).await;
            }
        };
        run.instrument(tracing::info_span!("recorder"))
    });
}

/// Waits for the recorder's Lease, and records until the Lease is lost or this replica's watch of pods or nodes is unavailable.
async fn serve_term(
    observer: &Observer,
    host: &Client,
    candidate: Option<&Candidate>,
    cancel: &CancellationToken,
) {
    while observer.why_cannot_record().is_some() {
        if cancel
            .run_until_cancelled(tokio::time::sleep(TICK / 4))
            .await
            .is_none()
        {
            return;
        }
    }
    let Some(Candidate {
        namespace,
        identity,
        timing,
    }) = candidate
    else {
        return Recorder::new(observer, host)
            .run(&LeaseFence::open(), cancel)
            .await;
    };
    let (clock, fence) = (
        Arc::clone(&observer.context.clock),
        Arc::new(LeaseFence::closed()),
    );
    let election = Election::new(
        host.clone(),
        namespace,
        identity.clone(),
        *timing,
        clock,
        Arc::clone(&fence),
    );
    let (annotations, latest) = watch::channel(annotation(&Watermark::default()));
    let mut election = election.named(LEASE).with_annotations(latest);
    if !election.acquire(|| observer.why_cannot_record(), cancel).await {
        return;
    }
    let term = cancel.child_token();
    let recording = async {
        let recorder = Recorder::new(observer, host).with_watermark(annotations);
        recorder.run(&fence, &term).await;
        term.cancel();
    };
    let renewing = async {
        election.renew_until_lost(&term).await;
        term.cancel();
    };
    tokio::join!(recording, renewing);
    election.release().await;
}
