use std::sync::atomic::{AtomicUsize, Ordering};

use clap::Parser as _;
use drydock_analysis::installation::components::NAMESPACE_LABEL;
use drydock_machinery::clock::SystemClock;
use serde_json::{Value, json};

use super::*;
use crate::args::{Command, ParsedArgs};
use crate::connection::api::DRYDOCK;
use crate::error::ExitStatus;
use crate::terminal::Colour;
use crate::testing::{golden, mock};

mod bridge;
mod manifests;
mod odd_objects;
mod opt_in;
mod own_pods;
mod unknown;
mod values_file;
mod verdicts;

/// The objects of a cluster, by resource.
#[derive(Clone)]
struct Objects(Value);

impl Objects {
    fn add(&mut self, resource: &str, object: Value) {
        self.0
            .as_object_mut()
            .unwrap()
            .entry(resource)
            .or_insert(json!([]))
            .as_array_mut()
            .unwrap()
            .push(object);
    }

    /// Adds a workload with a ready pod on each of these nodes. `nodes` has one letter for each node. `spec` is the workload's
    /// spec, and `pod` the spec of its pods.
    fn workload(&mut self, kind: &str, full_name: &str, nodes: &str, mut spec: Value, pod: &Value) {
        let (namespace, name) = full_name.split_once('/').unwrap();
        let owner = match kind {
            "Deployment" => json!([{"kind": "ReplicaSet", "name": format!("{name}-h"), "controller": true}]),
            "Pod" => json!([]),
            "InstanceManager" => {
                json!([{"apiVersion": "longhorn.io/v1beta2", "kind": kind, "name": name, "controller": true}])
            }
            _ => json!([{"kind": kind, "name": name, "controller": true}]),
        };
        for (index, node) in nodes.chars().enumerate() {
            let mut pod = pod.clone();
            pod["nodeName"] = json!(format!("node-{node}"));
            let metadata = json!({
                "name": format!("{name}-{index}"), "namespace": namespace, "ownerReferences": owner,
                "labels": {"app": name, "pod-template-hash": "h"},
            });
            let status = json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]});
            self.add(
                "pods",
                json!({"metadata": metadata, "spec": pod, "status": status}),
            );
        }
        if kind == "Pod" {
            return;
        }
        spec["replicas"] = json!(nodes.len());
        let object = json!({"metadata": {"name": name, "namespace": namespace}, "spec": spec});
        self.add(&format!("{}s", kind.to_lowercase()), object);
    }

    /// Opts all Deployments in to surges.
    fn opt_in(&mut self) {
        for deployment in self.0["deployments"].as_array_mut().unwrap() {
            deployment["metadata"]["annotations"] = json!({drydock_drain::surge::SURGE_ANNOTATION: "true"});
        }
    }

    fn pdb(&mut self, full_name: &str, pods: i32, wanted: i32) {
        let (namespace, name) = full_name.split_once('/').unwrap();
        let budget = json!({
            "metadata": {"name": name, "namespace": namespace},
            "spec": {"minAvailable": wanted, "selector": {"matchLabels": {"app": name}}},
            "status": {"currentHealthy": pods, "expectedPods": pods, "desiredHealthy": wanted, "disruptionsAllowed": pods - wanted},
        });
        self.add("poddisruptionbudgets", budget);
    }

    /// A session that serves these objects, and answers 403 where `is_forbidden` is true for the URL path. A key of `Objects` can
    /// also be a whole URL path instead of a resource. Its value is then served at that path.
    fn session(&self, is_forbidden: fn(&str) -> bool) -> Session {
        let objects = self.0.clone();
        mock::session(move |path| {
            let words: Vec<&str> = path.split('/').collect();
            let namespace = words
                .iter()
                .position(|word| *word == "namespaces")
                .and_then(|at| words.get(at + 1));
            let resource = *words.last().unwrap();
            if is_forbidden(path) {
                (403, json!({"code": 403, "message": "forbidden"}))
            } else if let Some(object) = objects.get(path) {
                (200, object.clone())
            } else if path == DRYDOCK || path.contains("drydock-") || path.contains("apiservices") {
                (404, json!({"code": 404, "message": "not found"}))
            } else {
                let mut items = objects[resource].as_array().cloned().unwrap_or_default();
                items.retain(|one| namespace.is_none_or(|name| one["metadata"]["namespace"] == *name));
                (200, json!({"items": items}))
            }
        })
    }

    async fn check(
        &self,
        namespace: Option<&str>,
        is_forbidden: fn(&str) -> bool,
    ) -> Result<Forecast, Error> {
        Box::pin(of_cluster(
            &self.session(is_forbidden),
            namespace,
            &flags(""),
            &SystemClock,
        ))
        .await
    }

    /// The objects as a `List`, as `kubectl get -o json` prints them.
    fn dump(&self) -> Value {
        let kinds = [
            ("nodes", "v1", "Node"),
            ("pods", "v1", "Pod"),
            ("services", "v1", "Service"),
            ("deployments", "apps/v1", "Deployment"),
            ("statefulsets", "apps/v1", "StatefulSet"),
            ("jobs", "batch/v1", "Job"),
            ("poddisruptionbudgets", "policy/v1", "PodDisruptionBudget"),
        ];
        let mut items = Vec::new();
        for (resource, api_version, kind) in kinds {
            for mut item in self.0[resource].as_array().cloned().unwrap_or_default() {
                (item["apiVersion"], item["kind"]) = (json!(api_version), json!(kind));
                items.push(item);
            }
        }
        json!({"apiVersion": "v1", "items": items, "kind": "List"})
    }
}

