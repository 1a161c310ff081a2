//! Scheduled backups and restores, as the chart runs them.

use std::time::Duration;

use anyhow::{Result, ensure};
use drydock_client::{evictionrequest, nodemaintenance};
use drydock_tests::clients::{Protocol, eventually};
use drydock_tests::cluster::own_binaries;
use drydock_tests::files::files_with;
use drydock_tests::objects::{GROUP_VERSION, ROOT, eviction_request, idle_maintenance, requests_of};
use drydock_tests::standalone::Standalone;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;

use crate::encryption::storage;

const UID: &str = "0b0e6d5c-1111-4222-8333-444455556666";
const ENCRYPTION: &str = "
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: ['*.coordination.k8s.io']
  providers: [{aesgcm: {keys: [{name: a, secret: bmV3bmV3bmV3bmV3bmV3bmV3bmV3bmV3bmV3bmV3bmU=}]}}]
";

fn hooks() -> String {
    format!("{ROOT}/namespaces/default/evictionhooks")
}

/// Creates a maintenance in each stage, a rollout, a hook with a slot, and a request. Returns the last revision.
async fn fill(server: &Standalone) -> Result<u64> {
    let caller = server.caller(Protocol::Http2)?;
    for stage in ["Idle", "Cordon", "Drain", "Complete"] {
        let mut object = idle_maintenance(&stage.to_lowercase(), "node-a");
        object["spec"]["stage"] = json!(stage);
        caller
            .post(&format!("{ROOT}/nodemaintenances"), &object)
            .await?
            .expect(201)?;
    }
    let rollout = drydock_tests::objects::paused_rollout("pool", "node-a");
    caller
        .post(&format!("{ROOT}/noderollouts"), &rollout)
        .await?
        .expect(201)?;
    let hook = json!({
        "apiVersion": GROUP_VERSION, "kind": "EvictionHook", "metadata": {"name": "db"},
        "spec": {"podSelector": {}, "timeoutSeconds": 600, "job": {"fromCronJob": "handover"}},
    });
    let mut hook = caller.post(&hooks(), &hook).await?.expect(201)?;
    hook["status"] =
        json!({"slots": [{"pod": "web", "uid": UID, "requestUID": UID, "phase": "Running", "job": "j"}]});
    caller
        .put(&format!("{}/db/status", hooks()), &hook)
        .await?
        .expect(200)?;
    let request = eviction_request("default", "web", UID);
    let created = caller
        .post(&requests_of("default"), &request)
        .await?
        .expect(201)?;
    drydock_tests::conformance::version(&created)
}

/// Starts and stops the server, and returns the names of the objects that are annotated as restored. The hook must be whole.
async fn restored(server: &Standalone) -> Result<Vec<Value>> {
    server.start_again().await?;
    let (caller, mut names) = (server.caller(Protocol::Http2)?, Vec::new());
    for (resource, annotation) in [
        ("nodemaintenances", nodemaintenance::RESTORED_ANNOTATION),
        ("noderollouts", nodemaintenance::RESTORED_ANNOTATION),
        ("evictionrequests", evictionrequest::RESTORED_ANNOTATION),
    ] {
        let list = caller.get(&format!("{ROOT}/{resource}")).await?.expect(200)?;
        for item in list["items"].as_array().into_iter().flatten() {
            if item["metadata"]["annotations"][annotation].is_string() {
                names.push(item["metadata"]["name"].clone());
            }
        }
    }
    let hook = caller.get(&format!("{}/db", hooks())).await?.expect(200)?;
    assert_eq!(
        [
            &hook["spec"]["job"]["fromCronJob"],
            &hook["status"]["slots"][0]["job"]
        ],
        ["handover", "j"]
    );
    server.stop().await?;
    Ok(names)
}

#[tokio::test]
async fn a_scheduled_backup_replaces_an_encrypted_store_once_with_annotations() -> Result<()> {
    let root = TempDir::new()?;
    let (keys, backups) = (root.path().join("keys"), root.path().join("backups"));
    std::fs::write(&keys, ENCRYPTION)?;
    let server = Standalone::start_with(&[
        &format!("--encryption-provider-config={}", keys.display()),
        &format!("--incremental-backup-dir={}", backups.display()),
        "--backup-interval=1s",
        "--backup-keep=0",
    ])
    .await?;
    let revision = fill(&server).await?;
    let from = format!("--from={}", backups.display());
    let number = eventually("a backup of everything", Duration::from_mins(1), async || {
        let mut command = Command::new(own_binaries().await?.join("drydock-apiserver"));
        let output = command.args(["storage", "list-backups", &from]).output().await?;
        let listed: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap_or_default();
        // The first of them may have begun before the last write.
        let mut recent = listed
            .iter()
            .filter(|backup| backup["revision"].as_u64() >= Some(revision));
        Ok(recent.nth(1).map(|backup| backup["number"].to_string()))
    })
    .await?;
    server.stop().await?;

    let data = server.data();
    let restore = |number| ["restore", &from, "--replace-once=one", "--backup", number];
    let missing = storage(&restore("9999"), &data, Some(&keys)).await;
    ensure!(
        format!("{missing:?}").contains("there is no backup 9999"),
        "{missing:?}"
    );
    ensure!(
        storage(&restore(&number), &data, None).await.is_err(),
        "the key is needed"
    );
    ensure!(restored(&server).await?.is_empty());

    storage(&restore(&number), &data, Some(&keys)).await?;
    ensure!(files_with(&data, "/restored\"")?.is_empty(), "plaintext on disk");
    assert_eq!(restored(&server).await?, ["cordon", "drain", "idle", "pool", UID]);
    let again = storage(&restore("9999"), &data, Some(&keys)).await?;
    assert_eq!(again, json!({"alreadyRestored": "one"}));
    Ok(())
}

#[tokio::test]
async fn an_import_is_annotated_only_on_request() -> Result<()> {
    let (root, server) = (TempDir::new()?, Standalone::start().await?);
    fill(&server).await?;
    server.stop().await?;
    let (data, file) = (server.data(), root.path().join("export").display().to_string());
    storage(&["export", "--to", &file], &data, None).await?;
    std::fs::remove_dir_all(&data)?;
    storage(&["import", "--from", &file], &data, None).await?;
    ensure!(restored(&server).await?.is_empty());
    storage(&["mark-restored"], &data, None).await?;
    assert_eq!(restored(&server).await?, ["cordon", "drain", "idle", "pool", UID]);
    Ok(())
}
