//! Tests of `doctor` on a cluster without Drydock.

use super::*;
use crate::connection::api::merged;

fn class(name: &str, provisioner: &str, is_default: bool) -> Value {
    let annotations = json!({"storageclass.kubernetes.io/is-default-class": is_default.to_string()});
    json!({"metadata": {"name": name, "annotations": annotations}, "provisioner": provisioner})
}

fn node(patch: &Value) -> Node {
    let labels = json!({"kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64"});
    let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
    typed(
        merged(
            &json!({"metadata": {"name": "a", "labels": labels}, "status": status}),
            patch,
        )
        .unwrap(),
    )
}

/// Runs the checks on a cluster without Drydock. Returns the report as text, the worst status of a prerequisite, and the
/// arguments that the suggested Helm command has beyond those in the README.
fn diagnosed(change: impl FnOnce(&mut Facts, &mut Prerequisites)) -> (String, Status, String) {
    let mut facts = installed(issue(HOST, 2036));
    unregister(&mut facts);
    facts.workloads = Ok(Vec::new());
    facts.host_version = Ok("v1.34.0".to_owned());
    facts.nodes = Ok(vec![node(&json!({}))]);
    assert!(facts.is_absent());
    let mut found = Prerequisites {
        is_administrator: Ok(true),
        limit_ranges: Ok(Vec::new()),
        quotas: Ok(Vec::new()),
        classes: Ok(typed(json!([class("disks", "pd.csi.storage.gke.io", true)]))),
        drivers: Ok(Vec::new()),
        daemon_sets: Ok(Vec::new()),
    };
    change(&mut facts, &mut found);
    facts.prerequisites = Some(found);
    let report = diagnose(&facts);
    assert_eq!(report.status, Failed);
    let command = report
        .findings
        .last()
        .and_then(|last| last.fix.as_ref()?.command.as_deref());
    let added = command
        .and_then(|command| {
            command.strip_prefix("helm install drydock deploy/chart -n ops --create-namespace --wait ")
        })
        .and_then(|rest| rest.strip_suffix("--set image.registry=registry.example.com/drydock"))
        .unwrap();
    let text = text::render(&report, 999, Colour::Off);
    (text, report.prerequisites.unwrap(), added.trim().to_owned())
}

#[test]
fn each_missing_prerequisite_is_named() {
    type Change = fn(&mut Facts, &mut Prerequisites);
    let cases: [(Change, Status, &str); 8] = [
        (|_, _| {}, Status::Ok, "can be installed."),
        (
            |facts, _| facts.host_version = Ok("v1.31.0".to_owned()),
            Failed,
            "too old",
        ),
        (
            |_, found| found.is_administrator = Ok(false),
            Failed,
            "not a cluster administrator",
        ),
        (
            |facts, _| facts.authentication = Ok(None),
            Failed,
            "--proxy-client-key-file",
        ),
        (
            |_, found| found.classes = Ok(Vec::new()),
            Failed,
            "cannot be installed yet",
        ),
        (
            |_, found| found.classes = forbidden(),
            NotChecked,
            "not all were checked",
        ),
        (
            |facts, _| facts.nodes = Ok(vec![node(&json!({"spec": {"unschedulable": true}}))]),
            Warning,
            "needs a Linux node",
        ),
        (
            |facts, _| {
                let arm = node(&json!({"metadata": {"labels": {"kubernetes.io/arch": "arm64"}}}));
                facts.nodes.as_mut().unwrap().push(arm);
            },
            Warning,
            "amd64, arm64",
        ),
    ];
    for (change, expected, words) in cases {
        let (text, status, _) = diagnosed(change);
        assert!(status == expected && text.contains(words), "{text}");
        assert_eq!(text.contains("FAILED"), expected == Failed, "{text}");
    }
}

