//! The controllers of Kubernetes with our kinds, and while our server is down: namespace deletion, garbage collection, quotas.

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::Part;
use serde_json::{Value, json};

use crate::fixture::{
    Build as _, Cluster, GUARD, Scope, TIMEOUT, condition, eviction_request, idle_maintenance, is_active,
    is_terminating, name, object, path_of, pod, uid,
};

/// The prefix of the UIDs of this file.
const UIDS: u16 = 0x4a12;
const POLICIES: [&str; 3] = ["Background", "Foreground", "Orphan"];

/// The garbage collector discovers new kinds every 30 s, and the namespace controller backs off.
async fn scope(cluster: &Cluster, name: &str) -> Result<Scope> {
    cluster.slow().scope(name).await
}

/// A request for a pod that does not exist.
fn request(scope: &Scope, number: u64) -> Value {
    eviction_request(&scope.name, "absent", &uid(UIDS, number))
}

fn finalizers(names: &[&str]) -> Value {
    json!({"metadata": {"finalizers": names}})
}

#[tokio::test]
async fn namespace_deletion_deletes_its_requests_and_nothing_else() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = scope(&cluster, "deleted-namespace").await?;
    let (namespace, requests) = (
        scope.path("Namespace", &scope.name),
        scope.path("EvictionRequest", ""),
    );
    let bystander = scope.create(idle_maintenance("bystander", "nowhere")).await?;
    for number in 0..5 {
        scope.create(request(&scope, number)).await?;
    }
    let held = scope
        .create(request(&scope, 100).with(finalizers(&["example.com/hold"])))
        .await?;

    scope.delete(&namespace).await?;
    let names_the_finalizer = |it: &Value| {
        let remaining = condition(it, "NamespaceFinalizersRemaining");
        remaining
            .is_ok_and(|it| it["status"] == "True" && it["message"].to_string().contains("example.com/hold"))
    };
    scope.until(&namespace, names_the_finalizer).await?;
    assert_eq!(scope.list(&requests).await?.len(), 1);
    // Nothing new can be created.
    let late = request(&scope, 200);
    let message = format!(
        "evictionrequests.coordination.k8s.io \"{}\" is forbidden: unable to create new content in namespace \
         deleted-namespace because it is being terminated",
        name(&late)
    );
    let status = scope
        .caller
        .post(&requests, &late)
        .await?
        .expect_error(403, "Forbidden", &message)?;
    assert_eq!(
        status["details"]["causes"],
        json!([{
            "reason": "NamespaceTerminating",
            "message": "namespace deleted-namespace is being terminated",
            "field": "metadata.namespace",
        }])
    );
    scope.patch(&path_of(&held), finalizers(&[])).await?;
    scope.gone(&namespace).await?;
    ensure!(!is_terminating(&scope.get(&path_of(&bystander)).await?));
    Ok(())
}

#[tokio::test]
async fn namespace_deletion_overrides_forbidden_cancellation() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = scope(&cluster, "deleted-despite-forbid").await?;
    let namespace = scope.path("Namespace", &scope.name);
    let held = pod("held").unscheduled().intercepted_by(GUARD);
    let held = scope.create(held.with(finalizers(&["example.com/hold"]))).await?;
    let item = path_of(&scope.request_eviction(&held).await?);
    scope.until(&item, |it| is_active(it, GUARD)).await?;
    let forbid = json!({ "status": { "evictionRequestCancellationPolicy": "Forbid" } });
    scope.patch(&format!("{item}/status"), forbid).await?;
    scope.caller.delete(&item).await?.expect(403)?;
    scope.delete(&namespace).await?;
    // The pod still exists, but in a terminating namespace the request can be deleted.
    let request = eventually("the request to be deletable", TIMEOUT, async || {
        let request = scope.get(&item).await?;
        scope.delete(&item).await?;
        Ok(Some(request))
    })
    .await?;
    ensure!(
        condition(&request, "Evicted").is_err(),
        "it was deleted because its pod was evicted: {request}"
    );
    scope.patch(&path_of(&held), finalizers(&[])).await?;
    scope.gone(&namespace).await
}

