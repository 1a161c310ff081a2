use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use drydock_analysis::preflight::check::{DrainerKind, UpgradeOutcome};
use drydock_drain::surge::SURGE_ANNOTATION;

use super::*;

fn with(mut object: Value, patch: &Value) -> Value {
    for (key, value) in patch.as_object().unwrap() {
        object[key] = match (object[key].take(), value) {
            (own @ Value::Object(_), Value::Object(_)) => with(own, value),
            _ => value.clone(),
        };
    }
    object
}

fn object(api_version: &str, kind: &str, spec: &Value) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "web"}, "spec": spec})
}

fn workload(kind: &str, spec: &Value) -> Value {
    let template =
        json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "main"}]}});
    let base = json!({"selector": {"matchLabels": {"app": "web"}}, "template": template});
    let version = if kind == "Rollout" {
        "argoproj.io/v1alpha1"
    } else {
        "apps/v1"
    };
    object(version, kind, &with(base, spec))
}

fn web(replicas: impl Into<Value>) -> Value {
    workload("Deployment", &json!({"replicas": replicas.into()}))
}

fn with_pod(workload: Value, spec: &Value) -> Value {
    with(workload, &json!({"spec": {"template": {"spec": spec}}}))
}

fn annotated(object: Value, key: &str, value: &str) -> Value {
    with(object, &json!({"metadata": {"annotations": {key: value}}}))
}

fn opted_in(object: Value) -> Value {
    annotated(object, SURGE_ANNOTATION, "true")
}

fn named(object: Value, name: &str) -> Value {
    with(object, &json!({"metadata": {"name": name}}))
}

fn pdb(field: &str, limit: impl Into<Value>) -> Value {
    let spec = json!({field: limit.into(), "selector": {"matchLabels": {"app": "web"}}});
    object("policy/v1", "PodDisruptionBudget", &spec)
}

fn hpa(minimum: Option<u8>) -> Value {
    let spec = json!({"minReplicas": minimum, "maxReplicas": 9, "scaleTargetRef": {"kind": "Deployment", "name": "web"}});
    object("autoscaling/v2", "HorizontalPodAutoscaler", &spec)
}

fn yaml(objects: &[Value]) -> String {
    let documents: Vec<_> = objects
        .iter()
        .map(|one| serde_saphyr::to_string(one).unwrap())
        .collect();
    documents.join("---\n")
}

async fn check_path(path: &Path, namespace: Option<&str>) -> Result<Forecast, Error> {
    let mut connection = ConnectionFlags::default();
    connection.namespace = namespace.map(str::to_owned);
    Box::pin(of_dump(
        &connection,
        &flags(&format!("-f {}", path.display())),
        &SystemClock,
    ))
    .await
}

/// The findings with Drydock that harm or warn, each as its outcome and its check.
fn findings(forecast: &Forecast) -> String {
    let all = forecast.upgrade.workloads.iter().flat_map(|one| &one.findings);
    let shown = all.filter(|one| one.with == DrainerKind::Drydock && !one.is_accepted);
    let words = shown.filter_map(|one| match one.outcome {
        UpgradeOutcome::Unharmed => one.is_warning.then(|| format!("?{}", one.check)),
        outcome => Some(format!("{outcome:?}:{}", one.check)),
    });
    Vec::from_iter(words.collect::<BTreeSet<_>>()).join(" ")
}

