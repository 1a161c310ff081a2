//! The stand-in, with the shipped RBAC. The suite `nodes` tests it behind real Services.

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::pki::Validity;
use drydock_tests::cluster::{Component, NAMESPACE, Part, Ports, SERVER_NAME};
use serde_json::{Value, json};

use super::installer::{CURRENT, Installation, Installer, OLDER, SERVING, with_cluster};
use crate::fixture::{
    Build as _, ROOT, Shell, TIMEOUT, eviction_request, idle_maintenance, path_of, pod, text,
};

const SERVICE: &str = "drydock-stand-in";
const SERVER_SERVICE: &str = "drydock-apiserver";
const MESSAGE: &str =
    "a stand-in answers so that namespaces can be deleted. Find the cause: kubectl drydock doctor";
const SERVICES: &str = "/api/v1/namespaces/drydock-system/services";
const LABEL: &str = "installer.drydock.local/stand-in";
const OWNED: &str = "/api/v1/namespaces/default/configmaps/owned";

/// Creates the Service, and pods for two installers and for one on a dead node. Returns two free ports.
async fn prepare(cluster: &Installation<'_>) -> Result<[u16; 2]> {
    let service = json!({ "metadata": { "name": SERVICE }, "spec": { "type": "ExternalName", "externalName": "localhost" } });
    cluster.caller.post(SERVICES, &service).await?.expect(201)?;
    cluster.admit_any_pod().await?;
    for name in ["one", "two", "dead"] {
        let labels = json!({ "app.kubernetes.io/name": "drydock-installer", LABEL: (name == "dead").then_some("true") });
        let created = cluster.create(pod(name).namespace(NAMESPACE)).await?;
        cluster
            .patch(&path_of(&created), json!({ "metadata": { "labels": labels } }))
            .await?;
    }
    let mut ports = Ports::reserve(2)?;
    Ok([ports.take()?.port(), ports.take()?.port()])
}

/// The Service leads to `service_port`, whichever installer writes it.
fn start(cluster: &Installation<'_>, pod: &str, port: u16, service_port: u16) -> Result<Installer> {
    cluster.run(&format!(
        "--certificates=external --pod-name={pod} --stand-in-port={port} --stand-in-service-port={service_port}"
    ))
}

pub(super) async fn add_name_to_certificate(cluster: &Installation<'_>) -> Result<()> {
    let names = [SERVER_NAME, "drydock-stand-in.drydock-system.svc"];
    let ca = &cluster.drydock.control_plane().pki().drydock;
    let issued = ca.serving(&names, Validity::Current)?;
    let data = json!({ "stringData": { "tls.crt": issued.certificate, "tls.key": issued.key } });
    cluster.patch(SERVING, data).await.map(drop)
}

async fn endpoints_are(cluster: &Installation<'_>, expected: &[&str]) -> Result<()> {
    let path = format!("/api/v1/namespaces/drydock-system/pods?labelSelector={LABEL}");
    let matches = |list: &Value| {
        let pods = list["items"].as_array().into_iter().flatten();
        pods.filter_map(|pod| pod["metadata"]["name"].as_str())
            .eq(expected.iter().copied())
    };
    cluster.until(&path, matches).await.map(drop)
}

async fn both_name(cluster: &Installation<'_>, service: &str) -> Result<()> {
    for path in [CURRENT, OLDER] {
        cluster
            .until(path, |it| it["spec"]["service"]["name"] == service)
            .await?;
    }
    Ok(())
}

async fn answers(cluster: &Installation<'_>, path: &str) -> Result<()> {
    eventually("the stand-in's response", TIMEOUT, async || {
        let status = cluster.caller.get(path).await?.expect(503)?;
        ensure!(text(&status["message"])?.ends_with(MESSAGE), "{status}");
        Ok(Some(()))
    })
    .await
}

/// Creates a namespace with a request that a finalizer keeps, and returns the path of the request.
async fn namespace_with_request(cluster: &Installation<'_>, name: &str) -> Result<String> {
    cluster.namespace(name).await?;
    let uid = text(&cluster.create(pod("app").namespace(name)).await?["metadata"]["uid"])?;
    let mut request = eviction_request(name, "app", &uid);
    request["metadata"]["finalizers"] = json!(["example.com/keep"]);
    Ok(path_of(&cluster.create(request).await?))
}

