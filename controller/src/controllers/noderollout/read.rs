//! Makes the live (uncached) reads that the rollout planner asks for.

use std::collections::BTreeSet;
use std::sync::Arc;

use drydock_client::metadata::Lean;
use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::noderollout::{Cause, JobAction, NodeRollout, UID_LABEL};

use futures_util::{StreamExt, stream};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::{Job, JobTemplateSpec};
use k8s_openapi::api::core::v1::Node;

use drydock_connect::objects::Api;
use kube::ResourceExt;
use kube::api::ListParams;
use kube::core::{ApiResource, NotUsed, Object};
use serde::Deserialize;

use super::children::{self, uid_of};
use super::evaluator::TriggerEvaluator;
use super::gates::{ClusterGates, GateContext};
use super::model::{CompiledGates, Explanation, LiveReads, NodeDetails, PodScope, Read};
use super::workloads::WorkloadKey;
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::controllers::jobs::{self, JobTemplateError, describe};
use crate::controllers::nodemaintenance::lookups::InterceptorLookups;
use crate::runtime::api::{Clients, Error, call, find, for_each_listed};
use crate::runtime::informer::Store;

/// How many reads are made at a time.
const CONCURRENCY: usize = 16;
const REMEDY: &str =
    "If the controller lacks permission, add the namespace to the chart value rollouts.jobNamespaces.";

/// Makes the reads for one reconcile of all rollouts.
pub(super) struct Reader<'a> {
    pub(super) context: &'a Context,
    pub(super) rollouts: &'a [NodeRollout],
    pub(super) gates: Arc<CompiledGates>,
    pub(super) evaluator: Arc<TriggerEvaluator>,
    pub(super) cluster_gates: &'a ClusterGates,
    pub(super) lookups: &'a InterceptorLookups,
    pub(super) now: Timestamp,
}

/// A Node with only the fields that `unready_nodes` decodes. The spec is optional, because the server may omit an empty one.
type ListedNode = Object<Option<NotUsed>, ListedStatus>;

/// The part of a node's status that says whether it is ready. The rest, such as its images, is not decoded.
#[derive(Debug, Clone, Default, Deserialize)]
struct ListedStatus {
    #[serde(default)]
    conditions: Vec<ListedCondition>,
}

#[derive(Debug, Clone, Deserialize)]
struct ListedCondition {
    #[serde(rename = "type")]
    type_: String,
    status: String,
}

