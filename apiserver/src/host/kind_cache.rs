//! A watch cache of all objects of one kind in kube-apiserver, like an informer's store.

use std::borrow::Cow;
use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::ArcSwap;
use serde_json::Value;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The versions in which a kind can be read.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum KindVersions {
    /// A fixed list of versions that this server supports, the preferred version first.
    Known(&'static [&'static str]),
    /// A single version that is known only at run time, such as the one in an admission policy's `paramKind`.
    Named(String),
}

impl KindVersions {
    /// The versions, the preferred one first.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        let (known, named) = match self {
            Self::Known(known) => (*known, None),
            Self::Named(named) => (&[][..], Some(named.as_str())),
        };
        known.iter().copied().chain(named)
    }
}

/// Identifies a kind to watch or read in kube-apiserver.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HostKind {
    /// API group; empty for core.
    pub group: Cow<'static, str>,
    /// The plural resource name, as in URL paths.
    pub resource: Cow<'static, str>,
    /// Kind, in CamelCase.
    pub kind: Cow<'static, str>,
    /// The versions to try, the preferred one first. The fields that this server reads must be the same in all of them.
    pub versions: KindVersions,
}

impl HostKind {
    /// A kind of group `admissionregistration.k8s.io`.
    pub const fn of_admission(
        resource: &'static str,
        kind: &'static str,
        versions: &'static [&'static str],
    ) -> Self {
        Self {
            group: Cow::Borrowed("admissionregistration.k8s.io"),
            resource: Cow::Borrowed(resource),
            kind: Cow::Borrowed(kind),
            versions: KindVersions::Known(versions),
        }
    }
}

/// A snapshot of all objects of one kind.
#[derive(Debug, Default)]
pub struct KindSnapshot {
    /// The snapshot's sequence number, which grows with every change.
    pub sequence: u64,
    /// Complete objects, sorted by namespace and name.
    pub items: Vec<Arc<Value>>,
}

/// A watch cache of one kind. Dropping it ends the task that watches kube-apiserver.
pub struct KindCache {
    kind: HostKind,
    objects: ArcSwap<KindSnapshot>,
    synced: watch::Sender<bool>,
    problem: Mutex<String>,
    unused: CancellationToken,
}

impl std::fmt::Debug for KindCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KindCache")
            .field("kind", &self.kind)
            .field("synced", &self.is_synced())
            .finish_non_exhaustive()
    }
}

impl Drop for KindCache {
    fn drop(&mut self) {
        self.unused.cancel();
    }
}

impl KindCache {
    /// Creates an empty cache that has not synced yet.
    pub fn new(kind: HostKind) -> Self {
        Self {
            kind,
            objects: ArcSwap::default(),
            synced: watch::Sender::new(false),
            problem: Mutex::default(),
            unused: CancellationToken::new(),
        }
    }

    /// The kind whose objects are cached.
    pub const fn kind(&self) -> &HostKind {
        &self.kind
    }

    /// A token that fires when this cache is dropped, so that its watch can stop.
    pub fn unused(&self) -> CancellationToken {
        self.unused.clone()
    }

    /// The current snapshot of the objects.
    pub fn objects(&self) -> arc_swap::Guard<Arc<KindSnapshot>> {
        self.objects.load()
    }

    /// Replaces all objects, and marks the cache as synced. Only the task that runs the watch may call this.
    pub fn replace(&self, mut items: Vec<Arc<Value>>) {
        items.sort_by(|one, other| identity(one).cmp(&identity(other)));
        let sequence = self.objects.load().sequence + 1;
        self.objects.store(Arc::new(KindSnapshot { sequence, items }));
        self.set_problem(String::new());
        self.synced.send_replace(true);
    }

    /// Whether the first list is complete, or kube-apiserver is known not to serve the kind.
    pub fn is_synced(&self) -> bool {
        *self.synced.borrow()
    }

    /// Waits until [`Self::is_synced`] is true.
    pub async fn synced(&self) {
        // Ignore the result: waiting fails only if the sender is dropped, and `self` owns the sender.
        drop(self.synced.subscribe().wait_for(|synced| *synced).await);
    }

    /// Records why the objects cannot be loaded, for [`Self::readiness_text`].
    pub fn set_problem(&self, problem: String) {
        *self.problem.lock().unwrap_or_else(PoisonError::into_inner) = problem;
    }

    /// Describes this cache in the message of a failed readiness check: `resource.group`, followed by the last load error, if
    /// any.
    pub fn readiness_text(&self) -> String {
        let problem = self.problem.lock().unwrap_or_else(PoisonError::into_inner);
        let separator = if problem.is_empty() { "" } else { ": " };
        format!("{}.{}{separator}{problem}", self.kind.resource, self.kind.group)
    }
}

/// Namespace and name of an object.
fn identity(object: &Value) -> (&str, &str) {
    let text = |member: &str| {
        let value = object.get("metadata").and_then(|metadata| metadata.get(member));
        value.and_then(Value::as_str).unwrap_or_default()
    };
    (text("namespace"), text("name"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn objects_are_sorted_and_loaded_by_the_first_list() {
        let followed = KindCache::new(HostKind::of_admission("things", "Thing", &["v1"]));
        followed.set_problem("no right".to_owned());
        assert_eq!(
            (followed.is_synced(), followed.readiness_text()),
            (false, "things.admissionregistration.k8s.io: no right".to_owned())
        );
        let named = |name: &str| Arc::new(json!({"metadata": {"name": name}}));
        followed.replace(vec![named("b"), named("a")]);
        followed.synced().await;
        let objects = followed.objects();
        assert_eq!(
            (objects.sequence, &objects.items),
            (1, &vec![named("a"), named("b")])
        );
        assert_eq!(followed.readiness_text(), "things.admissionregistration.k8s.io");
        let unused = followed.unused();
        drop(objects);
        drop(followed);
        assert!(unused.is_cancelled());
    }
}
