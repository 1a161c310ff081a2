//! `drydock-installer` with the shipped RBAC. Each test installs a Drydock of its own, since it unregisters the API.

use std::ops::Deref;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drydock_client::{nodeagent, noderollout};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::pki::Authority;
use drydock_tests::cluster::{
    Component, Drydock, Lifetime, NAMESPACE, Namespaces, Part, Ports, Process, Road, Webhooks, own_binaries,
};
use drydock_tests::objects::paused_rollout;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::fixture::{
    Api, BarePlane, Build as _, GUARD, ROOT, TIMEOUT, eviction_request, idle_maintenance, is_cordoned,
    maintenance, node, page, path, path_of, pdb, pod, text, texts, workload,
};
use crate::hooks::http::{answer, http_hook};

const GATE: &str = "nodemaintenance.coordination.k8s.io/drain";
const BRIDGED_DRAIN: &str = "evictionrequest.coordination.k8s.io/bridged-drain";
pub(super) const CORDONED: &str = "evictionrequest.coordination.k8s.io/cordoned";
const INSTALLER: &str = "drydock-installer";
pub(super) const CURRENT: &str = "/apis/apiregistration.k8s.io/v1/apiservices/v1alpha3.coordination.k8s.io";
pub(super) const OLDER: &str = "/apis/apiregistration.k8s.io/v1/apiservices/v1alpha1.coordination.k8s.io";
pub(super) const WEBHOOK: &str =
    "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/drydock-eviction-bridge";
const OTHER_WEBHOOKS: [&str; 3] = [
    "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/drydock-own-evictions",
    "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/drydock-preemption",
    "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/drydock-daemonset-gate",
];
const SECRETS: &str = "/api/v1/namespaces/drydock-system/secrets";
pub(super) const SERVING: &str = "/api/v1/namespaces/drydock-system/secrets/drydock-apiserver-serving";
const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/drydock-system/leases/drydock-controller";
const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/drydock-system/deployments/drydock-installer";
const NODE: &str = "/api/v1/nodes/worker";
const POD: &str = "/api/v1/namespaces/default/pods/app";
const ROLLOUT: &str = "/apis/coordination.k8s.io/v1alpha3/noderollouts/pool";
const AGENT: &str = "/apis/apps/v1/namespaces/default/daemonsets/drydock-node-agent";

/// A Drydock that was installed without the installer: its Secret has a certificate whose CA key is not in the cluster.
pub(crate) struct Installation<'a> {
    pub(crate) drydock: Drydock<'a>,
    api: Api,
    program: PathBuf,
    kubeconfig: PathBuf,
}

pub(crate) struct Installer {
    pub(super) process: Process,
    pub(super) port: u16,
}

