//! What a release stored is served as it served it. Its programs wrote the files of `tests/fixtures/VERSION`: never
//! regenerate them. Export 2 and the etcd values are encrypted. The files of 0.1.1 are from real nodes in mid-rollout,
//! and those of 0.2.0 from a drain that waits for hooks, beside a triggered rollout that waits for its gates.
//! Those of 0.4.0 are from simulated nodes: the history of two drains, and three drains by other programs under way.
//! Those of 0.5.0 are from real nodes: both stores of a migration during a maintenance, and a `kubectl drain` that began after it.
//! Those of 0.6.0 are from real nodes too: a `kubectl drain` in which a pinned database stays for a surge, and its history.
//! Those of 0.7.0 show the same on simulated nodes, for a database that is not pinned.
//! Those of 0.8.0 are from simulated nodes: a continuous rollout with a node that is done and one that has failed, and its history.
//! Those of 0.9.0 are from standalone mode: a cordon, and a continuous rollout whose node was deleted during its drain. That node
//! and its maintenance are from just before the deletion.
//! That of 0.10.0 is from a control plane without the bridge's webhook: the Lease of a leader whose self-test has failed.
//! Those of 0.11.0 are from a control plane too: the Lease of a leader whose self-test has no result, and a drain by hostname.
//! Those of 0.12.0 are from simulated nodes: a rollout with a node that is done, one failed, one acting and one pending; a drain by
//! the plugin that waits for a hook's Job; and drains from minimal manifests of both versions. The volume lacks its ballast file.
//! Those of 0.13.0 are from simulated nodes: a drain whose hook and interceptor have completed, a `kubectl drain` that only a PDB
//! blocks, another that waits for a hook without `onFailure`, and a Lease with a list of opt-ins. That volume has no ballast either.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drydock_client::evictionhook::{EvictionHook, FailurePolicy};
use drydock_client::evictionrequest::EvictionRequest;
use drydock_client::nodeagent::NODE_UID_ANNOTATION;
use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::noderollout::{MEMBER_UID_ANNOTATION, NodeRollout, Phase};
use drydock_drain::blocking::has_succeeded;
use drydock_drain::history::{History, HookResult, Outcome, WATERMARK_ANNOTATION, Watermark, WorkloadEffect};
use drydock_drain::maintenance::agent::Agent;
use drydock_drain::maintenance::maintenance_nodes::MaintenanceNodes;
use drydock_drain::maintenance::node_record;
use drydock_drain::maintenance::returned_nodes::returned_node;
use drydock_drain::node_drain::{Attempts, deadlines};
use drydock_drain::rollout::{RolloutNodeMetadata, RolloutPool, TriggerRecord, entries, holds_slot};
use drydock_drain::self_test::{BridgeFailure, BridgeUntested};
use drydock_drain::settings::Settings;
use drydock_drain::surge::{self, Detachment, MinReplicasRaise, deletion_cost};
use drydock_tests::clients::Protocol;
use drydock_tests::cluster::{Etcd, own_binaries};
use drydock_tests::objects::ROOT;
use drydock_tests::standalone::Standalone;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::process::Command;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures");

fn fixture<T: DeserializeOwned>(release: &str, file: &str) -> Result<T> {
    let bytes = std::fs::read(format!("{FIXTURES}/{release}/{file}"))?;
    Ok(serde_json::from_slice(&bytes)?)
}

fn encryption(release: &str) -> String {
    format!("--encryption-provider-config={FIXTURES}/{release}/encryption.yaml")
}

/// The objects of a list, or a single one, without the resource versions that an import changes.
fn comparable(objects: &Value) -> Vec<Value> {
    let mut objects = objects
        .as_array()
        .cloned()
        .unwrap_or_else(|| vec![objects.clone()]);
    for object in &mut objects {
        object["metadata"]["resourceVersion"] = Value::Null;
    }
    objects
}

async fn serves_the_objects(release: &str, flags: &[&str]) -> Result<Standalone> {
    let (key, mut flags) = (encryption(release), flags.to_vec());
    if std::fs::exists(format!("{FIXTURES}/{release}/encryption.yaml"))? {
        flags.push(&key);
    }
    let server = Standalone::start_with(&flags).await?;
    let caller = server.caller(Protocol::Http2)?;
    for (resource, objects) in fixture::<BTreeMap<String, Value>>(release, "objects.json")? {
        let list = caller.get(&format!("{ROOT}/{resource}")).await?.expect(200)?;
        assert_eq!(comparable(&list["items"]), comparable(&objects), "{release}");
    }
    Ok(server)
}

