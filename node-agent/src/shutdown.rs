//! Delays a shutdown of the machine until a maintenance has drained the node, and tidies up after the boot.

use std::time::Duration;

use drydock_client::nodeagent::{SHUTDOWN_ANNOTATION, SHUTDOWN_CONDITION};
use drydock_client::nodemaintenance::{DRAINED, Escalation, NodeMaintenance, NodeMaintenanceSpec, Stage};
use drydock_client::noderollout::MaintenanceTemplate;
use drydock_drain::maintenance::agent::NODE_UID_ANNOTATION;
use drydock_drain::nodes::node_conditions::{REASON, find, is_ours};
use drydock_drain::placement::is_node_ready;
use drydock_machinery::object_meta::generate_name;
use drydock_machinery::rollout::child_spec;
use futures_util::FutureExt;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::ResourceExt;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use crate::agent::Agent;
use crate::error::{Error, call, found};
use crate::logind::Logind;
use crate::record::Record;

const NAME_PREFIX: &str = "shutdown-";
/// Below this, a pod with the default grace period cannot end in time.
const USEFUL_DELAY: Duration = Duration::from_mins(1);
/// Before this version, root's `reboot`, `poweroff` and `shutdown now` bypass logind.
const SYSTEMD_WITHOUT_BYPASS: u32 = 251;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long a shutdown may go without the API. Drydock's own server may be moving off this node.
const MAX_OUTAGE: Duration = Duration::from_secs(30);
/// How much later than a maintenance's status the node's record may say that the node is drained. The controller repeats a write
/// to the Node after a conflict, and the agent's watch lags.
const RECORD_LAG: Duration = Duration::from_secs(2);
const TTL_SECONDS: i32 = 24 * 3600;

/// Runs until logind stops responding.
pub(crate) async fn run(agent: &Agent, logind: &impl Logind, completes_after_boot: bool) -> Result<!, Error> {
    let mut completion = Completion {
        after_boot: completes_after_boot,
        after_cancellation: false,
    };
    loop {
        logind.until_shutting_down(false).await?;
        let inhibitor = logind.inhibit().await?;
        let delay = logind.max_delay().await?;
        if let Err(error) = warn_about_setup(logind, delay).await {
            tracing::warn!("{error}");
        }
        tokio::select! {
            result = logind.until_shutting_down(true) => result?,
            never = keep_tidy(agent, completion) => match never {},
        }
        let delay = logind.max_delay().await.unwrap_or(delay);
        match timeout(delay, drain(agent, delay)).await {
            Ok(Ok(outcome)) => tracing::info!("the shutdown continues: {outcome}"),
            Ok(Err(error)) => tracing::warn!("the shutdown continues: {error}"),
            Err(_) => tracing::warn!("the shutdown continues: InhibitDelayMaxSec has passed"),
        }
        drop(inhibitor);
        completion.after_cancellation = true;
    }
}

async fn warn_about_setup(logind: &impl Logind, delay: Duration) -> Result<(), Error> {
    let seconds = delay.as_secs();
    if delay < USEFUL_DELAY {
        tracing::warn!(
            "logind delays a shutdown by only {seconds} s: raise InhibitDelayMaxSec in logind.conf"
        );
    } else {
        tracing::info!("a shutdown waits up to {seconds} s for the drain");
    }
    if logind.inhibitors().await?.iter().any(|one| one.who == "kubelet") {
        tracing::warn!(
            "the kubelet's graceful node shutdown is on too, and ends pods without their interceptors: \
             unset shutdownGracePeriod and shutdownGracePeriodByPodPriority"
        );
    }
    if let Some(version @ ..SYSTEMD_WITHOUT_BYPASS) = logind.systemd_version().await? {
        tracing::warn!(
            "with systemd {version}, the commands reboot, poweroff and 'shutdown now' bypass logind, and the node is \
             not drained: use systemctl reboot or systemctl poweroff"
        );
    }
    Ok(())
}

