//! Takes back the hand-overs of HTTP hooks. The controller sends their DELETE calls, so this comes before it is stopped.

use std::time::Duration;

use drydock_client::evictionhook::{EvictionHook, Phase, Slot};
use drydock_client::evictionrequest::EvictionRequest;
use drydock_drain::hooks;

use super::steps::{for_each, wait};
use super::store;
use crate::Error;
use crate::host::{self, Host};

/// With the other waits of an uninstall, it stays within the deadline of its Job.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How many pods a warning names.
const MAX_NAMED: usize = 10;

/// Whether the pod was called, and gets DELETE if its eviction is canceled.
fn is_handed_over(slot: &Slot) -> bool {
    slot.http.is_some() && slot.phase != Phase::Replacing
}

/// Cancels the evictions, and waits until the controller has told the pods. It never fails an uninstall.
pub(super) async fn take_back(host: &Host) {
    // A server that is down leaves nothing to wait for.
    let Ok(calling) = host::list(&host.all(), |hook: EvictionHook| {
        let may_call = hook.spec.http.is_some() || hooks::slots(&hook).iter().any(is_handed_over);
        may_call.then_some(())
    })
    .await
    else {
        return;
    };
    if calling.is_empty() {
        return;
    }
    let remaining = wait(TIMEOUT, async || {
        cancel_evictions(host).await?;
        let pods = handed_over(host).await?;
        Ok(pods.into_iter().take(MAX_NAMED).collect::<Vec<_>>().join(", "))
    });
    if let Some(remaining) = Box::pin(remaining).await {
        tracing::warn!(
            "continuing although pods may stay handed over, without the DELETE of their hook: {remaining}"
        );
    }
}

/// A forced uninstall finds drains in progress, which would request the evictions again.
async fn cancel_evictions(host: &Host) -> Result<(), Error> {
    let activity = store::activity(host).await?;
    store::cancel(host, &activity.rollouts).await?;
    store::complete(host, &activity.completable()).await?;
    let cancelable = |request: EvictionRequest| {
        let is_over = request.is_finished() || request.metadata.deletion_timestamp.is_some();
        (!is_over && !request.is_cancellation_forbidden()).then_some(request)
    };
    let requests = host::list(&host.all(), cancelable).await?;
    for_each(&requests, async |request| {
        host::delete(&host.of(request), request).await
    })
    .await
}

/// The pods that still wait for DELETE, as `NAMESPACE/NAME`.
async fn handed_over(host: &Host) -> Result<Vec<String>, Error> {
    let pods = |hook: EvictionHook| {
        let slots = hooks::slots(&hook).iter().filter(|slot| is_handed_over(slot));
        Some(
            slots
                .map(|slot| format!("{}/{}", hooks::namespace(&hook), slot.pod))
                .collect::<Vec<_>>(),
        )
    };
    Ok(host::list(&host.all(), pods).await?.concat())
}
