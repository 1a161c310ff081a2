//! Whether firewalls and network policies allow new connections between kube-apiserver and Drydock.
//!
//! Open connections can survive a wrong rule, so a working API does not prove that the rules are right. `doctor` therefore probes
//! Drydock's pods through kube-apiserver's `pods/proxy`. That proxy also reuses connections, except for a request with
//! `Connection: Upgrade`, so the probe sends that header. The probe names no protocol to upgrade to, so the pod sends an ordinary
//! 200 response. kube-apiserver reports that as an invalid upgrade, which proves that kube-apiserver has reached the pod. See
//! `tryUpgrade` in <https://github.com/kubernetes/apimachinery/blob/v0.34.3/pkg/util/proxy/upgradeaware.go>.

use std::collections::BTreeSet;

use drydock_analysis::installation::components;
use drydock_analysis::installation::liveness::CONTROLLER;
use drydock_drain::pods::pod_fields;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicyEgressRule, NetworkPolicySpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::{Check, Facts, Finding, Fix, INSTALLER, Read, SERVER, pods};
use crate::connection::api::DRYDOCK;
use crate::error::Error;

pub(super) const CHECK: Check = Check("Network");
const QUESTION: &str = "Whether NetworkPolicies admit new connections from kube-apiserver (Helm: networkPolicy.controlPlane.cidrs)";

/// The results of the probes, and the objects that are needed to interpret them.
pub(crate) struct NetworkFacts {
    /// The network policies of Drydock's namespace, if the user may list them.
    pub(crate) policies: Vec<NetworkPolicy>,
    pub(crate) probes: Vec<Probe>,
    /// The endpoints of the Service `kubernetes`, which show kube-apiserver's port.
    pub(crate) host_endpoints: Read<Option<EndpointSlice>>,
}

/// One attempt by kube-apiserver to open a connection to a pod, and its outcome.
pub(crate) struct Probe {
    pod: String,
    node: String,
    is_server: bool,
    outcome: ProbeOutcome,
}

enum ProbeOutcome {
    Connected,
    Failed(String),
    Unknown(String),
}

impl Probe {
    /// Interprets kube-apiserver's response to the probe of one of the [`targets`].
    pub(crate) fn new(pod: &Pod, response: Read<()>) -> Self {
        let has = |message: &str, texts: [&str; 2]| texts.iter().any(|text| message.contains(text));
        let outcome = match response {
            // A TLS alert also proves that the pod was reached. The certificate check reports the alert's cause.
            Err(Error::Response { message, .. }) if has(&message, ["invalid upgrade response", "remote error: tls"]) => ProbeOutcome::Connected,
            Err(Error::Response { message, .. }) if has(&message, ["error dialing backend", "error trying to reach service"]) => ProbeOutcome::Failed(message),
            Err(Error::NoResponse(seconds)) => ProbeOutcome::Failed(format!("no response within {seconds} s")),
            Err(error) => ProbeOutcome::Unknown(error.to_string()),
            Ok(()) => ProbeOutcome::Unknown("a proxy in front of kube-apiserver changed the probe, which may have used an open connection".to_owned()),
        };
        Self {
            pod: pod_fields::name(pod).to_owned(),
            node: pod_fields::node(pod).to_owned(),
            is_server: components::component(pod) == Some(SERVER),
            outcome,
        }
    }

    fn failure(&self) -> Option<&str> {
        match &self.outcome {
            ProbeOutcome::Failed(why) => Some(why),
            _ => None,
        }
    }
}

