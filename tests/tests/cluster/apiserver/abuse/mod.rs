//! Behind kube-apiserver all users share a connection: what one of them does must not reach the others.
//!
//! `DRYDOCK_REFUSALS` sets how many requests are refused beside a watch; `make stress T=refusals` sends 100,000.

mod full_store;
mod strangers;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::abuse::{Abuser, Honest, Volume, heavy};
use drydock_tests::calls::Caller;
use drydock_tests::clients::Protocol;
use drydock_tests::cluster::Part;
use drydock_tests::cluster::pki::Validity;
use drydock_tests::environment::number;
use drydock_tests::load::{forget_peak, peak_bytes, resident_bytes};
use http::Method;
use serde_json::json;

use crate::fixture::{Cluster, ROOT, eviction_request, interceptor, uid};

/// Groups of a user with very many.
const GROUPS: usize = 1500;

/// Binds users to all rights on our kinds.
async fn grant(cluster: &Cluster, users: &[&str]) -> Result<()> {
    let rules = json!([{
        "apiGroups": ["coordination.k8s.io"], "verbs": ["*"],
        "resources": ["evictioninterceptors", "evictionrequests", "nodemaintenances"],
    }]);
    for user in users {
        cluster.grant("", user, &rules).await?;
    }
    Ok(())
}

/// A user who works, and one who abuses, both with all rights on our kinds and through kube-apiserver.
async fn users(cluster: &Cluster, name: &'static str) -> Result<(Honest, Abuser)> {
    let users = ["alice", "mallory"].map(|user| format!("{name}-{user}"));
    let [alice, mallory] = &users;
    grant(cluster, &[alice, mallory]).await?;
    let client = |name: &str| {
        let authority = &cluster.control_plane().pki().cluster;
        let credential = authority.client(name, None, Validity::Current)?;
        cluster.control_plane().raw_client(Some(&credential))
    };
    let collection = format!("{ROOT}/evictioninterceptors");
    let honest = Honest::new(Caller::new(client(alice)?), collection.clone(), move |round| {
        interceptor(&format!("{name}-{round}.example.com"), "abuse")
    });
    let abuser = Abuser::new(client(mallory)?.speaking(Protocol::Http2), collection);
    Ok((honest, abuser))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make test-all"]
async fn one_user_cannot_end_the_watches_of_others() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    let (honest, mallory) = users(&cluster, "abuse").await?;
    let volume = Volume {
        cancelled: 3000,
        refused: 3000,
        watches: 500,
        drops: 20,
        targets: 20,
        selectors: 20,
        heavy: 3,
    };
    let fared = Box::pin(honest.work_during(mallory.abuse(volume))).await?;
    eprintln!("{fared:?}");
    Ok(())
}

/// HTTP/2 libraries count streams that were refused, some for as long as a connection lives.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make test-all"]
async fn refusals_without_end_end_no_watch_of_others() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (honest, mallory) = users(&cluster, "refusals").await?;
    let volume = Volume {
        refused: number("DRYDOCK_REFUSALS", 2000)?,
        ..Volume::default()
    };
    let fared = Box::pin(honest.work_during(mallory.abuse(volume))).await?;
    eprintln!("{} refusals: {fared:?}", volume.refused);
    Ok(())
}

/// Requests that once cost a server hundreds of megabytes, through kube-apiserver and at our port: each gets its status in a small
/// response, and the server's memory grows little.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make test-all"]
async fn expensive_requests_get_small_responses_and_take_little_memory() -> Result<()> {
    /// The largest response, with 100 causes.
    const RESPONSE_BYTES: usize = 128 * 1024;
    /// How much one request may add to the resident memory.
    const GROWTH_BYTES: u64 = 100 << 20;
    let cluster = Cluster::exclusive().await?;
    // It would cancel the request that is patched.
    cluster.drydock.stop_part(Part::Controller).await?;
    let server = cluster
        .drydock
        .process_id(Part::ApiServer)
        .context("the server runs")?;
    let direct = cluster.direct_as(Some(&cluster.control_plane().pki().admin), Protocol::Http2)?;
    let mut faults = Vec::new();
    for (namespace, caller) in [("heavy-aggregated", cluster.host()?), ("heavy-direct", direct)] {
        cluster.namespace(namespace).await?;
        let existing = uid(0xab05, 1);
        cluster
            .create(eviction_request(namespace, "missing", &existing))
            .await?;
        for (call, status) in heavy::calls(namespace, &existing) {
            // kube-apiserver forwards only the paths of our groups.
            if namespace == "heavy-aggregated" && !call.path.starts_with("/apis/") {
                continue;
            }
            forget_peak(server)?;
            let before = resident_bytes(server)?;
            let media_type = call.content_type.unwrap_or("application/json");
            let response = caller
                .call(call.method, &call.path, media_type, call.body)
                .await?;
            let (length, growth) = (response.body.len(), peak_bytes(server)?.saturating_sub(before));
            let outcome = format!(
                "{:.120}: {} for {status}, {length} bytes, {} MiB more memory: {:.200}",
                response.what,
                response.status,
                growth >> 20,
                response.text()
            );
            eprintln!("{outcome}");
            if response.status != status || length > RESPONSE_BYTES || growth > GROWTH_BYTES {
                faults.push(outcome);
            }
        }
    }
    ensure!(faults.is_empty(), "{faults:#?}");
    Ok(())
}

#[tokio::test]
async fn a_user_with_very_many_groups_reads_and_watches() -> Result<()> {
    let cluster = Cluster::shared().await?;
    for protocol in [Protocol::Http1, Protocol::Http2] {
        let admin = cluster
            .control_plane()
            .raw_client(Some(&cluster.control_plane().pki().admin))?;
        let mut caller = Caller::new(admin.speaking(protocol)).with_header("Impersonate-User", "many")?;
        for number in 0..GROUPS {
            caller = caller.with_header("Impersonate-Group", &format!("groups-of-a-directory:{number}"))?;
        }
        let caller = caller.with_header("Impersonate-Group", "system:masters")?;
        let path = format!("{ROOT}/evictioninterceptors");
        caller.get(&path).await?.expect(200)?;

        // kube-apiserver sends an upgrade on a connection of its own, over HTTP/1.1.
        let upgrade = caller
            .with_header("Upgrade", "websocket")?
            .with_header("Connection", "Upgrade")?;
        if protocol == Protocol::Http1 {
            // A list is not upgraded: our server refuses it, and has read every line before.
            let response = upgrade.call(Method::GET, &path, "", "").await?;
            ensure!(response.status == 400, "{}: {}", response.status, response.text());
            ensure!(
                response.text().contains("protocol upgrades are not supported"),
                "{}",
                response.text()
            );
        }
    }
    Ok(())
}