fn flags(line: &str) -> CheckFlags {
    match ParsedArgs::parse_from(format!("d check {line}").split_whitespace()).command {
        Command::Check(flags) => flags,
        other => panic!("{other:?}"),
    }
}

async fn check_file(content: &str, line: &str) -> Result<Forecast, Error> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, content).unwrap();
    let flags = flags(&format!("-f {} {line}", file.path().display()));
    Box::pin(of_dump(&ConnectionFlags::default(), &flags, &SystemClock)).await
}

fn three_nodes() -> Objects {
    let mut objects = Objects(json!({}));
    for name in ["node-a", "node-b", "node-c"] {
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        objects.add("nodes", json!({"metadata": {"name": name}, "status": status}));
    }
    objects
}

/// A cluster of three nodes with workloads that are typical of Helm charts.
fn ordinary() -> Objects {
    let (mut all, none) = (three_nodes(), json!({}));
    for (index, node) in "abc".chars().cycle().take(24).enumerate() {
        let name = format!("{}/service-{index}", ["bank", "ci", "shop", "wiki"][index % 4]);
        all.workload("Deployment", &name, &node.to_string(), json!({}), &none);
    }
    all.workload("Deployment", "serving/webhook", "a", json!({}), &none);
    all.pdb("serving/webhook", 1, 1);
    all.workload("Deployment", "shop/web", "ab", json!({}), &none);
    let service =
        json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": {"selector": {"app": "web"}}});
    all.add("services", service);
    all.workload(
        "Deployment",
        "wiki/files",
        "c",
        json!({"strategy": {"type": "Recreate"}}),
        &none,
    );
    all.workload("StatefulSet", "bank/ledger", "b", json!({}), &none);
    all.workload("StatefulSet", "shop/queue", "abc", json!({}), &none);
    all.pdb("shop/queue", 3, 2);
    all.workload("StatefulSet", "shop/database", "c", json!({}), &none);
    all.pdb("shop/database", 1, 1);
    all.workload(
        "Job",
        "ci/build",
        "a",
        json!({}),
        &json!({"volumes": [{"name": "data", "emptyDir": {}}], "containers": [{"volumeMounts": [{"name": "data"}]}]}),
    );
    all.workload("Pod", "ci/debug", "b", json!({}), &none);
    all.workload("DaemonSet", "ci/agent", "abc", json!({}), &none);
    all
}