async fn assert_findings(cases: Vec<(Vec<Value>, &str)>) {
    let mut wrong = Vec::new();
    for (objects, expected) in cases {
        let forecast = check_file(&yaml(&objects), "").await.unwrap();
        let (found, blocks) = (findings(&forecast), exit_status(&forecast) == ExitStatus::Blocked);
        if found != expected || blocks != expected.contains("Blocks") {
            wrong.push(format!("{found:?} instead of {expected:?}: {}", json!(objects)));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

const NEVER: &str = "Blocks:BudgetNever";
const SINGLE: &str = "Down:SingleReplica";
const SINGLE_NEVER: &str = "Blocks:BudgetNever Down:SingleReplica";
const UNPROTECTED: &str = "MayGoDown:Unprotected";

#[tokio::test]
async fn each_pdb_gets_the_status_that_kubernetes_would_give_it() {
    let other = |replicas: u8| named(web(replicas), "other");
    let selecting = |pdb, selector: Value| {
        with(
            with(pdb, &json!({"spec": {"selector": null}})),
            &json!({"spec": {"selector": selector}}),
        )
    };
    let first_member = json!({"matchLabels": {"statefulset.kubernetes.io/pod-name": "web-5"}});
    let set = workload("StatefulSet", &json!({"replicas": 3, "ordinals": {"start": 5}}));
    let stale = json!({"metadata": {"generation": 2}, "status": {"disruptionsAllowed": 1}});
    assert_findings(vec![
        (vec![web(3), pdb("maxUnavailable", 1)], ""),
        (vec![web(3), pdb("maxUnavailable", "1%")], ""),
        (vec![web(3), pdb("maxUnavailable", 0)], NEVER),
        (vec![web(3), pdb("maxUnavailable", "0%")], NEVER),
        (vec![web(3), pdb("minAvailable", 2)], ""),
        (vec![web(3), pdb("minAvailable", 3)], NEVER),
        (vec![web(3), pdb("minAvailable", "66%")], ""),
        (vec![web(3), pdb("minAvailable", "67%")], NEVER),
        (vec![web(3), pdb("minAvailable", Value::Null)], NEVER),
        (vec![web(3), pdb("minAvailable", 0)], UNPROTECTED),
        (vec![web(3), with(pdb("minAvailable", 3), &stale)], NEVER),
        (vec![web(2), other(2), pdb("minAvailable", 3)], ""),
        (vec![web(2), selecting(pdb("minAvailable", 2), json!({}))], NEVER),
        (vec![web(2), other(0), pdb("minAvailable", "51%")], NEVER),
        (
            vec![
                web(3),
                pdb("maxUnavailable", 1),
                named(pdb("minAvailable", 1), "second"),
            ],
            "Blocks:MultipleBudgets",
        ),
        (
            vec![web(2), selecting(pdb("minAvailable", 2), Value::Null)],
            "?BudgetSelectsNothing MayGoDown:Unprotected",
        ),
        (
            vec![set, selecting(pdb("maxUnavailable", 1), first_member)],
            "Blocks:BudgetExhausted MayGoDown:Unprotected",
        ),
    ])
    .await;
}

#[tokio::test]
async fn replicas_follow_the_defaults_and_the_hpa() {
    let reference = |scale_down: &str| {
        let spec = json!({"replicas": 2, "workloadRef": {"kind": "Deployment", "name": "web", "scaleDown": scale_down}});
        object("argoproj.io/v1alpha1", "Rollout", &spec)
    };
    assert_findings(vec![
        (vec![web(Value::Null)], SINGLE),
        (vec![web(2)], UNPROTECTED),
        (vec![workload("StatefulSet", &json!({}))], SINGLE),
        (
            vec![workload("Rollout", &json!({})), pdb("minAvailable", 1)],
            SINGLE_NEVER,
        ),
        (vec![web(Value::Null), hpa(Some(2)), pdb("minAvailable", 1)], ""),
        (vec![web(5), hpa(Some(2)), pdb("minAvailable", 2)], NEVER),
        (vec![web(5), hpa(None)], SINGLE),
        (vec![web(5), hpa(Some(0))], SINGLE),
        (
            vec![web(1), named(hpa(Some(2)), "other"), named(web(1), "other")],
            "Down:SingleReplica MayGoDown:Unprotected",
        ),
        (vec![web(0), reference("never"), pdb("minAvailable", 2)], NEVER),
        (
            vec![web(3), reference("onsuccess"), pdb("minAvailable", 2)],
            NEVER,
        ),
        (vec![web(3), reference("never"), pdb("minAvailable", 4)], ""),
    ])
    .await;
}

#[tokio::test]
async fn an_opt_in_passes_unless_a_guard_defeats_it() {
    let one = || pdb("minAvailable", 1);
    let namespace = |labels: Value| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default", "labels": labels}});
    let recreated = |replicas: u8| {
        opted_in(with(
            web(replicas),
            &json!({"spec": {"strategy": {"type": "Recreate"}}}),
        ))
    };
    let mounting = |replicas: u8| {
        with_pod(
            web(replicas),
            &json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "web"}}]}),
        )
    };
    let claim = || {
        object(
            "v1",
            "PersistentVolumeClaim",
            &json!({"accessModes": ["ReadWriteOnce"]}),
        )
    };
    let on_pod = |value: &str| {
        with(
            web(1),
            &json!({"spec": {"template": annotated(json!({}), SURGE_ANNOTATION, value)}}),
        )
    };
    let defeated = "?SurgeSkipped Blocks:BudgetNever Down:SingleReplica";
    assert_findings(vec![
        (vec![web(1), one()], SINGLE_NEVER),
        (vec![opted_in(web(1)), one()], ""),
        (vec![on_pod("true"), one()], ""),
        (vec![opted_in(on_pod("false")), one()], SINGLE_NEVER),
        (vec![opted_in(workload("Rollout", &json!({}))), one()], ""),
        (
            vec![
                web(1),
                one(),
                opted_in(namespace(
                    json!({"pod-security.kubernetes.io/enforce": "restricted"}),
                )),
            ],
            "",
        ),
        (vec![recreated(1), one()], defeated),
        (vec![recreated(2), one()], "?SurgeSkipped"),
        (vec![opted_in(web(1)), pdb("maxUnavailable", 0)], defeated),
        (vec![opted_in(mounting(1)), claim(), one()], defeated),
        (vec![opted_in(mounting(1)), one()], defeated),
        (vec![mounting(2), claim()], "Down:AllReplicas"),
        (
            vec![
                opted_in(with_pod(
                    web(1),
                    &json!({"nodeSelector": {"kubernetes.io/hostname": "a"}}),
                )),
                one(),
            ],
            "?NoRoom ?SurgeSkipped Blocks:BudgetNever Down:SingleReplica",
        ),
    ])
    .await;
}

