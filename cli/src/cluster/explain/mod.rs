//! Reads what is needed to explain why pods have not been evicted yet, for `explain`, `status`, `evict` and the web page.
//!
//! A *request* is an EvictionRequest, and a *maintenance* is a NodeMaintenance.

pub(crate) mod past;
mod related_objects;
mod selection;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use drydock_analysis::explain::{
    Blocked, Explanation, Facts, InterceptorPhase, PodEvictionState, RelatedObjects, explain, explain_blocker,
};
use drydock_analysis::installation::liveness::ControllerLiveness;
use drydock_analysis::node_state::{active_nodes, is_active_on, reported_nodes};
use drydock_analysis::preflight::SelectorIndex;
use drydock_client::evictionrequest::{EvictionRequest, EvictionRequestStatus};
use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_drain::history::WorkloadRef;
use drydock_drain::maintenance::node_release::{Mark, release};
use drydock_drain::pods::pod_fields;
use drydock_drain::text::hints::BEFORE_RELEASE;
use drydock_drain::text::plain_names;
use drydock_machinery::clock::Clock;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt;
use kube::api::ListParams;
use serde::Serialize;

use self::related_objects::related_objects;
use self::selection::{SelectedObjects, nodes_under, one_node};
use crate::cluster::installation;
use crate::cluster::read::{budgets_of, correct_restored_status, pods_on};
use crate::connection::api::Session;
use crate::connection::concurrent::try_flat;
use crate::error::Error;
use crate::terminal::{cut, note};
use crate::views::progress::DrainSnapshot;

/// For up to this many pods, each request is read separately. For more, all requests of their namespaces are listed.
const FEW_PODS: usize = 50;

/// The object that the argument of `explain` names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ExplainTarget {
    /// The pod's namespace and name.
    Pod(String, String),
    Node(String),
    Maintenance(String),
    Request(String),
    Workload(WorkloadRef),
}

/// What `explain` prints about anything but a rollout.
#[derive(Default, Serialize)]
pub(crate) struct ExplainOutput {
    pub(crate) explanations: Vec<Explanation>,
    /// How many pods `--limit` has left out.
    pub(crate) hidden: usize,
    /// The blockers of the drain that are not pods.
    pub(crate) others: Vec<Explanation>,
    /// Printable lines about nodes that are still under a maintenance that no longer exists.
    pub(crate) vanished: Vec<String>,
    /// The nodes of the pods, as far as the user may read them.
    #[serde(skip)]
    pub(crate) nodes: Vec<Node>,
    /// A note on what is missing because the user may not read nodes.
    #[serde(skip)]
    pub(crate) caveat: Option<String>,
    /// What recent drains did to a workload.
    #[serde(skip)]
    pub(crate) history: Vec<String>,
    /// What to say when there is no pod.
    pub(crate) nothing: String,
}

impl ExplainOutput {
    fn adapt_to_node(&mut self, nothing: String) {
        self.nothing = nothing;
        for explanation in &mut self.explanations {
            explanation.omit_node_advice();
        }
    }
}

impl From<Explanation> for ExplainOutput {
    fn from(only: Explanation) -> Self {
        Self {
            explanations: vec![only],
            ..Self::default()
        }
    }
}

