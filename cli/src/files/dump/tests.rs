use std::{assert_matches, fs};

use serde_json::json;

use super::error::MAX_YAML_DEPTH;
use super::*;

const NOT_TEXT: &str = "line 1: the file is neither UTF-8 nor UTF-16 with a byte order mark. If it is an archive, unpack it first";

fn pod(name: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "status": {"phase": "Running"},
        "metadata": {"name": name, "namespace": "shop", "annotations": {"note": "\"items\": [ä 🚢 \\ {\n---\n- kind: X\n\n# end\n"}},
    })
}

fn list() -> Value {
    let unknown = json!({"apiVersion": "serving.knative.dev/v1", "kind": "Service", "spec": {"ports": 7, "items": [{}]}});
    let old =
        json!({"apiVersion": "autoscaling/v1", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "h"}});
    json!({"apiVersion": "v1", "items": [pod("a"), unknown, {"kind": "Widget"}, old, pod("b")], "kind": "List", "metadata": {}})
}

fn json_text() -> String {
    serde_json::to_string_pretty(&list()).unwrap() + "\n"
}

fn yaml_text() -> String {
    serde_saphyr::to_string(&list()).unwrap()
}

fn read(bytes: &[u8]) -> Result<Dump, DumpError> {
    let mut dump = Dump::default();
    dump.read_stream(bytes, 0).map(|()| dump)
}

#[track_caller]
fn has_both_pods(bytes: &[u8]) {
    let dump = read(bytes).unwrap();
    let pods: Vec<Value> = dump.pods.iter().map(|pod| pod.unpack().object()).collect();
    assert_eq!(
        json!([pods[0]["metadata"], pods[1]["metadata"]]),
        json!([pod("a")["metadata"], pod("b")["metadata"]])
    );
    assert!(pods.len() == 2 && !dump.objects.contains_key("services"));
}

#[test]
fn every_form_and_encoding_gives_the_same_objects() {
    let document = |name| serde_saphyr::to_string(&pod(name)).unwrap();
    for text in [
        json_text(),
        yaml_text(),
        list().to_string(),
        list()["items"].to_string(),
        format!("{}\n{}\n{}", pod("a"), pod("b"), pod("a")),
        format!(
            "---\n# empty\n---\n{}--- # next\nkind: Widget\nspec: [\n---\n\n---\n{}...\n",
            document("a"),
            document("b")
        ),
        format!("{}{}", document("a"), document("b")),
        format!("{}\u{feff}{}", document("a"), document("b")),
        format!("{}\n\u{feff}{}\nnull\n", pod("a"), pod("b")),
        format!("Warning: a: b\nWarning: c\n{}", json_text()),
        format!("Warning: a: b\n{}Warning: c: d\n", yaml_text()),
        format!("[{}]", list()),
        serde_saphyr::to_string(&list()["items"]).unwrap(),
        format!("kind: List\nitems: [{}, {}]", pod("a"), pod("b")),
        format!("kind: List\nitems:\n  - {}\n  - {}\n", pod("a"), pod("b")),
    ] {
        has_both_pods(text.as_bytes());
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        has_both_pods(windows.as_bytes());
        has_both_pods(
            &windows
                .encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect::<Vec<_>>(),
        );
        has_both_pods(
            &windows
                .encode_utf16()
                .flat_map(u16::to_be_bytes)
                .collect::<Vec<_>>(),
        );
    }
}

#[test]
fn cluster_info_has_typed_lists_and_logs_but_no_pdbs() {
    let bare = |name| json!({"metadata": pod(name)["metadata"], "status": pod(name)["status"]});
    let pods = json!({"apiVersion": "v1", "items": [bare("a"), bare("b")], "kind": "PodList"});
    let events = json!({"apiVersion": "v1", "items": [], "kind": "EventList"});
    let log = "==== START logs for container c of pod shop/a ====\n{ [\n---\nno newline==== END logs for container c of pod shop/a ====\n";
    let yaml = |list| serde_saphyr::to_string(list).unwrap();
    for text in [
        format!("{pods}\n{log}{events}\n"),
        format!("{}{log}---\n{}", yaml(&pods), yaml(&events)),
    ] {
        has_both_pods(text.as_bytes());
        assert!(read(text.as_bytes()).unwrap().is_cluster_info);
    }
    assert!(!read(json_text().as_bytes()).unwrap().is_cluster_info);
}

