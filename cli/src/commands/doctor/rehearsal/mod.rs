//! Sends the writes of a surge as dry runs, so that `doctor` can tell whether a surge would work.
//!
//! A surge starts a pod's replacement before the eviction. Three of its writes are tried: creating the pod's EvictionRequest,
//! detaching the pod from its ReplicaSet, and creating the replacement. An eviction, and a new pod of each of Drydock's own
//! workloads, are tried too.
//! Each dry run impersonates the service account that makes the write in a real drain, since admission policies often exempt that
//! account. A write whose account the user may not impersonate is left out.

mod plan;

use std::collections::BTreeMap;
use std::time::Duration;

use drydock_analysis::installation::liveness::CONTROLLER;
use drydock_analysis::rehearsal::{self, DetachedOwners, PodOwner, SurgeCandidate};
use drydock_client::evictionrequest::EvictionRequest;
use drydock_connect::objects::{self, Api};
use drydock_drain::autoscalers::karpenter::retry_without_do_not_disrupt;
use drydock_drain::pods::pod_fields;
use drydock_drain::requests::request_labels::{BRIDGE_MANAGER, MANAGER};
use drydock_drain::self_test::NO_UID;
use drydock_drain::settings::Settings;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use http::Method;
use http::header::CONTENT_TYPE;
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use k8s_openapi::api::authorization::v1::SelfSubjectAccessReview;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::ListParams;
use kube::core::Status;
use kube::{Client, Resource as _};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use self::plan::{OwnPod, Plan};
use super::checks::rehearsal::{
    DryRunAttempt, DryRunOutcome, MAX_NAMESPACES, MAX_WORKLOADS, OwnPodAttempt, Rehearsal, SurgeWrite,
    Untried,
};
use super::checks::{Facts, Read, Workload as Component};
use crate::args::connection::CLIENT;
use crate::connection::api::{Session, optional};
use crate::connection::concurrent::MOST_CALLS;
use crate::error::Error;
use crate::output::counted;

/// How many jobs run at a time. Each has one call in flight. One call is left for the other checks of `doctor`.
const CONCURRENCY: usize = MOST_CALLS - 1;
/// How many workloads of a namespace are searched for a pod to detach.
const MAX_SEARCHED: usize = 3;
/// How many pods of a workload are read.
const MAX_PODS: u32 = 10;
/// How many ReplicaSets of a workload are tried. During an update, several have ready pods, and each has its own template.
const MAX_REPLICA_SETS: usize = 3;
/// The name of the pod whose eviction is tried.
const ABSENT_POD: &str = "drydock-doctor-rehearsal";
/// The deadline of a dry run. It outlasts the 30 s for which a server may wait for a webhook, so that the server's error arrives.
///
/// A dry run without impersonation can time out sooner: it uses the session's client, which by default waits only 30 s.
const CALL_DEADLINE: Duration = Duration::from_secs(35);
/// No further job is begun after this time, since an unreachable webhook can delay the dry runs of every job.
const TIME_LIMIT: Duration = Duration::from_secs(20);
/// The service accounts in `kube-system` that create pods, by the kind of the pod's owner.
const POD_CREATORS: [(&str, &str); 3] = [
    ("ReplicaSet", "replicaset-controller"),
    ("StatefulSet", "statefulset-controller"),
    ("DaemonSet", "daemon-set-controller"),
];

/// A service account that makes writes in a drain.
struct Account {
    /// As `NAMESPACE/NAME`.
    name: String,
    /// A client that impersonates the account, if the user may do so.
    client: Option<Client>,
}

/// A part of the rehearsal whose calls are made in sequence.
#[derive(Clone, Copy)]
enum Job<'a> {
    OwnPod(&'a OwnPod),
    /// The EvictionRequest and the detach of one pod. The namespace comes with its workloads that would be surged.
    Namespace(&'a str, &'a [SurgeCandidate]),
    Replacement(&'a SurgeCandidate, &'a DetachedOwners),
}

/// The dry runs that a job has sent.
enum Sent {
    OwnPod(OwnPodAttempt),
    Surge(Vec<DryRunAttempt>),
}