/// Explains the pods that `subject` stands for. `cached_nodes` has all nodes of the cluster, or is empty if the caller has no
/// cache. Without a cache, the nodes are listed when the advice needs them.
pub(crate) async fn explain_subject(
    session: &Session,
    subject: &ExplainTarget,
    limit: usize,
    cached_nodes: Vec<Node>,
    clock: &dyn Clock,
) -> Result<ExplainOutput, Error> {
    let selection: SelectedObjects = match subject {
        ExplainTarget::Pod(namespace, name) => match session.get(Some(namespace), name).await {
            Err(error) if error.is_not_found() => {
                let left = past::explain_departed_pod(session, namespace, name, clock).await?;
                return left.map(ExplainOutput::from).ok_or(error);
            }
            pod => vec![pod?].into(),
        },
        ExplainTarget::Request(name) => {
            let request: EvictionRequest = session.get(Some(session.namespace()), name).await?;
            let target = request.spec.target.pod.clone().unwrap_or_default();
            match session.find(Some(session.namespace()), &target.name).await? {
                Some(pod) if pod_fields::uid(&pod) == target.uid => vec![pod].into(),
                _ => return Ok(past::explain_from_request(Some(&request), clock.now()).into()),
            }
        }
        ExplainTarget::Workload(workload) => past::pods_of(session, workload).await?.into(),
        ExplainTarget::Node(name) => one_node(session, name).await?,
        ExplainTarget::Maintenance(name) => nodes_under(session, name).await?,
    };
    let (all, controller) = tokio::join!(
        Box::pin(readable_maintenances(session)),
        Box::pin(installation::controller(session, clock)),
    );
    let all = all?;
    let vanished = selection
        .nodes
        .iter()
        .filter_map(|node| vanished_maintenance_advice(session, node, all.as_ref()?))
        .collect();
    let mut all = all.unwrap_or_default();
    for maintenance in &mut all {
        correct_restored_status(session, maintenance).await;
    }
    let nothing = selection
        .nodes
        .first()
        .map(|node| describe_empty_node(node, &all));
    let now = clock.now();
    let mut explained = explain_pods(session, selection, &all, &controller, limit, cached_nodes, now).await?;
    explained.vanished = vanished;
    for maintenance in &all {
        let snapshot = DrainSnapshot::from_status(maintenance).with_controller(maintenance, &controller, now);
        let is_subject = *subject == ExplainTarget::Maintenance(snapshot.maintenance);
        if is_subject {
            explained.nothing = format!(
                "No pod has to be evicted from the nodes of {} (stage {}).",
                maintenance.name_any(),
                snapshot.stage
            );
        }
        for blocker in snapshot.blockers {
            if blocker.pod.is_empty() && (is_subject || *subject == ExplainTarget::Node(blocker.node.clone()))
            {
                let blocked = Blocked {
                    reason: blocker.reason,
                    since: blocker.since,
                    message: blocker.message,
                };
                explained.others.push(for_same_cluster(
                    session,
                    explain_blocker(maintenance, &blocker.node, blocked, now),
                ));
            }
        }
    }
    match (subject, nothing) {
        (ExplainTarget::Node(_), nothing) => explained.adapt_to_node(nothing.unwrap_or_default()),
        (ExplainTarget::Workload(workload), _) => {
            explained.nothing = format!("{} {workload} has no pods.", workload.kind);
            explained.history = Box::pin(past::of_workload(session, workload, clock)).await;
        }
        _ => {}
    }
    // If the nodes could not be read, say that instead of "no pod has to be evicted", which is then not certain.
    explained.nothing = explained.caveat.clone().unwrap_or(explained.nothing);
    Ok(explained)
}

/// All maintenances, or `None` for a user who may not list them.
async fn readable_maintenances(session: &Session) -> Result<Option<Vec<NodeMaintenance>>, Error> {
    match session.all(None).await {
        Err(error) if error.is_forbidden() => {
            note("maintenances are not shown: you have no permission to list them");
            Ok(None)
        }
        result => result.map(Some),
    }
}

/// What to say about a node that no pod has to leave.
fn describe_empty_node(node: &Node, all: &[NodeMaintenance]) -> String {
    let mut sentences = vec![format!("No pod has to be evicted from node {}.", node.name_any())];
    for one in all.iter().filter(|one| is_active_on(one, node)) {
        let (name, stage) = (one.name_any(), &one.spec.stage);
        sentences.push(format!(
            "The node is under the maintenance {name} (stage {stage})."
        ));
    }
    sentences.join(" ")
}

/// Advice for a node whose annotation names only maintenances that no longer exist. `None` if another maintenance is active on
/// the node.
fn vanished_maintenance_advice(session: &Session, node: &Node, all: &[NodeMaintenance]) -> Option<String> {
    let (name, recorded) = (node.name_any(), release(node, Mark::Keep)?.maintenances);
    let is_under_maintenance = all
        .iter()
        .any(|one| recorded.contains(&one.name_any()) || is_active_on(one, node));
    let command = session.for_same_cluster(&format!("kubectl drydock release {name}"));
    (!is_under_maintenance).then(|| {
        format!(
            "Node {name} is under a maintenance that no longer exists.\n{BEFORE_RELEASE}\nThen return the node to service:\n  {command}\n"
        )
    })
}

