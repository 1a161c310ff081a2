//! The pages for people: their commands are run, their manifests and files are used. `plugin::page` and `bridge` follow two more.

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::{Kubectl, eventually};
use drydock_tests::cluster::{ControlPlane, Drydock, Part, Server};
use drydock_tests::manual;
use serde_json::{Value, json};

use crate::fixture::{
    BarePlane, Build as _, Cluster, Shell, TIMEOUT, is_true, node, object, page, pod, requests_of,
};

#[tokio::test]
async fn an_interceptor_can_be_written_as_the_page_says() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let namespace = cluster.namespace("accounts").await?;
    cluster
        .create(
            pod("ledger")
                .named("ledger-0")
                .namespace(&namespace)
                .unscheduled(),
        )
        .await?;
    let shell = Shell::new(cluster.control_plane()).await?;
    let mut printed = String::new();
    for script in shell.interceptor_guide()? {
        printed.push_str(&if script.contains("auth can-i") {
            // The bindings that it checks are new.
            eventually("the permission", TIMEOUT, async || {
                shell.run(&script).await.map(Some)
            })
            .await?
        } else {
            shell.run(&script).await?
        });
    }
    for expected in ["backup.example.com", "copying 12 GiB", "condition met"] {
        ensure!(printed.contains(expected), "{expected}: {printed}");
    }
    let requests = cluster.host()?.get(&requests_of(&namespace)).await?.expect(200)?;
    let request = &requests["items"][0];
    ensure!(is_true(request, "Evicted"), "{request}");
    assert_eq!(
        request["status"]["processedInterceptors"],
        json!(["backup.example.com", "imperative-eviction.k8s.io"]),
        "{request}"
    );
    shell.run("kubectl delete ei backup.example.com").await?;
    Ok(())
}

#[tokio::test]
async fn the_worked_examples_of_the_kinds_can_be_followed() -> Result<()> {
    let cluster = Cluster::shared().await?;
    for namespace in ["carts", "orders", "racks"] {
        cluster.namespace(namespace).await?;
    }
    for name in ["rack-1", "rack-2"] {
        cluster.add_node(node(name).label("rack", "r7")).await?;
    }
    let first = |app: &str, namespace: &str| {
        pod(app)
            .named(&format!("{app}-0"))
            .namespace(namespace)
            .unscheduled()
    };
    // A drain evicts only pods with a controller.
    let owner = cluster
        .create(object("ConfigMap", "owner").namespace("racks"))
        .await?;
    for pod in [
        first("cart", "carts").intercepted_by("backup.example.com"),
        first("orders", "orders"),
        first("web", "racks").on("rack-1").owned_by(&owner),
        first("database", "racks").on("rack-2").owned_by(&owner),
    ] {
        cluster.create(pod).await?;
    }
    let shell = Shell::new(cluster.control_plane()).await?;
    for (name, shows_output) in [
        ("evictionrequest", true),
        ("evictioninterceptor", true),
        ("nodemaintenance", false),
    ] {
        let page = format!("docs/reference/kinds/{name}.md");
        let mut printed = String::new();
        for script in manual::blocks(&page, "example")? {
            printed.push_str(&shell.run(&script).await?);
        }
        if !shows_output {
            continue;
        }
        for line in manual::block(&page, "output")?.lines() {
            ensure!(
                printed.lines().any(|printed| printed.trim_end() == line),
                "{line:?} of {name}: {printed}"
            );
        }
    }
    let left = shell
        .run("kubectl get pods -n racks -o name; kubectl get nodes rack-1 rack-2 --no-headers")
        .await?;
    ensure!(
        !left.contains("pod/") && !left.contains("SchedulingDisabled"),
        "{left}"
    );
    shell.run("kubectl delete node rack-1 rack-2").await?;
    Ok(())
}

