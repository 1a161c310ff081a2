//! Registers the API with kube-apiserver.
//!
//! An unavailable `APIService` blocks namespace deletion in the whole cluster. So one is created only for a ready server, and
//! withdrawn if it does not come to work. One that has worked stays through an outage: without it, clients and the garbage
//! collector would conclude that its objects are gone.

use std::time::Duration;

use drydock_proto::kinds::GROUP;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::rbac::v1::ClusterRole;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::api::{DeleteParams, ListParams, Preconditions};
use kube::{Resource, ResourceExt};
use serde_json::json;
use tokio::time::Instant;

use crate::args::RunFlags;
use crate::certificates::{self, SERVER_SECRET};
use crate::host::{self, Host};
use crate::registered::{VERSIONS, name_of, other_server};
use crate::{Error, SERVER};

const GROUP_PRIORITY: i32 = 16_000;
/// The annotation of an `APIService` from its creation until a request through it succeeds.
const UNVERIFIED: &str = "installer.drydock.local/unverified";
const MAX_BACKOFF: Duration = Duration::from_mins(5);

/// When to withdraw a registration, and when to try again.
#[derive(Debug, Default)]
struct Attempts {
    failing_since: Option<Instant>,
    backoff: Duration,
    /// When and why the last one was withdrawn.
    withdrawn: Option<(Instant, String)>,
}

impl Attempts {
    fn has_timed_out(&mut self, now: Instant, timeout: Duration) -> bool {
        now.duration_since(*self.failing_since.get_or_insert(now)) >= timeout
    }

    fn note_withdrawal(&mut self, now: Instant, timeout: Duration, reason: String) {
        *self = Self {
            failing_since: None,
            backoff: (self.backoff * 2).max(timeout).min(MAX_BACKOFF),
            withdrawn: Some((now, reason)),
        };
    }

    fn check_backoff(&self, now: Instant) -> Result<(), Error> {
        match &self.withdrawn {
            Some((at, reason)) if now.duration_since(*at) < self.backoff => Err(Error::Blocked(format!(
                "{reason}. Next attempt after {:?}",
                self.backoff
            ))),
            _ => Ok(()),
        }
    }
}

/// The reconciler of one `APIService`.
pub(crate) struct Registration {
    version: &'static str,
    priority: i32,
    attempts: Attempts,
}

impl Registration {
    pub(crate) fn all() -> [Self; 2] {
        VERSIONS.map(|(version, priority)| Self {
            version,
            priority,
            attempts: Attempts::default(),
        })
    }

    /// Succeeds if the version is served through kube-apiserver.
    pub(crate) async fn reconcile(&mut self, host: &Host, flags: &RunFlags) -> Result<(), Error> {
        let (api, name) = (host.all::<APIService>(), name_of(self.version));
        let waiting = |reason: &str| Error::Waiting(format!("the APIService {name}: {reason}"));
        let Some(service) = host::get(&api, &name).await? else {
            self.attempts.failing_since = None;
            self.attempts.check_backoff(Instant::now())?;
            self.register(host, flags).await?;
            return Err(waiting("just registered"));
        };
        if let Some(other) = other_server(&service, &host.namespace) {
            return Err(Error::Blocked(format!(
                "the APIService {name} is served by {other}; Drydock does not take it over"
            )));
        }
        let is_unverified = service.annotations().contains_key(UNVERIFIED);
        let timeout = flags.registration_timeout.unsigned_abs();
        match self.probe(host, &service).await {
            Ok(()) if is_unverified => {
                self.attempts = Attempts::default();
                host::update(
                    &api,
                    &service,
                    json!({ "metadata": { "annotations": { UNVERIFIED: null } } }),
                )
                .await
            }
            Err(reason) if is_unverified && self.attempts.has_timed_out(Instant::now(), timeout) => {
                withdraw(host, &name).await?;
                let reason = format!(
                    "withdrew the APIService {name}, which would block namespace deletion: {reason}. Check that no \
                     firewall or NetworkPolicy blocks kube-apiserver's connections to the server's pods, and that the certificate in \
                     {SERVER_SECRET} is valid for {SERVER}.{}.svc and signed by its ca.crt",
                    host.namespace
                );
                self.attempts.note_withdrawal(Instant::now(), timeout, reason);
                self.attempts.check_backoff(Instant::now())
            }
            outcome => {
                let owner = owner(host, flags).await?;
                if !service.owner_references().contains(&owner) {
                    host::update(
                        &api,
                        &service,
                        json!({ "metadata": { "ownerReferences": [owner] } }),
                    )
                    .await?;
                }
                outcome.map_err(|reason| waiting(&reason))
            }
        }
    }

