//! Chooses the namespaces and workloads of a rehearsal, and their order.

use std::collections::BTreeMap;

use drydock_analysis::installation::components;
use drydock_analysis::installation::components::NAME_LABEL;
use drydock_analysis::rehearsal::{self, DetachedOwners, PodOwner, SurgeCandidate, SurgeRules};
use drydock_analysis::trim;
use drydock_analysis::workloads::{WorkloadSummary, Workloads};
use drydock_drain::pods;
use drydock_drain::pods::own_pods::PART_OF;
use drydock_drain::settings::Settings;
use drydock_drain::surge::{self, ArgoRollout, SurgeMode, WorkloadList};
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::ClusterRoleBinding;
use kube::ResourceExt as _;
use kube::api::ListParams;
use serde_json::Value;

use crate::commands::doctor::checks::own_pods::{NODE_AGENT, values_section};
use crate::commands::doctor::checks::rehearsal::Untried;
use crate::commands::doctor::checks::{Facts, Read, bridge};
use crate::connection::api::{ApiKind, Session, optional};

/// What a rehearsal should try.
pub(super) struct Plan {
    /// The namespaces in the order in which to try them. Each comes with its workloads that would be surged, sorted by their
    /// number of replicas.
    pub(super) namespaces: Vec<(String, Vec<SurgeCandidate>)>,
    /// Whether no workload would be surged, so that `namespaces` has those that would be after an opt-in.
    pub(super) assumes_opt_in: bool,
    pub(super) own_pods: Vec<OwnPod>,
    pub(super) detached: DetachedOwners,
    /// What is missing from the plan, because a list has failed.
    pub(super) untried: Vec<Untried>,
}

/// A new pod of one of Drydock's own workloads.
pub(super) struct OwnPod {
    /// The workload as kubectl names it.
    pub(super) workload: String,
    pub(super) namespace: String,
    pub(super) component: String,
    /// The kind of the pod's owner, whose controller creates the pod.
    pub(super) owner_kind: &'static str,
    pub(super) manifest: Value,
}

impl Plan {
    pub(super) async fn read(session: &Session, facts: &Facts, settings: &Settings) -> Self {
        let rollouts = async {
            if !settings.surges_rollouts {
                return Ok(Vec::new());
            }
            optional(session.all::<ArgoRollout>(None).await).map(Option::unwrap_or_default)
        };
        let mut untried = Vec::new();
        let mut note = |what: &str, error: &dyn std::fmt::Display| {
            untried.push(Untried::new(what, format!("a read failed: {error}")));
        };
        let labeled = ListParams::default().labels(surge::DETACHED_KEY);
        let detached = session
            .list_trimmed(None, &labeled, |pod: Pod| Some(pod.metadata))
            .await;
        let detached =
            detached.inspect_err(|error| note("the replacements of pods that are being surged", error));
        let detached = DetachedOwners::of(&detached.unwrap_or_default());
        let (listed, rollouts, own_pods, agents) = tokio::join!(
            Box::pin(list(session, &detached)),
            Box::pin(rollouts),
            Box::pin(own_pods(session, facts)),
            Box::pin(agent_pods(session, facts))
        );
        let rollouts = rollouts.inspect_err(|error| note("the surges of Argo Rollouts", error));
        let listed = listed.inspect_err(|error| note("the detach and the replacement of pods", error));
        let own_pods = own_pods.inspect_err(|error| note("Drydock's own pods", error));
        let agents =
            agents.inspect_err(|error| note("the pods of the node agent, if it is installed", error));
        if let Err(error) = &facts.namespaces {
            note("the dry runs in each namespace", error);
        }
        let mut rules = listed.ok().map(|listed| {
            listed.with(
                settings.surge,
                &facts.surge_workloads,
                &rollouts.unwrap_or_default(),
            )
        });
        let mut namespaces = by_namespace(facts, rules.as_ref());
        let has_workloads = |namespaces: &[(String, Vec<SurgeCandidate>)]| {
            namespaces.iter().any(|(_, surged)| !surged.is_empty())
        };
        // A new installation has no opt-in, and is where a policy that denies surges should be found.
        let lacks_opt_in = settings.surge == SurgeMode::Annotated && !has_workloads(&namespaces);
        if let Some(listed) = rules.as_mut().filter(|_| lacks_opt_in) {
            listed.0.mode = SurgeMode::All;
            namespaces = by_namespace(facts, Some(listed));
        }
        Self {
            assumes_opt_in: lacks_opt_in && has_workloads(&namespaces),
            namespaces,
            own_pods: own_pods.into_iter().chain(agents).flatten().collect(),
            detached,
            untried,
        }
    }

    /// The workloads in the order in which to try them. The namespaces take turns, so that no tenant uses up the rehearsal's
    /// limit. Within a turn, the workloads with the fewest replicas come first, since they go down if their surge fails.
    pub(super) fn workloads(&self) -> Vec<&SurgeCandidate> {
        let each = self.namespaces.iter().flat_map(|(_, all)| all.iter().enumerate());
        let mut all: Vec<_> = each.collect();
        all.sort_by_key(|(turn, one)| (*turn, one.replicas));
        all.into_iter().map(|(_, one)| one).collect()
    }
}

