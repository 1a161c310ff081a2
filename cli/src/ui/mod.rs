//! The web page of `kubectl drydock ui`. The browser's half is in `cli/ui`.
//!
//! ```text
//! the cluster ──▶ watch ──▶ cache ──▶ state (pure) ──▶ server, routes (pure) ──▶ the browser
//! ```

pub(crate) mod cache;
pub(crate) mod routes;
pub(crate) mod server;
pub(crate) mod state;
pub(crate) mod watch;
