//! The secret in the webhooks' paths: who writes it, what keeps it, and that no eviction waits without it.

use anyhow::{Result, ensure};
use drydock_tests::cluster::Part;
use serde_json::{Value, json};

use super::installer::{WEBHOOK, with_cluster};
use crate::bridge::{BRIDGED, evict, guarded, webhook, would_wait};
use crate::fixture::{Build as _, GUARD, Shell, repository};

fn path_in(configuration: &Value) -> &str {
    let path = &configuration["webhooks"][0]["clientConfig"]["service"]["path"];
    path.as_str().unwrap_or_default()
}

#[tokio::test]
async fn the_installer_writes_it_once_and_an_apply_keeps_it() -> Result<()> {
    with_cluster(async |cluster| {
        let (drydock, plane) = (&cluster.drydock, cluster.drydock.control_plane());
        let mut shipped = webhook(plane, drydock.controller_address().port(), BRIDGED)?;
        let client = &mut shipped["items"][1]["webhooks"][0]["clientConfig"];
        *client = client.take().with(json!({"service": {"path": null}}));
        let (shell, scope) = (Shell::new(plane).await?, cluster.scope("secret").await?);
        shell.write("webhook.json", &shipped.to_string())?;
        cluster.delete_and_wait(WEBHOOK).await?;
        shell.run("kubectl apply -f webhook.json").await?;
        scope
            .patch(
                &scope.path("Namespace", "secret"),
                json!({}).label(BRIDGED, "yes"),
            )
            .await?;
        for name in ["first", "second"] {
            scope.create(guarded(name)).await?;
        }
        evict(&scope, "first").await?.expect(201)?;

        cluster.set_server_ready(true).await?;
        let installer = cluster.run("--bridge --certificates=external")?;
        would_wait(&scope, "second", GUARD).await?;
        let written = cluster.get(WEBHOOK).await?;
        // As Argo CD applies and compares, and as Flux does.
        for flags in [
            "",
            "--server-side --force-conflicts --field-manager=kustomize-controller",
        ] {
            shell
                .run(&format!(
                    "kubectl apply {flags} -f webhook.json && kubectl diff {flags} -f webhook.json"
                ))
                .await?;
            assert_eq!(path_in(&cluster.get(WEBHOOK).await?), path_in(&written));
        }

        let printed = shell
            .run(&format!("'{}'/deploy/bridge/secret.sh", repository()?.display()))
            .await?;
        let rotated = cluster.get(WEBHOOK).await?;
        ensure!(path_in(&rotated) != path_in(&written));
        would_wait(&scope, "second", GUARD).await?;

        for log in [
            installer.process.log().to_owned(),
            drydock.log(Part::Controller),
            drydock.log(Part::ApiServer),
        ] {
            let text = std::fs::read_to_string(log)? + &printed;
            ensure!(!text.contains(path_in(&written)) && !text.contains(path_in(&rotated)));
        }
        installer.stop().await
    })
    .await
}

#[tokio::test]
async fn a_new_configuration_gets_its_path_and_its_ca_bundle_in_one_write() -> Result<()> {
    with_cluster(async |cluster| {
        let new = cluster.get(WEBHOOK).await?;
        let has_bundle = |one: &Value| one["webhooks"][0]["clientConfig"]["caBundle"].is_string();
        ensure!(path_in(&new).is_empty() && !has_bundle(&new), "{new}");
        cluster.set_server_ready(true).await?;
        let installer = cluster.run("--bridge")?;
        let written = cluster
            .until(WEBHOOK, |one| has_bundle(one) && !path_in(one).is_empty())
            .await?;
        let generation = |one: &Value| one["metadata"]["generation"].as_u64().unwrap_or_default();
        assert_eq!(generation(&written), generation(&new) + 1);
        installer.stop().await
    })
    .await
}
