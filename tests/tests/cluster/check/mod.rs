//! What `check` predicts for generated clusters, before Drydock is installed, is what their upgrade then does. That is
//! never worse with Drydock than without.
//!
//! Each seed gives two pools with the same workloads. A loop of `kubectl drain` upgrades one, and Drydock the other, after the
//! workloads that `check` proposes have opted in.
//! The nodes return after their drains, or are replaced.

mod advice;
mod app;
mod manifests;
mod opt_in;
mod scene;
mod shapes;
mod upgrade;

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{Drydock, Part};
use drydock_tests::manual;
use futures_util::future::try_join_all;
use serde_json::{Value, json};

use self::app::{App, NODES, Nodes, Quirk};
use self::scene::Scene;
use self::upgrade::{Drainer, Harm, Harms, is_detached};
use crate::fixture::{Api, BarePlane, Build as _, POOL, Shell, TIMEOUT, condition, object, path_of};
use crate::plugin::{COMMAND_DEADLINE, Plugin};
use crate::scenes::scene::parse_seeds;
use crate::surge::argo;

/// The user with the role `view` in the whole cluster.
const VIEWER: &str = "check-viewer";
/// The user with that role in the namespace of each scene.
const OWNER: &str = "check-owner";
/// Chooses the seeds of the slow test, such as `17` or `0..100`.
const SEEDS: &str = "DRYDOCK_CHECK_SEEDS";
const WOULD_HANG: i32 = 8;
const MORE_KINDS: &str =
    ",evictionhooks,evictioninterceptors,evictionrequests,nodemaintenances,rollouts.argoproj.io";

/// The output of one `check`.
struct Prediction {
    flags: String,
    report: Value,
    can_read_nodes: bool,
    /// Whether Drydock was installed, and so its hooks.
    is_installed: bool,
}

impl Prediction {
    async fn of(plugin: &Plugin, flags: String, can_read_nodes: bool) -> Result<Self> {
        // The test itself removes the scheduling gates that all its workloads have.
        let output = plugin
            .command(&format!("check {flags} --ignore SchedulingGate -o json"))
            .output();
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
        let (is_installed, unread) = (
            report["installation"] != "NotInstalled",
            report["notChecked"].to_string(),
        );
        ensure!(unread.contains("nodes") != can_read_nodes, "{flags}: {unread}");
        Ok(Self {
            flags,
            report,
            can_read_nodes,
            is_installed,
        })
    }

    fn workloads(&self) -> impl Iterator<Item = &Value> {
        self.report["workloads"].as_array().into_iter().flatten()
    }

    fn outcome(&self, scene: &Scene, name: &str) -> Option<&Value> {
        self.workloads()
            .find(|one| one["namespace"] == scene.scope.name && one["name"] == name)
    }

