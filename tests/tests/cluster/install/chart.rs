//! The chart and the kustomization, with the commands of `docs/install`. Pods are simulated here; the suite `nodes` runs them.

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drydock_client::nodemaintenance::HELD_LABEL;
use drydock_tests::calls::Caller;
use drydock_tests::clients::{Protocol, eventually};
use drydock_tests::cluster::{ControlPlane, helm};
use drydock_tests::manual;
use serde_json::{Value, json};

use crate::fixture::{BarePlane, Cluster, Shell, TIMEOUT, path_of, text, texts};
use crate::install::installer::CORDONED;
use crate::install::pages::{bare_cluster, volume};

const TEMPLATE: &str =
    "helm template any deploy/chart --kube-version 1.32.0 --set uninstall.templateHooks=true";

/// Values, what their manifests contain, and what they do not.
const COMBINATIONS: &[(&str, &[&str], &[&str])] = &[
    ("{}", &["[ReadWriteOnce]", "--certificates=self-managed", "- --surge-argo-rollouts"], &["cert-manager.io", "- --surge="]),
    (
        "{bridge: {enabled: null}}",
        &["- --eviction-bridge\n", "- --eviction-bridge-mode=drains", "- --eviction-bridge-deadline=auto", "eviction-bridge.drydock.local", "- --bridge"],
        &["unprotected-managers"],
    ),
    ("{surge: {mode: all}}", &["- --surge=all"], &[]),
    ("{bridge: {mode: all}}", &["kind: PodDisruptionBudget", "startsWith('drydock-apiserver-')"], &["--eviction-bridge-mode"]),
    ("{bridge: {mode: drains}, storage: {backend: etcd}}", &["eviction-bridge.drydock.local"], &["own-evictions.drydock.local"]),
    (
        "{bridge: {mode: drains, deadline: auto, excludedNamespaces: [], unprotectedManagers: [OpenAPI-Generator, 'a: b']}}",
        &["- --eviction-bridge-deadline=auto", "--eviction-bridge-unprotected-managers=OpenAPI-Generator,a: b"],
        &[],
    ),
    ("{bridge: {mode: off, deadline: auto, unprotectedManagers: [a]}}", &[], &["- --eviction-bridge", "unprotected-managers"]),
    ("{monitoring: {enabled: true, tokenSecret: null}}", &["bearerTokenFile", "prometheus-k8s"], &["drydock-metrics-token"]),
    ("{bridge: {mode: drains}}", &["self-test-namespace=default\n"], &[]),
    ("{bridge: {mode: drains, selfTest: false}}", &["- --eviction-bridge\n"], &["self-test-namespace"]),
    ("{bridge: {mode: drains, excludedNamespaces: [default]}}", &["self-test-namespace=kube-public\n"], &[]),
    ("{bridge: {mode: all, excludedNamespaces: [default, kube-public, kube-node-lease, kube-system]}}", &[], &["self-test-namespace"]),
    ("{bridge: {mode: off}}", &[], &["- --eviction-bridge", "eviction-bridge.drydock.local", "kind: PodDisruptionBudget"]),
    (
        "{image: {registry: 'registry.example.com:5000/a', tag: '2', pullSecrets: [pull]}, storage: {backend: etcd, className: fast}}",
        &["5000/a/drydock-apiserver:2", "5000/a/etcd:", "version: \"2\"", "--etcd-members=3", "kind: PodDisruptionBudget"],
        &["image: \"drydock", "--data-dir=/var/lib/drydock"],
    ),
    (
        "{storage: {backend: etcd, migrate: true}, bridge: {mode: drains}, apiserver: {replicas: 5, extraArgs: [--etcd-prefix=/p, --encryption-provider-config=/e]}}",
        &["- migrate\n", "tls.key\n        - \"--etcd-prefix=/p\"\n        - \"--encryption-provider-config=/e\"", "drydock-etcd-2", "own-evictions.drydock.local"],
        &["replicas: 5"],
    ),
    ("{storage: {backend: etcd}, etcd: {members: 1}, apiserver: {replicas: 1}, bridge: {mode: off}}", &["drydock-etcd-0"], &["drydock-etcd-1", "kind: PodDisruptionBudget"]),
    (
        "{storage: {backend: etcd}, etcd: {members: 5}, certificates: {mode: cert-manager}, bridge: {mode: all},
          monitoring: {enabled: true, serviceAccount: prometheus, labels: {release: main}},
          networkPolicy: {enabled: true, controlPlane: {cidrs: ['2001:db8::/64'], konnectivity: true}}}",
        &["- drydock-etcd-4.", "--certificates=external", "--eviction-bridge", "DrydockEtcdFull", "konnectivity-agent"],
        &["inject-ca-from", "insecureSkipVerify", "prometheus-k8s"],
    ),
    (
        "{storage: {backend: etcd}, etcd: {endpoints: ['https://etcd.example.com:12379']}, certificates: {mode: existing},
          networkPolicy: {enabled: true, controlPlane: {cilium: true}, extraEgress: [{ports: [{port: 4317}]}]}}",
        &["--etcd-servers=https://etcd.example.com:12379", "port: 12379", "port: 4317", "CiliumNetworkPolicy"],
        &["kind: StatefulSet", "--etcd-members", "- from:\n    ports:"],
    ),
    (
        "{rollouts: {prometheus: {sources: {a: {url: 'http://mimir/prometheus', headers: {X-Scope-OrgID: shop}},
          b: {kubeconfigSecret: thanos, freshnessSelector: 'up{cluster=\"here\"}'}}}}}",
        &["--prometheus-header=a=X-Scope-OrgID:shop", "--prometheus-freshness=b=up{cluster=\\\"here\\\"}"],
        &["--prometheus-header=b", "--prometheus-freshness=a"],
    ),
    (
        "{backup: {enabled: true}, restore: {id: 20260101, backup: 1000000}, monitoring: {enabled: true}}",
        &["kind: PersistentVolumeClaim", "resource-policy: keep", "--replace-once=20260101", "--backup=1000000", "DrydockBackupOverdue"],
        &["DrydockEtcdFull"],
    ),
    (
        "{backup: {enabled: true, existingClaim: mine}, restore: {id: a}, apiserver: {extraArgs: [--audit-log-path=-, --encryption-provider-config=/e]}}",
        &["claimName: \"mine\"", "--replace-once=a\n        - \"--encryption-provider-config=/e\""],
        &["kind: PersistentVolumeClaim"],
    ),
    (
        "{restore: {id: a, from: /var/lib/drydock/data/backups/backup-1}}",
        &["--from=/var/lib/drydock/data/backups/backup-1"],
        &["name: backups"],
    ),
    (
        "{apiserver: {port: 10250}, controller: {port: 9443}, priorityClassQuota: false,
          networkPolicy: {enabled: true, controlPlane: {cilium: true, konnectivity: true}}}",
        &["port: 10250}", "port: \"9443\"}"],
        &["8443}", "10258", "kind: ResourceQuota"],
    ),
    (
        "{monitoring: {enabled: true, runbookUrl: 'https://example.com/alerts'}}",
        &["runbook_url: https://example.com/alerts#drydockserverdown"],
        &["runbook_url: docs/"],
    ),
    (
        "{apiserver: {port: 7443}, networkPolicy: {enabled: true, controlPlane: {cilium: true}}}",
        &["name: drydock-stand-in", "--stand-in-port=7443", "--health-port=8081", "CiliumNetworkPolicy\nmetadata:\n  name: drydock-installer"],
        &[],
    ),
    ("{installer: {standIn: false}, monitoring: {enabled: true}}", &[], &["name: drydock-stand-in", "--stand-in-port"]),
    ("{flowSchema: true}", &["kind: FlowSchema", "kind: PriorityLevelConfiguration"], &[]),
    ("{flowSchema: false}", &[], &["flowcontrol.apiserver.k8s.io"]),
    ("{nodeAgent: {enabled: false}}", &[], &["hostPath"]),
    (
        "{nodeAgent: {enabled: true, namespace: default, createNamespace: false, sentinel: {enabled: true}, affinity: null}}",
        &["key: eks.amazonaws.com/compute-type", "- fargate", "- virtual-kubelet"],
        &[],
    ),
    (
        "{nodeAgent: {enabled: true, namespace: default, createNamespace: false, sentinel: {enabled: true},
          affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution:
          {nodeSelectorTerms: [{matchExpressions: [{key: own-pool, operator: Exists}]}]}}}}}",
        &["key: own-pool"],
        &["- fargate"],
    ),
    (
        "{nodeAgent: {enabled: true, namespace: default, createNamespace: false, sentinel: {enabled: true}}, admissionPolicies: {enabled: false}}",
        &["--sentinel-file=/host/sentinel/reboot-required", "path: \"/var/run\"", "[Deny]"],
        &["runAsUser: 0", "/host/dbus", "/host/manifests", "kind: Namespace"],
    ),
    (
        "{daemonSetGate: {enabled: true}, bridge: {mode: off}, certificates: {mode: cert-manager}}",
        &["- --daemonset-gate", "- --bridge", "--tls-cert-file=/etc/drydock/serving", "secretName: drydock-controller-serving\n"],
        &["- --eviction-bridge", "priorityclasses"],
    ),
    (
        "{preemption: {enabled: true, schedulers: [second]}, bridge: {mode: off}, surge: {unreadyDelaySeconds: 0}}",
        &["- --preemption-bridge", "- --bridge", "second", "condition DisruptionTarget to True"],
        &["- --daemonset-gate", "Ready to False"],
    ),
    ("{preemption: {enabled: false}, daemonSetGate: {enabled: false}, bridge: {mode: off}}", &[], &["WebhookConfiguration"]),
    ("{surge: {workloads: [shop/search, '*/pod.info-*']}}", &["--surge-workloads=shop/search,*/pod.info-*"], &[]),
    ("{surge: {workloads: null}}", &[], &["--surge-workloads"]),
    ("{surge: {mode: off}}", &["- --surge=off"], &[]),
    ("{storage: {backend: etcd}, etcd: {quotaGiB: 1}}", &["bytes-limit=768Mi"], &[]),
    ("{storage: {backend: etcd}, etcd: {quotaGiB: 1}, apiserver: {extraArgs: [--storage-object-bytes-limit=1Mi]}}", &["bytes-limit=1Mi"], &["768Mi"]),
    ("{surge: {argoRollouts: false}}", &[], &["- --surge-argo-rollouts"]),
    ("{balance: {enabled: true}, noticeTaints: [a.io/b, c]}", &["- --balance", "- --notice-taints=a.io/b,c"], &[]),
    ("{balance: {enabled: false}, noticeTaints: null}", &[], &["- --balance", "--notice-taints"]),
    ("{admissionPolicies: {enabled: false}, surge: {unreadyDelaySeconds: 0}}", &[], &["drydock-interceptor-annotations", "drydock-uncordon"]),
    ("{admissionPolicies: {denyFaultyAnnotations: true, allowedReservedNames: [mine.k8s.io]}}", &["[Deny]", "[Warn]", "mine.k8s.io"], &[]),
    (
        "{tolerations: [{key: dedicated, operator: Exists}], nodeSelector: {pool: system}, priorityClassName: '',
          uninstall: {returnNodes: true, force: true}, certificates: {lifetime: 1h30m, caLifetime: 24h}}",
        &["key: dedicated", "pool: system", "--return-nodes", "--force", "--certificate-lifetime=1h30m"],
        &["system-cluster-critical"],
    ),
];

