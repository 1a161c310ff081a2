//! Reboots the node when a rollout has drained it for that, and no inhibitor blocks it.

use std::future::pending;
use std::time::Duration;

use drydock_client::nodemaintenance::{NodeMaintenance, RESTORED_ANNOTATION, Stage};
use drydock_client::noderollout::{NAME_LABEL, NodeRollout, Phase, REBOOT_ANNOTATION, UID_LABEL};
use drydock_connect::objects::Api;
use drydock_drain::nodes::is_cordoned;
use futures_util::StreamExt;
use futures_util::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use kube::runtime::WatchStreamExt;

use crate::agent::{Agent, by_name};
use crate::error::{Error, call};
use crate::inhibitors::{blocker, printable};
use crate::logind::Logind;
use crate::record::{Holder, Record};

const INHIBITOR_INTERVAL: Duration = Duration::from_secs(2);
const FIRST_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_mins(1);

/// Runs until logind stops responding.
pub(crate) async fn run(agent: &Agent, logind: &impl Logind) -> Result<!, Error> {
    let responds = async {
        loop {
            logind.until_shutting_down(true).await?;
            logind.until_shutting_down(false).await?;
        }
    };
    tokio::select! {
        result = responds => result,
        result = publish_inhibitors(agent, logind) => result,
        never = follow_drains(agent, logind) => match never {},
    }
}

/// Also runs before any drain, so that a rollout leaves a node in service while it could not be rebooted.
async fn publish_inhibitors(agent: &Agent, logind: &impl Logind) -> Result<!, Error> {
    loop {
        check_inhibitors(agent, logind).await?;
        tokio::time::sleep(INHIBITOR_INTERVAL).await;
    }
}

async fn check_inhibitors(agent: &Agent, logind: &impl Logind) -> Result<Option<String>, Error> {
    let blocker = blocker(&logind.inhibitors().await?);
    agent.publish(|offer| &mut offer.inhibitor, blocker.clone());
    Ok(blocker)
}

async fn follow_drains(agent: &Agent, logind: &impl Logind) -> ! {
    let drained_by = |record: &Record| -> Vec<Holder> {
        record
            .drainers()
            .filter(|_| record.is_drained())
            .cloned()
            .collect()
    };
    loop {
        agent.publish(|offer| &mut offer.rejection, None);
        let holders = agent.record().as_ref().map_or_default(drained_by);
        let follow_all = async {
            join_all(holders.iter().map(|one| follow(agent, logind, &one.name))).await;
            pending::<()>().await;
        };
        tokio::select! {
            () = agent.until_record(|record| drained_by(record) != holders) => {}
            () = follow_all => {}
        }
    }
}

/// Waits until the maintenance asks for the end of this boot, and tries until that is done or no longer asked for.
async fn follow(agent: &Agent, logind: &impl Logind, name: &str) {
    let api = Api::<NodeMaintenance>::all(agent.watches.clone());
    let mut versions = api
        .watcher(by_name(name).labels(UID_LABEL))
        .applied_objects()
        .boxed();
    while let Some(version) = versions.next().await {
        match version {
            Ok(child) if asks(&child, &agent.boot_id) => reboot(agent, logind, name).await,
            Ok(_) => {}
            Err(error) => tracing::warn!(maintenance = name, %error, "the watch failed; retrying"),
        }
    }
}

/// Tries until logind has accepted the reboot, or the maintenance no longer asks for it.
async fn reboot(agent: &Agent, logind: &impl Logind, name: &str) {
    let mut backoff = FIRST_BACKOFF;
    loop {
        let error = attempt(agent, logind, name).await.err();
        let rejection = error.as_ref().filter(|error| matches!(error, Error::Rejected(_)));
        agent.publish(|offer| &mut offer.rejection, rejection.map(Error::to_string));
        match error {
            None => return,
            Some(Error::Inhibited(blocker)) => {
                tracing::info!(maintenance = name, "the reboot waits for the {blocker}");
                let mut offers = agent.offer.subscribe();
                offers.wait_for(|offer| offer.inhibitor.is_none()).await.ok();
            }
            Some(error) => {
                tracing::warn!(maintenance = name, %error, "not rebooting");
                tokio::time::sleep(backoff).await;
                backoff = MAX_BACKOFF.min(backoff * 2);
            }
        }
    }
}

