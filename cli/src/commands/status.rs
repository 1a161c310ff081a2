//! `status`: lists all NodeMaintenances and the drains of other programs, or shows one maintenance in detail.
//!
//! The history is the `ConfigMap` in which the controller records past drains, and whether Drydock's server has lost stored
//! objects.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use drydock_analysis::installation::liveness::ControllerLiveness;
use drydock_analysis::missing_nodes::MissingNodes;
use drydock_client::evictionrequest::EvictionRequest;
use drydock_client::nodemaintenance::{NodeMaintenance, RESTORED, Stage};
use drydock_drain::history::StoreLoss;
use drydock_drain::node_drain::{OtherDrain, RemainingPods};
use drydock_drain::nodes::CORDONED_LABEL;
use drydock_drain::text::plain_names;
use drydock_drain::text::times::{ago, timestamp};
use drydock_machinery::clock::Clock;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use kube::api::ListParams;
use serde_json::Value;
use tokio::time::Instant;

use crate::args::{Format, StatusFlags, maintenance_name};
use crate::cluster::history::store_loss;
use crate::cluster::installation;
use crate::cluster::installation::warn_if_stale;
use crate::cluster::intercepted::intercepted;
use crate::cluster::maintenance::explain_deleted_node;
use crate::cluster::other_blockers::other_blockers;
use crate::cluster::read::{FEW_NODES, correct_restored_status, list_nodes, pods_left_by_other_drains};
use crate::connection::api::{Session, typed};
use crate::connection::concurrent::each;
use crate::error::Error;
use crate::follow::{DrainGoal, ObservedDrain, follow, observe_permitted, read_nodes, warn_of_stored_status};
use crate::output::{as_list, print, print_as};
use crate::terminal::{Terminal, cut, note, printable, wrap};
use crate::views::data_loss::{DataLossWarning, data_loss_warnings};
use crate::views::other_drains::{describe, marked_nodes};
use crate::views::progress::history::ProgressHistory;
use crate::views::progress::{ActiveInterceptor, DrainBlocker, DrainSnapshot, screen};
use crate::views::standing::Standing;
use crate::views::table::table;
use crate::wait::repeat::{WatchState, repeat};

/// A screen height that no output reaches, so that the height does not limit the output.
const ALL_ROWS: usize = 100_000;
/// How often `--watch` reads the history, which can be large.
const HISTORY_INTERVAL: Duration = Duration::from_secs(10);

pub(super) async fn run(session: &Session, flags: &StatusFlags, clock: &dyn Clock) -> Result<(), Error> {
    match flags.name.as_deref().map(maintenance_name) {
        Some(name) if flags.watch => {
            // Read the maintenance once, so that an unreachable cluster fails at once. `follow` would keep waiting for the
            // cluster.
            session.find::<NodeMaintenance>(None, name).await?;
            follow(session, name, DrainGoal::Drained, Duration::ZERO, None, clock).await
        }
        Some(name) => show_one(session, name, flags.output, clock).await,
        None if flags.watch => watch_all(session, clock).await,
        None => show_all(session, flags.output, clock).await,
    }
}

async fn show_one(
    session: &Session,
    name: &str,
    output: Option<Format>,
    clock: &dyn Clock,
) -> Result<(), Error> {
    let node = name.strip_prefix("node/").unwrap_or(name);
    let object: Value = match session.get_as::<NodeMaintenance, _>(None, name).await {
        Err(error) if error.is_not_found() && session.get::<Node>(None, node).await.is_ok() => {
            return Err(Error::NotFound(format!(
                "{node} is a node, not a maintenance. To see whether pods are left on it, and why: {}",
                explain_command(session, node)
            )));
        }
        Err(error) if error.is_not_found() => {
            warn_if_lost(session).await;
            return Err(explain_deleted_node(session, node, error).await);
        }
        found => found?,
    };
    if print_as(output, &object)? {
        warn_if_stale(session, &installation::controller(session, clock).await);
        return Ok(());
    }
    let Some(ObservedDrain {
        mut snapshot, denied, ..
    }) = observe_permitted(session, name, clock).await?
    else {
        return Err(Error::NotFound(format!(
            "nodemaintenances.coordination.k8s.io {name:?} not found"
        )));
    };
    if let Some(denied) = &denied {
        warn_of_stored_status(denied);
    }
    snapshot.missing_nodes = Box::pin(missing_nodes(session, &typed(object)?)).await;
    let now = clock.now();
    let mut history = ProgressHistory::default();
    history.add(&snapshot, now);
    let terminal = Terminal::detect();
    let columns = if output == Some(Format::Wide) {
        usize::MAX
    } else {
        Terminal::size().0
    };
    let lines = screen::render(&snapshot, &history, now, (columns, ALL_ROWS), terminal.colour);
    print(&(lines.join("\n") + "\n"))
}

