//! Decoding of request bodies into JSON values, and encoding of values.
//!
//! ```text
//! bytes ── json::decode / yaml::decode ──► Decoded { value, duplicates }
//!       ── protobuf::decode / cbor::decode ──► Value
//!                                             │ schema::Structural::conform, default
//! bytes ◄── encode / encode_pretty / encode_stored ── Value
//!       ◄── protobuf::encode / cbor::encode ── Value
//! ```
//!
//! Decoders return duplicate keys beside the value, for `fieldValidation`. Error texts are those of the reference
//! server (Go's `encoding/json` and `sigs.k8s.io/yaml`), since clients see them. Start at [`json::decode`].

pub mod cbor;
mod encode;
pub mod json;
pub mod protobuf;
mod syntax;
pub mod yaml;

use serde_json::Value;

pub use crate::decode_error::DecodeError;
pub(crate) use crate::decode_error::json_type;
pub(crate) use crate::decode_error::location::{Location, Segment};
pub use crate::decode_error::strict::{
    FieldValidation, StrictError, cannot_be_handled, strict_errors, strict_errors_in, strict_yaml_error,
};
pub use encode::{Stored, encode, encode_pretty, encode_stored};

/// A decoded body: the value, and its duplicate keys.
#[derive(Debug, Clone, PartialEq)]
pub struct Decoded {
    /// The value; of a duplicate key, the last value is used.
    pub value: Value,
    /// Duplicate keys, in the order in which they were found.
    pub duplicates: Vec<StrictError>,
}
