//! What the messages of release 0.2 say in place of the status fields `cause` and `gate`.
//!
//! The plugin reads a message only if the status lacks those fields. Plugins of release 0.2 always do, so the controller
//! keeps the phrases while it supports them.

use drydock_client::noderollout::Cause;

/// [`Cause::StoreQuorum`].
pub const LOSES_QUORUM: &str = "store would lose its quorum";
/// [`Cause::PodRejected`], before the Job is created.
pub const REJECTS_POD: &str = "rejects the pod";
/// [`Cause::PodRejected`], once the Job exists.
pub const HAS_NO_POD: &str = "has no pod";

/// The cause in an older controller's message, if it is not the usual one of its reason.
#[must_use]
pub fn cause(message: &str) -> Option<Cause> {
    if message.contains(LOSES_QUORUM) {
        return Some(Cause::StoreQuorum);
    }
    (message.contains(REJECTS_POD) || message.contains(HAS_NO_POD)).then_some(Cause::PodRejected)
}

/// The gate that an older controller's message is about: `Gate "NAME" ...`, or `On OBJECT, gate "NAME" ...`. Other names
/// that it quotes, such as that of a Prometheus source, do not count.
#[must_use]
pub fn gate(message: &str) -> Option<&str> {
    let sentence = match message.strip_prefix("On ") {
        Some(rest) => rest.split_once(", ")?.1,
        None => message,
    };
    let quoted = sentence.strip_prefix(['G', 'g'])?.strip_prefix("ate \"")?;
    Some(quoted.split_once('"')?.0)
}
