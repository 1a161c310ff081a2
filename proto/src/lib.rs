//! API kinds and on-disk records: types and schemas only. No I/O, no clock, no policy.
//!
//! - [`kinds`]: the API kinds and their served versions. [`kinds::KINDS`] is the table that discovery, OpenAPI, the
//!   registry, RBAC manifests and tests iterate over.
//! - [`kms`]: the messages of KMS plugins.
//! - [`protobuf`]: the protobuf messages of the kinds, as tables of field numbers.
//! - [`storage`]: the records of the storage engine.
//!
//! The Rust types of the current version are in [`drydock_client`]. Types drop fields
//! they do not know, so the server never writes back an object decoded into them: handlers work on JSON values.

pub mod kinds;
pub mod kms;
pub mod protobuf;
mod schema;
pub mod storage;