/// Decides from objects that were just read: a watch may be behind, and a reboot cannot be undone.
async fn attempt(agent: &Agent, logind: &impl Logind, name: &str) -> Result<(), Error> {
    let child = call("read the NodeMaintenance", agent.maintenances().get(name)).await?;
    let was_asked = *agent.rebooting_for.borrow() == child.metadata.uid;
    // logind remembers the request of an agent that has restarted since.
    if !asks(&child, &agent.boot_id) || was_asked || logind.is_shutting_down().await? {
        return Ok(());
    }
    let owner = child.labels().get(NAME_LABEL);
    let owner = owner.ok_or(Error::Unconfirmed("the maintenance names no rollout"))?;
    let rollouts: Api<NodeRollout> = Api::all(agent.client.clone());
    let rollout = call("read the NodeRollout", rollouts.get(owner)).await?;
    let node = call("read the Node", agent.nodes().get(&agent.node_name)).await?;
    verify(&node, &agent.boot_id, &child, &rollout).map_err(Error::Unconfirmed)?;
    if let Some(blocker) = check_inhibitors(agent, logind).await? {
        return Err(Error::Inhibited(blocker));
    }
    tracing::info!(rollout = owner, maintenance = name, "rebooting");
    agent.rebooting_for.send_replace(child.uid());
    logind.reboot().await.map_err(|error| {
        agent.rebooting_for.send_replace(None);
        match error {
            Error::Logind(_, cause) => Error::Rejected(printable(&cause)),
            other => other,
        }
    })
}

fn asks(child: &NodeMaintenance, boot_id: &str) -> bool {
    child
        .annotations()
        .get(REBOOT_ANNOTATION)
        .is_some_and(|id| id == boot_id)
}

/// Whether the rollout itself wants this boot of this node to end, and the node is drained for it.
fn verify(
    node: &Node,
    boot_id: &str,
    child: &NodeMaintenance,
    rollout: &NodeRollout,
) -> Result<(), &'static str> {
    let require = |holds: bool, otherwise| holds.then_some(()).ok_or(otherwise);
    require(
        child.labels().get(UID_LABEL) == rollout.metadata.uid.as_ref(),
        "the maintenance belongs to another rollout",
    )?;
    require(
        rollout.spec.action.reboot.is_some(),
        "the rollout's action is not reboot",
    )?;
    require(
        !rollout.annotations().contains_key(RESTORED_ANNOTATION),
        "the rollout was restored from a backup",
    )?;
    require(
        rollout.metadata.deletion_timestamp.is_none(),
        "the rollout is canceled",
    )?;
    let mut entries = rollout.status.iter().flat_map(|status| &status.nodes);
    require(
        entries.any(|entry| {
            Some(&entry.uid) == node.metadata.uid.as_ref()
                && entry.phase == Phase::Acting
                && entry.maintenance == child.name_any()
                && entry.boot_id == boot_id
        }),
        "the rollout is not acting on this boot of this node",
    )?;
    require(
        child.spec.stage == Stage::Drain && child.metadata.deletion_timestamp.is_none(),
        "the maintenance has ended",
    )?;
    let is_cordoned = is_cordoned(node);
    let uid = child.uid().unwrap_or_default();
    require(
        is_cordoned && Record::of(node).is_some_and(|record| record.is_drained_by(&uid)),
        "the node is not drained",
    )
}

#[cfg(test)]
mod tests {
    use drydock_client::nodemaintenance::STATUS_ANNOTATION;
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{BOOT_ID, FakeApi, FakeLogind, drain, node, settle};
    use crate::inhibitors::Inhibitor;

    /// A cluster that wants the reboot, by resource.
    fn objects() -> Value {
        json!({
            "nodes/n1": node(&drain("Drained", &json!([]))),
            "nodemaintenances/m": {
                "metadata": {
                    "name": "m", "uid": "m-uid", "labels": {NAME_LABEL: "r", UID_LABEL: "r-uid"},
                    "annotations": {REBOOT_ANNOTATION: BOOT_ID},
                },
                "spec": {"stage": "Drain"},
            },
            "noderollouts/r": {
                "metadata": {"name": "r", "uid": "r-uid"},
                "spec": {"action": {"reboot": {}}},
                "status": {"nodes": [
                    {"name": "n1", "uid": "n1-uid", "phase": "Acting", "maintenance": "m", "bootID": BOOT_ID},
                ]},
            },
        })
    }

    #[tokio::test]
    async fn a_node_reboots_once_also_if_the_agent_restarts() {
        let (api, logind) = (FakeApi::with(&objects()), FakeLogind::default());
        let agent = api.agent();
        attempt(&agent, &logind, "m").await.unwrap();
        attempt(&api.agent(), &logind, "m").await.unwrap();
        logind.is_shutting_down.send_replace(false);
        attempt(&agent, &logind, "m").await.unwrap();
        assert_eq!(logind.reboots.get(), 1);
    }