fn exit_status(forecast: &Forecast) -> ExitStatus {
    verdict(forecast, &[FailOn::Blocks]).map_or_else(|error| error.exit_status(), |()| ExitStatus::Success)
}

fn is_beyond_shop(path: &str) -> bool {
    path != DRYDOCK && !path.contains("/namespaces/shop")
}

/// The bridge's configuration, as the installer leaves it.
fn bridge_webhook(namespaces: &Value) -> Value {
    let path = drydock_drain::webhooks::AdmissionWebhook::EVICTIONS.path(1);
    json!({"webhooks": [{"namespaceSelector": namespaces, "clientConfig": {"service": {"path": path}}}]})
}

#[tokio::test]
async fn an_ordinary_cluster_without_drydock_fits_on_a_screen() {
    let forecast = ordinary().check(None, |_| false).await.unwrap();
    assert_eq!(exit_status(&forecast), ExitStatus::Blocked);
    assert!(forecast.not_checked.is_empty());
    let render = |detail| forecast.summary(detail).render(120, Colour::Off);
    golden::check("check/brief.txt", &render(Detail::Brief));
    let wide = render(Detail::Wide);
    for one in &forecast.upgrade.workloads {
        assert!(
            wide.contains(&format!("{}/{} on ", one.namespace, one.name)),
            "{}: {wide}",
            one.name
        );
    }
    assert!(
        !wide.contains("scale statefulset") && !wide.contains("scale deployment/files"),
        "{wide}"
    );
}

#[tokio::test]
async fn before_a_rollout_the_summary_has_only_what_will_happen() {
    let (session, scope) = (ordinary().session(|_| false), predictions::all_nodes(None));
    let scenario = UpgradeScenario {
        is_rollout: true,
        ..UpgradeScenario::default()
    };
    let (forecast, _) = Box::pin(predictions::upgrade(&session, scope, scenario, &SystemClock))
        .await
        .unwrap();
    golden::check(
        "check/rollout.txt",
        &forecast.summary(Detail::Rollout).render(120, Colour::Off),
    );
}

#[tokio::test]
async fn the_role_view_in_one_namespace_gets_the_findings_that_need_no_nodes() {
    let mut objects = three_nodes();
    objects.workload("Deployment", "shop/web", "a", json!({}), &json!({}));
    objects.pdb("shop/web", 1, 1);
    objects.workload("Deployment", "bank/api", "b", json!({}), &json!({}));
    objects.0["/api/v1/namespaces/shop"] = json!({"metadata": {"name": "shop"}});
    let forecast = objects.check(Some("shop"), is_beyond_shop).await.unwrap();
    let text = forecast.summary(Detail::Brief).render(120, Colour::Off);
    assert!(
        text.starts_with("Simulated an upgrade for 1 workload on 1 node,"),
        "{text}"
    );
    let printed = json!(forecast);
    assert_eq!(printed["workloads"].as_array().unwrap().len(), 1, "{printed}");
    for (pointer, expected) in [
        ("/installation", "NotInstalled"),
        ("/notChecked/0", "nodes (forbidden)"),
        ("/workloads/0/name", "deployment/web"),
        ("/workloads/0/kubectlDrain", "Blocks"),
        ("/workloads/0/drydock", "Blocks"),
        ("/workloads/0/afterOptIn", "MayBlock"),
        ("/workloads/0/findings/0/with", "kubectlDrain"),
        ("/workloads/0/findings/0/pdbs/0", "web"),
        ("/workloads/0/findings/0/nodes/0", "node-a"),
    ] {
        assert_eq!(printed.pointer(pointer), Some(&json!(expected)), "{printed}");
    }
    assert!(
        objects
            .check(None, is_beyond_shop)
            .await
            .unwrap_err()
            .is_forbidden()
    );
    objects.add("namespaces", json!({"metadata": {"name": "shop"}}));
    assert!(
        objects
            .check(Some("typo"), |_| false)
            .await
            .unwrap_err()
            .is_not_found()
    );
}