fn for_same_cluster(session: &Session, mut explanation: Explanation) -> Explanation {
    for command in explanation.advice.iter_mut().flat_map(|one| &mut one.command) {
        *command = session.for_same_cluster(command);
    }
    explanation
}

fn controller_down<'a>(
    controller: &'a ControllerLiveness,
    request: Option<&EvictionRequest>,
    now: Timestamp,
) -> Option<&'a str> {
    let unseen = request.filter(|one| {
        one.status
            .iter()
            .all(|status| *status == EvictionRequestStatus::default())
    });
    controller.problem(unseen.and_then(|one| Some(one.creation_timestamp()?.0)), now)
}

/// Explains the selected pods or, if there are none, the pods that must leave the selected nodes. Blocked pods come first.
pub(crate) async fn explain_pods(
    session: &Session,
    SelectedObjects {
        mut pods,
        mut nodes,
        unread,
        caveat,
    }: SelectedObjects,
    maintenances: &[NodeMaintenance],
    controller: &ControllerLiveness,
    limit: usize,
    cached_nodes: Vec<Node>,
    now: Timestamp,
) -> Result<ExplainOutput, Error> {
    let is_named = !pods.is_empty();
    nodes.extend(nodes_of(session, &pods).await?);
    let by_node = maintenances_by_node(&nodes, unread, maintenances);
    let names: Vec<String> = by_node.keys().cloned().collect();
    let mut on_nodes: Vec<Pod> = match pods_on(session, &names).await {
        Err(error) if is_named && error.is_forbidden() => Vec::new(),
        read => read?,
    };
    on_nodes.retain(|pod| !pod_fields::is_terminal(pod));
    if !is_named {
        pods.clone_from(&on_nodes);
    }
    let (requests, budgets) = tokio::try_join!(requests_of(session, &pods), budgets_of(session, &pods))?;
    let (unread, budgets) = (RelatedObjects::default(), budgets_by_pod(&pods, &budgets));
    let each = pods.iter().zip(&budgets).map(|(pod, budgets)| {
        let (request, node) = (
            requests.get(pod_fields::uid(pod)),
            by_node.get(pod_fields::node(pod)),
        );
        Facts {
            pod: Some(pod),
            request,
            node: node.and_then(|(node, _)| *node),
            budgets,
            maintenances: node.map_or(&[], |(_, selecting)| selecting),
            related: &unread,
            controller_down: controller_down(controller, request, now),
            now,
        }
    });
    let mut shown: Vec<Facts<'_>> = each.filter(|facts| is_named || facts.concerns_drain()).collect();
    shown.sort_by_cached_key(|facts| {
        let one = explain(facts);
        let since = one.blocked.map(|blocked| blocked.since);
        (
            one.state == PodEvictionState::LeftAlone,
            since.is_none(),
            since,
            one.request.is_none(),
            one.namespace,
            one.pod,
        )
    });
    let hidden = shown.len().saturating_sub(limit);
    shown.truncate(limit);
    let related = &related_objects(session, &shown, on_nodes, cached_nodes).await?;
    let explanations = shown
        .into_iter()
        .map(|facts| Facts { related, ..facts })
        .map(|facts| for_same_cluster(session, explain(&facts)))
        .collect();
    Ok(ExplainOutput {
        explanations,
        hidden,
        nodes,
        caveat,
        ..ExplainOutput::default()
    })
}

