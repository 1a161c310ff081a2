//! Predicts whether a pod is *surged*: whether its replacement starts before its eviction. The rules are those of
//! [`drydock_drain::surge`], which the controller follows too.
//!
//! The *workload interceptors* are Drydock's built-in interceptors for Deployments, Argo Rollouts, StatefulSets and HPAs. A surge
//! *detaches* the old pod from its ReplicaSet, which then creates the replacement. A *scheduling obstacle*, such as a topology
//! spread, is a reason to evict a pod before its replacement is created.

use std::collections::BTreeSet;

use drydock_client::evictionrequest::{DEPLOYMENT_INTERCEPTOR, HPA_INTERCEPTOR, STATEFUL_SET_INTERCEPTOR};
use drydock_drain::autoscalers::karpenter;
use drydock_drain::interceptors::DeclaredInterceptors;
use drydock_drain::placement::is_node_ready;
use drydock_drain::pods::{self, pod_fields};
use drydock_drain::surge::{
    self, ABORT_AFTER, Deployment, DoubleCount, FullTimeoutReason, InvalidAnnotation, NoSurgeReason,
    PodChoice, PodFacts, ReplicaCounts, ReplicaSetOwner, SchedulingObstacle, SurgeMethod, SurgeMode,
    SurgeOptIn, TemplateFacts,
};
use drydock_drain::{budgets, role};
use k8s_openapi::api::core::v1::{Node, Pod, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use super::scheduler::ReplacementScheduler;
use crate::checks::Check;
use crate::preflight::cluster::IndexedCluster;
use crate::preflight::cluster::admission::QuotaAdmission;
use crate::preflight::cluster::disruptions::SimulatedDisruptions;
use crate::preflight::finding::Finding;
use crate::preflight::finding::Severity::{Notes, Warns};
use crate::preflight::input::facts::ClusterFacts;
use crate::preflight::input::parsed_pod::ParsedPod;
use crate::preflight::input::scope::SimulatedDrain;
use crate::workloads::{WorkloadSummary, has_data_port};

const ONLY_DEPLOYMENTS: &str = "only Deployments and Argo Rollouts get a replacement first";

/// What a workload interceptor does for a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SurgeOutcome {
    /// The interceptor starts a replacement and waits for it. The field is the scheduling obstacle, if any, that the surge
    /// disregards.
    Surged(Option<SchedulingObstacle>),
    /// The interceptor raises `minReplicas` of the HPA, and waits for the extra pod.
    Raised,
    /// The interceptor lets a few pods at a time be evicted, and starts no extra pod. The field is the scheduling obstacle, if
    /// any, because of which the pod is evicted before it is replaced.
    Paced(Option<SchedulingObstacle>),
    /// The interceptor aborts the surge, since the replacement cannot start for this reason.
    Aborted(String),
    /// The interceptor waits up to its timeout. The text says why that wait is in vain, as when the replacement cannot start. The
    /// second field, if set, says why the surge is not aborted after `ABORT_AFTER`.
    TimesOut(String, Option<FullTimeoutReason>),
    /// The pod belongs to a Deployment or Rollout, but gets no surge.
    Skipped(NoSurgeReason),
    /// No workload interceptor acts, for this reason.
    None(String),
    /// No interceptor runs, because another program evicts the pod without Drydock.
    WithoutDrydock,
}

impl SurgeOutcome {
    pub(crate) const fn is_surged(&self) -> bool {
        matches!(self, Self::Surged(_) | Self::Raised)
    }

    /// Whether the interceptor delays some of the workload's evictions to wait for a new pod.
    ///
    /// An interceptor that only limits how many pods are evicted at a time causes such a delay, unless the limit covers all
    /// replicas.
    pub(crate) fn awaits_replacement(&self, workload: Option<&WorkloadSummary>) -> bool {
        match self {
            Self::Skipped(_) | Self::None(_) | Self::WithoutDrydock => false,
            Self::Paced(None) | Self::TimesOut(_, None) => workload.is_some_and(|workload| {
                let deployment = workload.deployment.as_ref();
                deployment.is_some_and(|one| SurgeMethod::Paced.keeps_a_replica(one))
                    || workload
                        .stateful_set
                        .as_ref()
                        .is_some_and(drydock_drain::surge::StatefulSet::keeps_a_replica)
            }),
            Self::Surged(_) | Self::Raised | Self::Paced(_) | Self::Aborted(_) | Self::TimesOut(..) => true,
        }
    }

