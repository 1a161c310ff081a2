//! Drydock installed as users install it, on real kubelets. Each test runs a script of `tests/nodes/scenarios` on a cluster
//! of its own.
//!
//! The suite needs root. Without it each test says that it is skipped; in CI it fails.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::cluster::{Folder, own_binaries};
use tokio::process::Command;
use tokio::sync::{OnceCell, Semaphore};

/// One cluster a core, and at most three: they share the machine's limits, such as that of inotify instances.
static CLUSTERS: LazyLock<Semaphore> = LazyLock::new(|| {
    Semaphore::new(std::thread::available_parallelism().map_or(1, |cores| cores.get().min(3)))
});
static IMAGES: OnceCell<PathBuf> = OnceCell::const_new();

fn script(path: &str) -> Command {
    Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path))
}

async fn run(command: &mut Command) -> Result<String> {
    let output = command.output().await.context("start the script")?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{stdout}{stderr}");
    Ok(stdout.trim_end().to_owned())
}

fn is_skipped() -> Result<bool> {
    if rustix::process::geteuid().is_root() {
        return Ok(false);
    }
    ensure!(
        std::env::var_os("CI").is_none(),
        "real nodes need root, and CI skips no suite"
    );
    drydock_tests::skip("real nodes need root")?;
    Ok(true)
}

async fn pack_images(programs: &Path) -> Result<PathBuf> {
    let images = Path::new(env!("CARGO_TARGET_TMPDIR")).join("images");
    run(&mut script("tests/nodes/tools.sh")).await?;
    run(script("deploy/images/build.sh").arg(programs).arg(&images)).await?;
    Ok(images)
}

async fn scenario(name: &str, nodes: u8, arguments: &[&str]) -> Result<()> {
    if is_skipped()? {
        return Ok(());
    }
    let programs = own_binaries().await?;
    let images = IMAGES.get_or_try_init(|| pack_images(&programs)).await?;
    let _permit = CLUSTERS.acquire().await?;
    let mut command = script("tests/nodes/scenario.sh");
    command.arg(name).arg(programs).arg(images).arg(nodes.to_string());
    let logs = Folder::temporary()?;
    run(command.args(arguments).env("DRYDOCK_COPY_LOGS_TO", logs.path())).await?;
    Ok(())
}

#[tokio::test]
async fn an_image_loads_the_libraries_of_the_build_and_is_reproducible() -> Result<()> {
    if is_skipped()? {
        return Ok(());
    }
    run(&mut script("tests/nodes/image-libraries.sh")).await?;
    Ok(())
}