#[tokio::test]
async fn nodes_fit_the_pods_and_a_hook_protects_them() {
    let term = json!([{"topologyKey": "topology.kubernetes.io/zone", "labelSelector": {"matchLabels": {"app": "web"}}}]);
    let demanding = json!({
        "nodeSelector": {"pool": "gpu"},
        "containers": [{"name": "main", "ports": [{"containerPort": 80, "hostPort": 80}], "resources": {"limits": {"example.com/gpu": 8}}}],
        "affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": term}},
    });
    let apart =
        json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": term}}});
    let quota = object("v1", "ResourceQuota", &json!({"hard": {"pods": 1}}));
    let hook = json!({"podSelector": {"matchLabels": {"app": "web"}}, "group": {"maxUnavailable": 1}});
    assert_findings(vec![
        (
            vec![
                opted_in(with_pod(web(1), &demanding)),
                pdb("minAvailable", 1),
                quota,
            ],
            "",
        ),
        (vec![with_pod(web(2), &apart)], ""),
        (
            vec![
                web(2),
                object("coordination.k8s.io/v1alpha3", "EvictionHook", &hook),
            ],
            "?HookWithoutBudget",
        ),
    ])
    .await;
}

const CHART: &str = r#"---
# Source: shop/templates/disabled.yaml
---
# Source: shop/templates/pdb.yaml
apiVersion: policy/v1beta1
kind: PodDisruptionBudget
metadata:
  name: web
  namespace:
spec:
  minAvailable: 1
  maxUnavailable:
  selector:
    matchLabels: {app: web}
---
# Source: shop/templates/more.yaml
kind: List
apiVersion: v1
items:
- apiVersion: batch/v1
  kind: CronJob
- apiVersion: v1
  kind: ConfigMap
- apiVersion: policy/v1
  kind: PodDisruptionBudget
  metadata: {name: cache}
  spec: {maxUnavailable: 1, selector: {matchLabels: {app: cache}}}
---
# Source: shop/templates/web.yaml
# A comment of the template.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  creationTimestamp: null
  resourceVersion: ""
spec:
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web, version: null}
    spec:
      imagePullSecrets:
      -
      containers:
      - {name: main, resources: {limits: {cpu: 0.5}}}
status: {}
---
# Source: shop/templates/database.yaml
apiVersion: postgresql.cnpg.io/v1
kind: Cluster
---
# Source: shop/templates/tests/connection.yaml
apiVersion: v1
kind: Pod
metadata:
  name: connection
  annotations: {helm.sh/hook: test}
"#;

