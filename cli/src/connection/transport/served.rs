//! Remembers which reads have succeeded, so that a command that polls can tell a restart of kube-apiserver from a missing
//! permission or object.
//!
//! A restarting kube-apiserver can briefly respond with 403 or 404 to requests that it has served before.

use std::collections::BTreeSet;

use http::{Method, StatusCode, Uri};
use kube::core::Status;

use crate::error::{Error, is_webhook_denial, names_an_object};
use crate::terminal::printable;

/// How many distinct reads are remembered. Later reads are not remembered: a poll repeats reads that the command made early, and
/// those are enough to reveal a restart.
const MOST_READS: usize = 10_000;

#[derive(Default)]
pub(super) struct ServedReads {
    reads: BTreeSet<String>,
    /// How many polls are in progress.
    pub(super) polls: usize,
}

impl ServedReads {
    /// Remembers a read that succeeded, or that got a 404 for a named object.
    ///
    /// A 403, or a 404 that names no object, may mean that kube-apiserver is restarting. If a write or a remembered read gets
    /// such a response during a poll, this fails with [`Error::NoLongerServed`].
    pub(super) fn check(
        &mut self,
        method: &Method,
        uri: &Uri,
        code: StatusCode,
        body: &[u8],
    ) -> Result<(), Error> {
        let (is_read, uri) = (method == Method::GET, uri.to_string());
        // Strip the `continue` token, so that all pages of a list count as one read.
        let read = uri
            .split_once("&continue=")
            .map_or(uri.as_str(), |(first, _)| first);
        let status = || serde_json::from_slice::<Status>(body).ok();
        let is_missing = code == StatusCode::NOT_FOUND;
        if code.is_success() || (is_missing && status().is_some_and(|status| names_an_object(&status))) {
            if is_read && self.reads.len() < MOST_READS {
                self.reads.insert(read.to_owned());
            }
        } else if (is_missing || code == StatusCode::FORBIDDEN)
            && self.polls > 0
            && (!is_read || self.reads.contains(read))
            && !status().is_some_and(|status| is_webhook_denial(&status))
        {
            let message = status().map_or_else(
                || String::from_utf8_lossy(body).into_owned(),
                |status| status.message,
            );
            return Err(Error::NoLongerServed {
                code: code.as_u16(),
                message: printable(message.trim()),
            });
        }
        Ok(())
    }
}