    async fn register(&self, host: &Host, flags: &RunFlags) -> Result<(), Error> {
        if !has_ready_server(host).await? {
            return Err(Error::Waiting(format!(
                "a ready pod of the Service {SERVER}: kubectl -n {} describe pods,pvc",
                host.namespace
            )));
        }
        let secret = host::get(&host.own(), SERVER_SECRET).await?;
        let owner = owner(host, flags).await?;
        let fields = json!({
            "metadata": {
                "labels": { "app.kubernetes.io/part-of": "drydock" },
                "annotations": { UNVERIFIED: "true" },
                "ownerReferences": [owner],
            },
            "spec": {
                "group": GROUP,
                "version": self.version,
                "groupPriorityMinimum": GROUP_PRIORITY,
                "versionPriority": self.priority,
                "service": { "namespace": host.namespace, "name": SERVER, "port": flags.service_port },
                "caBundle": certificates::ca_bundle(SERVER_SECRET, secret.as_ref())?,
            },
        });
        host::create(&host.all::<APIService>(), &name_of(self.version), fields).await
    }

    async fn probe(&self, host: &Host, service: &APIService) -> Result<(), String> {
        let mut conditions = service
            .status
            .iter()
            .flat_map(|status| status.conditions.iter().flatten());
        let available = conditions
            .find(|condition| condition.type_ == "Available")
            .ok_or("no status yet")?;
        if available.status != "True" {
            return Err(available.message.clone().unwrap_or_default());
        }
        // Kubernetes 1.34 and older report Available without verifying the certificate.
        let path = format!("{GROUP}/{}", self.version);
        let response = host::call(
            format!("get /apis/{path}"),
            host.client.list_api_group_resources(&path),
        )
        .await;
        response.map(drop).map_err(|error| error.to_string())
    }
}

/// Deletes an `APIService` unless another instance has verified it meanwhile.
async fn withdraw(host: &Host, name: &str) -> Result<(), Error> {
    let api = host.all::<APIService>();
    match host::get(&api, name).await? {
        Some(service) if service.annotations().contains_key(UNVERIFIED) => {
            let unchanged = Preconditions {
                uid: service.uid(),
                resource_version: service.resource_version(),
            };
            host::delete_with(&api, name, &DeleteParams::default().preconditions(unchanged)).await
        }
        _ => Ok(()),
    }
}

async fn owner(host: &Host, flags: &RunFlags) -> Result<OwnerReference, Error> {
    let name = &flags.owner_cluster_role;
    host::get(&host.all::<ClusterRole>(), name)
        .await?
        .filter(|role| role.metadata.deletion_timestamp.is_none())
        .and_then(|role| role.owner_ref(&()))
        .ok_or_else(|| Error::Waiting(format!("the ClusterRole {name}")))
}

async fn has_ready_server(host: &Host) -> Result<bool, Error> {
    let params = ListParams::default().labels(&format!("kubernetes.io/service-name={SERVER}"));
    let slices = host::call(
        "list endpointslices".to_owned(),
        host.own::<EndpointSlice>().list(&params),
    )
    .await?;
    let mut endpoints = slices.iter().flat_map(|slice| slice.endpoints.iter().flatten());
    Ok(endpoints.any(|endpoint| endpoint.conditions.as_ref().and_then(|it| it.ready) != Some(false)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_attempt_gets_the_full_timeout_and_the_backoff_doubles_up_to_a_limit() {
        let (mut attempts, mut now) = (Attempts::default(), Instant::now());
        let timeout = Duration::from_secs(30);
        for backoff in [30, 60, 120, 240, 300, 300] {
            attempts.check_backoff(now).unwrap();
            assert!(!attempts.has_timed_out(now, timeout));
            now += timeout;
            assert!(attempts.has_timed_out(now, timeout));
            attempts.note_withdrawal(now, timeout, "firewall".to_owned());
            let early = attempts.check_backoff(now + Duration::from_secs(backoff - 1));
            assert!(early.unwrap_err().to_string().contains("firewall"));
            now += Duration::from_secs(backoff);
        }
    }
}