/// The pods to probe: Drydock's pods that should be listening for kube-apiserver. Each comes with the `pods/proxy` path of an
/// endpoint that needs no credential.
pub(crate) fn targets(facts: &Facts) -> impl Iterator<Item = (&Pod, String)> {
    let has_webhook = matches!(facts.webhook, Ok(Some(_)))
        || facts
            .scheduling
            .iter()
            .any(|(_, read)| matches!(read, Ok(Some(_))));
    let is_alive =
        |pod: &&Pod| pod.metadata.deletion_timestamp.is_none() && !pods::is_on_unready_node(facts, pod);
    facts
        .pods
        .iter()
        .flatten()
        .filter(is_alive)
        .filter_map(move |pod| {
            let (port, path) = match components::component(pod)? {
                SERVER if pod_fields::is_ready(pod) => ("https", "/livez"),
                CONTROLLER if has_webhook && pod_fields::is_ready(pod) => ("https", "/livez"),
                // Probe a running installer even if it is unready: it is unready while drydock-apiserver is down, but its
                // stand-in endpoint then answers in the server's place.
                INSTALLER if pods::runs(pod) => ("stand-in", DRYDOCK),
                _ => return None,
            };
            let mut ports = components::main_container(pod)?.ports.iter().flatten();
            let port = ports
                .find(|one| one.name.as_deref() == Some(port))?
                .container_port;
            let (namespace, name) = (&facts.namespace, pod_fields::name(pod));
            Some((
                pod,
                format!("/api/v1/namespaces/{namespace}/pods/https:{name}:{port}/proxy{path}"),
            ))
        })
}

fn probes(facts: &Facts) -> impl Iterator<Item = &Probe> {
    facts.network.iter().flatten().flat_map(|network| &network.probes)
}

/// Whether kube-apiserver has just connected to this pod.
pub(super) fn reaches(facts: &Facts, pod: &str) -> bool {
    probes(facts).any(|probe| probe.pod == pod && matches!(probe.outcome, ProbeOutcome::Connected))
}

/// The node whose outage would explain every failed probe, if there is one. A node is ruled out if one of its pods has refused or
/// accepted a connection, because the node is then running.
fn suspect_node(facts: &Facts) -> Option<&str> {
    let node = &probes(facts).find(|probe| probe.failure().is_some())?.node;
    let fits = |probe: &Probe| match &probe.outcome {
        ProbeOutcome::Failed(why) => probe.node == *node && !why.contains("refused"),
        ProbeOutcome::Connected => probe.node != *node,
        ProbeOutcome::Unknown(_) => true,
    };
    probes(facts).all(fits).then_some(node)
}

/// Whether the probe of a drydock-apiserver pod has failed, and the failed probes cannot all be explained by one node being down.
pub(super) fn blocks_server(facts: &Facts) -> bool {
    probes(facts).any(|probe| probe.is_server && probe.failure().is_some()) && suspect_node(facts).is_none()
}

pub(super) fn check(facts: &Facts) -> Vec<Finding> {
    match &facts.network {
        Ok(None) => Vec::new(),
        Err(error) => vec![CHECK.unread(QUESTION, error)],
        Ok(Some(network)) => [ingress(facts, network)]
            .into_iter()
            .chain(egress(network))
            .collect(),
    }
}

fn ingress(facts: &Facts, network: &NetworkFacts) -> Finding {
    if let Some(why) = network.probes.iter().find_map(Probe::failure) {
        return blocked(facts, network, why);
    }
    let unknown = network.probes.iter().find_map(|probe| match &probe.outcome {
        ProbeOutcome::Unknown(why) => Some(why),
        _ => None,
    });
    match unknown {
        // Without a network policy, report the check as skipped, so that a user who may not run the probe still gets exit code 0.
        Some(why) if network.policies.is_empty() => CHECK.skipped(format!(
            "Whether kube-apiserver can open new connections to Drydock's pods: {why}"
        )),
        Some(why) => CHECK.unread(QUESTION, why),
        None if network.probes.is_empty() => {
            CHECK.skipped(format!("{QUESTION}: no pod was found to connect to."))
        }
        None => CHECK.ok("kube-apiserver can open new connections to Drydock's running pods."),
    }
}

