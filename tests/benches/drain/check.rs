//! The cluster that the plugin's `check` and `doctor` are timed on.

use std::ops::Range;

use anyhow::Result;
use drydock_tests::clients::eventually;
use drydock_tests::cluster::node;
use serde_json::{Value, json};

use super::calls::{Endpoint, PATIENCE, count};
use super::drains::workload;
use super::workload::node_name;

/// Each namespace has Deployments of these sizes.
pub(crate) const REPLICAS: [u64; 10] = [1, 1, 1, 1, 2, 3, 3, 5, 8, 25];
pub(crate) const PODS_PER_NAMESPACE: u64 = 50;
/// With this many variables, a pod has about 7 KiB of JSON.
const VARIABLES: usize = 40;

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
