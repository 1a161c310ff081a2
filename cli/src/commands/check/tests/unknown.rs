//! What `check` cannot read or decode is never an all-clear, and what it can repair is no alarm.

use drydock_analysis::preflight::check::UpgradeOutcome;

use super::*;

/// A single replica that has opted in, behind a PDB. Its objects come from a cluster.
fn surged() -> Objects {
    let mut all = three_nodes();
    all.workload(
        "Deployment",
        "shop/web",
        "a",
        json!({}),
        &json!({"containers": [{}]}),
    );
    all.pdb("shop/web", 1, 1);
    all.opt_in();
    for resource in ["pods", "poddisruptionbudgets"] {
        all.0[resource][0]["metadata"]["resourceVersion"] = json!("1");
    }
    all
}

async fn of_objects(all: &Objects) -> Forecast {
    check_file(&all.dump().to_string(), "").await.unwrap()
}

#[tokio::test]
async fn a_surge_may_block_if_what_could_stop_its_replacement_may_not_be_read() {
    type Denial = fn(&str) -> bool;
    let denials: [(Denial, &str); 4] = [
        (|path| path.ends_with("/nodes"), "nodes (forbidden)"),
        (|path| path.ends_with("/resourcequotas"), "quotas (forbidden)"),
        (|path| path.ends_with("/limitranges"), "LimitRanges (forbidden)"),
        (|path| path.ends_with("/namespaces"), "namespaces (forbidden)"),
    ];
    let outcome = |forecast: &Forecast| forecast.upgrade.workloads[0].drydock;
    assert_eq!(
        outcome(&surged().check(None, |_| false).await.unwrap()),
        UpgradeOutcome::Unharmed
    );
    for (is_forbidden, unread) in denials {
        let forecast = surged().check(None, is_forbidden).await.unwrap();
        assert_eq!(
            (outcome(&forecast), forecast.not_checked.to_string().as_str()),
            (UpgradeOutcome::MayBlock, unread)
        );
    }
}

#[tokio::test]
async fn a_constraint_that_is_not_simulated_is_named_and_an_opt_in_still_proposed() {
    let mut all = surged();
    all.0["deployments"][0]["metadata"]["annotations"] = json!({});
    all.0["pods"][0]["spec"]["resourceClaims"] = json!([{"name": "gpu"}]);
    let forecast = of_objects(&all).await;
    assert_eq!(json!(forecast.not_checked), json!(["devices (not simulated)"]));
    assert_eq!(
        forecast.upgrade.workloads[0].after_opt_in,
        UpgradeOutcome::MayBlock
    );
    let text = forecast.summary(Detail::Brief).render(200, Colour::Off);
    assert!(
        text.contains("block no drain, if replacements can start") && text.contains("kubectl annotate"),
        "{text}"
    );
}

#[tokio::test]
async fn webhooks_on_all_pods_change_no_verdict_of_the_sample() {
    let sample = include_str!("../../../../../examples/check/cluster.yaml");
    let (without, _) = sample.split_once("# Webhooks").unwrap();
    let without = check_file(&format!("{without}kind: List\n"), "").await.unwrap();
    assert_eq!(check_file(sample, "").await.unwrap().upgrade, without.upgrade);
}

#[tokio::test]
async fn a_time_that_a_collector_wrote_as_null_is_absent_and_labels_stay() {
    const LIKE_A_TIME: &str = "9999-12-31T235959Z";
    let mut all = surged();
    let labels = json!({"app": LIKE_A_TIME, "startTime": "null", "pod-template-hash": "h"});
    all.0["pods"][0]["metadata"]["labels"] = labels.clone();
    all.0["poddisruptionbudgets"][0]["spec"]["selector"]["matchLabels"] = labels;
    let expected = json!(of_objects(&all).await);
    assert_eq!(expected["workloads"][0]["kubectlDrain"], "Blocks");
    for resource in ["pods", "poddisruptionbudgets"] {
        for time in ["null", "9999-12-31T23:59:59Z"] {
            let mut odd = all.clone();
            odd.0[resource][0]["metadata"]["creationTimestamp"] = json!(time);
            odd.0["nodes"][1]["status"]["conditions"][0]["lastHeartbeatTime"] = json!(time);
            assert_eq!(json!(of_objects(&odd).await), expected, "{resource} {time}");
        }
    }
}

#[tokio::test]
async fn pods_that_cannot_be_decoded_are_one_line_with_the_field_and_never_a_success() {
    let mut all = three_nodes();
    all.workload(
        "Deployment",
        "shop/web",
        "abc",
        json!({}),
        &json!({"containers": [{"name": "a"}, {"ports": [{"containerPort": "hunter2"}]}]}),
    );
    for pod in all.0["pods"].as_array_mut().unwrap() {
        pod["metadata"]["resourceVersion"] = json!("1");
    }
    for forecast in [of_objects(&all).await, all.check(None, |_| false).await.unwrap()] {
        assert_eq!(
            forecast.not_checked.to_string(),
            "pods or PDBs (Pod shop/web-0 cannot be decoded: spec.containers[].ports[].containerPort: a value is not of the \
             expected type, i32; likewise 2 more)"
        );
        assert_eq!(exit_status(&forecast), ExitStatus::Forbidden);
    }
}

