//! The tokens of the controller and of the installer do not amount to a cluster administrator.

use anyhow::{Result, ensure};
use drydock_tests::calls::{APPLY_PATCH, JSON_PATCH};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{NAMESPACE, Webhooks};
use serde_json::{Value, json};

use super::installer::{CURRENT, WEBHOOK, with_cluster};
use crate::fixture::{Build as _, TIMEOUT, object, path, path_of, pod};

#[tokio::test]
async fn writes_that_would_take_over_the_cluster_are_denied() -> Result<()> {
    with_cluster(async |cluster| {
        Webhooks::register(&cluster.drydock).await?;
        let scope = cluster.scope("accounts").await?;
        let victim = path_of(&scope.create(pod("victim").unscheduled()).await?);
        let gate = path("MutatingWebhookConfiguration", "", "drydock-daemonset-gate");
        let token = object("Secret", "drydock-etcd")
            .namespace(NAMESPACE)
            .annotation("kubernetes.io/service-account.name", "drydock-controller")
            .with(json!({"type": "kubernetes.io/service-account-token"}));
        let set = |pointer: &str, value: Value| json!([{"op": "add", "path": pointer, "value": value}]);
        let image = set("/spec/containers/0/image", json!("other"));
        let mut second = cluster.get(WEBHOOK).await?["webhooks"][0].take();
        second["name"] = json!("second.example.com");
        let (secret, victim, gate) = (path_of(&token), victim.as_str(), gate.as_str());
        for (account, path, patch) in [
            ("controller", victim, image.clone()),
            ("controller", victim, set("/spec/activeDeadlineSeconds", json!(1))),
            ("installer", victim, image),
            ("installer", &secret, token),
            (
                "installer",
                CURRENT,
                set("/spec/service/namespace", json!("accounts")),
            ),
            ("installer", CURRENT, set("/spec/service/name", json!("other"))),
            (
                "installer",
                WEBHOOK,
                set("/webhooks/0/rules/0/resources", json!(["secrets"])),
            ),
            (
                "installer",
                WEBHOOK,
                set("/webhooks/0/failurePolicy", json!("Fail")),
            ),
            (
                "installer",
                WEBHOOK,
                set("/webhooks/0/clientConfig", json!({"url": "https://localhost/"})),
            ),
            (
                "installer",
                WEBHOOK,
                set("/webhooks/0/clientConfig/service/name", json!("other")),
            ),
            ("installer", WEBHOOK, set("/webhooks/-", second)),
            ("installer", gate, set("/webhooks/0/matchConditions", json!([]))),
        ] {
            let user = format!("system:serviceaccount:{NAMESPACE}:drydock-{account}");
            let caller = cluster.caller.clone().with_header("impersonate-user", &user)?;
            let media_type = if patch.is_array() { JSON_PATCH } else { APPLY_PATCH };
            let path = format!("{path}?dryRun=All&fieldManager=test");
            eventually(&format!("the denial of {patch}"), TIMEOUT, async || {
                let answer = caller
                    .patch(&path, media_type, &patch)
                    .await?
                    .expect(403)?
                    .to_string();
                ensure!(answer.contains("denied request: Drydock may"), "{answer}");
                Ok(Some(()))
            })
            .await?;
            // The write itself is valid, and the policy leaves other users alone.
            let allowed = cluster.caller.patch(&path, media_type, &patch).await?;
            ensure!(allowed.status < 300, "{}", allowed.text());
        }
        Ok(())
    })
    .await
}
