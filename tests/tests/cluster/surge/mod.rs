//! The workload interceptors against the real controller manager, with the shipped roles. They have a control plane of their
//! own, since they run with `--surge=all`, cordon every node and kill the controller.

mod crashes;
mod deployments;
mod others;
mod scene;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::cluster::{ControlPlane, Drydock, Lifetime, NAMESPACE, Options, Part, Process};
use futures_util::future::try_join_all;
use serde_json::json;

pub(crate) use self::others::Changes;
use self::scene::{NODE, Scene};

/// Runs scenes concurrently, each in a namespace named after its function.
macro_rules! scenes {
    ($plane:expr; $($module:ident::$name:ident),* $(,)?) => {
        try_join_all([$(futures_util::FutureExt::boxed_local(async {
            let name = stringify!($name).replace('_', "-");
            $module::$name(Scene::new($plane, &name).await?).await.context(name)
        })),*])
    };
}

/// Starts a controller that needs no Lease. Dropping it kills it.
fn controller(drydock: &Drydock<'_>, flags: &[&str]) -> Result<Process> {
    let mut command = drydock.command_of(Part::Controller);
    command
        .args(["--secure-port=0", "--leader-elect=false", "--surge=all"])
        .args(flags);
    Process::spawn(
        command,
        "surge-controller",
        drydock.control_plane().folder().path(),
        Lifetime::WithParent,
    )
}

/// Runs a test on a cluster with one node and no controller.
async fn with_cluster(test: impl AsyncFnOnce(&Drydock<'_>) -> Result<()>) -> Result<()> {
    let options = Options {
        apiserver_flags: vec!["--enable-admission-plugins=OwnerReferencesPermissionEnforcement".to_owned()],
        ..Options::default()
    };
    let plane = &ControlPlane::start(options).await?;
    let drydock = Drydock::start(plane).await?;
    let lease = plane
        .admin()
        .ok(&["get", "lease", "drydock-controller", "-n", NAMESPACE, "-oyaml"])
        .await?;
    ensure!(lease.contains("surge-mode: annotated"), "{lease}");
    drydock.stop_part(Part::Controller).await?;
    plane.add_node(NODE, &[]).await?;
    Box::pin(test(&drydock)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_are_replaced_first_and_nothing_is_left_behind() -> Result<()> {
    with_cluster(all_scenes).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn a_surge_survives_a_crash_after_each_write_and_reports_a_long_wait() -> Result<()> {
    with_cluster(async |drydock| {
        crashes::after_each_write(drydock).await?;
        let _running = controller(drydock, &[])?;
        scenes!(drydock.control_plane(); deployments::blocked)
            .await
            .map(drop)
    })
    .await
}

async fn all_scenes(drydock: &Drydock<'_>) -> Result<()> {
    let plane = drydock.control_plane();
    let running = controller(drydock, &[])?;
    scenes!(plane; deployments::no_node_left).await?;
    scenes!(plane;
        deployments::drain, deployments::budget, deployments::cancellation, deployments::rollout, deployments::scale_up,
        deployments::scale_down, deployments::scale_to_zero, deployments::deletion, deployments::autoscaler_and_reapply,
        deployments::full_quota, deployments::no_room, deployments::never_ready, deployments::closed_budget,
        deployments::exclusive_claim, deployments::invalid_annotations, deployments::forged_record,
        deployments::removed_owner, deployments::no_matching_node, deployments::slow_termination,
        others::stateful_set, others::autoscaler, others::replica_set,
    )
    .await?;
    let changes = Changes::make(plane).await?;
    drop(running);
    changes.cancel().await?;
    let running = controller(drydock, &["--surge=off"])?;
    changes.are_undone().await.context("--surge=off")?;
    drop(running);

    Box::pin(missing_permissions(drydock)).await
}

async fn missing_permissions(drydock: &Drydock<'_>) -> Result<()> {
    let plane = drydock.control_plane();
    let admin = plane.admin();
    admin
        .ok(&["delete", "clusterrolebinding", "drydock-controller-bridge"])
        .await?;
    for (verb, resource, verbs) in [
        ("patch", "pods", json!(["list", "watch"])),
        ("watch", "deployments", json!(["get"])),
    ] {
        let rules = json!({"rules": [{"apiGroups": ["apps"], "resources": ["*"], "verbs": verbs}]});
        admin
            .ok(&[
                "patch",
                "clusterrole",
                "drydock-controller-surge",
                "-p",
                &rules.to_string(),
            ])
            .await?;
        let scene = Scene::new(plane, &format!("cannot-{verb}")).await?;
        scene.is_denied(verb, resource).await?;
        let pod = scene.deploy(1, |_| {}).await?.remove(0);
        let _running = controller(drydock, &[])?;
        scene.request(&pod).await?;
        scene.evicted(&pod, "").await?;
        scene.warned("SurgeFailed", &format!("cannot {verb}")).await?;
        scene.ends(1, 0..=1).await?;
    }
    Ok(())
}
