//! A webhook authorizer that denies single names, which RBAC cannot: what it denies stays denied on every route. Without such
//! a webhook, one review covers all names.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use drydock_tests::calls::{APPLY_PATCH, Caller, MERGE_PATCH};
use drydock_tests::clients::{Protocol, eventually};
use drydock_tests::cluster::{Options, Part, WebhookAuthorizer, WebhookPosition};
use drydock_tests::objects::{ROOT, idle_maintenance};
use serde_json::{Value, json};

use crate::apiserver::security::person;
use crate::fixture::{Cluster, TIMEOUT, eviction_request, requests_of, uid};

const NAMESPACE: &str = "default";
/// Reviews are cached for 10 s, which unit tests check exactly.
const REVIEWS_EXPIRE: Duration = Duration::from_secs(12);
/// The numbers of requests. Each has the pod `pod-NUMBER`.
const ALLOWED: u64 = 1;
const DENIED: u64 = 2;
const OF_DENIED_POD: u64 = 3;
const NOT_CREATABLE: u64 = 4;
const NEVER_READ: u64 = 5;

fn name(number: u64) -> String {
    uid(0xa07e, number)
}

fn path(number: u64) -> String {
    format!("{}/{}", requests_of(NAMESPACE), name(number))
}

fn request(number: u64) -> Value {
    eviction_request(NAMESPACE, &format!("pod-{number}"), &name(number))
}

fn is_protected(attributes: &Value) -> bool {
    let object = attributes["name"].as_str().unwrap_or_default();
    object == name(DENIED)
        || object == format!("pod-{OF_DENIED_POD}")
        || (object == name(NOT_CREATABLE) && attributes["verb"] == "create")
}

async fn start(webhook: &WebhookAuthorizer) -> Result<Cluster> {
    let cluster = Cluster::start(Options {
        authorization_config: Some(webhook.config()),
        server_flags: vec!["--authorization-bulk-users=bulk".to_owned()],
        ..Options::default()
    })
    .await?;
    cluster.drydock.stop_part(Part::Controller).await?;
    Ok(cluster)
}

/// A user through kube-apiserver, and directly.
fn routes(cluster: &Cluster, user: &str) -> Result<[Caller; 2]> {
    let user = person(cluster, user, None)?;
    Ok([
        cluster.host_as(Some(&user))?,
        cluster.direct_as(Some(&user), Protocol::Http2)?,
    ])
}

/// A user behind another front proxy, which authorizes nothing.
fn behind_another_proxy(cluster: &Cluster, user: &str) -> Result<Caller> {
    let proxy = &cluster.control_plane().pki().aggregator;
    cluster
        .direct_as(Some(proxy), Protocol::Http2)?
        .with_header("x-remote-user", user)
}

async fn until_get_is(status: u16, caller: &Caller, deadline: Duration) -> Result<()> {
    eventually("a role to take effect", deadline, async || {
        caller.get(&path(ALLOWED)).await?.expect(status).map(|_| Some(()))
    })
    .await
}

