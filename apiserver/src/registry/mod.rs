//! The registry creates, updates and deletes objects by the rules of their kind. It knows storage and kinds, but not HTTP.
//! Start at [`store`].
//!
//! - [`resource`], [`served_version`], [`endpoint`], [`catalog`]: what is served: names, versions with their schemas, and the
//!   conversion between a version and the stored form.
//! - [`kinds`]: the list of our kinds, each with a [`registration`]. [`evictionrequest`], [`nodemaintenance`], [`noderollout`],
//!   [`evictionhook`] and [`evictioninterceptor`] each have `strategy` (which rules run for which write), `validation` (field by
//!   field) and `columns` (what `kubectl get` prints). Some also have `transitions` (which updates are allowed).
//! - [`strategy`]: the trait that holds a kind's rules. [`part`]: whether a write changes the object or its status.
//! - [`admission`]: what the registry requires of admission control, which is in `crate::admission`.
//! - [`store`]: create, update and delete, the same for every kind. `backoff` spaces retries after write conflicts.
//! - [`metadata`], [`deletion`]: system metadata, finalizers and graceful deletion. Pure.
//! - [`restored`]: the annotation that pauses an object from a backup until a person confirms it. Pure.
//! - `conditions`, `numbers`, `view`: validation of conditions and numbers, and typed access to parts of an object. Pure.
//! - [`attributes`]: the labels and fields by which an object can be selected. Pure.
//! - `storage_errors`: the API error for each error of the storage and the cache.

pub mod admission;
pub mod attributes;
mod backoff;
pub mod caller;
pub mod catalog;
mod conditions;
pub mod deletion;
pub mod endpoint;
pub mod evictionhook;
pub mod evictioninterceptor;
pub mod evictionrequest;
pub mod kinds;
pub mod metadata;
pub mod nodemaintenance;
pub mod noderollout;
mod nulls;
mod numbers;
pub mod part;
pub mod registration;
pub mod resource;
pub mod restored;
pub mod served_version;
mod storage_errors;
pub mod store;
pub mod strategy;
mod view;

#[cfg(test)]
mod tests;