    /// The findings about the surge's delays and risks. `service` is a Service that selects the pod.
    pub(crate) fn findings(&self, pod: &Pod, service: Option<&Service>) -> Vec<Finding> {
        let unschedulable = |wait: String, why: &dyn std::fmt::Display| {
            let finding = Warns.finding(Check::ReplacementUnschedulable, format!("{wait}: {why}."));
            let finding = finding.with_objection(format!("an extra pod could not start: {why}"));
            vec![finding.because("the eviction waits for a replacement that cannot start")]
        };
        match self {
            Self::Aborted(why) => unschedulable(
                format!(
                    "The eviction waits {} s for a replacement, or longer if a node autoscaler adds a node",
                    ABORT_AFTER.as_secs()
                ),
                why,
            ),
            Self::TimesOut(why, cause) => {
                let cause = cause.map_or_default(|cause| format!(", since {cause}"));
                unschedulable(format!("The eviction waits up to the surge timeout{cause}"), why)
            }
            Self::Surged(obstacle) => {
                let message = "The pod can only move if its replacement starts first, which may leave the topology spread skewed.";
                let skew = (*obstacle == Some(SchedulingObstacle::Spread))
                    .then(|| Warns.finding(Check::SpreadAtRisk, message));
                skew.into_iter().chain(missing_pre_stop(pod, service)).collect()
            }
            Self::Raised | Self::Paced(_) | Self::Skipped(_) | Self::None(_) | Self::WithoutDrydock => {
                Vec::new()
            }
        }
    }
}

/// Warnings about surge annotations that are invalid or have no effect, on the pod, its workload or its namespace.
pub(crate) fn invalid_annotations(facts: &ClusterFacts, pod: &Pod) -> Vec<Finding> {
    let Some(workload) = facts
        .workloads
        .of(pod)
        .filter(|_| facts.settings.surge != SurgeMode::Off)
    else {
        return Vec::new();
    };
    let mut faults = vec![
        (workload.name.clone(), surge::opt_in(&workload.metadata).err()),
        (
            format!("the pods of {}", workload.name),
            surge::opt_in(&pod.metadata).err(),
        ),
        (workload.name.clone(), surge::timeout(&workload.metadata).err()),
    ];
    if workload.deployment.is_some() {
        faults.push((workload.name.clone(), surge::max_surge(&workload.metadata).err()));
        if let Some(namespace) = facts.namespace(pod) {
            let name = format!("namespace/{}", pod_fields::namespace(pod));
            faults.push((name.clone(), surge::opt_in(&namespace.metadata).err()));
            faults.push((name, surge::max_surge(&namespace.metadata).err()));
        }
    }
    let finding = |(name, fault): (String, Option<InvalidAnnotation>)| {
        Some(Warns.finding(Check::InvalidAnnotation, format!("{name}: {}", fault?)))
    };
    let misplaced = surge::misplaced_annotations(&pod.metadata, &workload.metadata)
        .map(|message| Warns.finding(Check::InvalidAnnotation, format!("{}: {message}", workload.name)));
    let is_left_out = facts.opt_in_of(workload, PodChoice::new(&pod.metadata, false))
        == Some(Err(NoSurgeReason::RolloutsOff));
    let ignored =
        (is_left_out && surge::joint_opt_in(&pod.metadata, &workload.metadata) == Some(true)).then(|| {
            Warns.finding(
                Check::InvalidAnnotation,
                format!("{}: {}", workload.name, surge::ignored_opt_in()),
            )
        });
    faults
        .into_iter()
        .filter_map(finding)
        .chain(misplaced)
        .chain(ignored)
        .collect()
}

