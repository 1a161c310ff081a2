//! Makes the live reads that the planner asks for.

use std::collections::{BTreeSet, HashMap};
use std::fmt::Debug;
use std::sync::Arc;

use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::noderollout::{JobAction, NodeRollout, UID_LABEL};
use drydock_machinery::excerpt::cut;
use drydock_machinery::rollout::Gates;
use futures_util::{StreamExt, stream};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job, JobTemplateSpec};
use k8s_openapi::api::core::v1::Node;
use kube::api::{ListParams, PostParams};
use kube::{Api, ResourceExt};
use serde::de::DeserializeOwned;

use super::children::{self, uid_of};
use super::evaluator::Evaluator;
use super::model::{Details, Live, Read};
use super::workloads::WorkloadKey;
use crate::runtime::api::{Clients, Error, call};

/// How many reads are made at a time.
const CONCURRENCY: usize = 16;
/// How many bytes of a response a message repeats.
const MAX_CAUSE_BYTES: usize = 1024;

/// The compiled gates of the rollouts that have some, by UID, each with the generation.
pub(super) type CompiledGates = HashMap<String, (Option<i64>, Result<Gates, String>)>;

/// Reads for one round.
pub(super) struct Reader<'a> {
    pub(super) clients: &'a Clients,
    pub(super) rollouts: &'a [NodeRollout],
    pub(super) gates: Arc<CompiledGates>,
    pub(super) evaluator: Arc<Evaluator>,
}

impl Reader<'_> {
    /// Adds the results to `live`.
    pub(super) async fn read(&self, reads: BTreeSet<Read>, live: &mut Live) {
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
                    live.cordoned = found.cordoned.or(live.cordoned.take());
                }
                Err(error) => {
                    tracing::warn!(%error, cause = error.cause(), "a read for a rollout failed");
                    live.failure = Some(describe(&error, "A read of the controller failed"));
                }
            }
        }
    }

    async fn one(&self, read: Read) -> Result<Live, Error> {
        let Clients { host, drydock } = self.clients;
        let mut found = Live::default();
        match read {
            Read::Node(name) => {
                let node: Option<Node> = get(&Api::all(host.clone()), &name).await?;
                let (gates, evaluator) = (Arc::clone(&self.gates), Arc::clone(&self.evaluator));
                // Gates may compute for long.
                let evaluated = tokio::task::spawn_blocking(move || {
                    let gates = gates.iter().map(|(uid, (_, gates))| (uid.as_str(), gates));
                    let details = node.as_ref().map(|node| Details {
                        triggers: evaluator.evaluate(node),
                        ..Details::of(node, gates)
                    });
                    (details, node)
                });
                if let Ok((details, node)) = evaluated.await {
                    found
                        .details
                        .extend(details.map(|details| (name.clone(), details)));
                    found.nodes.insert(name, node);
                }
            }
            Read::Maintenance(name) => {
                let child = get::<NodeMaintenance>(&Api::all(drydock.clone()), &name).await?;
                found.maintenances.insert(name, child);
            }
            Read::Cordoned => {
                let cordoned = ListParams::default().fields("spec.unschedulable=true");
                let listed = call(Api::<Node>::all(host.clone()).list_metadata(&cordoned)).await?;
                found.cordoned = Some(listed.iter().map(ResourceExt::name_any).collect());
            }
            Read::Jobs(uid) => {
                if let Some((_, action)) = self.job_action(&uid) {
                    let jobs: Api<Job> = Api::namespaced(host.clone(), &action.namespace);
                    let own = ListParams::default().labels(&format!("{UID_LABEL}={uid}"));
                    let listed = match call(jobs.list(&own)).await {
                        Err(error) if error.is_forbidden() => {
                            Err(describe_for_jobs(&error, "Jobs cannot be listed"))
                        }
                        listed => Ok(listed?.items),
                    };
                    found.jobs.insert(uid, listed);
                }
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
        }
        Ok(found)
    }

    fn job_action(&self, uid: &str) -> Option<(&NodeRollout, &JobAction)> {
        let rollout = self.rollouts.iter().find(|one| uid_of(*one) == uid)?;
        Some((rollout, rollout.spec.action.job.as_ref()?))
    }

    /// The template of a suspended CronJob. A dry run shows whether its Job would be accepted, before a node is drained for it.
    async fn template(&self, rollout: &NodeRollout, action: &JobAction) -> Result<JobTemplateSpec, String> {
        let host = &self.clients.host;
        let name = format!("CronJob {}/{}", action.namespace, action.from_cron_job);
        let cron_jobs: Api<CronJob> = Api::namespaced(host.clone(), &action.namespace);
        let read = call(cron_jobs.get(&action.from_cron_job)).await;
        let spec = read
            .map_err(|error| describe_for_jobs(&error, &format!("{name} cannot be read")))?
            .spec;
        if spec.suspend != Some(true) {
            return Err(format!("{name} is not suspended. Set its spec.suspend."));
        }
        let probe = format!("dry-run-{}", uid_of(rollout));
        let job = children::job(rollout, action, &spec.job_template, &probe, "dry-run");
        let dry_run = PostParams {
            dry_run: true,
            ..PostParams::default()
        };
        let jobs: Api<Job> = Api::namespaced(host.clone(), &action.namespace);
        let created = call(jobs.create(&dry_run, &job)).await;
        created
            .map_err(|error| describe_for_jobs(&error, &format!("A Job cannot be created from {name}")))?;
        Ok(spec.job_template)
    }

    async fn replicas(&self, (namespace, kind, name): &WorkloadKey) -> Result<Option<i32>, Error> {
        let host = self.clients.host.clone();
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

async fn get<K: Clone + DeserializeOwned + Debug>(api: &Api<K>, name: &str) -> Result<Option<K>, Error> {
    match call(api.get(name)).await {
        Err(error) if error.is_not_found() => Ok(None),
        read => read.map(Some),
    }
}

fn describe(error: &Error, what: &str) -> String {
    format!("{what}: {}.", cut(&error.to_string(), MAX_CAUSE_BYTES))
}

fn describe_for_jobs(error: &Error, what: &str) -> String {
    let mut message = describe(error, what);
    if error.is_forbidden() {
        message += " If the controller lacks permission, add the namespace to rollouts.jobNamespaces.";
    }
    message
}
