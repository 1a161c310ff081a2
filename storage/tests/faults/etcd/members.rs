//! Members of etcd that answer a request for their status, and still do not work.

use std::assert_matches;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use drydock_storage::conformance::{commit, put, thing, value};
use drydock_storage::etcd::{EtcdMemberChange, EtcdOptions, EtcdStore};
use drydock_storage::{Events as _, Health, KeyRange, Signal, Store as _, StoreError, Transaction};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::etcd_process::EtcdProcess;

const PATIENCE: Duration = Duration::from_secs(30);

/// Calls a member's JSON gateway. `etcdctl` can neither raise an alarm nor ask one member alone.
fn call(member: &EtcdProcess, path: &str, body: &Value) -> Value {
    let mut stream = TcpStream::connect(member.endpoint().trim_start_matches("http://")).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let (body, mut response) = (body.to_string(), String::new());
    let length = body.len();
    write!(
        stream,
        "POST /v3/maintenance/{path} HTTP/1.0\r\nContent-Length: {length}\r\n\r\n{body}"
    )
    .unwrap();
    stream.read_to_string(&mut response).unwrap();
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

/// While this exists, no sync of a member returns.
struct HungDisk(Child);

impl HungDisk {
    fn of(member: &EtcdProcess) -> Self {
        let mut strace = Command::new("strace")
            .args(["-f", "-o", "/dev/null", "-e", "trace=fdatasync,fsync"])
            .args(["-e", "inject=fdatasync,fsync:delay_enter=600s", "-p"])
            .arg(member.id().to_string())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(strace.stderr.as_mut().unwrap())
            .read_line(&mut line)
            .unwrap();
        let disk = Self(strace);
        assert!(line.contains("attached"), "{line}");
        disk
    }
}

impl Drop for HungDisk {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn a_watch_leaves_a_follower_whose_disk_hangs() {
    let mut members = EtcdProcess::start_three().await;
    let status = |member: &EtcdProcess| call(member, "status", &json!({}));
    members.sort_by_cached_key(|member| {
        let status = status(member);
        status["leader"] == status["header"]["member_id"]
    });
    let (follower, writer) = (&members[0], members[2].store().await);
    let options = EtcdOptions {
        endpoints: members.iter().map(EtcdProcess::endpoint).collect(),
        ..follower.options()
    };
    let store = EtcdStore::open(options).await.unwrap().0;
    let first = put(&writer, "first", "x").await;
    let mut events = store.watch(&KeyRange::all(), first).await.unwrap();
    let mut next_change = async || loop {
        if let Signal::Change(event) = timeout(PATIENCE, events.next()).await.unwrap().unwrap() {
            break event.revision;
        }
    };
    assert_eq!(next_change().await, first);
    let mut notices = store.notices();

    let disk = HungDisk::of(follower);
    let mut acknowledged = Vec::new();
    for number in 0..20 {
        acknowledged.push(put(&writer, &format!("n{number}"), "x").await);
    }
    assert!(status(follower)["leader"].is_string());
    for revision in &acknowledged {
        assert_eq!(timeout(PATIENCE, next_change()).await.unwrap(), *revision);
    }
    // Other requests stay away too, although the member's status has been read many times since.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let changes = std::iter::from_fn(|| notices.try_recv().ok());
    let changes: Vec<_> = changes
        .filter(|notice| notice.endpoint == follower.endpoint())
        .collect();
    assert!(
        changes
            .iter()
            .any(|notice| matches!(notice.change, EtcdMemberChange::Gone { .. }))
    );
    assert!(
        changes
            .iter()
            .all(|notice| notice.change != EtcdMemberChange::Serves),
        "{changes:?}"
    );
    acknowledged.push(put(&store, "n20", "x").await);
    assert_eq!(store.health(), Health::Ready);

    drop(disk);
    while timeout(PATIENCE, notices.recv()).await.unwrap().unwrap().change != EtcdMemberChange::Serves {}
    let returned = follower.store().await;
    for (number, revision) in acknowledged.into_iter().enumerate() {
        let entry = returned.get(&thing(&format!("n{number}"))).await.unwrap().entry;
        assert_eq!(entry.unwrap().modified, revision);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_etcd_rejects_every_write_with_the_cause() {
    let etcd = EtcdProcess::start().await;
    let store = etcd.store().await;
    let revision = put(&store, "old", "x").await;
    let mut notices = store.notices();
    let mut wait_for = async |change| {
        while timeout(PATIENCE, notices.recv()).await.unwrap().unwrap().change != change {}
    };
    let id = call(&etcd, "status", &json!({}))["header"]["member_id"].clone();
    call(
        &etcd,
        "alarm",
        &json!({"action": "ACTIVATE", "alarm": "CORRUPT", "memberID": id}),
    );
    wait_for(EtcdMemberChange::Corrupt).await;
    let create = || Transaction::create(thing("new"), value("x"));
    for write in [create(), Transaction::delete(thing("old"), revision)] {
        for error in [
            store.check_room(&write).unwrap_err(),
            store.transact(write).await.unwrap_err(),
        ] {
            assert_matches!(&error, StoreError::ReadOnly { reason, .. } if reason.contains("CORRUPT"));
        }
    }
    assert!(store.get(&thing("old")).await.unwrap().entry.is_some());
    assert!(store.get(&thing("new")).await.unwrap().entry.is_none());
    assert_eq!(store.health(), Health::Ready);
    etcd.etcdctl(&["alarm", "disarm"]);
    wait_for(EtcdMemberChange::Sound).await;
    store.check_room(&create()).unwrap();
    commit(&store, create()).await;
}