fn by_namespace(
    facts: &Facts,
    listed: Option<&(SurgeRules, Vec<SurgeCandidate>)>,
) -> Vec<(String, Vec<SurgeCandidate>)> {
    let live = facts
        .namespaces
        .iter()
        .flatten()
        .filter(|one| one.metadata.deletion_timestamp.is_none());
    let mut by_name: BTreeMap<String, (&Namespace, Vec<SurgeCandidate>)> =
        live.map(|one| (one.name_any(), (one, Vec::new()))).collect();
    if let Some((rules, candidates)) = listed {
        for candidate in candidates {
            if let Some((namespace, surged)) = by_name.get_mut(candidate.namespace())
                && rules.surges(candidate, namespace)
            {
                surged.push(candidate.clone());
            }
        }
    }
    let mut namespaces: Vec<_> = by_name
        .into_iter()
        .map(|(name, (_, surged))| (name, surged))
        .collect();
    for (_, surged) in &mut namespaces {
        surged.sort_by_key(|one| one.replicas);
    }
    namespaces.sort_by_cached_key(|(name, surged)| (surged.is_empty(), bridge::excludes(facts, name)));
    namespaces
}

struct ListedDeployment {
    summary: WorkloadSummary,
    candidate: SurgeCandidate,
    /// Without one, the Deployment can still be the template of an Argo Rollout.
    has_ready_pod: bool,
}

/// The Deployments, and the objects that can rule out a surge.
struct Listed {
    deployments: Vec<ListedDeployment>,
    claims: Vec<PersistentVolumeClaim>,
    budgets: Vec<PodDisruptionBudget>,
}

impl Listed {
    /// The workloads that might be surged, and the rules that decide whether they are.
    fn with(
        self,
        mode: SurgeMode,
        listed: &WorkloadList,
        rollouts: &[ArgoRollout],
    ) -> (SurgeRules, Vec<SurgeCandidate>) {
        let all = self.deployments.iter().map(|one| &one.candidate);
        let by_name: BTreeMap<_, _> = all
            .map(|one| ((one.namespace().to_owned(), one.name()), one))
            .collect();
        let find = |namespace: &str, name: &str| {
            by_name
                .get(&(namespace.to_owned(), format!("deployment/{name}")))
                .copied()
        };
        let running = self.deployments.iter().filter(|one| one.has_ready_pod);
        let mut candidates: Vec<_> = running.map(|one| one.candidate.clone()).collect();
        candidates.extend(
            rollouts
                .iter()
                .filter_map(|one| SurgeCandidate::of_rollout(one, find)),
        );
        let workloads = self.deployments.into_iter().map(|one| one.summary);
        let rules = SurgeRules {
            mode,
            listed: listed.clone(),
            workloads: Workloads::join(workloads, rollouts, &[]),
            claims: self.claims,
            budgets: self.budgets,
        };
        (rules, candidates)
    }
}

/// Fails also if only PVCs or PDBs cannot be listed, since `doctor` must not warn about a pod that would never be surged.
async fn list(session: &Session, detached: &DetachedOwners) -> Read<Listed> {
    let all = ListParams::default();
    let listed = |one: Deployment| {
        Some(ListedDeployment {
            summary: WorkloadSummary::from(&one),
            candidate: SurgeCandidate::of_deployment(&one)?,
            has_ready_pod: detached.contains(&one.metadata)
                || one.status.and_then(|status| status.ready_replicas) > Some(0),
        })
    };
    let (deployments, claims, budgets) = tokio::try_join!(
        session.list_trimmed(None, &all, listed),
        session.list_trimmed(None, &all, |one| surge::is_exclusive(&one)
            .then(|| trim::claim(one))),
        session.list_trimmed(None, &all, |one| surge::never_allows(&one).then_some(one)),
    )?;
    Ok(Listed {
        deployments,
        claims,
        budgets,
    })
}

async fn agent_pods(session: &Session, facts: &Facts) -> Read<Vec<OwnPod>> {
    // Take the node agent's namespace from a cluster-scoped object, which a tenant cannot forge.
    let binding = session.get_as::<ClusterRoleBinding, Value>(None, NODE_AGENT);
    let binding = optional(binding.await)?.unwrap_or_default();
    match binding.pointer("/subjects/0/namespace").and_then(Value::as_str) {
        Some(namespace) => own_pods_of::<DaemonSet>(session, facts, namespace, "DaemonSet").await,
        None => Ok(Vec::new()),
    }
}

async fn own_pods(session: &Session, facts: &Facts) -> Read<Vec<OwnPod>> {
    let (sets, deployments) = tokio::try_join!(
        Box::pin(own_pods_of::<StatefulSet>(
            session,
            facts,
            &facts.namespace,
            "StatefulSet"
        )),
        Box::pin(own_pods_of::<Deployment>(
            session,
            facts,
            &facts.namespace,
            "ReplicaSet"
        )),
    )?;
    Ok(sets.into_iter().chain(deployments).collect())
}

async fn own_pods_of<K: ApiKind>(
    session: &Session,
    facts: &Facts,
    namespace: &str,
    owner_kind: &'static str,
) -> Read<Vec<OwnPod>> {
    let labeled = ListParams::default().labels(&format!("{}={}", PART_OF.0, PART_OF.1));
    let workloads = session.list_as::<K, PodOwner>(Some(namespace), &labeled).await?;
    let own_pod = |workload: &PodOwner| {
        let component = workload
            .pod_label(NAME_LABEL)
            .filter(|name| values_section(name).is_some())?;
        let sibling = facts.pods.iter().flatten().find(|pod| {
            components::component(pod) == Some(component)
                && pods::controller(&pod.metadata).is_some_and(|owner| owner.kind == owner_kind)
        });
        Some(OwnPod {
            workload: format!(
                "{}/{}",
                K::kind(&()).to_lowercase(),
                workload.metadata.name.as_ref()?
            ),
            namespace: namespace.to_owned(),
            component: component.to_owned(),
            owner_kind,
            manifest: rehearsal::successor(workload, owner_kind, sibling),
        })
    };
    Ok(workloads.iter().filter_map(own_pod).collect())
}
