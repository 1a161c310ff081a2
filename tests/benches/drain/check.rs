//! What `kubectl drydock check` costs, on a control plane of its own that has no Drydock.

use std::ops::Range;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::{Kubectl, Protocol, eventually};
use drydock_tests::cluster::{ControlPlane, Options, node, own_binaries};
use drydock_tests::load::{Goal, Report, Unit};
use drydock_tests::manual;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::Instant;

use super::calls::{Endpoint, PATIENCE, count};
use super::drains::workload;
use super::settings::Settings;
use super::usage::{FLAT, run_measured};
use super::workload::node_name;

/// Each namespace has Deployments of these sizes.
pub(crate) const REPLICAS: [u64; 10] = [1, 1, 1, 1, 2, 3, 3, 5, 8, 25];
pub(crate) const PODS_PER_NAMESPACE: u64 = 50;
const RUNS: usize = 3;

/// The most memory that `check` may take.
const MEMORY: Goal = Goal::AtMost(300.0 * 1024.0 * 1024.0, Unit::Bytes);
/// With this many variables, a pod has about 7 KiB of JSON.
const VARIABLES: usize = 40;

/// The median time of a command in seconds, and its peak memory in bytes.
#[derive(Clone, Copy)]
struct Cost {
    time: f64,
    memory: f64,
}

/// Every other Deployment has a PDB. Those of three replicas have anti-affinity, and those of five a spread over zones.
fn objects(namespace: &str, sizes: &[u64]) -> Vec<(String, Value)> {
    let mut all = Vec::new();
    for (number, &replicas) in (0..).zip(sizes) {
        let (name, pod) = (
            format!("app-{number}"),
            workload("check", 1).pod_object(number, 1),
        );
        let labels = json!({ "app": name });
        let selector = json!({ "matchLabels": labels });
        let apart = json!({ "podAntiAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": [
            { "topologyKey": "kubernetes.io/hostname", "labelSelector": selector },
        ] } });
        let spread = json!([
            { "maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector },
        ]);
        let mut containers = pod.pointer("/spec/containers").cloned().unwrap_or_default();
        if let Some(variables) = containers.pointer_mut("/0/env") {
            let variable =
                |index| json!({ "name": format!("SETTING_{index}"), "value": format!("value-{index}") });
            *variables = (0..VARIABLES).map(variable).collect();
        }
        let spec = json!({
            "containers": containers, "volumes": pod.pointer("/spec/volumes"),
            "affinity": (replicas == 3).then_some(apart), "topologySpreadConstraints": (replicas == 5).then_some(spread),
        });
        let template = json!({ "metadata": { "labels": labels }, "spec": spec });
        let spec = json!({ "replicas": replicas, "selector": selector, "template": template });
        let deployment = json!({ "metadata": { "name": name }, "spec": spec });
        all.push((
            format!("/apis/apps/v1/namespaces/{namespace}/deployments"),
            deployment,
        ));
        if number % 2 == 0 {
            let budget =
                json!({ "metadata": { "name": name }, "spec": { "minAvailable": 1, "selector": selector } });
            all.push((
                format!("/apis/policy/v1/namespaces/{namespace}/poddisruptionbudgets"),
                budget,
            ));
        }
    }
    all
}

/// Adds these nodes, and these namespaces with Deployments of these sizes, and waits until all pods run.
pub(crate) async fn grow(
    host: &Endpoint,
    nodes: Range<u64>,
    namespaces: Range<u64>,
    sizes: &[u64],
) -> Result<()> {
    let nodes = nodes.map(|number| {
        let node = node(&node_name(number), &[("zone", &format!("zone-{}", number % 3))]);
        ("/api/v1/nodes".to_owned(), json!(node))
    });
    let wanted = namespaces.end * sizes.iter().sum::<u64>();
    let names: Vec<String> = namespaces.map(|number| format!("check-{number}")).collect();
    let namespace = |name| {
        (
            "/api/v1/namespaces".to_owned(),
            json!({ "metadata": { "name": name } }),
        )
    };
    let cluster: Vec<_> = nodes.chain(names.iter().map(namespace)).collect();
    host.create_all(&cluster).await?;
    let workloads: Vec<_> = names.iter().flat_map(|name| objects(name, sizes)).collect();
    host.create_all(&workloads).await?;
    eventually("all pods to run", PATIENCE, async || {
        let exist = count(host, "/api/v1/pods").await? == wanted;
        let run = exist && count(host, "/api/v1/pods?fieldSelector=status.phase%3DPending").await? == 0;
        Ok(run.then_some(()))
    })
    .await
}

