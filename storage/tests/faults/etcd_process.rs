//! A member of the test harness's etcd, and stores in it.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use drydock_storage::etcd::{EtcdOptions, EtcdStore, EtcdTls};
use drydock_tests::cluster::Etcd;

/// A single member needs no slow elections.
const QUICK: [&str; 2] = ["--heartbeat-interval=20", "--election-timeout=200"];
const NO_FSYNC: &str = "--unsafe-no-fsync";

/// One member.
pub(crate) struct EtcdProcess {
    pub(crate) cluster: Arc<Etcd>,
    member: usize,
}

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

impl EtcdProcess {
    /// Starts an empty etcd that does not wait for the disk.
    pub(crate) async fn start() -> Self {
        Self::start_with(&[NO_FSYNC]).await
    }

    /// Starts an empty etcd with more flags.
    pub(crate) async fn start_with(flags: &[&str]) -> Self {
        let etcd = Etcd::start_plain(1, &[&QUICK, flags].concat()).await;
        Self::members(etcd.unwrap()).remove(0)
    }

    /// Starts an empty etcd that requires client certificates.
    pub(crate) async fn start_with_tls() -> Self {
        let etcd = Etcd::start(1, &[QUICK[0], QUICK[1], NO_FSYNC]).await;
        Self::members(etcd.unwrap()).remove(0)
    }

    /// Starts an empty etcd of three members that wait for the disk.
    pub(crate) async fn start_three() -> Vec<Self> {
        Self::members(Etcd::start_plain(3, &[]).await.unwrap())
    }

    fn members(etcd: Etcd) -> Vec<Self> {
        let (count, etcd) = (etcd.count(), Arc::new(etcd));
        let member = |member| Self {
            cluster: Arc::clone(&etcd),
            member,
        };
        (0..count).map(member).collect()
    }

    /// Kills it, as a crash would.
    pub(crate) fn kill(&self) {
        self.cluster.kill(self.member);
    }

    /// Starts it again with its data.
    pub(crate) async fn restart(&self) {
        self.kill();
        self.cluster.start_member(self.member).unwrap();
        self.cluster.healthy().await.unwrap();
    }

    /// Its process id.
    pub(crate) fn id(&self) -> u32 {
        self.cluster.process_id(self.member).unwrap()
    }

    /// Its client URL.
    pub(crate) fn endpoint(&self) -> String {
        self.cluster.endpoints().swap_remove(self.member)
    }

    /// The files of a client of [`Self::start_with_tls`].
    pub(crate) fn tls(&self) -> EtcdTls {
        EtcdTls {
            ca: Some(self.cluster.file("ca.crt")),
            certificate: Some(self.cluster.file("client.crt")),
            key: Some(self.cluster.file("client.key")),
        }
    }

    /// Options of a store in it.
    pub(crate) fn options(&self) -> EtcdOptions {
        EtcdOptions {
            compaction_interval: Duration::ZERO,
            probe_period: Duration::from_millis(100),
            ..EtcdOptions::new(vec![self.endpoint()])
        }
    }

    pub(crate) async fn store(&self) -> EtcdStore {
        EtcdStore::open(self.options()).await.unwrap().0
    }

    /// Runs `etcdctl` and returns what it prints.
    pub(crate) fn etcdctl(&self, arguments: &[&str]) -> String {
        run(self.cluster.etcdctl_command().args(arguments))
    }
}
