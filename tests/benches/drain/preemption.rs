//! What the preemption webhook costs pods that have no interceptors, and how soon a preemptor that has waited is bound.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_client::evictionrequest::EvictionRequest;
use drydock_machinery::clock::{Clock as _, SystemClock};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{Options, Part, Webhooks};
use drydock_tests::load::{Call, Goal, Report, Unit};
use drydock_tests::objects::{GROUP_VERSION, ROOT};
use futures_util::TryStreamExt as _;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, Patch, PatchParams, WatchEvent, WatchParams};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::Bench;
use super::calls::{PATIENCE, send};
use super::small::compare;
use super::workload::name_in;

const POOL: &str = "preemption";
/// The namespaces of the victims. The webhook reviews the first, and never the second.
const NAMESPACES: [&str; 2] = [POOL, "kube-system"];
/// The most preemptions in each. They alternate, so that both see the same load.
const PREEMPTIONS: u64 = 100;
/// How often each end of a wait is measured.
const WAITS: u64 = 3;
const WAIT: &str = "10s";

/// Creates a pod that fills the node.
fn create(namespace: &str, name: &str, number: u64, is_preemptor: bool) -> Call {
    let node = name_in(POOL, number);
    let pod = json!({
        "metadata": {"name": name},
        "spec": {
            "nodeName": (!is_preemptor).then_some(&node),
            "nodeSelector": {"kubernetes.io/hostname": node},
            "priorityClassName": is_preemptor.then_some(POOL),
            "terminationGracePeriodSeconds": 0,
            "containers": [{"name": "main", "image": "main", "resources": {"requests": {"cpu": "1000"}}}],
        },
    });
    Call::post(
        format!("/api/v1/namespaces/{namespace}/pods"),
        pod.to_string().into(),
    )
}

