//! `deploy/monitoring` with a real Prometheus that scrapes both programs during a drain: every panel of the dashboards shows
//! something, every metric of the alerts exists, and the alerts fire when they should, and only then.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_drain::surge::SURGE_ANNOTATION;
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{
    Folder, Lifetime, NAMESPACE, Options, Part, Ports, Process, SERVER_NAME, any_prometheus, prometheus,
};
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::Command;

use crate::bridge::{BRIDGED, bridged_scope, evict_until_requested, guarded, nominate, self_test, webhook};
use crate::fixture::{
    Build as _, Cluster, GUARD, TIMEOUT, deployment, maintenance, node, now, object, path_of, pdb, pod,
    request_of, rollout, text,
};

const NODE: &str = "monitored";
const ACCOUNT: &str = "monitoring";

/// The files of `deploy/monitoring`.
pub(super) fn deployed(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../deploy/monitoring")
        .join(name)
}

/// The dashboards' panels: title and expression.
fn panels() -> Result<Vec<(String, String)>> {
    let mut found = Vec::new();
    for name in ["drains.json", "server.json"] {
        let dashboard: Value = serde_json::from_str(&std::fs::read_to_string(deployed(name))?)?;
        for panel in dashboard["panels"].as_array().context("panels")? {
            for target in panel["targets"].as_array().into_iter().flatten() {
                let expression = target["expr"].as_str().context("an expression")?;
                let expression = expression
                    .replace("$__rate_interval", "30s")
                    .replace("$__range", "1h")
                    .replace("$instance", ".*");
                found.push((format!("{name}: {}", panel["title"]), expression));
            }
        }
    }
    Ok(found)
}

/// The metrics that the alerts read: every one has a selector.
fn alerting_metrics() -> Result<BTreeSet<String>> {
    let rules = std::fs::read_to_string(deployed("alerts.yaml"))?;
    let mut names = BTreeSet::new();
    for (before, _) in rules.match_indices("{job=").map(|(at, _)| rules.split_at(at)) {
        let start = before
            .rfind(|letter: char| !letter.is_alphanumeric() && letter != '_')
            .map_or(0, |at| at + 1);
        let name = before.get(start..).unwrap_or_default();
        names.insert(name.trim_end_matches("_bucket").to_owned());
    }
    // The tests of the stand-in check this one.
    names.remove("drydock_installer_stand_in_active");
    Ok(names)
}

/// A Prometheus that scrapes both programs.
pub(super) struct Prometheus {
    address: SocketAddr,
    process: Process,
    _folder: Folder,
}

impl Prometheus {
    async fn start(cluster: &Cluster, controllers: &[SocketAddr]) -> Result<Self> {
        Self::with_rules(cluster, controllers, &deployed("alerts*.yaml")).await
    }

    pub(super) async fn with_rules(
        cluster: &Cluster,
        controllers: &[SocketAddr],
        rules: &Path,
    ) -> Result<Self> {
        // Other tests have given the shared server many series.
        Self::with_intervals(cluster, controllers, &[], ["10s", "1s"], rules).await
    }

    /// The scrape intervals are those of the server and the controllers, and also their timeouts. `hosts` are kube-apiservers.
    async fn with_intervals(
        cluster: &Cluster,
        controllers: &[SocketAddr],
        hosts: &[SocketAddr],
        intervals: [&str; 2],
        rules: &Path,
    ) -> Result<Self> {
        let shipped: Value = serde_saphyr::from_str(&std::fs::read_to_string(deployed("scrape.yaml"))?)?;
        let shipped = shipped["scrape_configs"].as_array().context("jobs")?;
        let folder = Folder::temporary()?;
        let token = token(cluster).await?;
        let authority = folder.path().join("drydock-ca.crt");
        std::fs::write(&authority, cluster.control_plane().pki().drydock.certificate())?;
        let job = |name: &str, interval: &str, targets: &[SocketAddr], tls: Value| {
            let shipped = shipped.iter().find(|job| job["job_name"] == name);
            json!({
                "job_name": name,
                "metric_relabel_configs": shipped.map(|job| &job["metric_relabel_configs"]),
                "scrape_interval": interval,
                "scheme": "https",
                "static_configs": [{ "targets": targets }],
                "authorization": { "credentials": token },
                "tls_config": tls,
            })
        };
        let mut of_hosts = job(
            "apiserver",
            intervals[0],
            hosts,
            json!({ "insecure_skip_verify": true }),
        );
        of_hosts["metric_relabel_configs"] = json!([{ "source_labels": ["__name__"], "regex": "apiserver_admission_webhook_.*", "action": "keep" }]);
        let configuration = json!({
            "global": { "evaluation_interval": "1s" },
            "rule_files": [rules],
            "scrape_configs": [
                of_hosts,
                job(
                    "drydock-apiserver",
                    intervals[0],
                    &[cluster.drydock.address()],
                    json!({ "ca_file": authority, "server_name": SERVER_NAME }),
                ),
                job(
                    "drydock-controller",
                    intervals[1],
                    controllers,
                    json!({ "insecure_skip_verify": true }),
                ),
            ],
        });
        let file = folder.path().join("prometheus.json");
        std::fs::write(&file, configuration.to_string())?;
        let address = Ports::reserve(1)?.take()?;
        let mut command = std::process::Command::new(any_prometheus().await?);
        command
            .arg("--config.file")
            .arg(&file)
            .arg("--storage.tsdb.path")
            .arg(folder.path().join("data"))
            .args(["--web.listen-address", &address.to_string()]);
        let process = Process::spawn(command, "prometheus", folder.path(), Lifetime::WithParent)?;
        let mut started = Self {
            address,
            process,
            _folder: folder,
        };
        let ready = async || Ok(query(address, "up").await.is_ok());
        started.process.ready(TIMEOUT, ready).await?;
        Ok(started)
    }