#[tokio::test]
async fn the_output_of_helm_is_judged_and_each_finding_names_its_templates() {
    for text in [
        CHART.to_owned(),
        format!("\u{feff}{}", CHART.replace('\n', "\r\n")),
        CHART.repeat(2),
    ] {
        let forecast = check_file(&text, "").await.unwrap();
        for (name, detail) in [("manifests", Detail::Brief), ("manifests-wide", Detail::Wide)] {
            golden::check(
                &format!("check/{name}.txt"),
                &forecast.summary(detail).render(120, Colour::Off),
            );
        }
        let report = json!(forecast);
        let finding = &report["workloads"][0]["findings"][0];
        assert_eq!(
            finding["files"],
            json!(["shop/templates/web.yaml", "shop/templates/pdb.yaml"])
        );
        assert_eq!(
            (&finding["nodes"], &finding["command"]),
            (&json!([]), &Value::Null)
        );
        assert_eq!(
            report["manifests"],
            json!({"workloads": 1, "leftOut": ["Cluster", "CronJob", "Helm's hooks and tests"]})
        );
    }
}

#[tokio::test]
async fn findings_fail_and_are_accepted_as_for_a_cluster() {
    for (line, fails) in [
        ("", true),
        ("--ignore default/web:BudgetNever", false),
        ("--ignore default/web:BudgetNever --fail-on down", true),
        ("--ignore default/web --fail-on may-go-down", false),
        ("--ignore default/web --fail-on warning", true),
        ("--ignore default/web,default/cache --fail-on warning", false),
        (
            "--ignore default/web,BudgetSelectsNothing --fail-on warning",
            false,
        ),
    ] {
        let forecast = check_file(CHART, line).await.unwrap();
        assert_eq!(verdict(&forecast, &flags(line).fail_on).is_err(), fails, "{line}");
    }
}

#[tokio::test]
async fn the_list_of_the_values_opts_in_and_is_needed_to_print_values() {
    assert!(values::render(&check_file(CHART, "").await.unwrap()).is_err());
    for (entry, status, line) in [
        ("def*/web", ExitStatus::Success, r#"- "def*/web""#),
        ("shop/web", ExitStatus::Blocked, r#"# - "default/web""#),
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, json!({"surge": {"workloads": [entry]}}).to_string()).unwrap();
        let forecast = check_file(CHART, &format!("--values {}", file.path().display()))
            .await
            .unwrap();
        assert_eq!(exit_status(&forecast), status);
        assert!(
            forecast
                .summary(Detail::Brief)
                .render(500, Colour::Off)
                .contains("of --values")
        );
        let printed = values::render(&forecast).unwrap();
        assert!(printed.contains(entry) && printed.contains(line), "{printed}");
    }
}

#[tokio::test]
async fn only_the_hooks_that_helm_leaves_in_the_cluster_count() {
    let hook = |events: &str| annotated(pdb("maxUnavailable", 0), "helm.sh/hook", events);
    let deleted = annotated(
        hook("pre-install"),
        "helm.sh/hook-delete-policy",
        "hook-failed, hook-succeeded",
    );
    assert_findings(vec![
        (vec![web(2), hook("test-success,pre-delete")], UNPROTECTED),
        (vec![web(2), deleted], UNPROTECTED),
        (vec![web(2), hook("test,post-install")], NEVER),
    ])
    .await;
}

#[tokio::test]
async fn what_is_not_judged_is_named() {
    let claim = json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "old"}}]});
    let objects = [
        web(0),
        pdb("maxUnavailable", 0),
        named(
            with_pod(
                workload(
                    "StatefulSet",
                    &json!({"selector": {"matchLabels": {"app": "db"}}, "template": {"metadata": {"labels": {"app": "db"}}}}),
                ),
                &claim,
            ),
            "db",
        ),
        object(
            "argoproj.io/v1alpha1",
            "Rollout",
            &json!({"workloadRef": {"kind": "Deployment", "name": "absent"}}),
        ),
        object("apps.kruise.io/v1beta1", "StatefulSet", &json!({})),
        object("v1", "Pod", &json!({})),
    ];
    for text in [yaml(&objects), json!(objects).to_string()] {
        let forecast = check_file(&text, "").await.unwrap();
        assert_eq!(findings(&forecast), SINGLE);
        let expected = [
            "Deployment default/web (no replicas)",
            "PersistentVolumeClaim default/old (no manifest)",
            "Pod",
            "Rollout default/web (no pod template)",
            "StatefulSet.apps.kruise.io",
        ];
        assert_eq!(forecast.manifests.unwrap().left_out, expected);
    }
}

