//! The chart under imitations of the restrictions of managed clusters, and after a failed upgrade. Pods are simulated.

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{ControlPlane, OnDemand, Options};
use drydock_tests::manual;
use serde_json::{Value, json};
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::chart::shell;
use super::pages::serve_kind;
use crate::fixture::{Shell, TIMEOUT};

/// GKE's configuration of kube-apiserver, which applies to every test here.
const LIMITED_PRIORITY_CLASSES: &str = "
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
- name: ResourceQuota
  configuration:
    apiVersion: apiserver.config.k8s.io/v1
    kind: ResourceQuotaConfiguration
    limitedResources:
    - resource: pods
      matchScopes:
      - {scopeName: PriorityClass, operator: In, values: [system-node-critical, system-cluster-critical]}
";

/// The rules of `restricted-v2`, `nonroot-v2` and `privileged` for user IDs and host access, in namespaces named `scc…`.
const SECURITY_CONTEXT_CONSTRAINTS: &str = r#"
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: scc}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}]
  matchConditions: [{name: namespace, expression: "request.namespace.startsWith('scc')"}]
  variables:
  - name: usable
    expression: >-
      ['nonroot-v2', 'privileged'].filter(name, authorizer.serviceAccount(request.namespace, object.spec.serviceAccountName)
      .group('security.openshift.io').resource('securitycontextconstraints').namespace(request.namespace).name(name).check('use').allowed())
  - {name: user, expression: "object.spec.?securityContext.?runAsUser.orValue(1000000000)"}
  - {name: host, expression: "object.spec.?hostNetwork.orValue(false) || object.spec.?volumes.orValue([]).exists(it, has(it.hostPath))"}
  validations:
  - message: unable to validate against any security context constraint
    expression: >-
      'privileged' in variables.usable ||
      !variables.host && (variables.user >= 1000000000 || variables.user != 0 && 'nonroot-v2' in variables.usable)
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: scc}
spec: {policyName: scc, validationActions: [Deny]}
"#;

/// What AKS does to a webhook that has not opted out.
const ENFORCE: &str = r#"
webhook=validatingwebhookconfiguration/drydock-eviction-bridge
if [[ $(kubectl get $webhook -o 'jsonpath={.metadata.annotations.admissions\.enforcer/disabled}') != true ]]; then
  kubectl patch $webhook --field-manager=admissionsenforcer --type=json -p '[{"op": "add",
    "path": "/webhooks/0/namespaceSelector/matchExpressions/-", "value": {"key": "control-plane", "operator": "DoesNotExist"}}]'
fi"#;

/// Two nodes for the images, and two others that the scheduler prefers.
async fn start() -> Result<ControlPlane> {
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, LIMITED_PRIORITY_CLASSES)?;
    let options = Options {
        apiserver_flags: vec![format!(
            "--admission-control-config-file={}",
            file.path().display()
        )],
        ..Options::default()
    };
    let plane = ControlPlane::start(options).await?;
    for (name, os, architecture) in [
        ("node-a", "linux", "amd64"),
        ("node-b", "linux", "amd64"),
        ("arm", "linux", "arm64"),
        ("windows", "windows", "amd64"),
    ] {
        let labels = [("kubernetes.io/os", os), ("kubernetes.io/arch", architecture)];
        plane.add_node(name, &labels).await?;
    }
    let taint = ["taint", "node", "node-a", "node-b", "busy:PreferNoSchedule"];
    plane.admin().ok(&taint).await?;
    for number in 0..8 {
        let volume = json!({
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": format!("volume-{number}")},
            "spec": {"capacity": {"storage": "100Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/data"}},
        });
        plane.admin().apply(&volume.to_string()).await?;
    }
    Ok(plane)
}

/// One test's turn at the control plane, since a cluster has one release.
struct Release {
    namespace: &'static str,
    shell: Shell,
    plane: OwnedMutexGuard<ControlPlane>,
}