async fn denied_names_stay_denied(caller: &Caller) -> Result<()> {
    let dry = |number| format!("{}?dryRun=All&fieldManager=test", path(number));
    let label = json!({"metadata": {"labels": {"changed": "yes"}}});
    // Allowed calls come first, so that each review of all names is cached.
    caller.get(&path(ALLOWED)).await?.expect(200)?;
    caller
        .patch(&dry(ALLOWED), MERGE_PATCH, &label)
        .await?
        .expect(200)?;
    caller.delete(&dry(ALLOWED)).await?.expect(200)?;
    let creates = format!("{}?dryRun=All", requests_of(NAMESPACE));
    caller.post(&creates, &request(100)).await?.expect(201)?;
    caller
        .patch(&dry(100), APPLY_PATCH, &request(100))
        .await?
        .expect(201)?;
    let for_denied_pod = eviction_request(NAMESPACE, &format!("pod-{OF_DENIED_POD}"), &name(100));
    for response in [
        caller.get(&path(DENIED)).await?,
        caller.get(&format!("{}/", path(DENIED))).await?,
        caller.get(&format!("{}/status", path(DENIED))).await?,
        caller.get(&path(DENIED).replace('-', "%2D")).await?,
        caller.put(&path(DENIED), &request(DENIED)).await?,
        caller.patch(&path(DENIED), MERGE_PATCH, &label).await?,
        caller.delete(&path(DENIED)).await?,
        caller.post(&requests_of(NAMESPACE), &for_denied_pod).await?,
        caller.patch(&path(OF_DENIED_POD), MERGE_PATCH, &label).await?,
        caller.delete(&path(OF_DENIED_POD)).await?,
        caller
            .patch(&dry(NOT_CREATABLE), APPLY_PATCH, &request(NOT_CREATABLE))
            .await?,
    ] {
        response.expect(403)?;
        ensure!(
            response.text().contains(WebhookAuthorizer::REASON),
            "{}: {}",
            response.what,
            response.text()
        );
    }
    // kube-apiserver authorizes these paths under another name, so they must not reach the denied object.
    for other in [
        path(DENIED).replace('-', "%252D"),
        format!("{}/../{}", path(ALLOWED), name(DENIED)),
        format!("{}/./{}", requests_of(NAMESPACE), name(DENIED)),
        format!("{}//{}", requests_of(NAMESPACE), name(DENIED)),
        format!("{}%3Fx", path(DENIED)),
    ] {
        let response = caller.get(&other).await?;
        ensure!(
            (400..500).contains(&response.status),
            "{other}: {}",
            response.text()
        );
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn what_an_authorizer_denies_by_name_stays_denied() -> Result<()> {
    let reviews = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&reviews);
    let webhook = WebhookAuthorizer::start(WebhookPosition::First, move |attributes| {
        counter.fetch_add((attributes["name"] == name(NEVER_READ)).into(), Ordering::Relaxed);
        is_protected(attributes)
    })
    .await?;
    let cluster = start(&webhook).await?;
    for number in [ALLOWED, DENIED, OF_DENIED_POD, NEVER_READ] {
        cluster.create(request(number)).await?;
    }
    let all = json!([{"apiGroups": ["", "coordination.k8s.io"], "resources": ["*"], "verbs": ["*"]}]);
    let mut one = all.clone();
    one[0]["resourceNames"] = json!([name(ALLOWED)]);
    cluster.grant(NAMESPACE, "wide", &all).await?;
    cluster.grant(NAMESPACE, "narrow", &one).await?;
    let (wide, narrow) = (routes(&cluster, "wide")?, routes(&cluster, "narrow")?);
    for caller in &narrow {
        until_get_is(200, caller, TIMEOUT).await?;
        caller.get(&path(OF_DENIED_POD)).await?.expect(403)?;
    }
    let impersonated = cluster.host()?.with_header("impersonate-user", "wide")?;
    for caller in wide.iter().chain([&impersonated]) {
        denied_names_stay_denied(caller).await?;
    }
    wide[0].get(&path(NEVER_READ)).await?.expect(200)?;
    let reviews = reviews.load(Ordering::Relaxed);
    ensure!(
        reviews == 1,
        "only kube-apiserver reviews the name, but it had {reviews} reviews"
    );

    let unchecked = behind_another_proxy(&cluster, "wide")?;
    unchecked.get(&path(DENIED)).await?.expect(200)?;
    for user in ["wide", "narrow"] {
        cluster.grant(NAMESPACE, user, &json!([])).await?;
    }
    for caller in [&unchecked].into_iter().chain(&wide).chain(&narrow) {
        until_get_is(403, caller, REVIEWS_EXPIRE).await?;
    }

    cluster.grant(NAMESPACE, "wide", &all).await?;
    cluster.drydock.stop_part(Part::ApiServer).await?;
    let flags = ["--authorization-review-every-name"];
    cluster.drydock.start_part_with(Part::ApiServer, &flags).await?;
    let unchecked = behind_another_proxy(&cluster, "wide")?;
    until_get_is(200, &unchecked, TIMEOUT).await?;
    denied_names_stay_denied(&unchecked).await
}

/// Tries to create a request for a pod, and checks the status.
async fn create_is(status: u16, caller: &Caller, pod: u64) -> Result<Option<()>> {
    let path = format!("{}?dryRun=All", requests_of(NAMESPACE));
    caller
        .post(&path, &request(pod))
        .await?
        .expect(status)
        .map(|_| Some(()))
}

/// The number of access reviews that creates for ten new pods cause.
async fn reviews_of_ten_creates(cluster: &Cluster, caller: &Caller) -> Result<u64> {
    static NEXT_POD: AtomicU64 = AtomicU64::new(1000);
    let admin = cluster.direct_as(Some(&cluster.control_plane().pki().admin), Protocol::Http2)?;
    let reviews = async || {
        let metrics = admin.get("/metrics").await?.text();
        let sample = "apiserver_delegated_authz_request_total{code=\"201\"} ";
        let count = metrics.lines().find_map(|line| line.strip_prefix(sample));
        anyhow::Ok(count.unwrap_or("0").parse::<u64>()?)
    };
    let before = reviews().await?;
    for _ in 0..10 {
        create_is(201, caller, NEXT_POD.fetch_add(1, Ordering::Relaxed)).await?;
    }
    Ok(reviews().await? - before)
}

async fn until_creates_need_no_review(cluster: &Cluster, caller: &Caller) -> Result<()> {
    eventually("one review to cover all pods", TIMEOUT, async || {
        Ok((reviews_of_ten_creates(cluster, caller).await? == 0).then_some(()))
    })
    .await
}

async fn each_pod_is_reviewed(cluster: &Cluster, caller: &Caller) -> Result<()> {
    let reviews = reviews_of_ten_creates(cluster, caller).await?;
    ensure!(reviews >= 10, "ten pods had {reviews} reviews");
    Ok(())
}

/// A role that lists names, among them the empty one, allows only those. `wide` keeps the server's knowledge of the
/// authorizers fresh.
async fn roles_with_names_allow_no_others(cluster: &Cluster, wide: &Caller) -> Result<()> {
    let (ours, names) = (["coordination.k8s.io"], json!(["", format!("pod-{ALLOWED}")]));
    let rules = json!([
        {"apiGroups": ours, "resources": ["evictionrequests", "nodemaintenances"], "verbs": ["create"]},
        {"apiGroups": ours, "resources": ["evictionrequests"], "verbs": ["get"], "resourceNames": [""]},
        {"apiGroups": [""], "resources": ["pods", "nodes"], "verbs": ["delete", "maintain"], "resourceNames": names},
    ]);
    for user in ["narrow", "bulk"] {
        cluster.grant("", user, &rules).await?;
        for caller in routes(cluster, user)?
            .iter()
            .chain([&behind_another_proxy(cluster, user)?])
        {
            eventually("the role to take effect", TIMEOUT, async || {
                create_is(201, caller, ALLOWED).await
            })
            .await?;
            until_creates_need_no_review(cluster, wide).await?;
            create_is(403, caller, 100).await?;
            caller.get(&path(ALLOWED)).await?.expect(403)?;
            let (path, of_any_node) = (format!("{ROOT}/nodemaintenances"), idle_maintenance("any", "a"));
            let response = caller.post(&path, &of_any_node).await?;
            response.expect(403)?;
            ensure!(response.text().contains("all nodes"), "{}", response.text());
        }
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn one_review_covers_all_names_only_while_there_is_no_webhook() -> Result<()> {
    let webhook = WebhookAuthorizer::start(WebhookPosition::First, is_protected).await?;
    let cluster = start(&webhook).await?;
    let plane = cluster.control_plane();
    let all = json!([{"apiGroups": ["", "coordination.k8s.io"], "resources": ["*"], "verbs": ["*"]}]);
    cluster.grant(NAMESPACE, "wide", &all).await?;
    let wide = routes(&cluster, "wide")?;
    for caller in &wide {
        eventually("the role to take effect", TIMEOUT, async || {
            create_is(201, caller, ALLOWED).await
        })
        .await?;
        each_pod_is_reviewed(&cluster, caller).await?;
        create_is(403, caller, OF_DENIED_POD).await?;
    }

    webhook.move_to(WebhookPosition::Absent, plane).await?;
    for caller in &wide {
        until_creates_need_no_review(&cluster, caller).await?;
        create_is(201, caller, OF_DENIED_POD).await?;
    }
    roles_with_names_allow_no_others(&cluster, &wide[0]).await?;

    until_creates_need_no_review(&cluster, &wide[0]).await?;
    webhook.move_to(WebhookPosition::First, plane).await?;
    for caller in &wide {
        eventually("the webhook's denial", REVIEWS_EXPIRE, async || {
            create_is(403, caller, OF_DENIED_POD).await
        })
        .await?;
        each_pod_is_reviewed(&cluster, caller).await?;
    }

    webhook.move_to(WebhookPosition::Absent, plane).await?;
    until_creates_need_no_review(&cluster, &wide[1]).await?;
    cluster.drydock.stop_part(Part::ApiServer).await?;
    let flags = ["--authorization-review-every-name"];
    cluster.drydock.start_part_with(Part::ApiServer, &flags).await?;
    each_pod_is_reviewed(&cluster, &routes(&cluster, "wide")?[1]).await
}
