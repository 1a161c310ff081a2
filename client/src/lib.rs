//! Types and helpers for programs that use Drydock.
//!
//! The kinds of `coordination.k8s.io/v1alpha3` work with `kube::Api`. Your program chooses the version feature of
//! `k8s-openapi`. Without the default feature `sdk`, this crate has only the types.

// Other people's programs import this crate, and no other of the workspace.
#![warn(missing_docs, clippy::must_use_candidate, clippy::missing_errors_doc)]

pub mod cause;
#[cfg(feature = "sdk")]
pub mod drain;
#[cfg(feature = "sdk")]
mod error;
pub mod evictionhook;
pub mod evictioninterceptor;
pub mod evictionrequest;
#[cfg(feature = "sdk")]
pub mod interceptor;
pub mod metadata;
pub mod nodeagent;
pub mod nodemaintenance;
pub mod noderollout;
pub mod reason;
#[cfg(feature = "sdk")]
pub mod requester;
mod resource;
#[doc(hidden)]
pub mod schema;
mod string_enum;

#[cfg(feature = "sdk")]
pub use error::Error;

/// The API group of every kind.
pub const GROUP: &str = "coordination.k8s.io";
