use std::assert_matches;
use std::future::pending;
use std::sync::mpsc::sync_channel;

use drydock_machinery::clock::ManualClock;
use futures_util::FutureExt as _;
use jiff::Timestamp;
use serde_json::json;
use tokio::time::Instant;

use super::*;
use crate::fixtures::{api_double, clock_at, context, empty_stores, typed};
use crate::runtime::leader::ElectionTiming;
use crate::runtime::leader::tests::{LeaseApi, pass};

fn replica(context: Arc<Context>, fence: Arc<LeaseFence>, election: Handle) -> Replica {
    Replica {
        pod: OwnPod::new(&context, "system", "me_1_0a"),
        context,
        fence,
        election,
        watch_failure_deadline: Duration::from_mins(2),
        has_webhook: true,
        unready: CancellationToken::new(),
        shutdown: CancellationToken::new(),
    }
}

struct Scene {
    api: LeaseApi,
    replica: Replica,
    start: Instant,
    task_ended: CancellationToken,
}

impl Scene {
    /// A replica that can acquire the Lease at once. The fake kube-apiserver shows the replica's pod as unready from second
    /// `shown_at` on.
    fn new(shown_at: u64) -> (Self, Election) {
        let (api, start, stores) = (LeaseApi::released(), Instant::now(), empty_stores());
        let pod = move || {
            let status = if start.elapsed().as_secs() < shown_at {
                "True"
            } else {
                "False"
            };
            json!({"metadata": {"namespace": "system", "name": "me"}, "status": {"conditions": [{"type": "Ready", "status": status}]}})
        };
        stores.pods.put(typed(pod()));
        let (clients, _) = api_double(move |_| (200, pod()));
        let (candidate, fence) = api.fenced_candidate("me");
        let replica = replica(context(stores, clients, &clock_at(0)), fence, Handle::current());
        (
            Self {
                api,
                replica,
                start,
                task_ended: CancellationToken::new(),
            },
            candidate,
        )
    }

    /// Runs the replica, and starts `events` at second 1. Returns the replica's result, and the seconds at which work stopped,
    /// readiness failed, and the port closed.
    async fn play(&self, candidate: Election, events: impl Future) -> (Result<(), ExitReason>, [u64; 3]) {
        let stopped = CancellationToken::new();
        let guard = stopped.clone().drop_guard();
        let work: Task = Box::new(|cancel| cancel.cancelled_owned().map(|()| drop(guard)).boxed());
        let now = |()| self.start.elapsed().as_secs();
        let running = Box::pin(
            self.replica
                .run(Some(candidate), vec![work], self.task_ended.cancelled()),
        );
        let ((ended, closed), stopped, unready, _) = tokio::join!(
            timeout(Duration::from_hours(1), running).map(|ended| (ended.unwrap(), now(()))),
            stopped.cancelled().map(now),
            self.replica.unready.cancelled().map(now),
            pass(1).then(|()| events),
        );
        (ended, [stopped, unready, closed])
    }

    fn lose_lease(&self) {
        self.api.change(&json!({"spec": {"holderIdentity": "other"}}));
    }

    fn begin_outage(&self) {
        self.api.set_unavailable(true);
        self.replica
            .context
            .stores
            .pods
            .health()
            .failed("refused".to_owned());
    }

