//! Keeps the agent's annotations and the reboot-required label of its Node up to date.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use drydock_client::nodeagent::{
    DUTIES_ANNOTATION, Duty, POD_ANNOTATION, REBOOT_REQUIRED_LABEL, STATIC_PODS_ANNOTATION,
};
use drydock_drain::nodes::reboots::{BLOCKED_ANNOTATION, BOOT_ANNOTATION, Boot};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::agent::{Agent, Offer};
use crate::error::{Error, call};

const SENTINEL_INTERVAL: Duration = Duration::from_secs(5);
/// After a write: the watch catches up, and a program that undoes the write causes no busy loop.
const PAUSE: Duration = Duration::from_secs(1);

pub(crate) async fn run(agent: &Agent, pod: &str, sentinel: Option<&Path>) -> ! {
    let (mut nodes, mut offers) = (agent.node.subscribe(), agent.offer.subscribe());
    loop {
        let is_required = sentinel.and_then(exists);
        let change = agent.node().and_then(|node| {
            patch(
                &node,
                &agent.boot_id,
                Some(pod),
                &agent.offer.borrow(),
                is_required,
            )
        });
        if let Some(change) = change {
            write(agent, change).await;
            sleep(PAUSE).await;
        }
        tokio::select! {
            _ = nodes.changed() => {}
            _ = offers.changed() => {}
            () = sleep(SENTINEL_INTERVAL) => {}
        }
    }
}

/// Removes the annotations, unless a successor has written its own. The label and the boot stay: they are still true.
pub(crate) async fn withdraw(agent: &Agent, pod: &str) {
    let change = agent
        .node()
        .filter(|node| {
            node.annotations()
                .get(POD_ANNOTATION)
                .is_some_and(|named| named == pod)
        })
        .and_then(|node| patch(&node, &agent.boot_id, None, &Offer::default(), None));
    if let Some(change) = change {
        write(agent, change).await;
    }
}

async fn write(agent: &Agent, change: Value) {
    let (nodes, options, change) = (agent.nodes(), PatchParams::default(), Patch::Merge(change));
    if let Err(error) = call("patch the Node", nodes.patch(&agent.node_name, &options, &change)).await {
        tracing::warn!("{error}");
    }
}

/// `None` if the file cannot be checked.
fn exists(sentinel: &Path) -> Option<bool> {
    match sentinel.symlink_metadata() {
        Ok(_) => Some(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Some(false),
        Err(error) => {
            tracing::warn!("{}", Error::file("read", sentinel)(error));
            None
        }
    }
}

/// The merge patch of the Node, if anything changes. Without `is_reboot_required` the label is left to others.
fn patch(
    node: &Node,
    boot_id: &str,
    pod: Option<&str>,
    offer: &Offer,
    is_reboot_required: Option<bool>,
) -> Option<Value> {
    let list = |items: &BTreeSet<String>| {
        let items: Vec<&str> = items.iter().map(String::as_str).collect();
        (!items.is_empty()).then(|| items.join(","))
    };
    let blocker = offer.inhibitor.as_ref().or(offer.rejection.as_ref());
    let blocker = blocker.filter(|_| offer.duties.contains(Duty::Reboot.as_str()));
    let boot = offer.userspace_start.map(|start| {
        let boot = Boot::observe(node, boot_id, start);
        (BOOT_ANNOTATION, Some(json!(boot).to_string()))
    });
    let wanted = [
        (POD_ANNOTATION, pod.map(str::to_owned)),
        (DUTIES_ANNOTATION, list(&offer.duties)),
        (STATIC_PODS_ANNOTATION, list(&offer.static_pods)),
        (BLOCKED_ANNOTATION, blocker.cloned()),
    ];
    let annotations = changes(node.annotations(), wanted.into_iter().chain(boot));
    let label = is_reboot_required.map(|is_set| (REBOOT_REQUIRED_LABEL, is_set.then(|| "true".to_owned())));
    let labels = changes(node.labels(), label);
    (!annotations.is_empty() || !labels.is_empty())
        .then(|| json!({"metadata": {"annotations": annotations, "labels": labels}}))
}

fn changes(
    present: &BTreeMap<String, String>,
    wanted: impl IntoIterator<Item = (&'static str, Option<String>)>,
) -> BTreeMap<&'static str, Option<String>> {
    let wanted = wanted.into_iter();
    wanted
        .filter(|(key, value)| present.get(*key) != value.as_ref())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{BOOT_ID, object};

    #[test]
    fn only_what_differs_is_written() {
        let node: Node = object(json!({"metadata": {
            "annotations": {POD_ANNOTATION: "agents/a", DUTIES_ANNOTATION: "Reboot,Shutdown", "other": "x"},
            "labels": {REBOOT_REQUIRED_LABEL: "true"},
        }}));
        let offer = Offer {
            duties: ["Shutdown".to_owned(), "Reboot".to_owned()].into(),
            ..Offer::default()
        };
        assert_eq!(patch(&node, BOOT_ID, Some("agents/a"), &offer, Some(true)), None);
        assert_eq!(patch(&node, BOOT_ID, Some("agents/a"), &offer, None), None);
        assert_eq!(
            patch(&node, BOOT_ID, Some("agents/a"), &offer, Some(false)).unwrap()["metadata"],
            json!({"annotations": {}, "labels": {REBOOT_REQUIRED_LABEL: null}})
        );
        assert_eq!(
            patch(&node, BOOT_ID, None, &Offer::default(), None).unwrap()["metadata"],
            json!({"annotations": {POD_ANNOTATION: null, DUTIES_ANNOTATION: null}, "labels": {}})
        );
    }

    #[test]
    fn a_blocker_ends_with_the_duty_and_the_boot_outlasts_the_agent() {
        let mut offer = Offer {
            duties: ["Reboot".to_owned()].into(),
            inhibitor: Some("APT".to_owned()),
            rejection: Some("denied".to_owned()),
            userspace_start: Some(900),
            ..Offer::default()
        };
        let node: Node = object(patch(&Node::default(), BOOT_ID, None, &offer, None).unwrap());
        assert_eq!(drydock_drain::nodes::reboots::blocker(&node), Some("APT"));
        assert!(node.annotations().contains_key(BOOT_ANNOTATION));
        assert_eq!(patch(&node, BOOT_ID, None, &offer, None), None);
        offer.duties.clear();
        for offer in [offer, Offer::default()] {
            assert_eq!(
                patch(&node, BOOT_ID, None, &offer, None).unwrap()["metadata"]["annotations"],
                json!({DUTIES_ANNOTATION: null, BLOCKED_ANNOTATION: null})
            );
        }
    }

    #[test]
    fn a_sentinel_that_cannot_be_looked_up_is_neither_there_nor_gone() {
        let directory = tempfile::tempdir().unwrap();
        let sentinel = directory.path().join("reboot-required");
        assert_eq!(exists(&sentinel), Some(false));
        std::fs::write(&sentinel, "").unwrap();
        assert_eq!(exists(&sentinel), Some(true));
        assert_eq!(exists(&sentinel.join("below-a-file")), None);
    }
}
