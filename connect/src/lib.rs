//! Builds the Kubernetes clients of all Drydock programs, by client-go's rules.
//!
//! `kubeconfig` reads files, and `select` picks a cluster and a user from them. A [`Target`] joins the result with its
//! `credentials` and its `proxy`, and makes clients: `dial` opens their connections, `transport` sends their requests.
//! [`tls`] issues and verifies certificates, for our servers too, and [`serving`] has their ports and serving certificates.
//! [`objects`] reads and writes objects through those clients, and [`file`](mod@file) reads configuration files.
//! [`LogLine`] keeps what a cluster responds from forging log lines, and [`flags`] parses the lists on the command lines of our servers.

mod authorization;
mod certificate;
mod credentials;
mod dial;
mod error;
pub mod file;
pub mod flags;
mod kubeconfig;
mod log_line;
pub mod objects;
mod proxy;
mod select;
pub mod serving;
mod target;
pub mod tls;
mod transport;
mod url;

pub use self::dial::{Options, Protocol};
pub use self::error::{Error, LoginFailed, with_causes};
pub use self::kubeconfig::{Cluster, Context, User};
pub use self::log_line::LogLine;
pub use self::select::Overrides;
pub use self::target::Target;

#[cfg(test)]
mod tests;

/// Ends the server's warning about a maintenance that selects the server's own node. The plugin omits the warning if it has
/// said more itself. Released plugins look for these words, so they must not change.
pub const OWN_NODE_WARNING: &str = "which this server runs on";

/// The response header in which drydock-apiserver publishes the identity of its store. A store that is created, restored or
/// migrated gets a new identity.
pub const STORE_ID_HEADER: &str = "drydock-store-id";

/// Every guarded value is replaced as a whole, so a poisoned lock is still consistent.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
