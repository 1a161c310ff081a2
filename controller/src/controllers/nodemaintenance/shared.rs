//! A copy-on-write value.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// A value that is cheap to clone. Mutating a shared value copies it first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CowArc<T>(Arc<T>);

impl<T> From<T> for CowArc<T> {
    fn from(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T> Deref for CowArc<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: Clone> DerefMut for CowArc<T> {
    fn deref_mut(&mut self) -> &mut T {
        Arc::make_mut(&mut self.0)
    }
}
