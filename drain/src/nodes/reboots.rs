//! What Drydock's node agent reports about the reboots of its node, in annotations of the Node.
//!
//! A *soft reboot* restarts all processes and keeps the kernel running.

use k8s_openapi::api::core::v1::Node;
use serde::{Deserialize, Serialize};

use crate::metadata::annotation;

/// The annotation of a Node that says what keeps its agent from rebooting it now. Read it with [`blocker`].
pub const BLOCKED_ANNOTATION: &str = "nodemaintenance.coordination.k8s.io/agent-reboot-blocked";
/// The annotation of a Node with its [`Boot`] as JSON. An agent that stops leaves the annotation in place, so that the next agent
/// continues the count of soft reboots.
pub const BOOT_ANNOTATION: &str = "nodemaintenance.coordination.k8s.io/agent-boot";

/// What blocks a reboot by the agent, as a phrase without a final period, such as
/// `shutdown inhibitor "APT" (PID 412): APT is installing or removing packages`.
///
/// The agent's annotations remain if the agent crashes, so the result can be stale.
pub fn blocker(node: &Node) -> Option<&str> {
    annotation(&node.metadata, BLOCKED_ANNOTATION).filter(|text| !text.is_empty())
}

/// The kernel's boot ID, with `+N` appended after N soft reboots that an agent has seen. Empty if the kubelet reports none.
///
/// The suffix is needed because the kubelet reports the same boot ID after a soft reboot.
pub fn userspace_boot_id(node: &Node) -> String {
    let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
    let kernel = info.map_or("", |info| info.boot_id.as_str());
    match Boot::of(node) {
        Some(boot) if boot.id == kernel && boot.soft_reboots > 0 => format!("{kernel}+{}", boot.soft_reboots),
        _ => kernel.to_owned(),
    }
}

/// Identifies a node's current boot: the kernel's boot ID, the start of the userspace, and the soft reboots so far.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Boot {
    #[serde(rename = "bootID")]
    id: String,
    /// When the userspace started, in microseconds since the kernel started.
    userspace_start: u64,
    soft_reboots: u32,
}

impl Boot {
    /// The new value of [`BOOT_ANNOTATION`], from the boot ID and the userspace start time that the agent sees on its node.
    ///
    /// The first observation of a kernel counts no soft reboot, so installing an agent never looks like a reboot.
    pub fn observe(node: &Node, boot_id: &str, userspace_start: u64) -> Self {
        let before = Self::of(node).filter(|before| before.id == boot_id);
        Self {
            id: boot_id.to_owned(),
            userspace_start,
            soft_reboots: before.map_or(0, |before| {
                let has_restarted = before.userspace_start != userspace_start;
                before.soft_reboots.saturating_add(has_restarted.into())
            }),
        }
    }

    fn of(node: &Node) -> Option<Self> {
        serde_json::from_str(annotation(&node.metadata, BOOT_ANNOTATION)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn node(reported: &str, boot: &str) -> Node {
        let node = json!({
            "metadata": {"annotations": {BOOT_ANNOTATION: boot}},
            "status": {"nodeInfo": {"bootID": reported}},
        });
        serde_json::from_value(node).unwrap()
    }

    #[test]
    fn a_soft_reboot_changes_the_id_and_a_restart_of_the_agent_does_not() {
        let mut stored = String::new();
        for (kernel, start, expected) in [
            ("a", 900, "a"),
            ("a", 900, "a"),
            ("a", 5000, "a+1"),
            ("a", 5000, "a+1"),
            ("a", 7000, "a+2"),
            ("b", 800, "b"),
        ] {
            stored = json!(Boot::observe(&node(kernel, &stored), kernel, start)).to_string();
            assert_eq!(userspace_boot_id(&node(kernel, &stored)), expected);
        }
    }

    #[test]
    fn a_stored_count_applies_only_to_its_kernel() {
        let stored = r#"{"bootID":"a","userspaceStart":5000,"softReboots":1}"#;
        assert_eq!(userspace_boot_id(&node("a", stored)), "a+1");
        assert_eq!(userspace_boot_id(&node("b", stored)), "b");
        assert_eq!(userspace_boot_id(&node("a", "{")), "a");
    }
}
