//! `drain`: creates a NodeMaintenance ("maintenance"), or updates the one that an earlier `drain` of the same nodes created.

pub(super) mod compatible;

use drydock_analysis::node_state;
use drydock_client::nodemaintenance::{HELD_LABEL, NodeMaintenance, NodeMaintenanceSpec, Stage};
use drydock_drain::plan::custom_entries;
use drydock_machinery::clock::Clock;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use kube::api::ListParams;
use serde_json::{Value, json};

use crate::args::{DrainFlags, NodesFlags};
use crate::cluster::maintenance::{self, has_ended, hashed_name, is_active, name_for};
use crate::cluster::{installation, predictions, read};
use crate::connection::api::{DryRun, Session, merged, optional, typed};
use crate::error::Error;
use crate::follow::{DrainGoal, follow};
use crate::output::{abridged, print, print_as};
use crate::terminal::{Terminal, note, quoted, wrap_untrusted};
use crate::views::progress::DrainSnapshot;
use crate::views::protected;

pub(super) async fn run(session: &Session, flags: &DrainFlags, clock: &dyn Clock) -> Result<(), Error> {
    let given = NodeMaintenanceSpec {
        node_selector: Some(flags.nodes.node_selector()?),
        reason: flags.reason.clone(),
        ..flags.options.given()?
    };
    let (name, object, done) = start(session, flags, &given, clock).await?;
    let is_text = !print_as(flags.nodes.output, &object)?;
    if is_text {
        print(&format!(
            "nodemaintenance/{name} {done}{}\n",
            session.dry_run.suffix()
        ))?;
    }
    if session.dry_run != DryRun::None {
        return Ok(());
    }
    let started: NodeMaintenance = typed(object)?;
    let mut result = Ok(());
    if flags.waits() {
        let timeout = flags.timeout.unwrap_or_default();
        result = follow(
            session,
            &name,
            DrainGoal::Drained,
            timeout,
            flags.nodes.output,
            clock,
        )
        .await;
    } else if is_text {
        note(&next_steps(session, &started, clock).await);
    }
    if matches!(result, Ok(()) | Err(Error::TimedOut(_))) {
        let uncordon = if started.spec.complete_on_uncordon == Some(true) {
            "also works"
        } else {
            "would be reverted"
        };
        let complete = session.for_same_cluster(&format!("kubectl drydock complete {name}"));
        note(&format!(
            "To return the nodes to service (kubectl uncordon {uncordon}):\n  {complete}"
        ));
    }
    result
}

/// Creates or updates the maintenance. Returns its name, the object, and words for the user on what was done.
async fn start(
    session: &Session,
    flags: &DrainFlags,
    given: &NodeMaintenanceSpec,
    clock: &dyn Clock,
) -> Result<(String, Value, &'static str), Error> {
    let nodes = match read::nodes(session, &flags.nodes).await {
        Err(error) if flags.nodes.selector.is_none() => return Err(error),
        nodes => nodes,
    };
    let name = match of_same_selector(session, flags, given).await {
        Some(name) => name,
        None => name(flags),
    };
    let object: Option<Value> = optional(session.get_as::<NodeMaintenance, _>(None, &name).await)?;
    let found: Option<NodeMaintenance> = typed(&object)?;
    let is_outdated = match (&found, &nodes) {
        (Some(found), Ok(nodes)) => maintenance::is_for_predecessors(found, nodes)?,
        _ => false,
    };
    let Some(found) = found.as_ref().filter(|found| !has_ended(found) && !is_outdated) else {
        let spec = flags.options.with_defaults(given.clone());
        if let (Some(selector), Ok(all @ [_, _, ..])) = (&flags.nodes.selector, nodes.as_deref()) {
            let rollout = format!("kubectl drydock rollout start -l {} --dry-run", quoted(selector));
            note(&format!(
                "All {} nodes are drained at once. To drain a few at a time, use a rollout:\n  {}",
                all.len(),
                session.for_same_cluster(&rollout)
            ));
        }
        summarize(session, nodes, &name, &spec, true, clock).await?;
        let mut done = "created";
        if let Some(old) = &found {
            maintenance::remove(session, old).await?;
            done = if has_ended(old) {
                "created, replacing a completed maintenance"
            } else {
                "created, replacing the maintenance of a deleted node"
            };
        }
        let object = maintenance::create(session, &name, &spec, None).await?;
        return Ok((name, object, done));
    };
    let changes = changes(&found.spec, given, flags.name.is_some()).map_err(|why| {
        Error::Refused(format!(
            "the maintenance {name} exists and {why}: choose another name with --name"
        ))
    })?;
    let spec: NodeMaintenanceSpec = typed(merged(&json!(found.spec), &changes)?)?;
    if spec == found.spec {
        predictions::warn_of_quorum(session, &nodes.unwrap_or_default(), &spec, clock).await;
        return Ok((name, object.unwrap_or_default(), "is draining already"));
    }
    let done = if found.spec.stage == Stage::Drain {
        summarize(session, nodes, &name, &spec, false, clock).await?;
        "is draining already, and was updated"
    } else {
        let spec = flags.options.with_defaults(spec);
        summarize(session, nodes, &name, &spec, true, clock).await?;
        "starts to drain"
    };
    Ok((name, maintenance::change(session, found, changes).await?, done))
}

