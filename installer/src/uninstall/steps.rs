//! What the steps of an uninstall share: waiting, and writing to many objects.

use std::time::Duration;

use drydock_connect::objects::Api;
use futures_util::{StreamExt, TryStreamExt, stream};
use k8s_openapi::NamespaceResourceScope;
use kube::ResourceExt;
use kube::api::{ListParams, Patch};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::Error;
use crate::host::{self, Host, Object};

const POLL: Duration = Duration::from_millis(500);
/// More than the pods' grace period. A pod on an unreachable node never goes.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(40);
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(20);
const CONCURRENT_WRITES: usize = 16;
/// How often an object is patched: once for each of its marks, and again while others write it.
const MAX_PATCHES: usize = 15;

/// Polls until `remaining` is empty. After the timeout it returns the last text or error.
pub(super) async fn wait(
    timeout: Duration,
    remaining: impl AsyncFn() -> Result<String, Error>,
) -> Option<String> {
    let started = Instant::now();
    loop {
        let text = remaining().await.unwrap_or_else(|error| error.to_string());
        if text.is_empty() {
            return None;
        }
        if started.elapsed() >= timeout {
            return Some(text);
        }
        sleep(POLL).await;
    }
}

/// Waits for any response of kube-apiserver. A `NetworkPolicy` can refuse a new pod's first calls, and the Job runs only once.
pub(super) async fn await_connection(host: &Host) -> Result<(), Error> {
    let started = Instant::now();
    loop {
        match host::call("reach kube-apiserver".to_owned(), host.client.apiserver_version()).await {
            Ok(_) | Err(Error::Api { code: Some(_), .. }) => return Ok(()),
            Err(error) if started.elapsed() >= CONNECTION_TIMEOUT => return Err(error),
            Err(_) => sleep(POLL).await,
        }
    }
}

/// Writes to several objects at a time, skipping those that are gone.
pub(super) async fn for_each<T>(
    items: &[T],
    write: impl AsyncFn(&T) -> Result<(), Error>,
) -> Result<(), Error> {
    stream::iter(items)
        .map(|item| write(item))
        .buffer_unordered(CONCURRENT_WRITES)
        .map(|outcome| host::found(outcome).map(drop))
        .try_collect()
        .await
}

/// Patches each selected object until it has no mark. One that cannot be patched does not stop the others.
pub(super) async fn undo<K: Object<Scope = NamespaceResourceScope>>(
    host: &Host,
    selector: ListParams,
    is_marked: fn(&K) -> bool,
    patch: impl AsyncFn(&K) -> Result<Value, Error>,
) -> Result<(), Error> {
    let restore = async |(namespace, name): (String, String)| {
        let api = Api::<K>::namespaced(host.client.clone(), &namespace);
        let what = format!("{} {namespace}/{name}", K::kind(&()));
        for _ in 0..MAX_PATCHES {
            let Some(object) = host::get(&api, &name).await?.filter(is_marked) else {
                tracing::info!("restored {what}");
                return Ok(());
            };
            match host::patch(&api, &name, Patch::Strategic(patch(&object).await?)).await {
                Err(error) if error.is_conflict() || error.is_not_found() => {}
                other => other?,
            }
        }
        Err(Error::Blocked(format!(
            "cannot restore {what}: it keeps changing. Repeat the uninstall"
        )))
    };
    let marked =
        |object: K| is_marked(&object).then(|| (object.namespace().unwrap_or_default(), object.name_any()));
    stream::iter(host::list_matching(&host.all(), selector, marked).await?)
        .map(|name| restore(name))
        .buffer_unordered(CONCURRENT_WRITES)
        .fold(Ok(()), async |first, outcome| first.and(outcome))
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_refused_connection_is_retried_and_then_reported_with_its_address() {
        drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
        // It is bound, and does not listen.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = socket.local_addr().unwrap().to_string();
        let cluster =
            serde_json::json!({"name": "", "cluster": {"server": format!("http://ann:secret@{address}")}});
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("clusters: [{cluster}]")).unwrap();
        let host = Host::connect(Some(file.path()), "ops").await.unwrap();
        let started = Instant::now();
        let error = await_connection(&host).await.unwrap_err().to_string();
        assert!(started.elapsed() >= CONNECTION_TIMEOUT);
        assert!(error.contains(&address) && !error.contains("secret"), "{error}");
    }
}