    /// Runs the steps while the agent tries to reboot.
    async fn while_rebooting(agent: &Agent, logind: &FakeLogind, steps: impl AsyncFnOnce()) {
        tokio::select! {
            result = publish_inhibitors(agent, logind) => panic!("{result:?}"),
            ((), ()) = Box::pin(futures_util::future::join(reboot(agent, logind, "m"), steps())) => {}
        }
    }

    fn apt() -> Inhibitor {
        Inhibitor {
            what: "shutdown".to_owned(),
            who: "APT".to_owned(),
            why: String::new(),
            mode: "block".to_owned(),
            pid: 412,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_reboot_waits_for_an_inhibitor_and_is_confirmed_again_after_it() {
        for is_still_wanted in [true, false] {
            let (api, logind) = (FakeApi::with(&objects()), FakeLogind::default());
            let agent = api.agent();
            logind.others.replace(vec![apt()]);
            while_rebooting(&agent, &logind, async || {
                settle(600).await;
                assert_eq!(logind.reboots.get(), 0);
                assert!(agent.offer.borrow().inhibitor.as_ref().unwrap().contains("APT"));
                if !is_still_wanted {
                    api.put(
                        "nodemaintenances/m",
                        json!({"metadata": {"uid": "m-uid"}, "spec": {"stage": "Complete"}}),
                    );
                }
                logind.others.take();
                settle(INHIBITOR_INTERVAL.as_secs() + 1).await;
                assert_eq!(logind.reboots.get(), usize::from(is_still_wanted));
                assert_eq!(agent.offer.borrow().inhibitor, None);
            })
            .await;
        }
    }

    #[tokio::test]
    async fn an_inhibitor_that_is_not_published_yet_blocks_too() {
        let (agent, logind) = (FakeApi::with(&objects()).agent(), FakeLogind::default());
        logind.others.replace(vec![apt()]);
        attempt(&agent, &logind, "m").await.unwrap_err();
        assert_eq!(logind.reboots.get(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_reboot_that_logind_rejects_is_published_and_tried_again() {
        let (agent, logind) = (FakeApi::with(&objects()).agent(), FakeLogind::default());
        logind.rejects.set(true);
        while_rebooting(&agent, &logind, async || {
            settle(600).await;
            let rejection = agent.offer.borrow().rejection.clone();
            assert_eq!(rejection.unwrap(), "logind rejected the reboot: access denied");
            logind.rejects.set(false);
        })
        .await;
        assert_eq!(logind.reboots.get(), 1);
        assert_eq!(agent.offer.borrow().rejection, None);
    }

    #[tokio::test]
    async fn labels_and_the_annotation_alone_reboot_nothing() {
        let (child, rollout, node) = ("nodemaintenances/m", "noderollouts/r", "nodes/n1");
        let draining = json!({STATUS_ANNOTATION: drain("Draining", &json!([])).to_string()});
        for (object, pointer, value) in [
            (
                child,
                "/metadata/annotations",
                json!({REBOOT_ANNOTATION: "an-earlier-boot"}),
            ),
            (
                child,
                "/metadata/labels",
                json!({NAME_LABEL: "missing", UID_LABEL: "r-uid"}),
            ),
            (child, "/metadata/uid", json!("not-in-the-record")),
            (child, "/spec/stage", json!("Complete")),
            (rollout, "/metadata/uid", json!("another")),
            (
                rollout,
                "/metadata",
                json!({"uid": "r-uid", "annotations": {RESTORED_ANNOTATION: ""}}),
            ),
            (
                rollout,
                "/metadata",
                json!({"uid": "r-uid", "deletionTimestamp": "2026-01-01T00:00:00Z"}),
            ),
            (rollout, "/spec/action", json!({"external": {}})),
            (rollout, "/status/nodes/0/uid", json!("n2-uid")),
            (rollout, "/status/nodes/0/phase", json!("Failed")),
            (rollout, "/status/nodes/0/maintenance", json!("another")),
            (rollout, "/status/nodes/0/bootID", json!("an-earlier-boot")),
            (node, "/spec/unschedulable", json!(false)),
            (node, "/metadata/annotations", draining),
        ] {
            let mut objects = objects();
            *objects[object].pointer_mut(pointer).unwrap() = value;
            let logind = FakeLogind::default();
            attempt(&FakeApi::with(&objects).agent(), &logind, "m").await.ok();
            assert_eq!(logind.reboots.get(), 0, "{object}{pointer}");
        }
    }
}