/// Returns why the shutdown need not wait any longer.
async fn drain(agent: &Agent, delay: Duration) -> Result<&'static str, Error> {
    let began = Instant::now();
    // A second maintenance would keep the node out of service after the first one is completed.
    let record = agent.record().unwrap_or_default();
    let rebooting_for = agent.rebooting_for.borrow().clone();
    if record
        .drainers()
        .any(|one| Some(&one.uid) == rebooting_for.as_ref())
    {
        return Ok("it is the reboot of a rollout");
    }
    if record.drainers().next().is_some() {
        // Scripts and rollouts shut a node down as soon as its maintenance says Drained.
        timeout(RECORD_LAG, agent.until_record(Record::is_drained))
            .await
            .ok();
    }
    if agent
        .record()
        .is_some_and(|record| record.is_drained() && !record.is_selective())
    {
        return Ok("the node was drained before");
    }
    let maintenances = agent.maintenances();
    let left = delay.saturating_sub(Duration::from_secs(began.elapsed().as_secs()));
    let (created, announced) = tokio::join!(create(agent, left), write_condition(agent, condition()));
    if let Err(error) = announced {
        tracing::warn!("{error}");
    }
    let name = created?;
    tracing::info!(maintenance = name, "draining for a shutdown");
    let mut last_contact = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        match call("read the NodeMaintenance", maintenances.get(&name).map(found)).await {
            Ok(Some(one)) if is_drained(&one) => return Ok("the node is drained"),
            Ok(Some(one)) if one.spec.stage == Stage::Drain => last_contact = Instant::now(),
            Ok(_) => return Ok("the maintenance was ended"),
            Err(error) if last_contact.elapsed() >= MAX_OUTAGE => return Err(error),
            Err(_) => {}
        }
    }
}

/// Creates the maintenance, and returns its name. Every attempt has the same name, so one whose outcome is unknown may be repeated.
async fn create(agent: &Agent, delay: Duration) -> Result<String, Error> {
    let (nodes, maintenances, options) = (agent.nodes(), agent.maintenances(), PostParams::default());
    let began = Instant::now();
    let node = match agent.node() {
        Some(node) => node,
        None => through_outage(began, || call("read the Node", nodes.get(&agent.node_name)))
            .await?
            .into(),
    };
    let wanted = maintenance(&node, &agent.boot_id, delay);
    let create = || call("create a NodeMaintenance", maintenances.create(&options, &wanted));
    match through_outage(began, create).await {
        Err(Error::Refused(_, _, 409)) => Ok(wanted.name_any()),
        created => Ok(created?.name_any()),
    }
}

