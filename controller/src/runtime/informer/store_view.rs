//! Views: results that are computed once from many objects of an informer's store, and then updated with each change. A relist
//! drops them.

use std::any::Any;
use std::fmt::Debug;
use std::sync::{Arc, Mutex};

use crate::runtime::sync::lock;

/// A cached result that starts empty, and is filled by its readers.
///
/// The informer updates a view while it holds the store's lock. So a view never lags behind the store, unlike state that an
/// informer's change handler maintains.
pub trait View<K>: Any + Debug + Send {
    /// Updates the result after one object was added, changed or deleted.
    fn update(&mut self, old: Option<&Arc<K>>, new: Option<&Arc<K>>);
}

/// The views of one store, one of each type.
#[derive(Debug)]
pub(crate) struct Views<K>(Mutex<Vec<Box<dyn View<K>>>>);

impl<K> Default for Views<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: 'static> Views<K> {
    pub(crate) fn update(&self, old: Option<&Arc<K>>, new: Option<&Arc<K>>) {
        for view in &mut *lock(&self.0) {
            view.update(old, new);
        }
    }

    pub(crate) fn clear(&self) {
        lock(&self.0).clear();
    }

    pub(crate) fn read<V: View<K> + Default, T>(&self, read: impl FnOnce(&mut V) -> T) -> T {
        let mut views = lock(&self.0);
        for view in &mut *views {
            let view: &mut dyn Any = &mut **view;
            if let Some(view) = view.downcast_mut() {
                return read(view);
            }
        }
        let mut view = V::default();
        let result = read(&mut view);
        views.push(Box::new(view));
        result
    }
}