/// Sends the dry runs.
struct Rehearser<'a> {
    session: &'a Session,
    facts: &'a Facts,
    controller: Account,
    /// The accounts of [`POD_CREATORS`], by the kind of the pod's owner.
    pod_creators: BTreeMap<&'static str, Account>,
}

pub(super) async fn run(session: &Session, facts: &Facts, settings: &Settings) -> Rehearsal {
    if facts.is_standalone() {
        return Rehearsal {
            as_user: Some(request_as_user(session, facts).await),
            ..Rehearsal::skipped("standalone mode has no admission policies")
        };
    }
    let account = async |namespace: &str, name: &str| Account {
        name: format!("{namespace}/{name}"),
        client: Box::pin(impersonate(session, namespace, name)).await,
    };
    let own_account = facts.workload(CONTROLLER).and_then(Component::service_account);
    let (controller, pod_creators, plan) = tokio::join!(
        account(&facts.namespace, own_account.unwrap_or(CONTROLLER)),
        join_all(POD_CREATORS.map(async |(kind, name)| (kind, account("kube-system", name).await))),
        Box::pin(Plan::read(session, facts, settings)),
    );
    let rehearser = Rehearser {
        session,
        facts,
        controller,
        pod_creators: pod_creators.into_iter().collect(),
    };
    Box::pin(rehearser.run(&plan)).await
}

/// Sends one dry run of an EvictionRequest, without impersonation.
///
/// An admission policy may treat the user and the controller differently. But if the write passes authorization and admission,
/// the result shows whether Drydock's store is full, since a full store rejects the write whoever sends it.
async fn request_as_user(session: &Session, facts: &Facts) -> DryRunOutcome {
    let pod = absent_pod(session.namespace());
    request(&session.client(), facts, &pod).await.outcome
}

/// A client that impersonates this service account, if the user may do so.
async fn impersonate(session: &Session, namespace: &str, name: &str) -> Option<Client> {
    // Check first that the current identity may impersonate. With `--as`, kube-apiserver would not check that: the client below
    // replaces the `--as` identity, so only the kubeconfig's user would need the permission.
    let attributes =
        json!({"verb": "impersonate", "resource": "serviceaccounts", "namespace": namespace, "name": name});
    let review = json!({"spec": {"resourceAttributes": attributes}});
    let review = session.create::<SelfSubjectAccessReview>(&review).await.ok()?;
    review.pointer("/status/allowed")?.as_bool()?.then_some(())?;
    // Verify the new client's identity, because a proxy in front of kube-apiserver may drop or reject the impersonation.
    let user = format!("system:serviceaccount:{namespace}:{name}");
    let client = session
        .transport()
        .target()?
        .impersonating(&user)
        .ok()?
        .client(CLIENT);
    let path = SelfSubjectReview::url_path(&(), None);
    let identity = send(&client, Method::POST, &path, &json!({})).await?.ok()?;
    (identity.pointer("/status/userInfo/username")?.as_str()? == user).then_some(client)
}