async fn show_all(session: &Session, output: Option<Format>, clock: &dyn Clock) -> Result<(), Error> {
    let mut objects: Vec<Value> = session
        .list_as::<NodeMaintenance, _>(None, &ListParams::default())
        .await?;
    for object in &mut objects {
        // Make sure that each item has `apiVersion` and `kind`, as in the output of `kubectl get`.
        if let Some(members) = object.as_object_mut() {
            members.insert("apiVersion".to_owned(), "coordination.k8s.io/v1alpha3".into());
            members.insert("kind".to_owned(), "NodeMaintenance".into());
        }
    }
    let controller = installation::controller(session, clock).await;
    warn_if_stale(session, &controller);
    if print_as(output, &as_list(&objects))? {
        warn_if_lost(session).await;
        return Ok(());
    }
    let (loss, is_wide) = (Box::pin(store_loss(session)).await, output == Some(Format::Wide));
    print(
        &listing(
            session,
            decode(objects)?,
            (&controller, loss.as_ref()),
            is_wide,
            clock,
        )
        .await,
    )
}

/// The output of `status` without a name. Warnings about objects that the server has lost come first.
async fn listing(
    session: &Session,
    maintenances: Vec<NodeMaintenance>,
    (controller, loss): (&ControllerLiveness, Option<&StoreLoss>),
    is_wide: bool,
    clock: &dyn Clock,
) -> String {
    let (nodes, missing) = tokio::join!(
        Box::pin(cordoned_or_draining_nodes(session)),
        Box::pin(each(&maintenances, |one| missing_nodes(session, one))),
    );
    let warnings = warnings(session, loss, &nodes, missing.into_iter().flatten().collect());
    let others = Box::pin(other_drains(session, nodes, clock)).await;
    let table = match (maintenances.is_empty(), warnings.is_empty()) {
        (true, _) if !others.is_empty() => return warnings + &others,
        (true, true) => format!(
            "No maintenances. Start one: {}\n",
            session.for_same_cluster("kubectl drydock drain NODE")
        ),
        (true, false) => "No maintenances.\n".to_owned(),
        (false, _) => overview(
            &rows(session, maintenances).await,
            controller,
            clock.now(),
            is_wide,
        ),
    };
    let gap = if others.is_empty() { "" } else { "\n" };
    warnings + &others + gap + &table
}

/// The warning that some of a maintenance's nodes do not exist. It has less detail if the user may not read nodes.
async fn missing_nodes(session: &Session, maintenance: &NodeMaintenance) -> Option<MissingNodes> {
    let names = MissingNodes::nodes_to_read(maintenance);
    let read = each(names, |name| session.get::<Node>(None, name)).await;
    let nodes: Vec<Node> = read.into_iter().flatten().collect();
    MissingNodes::among(maintenance, &nodes)
}

/// One paragraph for each warning: about lost hooks, about nodes whose maintenances no longer exist, and about each maintenance
/// with missing nodes.
fn warnings(
    session: &Session,
    loss: Option<&StoreLoss>,
    nodes: &[Node],
    missing: Vec<MissingNodes>,
) -> String {
    let columns = Terminal::size().0;
    let paragraph = |one: DataLossWarning| {
        let mut lines = wrap(&format!("Warning: {}", one.message), columns);
        lines.extend(wrap(one.advice, columns));
        lines.extend(one.command.map(|command| format!("  {command}")));
        lines.join("\n") + "\n\n"
    };
    let missing = missing.into_iter().map(|one| DataLossWarning {
        message: one.message,
        advice: one.advice,
        command: Some(session.for_same_cluster(&one.command)),
    });
    data_loss_warnings(loss, nodes, session.same_cluster())
        .into_iter()
        .chain(missing)
        .map(paragraph)
        .collect()
}

