//! Registers the API with kube-apiserver.
//!
//! An unavailable `APIService` blocks namespace deletion in the whole cluster. So one is created only for a ready server, and
//! withdrawn if it does not come to work. One that has worked stays through an outage: without it, clients and the garbage
//! collector would conclude that its objects are gone. It names the stand-in then.

use std::collections::BTreeSet;
use std::time::Duration;

use drydock_client::GROUP;
use drydock_drain::stand_in;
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
use crate::failover::{Failover, Observation, Probe, Target};
use crate::host::{self, Host};
use crate::registered::{self, VERSIONS, name_of, other_server};
use crate::{Error, SERVER};

const GROUP_PRIORITY: i32 = 16_000;
/// The annotation of an `APIService` from its creation until a request through it succeeds.
const UNVERIFIED: &str = "installer.drydock.local/unverified";
const MAX_CONFLICTS: usize = 10;
const MAX_BACKOFF: Duration = Duration::from_mins(5);

/// When to withdraw a registration, and when to try again.
#[derive(Debug, Default)]
struct Attempts {
    /// Since when it has failed, and why it did last.
    failing: Option<(Instant, String)>,
    backoff: Duration,
    /// When and why the last one was withdrawn.
    withdrawn: Option<(Instant, String)>,
}

impl Attempts {
    fn has_timed_out(&mut self, now: Instant, timeout: Duration, reason: String) -> bool {
        let since = self.failing.take().map_or(now, |(since, _)| since);
        self.failing = Some((since, reason));
        now.duration_since(since) >= timeout
    }

    /// Starts the backoff if a failing registration is gone, whichever installer has withdrawn it.
    fn note_absence(&mut self, now: Instant, timeout: Duration) {
        if let Some((_, reason)) = self.failing.take() {
            self.backoff = (self.backoff * 2).max(timeout).min(MAX_BACKOFF);
            self.withdrawn = Some((now, reason));
        }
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
    failover: Failover,
    /// As of the last probe.
    pub(crate) is_failing: bool,
    pub(crate) is_standing_in: bool,
}

impl Registration {
    pub(crate) fn all() -> [Self; 2] {
        VERSIONS.map(|(version, priority)| Self {
            version,
            priority,
            attempts: Attempts::default(),
            failover: Failover::default(),
            is_failing: false,
            is_standing_in: false,
        })
    }

    /// Succeeds if a server serves the version through kube-apiserver.
    pub(crate) async fn reconcile(
        &mut self,
        host: &Host,
        flags: &RunFlags,
        can_stand_in: bool,
    ) -> Result<(), Error> {
        let name = name_of(self.version);
        let read = host::get(&host.all::<APIService>(), &name).await;
        let read = read.inspect_err(|_| self.failover.interrupt())?;
        let Some(service) = read else {
            (self.failover, self.is_failing, self.is_standing_in) = (Failover::default(), false, false);
            self.attempts
                .note_absence(Instant::now(), flags.registration_timeout.unsigned_abs());
            self.attempts.check_backoff(Instant::now())?;
            self.register(host, flags).await?;
            return Err(waiting(&name, "just registered"));
        };
        if let Some(other) = other_server(&service, &host.namespace) {
            return Err(Error::Blocked(format!(
                "the APIService {name} is served by {other}; Drydock does not take it over"
            )));
        }
        if service.annotations().contains_key(UNVERIFIED) {
            return self.verify(host, flags, &service).await;
        }
        self.attempts = Attempts::default();
        let owner = owner(host, flags).await?;
        if !service.owner_references().contains(&owner) {
            let fields = json!({ "metadata": { "ownerReferences": [owner] } });
            host::update(&host.all(), &service, fields).await?;
            return Err(waiting(&name, "just adopted"));
        }
        self.supervise(host, flags, &service, can_stand_in).await
    }

    /// Confirms a new registration, or withdraws it.
    async fn verify(&mut self, host: &Host, flags: &RunFlags, service: &APIService) -> Result<(), Error> {
        let (name, timeout) = (service.name_any(), flags.registration_timeout.unsigned_abs());
        let Err((_, reason)) = self.probe(host, service).await else {
            self.attempts = Attempts::default();
            let fields = json!({ "metadata": { "annotations": { UNVERIFIED: null } } });
            return host::update(&host.all(), service, fields).await;
        };
        let advice = format!(
            "withdrew the APIService {name}, which would block namespace deletion: {reason}. Check that no \
             firewall or NetworkPolicy blocks kube-apiserver's connections to the server's pods, and that the certificate in \
             {SERVER_SECRET} is valid for {SERVER}.{}.svc and signed by its ca.crt",
            host.namespace
        );
        if self.attempts.has_timed_out(Instant::now(), timeout, advice) {
            withdraw(host, &name).await?;
            self.attempts.note_absence(Instant::now(), timeout);
            self.attempts.check_backoff(Instant::now())?;
        }
        Err(waiting(&name, &reason))
    }

