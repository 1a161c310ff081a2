//! The eviction bridge, on a real control plane with the webhook of `deploy/bridge`: evictions by `kubectl drain` of two
//! releases wait for interceptors, and pods without interceptors leave at once.

mod client_certificates;
mod descheduler;
mod drains;
mod harm;
mod leaves_last;
mod native;
mod own_pods;
mod restored_cluster;
mod room;
mod second_writer;
pub(crate) mod self_test;
mod spot;
mod upgrades;
mod vpa;

use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drydock_tests::calls::{Caller, Response};
use drydock_tests::clients::{Kubectl, Protocol, eventually};
use drydock_tests::cluster::{self, ControlPlane, DEFAULT_KUBERNETES_VERSION, NAMESPACE, Part, Ports};
use drydock_tests::manual;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::timeout;

use crate::controller::monitoring::token;
use crate::fixture::{
    Actor, Build as _, Cluster, GUARD, Scope, TIMEOUT, condition, interceptor, is_active, is_true, name,
    node, path_of, pdb, pod, request_of, text, texts,
};
use crate::plugin::Plugin;

pub(crate) const REQUESTER: &str = "eviction-bridge.drydock";
const ASKED: &str = "evictionrequest.coordination.k8s.io/eviction-bridge";
/// The older of the two releases.
const OLDER: &str = "1.34";
/// The interceptor that surges the pods of Deployments.
const SURGER: &str = "deployment.apps.k8s.io";

/// The label of namespaces whose evictions the bridge of this suite reviews.
pub(crate) const BRIDGED: &str = "bridged";

/// Registers the bridge for namespaces with a label, once.
async fn register(cluster: &Cluster) -> Result<()> {
    let port = cluster.drydock.controller_address().port();
    let webhook = webhook(cluster.control_plane(), port, BRIDGED)?.to_string();
    let apply = async || cluster.kubectl().apply(&webhook).await.map(drop);
    cluster.once("the bridge", apply).await
}

/// The manifests of `deploy/bridge`, with the port and the authority of a process on this machine, for namespaces with a label.
pub(crate) fn webhook(plane: &ControlPlane, port: u16, label: &str) -> Result<Value> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/bridge/webhook.yaml");
    let mut webhook: Value = serde_saphyr::from_str(&std::fs::read_to_string(path)?)?;
    cluster::inject_path(&mut webhook);
    let authority = plane.pki().drydock.certificate();
    let one = &mut webhook["webhooks"][0];
    one["clientConfig"]["caBundle"] = json!(STANDARD.encode(authority));
    one["clientConfig"]["service"]["port"] = json!(port);
    // On a loaded machine the shipped timeout would let evictions through.
    one["timeoutSeconds"] = json!(10);
    one["namespaceSelector"]["matchLabels"] = json!({ label: "yes" });
    let service = json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": { "name": "drydock-controller", "namespace": NAMESPACE },
        "spec": { "type": "ExternalName", "externalName": "localhost" },
    });
    Ok(json!({ "apiVersion": "v1", "kind": "List", "items": [service, webhook] }))
}

/// A new scope whose evictions the bridge reviews. Returns when it does.
pub(crate) async fn bridged_scope(cluster: &Cluster, name: &str) -> Result<Scope> {
    let scope = cluster.scope(name).await?;
    register(cluster).await?;
    review(&scope, BRIDGED).await?;
    Ok(scope)
}

/// Labels the namespace for a webhook, and waits until kube-apiserver calls it.
async fn review(scope: &Scope, label: &str) -> Result<()> {
    scope
        .patch(
            &scope.path("Namespace", &scope.name),
            json!({}).label(label, "yes"),
        )
        .await?;
    let probe = path_of(&scope.create(guarded("probe")).await?);
    would_wait(scope, "probe", GUARD).await?;
    scope.delete(&probe).await
}

/// Waits until the bridge would hold the pod's eviction for this interceptor. A dry run shows that, and creates nothing.
pub(crate) async fn would_wait(scope: &Scope, pod: &str, interceptor: &str) -> Result<()> {
    let awaited = if interceptor == SURGER {
        "its replacement"
    } else {
        interceptor
    };
    let path = format!("{}/eviction", scope.path("Pod", pod));
    let eviction = json!({ "metadata": { "name": pod }, "deleteOptions": { "dryRun": ["All"] } });
    eventually(
        &format!("the bridge to name {interceptor}"),
        TIMEOUT,
        async || {
            let answer = scope.caller.post(&path, &eviction).await?;
            Ok(answer.header("warning").contains(awaited).then_some(()))
        },
    )
    .await
}