/// Prints the warnings about lost objects on standard error. Use this if standard output has no place for them: with `-o json` or
/// `-o yaml`, or when the command fails.
async fn warn_if_lost(session: &Session) {
    let loss = Box::pin(store_loss(session)).await;
    let text = warnings(
        session,
        loss.as_ref(),
        &cordoned_or_draining_nodes(session).await,
        Vec::new(),
    );
    if !text.is_empty() {
        note(text.trim_end());
    }
}

/// The nodes that are cordoned or labeled as being drained. There are none for a user who may not list nodes.
async fn cordoned_or_draining_nodes(session: &Session) -> Vec<Node> {
    // Avoid listing all nodes, since `--watch` repeats this. Some programs taint a node instead of cordoning it. No selector can
    // match a taint, so select by `CORDONED_LABEL`, which the controller puts on such nodes.
    let labeled = ListParams::default().labels(CORDONED_LABEL);
    let cordoned = ListParams::default().fields("spec.unschedulable=true");
    let lists = each([&labeled, &cordoned], |params| list_nodes(session, params)).await;
    let mut nodes: Vec<Node> = lists.into_iter().flatten().flatten().collect();
    nodes.sort_by(|one, other| one.metadata.name.cmp(&other.metadata.name));
    nodes.dedup_by(|one, other| one.metadata.name == other.metadata.name);
    nodes
}

/// A paragraph about the nodes that other programs drain.
async fn other_drains(session: &Session, nodes: Vec<Node>, clock: &dyn Clock) -> String {
    let now = session.cluster_time(clock);
    let names = marked_nodes(&nodes, now);
    let Some(first) = names.first() else {
        return String::new();
    };
    let left = pods_left_by_other_drains(session, names.clone()).await;
    let occupied = left.iter().filter(|(_, pods)| !pods.is_empty());
    let occupied: Vec<String> = occupied.map(|(node, _)| node.clone()).collect();
    let (mut standings, mut terminating) = (BTreeMap::new(), BTreeSet::new());
    if !occupied.is_empty() {
        standings = requested_pods(session).await;
        let blockers = other_blockers(session, &occupied, Vec::new(), clock.now()).await;
        terminating = blockers.terminating;
        for pod in &terminating {
            let standing = standings.entry(pod.clone()).or_insert(Standing::Terminating);
            // A terminating pod can be stuck.
            if *standing != Standing::Blocked {
                *standing = Standing::Terminating;
            }
        }
        standings.extend(blockers.pods.into_iter().map(|one| (one.pod, Standing::Blocked)));
    }
    let deadline = installation::settings(session).await.bridge_deadline;
    let by_name: BTreeMap<String, &Node> = nodes.iter().map(|node| (node.name_any(), node)).collect();
    let is_blocked = |pod: &String| standings.get(pod) == Some(&Standing::Blocked);
    let line = |name: &String| {
        let pods = left.get(name);
        let remaining = pods.map(|pods| RemainingPods::of(pods, |pod| terminating.contains(pod), is_blocked));
        let drain = OtherDrain::of(by_name.get(name)?, remaining, deadline, now)?;
        let known = pods.into_iter().flatten().filter_map(|pod| standings.get(pod));
        Some(describe(&drain, known.copied(), now))
    };
    let lines: Vec<String> = names.iter().filter_map(line).collect();
    let which = if lines.len() == 1 { "it" } else { "the first" };
    let explain = explain_command(session, first);
    format!(
        "{}\nTo see which pods are left on {which}, and why: {explain}\n",
        lines.join("\n")
    )
}

/// The pods with an unfinished EvictionRequest, as `NAMESPACE/POD`. Empty if the user may not list EvictionRequests.
async fn requested_pods(session: &Session) -> BTreeMap<String, Standing> {
    let pod = |request: EvictionRequest| {
        let pod = request
            .spec
            .target
            .pod
            .as_ref()
            .filter(|_| !request.is_finished())?;
        Some((
            format!("{}/{}", request.namespace()?, pod.name),
            Standing::of_request(&request),
        ))
    };
    let all = session.list_trimmed(None, &ListParams::default(), pod).await;
    all.into_iter().flatten().collect()
}