/// Warns the author of manifests that a workload has opted in, but that a guard prevents its surge.
pub(crate) fn defeated_opt_in(
    facts: &ClusterFacts,
    found: &ParsedPod,
    outcome: &SurgeOutcome,
) -> Option<Finding> {
    let SurgeOutcome::Skipped(why) = outcome else {
        return None;
    };
    if !(facts.is_from_manifests && facts.surge_opt_in(found)?.is_ok()) {
        return None;
    }
    let name = &facts.workloads.of(&found.pod)?.name;
    let message = format!("{name} has opted in to surges, but no replacement starts first: {why}.");
    let finding = Warns.finding(Check::SurgeSkipped, message);
    Some(finding.because(format!("the opt-in has no effect, since {why}")))
}

/// Warns if the surged pod's workload looks like a data store. A container need not declare its ports, so those of its Services
/// count too.
pub(crate) fn data_store(cluster: &IndexedCluster<'_>, pod: &Pod) -> Option<Finding> {
    let workload = cluster.facts.workloads.of(pod);
    let workload = workload.filter(|one| one.is_data_store || cluster.services_of(pod).any(has_data_port))?;
    let message = format!(
        "{} has the port of a data store. While a replacement starts first (a surge), each pod answers from data of its own.",
        workload.name
    );
    let remedy = "Unless the pods share their data, annotate the workload with evictionrequest.coordination.k8s.io/surge=false.";
    let finding = Warns.finding(Check::DataStore, message).with_remedy(remedy);
    Some(finding.harm_of_surge(
        "a surged workload looks like a data store, whose second pod answers from data of its own",
    ))
}

fn names_hpa(declared: &DeclaredInterceptors) -> bool {
    declared
        .interceptors
        .iter()
        .any(|one| one.name == HPA_INTERCEPTOR)
}

/// Warns that Drydock does not raise `minReplicas` of the pod's HPA, although the HPA or the pod has opted in. Called for a pod
/// that gets no surge.
pub(crate) fn ignored_raise(
    facts: &ClusterFacts,
    pod: &Pod,
    declared: &DeclaredInterceptors,
) -> Option<Finding> {
    let workload = facts
        .workloads
        .of(pod)
        .filter(|_| facts.settings.surge != SurgeMode::Off)?;
    let why = workload.ignored_raise(names_hpa(declared))?;
    let message = format!(
        "Drydock does not raise minReplicas in the HPA of {}: {why}.",
        workload.name
    );
    Some(Warns.finding(Check::InvalidAnnotation, message))
}

fn missing_pre_stop(pod: &Pod, service: Option<&Service>) -> Option<Finding> {
    let service = service.filter(|_| surge::lacks_pre_stop(pod))?;
    let missing = surge::describe_missing_pre_stop(pod);
    let message = format!(
        "{} is behind the Service {} and has {missing}: requests on open connections can fail when a pod stops.",
        pod_fields::workload(pod)?,
        service.metadata.name.as_deref()?
    );
    Some(
        Notes
            .finding(Check::NoPreStop, message)
            .because(format!("the workload is behind a Service and has {missing}")),
    )
}

/// The replicas of a workload as the drain evicts them.
#[derive(Debug, Clone, Default)]
pub(crate) struct SimulatedReplicas {
    pub(crate) ready: usize,
    pub(crate) evicted: usize,
    /// How many replicas were evicted before the first that got no running replacement.
    pub(crate) first_lost: Option<usize>,
    /// How many replicas were evicted and got no running replacement.
    pub(crate) lost: usize,
    /// Why the last replica in `lost` got no running replacement.
    pub(crate) cause: String,
}