    /// Waits until an expression has had a value.
    async fn finds(&self, expression: &str) -> Result<()> {
        eventually(expression, TIMEOUT, async || {
            Ok(self.has_values(expression).await?.then_some(()))
        })
        .await
    }

    /// Waits until an expression has a value.
    pub(super) async fn holds(&self, expression: &str) -> Result<()> {
        eventually(expression, TIMEOUT, async || {
            Ok(query(self.address, expression).await?[0]
                .is_object()
                .then_some(()))
        })
        .await
    }

    /// Fails if an alert is pending or firing, once every rule has seen two new samples of both servers and the leader.
    async fn is_silent(&self, when: &str) -> Result<()> {
        for _ in 0..2 {
            let now = now().as_duration().as_secs_f64();
            for gauge in [
                r#"up{job="drydock-apiserver"}"#,
                r#"up{job="apiserver"}"#,
                "leader_election_master_status",
            ] {
                self.holds(&format!("timestamp({gauge}) > {now} and {gauge} == 1"))
                    .await?;
            }
        }
        let scraped = now();
        let mut rules = eventually("an evaluation of all rules", TIMEOUT, async || {
            let mut rules = Vec::new();
            for group in call(self.address, "rules").await?["groups"]
                .as_array()
                .context("groups")?
            {
                // A group is evaluated as of its scheduled time, up to one interval before it starts.
                let started: Timestamp = text(&group["lastEvaluation"])?.parse()?;
                ensure!(started > scraped + Duration::from_secs(1), "{}", group["name"]);
                rules.extend_from_slice(group["rules"].as_array().context("rules")?);
            }
            Ok(Some(rules))
        })
        .await?;
        ensure!(rules.len() > 30, "{} rules", rules.len());
        rules.retain(|rule| rule["state"] != "inactive" || rule["health"] != "ok");
        ensure!(rules.is_empty(), "{when}: {}", json!(rules));
        // `DrydockBridgeFails` sees the first fail-open only after 15 minutes of scrapes.
        let counters = r#"{__name__=~"apiserver_admission_webhook_(fail_open|rejection)_count"}"#;
        let counted = query(self.address, counters).await?;
        ensure!(counted[0].is_null(), "{when}: {counted}");
        Ok(())
    }