/// By name, each node and its active maintenances. Of the `unread` nodes, only the maintenances' statuses tell.
fn maintenances_by_node<'a>(
    nodes: &'a [Node],
    unread: impl IntoIterator<Item = String>,
    maintenances: &'a [NodeMaintenance],
) -> BTreeMap<String, (Option<&'a Node>, Vec<&'a NodeMaintenance>)> {
    let active: Vec<_> = maintenances
        .iter()
        .filter_map(|one| Some((one, active_nodes(one)?)))
        .collect();
    let mut by_node = BTreeMap::new();
    for node in nodes {
        let selecting = active.iter().filter(|(_, selected)| selected.contains(node));
        by_node.insert(
            node.name_any(),
            (Some(node), selecting.map(|(one, _)| *one).collect()),
        );
    }
    for name in unread {
        let reports = |one: &&NodeMaintenance| reported_nodes(one).any(|node| *node == name);
        let selecting = maintenances.iter().filter(reports).collect();
        by_node.insert(name, (None, selecting));
    }
    by_node
}

/// For each pod, the PDBs that may select it. Pods with the same PDBs share a list.
fn budgets_by_pod(pods: &[Pod], all: &[PodDisruptionBudget]) -> Vec<Arc<[PodDisruptionBudget]>> {
    let (index, mut lists) = (SelectorIndex::of_budgets(all), BTreeMap::new());
    let copies = |positions: &Vec<usize>| {
        positions
            .iter()
            .filter_map(|one| all.get(*one))
            .cloned()
            .collect()
    };
    let each = pods.iter().map(|pod| index.candidates(&pod.metadata));
    each.map(|positions| Arc::clone(lists.entry(positions).or_insert_with_key(copies)))
        .collect()
}

/// Reads the nodes of these pods. Nodes that the user may not read are silently omitted.
async fn nodes_of(session: &Session, pods: &[Pod]) -> Result<Vec<Node>, Error> {
    let names: BTreeSet<&str> = pods
        .iter()
        .map(pod_fields::node)
        .filter(|name| !name.is_empty())
        .collect();
    try_flat(names, async |name| match session.find(None, name).await {
        Err(error) if error.is_forbidden() => Ok(None),
        found => found,
    })
    .await
}

/// The requests of pods, by the UID of the pod.
async fn requests_of(session: &Session, pods: &[Pod]) -> Result<BTreeMap<String, EvictionRequest>, Error> {
    if pods.len() <= FEW_PODS {
        let found = try_flat(pods, async |pod| {
            let uid = pod_fields::uid(pod);
            let found = session.find(Some(pod_fields::namespace(pod)), uid).await?;
            Ok(found.map(|request| (uid.to_owned(), request)))
        });
        return Ok(found.await?.into_iter().collect());
    }
    let namespaces: BTreeSet<&str> = pods.iter().map(pod_fields::namespace).collect();
    let everything = ListParams::default();
    let named = |request: EvictionRequest| Some((request.metadata.name.clone()?, request));
    let found = try_flat(namespaces, |namespace| {
        session.list_trimmed(Some(namespace), &everything, named)
    });
    Ok(found.await?.into_iter().collect())
}

/// What a pod's explanation says in one line.
pub(crate) fn one_line(explanation: &Explanation) -> String {
    let state = match &explanation.blocked {
        Some(blocked) => format!("blocked: {}: {}", blocked.reason, blocked.message),
        None => explanation
            .outcome
            .clone()
            .or_else(|| {
                let active = explanation
                    .turns
                    .iter()
                    .find(|turn| turn.state == InterceptorPhase::Active)?;
                (explanation.state == PodEvictionState::Intercepted)
                    .then(|| format!("waiting for {}", plain_names::interceptor(&active.name)))
            })
            .unwrap_or_else(|| format!("{:?}", explanation.state)),
    };
    let line = format!("{}/{}: {state}", explanation.namespace, explanation.pod);
    cut(&line, 1000)
}

