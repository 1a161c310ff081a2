//! What the chart does if its values contradict the volumes that exist.

use anyhow::{Result, ensure};

use crate::install::chart::shell;
use crate::install::pages::{bare_cluster, volume};

const HELM: &str = "helm upgrade --install drydock deploy/chart -n drydock-system --create-namespace --reset-then-reuse-values --no-hooks";

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn an_upgrade_that_contradicts_a_claim_template_changes_nothing() -> Result<()> {
    let plane = bare_cluster("ReadWriteOnce").await?;
    let shell = shell(&plane).await?;
    // A migration has both StatefulSets.
    let values = "--set storage.backend=etcd,storage.migrate=true,storage.className=old,storage.size=1.5Gi";
    shell.run(&format!("{HELM} {values}")).await?;
    let state = "helm history drydock -n drydock-system
        kubectl -n drydock-system get deployments -o 'jsonpath={.items[*].metadata.generation}'";
    let before = shell.run(state).await?;
    for (change, keep, advice) in [
        (
            "storage.className=new",
            "storage.className=old",
            "To change the class",
        ),
        (
            "storage.className=",
            "storage.className=old",
            "To change the class",
        ),
        (
            "storage.accessMode=ReadWriteOncePod",
            "accessMode=ReadWriteOnce\n",
            "access mode",
        ),
        (
            "storage.size=1.5G",
            "storage.size=1536Mi",
            "expand each claim data-drydock-apiserver",
        ),
        (
            "etcd.size=30Gi",
            "etcd.size=20Gi",
            "expand each claim data-drydock-etcd",
        ),
    ] {
        let error = shell
            .ends(&format!("{HELM} {values},image.tag=next,{change} 2>&1"), 1)
            .await?;
        ensure!(
            error.contains(keep) && error.contains(advice),
            "{change}: {error}"
        );
    }
    assert_eq!(shell.run(state).await?, before);
    let notes = shell.run(&format!("{HELM} {values},etcd.size=20480Mi")).await?;
    ensure!(!notes.contains("WARNING"), "{notes}");
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_reinstall_keeps_the_existing_claims_and_warns() -> Result<()> {
    let plane = bare_cluster("ReadWriteOnce").await?;
    let shell = shell(&plane).await?;
    let backups = volume("drydock-backups", "ReadWriteOnce");
    plane.admin().apply(&backups.to_string()).await?;
    shell
        .run(&format!(
            r#"kubectl patch pv drydock-backups data-drydock-apiserver-0 -p '{{"spec": {{"storageClassName": "old"}}}}'
               {HELM} --set backup.enabled=true,storage.className=old
               kubectl -n drydock-system wait pvc/drydock-backups pvc/data-drydock-apiserver-0 --for=create --timeout=50s
               kubectl -n drydock-system wait pvc/drydock-backups --for='jsonpath={{.status.phase}}=Bound' --timeout=50s
               helm uninstall drydock -n drydock-system --no-hooks"#
        ))
        .await?;
    let changed = "--set backup.enabled=true,storage.className=new,storage.size=20Gi";
    let notes = shell.run(&format!("{HELM} {changed}")).await?;
    for words in [
        r#"keeps its StorageClass "old""#,
        "#change-the-storageclass",
        "keeps its size 10Gi",
    ] {
        ensure!(notes.contains(words), "{notes}");
    }
    let error = shell
        .ends(&format!("{HELM} {changed},backup.storageClass=new 2>&1"), 1)
        .await?;
    ensure!(error.contains("drydock-backups has the class old"), "{error}");
    Ok(())
}
