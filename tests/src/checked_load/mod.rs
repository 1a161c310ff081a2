//! The load of the soak and of the fault runs: writers, watchers and lists whose every result a [`Ledger`](crate::ledger::Ledger)
//! checks.
//!
//! The two differ in their [`Profile`] and in their [`Client`]s. A client of one healthy server may only get 429. A client of
//! several servers also tolerates what a failing server does, and goes to the next one.

mod client;
mod lists;
mod state;
mod watchers;
mod writers;

pub(crate) use self::client::{Client, Opened};
pub(crate) use self::lists::{Beats, list, lists};
pub(crate) use self::state::{Class, Load, Profile, count, read};
pub(crate) use self::watchers::{Observer, Watcher};
pub(crate) use self::writers::Writers;
