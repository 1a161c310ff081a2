//! What `check` predicts for generated clusters, before Drydock is installed, is what their upgrade then does.
//!
//! Each seed gives two pools with the same workloads. A loop of `kubectl drain` upgrades one, and a rollout the other.

mod scene;
mod upgrade;

use std::collections::BTreeSet;
use std::ops::Range;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{Drydock, Part};
use futures_util::future::try_join_all;
use serde_json::{Value, json};

use self::scene::Scene;
use self::upgrade::{Drainer, Harm, Harms};
use crate::fixture::{Api, BarePlane, Build as _, POOL, TIMEOUT, object};
use crate::plugin::{COMMAND_DEADLINE, Plugin};

/// The user with the role `view` in the whole cluster.
const VIEWER: &str = "check-viewer";
/// The user with that role in the namespace of each scene.
const OWNER: &str = "check-owner";
const WOULD_HANG: i32 = 8;

/// The output of one `check`.
struct Prediction {
    flags: String,
    report: Value,
    can_read_nodes: bool,
}

impl Prediction {
    async fn of(plugin: &Plugin, flags: String, can_read_nodes: bool) -> Result<Self> {
        let output = plugin.command(&format!("check {flags} -o json")).output();
        let output = tokio::time::timeout(COMMAND_DEADLINE, output).await??;
        let errors = String::from_utf8_lossy(&output.stderr);
        let report: Value =
            serde_json::from_slice(&output.stdout).with_context(|| format!("{flags}: {errors}"))?;
        let mut workloads = report["workloads"].as_array().context("workloads")?.iter();
        let code = if workloads.any(|one| one["kubectlDrain"] == "Blocks") {
            WOULD_HANG
        } else {
            0
        };
        ensure!(
            output.status.code() == Some(code),
            "{flags}: {}: {errors}",
            output.status
        );
        let (installation, unread) = (&report["installation"], report["notChecked"].to_string());
        ensure!(installation == "NotInstalled", "{flags}: {installation}");
        ensure!(unread.contains("nodes") != can_read_nodes, "{flags}: {unread}");
        Ok(Self {
            flags,
            report,
            can_read_nodes,
        })
    }

    /// Describes each workload for which it is wrong, or vague without a cause.
    fn errors(&self, scene: &Scene, drainer: Drainer, harms: &Harms) -> Vec<String> {
        let listed = self.report["workloads"].as_array().into_iter().flatten();
        let listed: Vec<&Value> = listed
            .filter(|one| one["namespace"] == scene.scope.name)
            .collect();
        let errors = scene.apps.iter().filter_map(|app| {
            let name = format!("{}/{}", app.kind.to_lowercase(), app.name);
            let found = listed.iter().find(|one| one["name"] == name);
            let harm = harms.get(&app.name).copied();
            // Where the replicas meet is the scheduler's choice. Without the nodes, it is not known whether there is room.
            let may_be_vague = app.replicas > 1 || (!self.can_read_nodes && drainer == Drainer::Rollout);
            let is_right = match found.and_then(|one| one[drainer.column()].as_str()) {
                Some("Blocks") => harm == Some(Harm::Blocks),
                Some("Down") => harm == Some(Harm::Down),
                Some("Unharmed") => harm.is_none(),
                Some("MayGoDown") => may_be_vague && harm != Some(Harm::Blocks),
                Some("MayBlock") => may_be_vague && app.budget.is_some(),
                _ => false,
            };
            (!is_right).then(|| {
                let (flags, found) = (&self.flags, json!(found));
                format!("check {flags}: with {drainer:?}, {app:?} had {harm:?}. Predicted: {found}")
            })
        });
        errors.collect()
    }
}

/// Binds the role `view` in a namespace or, without one, everywhere.
async fn let_view(api: &Api, plugin: &Plugin, user: &str, namespace: &str) -> Result<()> {
    let (kind, scope) = match namespace {
        "" => ("ClusterRoleBinding", "-A".to_owned()),
        _ => ("RoleBinding", format!("-n {namespace}")),
    };
    let binding = object(kind, user).with(json!({
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"},
        "subjects": [{"kind": "User", "name": user}],
    }));
    // The next user of the control plane removes what has this label.
    api.apply(
        binding
            .namespace(namespace)
            .label("app.kubernetes.io/part-of", "drydock"),
    )
    .await?;
    let question = format!("auth can-i list poddisruptionbudgets {scope} --as={user}");
    eventually(&question, TIMEOUT, async || {
        plugin.kubectl_ends(&question, 0).await.map(|_| Some(()))
    })
    .await
}

async fn compare(seeds: Range<u64>) -> Result<()> {
    let plane = BarePlane::take().await?;
    let (api, plugin) = (Api::new(&plane)?, Plugin::with(plane.admin()).await?);
    let twins: Vec<_> = seeds
        .flat_map(|seed| [(seed, Drainer::Kubectl), (seed, Drainer::Rollout)])
        .collect();
    let builds = twins
        .iter()
        .map(|(seed, drainer)| Scene::build(&api, format!("check-{seed}-{drainer:?}").to_lowercase(), *seed));
    let scenes = try_join_all(builds).await?;

    let_view(&api, &plugin, VIEWER, "").await?;
    let of_viewer = Prediction::of(&plugin, format!("--as={VIEWER}"), false).await?;
    let mut predictions = Vec::new();
    for name in scenes.iter().map(|scene| &scene.scope.name) {
        let_view(&api, &plugin, OWNER, name).await?;
        predictions.push([
            Prediction::of(&plugin, format!("-l {POOL}={name}"), true).await?,
            Prediction::of(&plugin, format!("-n {name} --as={OWNER}"), false).await?,
        ]);
    }

    let drydock = Drydock::start(&*plane).await?;
    // The default of the chart, which `check` assumes.
    drydock.stop_part(Part::Controller).await?;
    drydock
        .start_part_with(Part::Controller, &["--surge=all"])
        .await?;
    let upgrades = scenes
        .iter()
        .zip(&twins)
        .map(|(scene, (_, drainer))| drainer.upgrade(scene, &plugin));
    let outcomes = try_join_all(upgrades).await?;

    let (mut errors, mut seen) = (Vec::new(), BTreeSet::new());
    for (((scene, (_, drainer)), harms), own) in scenes.iter().zip(&twins).zip(&outcomes).zip(&predictions) {
        for prediction in own.iter().chain([&of_viewer]) {
            errors.extend(prediction.errors(scene, *drainer, harms));
        }
        seen.extend(scene.apps.iter().map(|app| (*drainer, harms.get(&app.name))));
    }
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    ensure!(seen.len() == 6, "each drainer meets each outcome: {seen:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn check_predicts_a_generated_upgrade() -> Result<()> {
    Box::pin(compare(0..1)).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn check_predicts_many_generated_upgrades() -> Result<()> {
    // Two seeds at a time are enough for a small machine.
    for seeds in [1..3, 3..5, 5..7] {
        Box::pin(compare(seeds)).await?;
    }
    Ok(())
}
