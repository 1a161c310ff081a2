//! kill -9 of the controller after the first write of a surge, after the second of another, and so on.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, Ordering};

use anyhow::{Context as _, Result, ensure};
use drydock_tests::cluster::{Lifetime, Part, Ports, Process};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use super::controller::{controller, exclusive};
use super::workload::{Workload, web};
use crate::fixture::TIMEOUT;

/// Lets a number of writes through, and withholds the response to the last one.
#[derive(Default)]
struct Fuse {
    writes_left: AtomicIsize,
    blown: Notify,
}

impl Fuse {
    async fn relay(self: Arc<Self>, mut client: TcpStream, mut server: TcpStream) -> Result<()> {
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let (mut up, mut down, mut is_last) = (vec![0; 65_536], vec![0; 65_536], false);
        loop {
            tokio::select! {
                read = client.read(&mut up) => {
                    // The controller may hang up first, when its watch has already shown the write.
                    if is_last && !read.as_ref().is_ok_and(|count| *count > 0) {
                        self.blown.notify_one();
                        return Ok(());
                    }
                    let bytes = &up[..read?];
                    ensure!(!bytes.is_empty());
                    let is_write = ["PATCH /api/v1", "PATCH /apis/coordination.k8s.io/v1alpha3", "POST /api/v1"]
                        .iter()
                        .any(|start| bytes.starts_with(format!("{start}/namespaces/crash-").as_bytes()));
                    if is_write {
                        let left = self.writes_left.fetch_sub(1, Ordering::SeqCst);
                        ensure!(left > 0);
                        is_last = left == 1;
                    }
                    server.write_all(bytes).await?;
                }
                read = server.read(&mut down) => {
                    if is_last {
                        self.blown.notify_one();
                        return Ok(());
                    }
                    let bytes = &down[..read?];
                    ensure!(!bytes.is_empty());
                    client.write_all(bytes).await?;
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn a_surge_survives_a_crash_after_each_write() -> Result<()> {
    let cluster = exclusive().await?;
    let plane = cluster.control_plane();
    // Behind kubectl proxy, the controller's calls are plain HTTP.
    let address = Ports::reserve(1)?.take()?;
    let mut command = Command::new(plane.admin().binary);
    command
        .args(["proxy", &format!("--port={}", address.port()), "--kubeconfig"])
        .arg(cluster.drydock.kubeconfig(Part::Controller));
    let mut proxy = Process::spawn(command, "proxy", plane.folder().path(), Lifetime::WithParent)?;
    proxy
        .ready(TIMEOUT, async || Ok(TcpStream::connect(address).await.is_ok()))
        .await?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let kubeconfig = json!({
        "clusters": [{"name": "fuse", "cluster": {"server": format!("http://{}", listener.local_addr()?)}}],
        "contexts": [{"name": "fuse", "context": {"cluster": "fuse"}}],
        "current-context": "fuse",
    });
    let flag = format!(
        "--kubeconfig={}",
        plane
            .folder()
            .write("fuse.kubeconfig", kubeconfig.to_string())?
            .display()
    );
    let fuse = Arc::new(Fuse::default());
    let shared = Arc::clone(&fuse);
    tokio::spawn(async move {
        while let (Ok((client, _)), Ok(server)) = (listener.accept().await, TcpStream::connect(address).await)
        {
            tokio::spawn(Arc::clone(&shared).relay(client, server));
        }
    });

    let mut running = controller(&cluster, &[&flag])?;
    for writes in 1..40 {
        let app = Workload::new(plane, &format!("crash-{writes}")).await?;
        let pod = app.deploy(web("Deployment", 1)).await?.remove(0);
        fuse.writes_left.store(writes, Ordering::SeqCst);
        app.request_eviction(&pod).await?;
        tokio::select! {
            () = fuse.blown.notified() => drop(running),
            evicted = app.evicted(&pod, "Replaced") => {
                evicted?;
                // Order, fence, release, completion, intent, eviction and Evicted.
                ensure!(writes >= 7, "the relay saw only {writes} writes");
                return app.ends(1, 1..=2).await;
            }
        }
        fuse.writes_left.store(isize::MAX, Ordering::SeqCst);
        running = controller(&cluster, &[&flag])?;
        let name = app.name.clone();
        app.evicted(&pod, "Replaced").await.context(name.clone())?;
        app.ends(1, 1..=2).await.context(name)?;
    }
    anyhow::bail!("a surge takes too many writes")
}