#[tokio::test]
async fn the_namespace_flag_is_a_default_and_no_filter() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let of_shop = with(
        pdb("minAvailable", 2),
        &json!({"metadata": {"namespace": "shop"}}),
    );
    fs::write(&file, yaml(&[web(2), of_shop])).unwrap();
    let apart = "?BudgetSelectsNothing MayGoDown:Unprotected";
    for (namespace, expected) in [(Some("shop"), NEVER), (Some("bank"), apart), (None, apart)] {
        assert_eq!(
            findings(&check_path(file.path(), namespace).await.unwrap()),
            expected
        );
    }
}

#[tokio::test]
async fn what_cannot_be_judged_fails_with_its_cause() {
    let stored = |field: &str| with(web(2), &json!({"metadata": {field: "1"}}));
    let both = with(pdb("minAvailable", 1), &json!({"spec": {"maxUnavailable": 1}}));
    let odd_selector = json!({"spec": {"selector": {"matchExpressions": [{"key": "a", "operator": "Is"}]}}});
    for (objects, cause) in [
        (vec![pdb("maxUnavailable", 0)], "no workload was judged"),
        (vec![web(0)], "Left out: Deployment default/web (no replicas)"),
        (vec![object("batch/v1", "Job", &json!({}))], "Left out: Job"),
        (vec![stored("uid")], "there are no pods"),
        (
            vec![named(web(1), "a"), stored("resourceVersion")],
            "since the Deployment web in",
        ),
        (vec![web("2")], "the Deployment is not valid: spec.replicas"),
        (vec![web(-1)], "Deployment default/web is not valid"),
        (
            vec![workload("Rollout", &json!({"replicas": "2"}))],
            "Rollout default/web is not valid",
        ),
        (vec![web(i32::MAX)], "above the limit"),
        (vec![named(web(1), "")], "has no name"),
        (
            vec![object("apps/v1", "Deployment", &json!({"replicas": 2}))],
            "no containers",
        ),
        (
            vec![with(
                web(1),
                &json!({"spec": {"selector": {"matchLabels": {"app": "x"}}}}),
            )],
            "does not match",
        ),
        (vec![web(2), pdb("minAvailable", "1")], "minAvailable must be"),
        (vec![web(2), pdb("minAvailable", -1)], "minAvailable must be"),
        (
            vec![web(2), pdb("maxUnavailable", "101%")],
            "maxUnavailable must be",
        ),
        (vec![web(2), both], "sets both"),
        (
            vec![web(2), with(pdb("minAvailable", 1), &odd_selector)],
            "operator",
        ),
        (
            vec![web(2), with(pdb("minAvailable", 2), &json!({"apiVersion": "v1"}))],
            "Kubernetes has no PodDisruptionBudget",
        ),
        (
            vec![web(2), pdb("minAvailable", 2), pdb("minAvailable", 1)],
            "differs from another manifest",
        ),
    ] {
        let error = check_file(&yaml(&objects), "").await.unwrap_err();
        assert!(error.to_string().contains(cause), "{cause}: {error}");
        assert_eq!(error.exit_status(), ExitStatus::Failure);
    }
    let of_cluster = with(pdb("maxUnavailable", 0), &json!({"metadata": {"uid": "1"}}));
    let wrapped = yaml(&[web(2), json!({"object": of_cluster})]);
    assert!(check_file(&wrapped, "").await.is_err());
    let broken = CHART.replace("minAvailable: 1", "minAvailable: [");
    let error = check_file(&broken, "").await.unwrap_err().to_string();
    assert!(error.contains("shop/templates/pdb.yaml"), "{error}");
    for line in ["node-a", "-l pool=old"] {
        assert_eq!(
            check_file(CHART, line).await.unwrap_err().exit_status(),
            ExitStatus::Usage
        );
    }
}