#[test]
fn a_list_that_ends_early_is_never_taken_for_a_smaller_cluster() {
    for text in [json_text(), yaml_text()] {
        let text = text.as_bytes();
        for end in 0..text.len() {
            if let Ok(dump) = read(&text[..end]) {
                assert!(
                    [0, 2].contains(&dump.pods.len()),
                    "{}",
                    String::from_utf8_lossy(&text[..end])
                );
            }
        }
        assert!(matches!(read(&text[..text.len() / 2]), Err(DumpError::Truncated)));
    }
    let second = format!("{}apiVersion: v1\nitems:\n- kind: Widget\n", yaml_text());
    assert!(matches!(read(second.as_bytes()), Err(DumpError::Truncated)));
    assert!(matches!(read(b"\xff\xfe{\0}"), Err(DumpError::Truncated)));
}

#[test]
fn invalid_utf8_in_a_raw_list_does_not_fail_the_dump() {
    let text = json_text().replace("\"status\"", "\"!\": {}, \"status\"");
    let bytes = text.bytes().map(|byte| if byte == b'!' { 0xff } else { byte });
    has_both_pods(&bytes.collect::<Vec<_>>());
}

#[test]
fn no_yaml_that_kubectl_writes_for_one_pod_fails_the_dump() {
    let deep: Vec<_> = (2..3000).map(|level| "  ".repeat(level) + "a:").collect();
    for odd in [
        "    <<: a".to_owned(),
        "    12e45678:\n    - - -1e999".to_owned(),
        "    many:".to_owned() + &"\n    - a".repeat(21_000),
        deep.join("\n") + " b",
    ] {
        let text = format!(
            "apiVersion: v1\nkind: Pod\nmetadata:\n  labels:\n    commit: 12e45678\n  name: a\n  namespace: shop\n\
             spec:\n  free:\n{odd}\nstatus:\n  phase: Running\n"
        );
        let pod = read(text.as_bytes()).unwrap().pods[0].unpack().object();
        assert_eq!(pod["metadata"]["labels"], json!({"commit": "12e45678"}));
    }
}

#[test]
fn a_limit_ends_the_reading_of_an_endless_input() {
    for (start, endless, limit) in [
        ("{\"items\":", b'[', "8 MiB"),
        ("{\"items\":[{\"a\":\"", b'a', "8 MiB"),
        ("kind: Pod\na: ", b'a', "8 MiB"),
    ] {
        let fault = Dump::default()
            .read_stream(start.as_bytes().chain(io::repeat(endless)), 0)
            .unwrap_err();
        assert!(fault.to_string().contains(limit), "{fault}");
    }
    assert!(
        read(b"kind: Pod\na: \xff")
            .err()
            .unwrap()
            .to_string()
            .contains("neither UTF-8 nor UTF-16")
    );
    let deep = format!("kind: Pod\na: {}{}", "[".repeat(70), "]".repeat(70));
    assert!(matches!(
        read(deep.as_bytes()),
        Err(DumpError::TooDeep(1, MAX_YAML_DEPTH))
    ));
    assert_matches!(
        Dump::default().read_stream(io::empty(), MAX_BYTES + 1),
        Err(DumpError::TooLarge)
    );
    let mut full = Dump {
        bytes: MAX_BYTES - 9,
        ..Dump::default()
    };
    assert_matches!(full.read_stream(io::repeat(b' '), 0), Err(DumpError::TooLarge));
}

#[test]
fn a_pod_that_etcd_can_store_is_read_although_its_json_exceeds_the_limit() {
    let mut pod = pod("a");
    pod["spec"] = json!({"containers": [{"name": "c", "args": ["<"]}]});
    let escaped = pod.to_string().replace('<', &"\\u003c".repeat(1_450_000));
    assert_eq!(read(format!("[{escaped}]").as_bytes()).unwrap().pods.len(), 1);
}