    /// Waits until this replica has reviewed a further probe of the leader, and kube-apiserver shows its calls.
    async fn sees_probe_at(&self, replica: SocketAddr) -> Result<()> {
        let probes = format!(r#"sum(eviction_bridge_reviews_total{{outcome="own", instance="{replica}"}})"#);
        let before = query(self.address, &probes).await?;
        let before = before[0]["value"][1].as_str().unwrap_or("0");
        self.holds(&format!("{probes} > {before}")).await?;
        self.holds(r#"apiserver_admission_webhook_request_total{name="eviction-bridge.drydock.local"}"#)
            .await
    }

    /// Whether an expression had a value in the last five minutes.
    pub(super) async fn has_values(&self, expression: &str) -> Result<bool> {
        Ok(query(self.address, &format!("({expression})[5m:1s]")).await?[0].is_object())
    }
}

/// The series that a query returns.
async fn query(address: SocketAddr, expression: &str) -> Result<Value> {
    let encoded: Vec<_> = expression.bytes().map(|byte| format!("%{byte:02x}")).collect();
    let data = call(address, &format!("query?query={}", encoded.concat())).await;
    Ok(data.with_context(|| expression.to_owned())?["result"].take())
}

/// The data at a path of the HTTP API.
async fn call(address: SocketAddr, path: &str) -> Result<Value> {
    let request = format!("GET /api/v1/{path} HTTP/1.0\r\n\r\n");
    let (mut stream, mut response) = (TcpStream::connect(address).await?, String::new());
    stream.write_all(request.as_bytes()).await?;
    tokio::time::timeout(TIMEOUT, stream.read_to_string(&mut response)).await??;
    let mut body: Value = serde_json::from_str(response.split_once("\r\n\r\n").context("a body")?.1)?;
    ensure!(body["status"] == "success", "{body}");
    Ok(body["data"].take())
}

/// A token of an account that may read metrics, and nothing else.
pub(crate) async fn token(cluster: &Cluster) -> Result<String> {
    let kubectl = cluster.kubectl();
    let account = json!({
        "apiVersion": "v1", "kind": "ServiceAccount", "metadata": { "name": ACCOUNT, "namespace": NAMESPACE },
    });
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRoleBinding",
        "metadata": { "name": ACCOUNT },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "drydock-metrics-reader" },
        "subjects": [{ "kind": "ServiceAccount", "name": ACCOUNT, "namespace": NAMESPACE }],
    });
    kubectl.apply(&account.to_string()).await?;
    kubectl.apply(&binding.to_string()).await?;
    let token = kubectl.ok(&["create", "token", ACCOUNT, "-n", NAMESPACE]).await?;
    Ok(token.trim_end().to_owned())
}

/// Drains a node with one pod, which its budget holds until the request is in the metrics.
async fn drain(cluster: &Cluster, prometheus: &Prometheus) -> Result<()> {
    let scope = cluster.scope(NODE).await?;
    scope.add_node(node(NODE)).await?;
    scope.run(pod("web")).await?;
    let budget = scope.protect(pdb("web", "minAvailable", 1), 1).await?;
    let drain = scope.drain(json!({})).await?;
    let active = "evictionrequest_controller_active_interceptor";
    prometheus.finds(active).await?;
    scope.delete(&budget).await?;
    scope.becomes(&drain, "Drained").await.map(drop)
}

/// An autoscaler drains a node whose pod has no request.
async fn autoscale(cluster: &Cluster, prometheus: &Prometheus) -> Result<()> {
    let scope = cluster.scope("monitored-autoscaler").await?;
    let node = path_of(&scope.add_node(node(&scope.name)).await?);
    scope.run(pod("web")).await?;
    let mut taints = scope.get(&node).await?["spec"]["taints"].take();
    let taint = json!({"key": "karpenter.sh/disrupted", "effect": "NoSchedule"});
    taints.as_array_mut().context("taints")?.push(taint);
    scope.patch(&node, json!({"spec": {"taints": taints}})).await?;
    prometheus.finds("eviction_bridge_remaining_pods").await?;
    scope.remove().await
}

/// A program evicts a pod with an interceptor, and another one nominates it.
async fn evict_and_nominate(cluster: &Cluster) -> Result<()> {
    let scope = bridged_scope(cluster, "monitored-bridge").await?;
    let web = scope.create(guarded("web")).await?;
    evict_until_requested(&scope, "web").await?;
    let nomination = json!({ "namespace": scope.name, "name": "web", "uid": web["metadata"]["uid"] });
    nominate(cluster, &scope.name, &json!({ "nominations": [nomination] })).await?;
    Ok(())
}