/// A value, and what its error names.
const BAD_VALUES: &[(&str, &str)] = &[
    ("brigde.enabled=true", "brigde"),
    ("storage.class=fast", "class"),
    ("storage.backend=sqlite", "backend"),
    ("storage.accessMode=ReadWriteMany", "accessMode"),
    ("storage.size=10", "size"),
    ("image.registry=https://registry.example.com", "registry"),
    ("certificates.lifetime=90d", "lifetime"),
    (
        "certificates.mode=existing,certificates.lifetime=1h",
        "self-managed",
    ),
    ("apiserver.replicas=2", "storage.backend=etcd"),
    ("storage.migrate=true", "storage.backend=etcd"),
    (
        "storage.backend=etcd,storage.migrate=true,apiserver.extraArgs={--config=/c}",
        "--config",
    ),
    ("etcd.members=2", "members"),
    (
        "etcd.endpoints={https://etcd.example.com:2379}",
        "storage.backend=etcd",
    ),
    (
        "storage.backend=etcd,etcd.endpoints={etcd.example.com}",
        "endpoints",
    ),
    (
        "storage.backend=etcd,backup.enabled=true",
        "storage.backend=rocksdb",
    ),
    ("surge.mode=on", "mode"),
    ("surge.workloads={search}", "workloads"),
    ("surge.workloads={shop/deployment/search}", "workloads"),
    ("surge.workloads=shop/search", "workloads"),
    ("surge=null", "surge"),
    ("bridge.mode=drain", "mode"),
    ("bridge.mode=drains,bridge.deadline=15", "deadline"),
    ("bridge.mode=drains,bridge.deadline=99999999999h", "deadline"),
    ("bridge.mode=off,bridge.deadline=15m", "bridge.mode=drains"),
    ("bridge.mode=null", "mode"),
    ("bridge.enabled=false", "enabled"),
    ("bridge.excludedNamespaces={Kube_System}", "excludedNamespaces"),
    ("bridge.unprotectedManagers={a\\,b}", "unprotectedManagers"),
    ("image.digests.controller=abc", "digests"),
    (
        "controller.podLabels.app\\.kubernetes\\.io/name=mine",
        "app.kubernetes.io/name",
    ),
    ("affinity.nodeAfinity.a=b", "nodeAfinity"),
    ("noticeTaints={spot:NoExecute}", "noticeTaints"),
    ("noticeTaints={node.kubernetes.io/unreachable}", "a short outage"),
    ("nodeAgent.enabled=true", "needs a duty"),
    ("nodeAgent.sentinel.path=/reboot-required", "path"),
    ("backup.keep=0", "keep"),
    ("backup.interval=0s", "interval"),
    ("restore.id=a", "backup.enabled"),
    ("restore.id=a,restore.from=/a,restore.backup=1", "only one"),
    (
        "restore.id=a,restore.from=/a,storage.backend=etcd",
        "storage.backend=rocksdb",
    ),
    ("apiserver.port=443", "port"),
    ("controller.hostNetwork=true,controller.port=10250", "kubelet"),
    (
        "apiserver.hostNetwork=true,controller.hostNetwork=true,controller.port=8443",
        "must differ",
    ),
    (
        "apiserver.hostNetwork=true,networkPolicy.enabled=true,networkPolicy.controlPlane.cilium=true",
        "hostNetwork",
    ),
    ("networkPolicy.enabled=true", "networkPolicy.controlPlane"),
    (
        "apiserver.hostNetwork=true,installer.hostNetwork=true",
        "apiserver.port and installer.port",
    ),
    ("installer.port=8081", "installer.healthPort"),
    // Without the schema, each of these would render, and turn something off.
    ("bridge.selfTest=null", "selfTest"),
    ("installer.standIn=null", "standIn"),
    ("controller.avoidDrainedNodes=null", "avoidDrainedNodes"),
    ("rollouts.prometheus.warmUpSeconds=null", "warmUpSeconds"),
    ("flowSchema=null", "flowSchema"),
    ("priorityClassQuota=null", "priorityClassQuota"),
];