#[test]
fn an_error_names_the_file_and_the_cause() {
    let directory = tempfile::tempdir().unwrap();
    let (root, file) = (
        directory.path().to_owned(),
        directory.path().join("shop/pods.yaml"),
    );
    fs::create_dir(root.join("shop")).unwrap();
    fs::write(root.join("shop/logs.txt"), "{").unwrap();
    for (content, named, cause) in [
        (
            "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: a, uid: u}\n",
            &root,
            "there are no pods",
        ),
        (
            "\napiVersion: v1\nkind: Pod\nmetadata: {name: a, uid: u}\n",
            &file,
            "line 2: the pod a has no status",
        ),
        (
            "apiVersion: v1\nkind: Node\nspec: {taints: 1}\n",
            &file,
            "line 1: the Node is not valid",
        ),
        (
            "kind: List\nError from server (Forbidden): no PDBs\n",
            &file,
            "line 2: kubectl failed while it wrote the dump: Error from server (Forbidden)",
        ),
        ("{\"items\": [", &file, "the file is truncated"),
    ] {
        fs::write(&file, content).unwrap();
        let error = Dump::read(std::slice::from_ref(&root)).err().unwrap().to_string();
        assert!(
            error.starts_with(&format!("{}: {cause}", named.display())),
            "{error}"
        );
    }
    fs::write(&file, yaml_text()).unwrap();
    assert_eq!(Dump::read(&[root]).unwrap().pods.len(), 2);
}

#[test]
fn what_is_not_a_dump_is_named() {
    let tar = [b"dump.json".as_slice(), &[0; 248], b"ustar\x0000"].concat();
    let above = |line: &str, text: String| format!("{line}\n{text}").into_bytes();
    let log = "E0102 03:04:05.678901 42 memcache.go:287] couldn't get resource list";
    for (bytes, cause) in [
        (b"\x1f\x8b\x08\0\0\0\0\0".to_vec(), NOT_TEXT),
        (b"PK\x03\x04\x14\0".to_vec(), NOT_TEXT),
        (tar, NOT_TEXT),
        (
            json_text().encode_utf16().flat_map(u16::to_be_bytes).collect(),
            NOT_TEXT,
        ),
        (
            yaml_text().encode_utf16().flat_map(u16::to_le_bytes).collect(),
            NOT_TEXT,
        ),
        (
            json_text().encode_utf16().flat_map(u16::to_le_bytes).collect(),
            NOT_TEXT,
        ),
        (
            above("[me@host ~]$ kubectl get pods -o json", json_text()),
            "line 1: there is text above the dump",
        ),
        (
            above(
                r#"{"apiVersion": "v1", "kind": "Status", "message": "forbidden"}"#,
                json_text(),
            ),
            "line 1: this is an error of the API server: forbidden",
        ),
        (above(log, json_text()), "line 1: this is a line of kubectl's log"),
        (above(log, yaml_text()), "line 1: this is a line of kubectl's log"),
        (
            above("me@host:~$ kubectl get pods -o json", json_text()),
            "line 1: there is text above the dump",
        ),
        (
            above("\nnote: my dump", list().to_string()),
            "line 2: there is text above the dump",
        ),
        (
            above("$ kubectl get pods -o yaml", yaml_text()),
            "line 1: there is text above the dump",
        ),
    ] {
        let fault = read(&bytes).err().unwrap().to_string();
        assert!(fault.starts_with(cause), "{cause}: {fault}");
    }
}

#[test]
fn an_object_of_the_cluster_wins_over_its_manifest_and_two_are_ambiguous() {
    let budget = |version: Option<&str>, healthy: Option<i32>| {
        let metadata = json!({"name": "web", "namespace": "shop", "resourceVersion": version});
        let status = healthy.map(|healthy| json!({"currentHealthy": healthy}));
        json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": metadata, "status": status})
    };
    let kept = |first: &Value, second: &Value| {
        let dump = read(format!("{first}{second}").as_bytes())?;
        let json = dump.objects["poddisruptionbudgets"].values().next().unwrap();
        Ok::<Value, DumpError>(serde_json::from_str(&json.text()).unwrap())
    };
    for live in [budget(Some("7"), None), budget(None, Some(1))] {
        for other in [budget(None, None), budget(None, Some(0)), live.clone()] {
            assert_eq!(
                [kept(&live, &other).unwrap(), kept(&other, &live).unwrap()],
                [live.clone(), live.clone()]
            );
        }
    }
    let fault = kept(&budget(Some("7"), Some(1)), &budget(Some("8"), Some(2))).unwrap_err();
    assert!(
        fault
            .to_string()
            .contains("two versions of the PodDisruptionBudget shop/web"),
        "{fault}"
    );

    let file = tempfile::NamedTempFile::new().unwrap();
    let manifest = json!({"apiVersion": "v1", "kind": "Pod", "metadata": pod("a")["metadata"]});
    fs::write(&file, format!("{manifest}{}{manifest}", pod("a"))).unwrap();
    let dump = Dump::read(&[file.path().to_owned()]).unwrap();
    assert_eq!(pod_fields::phase(&dump.pods[0].unpack().pod), "Running");
}

