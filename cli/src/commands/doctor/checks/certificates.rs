//! Whether certificates are valid, and whether kube-apiserver trusts them.

use std::time::Duration;

use drydock_analysis::installation::components;
use drydock_analysis::installation::liveness::CONTROLLER;
use drydock_drain::stand_in;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::ByteString;
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhook;
use rustls::RootCertStore;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;

use super::{Check, DEFAULT_NAMESPACE, Facts, Finding, Fix, INSTALLER, SERVER, WEBHOOK};
use crate::terminal::quoted;

const CHECK: Check = Check("Certificates");
/// How long before a certificate expires `doctor` starts to warn. For a short-lived certificate, it starts later.
const EXPIRY_WARNING_PERIOD: SignedDuration = SignedDuration::from_hours(30 * 24);
/// How far Drydock's installer backdates a certificate. The installer does not count this time when it schedules the renewal.
const BACKDATED: SignedDuration = SignedDuration::from_hours(1);

/// The `caBundle` of an `APIService` or of a webhook.
struct CaBundle<'a> {
    /// The object that contains the bundle, as kubectl names it.
    object: String,
    pointer: String,
    pem: Option<&'a ByteString>,
    /// The component whose serving certificate the bundle must verify.
    component: &'a str,
    service: &'a str,
}

pub(super) fn check(facts: &Facts) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (name, read) in &facts.secrets {
        let what = format!("Secret {name}");
        findings.push(match read {
            Err(error) => CHECK.unread(&what, error),
            Ok(None) => CHECK.failed(format!("{what} is missing."), reissue(facts, name)),
            Ok(Some(secret)) => {
                let dates = parse(&secret.data.chain).first().and_then(validity);
                expiry(&what, dates, facts.now, reissue(facts, name))
            }
        });
    }
    for (name, read) in &facts.api_services {
        let object = format!("apiservice/{name}");
        match read.as_ref().map(|found| found.as_ref()?.spec.as_ref()) {
            Err(error) => findings.push(CHECK.unread(&format!("The caBundle of {object}"), error)),
            Ok(None) => {}
            Ok(Some(spec)) if spec.insecure_skip_tls_verify == Some(true) => {
                let command =
                    format!(r#"kubectl patch {object} -p '{{"spec":{{"insecureSkipTLSVerify":false}}}}'"#);
                let fix = Fix::new(
                    "Turn TLS verification on. The APIService then needs a valid caBundle:",
                    command,
                );
                findings.push(CHECK.warning(format!("{object} skips TLS verification."), fix));
            }
            Ok(Some(spec)) => {
                let service = spec.service.as_ref().and_then(|service| service.name.as_deref());
                let bundle = CaBundle {
                    object,
                    pointer: "/spec/caBundle".to_owned(),
                    pem: spec.ca_bundle.as_ref(),
                    component: SERVER,
                    service: service.unwrap_or(SERVER),
                };
                findings.push(trust(facts, &bundle));
            }
        }
    }
    findings.extend(stand_in_name(facts));
    findings.extend(of_bridge(facts));
    for (feature, read) in &facts.scheduling {
        if let Ok(Some(configuration)) = read {
            let object = format!("{}/{}", feature.kind, feature.name);
            findings.extend(of_webhooks(facts, &object, &configuration.webhooks));
        }
    }
    findings
}

pub(super) fn of_bridge(facts: &Facts) -> Vec<Finding> {
    let Ok(Some(bridge)) = &facts.webhook else {
        return Vec::new();
    };
    let object = format!("validatingwebhookconfiguration/{WEBHOOK}");
    of_webhooks(facts, &object, bridge.webhooks.as_deref().unwrap_or_default())
}

fn of_webhooks(facts: &Facts, object: &str, webhooks: &[ValidatingWebhook]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (index, config) in webhooks.iter().map(|webhook| &webhook.client_config).enumerate() {
        let bundle = CaBundle {
            object: object.to_owned(),
            pointer: format!("/webhooks/{index}/clientConfig/caBundle"),
            pem: config.ca_bundle.as_ref(),
            component: CONTROLLER,
            service: config
                .service
                .as_ref()
                .map_or(CONTROLLER, |service| &service.name),
        };
        findings.push(trust(facts, &bundle));
    }
    findings
}

/// Warns if the stand-in is enabled, and the server's certificate lacks the name of the stand-in's Service. The stand-in is the
/// installer's endpoint that responds for the API while the server is down.
fn stand_in_name(facts: &Facts) -> Option<Finding> {
    components::flag(&facts.workload(INSTALLER)?.spec.template, "--stand-in-port")?;
    let (_, name) = facts
        .workload(SERVER)?
        .secrets()
        .find(|(volume, _)| *volume == "serving")?;
    let chain = parse(&facts.secrets.get(name)?.as_ref().ok()?.as_ref()?.data.chain);
    let host = format!("{}.{}.svc", stand_in::SERVICE, facts.namespace);
    let leaf = ParsedCertificate::try_from(chain.first()?).ok()?;
    verify_server_name(&leaf, &ServerName::try_from(host.as_str()).ok()?).err()?;
    Some(CHECK.warning(
        format!(
            "Secret {name} lacks the DNS name {host}. Without that name, the installer cannot stand in for \
            Drydock's server, so an outage of the server blocks namespace deletion."
        ),
        Fix::advice("Add that name to the certificate: see docs/install/certificates.md."),
    ))
}

fn parse(pem: &ByteString) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(&pem.0)
        .map_while(Result::ok)
        .collect()
}

