//! Standalone mode with the real kubectl.

use anyhow::{Result, ensure};
use drydock_tests::clients::{Kubectl, Protocol, eventually};
use drydock_tests::cluster::Options;
use drydock_tests::manual;
use drydock_tests::objects::{ROOT, idle_maintenance};
use drydock_tests::standalone::Standalone;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::fixture::{Cluster, Shell, TIMEOUT, eviction_request, uid};

/// A server and a shell for it.
async fn start(home: &TempDir, flags: &[&str]) -> Result<(Standalone, Shell)> {
    let cluster = Cluster::shared().await?;
    let server = Standalone::start_with(flags).await?;
    eventually("the kubeconfig", TIMEOUT, async || {
        server.client().await.map(Some)
    })
    .await?;
    let kubectl = Kubectl {
        kubeconfig: server.kubeconfig(),
        home: home.path().to_owned(),
        ..cluster.kubectl()
    };
    Ok((server, Shell::with(kubectl).await?))
}

fn contains(text: &str, expected: &str) -> Result<()> {
    ensure!(text.contains(expected), "{expected}: {text}");
    Ok(())
}

#[tokio::test]
async fn kubectl_creates_objects_and_is_warned_of_those_without_effect() -> Result<()> {
    let home = TempDir::new()?;
    let (_server, shell) = start(&home, &[]).await?;
    let labels = json!({"app": "a"});
    let selector = json!({"matchLabels": labels});
    let container =
        json!({"name": "web", "image": "web", "command": ["run"], "ports": [{"containerPort": 80}]});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
    for (arguments, spec) in [
        (
            "deployment a --image=web --replicas=0 --port=80 -- run",
            json!({"replicas": 0, "selector": selector, "strategy": {}, "template": template}),
        ),
        (
            "pdb a --selector=app=a --min-available=50%",
            json!({"minAvailable": "50%", "selector": selector}),
        ),
        (
            "pdb b --selector=app=a --max-unavailable=0",
            json!({"maxUnavailable": 0, "selector": selector}),
        ),
    ] {
        let script = format!("set -- {arguments}; kubectl create \"$@\" >&2; kubectl get $1 $2 -ojson");
        let stored: Value = serde_json::from_str(&shell.run(&script).await?)?;
        assert_eq!(stored["spec"], spec);
    }
    let stateful = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "b"}});
    contains(
        &shell
            .run(&format!("kubectl create -f - 2>&1 <<<'{stateful}'"))
            .await?,
        "creates pods only for Deployments and ReplicaSets",
    )?;
    contains(
        &shell.ends("kubectl create serviceaccount a 2>&1", 1).await?,
        "standalone mode cannot read",
    )?;

    for (number, manager, warns) in [
        (1, "mine", true),
        (1, "mine", false),
        (2, "drydock-controller", false),
    ] {
        let mut request = eviction_request("default", "web", &uid(0x57a0, number));
        request["spec"]["requesters"] = json!([{"name": "nodemaintenance.k8s.io"}]);
        let script =
            format!("kubectl apply --server-side --field-manager={manager} -f - 2>&1 <<<'{request}'");
        let printed = shell.run(&script).await?;
        assert_eq!(printed.contains("Warning: requester"), warns, "{printed}");
    }
    Ok(())
}

#[tokio::test]
async fn kubectl_validates_and_applies_a_list_and_names_an_unknown_kind() -> Result<()> {
    let home = TempDir::new()?;
    let (_server, shell) = start(&home, &[]).await?;
    let apply = |object: Value| format!("kubectl apply -f - 2>&1 <<<'{object}'");
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "immutable": false});
    let list = |item: &Value| json!({"apiVersion": "v1", "kind": "List", "items": [map, item]});
    let maintenance = idle_maintenance("a", "node-a");
    let mut misspelled = maintenance.clone();
    misspelled["spec"]["resaon"] = json!("disk");
    let rejection = shell.ends(&apply(list(&misspelled)), 1).await?;
    if Options::default().minor_release() < "1.38" {
        contains(&rejection, "unknown field \"resaon\"")?;
    } else {
        // Newer releases of kubectl leave each item of a list to the server, which creates the valid ones.
        contains(&rejection, "unknown field \"spec.resaon\"")?;
        shell.run("kubectl delete configmap a").await?;
    }
    let printed = shell.run(&apply(list(&maintenance))).await?;
    assert_eq!(printed.matches("/a created").count(), 2, "{printed}");
    shell
        .run("kubectl get nodemaintenances,namespaces -o yaml --show-managed-fields | kubectl apply -f -")
        .await?;

    for version in ["v1", "coordination.k8s.io/v1alpha3", "example.com/v1"] {
        let unknown = json!({"apiVersion": version, "kind": "Widget", "metadata": {"name": "a"}});
        contains(
            &shell.ends(&apply(unknown), 1).await?,
            "no matches for kind \"Widget\"",
        )?;
    }
    Ok(())
}

