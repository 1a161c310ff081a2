//! The advice for a pod that a drain does not evict, because the pod or its emptyDir data would be lost.

use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::noderollout;
use drydock_drain::plan::Protection;
use drydock_drain::pods::empty_dirs::{self, DISPOSABLE_VOLUMES};
use drydock_drain::text::shell;
use serde_json::json;

use super::{PodAdviser, set_option};
use crate::explain::order;
use crate::explain::steps::{Advice, text_only, with_command};

impl PodAdviser<'_> {
    /// The steps that give up the least come first.
    pub(super) fn for_protected_pod(&self) -> Vec<Advice> {
        let evict = self
            .evict("An eviction deletes this pod's local data for good. Save the data, then evict the pod:");
        let declare = self.declare_volumes().into_iter();
        declare.chain([evict]).chain(self.change_options()).collect()
    }

    /// The advice to declare the pod's emptyDir volumes disposable, if that would end its protection in every drain of its node.
    pub(super) fn declare_volumes(&self) -> Option<Advice> {
        let (pod, protections) = (self.facts.pod?, order::protections(self.facts));
        let would_end = |(maintenance, protection): &(&NodeMaintenance, Protection)| {
            *protection == Protection::EmptyDir && protection.heeds_annotations(&maintenance.spec)
        };
        (!protections.is_empty() && protections.iter().all(would_end)).then(|| {
            let value = shell::quoted(&empty_dirs::complete_declaration(pod));
            with_command(
                "If the pod can lose these emptyDir volumes, declare them disposable. For later drains, put the same \
                 annotation into the pod's template:",
                format!("kubectl annotate {} --overwrite {DISPOSABLE_VOLUMES}={value}", self.pod()),
            )
            .risky()
        })
    }

    pub(super) fn change_options(&self) -> impl Iterator<Item = Advice> {
        order::protections(self.facts).into_iter().flat_map(|(maintenance, protection)| {
            let field = protection.field();
            let text = format!(
                "The drain does not evict this pod unless a hook or an interceptor has saved it, because the maintenance's {field} is \
                 not Evict. To evict all such pods and lose their data for good:"
            );
            let mut advice = set_option(maintenance, &text, &json!({field: "Evict"}));
            let labels = maintenance.metadata.labels.as_ref();
            advice.extend(labels.and_then(|all| all.get(noderollout::NAME_LABEL)).map(|rollout| {
                text_only(format!(
                    "To do that on every node of the rollout {rollout}, set its spec.template.{field} to Evict."
                ))
                .risky()
            }));
            advice
        })
    }
}
