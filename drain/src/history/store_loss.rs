//! Detects that drydock-apiserver has lost its data, by comparing its EvictionHooks and EvictionInterceptors before and after an
//! outage, or a change of its store's identity. Such a server starts empty and looks healthy, but pods are then evicted without
//! their hooks.
//!
//! A hook is named `NAMESPACE/NAME` here, and an EvictionInterceptor `NAME`.

use std::collections::{BTreeSet, HashMap};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// How many bytes of names are remembered.
const MAX_NAME_BYTES: usize = 4 * 1024;
/// How many names a message lists.
const MAX_LISTED_NAMES: usize = 5;

/// The hooks and interceptors that the server should have.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HookInventory {
    /// The names that the server had at the last comparison. If there are too many, a sample of them.
    names: BTreeSet<String>,
    /// The identity of the store that had those names, if the server has published one.
    #[serde(skip_serializing_if = "Option::is_none")]
    store: Option<String>,
    /// Whether the server has been unavailable since the last comparison.
    was_unavailable: bool,
    /// The latest loss of hooks or interceptors.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loss: Option<StoreLoss>,
}

/// Records that hooks or interceptors have vanished while the server was unavailable, or together with its store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreLoss {
    /// When the loss was noticed.
    pub at: Timestamp,
    /// The names that are known to have vanished, and have not been recreated.
    pub missing: BTreeSet<String>,
}

impl StoreLoss {
    /// What has happened, as sentences.
    pub fn message(&self) -> String {
        let at = self.at.strftime("%b %d %H:%M UTC");
        let loss = format!(
            "Drydock's server came back without some of its EvictionHooks or EvictionInterceptors ({at})."
        );
        let names: Vec<_> = self
            .missing
            .iter()
            .take(MAX_LISTED_NAMES)
            .map(String::as_str)
            .collect();
        match self.missing.len() {
            0 => format!("{loss} Those objects exist again."),
            1..=MAX_LISTED_NAMES => format!("{loss} Missing: {}.", names.join(", ")),
            _ => format!("{loss} Missing: {}, and more.", names.join(", ")),
        }
    }
}

/// As many names as fit into `MAX_NAME_BYTES`, taken from the namespaces in turn, so that one tenant cannot crowd out the others.
fn sample<'a>(names: impl Iterator<Item = &'a String>) -> BTreeSet<String> {
    let mut taken: HashMap<&str, usize> = HashMap::new();
    let ranked = names.map(|name| {
        let rank = taken
            .entry(name.split_once('/').unwrap_or_default().0)
            .or_default();
        *rank += 1;
        (*rank, name.contains('/'), name)
    });
    let mut size = 0;
    let fitting = ranked
        .collect::<BTreeSet<_>>()
        .into_iter()
        .take_while(|(.., name)| {
            size += name.len();
            size <= MAX_NAME_BYTES
        });
    fitting.map(|(.., name)| name.clone()).collect()
}

impl HookInventory {
    /// Records that the server is unavailable. Returns `false` if that was already recorded.
    pub const fn record_outage(&mut self) -> bool {
        !std::mem::replace(&mut self.was_unavailable, true)
    }

    /// Whether another comparison is due: since the last one, the server has been unavailable, or has got another `store`.
    pub fn is_comparison_due(&self, store: Option<&str>) -> bool {
        self.was_unavailable || self.store.as_deref() != store
    }

    /// Whether this inventory should be stored soon, in place of the one `before` a comparison. The names are urgent only with a
    /// store's identity: they then show a loss that no controller has survived.
    pub fn must_replace(&self, before: &Self) -> bool {
        before.is_comparison_due(self.store.as_deref())
            || self.loss != before.loss
            || (self.store.is_some() && self.names != before.names)
    }

    /// Compares the remembered names with those that are `present` in `store`, and returns whether there is a new loss. A missing
    /// name counts as lost only after an outage, or if both stores have an identity and those differ. `is_deleted` says whether
    /// somebody is known to have deleted the object of that name.
    pub fn compare(
        &mut self,
        present: &BTreeSet<String>,
        store: Option<String>,
        is_deleted: impl Fn(&str) -> bool,
        now: Timestamp,
    ) -> bool {
        let before = std::mem::replace(&mut self.names, sample(present.iter()));
        let is_missing = |name: &String| !present.contains(name) && !is_deleted(name);
        let mut missing: BTreeSet<_> = before.into_iter().filter(is_missing).collect();
        let is_replaced = self.store.is_some() && store.is_some() && self.store != store;
        self.store = store;
        let is_lost = (std::mem::take(&mut self.was_unavailable) || is_replaced) && !missing.is_empty();
        if let Some(loss) = &mut self.loss {
            loss.missing.retain(is_missing);
        }
        if is_lost {
            missing.extend(self.loss.take().into_iter().flat_map(|loss| loss.missing));
            let missing = sample(missing.iter());
            self.loss = Some(StoreLoss { at: now, missing });
        }
        is_lost
    }
}
