//! Tests of standalone mode: the main use cases in seconds, without a cluster and without Go.

mod abuse;
mod backups;
mod conformance;
mod drain;
mod encryption;
mod etcd;
mod folders;
mod full;
mod invalid;
mod large;
mod probes;
mod python;
mod released;
mod restart;
mod selectors;
mod soak;
mod watches;
