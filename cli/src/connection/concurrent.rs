//! Runs independent API reads concurrently, a few at a time. In sequence, each would cost a round trip to a distant cluster.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::error::Error;

/// How many API calls a session may have in flight through its transport, not counting open watches.
pub(crate) const MOST_CALLS: usize = 16;

/// The result of `read` for each item, in the order of the items.
pub(crate) async fn each<I: IntoIterator, F: Future>(
    items: I,
    read: impl FnMut(I::Item) -> F,
) -> Vec<F::Output> {
    stream::iter(items).map(read).buffered(MOST_CALLS).collect().await
}

/// Like `each`, but returns the error of the first item that fails.
pub(crate) async fn try_each<I: IntoIterator, T, F: Future<Output = Result<T, Error>>>(
    items: I,
    read: impl FnMut(I::Item) -> F,
) -> Result<Vec<T>, Error> {
    stream::iter(items)
        .map(read)
        .buffered(MOST_CALLS)
        .try_collect()
        .await
}

/// Like `try_each`, but flattens the results, for reads that each return any number of items.
pub(crate) async fn try_flat<I: IntoIterator, T: IntoIterator, F: Future<Output = Result<T, Error>>>(
    items: I,
    read: impl FnMut(I::Item) -> F,
) -> Result<Vec<T::Item>, Error> {
    Ok(try_each(items, read).await?.into_iter().flatten().collect())
}