    fn shows_a_leader(&self) -> bool {
        let text = self.replica.context.metrics.render();
        text.lines()
            .any(|line| line.starts_with("leader_election_master_status") && line.ends_with(" 1"))
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_starts_just_after_the_lease_was_deleted_waits_for_its_holder() {
    let (scene, candidate) = Scene::new(0);
    let (mut holder, old_fence) = scene.api.fenced_candidate("other");
    holder.try_acquire_or_renew().await.unwrap();
    scene.api.change(&json!(null));
    let events = async {
        assert_eq!(scene.api.holder(), "me");
        let opened = timeout(Duration::from_secs(12), scene.replica.fence.until_open());
        opened.await.unwrap();
        assert!(!old_fence.is_open());
        scene.replica.shutdown.cancel();
    };
    scene.play(candidate, events).await.0.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_a_minute_only_pauses_the_leader_until_its_caches_are_current() {
    let (scene, candidate) = Scene::new(0);
    let events = async {
        scene.begin_outage();
        pass(60).await;
        scene.api.set_unavailable(false);
        pass(10).await;
        assert!(!scene.shows_a_leader());
        scene.replica.context.stores.pods.health().delivered();
        pass(2).await;
        assert!(scene.shows_a_leader());
        scene.replica.shutdown.cancel();
    };
    let (ended, times) = scene.play(candidate, events).await;
    ended.unwrap();
    assert_eq!((times, &*scene.api.holder()), ([73; 3], ""));
}

#[tokio::test(start_paused = true)]
async fn a_replaced_leader_serves_until_it_has_left_its_service() {
    for (pod, has_webhook, shown_at, closed_at) in [
        ("me", true, 15, 22),
        ("me", true, u64::MAX, 45),
        ("me", false, 15, 2),
        ("laptop", true, 15, 2),
    ] {
        let (mut scene, candidate) = Scene::new(shown_at);
        scene.replica.pod = OwnPod::new(&scene.replica.context, "system", pod);
        scene.replica.has_webhook = has_webhook;
        let (ended, times) = scene.play(candidate, async { scene.lose_lease() }).await;
        assert_matches!(ended, Err(ExitReason::LeadershipLost));
        assert_eq!((times, &*scene.api.holder()), ([2, 2, closed_at], "other"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_that_ends_leads_to_the_same_exit() {
    let (scene, candidate) = Scene::new(15);
    let events = async {
        scene.task_ended.cancel();
        scene.replica.unready.cancelled().await;
        assert_eq!(scene.api.holder(), "");
    };
    let (ended, times) = scene.play(candidate, events).await;
    assert_matches!(ended, Err(ExitReason::TaskEnded));
    assert_eq!(times, [1, 1, 22]);
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_gives_up_stays_ready_until_kube_apiserver_answers_or_for_ten_minutes() {
    for (outage, holder) in [(300, ""), (3000, "me")] {
        let (scene, candidate) = Scene::new(0);
        let events = async {
            scene.begin_outage();
            pass(outage).await;
            scene.api.set_unavailable(false);
        };
        let (ended, [stopped, unready, closed]) = scene.play(candidate, events).await;
        assert_matches!(ended, Err(ExitReason::WatchFailed { .. }));
        assert!((120..140).contains(&stopped), "{stopped}");
        assert!(
            unready.abs_diff((outage + 2).min(stopped + 600)) <= 1,
            "{unready}"
        );
        assert_eq!((closed - unready, &*scene.api.holder()), (7, holder));
    }
}

#[tokio::test(start_paused = true)]
async fn a_signal_ends_each_wait_and_keeps_the_error() {
    for (fault, seconds) in [(Scene::lose_lease as fn(&Scene), 10), (Scene::begin_outage, 200)] {
        let (scene, candidate) = Scene::new(u64::MAX);
        let events = async {
            fault(&scene);
            pass(seconds).await;
            scene.replica.shutdown.cancel();
        };
        let (ended, [.., closed]) = scene.play(candidate, events).await;
        assert_eq!((ended.is_err(), closed), (true, seconds + 1));
    }
}

#[test]
fn the_lease_is_renewed_while_the_thread_of_the_controllers_is_blocked() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (written, writes) = sync_channel(0);
    let (clients, _) = runtime.block_on(async {
        api_double(move |request| {
            // The channel has no buffer, so this send succeeds only while the task `blocked` below is waiting to receive.
            written.try_send(request.method == "PUT").ok();
            let lease =
                json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "a"}});
            (
                200,
                if request.method == "GET" {
                    lease
                } else {
                    request.body.clone()
                },
            )
        })
    });
    let context = context(
        empty_stores(),
        clients.clone(),
        &Arc::new(ManualClock::new(Timestamp::UNIX_EPOCH)),
    );
    let limit = Duration::from_mins(1);
    let timing = ElectionTiming {
        lease_duration: limit * 2,
        renew_deadline: limit,
        retry_period: Duration::from_millis(1),
    };
    let (clock, fence) = (Arc::clone(&context.clock), Arc::new(LeaseFence::closed()));
    let replica = replica(context, Arc::clone(&fence), runtime.handle().clone());
    let candidate = Election::new(clients.host, "default", "me".to_owned(), timing, clock, fence);
    let stop = replica.shutdown.clone();
    let blocked: Task = Box::new(move |_| {
        let mut renewals = 0;
        while renewals < 3 {
            renewals += usize::from(writes.recv_timeout(limit).unwrap());
        }
        stop.cancel();
        async {}.boxed()
    });
    let controllers = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let leading = replica.run(Some(candidate), vec![blocked], pending::<()>());
    controllers.block_on(leading).unwrap();
}
