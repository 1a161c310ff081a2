//! The plugin's errors, with their messages for people and their exit codes for scripts.

use std::fmt;

use drydock_connect::objects::NO_STATUS;
use drydock_drain::stand_in;
use drydock_drain::text::hints::DOCTOR;
use kube::core::Status;

use crate::terminal::printable;
use crate::terminal::same_cluster::SameCluster;

/// The exit codes. `docs/reference/plugin.md` documents them; a test compares the two.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum ExitStatus {
    /// The command did what it was asked to do.
    Success = 0,
    /// An error without a code of its own.
    Failure = 1,
    /// The command line is wrong.
    Usage = 2,
    /// An object does not exist, or a selector matches nothing.
    NotFound = 3,
    /// The user is not authenticated or lacks a permission, or the dump that `check` reads is incomplete.
    Forbidden = 4,
    /// Drydock is not installed in the cluster, or its server is unavailable.
    NotInstalled = 5,
    /// A wait has timed out: `--timeout` has passed, or the controller has not carried out a change in time.
    TimedOut = 6,
    /// The server or the plugin has refused the change: the object is invalid, exists already, has changed, or is in the wrong
    /// state.
    Refused = 7,
    /// `preflight`, `drain` or `rollout start` found something that blocks a drain, or `check` has a finding that `--fail-on` selects.
    Blocked = 8,
    /// The awaited result will not come: the drain, rollout or eviction has failed, or was completed, canceled or deleted first.
    Ended = 9,
    /// The cluster cannot be reached or does not respond in time, or the kubeconfig cannot be used.
    Unreachable = 10,
    /// A check of `doctor` failed.
    Unhealthy = 11,
    /// No check of `doctor` failed, but some could not be made.
    NotChecked = 12,
    /// Interrupted with Ctrl-C or, in `drain --kubectl-compatible`, with SIGTERM.
    Interrupted = 130,
}