/// Describes the jobs that were not done, with one entry for each kind of job and each reason.
fn untried(left: Vec<(Job<'_>, String)>) -> Vec<Untried> {
    let mut counts: BTreeMap<((&str, &str), String), usize> = BTreeMap::new();
    for (job, why) in left {
        let words = match job {
            Job::OwnPod(_) => ("Drydock's own pods in", "workload"),
            Job::Namespace(..) => ("the EvictionRequest and the detach in", "namespace"),
            Job::Replacement(..) => ("the replacement pod of", "workload"),
        };
        *counts.entry((words, why)).or_default() += 1;
    }
    let describe = |(((what, noun), why), count): (((&str, &str), String), usize)| {
        Untried::new(format!("{what} {}", counted(count, noun)), why)
    };
    counts.into_iter().map(describe).collect()
}

impl Rehearser<'_> {
    async fn run(&self, plan: &Plan) -> Rehearsal {
        let mut accounts = self.pod_creators.values().chain([&self.controller]);
        let mut rehearsal = if accounts.any(|one| one.client.is_some()) {
            Box::pin(self.run_jobs(plan)).await
        } else {
            Rehearsal::skipped(
                "you may not impersonate the service accounts of Drydock's controller and of Kubernetes' controllers",
            )
        };
        match &self.controller.client {
            None => rehearsal.as_user = Some(request_as_user(self.session, self.facts).await),
            // Without any pod, still find out whether the store is full.
            Some(client)
                if rehearsal
                    .attempts
                    .iter()
                    .all(|one| one.step != SurgeWrite::Request) =>
            {
                let pod = absent_pod(&self.facts.namespace);
                rehearsal.attempts.push(request(client, self.facts, &pod).await);
            }
            Some(_) => {}
        }
        rehearsal
    }

    async fn run_jobs(&self, plan: &Plan) -> Rehearsal {
        let workloads = plan.workloads();
        let mut rehearsal = Rehearsal {
            untried: plan.untried.clone(),
            assumes_opt_in: plan.assumes_opt_in,
            more_namespaces: plan.namespaces.len().saturating_sub(MAX_NAMESPACES),
            more_workloads: workloads.len().saturating_sub(MAX_WORKLOADS),
            ..Rehearsal::default()
        };
        let mut jobs: Vec<_> = plan.own_pods.iter().map(Job::OwnPod).collect();
        let namespaces = plan.namespaces.iter().take(MAX_NAMESPACES);
        jobs.extend(namespaces.map(|(name, surged)| Job::Namespace(name, surged)));
        jobs.extend(
            workloads
                .into_iter()
                .take(MAX_WORKLOADS)
                .map(|one| Job::Replacement(one, &plan.detached)),
        );
        let end = Instant::now() + TIME_LIMIT;
        let started = jobs.into_iter().enumerate();
        let started = started.map(async |(index, job)| (index, job, Box::pin(self.run_job(job, end)).await));
        // Let the jobs end in any order, so that a slow webhook in one namespace does not hold up the others.
        let mut results: Vec<_> = stream::iter(started)
            .buffer_unordered(CONCURRENCY)
            .collect()
            .await;
        results.sort_by_key(|(index, ..)| *index);
        let mut left = Vec::new();
        for (_, job, result) in results {
            match result {
                Ok(Sent::OwnPod(attempt)) => rehearsal.own_pods.push(attempt),
                Ok(Sent::Surge(attempts)) => rehearsal.attempts.extend(attempts),
                Err(why) => left.push((job, why)),
            }
        }
        rehearsal.untried.extend(untried(left));
        rehearsal
    }

    /// The error says why the job was not done. It is the same for all jobs with that reason.
    async fn run_job(&self, job: Job<'_>, end: Instant) -> Result<Sent, String> {
        let account = match job {
            Job::OwnPod(pod) => self.pod_creators.get(pod.owner_kind),
            Job::Namespace(..) => Some(&self.controller),
            Job::Replacement(..) => self.pod_creators.get("ReplicaSet"),
        };
        let Some(client) = account.and_then(|account| account.client.as_ref()) else {
            let name = account.map_or("", |account| account.name.as_str());
            return Err(format!("you may not impersonate the service account {name}"));
        };
        if Instant::now() > end {
            let seconds = TIME_LIMIT.as_secs();
            return Err(format!(
                "the limit of {seconds} s had passed, as it does if a webhook is slow"
            ));
        }
        let (attempts, read) = match job {
            Job::OwnPod(pod) => return Ok(Sent::OwnPod(own_pod(client, pod).await)),
            Job::Namespace(name, surged) => (Box::pin(self.namespace(client, name, surged)).await, "pods"),
            Job::Replacement(workload, detached) => (
                Box::pin(self.replacements(client, workload, detached)).await,
                "ReplicaSets",
            ),
        };
        attempts.map(Sent::Surge).map_err(|error| {
            if error.is_forbidden() {
                format!("you may not read {read} there")
            } else {
                format!("a read of {read} failed")
            }
        })
    }

    /// Tries the EvictionRequest and the detach of one pod. If it finds no pod to surge in the first [`MAX_SEARCHED`] candidates,
    /// it tries only an EvictionRequest for any running pod, since EvictionHooks need an EvictionRequest too.
    async fn namespace(
        &self,
        client: &Client,
        namespace: &str,
        candidates: &[SurgeCandidate],
    ) -> Read<Vec<DryRunAttempt>> {
        for candidate in candidates.iter().take(MAX_SEARCHED) {
            let pods = self
                .running_pods(namespace, &candidate.selector, MAX_PODS)
                .await?;
            if let Some((pod, name)) = pods
                .iter()
                .find_map(|pod| Some((pod, candidate.replica_set_of(pod)?)))
                && let Some(set) = optional(
                    self.session
                        .get_as::<ReplicaSet, PodOwner>(Some(namespace), name)
                        .await,
                )?
            {
                let mut attempts = vec![
                    request(client, self.facts, &pod.metadata).await,
                    detach(
                        client,
                        pod,
                        rehearsal::detach(pod, &set, candidate, self.facts.now),
                    )
                    .await,
                ];
                attempts.extend(broken_eviction_webhook(client, namespace).await);
                for attempt in &mut attempts {
                    attempt.names.push(name.to_owned());
                }
                return Ok(attempts);
            }
        }
        Ok(match self.running_pods(namespace, "", 1).await?.first() {
            Some(pod) => {
                let mut attempts = vec![request(client, self.facts, &pod.metadata).await];
                attempts.extend(broken_eviction_webhook(client, namespace).await);
                attempts
            }
            None => Vec::new(),
        })
    }

    /// Lists up to `limit` running pods. Reads only one page, so that a large workload costs no more than a small one.
    async fn running_pods(&self, namespace: &str, selector: &str, limit: u32) -> Read<Vec<Pod>> {
        let params = ListParams::default()
            .labels(selector)
            .fields("status.phase=Running")
            .limit(limit);
        let pods = Api::<Pod>::namespaced(self.session.client(), namespace);
        let page = pods.list(&params).await;
        Ok(page.map_err(|error| Error::of_call(&error, false))?.items)
    }

    /// Tries a replacement for each of the workload's ReplicaSets that has a ready or a detached pod.
    async fn replacements(
        &self,
        client: &Client,
        workload: &SurgeCandidate,
        detached: &DetachedOwners,
    ) -> Read<Vec<DryRunAttempt>> {
        let (namespace, selected) = (
            workload.namespace(),
            ListParams::default().labels(&workload.selector),
        );
        let if_running = |json: &str| {
            serde_json::from_str::<PodOwner>(json).map(|set| workload.runs(&set, detached).then_some(set))
        };
        let sets = self
            .session
            .list_with::<ReplicaSet, _>(Some(namespace), &selected, if_running)
            .await?;
        let mut attempts = Vec::new();
        for set in sets.iter().take(MAX_REPLICA_SETS) {
            let response = create_pod(client, namespace, &rehearsal::replacement(set)).await;
            attempts.push(DryRunAttempt {
                workload: Some(workload.name()),
                ..attempt(SurgeWrite::Replacement, &set.metadata, response)
            });
        }
        Ok(attempts)
    }
}

