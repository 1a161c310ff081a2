//! Causes that Drydock's API server lists in `details.causes` of a failed call's Status.
//!
//! Each constant is the `reason` of such a cause. Match on it, and not on the Status's message, which may change.

/// The server's store is full, so it rejects this write, or its dry run, from every user and in every namespace.
///
/// The cause's `message` says what is full, and its `field` names the limit:
///
/// | `field` | limit |
/// | --- | --- |
/// | `disk` | the free space on the volume of the embedded store |
/// | `objects` | the number of all objects |
/// | `bytes` | the size of all objects |
/// | `etcd` | etcd's space quota |
///
/// A limit for one namespace or one user never has this cause.
pub const STORE_FULL: &str = "StoreFull";
