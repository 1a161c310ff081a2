//! Whether any node could take a replacement, whatever runs there now.

use std::collections::{BTreeMap, BTreeSet};

use drydock_machinery::placement::{Placement, Volumes};
use k8s_openapi::api::core::v1::{Affinity, Node, NodeAffinity, Pod, PodSpec, Toleration};

/// What a pod template demands of a node.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Constraints {
    selector: Option<BTreeMap<String, String>>,
    affinity: Option<NodeAffinity>,
    tolerations: Vec<Toleration>,
}

impl Constraints {
    pub(super) fn of(template: &PodSpec) -> Self {
        Self {
            selector: template.node_selector.clone(),
            affinity: template
                .affinity
                .as_ref()
                .and_then(|all| all.node_affinity.clone()),
            tolerations: template.tolerations.clone().unwrap_or_default(),
        }
    }

    /// Whether one of the `schedulable` nodes meets them. The taints of `hosts`, where the pods run now, count as
    /// tolerated: admission adds tolerations that the template lacks, such as those for GPUs or a `RuntimeClass`.
    pub fn allow_any<'a>(
        &self,
        schedulable: impl IntoIterator<Item = &'a Node>,
        hosts: impl IntoIterator<Item = &'a Node>,
    ) -> bool {
        let taints = hosts
            .into_iter()
            .filter_map(|node| node.spec.as_ref()?.taints.as_ref());
        let taints: BTreeSet<_> = taints.flatten().map(|taint| (&taint.key, &taint.value)).collect();
        let added = taints.into_iter().map(|(key, value)| Toleration {
            key: Some(key.clone()),
            value: value.clone(),
            ..Toleration::default()
        });
        let replacement = Pod {
            spec: Some(PodSpec {
                node_selector: self.selector.clone(),
                affinity: Some(Affinity {
                    node_affinity: self.affinity.clone(),
                    ..Affinity::default()
                }),
                tolerations: Some(self.tolerations.iter().cloned().chain(added).collect()),
                ..PodSpec::default()
            }),
            ..Pod::default()
        };
        let volumes = Volumes::new();
        let placement = Placement::new(&[], &[], &[], &volumes);
        schedulable
            .into_iter()
            .any(|node| placement.fits(&replacement, node).is_ok())
    }
}