/// What programs that know nothing of Drydock do.
async fn other_clients_work(cluster: &Installation<'_>, shell: &Shell) -> Result<()> {
    eventually("discovery", TIMEOUT, async || {
        let listable = shell.run("kubectl api-resources --verbs=list -o name").await?;
        ensure!(
            listable.contains("leases") && !listable.contains("nodemaintenances"),
            "{listable}"
        );
        Ok(Some(()))
    })
    .await?;
    let index = cluster.get("/openapi/v3").await?;
    let ours = index["paths"].as_object().context("an index")?.iter();
    let ours: Vec<_> = ours
        .filter(|(name, _)| name.starts_with("apis/coordination.k8s.io/v"))
        .collect();
    ensure!(ours.len() == 3, "{ours:?}");
    for (_, entry) in ours {
        cluster.get(&text(&entry["serverRelativeURL"])?).await?;
    }
    let definitions = cluster.get("/openapi/v2").await?["definitions"].take();
    ensure!(definitions["io.drydock.api.coordination.v1alpha3.NodeMaintenance"].is_object());
    shell
        .run("kubectl create configmap applied --dry-run=client -o yaml | kubectl apply --validate=strict --dry-run=server -f -")
        .await
        .map(drop)
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn an_outage_blocks_no_namespace_deletion_and_loses_nothing() -> Result<()> {
    with_cluster(async |cluster| {
        let plane = cluster.drydock.control_plane();
        let shell = Shell::new(plane).await?;
        let [first, second] = prepare(cluster).await?;
        cluster.set_server_ready(true).await?;
        let installers = [start(cluster, "one", first, first)?, start(cluster, "two", second, first)?];
        cluster.event("drydock-installer", "StandInDisabled").await?;
        installers[0].responds("/readyz", "200 OK").await?;
        endpoints_are(cluster, &["dead"]).await?;
        add_name_to_certificate(cluster).await?;

        let request = namespace_with_request(cluster, "doomed").await?;
        let owner = cluster.create(idle_maintenance("owner", "worker")).await?;
        let reference = json!({
            "apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": "owner", "uid": owner["metadata"]["uid"],
        });
        let owned = json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": { "name": "owned", "namespace": "default", "ownerReferences": [reference] },
        });
        cluster.apply(owned).await?;
        endpoints_are(cluster, &["dead", "one", "two"]).await?;
        cluster.shows("/openapi/v3", "coordination.k8s.io/v1alpha1").await?;

        cluster.drydock.kill_part(Part::ApiServer);
        cluster.set_server_ready(false).await?;
        // As a change of the endpoints would, this makes kube-apiserver check at once.
        let touch = json!({ "metadata": { "labels": { "touched": "true" } } });
        cluster.patch(&format!("{SERVICES}/{SERVER_SERVICE}"), touch).await?;
        both_name(cluster, SERVICE).await?;
        answers(cluster, &path_of(&owner)).await?;
        answers(cluster, "/apis/coordination.k8s.io/v1alpha1/evacuations").await?;
        endpoints_are(cluster, &["one", "two"]).await?;
        other_clients_work(cluster, &shell).await?;
        plane.kill_component(Component::ControllerManager);
        plane.start_component(Component::ControllerManager).await?;
        cluster.delete_and_wait("/api/v1/namespaces/doomed").await?;

        cluster.event("drydock-installer", "StandInActive").await?;
        installers[1].reports("the stand-in answers").await?;
        installers[1].responds("/metrics", "\ndrydock_installer_stand_in_active 1").await?;
        let refusal = shell.ends("kubectl get nm 2>&1", 1).await?;
        ensure!(refusal.contains(MESSAGE), "{refusal}");
        let report = shell.run("kubectl drydock doctor -o wide || echo unhealthy").await?;
        for words in ["stand-in responds", "The API is unavailable", "unhealthy"] {
            ensure!(report.contains(words), "{report}");
        }

        cluster.drydock.start_part(Part::ApiServer).await?;
        cluster.set_server_ready(true).await?;
        installers[1].responds("/metrics", "\ndrydock_installer_stand_in_active 0").await?;
        let mut logs = String::new();
        for installer in installers {
            installer.responds("/readyz", "200 OK").await?;
            logs += &std::fs::read_to_string(installer.process.log())?;
            installer.stop().await?;
        }
        ensure!(logs.matches("switched the APIService").count() == 4, "{logs}");
        cluster.get(&path_of(&owner)).await?;
        cluster.get(OWNED).await?;
        cluster.delete(OWNED).await?;
        cluster.gone(&request).await
    })
    .await
}

#[tokio::test]
async fn the_stand_in_is_registered_no_longer_than_it_runs() -> Result<()> {
    with_cluster(async |cluster| {
        let [first, second] = prepare(cluster).await?;
        add_name_to_certificate(cluster).await?;
        cluster
            .delete_and_wait("/api/v1/namespaces/drydock-system/pods/dead")
            .await?;
        cluster.set_server_ready(false).await?;
        let [one, two] = [
            start(cluster, "one", first, first)?,
            start(cluster, "two", second, first)?,
        ];
        endpoints_are(cluster, &["one", "two"]).await?;
        let take_over = async || {
            for path in [CURRENT, OLDER] {
                cluster
                    .patch(
                        path,
                        json!({ "spec": { "service": { "name": SERVICE, "port": first } } }),
                    )
                    .await?;
            }
            anyhow::Ok(())
        };
        take_over().await?;
        answers(cluster, &format!("{ROOT}/nodemaintenances")).await?;

        two.stop().await?;
        both_name(cluster, SERVICE).await?;
        // As in a rollback to a release without the stand-in.
        one.stop().await?;
        endpoints_are(cluster, &[]).await?;
        both_name(cluster, SERVER_SERVICE).await?;
        cluster
            .until(&format!("{ROOT}/nodemaintenances"), |_| true)
            .await?;

        take_over().await?;
        cluster.uninstall("--force", 0, "deleted APIService").await?;
        cluster.gone(CURRENT).await?;
        cluster.gone(OLDER).await
    })
    .await
}
