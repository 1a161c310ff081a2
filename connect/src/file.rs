//! Reads the files that a flag or a kubeconfig names: within a limit, and in the encodings that kubectl accepts.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// The limit of a file, in MiB. A kubeconfig of that size has thousands of clusters.
pub const MAX_MIB: u64 = 32;
/// The most keys and values of a YAML file, with its aliases expanded.
pub(crate) const MAX_YAML_VALUES: usize = 250_000;

/// Reads a file.
///
/// # Errors
/// The file cannot be read, or exceeds [`MAX_MIB`].
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read_up_to(File::open(path)?, MAX_MIB)
}

/// As [`read`], without blocking the runtime.
pub async fn read_in_background(path: &Path) -> io::Result<Vec<u8>> {
    let path = path.to_owned();
    tokio::task::spawn_blocking(move || read(path)).await?
}

/// Reads a stream to its end.
///
/// # Errors
/// The stream cannot be read, or has more than `max_mib` ([`ErrorKind::FileTooLarge`]).
pub fn read_up_to(stream: impl Read, max_mib: u64) -> io::Result<Vec<u8>> {
    let (mut limited, mut bytes) = (stream.take((max_mib << 20) + 1), Vec::new());
    limited.read_to_end(&mut bytes)?;
    if limited.limit() == 0 {
        let cause = format!("the file exceeds the limit of {max_mib} MiB");
        return Err(io::Error::new(ErrorKind::FileTooLarge, cause));
    }
    Ok(bytes)
}

/// Reads a text file.
pub fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    decode(&read(path)?).map(Cow::into_owned)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, which shell redirections on Windows write.
///
/// # Errors
/// The bytes are neither.
pub fn decode(bytes: &[u8]) -> io::Result<Cow<'_, str>> {
    match decode_lossy(bytes) {
        (text, false) => Ok(text),
        (_, true) => Err(io::Error::new(
            ErrorKind::InvalidData,
            "the file is neither UTF-8 nor UTF-16",
        )),
    }
}

/// The text, and whether malformed bytes were replaced in it.
pub(crate) fn decode_lossy(bytes: &[u8]) -> (Cow<'_, str>, bool) {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    (text, is_malformed)
}

/// The limits with which a YAML file is parsed. They apply to the text with its aliases expanded, so the aliases need none of
/// their own. By default the parser rejects many aliases of one anchor, which generated files have.
pub fn yaml_options() -> serde_saphyr::Options {
    serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            max_nodes: MAX_YAML_VALUES,
            max_aliases: MAX_YAML_VALUES,
            max_anchors: MAX_YAML_VALUES,
            max_merge_keys: MAX_YAML_VALUES,
            max_total_scalar_bytes: usize::try_from(MAX_MIB << 20).unwrap_or(usize::MAX),
            enforce_alias_anchor_ratio: false,
        },
        // Templates often quote numbers and booleans.
        coerce_quoted_scalars: true,
    }
}

/// Whether a YAML file was rejected for a limit of [`yaml_options`].
pub(crate) fn exceeds_yaml_limit(error: &serde_saphyr::Error) -> bool {
    match error.without_snippet() {
        serde_saphyr::Error::AliasError { error, .. } => exceeds_yaml_limit(error),
        error => matches!(
            error,
            serde_saphyr::Error::Budget { .. } | serde_saphyr::Error::AliasReplayLimitExceeded { .. }
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_may_reach_its_limit_and_no_more() {
        assert_eq!(read_up_to(io::repeat(0).take(1 << 20), 1).unwrap().len(), 1 << 20);
        let error = read_up_to(io::repeat(0), 1).unwrap_err();
        assert_eq!(error.to_string(), "the file exceeds the limit of 1 MiB");
    }

    #[test]
    fn numbers_and_booleans_may_be_quoted() {
        let read: (u16, bool) =
            serde_saphyr::from_str_with_options("['443', 'true']", yaml_options()).unwrap();
        assert_eq!(read, (443, true));
    }

    #[test]
    fn text_is_utf8_or_has_a_byte_order_mark() {
        for bytes in [
            &b"\xc3\xa4"[..],
            b"\xef\xbb\xbf\xc3\xa4",
            b"\xff\xfe\xe4\0",
            b"\xfe\xff\0\xe4",
        ] {
            assert_eq!(decode(bytes).unwrap(), "ä");
        }
        decode(b"\xe4").unwrap_err();
    }
}
