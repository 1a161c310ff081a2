//! Sends the writes of a surge as dry runs, so that `doctor` can tell whether a surge would work.
//!
//! A surge starts a pod's replacement before the eviction. Three of its writes are tried: creating the pod's EvictionRequest,
//! detaching the pod from its ReplicaSet, and creating the replacement. Each dry run impersonates the service account that makes
//! the write in a real drain, since admission policies often exempt that account. If the user may not impersonate, only an
//! EvictionRequest is tried.

use std::collections::BTreeMap;
use std::time::Duration;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_connect::objects::{self, Api};
use drydock_drain::karpenter::retry_without_do_not_disrupt;
use drydock_drain::rehearsal::{self, NO_UID, SurgeCandidate, SurgeRules};
use drydock_drain::request_labels::{BRIDGE_MANAGER, MANAGER};
use drydock_drain::surge::{self, ArgoRollout, SurgeMode};
use drydock_drain::workloads::{WorkloadSummary, Workloads};
use drydock_drain::{pod_fields, trim};
use futures_util::{StreamExt as _, stream};
use http::Method;
use http::header::CONTENT_TYPE;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use k8s_openapi::api::authorization::v1::SelfSubjectAccessReview;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::ListParams;
use kube::{Client, Resource as _, ResourceExt as _};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use crate::api::Session;
use crate::concurrent::MOST_CALLS;
use crate::connection::CLIENT;
use crate::controller::CONTROLLER;
use crate::doctor::rehearsal::{DryRunAttempt, DryRunOutcome, Rehearsal, SurgeWrite};
use crate::doctor::{Facts, Workload as Component, bridge};
use crate::error::Error;

const MAX_NAMESPACES: usize = 100;
/// How many namespaces are tried at a time. Each has up to three dry runs in flight.
const CONCURRENCY: usize = MOST_CALLS / 3;
/// How many workloads of a namespace are searched for a ready pod.
const MAX_WORKLOADS: usize = 3;
/// How many pods of a workload are read.
const MAX_PODS: u32 = 10;
/// The deadline of a dry run. It outlasts the 30 s for which a server may wait for a webhook, so that the server's error arrives.
///
/// A dry run without impersonation can time out sooner: it uses the session's client, which by default waits only 30 s.
const CALL_DEADLINE: Duration = Duration::from_secs(35);
/// No further namespace is begun after this time, since an unreachable webhook can delay the dry runs of every namespace.
const TIME_LIMIT: Duration = Duration::from_secs(20);

/// The leading controller's flags `--surge` and `--surge-argo-rollouts`.
pub(super) type SurgeSettings = (SurgeMode, bool);

/// Sends the dry runs. Each of its two clients impersonates a service account.
struct Rehearser<'a> {
    session: &'a Session,
    facts: &'a Facts,
    controller: Client,
    replica_set_controller: Client,
}

pub(super) async fn run(session: &Session, facts: &Facts, settings: SurgeSettings) -> Rehearsal {
    let account = facts.workload(CONTROLLER).and_then(Component::service_account);
    let (controller, replica_set_controller, (namespaces, list_error)) = tokio::join!(
        impersonate(session, &facts.namespace, account.unwrap_or(CONTROLLER)),
        impersonate(session, "kube-system", "replicaset-controller"),
        Box::pin(plan(session, facts, settings)),
    );
    let Some((controller, replica_set_controller)) = controller.zip(replica_set_controller) else {
        let why = "you may not impersonate the service accounts drydock-controller and kube-system/replicaset-controller";
        return rehearse_request_as_user(session, facts, why).await;
    };
    let rehearser = Rehearser {
        session,
        facts,
        controller,
        replica_set_controller,
    };
    let end = Instant::now() + TIME_LIMIT;
    let tries = namespaces
        .iter()
        .take(MAX_NAMESPACES)
        .map(async |(namespace, candidates)| {
            if Instant::now() > end {
                return None;
            }
            Some(Box::pin(rehearser.namespace(namespace, candidates)).await)
        });
    let results: Vec<_> = stream::iter(tries).buffered(CONCURRENCY).collect().await;
    let untried = namespaces.len() - results.iter().flatten().count();
    let mut attempts: Vec<_> = results.into_iter().flatten().flatten().collect();
    if attempts.is_empty() {
        attempts.push(request(&rehearser.controller, facts, &absent_pod(&facts.namespace)).await);
    }
    Rehearsal {
        skipped: None,
        attempts,
        untried,
        list_error,
    }
}

