//! The manual's recipes for Terraform, with `OpenTofu` and the real provider.

use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::{manual, skip};
use tempfile::TempDir;
use tokio::process::Command;

use crate::fixture::{
    Build as _, Cluster, built, is_cordoned, is_true, node, object, path_of, pod, succeeds,
};

const PAGE: &str = "docs/integrations/tools.md";
const PROVIDER: &str = r#"
terraform {
  required_providers {
    kubernetes = { source = "registry.terraform.io/hashicorp/kubernetes" }
  }
}
"#;

struct Tofu {
    programs: PathBuf,
    folder: TempDir,
    kubeconfig: PathBuf,
}

impl Tofu {
    async fn run(&self, resources: &str, arguments: &[&str]) -> Result<String> {
        std::fs::write(self.folder.path().join("main.tf"), [PROVIDER, resources].concat())?;
        let mut command = Command::new(self.programs.join("tofu"));
        command
            .args(arguments)
            .args(["-no-color", "-input=false"])
            .current_dir(self.folder.path())
            .env_clear()
            .env("HOME", self.folder.path())
            .env("KUBE_CONFIG_PATH", &self.kubeconfig);
        succeeds(&mut command).await
    }

    /// Applies, and fails if the next plan has a change.
    async fn converges(&self, resources: &str) -> Result<()> {
        self.run(resources, &["apply", "-auto-approve"]).await?;
        self.run(resources, &["plan", "-detailed-exitcode"])
            .await
            .map(drop)
    }
}

#[tokio::test]
#[ignore = "needs OpenTofu: make test-all"]
async fn the_recipes_converge_and_a_maintenance_is_changed_in_place() -> Result<()> {
    let packages = ["opentofu", "1.11.5", "terraform-provider-kubernetes=3.1.0"];
    let Ok(programs) = built(".ci/prebuilt.sh", &packages).await else {
        return skip("OpenTofu needs micromamba");
    };
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("terraform").await?;
    let own = scope.name.as_str();
    let node = path_of(&scope.add_node(node(own)).await?);
    let owner = scope.create(object("ConfigMap", "web")).await?;
    scope.run(pod("web").owned_by(&owner)).await?;
    let plugins = format!("-plugin-dir={}", programs.with_file_name("plugins").display());
    let tofu = Tofu {
        programs,
        folder: TempDir::new()?,
        kubeconfig: cluster.control_plane().admin_kubeconfig().clone(),
    };
    tofu.run("", &["init", &plugins]).await?;

    let recipe = manual::block(PAGE, "terraform")?;
    let recipe = recipe.replace("node-a", own).replace("replace-disk", own);
    let path = scope.path("NodeMaintenance", own);
    tofu.converges(&recipe).await?;
    let drained = scope.get(&path).await?;
    ensure!(
        is_true(&drained, "Drained") && scope.pods().await?.is_empty(),
        "{drained}"
    );
    tofu.converges(&recipe.replace(r#""Drain""#, r#""Complete""#))
        .await?;
    assert_eq!(
        scope.get(&path).await?["metadata"]["uid"],
        drained["metadata"]["uid"]
    );
    scope.until(&node, |node| !is_cordoned(node)).await?;
    let rollout = manual::block(PAGE, "terraform-rollout")?;
    tofu.converges(&rollout.replace("workers", own).replace("deadlocks", own))
        .await?;
    scope.gone(&path).await?;

    let applied = tofu
        .converges(&recipe.replace("computed_fields", "# computed_fields"))
        .await;
    let error = applied.err().context("the recipe needs no computed_fields")?;
    ensure!(
        error.to_string().contains("inconsistent result after apply"),
        "{error}"
    );
    tofu.converges("").await?;
    scope.remove().await
}
