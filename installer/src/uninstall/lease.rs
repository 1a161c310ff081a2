//! Keeps every controller from leading until the store is purged, by taking its Lease without expiry.
//!
//! If the server is unavailable during an uninstall, the Lease stays, and the next installer does the purge. So a reinstall
//! on the retained volume resumes no drain.

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::api::{DeleteParams, Patch};
use serde_json::json;

use super::store;
use crate::host::{self, Host};
use crate::{CONTROLLER, Error};

const HOLDER: &str = "drydock-uninstall";

pub(super) async fn take(host: &Host, now: Timestamp) -> Result<(), Error> {
    let api = host.own::<Lease>();
    let fields = json!({ "spec": {
        "holderIdentity": HOLDER,
        "leaseDurationSeconds": i32::MAX,
        "acquireTime": MicroTime(now),
        "renewTime": MicroTime(now),
    } });
    match host::patch(&api, CONTROLLER, Patch::Merge(fields.clone())).await {
        Err(error) if error.is_not_found() => host::create(&api, CONTROLLER, fields).await,
        other => other,
    }
}

pub(super) async fn delete(host: &Host) -> Result<(), Error> {
    host::delete_with(&host.own::<Lease>(), CONTROLLER, &DeleteParams::default()).await
}

/// Deletes the Lease of the controller that writes the history. Nothing depends on that, so a failure is only logged.
pub(super) async fn delete_recorders(host: &Host) {
    let name = drydock_drain::history::LEASE;
    if let Err(error) = host::delete_with(&host.own::<Lease>(), name, &DeleteParams::default()).await {
        tracing::warn!("{error}");
    }
}

/// Does the purge that an earlier uninstall could not do, if there was one.
pub(crate) async fn finish_earlier(host: &Host) -> Result<(), Error> {
    let api = host.own::<Lease>();
    if let Some(lease) = host::get(&api, CONTROLLER).await?
        && let Some(spec) = &lease.spec
        && spec.holder_identity.as_deref() == Some(HOLDER)
        && let Some(MicroTime(uninstalled)) = spec.acquire_time
    {
        store::purge(host, uninstalled, |metadata| {
            store::is_left_over(metadata, uninstalled)
        })
        .await?;
        host::delete(&api, &lease).await?;
    }
    Ok(())
}