async fn etcd_of(release: &str, layout: u8) -> Result<Etcd> {
    let etcd = Etcd::start(1, &[Etcd::NO_FSYNC]).await?;
    for (key, value) in fixture::<BTreeMap<String, String>>(release, &format!("etcd-layout-{layout}.json"))? {
        etcd.etcdctl(&["put", &key], &STANDARD.decode(value)?).await?;
    }
    Ok(etcd)
}

async fn volume_of(release: &str) -> Result<tempfile::TempDir> {
    let directory = tempfile::tempdir()?;
    let output = Command::new("tar")
        .args([
            "--extract",
            &format!("--file={FIXTURES}/{release}/rocksdb.tar.gz"),
        ])
        .current_dir(&directory)
        .output()
        .await?;
    ensure!(output.status.success(), "{output:?}");
    Ok(directory)
}

#[tokio::test]
async fn exports_are_imported() -> Result<()> {
    for (release, format) in [("0.1.0", 1), ("0.1.0", 2), ("0.1.1", 2), ("0.2.0", 2)] {
        let directory = tempfile::tempdir()?;
        let data = directory.path().join("data").display().to_string();
        let output = Command::new(own_binaries().await?.join("drydock-apiserver"))
            .args(["storage", "import", "--data-dir", &data, &encryption(release)])
            .arg("--storage-any-file-system")
            .arg(format!("--from={FIXTURES}/{release}/format-{format}.export"))
            .output()
            .await?;
        ensure!(output.status.success(), "{output:?}");
        serves_the_objects(release, &["--data-dir", &data]).await?;
    }
    Ok(())
}