#[tokio::test]
async fn a_dump_is_judged_at_the_time_when_it_was_made() {
    let lease = |namespace: &str, time: &str| {
        let metadata = json!({"name": "a", "namespace": namespace});
        json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata, "spec": {"renewTime": time}})
    };
    let leases = json!([
        lease("kube-node-lease", "1970-01-01T00:01:00.000000Z"),
        lease("shop", "1980-01-01T00:00:00.000000Z")
    ]);
    let session = read(leases.to_string().as_bytes())
        .unwrap()
        .open(None, SameCluster::default(), Timestamp::MAX)
        .session;
    assert_matches!(session.discovery().await, Err(Error::NotInstalled));
    assert_eq!(
        session
            .cluster_time(&drydock_machinery::clock::SystemClock)
            .as_second(),
        60
    );
}

#[test]
fn the_fuzzing_corpus_is_handled() {
    let corpus = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/fuzz/corpus/dump")).unwrap();
    let inputs: Vec<_> = corpus
        .map(|file| fs::read(file.unwrap().path()).unwrap())
        .collect();
    assert!(!inputs.is_empty());
    for input in inputs {
        fuzz_read(&input);
    }
}

#[test]
fn a_manifest_installs_nothing() {
    for (of_pod, of_service, is_kept) in [
        (Some("1"), None, false),
        (Some("1"), Some("2"), true),
        (None, None, true),
    ] {
        let mut running = pod("a");
        running["metadata"]["resourceVersion"] = json!(of_pod);
        let metadata = json!({"name": "a", "resourceVersion": of_service});
        let service =
            json!({"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": metadata});
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, format!("{running}{service}")).unwrap();
        let dump = Dump::read(&[file.path().to_owned()]).unwrap();
        assert_eq!(dump.objects.contains_key("apiservices"), is_kept);
    }
}

#[test]
fn a_part_that_cannot_be_read_is_not_skipped() {
    let parts: [(&str, &[u8], &str); 4] = [
        ("pdb.json", b"", "the file is empty"),
        (
            "pdb.json",
            b"Unable to connect to the server: EOF\n",
            "kubectl failed",
        ),
        ("pdb.yaml", b"NAME   AGE\nweb    1d\n", "this is a table"),
        ("pdb.json.gz", b"\x1f\x8b\x08", NOT_TEXT),
    ];
    for (name, content, cause) in parts {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        fs::write(root.join("all.json"), json_text()).unwrap();
        fs::write(root.join("all.json.gz"), b"\x1f\x8b\x08").unwrap();
        fs::write(root.join(name), content).unwrap();
        let error = Dump::read(&[root.to_owned()]).err().unwrap().to_string();
        assert!(error.contains(name) && error.contains(cause), "{error}");
    }
}

#[test]
fn a_list_needs_its_last_page() {
    let page = |name, next| json!({"apiVersion": "v1", "kind": "PodList", "metadata": {"continue": next}, "items": [pod(name)]});
    let read = |text: String| {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, text).unwrap();
        Dump::read(&[file.path().to_owned()])
    };
    let (first, last) = (page("a", "token"), page("b", ""));
    for text in [first.to_string(), serde_saphyr::to_string(&first).unwrap()] {
        let error = read(text).err().unwrap().to_string();
        assert!(error.contains("PodList lacks its last page"), "{error}");
    }
    for text in [format!("{first}{last}"), format!("{last}{first}")] {
        assert_eq!(read(text).unwrap().pods.len(), 2);
    }
}

