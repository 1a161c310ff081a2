//! Finds out whether kube-apiserver has a webhook authorizer, which is the only kind that can deny a single object.
//!
//! The built-in authorizers (Node, RBAC, ABAC) can only allow. A webhook marks every `SelfSubjectRulesReview` as incomplete,
//! whatever its match conditions, and also if it was added by a [reload] of the configuration.
//!
//! [reload]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/kubeapiserver/authorizer/reload.go

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

use crate::host::Host;

/// What this server last learned about the authorizers of kube-apiserver.
pub(super) struct Authorizers {
    host: Arc<dyn Host>,
    /// How long an answer counts, from the time of its question.
    ttl: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_asking: bool,
    /// When the last answered question was asked, and whether its answer ruled out a webhook.
    answer: Option<(Instant, bool)>,
}

impl Authorizers {
    pub(super) fn new(host: Arc<dyn Host>, ttl: Duration) -> Arc<Self> {
        let state = Mutex::default();
        Arc::new(Self { host, ttl, state })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a recent answer rules out a webhook.
    ///
    /// If the answer has lived half of its time, this asks again in the background. So no request waits for an answer, a busy
    /// server always has one, and an idle server asks nothing.
    pub(super) fn are_built_in(self: &Arc<Self>) -> bool {
        let now = Instant::now();
        let mut state = self.lock();
        let is_due = state.answer.is_none_or(|(asked, _)| now - asked >= self.ttl / 2);
        if is_due && !state.is_asking && !self.ttl.is_zero() {
            state.is_asking = true;
            tokio::spawn(Arc::clone(self).ask(now));
        }
        state
            .answer
            .is_some_and(|(asked, is_complete)| is_complete && now - asked < self.ttl)
    }

    async fn ask(self: Arc<Self>, asked: Instant) {
        let result = self.host.has_complete_rules().await;
        let is_complete = matches!(result, Ok(true));
        let before = std::mem::replace(
            &mut *self.lock(),
            State {
                is_asking: false,
                answer: Some((asked, is_complete)),
            },
        );
        if before
            .answer
            .is_some_and(|(_, was_complete)| was_complete == is_complete)
        {
            return;
        }
        match result {
            Ok(true) => {
                tracing::info!(
                    "kube-apiserver has no webhook authorizer; one access review covers all names"
                );
            }
            Ok(false) => {
                tracing::info!("kube-apiserver may have a webhook authorizer; reviewing access by name");
            }
            Err(error) => {
                tracing::info!(%error, "the SelfSubjectRulesReview failed; reviewing access by name");
            }
        }
    }
}
