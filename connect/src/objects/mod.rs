//! Reads and writes a cluster's objects, so that one odd object harms no other.
//!
//! kube-apiserver accepts values that our types cannot hold, such as the date 9999-12-31. `kube::Api` then fails the object's
//! whole list, and logs that list with the secrets in it. So all programs use this module's [`Api`] instead. It takes three steps,
//! and an ordinary object pays only for the first:
//!
//! 1. Decode the response as it is.
//! 2. Decode each item by itself, if necessary after a `repair` of its JSON. A write gets the original values back: see `restore`.
//! 3. Report an item that still fails as [`Unreadable`], and put a placeholder into the list.

mod api;
#[cfg(test)]
mod odd_values;
mod reflector;
mod repair;
mod restore;
#[cfg(test)]
mod tests;
mod text;
mod tokens;
mod unreadable;
mod watch;

pub use self::api::{Api, repairing_client, request};
pub use self::reflector::Reflector;
pub use self::repair::{decode, decode_value, decode_with, is_repaired_time};
pub use self::text::request_text;
pub use self::tokens::items;
pub use self::unreadable::{Unreadable, is_placeholder};
