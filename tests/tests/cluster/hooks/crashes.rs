//! kill -9 of the controller after each of its writes, while two members with a Job hook are evicted.

use std::collections::BTreeSet;
use std::sync::Mutex;

use anyhow::{Result, ensure};
use drydock_tests::cluster::Part;
use drydock_tests::lock;
use serde_json::{Value, json};

use super::app::{App, DB, members};
use crate::fixture::{Cluster, Fuse, is_terminating, is_true, pdb};

/// A controller that dies after the intent to evict writes it again, so the crash comes after the eviction that follows.
/// A Job is deleted again by each controller until its slot is freed, so only the first deletion counts. Likewise, each
/// controller renews a pod's entry in the PDB before it starts the Job.
fn is_write(request: &str) -> bool {
    static REPEATED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let line = request.lines().next().unwrap_or_default();
    let entry = request.split_once("disruptedPods");
    let pod = entry.and_then(|(_, entry)| entry.split('"').nth(2));
    let repeated = pod.or_else(|| line.starts_with("DELETE ").then_some(line));
    line.contains("/namespaces/hook-crash/")
        && !["GET ", "dryRun", "/events"]
            .iter()
            .any(|other| line.contains(other))
        && !request.contains("lastAttemptTime")
        && repeated.is_none_or(|write| lock(&REPEATED).insert(write.to_owned()))
}

fn revision(event: &Value) -> Option<u64> {
    event["object"]["metadata"]["resourceVersion"]
        .as_str()?
        .parse()
        .ok()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn each_member_gets_one_job_and_one_goes_at_a_time_with_a_crash_after_each_write() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    let mut app = App::new(&cluster, cluster.scope("hook-crash").await?).await?;
    let pods = app.deploy(members(2)).await?;
    // It would let both go.
    app.protect(pdb(DB, "maxUnavailable", 2), 2).await?;
    app.install_job("default-scheduler", json!({})).await?;
    cluster.drydock.stop_part(Part::Controller).await?;
    let fuse = Fuse::start(&cluster, is_write).await?;
    for pod in &pods {
        app.request_eviction(pod).await?;
    }
    let ends = async {
        // The highest ordinal goes first, and each step includes the start of a controller.
        for pod in pods.iter().rev() {
            let path = crate::fixture::request_of(pod);
            app.slow().becomes(&path, "Evicted").await?;
        }
        app.is_clean(0).await
    };
    let (mut ends, mut crashes) = (Box::pin(ends), 0);
    loop {
        fuse.allow(1);
        let _controller = cluster.controller(
            "hook-crash",
            &["--secure-port=0", "--leader-elect=false", &fuse.flag],
        )?;
        tokio::select! {
            () = fuse.blown() => crashes += 1,
            ended = &mut ends => break ended?,
        }
    }
    eprintln!("{crashes} crashes");
    // For each member: order, entry, slot, Forbid, Job, result, completion, eviction, Evicted, and the Job's deletion.
    ensure!(crashes >= 19, "the relay saw only {crashes} writes");

    assert_eq!(app.evictions(&pods, 1).await?.len(), 2);
    let (jobs, history) = (app.history("Job").await?, app.history("Pod").await?);
    assert_eq!(jobs.iter().filter(|event| event["type"] == "ADDED").count(), 2);
    for pod in &pods {
        let completed = jobs.iter().find(|event| {
            let job = &event["object"];
            is_true(job, "Complete")
                && job["metadata"]["annotations"]["evictionhook.coordination.k8s.io/pod"]
                    == pod["metadata"]["name"]
        });
        let evicted = history.iter().find(|event| {
            event["object"]["metadata"]["uid"] == pod["metadata"]["uid"] && is_terminating(&event["object"])
        });
        // Both kinds are in one etcd.
        let (completed, evicted) = (completed.and_then(revision), evicted.and_then(revision));
        ensure!(
            completed.is_some() && completed < evicted,
            "{completed:?}, {evicted:?}"
        );
    }
    let _controller = cluster.controller("hook-crash", &["--secure-port=0", "--leader-elect=false"])?;
    app.remove().await
}
