//! What the summary of `check` says about Drydock's installation and its eviction bridge: the webhook that makes other programs'
//! evictions wait for Drydock.

use std::collections::BTreeSet;

use drydock_analysis::installation::bridge::InstallationState;
use drydock_analysis::preflight::check::{UpgradeEffect, WorkloadPrediction};
use drydock_drain::text::hints::DOCTOR;

use super::Forecast;
use crate::output::abridged;

impl Forecast {
    /// Describes the installation for the summary's heading.
    pub(super) fn describe_installation(&self) -> String {
        const BYPASSED: &str = "Drydock is installed, but kubectl drain and autoscalers drain without it";
        const BRIDGED: &str = "Drydock is installed, and kubectl drain and autoscalers wait for it";
        let excluded = &self.unbridged_namespaces;
        match (self.installation, &self.bridge_failure) {
            (_, Some(failure)) => format!("{BYPASSED}. {failure} Find the cause with {DOCTOR}."),
            (InstallationState::NotInstalled, _) if self.values.has_file => {
                "Drydock is not installed, so check assumes the chart's defaults with your values.".to_owned()
            }
            (InstallationState::NotInstalled, _) => {
                "Drydock is not installed, so check assumes the chart's defaults.".to_owned()
            }
            (InstallationState::Installed, _) if self.is_standalone => {
                "Drydock runs standalone, without a cluster, so kubectl drain does not wait for it."
                    .to_owned()
            }
            (InstallationState::Installed, _) => format!("{BYPASSED}: its eviction bridge is off or down."),
            (InstallationState::Unknown, _) => {
                "Drydock is installed; it is unknown whether kubectl drain and autoscalers wait for it."
                    .to_owned()
            }
            (InstallationState::Bridged, _) if excluded.is_empty() => format!("{BRIDGED}."),
            (InstallationState::Bridged, _) => {
                let excluded: Vec<_> = excluded.iter().cloned().collect();
                format!(
                    "{BRIDGED}, except in {}, which its eviction bridge excludes.",
                    abridged(&excluded)
                )
            }
        }
    }
}

/// A note that names the namespaces of these workloads that the bridge excludes, and in which Drydock therefore does not help.
/// `None` if there are none.
pub(super) fn exclusion(
    excluded: &BTreeSet<String>,
    members: &[(&WorkloadPrediction, &UpgradeEffect)],
) -> Option<String> {
    // Skip Drydock's own workloads. The bridge has to exclude their namespace, so the user has nothing to fix.
    let of_others = members.iter().filter(|(_, effect)| !effect.is_of_drydock);
    let namespaces: BTreeSet<String> = of_others.map(|(one, _)| one.namespace.clone()).collect();
    let excluded: Vec<_> = namespaces.intersection(excluded).cloned().collect();
    (!excluded.is_empty()).then(|| {
        format!(
            "The eviction bridge excludes {}, so kubectl drain and autoscalers get no surge or hooks there. See the \
             namespaceSelector of its webhook (Helm: bridge.excludedNamespaces).",
            abridged(&excluded)
        )
    })
}
