//! The size limits of a cluster dump, and the errors of reading one.

use std::io;

use drydock_connect::objects::{Excess, MAX_OBJECT_BYTES, MAX_OBJECT_VALUES};
use drydock_machinery::excerpt::cut;

/// The most bytes that all files together may have.
pub(super) const MAX_BYTES: u64 = 2 << 30;
/// The most objects that a dump may have, counting the kinds that `check` reads, and list items whose kind is not known yet.
/// Kubernetes supports 150,000 pods.
pub(super) const MAX_OBJECTS: usize = 500_000;
/// A map or list at this depth is emptied. Only free content, which `check` does not read, is nested so deeply.
pub(super) const MAX_JSON_DEPTH: usize = 100;
/// The nesting limit of [`drydock_machinery::codec::yaml`], repeated here for the error message.
pub(super) const MAX_YAML_DEPTH: usize = 64;
/// At most this many bytes of a parser's or kubectl's message are quoted in an error.
const MAX_MESSAGE_BYTES: usize = 300;

/// Why a file cannot be used. If a variant's first field is a `usize`, it is a line number.
#[derive(Debug, thiserror::Error)]
pub(super) enum DumpError {
    #[error("the file is truncated: it ends inside a list or an object")]
    Truncated,
    #[error("the dump exceeds the limit of {} GiB", MAX_BYTES >> 30)]
    TooLarge,
    #[error("the dump exceeds the limit of {MAX_OBJECTS} objects")]
    TooManyObjects,
    #[error("line {0}: {1}")]
    ObjectTooLarge(usize, Excess),
    #[error("line {0}: the nesting exceeds the limit of {1} levels")]
    TooDeep(usize, usize),
    #[error(
        "line {0}: the object has more than 100 aliases, or with them expanded exceeds the limit of {mib} MiB or \
         {MAX_OBJECT_VALUES} keys and values. Dump it with -o json",
        mib = MAX_OBJECT_BYTES >> 20
    )]
    TooManyValues(usize),
    #[error("line {0}: the pod {1} has no status, so this is a manifest or a truncated dump. {NEEDS_PODS}")]
    NoStatus(usize, String),
    #[error("line {0}: kubectl failed while it wrote the dump: {cause}", cause = cut(.1, MAX_MESSAGE_BYTES))]
    Incomplete(usize, String),
    #[error(
        "line {0}: the file is neither UTF-8 nor UTF-16 with a byte order mark. If it is an archive, unpack it first"
    )]
    NotText(usize),
    #[error("the file is empty. Did the command that wrote it fail?")]
    Empty,
    #[error("line {0}: this is a table. Dump the objects with -o json")]
    Table(usize),
    #[error("line {0}: this is a line of kubectl's log. Dump only its standard output, without 2>&1")]
    Log(usize),
    #[error("line {0}: there is text above the dump, such as a shell's prompt. Remove it")]
    Preamble(usize),
    #[error(
        "line {0}: the dump has two versions of the {1}, and it is unknown which is current. Leave one out"
    )]
    Ambiguous(usize, String),
    #[error("line {0}: {cause}", cause = cut(.1, MAX_MESSAGE_BYTES))]
    Invalid(usize, String),
    #[error("{0}")]
    Io(io::Error),
}

pub(super) const NEEDS_PODS: &str =
    "check needs the running pods of a cluster; kubectl drydock check --help shows how to dump them";

impl From<io::Error> for DumpError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof {
            Self::Truncated
        } else {
            Self::Io(error)
        }
    }
}