impl ExitStatus {
    /// All codes in order, with what they mean in a few words.
    pub const ALL: [(Self, &'static str); 14] = [
        (Self::Success, "success"),
        (Self::Failure, "any other error"),
        (Self::Usage, "the command line is wrong"),
        (Self::NotFound, "an object does not exist"),
        (Self::Forbidden, "permission is denied, or the dump is incomplete"),
        (Self::NotInstalled, "Drydock is not installed or not available"),
        (Self::TimedOut, "--timeout has passed"),
        (Self::Refused, "the server has rejected the write"),
        (Self::Blocked, "something blocks a drain"),
        (
            Self::Ended,
            "the awaited drain, rollout or eviction failed or was ended early",
        ),
        (Self::Unreachable, "the cluster cannot be reached"),
        (Self::Unhealthy, "doctor found a failure"),
        (Self::NotChecked, "doctor could not check everything"),
        (Self::Interrupted, "interrupted with Ctrl-C"),
    ];

    /// The numeric exit code.
    pub const fn code(self) -> u8 {
        self as u8
    }
}

/// The advice for an outage of Drydock. It names two commands that work without Drydock's server.
fn recovery(same_cluster: &SameCluster) -> String {
    format!(
        "Find the cause: {}\nIf Drydock stays unavailable, you can return a node to service once nobody is working on it \
         (undo: kubectl cordon): {}",
        same_cluster.command(DOCTOR),
        same_cluster.command("kubectl drydock release NODE --force")
    )
}

/// Why a command failed. `Display` omits the advice on outages, so that other messages can quote the error.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The command line, or a file that it names, is wrong in a way that clap cannot see.
    #[error("{0}")]
    Usage(String),
    /// The kubeconfig cannot be used.
    #[error("the kubeconfig cannot be used: {0}")]
    Kubeconfig(String),
    /// The cluster cannot be reached.
    #[error("the cluster cannot be reached: {0}")]
    Unreachable(String),
    /// A call got no response within this many seconds. The limit is usually `--request-timeout` or its default.
    #[error("no response from the cluster within {0} s (--request-timeout)")]
    NoResponse(u64),
    /// The cluster does not serve Drydock's kinds.
    #[error("Drydock is not installed in this cluster: it does not serve coordination.k8s.io/v1alpha3")]
    NotInstalled,
    /// Drydock's API is registered, but its server is unavailable: a call got a 503, or discovery came from the stand-in.
    #[error("Drydock is installed, and its server is not available: {0}")]
    NotAvailable(String),
    /// An object does not exist, or a selector matches nothing.
    #[error("{0}")]
    NotFound(String),
    /// The user lacks a permission, or admission control has denied the call with a 403.
    #[error("{0}")]
    Forbidden(String),
    /// A dump lacks objects that the verdict depends on.
    #[error("{0} kubectl drydock check --help shows how to make a complete dump")]
    IncompleteDump(String),
    /// The verdict depends on objects that cannot be decoded.
    #[error("the check is incomplete, since pods or PDBs cannot be decoded")]
    Undecodable,
    /// A 401: kube-apiserver rejects the user's credential, or Drydock's server rejects kube-apiserver's.
    #[error(
        "the cluster does not accept the credential of this kubeconfig, which may have expired. Log in again ({0})"
    )]
    Unauthorized(String),
    /// The kubeconfig's credential plugin has failed, or has not finished in time.
    #[error("the login failed: {0}")]
    LoginFailed(String),
    /// A 403, or a 404 for the API path rather than for an object, while a command such as `drain --wait` polls. Applies only to
    /// writes, and to reads that earlier succeeded or found the object missing.
    ///
    /// kube-apiserver responds like that while it restarts, so the poll must be repeated. If the error were `Forbidden` or
    /// `NotFound`, the command might continue without the data instead.
    #[error("{message} ({code})")]
    NoLongerServed {
        /// The HTTP status.
        code: u16,
        /// The message of the server.
        message: String,
    },
    /// A wait, such as `drain --wait`, has given up after repeated failures.
    #[error("{cause}\n{advice}")]
    WaitEnded {
        /// Why the wait's last poll failed.
        cause: Box<Self>,
        /// Tells the user how to resume the wait. For some waits, it also says which work continues in the cluster.
        advice: String,
    },
    /// The server has rejected the write as invalid, or the plugin itself has refused the change.
    #[error("{0}")]
    Refused(String),
    /// The object exists already, or has changed.
    #[error("{0}")]
    Conflict(String),
    /// A wait has timed out: `--timeout` has passed, or the controller has not carried out a change in time.
    #[error("{0}")]
    TimedOut(String),
    /// The history of drains cannot be read.
    #[error("{0}")]
    History(String),
    /// The awaited result will not come: the drain, rollout or eviction has failed or was ended early.
    #[error("{0}")]
    Ended(String),
    /// `preflight` found something that blocks a drain, or `check` has a finding that `--fail-on` selects. The findings have
    /// already been printed.
    #[error("something blocks a drain")]
    Blocked,
    /// `drain` or `rollout start` found pods that would block, and no flag says what to do with them.
    #[error("nothing was changed, since pods would block the drain.\n{0}")]
    Protected(String),
    /// A check of `doctor` failed. The findings have already been printed.
    #[error("Drydock is not healthy")]
    Unhealthy,
    /// `doctor` could not make some checks. The findings have already been printed.
    #[error("not everything was checked")]
    NotChecked,
    /// Several errors of `drain --kubectl-compatible`, printed as a list in kubectl's format.
    #[error("[{}]", .0.join(", "))]
    Several(Vec<String>),
    /// Some nodes were not drained. The details have already been printed.
    #[error("not all nodes were drained")]
    NotDrained,
    /// The server has sent this many distinct warnings, and `--warnings-as-errors` is set.
    #[error("warnings received: {0}")]
    Warnings(usize),
    /// An error response that no other variant covers.
    #[error("{message} ({code})")]
    Response {
        /// The HTTP status.
        code: u16,
        /// The message of the server.
        message: String,
    },
    /// A response cannot be decoded, or the output cannot be serialized.
    #[error("the response of the server cannot be read: {0}")]
    Decode(String),
    /// A cluster dump that `check` reads cannot be used.
    #[error("{0}")]
    Dump(String),
    /// Local I/O has failed, as on a file or the terminal.
    #[error("{what}: {source}")]
    Io {
        /// What was read or written.
        what: String,
        /// Why it failed.
        source: std::io::Error,
    },
    /// The program that reads the output, such as `head`, has closed the pipe. The plugin then exits without a message,
    /// unless the command waits for a goal: in that case, `commands::run` replaces this error with `Io`.
    #[error("the output was closed")]
    OutputClosed,
    /// The user has pressed Ctrl-C, or `drain --kubectl-compatible` has received SIGTERM.
    #[error("interrupted")]
    Interrupted,
}