#[tokio::test]
async fn unread_pdbs_are_never_a_success() {
    let forecast = ordinary()
        .check(None, |path| path.ends_with("poddisruptionbudgets"))
        .await
        .unwrap();
    assert_eq!(exit_status(&forecast), ExitStatus::Forbidden);
    let text = forecast.summary(Detail::Brief).render(120, Colour::Off);
    assert_eq!(text.matches("PDBs (forbidden)").count(), 1, "{text}");
    assert!(text.contains("unknown"), "{text}");
}

#[tokio::test]
async fn the_bridge_saves_an_upgrade_only_in_the_namespaces_that_it_covers() {
    const WEBHOOK: &str =
        "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/drydock-eviction-bridge";
    let except = json!({"matchExpressions": [{"key": NAMESPACE_LABEL, "operator": "NotIn", "values": ["kube-system"]}]});
    for (name, has_webhook, installation, status) in [
        (
            "shop/web",
            false,
            InstallationState::Installed,
            ExitStatus::Blocked,
        ),
        ("shop/web", true, InstallationState::Bridged, ExitStatus::Success),
        (
            "kube-system/dns",
            true,
            InstallationState::Bridged,
            ExitStatus::Blocked,
        ),
    ] {
        let mut objects = three_nodes();
        objects.0[DRYDOCK] = json!({"resources": []});
        if has_webhook {
            objects.0[WEBHOOK] = bridge_webhook(&except);
        }
        objects.workload("Deployment", name, "a", json!({}), &json!({}));
        objects.pdb(name, 1, 1);
        objects.opt_in();
        let forecast = objects
            .check(None, |path| path.contains("/drydock-system/"))
            .await
            .unwrap();
        assert_eq!(
            (forecast.installation, exit_status(&forecast)),
            (installation, status),
            "{name}"
        );
        let forecast = objects
            .check(None, |path| path.contains("drydock-"))
            .await
            .unwrap();
        assert_eq!(
            (forecast.installation, exit_status(&forecast)),
            (InstallationState::Unknown, ExitStatus::Blocked)
        );
    }
}

#[tokio::test]
async fn once_drydock_is_installed_what_will_happen_comes_first() {
    let mut objects = ordinary();
    objects.opt_in();
    let mut forecast = objects.check(None, |_| false).await.unwrap();
    forecast.installation = InstallationState::Bridged;
    golden::check(
        "check/installed.txt",
        &forecast.summary(Detail::Brief).render(120, Colour::Off),
    );
}

#[tokio::test]
async fn a_hook_is_advised_only_for_a_task_that_has_none() {
    for (selected, is_advised) in [("build", false), ("other", true)] {
        let mut objects = three_nodes();
        objects.0[DRYDOCK] = json!({"resources": [{"name": "evictionhooks"}]});
        objects.workload(
            "Job",
            "ci/build",
            "a",
            json!({}),
            &json!({"restartPolicy": "Never"}),
        );
        let spec =
            json!({"podSelector": {"matchLabels": {"app": selected}}, "wait": {}, "timeoutSeconds": 3000});
        objects.add(
            "evictionhooks",
            json!({"metadata": {"namespace": "ci", "name": "build"}, "spec": spec}),
        );
        let forecast = objects
            .check(None, |path| path.contains("/drydock-system/"))
            .await
            .unwrap();
        let text = forecast.summary(Detail::Brief).render(120, Colour::Off);
        assert_eq!(text.contains("An EvictionHook with"), is_advised, "{text}");
        assert!(!text.contains("may lose") && !text.contains("is lost"), "{text}");
    }
}

#[tokio::test]
async fn the_pdbs_of_one_operator_are_one_line_and_fail_no_pipeline() {
    let mut objects = three_nodes();
    for (index, node) in "aabbcc".chars().enumerate() {
        let name = format!("longhorn-system/instance-manager-{index}");
        objects.workload("InstanceManager", &name, &node.to_string(), json!({}), &json!({}));
        objects.pdb(&name, 1, 1);
    }
    let forecast = objects
        .check(None, |path| path.contains("webhook"))
        .await
        .unwrap();
    assert!(verdict(&forecast, &[FailOn::Down]).is_ok() && verdict(&forecast, &[FailOn::MayBlock]).is_err());
    golden::check(
        "check/operator.txt",
        &forecast.summary(Detail::Brief).render(120, Colour::Off),
    );
}