/// A pending pod with an interceptor.
pub(crate) fn guarded(name: &str) -> Value {
    pod(name).unscheduled().intercepted_by(GUARD)
}

/// Calls the eviction API.
pub(crate) async fn evict(scope: &Scope, pod: &str) -> Result<Response> {
    let path = format!("{}/eviction", scope.path("Pod", pod));
    scope.caller.post(&path, &json!({}).named(pod)).await
}

/// Evicts a pod that has an interceptor, and returns the refusal. The bridge also answers 429 when it could not write the request
/// in time, so this repeats the call, as clients do.
pub(crate) async fn evict_until_requested(scope: &Scope, pod: &str) -> Result<Response> {
    let answer = eventually("the eviction to be requested", TIMEOUT, async || {
        let answer = evict(scope, pod).await?;
        let is_requested = answer.text().contains("Eviction triggered evacuation: ");
        ensure!(answer.status != 429 || is_requested, "{}", answer.text());
        Ok(Some(answer))
    })
    .await?;
    answer.expect(429)?;
    Ok(answer)
}

/// A client that may read the metrics of the cluster's own controller.
pub(crate) async fn scraper(cluster: &Cluster) -> Result<Caller> {
    let bearer = format!("Bearer {}", token(cluster).await?);
    let controller = Caller::new(cluster.drydock.controller_client(None, Protocol::Http2)?);
    controller.with_header("authorization", &bearer)
}

/// Waits until the cluster's own controller has counted a finished eviction with these labels.
async fn is_counted(cluster: &Cluster, labels: &str) -> Result<()> {
    let controller = scraper(cluster).await?;
    eventually(labels, TIMEOUT, async || {
        let page = controller.get("/metrics").await?.text();
        let counts: Vec<_> = page
            .lines()
            .filter(|line| line.starts_with("eviction_bridge_evictions") && !line.ends_with(" 0"))
            .collect();
        ensure!(counts.iter().any(|line| line.contains(labels)), "{counts:?}");
        Ok(Some(()))
    })
    .await
}

/// Waits until exactly the objects of these names exist.
async fn only(scope: &Scope, kind: &str, names: &[&str]) -> Result<()> {
    let are_left = |list: &Value| texts(&list["items"], "/metadata/name") == names;
    scope.until(&scope.path(kind, ""), are_left).await.map(drop)
}

/// The values of the descheduler's annotations `eviction-in-progress` and `request-evict-only`.
fn marks(pod: &Value) -> [Option<&str>; 2] {
    ["eviction-in-progress", "request-evict-only"].map(|name| {
        pod["metadata"]["annotations"][format!("descheduler.alpha.kubernetes.io/{name}")].as_str()
    })
}

/// A running `kubectl drain`.
pub(crate) async fn drain(kubectl: &Kubectl, arguments: &[&str]) -> Result<Output> {
    let output = Command::new(&kubectl.binary)
        .args(["drain", "--force", "--ignore-daemonsets", "--timeout=110s"])
        .args(arguments)
        .env("KUBECONFIG", &kubectl.kubeconfig)
        .env("HOME", &kubectl.home)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = timeout(TIMEOUT * 2, output)
        .await
        .context("kubectl drain did not end")?;
    output.context("run kubectl drain")
}