impl Error {
    /// The exit code.
    pub fn exit_status(&self) -> ExitStatus {
        match self {
            Self::WaitEnded { cause, .. } => cause.exit_status(),
            Self::Usage(_) => ExitStatus::Usage,
            Self::Kubeconfig(_) | Self::Unreachable(_) | Self::NoResponse(_) => ExitStatus::Unreachable,
            Self::NotInstalled | Self::NotAvailable(_) => ExitStatus::NotInstalled,
            Self::NotFound(_) | Self::NoLongerServed { code: 404, .. } => ExitStatus::NotFound,
            Self::Forbidden(_)
            | Self::Unauthorized(_)
            | Self::LoginFailed(_)
            | Self::NoLongerServed { .. }
            | Self::Undecodable
            | Self::IncompleteDump(_) => ExitStatus::Forbidden,
            Self::Refused(_) | Self::Several(_) | Self::Conflict(_) => ExitStatus::Refused,
            Self::TimedOut(_) => ExitStatus::TimedOut,
            Self::Ended(_) => ExitStatus::Ended,
            Self::Blocked | Self::Protected(_) => ExitStatus::Blocked,
            Self::Unhealthy => ExitStatus::Unhealthy,
            Self::NotChecked => ExitStatus::NotChecked,
            Self::Interrupted => ExitStatus::Interrupted,
            Self::OutputClosed => ExitStatus::Success,
            Self::NotDrained
            | Self::History(_)
            | Self::Warnings(_)
            | Self::Response { .. }
            | Self::Decode(_)
            | Self::Dump(_)
            | Self::Io { .. } => ExitStatus::Failure,
        }
    }

    /// Whether the error says that an object does not exist.
    pub const fn is_not_found(&self) -> bool {
        matches!(self, Self::NotFound(_))
    }

    /// Whether the error is `Forbidden` or `Unauthorized`. After such an error, some commands continue without the data.
    pub const fn is_forbidden(&self) -> bool {
        matches!(self, Self::Forbidden(_) | Self::Unauthorized(_))
    }

    /// The message, followed by advice if the error suggests that Drydock is down or not installed. Use it for the final report
    /// of a failure, in the terminal or on the web page.
    pub(crate) fn with_advice(&self, same_cluster: &SameCluster) -> String {
        let recovery = recovery(same_cluster);
        match self {
            Self::NotInstalled => {
                format!("{self}. See deploy/README.md, or choose another cluster with --context\n{recovery}")
            }
            Self::NoResponse(_) | Self::NotAvailable(_) => format!("{self}\n{recovery}"),
            _ => self.to_string(),
        }
    }

    /// Like `with_advice`, for `check` and `preflight`. It omits the outage advice after a timeout, because a timeout of these
    /// commands does not show that Drydock is down.
    pub(crate) fn with_advice_for_prediction(&self, same_cluster: &SameCluster) -> String {
        match self {
            Self::NoResponse(_) => self.to_string(),
            _ => self.with_advice(same_cluster),
        }
    }

    /// The error for a response from the stand-in, which is the endpoint of Drydock's installer that answers for the API while
    /// Drydock's server is down.
    pub(crate) fn of_stand_in() -> Self {
        Self::NotAvailable("a stand-in is responding in its place".to_owned())
    }

    /// Converts the error of an API call. `is_ours` says whether the call went to Drydock's API.
    pub(crate) fn of_call(error: &kube::Error, is_ours: bool) -> Self {
        if let kube::Error::Service(cause) = error {
            // Unwrap the errors that the plugin's own transport layer has raised.
            match cause.downcast_ref() {
                Some(Self::NoResponse(seconds)) => return Self::NoResponse(*seconds),
                Some(Self::LoginFailed(why)) => return Self::LoginFailed(why.clone()),
                Some(Self::Decode(why)) => return Self::Decode(why.clone()),
                Some(Self::NoLongerServed { code: 404, .. }) if is_ours => return Self::NotInstalled,
                Some(Self::NoLongerServed { code, message }) => {
                    return Self::NoLongerServed {
                        code: *code,
                        message: message.clone(),
                    };
                }
                _ => {}
            }
        }
        match error {
            kube::Error::Api(status) => Self::of_status(status, is_ours),
            kube::Error::SerdeError(error) => Self::Decode(error.to_string()),
            kube::Error::BuildRequest(error) => Self::Usage(error.to_string()),
            error => Self::Unreachable(drydock_connect::with_causes(error)),
        }
    }

