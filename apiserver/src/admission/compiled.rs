//! Caches the compiled form of a plugin's configuration objects. An object is compiled again only after the watch cache has
//! replaced it.

use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::ArcSwap;
use serde_json::Value;

use crate::host::KindCache;

/// A configuration object from kube-apiserver, and its compiled form.
pub struct CompiledObject<T> {
    /// The configuration object, as JSON.
    pub source: Arc<Value>,
    /// The compiled form of `source`.
    pub compiled: T,
}

/// A snapshot of all objects of one kind, with their compiled forms.
pub struct CompiledSnapshot<T> {
    sequence: u64,
    /// Sorted by namespace and name.
    pub items: Vec<Arc<CompiledObject<T>>>,
}

impl<T> CompiledSnapshot<T> {
    /// The snapshot's sequence number, which grows with every change of the objects.
    pub const fn sequence(&self) -> u64 {
        self.sequence
    }
}

/// Compiles an object.
type Compile<T> = dyn Fn(&Arc<Value>) -> T + Send + Sync;

/// A watch cache of one kind, with the compiled form of each object.
pub struct CompiledCache<T> {
    source_cache: Arc<KindCache>,
    compile: Box<Compile<T>>,
    current: ArcSwap<CompiledSnapshot<T>>,
    compiling: Mutex<()>,
}

impl<T> CompiledCache<T> {
    /// Creates a cache that compiles objects on first use. `compile` runs again for an object only after the watch cache has
    /// replaced that object.
    pub fn new(
        source_cache: Arc<KindCache>,
        compile: impl Fn(&Arc<Value>) -> T + Send + Sync + 'static,
    ) -> Self {
        Self {
            source_cache,
            compile: Box::new(compile),
            current: ArcSwap::from_pointee(CompiledSnapshot {
                sequence: 0,
                items: Vec::new(),
            }),
            compiling: Mutex::default(),
        }
    }

    /// The watch cache that holds the source objects.
    pub const fn source_cache(&self) -> &Arc<KindCache> {
        &self.source_cache
    }

    /// The current snapshot. First compiles the objects that have changed since the last call.
    pub fn items(&self) -> Arc<CompiledSnapshot<T>> {
        let current = self.current.load();
        if current.sequence == self.source_cache.objects().sequence {
            return Arc::clone(&current);
        }
        drop(current);
        let _one_at_a_time = self.compiling.lock().unwrap_or_else(PoisonError::into_inner);
        let objects = Arc::clone(&self.source_cache.objects());
        let before = self.current.load_full();
        if before.sequence == objects.sequence {
            return before;
        }
        let item = |source: &Arc<Value>| {
            let known = before.items.iter().find(|item| Arc::ptr_eq(&item.source, source));
            known.cloned().unwrap_or_else(|| {
                Arc::new(CompiledObject {
                    source: Arc::clone(source),
                    compiled: (self.compile)(source),
                })
            })
        };
        let after = Arc::new(CompiledSnapshot {
            sequence: objects.sequence,
            items: objects.items.iter().map(item).collect(),
        });
        self.current.store(Arc::clone(&after));
        after
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use serde_json::json;

    use super::*;
    use crate::host::HostKind;

    #[test]
    fn an_object_is_compiled_once_for_each_of_its_states() {
        let followed = Arc::new(KindCache::new(HostKind::of_admission("ts", "T", &["v1"])));
        let compilations = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&compilations);
        let compiled = CompiledCache::new(Arc::clone(&followed), move |object| {
            counted.fetch_add(1, Ordering::Relaxed);
            object["metadata"]["name"].clone()
        });
        let names = || -> Vec<Value> {
            let items = compiled.items();
            items.items.iter().map(|item| item.compiled.clone()).collect()
        };
        assert!(names().is_empty());
        let object_of = |name: &str| Arc::new(json!({"metadata": {"name": name}}));
        let (a, b) = (object_of("a"), object_of("b"));
        followed.replace(vec![Arc::clone(&b), a]);
        assert_eq!(names(), ["a", "b"]);
        followed.replace(vec![b, object_of("c")]);
        assert_eq!(
            (names(), names()),
            (vec![json!("b"), json!("c")], vec![json!("b"), json!("c")])
        );
        assert_eq!(compilations.load(Ordering::Relaxed), 3);
    }
}
