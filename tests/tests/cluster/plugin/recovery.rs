//! The plugin when something is broken: `doctor`, `release --force`, a dead controller, missing permissions.

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::Part;
use drydock_tests::cluster::pki::Validity;
use serde_json::{Value, json};

use crate::fixture::{
    BarePlane, Build as _, Cluster, TIMEOUT, is_cordoned, node, object, path_of, repository, text,
};
use crate::plugin::{Plugin, scene};

impl Plugin {
    /// Runs a command that must end with this code and print these words.
    pub(crate) async fn prints(&self, line: &str, code: i32, words: &str) -> Result<()> {
        let (out, error) = self.ends(line, code).await?;
        ensure!(
            out.contains(words) || error.contains(words),
            "{line} did not print {words:?}:\n{out}{error}"
        );
        Ok(())
    }

    /// Waits until doctor fails with a finding that has these words, and returns its command.
    async fn fix_for(&self, words: &str) -> Result<String> {
        eventually(words, TIMEOUT, async || {
            let report: Value = serde_json::from_str(&self.ends("doctor -o json", 11).await?.0)?;
            let mut findings = report["findings"].as_array().into_iter().flatten();
            let found = findings.find(|one| one["message"].to_string().contains(words));
            text(&found.with_context(|| report.to_string())?["fix"]["command"]).map(Some)
        })
        .await
    }