#[tokio::test]
#[ignore = "needs Prometheus: make test-all"]
async fn dashboards_and_alerts_show_what_both_programs_measure() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let prometheus = Prometheus::start(&cluster, &[cluster.drydock.controller_address()]).await?;
    drain(&cluster, &prometheus).await?;
    evict_and_nominate(&cluster).await?;
    autoscale(&cluster, &prometheus).await?;
    let mut empty = panels()?;
    eventually("every panel shows something", TIMEOUT, async || {
        let mut left = Vec::new();
        for (title, expression) in empty.drain(..) {
            if !prometheus.has_values(&expression).await? {
                left.push((title, expression));
            }
        }
        empty = left;
        ensure!(empty.is_empty(), "{empty:?}");
        Ok(Some(()))
    })
    .await?;
    let scope = cluster.scope("monitored-rollout").await?;
    scope.add_node(node(&scope.name)).await?;
    let active = scope.create(rollout(&scope.name, &scope.name)).await?;
    let named = "noderollout_controller_rollout_node{rollout=\"monitored-rollout\", phase=\"Acting\"}";
    prometheus.finds(named).await?;
    let acting = scope.get(&path_of(&active)).await?;
    let child = text(&acting["status"]["nodes"][0]["maintenance"])?;
    scope.delete(&scope.path("NodeMaintenance", &child)).await?;
    scope.remove().await?;
    let names = alerting_metrics()?;
    ensure!(names.len() > 10, "{names:?}");
    for name in names {
        let any = format!("{{__name__=~\"{name}(_bucket)?\"}}");
        ensure!(prometheus.has_values(&any).await?, "{name} does not exist");
    }
    // `kubectl drydock` needs no help from Prometheus, so nothing of a healthy cluster may fire.
    let firing = "ALERTS{alertstate=\"firing\", severity=\"critical\"}";
    ensure!(
        !prometheus.has_values(firing).await?,
        "an alert fires without a cause"
    );
    let kubectl = cluster.kubectl();
    kubectl
        .ok(&["delete", "nodemaintenance", NODE, "--timeout=50s"])
        .await?;
    kubectl.ok(&["delete", "namespace", NODE, "--wait=false"]).await?;
    kubectl.ok(&["delete", "node", NODE]).await?;
    Ok(())
}

