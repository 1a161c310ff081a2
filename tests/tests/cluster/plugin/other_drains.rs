//! What the plugin says about a node that another program drains.

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;

use super::Plugin;
use crate::bridge::{bridged_scope, drain};
use crate::fixture::{Cluster, TIMEOUT, node, pdb, pod};

#[tokio::test]
async fn status_and_explain_name_the_drainer_of_a_node() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("plugin-other-drain").await?;
    let name = &scope.name;
    scope.add_node(node(name)).await?;
    scope.run(pod("web")).await?;
    let plugin = Plugin::new(&cluster).await?;
    let line = format!("Node {name} is cordoned by kubectl. 1 pod left.");
    let commands = [
        "status".to_owned(),
        format!("explain node/{name}"),
        format!("explain {name}/web"),
    ];
    for (verb, is_named) in [("cordon", true), ("uncordon", false)] {
        cluster.kubectl().ok(&[verb, name]).await?;
        for command in &commands {
            eventually(command, TIMEOUT, async || {
                let text = plugin.ok(command).await?;
                ensure!(text.contains(&line) == is_named, "{text}");
                Ok(Some(()))
            })
            .await?;
        }
    }
    let (_, error) = plugin.ends(&format!("status node/{name}"), 3).await?;
    ensure!(error.contains(&format!("explain node/{name}")), "{error}");
    scope.remove().await
}

#[tokio::test]
async fn no_command_claims_to_have_ended_the_drain_of_another_program() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = bridged_scope(&cluster, "plugin-foreign").await?;
    let (name, plugin) = (&scope.name, Plugin::new(&cluster).await?);
    scope.add_node(node(name)).await?;
    plugin.ok(&format!("drain {name}")).await?;
    plugin.ok(&format!("complete {name} --wait")).await?;
    scope.run(pod("web")).await?;
    let budget = scope.protect(pdb("web", "minAvailable", 1), 1).await?;
    let steps = async {
        let line = format!("Node {name} is being drained by kubectl. 1 pod left");
        let is_shown = async || plugin.prints("status", 0, &line).await.map(Some);
        eventually(&line, TIMEOUT, is_shown).await?;
        for (command, code) in [
            ("cancel @ --wait", 7),
            ("cancel drain-@", 7),
            ("complete @", 7),
            ("complete -l kubernetes.io/hostname=@", 7),
            ("release @", 3),
            ("release @ --force", 3),
            ("explain node/@", 0),
            ("explain @/web", 0),
            ("uncordon @ --dry-run=client", 0),
        ] {
            let (out, error) = plugin.ends(&command.replace('@', name), code).await?;
            let text = out + &error;
            ensure!(
                text.contains(&line) && text.contains("Ctrl-C"),
                "{command}: {text}"
            );
            ensure!(!text.contains("nodemaintenance/"), "{command}: {text}");
        }
        scope
            .get(&scope.path("NodeMaintenance", &format!("drain-{name}")))
            .await?;
        // A maintenance beside that drain still ends.
        plugin.ok(&format!("cordon {name}")).await?;
        plugin
            .prints(&format!("cancel {name}"), 7, &format!("cordon-{name} canceled"))
            .await?;
        scope.delete(&budget).await
    };
    let (kubectl, arguments) = (cluster.kubectl(), [name.as_str()]);
    let (drained, ()) = tokio::try_join!(drain(&kubectl, &arguments), steps)?;
    ensure!(drained.status.success());
    plugin.ok(&format!("cancel drain-{name}")).await?;
    scope.remove().await
}
