//! What is between the replicas and everything else: their calls are late, and a story's faults strike them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use drydock_tests::lock;
use drydock_tests::objects::ROOT;
use futures_util::{StreamExt as _, stream};
use http::{Method, Uri};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use hyper::body::Frame;
use serde_json::json;
use tokio::io::DuplexStream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tower::BoxError;

use crate::front::{Front, Reply, Target, failure};
use crate::leases::LEADER;
use crate::scenes::story::{Calls, Fault};

/// The most milliseconds that a request or a response takes, and an event of a watch.
pub(crate) const LATENCY: u64 = 5;
const WATCH_LATENCY: u64 = 20;
/// A fault that waits for a call is dropped if that does not come.
const TRAP_LASTS: Duration = Duration::from_secs(20);
const SLOW_CALL: Duration = Duration::from_secs(3);
/// A slow list delivers an object so often.
const LIST_PACE: Duration = Duration::from_secs(5);

/// A fault that strikes after so many calls.
struct Trap {
    fault: Fault,
    left: usize,
    sprung: oneshot::Sender<()>,
}

#[derive(Default)]
pub(crate) struct Conditions {
    /// Where pods accept connections, by port.
    pub(crate) pods: Vec<mpsc::Sender<DuplexStream>>,
    /// Every write, except those of Leases.
    pub(crate) writes: Vec<(Method, String)>,
    traps: Vec<Trap>,
    /// By resource, until when its watches deliver nothing.
    lags: BTreeMap<String, Instant>,
    watches: CancellationToken,
    /// Who held the Lease when the fault of the control plane began.
    leader: Option<String>,
    /// Whether there has been a fault after which a replica may exit.
    pub(crate) excuses_exit: bool,
}

pub(crate) struct Network {
    pub(crate) front: Arc<Front>,
    pub(crate) conditions: Mutex<Conditions>,
    /// The fault of the control plane that lasts now. A story has one at a time.
    pub(crate) trouble: watch::Sender<Option<Fault>>,
}

pub(crate) async fn delay(most: u64) {
    sleep(Duration::from_millis(fastrand::u64(..=most))).await;
}

impl Network {
    /// Returns when the fault is over.
    pub(crate) async fn inject(&self, fault: Fault) {
        match fault {
            Fault::Kill { after_calls, seconds } => {
                self.set_trap(fault, after_calls).await;
                sleep(Duration::from_secs(seconds)).await;
            }
            Fault::LostResponse { after_writes } => self.set_trap(fault, after_writes).await,
            Fault::Lag { resource, seconds } => {
                let until = Instant::now() + Duration::from_secs(seconds);
                lock(&self.conditions).lags.insert(resource.to_owned(), until);
                sleep_until(until).await;
            }
            Fault::WatchesEnd => std::mem::take(&mut lock(&self.conditions).watches).cancel(),
            Fault::Away { seconds }
            | Fault::Slow { seconds }
            | Fault::Relist { seconds, .. }
            | Fault::Broken { seconds, .. }
            | Fault::Gone { seconds } => {
                let until = Instant::now() + Duration::from_secs(seconds);
                self.begin(fault, until);
                sleep_until(until).await;
                let mut settings = lock(&self.front.settings);
                (settings.is_away, settings.interference.has_outage) = (false, false);
                self.trouble.send_replace(None);
            }
        }
    }

    fn begin(&self, fault: Fault, until: Instant) {
        let (mut settings, mut conditions) = (lock(&self.front.settings), lock(&self.conditions));
        conditions.leader = settings.leases.leader().map(str::to_owned);
        conditions.excuses_exit |= !matches!(fault, Fault::Relist { .. } | Fault::Gone { .. });
        settings.interference.has_outage = true;
        settings.is_away = matches!(fault, Fault::Away { .. });
        if let Fault::Broken { calls, .. } = fault {
            settings
                .service
                .breaks(calls, conditions.leader.as_deref(), until);
        }
        self.trouble.send_replace(Some(fault));
    }

    /// Takes a call of the process with this identity to kube-apiserver. Returns its result if it gets no further.
    pub(crate) async fn carry(&self, identity: &str, path: &str) -> Option<Result<Reply, BoxError>> {
        delay(LATENCY).await;
        let (fault, is_election) = (
            (*self.trouble.borrow())?,
            Target::of(path).resource == "leases" && path.ends_with(LEADER),
        );
        let is_unavailable = match fault {
            Fault::Away { .. }
            | Fault::Broken {
                calls: Calls::All, ..
            } => return Some(Err("connection refused".into())),
            Fault::Broken {
                calls: Calls::Server | Calls::PendingServer,
                ..
            } => path.starts_with(ROOT),
            Fault::Broken {
                calls: Calls::Elections,
                ..
            } => is_election,
            Fault::Broken {
                calls: Calls::Renewals,
                ..
            } => is_election && lock(&self.conditions).leader.as_deref() == Some(identity),
            Fault::Slow { .. } => {
                sleep(SLOW_CALL).await;
                false
            }
            _ => false,
        };
        is_unavailable.then(|| Ok(failure(503, "ServiceUnavailable", "service unavailable")))
    }

