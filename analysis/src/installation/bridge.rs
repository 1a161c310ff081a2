//! Whether the evictions of other programs reach the bridge, our eviction webhook, and what follows for a prediction.

use std::collections::BTreeSet;

use drydock_drain::pods::pod_fields;
use drydock_drain::self_test::BridgeFailure;
use drydock_drain::webhooks::AdmissionWebhook;
use drydock_machinery::selector::Selector;
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhook;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use serde::Serialize;

use super::components::{self, NAMESPACE_LABEL, is_by_name};
use crate::preflight::ClusterFacts;
use crate::preflight::check::{BridgeSettings, DrainerKind, UpgradeOutcome, UpgradePrediction};

/// Whether Drydock is installed, and whether the evictions of other programs wait for it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub enum InstallationState {
    #[default]
    NotInstalled,
    /// Drydock is installed, but has no working eviction bridge.
    Installed,
    Bridged,
    /// Drydock is installed, but the state of its bridge could not be read, usually for lack of permission.
    Unknown,
}

impl InstallationState {
    /// Whether `is_failure` holds for any finding that is not accepted. `is_failure` gets the finding's outcome, and whether the
    /// finding is a warning.
    ///
    /// This assumes that another program drains the nodes. So the outcomes with Drydock count only if the bridge works, and
    /// otherwise those without Drydock count.
    pub fn fails(
        self,
        upgrade: &UpgradePrediction,
        is_failure: impl Fn(UpgradeOutcome, bool) -> bool,
    ) -> bool {
        let mut effects = upgrade.workloads.iter().flat_map(|one| &one.findings);
        effects.any(|effect| {
            // Take warnings from the prediction with Drydock even without a bridge, since those are the warnings that the summary
            // prints.
            let column = if effect.is_warning || self == Self::Bridged {
                DrainerKind::Drydock
            } else {
                DrainerKind::KubectlDrain
            };
            effect.with == column && !effect.is_accepted && is_failure(effect.outcome, effect.is_warning)
        })
    }
}

/// Whether evictions by other programs, such as `kubectl drain`, reach the bridge.
#[derive(Debug)]
pub enum BridgeStatus {
    Off,
    /// kube-apiserver sends evictions to the bridge in the namespaces that this selector matches.
    On(Selector),
    /// The controller's self-test has found that kube-apiserver does not reach the bridge. The selector is that of the webhook, if
    /// the webhook can be read.
    Unreachable(BridgeFailure, Option<Selector>),
    Unknown,
}

impl BridgeStatus {
    /// Judges by the flags of the controller's pods, the self-test on its Lease, and the webhook. Few users may read the webhook;
    /// for the others, it is `Err`, and the pods' flags decide.
    pub fn of<E>(
        installed_in: &str,
        controllers: &[Pod],
        lease: Option<&Lease>,
        webhook: Result<Option<ValidatingWebhook>, E>,
    ) -> Self {
        let is_served = controllers.iter().any(|pod| {
            pod_fields::is_ready(pod) && components::flag(pod, "--eviction-bridge") == Some("true")
        });
        if !controllers.is_empty() && !is_served {
            return Self::Off;
        }
        if let Some(failure) = lease.and_then(BridgeFailure::of) {
            let namespaces = webhook
                .ok()
                .flatten()
                .map(|one| one.namespace_selector.unwrap_or_default());
            let selector = namespaces.and_then(|namespaces| Selector::try_from(&namespaces).ok());
            return Self::Unreachable(failure, selector);
        }
        let namespaces = match webhook {
            Ok(Some(one))
                if AdmissionWebhook::EVICTIONS
                    .secret_path(&one.client_config)
                    .is_some() =>
            {
                one.namespace_selector.unwrap_or_default()
            }
            // The controller rejects the calls of a webhook without a secret.
            Ok(_) => return Self::Off,
            // Assume the chart's default selector.
            Err(_) if is_served => LabelSelector {
                match_expressions: Some(vec![LabelSelectorRequirement {
                    key: NAMESPACE_LABEL.to_owned(),
                    operator: "NotIn".to_owned(),
                    values: Some(vec![installed_in.to_owned()]),
                }]),
                match_labels: None,
            },
            Err(_) => return Self::Unknown,
        };
        Selector::try_from(&namespaces).map_or(Self::Unknown, Self::On)
    }

    /// Takes out a failure that proves nothing, because the webhook is known not to select the self-test's namespace.
    pub fn without_misplaced_failure(self, facts: &ClusterFacts) -> (Self, Option<BridgeFailure>) {
        let excludes = |selector: &Selector, name: &str| {
            let is_known = facts.namespaces.contains_key(name) || is_by_name(selector);
            is_known && !selector.matches(|key| facts.namespace_label(name, key))
        };
        match self {
            Self::Unreachable(failure, Some(selector)) if excludes(&selector, &failure.namespace) => {
                (Self::On(selector), Some(failure))
            }
            other => (other, None),
        }
    }

    /// What the bridge does for the drains of other programs in these namespaces. The chart's values can turn it off and exclude
    /// namespaces, but cannot make it work: only the cluster proves that.
    pub fn effect(
        self,
        facts: &ClusterFacts,
        namespaces: &BTreeSet<&str>,
    ) -> (InstallationState, Option<BridgeSettings>) {
        match self {
            Self::On(selector) if facts.controller_down.is_none() => {
                let mut bridge = expected(facts);
                let names = namespaces.iter().copied();
                let left_out = names.filter(|name| !selector.matches(|key| facts.namespace_label(name, key)));
                bridge.excluded_namespaces.extend(left_out.map(str::to_owned));
                (InstallationState::Bridged, Some(bridge))
            }
            Self::Unreachable(failure, _) => {
                let bridge = BridgeSettings {
                    failure: Some(failure),
                    ..BridgeSettings::default()
                };
                (InstallationState::Installed, Some(bridge))
            }
            Self::On(_) | Self::Off => (InstallationState::Installed, None),
            Self::Unknown => (InstallationState::Unknown, None),
        }
    }
}

/// The bridge that the chart installs with the facts' settings. One that is off excludes every namespace.
pub fn expected(facts: &ClusterFacts) -> BridgeSettings {
    let settings = &facts.settings;
    let mut excluded_namespaces = settings.unbridged_namespaces.clone();
    if settings.is_bridge_off {
        excluded_namespaces.extend(facts.pod_namespaces());
    }
    BridgeSettings {
        excluded_namespaces,
        deadline: settings.bridge_deadline,
        failure: None,
    }
}