#[tokio::test]
async fn flags_choose_the_nodes_and_what_fails() {
    let closed = "--ignore serving/webhook,shop/statefulset/database:BudgetNever";
    for (line, expected) in [
        ("node-a".to_owned(), ExitStatus::Blocked),
        ("node/node-b".to_owned(), ExitStatus::Success),
        ("node-b node-c".to_owned(), ExitStatus::Blocked),
        ("node-b typo".to_owned(), ExitStatus::NotFound),
        ("node-b --fail-on may-block".to_owned(), ExitStatus::Success),
        ("node-b --fail-on may-block,down".to_owned(), ExitStatus::Blocked),
        ("--fail-on never".to_owned(), ExitStatus::Success),
        (closed.to_owned(), ExitStatus::Success),
        (format!("{closed} --fail-on down"), ExitStatus::Blocked),
        (
            "--ignore BudgetNever,SingleReplica,Unmanaged,Job --fail-on down".to_owned(),
            ExitStatus::Success,
        ),
        (
            "--ignore BudgetNever,SingleReplica,Unmanaged,Job,Unprotected --fail-on may-go-down".to_owned(),
            ExitStatus::Success,
        ),
        (
            "--ignore BudgetNever,SingleReplica,Unmanaged,Job,Unprotected --fail-on warning".to_owned(),
            ExitStatus::Blocked,
        ),
    ] {
        let flags = flags(&line);
        let forecast = Box::pin(of_cluster(
            &ordinary().session(|_| false),
            None,
            &flags,
            &SystemClock,
        ))
        .await;
        if line == closed {
            let text = forecast
                .as_ref()
                .unwrap()
                .summary(Detail::Brief)
                .render(120, Colour::Off);
            assert!(
                text.contains("\nAccepted: 3 findings, 2 of them blocking;") && !text.contains("serving/"),
                "{text}"
            );
        }
        let result = forecast.and_then(|forecast| verdict(&forecast, &flags.fail_on));
        assert_eq!(
            result.map_or_else(|error| error.exit_status(), |()| ExitStatus::Success),
            expected,
            "{line}"
        );
    }
}

#[tokio::test]
async fn a_dump_gives_the_result_of_its_cluster_and_names_the_kinds_that_it_lacks() {
    let mut objects = ordinary();
    let of_cluster = objects.check(None, |_| false).await.unwrap();
    let of_dump = check_file(&objects.dump().to_string(), "").await.unwrap();
    assert_eq!(of_dump.upgrade, of_cluster.upgrade);
    assert!(of_dump.not_checked.is_empty());

    objects.0["poddisruptionbudgets"] = json!([]);
    let without = check_file(&objects.dump().to_string(), "").await.unwrap();
    assert!(
        without
            .summary(Detail::Wide)
            .render(500, Colour::Off)
            .contains("PodDisruptionBudget,")
    );
    assert_eq!(exit_status(&without), ExitStatus::Success);
    let cluster_info = format!(
        "{}{}",
        objects.dump(),
        json!({"kind": "EventList", "apiVersion": "v1", "items": []})
    );
    assert_eq!(
        exit_status(&check_file(&cluster_info, "").await.unwrap()),
        ExitStatus::Forbidden
    );
}

