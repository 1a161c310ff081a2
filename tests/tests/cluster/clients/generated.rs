//! Clients of generated code, for every kind: runs `tests/clients/go/typed`, whose clientset, apply configurations, informers and
//! listers come from the generators of Kubernetes.

use anyhow::Result;

use crate::fixture::{Cluster, ends_with_done, go_client};

#[tokio::test]
#[ignore = "needs Kubernetes' code generators: make test-all"]
async fn generated_go_clients_create_update_patch_apply_watch_and_delete() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let mut client = go_client("typed").await?;
    client
        .arg("-kubeconfig")
        .arg(cluster.control_plane().admin_kubeconfig())
        .args(["-prefix", "go-typed"]);
    ends_with_done(&mut client).await
}
