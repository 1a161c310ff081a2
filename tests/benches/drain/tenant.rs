//! What the costliest hooks of one namespace mean for the drain of another, which has usual hooks.
//!
//! By default, the tenant has as many hooks as it may. Each has the largest selectors, expressions and annotations, and searches
//! its pod twice with a pattern that is just below the cost limit. Its pods are being evicted on a node of their own.

use std::time::Duration;

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::Road;
use drydock_tests::load::{Call, Goal, Report, Unit, show};
use drydock_tests::objects::{GROUP_VERSION, ROOT, merged, requests_of};
use serde_json::{Value, json};

use super::Bench;
use super::calls::{PATIENCE, count, get, send, send_all};
use super::drains::{pool_term, workload};
use super::workload::{POOL, name_in};

/// The name of the tenant's pool, and the start of its namespace's.
const TENANT: &str = "tenant";
/// The most hooks that a namespace may have.
const MAX_HOOKS: u64 = 100;
const PODS_PER_HOOK: u64 = 10;
const SELECTOR_ITEMS: usize = 128;
const EXPRESSION_BYTES: usize = 16 * 1024;
const ANNOTATION_BYTES: usize = 255 * 1024;
/// It never matches, and has too many states for a DFA.
const SEARCH: &str = "pod.metadata.annotations.text.matches('a[ab]{70}[0-9]')";
const TEXT_BYTES: usize = 100_000;

