//! The conformance suite on etcd, one process for each case, and what only etcd has.

mod clocks;
mod faults;
mod members;
mod migration;
mod moving;
mod scans;
mod sealed;
mod starts;
mod tls;

use drydock_storage::conformance::Backend;
use drydock_storage::etcd::EtcdStore;
use tokio::sync::OnceCell;

use crate::etcd_process::EtcdProcess;

#[derive(Default)]
struct Etcd(OnceCell<EtcdProcess>);

impl Backend for Etcd {
    type Store = EtcdStore;

    const ENDS_AT_ONCE: bool = false;

    async fn open(&self) -> EtcdStore {
        // This future must be `Send`, which the compiler cannot prove of the async closures in the harness.
        let start = || tokio::runtime::Handle::current().block_on(EtcdProcess::start());
        let etcd = self
            .0
            .get_or_init(|| async { tokio::task::spawn_blocking(start).await.unwrap() });
        etcd.await.store().await
    }
}

drydock_storage::conformance_suite!(crate::etcd::Etcd::default());
