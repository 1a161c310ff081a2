//! `ui`: serves a read-only web page until Ctrl-C. The browser's half is in `cli/ui`.
//!
//! ```text
//! the cluster ──▶ watch ──▶ cache ──▶ state (pure) ──▶ server, routes (pure) ──▶ the browser
//! ```

mod cache;
mod routes;
mod server;
mod state;
mod watch;

use std::cell::RefCell;
use std::time::Duration;

use drydock_analysis::preflight::check::UpgradeScenario;
use drydock_connect::Target;
use drydock_connect::objects::Api;
use drydock_drain::node_drain::OtherDrain;
use drydock_drain::text::hints::DOCTOR;
use drydock_drain::text::plain_names;
use drydock_machinery::clock::Clock;
use http::{Response, StatusCode};
use serde::Serialize;

use self::cache::{Cache, Health};
use self::routes::{Query, json, text};
use self::server::Server;
use self::state::{State, state};
use self::watch::watch;
use crate::args::CheckFlags;
use crate::cluster::explain::{ExplainOutput, ExplainTarget, explain_subject};
use crate::cluster::maintenance::explain_deleted_node;
use crate::cluster::other_blockers::other_blockers;
use crate::cluster::{history, installation, predictions, read};
use crate::connection::api::Session;
use crate::error::Error;
use crate::files::values;
use crate::output::print;
use crate::terminal::{note, printable};
use crate::views::forecast::Detail;
use crate::views::other_drains::marked_nodes;
use crate::views::standing::Standing;

const HEALTH_INTERVAL: Duration = Duration::from_secs(10);
const PODS_INTERVAL: Duration = Duration::from_secs(3);
const BLOCKERS_INTERVAL: Duration = Duration::from_secs(5);
/// At most this many pods of a node are explained.
const MAX_PODS: usize = 250;
/// How many rows each section of the report on past drains has at most.
const MAX_HARMS: usize = 20;

#[derive(Serialize)]
struct Page<'a> {
    revision: u64,
    cluster: String,
    /// The namespace to which `-n` limits the watch of EvictionRequests, if any.
    namespace: Option<&'a str>,
    doctor: String,
    #[serde(flatten)]
    state: State<'a>,
}

#[derive(Serialize)]
struct Details {
    #[serde(flatten)]
    explained: ExplainOutput,
    /// One for each of `explanations`.
    standings: Vec<Standing>,
}

/// The kubeconfig's context, and any flag that has replaced its cluster.
fn cluster_name(session: &Session) -> String {
    let context = session.transport().target().and_then(Target::context);
    let flags = session.same_cluster().cluster.iter();
    let flags = flags.filter(|(name, _)| ["cluster", "server"].contains(name));
    let flags = flags.map(|(name, value)| format!("--{name}={value}"));
    let parts: Vec<String> = context.map(str::to_owned).into_iter().chain(flags).collect();
    printable(&parts.join(" "))
}

pub(super) async fn run(
    session: &Session,
    namespace: Option<&str>,
    port: u16,
    clock: &dyn Clock,
) -> Result<(), Error> {
    let server = Server::bind(port)
        .await
        .map_err(|error| Error::io(format!("cannot listen on 127.0.0.1:{port}"), error))?;
    note("Open this read-only page in a browser. Keep the URL private. Ctrl-C stops the server.");
    print(&format!("{}\n", server.url))?;

    let same_cluster = session.same_cluster();
    let cache = &RefCell::new(Cache::default());
    let namespace = namespace.filter(|name| !name.is_empty());
    let requests = match namespace {
        Some(namespace) => Api::namespaced(session.client(), namespace),
        None => Api::all(session.client()),
    };
    let respond = async |query| match query {
        Query::State(known) if known == Some(cache.borrow().revision) => {
            text(StatusCode::NO_CONTENT, String::new())
        }
        Query::State(_) => json(&Page {
            revision: cache.borrow().revision,
            cluster: cluster_name(session),
            namespace,
            doctor: session.for_same_cluster(DOCTOR),
            state: state(&cache.borrow(), same_cluster, session.cluster_time(clock)),
        }),
        Query::Check => {
            let scope = predictions::all_nodes(namespace);
            match Box::pin(predictions::upgrade(
                session,
                scope,
                UpgradeScenario::default(),
                clock,
            ))
            .await
            {
                Ok((mut forecast, _)) => {
                    forecast.values.command =
                        session.for_same_cluster(&values::command(namespace, &CheckFlags::default()));
                    json(&forecast.summary(Detail::Brief))
                }
                Err(error) => failure(error),
            }
        }
        Query::Report => match Box::pin(history::of_period(session, None, namespace, None, clock)).await {
            Ok(report) => json(&report.summary([MAX_HARMS; 3], false)),
            Err(error) => failure(error),
        },
        Query::Node(name) => details(session, cache, &ExplainTarget::Node(name), clock).await,
        Query::Maintenance(name) => details(session, cache, &ExplainTarget::Maintenance(name), clock).await,
        Query::Pod(namespace, name) => {
            details(session, cache, &ExplainTarget::Pod(namespace, name), clock).await
        }
    };
    tokio::join!(
        watch(Api::all(session.client()), same_cluster, cache, |cache| {
            &mut cache.nodes
        }),
        watch(Api::all(session.client()), same_cluster, cache, |cache| {
            &mut cache.maintenances
        }),
        watch(Api::all(session.client()), same_cluster, cache, |cache| {
            &mut cache.rollouts
        }),
        watch(requests, same_cluster, cache, |cache| &mut cache.requests),
        Box::pin(check_health(session, cache, clock)),
        Box::pin(count_pods(session, cache, clock)),
        Box::pin(notice_stopped_drains(session, cache, clock)),
        Box::pin(find_other_blockers(session, cache, clock)),
        server.serve(respond),
    );
    Ok(())
}