#[test]
fn only_the_diagnostics_of_a_must_gather_may_be_empty() {
    for (name, is_read) in [
        ("etcd_info/alarm_list.json", true),
        ("monitoring/prometheus/rules.json", true),
        ("pods.json", false),
        ("namespaces/monitoring/core/pods.yaml", false),
        ("cluster-scoped-resources/core/nodes/a.yaml", false),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("image");
        fs::create_dir_all(root.join("cluster-scoped-resources")).unwrap();
        for (name, content) in [
            ("namespaces/shop/core/pods.yaml", yaml_text()),
            (name, String::new()),
        ] {
            fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
            fs::write(root.join(name), content).unwrap();
        }
        assert_eq!(
            Dump::read(&[directory.path().to_owned()]).is_ok(),
            is_read,
            "{name}"
        );
    }
}

#[test]
fn a_kind_in_the_wrong_case_is_named() {
    for (version, kind) in [("v1", "NODE"), ("policy/v1", "poddisruptionbudget")] {
        let object = json!({"apiVersion": version, "kind": kind});
        for value in [json!({"items": [object], "kind": "List"}), object] {
            for text in [value.to_string(), serde_saphyr::to_string(&value).unwrap()] {
                let fault = read(text.as_bytes()).err().unwrap().to_string();
                assert!(fault.contains(kind), "{fault}");
            }
        }
    }
    assert!(read(b"kind: service\n").unwrap().objects.is_empty());
}

#[test]
fn a_node_that_only_pods_refer_to_is_named() {
    let warning = |second: &str| {
        let objects = [("node-a", "Node"), ("node-b", second)].map(|(name, kind)| {
            let mut pod = pod(name);
            pod["spec"] = json!({"nodeName": name});
            format!(
                "{pod}{}",
                json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}})
            )
        });
        let dump = read(objects.concat().as_bytes()).unwrap();
        coverage::few_missing_nodes(&dump.objects, &dump.pods)
    };
    assert_eq!(warning("Node"), None);
    assert!(warning("Nod").unwrap().contains("node-b"));
}

#[tokio::test]
async fn a_dump_is_listed_page_by_page() {
    let services = ["a1", "b1", "b2", "b3", "c1"].map(|name| {
json!({"apiVersion": "v1", "kind": "Service", "metadata": {"namespace": name[..1], "name": name}})
});
    let dump = read(json!(services).to_string().as_bytes()).unwrap();
    let mut session = dump
        .open(None, SameCluster::default(), Timestamp::UNIX_EPOCH)
        .session;
    session.chunk_size = 2;
    for (namespace, expected) in [(None, "a1b1b2b3c1"), (Some("b"), "b1b2b3"), (Some("bb"), "")] {
        let found: Vec<k8s_openapi::api::core::v1::Service> = session.all(namespace).await.unwrap();
        let names: String = found.into_iter().filter_map(|one| one.metadata.name).collect();
        assert_eq!(names, expected);
    }
}

#[tokio::test]
async fn only_the_lease_of_drydocks_own_controller_sets_the_time_of_a_dump() {
    let lease = |namespace: &str, minute: u8| {
        let metadata =
            json!({"name": drydock_analysis::installation::liveness::CONTROLLER, "namespace": namespace});
        let spec = json!({"renewTime": format!("1970-01-01T00:0{minute}:00.000000Z")});
        json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata, "spec": spec})
    };
    let controller = |namespace: &str, moved_to: &str| {
        let metadata = json!({"name": "c", "namespace": namespace, "labels": {drydock_analysis::installation::components::NAME_LABEL: drydock_analysis::installation::liveness::CONTROLLER}});
        let container =
            json!({"name": "c", "args": [format!("--leader-elect-resource-namespace={moved_to}")]});
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [container]}, "status": {"phase": "Running"}})
    };
    let service = json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": drydock_machinery::names::API_SERVICE},
        "spec": {"service": {"namespace": "ops", "name": "server"}, "groupPriorityMinimum": 1, "versionPriority": 1},
    });
    for (mut objects, minute) in [
        (vec![], 1),
        (vec![service.clone()], 2),
        (vec![service.clone(), controller("ops", "moved")], 3),
        (vec![service, controller("shop", "shop")], 2),
    ] {
        objects.extend([
            lease("drydock-system", 1),
            lease("ops", 2),
            lease("moved", 3),
            lease("shop", 9),
        ]);
        let dump = read(json!(objects).to_string().as_bytes()).unwrap();
        let session = dump.open(None, SameCluster::default(), Timestamp::MAX).session;
        drop(session.discovery().await);
        let time = session.cluster_time(&drydock_machinery::clock::SystemClock);
        assert_eq!(time.as_second(), minute * 60);
    }
}