/// The simulated cluster at the moment when the drain reaches a pod.
pub(crate) struct SurgeContext<'s, 'a> {
    pub(crate) facts: &'a ClusterFacts,
    pub(crate) drain: &'a SimulatedDrain<'a>,
    pub(crate) scheduler: &'s ReplacementScheduler<'a>,
    pub(crate) admission: &'s QuotaAdmission<'a>,
    pub(crate) disruptions: &'s SimulatedDisruptions<'a>,
    /// Namespace and name of the claims that only one node can mount.
    pub(crate) exclusive_claims: &'s BTreeSet<(&'a str, &'a str)>,
    /// See [`ClusterFacts::workloads_with_workers`].
    pub(crate) with_workers: &'s BTreeSet<(&'a str, String)>,
    pub(crate) replicas: SimulatedReplicas,
    pub(crate) node: Option<&'s Node>,
}

impl SurgeContext<'_, '_> {
    pub(crate) fn surge_outcome(&self, found: &ParsedPod, declared: &DeclaredInterceptors) -> SurgeOutcome {
        if self.drain.is_plain {
            return SurgeOutcome::WithoutDrydock;
        }
        if role::is_worker_of_workload(&found.pod.metadata) {
            return SurgeOutcome::None("no ReplicaSet replaces the pod".to_owned());
        }
        match self.of_workload_interceptor(found, declared) {
            SurgeOutcome::Skipped(_) | SurgeOutcome::None(_) | SurgeOutcome::Paced(_)
                if self.is_raised(&found.pod, declared) && self.no_replacement(&found.pod).is_none() =>
            {
                SurgeOutcome::Raised
            }
            outcome => outcome,
        }
    }

    /// Whether an interceptor tries to start an extra pod, whether or not that pod can run.
    pub(crate) fn would_surge(&self, found: &ParsedPod, declared: &DeclaredInterceptors) -> bool {
        let is_named = declared
            .interceptors
            .iter()
            .any(|interceptor| interceptor.name == DEPLOYMENT_INTERCEPTOR);
        let surges = |(deployment, consent): (Deployment, SurgeOptIn)| {
            surge::method(consent, &deployment, &self.pod_facts(found, &deployment)) == Ok(SurgeMethod::Surge)
        };
        (is_named && self.facts.surging_deployment(found).is_some_and(surges))
            || self.is_raised(&found.pod, declared)
    }

    /// Whether the HPA interceptor raises `minReplicas` to get an extra pod.
    fn is_raised(&self, pod: &Pod, declared: &DeclaredInterceptors) -> bool {
        let facts = self.facts;
        let Some(workload) = facts
            .workloads
            .of(pod)
            .filter(|_| !role::is_worker_of_workload(&pod.metadata))
        else {
            return false;
        };
        let is_named = names_hpa(declared);
        let is_skipped =
            facts.settings.surge == SurgeMode::Off || self.drain.skips_after(pod, declared) == Some(0);
        let (deployment, unknown) = (workload.deployment.as_ref(), TemplateFacts::default());
        let obstacle = surge::rules_out_extra_pod(
            deployment.map_or(&unknown, |deployment| &deployment.template),
            deployment.and_then(|deployment| self.exclusive_claim(pod, deployment)),
            surge::never_allowing_budget(self.disruptions.of(pod)),
        );
        workload.can_raise_hpa(is_named) && !is_skipped && pod_fields::is_ready(pod) && obstacle.is_none()
    }

