//! Gives a pod that the scheduler preempts (a *victim*) an EvictionRequest ("request"), and time for its interceptors.
//!
//! That needs two things. The victim has a hook or another interceptor that comes with its application. And the `PriorityClass`
//! of the preempting pod (the *preemptor*) allows a wait.
//!
//! ```text
//! kube-scheduler ──DELETE──▶ kube-apiserver ──review──▶ decide ──▶ allowed: no interceptors, no wait, deadline passed
//!       ▲                                                  │
//!       └───────── 429 with Retry-After ◀─── request ◀─────┘
//! ```
//!
//! The scheduler's client repeats a DELETE [up to ten times][retries] after a 429, and the preemptor keeps its nomination
//! meanwhile. [`webhook`] reviews the DELETEs in every replica of the controller, by the rules in [`decide`]. In the leader,
//! [`supervisor`] withdraws the webhook's requester from the victim's request when the preemptor no longer waits.
//!
//! [retries]: https://github.com/kubernetes/client-go/blob/v0.34.3/rest/request.go#L166

mod decide;
pub(crate) mod register;
mod stall;
mod supervisor;
mod waits;
mod webhook;