/// Drains a node with two plain pods, one with an interceptor, and one that a PDB holds.
async fn drains(cluster: &Cluster, binary: PathBuf, name: &str) -> Result<()> {
    let scope = bridged_scope(cluster, name).await?;
    scope.add_node(node(name)).await?;
    for plain in ["plain-1", "plain-2", "budgeted"] {
        scope.run(pod(plain)).await?;
    }
    let guarded = scope.run(guarded("guarded").on(name)).await?;
    let budget = scope.protect(pdb("budgeted", "minAvailable", 1), 1).await?;
    let kubectl = Kubectl {
        binary,
        ..cluster.kubectl()
    };
    // Not of the pod that the PDB holds: kubectl would try for ever.
    let dry = [
        "drain",
        name,
        "--force",
        "--pod-selector=app=guarded",
        "--dry-run=server",
    ];
    kubectl.ok(&dry).await.context("a dry run")?;
    let requests = scope.path("EvictionRequest", "");
    ensure!(scope.list(&requests).await?.is_empty(), "after a dry run");

    let steps = async {
        // Pods without an interceptor are gone, and were never requested to leave.
        only(&scope, "Pod", &["budgeted", "guarded"]).await?;
        only(&scope, "EvictionRequest", &[&text(&guarded["metadata"]["uid"])?]).await?;
        let path = request_of(&guarded);
        let request = scope.get(&path).await?;
        assert_eq!(request["spec"]["requesters"], json!([{ "name": REQUESTER }]));
        let asked = text(&request["metadata"]["annotations"][ASKED])?;
        ensure!(asked.contains("\"by\":\"admin\""), "{asked}");
        let actor = Actor::new(&scope, GUARD, &path);
        actor.begin("saving", &json!({})).await?;
        scope.get(&path_of(&guarded)).await?;
        actor.complete().await?;
        scope.becomes(&path, "Evicted").await?;
        only(&scope, "Pod", &["budgeted"]).await?;
        // The PDB held its pod, without a request.
        assert_eq!(scope.list(&requests).await?.len(), 1);
        scope.delete(&budget).await
    };
    let node = [name];
    let (drained, steps) = tokio::join!(drain(&kubectl, &node), steps);
    steps?;
    let drained = drained?;
    ensure!(
        drained.status.success(),
        "{}",
        String::from_utf8_lossy(&drained.stderr)
    );
    ensure!(scope.pods().await?.is_empty());
    scope.remove().await
}

#[tokio::test]
#[ignore = "needs another release of kubectl: make test-all"]
async fn drains_by_kubectl_of_two_releases_wait_for_interceptors_and_budgets() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let own = cluster.control_plane().binaries().command("kubectl");
    let (first, second) = match cluster.control_plane().options().minor_release() {
        OLDER => (own, cluster::kubectl(DEFAULT_KUBERNETES_VERSION).await?),
        _ => (cluster::kubectl(OLDER).await?, own),
    };
    tokio::try_join!(
        Box::pin(drains(&cluster, first, "bridge-older")),
        Box::pin(drains(&cluster, second, "bridge-newer"))
    )?;
    Ok(())
}

#[tokio::test]
async fn requests_end_when_nobody_asks_again_and_begin_anew_when_somebody_does() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = bridged_scope(&cluster, "bridge-expiry").await?;
    let web = scope.create(guarded("web")).await?;
    let path = request_of(&web);
    let evict = async || {
        let answer = evict_until_requested(&scope, "web").await?;
        ensure!(
            answer.header("retry-after").is_empty(),
            "Retry-After stalls client-go"
        );
        Ok(())
    };
    let annotated = async |expected: bool| {
        let is_expected = |pod: &Value| marks(pod).map(|mark| mark.is_some()) == [expected; 2];
        scope.until(&path_of(&web), is_expected).await.map(drop)
    };
    evict().await?;
    annotated(true).await?;

    let past = json!({ "by": "admin", "until": "2026-01-01T00:00:00Z" }).to_string();
    scope.patch(&path, json!({}).annotation(ASKED, &past)).await?;
    let ended = scope.becomes(&path, "Canceled").await?;
    assert_eq!(condition(&ended, "Canceled")?["reason"], "NoRequesters");
    annotated(false).await?;

    eventually("a new request", TIMEOUT, async || {
        evict().await?;
        let request = scope.get(&path).await?;
        Ok(
            (request["metadata"]["uid"] != ended["metadata"]["uid"] && !is_true(&request, "Canceled"))
                .then_some(()),
        )
    })
    .await?;
    annotated(true).await
}

#[tokio::test]
async fn an_eviction_that_passes_is_counted() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = bridged_scope(&cluster, "bridge-counted").await?;
    scope.add_node(node(&scope.name)).await?;
    scope.run(pod("plain")).await?;
    evict(&scope, "plain").await?.expect(201)?;
    is_counted(&cluster, "outcome=\"not_surged\",cause=\"no_interceptors\"").await?;
    scope.remove().await
}