#[tokio::test]
async fn a_directory_is_judged_unless_it_has_to_be_built_first() {
    let listing = "apiVersion: kustomize.config.k8s.io/v1beta1\nkind: Kustomization\nresources: [web.yaml, ./pdb.yaml]\n";
    for (name, text, command) in [
        ("README.md", String::new(), None),
        ("kustomization.yaml", listing.to_owned(), None),
        (
            "kustomization.yaml",
            format!("{listing}replicas: [{{name: web, count: 1}}]\n"),
            Some("kubectl kustomize"),
        ),
        (
            "kustomization.yaml",
            "resources: [web.yaml]\n".to_owned(),
            Some("kubectl kustomize"),
        ),
        (
            "Kustomization",
            listing.replace(']', ", ../base]"),
            Some("kubectl kustomize"),
        ),
        (
            "Chart.yaml",
            "apiVersion: v1\nname: shop\n".to_owned(),
            Some("helm template"),
        ),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        fs::write(path("web.yaml"), yaml(&[web(2)])).unwrap();
        fs::write(path("pdb.yaml"), yaml(&[pdb("minAvailable", 2)])).unwrap();
        fs::write(path(name), &text).unwrap();
        match (check_path(directory.path(), None).await, command) {
            (Ok(forecast), None) => {
                let files = &forecast.upgrade.workloads[0].findings[0].files;
                assert_eq!(
                    *files,
                    ["web.yaml", "pdb.yaml"].map(|name| path(name).display().to_string())
                );
            }
            (Err(error), Some(command)) => assert!(error.to_string().contains(command), "{error}"),
            (result, _) => panic!("{text}: {result:?}"),
        }
    }
}

#[tokio::test]
async fn a_dump_keeps_its_result_and_names_the_manifests_that_it_passes_over() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let mut objects = three_nodes();
    objects.workload("Deployment", "shop/web", "ab", json!({}), &json!({}));
    objects.0["deployments"][0]["metadata"]["uid"] = json!("stored");
    fs::write(path("dump.json"), objects.dump().to_string()).unwrap();
    let warning = |namespace| {
        Dump::read(&[directory.path().to_owned()])
            .unwrap()
            .passed_over(namespace)
    };
    let before = check_path(directory.path(), None).await.unwrap().upgrade;

    fs::write(path("running.yaml"), yaml(&[web(2), named(web(0), "idle")])).unwrap();
    assert_eq!(warning(None), None);
    let of_bank = with(web(1), &json!({"metadata": {"namespace": "bank"}}));
    fs::write(path("bank.yaml"), yaml(&[of_bank])).unwrap();
    fs::write(path("new.yaml"), yaml(&[named(web(1), "new")])).unwrap();
    let named = |namespace| {
        ["running.yaml", "bank.yaml", "new.yaml"].map(|file| warning(namespace).unwrap().contains(file))
    };
    assert_eq!(
        (named(None), named(Some("shop"))),
        ([false, true, true], [false, false, true])
    );
    assert_eq!(check_path(directory.path(), None).await.unwrap().upgrade, before);
}

#[tokio::test]
async fn values_that_turn_surges_off_and_a_null_in_a_selector_are_not_passed_over() {
    let single = yaml(&[opted_in(web(1)), pdb("minAvailable", 1)]);
    for (text, expected) in [
        ("surge: {workloads: []}", UpgradeOutcome::Unharmed),
        ("surge: {mode: 'off'}", UpgradeOutcome::Blocks),
        ("surge: {mode: off}", UpgradeOutcome::Blocks),
        ("bridge: {mode: 'off'}", UpgradeOutcome::Blocks),
        ("bridge: {excludedNamespaces: [default]}", UpgradeOutcome::Blocks),
        ("bridge: {excludedNamespaces: [other]}", UpgradeOutcome::Unharmed),
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), text).unwrap();
        let forecast = check_file(&single, &format!("--values {}", file.path().display()))
            .await
            .unwrap();
        assert_eq!(forecast.upgrade.workloads[0].drydock, expected, "{text}");
    }
    let unset = with(
        pdb("maxUnavailable", 1),
        &json!({"spec": {"selector": {"matchLabels": {"app": null}}}}),
    );
    let forecast = check_file(&yaml(&[web(2), unset]), "").await.unwrap();
    assert_ne!(forecast.upgrade.workloads[0].drydock, UpgradeOutcome::Unharmed);
}