#[test]
fn the_command_names_a_class_where_the_default_does_not_do() {
    let (local, network) = ("rancher.io/local-path", "rbd.csi.ceph.com");
    let named = "--set storage.className=b";
    for (classes, expected, flag) in [
        (
            json!([class("a", local, true), class("b", network, false)]),
            Warning,
            "",
        ),
        (
            json!([class("a", local, false), class("b", network, false)]),
            Status::Ok,
            named,
        ),
        (
            json!([class("a", "nfs.csi.k8s.io", true), class("b", network, false)]),
            Status::Ok,
            named,
        ),
        (json!([class("gp2", "kubernetes.io/aws-ebs", true)]), Failed, ""),
        (
            json!([class("a", "kubernetes.io/no-provisioner", true)]),
            Failed,
            "",
        ),
    ] {
        let (text, status, added) = diagnosed(|_, found| found.classes = Ok(typed(classes)));
        assert_eq!((status, added.as_str()), (expected, flag), "{text}");
    }
}

#[test]
fn the_default_class_is_the_one_that_kubernetes_chooses() {
    let (shared, disk) = (
        class("a", "nfs.csi.k8s.io", true),
        class("b", "rbd.csi.ceph.com", true),
    );
    let (mut newer, mut beta) = (disk.clone(), disk.clone());
    newer["metadata"]["creationTimestamp"] = json!("2026-01-01T00:00:00Z");
    beta["metadata"]["annotations"] = json!({"storageclass.beta.kubernetes.io/is-default-class": "true"});
    for (classes, flag) in [
        (json!([shared, disk]), "--set storage.className=b"),
        (json!([shared, newer]), ""),
        (json!([beta]), ""),
    ] {
        let (text, _, added) = diagnosed(|_, found| found.classes = Ok(typed(classes)));
        assert_eq!(added, flag, "{text}");
    }
}

#[test]
fn the_command_has_the_files_of_the_platform_and_its_drainer() {
    let labeled = |key: &str| json!({"metadata": {"labels": {key: "x"}}});
    let public = json!({"status": {"addresses": [{"type": "ExternalIP", "address": "192.0.2.1"}]}});
    let autopilot = json!({"metadata": {"name": "gk3-main-pool-1"}});
    let talos = json!({"status": {"nodeInfo": {"osImage": "Talos (v1.12.0)"}}});
    let (eks, gke, plain) = ("v1.34.1-eks-3025e55", "v1.34.1-gke.1200", "v1.34.1");
    for (version, patch, network, files) in [
        (eks, json!({}), "aws-node", "platforms/eks"),
        (eks, json!({}), "calico-node", "platforms/eks-overlay"),
        (gke, public, "", "platforms/gke"),
        (
            gke,
            autopilot,
            "",
            "platforms/gke-private platforms/gke-autopilot",
        ),
        (
            plain,
            labeled("kubernetes.azure.com/cluster"),
            "",
            "platforms/aks",
        ),
        (
            plain,
            labeled("kops.k8s.io/instancegroup"),
            "cilium",
            "drainers/kops",
        ),
        (plain, talos, "", "drainers/talos"),
    ] {
        let (.., added) = diagnosed(|facts, found| {
            (facts.host_version, facts.nodes) = (Ok(version.to_owned()), Ok(vec![node(&patch)]));
            found.daemon_sets = Ok(typed(json!([{"metadata": {"name": network}}])));
        });
        let paths: Vec<String> = files
            .split(' ')
            .map(|file| format!("deploy/chart/{file}.yaml"))
            .collect();
        assert_eq!(added, format!("-f {}", paths.join(" -f ")));
        let source = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        assert!(paths.iter().all(|path| source.join(path).is_file()), "{paths:?}");
    }
}