/// A scenario that runs the workloads of `examples/`.
async fn example(name: &str, nodes: u8) -> Result<()> {
    if is_skipped()? {
        return Ok(());
    }
    // The example's script needs skopeo and umoci, and installs nothing.
    run(&mut script("tests/nodes/tools.sh")).await?;
    let image = run(&mut script("examples/postgresql/image.sh")).await?;
    scenario(name, nodes, &[&image]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_ci_job_a_worker_and_a_computation_lose_no_work_in_a_drain() -> Result<()> {
    example("hooks", 2).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn postgresql_loses_no_write_while_every_node_reboots() -> Result<()> {
    example("postgresql", 3).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn postgresql_loses_no_write_in_three_drains_of_its_leader() -> Result<()> {
    example("postgresql-drains", 3).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn redis_loses_no_write_in_three_drains_of_its_master_or_when_the_job_is_killed() -> Result<()> {
    if is_skipped()? {
        return Ok(());
    }
    let image = concat!(env!("CARGO_TARGET_TMPDIR"), "/redis.tar");
    run(script("tests/nodes/redis-image.sh").arg(image)).await?;
    scenario("redis", 4, &[image]).await?;
    scenario("redis-policy", 3, &[image]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn drydock_runs_under_default_deny_and_doctor_finds_a_wrong_network_policy() -> Result<()> {
    scenario("network-policy", 2, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn doctor_finds_what_leaves_a_drain_unprotected_and_its_remedies_work() -> Result<()> {
    scenario("self-check", 2, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn every_node_is_drained_under_load_and_no_request_fails() -> Result<()> {
    scenario("demo", 3, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_managed_upgrade_takes_every_node_in_time_and_no_request_fails() -> Result<()> {
    scenario("managed-upgrade", 3, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_bridge_holds_through_an_outage_of_kube_apiserver_a_restart_and_an_upgrade() -> Result<()> {
    scenario("control-plane", 2, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn on_a_busy_machine_an_upgrade_of_two_nodes_at_a_time_and_a_spot_notice_do_no_harm() -> Result<()> {
    scenario("busy-upgrade", 4, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_report_has_tasks_a_preemption_a_failed_replacement_and_a_reboot() -> Result<()> {
    scenario("report", 3, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_charts_values_opt_workloads_in_and_out() -> Result<()> {
    scenario("adoption", 2, &[]).await
}

#[tokio::test]
async fn single_replicas_move_without_a_failed_request() -> Result<()> {
    scenario("surge", 3, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_pinned_server_survives_its_drain_and_a_power_cut() -> Result<()> {
    scenario("pinned-volume", 2, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_node_after_that_of_a_pinned_server_is_protected() -> Result<()> {
    scenario("absent-server", 3, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn an_outage_of_the_servers_node_blocks_no_namespace_deletion() -> Result<()> {
    scenario("outage", 3, &[]).await?;
    scenario("outage", 3, &["cluster-ips"]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_lost_quorum_blocks_no_namespace_deletion() -> Result<()> {
    scenario("outage-quorum", 3, &[]).await
}

#[tokio::test]
#[ignore = "needs a build of the last release: make test-all"]
async fn an_upgrade_during_kubectl_drain_keeps_its_surge() -> Result<()> {
    if is_skipped()? {
        return Ok(());
    }
    let release = run(&mut script("tests/releases/build.sh")).await?;
    scenario("upgrade-drain", 2, &[&release]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_movable_server_moves_unless_all_nodes_are_drained() -> Result<()> {
    scenario("movable-volume", 2, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn doctor_and_the_manual_replace_a_lost_volume_change_its_class_and_satisfy_a_policy() -> Result<()> {
    scenario("lost-volume", 3, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_kustomization_drains_and_returns_the_only_node() -> Result<()> {
    scenario("one-node", 1, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn etcd_keeps_its_quorum_through_drains() -> Result<()> {
    scenario("etcd", 3, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_drain_continues_through_a_migration_to_etcd_and_a_rollback_does_not_repeat_it() -> Result<()> {
    if is_skipped()? {
        return Ok(());
    }
    let release = run(script("tests/releases/build.sh").arg("--source")).await?;
    with_both_helms(async |helm| scenario("migration", 3, &[helm, &release]).await).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn objects_move_to_an_existing_etcd_and_return_with_their_changes() -> Result<()> {
    if is_skipped()? {
        return Ok(());
    }
    with_both_helms(async |helm| scenario("existing-etcd", 2, &[helm]).await).await
}

async fn with_both_helms(test: impl AsyncFn(&str) -> Result<()>) -> Result<()> {
    test(&run(script("tests/cluster/build.sh").arg("helm")).await?).await?;
    match run(script(".ci/prebuilt.sh").args(["kubernetes-helm", "3.19.0"])).await {
        Ok(helm) => test(&helm).await,
        Err(error) => drydock_tests::skip(&format!("Helm 3 needs micromamba: {error}")),
    }
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn certificates_rotate_without_a_failed_request() -> Result<()> {
    scenario("rotation", 1, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_failed_installation_blocks_no_namespace_deletion() -> Result<()> {
    scenario("failed-install", 1, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn uninstalling_in_mid_drain_refuses_or_returns_the_nodes() -> Result<()> {
    scenario("uninstall", 2, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_restored_backup_drains_nothing_unasked() -> Result<()> {
    scenario("restore", 2, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_on_call_commands_stop_drydock_repair_its_store_and_restore_its_etcd() -> Result<()> {
    scenario("on-call", 3, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_rollout_reboots_every_node_and_no_request_fails() -> Result<()> {
    scenario("rollout-reboot", 3, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_rollout_stops_at_a_failed_job_and_at_a_node_that_stays_down() -> Result<()> {
    scenario("rollout-failures", 3, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_rollout_evicts_a_declared_cache_and_keeps_a_database_on_an_empty_dir() -> Result<()> {
    scenario("empty-dirs", 3, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn no_drain_evicts_a_database_before_its_backup_has_succeeded() -> Result<()> {
    scenario("backup", 3, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_rollout_begins_no_action_after_complete_or_cancel() -> Result<()> {
    scenario("rollout-interventions", 2, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_node_that_a_job_patches_and_reboots_is_done_only_on_proof() -> Result<()> {
    scenario("rollout-proof", 2, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_agent_stops_static_pods_and_delays_a_shutdown_on_its_own_node_only() -> Result<()> {
    scenario("node-agent", 2, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn soft_reboots_a_rejected_reboot_and_a_lost_node_leave_no_maintenance_active() -> Result<()> {
    scenario("logind", 2, &[]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_continuous_rollout_waits_for_an_inhibitor_a_node_that_is_down_and_a_freeze() -> Result<()> {
    scenario("rollout-unattended", 3, &[]).await
}

#[tokio::test]
#[ignore = "needs a build of the last release: make test-all"]
async fn a_drain_continues_through_an_upgrade_and_adoption_by_helm() -> Result<()> {
    if is_skipped()? {
        return Ok(());
    }
    let release = run(&mut script("tests/releases/build.sh")).await?;
    scenario("upgrade", 2, &[&release]).await
}

#[tokio::test]
#[ignore = "needs a build of the last release: make test-all"]
async fn a_rollout_and_its_surge_continue_through_an_upgrade() -> Result<()> {
    if is_skipped()? {
        return Ok(());
    }
    let release = run(&mut script("tests/releases/build.sh")).await?;
    scenario("upgrade-rollout", 3, &[&release]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_release_installs_from_a_registry() -> Result<()> {
    if is_skipped()? {
        return Ok(());
    }
    let directory = tempfile::tempdir()?;
    let dist = directory.path().join("dist").display().to_string();
    run(script("tests/releases/rehearse.sh")
        .arg(&dist)
        .arg(own_binaries().await?))
    .await?;
    scenario("registry", 2, &[&dist]).await
}