#[tokio::test]
async fn a_dump_without_nodes_or_without_most_pods_is_never_a_success() {
    let mut whole = three_nodes();
    whole.workload("Deployment", "default/web", "ab", json!({}), &json!({}));
    whole.workload("Deployment", "shop/api", "abc", json!({}), &json!({}));
    whole.workload("Queue", "bank/queue", "abc", json!({}), &json!({}));
    whole.pdb("bank/queue", 3, 1);
    for deployment in whole.0["deployments"].as_array_mut().unwrap() {
        deployment["status"] = json!({"replicas": deployment["spec"]["replicas"]});
    }
    for (resource, kept, expected) in [
        ("pods", 8, None),
        ("pods", 7, None),
        (
            "pods",
            2,
            Some("pods (the dump lacks 6 of the 8 pods that its workloads and PDBs count)"),
        ),
        ("nodes", 2, None),
        (
            "nodes",
            1,
            Some("nodes (the dump lacks 2 of the 3 nodes on which its pods run)"),
        ),
        ("nodes", 0, Some("nodes (not in the dump)")),
    ] {
        let mut objects = whole.clone();
        objects.0[resource].as_array_mut().unwrap().truncate(kept);
        let forecast = check_file(&objects.dump().to_string(), "").await.unwrap();
        assert_eq!(forecast.not_checked.iter().next(), expected);
        let status = expected.map_or(ExitStatus::Success, |_| ExitStatus::Forbidden);
        assert_eq!(exit_status(&forecast), status, "{resource} {kept}");
    }
}

#[tokio::test]
async fn a_dump_of_one_namespace_is_complete_only_for_a_check_of_that_namespace() {
    let mut objects = three_nodes();
    objects.workload("Deployment", "shop/web", "abc", json!({}), &json!({}));
    objects.pdb("shop/web", 3, 1);
    let namespace = |name| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
    let without_all = format!(
        "{}{}{}",
        objects.dump(),
        namespace("shop"),
        namespace("kube-system")
    );
    objects.0["nodes"][0]["status"]["nodeInfo"] = json!({"kubeletVersion": "v1.34.0"});
    let without_namespaces = objects.dump().to_string();
    objects.0["nodes"] = json!([]);
    let of_owner = objects.dump().to_string();
    let service = |namespace| json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "a", "namespace": namespace}});
    let of_system = format!(
        "{}{}",
        without_all.replace("shop", "kube-system"),
        service("kube-system")
    );
    let of_new_cluster = format!("{of_system}{}", service("default"));
    for (dump, namespace, expected) in [
        (&without_all, None, ExitStatus::Forbidden),
        (&without_all, Some("shop"), ExitStatus::Success),
        (&without_all, Some("kube-system"), ExitStatus::Forbidden),
        (&without_namespaces, None, ExitStatus::Forbidden),
        (&without_namespaces, Some("shop"), ExitStatus::Success),
        (&of_system, None, ExitStatus::Forbidden),
        (&of_system, Some("kube-system"), ExitStatus::Success),
        (&of_new_cluster, None, ExitStatus::Success),
        (&of_owner, None, ExitStatus::Forbidden),
        (&of_owner, Some("shop"), ExitStatus::Success),
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, dump).unwrap();
        let mut connection = ConnectionFlags::default();
        connection.namespace = namespace.map(str::to_owned);
        let flags = flags(&format!("-f {}", file.path().display()));
        let forecast = Box::pin(of_dump(&connection, &flags, &SystemClock))
            .await
            .unwrap();
        assert_eq!(exit_status(&forecast), expected, "{namespace:?} {dump}");
    }
}

#[tokio::test]
async fn a_mistyped_namespace_or_workload_is_noticed() {
    let dump = ordinary().dump().to_string();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, &dump).unwrap();
    for (namespace, exists) in [("shop", true), ("typo", false)] {
        let mut connection = ConnectionFlags::default();
        connection.namespace = Some(namespace.to_owned());
        let flags = flags(&format!("-f {}", file.path().display()));
        let forecast = Box::pin(of_dump(&connection, &flags, &SystemClock)).await;
        assert_eq!(forecast.is_err_and(|error| error.is_not_found()), !exists);
    }
    let line = "--ignore Job,shop/database:BudgetNever,shop/typo,deployment/files,wiki/files:Job";
    let upgrade = check_file(&dump, line).await.unwrap().upgrade;
    let unused = flags(line)
        .ignore
        .into_iter()
        .filter(|ignore| !upgrade.uses_ignore(ignore));
    assert_eq!(
        unused.map(|ignore| ignore.to_string()).collect::<Vec<_>>(),
        ["shop/typo", "deployment/files", "wiki/files:Job"]
    );
}