/// Sends only one dry run of an EvictionRequest, without impersonation.
///
/// An admission policy may treat the user and the controller differently. But if the write passes authorization and admission,
/// the result shows whether Drydock's store is full, since a full store rejects the write whoever sends it.
pub(super) async fn rehearse_request_as_user(session: &Session, facts: &Facts, why: &str) -> Rehearsal {
    let client = session.client();
    Rehearsal {
        skipped: Some(why.to_owned()),
        attempts: vec![request(&client, facts, &absent_pod(session.namespace())).await],
        ..Rehearsal::default()
    }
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

/// The namespaces in the order in which to try them. Each comes with its workloads that would be surged, sorted by their number
/// of replicas.
///
/// The second value is the error of [`candidates`], if it has failed. The namespaces then have no workloads, but are still tried
/// with an EvictionRequest.
async fn plan(
    session: &Session,
    facts: &Facts,
    settings: SurgeSettings,
) -> (Vec<(String, Vec<SurgeCandidate>)>, Option<String>) {
    let listed = Box::pin(candidates(session, settings)).await;
    let list_error = listed.as_ref().err().map(Error::to_string);
    let live = facts
        .namespaces
        .iter()
        .flatten()
        .filter(|one| one.metadata.deletion_timestamp.is_none());
    let mut by_name: BTreeMap<String, (&Namespace, Vec<SurgeCandidate>)> =
        live.map(|one| (one.name_any(), (one, Vec::new()))).collect();
    if let Ok((rules, candidates)) = listed {
        for candidate in candidates {
            if let Some((namespace, surged)) = by_name.get_mut(candidate.namespace())
                && rules.surges(&candidate, namespace)
            {
                surged.push(candidate);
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
    (namespaces, list_error)
}

/// The workloads that might be surged, and the rules that decide whether they are. Fails if Deployments cannot be listed. Also
/// fails if PVCs or PDBs cannot be listed: they can rule out a surge, and `doctor` must not warn about a pod that would never be
/// surged.
async fn candidates(
    session: &Session,
    (mode, surges_rollouts): SurgeSettings,
) -> Result<(SurgeRules, Vec<SurgeCandidate>), Error> {
    let all = ListParams::default();
    let rollouts = async {
        if surges_rollouts {
            session.all::<ArgoRollout>(None).await.unwrap_or_default()
        } else {
            Vec::new()
        }
    };
    let (deployments, rollouts, claims, budgets) = tokio::join!(
        session.list_trimmed(None, &all, |one: Deployment| Some((
            WorkloadSummary::from(&one),
            SurgeCandidate::of_deployment(&one)?
        ))),
        rollouts,
        session.list_trimmed(None, &all, |one| surge::is_exclusive(&one)
            .then(|| trim::claim(one))),
        session.list_trimmed(None, &all, |one| surge::never_allows(&one).then_some(one)),
    );
    let (workloads, mut candidates): (Vec<_>, Vec<_>) = deployments?.into_iter().unzip();
    candidates.extend(rollouts.iter().filter_map(SurgeCandidate::of_rollout));
    let rules = SurgeRules {
        mode,
        workloads: Workloads::join(workloads, &rollouts, &[]),
        claims: claims?,
        budgets: budgets?,
    };
    Ok((rules, candidates))
}

impl Rehearser<'_> {
    /// Sends the dry runs of a surge in this namespace. If it finds no pod to surge in the first [`MAX_WORKLOADS`] candidates, it
    /// tries only an EvictionRequest for any running pod, since EvictionHooks need an EvictionRequest too.
    async fn namespace(&self, namespace: &str, candidates: &[SurgeCandidate]) -> Vec<DryRunAttempt> {
        for candidate in candidates.iter().take(MAX_WORKLOADS) {
            let pods = self.running_pods(namespace, &candidate.selector, MAX_PODS).await;
            if let Some((pod, set)) = pods
                .iter()
                .find_map(|pod| Some((pod, candidate.replica_set_of(pod)?)))
                && let Ok(read) = self.session.get_as::<ReplicaSet, _>(Some(namespace), set).await
            {
                let mut attempts = Box::pin(self.surge(pod, &read, candidate)).await;
                for attempt in &mut attempts {
                    attempt.names.push(set.to_owned());
                }
                return attempts;
            }
        }
        match self.running_pods(namespace, "", 1).await.first() {
            Some(pod) => vec![request(&self.controller, self.facts, &pod.metadata).await],
            None => Vec::new(),
        }
    }

    /// Lists up to `limit` running pods. Reads only one page, so that a large workload costs no more than a small one.
    async fn running_pods(&self, namespace: &str, selector: &str, limit: u32) -> Vec<Pod> {
        let params = ListParams::default()
            .labels(selector)
            .fields("status.phase=Running")
            .limit(limit);
        let pods = Api::<Pod>::namespaced(self.session.client(), namespace);
        pods.list(&params)
            .await
            .map(|page| page.items)
            .unwrap_or_default()
    }

    async fn surge(
        &self,
        pod: &Pod,
        set: &rehearsal::ReplicaSet,
        owner: &SurgeCandidate,
    ) -> Vec<DryRunAttempt> {
        let pods = Pod::url_path(&(), Some(pod_fields::namespace(pod)));
        let detach = async {
            let path = format!(
                "{pods}/{}?dryRun=All&fieldManager={MANAGER}",
                pod_fields::name(pod)
            );
            let mut body = rehearsal::detach(pod, set, owner, self.facts.now);
            let response = send(&self.controller, Method::PATCH, &path, &body).await;
            if matches!(&response, Some(Err(kube::Error::Api(status))) if retry_without_do_not_disrupt(&mut body, status.code))
            {
                return send(&self.controller, Method::PATCH, &path, &body).await;
            }
            response
        };
        let (path, replacement) = (
            format!("{pods}?dryRun=All&fieldManager=kube-controller-manager"),
            rehearsal::replacement(set),
        );
        let (requested, detached, replaced) = tokio::join!(
            request(&self.controller, self.facts, &pod.metadata),
            detach,
            send(&self.replica_set_controller, Method::POST, &path, &replacement),
        );
        vec![
            requested,
            attempt(SurgeWrite::Detach, &pod.metadata, detached),
            attempt(SurgeWrite::Replacement, &pod.metadata, replaced),
        ]
    }
}

/// The metadata of a pod that does not exist. That suffices for a dry run: only the older API versions of an EvictionRequest
/// require an existing pod, and the plugin does not use those versions here.
fn absent_pod(namespace: &str) -> ObjectMeta {
    ObjectMeta {
        namespace: Some(namespace.to_owned()),
        name: Some(drydock_drain::hints::BRIDGE_PROBE_POD.to_owned()),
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
    attempt(
        SurgeWrite::Request,
        pod,
        send(client, Method::POST, &path, &body).await,
    )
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

fn attempt(step: SurgeWrite, pod: &ObjectMeta, response: Option<kube::Result<Value>>) -> DryRunAttempt {
    DryRunAttempt {
        namespace: pod.namespace.clone().unwrap_or_default(),
        step,
        names: pod.name.iter().chain(&pod.uid).cloned().collect(),
        outcome: match response {
            Some(Ok(_)) => DryRunOutcome::Allowed,
            Some(Err(kube::Error::Api(status))) => DryRunOutcome::of_rejection(step, &status),
            Some(Err(_)) | None => DryRunOutcome::Inconclusive,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_failed_list_is_not_taken_for_a_cluster_without_workloads() {
        for failing in [
            "deployments",
            "persistentvolumeclaims",
            "poddisruptionbudgets",
            "none",
        ] {
            let session = crate::mock::session(move |path| {
                if path.ends_with(failing) {
                    (403, json!({"code": 403, "message": "forbidden"}))
                } else {
                    (200, json!({"metadata": {}, "items": []}))
                }
            });
            let listed = Box::pin(candidates(&session, (SurgeMode::default(), false))).await;
            assert_eq!(listed.is_ok(), failing == "none", "{failing}");
        }
    }
}
