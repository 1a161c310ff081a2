//! EvictionRequests and their interceptors.

mod cancellation;
mod failures;
mod requests;
