//! Tests of `-o values` and `--values`.

use std::assert_matches;

use drydock_drain::settings::{MODE_ANNOTATION, WORKLOADS_ANNOTATION};
use drydock_machinery::names::API_SERVICE;
use tempfile::NamedTempFile;

use super::*;

const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/drydock-system/leases/drydock-controller";
const INSTALLED: [&str; 2] = ["wiki/docs", "*/podinfo"];

fn lease() -> Value {
    let annotations = json!({MODE_ANNOTATION: "annotated", WORKLOADS_ANNOTATION: INSTALLED.join(",")});
    json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {"name": "drydock-controller", "namespace": "drydock-system", "annotations": annotations},
        "spec": {"holderIdentity": "a", "leaseDurationSeconds": 15, "renewTime": "2200-01-01T00:00:00.000000Z"},
    })
}

/// Three single replicas, of which `wiki/docs` is listed, and `shop/search` has a PDB.
fn installed() -> Objects {
    let mut objects = three_nodes();
    for name in ["shop/search", "shop/web", "wiki/docs"] {
        objects.workload("Deployment", name, "a", json!({}), &json!({}));
    }
    objects.pdb("shop/search", 1, 1);
    (objects.0[DRYDOCK], objects.0[LEASE]) = (json!({"resources": []}), lease());
    objects
}

fn file(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    file
}

pub(super) async fn with_values(
    objects: &Objects,
    text: &str,
    is_forbidden: fn(&str) -> bool,
) -> Result<Forecast, Error> {
    let file = file(text);
    let flags = flags(&format!("--values {}", file.path().display()));
    Box::pin(of_cluster(
        &objects.session(is_forbidden),
        None,
        &flags,
        &SystemClock,
    ))
    .await
}

fn entries(forecast: &Forecast) -> Vec<String> {
    let printed = file(&values::render(forecast).unwrap());
    let settings = Settings::default().with_values(&values::read(printed.path()).unwrap());
    settings.unwrap().listed().entries().to_vec()
}

/// The workloads that stay up because they are listed.
fn protected(forecast: &Forecast) -> Vec<String> {
    let all = json!(forecast)["workloads"].as_array().cloned().unwrap();
    let listed = all
        .iter()
        .filter(|one| one["optedInBy"] == "list" && one["drydock"] == "Unharmed");
    listed
        .map(|one| one["name"].as_str().unwrap().to_owned())
        .collect()
}

#[tokio::test]
async fn the_file_keeps_every_installed_entry_and_opts_in_only_what_is_uncommented() {
    let objects = installed();
    let forecast = objects.check(Some("shop"), |_| false).await.unwrap();
    let text = values::render(&forecast).unwrap();
    golden::check("check/values.yaml", &text);
    assert_eq!(entries(&forecast), INSTALLED);
    let confirmed = text.replace("# - \"shop/search", "- \"shop/search");
    let after = with_values(&objects, &confirmed, |_| false);
    assert_eq!(
        protected(&after.await.unwrap()),
        ["deployment/search", "deployment/docs"]
    );
}

#[tokio::test]
async fn a_files_list_replaces_the_installed_one() {
    for (text, expected) in [
        ("surge: {workloads: ['*/web']}", vec!["deployment/web"]),
        ("surge:\n  workloads:\n    # - shop/web\n", vec![]),
        ("image: {tag: a}", vec!["deployment/docs"]),
    ] {
        let forecast = with_values(&installed(), text, |_| false).await.unwrap();
        assert_eq!(protected(&forecast), expected, "{text}");
    }
    for (text, cause) in [
        ("surge: {workloads: [web]}", "\"web\" is not NAMESPACE/NAME"),
        ("surge: {workloads: shop/web}", "must be a list"),
        ("surge: {workloads: [], workloads: []}", "workloads"),
        ("surge: [", "is invalid"),
    ] {
        let error = with_values(&installed(), text, |_| false).await.unwrap_err();
        assert_matches!(&error, Error::Usage(why) if why.contains(cause), "{error}");
    }
}

#[tokio::test]
async fn an_unreadable_list_is_named_and_gives_no_file() {
    let leases: fn(&str) -> bool = |path| path.contains("/leases/");
    let forecast = installed().check(None, leases).await.unwrap();
    assert!(forecast.not_checked.to_string().contains("surge.workloads"));
    assert_matches!(values::render(&forecast), Err(Error::Forbidden(_)));
    let forecast = with_values(&installed(), "surge: {workloads: [shop/web]}", leases)
        .await
        .unwrap();
    assert!(!forecast.not_checked.to_string().contains("surge.workloads"));
    assert_eq!(entries(&forecast), ["shop/web"]);
    let absent = ordinary().check(None, |_| false).await.unwrap();
    assert!(entries(&absent).is_empty());
}

#[tokio::test]
async fn without_drydock_a_file_needs_proof_of_what_a_release_has_left() {
    let (mut usual, mut elsewhere, mut moved) = (three_nodes(), three_nodes(), lease());
    usual.0[LEASE] = lease();
    moved["metadata"]["namespace"] = json!("ops");
    elsewhere.add("leases", moved);
    let nothing: fn(&str) -> bool = |_| false;
    let get: fn(&str) -> bool = |path| path == LEASE;
    let list: fn(&str) -> bool = |path| path.ends_with("/leases");
    for (objects, is_forbidden, expected) in [
        (&usual, list, Some(INSTALLED.len())),
        (&usual, get, None),
        (&elsewhere, nothing, None),
        (&three_nodes(), list, None),
        (&three_nodes(), nothing, Some(0)),
    ] {
        let forecast = objects.check(None, is_forbidden).await.unwrap();
        assert_eq!(forecast.values.listed.map(|list| list.entries().len()), expected);
    }
}

#[tokio::test]
async fn a_dump_gives_a_file_only_if_it_shows_what_is_installed() {
    let service = |name: &str| json!({"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": name}});
    let mut of_node = lease();
    of_node["metadata"] = json!({"name": "node-a", "namespace": "kube-node-lease"});
    for (added, expected) in [
        (vec![service(API_SERVICE), lease()], Some(INSTALLED.len())),
        (vec![service("v1.apps"), of_node], Some(0)),
        (vec![service("v1.apps")], None),
        (vec![service(API_SERVICE)], None),
        (vec![], None),
    ] {
        let mut dump = installed().dump();
        dump["items"].as_array_mut().unwrap().extend(added);
        let forecast = check_file(&dump.to_string(), "").await.unwrap();
        assert_eq!(
            values::render(&forecast).ok().map(|_| entries(&forecast).len()),
            expected
        );
    }
}
