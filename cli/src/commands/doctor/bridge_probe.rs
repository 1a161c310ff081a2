//! Tests for `doctor` whether kube-apiserver calls the bridge, our eviction webhook. The *probe* is the dry run of an eviction of
//! a pod that does not exist. The bridge recognizes the probe, and replies to it.

use std::time::Duration;

use drydock_drain::self_test::{self, ProbeResult, rejecting_webhook};
use drydock_drain::text::hints::BRIDGE_PROBE_POD;
use drydock_machinery::excerpt::cut;
use futures_util::future::join_all;
use http::header::{CONTENT_TYPE, WARNING};
use k8s_openapi::api::admissionregistration::v1::{
    MutatingWebhookConfiguration, ValidatingWebhookConfiguration,
};
use kube::client::Body;
use kube::core::Status;

use super::checks::{Facts, Read, bridge};
use crate::connection::api::Session;
use crate::error::Error;
use crate::terminal::printable;

/// The pauses before the three probes in a namespace. A new endpoint or caBundle takes a moment to reach kube-apiserver.
const PAUSES: [Duration; 3] = [Duration::ZERO, Duration::from_secs(2), Duration::from_secs(4)];
/// At most this many bytes of a denial's text are quoted.
const MAX_CAUSE_BYTES: usize = 600;

/// Whether kube-apiserver calls the bridge; `None` if there is no webhook or no namespace to probe. If the first namespace gives
/// no result, the others are probed. Fails with [`Error::Refused`] if admission denies the probe before the bridge can see it.
pub(super) async fn run(session: &Session, facts: &Facts) -> Read<Option<bool>> {
    let namespaces = bridge::probe_namespaces(facts);
    let (Ok(Some(_)), Some((first, others))) = (&facts.webhook, namespaces.split_first()) else {
        return Ok(None);
    };
    let is_reached_in = |namespace| Box::pin(is_reached(session, facts, namespace));
    let result = match is_reached_in(*first).await {
        Err(error) => {
            let results = join_all(others.iter().copied().map(is_reached_in)).await;
            results.into_iter().flatten().max().ok_or(error)
        }
        result => result,
    };
    result.map(Some)
}

async fn is_reached(session: &Session, facts: &Facts, namespace: &str) -> Read<bool> {
    for pause in PAUSES {
        tokio::time::sleep(pause).await;
        let response = send(session, namespace).await;
        match response.map_err(|error| Error::of_call(&error, false))? {
            (ProbeResult::Reached, _) => return Ok(true),
            (ProbeResult::Bypassed, _) => {}
            (ProbeResult::Unknown(cause), status) => {
                let other = rejecting_webhook(&cause).filter(|name| !bridge::is_named(facts, name));
                // Match the text, because the denial of an admission policy has no machine-readable cause.
                if other.is_none() && !cause.contains("denied request") {
                    return Err(Error::of_call(&kube::Error::Api(Box::new(status)), false));
                }
                // Validating webhooks are called together, so the bridge's warning would have come with their denial.
                let lacks_reply = match other.filter(|_| bridge::expects_warning(facts, namespace)) {
                    Some(name) => Box::pin(is_only_validating(session, name)).await,
                    None => false,
                };
                if !lacks_reply {
                    return Err(Error::Refused(printable(&cut(&cause, MAX_CAUSE_BYTES))));
                }
            }
        }
        // Don't retry if no controller pod is ready to reply.
        if !facts.has_ready_controller() {
            break;
        }
    }
    Ok(false)
}

async fn send(session: &Session, namespace: &str) -> kube::Result<(ProbeResult, Status)> {
    let path = format!("/api/v1/namespaces/{namespace}/pods/{BRIDGE_PROBE_POD}/eviction?dryRun=All");
    let request = http::Request::post(path)
        .header(CONTENT_TYPE, "application/json")
        .body(Body::from(self_test::probe().to_string().into_bytes()))
        .map_err(kube::Error::HttpError)?;
    let (head, body) = session.client().send(request).await?.into_parts();
    let (code, body) = (head.status.as_u16(), body.collect_bytes().await?);
    let warnings = head
        .headers
        .get_all(WARNING)
        .iter()
        .filter_map(|one| one.to_str().ok());
    let mut status: Status = serde_json::from_slice(&body).unwrap_or_default();
    status.code = code;
    status.message = drydock_drain::webhooks::without_secrets(&status.message);
    Ok((ProbeResult::of(code, warnings, &body), status))
}