impl Release {
    async fn new(namespace: &'static str) -> Result<Self> {
        static PLANE: OnDemand<Mutex<ControlPlane>> = OnDemand::stopped();
        let started = PLANE.get(async || start().await.map(Mutex::new));
        let plane = started.await?.lock_owned().await;
        plane.folder().record_test()?;
        let shell = shell(&plane).await?;
        shell
            .run("helm list -A --no-headers | while read -r name namespace _; do [[ -z $name ]] || helm uninstall $name -n $namespace --no-hooks; done")
            .await?;
        Ok(Self {
            namespace,
            shell,
            plane,
        })
    }

    fn upgrade_command(&self, flags: &str) -> String {
        format!(
            "helm upgrade --install drydock deploy/chart -n {} --create-namespace --reset-then-reuse-values {flags} 2>&1",
            self.namespace
        )
    }

    /// Installs or upgrades it, and waits until its pods are ready.
    async fn upgrade(&self, flags: &str) -> Result<()> {
        let command = self.upgrade_command(&format!("--wait --timeout 90s {flags}"));
        self.shell.run(&command).await.map(drop)
    }

    async fn upgrade_fails(&self, flags: &str, cause: &str) -> Result<()> {
        let error = self.shell.ends(&self.upgrade_command(flags), 1).await?;
        ensure!(error.contains(cause), "{error}");
        Ok(())
    }

    /// Waits until a pod with this spec is rejected, which shows that an imitated restriction is in force.
    async fn rejects(&self, spec: Value, cause: &str) -> Result<()> {
        let (namespace, overrides) = (self.namespace, json!({"spec": spec}));
        let script = format!(
            "kubectl -n {namespace} run other --image=other --dry-run=server --overrides='{overrides}' 2>&1"
        );
        eventually(cause, TIMEOUT, async || {
            let error = self.shell.ends(&script, 1).await?;
            ensure!(error.contains(cause), "{error}");
            Ok(Some(()))
        })
        .await
    }

    async fn get(&self, what: &str) -> Result<Value> {
        let script = format!("kubectl -n {} get {what} -o json", self.namespace);
        Ok(serde_json::from_str(&self.shell.run(&script).await?)?)
    }

    /// The nodes of all its pods, also of the node agents.
    async fn nodes(&self) -> Result<String> {
        let script = format!(
            "for namespace in {0} {0}-agent; do kubectl -n $namespace get pods -o 'jsonpath={{.items[*].spec.nodeName}} '; done",
            self.namespace
        );
        self.shell.run(&script).await
    }