fn blocked(facts: &Facts, network: &NetworkFacts, why: &str) -> Finding {
    let failed = network.probes.iter().filter(|probe| probe.failure().is_some());
    let pods: Vec<_> = failed.map(|probe| probe.pod.as_str()).collect();
    let mut sentences = vec![format!(
        "kube-apiserver cannot open a new connection to {}: {why}.",
        pods.join(", ")
    )];
    sentences.extend(suspect_node(facts).map(|node| format!("Check first whether the node {node} is down.")));
    if network.policies.is_empty() {
        sentences.push(
            "Connections that are already open can hide this fault. Once one of Drydock's pods moves, \
            drains may get no surges or hooks."
                .to_owned(),
        );
        let fix = Fix::advice(
            "Let the control plane reach Drydock's ports on every node (firewall, security group): see docs/install/helm.md#network.",
        );
        // Only a warning: the control plane may route `pods/proxy` requests differently from webhook calls.
        return CHECK.warning(sentences.join(" "), fix).leaves_unprotected(true);
    }
    let rules = specs(network).flat_map(|spec| spec.ingress.iter().flatten());
    let cidrs: BTreeSet<_> = rules
        .flat_map(|rule| rule.from.iter().flatten())
        .filter_map(|peer| Some(peer.ip_block.as_ref()?.cidr.as_str()))
        .collect();
    if !cidrs.is_empty() {
        sentences.push(format!(
            "The NetworkPolicies admit {}.",
            Vec::from_iter(cidrs).join(", ")
        ));
    }
    if facts.api.is_ok() {
        sentences.push(
            "Do not drain a node yet: connections that are already open hide this fault only until one of \
                Drydock's pods is replaced."
                .to_owned(),
        );
    }
    let fix = facts.kubectl(
        "Allow traffic from the control plane (Helm: networkPolicy.controlPlane.cidrs, konnectivity or cilium), or \
         undo the change with helm rollback. If the policies are right, check the firewall:",
        "describe networkpolicies",
    );
    CHECK.failed(sentences.join(" "), fix)
}

fn specs(network: &NetworkFacts) -> impl Iterator<Item = &NetworkPolicySpec> {
    network.policies.iter().flat_map(|policy| &policy.spec)
}

/// If Drydock's own network policies are installed, checks that a policy allows egress to kube-apiserver's port. A mismatch is
/// only a warning, since some network plugins match the port of the Service instead.
fn egress(network: &NetworkFacts) -> Option<Finding> {
    network
        .policies
        .iter()
        .find(|policy| policy.metadata.name.as_deref() == Some(SERVER))?;
    let endpoints = match &network.host_endpoints {
        Ok(endpoints) => endpoints.as_ref()?,
        Err(error) => return Some(CHECK.unread("The port of kube-apiserver", error)),
    };
    let port = endpoints.ports.as_ref()?.first()?.port?;
    let mut rules = specs(network).flat_map(|spec| spec.egress.iter().flatten());
    (!rules.any(|rule| allows(rule, port))).then(|| {
        CHECK.warning(
            format!(
                "No NetworkPolicy lets Drydock's pods open a new connection to kube-apiserver's port {port}."
            ),
            Fix::advice("Allow that port before one of Drydock's pods is replaced (Helm: networkPolicy.controlPlane.ports)."),
        ).leaves_unprotected(true)
    })
}

/// Whether an egress rule allows this port, either to all destinations or to an `ipBlock`. Pod and namespace selectors do not
/// count, since kube-apiserver usually has no pod address.
fn allows(rule: &NetworkPolicyEgressRule, port: i32) -> bool {
    let peers = rule.to.as_deref().unwrap_or_default();
    let ports = rule.ports.as_deref().unwrap_or_default();
    let has_port = ports.iter().any(|one| match one.port {
        Some(IntOrString::Int(first)) => (first..=one.end_port.unwrap_or(first)).contains(&port),
        Some(IntOrString::String(_)) => false,
        None => true,
    });
    (peers.is_empty() || peers.iter().any(|peer| peer.ip_block.is_some())) && (ports.is_empty() || has_port)
}