#[tokio::test]
async fn the_etcd_layout_is_served() -> Result<()> {
    for release in ["0.1.0", "0.1.1"] {
        let etcd = etcd_of(release, 1).await?;
        let flags = etcd.server_flags();
        serves_the_objects(release, &flags.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    }
    Ok(())
}

/// An upgrade between the steps of a migration repeats it with the new program.
#[tokio::test]
async fn a_migrated_store_is_recognized_and_served_above_its_old_versions() -> Result<()> {
    const OFFSET: u64 = 1_000_000_061;
    let (etcd, volume) = (etcd_of("0.5.0", 2).await?, volume_of("0.5.0").await?);
    let flags = etcd.server_flags();
    let output = Command::new(own_binaries().await?.join("drydock-apiserver"))
        .args(["storage", "migrate", &encryption("0.5.0"), "--data-dir"])
        .arg(volume.path())
        .arg("--storage-any-file-system")
        .args(&flags)
        .output()
        .await?;
    ensure!(
        String::from_utf8_lossy(&output.stdout).contains("alreadyMigrated"),
        "{output:?}"
    );
    let server = serves_the_objects("0.5.0", &flags.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    let caller = server.caller(Protocol::Http2)?;
    let drain = caller
        .get(&format!("{ROOT}/nodemaintenances/drain-n3"))
        .await?
        .expect(200)?;
    let version = drain["metadata"]["resourceVersion"]
        .as_str()
        .context("a version")?;
    ensure!(version.parse::<u64>()? > OFFSET, "{version}");
    Ok(())
}

/// The volume was copied while its server ran, so the newest writes are only in the write-ahead log.
#[tokio::test]
async fn the_volume_of_a_running_server_is_served() -> Result<()> {
    for release in ["0.1.1", "0.2.0", "0.12.0", "0.13.0"] {
        let directory = volume_of(release).await?;
        let data = directory.path().display().to_string();
        serves_the_objects(release, &["--data-dir", &data]).await?;
    }
    Ok(())
}

#[test]
fn surges_are_recognized_and_can_be_undone() -> Result<()> {
    let marks: Value = fixture("0.1.1", "marks.json")?;
    let metadata = |name: &str| serde_json::from_value::<ObjectMeta>(marks[name]["metadata"].clone());

    let pod = metadata("surgedPod")?;
    assert!(surge::has_detachment_metadata(&pod));
    let detachment = Detachment::of(&pod).context("the record of the surge")?;
    assert!(detachment.is_replacement(&metadata("replacementPod")?));
    let undone = surge::reattach(&pod, None);
    assert_eq!(
        undone["metadata"]["ownerReferences"][1]["uid"],
        marks["replacementPod"]["metadata"]["ownerReferences"][0]["uid"]
    );

    let undone = MinReplicasRaise::undo(&metadata("raisedAutoscaler")?, 2);
    assert_eq!(marks["raisedAutoscaler"]["spec"]["minReplicas"], 2);
    assert_eq!(undone["spec"], json!({"minReplicas": 1}));

    let restored = deletion_cost::restore(&metadata("loweredPod")?);
    assert_eq!(restored["metadata"]["annotations"][deletion_cost::COST], "7");
    Ok(())
}

#[test]
fn the_marks_of_rollouts_and_agents_on_nodes_are_read() -> Result<()> {
    let marks: Value = fixture("0.1.1", "marks.json")?;
    let rollout = marks["rolloutUid"].as_str().context("the rollout's UID")?;
    for (name, is_done) in [("doneNode", true), ("pendingNode", false)] {
        let node: Node = serde_json::from_value(marks[name].clone())?;
        assert_eq!(RolloutNodeMetadata::is_done(&node, rollout), is_done, "{name}");
        assert_eq!(RolloutNodeMetadata::of(&node).is_pending, !is_done, "{name}");
        assert!(Agent::of(&node, |namespace, _| namespace == "drydock-node-agent").is_some());
    }
    Ok(())
}

#[test]
fn the_trigger_of_a_node_is_read() -> Result<()> {
    let marks: Value = fixture("0.2.0", "marks.json")?;
    let rollout = marks["rolloutUid"].as_str().context("the rollout's UID")?;
    for (name, is_triggered) in [("triggeredNode", true), ("drainedNode", false)] {
        let node: Node = serde_json::from_value(marks[name].clone())?;
        assert_eq!(
            TriggerRecord::is_triggered(&node, rollout),
            is_triggered,
            "{name}"
        );
    }
    Ok(())
}

#[test]
fn the_history_of_release_0_4_is_read() -> Result<()> {
    let stored: ConfigMap = fixture("0.4.0", "history.json")?;
    let history = History::from_data(stored.data.as_ref())?;
    let [bridged, own] = history.drains.as_slice() else {
        anyhow::bail!("{history:?}");
    };
    assert_eq!(
        (&*bridged.node, &*bridged.drainer, bridged.pods),
        ("node-1", "kubectl", 5)
    );
    let tallies: Vec<_> = bridged.tallies.keys().copied().collect();
    assert_eq!(
        tallies,
        [
            WorkloadEffect::Replaced,
            WorkloadEffect::HandedOver,
            WorkloadEffect::Served
        ]
    );
    ensure!(own.maintenances.contains("replace-gpu") && history.gaps.len() == 2);
    let harms: Vec<_> = (bridged.harms.iter().chain(&own.harms))
        .map(|harm| {
            (
                harm.workload.to_string(),
                harm.effect,
                harm.pod_outcome.outcome,
                harm.pod_outcome.hook,
                harm.is_ongoing(),
            )
        })
        .collect();
    assert_eq!(
        harms,
        [
            (
                "shop/db".to_owned(),
                WorkloadEffect::Down,
                Outcome::NoInterceptors,
                HookResult::None,
                false
            ),
            (
                "shop/build".to_owned(),
                WorkloadEffect::Interrupted,
                Outcome::HookFailed,
                HookResult::Failed,
                false
            ),
            (
                "shop/model".to_owned(),
                WorkloadEffect::Down,
                Outcome::Strategy,
                HookResult::None,
                true
            ),
        ]
    );
    Ok(())
}

#[test]
fn the_history_of_release_0_5_is_read() -> Result<()> {
    let stored: ConfigMap = fixture("0.5.0", "history.json")?;
    let history = History::from_data(stored.data.as_ref())?;
    let drains: Vec<_> = (history.drains.iter())
        .map(|drain| (&*drain.node, &*drain.drainer, drain.pods, drain.is_unfinished))
        .collect();
    assert_eq!(
        drains,
        [
            ("n2", "kubectl", 4, false),
            ("n3", "drydock", 2, true),
            ("n2", "kubectl", 2, true)
        ]
    );
    let harms: Vec<_> = (history.drains[0].harms.iter())
        .map(|harm| (harm.workload.to_string(), harm.effect, harm.is_ongoing()))
        .collect();
    assert_eq!(
        harms,
        [
            ("shop/build".to_owned(), WorkloadEffect::Interrupted, false),
            ("shop/db".to_owned(), WorkloadEffect::Down, false)
        ]
    );
    assert_eq!(
        json!(history.inventory)["names"],
        json!(["shop/ledger", "shop/queue"])
    );
    Ok(())
}

#[test]
fn the_drains_that_release_0_5_left_keep_their_terms_and_their_surge() -> Result<()> {
    let (objects, marks): (Value, Value) =
        (fixture("0.5.0", "objects.json")?, fixture("0.5.0", "marks.json")?);
    let time = |minute: &str| format!("2026-12-31T03:{minute}Z").parse::<Timestamp>();
    let requests = objects["evictionrequests"].as_array().context("the requests")?;
    let bridged = Some(time("34:11")?);
    for (pod, deadline) in [
        ("ledger", bridged),
        ("search-8954c87f7-9vgmq", bridged),
        ("queue", None),
    ] {
        let request = requests
            .iter()
            .find(|one| one["spec"]["target"]["pod"]["name"] == pod);
        let request: EvictionRequest = serde_json::from_value(request.context(pod)?.clone())?;
        assert_eq!(deadlines::deadline(&request), deadline, "{pod}");
        assert_eq!(
            deadlines::has_retrying_caller(&request),
            deadline.is_some(),
            "{pod}"
        );
        assert!(
            deadlines::is_for_drain(&request) && !deadlines::caller_may_time_out(&request),
            "{pod}"
        );
    }

    let node: Node = serde_json::from_value(marks["nodes"][1].clone())?;
    assert_eq!(
        Attempts::all(&node, time("21:20")?)["admin"].since,
        time("20:12")?
    );
    let pod = |index: usize| serde_json::from_value::<ObjectMeta>(marks["pods"][index]["metadata"].clone());
    let detachment = Detachment::of(&pod(1)?).context("the record of the surge")?;
    assert!(detachment.is_replacement(&pod(2)?));
    Ok(())
}

#[test]
fn a_pod_that_leaves_last_under_releases_0_6_and_0_7_ends_the_surge_only_if_it_is_pinned() -> Result<()> {
    for (release, began, end, is_pinned) in [
        ("0.6.0", "2026-12-31T18:45:56Z", "2026-12-31T18:59:21Z", true),
        ("0.7.0", "2027-01-02T07:55:59Z", "2027-01-02T08:08:29Z", false),
    ] {
        let (objects, marks): (Value, Value) =
            (fixture(release, "objects.json")?, fixture(release, "marks.json")?);
        let requests: [EvictionRequest; 2] = serde_json::from_value(objects["evictionrequests"].clone())?;
        let [db, web] = requests.map(|one| deadlines::DrainDeadlines::of(&one).unwrap_or_default());
        let (began, end) = (began.parse()?, end.parse()?);
        assert_eq!((db.leaves_last_since, db.is_unpinned), (Some(began), !is_pinned));
        assert_eq!([db.deadline, web.deadline], [Some(end); 2]);
        assert_eq!(web.awaited_until, is_pinned.then_some(end), "{release}");

        let node: Node = serde_json::from_value(marks["nodes"][0].clone())?;
        assert_eq!(Attempts::all(&node, end)["admin"].since, began);
        let pod =
            |index: usize| serde_json::from_value::<ObjectMeta>(marks["pods"][index]["metadata"].clone());
        let detachment = Detachment::of(&pod(2)?).context("the record of the surge")?;
        assert!(detachment.is_replacement(&pod(1)?), "{release}");
    }
    Ok(())
}

#[test]
fn the_histories_of_releases_0_6_to_0_8_are_read() -> Result<()> {
    for release in ["0.6.0", "0.7.0", "0.8.0"] {
        let stored: ConfigMap = fixture(release, "history.json")?;
        let history = History::from_data(stored.data.as_ref())?;
        let harms: Vec<_> = (history.drains.iter().flat_map(|drain| &drain.harms))
            .map(|harm| (harm.workload.to_string(), harm.effect, harm.is_ongoing()))
            .collect();
        assert_eq!(
            harms,
            [("default/db".to_owned(), WorkloadEffect::Down, false)],
            "{release}"
        );
    }
    Ok(())
}

#[test]
fn the_continuous_rollout_of_release_0_8_keeps_its_done_and_its_failed_node() -> Result<()> {
    let (objects, marks): (Value, Value) =
        (fixture("0.8.0", "objects.json")?, fixture("0.8.0", "marks.json")?);
    let stored = &objects["noderollouts"][0];
    let rollout: NodeRollout = serde_json::from_value(stored.clone())?;
    assert_eq!(json!(rollout.status), stored["status"]);
    let nodes: [Node; 2] = serde_json::from_value(marks["nodes"].clone())?;
    let members = RolloutPool::of(&rollout, &nodes.each_ref()).members;
    let phases: Vec<_> = members.into_iter().map(|member| member.phase).collect();
    assert_eq!(phases, [Phase::Done, Phase::Failed]);
    ensure!(!entries(&rollout).iter().any(holds_slot));
    Ok(())
}

#[test]
fn the_maintenances_of_release_0_9_stay_bound_and_its_rollout_still_takes_the_replacement() -> Result<()> {
    let (objects, marks): (Value, Value) =
        (fixture("0.9.0", "objects.json")?, fixture("0.9.0", "marks.json")?);
    for (index, key) in [NODE_UID_ANNOTATION, MEMBER_UID_ANNOTATION]
        .into_iter()
        .enumerate()
    {
        let stored = &objects["nodemaintenances"][index];
        let maintenance: NodeMaintenance = serde_json::from_value(stored.clone())?;
        assert_eq!(json!(maintenance.spec), stored["spec"]);
        let node: Node = serde_json::from_value(marks["nodes"][index].clone())?;
        let annotations = maintenance.metadata.annotations.unwrap_or_default();
        assert_eq!(annotations.get(key), node.metadata.uid.as_ref(), "{key}");
    }

    let stored = &objects["noderollouts"][0];
    let rollout: NodeRollout = serde_json::from_value(stored.clone())?;
    assert_eq!(json!(rollout.status), stored["status"]);
    let [deleted] = entries(&rollout) else {
        anyhow::bail!("{rollout:?}");
    };
    ensure!(deleted.phase == Phase::Verifying && deleted.replacement_needs_action && holds_slot(deleted));
    Ok(())
}

#[test]
fn the_failed_self_test_that_release_0_10_noted_on_its_lease_is_read() -> Result<()> {
    let marks: Value = fixture("0.10.0", "marks.json")?;
    let lease: Lease = serde_json::from_value(marks["leases"][0].clone())?;
    let failure = BridgeFailure::of(&lease).context("the note of the Lease's holder")?;
    assert_eq!(failure.leader, "localhost_19665_8c98fc12");
    assert_eq!(failure.namespace, "default");
    assert_eq!(
        failure.since,
        "2027-01-04T15:54:54.0426793Z".parse::<Timestamp>()?
    );
    Ok(())
}

#[test]
fn the_self_test_without_a_result_that_release_0_11_noted_on_its_lease_is_read() -> Result<()> {
    let marks: Value = fixture("0.11.0", "marks.json")?;
    let lease: Lease = serde_json::from_value(marks["leases"][0].clone())?;
    let untested = BridgeUntested::of(&lease).context("the note of the Lease's holder")?;
    assert_eq!(untested.namespace, "absent");
    assert_eq!(untested.cause, r#"namespaces "absent" not found (404)"#);
    assert_eq!(BridgeFailure::of(&lease), None);
    Ok(())
}

#[test]
fn a_drain_of_release_0_11_keeps_its_node_and_leaves_out_the_next_one() -> Result<()> {
    let marks: Value = fixture("0.11.0", "marks.json")?;
    let maintenance: NodeMaintenance = serde_json::from_value(marks["nodemaintenances"][0].clone())?;
    let mut node: Node = serde_json::from_value(marks["nodes"][0].clone())?;
    let selection = MaintenanceNodes::of(&maintenance);
    ensure!(selection.contains(&node));
    node.metadata.creation_timestamp = serde_json::from_value(json!("2027-02-01T00:00:00Z"))?;
    ensure!(selection.leaves_out(&node));
    Ok(())
}

#[test]
fn the_drains_of_release_0_12_are_read_whole_and_keep_their_nodes() -> Result<()> {
    let (objects, marks): (Value, Value) = (
        fixture("0.12.0", "objects.json")?,
        fixture("0.12.0", "marks.json")?,
    );
    let nodes: Vec<Node> = serde_json::from_value(marks["nodes"].clone())?;
    let named = |name: &str| {
        nodes
            .iter()
            .find(|node| node.metadata.name.as_deref() == Some(name))
    };
    let stored: [Value; 5] = serde_json::from_value(objects["nodemaintenances"].clone())?;
    for stored in stored {
        let maintenance: NodeMaintenance = serde_json::from_value(stored.clone())?;
        assert_eq!(json!(maintenance.spec), stored["spec"]);
        assert_eq!(json!(maintenance.status), stored["status"]);
        let selection = MaintenanceNodes::of(&maintenance);
        let node = nodes.iter().find(|node| selection.contains(node));
        let record = node.and_then(node_record::record).context("the node's record")?;
        assert_eq!(record.names(), stored["metadata"]["name"]);
        assert_eq!(returned_node(&maintenance, named), None);
    }
    Ok(())
}

#[test]
fn the_history_of_release_0_12_and_its_watermark_are_read() -> Result<()> {
    let stored: ConfigMap = fixture("0.12.0", "history.json")?;
    let history = History::from_data(stored.data.as_ref())?;
    let harms: Vec<_> = (history.drains.iter().flat_map(|drain| &drain.harms))
        .map(|harm| (harm.workload.to_string(), harm.effect))
        .collect();
    assert_eq!(harms, [("shop/scratch".to_owned(), WorkloadEffect::Interrupted)]);
    let marks: Value = fixture("0.12.0", "marks.json")?;
    let text = marks["leases"][1]["metadata"]["annotations"][WATERMARK_ANNOTATION].as_str();
    let watermark: Watermark = serde_json::from_str(text.context("a watermark")?)?;
    assert_eq!(Some(watermark.resource_version), stored.metadata.resource_version);
    Ok(())
}

#[test]
fn the_steps_that_release_0_13_completed_have_succeeded_and_its_hooks_keep_their_words() -> Result<()> {
    let objects: Value = fixture("0.13.0", "objects.json")?;
    let requests: [EvictionRequest; 3] = serde_json::from_value(objects["evictionrequests"].clone())?;
    let steps = ["backup.example.com", "saved.hook.drydock", "legacy.hook.drydock"];
    let successes: Vec<_> = requests
        .iter()
        .zip(steps)
        .map(|(request, step)| has_succeeded(request, step))
        .collect();
    assert_eq!(successes, [true, true, false]);
    let hooks: [EvictionHook; 2] = serde_json::from_value(objects["evictionhooks"].clone())?;
    assert_eq!(
        hooks.map(|hook| hook.spec.effective_failure_policy()),
        [FailurePolicy::Retry, FailurePolicy::Block]
    );
    Ok(())
}

#[test]
fn the_opt_ins_the_blocked_drain_and_the_history_of_release_0_13_are_read() -> Result<()> {
    let marks: Value = fixture("0.13.0", "marks.json")?;
    let lease: Lease = serde_json::from_value(marks["leases"][0].clone())?;
    let settings = Settings::published(&lease.metadata).context("the settings")?;
    assert_eq!(settings.listed().entries(), ["shop/web", "team-*/*"]);

    let node: Node = serde_json::from_value(marks["nodes"][1].clone())?;
    let attempts = &Attempts::all(&node, "2027-01-10T07:54:00Z".parse()?)["admin"];
    assert_eq!(attempts.since, "2027-01-10T07:53:01Z".parse::<Timestamp>()?);
    assert_eq!(json!(attempts.pod), marks["pods"][0]["metadata"]["uid"]);

    let stored: ConfigMap = fixture("0.13.0", "history.json")?;
    let history = History::from_data(stored.data.as_ref())?;
    let drains: Vec<_> = history
        .drains
        .iter()
        .map(|drain| (&*drain.drainer, drain.is_unfinished))
        .collect();
    assert_eq!(drains, [("drydock", true), ("kubectl", true), ("kubectl", true)]);
    let text = marks["leases"][1]["metadata"]["annotations"][WATERMARK_ANNOTATION].as_str();
    let watermark: Watermark = serde_json::from_str(text.context("a watermark")?)?;
    assert_eq!(Some(watermark.resource_version), stored.metadata.resource_version);
    Ok(())
}