#[tokio::test]
async fn no_name_begins_a_line_of_the_summary() {
    let (mut objects, name) = (three_nodes(), format!("shop/{}", "FORGED ".repeat(30)));
    objects.workload("StatefulSet", &name, "a", json!({}), &json!({}));
    let forecast = objects.check(None, |_| false).await.unwrap();
    for detail in [Detail::Brief, Detail::Wide] {
        let text = forecast.summary(detail).render(80, Colour::Off);
        let begins = |start| text.lines().any(|line| line.trim_start().starts_with(start));
        assert!(begins("... FORGED") && !begins("FORGED"), "{text}");
    }
}

#[tokio::test]
async fn the_sample_has_each_outcome() {
    let sample = include_str!("../../../../examples/check/cluster.yaml");
    let forecast = check_file(sample, "").await.unwrap();
    golden::check(
        "check/sample.txt",
        &forecast.summary(Detail::Brief).render(120, Colour::Off),
    );
}

#[tokio::test(start_paused = true)]
async fn a_read_that_fails_once_is_repeated_and_an_expired_credential_is_no_missing_role() {
    for (code, failures, expected) in [
        (503, 1, "Ok"),
        (503, 9, "Err(Response"),
        (401, 1, "Err(Unauthorized"),
    ] {
        let calls = AtomicUsize::new(0);
        let session = mock::session(move |path| match path {
            "/api/v1/nodes" if calls.fetch_add(1, Ordering::Relaxed) < failures => {
                (code, json!({"code": code, "message": "no"}))
            }
            DRYDOCK => (404, json!({"code": 404})),
            _ => (200, json!({"items": []})),
        });
        session.retry_reads();
        let result = Box::pin(of_cluster(&session, None, &flags(""), &SystemClock)).await;
        assert!(format!("{result:?}").starts_with(expected), "{result:?}");
    }
}

#[tokio::test]
async fn a_few_missing_pods_count_if_they_are_a_namespace_or_would_block() {
    for (name, healthy, wanted, expected) in [
        ("shop/pay", 2, 1, ExitStatus::Success),
        ("shop/pay", 2, 2, ExitStatus::Forbidden),
        ("bank/pay", 2, 1, ExitStatus::Success),
        ("bank/pay", 3, 1, ExitStatus::Forbidden),
    ] {
        let mut objects = three_nodes();
        objects.workload("Deployment", "shop/web", "abcabc", json!({}), &json!({}));
        objects.pdb("shop/web", 6, 3);
        objects.pdb(name, healthy, wanted);
        let forecast = check_file(&objects.dump().to_string(), "").await.unwrap();
        assert_eq!(exit_status(&forecast), expected, "{name} {healthy} {wanted}");
    }
}

#[tokio::test]
async fn the_missing_pod_of_a_closed_pdb_counts_also_if_it_is_not_ready() {
    for (pods, expected) in [(1, ExitStatus::Forbidden), (0, ExitStatus::Success)] {
        let mut objects = three_nodes();
        objects.workload("Deployment", "shop/web", "abc", json!({}), &json!({}));
        objects.pdb("shop/pay", pods, pods);
        objects.0["poddisruptionbudgets"][0]["metadata"]["uid"] = json!("stored");
        objects.0["poddisruptionbudgets"][0]["status"]["currentHealthy"] = json!(0);
        let forecast = check_file(&objects.dump().to_string(), "").await.unwrap();
        assert_eq!(exit_status(&forecast), expected, "{pods}");
    }
}

#[tokio::test]
async fn manifests_do_not_stand_in_for_the_pdbs_of_the_cluster() {
    let mut objects = three_nodes();
    objects.workload("Deployment", "shop/web", "a", json!({}), &json!({}));
    objects.pdb("shop/web", 1, 1);
    objects.0["poddisruptionbudgets"][0]["status"] = Value::Null;
    let forecast = check_file(&objects.dump().to_string(), "").await.unwrap();
    assert_eq!(exit_status(&forecast), ExitStatus::Forbidden);
}