#[tokio::test]
async fn files_and_manifests_of_the_pages_are_accepted() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let role = manual::block("docs/reference/admission.md", "role")?;
    let arguments = ["create", "--dry-run=server", "--validate=strict", "-f", "-"];
    let output = cluster.kubectl().run_with_input(&arguments, &role).await?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let folder = tempfile::tempdir().context("a folder")?;
    let mut flags = vec![format!(
        "--audit-log-path={}",
        folder.path().join("audit.log").display()
    )];
    let name = "docs/operations/monitoring.md";
    for (label, flag) in [
        ("audit-policy", "audit-policy-file"),
        ("file", "tracing-config-file"),
    ] {
        let path = folder.path().join(flag);
        std::fs::write(&path, manual::block(name, label)?)?;
        ensure!(page(name)?.contains(&format!("--{flag}")), "{name}");
        flags.push(format!("--{flag}={}", path.display()));
    }
    let path = folder.path().join("admission.yaml");
    let kubeconfig = cluster.control_plane().somebody_kubeconfig();
    let file = manual::block("docs/reference/admission.md", "file")?;
    let shown = "/etc/drydock/webhooks.kubeconfig";
    ensure!(file.contains(shown), "{file}");
    std::fs::write(&path, file.replace(shown, &kubeconfig.display().to_string()))?;
    flags.push(format!("--admission-control-config-file={}", path.display()));
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    // It does not become ready with a file that it does not understand.
    Server::start_with(&cluster.drydock, "files-of-the-pages", &flags)
        .await
        .map(drop)
}

/// Serves kinds of other programs, without a schema: enough for their manifests to be accepted.
async fn serve_foreign_kinds(kubectl: &Kubectl) -> Result<()> {
    for kind in [
        ("cert-manager.io", "v1", "certificates", "Certificate"),
        ("cert-manager.io", "v1", "issuers", "Issuer"),
        ("cilium.io", "v2", "ciliumnetworkpolicies", "CiliumNetworkPolicy"),
        ("monitoring.coreos.com", "v1", "prometheusrules", "PrometheusRule"),
        ("monitoring.coreos.com", "v1", "servicemonitors", "ServiceMonitor"),
    ] {
        serve_kind(kubectl, kind).await?;
    }
    Ok(())
}

pub(super) async fn serve_kind(
    kubectl: &Kubectl,
    (group, version, plural, kind): (&str, &str, &str, &str),
) -> Result<()> {
    let any = json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": format!("{plural}.{group}") },
        "spec": {
            "group": group, "scope": "Namespaced",
            "names": { "plural": plural, "singular": kind.to_lowercase(), "kind": kind },
            "versions": [{ "name": version, "served": true, "storage": true, "schema": { "openAPIV3Schema": any } }],
        },
    });
    kubectl.apply(&definition.to_string()).await?;
    kubectl
        .wait(&format!("crd/{plural}.{group}"), "", "condition=Established")
        .await?;
    Ok(())
}

/// The volume of a claim, for which this cluster has no provisioner.
pub(crate) fn volume(claim: &str, access_mode: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": claim },
        "spec": {
            "capacity": { "storage": "100Gi" }, "accessModes": [access_mode],
            "hostPath": { "path": "/var/lib/drydock" },
            "claimRef": { "namespace": "drydock-system", "name": claim },
        },
    })
}

/// The commands of `docs/getting-started.md` for its application, with the plugin and without it.
async fn get_started(shell: &Shell) -> Result<()> {
    shell
        .run(
            "kubectl apply -f deploy/demo/application.yaml
             kubectl wait --for=condition=Available --timeout=50s deployment/web deployment/database",
        )
        .await?;
    let check = manual::block("docs/getting-started.md", "check")?;
    let printed = shell.ends(&check, 8).await?;
    ensure!(printed.contains("kubectl annotate deployment/web"), "{printed}");
    let with_plugin = manual::blocks("docs/getting-started.md", "plugin")?.concat();
    let printed = shell.run(&with_plugin).await?;
    ensure!(printed.contains("pod default/database-"), "{printed}");
    shell
        .run(&manual::block("docs/getting-started.md", "kubectl")?)
        .await?;
    Ok(())
}