    /// Runs a line as it is, in the source directory.
    async fn shell(&self, line: &str) -> Result<String> {
        let mut shell = self.program("sh".as_ref());
        let output = shell.args(["-ec", line]).current_dir(repository()?).output();
        let output = tokio::time::timeout(TIMEOUT, output).await??;
        ensure!(
            output.status.success(),
            "{line}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(String::from_utf8(output.stdout)?)
    }
}

/// The policy is that of AKS Automatic, for one user: it allows a plain cordon, and no change of labels.
#[tokio::test]
async fn doctor_finds_a_policy_that_denies_the_cordon_of_a_maintenance() -> Result<()> {
    const DENIAL: &str = "rejected its label and taint";
    let cluster = Cluster::shared().await?;
    let (plugin, scope) = (
        Plugin::new(&cluster).await?,
        cluster.scope("doctor-policy").await?,
    );
    let own = scope.name.as_str();
    scope.add_node(node(own)).await?;
    let rule =
        json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["nodes"]});
    let policy = object("ValidatingAdmissionPolicy", own).spec(json!({
        "matchConstraints": {"resourceRules": [rule]},
        "validations": [{
            "expression": format!("request.userInfo.username != '{own}' || object.metadata.labels == oldObject.metadata.labels"),
            "message": "label the pool instead", "reason": "Forbidden",
        }],
    }));
    let policy = path_of(&cluster.create(policy).await?);
    let binding = object("ValidatingAdmissionPolicyBinding", own)
        .spec(json!({"policyName": own, "validationActions": ["Deny"]}));
    let binding = path_of(&cluster.create(binding).await?);
    let doctor = async |user: &str| -> Result<String> {
        let output = plugin
            .kubectl_command(&format!("drydock doctor -o json {user}"))
            .output()
            .await?;
        let report: Value = serde_json::from_slice(&output.stdout)?;
        Ok(report["findings"].to_string())
    };
    eventually(DENIAL, TIMEOUT, async || {
        let findings = doctor(&format!("--as={own} --as-group=system:masters")).await?;
        ensure!(
            findings.contains(DENIAL) && findings.contains("label the pool instead"),
            "{findings}"
        );
        Ok(Some(()))
    })
    .await?;
    // RBAC answers with 403 too, and that is no policy.
    for user in ["", "--as=system:kube-scheduler"] {
        let findings = doctor(user).await?;
        ensure!(!findings.contains(DENIAL), "{findings}");
    }
    ensure!(!is_cordoned(&scope.get(&scope.path("Node", own)).await?));
    for path in [binding, policy] {
        cluster.delete(&path).await?;
    }
    scope.remove().await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_fixes_of_doctor_work_as_printed() -> Result<()> {
    let plane = BarePlane::take().await?;
    plane.add_node("a", &[]).await?;
    let plugin = Plugin::with(plane.admin()).await?;
    plugin.prints("doctor", 11, "No StorageClass").await?;
    plugin.ends_without_reader("doctor", 11).await?;
    let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "disks"}, "provisioner": "example.com/disks"});
    plugin.kubectl.apply(&class.to_string()).await?;
    plugin.prints("doctor", 11, "can be installed").await?;
    let install = plugin.fix_for("not installed").await?;
    plugin.shell("kubectl delete storageclass disks").await?;
    ensure!(install.contains("storage.className=disks"), "{install}");
    let helm = drydock_tests::cluster::helm().await?;
    let dry_run = install.replacen("helm", &helm.display().to_string(), 1) + " --dry-run=client";
    ensure!(
        plugin
            .shell(&dry_run)
            .await?
            .contains("--eviction-bridge-deadline=auto")
    );
    plugin.shell("kubectl apply -k deploy").await?;
    for words in [
        "which is Pending",
        "is not registered",
        "drydock-apiserver-serving is missing",
    ] {
        plugin.fix_for(words).await?;
    }
    plugin
        .prints(
            "doctor -o wide",
            11,
            "drydock-installer has its essential permissions",
        )
        .await?;

    let ca = &plane.pki().drydock;
    let serving = ca.serving(&["drydock-apiserver.drydock-system.svc"], Validity::Current)?;
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": {"name": "drydock-apiserver-serving", "namespace": "drydock-system"},
        "stringData": {"ca.crt": ca.certificate(), "tls.crt": serving.certificate, "tls.key": serving.key},
    });
    plugin.kubectl.apply(&secret.to_string()).await?;
    for (fault, words) in [
        (
            "delete clusterrolebinding drydock-controller",
            "drydock-controller may not",
        ),
        (
            "scale deployment/drydock-controller -n drydock-system --replicas=0",
            "scaled to 0",
        ),
        (
            "apply -f deploy/apiserver/apiservice.yaml",
            "v1alpha3.coordination.k8s.io does not verify",
        ),
    ] {
        plugin.shell(&format!("kubectl {fault}")).await?;
        plugin.shell(&plugin.fix_for(words).await?).await?;
        eventually(&format!("the end of {words:?}"), TIMEOUT, async || {
            Ok((!plugin.ends("doctor -o wide", 11).await?.0.contains(words)).then_some(()))
        })
        .await?;
    }

    // Another namespace is found without an APIService too.
    plugin
        .shell("kubectl delete -f deploy/apiserver/apiservice.yaml")
        .await?;
    plugin
        .shell("kubectl kustomize deploy | sed s/drydock-system/ops/g | kubectl apply -f -")
        .await?;
    assert_eq!(
        plugin.fix_for("which is Pending").await?,
        "kubectl -n ops describe pvc data-drydock-apiserver-0"
    );
    Ok(())
}

#[tokio::test]
async fn a_node_is_released_by_force_while_the_server_is_down() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    cluster.control_plane().add_node("plugin-force", &[]).await?;
    let plugin = Plugin::new(&cluster).await?;
    plugin
        .prints(
            "drain plugin-force --wait",
            0,
            "kubectl drydock complete drain-plugin-force",
        )
        .await?;
    plugin.prints("doctor", 0, "Drydock runs").await?;
    cluster.drydock.stop_part(Part::ApiServer).await?;
    plugin
        .prints("release plugin-force", 5, "release NODE --force")
        .await?;
    plugin
        .prints("cancel drain-plugin-force", 5, "kubectl drydock doctor")
        .await?;
    let release = plugin.fix_for("plugin-force is under a maintenance").await?;
    assert_eq!(
        plugin.shell(&release).await?,
        "node/plugin-force released from drain-plugin-force and uncordoned\n"
    );
    plugin
        .prints("release plugin-force --force", 0, "released already")
        .await?;

    cluster.drydock.start_part(Part::ApiServer).await?;
    cluster.drydock.available().await?;
    plugin
        .prints("drain plugin-force --wait", 9, "released by force")
        .await?;
    let spec = plugin
        .shell("kubectl get node plugin-force -o jsonpath={.spec}")
        .await?;
    ensure!(
        !spec.contains(r#""unschedulable""#) && !spec.contains("/drain"),
        "{spec}"
    );
    plugin.ok("cancel drain-plugin-force --wait").await?;
    Ok(())
}

