//! The trust domains: which certificates each CA signs, and who trusts it.

use drydock_connect::tls::issue::Subject;
use drydock_connect::tls::issue::Usage::{ClientAuth, ServerAuth};
use drydock_drain::stand_in;
use jiff::SignedDuration;

use crate::args::{MAX_LIFETIME, Mode, RunFlags};
use crate::{CONTROLLER, SERVER};

/// Kubelets update a mounted Secret within about 90 s.
const PROPAGATION_DELAY: SignedDuration = SignedDuration::from_mins(5);

pub(crate) const SERVER_SECRET: &str = "drydock-apiserver-serving";
const SERVER_CA: &str = "drydock-installer-apiserver-ca";
const CONTROLLER_SECRET: &str = "drydock-controller-serving";
const CONTROLLER_CA: &str = "drydock-installer-controller-ca";
const ETCD_SECRET: &str = "drydock-etcd";
const ETCD_CLIENT_SECRET: &str = "drydock-etcd-client";
const ETCD_CA: &str = "drydock-installer-etcd-ca";

/// Every Secret that the installer may generate.
pub(super) const SECRETS: [&str; 7] = [
    SERVER_SECRET,
    SERVER_CA,
    CONTROLLER_SECRET,
    CONTROLLER_CA,
    ETCD_SECRET,
    ETCD_CLIENT_SECRET,
    ETCD_CA,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Server,
    Bridge,
    /// etcd rereads its certificate for each handshake, but its trusted CAs only when it starts.
    Etcd,
}

pub(super) struct Domain {
    pub(super) purpose: Purpose,
    /// The Secret with the CA's key, which no pod mounts.
    pub(super) ca_secret: &'static str,
    /// The Secrets that pods mount.
    pub(super) leaves: Vec<(&'static str, Subject)>,
    pub(super) lifetime: SignedDuration,
    pub(super) ca_lifetime: SignedDuration,
}

impl Domain {
    pub(super) fn all(flags: &RunFlags) -> Vec<Self> {
        let namespace = &flags.namespace;
        let serving = |purpose, ca_secret, secret, service: &'static str, alias: Option<&str>| {
            let services = std::iter::once(service).chain(alias);
            let subject = Subject {
                common_name: service,
                group: None,
                hosts: services
                    .map(|service| format!("{service}.{namespace}.svc"))
                    .collect(),
                usages: vec![ServerAuth],
            };
            Self {
                purpose,
                ca_secret,
                leaves: vec![(secret, subject)],
                lifetime: flags.certificate_lifetime,
                ca_lifetime: flags.ca_lifetime,
            }
        };
        let mut domains = vec![serving(
            Purpose::Server,
            SERVER_CA,
            SERVER_SECRET,
            SERVER,
            Some(stand_in::SERVICE),
        )];
        if flags.bridge {
            domains.push(serving(
                Purpose::Bridge,
                CONTROLLER_CA,
                CONTROLLER_SECRET,
                CONTROLLER,
                None,
            ));
        }
        if flags.etcd_members > 0 && flags.certificates == Mode::SelfManaged {
            let members = Subject {
                common_name: "drydock-etcd",
                group: None,
                // etcd matches a peer's wildcard only against reverse DNS, which includes the cluster domain.
                hosts: (0..flags.etcd_members)
                    .map(|member| format!("drydock-etcd-{member}.drydock-etcd.{namespace}.svc"))
                    .collect(),
                usages: vec![ServerAuth, ClientAuth],
            };
            let client = Subject {
                common_name: SERVER,
                group: None,
                hosts: Vec::new(),
                usages: vec![ClientAuth],
            };
            domains.push(Self {
                purpose: Purpose::Etcd,
                ca_secret: ETCD_CA,
                leaves: vec![(ETCD_SECRET, members), (ETCD_CLIENT_SECRET, client)],
                lifetime: flags.certificate_lifetime,
                ca_lifetime: MAX_LIFETIME,
            });
        }
        domains
    }

    /// How long a change is given to reach every pod. A CA rotation takes three delays, in half of the CA's lifetime.
    pub(super) fn propagation_delay(&self) -> SignedDuration {
        PROPAGATION_DELAY.min(self.lifetime / 4).min(self.ca_lifetime / 8)
    }
}