    fn with_agent(&self) -> String {
        format!(
            "--set nodeAgent.enabled=true,nodeAgent.reboot.enabled=true,nodeAgent.namespace={}-agent",
            self.namespace
        )
    }
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn pods_start_and_hooks_run_where_priority_classes_need_a_quota() -> Result<()> {
    let release = Release::new("gke").await?;
    release.shell.run("kubectl create namespace gke").await?;
    let critical = json!({"priorityClassName": "system-cluster-critical"});
    release.rejects(critical, "insufficient quota").await?;
    release.upgrade(&release.with_agent()).await?;
    release.shell.run("helm uninstall drydock -n gke").await.map(drop)
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_flow_schema_is_left_out_on_gke() -> Result<()> {
    let release = Release::new("flows").await?;
    release.upgrade("").await?;
    let schema = release.get("flowschema drydock-apiserver").await?;
    assert_eq!(
        schema["spec"]["rules"][0]["subjects"][0]["serviceAccount"]["namespace"],
        "flows"
    );
    release
        .get("prioritylevelconfiguration drydock-apiserver")
        .await?;
    let kind = (
        "networking.gke.io",
        "v1",
        "managedcertificates",
        "ManagedCertificate",
    );
    serve_kind(&release.plane.admin(), kind).await?;
    release.upgrade("").await?;
    let left = release
        .get("flowschemas,prioritylevelconfigurations -l app.kubernetes.io/part-of=drydock")
        .await?;
    assert_eq!(left["items"], json!([]));
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn pods_start_under_the_security_context_constraints_of_openshift() -> Result<()> {
    let release = Release::new("scc").await?;
    let kubectl = release.plane.admin();
    let kind = (
        "security.openshift.io",
        "v1",
        "securitycontextconstraints",
        "SecurityContextConstraints",
    );
    serve_kind(&kubectl, kind).await?;
    kubectl.apply(SECURITY_CONTEXT_CONSTRAINTS).await?;
    release.shell.run("kubectl create namespace scc").await?;
    let fixed_user = json!({"securityContext": {"runAsUser": 65532}});
    release
        .rejects(fixed_user, "unable to validate against any")
        .await?;
    let etcd = "--set storage.backend=etcd,etcd.members=1,apiserver.replicas=1";
    release
        .upgrade(&format!("{etcd} {}", release.with_agent()))
        .await?;
    release.shell.run("helm uninstall drydock -n scc").await.map(drop)
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_enforcer_of_aks_leaves_the_webhook_to_helm() -> Result<()> {
    let release = Release::new("aks").await?;
    // As in a release that did not opt out.
    let opt_out = r"--set-string 'bridge.annotations.admissions\.enforcer/disabled=false'";
    release.upgrade(opt_out).await?;
    release.shell.run(ENFORCE).await?;
    let defaults = "--reset-values";
    release.upgrade_fails(defaults, "admissionsenforcer").await?;
    release.upgrade(&format!("{defaults} --force-conflicts")).await?;
    release.shell.run(ENFORCE).await?;
    release.upgrade("").await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn pods_avoid_nodes_that_cannot_run_the_images() -> Result<()> {
    let release = Release::new("mixed").await?;
    release.upgrade(&release.with_agent()).await?;
    let nodes = release.nodes().await?;
    ensure!(nodes.contains("arm") && !nodes.contains("windows"), "{nodes}");
    release.upgrade("--set image.architecture=amd64").await?;
    eventually("pods on amd64 alone", TIMEOUT, async || {
        let nodes = release.nodes().await?;
        ensure!(
            nodes.split_whitespace().all(|node| node.starts_with("node-")),
            "{nodes}"
        );
        Ok(Some(()))
    })
    .await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn each_platform_file_moves_the_ports_to_open_ones() -> Result<()> {
    let release = Release::new("drydock-system").await?;
    let install = manual::block("docs/install/helm.md", "managed")?;
    release.shell.run(&install).await?;
    let terraform_aws_eks = [443, 4443, 6443, 8443, 9443, 10250, 10251];
    for (file, open, on_host) in [
        ("gke-private", &[443, 10250][..], false),
        ("eks", &terraform_aws_eks[..], false),
        ("eks-overlay", &terraform_aws_eks[..], true),
    ] {
        let flags =
            format!("--reset-values -f deploy/chart/platforms/{file}.yaml --set image.architecture=amd64");
        release.upgrade(&flags).await?;
        for (workload, index, flag) in [
            ("statefulset/drydock-apiserver", 0, "secure-port"),
            ("deployment/drydock-controller", 0, "secure-port"),
            ("deployment/drydock-installer", 1, "stand-in-port"),
        ] {
            let workload = release.get(workload).await?;
            let pod = &workload["spec"]["template"]["spec"];
            let container = &pod["containers"][0];
            let port = container["ports"][index]["containerPort"]
                .as_i64()
                .context("a port")?;
            let listens = container["args"]
                .to_string()
                .contains(&format!("--{flag}={port}"));
            ensure!(open.contains(&port) && listens, "{file}: {pod}");
            assert_eq!(pod["hostNetwork"] == true, on_host, "{file}: {pod}");
        }
    }
    // Both usable nodes have a controller on the host's port, so an upgrade cannot start a third.
    release.upgrade("--set image.tag=next").await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_rollback_brings_back_a_server_that_an_upgrade_left_pending() -> Result<()> {
    const SERVER: &str = "pod/drydock-apiserver-0";
    let release = Release::new("rollback").await?;
    release.upgrade("").await?;
    let broken = release.upgrade_command("--set backup.enabled=true,backup.storageClass=missing");
    release.shell.run(&broken).await?;
    eventually("an unschedulable server", TIMEOUT, async || {
        let status = release.get(SERVER).await?["status"].to_string();
        Ok(status.contains("Unschedulable").then_some(()))
    })
    .await?;
    let rollback = "helm rollback drydock -n rollback --wait --timeout 90s";
    release.shell.run(rollback).await?;
    let server = release.get(SERVER).await?;
    assert_eq!(server["status"]["phase"], "Running", "{server}");

    // The claim is kept and immutable. Correcting its class must fail before the server is touched.
    let corrected = "--set backup.enabled=true,backup.storageClass=other";
    release.upgrade_fails(corrected, "delete the claim").await?;
    let set = release.get("statefulset/drydock-apiserver").await?;
    ensure!(!set["spec"].to_string().contains("drydock-backups"), "{set}");
    Ok(())
}

/// Helm 3 rolls back to an object that exists only if the last revision has it. It patches as `--server-side=false` does.
#[tokio::test]
#[ignore = "slow: make test-all"]
async fn an_unused_claim_for_backups_stays_in_the_release_with_its_class() -> Result<()> {
    let plane = start().await?;
    let shell = shell(&plane).await?;
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "kubernetes.io/no-provisioner",
        "metadata": {"name": "disk", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
    });
    plane.admin().apply(&class.to_string()).await?;
    shell
        .run(r#"kubectl patch $(kubectl get pv -o name) -p '{"spec": {"storageClassName": "disk"}}'"#)
        .await?;
    for (class, server_side) in [("", false), ("disk", false), ("", true), ("disk", true)] {
        let script = format!(
            "helm install drydock deploy/chart --server-side={server_side} --set backup.enabled=true,backup.size=20Gi,backup.storageClass={class}
             kubectl wait pvc/drydock-backups --for=jsonpath={{.status.phase}}=Bound --timeout=1m
             helm upgrade drydock deploy/chart --reset-values
             [[ $(helm get manifest drydock) == *drydock-backups* ]]
             helm rollback drydock 1
             helm upgrade drydock deploy/chart --reset-values
             kubectl delete pvc drydock-backups --wait=false
             helm upgrade drydock deploy/chart --reset-then-reuse-values
             [[ $(helm get manifest drydock) != *drydock-backups* ]]
             helm uninstall drydock --no-hooks --wait
             kubectl delete pvc drydock-backups --ignore-not-found"
        );
        shell.run(&script).await?;
    }
    Ok(())
}

/// AKS Automatic's protection of its system namespaces, for Drydock's objects.
const PROTECTED_NAMESPACE: &str = r#"
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: protected}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: ["*"], apiVersions: ["*"], resources: ["*"], operations: [CREATE, UPDATE, DELETE]}]
  validations:
  - {message: the namespace is protected, expression: "request.?namespace.orValue('') != 'kube-system' || !request.?name.orValue('').contains('drydock')"}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: protected}
spec: {policyName: protected, validationActions: [Deny]}
"#;

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn an_install_writes_nothing_into_kube_system() -> Result<()> {
    let release = Release::new("automatic").await?;
    let shell = &release.shell;
    let can_i = "kubectl auth can-i -n kube-system --as system:serviceaccount:automatic:drydock-apiserver";
    let reads_only_the_settings = format!(
        "for verb in get list watch; do {can_i} $verb configmaps/extension-apiserver-authentication; \
         if {can_i} $verb configmaps/other; then exit 1; fi; done"
    );
    release.plane.admin().apply(PROTECTED_NAMESPACE).await?;
    eventually("the policy", TIMEOUT, async || {
        let write = "kubectl -n kube-system create configmap drydock --dry-run=server 2>&1";
        Ok(shell.ends(write, 1).await?.contains("is protected").then_some(()))
    })
    .await?;
    release.upgrade("-f deploy/chart/platforms/aks.yaml").await?;
    shell.run(&reads_only_the_settings).await.map(drop)
}