pub(crate) async fn with_cluster(test: impl AsyncFnOnce(&Installation<'_>) -> Result<()>) -> Result<()> {
    let plane = BarePlane::take().await?;
    let drydock = Drydock::start(&*plane).await?;
    for document in page("deploy/base/drydock.yaml")?.split("\n---\n") {
        if serde_saphyr::from_str::<Value>(document)
            .is_ok_and(|object| object["metadata"]["name"] == INSTALLER)
        {
            plane.admin().apply(document).await?;
        }
    }
    // It has no Service here, so it is registered for calls that no test makes.
    plane
        .admin()
        .apply(&page("deploy/bridge/webhook.yaml")?.replace("pods/eviction", "pods/attach"))
        .await?;
    let token = plane
        .admin()
        .ok(&["create", "token", INSTALLER, "-n", NAMESPACE])
        .await?;
    let api = Api::new(&plane)?;
    let secret = json!({
        "metadata": { "name": "drydock-apiserver-serving" },
        "type": "kubernetes.io/tls",
        "stringData": {
            "ca.crt": plane.pki().drydock.certificate(),
            "tls.crt": drydock.serving().certificate,
            "tls.key": drydock.serving().key,
        },
    });
    api.caller.post(SECRETS, &secret).await?.expect(201)?;
    let program = own_binaries().await?.join(INSTALLER);
    let kubeconfig = plane.kubeconfig_with_token(INSTALLER, token.trim())?;
    Box::pin(test(&Installation {
        drydock,
        api,
        program,
        kubeconfig,
    }))
    .await
}

fn decoded(value: &Value) -> Result<String> {
    Ok(String::from_utf8(STANDARD.decode(text(value)?)?)?)
}

impl Installer {
    /// Waits until it has logged this problem, and is not ready.
    pub(super) async fn reports(&self, problem: &str) -> Result<()> {
        eventually(problem, TIMEOUT, async || {
            Ok(std::fs::read_to_string(self.process.log())?
                .contains(problem)
                .then_some(()))
        })
        .await?;
        self.responds("/readyz", "\r\n\r\nnot ready: see the log").await
    }

    pub(super) async fn responds(&self, path: &str, expected: &str) -> Result<()> {
        eventually(expected, TIMEOUT, async || {
            let mut stream = TcpStream::connect(("127.0.0.1", self.port)).await?;
            stream
                .write_all(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes())
                .await?;
            let mut response = String::new();
            stream.read_to_string(&mut response).await?;
            ensure!(response.contains(expected), "{response}");
            Ok(Some(()))
        })
        .await
    }

    /// Waits until it is ready, then stops it.
    pub(crate) async fn finish(self) -> Result<()> {
        self.responds("/readyz", "200 OK").await?;
        self.stop().await
    }

    pub(super) async fn stop(self) -> Result<()> {
        ensure!(self.process.terminate(TIMEOUT).await?.success());
        Ok(())
    }
}

impl Deref for Installation<'_> {
    type Target = Api;

    fn deref(&self) -> &Api {
        &self.api
    }
}