async fn own_pod(client: &Client, pod: &OwnPod) -> OwnPodAttempt {
    let response = create_pod(client, &pod.namespace, &pod.manifest).await;
    OwnPodAttempt {
        workload: pod.workload.clone(),
        namespace: pod.namespace.clone(),
        component: pod.component.clone(),
        outcome: outcome(response, DryRunOutcome::of_rejected_successor),
    }
}

async fn create_pod(client: &Client, namespace: &str, pod: &Value) -> Option<kube::Result<Value>> {
    let pods = Pod::url_path(&(), Some(namespace));
    let path = format!("{pods}?dryRun=All&fieldManager=kube-controller-manager");
    send(client, Method::POST, &path, pod).await
}

async fn detach(client: &Client, pod: &Pod, mut patch: Value) -> DryRunAttempt {
    let pods = Pod::url_path(&(), Some(pod_fields::namespace(pod)));
    let uri = format!(
        "{pods}/{}?dryRun=All&fieldManager={MANAGER}",
        pod_fields::name(pod)
    );
    let mut start = Instant::now();
    let mut response = send(client, Method::PATCH, &uri, &patch).await;
    if matches!(&response, Some(Err(kube::Error::Api(status))) if retry_without_do_not_disrupt(&mut patch, status.code))
    {
        start = Instant::now();
        response = send(client, Method::PATCH, &uri, &patch).await;
    }
    timed(attempt(SurgeWrite::Detach, &pod.metadata, response), start)
}

