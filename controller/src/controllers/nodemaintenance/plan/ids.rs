//! Typed indexes, and tables that accept only their own type of index.

use std::marker::PhantomData;
use std::ops::{Index, IndexMut};

/// The ID of a row: a typed index into a [`Table`].
pub(super) trait Id: Copy {
    /// Only [`Table`] calls this, so that every ID refers to an existing row.
    fn at(position: usize) -> Self;
    fn position(self) -> usize;
}

macro_rules! id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub(super) struct $name(usize);

        impl Id for $name {
            fn at(position: usize) -> Self {
                Self(position)
            }

            fn position(self) -> usize {
                self.0
            }
        }
    };
}

id! {
    /// The ID of a node. Its position is the node's index in `ClusterState::nodes`.
    NodeId
}
id! {
    PodId
}
id! {
    /// The ID of a maintenance. An older maintenance has a lower ID.
    MaintenanceId
}

pub(super) type ByNode<T> = Table<NodeId, T>;
pub(super) type ByPod<T> = Table<PodId, T>;
pub(super) type ByMaintenance<T> = Table<MaintenanceId, T>;

/// One value for each ID of type `I`. The planner builds one table per ID type and derives all others by [`Table::map`], so every
/// ID is valid in every table of its type.
#[derive(Debug)]
pub(super) struct Table<I, T>(Vec<T>, PhantomData<I>);

impl<I: Id, T> Table<I, T> {
    /// Builds one row from each item. `row` also gets the ID of the new row.
    pub(super) fn build<S>(items: impl Iterator<Item = S>, mut row: impl FnMut(I, S) -> T) -> Self {
        let rows = items
            .enumerate()
            .map(|(position, item)| row(I::at(position), item));
        Self(rows.collect(), PhantomData)
    }

    /// Builds a table with the same IDs, by applying `row` to each value.
    pub(super) fn map<'a, U>(&'a self, row: impl FnMut(&'a T) -> U) -> Table<I, U> {
        Table(self.0.iter().map(row).collect(), PhantomData)
    }

    /// The ID of the row at this position, if there is such a row.
    pub(super) fn id_at(&self, position: usize) -> Option<I> {
        (position < self.0.len()).then(|| I::at(position))
    }

    pub(super) fn iter(&self) -> std::slice::Iter<'_, T> {
        self.0.iter()
    }
}

impl<I: Id, T> Index<I> for Table<I, T> {
    type Output = T;

    #[expect(
        clippy::indexing_slicing,
        reason = "all tables of an index have the same rows"
    )]
    fn index(&self, id: I) -> &T {
        &self.0[id.position()]
    }
}

impl<I: Id, T> IndexMut<I> for Table<I, T> {
    #[expect(
        clippy::indexing_slicing,
        reason = "all tables of an index have the same rows"
    )]
    fn index_mut(&mut self, id: I) -> &mut T {
        &mut self.0[id.position()]
    }
}