#[tokio::test]
async fn a_pod_that_cannot_be_decoded_may_keep_its_workload_up() {
    let mut all = three_nodes();
    all.workload(
        "Deployment",
        "shop/web",
        "ab",
        json!({}),
        &json!({"containers": [{}]}),
    );
    all.workload(
        "Deployment",
        "shop/worker",
        "a",
        json!({}),
        &json!({"containers": [{}]}),
    );
    all.0["pods"][1]["metadata"]["resourceVersion"] = json!("1");
    all.0["pods"][1]["spec"]["priority"] = json!("high");
    let workloads = of_objects(&all).await.upgrade.workloads;
    let outcomes: Vec<_> = workloads
        .iter()
        .map(|one| (one.kubectl_drain, one.drydock))
        .collect();
    assert_eq!(
        outcomes,
        [UpgradeOutcome::MayBlock, UpgradeOutcome::Down].map(|one| (one, one))
    );
    assert!(
        workloads[0]
            .findings
            .iter()
            .all(|one| one.outcome != UpgradeOutcome::Down)
    );
}

#[tokio::test]
async fn a_stored_pod_without_a_phase_is_pending_and_a_manifest_is_refused() {
    let mut all = surged();
    all.0["pods"][0]["status"] = json!({"phase": "Pending"});
    let expected = of_objects(&all).await.upgrade;
    all.0["pods"][0]["status"] = json!({});
    assert_eq!(of_objects(&all).await.upgrade, expected);
    all.0["pods"][0]["metadata"]["resourceVersion"] = Value::Null;
    assert!(check_file(&all.dump().to_string(), "").await.is_err());
}

#[tokio::test]
async fn in_a_dump_of_several_files_a_pod_is_stuck_only_after_ten_minutes() {
    for (files, saved, expected) in [
        (1, "00:01:00", ExitStatus::Blocked),
        (2, "00:09:59", ExitStatus::Success),
        (2, "00:10:01", ExitStatus::Blocked),
    ] {
        let mut all = three_nodes();
        all.workload("Deployment", "shop/web", "a", json!({}), &json!({}));
        all.0["pods"][0]["metadata"]["deletionTimestamp"] = json!("2020-01-01T00:00:00Z");
        all.0["nodes"][0]["status"]["conditions"][0]["lastHeartbeatTime"] =
            json!(format!("2020-01-01T{saved}Z"));
        let (directory, dump) = (tempfile::tempdir().unwrap(), all.dump());
        let items = dump["items"].as_array().unwrap();
        for (index, items) in items.chunks(items.len().div_ceil(files)).enumerate() {
            let list = json!({"apiVersion": "v1", "items": items, "kind": "List"});
            std::fs::write(directory.path().join(format!("{index}.json")), list.to_string()).unwrap();
        }
        let flags = flags(&format!("-f {}", directory.path().display()));
        let forecast = Box::pin(of_dump(&ConnectionFlags::default(), &flags, &SystemClock)).await;
        assert_eq!(exit_status(&forecast.unwrap()), expected, "{files} {saved}");
    }
}

#[tokio::test]
async fn objects_without_a_kind_make_the_check_incomplete_and_foreign_files_do_not() {
    let mut all = three_nodes();
    all.workload("Deployment", "shop/web", "a", json!({}), &json!({}));
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(directory.path().join(name), text).unwrap();
    let flags = flags(&format!("-f {}", directory.path().display()));
    let check = async || Box::pin(of_dump(&ConnectionFlags::default(), &flags, &SystemClock)).await;

    write(
        "pdb.json",
        r#"{"metadata": {"name": "web", "namespace": "shop", "uid": "u"}}"#,
    );
    let error = check().await.unwrap_err();
    assert_eq!(error.exit_status(), ExitStatus::Forbidden);
    assert!(error.to_string().contains("1: shop/web in "), "{error}");

    write("dump.json", &all.dump().to_string());
    let forecast = check().await.unwrap();
    assert_eq!(exit_status(&forecast), ExitStatus::Forbidden);
    assert!(forecast.not_checked.to_string().ends_with("pdb.json)"));

    write("pdb.json", "{}");
    write("results.yaml", "items:\n- test: a\n");
    let forecast = check().await.unwrap();
    assert_eq!(exit_status(&forecast), ExitStatus::Success);
    assert!(forecast.not_checked.to_string().contains("2 documents"));
}