/// A control plane with what the pages take for granted: two nodes, cert-manager, and a volume.
pub(crate) async fn bare_cluster(access_mode: &str) -> Result<BarePlane> {
    let plane = BarePlane::take().await?;
    for node in ["node-a", "node-b"] {
        plane.add_node(node, &[]).await?;
    }
    let kubectl = plane.admin();
    serve_foreign_kinds(&kubectl).await?;
    kubectl
        .apply(&volume("data-drydock-apiserver-0", access_mode).to_string())
        .await?;
    Ok(plane)
}

/// Installs Drydock from the plain manifests, in every way.
async fn install<'a>(shell: &Shell, plane: &'a ControlPlane) -> Result<Drydock<'a>> {
    // The workloads do not run here: the simulated kubelets say that they do.
    for script in manual::blocks("docs/install/gitops.md", "plain")? {
        shell.run(&script).await?;
    }
    // From here on, as processes on this machine, they do.
    shell
        .run(
            "kubectl delete -f deploy/apiserver/apiservice.yaml -f deploy/apiserver/service.yaml -f deploy/etcd/
             kubectl delete -f deploy/rbac/ -f deploy/bridge/rbac.yaml
             kubectl apply -f deploy/apiserver/statefulset.yaml",
        )
        .await?;
    let drydock = Drydock::start(plane).await?;
    shell
        .run(&manual::block("docs/install/gitops.md", "wait")?)
        .await?;
    Ok(drydock)
}

/// Operates, upgrades and removes it as the pages say. Returns what the commands printed.
async fn operate(shell: &Shell, drydock: &Drydock<'_>) -> Result<String> {
    let plane = drydock.control_plane();
    let authority = plane.pki().drydock.certificate();
    shell.write("ca.crt", &authority)?;
    let port = drydock.address().port().to_string();
    // The server is on this machine already.
    let here = |script: &str| {
        let lines = script.lines().filter(|line| !line.contains("port-forward"));
        let lines: Vec<String> = lines.map(|line| line.replace("8443", &port)).collect();
        lines.join("\n")
    };
    let mut printed = String::new();
    for (page, label) in [
        ("docs/operations/monitoring.md", "health"),
        ("docs/operations/rbac.md", "bindings"),
        ("docs/operations/backup-restore.md", "on-demand"),
        ("docs/install/upgrade.md", "plain"),
        ("docs/install/uninstall.md", "objects"),
    ] {
        printed.push_str(&shell.run(&here(&manual::block(page, label)?)).await?);
    }
    drydock.stop_part(Part::Controller).await?;
    shell
        .run(&manual::blocks("docs/install/uninstall.md", "plain")?.concat())
        .await?;
    Ok(printed)
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn drydock_is_installed_operated_and_removed_as_the_pages_say() -> Result<()> {
    let plane = bare_cluster("ReadWriteOncePod").await?;
    let shell = Shell::new(&plane).await?;
    let drydock = install(&shell, &plane).await?;
    get_started(&shell).await?;
    let printed = operate(&shell, &drydock).await?;
    for expected in [
        "v1alpha3.coordination.k8s.io",
        "\"revision\"",
        "yes\nyes",
        "successfully rolled out",
    ] {
        ensure!(printed.contains(expected), "{expected}: {printed}");
    }
    // Nothing of it is left, and namespaces can be deleted.
    let left = shell
        .run(
            "kubectl get apiservices,clusterroles,clusterrolebindings,flowschemas,prioritylevelconfigurations,validatingwebhookconfigurations \
             -l app.kubernetes.io/part-of=drydock -o name
             kubectl create namespace afterwards >&2
             kubectl delete namespace afterwards --timeout=50s >&2",
        )
        .await?;
    ensure!(left.is_empty(), "{left}");
    Ok(())
}