    fn exclusive_claim<'d>(&self, pod: &Pod, deployment: &'d Deployment) -> Option<&'d str> {
        let mut claims = deployment.template.claims.iter().map(String::as_str);
        claims.find(|claim| {
            self.exclusive_claims
                .contains(&(pod_fields::namespace(pod), *claim))
        })
    }

    /// Whether a surge of the pod's Argo Rollout would make the PDB count the replicas twice, and so reject the eviction.
    fn is_double_counted(&self, budget: &PodDisruptionBudget, pod: &Pod, deployment: &Deployment) -> bool {
        let status = budget.status.as_ref();
        let count = |count: Option<i32>| usize::try_from(count.unwrap_or_default()).unwrap_or_default();
        let counts = DoubleCount {
            expected: count(status.and_then(|status| status.expected_pods)),
            extra: deployment.replicas,
            healthy: count(status.and_then(|status| status.current_healthy))
                .saturating_sub(self.replicas.lost),
        };
        // Skip a pod that is already detached: the PDB's status then already counts the replicas twice.
        deployment.kind.is_counted_twice()
            && !surge::has_detachment_metadata(&pod.metadata)
            && counts.would_block(budget)
    }

    /// What the interceptor for the pod's Deployment, Argo Rollout or StatefulSet does. The HPA interceptor is not considered.
    fn of_workload_interceptor(&self, found: &ParsedPod, declared: &DeclaredInterceptors) -> SurgeOutcome {
        let (facts, pod) = (self.facts, &found.pod);
        let has = |name: &str| declared.interceptors.iter().any(|one| one.name == name);
        let none = |why: &str| SurgeOutcome::None(why.to_owned());
        let kind = pods::workload(&pod.metadata).map(|(kind, _)| kind);
        if self.drain.skips_after(pod, declared) == Some(0) {
            return none(if kind.and_then(ReplicaSetOwner::named).is_some() {
                "the drain skips interceptors"
            } else {
                ONLY_DEPLOYMENTS
            });
        }
        let deployment = facts.workloads.of(pod).and_then(|one| one.deployment.as_ref());
        let skipped = SurgeOutcome::Skipped;
        match (deployment.zip(facts.surge_opt_in(found)), kind) {
            (None, Some("StatefulSet"))
                if has(STATEFUL_SET_INTERCEPTOR) && facts.settings.surge != SurgeMode::Off =>
            {
                self.of_stateful_set(pod)
            }
            (None, Some(kind)) if ReplicaSetOwner::named(kind).is_some() => SurgeOutcome::None(format!(
                "this is an assumption, since the pod's {kind} could not be read"
            )),
            (None, _) => none(ONLY_DEPLOYMENTS),
            // The workload has not opted in. If an opt-in would bring no surge either, report that reason instead.
            (Some((deployment, Err(skip @ NoSurgeReason::NotAnnotated(_)))), _) => {
                match self.of_deployment(found, deployment, SurgeOptIn::Ordinary) {
                    Err(lasting) => skipped(lasting),
                    Ok(SurgeOutcome::Paced(Some(obstacle))) => SurgeOutcome::None(obstacle.to_string()),
                    Ok(_) => skipped(skip),
                }
            }
            (Some((_, Err(skip))), _) => skipped(skip),
            _ if !has(DEPLOYMENT_INTERCEPTOR) => skipped(NoSurgeReason::OtherController),
            (Some((deployment, Ok(consent))), _) => {
                let deployment = deployment.with_defaults(
                    facts.namespace(pod).map(|one| &one.metadata),
                    facts.settings.max_surge,
                );
                self.of_deployment(found, &deployment, consent)
                    .unwrap_or_else(skipped)
            }
        }
    }

    /// The interceptor lets a batch of pods go once all replicas are available, whether or not their replacements will find room.
    fn of_stateful_set(&self, pod: &Pod) -> SurgeOutcome {
        let set = self
            .facts
            .workloads
            .of(pod)
            .and_then(|one| one.stateful_set.clone());
        let (set, replicas) = (set.unwrap_or_default(), &self.replicas);
        let batch = |position: usize| position / set.max_unavailable.max(1);
        if set.is_on_delete {
            SurgeOutcome::None(
                "a StatefulSet gets none, and its update strategy OnDelete rules out batches".to_owned(),
            )
        } else if !pod_fields::is_ready(pod) {
            SurgeOutcome::Skipped(NoSurgeReason::NotReady)
        } else if replicas.ready < set.replicas {
            SurgeOutcome::TimesOut(
                format!("only {} of {} replicas are ready", replicas.ready, set.replicas),
                None,
            )
        } else if replicas
            .first_lost
            .is_some_and(|lost| batch(lost) < batch(replicas.evicted))
        {
            SurgeOutcome::TimesOut(replicas.cause.clone(), None)
        } else {
            SurgeOutcome::Paced(None)
        }
    }

    fn pod_facts<'f>(&'f self, found: &ParsedPod, deployment: &'f Deployment) -> PodFacts<'f> {
        let (pod, workload) = (&found.pod, self.facts.workloads.of(&found.pod));
        let selecting = self.disruptions.of(pod);
        PodFacts {
            is_ready: pod_fields::is_ready(pod),
            is_terminating: false,
            is_node_ready: self.node.is_none_or(is_node_ready),
            has_schedulable_node: self.scheduler.has_schedulable_node(pod),
            is_in_pool: self.node.and_then(karpenter::node_pool).is_some(),
            template: &deployment.template,
            is_routed_canary: deployment.is_routed_canary(&pod.metadata),
            double_counting_budget: selecting
                .iter()
                .find(|one| self.is_double_counted(one, pod, deployment))
                .map(|one| budgets::name(one)),
            exclusive_claim: self.exclusive_claim(pod, deployment),
            allows_second_writer: workload.is_some_and(WorkloadSummary::allows_second_writer),
            is_coordinator: workload.is_some_and(|one| {
                one.controls_workload
                    || self
                        .with_workers
                        .contains(&(pod_fields::namespace(pod), one.name.clone()))
            }),
            never_allowing_budget: surge::never_allowing_budget(selecting.iter().copied()),
            is_needed_by_budget: selecting
                .iter()
                .any(|one| surge::needs_every_replica(one, deployment.replicas, 0)),
            obstacle: self.scheduler.obstacle(pod),
        }
    }

    fn of_deployment(
        &self,
        found: &ParsedPod,
        deployment: &Deployment,
        consent: SurgeOptIn,
    ) -> Result<SurgeOutcome, NoSurgeReason> {
        let (pod, facts, replicas) = (&found.pod, self.pod_facts(found, deployment), &self.replicas);
        let available = replicas.ready.saturating_sub(replicas.lost + 1);
        let others = ReplicaCounts {
            wanted: deployment.replicas,
            available,
            serving: available,
        };
        let method = surge::method(consent, deployment, &facts)?;
        let budget_allows = self.disruptions.check(pod, false).is_none();
        let method = others.resolve(method, budget_allows, deployment);
        let may_evict = others.may_evict_without_surge(method, deployment);
        let why = match method {
            SurgeMethod::Paced if may_evict => return Ok(SurgeOutcome::Paced(None)),
            SurgeMethod::EvictFirst(obstacle) if may_evict => return Ok(SurgeOutcome::Paced(Some(obstacle))),
            SurgeMethod::Paced | SurgeMethod::EvictFirst(_) if replicas.lost > 0 => replicas.cause.clone(),
            SurgeMethod::Paced | SurgeMethod::EvictFirst(_)
                if method == SurgeMethod::Paced || !others.is_last() =>
            {
                let (ready, wanted) = (replicas.ready, deployment.replicas);
                let why = format!(
                    "only {ready} of {wanted} replicas are ready, so maxUnavailable allows no further eviction"
                );
                return Ok(SurgeOutcome::TimesOut(why, None));
            }
            SurgeMethod::Paced | SurgeMethod::EvictFirst(_) | SurgeMethod::Surge => {
                match self.no_replacement(pod) {
                    Some(why) => why,
                    None => return Ok(SurgeOutcome::Surged(facts.obstacle)),
                }
            }
        };
        Ok(match others.full_wait(budget_allows, deployment) {
            None => SurgeOutcome::Aborted(why),
            cause => SurgeOutcome::TimesOut(why, cause),
        })
    }

    /// Why a replacement cannot start while the pod still runs, as a clause.
    fn no_replacement(&self, pod: &Pod) -> Option<String> {
        let unschedulable = || {
            self.scheduler
                .find(pod, true)
                .err()
                .map(|cause| cause.to_string())
        };
        self.admission.rejection(pod, true).or_else(unschedulable)
    }
}