/// The merge patch that applies a repeated `drain` to the existing maintenance, or why the two drains are incompatible.
fn changes(
    found: &NodeMaintenanceSpec,
    given: &NodeMaintenanceSpec,
    is_named: bool,
) -> Result<Value, &'static str> {
    if found.node_selector != given.node_selector {
        return Err("selects other nodes");
    }
    if !given.drain_plan.is_empty() && custom_entries(found) != custom_entries(given) {
        return Err("has a different drain plan, which cannot change");
    }
    // Refuse a maintenance that selects other pods, so that a drain of only some pods does not pass for a drain of the whole
    // node. With `--name`, refuse only if an explicit `--only-pods` or `--daemonset-pods` differs from the maintenance.
    let daemon_sets = |spec: &NodeMaintenanceSpec| spec.daemon_set_pods.clone().unwrap_or_default();
    if (found.pod_selector != given.pod_selector && (given.pod_selector.is_some() || !is_named))
        || (daemon_sets(found) != daemon_sets(given) && (given.daemon_set_pods.is_some() || !is_named))
    {
        return Err("selects other pods (--only-pods, --daemonset-pods)");
    }
    Ok(json!(NodeMaintenanceSpec {
        drain_plan: Vec::new(),
        pod_selector: None,
        daemon_set_pods: None,
        ..given.clone()
    }))
}

/// Prints warnings: which data and workloads the drain will harm, what will block the drain, and which nodes other maintenances
/// keep cordoned. If the drain `is_new`, fails instead for pods that [`protected::refuse`] names. A failed read does not stop the
/// drain, since the controller protects those pods too.
async fn summarize(
    session: &Session,
    nodes: Result<Vec<Node>, Error>,
    name: &str,
    spec: &NodeMaintenanceSpec,
    is_new: bool,
    clock: &dyn Clock,
) -> Result<(), Error> {
    let losses = async {
        let nodes = nodes?;
        if nodes.is_empty() {
            return Ok(vec![format!(
                "Warning: the selector matches no node. The maintenance {name} drains every node that matches later, \
                 until you cancel it."
            )]);
        }
        let (facts, warnings) = predictions::before_drain(session, &nodes, spec, clock).await?;
        if is_new {
            protected::refuse(&facts, false)?;
        }
        Ok(warnings)
    };
    let mut lines = match Box::pin(losses).await {
        Ok(lines) => lines,
        Err(error @ Error::Protected(_)) => return Err(error),
        Err(error) => vec![format!(
            "Warning: the effects of the drain were not checked: {error}"
        )],
    };
    let under_maintenance = read::list_nodes(session, &ListParams::default().labels(HELD_LABEL)).await;
    let by_others = |node: &Node| {
        let mut others = node_state::recorded_maintenances(node);
        others.retain(|other| other != name);
        (!others.is_empty()).then(|| format!("{} ({})", node.name_any(), others.join(", ")))
    };
    let under_maintenance: Vec<String> = under_maintenance.iter().flatten().filter_map(by_others).collect();
    if !under_maintenance.is_empty() {
        lines.push(format!(
            "Warning: other maintenances still keep nodes cordoned until they are completed: {}",
            abridged(&under_maintenance)
        ));
    }
    let columns = if Terminal::detect().is_live {
        Terminal::size().0
    } else {
        usize::MAX
    };
    for line in lines.iter().flat_map(|line| wrap_untrusted(line, columns)) {
        note(&line);
    }
    Ok(())
}