async fn cost(kubectl: &Kubectl, program: &Path, arguments: &[&str], code: i32) -> Result<Cost> {
    let (mut times, mut memory) = (Vec::new(), 0);
    for _ in 0..RUNS {
        let mut command = Command::new(program);
        command
            .args(arguments)
            .env("KUBECONFIG", &kubectl.kubeconfig)
            .env("HOME", &kubectl.home);
        let started = Instant::now();
        let (status, peak, _) = run_measured(command.stdout(Stdio::null()).stderr(Stdio::null())).await?;
        memory = memory.max(peak);
        times.push(started.elapsed());
        ensure!(status.code() == Some(code), "{arguments:?} ended with {status}");
    }
    times.sort();
    Ok(Cost {
        time: times.get(RUNS / 2).context("a run")?.as_secs_f64(),
        memory: memory as f64,
    })
}

pub(crate) async fn measure(settings: &Settings, report: &mut Report) -> Result<()> {
    let plane = ControlPlane::start(Options::default()).await?;
    let host = Endpoint::new(plane.client_of(plane.apiserver_address(), Protocol::Http2)?);
    let (kubectl, plugin) = (plane.admin(), own_binaries().await?.join("kubectl-drydock"));
    let tenth = (
        (settings.nodes / 10).max(3),
        (settings.pods / PODS_PER_NAMESPACE / 10).max(1),
    );
    let (mut before, mut costs) = ((0, 0), Vec::new());
    for (nodes, namespaces) in [tenth, (tenth.0 * 10, tenth.1 * 10)] {
        grow(&host, before.0..nodes, before.1..namespaces, &REPLICAS).await?;
        before = (nodes, namespaces);
        let theirs = cost(&kubectl, &kubectl.binary, &["get", "pods", "-A", "-o", "json"], 0).await?;
        let dump = write_dump(&kubectl).await?;
        // The PDBs of single replicas block a plain drain.
        let ours = [
            ("check", cost(&kubectl, &plugin, &["check"], 8).await?),
            (
                "check -f",
                cost(&kubectl, &plugin, &["check", "-f", &dump], 8).await?,
            ),
        ];
        let describe = |name: &str, cost: Cost| {
            format!(
                "{name} {}, {}",
                Unit::Seconds.show(cost.time),
                Unit::Bytes.show(cost.memory)
            )
        };
        let size = format!("{} pods on {nodes} nodes", namespaces * PODS_PER_NAMESPACE);
        for (name, cost) in ours {
            report.row(
                &format!("{name} of {size}, to kubectl get pods"),
                Goal::AtMost(1.0, Unit::Ratio),
                cost.time / theirs.time,
                &[describe(name, cost), describe("kubectl", theirs)],
            );
            report.row(&format!("{name} of {size}, memory"), MEMORY, cost.memory, &[]);
        }
        costs.push(ours);
    }
    let (few, many) = costs.first().zip(costs.last()).context("two sizes")?;
    for ((name, few), (_, many)) in few.iter().zip(many) {
        for (what, growth) in [
            ("time", many.time / few.time),
            ("memory", many.memory / few.memory),
        ] {
            report.row(
                &format!("{name}: {what} per pod, to a tenth of the cluster"),
                FLAT,
                growth / 10.0,
                &[],
            );
        }
    }
    Ok(())
}

/// Runs the manual's command, and returns the path of its file.
async fn write_dump(kubectl: &Kubectl) -> Result<String> {
    let command = manual::block("docs/guides/check.md", "dump")?;
    let mut shell = Command::new("/bin/sh");
    shell
        .args(["-c", &command.replacen("kubectl", "\"$0\"", 1)])
        .arg(&kubectl.binary);
    shell
        .current_dir(&kubectl.home)
        .env("KUBECONFIG", &kubectl.kubeconfig)
        .env("HOME", &kubectl.home);
    ensure!(shell.status().await?.success(), "{command}");
    Ok(kubectl.home.join("dump.json").display().to_string())
}