pub(super) async fn shell(plane: &ControlPlane) -> Result<Shell> {
    let shell = Shell::new(plane).await?;
    shell.link("helm", &helm().await?)?;
    Ok(shell)
}

/// The objects that the chart has with these flags.
pub(super) async fn rendered(shell: &Shell, flags: &str) -> Result<Vec<Value>> {
    let manifests = shell.run(&format!("{TEMPLATE} {flags}")).await?;
    Ok(manifests
        .split("\n---\n")
        .map(serde_saphyr::from_str)
        .collect::<Result<_, _>>()?)
}

/// A control plane that no other test uses meanwhile, since the chart has cluster-wide objects.
async fn own_cluster(access_mode: &str) -> Result<(BarePlane, Shell)> {
    let plane = bare_cluster(access_mode).await?;
    let shell = shell(&plane).await?;
    Ok((plane, shell))
}

/// Runs the commands with this label of a page in `docs/install`.
async fn follow(shell: &Shell, name: &str, label: &str) -> Result<String> {
    let script = manual::block(&format!("docs/install/{name}.md"), label)?;
    shell.run(&script).await
}

async fn nothing_is_left(shell: &Shell) -> Result<()> {
    let left = shell
        .run("kubectl get -A -l app.kubernetes.io/part-of=drydock -o name clusterroles,clusterrolebindings,rolebindings,deploy,sts,jobs,validatingadmissionpolicies,validatingadmissionpolicybindings")
        .await?;
    ensure!(left.is_empty(), "{left}");
    Ok(())
}