/// The hints that `drain` prints with `--wait=false`, including the command to watch the drain.
async fn next_steps(session: &Session, maintenance: &NodeMaintenance, clock: &dyn Clock) -> String {
    let controller = installation::controller(session, clock).await;
    let mut snapshot = DrainSnapshot::from_status(maintenance).with_controller(
        maintenance,
        &controller,
        session.cluster_time(clock),
    );
    snapshot.same_cluster.clone_from(session.same_cluster());
    let mut lines = snapshot.hints(usize::MAX);
    let status = session.for_same_cluster(&format!(
        "kubectl drydock status {} --watch",
        snapshot.maintenance
    ));
    lines.push(format!(
        "Pods may still be running. To wait until the nodes are drained:\n  {status}"
    ));
    lines.join("\n")
}

/// The value of `--name`, or else the default name of the maintenance for these nodes.
pub(super) fn name(flags: &DrainFlags) -> String {
    flags.name.clone().unwrap_or_else(|| default_name(&flags.nodes))
}

/// For `--selector` without `--name`: the name of an active maintenance that an earlier `drain` has created with the same node
/// selector and compatible options. [`default_name`] hashes the selector's text, so it would miss that maintenance if the
/// selector was spelled differently.
async fn of_same_selector(
    session: &Session,
    flags: &DrainFlags,
    given: &NodeMaintenanceSpec,
) -> Option<String> {
    if flags.name.is_some() || flags.nodes.selector.is_none() {
        return None;
    }
    let is_generated = |name: &String| {
        name.strip_prefix("drain-")
            .is_some_and(|hash| hash.len() == 8 && u32::from_str_radix(hash, 16).is_ok())
    };
    let mut all = session.all::<NodeMaintenance>(None).await.ok()?;
    all.retain(|one| is_active(one) && changes(&one.spec, given, false).is_ok());
    let own = name(flags);
    all.iter()
        .map(NodeMaintenance::name_any)
        .filter(is_generated)
        .max_by_key(|name| *name == own)
}

/// Derives the name from the nodes or the selector, so that a repeated `drain` finds the existing maintenance.
fn default_name(flags: &NodesFlags) -> String {
    let mut names = flags.names();
    names.sort_unstable();
    match (names.as_slice(), &flags.selector) {
        (_, Some(selector)) => hashed_name("drain", selector),
        ([only], None) => name_for("drain", only),
        (names, None) => hashed_name("drain", &names.join(",")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(names: &[&str], selector: Option<&str>) -> NodesFlags {
        NodesFlags {
            nodes: names.iter().map(|name| (*name).to_owned()).collect(),
            selector: selector.map(str::to_owned),
            output: None,
        }
    }

    #[test]
    fn the_same_nodes_have_the_same_name() {
        assert_eq!(default_name(&nodes(&["node/a"], None)), "drain-a");
        let two = default_name(&nodes(&["b", "a"], None));
        assert_eq!(two, default_name(&nodes(&["a", "b", "a"], None)));
        assert_ne!(two, default_name(&nodes(&["a", "c"], None)));
        assert_eq!(
            default_name(&nodes(&[], Some("pool=old"))),
            default_name(&nodes(&[], Some("pool=old")))
        );
        assert_eq!(two.len(), "drain-01234567".len());
        assert_eq!(
            default_name(&nodes(&[], Some("rack=1"))),
            "drain-79cb3504",
            "scripts know these names"
        );
    }

    #[test]
    fn a_repeated_drain_may_change_neither_its_order_nor_its_pods() {
        let entry = |priority: i32| json!({"podType": "Default", "podPriority": priority});
        let stored = json!({"drainPlan": [entry(1), entry(2), entry(i32::MAX)]});
        let some = json!({"podSelector": {"matchLabels": {"app": "web"}}});
        let ignoring = json!({"daemonSetPods": "Ignore"});
        let plain = json!({});
        for (found, given, is_named, is_same) in [
            (&stored, &json!({"drainPlan": [entry(2), entry(1)]}), false, true),
            (&stored, &json!({"drainPlan": [entry(2)]}), false, false),
            (&stored, &plain, false, true),
            (&some, &some, false, true),
            (&some, &plain, false, false),
            (&some, &plain, true, true),
            (&plain, &some, true, false),
            (&ignoring, &plain, false, false),
            (&plain, &ignoring, true, false),
            (&plain, &json!({"daemonSetPods": "Drain"}), false, true),
        ] {
            let changes = changes(&typed(found).unwrap(), &typed(given).unwrap(), is_named);
            assert_eq!(
                changes.ok(),
                is_same.then(|| json!(NodeMaintenanceSpec::default())),
                "{found} {given}"
            );
        }
    }
}