fn explain_command(session: &Session, node: &str) -> String {
    session.for_same_cluster(&format!("kubectl drydock explain node/{}", printable(node)))
}

fn decode(objects: Vec<Value>) -> Result<Vec<NodeMaintenance>, Error> {
    objects.into_iter().map(typed).collect()
}

/// A row of the table of all maintenances.
struct Row {
    maintenance: NodeMaintenance,
    /// An interceptor (a step before a pod's eviction, such as a hook) that the maintenance waits for.
    intercepted: Option<ActiveInterceptor>,
    /// How many pods must still leave the maintenance's nodes, if that is known.
    left: Option<usize>,
}

async fn rows(session: &Session, maintenances: Vec<NodeMaintenance>) -> Vec<Row> {
    each(maintenances, async |mut maintenance| {
        correct_restored_status(session, &mut maintenance).await;
        Row {
            intercepted: intercepted(session, &maintenance).await.into_iter().next(),
            left: Box::pin(pods_left(session, &maintenance)).await,
            maintenance,
        }
    })
    .await
}

/// How many pods must still leave the maintenance's nodes.
///
/// A maintenance that was restored from a backup skips nodes until the user confirms it, and its status does not count their
/// pods. In that case this reads the pods, and returns `None` if that read fails or there are too many nodes.
async fn pods_left(session: &Session, maintenance: &NodeMaintenance) -> Option<usize> {
    let status = maintenance.status.clone().unwrap_or_default();
    if maintenance.spec.stage == Stage::Drain && status.blockers.iter().any(|one| one.reason == RESTORED) {
        if DrainSnapshot::selected(maintenance) > FEW_NODES {
            return None;
        }
        return Some(read_nodes(session, maintenance).await.ok()?.left());
    }
    let drain = status.drain_status.unwrap_or_default();
    let left = drain
        .pods_pending_eviction_request
        .saturating_add(drain.active_eviction_requests);
    usize::try_from(left).ok()
}

async fn watch_all(session: &Session, clock: &dyn Clock) -> Result<(), Error> {
    let terminal = Terminal::detect();
    let (mut loss, mut due) = (None, Instant::now());
    repeat(session, async || {
        let maintenances = session.all(None).await?;
        let controller = installation::controller(session, clock).await;
        if Instant::now() >= due {
            (loss, due) = (
                Box::pin(store_loss(session)).await,
                Instant::now() + HISTORY_INTERVAL,
            );
        }
        let mut text = listing(session, maintenances, (&controller, loss.as_ref()), false, clock).await;
        if terminal.is_live {
            let columns = Terminal::size().0;
            let lines: Vec<String> = text.lines().map(|line| cut(line, columns)).collect();
            text = lines.join("\n") + "\n";
        }
        Ok((text, WatchState::Continue))
    })
    .await
}

/// The table of all maintenances.
fn overview(maintenances: &[Row], controller: &ControllerLiveness, now: Timestamp, is_wide: bool) -> String {
    let mut header = vec![
        "NAME",
        "STAGE",
        "NODES",
        "DRAINED",
        "PODS LEFT",
        "BLOCKED BY",
        "AGE",
    ];
    if is_wide {
        header.extend(["MESSAGE", "REASON"]);
    }
    let rows: Vec<Vec<String>> = maintenances
        .iter()
        .map(
            |Row {
                 maintenance,
                 intercepted,
                 left,
             }| {
                let status = maintenance.status.clone().unwrap_or_default();
                let drain = status.drain_status.unwrap_or_default();
                let snapshot =
                    DrainSnapshot::from_status(maintenance).with_controller(maintenance, controller, now);
                let mut row = vec![
                    maintenance.metadata.name.clone().unwrap_or_default(),
                    maintenance.spec.stage.to_string(),
                    status.selected_nodes.unwrap_or_default().to_string(),
                    status.drained_nodes.unwrap_or_default().to_string(),
                    left.map_or_else(|| "?".to_owned(), |left| left.to_string()),
                    blocked_by(&snapshot, intercepted.as_ref()),
                    ago(timestamp(maintenance.metadata.creation_timestamp.as_ref()), now),
                ];
                if is_wide {
                    row.extend([drain.drain_message, maintenance.spec.reason.clone()]);
                }
                row.iter().map(|cell| printable(cell)).collect()
            },
        )
        .collect();
    table(&header, &rows)
}