#[tokio::test]
async fn bad_values_are_rejected_by_name() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let plane = cluster.control_plane();
    let shell = shell(plane).await?;
    for (value, expected) in BAD_VALUES {
        let error = shell.ends(&format!("{TEMPLATE} --set '{value}' 2>&1"), 1).await?;
        ensure!(error.contains(expected), "{value}: {error}");
    }
    Ok(())
}

#[tokio::test]
async fn the_flow_schema_precedes_that_of_the_accounts_in_kube_system() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let shell = shell(cluster.control_plane()).await?;
    let built_in =
        "kubectl get flowschema kube-system-service-accounts -o jsonpath={.spec.matchingPrecedence}";
    let built_in: u64 = shell.run(built_in).await?.trim().parse()?;
    let objects = rendered(&shell, "-n kube-system").await?;
    let ours = objects.iter().find(|object| object["kind"] == "FlowSchema");
    let ours = ours.and_then(|schema| schema["spec"]["matchingPrecedence"].as_u64());
    ensure!(ours.is_some_and(|ours| ours < built_in), "{ours:?}");
    Ok(())
}

#[tokio::test]
async fn each_drainer_has_a_file_with_its_time_limit() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let shell = shell(cluster.control_plane()).await?;
    for (file, limit) in [
        ("aks", "30m"),
        ("ansible", "auto"),
        ("cluster-autoscaler", "auto"),
        ("eks", "15m"),
        ("gke", "1h"),
        ("karpenter", "auto"),
        ("kops", "15m"),
        ("talos", "5m"),
    ] {
        let manifests = shell
            .run(&format!("{TEMPLATE} -f deploy/chart/drainers/{file}.yaml"))
            .await?;
        let flag = |name: &str| manifests.lines().find_map(|line| line.trim().strip_prefix(name));
        assert_eq!(flag("- --eviction-bridge-mode="), Some("drains"), "{file}");
        assert_eq!(flag("- --eviction-bridge-deadline="), Some(limit), "{file}");
        assert_eq!(
            flag("- \"--eviction-bridge-unprotected-managers="),
            (file == "ansible").then_some("OpenAPI-Generator\""),
            "{file}"
        );
    }
    let overlay = "-f deploy/chart/drainers/eks.yaml -f deploy/chart/platforms/eks-overlay.yaml";
    let manifests = shell.run(&format!("{TEMPLATE} {overlay}")).await?;
    ensure!(
        !manifests.contains("kind: PodDisruptionBudget"),
        "on the host's network"
    );
    Ok(())
}

