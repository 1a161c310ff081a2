//! How an interceptor ended its work on an EvictionRequest.
//!
//! A request has no field for that, so the first words of the interceptor's last message encode it. This module defines those
//! words. They are a stored format: requests outlive an upgrade.
//!
//! A *surge* starts a pod's replacement before the eviction, and a *hook* is an EvictionHook.

use std::fmt::Display;

use drydock_client::evictionrequest::{EvictionRequest, InterceptorStatus};

/// How an interceptor ended. Most variants are for built-in interceptors and hooks. Only the outcomes that other code depends on
/// have a variant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InterceptorOutcome {
    /// The surge has succeeded: enough replicas are available without the pod.
    Replaced,
    /// Drydock has raised an HPA's `minReplicas` for the pod, and the resulting extra pod is ready.
    ExtraPodIsReady,
    /// The Deployment interceptor has let the eviction proceed without a ready replacement, for example because `maxSurge` is 0.
    NotReplaced,
    /// A surge, or another wait of a workload's built-in interceptor, has timed out.
    TimedOut,
    /// A workload's built-in interceptor has stopped waiting before its timeout, for example because the pod's hook needs the
    /// remaining time, or no node has capacity for the replacement.
    Stopped,
    /// The hook's `wait.until` was true.
    WaitIsOver,
    /// The hook's `when` was false.
    NotApplicable,
    /// The hook's `podSelector` had ceased to match.
    NotSelected,
    /// The hook has failed, and the eviction continues anyway.
    Continuing,
    /// The controller has skipped an interceptor that sent no heartbeat. Its status entry may have a completion time
    /// nevertheless.
    NoHeartbeat,
    /// The interceptor was skipped for another reason, for example because it had nothing to do, or a requester's deadline
    /// passed.
    Skipped,
}

impl InterceptorOutcome {
    /// All outcomes, in the order in which messages are matched. `Skipped` is last, because its words are a prefix of three
    /// others.
    const ALL: [Self; 11] = [
        Self::Replaced,
        Self::ExtraPodIsReady,
        Self::NotReplaced,
        Self::TimedOut,
        Self::Stopped,
        Self::WaitIsOver,
        Self::NotApplicable,
        Self::NotSelected,
        Self::Continuing,
        Self::NoHeartbeat,
        Self::Skipped,
    ];

    /// How the message for this outcome begins. A prefix that ends with a period is the whole message.
    pub const fn message_prefix(self) -> &'static str {
        match self {
            Self::Replaced => "Replaced:",
            Self::ExtraPodIsReady => "An extra pod is ready.",
            Self::NotReplaced => "Not replaced first:",
            Self::TimedOut => "Timed out after",
            Self::Stopped => "Stopped waiting:",
            Self::WaitIsOver => "The wait is over: spec.wait.until is true.",
            Self::NotApplicable => "Skipped: spec.when is false.",
            Self::NotSelected => "Skipped: the hook no longer selects the pod.",
            Self::Continuing => "Continuing",
            Self::NoHeartbeat => "Skipped: no heartbeat",
            Self::Skipped => "Skipped:",
        }
    }

    /// The interceptor's last message for this outcome. `rest` completes the first sentence, and has no period.
    pub fn message(self, rest: impl Display) -> String {
        format!("{} {rest}.", self.message_prefix())
    }

    /// The outcome that an interceptor's last message encodes; `None` for any other text.
    pub fn of_message(message: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|one| message.starts_with(one.message_prefix()))
    }

    /// The outcome in an interceptor's entry of a request.
    pub fn of(entry: &InterceptorStatus) -> Option<Self> {
        Self::of_message(&entry.message)
    }

    /// How and when the interceptor of this name has completed.
    pub fn of_completed(request: &EvictionRequest, interceptor: &str) -> Option<(Self, jiff::Timestamp)> {
        let mut entries = request.status.as_ref()?.interceptors.iter();
        let entry = entries.find(|entry| entry.name == interceptor)?;
        Some((Self::of(entry)?, entry.completion_time.as_ref()?.0))
    }

    /// Whether the interceptor was skipped, for a reason other than a missing heartbeat.
    pub const fn is_skip(self) -> bool {
        matches!(self, Self::NotApplicable | Self::NotSelected | Self::Skipped)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn the_messages_that_releases_stored_keep_their_meaning() {
        let stored: BTreeMap<String, Vec<String>> =
            serde_json::from_str(include_str!("../../../tests/fixtures/0.4.0/endings.json")).unwrap();
        for (expected, messages) in &stored {
            for message in messages {
                let read = InterceptorOutcome::of_message(message)
                    .map_or("other".to_owned(), |one| format!("{one:?}"));
                assert_eq!(read, *expected, "{message}");
            }
        }
        for ending in InterceptorOutcome::ALL {
            assert!(stored.contains_key(&format!("{ending:?}")), "{ending:?}");
            assert_eq!(
                InterceptorOutcome::of_message(&ending.message("a cause")),
                Some(ending)
            );
        }
    }
}
