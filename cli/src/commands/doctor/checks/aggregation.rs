//! Checks that kube-apiserver has the flags of the aggregation layer. kube-apiserver publishes most of them in a `ConfigMap`:
//! <https://github.com/kubernetes/kubernetes/tree/v1.37.2/pkg/controlplane/controller/clusterauthenticationtrust>

use drydock_analysis::installation::components;
use k8s_openapi::api::core::v1::ConfigMap;

use super::{Check, Facts, Finding, Fix, SERVER};

pub(super) const CHECK: Check = Check("Aggregation");
/// The `ConfigMap` in `kube-system` that tells an aggregated API server how to authenticate kube-apiserver.
pub(crate) const AUTHENTICATION: &str = "extension-apiserver-authentication";
const CA: &str = "requestheader-client-ca-file";
const USER_HEADER: &str = "requestheader-username-headers";
/// The `ConfigMap`'s keys that list headers, each with the header that kube-apiserver sends. A key is also the name of its flag.
const HEADERS: [(&str, &str); 3] = [
    (USER_HEADER, "X-Remote-User"),
    ("requestheader-group-headers", "X-Remote-Group"),
    ("requestheader-extra-headers-prefix", "X-Remote-Extra-"),
];
pub(super) const REMEDY: &str = "Start kube-apiserver with --requestheader-client-ca-file, \
    --requestheader-username-headers=X-Remote-User, --requestheader-group-headers=X-Remote-Group, \
    --requestheader-extra-headers-prefix=X-Remote-Extra-, --proxy-client-cert-file and --proxy-client-key-file. The \
    CA in --requestheader-client-ca-file must have signed the proxy's client certificate, and \
    --requestheader-allowed-names must be empty or list the certificate's name.";

/// The `--requestheader-*` flags whose value lacks the expected header, each as `--FLAG=HEADER`.
fn missing_flags(map: &ConfigMap) -> Vec<String> {
    let has = |key: &str, header: &str| {
        let listed = map
            .data
            .as_ref()
            .and_then(|data| serde_json::from_str::<Vec<String>>(data.get(key)?).ok());
        listed
            .iter()
            .flatten()
            .any(|one| one.eq_ignore_ascii_case(header))
    };
    let missing = HEADERS.iter().filter(|(key, header)| !has(key, header));
    missing.map(|(key, header)| format!("--{key}={header}")).collect()
}

/// The `ConfigMap` [`AUTHENTICATION`], unless a flag gives Drydock's server its own front-proxy CA.
fn in_use(facts: &Facts) -> Option<&ConfigMap> {
    let own = components::flag(&facts.workload(SERVER)?.spec.template, &format!("--{CA}"));
    facts
        .authentication
        .as_ref()
        .ok()?
        .as_ref()
        .filter(|_| own.is_none())
}

pub(super) fn lacks_user_header(facts: &Facts) -> bool {
    in_use(facts).is_some_and(|map| missing_flags(map).iter().any(|flag| flag.contains(USER_HEADER)))
}

fn incomplete(map: &ConfigMap) -> Option<Finding> {
    let missing = missing_flags(map);
    (!missing.is_empty()).then(|| {
        CHECK.warning(
            format!(
                "kube-apiserver lacks {}, so Drydock's server cannot fully identify the user of a request, and may reject it.",
                missing.join(", ")
            ),
            Fix::advice(REMEDY),
        )
    })
}

pub(super) fn before_install(facts: &Facts) -> Finding {
    match &facts.authentication {
        Ok(Some(map)) if map.data.iter().any(|data| data.contains_key(CA)) => {
            incomplete(map).unwrap_or_else(|| CHECK.ok("The aggregation layer is configured."))
        }
        Ok(_) => CHECK.failed(
            "kube-apiserver has no front-proxy CA, so it cannot forward requests to Drydock's server.",
            Fix::advice(REMEDY),
        ),
        Err(error) => CHECK.unread("The aggregation layer", error),
    }
}

/// The check for an installed Drydock. It reports only missing flags, because calling Drydock's API already shows whether the
/// aggregation layer works.
pub(super) fn check(facts: &Facts) -> Option<Finding> {
    incomplete(in_use(facts)?)
}