impl Bench<'_> {
    pub(crate) async fn measure_tenant(&self, report: &mut Report) -> Result<()> {
        self.create_pool(TENANT, 1).await?;
        let (mut alone, mut beside) = (Vec::new(), Vec::new());
        for round in 0..self.settings.repeat {
            alone.push(self.drain_beside(&format!("alone-{round}"), None).await?);
            let tenant = format!("{TENANT}-{round}");
            beside.push(
                self.drain_beside(&format!("beside-{round}"), Some(&tenant))
                    .await?,
            );
        }
        let [alone, beside] = [alone, beside].map(|mut times| {
            times.sort_unstable();
            times.get(times.len() / 2).copied().unwrap_or_default()
        });
        report.row(
            &format!(
                "time of a drain, with {} costly hooks in another namespace / without",
                self.hooks()
            ),
            Goal::AtMost(1.25, Unit::Ratio),
            beside.as_secs_f64() / alone.as_secs_f64(),
            &[format!("{} / {}", show(beside), show(alone))],
        );
        Ok(())
    }

    /// The number of hooks in each namespace.
    fn hooks(&self) -> u64 {
        (self.settings.pods / PODS_PER_HOOK).clamp(1, MAX_HOOKS)
    }

    /// The time of the drain of a new namespace.
    async fn drain_beside(&self, namespace: &str, tenant: Option<&str>) -> Result<Duration> {
        self.drydock.start_controller(Road::Direct).await?;
        self.create_hooks(namespace).await?;
        if let Some(tenant) = tenant {
            self.create_tenant(tenant).await?;
        }
        self.controller_is_idle().await?;
        if let Some(tenant) = tenant {
            self.start_drain(tenant, &pool_term(TENANT)).await?;
            eventually("the tenant's requests", PATIENCE, async || {
                Ok((count(&self.ours, &requests_of(tenant)).await? == self.hooks()).then_some(()))
            })
            .await?;
        }
        let time = self.drain(namespace, &pool_term(POOL)).await?;
        if let Some(tenant) = tenant {
            let requests = get(&self.ours, &requests_of(tenant)).await?.to_string();
            ensure!(
                !requests.contains("HookFailed"),
                "the tenant's expressions fail: {requests:.4000}"
            );
            send(&self.ours, Call::delete(hooks_of(tenant))).await?;
            self.end_maintenance(tenant).await?;
            let pods = format!("/api/v1/namespaces/{tenant}/pods?gracePeriodSeconds=0");
            send(&self.host, Call::delete(pods)).await?;
            self.drydock.start_controller(Road::Direct).await?;
        }
        self.end_maintenance(namespace).await?;
        send(&self.ours, Call::delete(hooks_of(namespace))).await?;
        Ok(time)
    }

    /// Creates a namespace with usual hooks and their running pods. Each hook lets one of its pods go at a time.
    async fn create_hooks(&self, namespace: &str) -> Result<()> {
        self.create_namespace(namespace).await?;
        let hooks = self.hooks();
        let pods = format!("/api/v1/namespaces/{namespace}/pods");
        let pod = |number| {
            let labels = json!({"metadata": {"labels": {"app": format!("app-{}", number / PODS_PER_HOOK)}}});
            let pod = merged(workload("", 0).pod_object(number, self.settings.nodes), labels);
            Call::post(pods.clone(), pod.to_string().into())
        };
        send_all(&self.host, hooks * PODS_PER_HOOK, pod, |_, _| Ok(())).await?;
        let hook = |number| {
            let name = format!("app-{number}");
            let hook = json!({
                "apiVersion": GROUP_VERSION, "kind": "EvictionHook", "metadata": {"name": name},
                "spec": {
                    "podSelector": {"matchLabels": {"app": name}}, "timeoutSeconds": 600, "group": {"maxUnavailable": 1},
                    "when": "'app' in pod.metadata.labels", "wait": {"until": "pod.status.phase == 'Running'"},
                },
            });
            Call::post(hooks_of(namespace), hook.to_string().into())
        };
        send_all(&self.ours, hooks, hook, |_, _| Ok(())).await?;
        self.none_is_pending(namespace).await
    }

    /// Waits until no pod of the namespace is pending.
    async fn none_is_pending(&self, namespace: &str) -> Result<()> {
        let pending = format!("/api/v1/namespaces/{namespace}/pods?fieldSelector=status.phase%3DPending");
        eventually("the pods to run", PATIENCE, async || {
            Ok((count(&self.host, &pending).await? == 0).then_some(()))
        })
        .await
    }

    async fn create_tenant(&self, namespace: &str) -> Result<()> {
        self.create_namespace(namespace).await?;
        let mut random = fastrand::Rng::with_seed(1);
        let text: String = (0..TEXT_BYTES)
            .map(|_| if random.bool() { 'a' } else { 'b' })
            .collect();
        let pods = format!("/api/v1/namespaces/{namespace}/pods");
        let pod = |number| {
            let own = json!({
                "metadata": {"labels": {"app": format!("app-{number}")}, "annotations": {"text": text}},
                "spec": {"nodeName": name_in(TENANT, 0)},
            });
            let pod = merged(workload("", 0).pod_object(number, 1), own);
            Call::post(pods.clone(), pod.to_string().into())
        };
        send_all(&self.host, self.hooks(), pod, |_, _| Ok(())).await?;
        let hook = |number| Call::post(hooks_of(namespace), costly_hook(number).to_string().into());
        send_all(&self.ours, self.hooks(), hook, |_, _| Ok(())).await?;
        self.none_is_pending(namespace).await
    }
}

fn hooks_of(namespace: &str) -> String {
    format!("{ROOT}/namespaces/{namespace}/evictionhooks")
}

fn costly_hook(number: u64) -> Value {
    let name = format!("app-{number}");
    // Every one of these requirements is tested, since all are met.
    let absent = (1..SELECTOR_ITEMS).map(|index| {
        let prefix = vec!["a".repeat(62); 4].join(".");
        json!({"key": format!("{prefix}/{index:063}"), "operator": "DoesNotExist"})
    });
    let selector = json!({"matchLabels": {"app": name}, "matchExpressions": absent.collect::<Vec<_>>()});
    let padded = |test: &str| {
        let padding = "a".repeat(EXPRESSION_BYTES - test.len() - "'' != '' && ".len());
        format!("'{padding}' != '' && {test}")
    };
    json!({
        "apiVersion": GROUP_VERSION, "kind": "EvictionHook",
        "metadata": {"name": name, "annotations": {"text": "a".repeat(ANNOTATION_BYTES)}},
        "spec": {
            "podSelector": selector, "group": {"last": selector}, "timeoutSeconds": 3000,
            "when": padded(&format!("!{SEARCH}")), "wait": {"until": padded(SEARCH)},
        },
    })
}