impl Installation<'_> {
    fn command(&self, name: &str, flags: &str) -> Command {
        let mut command = Command::new(&self.program);
        command
            .args([name, "--namespace", NAMESPACE, "--kubeconfig"])
            .arg(&self.kubeconfig);
        command.args(flags.split_whitespace());
        command
    }

    pub(crate) fn run(&self, flags: &str) -> Result<Installer> {
        let port = Ports::reserve(1)?.take()?.port();
        let flags = format!(
            "{flags} --health-port={port} --service-port={}",
            self.drydock.address().port()
        );
        let directory = self.drydock.control_plane().folder().path();
        let process = Process::spawn(
            self.command("run", &flags),
            &format!("installer-{port}"),
            directory,
            Lifetime::WithParent,
        )?;
        Ok(Installer { process, port })
    }

    pub(crate) async fn uninstall(&self, flags: &str, code: i32, expected: &str) -> Result<()> {
        let output = tokio::process::Command::from(self.command("uninstall", flags))
            .output()
            .await?;
        let log = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.code() == Some(code) && log.contains(expected),
            "{}: {log}",
            output.status
        );
        Ok(())
    }

    /// Lets Drydock's namespace admit pods of the default service account that have no security context.
    pub(super) async fn admit_any_pod(&self) -> Result<()> {
        let account = "/api/v1/namespaces/drydock-system/serviceaccounts/default";
        self.until(account, |_| true).await?;
        let unrestricted =
            json!({ "metadata": { "labels": { "pod-security.kubernetes.io/enforce": null } } });
        self.patch("/api/v1/namespaces/drydock-system", unrestricted)
            .await
            .map(drop)
    }

    /// The verb and URI of each of the installer's calls to this control plane so far.
    pub(super) fn calls(&self) -> Result<Vec<String>> {
        let log = std::fs::read_to_string(self.drydock.control_plane().audit_log())?;
        let user = format!("system:serviceaccount:{NAMESPACE}:{INSTALLER}");
        (log.lines().filter(|line| line.contains(&user)))
            .filter_map(|line| serde_json::from_str::<Value>(line).ok())
            .map(|call| Ok(format!("{} {}", text(&call["verb"])?, text(&call["requestURI"])?)))
            .collect()
    }

    async fn are_gone(&self, paths: &[&str]) -> Result<()> {
        for path in paths {
            self.caller.get(path).await?.expect(404)?;
        }
        Ok(())
    }

    /// Only the installer reads the endpoint: the aggregator follows the `ExternalName` of the Service.
    pub(crate) async fn set_server_ready(&self, ready: bool) -> Result<()> {
        let slice = json!({
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": { "name": "server", "namespace": NAMESPACE, "labels": { "kubernetes.io/service-name": "drydock-apiserver" } },
            "addressType": "IPv4",
            "endpoints": [{ "addresses": ["192.0.2.1"], "conditions": { "ready": ready } }],
        });
        self.apply(slice).await.map(drop)
    }

    /// Starts a drain that an interceptor and a PDB delay, of a pod that a user has also requested. Returns the path of the request.
    async fn start_drain(&self) -> Result<String> {
        self.add_node(node("worker")).await?;
        self.create(pdb("app", "minAvailable", 1).namespace("default"))
            .await?;
        self.create(pod("app").namespace("default").intercepted_by(GUARD))
            .await?;
        let uid = text(&self.becomes(POD, "Ready").await?["metadata"]["uid"])?;
        let request = self.create(eviction_request("default", "app", &uid)).await?;
        self.create(maintenance("kernel", &["worker"])).await?;
        self.create(idle_maintenance("planned", "worker")).await?;
        self.until(NODE, is_cordoned).await?;
        self.shows(NODE, "DrydockMaintenance").await?;
        self.until(POD, |pod| {
            pod["metadata"]["annotations"]
                .to_string()
                .contains("eviction-in-progress")
        })
        .await?;
        self.start_rollout().await?;
        Ok(path_of(&request))
    }

    /// Adds a node that another program drains, with marks that the controller has no reason to remove. Returns its path.
    async fn start_bridged_drain(&self) -> Result<String> {
        let path = path_of(&self.add_node(node("upgraded")).await?);
        let record = json!({"admin": {"since": "2999-01-01T00:00:00Z", "last": "2999-01-01T00:00:00Z", "until": "2999-01-01T00:15:00Z"}});
        let marks = json!({
            "metadata": {"labels": {CORDONED: "true"}, "annotations": {BRIDGED_DRAIN: record.to_string()}},
            "spec": {"unschedulable": true},
        });
        self.patch(&path, marks).await?;
        Ok(path)
    }

    /// Starts a rollout that waits for the drain, beside a node agent whose pod has ended.
    async fn start_rollout(&self) -> Result<()> {
        let agent = workload("DaemonSet", "drydock-node-agent", 0).namespace("default");
        self.create(agent.pod_spec(json!({ "nodeSelector": { "app": "agent" } })))
            .await?;
        let marks = json!({ "metadata": {
            "labels": { nodeagent::REBOOT_REQUIRED_LABEL: "true" },
            "annotations": { nodeagent::DUTIES_ANNOTATION: "Reboot", nodeagent::POD_ANNOTATION: "default/agent" },
        } });
        self.patch(NODE, marks).await?;
        self.create(paused_rollout("pool", "worker").spec(json!({ "paused": false })))
            .await?;
        self.until(ROLLOUT, |it| {
            it["metadata"]["finalizers"][0] == noderollout::FINALIZER
        })
        .await?;
        self.until(NODE, |node| {
            node["spec"].to_string().contains(noderollout::PENDING_TAINT)
        })
        .await
        .map(drop)
    }

    async fn is_uninstalled(&self) -> Result<()> {
        self.are_gone(&[CURRENT, OLDER, WEBHOOK, DEPLOYMENT, AGENT])
            .await?;
        let node = self.get(NODE).await?;
        let marks = json!([
            node["spec"],
            node["metadata"]["labels"],
            node["metadata"]["annotations"]
        ]);
        for key in [
            "noderollout.",
            "scale-down",
            nodeagent::DUTIES_ANNOTATION,
            nodeagent::REBOOT_REQUIRED_LABEL,
        ] {
            ensure!(!marks.to_string().contains(key), "{marks}");
        }
        ensure!(node["spec"]["unschedulable"].is_null(), "{node}");
        ensure!(!node["status"].to_string().contains("DrydockMaintenance"));
        ensure!(node["metadata"]["annotations"]["nodemaintenance.coordination.k8s.io/status"].is_null());
        ensure!(
            !self.get(POD).await?["metadata"]["annotations"]
                .to_string()
                .contains("descheduler")
        );
        Ok(())
    }
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn two_instances_take_over_a_certificate_without_a_failed_request() -> Result<()> {
    with_cluster(async |cluster| {
        let uid = cluster.get(CURRENT).await?["metadata"]["uid"].clone();
        let plane = cluster.drydock.control_plane();
        Webhooks::register(&cluster.drydock).await?;
        let own = page("deploy/bridge/webhook.yaml")?.replace("pods/eviction", "pods/attach");
        plane
            .admin()
            .apply(&own.replace("drydock-eviction-bridge", "drydock-own-evictions"))
            .await?;
        let flags = "--bridge --etcd-members=3 --certificate-lifetime=60s";
        let installers = [cluster.run(flags)?, cluster.run(flags)?];
        let mut failures = Vec::new();
        eventually("the old CA to be dropped", 2 * TIMEOUT, async || {
            // The kubelet's part.
            let secret = cluster.get(SERVING).await?;
            for suffix in ["crt", "key"] {
                let staged = plane.folder().path().join("staged");
                plane
                    .folder()
                    .write("staged", decoded(&secret["data"][format!("tls.{suffix}")])?)?;
                std::fs::rename(
                    &staged,
                    staged.with_file_name(format!("drydock-serving.{suffix}")),
                )?;
            }
            failures.extend(cluster.get(&format!("{ROOT}/nodemaintenances")).await.err());
            Ok(
                (!decoded(&secret["data"]["ca.crt"])?.contains(&plane.pki().drydock.certificate()))
                    .then_some(()),
            )
        })
        .await?;
        ensure!(failures.is_empty(), "{failures:?}");
        cluster.get(&format!("{ROOT}/nodemaintenances")).await?;
        let service = cluster.get(CURRENT).await?;
        ensure!(
            service["metadata"]["uid"] == uid
                && service["metadata"]["ownerReferences"][0]["name"] == INSTALLER
        );
        ensure!(service["spec"]["caBundle"] == cluster.get(SERVING).await?["data"]["ca.crt"]);

        let bridge = format!("{SECRETS}/drydock-controller-serving");
        let ca = cluster.get(WEBHOOK).await?["webhooks"][0]["clientConfig"]["caBundle"].clone();
        for other in OTHER_WEBHOOKS {
            cluster
                .until(other, |it| it["webhooks"][0]["clientConfig"]["caBundle"] == ca)
                .await?;
        }
        cluster
            .patch(
                &bridge,
                json!({ "data": { "tls.key": "AAAA", "ca.crt": "AAAA" } }),
            )
            .await?;
        cluster
            .until(&bridge, |secret| {
                secret["data"]["tls.key"] != "AAAA" && secret["data"]["ca.crt"] == ca
            })
            .await?;
        let mut logs = String::new();
        for installer in installers {
            logs += &std::fs::read_to_string(installer.process.log())?;
            installer.finish().await?;
        }
        ensure!(logs.matches("created a CA").count() == 3, "{logs}");
        cluster
            .uninstall("", 0, "deleted Secret drydock-etcd-client")
            .await?;
        ensure!(cluster.get(SECRETS).await?["items"] == json!([]));
        cluster.are_gone(&OTHER_WEBHOOKS).await
    })
    .await
}