/// Repeats a call while the API is unavailable, until [`MAX_OUTAGE`] after `began`.
async fn through_outage<T, F>(began: Instant, call: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    loop {
        match call().await {
            Err(Error::Api(..)) if began.elapsed() < MAX_OUTAGE => sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}

fn is_drained(maintenance: &NodeMaintenance) -> bool {
    let mut conditions = maintenance.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|one| one.type_ == DRAINED && one.status == "True")
}

/// Interceptors and PDBs get the first half of the delay, and the pods that they held the second to terminate.
///
/// The machine may never boot again, and another may get its name, so the maintenance is bound to the Node's UID.
fn maintenance(node: &Node, boot_id: &str, delay: Duration) -> NodeMaintenance {
    let part = |divisor: u64| {
        Some(
            i32::try_from(delay.as_secs() / divisor)
                .unwrap_or(i32::MAX)
                .max(1),
        )
    };
    let name = node.name_any();
    let host = name.split('.').next().unwrap_or_default();
    let annotations = [
        (SHUTDOWN_ANNOTATION.to_owned(), boot_id.to_owned()),
        (NODE_UID_ANNOTATION.to_owned(), node.uid().unwrap_or_default()),
    ];
    NodeMaintenance {
        metadata: ObjectMeta {
            name: Some(generate_name(
                &format!("{NAME_PREFIX}{host:.47}-"),
                &mut fastrand::Rng::new(),
            )),
            annotations: Some(annotations.into()),
            ..ObjectMeta::default()
        },
        spec: NodeMaintenanceSpec {
            node_selector: child_spec(&MaintenanceTemplate::default(), &name).node_selector,
            stage: Stage::Drain,
            reason: "The node is shutting down".to_owned(),
            escalation: Some(Escalation {
                skip_interceptors_after_seconds: part(2),
                ignore_budgets_after_seconds: part(2),
                ignore_terminating_after_seconds: part(10),
            }),
            ttl_seconds_after_complete: Some(TTL_SECONDS),
            ..NodeMaintenanceSpec::default().evicting_every_pod()
        },
        status: None,
    }
}

#[expect(clippy::disallowed_methods, reason = "nothing is decided by this time")]
fn condition() -> Value {
    json!({
        "type": SHUTDOWN_CONDITION, "status": "True", "reason": REASON,
        "message": "The node agent delays a shutdown until the node is drained.",
        "lastTransitionTime": Time(Timestamp::now()),
    })
}

async fn write_condition(agent: &Agent, condition: Value) -> Result<(), Error> {
    let (nodes, options) = (agent.nodes(), PatchParams::default());
    let patch = Patch::Strategic(json!({"status": {"conditions": [condition]}}));
    let write = nodes.patch_status(&agent.node_name, &options, &patch);
    call("write the Node's condition", write).await.map(drop)
}

/// Which maintenances of shutdowns the agent completes while the machine is not shutting down.
#[derive(Debug, Clone, Copy)]
struct Completion {
    after_boot: bool,
    /// Set once this process has seen a shutdown that did not happen.
    after_cancellation: bool,
}

impl Completion {
    fn applies(self, maintenance: &NodeMaintenance, node: &Node, boot_id: &str) -> bool {
        // A Ready condition counts only if the kubelet of this boot has reported it.
        let mut info = node.status.iter().flat_map(|status| &status.node_info);
        let is_back = is_node_ready(node) && info.any(|info| info.boot_id == boot_id);
        // A soft reboot keeps the boot ID. The shutdown is over all the same, or logind would still report it.
        let is_over =
            |id: &String| (self.after_boot && is_back) || (self.after_cancellation && id == boot_id);
        maintenance.spec.stage == Stage::Drain
            && maintenance
                .annotations()
                .get(SHUTDOWN_ANNOTATION)
                .is_some_and(is_over)
    }
}

async fn keep_tidy(agent: &Agent, completion: Completion) -> ! {
    let mut nodes = agent.node.subscribe();
    loop {
        if let Err(error) = tidy(agent, completion).await {
            tracing::warn!("{error}");
            sleep(RETRY_DELAY).await;
        } else {
            nodes.changed().await.ok();
        }
    }
}

async fn tidy(agent: &Agent, completion: Completion) -> Result<(), Error> {
    let Some((node, record)) = agent.node().zip(agent.record()) else {
        return Ok(());
    };
    if find(&node, SHUTDOWN_CONDITION).is_some_and(is_ours) {
        write_condition(agent, json!({"type": SHUTDOWN_CONDITION, "$patch": "delete"})).await?;
    }
    let (maintenances, options) = (agent.maintenances(), PatchParams::default());
    for holder in record.drainers().filter(|one| one.name.starts_with(NAME_PREFIX)) {
        let read = call(
            "read the NodeMaintenance",
            maintenances.get(&holder.name).map(found),
        );
        if read
            .await?
            .is_some_and(|one| completion.applies(&one, &node, &agent.boot_id))
        {
            let patch =
                Patch::Merge(json!({"metadata": {"uid": holder.uid}, "spec": {"stage": Stage::Complete}}));
            call(
                "complete the NodeMaintenance",
                maintenances.patch(&holder.name, &options, &patch),
            )
            .await?;
            tracing::info!(maintenance = holder.name, "completed");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{self, BOOT_ID, FakeApi, FakeLogind, node, object, settle};

    const STORED: &str = "nodemaintenances/shutdown-n1-abcde";
    const CREATE: &str = "POST nodemaintenances";

    fn stored(boot_id: &str, drained: &str) -> Value {
        json!({
            "metadata": {"name": "shutdown-n1-abcde", "annotations": {SHUTDOWN_ANNOTATION: boot_id}},
            "spec": {"stage": "Drain"},
            "status": {"conditions": [{"type": DRAINED, "status": drained, "lastTransitionTime": "2026-01-01T00:00:00Z"}]},
        })
    }

    fn cluster(record: &Value) -> FakeApi {
        let draining = stored(BOOT_ID, "False");
        FakeApi::with(&json!({"nodes/n1": node(record), "nodemaintenances": draining, STORED: draining}))
    }

    /// Begins a shutdown, which may take 10 minutes, and runs the steps beside the agent.
    async fn during_shutdown(agent: &Agent, steps: impl AsyncFnOnce(&FakeLogind)) {
        let logind = FakeLogind::default();
        let steps = async {
            settle(1).await;
            assert!(logind.is_inhibited());
            logind.is_shutting_down.send_replace(true);
            settle(2).await;
            steps(&logind).await;
        };
        tokio::select! {
            result = Box::pin(run(agent, &logind, false)) => panic!("{result:?}"),
            () = steps => {}
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_shutdown_waits_until_the_node_is_drained() {
        let api = cluster(&json!({}));
        during_shutdown(&api.agent(), async |logind| {
            settle(100).await;
            assert!(logind.is_inhibited());
            assert_eq!(
                api.bodies(CREATE)[0]["spec"]["escalation"]["skipInterceptorsAfterSeconds"],
                300
            );
            let announced = &api.bodies("PATCH nodes/n1/status")[0];
            assert_eq!(announced["status"]["conditions"][0]["type"], SHUTDOWN_CONDITION);
            api.put(STORED, stored(BOOT_ID, "True"));
            settle(2).await;
            assert!(!logind.is_inhibited());
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn the_maintenance_is_bound_to_the_node_also_before_the_watch_has_delivered_it() {
        for is_watched in [true, false] {
            let api = cluster(&json!({}));
            let agent = api.agent();
            if !is_watched {
                agent.node.send_replace(None);
            }
            during_shutdown(&agent, async |_| {}).await;
            assert_eq!(
                api.bodies(CREATE)[0]["metadata"]["annotations"][NODE_UID_ANNOTATION],
                "n1-uid"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_agent_that_restarts_during_a_shutdown_completes_nothing() {
        let mut node = node(&json!({"maintenances": [{"name": "shutdown-n1-abcde", "stage": "Drain"}]}));
        node["status"] =
            json!({"nodeInfo": {"bootID": BOOT_ID}, "conditions": [{"type": "Ready", "status": "True"}]});
        let api = FakeApi::with(&json!({"nodes/n1": node, STORED: stored(BOOT_ID, "False")}));
        for is_shutting_down in [true, false] {
            let logind = FakeLogind::default();
            logind.is_shutting_down.send_replace(is_shutting_down);
            timeout(USEFUL_DELAY, Box::pin(run(&api.agent(), &logind, true)))
                .await
                .unwrap_err();
            assert_eq!(
                api.bodies(&format!("PATCH {STORED}")).is_empty(),
                is_shutting_down
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_shutdown_does_not_wait_for_an_unreachable_api() {
        let api = cluster(&json!({}));
        during_shutdown(&api.agent(), async |logind| {
            api.set_down(true);
            settle(10).await;
            assert!(logind.is_inhibited(), "the server may be moving");
            settle(MAX_OUTAGE.as_secs()).await;
            assert!(!logind.is_inhibited());
        })
        .await;
        during_shutdown(&api.agent(), async |logind| {
            assert!(logind.is_inhibited(), "the create is repeated");
            settle(MAX_OUTAGE.as_secs()).await;
            assert!(!logind.is_inhibited());
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_create_is_repeated_under_one_name_until_it_is_known_to_exist() {
        let api = cluster(&json!({}));
        api.fail_creates(&[429, 504, 500, 500, 409]);
        during_shutdown(&api.agent(), async |logind| {
            let name = api.bodies(CREATE)[0]["metadata"]["name"].clone();
            let path = format!("nodemaintenances/{}", name.as_str().unwrap());
            api.put(&path, stored(BOOT_ID, "False"));
            settle(100).await;
            assert!(logind.is_inhibited());
            let creates = api.bodies(CREATE);
            assert!(creates.len() == 5 && creates.iter().all(|one| one["metadata"]["name"] == name));
            api.put(&path, stored(BOOT_ID, "True"));
            settle(2).await;
            assert!(!logind.is_inhibited());
        })
        .await;
        api.fail_creates(&[403]);
        during_shutdown(&api.agent(), async |logind| assert!(!logind.is_inhibited())).await;
        let creates = api.bodies(CREATE);
        assert_ne!(creates[5]["metadata"]["name"], creates[0]["metadata"]["name"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_is_drained_or_reboots_for_a_rollout_gets_no_second_maintenance() {
        for (is_selective, is_own_reboot, creates) in
            [(false, false, false), (true, true, false), (true, false, true)]
        {
            let mut record = fixtures::drain(DRAINED, &json!([]));
            record["isSelective"] = json!(is_selective);
            let api = cluster(&record);
            let agent = api.agent();
            agent
                .rebooting_for
                .send_replace(is_own_reboot.then(|| "m-uid".to_owned()));
            during_shutdown(&agent, async |logind| assert_eq!(logind.is_inhibited(), creates)).await;
            assert_eq!(api.bodies(CREATE).len(), usize::from(creates));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_whose_record_says_drained_just_after_the_shutdown_began_gets_no_second_maintenance() {
        for (lag, creates) in [(1, 0), (10, 1)] {
            let api = cluster(&fixtures::drain("Draining", &json!([])));
            let (agent, logind) = (api.agent(), FakeLogind::default());
            let steps = async {
                settle(1).await;
                logind.is_shutting_down.send_replace(true);
                settle(lag).await;
                let drained: Node = object(node(&fixtures::drain(DRAINED, &json!([]))));
                agent.node.send_replace(Some(drained.into()));
                settle(10).await;
            };
            tokio::select! {
                result = Box::pin(run(&agent, &logind, false)) => panic!("{result:?}"),
                () = steps => {}
            }
            assert_eq!(api.bodies(CREATE).len(), creates);
            for created in api.bodies(CREATE) {
                let escalation = &created["spec"]["escalation"];
                assert_eq!(
                    escalation["ignoreBudgetsAfterSeconds"], 299,
                    "half of what is left"
                );
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_shutdown_that_does_not_happen_is_undone() {
        let api = cluster(&json!({"maintenances": [{"name": "shutdown-n1-abcde", "stage": "Drain"}]}));
        api.put(STORED, stored(BOOT_ID, "True"));
        let completions = || api.bodies(&format!("PATCH {STORED}"));
        during_shutdown(&api.agent(), async |logind| {
            settle(RECORD_LAG.as_secs()).await;
            assert!(completions().is_empty() && !logind.is_inhibited());
            logind.is_shutting_down.send_replace(false);
            settle(1).await;
            assert_eq!(completions()[0]["spec"]["stage"], "Complete");
            assert!(logind.is_inhibited());
        })
        .await;
    }

    #[test]
    fn after_the_boot_only_the_switch_and_a_ready_node_complete_the_maintenance() {
        let applies = |after_boot, maintenance: Value, reported: &str, ready: &str| {
            let node = object(json!({"status": {
                "nodeInfo": {"bootID": reported}, "conditions": [{"type": "Ready", "status": ready}],
            }}));
            let completion = Completion {
                after_boot,
                after_cancellation: false,
            };
            completion.applies(&object(maintenance), &node, BOOT_ID)
        };
        let earlier = || stored("earlier", "True");
        assert!(applies(true, earlier(), BOOT_ID, "True"));
        assert!(!applies(false, earlier(), BOOT_ID, "True"));
        assert!(!applies(true, earlier(), "earlier", "True"));
        assert!(!applies(true, earlier(), BOOT_ID, "False"));
        let before_soft_reboot = || stored(BOOT_ID, "True");
        assert!(applies(true, before_soft_reboot(), BOOT_ID, "True"));
        assert!(!applies(false, before_soft_reboot(), BOOT_ID, "True"));
        assert!(!applies(true, before_soft_reboot(), BOOT_ID, "False"));
        assert!(!applies(
            true,
            json!({"spec": {"stage": "Drain"}}),
            BOOT_ID,
            "True"
        ));
    }

    #[test]
    fn any_delay_and_node_name_give_a_valid_maintenance() {
        for (delay, seconds) in [(Duration::ZERO, 1), (Duration::from_micros(u64::MAX), i32::MAX)] {
            let node = object(json!({"metadata": {"name": format!("{}.example.com", "n".repeat(63))}}));
            let one = maintenance(&node, BOOT_ID, delay);
            assert_eq!(
                one.spec.escalation.unwrap().ignore_budgets_after_seconds,
                Some(seconds)
            );
            assert_eq!(one.metadata.name.unwrap().len(), 62);
        }
    }
}