    fn of_status(status: &Status, is_ours: bool) -> Self {
        let text = printable(&status.message);
        // A message of Kubernetes explains itself. A proxy's page may not.
        let message = match status.reason.as_str() {
            NO_STATUS if text.is_empty() => format!("the response has the status {}", status.code),
            NO_STATUS => format!("{text} ({})", status.code),
            _ => text.clone(),
        };
        match status.code {
            // A webhook chooses its code, which then says nothing about the object, the login or Drydock's server.
            401 | 404 | 409 | 503 if is_webhook_denial(status) => Self::Refused(message),
            404 if is_ours && !names_an_object(status) => Self::NotInstalled,
            // Replace the stand-in's message, whose advice is meant for other clients.
            503 if is_ours && has_cause(status, stand_in::CAUSE) => Self::of_stand_in(),
            503 if is_ours => Self::NotAvailable(message),
            404 => Self::NotFound(message),
            401 => Self::Unauthorized(message),
            403 => Self::Forbidden(message),
            409 => Self::Conflict(message),
            422 | 400 => Self::Refused(message),
            code => Self::Response { code, message: text },
        }
    }

    /// Wraps an I/O error. A broken pipe becomes [`Self::OutputClosed`].
    pub(crate) fn io(what: impl fmt::Display, source: std::io::Error) -> Self {
        if source.kind() == std::io::ErrorKind::BrokenPipe {
            return Self::OutputClosed;
        }
        Self::Io {
            what: what.to_string(),
            source,
        }
    }
}

/// Whether an admission webhook has denied the request. Only the start of the message shows that.
/// <https://github.com/kubernetes/apiserver/blob/v0.34.3/pkg/admission/plugin/webhook/errors/statuserror.go>
pub(crate) fn is_webhook_denial(status: &Status) -> bool {
    status.message.starts_with("admission webhook \"")
}

/// Whether the status names an object. A 404 for a missing object does, and a 404 for a missing API does not.
pub(crate) fn names_an_object(status: &Status) -> bool {
    status.details.iter().any(|details| !details.name.is_empty())
}

fn has_cause(status: &Status, cause: &str) -> bool {
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    causes.any(|one| one.reason == cause)
}

impl From<drydock_client::Error> for Error {
    fn from(error: drydock_client::Error) -> Self {
        match error {
            drydock_client::Error::Rejected(status) => Self::of_status(&status, true),
            drydock_client::Error::Client(error) => Self::of_call(&error, true),
            drydock_client::Error::Timeout => Self::Unreachable(error.to_string()),
            error => Self::Refused(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_codes_are_distinct_and_complete() {
        let codes: std::collections::BTreeSet<u8> =
            ExitStatus::ALL.iter().map(|(status, _)| status.code()).collect();
        assert_eq!(codes.len(), ExitStatus::ALL.len());
        assert_eq!(codes.first(), Some(&0));
    }

    #[test]
    fn documentation_lists_every_exit_code() {
        let page = include_str!("../../docs/reference/plugin.md");
        for (status, meaning) in ExitStatus::ALL {
            let row = format!("| {} | {meaning} |", status.code());
            assert!(page.contains(&row), "{row}");
        }
    }

    #[test]
    fn the_stand_in_is_recognized_by_its_cause() {
        let status = serde_json::json!({"code": 503, "message": "Reworded.", "details": {"causes": [{"reason": stand_in::CAUSE}]}});
        let error = Error::of_status(&serde_json::from_value(status).unwrap(), true);
        assert_eq!(error.to_string(), Error::of_stand_in().to_string());
    }

    #[test]
    fn advice_on_an_outage_is_given_once_and_apart_from_the_message() {
        let response = |code: u16, message: &str| {
            let status = serde_json::json!({"code": code, "message": message});
            Error::of_status(&serde_json::from_value::<Status>(status).unwrap(), true)
        };
        let prod = SameCluster::of_context("prod");
        for error in [
            Error::of_stand_in(),
            response(503, "service unavailable"),
            response(404, "404 page not found"),
            Error::NoResponse(30),
        ] {
            assert!(!error.to_string().contains("kubectl"), "{error}");
            let text = error.with_advice(&prod);
            assert!(text.ends_with("release NODE --force --context=prod"), "{text}");
            assert_eq!(
                text.matches("kubectl drydock doctor --context=prod").count(),
                1,
                "{text}"
            );
            assert!(!text.contains("apiservice"), "{text}");
        }
        assert_eq!(response(403, "no").with_advice(&prod), "no");
        assert!(
            !Error::NoResponse(30)
                .with_advice_for_prediction(&prod)
                .contains("kubectl")
        );
    }

    #[test]
    fn a_closed_output_is_no_error() {
        let error = Error::io("write", std::io::ErrorKind::BrokenPipe.into());
        assert_eq!(error.exit_status(), ExitStatus::Success);
        let error = Error::io("read plan.yaml", std::io::ErrorKind::NotFound.into());
        assert_eq!(error.exit_status(), ExitStatus::Failure);
        assert!(error.to_string().starts_with("read plan.yaml: "));
    }
}
