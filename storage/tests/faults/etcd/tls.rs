//! TLS to etcd: certificates of both sides, and files that change.

use std::assert_matches;
use std::time::Duration;

use drydock_storage::conformance::{put, thing};
use drydock_storage::etcd::{EtcdOpenError, EtcdOptions, EtcdStore, EtcdTls};
use drydock_storage::{Events as _, Health, KeyRange, Signal, Store as _};

use crate::etcd_process::EtcdProcess;

const PATIENCE: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread")]
async fn both_sides_need_certificates() {
    let etcd = EtcdProcess::start_with_tls().await;
    let options = |tls| EtcdOptions {
        tls,
        start_wait: Duration::from_millis(200),
        ..etcd.options()
    };
    let (store, opened) = EtcdStore::open(options(etcd.tls())).await.unwrap();
    assert!(opened.without_clock.is_empty(), "its clock is read over TLS, too");
    let written = put(&store, "one", "secret").await;
    assert_eq!(
        store.get(&thing("one")).await.unwrap().entry.unwrap().modified,
        written
    );
    let anonymous = EtcdTls {
        ca: etcd.tls().ca,
        ..EtcdTls::default()
    };
    let other = EtcdProcess::start_with_tls().await;
    let of_others = EtcdTls {
        ca: other.tls().ca,
        ..etcd.tls()
    };
    for tls in [anonymous, of_others] {
        let refused = EtcdStore::open(options(tls)).await.err();
        assert_matches!(
            refused,
            Some(EtcdOpenError::Unreachable { .. } | EtcdOpenError::Files(_))
        );
    }
    let half = EtcdTls {
        key: None,
        ..etcd.tls()
    };
    let refused = EtcdStore::open(options(half)).await.err();
    assert_matches!(refused, Some(EtcdOpenError::HalfIdentity));
}

/// The store connects with new files on its own, and its watches go on.
#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_renewed_without_a_restart() {
    let etcd = EtcdProcess::start_with_tls().await;
    let options = EtcdOptions {
        tls: etcd.tls(),
        ..etcd.options()
    };
    let (store, _) = EtcdStore::open(options).await.unwrap();
    let before = put(&store, "one", "before").await;
    let mut events = store.watch(&KeyRange::all(), before.next()).await.unwrap();
    etcd.cluster.replace_authority().unwrap();
    etcd.restart().await;
    let is_ready = async {
        // Until the new files are read, the old ones are refused.
        while store.get(&thing("one")).await.is_err() || store.health() != Health::Ready {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(PATIENCE, is_ready).await.unwrap();
    let after = put(&store, "one", "after").await;
    loop {
        match tokio::time::timeout(PATIENCE, events.next()).await.unwrap() {
            Some(Signal::Change(event)) => {
                assert_eq!(event.revision, after);
                break;
            }
            Some(Signal::Progress(_)) => {}
            other => panic!("{other:?}"),
        }
    }
}

/// The first start failed: the keys around the prefix may not be read.
#[tokio::test(flavor = "multi_thread")]
async fn a_role_needs_the_keys_that_are_documented_and_may_lack_those_around_the_prefix() {
    let etcd = EtcdProcess::start_with_tls().await;
    let etcdctl = |command: &str| drop(etcd.etcdctl(&command.split(' ').collect::<Vec<_>>()));
    let page = include_str!("../../../../docs/operations/etcd.md");
    let documented = page.lines().filter_map(|line| line.strip_prefix("etcdctl "));
    let documented =
        documented.filter(|command| command.starts_with("role ") || command.starts_with("user "));
    let mut granted = 0;
    for command in documented.filter(|command| !command.ends_with(" read /registry")) {
        etcdctl(command);
        granted += 1;
    }
    assert_eq!(granted, 5);
    etcdctl("user add root:secret");
    etcdctl("auth enable");
    let options = EtcdOptions {
        tls: etcd.tls(),
        ..etcd.options()
    };
    let (store, _) = EtcdStore::open(options).await.unwrap();
    let written = put(&store, "one", "a value").await;
    let mut events = store.watch(&KeyRange::all(), written).await.unwrap();
    let first = tokio::time::timeout(PATIENCE, events.next()).await.unwrap();
    assert_matches!(first, Some(Signal::Change(_)));
    etcdctl("get compact_rev_key");
}

/// To the store, an outage of DNS is that no new connection can be made.
#[tokio::test(flavor = "multi_thread")]
async fn an_established_connection_serves_through_a_rotation_while_no_new_one_can_be_made() {
    use tokio::net::{TcpListener, TcpStream};

    let etcd = EtcdProcess::start_with_tls().await;
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let options = EtcdOptions {
        endpoints: vec![format!("https://{}", relay.local_addr().unwrap())],
        tls: etcd.tls(),
        ..etcd.options()
    };
    let relaying = async {
        loop {
            let (mut near, _) = relay.accept().await.unwrap();
            let mut far = TcpStream::connect(etcd.endpoint().replace("https://", ""))
                .await
                .unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await });
        }
    };
    let store = tokio::select! {
        opened = EtcdStore::open(options) => opened.unwrap().0,
        () = relaying => unreachable!(),
    };
    etcd.cluster.replace_authority().unwrap();
    for _ in 0..3 {
        drop(tokio::time::timeout(PATIENCE, relay.accept()).await.unwrap());
    }
    drop(relay);
    let written = put(&store, "one", "a value").await;
    let mut events = store.watch(&KeyRange::all(), written).await.unwrap();
    let first = tokio::time::timeout(PATIENCE, events.next()).await.unwrap();
    assert_matches!(first, Some(Signal::Change(_)));
}
