//! Generated manifests get the verdicts of the cluster to which they are applied.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use drydock_tests::cluster::helm;
use drydock_tests::manual;
use serde_json::{Value, json};

use super::app::{App, NODES, Nodes, Quirk};
use super::{WOULD_HANG, install_argo_api, shapes};
use crate::fixture::{
    Api, BarePlane, Build as _, Cluster, SURGE, Scope, Shell, deployment, node, object, path_of, pdb,
};

/// A workload that every seed has, since few drawn ones lack both a PDB and an opt-in.
const UNPROTECTED: &str = "unprotected";

/// Whether manifests show all that decides the workload's verdicts. Capacity, placement, admission and health are not in them.
fn is_in_manifests(app: &App) -> bool {
    use Quirk as Q;
    let quirks = [
        Q::None,
        Q::Recreate,
        Q::NoSurge,
        Q::OptedOut,
        Q::Pinned,
        Q::OnePerNode,
        Q::NetworkVolume,
        Q::SharedVolume,
        Q::HostPort,
        Q::SidecarHostPort,
        Q::OtherController,
        Q::Primary,
        Q::Tolerant,
    ];
    ["Deployment", "StatefulSet", "Rollout"].contains(&app.kind) && quirks.contains(&app.quirk)
}

fn generate(count: usize, random: &mut fastrand::Rng) -> Vec<App> {
    let mut apps: Vec<_> = (0..count).map(|number| App::generate(number, random)).collect();
    apps.extend((0..5).flat_map(|seed| shapes::of_seed(seed, random)));
    apps.extend(App::fixed(Nodes::Return));
    apps.push(App {
        name: UNPROTECTED.to_owned(),
        kind: "Deployment",
        replicas: 2,
        budget: None,
        quirk: Quirk::OptedOut,
        is_always: false,
        node: 0,
    });
    let mut names = BTreeSet::new();
    apps.retain(|app| is_in_manifests(app) && names.insert(app.name.clone()));
    apps
}