#[tokio::test]
async fn every_pod_gets_the_users_metadata_digest_and_affinity_and_keeps_its_own() -> Result<()> {
    const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
    let cluster = Cluster::shared().await?;
    let shell = shell(cluster.control_plane()).await?;
    let pool = |name: &str| json!({"key": "pool", "operator": "In", "values": [name]});
    let terms = json!([{"matchExpressions": [pool("a")]}, {"matchExpressions": [pool("b")]}]);
    let apart = json!({"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": "other"}}});
    let digest = format!("sha256:{}", "a".repeat(64));
    let values = json!({
        "storage": {"backend": "etcd"}, "nodeAgent": {"enabled": true, "reboot": {"enabled": true}},
        "image": {"digests": {"apiserver": digest, "controller": digest, "nodeAgent": digest}},
        "etcd": {"image": format!("etcd@{digest}")},
        "podLabels": {"team": "platform", "tier": "1"}, "podAnnotations": {"note": "a: b"},
        "controller": {"podLabels": {"tier": "0"}},
        "affinity": {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": terms}}, "podAntiAffinity": {REQUIRED: [apart]}},
    });
    shell.write("values.yaml", &values.to_string())?;
    let mut workloads = rendered(&shell, "-f values.yaml").await?;
    workloads.retain(|it| it["spec"]["template"].is_object());
    assert_eq!(workloads.len(), 7);
    for workload in &workloads {
        let is_excluded = workload["metadata"]["annotations"]["downscaler/exclude"] == "true";
        ensure!(is_excluded || workload["kind"] == "Job", "{workload}");
        let (metadata, spec) = (
            &workload["spec"]["template"]["metadata"],
            &workload["spec"]["template"]["spec"],
        );
        let component = text(&metadata["labels"]["app.kubernetes.io/name"])?;
        let tier = if component == "drydock-controller" {
            "0"
        } else {
            "1"
        };
        ensure!(
            metadata["labels"]["team"] == "platform" && metadata["labels"]["tier"] == tier,
            "{metadata}"
        );
        ensure!(metadata["annotations"]["note"] == "a: b", "{metadata}");
        ensure!(
            text(&spec["containers"][0]["image"])?.ends_with(&format!("@{digest}")),
            "{spec}"
        );
        let alternatives = spec["affinity"]["nodeAffinity"][REQUIRED]["nodeSelectorTerms"].as_array();
        let keys = |term: &Value| texts(&term["matchExpressions"], "/key").join(" ");
        let keys: Vec<String> = alternatives.into_iter().flatten().map(keys).collect();
        let topologies = texts(&spec["affinity"]["podAntiAffinity"][REQUIRED], "/topologyKey");
        let (cordoned, held) = (format!("{CORDONED} pool"), format!("{HELD_LABEL} pool"));
        let expected: (Vec<&str>, Vec<&str>) = match component.as_str() {
            "drydock-controller" => (vec![&cordoned, &cordoned, &held, &held], vec!["zone"]),
            "drydock-apiserver" | "drydock-etcd" => (vec!["pool"; 2], vec!["kubernetes.io/hostname", "zone"]),
            "drydock-installer" => (vec!["pool"; 2], vec!["zone"]),
            "drydock-uninstall" => (vec!["pool"; 2], vec![]),
            "drydock-node-agent" => (vec!["eks.amazonaws.com/compute-type type"], vec![]),
            _ => (vec![], vec![]),
        };
        ensure!(
            keys == expected.0 && topologies == expected.1,
            "{component}: {}",
            spec["affinity"]
        );
    }
    Ok(())
}