#[test]
fn stored_objects_without_a_kind_are_named_in_every_form() {
    let bare =
        json!({"metadata": {"name": "web", "namespace": "shop", "uid": "u"}, "spec": {"minAvailable": 1}});
    let with = |key: &str, value: &str| {
        let mut object = bare.clone();
        object[key] = json!(value);
        object
    };
    for value in [
        bare.clone(),
        with("apiVersion", "policy/v1"),
        with("kind", "PodDisruptionBudget"),
        json!([bare]),
        json!({"apiVersion": "v1", "items": [bare], "kind": "List"}),
        json!({"items": [bare], "kind": "Bundle"}),
        json!([{"items": [bare], "kind": "List"}]),
    ] {
        for text in [value.to_string(), serde_saphyr::to_string(&value).unwrap()] {
            let dump = read(text.as_bytes()).unwrap();
            assert_eq!(
                (dump.unidentified.join(" "), dump.foreign_documents),
                ("shop/web".to_owned(), 0),
                "{text}"
            );
        }
    }
    let slurped = json!([{"apiVersion": "policy/v1", "items": [bare], "kind": "PodDisruptionBudgetList"}]);
    for text in [slurped.to_string(), serde_saphyr::to_string(&slurped).unwrap()] {
        let dump = read(text.as_bytes()).unwrap();
        assert!(
            dump.unidentified.is_empty() && dump.objects.contains_key("poddisruptionbudgets"),
            "{text}"
        );
    }
}

#[test]
fn another_programs_document_is_skipped_and_counted_but_a_cut_list_is_not() {
    for text in [
        "items:\n- name: a\n  passed: true\n",
        "title: results\nitems:\n  - a\n  - kind: bug\ntotal: 2\n",
        "items:\n  a: 1\n",
        "items:\n",
        "base: &base {a: 1}\nitems:\n- &first {b: 2}\n- *first\n- <<: *base\n",
        "- &first a\n- *first\n",
        "items:\n- !Ref x\n",
        "apiVersion: v2\nname: shop\nversion: 1.0.0\n",
        r#"{"items": ["a", "b", {"c": 1}]}"#,
        r#"{"items": [{"c": 1}, 1, {"c": 2}, 2], "total": 4}"#,
        "[1, 2]",
    ] {
        let dump = read(text.as_bytes()).unwrap_or_else(|error| panic!("{text}: {error}"));
        assert_eq!(dump.foreign_documents, 1, "{text}");
    }
    for text in [
        "apiVersion: v1\nitems:\n",
        "items:\n- apiVersion: v1\n",
        "items:\n- metadata:\n    uid: u\n",
        "items:\n- a\nkind: Li",
    ] {
        assert!(
            matches!(read(text.as_bytes()), Err(DumpError::Truncated)),
            "{text}"
        );
    }
    assert!(read(b"items:\n- [a\n").is_err());
    for text in [json_text(), yaml_text(), list()["items"].to_string()] {
        assert_eq!(read(text.as_bytes()).unwrap().foreign_documents, 0);
    }
}

#[test]
fn a_pdb_inside_a_wrapper_is_named_unless_the_dump_has_it() {
    let metadata = json!({"name": "web", "namespace": "shop", "uid": "u"});
    let budget = json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": metadata});
    let event = json!({"type": "ADDED", "object": budget});
    for wrapper in [
        json!([event]),
        event,
        json!({"changed": false, "resources": [budget]}),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let write =
            |name: &str, value: &Value| fs::write(directory.path().join(name), value.to_string()).unwrap();
        let absent = || Dump::read(&[directory.path().to_owned()]).unwrap().unidentified;
        write("pods.json", &list());
        write("events.json", &wrapper);
        let file = directory.path().join("events.json");
        let expected = format!("a wrapper of poddisruptionbudgets shop/web in {}", file.display());
        assert_eq!(absent(), [expected], "{wrapper}");
        write("pdb.json", &budget);
        assert!(absent().is_empty(), "{wrapper}");
    }
}