/// The cell that names the oldest blocker. Without one, it names in parentheses what the drain waits for, or leaves on the node.
fn blocked_by(snapshot: &DrainSnapshot, intercepted: Option<&ActiveInterceptor>) -> String {
    let is_blocked = |one: &&DrainBlocker| Standing::of_reason(&one.reason) == Standing::Blocked;
    let waiting = snapshot.blockers.first().or(intercepted.map(|one| &one.held));
    match (
        snapshot.blockers.iter().find(is_blocked),
        waiting,
        snapshot.staying.first(),
    ) {
        (Some(one), ..) if one.pod.is_empty() => one.reason.clone(),
        (Some(one), ..) => format!("{} ({})", one.pod, one.reason),
        (None, Some(one), _) => {
            let (words, what) = (Standing::Waiting.words(), plain_names::interceptor(&one.reason));
            format!("- ({})", format!("{} {words}: {what}", one.pod).trim_start())
        }
        (None, None, Some(own)) => format!("- ({} stays: {})", own.pod, own.reason),
        (None, None, None) => "-".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use drydock_client::nodemaintenance::{RESTORED_ANNOTATION, STATUS_ANNOTATION};
    use drydock_machinery::clock::ManualClock;
    use serde_json::json;

    use super::*;
    use crate::args::selectors::nodes_by_name;
    use crate::connection::api::typed;
    use crate::testing::mock;

    /// A cluster with only this node, which must be named `a`, and one pod on it.
    fn cluster(node: Value) -> Session {
        mock::session(move |path| match path {
            "/api/v1/nodes/a" => (200, node.clone()),
            "/api/v1/nodes" => (200, json!({"metadata": {}, "items": [node]})),
            "/api/v1/pods" => {
                let pod = json!({"metadata": {"name": "db"}, "spec": {"nodeName": "a"}});
                (200, json!({"metadata": {}, "items": [pod]}))
            }
            _ => (404, json!({"code": 404, "message": "not found"})),
        })
    }

    /// The output of `listing`, with each run of whitespace replaced by one space.
    async fn listed(node: Value, maintenances: Value, loss: Value) -> String {
        let (maintenances, loss): (_, Option<StoreLoss>) =
            (typed(maintenances).unwrap(), typed(loss).unwrap());
        let (running, clock) = (
            ControllerLiveness::Running(String::new()),
            ManualClock::new(Timestamp::UNIX_EPOCH),
        );
        let text = listing(
            &cluster(node),
            maintenances,
            (&running, loss.as_ref()),
            false,
            &clock,
        )
        .await;
        text.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[tokio::test]
    async fn a_lost_store_comes_first_with_the_nodes_that_stay_cordoned() {
        assert_eq!(
            listed(json!({"metadata": {"name": "a"}}), json!([]), Value::Null).await,
            "No maintenances. Start one: kubectl drydock drain NODE"
        );
        let record = json!({"maintenances": [{"name": "m", "stage": "Drain"}], "vanished": ["m"]});
        let metadata = json!({"name": "a", "annotations": {STATUS_ANNOTATION: record.to_string()}});
        let node = json!({"metadata": metadata, "spec": {"unschedulable": true}});
        let loss = json!({"at": "2026-01-01T00:00:00Z", "missing": ["shop/db"]});
        let text = listed(node, json!([]), loss).await;
        assert!(
            text.starts_with("Warning: Drydock's server came back without")
                && text.contains("no longer exist: a.")
                && text.ends_with("kubectl drydock release a No maintenances."),
            "{text}"
        );
    }

    #[tokio::test]
    async fn the_pods_of_a_maintenance_that_is_not_confirmed_are_counted() {
        for (selected, expected) in [(1, "m Drain 1 0 1 Restored"), (21, "m Drain 21 0 ? Restored")] {
            let restored = json!([{
                "metadata": {"name": "m", "annotations": {RESTORED_ANNOTATION: ""}},
                "spec": {"stage": "Drain", "nodeSelector": nodes_by_name(vec!["a"])},
                "status": {"selectedNodes": selected},
            }]);
            let text = listed(json!({"metadata": {"name": "a"}}), restored, Value::Null).await;
            assert!(text.contains(expected), "{text}");
        }
    }

    #[tokio::test]
    async fn overview_shows_what_holds_each_maintenance() {
        let running = ControllerLiveness::Running(String::new());
        let now: Timestamp = "2026-01-01T00:10:00Z".parse().unwrap();
        let maintenances: Vec<NodeMaintenance> = decode(vec![
            json!({
                "metadata": {"name": "drain-node-a", "creationTimestamp": "2026-01-01T00:00:00Z"},
                "spec": {"stage": "Drain", "reason": "disk"},
                "status": {
                    "selectedNodes": 3, "drainedNodes": 1,
                    "drainStatus": {"podsPendingEvictionRequest": 1, "activeEvictionRequests": 2, "drainMessage": "Draining"},
                    "blockers": [{"node": "node-a", "namespace": "shop", "pod": "db-0", "reason": "Budget", "message": "m", "since": "2026-01-01T00:01:00Z"}],
                },
            }),
            json!({"metadata": {"name": "idle"}}),
        ])
        .unwrap();
        let maintenances = rows(&cluster(Value::Null), maintenances).await;
        assert_eq!(
            overview(&maintenances, &running, now, true),
            "NAME           STAGE   NODES   DRAINED   PODS LEFT   BLOCKED BY           AGE   MESSAGE    REASON\n\
             drain-node-a   Drain   3       1         3           shop/db-0 (Budget)   10m   Draining   disk\n\
             idle           Idle    0       0         0           -                    ?\n"
        );
    }

    #[tokio::test]
    async fn the_drain_of_another_program_comes_first() {
        let node = json!({"metadata": {"name": "a"}, "spec": {"unschedulable": true}});
        for maintenances in [
            json!([]),
            json!([{"metadata": {"name": "old"}, "spec": {"stage": "Complete"}}]),
        ] {
            let text = listed(node.clone(), maintenances, Value::Null).await;
            assert!(
                text.starts_with("Node a ") && text.contains("explain node/a") && !text.contains("Start one"),
                "{text}"
            );
        }
    }

    #[tokio::test]
    async fn the_drain_of_another_program_counts_its_pods() {
        let pod = |name: &str, kind: &str| {
            let owners = json!([{"apiVersion": "apps/v1", "kind": kind, "controller": true}]);
            json!({"metadata": {"namespace": "shop", "name": name, "ownerReferences": owners}, "spec": {"nodeName": "a"}})
        };
        let (agent, db, web) = (
            pod("agent", "DaemonSet"),
            pod("db", "StatefulSet"),
            pod("web", "ReplicaSet"),
        );
        for (code, pods, end) in [
            (200, json!([agent, db, web]), "2 pods left, 1 eviction requested."),
            (200, json!([web]), "1 pod left."),
            (200, json!([agent]), "No pods left."),
            (403, json!([]), ""),
        ] {
            let request = json!({"metadata": {"namespace": "shop"}, "spec": {"target": {"pod": {"name": "db", "uid": "u"}}}});
            let session = mock::session(move |path| match path.rsplit('/').next() {
                Some("pods") => (code, json!({"code": code, "metadata": {}, "items": pods})),
                Some("evictionrequests") => (200, json!({"metadata": {}, "items": [request]})),
                _ => (404, json!({"code": 404})),
            });
            let nodes = typed(json!([{"metadata": {"name": "a"}, "spec": {"unschedulable": true}}])).unwrap();
            let text = Box::pin(other_drains(
                &session,
                nodes,
                &ManualClock::new(Timestamp::UNIX_EPOCH),
            ))
            .await;
            let (_, counts) = text.lines().next().unwrap().split_once('.').unwrap();
            assert_eq!(counts.replace("No eviction attempt is recorded.", "").trim(), end);
        }
    }
}
