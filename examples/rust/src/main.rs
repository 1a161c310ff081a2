//! An interceptor that delays a pod's eviction until the pod has the annotation `example.com/backup: done`.

use std::time::Duration;

use drydock_client::interceptor::{self, BoxError, Turn};
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, Client, ResourceExt};
use tokio::time::{sleep, timeout};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt().init();
    let namespace = std::env::args()
        .nth(1)
        .ok_or("usage: backup-interceptor NAMESPACE")?;
    let client = Client::try_default().await?;
    let pods = Api::namespaced(client.clone(), &namespace);
    let requests = Api::namespaced(client, &namespace);
    let intercept = move |turn| wait_for_backup(pods.clone(), turn);
    Ok(interceptor::run(requests, "backup.example.com", intercept).await?)
}

/// Called for each pod that is to be evicted, and again after an error or a restart. Dropped on cancellation.
async fn wait_for_backup(pods: Api<Pod>, turn: Turn) -> Result<String, BoxError> {
    loop {
        let pod = timeout(Duration::from_secs(15), pods.get(turn.pod_name())).await??;
        let backup = pod.annotations().get("example.com/backup");
        if backup.is_some_and(|state| state == "done") {
            return Ok("The backup is done.".to_owned());
        }
        turn.progress("Waiting for the backup.");
        sleep(Duration::from_secs(1)).await;
    }
}
