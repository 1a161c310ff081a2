//! Reads the body of a response for as long as it keeps arriving, and decompresses it.

use std::io::Read as _;
use std::time::Duration;

use flate2::bufread::MultiGzDecoder;
use http::HeaderMap;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH};
use http_body_util::BodyExt as _;
use kube::client::Body;
use tower::BoxError;

use crate::error::Error;

/// The limit of a decompressed response: more than a page of 500 objects of the largest size that etcd stores by default.
const MOST_MIB: usize = 1024;

pub(super) async fn in_time<T>(limit: Duration, work: impl Future<Output = T>) -> Result<T, Error> {
    let result = tokio::time::timeout(limit, work).await;
    result.map_err(|_| Error::NoResponse(limit.as_secs()))
}

/// Reads the whole body, and decompresses gzip. Fails if no data arrives for the duration `silence`.
pub(super) async fn read(
    headers: &mut HeaderMap,
    mut body: Body,
    silence: Duration,
) -> Result<Vec<u8>, BoxError> {
    let mut bytes = Vec::new();
    while let Some(frame) = in_time(silence, body.frame()).await? {
        if let Some(data) = frame?.data_ref() {
            bytes.extend_from_slice(data);
        }
    }
    let encoding = headers.remove(CONTENT_ENCODING);
    if bytes.is_empty() || !encoding.is_some_and(|name| name.as_bytes().eq_ignore_ascii_case(b"gzip")) {
        return Ok(bytes);
    }
    headers.remove(CONTENT_LENGTH);
    Ok(decompress(&bytes, MOST_MIB)?)
}

fn decompress(bytes: &[u8], most_mib: usize) -> Result<Vec<u8>, Error> {
    let (mut plain, most) = (Vec::new(), most_mib << 20);
    let why = match MultiGzDecoder::new(bytes)
        .take(most as u64 + 1)
        .read_to_end(&mut plain)
    {
        Ok(length) if length <= most => return Ok(plain),
        Ok(_) => format!("it decompresses to more than {most_mib} MiB"),
        Err(error) => format!("its gzip is invalid: {error}"),
    };
    Err(Error::Decode(format!("{why}. Try --disable-compression")))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::connection::transport) fn gzip(plain: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut encoder = flate2::bufread::GzEncoder::new(plain, flate2::Compression::fast());
        encoder.read_to_end(&mut bytes).unwrap();
        bytes
    }

    #[test]
    fn only_whole_gzip_within_the_limit_is_read() {
        let (full, more) = (gzip(&vec![0; 1 << 20]), gzip(b"x"));
        assert_eq!(decompress(&full, 1).unwrap().len(), 1 << 20);
        assert_eq!(decompress(&more.repeat(2), 1).unwrap(), b"xx");
        for (bytes, cause) in [
            ([full.as_slice(), &more].concat(), "more than 1 MiB"),
            (full[..full.len() - 1].to_vec(), "invalid"),
            (b"this is no gzip".to_vec(), "invalid"),
        ] {
            let error = decompress(&bytes, 1).map(drop).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