#[tokio::test]
async fn kubectl_scales_updates_and_deletes_a_deployment() -> Result<()> {
    let home = TempDir::new()?;
    let (_server, shell) = start(&home, &[]).await?;
    let printed = shell
        .run(
            "kubectl create -f deploy/demo/nodes.yaml
             kubectl create deployment web --image=web
             kubectl scale deployment web --replicas=2
             kubectl scale deployment web --replicas=9 --dry-run=server
             kubectl scale deployment web --current-replicas=2 --replicas=3
             kubectl set image deployment/web web=web:2
             kubectl rollout status deployment/web --timeout=50s
             kubectl describe deployment web",
        )
        .await?;
    contains(&printed, "3 desired | 3 updated | 3 total | 3 available")?;
    contains(
        &shell
            .ends("kubectl scale deployment web --replicas=501 2>&1", 1)
            .await?,
        "between 0 and 500 in standalone mode",
    )?;
    shell.run("kubectl delete deployment web").await?;
    eventually("all pods to be deleted", TIMEOUT, async || {
        let left = "kubectl get rs,pods -o 'jsonpath={range .items[*]}[{.metadata.deletionTimestamp}]{end}'";
        Ok((!shell.run(left).await?.contains("[]")).then_some(()))
    })
    .await
}

#[tokio::test]
async fn the_interceptor_guide_runs_without_impersonation() -> Result<()> {
    const AS: &str = "--as=system:serviceaccount:accounts:backup";
    let home = TempDir::new()?;
    let (server, shell) = start(&home, &[]).await?;
    server.start_controller().await?;
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "ledger-0", "labels": {"app": "ledger"}},
        "spec": {"containers": [{"name": "main", "image": "main"}]},
    });
    shell
        .run(&format!(
            "kubectl create namespace accounts; kubectl apply -n accounts -f - <<<'{pod}'"
        ))
        .await?;
    let script = shell.interceptor_guide()?.join("\n").replace(AS, "");
    let printed = shell.run(&format!("exec 2>&1\n{script}")).await?;
    contains(&printed, "does not evaluate RBAC")?;
    contains(&printed, "copying 12 GiB")?;
    contains(
        &shell
            .ends(&format!("kubectl get --raw /api/v1/pods {AS} 2>&1"), 1)
            .await?,
        "omit --as",
    )
}

#[tokio::test]
async fn a_typo_in_a_rule_is_reported_and_an_object_without_its_key_can_be_deleted() -> Result<()> {
    let home = TempDir::new()?;
    let (encryption, audit) = (home.path().join("encryption"), home.path().join("audit"));
    let encrypt = |resource: &str| {
        let key = json!({"name": "k", "secret": "b2xkb2xkb2xkb2xkb2xkb2xkb2xkb2xkb2xkb2xkb2w="});
        let file = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration",
            "resources": [{"resources": [resource], "providers": [{"secretbox": {"keys": [key]}}]}]});
        std::fs::write(&encryption, file.to_string())
    };
    encrypt("nodemaintenances.coordination.k8s.io")?;
    let resources = json!([{"group": "coordination.k8s.io", "resources": ["evacuations/status", "nm"]}]);
    let policy = json!({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [{"level": "Metadata", "resources": resources}]});
    std::fs::write(&audit, policy.to_string())?;
    let flags = [
        &format!("--encryption-provider-config={}", encryption.display()),
        "--encryption-provider-config-automatic-reload",
        &format!("--audit-policy-file={}", audit.display()),
        "--audit-log-path=-",
    ];
    let (server, shell) = start(&home, &flags).await?;
    let has_warnings = async |file: &str, count: u8| {
        let metrics = server.caller(Protocol::Http2)?.get("/metrics").await?;
        contains(
            &metrics.text(),
            &format!("drydock_configuration_warnings{{file=\"{file}\"}} {count}"),
        )
    };
    has_warnings("audit", 1).await?;
    has_warnings("encryption", 0).await?;
    let path = format!("{ROOT}/nodemaintenances");
    server
        .caller(Protocol::Http2)?
        .post(&path, &idle_maintenance("replace-disk", "a"))
        .await?
        .expect(201)?;

    encrypt("nodemaintenances")?;
    eventually("the reload", TIMEOUT, async || {
        has_warnings("encryption", 1).await.map(Some)
    })
    .await?;
    server.stop().await?;
    server.start_again().await?;
    has_warnings("encryption", 1).await?;
    contains(&server.log()?, "nodemaintenances matches no stored resource")?;

    let caller = server.caller(Protocol::Http2)?;
    caller.get(&path).await?.expect(500)?;
    shell
        .run(&manual::block("docs/operations/storage.md", "lost-key")?)
        .await?;
    caller.get(&format!("{path}/replace-disk")).await?.expect(404)?;
    Ok(())
}