/// Deletes an owner, and checks that the policy is applied to its dependent.
async fn delete_owner(scope: &Scope, policy: &str, owner: &Value, dependent: &Value) -> Result<()> {
    let (owner, dependent) = (path_of(owner), path_of(dependent));
    scope.get(&dependent).await?;
    let options = json!({ "propagationPolicy": policy });
    scope.caller.delete_with(&owner, &options).await?.expect(200)?;
    scope.gone(&owner).await?;
    if policy != "Orphan" {
        return scope.gone(&dependent).await;
    }
    let left = scope.get(&dependent).await?;
    assert_eq!(left["metadata"]["ownerReferences"], Value::Null, "{left}");
    Ok(())
}

#[tokio::test]
async fn dependents_of_our_objects_are_collected() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = scope(&cluster, "collected-dependents").await?;
    let mut pairs = Vec::new();
    for policy in POLICIES {
        let name = format!("owner-{}", policy.to_lowercase());
        let owner = scope.create(idle_maintenance(&name, "nowhere")).await?;
        pairs.push((
            policy,
            scope.create(object("ConfigMap", &name).owned_by(&owner)).await?,
            owner,
        ));
    }
    for (policy, dependent, owner) in pairs {
        delete_owner(&scope, policy, &owner, &dependent).await?;
    }
    Ok(())
}

#[tokio::test]
async fn our_objects_are_collected_with_their_owners() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = scope(&cluster, "collected-requests").await?;
    let mut pairs = Vec::new();
    for (number, policy) in (1000..).zip(POLICIES) {
        let owner = scope.create(object("ConfigMap", &policy.to_lowercase())).await?;
        pairs.push((
            policy,
            scope.create(request(&scope, number).owned_by(&owner)).await?,
            owner,
        ));
    }
    // The dependent of an owner that never existed is deleted.
    let absent = object("ConfigMap", "never-was").with(json!({"metadata": {"uid": uid(UIDS, 0xdead)}}));
    let lost = scope.create(request(&scope, 2000).owned_by(&absent)).await?;
    scope.gone(&path_of(&lost)).await?;
    for (policy, dependent, owner) in pairs {
        delete_owner(&scope, policy, &owner, &dependent).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_quota_counts_requests() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = scope(&cluster, "quota").await?;
    let key = "count/evictionrequests.coordination.k8s.io";
    let mut limit = 50;
    // The quota controller discovers new kinds every 30 s, and recounts a quota only when it changes.
    let quota = eventually(
        "the quota controller to discover our kind",
        TIMEOUT * 2,
        async || {
            limit += 1;
            let quota = object("ResourceQuota", "requests").spec(json!({"hard": {key: limit.to_string()}}));
            let quota = scope.apply(quota).await?;
            ensure!(quota["status"]["used"][key] == "0", "{}", quota["status"]);
            Ok(Some(path_of(&quota)))
        },
    )
    .await?;
    for number in 3000..3003 {
        scope.create(request(&scope, number)).await?;
    }
    // It recounts after deletions, not after creations: those are counted by admission.
    scope.delete(&path_of(&request(&scope, 3000))).await?;
    scope
        .until(&quota, |it| it["status"]["used"][key] == "2")
        .await
        .map(drop)
}

#[tokio::test]
async fn the_cluster_works_while_the_server_is_down() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    let scope = scope(&cluster, "server-outage").await?;
    let planned = path_of(&scope.create(idle_maintenance("server-outage", "nowhere")).await?);
    let status = cluster
        .drydock
        .stop_part(Part::ApiServer)
        .await?
        .context("the server ran")?;
    ensure!(status.success(), "{status}");

    assert_eq!(scope.caller.get(&planned).await?.status, 503);
    cluster.kubectl().ok(&["get", "pods", "-A"]).await?;
    cluster.pod(&scope.name, "unrelated").await?;
    let delete = ["delete", "pod", "unrelated", "-n", &scope.name, "--timeout=50s"];
    cluster.kubectl().ok(&delete).await?;
    // Garbage collection of other kinds works too.
    let owner = scope.create(object("ConfigMap", "owner")).await?;
    let dependent = scope
        .create(object("ConfigMap", "dependent").owned_by(&owner))
        .await?;
    delete_owner(&scope, "Background", &owner, &dependent).await?;

    cluster.drydock.start_part(Part::ApiServer).await?;
    cluster.drydock.available().await?;
    scope.get(&planned).await?;
    scope.delete_and_wait(&scope.path("Namespace", &scope.name)).await
}
