//! The rows of `check -f`, in clusters where each pod could have to look at all others. They need no control plane.

use anyhow::{Result, ensure};
use drydock_tests::cluster::own_binaries;
use drydock_tests::objects::merged;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::timeout;

use super::cost::{self, Cost};
use super::shape::{ALL, Hook, Pool, Selector, Shape, Spread, interceptor};
use super::stage::DEADLINE;
use super::{AROUND, Growth, SCALES, WORK};
use crate::plugin::CHECKED;

const SPREAD: Shape = Shape {
    spread: Spread::PreferZones,
    ..Shape::PLAIN
};

/// A name, the usual nodes and pods, and the shape, given the one that the seed has drawn.
type Dump = (&'static str, u64, u64, fn(Shape) -> Shape);

#[rustfmt::skip]
const DUMPS: [Dump; 10] = [
    ("small Deployments", 500, 500, |_| SPREAD),
    ("one Deployment", 500, 500, |_| Shape { replicas: ALL, ..SPREAD }),
    ("no room", 500, 500, |_| Shape { cpu: "3", ..SPREAD }),
    ("PDBs with matchExpressions", 40, 400, |_| Shape { selector: Selector::In, budget: Some(1), ..Shape::PLAIN }),
    ("a spread by a shared label", 50, 500, |_| Shape { spread: Spread::SharedLabel, ..Shape::PLAIN }),
    ("a spread over racks", 200, 200, |_| Shape { spread: Spread::Racks, ..Shape::PLAIN }),
    ("one hook with a group", 60, 600, |_| Shape { replicas: ALL, hook: Hook::Group, ..Shape::PLAIN }),
    ("a drawn shape", 50, 500, |drawn| drawn),
    ("a drawn shape of single replicas", 50, 500, |drawn| Shape { replicas: 1, ..drawn }),
    ("a drawn shape that opts in", 50, 500, |drawn| Shape { opt_in: Some("surge"), ..drawn }),
];

pub(super) async fn measure(growth: &mut Growth) -> Result<()> {
    let pool = |nodes, pods, shape| Pool {
        name: "dump",
        nodes,
        pods,
        shape,
    };
    let mut runs = Vec::new();
    for scale in SCALES {
        for (name, nodes, pods, shape) in DUMPS {
            let pool = pool(
                growth.size(nodes, scale),
                growth.size(pods, scale),
                shape(growth.draw(name)),
            );
            runs.push((name, WORK, scale, pool, 0));
        }
        // Here the cluster stays the same.
        let pool = pool(growth.size(200, 1), growth.size(2000, 1), Shape::PLAIN);
        runs.push((
            "no and five interceptors with conditions",
            AROUND,
            scale,
            pool,
            scale / 2,
        ));
    }
    let file = tempfile::NamedTempFile::with_suffix(".json")?;
    for (name, goal, scale, pool, interceptors) in runs {
        let row = format!("dump: check with {name} (plugin)");
        if growth.wants(&row) {
            println!("{pool:?}");
            std::fs::write(&file, dump(&pool, interceptors).to_string())?;
            match check(file.path(), &pool).await {
                Ok(cost) => growth.record(row, goal, cost),
                Err(error) => growth.fail(&row, scale, &error),
            }
        }
    }
    Ok(())
}

async fn check(file: &std::path::Path, pool: &Pool) -> Result<Cost> {
    let mut command = Command::new(own_binaries().await?.join("kubectl-drydock"));
    command.args(["check", "-o", "json", "-f"]).arg(file);
    let ([text, _], cost) = timeout(DEADLINE, cost::of_command(&mut command, CHECKED)).await??;
    let checked: Value = serde_json::from_str(&text)?;
    let workloads = checked.get("workloads").and_then(Value::as_array);
    let found = (
        checked.get("nodes").and_then(Value::as_u64),
        workloads.map(|all| all.len() as u64),
    );
    ensure!(
        found == (Some(pool.nodes), Some(pool.workloads())),
        "check has found these nodes and workloads: {found:?}"
    );
    Ok(cost)
}

/// Adds to the pool's objects what a control plane would.
fn dump(pool: &Pool, interceptors: u64) -> Value {
    let ready = json!([{"type": "Ready", "status": "True"}]);
    let mut items: Vec<_> = (0..interceptors).map(interceptor).collect();
    for number in 0..pool.nodes {
        // No rule reads this label, so it must not keep `check` from treating nodes alike.
        let metadata = json!({"labels": {"serial": number.to_string()}});
        let status = json!({"conditions": ready, "allocatable": {"cpu": "4"}});
        items.push(merged(
            pool.node(number),
            json!({"metadata": metadata, "status": status}),
        ));
    }
    for workload in 0..pool.workloads() {
        items.push(pool.deployment(workload));
        let healthy = pool.shape.replicas.min(pool.pods);
        items.extend(pool.protections(workload).map(|object| {
            let is_budget = object.get("kind") == Some(&json!("PodDisruptionBudget"));
            let status = pool.shape.budget.filter(|_| is_budget).map(|allowed| {
                json!({"currentHealthy": healthy, "expectedPods": healthy, "desiredHealthy": healthy - allowed, "disruptionsAllowed": allowed})
            });
            merged(object, json!({"status": status}))
        }));
    }
    for number in 0..pool.pods {
        let set = format!("app-{}-h", number / pool.shape.replicas);
        let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": set, "uid": set, "controller": true});
        let metadata = json!({"ownerReferences": [owner], "labels": {"pod-template-hash": "h"}});
        let spec = json!({"nodeName": pool.node_of(number), "schedulerName": null});
        let status = json!({"phase": "Running", "conditions": ready});
        items.push(merged(
            pool.pod(number),
            json!({"metadata": metadata, "spec": spec, "status": status}),
        ));
    }
    let with_uid = |(item, number)| merged(item, json!({"metadata": {"uid": format!("uid-{number}")}}));
    let items: Vec<_> = items.into_iter().zip(0_u64..).map(with_uid).collect();
    json!({"apiVersion": "v1", "kind": "List", "items": items})
}