#[tokio::test]
async fn only_a_server_that_works_stays_registered() -> Result<()> {
    with_cluster(async |cluster| {
        let shipped = cluster.get(CURRENT).await?["spec"].clone();
        cluster.delete(CURRENT).await?;
        let foreign = cluster
            .patch(OLDER, json!({ "spec": { "service": { "name": "other" } } }))
            .await?;
        let wrong = json!({
            "metadata": { "annotations": { "cert-manager.io/certificate-name": "drydock-apiserver" } },
            "stringData": { "ca.crt": Authority::new("wrong")?.certificate() },
        });
        let secret = cluster.patch(SERVING, wrong).await?;
        cluster.set_server_ready(false).await?;
        let cordoned = node("worker").spec(json!({ "unschedulable": true }));
        cluster.create(cordoned).await?;
        let installer = cluster.run("--registration-timeout=4s")?;
        installer.reports("waiting for a ready pod").await?;
        // It needs no server to keep the controllers off a drained node.
        cluster.shows(NODE, CORDONED).await?;
        installer
            .reports("served by the Service drydock-system/other")
            .await?;
        cluster.are_gone(&[CURRENT]).await?;

        cluster.set_server_ready(true).await?;
        installer.reports("withdrew the APIService").await?;
        cluster.gone(CURRENT).await?;
        cluster
            .shows("/api/v1/namespaces/drydock-system/events", "x509")
            .await?;
        ensure!(
            cluster.get(SERVING).await? == secret,
            "cert-manager's Secret was changed"
        );
        ensure!(cluster.get(OLDER).await?["spec"] == foreign["spec"]);

        cluster
            .patch(SERVING, json!({ "data": { "ca.crt": shipped["caBundle"] } }))
            .await?;
        cluster.delete(OLDER).await?;
        installer.finish().await?;
        let service = cluster.get(CURRENT).await?;
        ensure!(
            service["spec"] == shipped && service["metadata"]["annotations"].is_null(),
            "{service}"
        );

        cluster
            .delete("/apis/rbac.authorization.k8s.io/v1/clusterroles/drydock-installer")
            .await?;
        cluster.gone(CURRENT).await?;
        cluster.gone(OLDER).await
    })
    .await
}

