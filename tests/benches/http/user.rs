//! What somebody else's controller gets: a service account that calls through kube-apiserver, compared with a CRD.
//!
//! A row of single objects names each object once, so that no review by name comes from a cache.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_machinery::clock::{Clock as _, SystemClock};
use drydock_tests::cluster::ControlPlane;
use drydock_tests::load::{Bound, Call, Goal, Report, Unit, Watchers, drive, show};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::rows::{Bench, CLIENTS, CONNECTIONS, NO_HURRY, counted};
use super::subject::{NOTHING_GROUP, Subject};

/// Also the name of the service account and of its role.
const NAMESPACE: &str = "bench-user";
const INTERCEPTOR: &str = "bench.example.com";
/// Longer than the server caches a review.
pub(crate) const REVIEWS_EXPIRE: Duration = Duration::from_secs(11);
const WATCHERS: usize = 20;
/// After this time without an event, no more are expected.
const PATIENCE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
enum Row {
    Creates,
    Patches,
    Heartbeats,
    Gets,
    Lists,
    Watches,
}

/// Each row with its goal, as a ratio to the CRD.
const ROWS: [(Row, &str, f64); 6] = [
    (Row::Creates, "creates", 2.5),
    (Row::Patches, "patches", 2.5),
    (Row::Heartbeats, "heartbeats", 2.0),
    (Row::Gets, "gets", 2.5),
    (Row::Lists, "whole lists", 4.0),
    (Row::Watches, "watch events", 1.0),
];

impl Bench<'_> {
    pub(crate) async fn user(&self, report: &mut Report) -> Result<()> {
        let plane = self.drydock.control_plane();
        let token = service_account(plane).await?;
        let crd = Subject::custom_resource(plane)?;
        let objects = self.settings.user_objects;
        first_burst(&self.proxied.with_token(plane, token.trim())?, report).await?;
        for (row, what, goal) in ROWS {
            sleep(REVIEWS_EXPIRE).await;
            let rate = async |admin: &Subject| {
                let user = admin.with_token(plane, token.trim())?;
                let meter = self.meter()?;
                let rate = self.rate(row, admin, &user).await.context(what)?;
                let cost = match row {
                    Row::Creates | Row::Patches | Row::Gets => meter.per_request(None)?,
                    Row::Heartbeats | Row::Lists | Row::Watches => String::new(),
                };
                anyhow::Ok((rate, cost))
            };
            let ((ours, our_cost), (theirs, their_cost)) = (rate(&self.proxied).await?, rate(&crd).await?);
            report.row(
                &format!("service account, {objects} objects: {what}, times the CRD"),
                Goal::AtLeast(goal, Unit::Ratio),
                ours / theirs,
                &[
                    format!("ours {ours:.1}/s{our_cost}"),
                    format!("CRD {theirs:.1}/s{their_cost}"),
                ],
            );
        }
        Ok(())
    }

    async fn rate(&self, row: Row, admin: &Subject, user: &Subject) -> Result<f64> {
        let objects = self.settings.user_objects;
        match row {
            Row::Creates => self.for_each(user, user.create(NAMESPACE, 0)).await,
            Row::Patches => {
                self.for_each(user, user.patch(NAMESPACE, objects, counted()))
                    .await
            }
            Row::Heartbeats => {
                self.for_each(
                    admin,
                    admin.apply_status(NAMESPACE, objects, "controller", activation),
                )
                .await?;
                self.for_each(
                    user,
                    user.apply_status(NAMESPACE, objects, INTERCEPTOR, heartbeat),
                )
                .await
            }
            Row::Gets => self.for_each(user, user.get(NAMESPACE, objects)).await,
            Row::Lists => Ok(self.lists(user, NAMESPACE, objects, 1, "").await?.measured.rate()),
            Row::Watches => self.events(user).await,
        }
    }

    /// The rate of one call for each object.
    pub(crate) async fn for_each(
        &self,
        subject: &Subject,
        call: impl Fn(u64) -> Call + Send + Sync + 'static,
    ) -> Result<f64> {
        let bound = Bound {
            requests: self.settings.user_objects,
            time: NO_HURRY,
        };
        Ok(self.cost(subject, CLIENTS, bound, call).await?.measured.rate())
    }

    /// The rate at which watchers receive all objects, and then a patch of each.
    async fn events(&self, user: &Subject) -> Result<f64> {
        let objects = self.settings.user_objects;
        let initial = objects * WATCHERS as u64;
        let pool = user.connect(CONNECTIONS).await?;
        let path = format!("{}?watch=true", user.collection(NAMESPACE));
        let started = Instant::now();
        let open = Watchers::open(&pool, WATCHERS, &path).await?;
        open.wait_for(initial, PATIENCE).await;
        self.for_each(user, user.patch(NAMESPACE, objects, open.clock()))
            .await?;
        let last = open.wait_for(2 * initial, PATIENCE).await;
        let seen = open.close().await?;
        // kube-apiserver ends a watch of a CRD that falls behind, which lowers its rate. Ours must be complete.
        ensure!(
            user.name != self.proxied.name || seen.events == 2 * initial,
            "{} of {} events arrived",
            seen.events,
            2 * initial
        );
        Ok(seen.events as f64 / last.saturating_duration_since(started).as_secs_f64())
    }
}