/// Explains an object for the page. Reads the pods on demand, because watching all pods is expensive in a large cluster.
async fn details(
    session: &Session,
    cache: &RefCell<Cache>,
    subject: &ExplainTarget,
    clock: &dyn Clock,
) -> Response<String> {
    let nodes = cache.borrow().nodes.values().cloned().collect();
    match Box::pin(explain_subject(session, subject, MAX_PODS, nodes, clock)).await {
        Ok(mut explained) => {
            let standings = explained
                .explanations
                .iter()
                .map(Standing::of_explanation)
                .collect();
            // Users paste these commands into a terminal, so replace control characters.
            let all = explained.explanations.iter_mut().chain(&mut explained.others);
            for command in all
                .flat_map(|one| &mut one.advice)
                .flat_map(|one| &mut one.command)
            {
                *command = printable(command);
            }
            for pod in &mut explained.explanations {
                for turn in &mut pod.turns {
                    turn.name = plain_names::interceptor(&turn.name);
                }
                for requester in &mut pod.asked_by {
                    requester.name = plain_names::requester(&requester.name).into();
                }
            }
            json(&Details { explained, standings })
        }
        Err(error) => match subject {
            ExplainTarget::Node(name) => failure(explain_deleted_node(session, name, error).await),
            _ => failure(error),
        },
    }
}

fn failure(error: Error) -> Response<String> {
    match error {
        Error::Forbidden(why) => text(StatusCode::FORBIDDEN, why),
        Error::NotFound(why) => text(StatusCode::NOT_FOUND, why),
        error => text(StatusCode::BAD_GATEWAY, error.to_string()),
    }
}

/// Polls the pods left on nodes that other programs drain, since no watched object counts those pods.
async fn count_pods(session: &Session, cache: &RefCell<Cache>, clock: &dyn Clock) {
    loop {
        let mut nodes = marked_nodes(cache.borrow().nodes.values(), session.cluster_time(clock));
        nodes.truncate(read::FEW_NODES);
        let found = read::pods_left_by_other_drains(session, nodes.clone()).await;
        // Keep what is known about a node that could not be read, as the watches do.
        let mut left = cache.borrow().left_by_others.clone();
        left.retain(|node, _| nodes.contains(node));
        left.extend(found);
        if cache.borrow().left_by_others != left {
            let mut cache = cache.borrow_mut();
            cache.left_by_others = left;
            cache.revision += 1;
        }
        tokio::time::sleep(PODS_INTERVAL).await;
    }
}

/// Polls the pods that a PDB keeps on those nodes, and on the ones that are only cordoned so far.
async fn find_other_blockers(session: &Session, cache: &RefCell<Cache>, clock: &dyn Clock) {
    loop {
        let (names, nodes) = {
            let cache = cache.borrow();
            let names = marked_nodes(cache.nodes.values(), session.cluster_time(clock));
            let nodes = cache
                .nodes
                .values()
                .take_while(|_| !names.is_empty())
                .cloned()
                .collect();
            (names, nodes)
        };
        let mut found = other_blockers(session, &names, nodes, clock.now()).await;
        if found.has_failed {
            // Keep what is known during an outage, as the watches do.
            let known = &cache.borrow().other_blockers;
            found.terminating.clone_from(&known.terminating);
            found.pods.clone_from(&known.pods);
            found.pods.retain(|one| names.contains(&one.node));
        }
        if cache.borrow().other_blockers != found {
            let mut cache = cache.borrow_mut();
            cache.other_blockers = found;
            cache.revision += 1;
        }
        tokio::time::sleep(if names.is_empty() {
            Duration::from_secs(1)
        } else {
            BLOCKERS_INTERVAL
        })
        .await;
    }
}

/// Tells the browser when another program has stopped draining a node. That shows only as time passes, and changes no object.
async fn notice_stopped_drains(session: &Session, cache: &RefCell<Cache>, clock: &dyn Clock) {
    let mut before = Vec::new();
    loop {
        tokio::time::sleep(BLOCKERS_INTERVAL).await;
        if !before.is_empty()
            && let Some(deadline) = installation::settings(session).await.bridge_deadline
        {
            cache.borrow_mut().bridge_deadline = Some(deadline);
        }
        let (mut cache, now) = (cache.borrow_mut(), session.cluster_time(clock));
        let activity = |node| Some(OtherDrain::of(node, None, cache.bridge_deadline, now)?.activity);
        let all: Vec<_> = cache.nodes.values().filter_map(activity).collect();
        cache.revision += u64::from(all != before);
        before = all;
    }
}

/// Polls the health of Drydock's API and controller. To a watch, a dead controller looks like a quiet cluster.
async fn check_health(session: &Session, cache: &RefCell<Cache>, clock: &dyn Clock) {
    loop {
        // What cannot be read stays as it was last seen.
        let mut health = Health {
            unreachable: None,
            ..cache.borrow().health.clone()
        };
        match session.discovery().await {
            Err(error) if !error.is_forbidden() => {
                health.unreachable = Some(error.with_advice(session.same_cluster()));
            }
            _ => {
                let controller = installation::controller(session, clock).await;
                health.controller_down = controller.problem(None, clock.now()).map(str::to_owned);
                if let Some(history) = Box::pin(history::history(session)).await {
                    health.store_loss = history.inventory.loss;
                    let mut cache = cache.borrow_mut();
                    cache.revision += u64::from(cache.drains != history.drains);
                    cache.drains = history.drains;
                }
            }
        }
        if cache.borrow().health != health {
            let mut cache = cache.borrow_mut();
            cache.health = health;
            cache.revision += 1;
        }
        tokio::time::sleep(HEALTH_INTERVAL).await;
    }
}