/// Whether the node has the bridge's annotation, and its label.
fn bridge_marks(node: &Value) -> [bool; 2] {
    let metadata = &node["metadata"];
    [
        &metadata["annotations"][BRIDGED_DRAIN],
        &metadata["labels"][CORDONED],
    ]
    .map(Value::is_string)
}

#[tokio::test]
async fn uninstall_in_mid_drain_refuses_or_returns_the_nodes() -> Result<()> {
    with_cluster(async |cluster| {
        let request = cluster.start_drain().await?;
        let maintenance = format!("{ROOT}/nodemaintenances/kernel");
        let upgraded = cluster.start_bridged_drain().await?;
        crate::surge::date(cluster, POD).await?;
        cluster
            .uninstall("", 1, "Unfinished rollouts: pool. Active maintenances: kernel. ")
            .await?;
        ensure!(cluster.get(&maintenance).await?["spec"]["stage"] == "Drain");
        cluster.drydock.stop_part(Part::Controller).await?;
        cluster
            .uninstall("--return-nodes --timeout=1s", 1, "still installed")
            .await?;
        for path in [CURRENT, OLDER, WEBHOOK, DEPLOYMENT, &request] {
            cluster.get(path).await?;
        }
        cluster.drydock.start_part(Part::Controller).await?;
        ensure!(bridge_marks(&cluster.get(&upgraded).await?) == [true; 2]);
        cluster
            .uninstall("--return-nodes", 0, "deleted EvictionRequest")
            .await?;
        cluster.is_uninstalled().await?;
        let upgraded = cluster.get(&upgraded).await?;
        ensure!(
            bridge_marks(&upgraded) == [false; 2] && is_cordoned(&upgraded),
            "{upgraded}"
        );

        // The Secret was not generated, so it is still there.
        cluster.set_server_ready(true).await?;
        cluster.run("--certificates=external")?.finish().await?;
        let maintenance = cluster.get(&maintenance).await?;
        ensure!(
            maintenance["spec"]["stage"] == "Complete" && maintenance["metadata"]["finalizers"].is_null()
        );
        cluster.are_gone(&[&request, ROLLOUT]).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn uninstall_waits_until_a_pod_that_was_handed_over_is_told_of_the_cancellation() -> Result<()> {
    if !Namespaces::are_possible() {
        return drydock_tests::skip("network namespaces need root and iproute2");
    }
    with_cluster(async |cluster| {
        let network = Namespaces::new(0, cluster.drydock.control_plane().folder().path()).await?;
        let listener = TcpListener::bind((network.own_address(), 0)).await?;
        let (ip, port) = (listener.local_addr()?.ip(), listener.local_addr()?.port());
        cluster.add_node(node("worker")).await?;
        let main =
            json!({"name": "main", "image": "main", "ports": [{"name": "admin", "containerPort": port}]});
        let worker = pod("app").namespace("default").label("app", "db");
        cluster.create(worker.spec(json!({"containers": [main]}))).await?;
        cluster.becomes(POD, "Ready").await?;
        let address = json!({"status": {"podIP": ip, "podIPs": [{"ip": ip}]}});
        cluster.patch(&format!("{POD}/status"), address).await?;
        let hook = path_of(&cluster.create(http_hook().namespace("default")).await?);
        cluster.becomes(&hook, "Accepted").await?;
        // The drain would request the eviction again if only the request were deleted.
        cluster.create(maintenance("kernel", &["worker"])).await?;
        answer(&listener, "POST", 500).await?;
        cluster
            .until(&hook, |it| it["status"]["slots"][0]["phase"] == "Failed")
            .await?;

        let worker = async {
            answer(&listener, "DELETE", 503).await?;
            // The installer is still waiting, since it has not stopped Drydock's Deployments.
            cluster.get(DEPLOYMENT).await?;
            answer(&listener, "DELETE", 200).await
        };
        tokio::try_join!(cluster.uninstall("--force", 0, "deleted Deployment"), worker)?;
        cluster.are_gone(&[CURRENT, DEPLOYMENT]).await?;
        ensure!(cluster.get(POD).await?["metadata"]["deletionTimestamp"].is_null());
        Ok(())
    })
    .await
}

/// In a large cluster, the Job's deadline may end a list of all pods, so the detached pod must come before it.
async fn force_with_one_list_of_pods(cluster: &Installation<'_>, detached: &str) -> Result<()> {
    let mirror = path_of(&cluster.create(pod("static").namespace("default")).await?);
    let stopped = json!({nodeagent::STATIC_PODS_ANNOTATION: "default/static"});
    cluster
        .patch(NODE, json!({"metadata": {"annotations": stopped}}))
        .await?;
    let earlier = cluster.calls()?.len();
    cluster.uninstall("--force", 0, "released Node worker").await?;
    let calls = cluster.calls()?.split_off(earlier);
    // The static pod is back, so one look is enough.
    assert_eq!(calls.iter().filter(|call| call.contains(&mirror)).count(), 1);
    let lists_all = |call: &String| call.starts_with("list /api/v1/pods?") && !call.contains("Selector=");
    ensure!(
        calls.iter().filter(|call| lists_all(call)).count() == 1,
        "{calls:#?}"
    );
    let mut first =
        (calls.iter()).take_while(|call| !lists_all(call) && !call.starts_with("patch /api/v1/nodes/"));
    ensure!(
        first.any(|call| call.starts_with(&format!("patch {detached}?"))),
        "{calls:#?}"
    );
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_reinstall_after_a_forced_uninstall_resumes_nothing() -> Result<()> {
    with_cluster(async |cluster| {
        let request = cluster.start_drain().await?;
        let changes = crate::surge::Changes::make(cluster.drydock.control_plane()).await?;
        cluster.drydock.kill_part(Part::Controller);
        let balanced = crate::balance::leave_cost(cluster.drydock.control_plane()).await?;
        let detached = crate::surge::leave_detached_from_rollout(cluster.drydock.control_plane()).await?;
        let gates = json!({"schedulingGates": [{"name": GATE}, {"name": "example.com/quota"}]});
        let gated = path_of(
            &cluster
                .create(pod("gated").namespace("default").spec(gates))
                .await?,
        );
        let mut conditions = cluster.get(NODE).await?["status"]["conditions"].take();
        let shutdown =
            json!({"type": nodeagent::SHUTDOWN_CONDITION, "status": "True", "reason": "DrydockMaintenance"});
        conditions
            .as_array_mut()
            .into_iter()
            .for_each(|all| all.push(shutdown.clone()));
        let status = json!({"status": {"conditions": conditions}});
        cluster.patch(&format!("{NODE}/status"), status).await?;
        let leases = async || {
            let all = cluster.get(&path("Lease", NAMESPACE, "")).await?;
            anyhow::Ok(texts(&all["items"], "/metadata/name").join(" "))
        };
        assert_eq!(leases().await?, "drydock-controller drydock-recorder");
        cluster.drydock.kill_part(Part::ApiServer);
        cluster
            .uninstall("--return-nodes", 1, "The server is unavailable")
            .await?;
        force_with_one_list_of_pods(cluster, &detached).await?;
        cluster.is_uninstalled().await?;
        // It marks the store as not purged.
        assert_eq!(leases().await?, "drydock-controller");
        changes.are_undone().await?;
        let reattached = cluster.get(&detached).await?["metadata"].take();
        ensure!(
            reattached["ownerReferences"][0]["name"] == "web-h" && reattached["annotations"].is_null(),
            "{reattached}"
        );
        // The next test needs the pod's namespace gone.
        let no_finalizers = json!({"metadata": {"finalizers": null}});
        cluster.patch(&detached, no_finalizers).await?;
        ensure!(cluster.get(&balanced).await?["metadata"]["annotations"].is_null());
        assert_eq!(
            cluster.get(&gated).await?["spec"]["schedulingGates"],
            json!([{"name": "example.com/quota"}])
        );
        // As if the server had never started: no registration, no Lease, no node to release.
        cluster.delete(LEASE).await?;
        cluster
            .uninstall("", 0, "The Lease drydock-controller is kept")
            .await?;

        cluster
            .delete("/apis/policy/v1/namespaces/default/poddisruptionbudgets/app")
            .await?;
        cluster.drydock.start_part(Part::ApiServer).await?;
        cluster.drydock.start_controller(Road::Direct).await?;
        cluster.set_server_ready(true).await?;
        cluster.run("--certificates=external")?.finish().await?;
        cluster
            .until(LEASE, |lease| {
                lease["spec"]["holderIdentity"]
                    .as_str()
                    .is_some_and(|holder| holder != "drydock-uninstall")
            })
            .await?;
        cluster
            .are_gone(&[&request, ROLLOUT, &format!("{ROOT}/nodemaintenances/kernel")])
            .await?;
        cluster.get(&format!("{ROOT}/nodemaintenances/planned")).await?;
        ensure!(cluster.get(POD).await?["metadata"]["deletionTimestamp"].is_null());
        ensure!(cluster.get(NODE).await?["spec"]["unschedulable"].is_null());
        Ok(())
    })
    .await
}

#[tokio::test]
async fn deleting_the_namespace_unregisters_the_api() -> Result<()> {
    with_cluster(async |cluster| {
        let installer = cluster.run("--certificates=external")?;
        installer.responds("/readyz", "200 OK").await?;
        // Ordered namespace deletion keeps the account until the pod is gone; this process has no pod.
        cluster
            .drydock
            .control_plane()
            .kill_component(Component::ControllerManager);
        cluster.delete("/api/v1/namespaces/drydock-system").await?;
        installer.finish().await?;
        cluster.are_gone(&[CURRENT, OLDER]).await
    })
    .await
}