#[tokio::test]
async fn under_default_deny_every_pod_but_etcd_may_call_kube_apiserver() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let shell = shell(cluster.control_plane()).await?;
    let flags = "--set nodeAgent.enabled=true,nodeAgent.reboot.enabled=true,networkPolicy.enabled=true \
        --set 'networkPolicy.controlPlane.konnectivity=true,networkPolicy.controlPlane.ports={7443}'";
    let rule = json!({"ports": [{"protocol": "TCP", "port": 7443}]});
    for (more, count) in [("installer.standIn=false", 6), ("storage.backend=etcd", 7)] {
        let all = rendered(&shell, &format!("{flags} --set {more}")).await?;
        let workloads: Vec<_> = all
            .iter()
            .filter(|it| it["spec"]["template"].is_object())
            .collect();
        assert_eq!(workloads.len(), count);
        for workload in workloads {
            let name = &workload["spec"]["template"]["metadata"]["labels"]["app.kubernetes.io/name"];
            let is_allowed = all.iter().any(|policy| {
                let spec = &policy["spec"];
                policy["metadata"]["namespace"] == workload["metadata"]["namespace"]
                    && spec["podSelector"]["matchLabels"] == json!({"app.kubernetes.io/name": name})
                    && texts(&spec["policyTypes"], "").contains(&"Egress")
                    && spec["egress"]
                        .as_array()
                        .is_some_and(|rules| rules.contains(&rule))
            });
            assert_eq!(is_allowed, name != "drydock-etcd", "{name} with {more}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn only_the_servers_monitor_keeps_labels_and_renames_the_kubernetes_version() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let shell = shell(cluster.control_plane()).await?;
    let mut monitors = rendered(&shell, "--set monitoring.enabled=true").await?;
    monitors.retain(|it| it["kind"] == "ServiceMonitor");
    assert_eq!(monitors.len(), 3);
    for monitor in monitors {
        let is_server = monitor["metadata"]["name"] == "drydock-apiserver";
        let endpoint = &monitor["spec"]["endpoints"][0];
        let rule = &endpoint["metricRelabelings"][0];
        let renames = rule["regex"] == "kubernetes_build_info" && rule["targetLabel"] == "__name__";
        assert_eq!(
            [endpoint["honorLabels"] == true, renames],
            [is_server; 2],
            "{monitor}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn prometheus_may_discover_its_targets_and_scrape_with_the_token_of_a_secret() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("openshift-metrics").await?;
    let shell = shell(cluster.control_plane()).await?;
    let flags = "--set monitoring.enabled=true --api-versions security.openshift.io/v1 --show-only templates/monitoring.yaml";
    let manifests = shell
        .run(&format!("{TEMPLATE} -n {} {flags}", scope.name))
        .await?;
    ensure!(!manifests.contains("bearerTokenFile"), "{manifests}");
    let by_value = flags.replace(
        "--api-versions security.openshift.io/v1",
        "--set monitoring.tokenSecret=true",
    );
    assert_eq!(
        shell
            .run(&format!("{TEMPLATE} -n {} {by_value}", scope.name))
            .await?,
        manifests
    );
    let (mut credentials, mut created) = (Value::Null, Vec::new());
    for document in manifests.split("\n---\n") {
        let object: Value = serde_saphyr::from_str(document)?;
        if object["apiVersion"] != "monitoring.coreos.com/v1" {
            created.push(path_of(&scope.create(object).await?));
        } else if object["metadata"]["name"] == "drydock-controller" {
            credentials = object["spec"]["endpoints"][0]["authorization"]["credentials"].clone();
        }
    }
    let (secret, key) = (
        scope.path("Secret", &text(&credentials["name"])?),
        text(&credentials["key"])?,
    );
    let secret = scope
        .until(&secret, |secret| secret["data"][&key].is_string())
        .await?;
    let token = String::from_utf8(STANDARD.decode(text(&secret["data"][&key])?)?)?;
    let controller = Caller::new(cluster.drydock.controller_client(None, Protocol::Http2)?);
    let controller = controller.with_header("authorization", &format!("Bearer {token}"))?;
    eventually("the token to read the metrics", TIMEOUT, async || {
        Ok((controller.get("/metrics").await?.status == 200).then_some(()))
    })
    .await?;
    let prometheus = cluster.host()?.with_header(
        "impersonate-user",
        "system:serviceaccount:monitoring:prometheus-k8s",
    )?;
    let endpoints = format!("/api/v1/namespaces/{}/endpoints", scope.name);
    for path in ["Service", "Pod", "EndpointSlice"]
        .map(|kind| scope.path(kind, ""))
        .iter()
        .chain([&endpoints])
    {
        eventually(path, TIMEOUT, async || {
            prometheus.get(path).await?.expect(200).map(Some)
        })
        .await?;
    }
    prometheus.get(&scope.path("Secret", "")).await?.expect(403)?;
    scope.delete(created.last().context("the binding")?).await?;
    scope.remove().await
}

#[tokio::test]
async fn the_generator_finds_and_repairs_drift() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let plane = cluster.control_plane();
    let shell = shell(plane).await?;
    shell
        .run("cp -rL deploy copy; echo '# drift' >>copy/rbac/people.yaml")
        .await?;
    let difference = shell.ends("copy/generate.sh --check", 1).await?;
    ensure!(difference.contains("-# drift"), "{difference}");
    shell
        .run("copy/generate.sh; diff -r deploy/ copy")
        .await
        .map(drop)
}

#[tokio::test]
async fn combinations_of_values_are_accepted_in_a_restricted_namespace() -> Result<()> {
    let (_cluster, shell) = own_cluster("ReadWriteOnce").await?;
    // A name that YAML reads as a number unless it is quoted.
    shell.run("kubectl create namespace 42; kubectl label namespace 42 pod-security.kubernetes.io/warn=restricted").await?;
    let mut examples = manual::blocks("docs/install/helm.md", "values")?;
    examples.extend(manual::blocks("docs/install/high-availability.md", "values")?);
    let examples = examples.iter().map(|values| (values.as_str(), &[][..], &[][..]));
    for (values, present, absent) in examples.chain(COMBINATIONS.iter().copied()) {
        shell.write("values.yaml", values)?;
        let script = format!(
            "{TEMPLATE} -n 42 -f values.yaml | tee all.yaml
             kubectl apply --server-side --dry-run=server --validate=strict --warnings-as-errors -f all.yaml >&2"
        );
        let manifests = shell.run(&script).await.context(values.to_owned())?;
        // What Helm keeps, Argo CD must keep too.
        for object in manifests.split("\n---\n") {
            assert_eq!(
                object.contains("helm.sh/resource-policy: keep"),
                object.contains("argocd.argoproj.io/sync-options: Prune=false,Delete=false"),
                "{object}"
            );
        }
        for text in present {
            ensure!(manifests.contains(text), "{values} lacks {text}");
        }
        for text in absent
            .iter()
            .chain(&["drydock-system", "kind: APIService", "kind: Secret"])
        {
            ensure!(!manifests.contains(text), "{values} has {text}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn helm_installs_upgrades_and_uninstalls_both_layouts_on_three_nodes() -> Result<()> {
    let (plane, shell) = own_cluster("ReadWriteOnce").await?;
    plane.add_node("node-c", &[]).await?;
    for member in 0..3 {
        let volume = volume(&format!("data-drydock-etcd-{member}"), "ReadWriteOnce");
        plane.admin().apply(&volume.to_string()).await?;
    }
    let notes = follow(&shell, "helm", "install").await?;
    ensure!(notes.contains("kubectl drydock check -o values"), "{notes}");
    follow(&shell, "upgrade", "helm").await?;
    let refusal = shell.ends("deploy/uninstall.sh 2>&1", 1).await?;
    ensure!(refusal.contains("helm uninstall drydock"), "{refusal}");
    follow(&shell, "uninstall", "helm").await?;
    nothing_is_left(&shell).await?;

    follow(&shell, "high-availability", "install").await?;
    let embedded = "helm upgrade --install drydock deploy/chart -n drydock-system --reset-values 2>&1";
    let refusal = shell.ends(embedded, 1).await?;
    ensure!(refusal.contains("objects are in etcd"), "{refusal}");
    shell
        .run(
            "helm upgrade drydock deploy/chart -n drydock-system --reset-then-reuse-values --set image.tag=next,etcd.image=etcd:next --wait
             kubectl cordon node-a node-b node-c",
        )
        .await?;
    follow(&shell, "uninstall", "helm").await?;
    let refusal = shell.ends(embedded, 1).await?;
    ensure!(refusal.contains("has also used etcd"), "{refusal}");
    nothing_is_left(&shell).await
}

/// Argo CD applies what `helm template` renders, and knows no release to uninstall.
#[tokio::test]
#[ignore = "slow: make test-all"]
async fn nothing_is_left_of_rendered_manifests_whose_namespace_was_deleted() -> Result<()> {
    let (_cluster, shell) = own_cluster("ReadWriteOnce").await?;
    shell
        .run(
            "kubectl create namespace drydock-system
             helm template drydock deploy/chart -n drydock-system >all.yaml
             kubectl apply -f all.yaml",
        )
        .await?;
    follow(&shell, "gitops", "job").await?;
    shell.run("kubectl delete namespace drydock-system").await?;
    follow(&shell, "uninstall", "leftovers").await?;
    let left = shell
        .run("kubectl get -f all.yaml --ignore-not-found -o name")
        .await?;
    ensure!(left.is_empty(), "{left}");
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn helm_adopts_the_plain_manifests_in_place() -> Result<()> {
    let (_cluster, shell) = own_cluster("ReadWriteOncePod").await?;
    // No server runs, so the APIServices are left out.
    shell
        .run("kubectl apply -f deploy/namespace.yaml -f deploy/rbac/ -f deploy/controller/ -f deploy/apiserver/service.yaml -f deploy/apiserver/statefulset.yaml")
        .await?;
    follow(&shell, "upgrade", "plain").await?;
    let identities = "kubectl -n drydock-system get sts,pvc,services --field-selector 'metadata.name!=drydock-stand-in,metadata.name!=drydock-controller' -o 'jsonpath={.items[*].metadata.uid}'";
    let before = shell.run(identities).await?;
    let adopt = manual::block("docs/install/upgrade.md", "adopt")?;
    let digests = ["apiserver", "controller", "nodeAgent"]
        .map(|image| format!("image.digests.{image}=sha256:{:064}", 0));
    let pins = format!("image.tag=pinned,{}", digests.join(","));
    shell.run(&format!("{} --set {pins}", adopt.trim_end())).await?;
    follow(&shell, "upgrade", "unpin").await?;
    let values = shell.run("helm get values drydock -n drydock-system").await?;
    ensure!(
        !values.contains("pinned") && !values.contains("sha256:"),
        "{values}"
    );
    ensure!(values.contains("ReadWriteOncePod"), "{values}");
    assert_eq!(shell.run(identities).await?, before);
    follow(&shell, "uninstall", "helm").await?;
    nothing_is_left(&shell).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_kustomization_is_removed_and_its_data_only_on_request() -> Result<()> {
    let (plane, shell) = own_cluster("ReadWriteOnce").await?;
    let overlay = manual::block("docs/install/gitops.md", "overlay")?;
    shell.write("kustomization.yaml", &overlay)?;
    let images = shell.run("kubectl kustomize . | grep ' image:'").await?;
    ensure!(
        images.lines().all(|line| line.contains("registry.example.com/")),
        "{images}"
    );
    follow(&shell, "gitops", "kustomize").await?;
    let data = "kubectl -n drydock-system get namespace/drydock-system pvc/data-drydock-apiserver-0 --ignore-not-found \
        -o 'jsonpath={.items[*].metadata.uid}{..deletionTimestamp}'";
    let before = shell.run(data).await?;
    assert_eq!(before.split_whitespace().count(), 2, "{before}");
    follow(&shell, "uninstall", "kustomize").await?;
    nothing_is_left(&shell).await?;
    assert_eq!(shell.run(data).await?, before);

    // An overlay's key decrypts the data that is kept.
    let key = "secretGenerator: [{name: key, namespace: drydock-system, literals: [a=b], options: {disableNameSuffixHash: true}}]";
    shell.write("kustomization.yaml", &format!("{overlay}\n{key}"))?;
    shell
        .run(
            "kubectl -n drydock-system create secret generic key
             deploy/uninstall.sh --no-job .
             kubectl -n drydock-system get secret key",
        )
        .await?;

    // An APIService with the installer's owner and no server must not keep the namespace from being deleted.
    follow(&shell, "gitops", "kustomize").await?;
    let owner = shell
        .run("kubectl get clusterrole drydock-installer -o 'jsonpath={.metadata.uid}'")
        .await?;
    let api_service = json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
        "metadata": { "name": "v1alpha3.coordination.k8s.io", "ownerReferences": [
            { "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "name": "drydock-installer", "uid": owner },
        ] },
        "spec": {
            "group": "coordination.k8s.io", "version": "v1alpha3", "groupPriorityMinimum": 16000, "versionPriority": 10,
            "service": { "namespace": "drydock-system", "name": "absent" },
        },
    });
    plane.admin().apply(&api_service.to_string()).await?;
    shell.run("deploy/uninstall.sh --no-job --delete-data").await?;
    assert_eq!(shell.run(data).await?, "");
    nothing_is_left(&shell).await
}