#[test]
fn on_minikube_with_several_nodes_the_command_keeps_the_server_on_the_first() {
    let pin = r"--set-string 'apiserver.nodeSelector.minikube\.k8s\.io/primary=true'";
    for (nodes, provisioner, flag) in [
        (2, "k8s.io/minikube-hostpath", pin),
        (1, "k8s.io/minikube-hostpath", ""),
        (2, "rancher.io/local-path", ""),
    ] {
        let (text, _, added) = diagnosed(|facts, found| {
            facts.nodes = Ok(minikube::nodes(nodes));
            found.classes = Ok(typed(json!([class("standard", provisioner, true)])));
        });
        assert_eq!(
            (added.as_str(), text.contains("first node")),
            (flag, flag == pin),
            "{text}"
        );
    }
}

#[test]
fn all_missing_flags_of_the_aggregation_layer_are_named() {
    let (text, status, _) = diagnosed(|facts, _| {
        let data = json!({"requestheader-client-ca-file": "ca", "requestheader-username-headers": "null", "requestheader-group-headers": r#"["X-Remote-Group"]"#});
        facts.authentication = Ok(typed(json!({"data": data})));
    });
    let missing = "lacks --requestheader-username-headers=X-Remote-User, --requestheader-extra-headers-prefix=X-Remote-Extra-,";
    assert!(
        status == Warning && text.contains(missing) && !text.contains("can be installed"),
        "{text}"
    );
}

#[test]
fn a_limit_range_or_a_quota_that_rejects_a_default_pod_is_a_warning() {
    let container = |field: &str, list: Value| json!({"limits": [{"type": "Container", field: list}]});
    for (spec, words) in [
        (
            container("max", json!({"memory": "4Gi"})),
            Some("drydock-controller asks for 6Gi"),
        ),
        (container("max", json!({"memory": "6Gi"})), None),
        (
            container("min", json!({"cpu": "50m"})),
            Some("drydock-installer requests 10m"),
        ),
        (
            container("default", json!({"cpu": "100m"})),
            Some("drydock-apiserver requests 200m"),
        ),
        (container("default", json!({"cpu": "1", "memory": "1Mi"})), None),
        (
            container("maxLimitRequestRatio", json!({"memory": "20"})),
            Some("drydock-controller has 6Gi"),
        ),
        (
            json!({"limits": [{"type": "Pod", "max": {"cpu": "8"}}]}),
            Some("requires a cpu limit"),
        ),
        (
            json!({"limits": [{"type": "PersistentVolumeClaim", "max": {"storage": "5Gi"}}]}),
            Some("10Gi"),
        ),
        (
            json!({"hard": {"limits.memory": "25Gi"}}),
            Some("25Gi of limits.memory"),
        ),
        (json!({"hard": {"limits.memory": "26Gi", "pods": "7"}}), None),
        (
            json!({"hard": {"limits.cpu": "99"}}),
            Some("requires a CPU limit"),
        ),
        (json!({"hard": {"pods": "0"}, "scopes": ["BestEffort"]}), None),
    ] {
        let (text, status, _) = diagnosed(|_, found| {
            let objects = json!([{"metadata": {"name": "n"}, "spec": spec}]);
            if spec["hard"].is_null() {
                found.limit_ranges = Ok(typed(objects));
            } else {
                found.quotas = Ok(typed(objects));
            }
        });
        assert_eq!(status == Warning, words.is_some(), "{text}");
        assert!(text.contains(words.unwrap_or("can be installed")), "{text}");
    }
}

#[test]
fn the_default_resources_are_those_of_the_chart() {
    let values: Value =
        serde_saphyr::from_str(include_str!("../../../../../../deploy/chart/values.yaml")).unwrap();
    assert_eq!(values["storage"]["size"], resources::CLAIM_SIZE);
    for one in &resources::DEFAULTS {
        let component = &values[one.name.trim_start_matches("drydock-")];
        let expected = json!({"requests": {"cpu": one.cpu_request, "memory": one.memory_request}, "limits": {"memory": one.memory_limit}});
        assert_eq!(component["resources"], expected);
        let replicas = component["replicas"].as_i64().unwrap_or(1);
        assert_eq!(i128::from(replicas) + i128::from(one.name != SERVER), one.pods);
    }
}