/// The app's objects, with the workload last. Its pods start by themselves, and prefer separate nodes.
fn objects(app: &App, scope: &str, random: &mut fastrand::Rng) -> Result<Vec<Value>> {
    let mut objects = app.objects(scope, Nodes::Replaced);
    let term =
        json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": app.name}}});
    let apart = json!({"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "podAffinityTerm": term}]});
    let mut workload = objects
        .pop()
        .context("a workload")?
        .pod_spec(json!({"schedulingGates": null, "affinity": {"podAntiAffinity": apart}}));
    if workload["metadata"]["annotations"][SURGE].is_null() && random.bool() {
        workload = workload.annotation(SURGE, "true");
    }
    if app.replicas == 1 && app.kind != "Rollout" {
        workload = workload.spec(json!({"replicas": null}));
    }
    objects.push(workload);
    Ok(objects)
}

/// The app's PDBs. If it has none, it may get one with a percentage, or without a limit.
fn budgets(app: &App, random: &mut fastrand::Rng) -> Vec<Value> {
    let share = format!("{}%", [0, 33, 34, 50, 51, 67, 100][random.usize(..7)]);
    let spec = match (app.budget, random.u8(..8)) {
        _ if app.name == UNPROTECTED => return Vec::new(),
        (None, 0..2) => json!({"minAvailable": share}),
        (None, 2..4) => json!({"minAvailable": null, "maxUnavailable": share}),
        (None, 4) => json!({"minAvailable": null}),
        _ => return app.budgets(),
    };
    vec![pdb(&app.name, "minAvailable", 0).spec(spec)]
}

/// Applies the manifests of the apps, waits until they run, and returns the manifests.
async fn apply(scope: &Scope, apps: &[App], random: &mut fastrand::Rng) -> Result<Vec<Value>> {
    let mut manifests = Vec::new();
    for app in apps {
        let mut created = Value::Null;
        for object in objects(app, &scope.name, random)? {
            manifests.push(object.clone());
            created = scope.create(object).await?;
        }
        if let Some(replica_set) = app.dependent(&created) {
            scope.create(replica_set).await?;
        }
    }
    let pods = scope
        .ready_pods(apps.iter().map(|app| app.replicas).sum())
        .await?;
    let mut counted = Vec::new();
    for app in apps {
        let hosts: BTreeSet<_> = app
            .pods(&pods)
            .iter()
            .map(|pod| pod["spec"]["nodeName"].as_str())
            .collect();
        ensure!(
            hosts.len() == app.replicas || app.quirk == Quirk::Pinned,
            "{app:?} runs on {hosts:?}"
        );
        for budget in budgets(app, random) {
            manifests.push(budget.clone());
            counted.push((path_of(&scope.create(budget).await?), app.replicas));
        }
    }
    for (path, healthy) in counted {
        scope
            .until(&path, |pdb| pdb["status"]["currentHealthy"] == healthy)
            .await?;
    }
    Ok(manifests)
}

/// By workload: its outcomes, and the findings behind them.
async fn verdicts(shell: &Shell, flags: &str) -> Result<BTreeMap<String, Value>> {
    let report = shell
        .run(&format!("kubectl drydock check --fail-on never -o json {flags}"))
        .await?;
    let report: Value = serde_json::from_str(&report)?;
    let workloads = report["workloads"].as_array().context("workloads")?.iter();
    let verdicts = workloads.map(|one| {
        let all = one["findings"].as_array().into_iter().flatten();
        let harms = all.filter(|finding| finding["outcome"] != "Unharmed");
        let harms: BTreeSet<_> = harms
            .map(|it| {
                // What follows a semicolon can depend on the other pods of the node, as the order of evictions does.
                let cause = it["cause"].as_str().and_then(|cause| cause.split(';').next());
                json!([it["with"], it["outcome"], it["check"], cause, it["pdbs"]]).to_string()
            })
            .collect();
        let outcomes = [&one["kubectlDrain"], &one["drydock"], &one["afterOptIn"]];
        (
            one["name"].to_string(),
            json!({"outcomes": outcomes, "harms": harms}),
        )
    });
    Ok(verdicts.collect())
}

async fn compare(seed: u64, count: usize) -> Result<()> {
    let plane = BarePlane::take().await?;
    let (api, shell) = (Api::new(&plane)?, Shell::new(&plane).await?);
    install_argo_api(&api).await?;
    let scope = api.scope("manifests").await?;
    for index in 0..=NODES {
        scope.add_node(node(&format!("{}-{index}", scope.name))).await?;
    }
    let mut random = fastrand::Rng::with_seed(seed);
    let apps = generate(count, &mut random);
    let items = apply(&scope, &apps, &mut random).await?;
    shell.write(
        "manifests.json",
        &object("List", "").with(json!({"items": items})).to_string(),
    )?;

    let of_cluster = verdicts(&shell, &format!("-n {}", scope.name)).await?;
    let of_manifests = verdicts(&shell, &format!("-n {} -f manifests.json", scope.name)).await?;
    ensure!(
        [of_cluster.len(), of_manifests.len()] == [apps.len(); 2],
        "{of_cluster:?}\n{of_manifests:?}"
    );
    let differences: Vec<_> = of_cluster
        .iter()
        .filter(|(name, verdict)| of_manifests.get(*name) != Some(verdict))
        .map(|(name, verdict)| {
            format!(
                "{name}\n  cluster: {verdict}\n  manifests: {}",
                json!(of_manifests.get(name))
            )
        })
        .collect();
    ensure!(differences.is_empty(), "seed {seed}:\n{}", differences.join("\n"));
    for outcome in ["Blocks", "Down", "MayGoDown", "Unharmed"] {
        ensure!(
            of_cluster.values().any(|one| one["outcomes"][1] == outcome),
            "no workload is {outcome}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_manifests_get_the_verdicts_of_their_cluster() -> Result<()> {
    Box::pin(compare(0, 20)).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn many_generated_manifests_get_the_verdicts_of_their_cluster() -> Result<()> {
    for seed in 1..4 {
        Box::pin(compare(seed, 100)).await?;
    }
    Ok(())
}

#[tokio::test]
async fn the_guides_job_fails_a_pull_request_until_its_chart_is_safe() -> Result<()> {
    let workflow: Value = serde_saphyr::from_str(&manual::block("docs/guides/check.md", "pull-request")?)?;
    let step = workflow["jobs"]["drains"]["steps"]
        .as_array()
        .and_then(|steps| steps.last());
    let script = step
        .and_then(|step| step["run"].as_str())
        .context("the job's last command")?;
    let cluster = Cluster::shared().await?;
    let shell = Shell::new(cluster.control_plane()).await?;
    shell.link("helm", &helm().await?)?;
    shell.run("mkdir -p chart/templates").await?;
    shell.write("chart/Chart.yaml", "{apiVersion: v2, name: shop, version: 1.0.0}")?;
    let template = |name: &str, object: Value| {
        shell.write(
            &format!("chart/templates/{name}"),
            &serde_saphyr::to_string(&object)?,
        )
    };
    template("pdb.yaml", pdb("web", "minAvailable", 1))?;
    template(
        "web.yaml",
        deployment("web", 1).namespace("{{ .Release.Namespace }}"),
    )?;
    let output = shell.ends(script, WOULD_HANG).await?;
    ensure!(output.contains("shop/templates/pdb.yaml"), "{output}");
    template("web.yaml", deployment("web", 1).pod_annotation(SURGE, "true"))?;
    shell.run(script).await.map(drop)
}
