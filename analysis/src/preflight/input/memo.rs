//! A small cache for results that cost a pass over the whole cluster to compute, and that many pods share.

use std::cell::RefCell;
use std::rc::Rc;

/// A cache that drops its least recently used entry when it is full. That entry is the first in the vector.
///
/// The capacity is small because each result can be as large as the list of nodes.
pub(crate) struct LruMemo<K, V, const CAPACITY: usize = 128>(RefCell<Vec<(K, Rc<V>)>>);

impl<K: PartialEq, V, const CAPACITY: usize> LruMemo<K, V, CAPACITY> {
    pub(crate) const fn new() -> Self {
        Self(RefCell::new(Vec::new()))
    }

    fn get(&self, key: &K) -> Option<Rc<V>> {
        let mut entries = self.0.borrow_mut();
        let position = entries.iter().rposition(|(known, _)| known == key)?;
        entries.get_mut(position..)?.rotate_left(1);
        entries.last().map(|(_, value)| Rc::clone(value))
    }

    fn insert(&self, key: K, value: V) -> Rc<V> {
        let (mut entries, value) = (self.0.borrow_mut(), Rc::new(value));
        if entries.len() >= CAPACITY {
            entries.remove(0);
        }
        entries.push((key, Rc::clone(&value)));
        value
    }

    pub(crate) fn get_or_insert_with(&self, key: K, make: impl FnOnce() -> V) -> Rc<V> {
        self.get(&key).unwrap_or_else(|| self.insert(key, make()))
    }
}