/// Sends the dry run of an eviction, and returns it if a webhook could not be called for it.
///
/// The pod does not exist, since operators act on the eviction of their pods, and so a denial or an error proves nothing. The pod
/// is not that of the bridge's probe either, whose reply could hide another webhook's error.
async fn broken_eviction_webhook(client: &Client, namespace: &str) -> Option<DryRunAttempt> {
    let path = format!(
        "{}/{ABSENT_POD}/eviction?dryRun=All",
        Pod::url_path(&(), Some(namespace))
    );
    let mut eviction = drydock_drain::self_test::probe();
    *eviction.pointer_mut("/metadata/name")? = ABSENT_POD.into();
    let response = send(client, Method::POST, &path, &eviction).await;
    Some(attempt(SurgeWrite::Eviction, &absent_pod(namespace), response))
        .filter(|sent| sent.outcome.is_broken_webhook())
}

/// The attempt as the controller would see it, if the attempt was sent at `start` and has just ended.
fn timed(sent: DryRunAttempt, start: Instant) -> DryRunAttempt {
    DryRunAttempt {
        outcome: sent.outcome.for_controller_after(start.elapsed()),
        ..sent
    }
}

/// The metadata of a pod that does not exist. That suffices for a dry run: only the older API versions of an EvictionRequest
/// require an existing pod, and the plugin does not use those versions here.
fn absent_pod(namespace: &str) -> ObjectMeta {
    ObjectMeta {
        namespace: Some(namespace.to_owned()),
        name: Some(drydock_drain::text::hints::BRIDGE_PROBE_POD.to_owned()),
        uid: Some(NO_UID.to_owned()),
        ..ObjectMeta::default()
    }
}

/// Creates an EvictionRequest as a dry run. The controller uses server-side apply, but a create looks the same to admission, and
/// cannot be rejected as a change to an existing request.
async fn request(client: &Client, facts: &Facts, pod: &ObjectMeta) -> DryRunAttempt {
    let requests = EvictionRequest::url_path(&(), pod.namespace.as_deref());
    let path = format!("{requests}?dryRun=All&fieldManager={BRIDGE_MANAGER}");
    let body = rehearsal::request(pod, facts.user.as_deref().unwrap_or_default(), facts.now);
    let start = Instant::now();
    let response = send(client, Method::POST, &path, &body).await;
    timed(attempt(SurgeWrite::Request, pod, response), start)
}

/// Sends one API request. Returns `None` if there is no response within [`CALL_DEADLINE`].
async fn send(client: &Client, method: Method, path: &str, body: &Value) -> Option<kube::Result<Value>> {
    let content_type = if method == Method::PATCH {
        "application/strategic-merge-patch+json"
    } else {
        "application/json"
    };
    let request = http::Request::builder()
        .method(method)
        .uri(path)
        .header(CONTENT_TYPE, content_type);
    let request = request.body(body.to_string().into_bytes()).ok()?;
    timeout(CALL_DEADLINE, Box::pin(objects::request(client, request)))
        .await
        .ok()
}

/// `object` is the pod or, for a replacement, its ReplicaSet.
fn attempt(step: SurgeWrite, object: &ObjectMeta, response: Option<kube::Result<Value>>) -> DryRunAttempt {
    DryRunAttempt {
        namespace: object.namespace.clone().unwrap_or_default(),
        step,
        workload: None,
        names: object.name.iter().chain(&object.uid).cloned().collect(),
        outcome: outcome(response, |status| DryRunOutcome::of_rejection(step, status)),
    }
}

fn outcome(
    response: Option<kube::Result<Value>>,
    of_rejection: impl Fn(&Status) -> DryRunOutcome,
) -> DryRunOutcome {
    match response {
        Some(Ok(_)) => DryRunOutcome::Allowed,
        Some(Err(kube::Error::Api(status))) => of_rejection(&status),
        Some(Err(_)) | None => DryRunOutcome::Unanswered,
    }
}

#[cfg(test)]
mod tests;