fn validity(der: &CertificateDer<'_>) -> Option<(Timestamp, Timestamp)> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let dates = certificate.validity();
    // Clamp to the largest `Timestamp`: the end of 9999-12-31, which means "never expires", is out of its range.
    Some(
        [dates.not_before, dates.not_after]
            .map(|date| Timestamp::from_second(date.timestamp()).unwrap_or(Timestamp::MAX))
            .into(),
    )
}

fn expiry(what: &str, dates: Option<(Timestamp, Timestamp)>, now: Timestamp, fix: Fix) -> Finding {
    match dates {
        None => CHECK.failed(format!("{what} contains no certificate."), fix),
        Some((_, end)) if end < now => CHECK.failed(format!("{what} expired at {end}."), fix),
        Some((start, _)) if start > now => CHECK.failed(format!("{what} is not valid before {start}."), fix),
        // Warn no earlier than in the last quarter of the lifetime: the installer renews before that, and by default so does
        // cert-manager.
        Some((start, end))
            if end.duration_since(now)
                < EXPIRY_WARNING_PERIOD.min((end.duration_since(start) - BACKDATED) / 4) =>
        {
            CHECK.warning(format!("{what} expires soon, at {end}."), fix)
        }
        Some((_, end)) => CHECK.ok(format!("{what} is valid until {end}.")),
    }
}

fn trust(facts: &Facts, bundle: &CaBundle<'_>) -> Finding {
    let what = format!("The caBundle of {}", bundle.object);
    if let Err(error) = &facts.workloads {
        return CHECK.unread(&what, error);
    }
    let mut mounted = facts
        .workload(bundle.component)
        .into_iter()
        .flat_map(super::Workload::secrets);
    let serving = mounted.find(|(volume, _)| *volume == "serving");
    let (name, secret) = match serving.and_then(|(_, name)| facts.secrets.get_key_value(name)) {
        Some((name, Ok(Some(secret)))) => (name, &secret.data),
        Some((_, Err(error))) => return CHECK.unread(&what, error),
        _ => {
            return CHECK.skipped(format!(
                "{what} was not verified, because there is no Secret to compare it with."
            ));
        }
    };
    let host = format!("{}.{}.svc", bundle.service, facts.namespace);
    let chain = parse(&secret.chain);
    // Use only the CAs that verify the certificate: during a rotation, the bundle also has CAs that did not sign it.
    let signer = |pem: &ByteString| {
        let all = parse(pem);
        all.iter()
            .filter(|ca| verifies(ca, &chain, &host, facts.now))
            .filter_map(validity)
            .max_by_key(|dates| dates.1)
    };
    if let Some(dates) = bundle.pem.and_then(signer) {
        return expiry(&what, Some(dates), facts.now, reissue(facts, name));
    }
    let fix = if signer(&secret.ca).is_some() {
        let CaBundle { object, pointer, .. } = bundle;
        let ca = format!(
            r"$(kubectl -n {} get secret {} -o jsonpath='{{.data.ca\.crt}}')",
            quoted(&facts.namespace),
            quoted(name)
        );
        let patch = format!(r#""[{{op: add, path: {pointer}, value: {ca}}}]""#);
        Fix::new(
            "Copy the CA from the Secret:",
            format!("kubectl patch {object} --type=json -p {patch}"),
        )
    } else {
        reissue(facts, name)
    };
    CHECK.failed(
        format!("{what} does not verify the certificate in Secret {name} for {host}."),
        fix,
    )
}

fn verifies(ca: &CertificateDer<'_>, chain: &[CertificateDer<'_>], host: &str, now: Timestamp) -> bool {
    let Some((leaf, intermediates)) = chain.split_first() else {
        return false;
    };
    let (Ok(parsed), Ok(host)) = (ParsedCertificate::try_from(leaf), ServerName::try_from(host)) else {
        return false;
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates([ca.clone()]);
    let now = UnixTime::since_unix_epoch(Duration::from_secs(now.as_second().unsigned_abs()));
    let algorithms = rustls::crypto::aws_lc_rs::default_provider()
        .signature_verification_algorithms
        .all;
    // Accept a leaf certificate that is itself in the bundle, because Go, and so kube-apiserver, does.
    verify_server_name(&parsed, &host).is_ok()
        && (ca == leaf
            || verify_server_cert_signed_by_trust_anchor(&parsed, &roots, intermediates, now, algorithms)
                .is_ok())
}

fn reissue(facts: &Facts, secret: &str) -> Fix {
    const BY_ISSUER: &str = "Renew the certificate through its issuer, such as cert-manager.";
    let installer = facts
        .workload(INSTALLER)
        .map(|one| components::flag(&one.spec.template, "--certificates"));
    // Suggest `create.sh` only to a user who built from source and uses the default namespace: the script is only in the source
    // directory, and supports no other namespace.
    let has_script = facts.release_url.is_none() && facts.namespace == DEFAULT_NAMESPACE;
    match (installer, secret.strip_suffix("-serving")) {
        (Some(None | Some("self-managed")), _) => Fix {
            text: "The installer should issue and renew this certificate. See in its log why it has not:"
                .to_owned(),
            ..facts.logs(INSTALLER)
        },
        (_, Some(component @ (SERVER | CONTROLLER))) if has_script => Fix::new(
            &format!(
                "{BY_ISSUER} If there is no issuer, run this script (it uses kubectl's current context). A new CA \
                 also needs a new caBundle:"
            ),
            format!("deploy/certificates/create.sh 365 {component}"),
        ),
        _ => Fix::advice(&format!("{BY_ISSUER} See docs/install/certificates.md.")),
    }
}