#[tokio::test]
async fn the_pages_about_other_programs_can_be_followed() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = bridged_scope(&cluster, "billing").await?;
    let ledger = scope.create(guarded("ledger-0")).await?;
    evict_until_requested(&scope, "ledger-0").await?;
    let plugin = Plugin::new(&cluster).await?;
    for (line, _) in manual::commands("docs/integrations/drainers.md")? {
        let words = line.strip_prefix("kubectl ").context("a kubectl command")?;
        let output = timeout(TIMEOUT, plugin.kubectl_command(words).output())
            .await
            .with_context(|| format!("{line} did not end"))??;
        let (out, error) = (
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr),
        );
        ensure!(output.status.success(), "{line}: {error}");
        ensure!(out.contains("ledger-0"), "{line}: {out}");
        if line.contains("explain") {
            ensure!(out.contains("another program (evictions by admin)"), "{out}");
        }
    }
    for manifest in manual::blocks("docs/integrations/drainers.md", "manifest")? {
        let arguments = ["create", "--dry-run=server", "-f", "-"];
        let output = cluster.kubectl().run_with_input(&arguments, &manifest).await?;
        ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
    // The body of the page, with the UID of the pod here.
    let mut body: Value = serde_json::from_str(&manual::block("docs/integrations/autoscalers.md", "body")?)?;
    body["nominations"][0]["uid"] = ledger["metadata"]["uid"].clone();
    let answer = nominate(&cluster, &scope.name, &body).await?;
    assert_eq!(answer["results"][0]["outcome"], "InProgress", "{answer}");
    Ok(())
}

/// Posts nominations as a service account that may evict in the namespace.
pub(crate) async fn nominate(cluster: &Cluster, namespace: &str, body: &Value) -> Result<Value> {
    let rules = json!([{ "apiGroups": [""], "resources": ["pods/eviction"], "verbs": ["create"] }]);
    cluster
        .grant(
            namespace,
            &format!("system:serviceaccount:{namespace}:default"),
            &rules,
        )
        .await?;
    let token = cluster
        .kubectl()
        .ok(&["create", "token", "default", "-n", namespace])
        .await?;
    let client = cluster.drydock.controller_client(None, Protocol::Http2)?;
    let caller = Caller::new(client).with_header("authorization", &format!("Bearer {}", token.trim()))?;
    eventually("the leader to answer", TIMEOUT, async || {
        caller
            .post("/descheduling/nominations", body)
            .await?
            .expect(200)
            .map(Some)
    })
    .await
}

#[tokio::test]
async fn nominated_pods_are_requested_to_leave() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("nominations").await?;
    let mut nominations = Vec::new();
    for pod in [pod("plain").unscheduled(), guarded("guarded")] {
        let pod = scope.create(pod).await?;
        nominations
            .push(json!({ "namespace": scope.name, "name": name(&pod), "uid": pod["metadata"]["uid"] }));
    }
    let mut forbidden = nominations[0].clone();
    forbidden["namespace"] = json!("default");
    nominations.push(forbidden);
    let body = json!({ "nominations": nominations });
    eventually("the pods to be requested", TIMEOUT, async || {
        let answer = nominate(&cluster, &scope.name, &body).await?;
        ensure!(answer["results"][2]["outcome"] == "Forbidden", "{answer}");
        // Until they are a second old, they are left alone.
        ensure!(answer["results"][1]["outcome"] == "InProgress", "{answer}");
        Ok(Some(()))
    })
    .await?;
    only(&scope, "Pod", &["guarded"]).await?;
    let anonymous = Caller::new(cluster.drydock.controller_client(None, Protocol::Http1)?);
    let refused = anonymous.post("/descheduling/nominations", &body).await?;
    assert_eq!(refused.status, 401);
    Ok(())
}

