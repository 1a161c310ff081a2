//! The node labels and names that a pod's scheduling rules read. Callers group the nodes by those labels and by other facts such
//! as taints, so that a few nodes of each group can represent the rest.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{NodeAffinity, NodeSelector};

/// The node labels and names that a pod's scheduling rules read. Taints and whether a node is schedulable are not included.
#[derive(Debug, Default)]
pub struct NodeCriteria<'a> {
    /// The keys of the labels, each with the values that a rule names.
    pub labels: BTreeMap<&'a str, Vec<&'a str>>,
    /// The nodes that a rule names, which no other node can represent.
    pub names: BTreeSet<&'a str>,
    /// The largest `minDomains` among the topology spread constraints.
    pub min_domains: usize,
    /// The keys that a rule compares with `Gt` or `Lt`, and so tells values apart without naming them.
    compared: BTreeSet<&'a str>,
}

impl<'a> NodeCriteria<'a> {
    /// The criteria of a node selector and a required node affinity.
    pub fn new(selector: Option<&'a BTreeMap<String, String>>, affinity: Option<&'a NodeAffinity>) -> Self {
        let labels = selector.into_iter().flatten();
        let mut criteria = Self {
            labels: labels
                .map(|(key, value)| (key.as_str(), vec![value.as_str()]))
                .collect(),
            ..Self::default()
        };
        if let Some(required) =
            affinity.and_then(|one| one.required_during_scheduling_ignored_during_execution.as_ref())
        {
            criteria.add_selector(required);
        }
        criteria
    }

    /// The label keys that the rules read, each with whether it [is compared](Self::compares). Callers group the nodes by these
    /// labels, so pods with the same keys can share one grouping.
    pub fn keys(&self) -> Vec<(String, bool)> {
        let keys = self.labels.keys();
        keys.map(|key| ((*key).to_owned(), self.compares(key))).collect()
    }

    /// Whether a rule compares this label with `Gt` or `Lt`.
    pub fn compares(&self, key: &str) -> bool {
        self.compared.contains(key)
    }

    pub fn add_selector(&mut self, selector: &'a NodeSelector) {
        for term in &selector.node_selector_terms {
            for label in term.match_expressions.iter().flatten() {
                let values = label.values.iter().flatten().map(String::as_str);
                self.labels.entry(&label.key).or_default().extend(values);
                if ["Gt", "Lt"].contains(&label.operator.as_str()) {
                    self.compared.insert(&label.key);
                }
            }
            // The only field that can be selected is the node's name. See `nodeFieldSelectorValidators` in
            // <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/apis/core/validation/validation.go>.
            for field in term.match_fields.iter().flatten() {
                self.names
                    .extend(field.values.iter().flatten().map(String::as_str));
            }
        }
    }

    pub fn add_topology_key(&mut self, key: &'a str) {
        self.labels.entry(key).or_default();
    }
}
