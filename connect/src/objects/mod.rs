//! Reads and writes a cluster's objects, so that one odd object harms no other.
//!
//! kube-apiserver accepts values that our types cannot hold, such as the date 9999-12-31. `kube::Api` then fails the object's
//! whole list, and logs that list with the secrets in it. So all programs use this module's [`Api`] instead. It takes three steps,
//! and an ordinary object pays only for the first:
//!
//! 1. Decode the response as it is.
//! 2. Decode each item by itself, if necessary after a `repair` of its JSON. A write gets the original values back: see `restore`.
//! 3. Report an item that still fails as [`Unreadable`], and put a placeholder into the list.
//!
//! Before that, `response` rejects what a proxy has sent in place of Kubernetes, and `size` an object that is too large to decode.

mod api;
mod backoff;
#[cfg(test)]
mod odd_values;
mod reflector;
mod repair;
mod response;
mod restore;
mod size;
#[cfg(test)]
mod tests;
mod tokens;
mod unreadable;
mod watch;

pub use self::api::{Api, repairing_client, request};
pub use self::backoff::{Backoff, is_unavailable, retry_after, watch_status};
pub use self::reflector::Reflector;
pub use self::repair::{decode, decode_value, decode_with, is_repaired_time};
pub use self::response::{NO_STATUS, request_response, request_text};
pub use self::size::{Excess, MAX_OBJECT_BYTES, MAX_OBJECT_VALUES, check_size};
pub use self::tokens::items;
pub use self::unreadable::{Unreadable, is_placeholder};
