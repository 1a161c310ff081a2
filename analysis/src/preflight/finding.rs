//! A finding is one thing that a prediction reports about a drain. Equal findings of several pods on a node are merged into one.

use std::collections::BTreeMap;

use drydock_machinery::excerpt::cut;
use serde::Serialize;

use super::doubt::Doubt;
use crate::checks::Check;
use crate::surge_advice::SurgeChange;

/// Longer messages are cut, since messages quote what tenants wrote, such as a list of finalizers.
const MAX_MESSAGE_BYTES: usize = 2000;

/// How much a finding matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Severity {
    /// The drain cannot finish until somebody intervenes.
    Blocks,
    /// The drain may harm a workload, take long, or be blocked, but is not certain to be blocked.
    Warns,
    /// Good to know.
    Notes,
}

/// A problem or a notable fact that a drain will run into.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    /// How much the finding matters.
    pub severity: Severity,
    /// The kind of finding.
    pub check: Check,
    /// The node that the finding is about.
    pub node: String,
    /// The pods that the finding is about, as `NAMESPACE/NAME`.
    pub pods: Vec<String>,
    /// The description for the user.
    pub message: String,
    /// A shell command that shows details or fixes the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// A short clause by which similar findings of different workloads are grouped, so it usually names no object. If it is
    /// empty, they are grouped by `message`.
    #[serde(skip)]
    pub cause: String,
    /// Advice on how to remove the cause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<&'static str>,
    /// Set if the finding holds only if a replacement cannot start, and that is unknown.
    #[serde(skip)]
    pub doubt: Option<Doubt>,
    /// The change that might remove the cause. It becomes the remedy only after a second prediction has confirmed that.
    #[serde(skip)]
    pub surge_change: Option<SurgeChange>,
    /// Why the surge that this finding is about does harm or fails, as a clause.
    #[serde(skip)]
    pub objection: Option<String>,
    /// Whether the cause is a hook or an interceptor with `onFailure: Block`, whose wait a drainer's deadline does not end.
    #[serde(skip)]
    pub outlasts_deadline: bool,
}

impl Severity {
    /// A finding of this severity, about no node or pod yet.
    pub fn finding(self, check: Check, message: impl Into<String>) -> Finding {
        let message: String = message.into();
        Finding {
            severity: self,
            check,
            node: String::new(),
            pods: Vec::new(),
            message: cut(&message, MAX_MESSAGE_BYTES).into_owned(),
            command: None,
            cause: String::new(),
            remedy: None,
            doubt: None,
            surge_change: None,
            objection: None,
            outlasts_deadline: false,
        }
    }
}

impl Finding {
    pub(crate) fn outlasting_deadline(self, outlasts_deadline: bool) -> Self {
        Self {
            outlasts_deadline,
            ..self
        }
    }

    /// The text by which similar findings are grouped: the cause, or else the message.
    pub fn summary(&self) -> &str {
        if self.cause.is_empty() {
            self.message.trim_end_matches('.')
        } else {
            &self.cause
        }
    }

    pub(super) fn because(mut self, cause: impl Into<String>) -> Self {
        let cause: String = cause.into();
        self.cause = cut(&cause, MAX_MESSAGE_BYTES).into_owned();
        self
    }

    pub(super) fn with_objection(mut self, why: impl Into<Option<String>>) -> Self {
        self.objection = why.into().map(|why| cut(&why, MAX_MESSAGE_BYTES).into_owned());
        self
    }

    /// Like [`Self::because`], for a harm that a surge causes.
    pub(super) fn harm_of_surge(self, cause: &str) -> Self {
        self.because(cause).with_objection(format!("with one, {cause}"))
    }

    pub(super) fn with_remedy(mut self, remedy: impl Into<Option<&'static str>>) -> Self {
        self.remedy = remedy.into();
        self
    }

    pub(super) fn with_command(mut self, command: impl Into<Option<String>>) -> Self {
        self.command = command.into();
        self
    }
}

/// Merges equal findings: maps each finding to the pods that it is about.
#[derive(Debug, Default)]
pub(super) struct FindingCollector(BTreeMap<Finding, Vec<String>>);

impl FindingCollector {
    pub(super) fn on_node(&mut self, node: &str, mut finding: Finding) -> &mut Vec<String> {
        node.clone_into(&mut finding.node);
        self.0.entry(finding).or_default()
    }

    /// The merged findings, sorted by node. Within a node, those that block the drain come first.
    pub(super) fn into_findings(self) -> Vec<Finding> {
        let mut findings: Vec<_> = self
            .0
            .into_iter()
            .map(|(finding, pods)| Finding { pods, ..finding })
            .collect();
        findings.sort_by(|a, b| a.node.cmp(&b.node));
        findings
    }
}