#[tokio::test]
async fn a_dead_controller_shows_everywhere_and_its_last_status_is_not_trusted() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    cluster.namespace("plugin-dead").await?;
    cluster.control_plane().add_node("plugin-dead", &[]).await?;
    let plugin = Plugin::new(&cluster).await?;
    plugin.ok("drain plugin-dead --wait").await?;
    cluster.drydock.stop_part(Part::Controller).await?;
    plugin.shell(r#"kubectl run late -n plugin-dead --image=main --overrides='{"spec":{"nodeName":"plugin-dead"}}'"#).await?;
    plugin.fix_for("No controller is active").await?;
    // The timeout may pass before the command has read the Lease.
    eventually("a wait that names the controller", TIMEOUT, async || {
        let line = "drain plugin-dead --wait --timeout 5s";
        plugin.prints(line, 6, "kubectl drydock doctor").await.map(Some)
    })
    .await?;
    for (line, code) in [
        ("drain plugin-dead --wait=false", 0),
        ("preflight plugin-dead", 8),
        ("status", 0),
        ("status drain-plugin-dead", 0),
        ("explain late -n plugin-dead", 0),
        ("explain nm/drain-plugin-dead", 0),
    ] {
        plugin.prints(line, code, "kubectl drydock doctor").await?;
    }
    cluster.drydock.start_part(Part::Controller).await?;
    plugin.ok("cancel drain-plugin-dead --wait").await?;
    Ok(())
}

#[tokio::test]
async fn nothing_passes_that_the_user_may_not_read() -> Result<()> {
    let cluster = Cluster::shared().await?;
    scene(&cluster, "plugin-rbac").await?;
    let plugin = Plugin::new(&cluster).await?;
    plugin
        .shell("kubectl create clusterrole plugin-rbac --verb=get,list --resource=pods,nodes")
        .await?;
    plugin
        .shell("kubectl create clusterrolebinding plugin-rbac --clusterrole=plugin-rbac --user=pat")
        .await?;
    let preflight = async |flags: &str, code: i32, words: &str| {
        let line = format!("preflight plugin-rbac --as pat {flags}");
        eventually(words, TIMEOUT, async || {
            plugin.prints(&line, code, words).await.map(Some)
        })
        .await
    };
    preflight("", 4, "unknown whether a PDB blocks").await?;
    preflight("-o json", 4, "list poddisruptionbudgets").await?;
    preflight("--watch", 4, "list poddisruptionbudgets").await?;

    let (report, _) = plugin.ends("doctor --as pat", 12).await?;
    let bind = report
        .lines()
        .find(|line| line.contains("create clusterrolebinding"));
    plugin.shell(bind.context(report.clone())?).await?;
    preflight("", 8, "BudgetNever").await?;
    plugin.prints("doctor --as pat", 12, "You may drain nodes").await
}

#[tokio::test]
async fn connection_settings_of_kubectl_are_accepted() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let plugin = Plugin::new(&cluster).await?;
    plugin
        .ok("status --context= --kubeconfig= --cluster= --user= --server= --as= --request-timeout=10")
        .await?;
    plugin
        .ok(&format!(
            "status -s {}",
            cluster.control_plane().apiserver_address()
        ))
        .await?;
    plugin
        .shell("KUBECONFIG=$HOME/missing:$KUBECONFIG kubectl drydock status")
        .await?;
    plugin
        .prints("explain nothing --namespace=", 3, "in namespace default")
        .await
}