    async fn set_trap(&self, fault: Fault, left: usize) {
        let (sprung, has_sprung) = oneshot::channel();
        lock(&self.conditions).traps.push(Trap { fault, left, sprung });
        timeout(TRAP_LASTS, has_sprung).await.ok();
    }

    /// Counts a call, and returns the fault that strikes it.
    pub(crate) fn count(&self, method: &Method, path: &str) -> Option<Fault> {
        let (mut conditions, is_write) = (
            lock(&self.conditions),
            method != Method::GET && !path.ends_with("reviews"),
        );
        conditions
            .writes
            .extend(is_write.then(|| (method.clone(), path.to_owned())));
        let traps = &mut conditions.traps;
        traps.retain(|trap| !trap.sprung.is_closed());
        let index = traps
            .iter()
            .position(|trap| is_write || matches!(trap.fault, Fault::Kill { .. }))?;
        if let Some(left) = traps[index].left.checked_sub(1) {
            traps[index].left = left;
            return None;
        }
        let trap = traps.remove(index);
        trap.sprung.send(()).ok();
        Some(trap.fault)
    }

    fn is_relisting(&self, watched: &str) -> bool {
        matches!(*self.trouble.borrow(), Some(Fault::Relist { resource, .. }) if resource == watched)
    }

    /// Returns when a fault ends the watch of this path.
    fn end_of_watch(&self, path: String) -> impl Future<Output = ()> + use<> {
        let (all, mut trouble) = (lock(&self.conditions).watches.clone(), self.trouble.subscribe());
        async move {
            while let Some(Ok(())) = all.run_until_cancelled(trouble.changed()).await {
                match *trouble.borrow() {
                    Some(
                        Fault::Away { .. }
                        | Fault::Broken {
                            calls: Calls::All, ..
                        },
                    ) => break,
                    Some(Fault::Broken {
                        calls: Calls::Server | Calls::PendingServer,
                        ..
                    }) if path.starts_with(ROOT) => break,
                    Some(Fault::Relist { resource, .. }) if resource == Target::of(&path).resource => break,
                    _ => {}
                }
            }
        }
    }

    /// The events of a watch, as the replica gets them.
    pub(crate) async fn deliver(self: Arc<Self>, uri: &Uri, mut watch: Reply) -> Reply {
        let (resource, end) = (
            Target::of(uri.path()).resource.to_owned(),
            self.end_of_watch(uri.path().to_owned()),
        );
        if self.is_relisting(&resource) {
            watch = Arc::clone(&self).relist(uri, watch).await;
        }
        watch.map(|body| {
            let late = BodyStream::new(body).then(move |frame| {
                let until = lock(&self.conditions).lags.get(&resource).copied();
                async move {
                    sleep_until(until.unwrap_or_else(Instant::now)).await;
                    delay(WATCH_LATENCY).await;
                    frame
                }
            });
            StreamBody::new(late.take_until(end)).boxed_unsync()
        })
    }

    /// A watch cannot be resumed, and a streamed list makes slow progress: its first object stands for many.
    async fn relist(self: Arc<Self>, uri: &Uri, watch: Reply) -> Reply {
        let ((head, mut body), data) = (watch.into_parts(), |bytes: Bytes| Ok(Frame::data(bytes)));
        if !uri
            .query()
            .is_some_and(|query| query.contains("sendInitialEvents=true"))
        {
            let expired = json!({"type": "ERROR", "object": {"kind": "Status", "status": "Failure", "code": 410, "reason": "Expired"}});
            let event = stream::iter([data(format!("{expired}\n").into())]);
            return Reply::from_parts(head, StreamBody::new(event).boxed_unsync());
        }
        let first = body
            .frame()
            .await
            .and_then(|frame| frame.ok()?.into_data().ok())
            .unwrap_or_default();
        let end = first
            .iter()
            .position(|byte| *byte == b'\n')
            .filter(|_| first.starts_with(br#"{"type":"ADDED""#));
        let resource = Target::of(uri.path()).resource.to_owned();
        let many = stream::iter(end.map(|end| first.slice(..=end)))
            .flat_map(stream::repeat)
            .take_while(move |_| std::future::ready(self.is_relisting(&resource)))
            .then(async |event| {
                sleep(LIST_PACE).await;
                event
            });
        let all = many
            .chain(stream::iter([first]))
            .map(data)
            .chain(BodyStream::new(body));
        Reply::from_parts(head, StreamBody::new(all).boxed_unsync())
    }
}
