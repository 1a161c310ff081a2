//! Warnings about valid NodeMaintenances that are probably mistakes. Warnings that depend on the nodes of the cluster come from
//! admission.

use drydock_client::nodemaintenance::NodeMaintenanceSpec;

/// The proposal behind v1alpha1 evicts every pod at once, and that version has neither the options nor the blockers.
pub(super) const PODS_ARE_PROTECTED: &str = "pods without a controller or with emptyDir data are protected, and would block \
    this drain: the blockers and the options that evict such pods are only in v1alpha3; run kubectl drydock status";

/// The most warnings about empty selector terms for one object.
const MAX_WARNINGS: usize = 10;

/// Warnings about empty selector terms, which match no node.
pub(super) fn empty_term_warnings(spec: &NodeMaintenanceSpec) -> Vec<String> {
    let terms = spec
        .node_selector
        .iter()
        .flat_map(|selector| &selector.node_selector_terms)
        .enumerate();
    terms
        .filter(|(_, term)| term.match_expressions.is_empty() && term.match_fields.is_empty())
        .take(MAX_WARNINGS)
        .map(|(index, _)| {
            format!("spec.nodeSelector.nodeSelectorTerms[{index}]: an empty term matches no node")
        })
        .collect()
}