/// Whether a validating webhook has this name, and no mutating one. False if the webhooks cannot be listed.
async fn is_only_validating(session: &Session, name: &str) -> bool {
    let Ok((validating, mutating)) = tokio::try_join!(
        session.all::<ValidatingWebhookConfiguration>(None),
        session.all::<MutatingWebhookConfiguration>(None),
    ) else {
        return false;
    };
    let mut validating = validating.iter().flat_map(|one| one.webhooks.iter().flatten());
    let mut mutating = mutating.iter().flat_map(|one| one.webhooks.iter().flatten());
    validating.any(|one| one.name == name) && mutating.all(|one| one.name != name)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use drydock_drain::phrases::BRIDGE_PROBE_REPLY;
    use drydock_drain::text::hints::BRIDGE_PROBE_CAUSE;
    use serde_json::{Value, json};

    use super::*;
    use crate::commands::doctor::checks::tests::protected;
    use crate::testing::mock;

    fn plain_404() -> (u16, Value) {
        (
            404,
            json!({"details": {"kind": "pods", "name": BRIDGE_PROBE_POD}}),
        )
    }

    fn reply() -> (u16, Value) {
        (
            404,
            json!({"details": {"causes": [{"reason": BRIDGE_PROBE_CAUSE}]}}),
        )
    }

    fn denial(code: u16, webhook: &str) -> (u16, Value) {
        let message = format!("admission webhook \"{webhook}\" denied the request: no such pod");
        (
            code,
            json!({"message": message, "details": plain_404().1["details"]}),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn the_bridge_is_unreached_only_after_three_probes() {
        for (misses, is_reached) in [(2, true), (3, false)] {
            let probes = AtomicUsize::new(0);
            let session = mock::session(move |_| {
                if probes.fetch_add(1, Ordering::Relaxed) < misses {
                    plain_404()
                } else {
                    reply()
                }
            });
            let found = run(&session, &protected()).await.unwrap();
            assert_eq!(found, Some(is_reached), "{misses}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_warning_of_the_bridge_counts_whoever_denies_and_is_not_shown() {
        for code in [404, 500] {
            let session = mock::session_of(move |_, _| async move {
                let response = http::Response::builder()
                    .status(code)
                    .header(WARNING, format!("299 - \"{BRIDGE_PROBE_REPLY}\""));
                response.body(denial(code, "db").1).unwrap()
            });
            assert_eq!(run(&session, &protected()).await.unwrap(), Some(true));
            assert_eq!(session.warnings(), 0);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_denial_without_the_warning_proves_a_fault_only_if_the_bridge_was_called_too() {
        for (webhook, is_fault) in [("validating", true), ("mutating", false)] {
            let session = mock::session(move |path| {
                match path
                    .rsplit('/')
                    .next()
                    .unwrap()
                    .strip_suffix("webhookconfigurations")
                {
                    Some(name) => (200, json!({"items": [{"webhooks": [{"name": name}]}]})),
                    None => denial(404, webhook),
                }
            });
            match run(&session, &protected()).await {
                Ok(Some(false)) if is_fault => {}
                Err(Error::Refused(cause)) if !is_fault && cause.contains(webhook) => {}
                other => panic!("{webhook}: {other:?}"),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn another_namespace_is_probed_if_a_policy_denies_the_first() {
        let policy = json!({"message": "ValidatingAdmissionPolicy 'p' with binding 'b' denied request: no"});
        for (in_shop, expected) in [
            (reply(), "Ok(Some(true))"),
            (plain_404(), "Ok(Some(false))"),
            (
                (403, policy.clone()),
                "Err(Refused(\"ValidatingAdmissionPolicy 'p'",
            ),
        ] {
            let policy = policy.clone();
            let session = mock::session(move |path| {
                if path.contains("/shop/") {
                    in_shop.clone()
                } else {
                    (403, policy.clone())
                }
            });
            let found = format!("{:?}", run(&session, &protected()).await);
            assert!(found.starts_with(expected), "{found}");
        }
        let session = mock::session(|_| (403, json!({"message": "User pat cannot create resource"})));
        assert!(run(&session, &protected()).await.unwrap_err().is_forbidden());
    }
}
