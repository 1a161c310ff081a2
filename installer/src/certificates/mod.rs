//! Keeps certificates valid and trusted: reads a trust domain, asks [`plan`] what to do, and writes it.

mod ca_bundles;
mod domain;
mod plan;
mod secrets;
#[cfg(test)]
mod tests;
mod x509;

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Map, json};
use tokio::time::Instant;

use self::ca_bundles::Holder;
pub(crate) use self::domain::SERVER_SECRET;
use self::domain::{Domain, Purpose};
use self::plan::{State, Step, Timer};
use self::secrets::{CA, PREVIOUS, TLS};
pub(crate) use self::secrets::{ca_bundle, delete_generated, key_pair};
use self::x509::{Certificate, Credential};
use crate::Error;
use crate::args::{Mode, RunFlags};
use crate::host::{self, Host};

/// Rounds of reading and writing in one reconcile: enough for a new CA, its bundles, and starting the timer.
const MAX_ROUNDS: usize = 4;

/// The reconciler of one trust domain.
pub(crate) struct Rotation {
    domain: Domain,
    mode: Mode,
    timer: Timer,
    started: Instant,
}

/// The objects of a domain, as read.
struct Objects {
    holders: Vec<Holder>,
    leaves: Vec<Option<Secret>>,
    ca: Option<Secret>,
}

impl Objects {
    fn state(&self) -> State {
        State {
            current: secrets::ca(self.ca.as_ref(), TLS),
            previous: secrets::ca(self.ca.as_ref(), PREVIOUS),
            leaves: self
                .leaves
                .iter()
                .map(|secret| secrets::leaf(secret.as_ref()))
                .collect(),
            ca_bundles: self
                .holders
                .iter()
                .map(|holder| Certificate::parse_all(holder.ca_bundle()))
                .collect(),
        }
    }
}

impl Rotation {
    pub(crate) fn all(flags: &RunFlags) -> Vec<Self> {
        let new = |domain| Self {
            domain,
            mode: flags.certificates,
            timer: Timer::default(),
            started: Instant::now(),
        };
        Domain::all(flags).into_iter().map(new).collect()
    }

    /// The longest time between two reconciles that keeps a rotation on schedule.
    pub(crate) fn max_interval(&self) -> Duration {
        self.domain.propagation_delay().unsigned_abs() / 15
    }

    pub(crate) async fn reconcile(&mut self, host: &Host, now: Timestamp) -> Result<(), Error> {
        for _ in 0..MAX_ROUNDS {
            let holders = Holder::read(host, self.domain.purpose).await?;
            let mut leaves = Vec::new();
            for (name, _) in &self.domain.leaves {
                leaves.push(host::get(&host.own(), name).await?);
            }
            if self.mode == Mode::External || leaves.iter().flatten().any(secrets::is_from_cert_manager) {
                return self.publish_external(host, &holders, &leaves).await;
            }
            // Read last, so that it is at least as new as any CA that another instance has published.
            let ca = host::get(&host.own(), self.domain.ca_secret).await?;
            let objects = Objects { holders, leaves, ca };
            let state = objects.state();
            let unchanged_for = self.timer.unchanged_for(&state, self.started.elapsed());
            let steps = plan::plan(&self.domain, &state, unchanged_for, now);
            if steps.is_empty() {
                return self.check_etcd(&state);
            }
            for step in steps {
                match self.write(host, &objects, step, now).await {
                    Err(error) if error.is_conflict() => break,
                    other => other?,
                }
            }
        }
        Ok(())
    }

    async fn publish_external(
        &self,
        host: &Host,
        holders: &[Holder],
        leaves: &[Option<Secret>],
    ) -> Result<(), Error> {
        for ((name, _), secret) in self.domain.leaves.iter().zip(leaves) {
            let bundle = ca_bundle(name, secret.as_ref())?;
            let wanted = Certificate::parse_all(&bundle.0);
            for holder in holders {
                // cert-manager's injector may keep more CAs there.
                let present = Certificate::parse_all(holder.ca_bundle());
                let is_injected = holder.has_injector()
                    && secret.as_ref().is_some_and(secrets::is_from_cert_manager)
                    && wanted.iter().all(|ca| present.contains(ca));
                if present != wanted && !is_injected {
                    holder.write(host, &bundle).await?;
                }
            }
        }
        Ok(())
    }

    fn check_etcd(&self, state: &State) -> Result<(), Error> {
        if self.domain.purpose != Purpose::Etcd || state.is_switched() {
            return Ok(());
        }
        Err(Error::Blocked(
            "etcd has a new CA, which it reads only at startup. Before its certificates expire, restart \
             statefulset/drydock-etcd and deployment/drydock-apiserver, then delete the Secret drydock-etcd, \
             wait until it is recreated, and delete the Secret drydock-etcd-client"
                .to_owned(),
        ))
    }

    async fn write(&self, host: &Host, objects: &Objects, step: Step, now: Timestamp) -> Result<(), Error> {
        let domain = &self.domain;
        let (name, read, data, change) = match step {
            Step::NewCa { previous } => {
                let mut data = secrets::entries(TLS, Some(&Credential::new_ca(now, domain.ca_lifetime)?));
                data.extend(secrets::entries(PREVIOUS, previous.as_ref()));
                (domain.ca_secret, &objects.ca, data, "created a CA")
            }
            Step::ForgetPrevious => (
                domain.ca_secret,
                &objects.ca,
                secrets::entries(PREVIOUS, None),
                "removed the old CA's key",
            ),
            Step::CaBundle { index, bundle } => {
                let Some(holder) = objects.holders.get(index) else {
                    return Ok(());
                };
                return holder.write(host, &secrets::encode(&bundle)).await;
            }
            Step::Leaf {
                index,
                bundle,
                signer,
            } => {
                let Some(((name, subject), read)) = domain.leaves.get(index).zip(objects.leaves.get(index))
                else {
                    return Ok(());
                };
                let (mut data, change) = match signer {
                    Some(ca) => (
                        secrets::entries(TLS, Some(&ca.issue(subject, now, domain.lifetime)?)),
                        "issued a certificate",
                    ),
                    None => (Map::new(), "updated the trusted CAs"),
                };
                data.insert(CA.to_owned(), json!(secrets::encode(&bundle)));
                (*name, read, data, change)
            }
        };
        secrets::write(host, name, read.as_ref(), data).await?;
        tracing::info!(secret = name, "{change}");
        Ok(())
    }
}
