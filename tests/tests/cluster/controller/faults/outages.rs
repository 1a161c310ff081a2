//! Parts that are stopped or cut off for longer, and a store that is emptied.

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{Component, Gate, Part};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::drain::Drain;
use super::supervisor::Supervisor;
use crate::fixture::{
    Build as _, TIMEOUT, is_cordoned, is_terminating, path, path_of, pdb, record, request_of, signal, texts,
};

/// Nobody computes a new PDB then: its pods stay, and the maintenance says why.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn a_new_pdb_holds_its_pods_while_kube_controller_manager_is_stopped() -> Result<()> {
    let cluster = Supervisor::take().await?;
    let drain = Drain::prepare(&cluster, "no-manager").await?;
    drain.add_pods(2, |_| false).await?;
    drain.scope.ready_pods(2).await?;
    let manager = cluster.control_plane().process_id(Component::ControllerManager);
    signal(manager, Signal::STOP)?;
    let blocked = async {
        drain
            .scope
            .create(pdb("web", "maxUnavailable", 1).named("hold"))
            .await?;
        drain.start().await?;
        let names_the_pdb = |it: &Value| {
            let blockers = &it["status"]["blockers"];
            texts(blockers, "/reason") == ["BudgetNotObserved"; 2]
                && texts(blockers, "/message").iter().all(|it| it.contains("hold"))
        };
        cluster.until(&drain.maintenance, names_the_pdb).await
    }
    .await;
    signal(manager, Signal::CONT)?;
    blocked?;
    cluster
        .delete(&drain.scope.path("PodDisruptionBudget", "hold"))
        .await?;
    drain.is_drained().await?;
    drain.every_eviction_was_requested().await?;
    drain.ends_exactly().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn a_controller_whose_packets_are_lost_writes_nothing_once_another_one_leads() -> Result<()> {
    let cluster = Supervisor::take().await?;
    let plane = cluster.control_plane();
    let drain = Drain::prepare(&cluster, "cut-off").await?;
    let gate = Gate::start(plane.apiserver_address()).await?;
    let kubeconfig = std::fs::read_to_string(cluster.drydock.kubeconfig(Part::Controller))?;
    let kubeconfig = kubeconfig.replace(
        &plane.apiserver_address().to_string(),
        &gate.address().to_string(),
    );
    let kubeconfig = plane.folder().write("behind-the-gate.kubeconfig", kubeconfig)?;
    let first = cluster.start_controller(
        "behind-the-gate",
        &[&format!("--kubeconfig={}", kubeconfig.display())],
    )?;
    cluster.leads("behind-the-gate").await?;
    let second = cluster.start_controller("beside-the-gate", &[])?;

    gate.close();
    let pod = drain.add_pods(1, |_| false).await?.remove(0);
    drain.scope.request_eviction(&pod).await?;
    cluster.leads("beside-the-gate").await?;
    cluster.becomes(&request_of(&pod), "Evicted").await?;
    gate.open();
    let log = first.log().to_owned();
    let end = first.ended(TIMEOUT).await?;
    ensure!(!end.success(), "the first has ended with {end}");
    let log = std::fs::read_to_string(&log).context("the log of the first")?;
    ensure!(log.contains("leadership was lost"), "{log}");
    let evictions = drain.evictions()?;
    ensure!(
        evictions
            .get("pod-0")
            .is_some_and(|posted| posted.accepted.len() == 1),
        "{evictions:?}"
    );
    let events = cluster.get(&drain.scope.path("Event", "")).await?;
    ensure!(!events.to_string().contains("behind-the-gate_"), "{events}");
    cluster.leads("beside-the-gate").await?;
    second.terminate(TIMEOUT).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn a_leader_without_permissions_gives_up_the_lease_until_it_has_them_again() -> Result<()> {
    let cluster = Supervisor::take().await?;
    let start = || cluster.start_controller("without-permissions", &["--watch-failure-deadline=3s"]);
    let first = start()?;
    cluster.leads("without-permissions").await?;
    let binding = path("ClusterRoleBinding", "", "drydock-controller");
    let subjects = cluster.get(&binding).await?["subjects"].take();
    cluster.patch(&binding, json!({"subjects": []})).await?;
    // Watches that are open stay open, so those of our kinds are ended with the server.
    cluster.drydock.kill_part(Part::ApiServer);
    cluster.drydock.start_part(Part::ApiServer).await?;
    let log = first.log().to_owned();
    let end = first.ended(TIMEOUT).await?;
    ensure!(!end.success(), "it has ended with {end}");
    let text = std::fs::read_to_string(&log).context("its log")?;
    ensure!(
        text.contains("so the lease was given up") && text.contains("forbidden"),
        "{text}"
    );
    ensure!(cluster.leader().await?.is_empty(), "the lease was not given up");

    let second = start()?;
    eventually("the second to be refused", TIMEOUT, async || {
        let later = std::fs::read_to_string(&log)?;
        Ok(later[text.len()..].contains("forbidden").then_some(()))
    })
    .await?;
    ensure!(cluster.leader().await?.is_empty(), "it leads without permissions");
    cluster.patch(&binding, json!({"subjects": subjects})).await?;
    cluster.leads("without-permissions").await?;
    second.terminate(TIMEOUT).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn nodes_stay_cordoned_with_an_event_when_the_store_is_emptied_in_mid_drain() -> Result<()> {
    let cluster = Supervisor::take().await?;
    let drain = Drain::prepare(&cluster, "emptied").await?;
    let pods = drain.add_pods(2, |_| true).await?;
    drain.start().await?;
    drain.is_held().await?;
    cluster.drydock.kill_part(Part::ApiServer);
    std::fs::remove_dir_all(cluster.drydock.data_dir()).context("empty the store")?;
    cluster.drydock.start_part(Part::ApiServer).await?;
    cluster.drydock.available().await?;

    for (node, pod) in drain.nodes.iter().zip(&pods) {
        let held = cluster
            .until(&path("Node", "", node), |it| {
                record(it)["vanished"] == json!(["emptied"])
            })
            .await?;
        cluster.event(node, "MaintenanceVanished").await?;
        ensure!(is_cordoned(&held), "{held}");
        ensure!(!is_terminating(&cluster.get(&path_of(pod)).await?));
    }
    // A maintenance of the same name takes over, and its nodes come back as they were before the first one.
    drain.start().await?;
    cluster
        .until(&drain.scope.path("EvictionRequest", ""), |list| {
            list["items"][1].is_object()
        })
        .await?;
    drain.is_held().await?;
    drain.ends_exactly().await?;
    for request in drain.ended_requests().await? {
        ensure!(
            request.canceled_at.is_some() && request.intent.is_none(),
            "{request:?}"
        );
    }
    Ok(())
}
