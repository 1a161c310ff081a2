//! The interceptor that carries out every EvictionHook (a *hook*): before a pod is evicted, it waits, calls the pod over HTTP, or
//! runs a Job.
//!
//! A *slot* is a pod's entry in the hook's status. The slots limit how many of the hook's pods are out of service at once. A
//! *turn* is the time in which the hook is the active interceptor of one pod's EvictionRequest.
//!
//! The pods of a hook share its slots, so they are decided together. `reconciler` collects the turns of each hook, and `observe`
//! builds the input of `decide` from the caches. Each pod then takes its `disruption` of its PDB, the slots are stored, and only
//! after that does `act` create Jobs and call pods. Start at `decide`.

mod act;
mod conditions;
mod decide;
mod disruption;
mod http;
mod job;
mod memory;
mod metrics;
mod model;
mod observe;
mod pending_decisions;
mod reconciler;
pub(crate) mod register;
#[cfg(test)]
mod tests;