/// Reads and explains the pod with this UID. `None` if neither the pod nor its request exists.
pub(crate) async fn explain_one(
    session: &Session,
    namespace: &str,
    name: &str,
    uid: &str,
    controller: &ControllerLiveness,
    clock: &dyn Clock,
) -> Result<Option<Explanation>, Error> {
    let pod: Option<Pod> = session.find(Some(namespace), name).await?;
    let pod = pod.filter(|pod| pod_fields::uid(pod) == uid);
    let request: Option<EvictionRequest> = session.find(Some(namespace), uid).await?;
    if pod.is_none() && request.is_none() {
        return Ok(None);
    }
    let known: Vec<Pod> = pod.iter().cloned().collect();
    let (budgets, nodes) = tokio::try_join!(budgets_of(session, &known), nodes_of(session, &known))?;
    Ok(Some(for_same_cluster(
        session,
        explain(&Facts {
            pod: pod.as_ref(),
            request: request.as_ref(),
            node: nodes.first(),
            budgets: &budgets,
            maintenances: &[],
            related: &RelatedObjects::default(),
            controller_down: controller_down(controller, request.as_ref(), clock.now()),
            now: clock.now(),
        }),
    )))
}

#[cfg(test)]
mod tests {

    use serde_json::json;

    use super::*;

    #[test]
    fn a_drained_node_names_the_maintenances_that_hold_it() {
        let node: Node = serde_json::from_value(json!({"metadata": {"name": "n1"}})).unwrap();
        let maintenance = |name: &str, stage: &str, selected: &str| -> NodeMaintenance {
            let field = json!({"key": "metadata.name", "operator": "In", "values": [selected]});
            let selector = json!({"nodeSelectorTerms": [{"matchFields": [field]}]});
            let spec = json!({"stage": stage, "nodeSelector": selector});
            serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec})).unwrap()
        };
        let all = [
            maintenance("kernel", "Drain", "n1"),
            maintenance("earlier", "Complete", "n1"),
            maintenance("elsewhere", "Drain", "n2"),
        ];
        assert_eq!(
            describe_empty_node(&node, &all),
            "No pod has to be evicted from node n1. The node is under the maintenance kernel (stage Drain)."
        );
        assert_eq!(
            describe_empty_node(&node, &[]),
            "No pod has to be evicted from node n1."
        );
    }

    #[tokio::test]
    async fn the_interceptors_rule_says_when_it_is_skipped() {
        let rule = |name: &str, seconds: i32| json!({"spec": {"interceptorName": name, "heartbeatDeadlineSeconds": seconds}});
        let own = |seconds| rule("a.example.com", seconds);
        let blocking = json!({"spec": {"interceptorName": "a.example.com", "onFailure": "Block"}});
        for (rules, expected) in [
            (Some(vec![own(600), rule("b.example.com", 300)]), Some("10m.")),
            (Some(vec![own(3000)]), Some("50m.")),
            (Some(vec![blocking]), None),
            (None, Some("20m, unless its EvictionInterceptor says otherwise.")),
        ] {
            let session = crate::testing::mock::session(move |path| {
                let request = json!({
                    "metadata": {"namespace": "shop", "name": "u"},
                    "spec": {"target": {"pod": {"name": "db", "uid": "u"}}, "requesters": [{"name": "ops.example.com"}]},
                    "status": {
                        "targetInterceptors": [{"name": "a.example.com"}], "activeInterceptors": ["a.example.com"],
                        "interceptors": [{"name": "a.example.com", "activationTime": Timestamp::UNIX_EPOCH}],
                    },
                });
                match (path.rsplit('/').next().unwrap(), &rules) {
                    ("db", _) => (
                        200,
                        json!({"metadata": {"namespace": "shop", "name": "db", "uid": "u"}}),
                    ),
                    ("u", _) => (200, request),
                    ("evictioninterceptors", Some(rules)) => (200, json!({"items": rules})),
                    ("poddisruptionbudgets", _) => (200, json!({"items": []})),
                    _ => (403, json!({"code": 403})),
                }
            });
            let clock = drydock_machinery::clock::ManualClock::new(Timestamp::UNIX_EPOCH);
            let subject = ExplainTarget::Pod("shop".to_owned(), "db".to_owned());
            let found = Box::pin(explain_subject(&session, &subject, 9, Vec::new(), &clock)).await;
            let text = json!(found.unwrap().explanations).to_string();
            let skipped = text
                .split_once("skipped in ")
                .and_then(|(_, rest)| rest.split('"').next());
            assert_eq!(skipped, expected, "{text}");
        }
    }
}