#[tokio::test]
#[ignore = "needs Prometheus: make test-all"]
async fn alerts_fire_for_their_causes_and_the_scrape_jobs_are_valid() -> Result<()> {
    let promtool = prometheus().await?.join("promtool");
    let cases = |name| {
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("cluster/prometheus")
            .join(name)
    };
    for (arguments, file) in [
        (["check", "rules", "--lint=all"], deployed("alerts.yaml")),
        (["check", "rules", "--lint=all"], deployed("alerts-etcd.yaml")),
        (["check", "rules", "--lint=all"], deployed("alerts-backup.yaml")),
        (["check", "config", "--syntax-only"], deployed("scrape.yaml")),
        (["test", "rules", "--diff"], cases("alerts_test.yaml")),
        (["test", "rules", "--diff"], cases("alerts_etcd_test.yaml")),
        (["test", "rules", "--diff"], cases("alerts_backup_test.yaml")),
    ] {
        let command = Command::new(&promtool).args(arguments).arg(&file).output();
        let output = tokio::time::timeout(Duration::from_mins(1), command).await??;
        ensure!(
            output.status.success(),
            "promtool {}: {}{}",
            arguments.join(" "),
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs Prometheus: make test-all"]
async fn with_two_controllers_panels_count_each_pod_once_and_see_the_first_eviction() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    let second = Ports::reserve(1)?.take()?;
    let _standby = cluster.controller("standby", &[&format!("--secure-port={}", second.port())])?;
    let prometheus = Prometheus::start(&cluster, &[cluster.drydock.controller_address(), second]).await?;
    prometheus
        .finds("count(leader_election_master_status) == 2")
        .await?;
    let scope = bridged_scope(&cluster, NODE).await?;
    scope.add_node(node(NODE)).await?;
    let wait = json!({"podSelector": {"matchLabels": {"app": "job"}}, "wait": {}, "timeoutSeconds": 7200});
    let hook = scope.create(object("EvictionHook", "job").spec(wait)).await?;
    scope.becomes(&path_of(&hook), "Accepted").await?;
    let job = scope.run(pod("job")).await?;
    evict_until_requested(&scope, "job").await?;
    scope.shows(&request_of(&job), "Waiting for the pod").await?;
    for name in ["a", "b", "c", "d", "e"] {
        scope.run(pod(name).intercepted_by(GUARD)).await?;
        evict_until_requested(&scope, name).await?;
    }
    scope.request_eviction(&scope.run(pod("plain")).await?).await?;

    let (panels, both_see_all) = (panels()?, "count(pod_evacuations_in_progress == 6) == 2");
    for (title, comparison) in [
        ("Pods waiting to leave", "== 5"),
        ("Active requests by interceptor", "== 5"),
        ("Active requests by requester", "== 6"),
        ("In progress for these programs", "== 6"),
        ("Evictions by result", "> 0"),
    ] {
        let (_, expression) = panels
            .iter()
            .find(|panel| panel.0.contains(title))
            .context(title)?;
        prometheus
            .finds(&format!("({expression}) {comparison} and on () {both_see_all}"))
            .await?;
    }
    prometheus
        .finds(&format!(
            r#"ALERTS{{alertname="DrydockDrainStuck", node="{NODE}"}}"#
        ))
        .await
}

#[test]
fn stat_panels_show_the_present_in_colours_of_their_own() -> Result<()> {
    for name in ["drains.json", "server.json"] {
        let dashboard: Value = serde_json::from_str(&std::fs::read_to_string(deployed(name))?)?;
        let panels = dashboard["panels"].as_array().context("panels")?;
        for panel in panels.iter().filter(|panel| panel["type"] == "stat") {
            // By default, Grafana shows the last value in the time range: green below 80 or without data, else red.
            let base = &panel["fieldConfig"]["defaults"]["thresholds"]["steps"][0];
            ensure!(
                panel["targets"][0]["instant"] == true && base["color"] == "text",
                "{panel}"
            );
        }
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_healthy_installation_raises_no_alert() -> Result<()> {
    let backups = Folder::temporary()?;
    let embedded = Options {
        server_flags: vec![
            format!(
                "--incremental-backup-dir={}",
                backups.path().join("backups").display()
            ),
            "--backup-interval=1h".to_owned(),
        ],
        ..Options::default()
    };
    let on_etcd = Options {
        etcd_servers: 1,
        ..Options::default()
    };
    tokio::try_join!(
        async {
            Box::pin(stays_silent(embedded))
                .await
                .context("the embedded store")
        },
        async { Box::pin(stays_silent(on_etcd)).await.context("etcd") },
    )
    .map(drop)
}

async fn stays_silent(options: Options) -> Result<()> {
    let cluster = Cluster::start(options).await?;
    let second = Ports::reserve(1)?.take()?;
    let controllers = [cluster.drydock.controller_address(), second];
    // As in an installation, the webhook exists before a replica serves it.
    bridged_scope(&cluster, "self-test").await?;
    cluster.restart_controller(&self_test::FLAGS).await?;
    let host = cluster.control_plane().apiserver_address();
    let prometheus = Prometheus::with_intervals(
        &cluster,
        &controllers,
        &[host],
        ["4s"; 2],
        &deployed("alerts*.yaml"),
    )
    .await?;
    prometheus.holds("leader_election_master_status == 1").await?;
    let port = format!("--secure-port={}", second.port());
    let standby = cluster.controller("standby", &[&port, self_test::FLAGS[0], self_test::FLAGS[1]])?;
    prometheus
        .sees_probe_at(cluster.drydock.controller_address())
        .await?;
    prometheus.is_silent("after an idle start").await?;
    prometheus
        .holds("drydock_kubernetes_build_info and on () absent(kubernetes_build_info)")
        .await?;

    let scope = cluster.scope(NODE).await?;
    scope.add_node(node(NODE)).await?;
    scope
        .create(deployment("web", 1).annotation(SURGE_ANNOTATION, "true"))
        .await?;
    scope.ready_pods(1).await?;
    scope.add_node(node("spare")).await?;
    let drain = scope.create(maintenance(NODE, &[NODE])).await?;
    scope.becomes(&path_of(&drain), "Drained").await?;
    prometheus.is_silent("after a drain").await?;

    cluster.drydock.stop_part(Part::ApiServer).await?;
    cluster.drydock.start_part(Part::ApiServer).await?;
    cluster.drydock.available().await?;
    // In an upgrade, and in a drain of its node, the leader leaves the Service before it gets SIGTERM.
    let moved = webhook(cluster.control_plane(), second.port(), BRIDGED)?;
    cluster.kubectl().apply(&moved.to_string()).await?;
    prometheus.sees_probe_at(second).await?;
    cluster.drydock.stop_part(Part::Controller).await?;
    cluster.leads("standby").await?;
    prometheus.sees_probe_at(second).await?;
    prometheus
        .is_silent("after a restart of the server, and a change of leader")
        .await?;

    drop(standby);
    cluster.drydock.kill_part(Part::ApiServer);
    let panels = panels()?;
    for title in ["Servers up", "Leaders"] {
        let (_, expression) = panels
            .iter()
            .find(|panel| panel.0.contains(title))
            .context(title)?;
        prometheus.holds(&format!("({expression}) == 0")).await?;
    }
    prometheus.holds(r#"ALERTS{alertname="DrydockServerDown"}"#).await
}