#[tokio::test]
async fn a_replica_that_does_not_lead_answers_as_the_leader_does() -> Result<()> {
    const STANDBY: &str = "bridged-by-standby";
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("bridge-standby").await?;
    let port = Ports::reserve(1)?.take()?.port();
    let standby = cluster.controller("standby", &[&format!("--secure-port={port}")])?;
    let mut webhook = webhook(cluster.control_plane(), port, STANDBY)?;
    webhook["items"][1]["metadata"]["name"] = json!("eviction-bridge-of-the-standby");
    cluster.kubectl().apply(&webhook.to_string()).await?;
    let path = request_of(&scope.create(guarded("guarded")).await?);
    scope.create(pod("plain").unscheduled()).await?;
    review(&scope, STANDBY).await?;

    evict(&scope, "plain").await?.expect(201)?;
    evict_until_requested(&scope, "guarded").await?;
    let request = scope.get(&path).await?;
    assert_eq!(request["spec"]["requesters"], json!([{ "name": REQUESTER }]));
    // It has the labels of its pod from the beginning.
    assert_eq!(
        request["metadata"]["labels"],
        json!({ "app": "guarded", "velero.io/exclude-from-backup": "true" })
    );
    ensure!(!cluster.leader().await?.starts_with("standby"));

    // The leader goes on with the request, and the standby lets the pod go when its interceptor is done.
    let actor = Actor::new(&scope, GUARD, &path);
    actor.begin("saving", &json!({})).await?;
    evict(&scope, "guarded").await?.expect(429)?;
    actor.complete().await?;
    eventually("the guarded pod to be gone", TIMEOUT, async || {
        let answer = evict(&scope, "guarded").await?;
        ensure!([201, 404, 429].contains(&answer.status), "{}", answer.text());
        Ok((answer.status == 404).then_some(()))
    })
    .await?;
    scope.delete(&path_of(&webhook["items"][1])).await?;
    standby.terminate(TIMEOUT).await.map(drop)
}

#[tokio::test]
async fn evictions_are_refused_and_not_let_through_while_the_server_is_away() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    let scope = bridged_scope(&cluster, "bridge-away").await?;
    let request = request_of(&scope.create(guarded("web")).await?);
    cluster.drydock.kill_part(Part::ApiServer);
    let began = tokio::time::Instant::now();
    let probe = Caller::new(cluster.drydock.controller_client(None, Protocol::Http1)?);
    // Watches that fail for ten seconds would make a controller without the bridge unready, and so take its endpoint away.
    eventually("more time than that to pass", TIMEOUT, async || {
        evict(&scope, "web").await?.expect(429)?;
        let ready = probe.get("/readyz").await?;
        ensure!(ready.status == 200, "{}", ready.text());
        Ok((began.elapsed().as_secs() > 14).then_some(()))
    })
    .await?;
    cluster.drydock.start_part(Part::ApiServer).await?;
    cluster.drydock.available().await?;
    // The controller opens its watches again after pauses, and the next test expects that they work.
    eventually("the request to be processed", TIMEOUT, async || {
        evict(&scope, "web").await?.expect(429)?;
        Ok(is_active(&scope.get(&request).await?, GUARD).then_some(()))
    })
    .await?;
    let rule = interceptor("after-the-outage.example.com", "no-pod-has-this-name");
    let rule = path_of(&scope.create(rule).await?);
    scope.becomes(&rule, "Accepted").await?;
    scope.delete(&rule).await
}

/// Evicts a new pod that waits for its interceptor and has the annotation after which the bridge annotates it. Returns its path.
pub(crate) async fn evict_annotated_pod(scope: &Scope) -> Result<String> {
    let web = guarded("web").annotation("descheduler.alpha.kubernetes.io/request-evict-only", "true");
    let web = scope.create(web).await?;
    evict_until_requested(scope, "web").await?;
    Ok(path_of(&web))
}

#[tokio::test]
async fn what_the_bridge_put_on_pods_goes_when_it_is_turned_off() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    let scope = bridged_scope(&cluster, "bridge-off").await?;
    let web = evict_annotated_pod(&scope).await?;
    scope
        .until(&web, |pod| marks(pod) == [Some("drydock"), Some("true")])
        .await?;
    cluster.drydock.stop_part(Part::Controller).await?;
    let without = cluster.controller("without-the-bridge", &["--eviction-bridge=false"])?;
    scope
        .until(&web, |pod| marks(pod) == [None, Some("true")])
        .await?;
    without.terminate(TIMEOUT).await.map(drop)
}