impl Bench<'_> {
    pub(crate) async fn measure_preemption(&self, report: &mut Report) -> Result<()> {
        let each = self.settings.pods.clamp(1, PREEMPTIONS);
        let webhooks = Webhooks::register(self.drydock).await?;
        self.drydock
            .start_part_with(Part::Controller, &Webhooks::FLAGS)
            .await?;
        self.create_namespace(POOL).await?;
        self.create_pool(POOL, 2 * each + 2 * WAITS).await?;
        let class = json!({
            "metadata": {"name": POOL, "annotations": {"evictionrequest.coordination.k8s.io/preemption-wait": WAIT}},
            "value": 1000,
        });
        let classes = "/apis/scheduling.k8s.io/v1/priorityclasses";
        send(&self.host, Call::post(classes, class.to_string().into())).await?;
        let turns = || (0..2 * each).zip(NAMESPACES.into_iter().cycle());
        for (number, namespace) in turns() {
            send(
                &self.host,
                create(namespace, &format!("victim-{number}"), number, false),
            )
            .await?;
        }
        self.controller_is_idle().await?;
        let (mut reviewed, mut plain) = (Vec::new(), Vec::new());
        for (number, namespace) in turns() {
            let times = if namespace == POOL {
                &mut reviewed
            } else {
                &mut plain
            };
            times.push(timeout(PATIENCE, self.preempt(number)).await??);
            // What follows a binding must not count against the next pod.
            sleep(Duration::from_millis(100)).await;
        }
        let metrics = send(&self.host, Call::get("/metrics")).await?.start;
        let sample = r#"apiserver_admission_webhook_request_total{code="200",name="preemption.drydock.local",operation="DELETE",rejected="false",type="validating"} "#;
        let metrics = String::from_utf8_lossy(&metrics);
        let reviews = metrics
            .lines()
            .find_map(|line| line.strip_prefix(sample)?.parse::<u64>().ok());
        // kube-apiserver may review one deletion more than once.
        ensure!(
            reviews >= Some(each),
            "the webhook answered {reviews:?} reviews for {each} victims"
        );
        let what = "from a preemptor's creation to its binding, with the webhook to without";
        compare(report, what, 1.25, [reviewed, plain]);
        if Options::default().minor_release() >= "1.35" {
            self.measure_waits(report, 2 * each).await?;
        } else {
            report.note("no waits of preemptors: the scheduler waits only from Kubernetes 1.35");
        }
        self.drydock.stop_part(Part::Controller).await?;
        webhooks.remove(&self.drydock.control_plane().admin()).await?;
        send(
            &self.host,
            Call::delete(format!("/api/v1/namespaces/{POOL}/pods?gracePeriodSeconds=0")),
        )
        .await?;
        send(
            &self.host,
            Call::delete(format!("/api/v1/nodes?labelSelector=pool%3D{POOL}")),
        )
        .await?;
        Ok(())
    }

    /// Preempts pods with a hook on the nodes from this number on. Every other hook ends early.
    async fn measure_waits(&self, report: &mut Report, first: u64) -> Result<()> {
        let hook = json!({
            "apiVersion": GROUP_VERSION, "kind": "EvictionHook", "metadata": {"name": POOL},
            "spec": {"podSelector": {}, "timeoutSeconds": 600, "wait": {"until": "has(pod.metadata.labels)"}},
        });
        let hooks = format!("{ROOT}/namespaces/{POOL}/evictionhooks");
        send(&self.ours, Call::post(hooks.clone(), hook.to_string().into())).await?;
        let client = self.drydock.control_plane().client().await?;
        let pods: Api<Pod> = Api::namespaced(client.clone(), POOL);
        let requests: Api<EvictionRequest> = Api::namespaced(client, POOL);
        let (mut after_deadline, mut after_hook) = (Duration::ZERO, Duration::ZERO);
        for (number, ends_early) in (first..first + 2 * WAITS).zip([false, true].into_iter().cycle()) {
            let victim = format!("victim-{number}");
            send(&self.host, create(POOL, &victim, number, false)).await?;
            self.controller_is_idle().await?;
            let uid = pods.get(&victim).await?.metadata.uid.context("no UID")?;
            let end = async {
                let deadline = eventually("the victim's request", PATIENCE, async || {
                    Ok(requests.get(&uid).await?.spec.deadline())
                })
                .await?;
                if !ends_early {
                    return Ok(deadline);
                }
                let done = Patch::Merge(json!({"metadata": {"labels": {"done": ""}}}));
                let end = SystemClock.now();
                pods.patch(&victim, &PatchParams::default(), &done).await?;
                Ok(end)
            };
            let bound = async {
                timeout(PATIENCE, self.preempt(number))
                    .await?
                    .map(|_| SystemClock.now())
            };
            let (end, bound) = tokio::try_join!(end, bound)?;
            let delay =
                Duration::try_from(bound.duration_since(end)).context("bound before the wait's end")?;
            let slowest = if ends_early {
                &mut after_hook
            } else {
                &mut after_deadline
            };
            *slowest = delay.max(*slowest);
        }
        for (end, delay) in [
            ("the deadline", after_deadline),
            ("the end of the victim's hook", after_hook),
        ] {
            let what = format!("from {end} to the preemptor's binding, slowest of {WAITS}");
            report.row(&what, Goal::AtMost(5.0, Unit::Seconds), delay.as_secs_f64(), &[]);
        }
        send(&self.ours, Call::delete(hooks)).await?;
        Ok(())
    }

    /// How long it takes until a new preemptor is bound to the node of this number.
    async fn preempt(&self, number: u64) -> Result<Duration> {
        let name = format!("preemptor-{number}");
        let pods: Api<Pod> = Api::namespaced(self.drydock.control_plane().client().await?, POOL);
        let bound = WatchParams::default().fields(&format!("metadata.name={name},spec.nodeName!="));
        let mut events = Box::pin(pods.watch_metadata(&bound, "0").await?);
        let started = Instant::now();
        send(&self.host, create(POOL, &name, number, true)).await?;
        while !matches!(
            events.try_next().await?.context("the watch ended")?,
            WatchEvent::Added(_)
        ) {}
        Ok(started.elapsed())
    }
}