    /// Describes each workload for which it is wrong, or vague without a cause. Also counts the vague answers.
    fn errors(&self, scene: &Scene, drainer: Drainer, harms: &Harms) -> (Vec<String>, usize) {
        let mut vague = 0;
        let errors = scene.apps.iter().filter_map(|app| {
            let found = self.outcome(scene, &format!("{}/{}", app.kind.to_lowercase(), app.name));
            // Without the bridge, it predicts Drydock's own drain, which evicts such a pod only with the consent that the test gives.
            // A hook that works gives that consent too.
            let is_protected = app.kind == "Pod"
                && app.quirk != Quirk::Awaited
                && drainer == Drainer::Drydock
                && self.report["installation"] == "Installed";
            // Which workloads of a group block depends on the order of the nodes.
            let blocks_in_group = |other: &App| {
                [app.quirk, other.quirk] == [Quirk::LocalInGroup; 2]
                    && harms.get(&other.name) == Some(&Harm::Blocks)
            };
            let harm = if is_protected || scene.apps.iter().any(blocks_in_group) {
                Some(Harm::Blocks)
            } else {
                harms.get(&app.name).copied()
            };
            // Where replicas meet, and who gets the room, is the scheduler's choice.
            let may_be_vague = app.replicas > 1
                || matches!(app.quirk, Quirk::Competes | Quirk::SharedQuota)
                || (!self.can_read_nodes && drainer == Drainer::Drydock);
            // Without the nodes or the hooks, it cannot know the harm. It still must not deny that there is any.
            let lacks_facts = (app.quirk.needs_nodes() && !self.can_read_nodes)
                || (app.quirk.has_group() && !self.is_installed);
            let outcome = found.and_then(|one| one[drainer.column()].as_str());
            vague += usize::from(matches!(outcome, Some("MayGoDown" | "MayBlock")));
            let is_right = match outcome {
                Some("Unharmed") => harm.is_none(),
                Some(_) if lacks_facts => true,
                Some("Blocks") => harm == Some(Harm::Blocks),
                Some("Down") => harm == Some(Harm::Down),
                Some("MayGoDown") => may_be_vague && harm != Some(Harm::Blocks),
                // Drydock's own drain would wait for a replacement on the cordoned node. That must not hide the outage.
                Some("MayBlock") if app.quirk == Quirk::Tolerant => {
                    let mut findings = found
                        .and_then(|one| one["findings"].as_array())
                        .into_iter()
                        .flatten();
                    let is_down =
                        findings.any(|one| one["with"] == drainer.column() && one["outcome"] == "Down");
                    self.is_installed && is_down && harm == Some(Harm::Down)
                }
                Some("MayBlock") => may_be_vague && app.budget.is_some(),
                _ => false,
            };
            // No generated StatefulSet has a later batch that lacks room. A real wait for room would time the upgrade out.
            let invents_wait =
                app.kind == "StatefulSet" && json!(found).to_string().contains("ReplacementUnschedulable");
            // Before the installation there are no hooks, and in kubectl's pool only `always` opts in.
            let invents_help = !self.is_installed
                && drainer == Drainer::Kubectl
                && !app.is_always
                && found.is_some_and(|one| one["kubectlDrain"] != one["drydock"]);
            (!is_right || invents_wait || invents_help).then(|| {
                let (flags, found) = (&self.flags, json!(found));
                format!("check {flags}: with {drainer:?}, {app:?} had {harm:?}. Predicted: {found}")
            })
        });
        (errors.collect(), vague)
    }
}