/// An idle kube-apiserver gives service accounts few seats. A burst takes them all, and without our priority level the reviews
/// wait until kube-apiserver redistributes its seats, every 10 s. This row would show that stall.
async fn first_burst(user: &Subject, report: &mut Report) -> Result<()> {
    let period = Duration::from_secs(11);
    sleep(period).await;
    let create = user.create(NAMESPACE, 0);
    let dry_run = move |number| {
        let mut call = create(number);
        call.path.push_str("?dryRun=All");
        call
    };
    let bound = Bound {
        requests: u64::MAX,
        time: period,
    };
    let burst = drive(&user.connect(CONNECTIONS).await?, CLIENTS, bound, dry_run).await?;
    report.row(
        "service account, first burst of 64 clients: failed creates",
        Goal::AtMost(0.0, Unit::Count),
        burst.failed as f64,
        &[format!(
            "{} succeeded, the slowest in {}",
            burst.succeeded,
            show(burst.latencies.quantile(1000))
        )],
    );
    Ok(())
}

fn now() -> String {
    SystemClock.now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

fn activation() -> Value {
    json!({
        "targetInterceptors": [{ "name": INTERCEPTOR }],
        "activeInterceptors": [INTERCEPTOR],
        "interceptors": [{ "name": INTERCEPTOR, "activationTime": now() }],
    })
}

/// The first heartbeat, since the server accepts a second one only a minute later.
fn heartbeat() -> Value {
    let now = now();
    json!({ "interceptors": [{ "name": INTERCEPTOR, "startTime": now, "heartbeatTime": now }] })
}

/// Creates the account of a requester and interceptor, and returns its token.
pub(crate) async fn service_account(plane: &ControlPlane) -> Result<String> {
    let (rbac, metadata) = ("rbac.authorization.k8s.io/v1", json!({ "name": NAMESPACE }));
    let rules = json!([
        {
            "apiGroups": ["coordination.k8s.io", "bench.drydock.dev", NOTHING_GROUP],
            "resources": ["evictionrequests", "evictionrequests/status"],
            "verbs": ["create", "patch", "get", "list", "watch"],
        },
        { "apiGroups": [""], "resources": ["pods"], "verbs": ["delete"] },
        {
            "apiGroups": ["coordination.k8s.io"], "resources": ["evictioninterceptors"],
            "resourceNames": [INTERCEPTOR], "verbs": ["intercept"],
        },
    ]);
    let list = json!({ "apiVersion": "v1", "kind": "List", "items": [
        { "apiVersion": "v1", "kind": "ServiceAccount", "metadata": { "name": NAMESPACE, "namespace": NAMESPACE } },
        { "apiVersion": rbac, "kind": "ClusterRole", "metadata": metadata, "rules": rules },
        {
            "apiVersion": rbac, "kind": "ClusterRoleBinding", "metadata": metadata,
            "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": NAMESPACE },
            "subjects": [{ "kind": "ServiceAccount", "name": NAMESPACE, "namespace": NAMESPACE }],
        },
    ] });
    let kubectl = plane.admin();
    kubectl.apply(&list.to_string()).await?;
    kubectl.ok(&["create", "token", NAMESPACE, "-n", NAMESPACE]).await
}