    /// Switches a registration that has worked between the servers and the stand-in.
    async fn supervise(
        &mut self,
        host: &Host,
        flags: &RunFlags,
        service: &APIService,
        can_stand_in: bool,
    ) -> Result<(), Error> {
        let (name, target, started) = (service.name_any(), registered::target(service), Instant::now());
        let outcome = self.probe(host, service).await;
        (self.is_failing, self.is_standing_in) = (outcome.is_err(), target == Target::StandIn);
        let seen = Observation {
            target,
            probe: outcome.as_ref().err().map_or(Probe::Passed, |(probe, _)| *probe),
            started,
            ready: ready_servers(host).await?,
        };
        match (target, self.failover.decide(seen, Instant::now())) {
            (Target::StandIn, Target::Server) => {
                switch(host, flags, service, Target::Server).await?;
                Err(waiting(&name, "just handed back to the server"))
            }
            (Target::Server, Target::StandIn) if can_stand_in => {
                switch(host, flags, service, Target::StandIn).await?;
                Err(waiting(&name, "just taken over by the stand-in"))
            }
            (Target::StandIn, Target::StandIn) => Err(match outcome {
                Ok(()) => Error::StandInActive(format!(
                    "the stand-in answers for {name} until a server is available: kubectl drydock doctor"
                )),
                Err((_, reason)) => Error::Waiting(format!("a server or the stand-in for {name}: {reason}")),
            }),
            (Target::Server, _) => outcome.map_err(|(_, reason)| waiting(&name, &reason)),
        }
    }

    async fn register(&self, host: &Host, flags: &RunFlags) -> Result<(), Error> {
        if ready_servers(host).await?.is_empty() {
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

    async fn probe(&self, host: &Host, service: &APIService) -> Result<(), (Probe, String)> {
        let mut conditions = service
            .status
            .iter()
            .flat_map(|status| status.conditions.iter().flatten());
        let available = conditions
            .find(|condition| condition.type_ == "Available")
            .ok_or((Probe::Failed, "no status yet".to_owned()))?;
        if available.status != "True" {
            return Err((Probe::Unavailable, available.message.clone().unwrap_or_default()));
        }
        // Kubernetes 1.34 and older report Available without verifying the certificate.
        let path = format!("{GROUP}/{}", self.version);
        let response = host::call(
            format!("get /apis/{path}"),
            host.client.list_api_group_resources(&path),
        )
        .await;
        let discovery = response.map_err(|error| (Probe::Failed, error.to_string()))?;
        if registered::target(service) == Target::Server && stand_in::has_answered(&json!(discovery)) {
            return Err((
                Probe::Failed,
                "kube-apiserver still calls the stand-in".to_owned(),
            ));
        }
        Ok(())
    }
}

fn waiting(name: &str, reason: &str) -> Error {
    Error::Waiting(format!("the APIService {name}: {reason}"))
}

/// Fails with a conflict if the `APIService` has changed since it was read.
async fn switch(host: &Host, flags: &RunFlags, service: &APIService, target: Target) -> Result<(), Error> {
    let (name, port) = match target {
        Target::Server => (SERVER, flags.service_port),
        Target::StandIn => (stand_in::SERVICE, flags.stand_in_service_port),
    };
    let fields = json!({ "spec": { "service": { "name": name, "port": port } } });
    host::update(&host.all(), service, fields).await?;
    tracing::info!(
        "switched the APIService {} to the Service {name}",
        service.name_any()
    );
    Ok(())
}

/// Points every `APIService` at the servers, available or not.
pub(crate) async fn hand_back(host: &Host, flags: &RunFlags) -> Result<(), Error> {
    let mut conflicts = 0;
    loop {
        let mut services = registered::own_api_services(host).await?.into_iter();
        let Some(service) = services.find(|service| registered::target(service) == Target::StandIn) else {
            return Ok(());
        };
        match switch(host, flags, &service, Target::Server).await {
            // kube-apiserver writes the status when the stand-in's endpoints go.
            Err(error) if error.is_conflict() && conflicts < MAX_CONFLICTS => conflicts += 1,
            other => other?,
        }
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

async fn ready_servers(host: &Host) -> Result<BTreeSet<String>, Error> {
    let params = ListParams::default().labels(&format!("kubernetes.io/service-name={SERVER}"));
    let slices = host::call(
        "list endpointslices".to_owned(),
        host.own::<EndpointSlice>().list(&params),
    )
    .await?;
    let endpoints = slices.iter().flat_map(|slice| slice.endpoints.iter().flatten());
    let ready =
        endpoints.filter(|endpoint| endpoint.conditions.as_ref().and_then(|it| it.ready) != Some(false));
    // A pod with two addresses is one server.
    Ok(ready
        .filter_map(|endpoint| {
            let pod = endpoint.target_ref.as_ref().and_then(|pod| pod.uid.as_ref());
            pod.or(endpoint.addresses.first()).cloned()
        })
        .collect())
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
            assert!(!attempts.has_timed_out(now, timeout, String::new()));
            now += timeout;
            assert!(attempts.has_timed_out(now, timeout, "firewall".to_owned()));
            attempts.note_absence(now, timeout);
            let early = attempts.check_backoff(now + Duration::from_secs(backoff - 1));
            assert!(early.unwrap_err().to_string().contains("firewall"));
            now += Duration::from_secs(backoff);
        }
    }

    #[test]
    fn a_withdrawal_by_another_installer_starts_the_backoff_too() {
        let (mut attempts, now, timeout) = (Attempts::default(), Instant::now(), Duration::from_secs(30));
        attempts.note_absence(now, timeout);
        attempts.check_backoff(now).unwrap();
        assert!(!attempts.has_timed_out(now, timeout, "firewall".to_owned()));
        attempts.note_absence(now, timeout);
        attempts.check_backoff(now).unwrap_err();
    }
}