impl Reader<'_> {
    /// Makes the reads concurrently, and adds their results to `live`.
    pub(super) async fn read(&self, reads: BTreeSet<Read>, live: &mut LiveReads) {
        live.tried.extend(reads.iter().cloned());
        let calls: Vec<_> = reads.into_iter().map(|read| Box::pin(self.one(read))).collect();
        let mut results = stream::iter(calls).buffer_unordered(CONCURRENCY);

        while let Some(result) = results.next().await {
            match result {
                Ok(found) => {
                    live.nodes.extend(found.nodes);
                    live.details.extend(found.details);
                    live.maintenances.extend(found.maintenances);
                    live.jobs.extend(found.jobs);
                    live.templates.extend(found.templates);
                    live.replicas.extend(found.replicas);
                    live.pods.extend(found.pods);
                    live.pod_rejections.extend(found.pod_rejections);
                    live.gates.extend(found.gates);
                    live.interceptors.extend(found.interceptors);
                    live.unready_nodes = found.unready_nodes.or(live.unready_nodes.take());
                    live.other_maintenances = found.other_maintenances.or(live.other_maintenances.take());
                    live.cordoned = found.cordoned.or(live.cordoned.take());
                }
                Err(error) => {
                    tracing::warn!(%error, cause = error.cause(), "a read for a rollout failed");
                    live.failure = Some(describe(&error, "A read of the controller failed", ""));
                }
            }
        }
    }

    async fn one(&self, read: Read) -> Result<LiveReads, Error> {
        let Clients { host, drydock } = &self.context.clients;
        let mut found = LiveReads::default();
        match read {
            Read::Node(name) => return Box::pin(self.node(name)).await,
            Read::Maintenance(name) => {
                let child = find::<NodeMaintenance>(&Api::all(drydock.clone()), &name).await?;
                found.maintenances.insert(name, child);
            }
            Read::Cordoned => {
                let cordoned = ListParams::default().fields("spec.unschedulable=true");
                let listed = call(Api::<Node>::all(host.clone()).list_metadata(&cordoned)).await?;
                found.cordoned = Some(listed.iter().map(ResourceExt::name_any).collect());
            }
            Read::Jobs(scope) => {
                let jobs: Api<Job> = Api::namespaced(host.clone(), &scope.namespace);
                let own = ListParams::default().labels(&format!("{UID_LABEL}={}", scope.rollout));
                let listed = match call(jobs.list(&own)).await {
                    Err(error) if error.is_forbidden() => {
                        Err(describe(&error, "Jobs cannot be listed", REMEDY))
                    }
                    listed => Ok(listed?.items),
                };
                found.jobs.insert(scope, listed);
            }
            Read::Template(uid) => {
                if let Some((rollout, action)) = self.job_action(&uid) {
                    found
                        .templates
                        .insert(uid, Box::pin(self.template(rollout, action)).await);
                }
            }
            Read::Replicas(workload) => {
                let replicas = Box::pin(self.replicas(&workload)).await?;
                found.replicas.insert(workload, replicas);
            }
            Read::UnreadyNodes => found.unready_nodes = Some(Box::pin(self.unready_nodes()).await?),
            Read::OtherMaintenances => {
                let others = ListParams::default().labels(&format!("!{UID_LABEL}"));
                let listed =
                    call(Api::<NodeMaintenance>::all(drydock.clone()).list_metadata(&others)).await?;
                found.other_maintenances = Some(listed.into_iter().map(|one| one.metadata).collect());
            }
            Read::Pods(scope) => {
                let all = ListParams::default();
                let (pods, params): (Api<Pod>, _) = match &scope {
                    PodScope::OnNode(node) => (
                        Api::all(host.clone()),
                        all.fields(&format!("spec.nodeName={node}")),
                    ),
                    PodScope::InNamespace(namespace) => (Api::namespaced(host.clone(), namespace), all),
                };
                let listed = call(pods.list(&params)).await?;
                found.pods.insert(scope, listed.items);
            }
            Read::PodRejection { namespace, job } => {
                let message = Box::pin(jobs::pod_rejection(host, &namespace, &job)).await;
                found.pod_rejections.insert(job, message);
            }
            Read::Interceptors { rollout, pods } => {
                let lookup = Box::pin(self.lookups.of_protected(&pods, self.now));
                found.interceptors.insert(rollout, lookup.await);
            }
            Read::Gates(set) => {
                if let Some(rollout) = self.rollout(&set.rollout) {
                    let round = GateContext {
                        host,
                        compiled: &self.gates,
                        now: self.now,
                    };
                    let closed = Box::pin(self.cluster_gates.first_closed(round, rollout, &set)).await;
                    found.gates.insert(set, closed);
                }
            }
        }
        Ok(found)
    }

    async fn node(&self, name: String) -> Result<LiveReads, Error> {
        let node: Option<Node> = find(&Api::all(self.context.clients.host.clone()), &name).await?;
        let (gates, evaluator) = (Arc::clone(&self.gates), Arc::clone(&self.evaluator));
        // Evaluating gates can take long, so it runs on the blocking pool.
        let evaluated = tokio::task::spawn_blocking(move || {
            let gates = gates.iter().map(|(uid, (_, gates))| (uid.as_str(), gates));
            let details = node.as_ref().map(|node| NodeDetails::of(node, gates, &evaluator));
            (details, node)
        });
        let mut found = LiveReads::default();
        if let Ok((details, node)) = evaluated.await {
            found
                .details
                .extend(details.map(|details| (name.clone(), details)));
            found.nodes.insert(name, node);
        }
        Ok(found)
    }

    /// The nodes that are not ready. This lists all nodes, because no field selector covers readiness.
    /// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/registry/core/node/strategy.go>
    async fn unready_nodes(&self) -> Result<Vec<Node>, Error> {
        let host = self.context.clients.host.clone();
        let nodes: Api<ListedNode> = Api::all_with(host, &ApiResource::erase::<Node>(&()));
        let is_ready = |one: &ListedCondition| one.type_ == "Ready" && one.status == "True";
        let mut unready = Vec::new();
        for_each_listed(&nodes, ListParams::default(), |node| {
            if node
                .status
                .is_some_and(|status| !status.conditions.iter().any(is_ready))
            {
                unready.push(Node {
                    metadata: node.metadata,
                    ..Node::default()
                });
            }
        })
        .await?;
        Ok(unready)
    }

    fn rollout(&self, uid: &str) -> Option<&NodeRollout> {
        self.rollouts.iter().find(|one| uid_of(*one) == uid)
    }

    fn job_action(&self, uid: &str) -> Option<(&NodeRollout, &JobAction)> {
        let rollout = self.rollout(uid)?;
        Some((rollout, rollout.spec.action.job.as_ref()?))
    }

    /// Reads the Job template from the action's suspended CronJob. A dry run checks that a Job from it would be accepted, before
    /// a node is drained for that Job.
    async fn template(
        &self,
        rollout: &NodeRollout,
        action: &JobAction,
    ) -> Result<JobTemplateSpec, Explanation> {
        let JobAction {
            namespace,
            from_cron_job,
            ..
        } = action;
        let describe = |unusable: JobTemplateError| {
            let cause = match unusable {
                JobTemplateError::PodRejected(_) => Cause::PodRejected,
                _ => Cause::JobNotCreated,
            };
            Explanation::of_cause(
                cause,
                unusable.describe(&format!("{namespace}/{from_cron_job}"), REMEDY),
            )
        };
        let template = jobs::template(&self.context.clients.host, namespace, from_cron_job).await;
        let template = template.map_err(describe)?;
        let probe = format!("dry-run-{}", uid_of(rollout));
        let job = children::job(
            rollout,
            action,
            &template,
            &self.context.labels,
            (&probe, "dry-run"),
        );
        jobs::dry_run(self.context, &job).await.map_err(describe)?;
        Ok(template)
    }

    async fn replicas(&self, (namespace, kind, name): &WorkloadKey) -> Result<Option<i32>, Error> {
        let host = self.context.clients.host.clone();
        let scale = match kind.as_str() {
            "Deployment" => call(Api::<Deployment>::namespaced(host, namespace).get_scale(name)).await,
            "StatefulSet" => call(Api::<StatefulSet>::namespaced(host, namespace).get_scale(name)).await,
            "ReplicaSet" => call(Api::<ReplicaSet>::namespaced(host, namespace).get_scale(name)).await,
            _ => return Ok(None),
        };
        match scale {
            Ok(scale) => Ok(Some(
                scale.spec.and_then(|spec| spec.replicas).unwrap_or_default(),
            )),
            Err(error) if error.is_not_found() => Ok(Some(0)),
            Err(error)
                if error
                    .status()
                    .is_some_and(|status| matches!(status.code, 403 | 404)) =>
            {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

/// All rollouts, as the server has them now. Their records can be large, and stay after their end. So this lists only their
/// versions, and takes the rollouts from the cache if it has them all.
pub(super) async fn rollouts(
    api: &Api<Lean<NodeRollout>>,
    cache: &Store<NodeRollout>,
) -> Result<Vec<NodeRollout>, Error> {
    let all = ListParams::default();
    let mut cached = Vec::new();
    for listed in call(api.list_metadata(&all)).await?.items {
        let version = (&listed.metadata.uid, &listed.metadata.resource_version);
        let found = cache.get("", listed.metadata.name.as_deref().unwrap_or_default());
        let Some(found) = found.filter(|one| (&one.metadata.uid, &one.metadata.resource_version) == version)
        else {
            let list = call(api.list(&all)).await?;
            return Ok(list.into_iter().map(|Lean(rollout)| rollout).collect());
        };
        cached.push(NodeRollout::clone(&found));
    }
    Ok(cached)
}

#[cfg(test)]
mod tests;