/// The manual's dump gives the result of its cluster. `more` are the kinds that the manual adds for Drydock and Argo.
async fn compare_dump(shell: &Shell, format: &str, more: &str) -> Result<()> {
    let command = manual::block("docs/guides/check.md", "dump")?;
    shell
        .run(
            &command
                .replace("-o json", &format!("-o {format}"))
                .replace(",leases", &format!("{more},leases")),
        )
        .await?;
    let report = async |flags: &str| -> Result<Value> {
        let text = shell
            .run(&format!("kubectl drydock check --fail-on never -o json {flags}"))
            .await?;
        // The end of a wait depends on when the dump was made.
        let words: Vec<_> = text
            .split(' ')
            .filter(|word| word.trim_end_matches(',').parse::<jiff::Timestamp>().is_err())
            .collect();
        let mut report: Value = serde_json::from_str(&words.join(" "))?;
        report["absentKinds"] = Value::Null;
        Ok(report)
    };
    let (of_cluster, of_dump) = (report("").await?, report("-f dump.json").await?);
    ensure!(
        of_cluster == of_dump,
        "the cluster: {of_cluster}\nits dump: {of_dump}"
    );
    Ok(())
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

/// Creates the CRD of Rollouts, and lets the role `view` read them, as Argo's manifests do.
async fn install_argo_api(api: &Api) -> Result<()> {
    let rule = json!({"apiGroups": ["argoproj.io"], "resources": ["rollouts"], "verbs": ["get", "list"]});
    let role = object("ClusterRole", "rollouts-view")
        .label("rbac.authorization.k8s.io/aggregate-to-view", "true")
        .label("app.kubernetes.io/part-of", "drydock");
    api.apply(role.with(json!({"rules": [rule]}))).await?;
    let crd = path_of(&api.create(argo::definition()).await?);
    api.becomes(&crd, "Established").await.map(drop)
}

/// What `check` predicts for the scene's pool.
async fn of_pool(plugin: &Plugin, scene: &Scene) -> Result<Prediction> {
    let spares = u8::from(scene.nodes == Nodes::Replaced);
    Prediction::of(
        plugin,
        format!("-l {POOL}={} --spare-nodes {spares}", scene.scope.name),
        true,
    )
    .await
}

/// Creates the scene's hooks, and waits until the controller has judged them.
async fn create_hooks(scene: &Scene) -> Result<()> {
    for app in &scene.apps {
        if let Some(hook) = app.hook() {
            let status = if app.quirk.has_broken_hook() {
                "False"
            } else {
                "True"
            };
            let is_judged = |hook: &Value| condition(hook, "Accepted").is_ok_and(|it| it["status"] == status);
            let path = path_of(&scene.scope.create(hook).await?);
            scene.scope.until(&path, is_judged).await?;
        }
    }
    Ok(())
}

/// Describes each workload that Drydock has harmed more than kubectl has harmed its twin.
fn made_worse(apps: &[App], kubectl: &Harms, drydock: &Harms) -> Vec<String> {
    let is_worse = |app: &&App| {
        let (theirs, ours) = (kubectl.get(&app.name), drydock.get(&app.name));
        // The scheduler's choice can save a twin that no PDB protects. A hook's group is meant to block.
        let may_be_luck = (app.replicas > 1 && app.budget.is_none())
            || matches!(app.quirk, Quirk::Competes | Quirk::SharedQuota);
        ours > theirs && !(may_be_luck && ours == Some(&Harm::Down)) && !app.quirk.has_group()
    };
    let worse = apps.iter().filter(is_worse);
    worse
        .map(|app| {
            format!(
                "Drydock is worse than kubectl for {app:?}: {:?}",
                drydock[&app.name]
            )
        })
        .collect()
}

/// Describes each workload that the upgrade has left with a detached pod, or without the spread that it had.
async fn leftovers(scene: &Scene) -> Result<Vec<String>> {
    let (all, last) = (
        scene.scope.pods().await?,
        format!("{}-{}", scene.scope.name, NODES - 1),
    );
    let is_wrong = |app: &&App| {
        let pods = app.pods(&all);
        let nodes: BTreeSet<_> = pods
            .iter()
            .filter_map(|pod| pod["spec"]["nodeName"].as_str())
            .collect();
        let zones: BTreeSet<_> = nodes.iter().map(|node| node.starts_with(&last)).collect();
        let has_lost_spread = match app.quirk {
            Quirk::HardSpread => app.replicas == NODES && nodes.len() < NODES && scene.nodes == Nodes::Return,
            Quirk::ZoneSpread => zones.len() < 2,
            _ => false,
        };
        pods.into_iter().any(is_detached) || (has_lost_spread && !app.is_always)
    };
    let wrong = scene.apps.iter().filter(is_wrong);
    Ok(wrong
        .map(|app| format!("{app:?} has these pods: {}", json!(app.pods(&all))))
        .collect())
}

async fn compare(seeds: &[u64], nodes: Nodes) -> Result<()> {
    let plane = BarePlane::take().await?;
    let (api, plugin) = (Api::new(&plane)?, Plugin::with(plane.admin()).await?);
    install_argo_api(&api).await?;
    let twins: Vec<_> = seeds
        .iter()
        .flat_map(|&seed| [(seed, Drainer::Kubectl), (seed, Drainer::Drydock)])
        .collect();
    let builds = twins.iter().map(|(seed, drainer)| {
        Scene::build(
            &api,
            format!("check-{seed}-{drainer:?}").to_lowercase(),
            *seed,
            nodes,
        )
    });
    let scenes = try_join_all(builds).await?;

    let_view(&api, &plugin, VIEWER, "").await?;
    let mut predictions = Vec::new();
    for scene in &scenes {
        let (name, mut own) = (&scene.scope.name, vec![of_pool(&plugin, scene).await?]);
        // Only who can read the nodes can ask for copies of them.
        if nodes == Nodes::Return {
            let_view(&api, &plugin, OWNER, name).await?;
            own.push(Prediction::of(&plugin, format!("--as={VIEWER}"), false).await?);
            own.push(Prediction::of(&plugin, format!("-n {name} --as={OWNER}"), false).await?);
        }
        ensure!(own.iter().all(|prediction| !prediction.is_installed));
        predictions.push(own);
    }

    let shell = Shell::new(&plane).await?;
    for ((scene, own), (_, drainer)) in scenes.iter().zip(&mut predictions).zip(&twins) {
        if *drainer == Drainer::Drydock {
            *own = Box::pin(opt_in::as_proposed(&shell, &plugin, scene, own)).await?;
        }
    }

    let drydock = Drydock::start(&*plane).await?;
    // The chart's defaults, which `check` assumes.
    drydock.stop_part(Part::Controller).await?;
    drydock
        .start_part_with(Part::Controller, &["--surge=annotated", argo::FLAG])
        .await?;
    for (scene, own) in scenes.iter().zip(&mut predictions) {
        create_hooks(scene).await?;
        own.push(of_pool(&plugin, scene).await?);
    }
    let format = if nodes == Nodes::Return { "json" } else { "yaml" };
    compare_dump(&shell, format, MORE_KINDS).await?;
    let upgrades = scenes
        .iter()
        .zip(&twins)
        .map(|(scene, (_, drainer))| drainer.upgrade(scene, &plugin));
    let outcomes = try_join_all(upgrades).await?;

    let (mut errors, mut seen, mut vague, mut total) = (Vec::new(), BTreeSet::new(), 0, 0);
    for (((scene, (_, drainer)), harms), own) in scenes.iter().zip(&twins).zip(&outcomes).zip(&predictions) {
        for prediction in own {
            let (wrong, unsure) = prediction.errors(scene, *drainer, harms);
            errors.extend(wrong);
            if prediction.is_installed {
                (vague, total) = (vague + unsure, total + scene.apps.len());
            }
        }
        errors.extend(leftovers(scene).await?);
        seen.extend(scene.apps.iter().map(|app| (*drainer, harms.get(&app.name))));
    }
    for (scenes, harms) in scenes.chunks(2).zip(outcomes.chunks(2)) {
        errors.extend(made_worse(&scenes[0].apps, &harms[0], &harms[1]));
    }
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    ensure!(vague * 5 <= total, "{vague} of {total} workloads got a \"may\"");
    ensure!(seen.len() == 6, "each drainer meets each outcome: {seen:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn check_predicts_a_generated_upgrade() -> Result<()> {
    Box::pin(compare(&[0], Nodes::Return)).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn check_predicts_a_generated_upgrade_that_replaces_nodes() -> Result<()> {
    Box::pin(compare(&[0], Nodes::Replaced)).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn check_predicts_many_generated_upgrades() -> Result<()> {
    let seeds = parse_seeds(&std::env::var(SEEDS).unwrap_or_else(|_| "1..7".to_owned())).context(SEEDS)?;
    let (replaced, returning): (Vec<u64>, Vec<u64>) = seeds.into_iter().partition(|seed| seed % 3 == 0);
    let mut failures = Vec::new();
    for (seeds, nodes) in [(returning, Nodes::Return), (replaced, Nodes::Replaced)] {
        // Two seeds at a time are enough for a small machine.
        for pair in seeds.chunks(2) {
            if let Err(error) = Box::pin(compare(pair, nodes)).await {
                failures.push(format!("seeds {pair:?}: {error:#}"));
            }
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}
