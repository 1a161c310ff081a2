//! The options of a maintenance, with the controller under its shipped role. Each scene has a node, a namespace and a
//! maintenance of the same name.

use anyhow::{Result, ensure};
use drydock_tests::calls::{Caller, MERGE_PATCH};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{ControlPlane, Drydock, Options};
use serde_json::{Value, json};

use crate::fixture::{Cluster, ROOT, TIMEOUT, eviction_request, interceptor, is_true, requests_of, text};

const TAINT: &str = "nodemaintenance.coordination.k8s.io/drain";

struct Scene {
    host: Caller,
    name: &'static str,
    node: String,
    maintenance: String,
    pods: String,
}

/// Adds the members of `more` to an object.
fn with(mut object: Value, more: &Value) -> Value {
    for (key, value) in more.as_object().into_iter().flatten() {
        object[key] = value.clone();
    }
    object
}

fn pod_spec(more: &Value) -> Value {
    with(
        json!({"terminationGracePeriodSeconds": 1, "containers": [{"name": "main", "image": "main"}]}),
        more,
    )
}

/// The sorted texts at a pointer in the items of a list.
fn texts<'a>(list: &'a Value, pointer: &str) -> Vec<&'a str> {
    let items = list.as_array().into_iter().flatten();
    let mut texts: Vec<_> = items.filter_map(|item| item.pointer(pointer)?.as_str()).collect();
    texts.sort_unstable();
    texts
}

impl Scene {
    async fn new(plane: &ControlPlane, name: &'static str) -> Result<Self> {
        let scene = Self {
            host: Caller::new(plane.raw_client(Some(&plane.pki().admin))?),
            name,
            node: format!("/api/v1/nodes/{name}"),
            maintenance: format!("{ROOT}/nodemaintenances/{name}"),
            pods: format!("/api/v1/namespaces/{name}/pods"),
        };
        scene
            .host
            .post("/api/v1/namespaces", &json!({"metadata": {"name": name}}))
            .await?
            .expect(201)?;
        plane.add_node(name, &[("pool", name)]).await?;
        let account = format!("/api/v1/namespaces/{name}/serviceaccounts/default");
        scene.until(&account, |it| it["kind"] == "ServiceAccount").await?;
        Ok(scene)
    }

    async fn until(&self, path: &str, is_expected: impl Fn(&Value) -> bool) -> Result<Value> {
        eventually(path, TIMEOUT * 2, async || {
            let object = self.host.get(path).await?.json()?;
            ensure!(is_expected(&object), "{object}");
            Ok(Some(object))
        })
        .await
    }

    /// Creates an object with its name as the label `app`, and returns its path. `NS` stands for the namespace.
    async fn create(&self, collection: &str, name: &str, spec: Value) -> Result<String> {
        let collection = collection.replace("NS", &format!("namespaces/{}", self.name));
        let object = json!({"metadata": {"name": name, "labels": {"app": name}}, "spec": spec});
        self.host.post(&collection, &object).await?.expect(201)?;
        Ok(format!("{collection}/{name}"))
    }

    async fn patch(&self, path: &str, patch: Value) -> Result<()> {
        self.host
            .patch(path, MERGE_PATCH, &patch)
            .await?
            .expect(200)
            .map(drop)
    }

    /// Runs a pod, and returns the path of its request.
    async fn pod(&self, name: &str, more: Value) -> Result<String> {
        let spec = pod_spec(&with(json!({"nodeName": self.name}), &more));
        let path = self.create(&self.pods, name, spec).await?;
        let pod = self.until(&path, |pod| is_true(pod, "Ready")).await?;
        Ok(format!(
            "{}/{}",
            requests_of(self.name),
            text(&pod["metadata"]["uid"])?
        ))
    }

    async fn daemon_set(&self, name: &str) -> Result<()> {
        let template = json!({"metadata": {"labels": {"app": name}}, "spec": pod_spec(&json!({"nodeSelector": {"pool": self.name}}))});
        let spec = json!({"selector": {"matchLabels": {"app": name}}, "template": template});
        let path = self.create("/apis/apps/v1/NS/daemonsets", name, spec).await?;
        self.until(&path, |it| it["status"]["numberReady"] == 1)
            .await
            .map(drop)
    }

    async fn closed_budget(&self, name: &str) -> Result<String> {
        let spec = json!({"minAvailable": 1, "selector": {"matchLabels": {"app": name}}});
        let path = self
            .create("/apis/policy/v1/NS/poddisruptionbudgets", name, spec)
            .await?;
        self.until(&path, |it| it["status"]["currentHealthy"] == 1)
            .await?;
        Ok(path)
    }

    async fn drain(&self, options: Value) -> Result<()> {
        let term =
            json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [self.name]}]});
        let spec = json!({"stage": "Drain", "nodeSelector": {"nodeSelectorTerms": [term]}});
        self.create(
            &format!("{ROOT}/nodemaintenances"),
            self.name,
            with(spec, &options),
        )
        .await
        .map(drop)
    }

    async fn change(&self, options: Value) -> Result<()> {
        self.patch(&self.maintenance, json!({"spec": options})).await
    }

    async fn blocked_by(&self, reasons: &[&str]) -> Result<Value> {
        self.until(&self.maintenance, |it| {
            texts(&it["status"]["blockers"], "/reason") == reasons && !is_true(it, "Drained")
        })
        .await
    }

    async fn has_pods(&self, apps: &[&str]) -> Result<Value> {
        self.until(&self.pods, |list| {
            texts(&list["items"], "/metadata/labels/app") == apps
        })
        .await
    }

    async fn drained_except(&self, apps: &[&str]) -> Result<Value> {
        self.until(&self.maintenance, |it| is_true(it, "Drained")).await?;
        self.has_pods(apps).await
    }

    async fn delete(&self, path: &str) -> Result<()> {
        self.host.delete(path).await?;
        self.until(path, |it| it["code"] == 404).await.map(drop)
    }

    async fn end(&self) -> Result<()> {
        self.delete(&self.maintenance).await?;
        self.host
            .delete(&format!("/api/v1/namespaces/{}", self.name))
            .await
            .map(drop)
    }
}

async fn pods_that_are_not_selected_stay_and_are_recreated(plane: &ControlPlane) -> Result<()> {
    let scene = Scene::new(plane, "options-selector").await?;
    tokio::try_join!(
        scene.pod("web", json!({})),
        scene.pod("upgrade", json!({})),
        scene.daemon_set("rebooter"),
        scene.daemon_set("logs")
    )?;
    let staying = ["rebooter", "upgrade"];
    let expression = json!({"key": "app", "operator": "NotIn", "values": staying});
    scene
        .drain(json!({"podSelector": {"matchExpressions": [expression]}}))
        .await?;
    let pods = scene.drained_except(&staying).await?;
    scene
        .delete(&format!(
            "{}/{}",
            scene.pods,
            texts(&pods["items"], "/metadata/name")[0]
        ))
        .await?;
    let rebooters = format!("{}?labelSelector=app%3Drebooter", scene.pods);
    scene
        .until(&rebooters, |list| is_true(&list["items"][0], "Ready"))
        .await?;
    scene
        .until(&scene.node, |node| {
            texts(&node["spec"]["taints"], "/key").contains(&TAINT)
        })
        .await?;
    scene.has_pods(&staying).await?;
    scene.end().await
}

async fn conditions_follow_a_drain_that_an_uncordon_ends(plane: &ControlPlane) -> Result<()> {
    let scene = Scene::new(plane, "options-uncordon").await?;
    let scratch = json!({"volumes": [{"name": "work", "emptyDir": {}}]});
    tokio::try_join!(scene.pod("notebook", scratch), scene.daemon_set("logs"))?;
    scene
        .drain(json!({
            "stage": "Cordon", "daemonSetPods": "Ignore", "unmanagedPods": "Block", "emptyDirPods": "Block",
            "completeOnUncordon": true, "ttlSecondsAfterComplete": 0,
        }))
        .await?;
    scene
        .until(&scene.node, |node| is_true(node, "MaintenancePlanned"))
        .await?;
    scene.change(json!({"stage": "Drain"})).await?;
    scene.blocked_by(&["UnmanagedPod"]).await?;
    scene
        .until(&scene.node, |node| is_true(node, "DrainInProgress"))
        .await?;
    scene.change(json!({"unmanagedPods": "Evict"})).await?;
    scene.blocked_by(&["EmptyDirPod"]).await?;
    scene.change(json!({"emptyDirPods": "Evict"})).await?;
    scene.drained_except(&["logs"]).await?;
    let node = scene.until(&scene.node, |node| is_true(node, "Drained")).await?;
    ensure!(
        is_true(&node, "MaintenanceInProgress") && !is_true(&node, "DrainInProgress"),
        "{node}"
    );
    ensure!(!texts(&node["spec"]["taints"], "/key").contains(&TAINT));
    scene
        .patch(&scene.node, json!({"spec": {"unschedulable": null}}))
        .await?;
    scene.until(&scene.maintenance, |it| it["code"] == 404).await?;
    let node = scene
        .until(&scene.node, |node| {
            !node["status"].to_string().contains("DrydockMaintenance")
        })
        .await?;
    ensure!(
        node["spec"]["unschedulable"].is_null() && is_true(&node, "Ready"),
        "{node}"
    );
    scene.end().await
}

async fn storage_waits_for_its_user_and_the_node_is_deleted(plane: &ControlPlane) -> Result<()> {
    let scene = Scene::new(plane, "options-storage").await?;
    scene.pod("engine", json!({})).await?;
    scene
        .pod("vault", json!({"priorityClassName": "system-cluster-critical"}))
        .await?;
    let budget = scene.closed_budget("engine").await?;
    scene.drain(json!({"entryTimeoutSeconds": 1})).await?;
    scene.has_pods(&["engine"]).await?;
    scene.delete(&budget).await?;
    scene.drained_except(&[]).await?;
    scene.delete(&scene.node).await?;
    let maintenance = scene.blocked_by(&["NoNodeSelected"]).await?;
    assert_eq!(
        maintenance["status"]["drainStatus"]["drainMessage"],
        "No node is selected."
    );
    scene.end().await
}

async fn only_volumes_of_pods_that_left_hold_the_drain(plane: &ControlPlane) -> Result<()> {
    let scene = Scene::new(plane, "options-volumes").await?;
    let mut attachments = Vec::new();
    for name in ["options-goes", "options-stays"] {
        let claim = json!({"volumeName": name, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        scene
            .create("/api/v1/NS/persistentvolumeclaims", name, claim)
            .await?;
        let spec = json!({"attacher": "disk.example.com", "nodeName": scene.name, "source": {"persistentVolumeName": name}});
        let path = scene
            .create("/apis/storage.k8s.io/v1/volumeattachments", name, spec)
            .await?;
        scene
            .patch(&format!("{path}/status"), json!({"status": {"attached": true}}))
            .await?;
        scene
            .pod(
                name,
                json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]}),
            )
            .await?;
        attachments.push(path);
    }
    let selector = json!({"matchLabels": {"app": "options-goes"}});
    scene
        .drain(json!({"podSelector": selector, "volumeDetachTimeoutSeconds": 3600}))
        .await?;
    let maintenance = scene.blocked_by(&["VolumeAttached"]).await?;
    ensure!(
        maintenance["status"]["blockers"]
            .to_string()
            .contains("options-goes")
    );
    scene.delete(&attachments[0]).await?;
    scene.drained_except(&["options-stays"]).await?;
    scene.end().await
}

async fn a_running_drain_is_escalated_step_by_step(plane: &ControlPlane) -> Result<()> {
    const SILENT: &str = "options-silent.example.com";
    let scene = Scene::new(plane, "options-escalation").await?;
    let mut rule = interceptor(SILENT, scene.name);
    let rule = scene
        .create(
            &format!("{ROOT}/evictioninterceptors"),
            SILENT,
            rule["spec"].take(),
        )
        .await?;
    let request = scene.pod(scene.name, json!({})).await?;
    scene.closed_budget(scene.name).await?;
    let is_intercepted = |it: &Value| it["status"]["activeInterceptors"][0] == SILENT;

    // The interceptor stands in for consent. An amended request can still be withdrawn.
    scene.drain(json!({"unmanagedPods": "Block"})).await?;
    scene.until(&request, is_intercepted).await?;
    scene.change(json!({"gracePeriodSeconds": 2})).await?;
    scene
        .until(&request, |it| {
            it["spec"]["requesters"][0]["gracePeriodSeconds"] == 2
        })
        .await?;
    scene.delete(&scene.maintenance).await?;
    scene
        .until(&request, |it| is_true(it, "Canceled") || it["code"] == 404)
        .await?;

    scene.drain(json!({})).await?;
    scene.until(&request, is_intercepted).await?;
    scene
        .change(json!({"escalation": {"skipInterceptorsAfterSeconds": 0}}))
        .await?;
    scene.blocked_by(&["Budget"]).await?;
    scene
        .change(json!({"escalation": {"ignoreBudgetsAfterSeconds": 0}}))
        .await?;
    scene.drained_except(&[]).await?;
    scene.delete(&rule).await?;
    scene.end().await
}

async fn forbid_on_another_request_does_not_defeat_the_escalation(plane: &ControlPlane) -> Result<()> {
    const SILENT: &str = "options-forbid.example.com";
    let scene = Scene::new(plane, "options-forbid").await?;
    let pod = json!({
        "metadata": {"name": scene.name, "annotations": {"evictionrequest.coordination.k8s.io/interceptors": SILENT}},
        "spec": pod_spec(&json!({"nodeName": scene.name})),
    });
    let pod = scene.host.post(&scene.pods, &pod).await?.expect(201)?;
    let uid = text(&pod["metadata"]["uid"])?;
    let request = format!("{}/{uid}", requests_of(scene.name));
    let theirs = eviction_request(scene.name, scene.name, &uid);
    scene
        .host
        .post(&requests_of(scene.name), &theirs)
        .await?
        .expect(201)?;
    scene
        .until(&request, |it| it["status"]["activeInterceptors"][0] == SILENT)
        .await?;
    let forbid = json!({"status": {"evictionRequestCancellationPolicy": "Forbid"}});
    scene
        .host
        .patch(&format!("{request}/status"), MERGE_PATCH, &forbid)
        .await?
        .expect(200)?;

    scene
        .drain(json!({"escalation": {"skipInterceptorsAfterSeconds": 1}}))
        .await?;
    scene.drained_except(&[]).await?;
    scene.end().await
}

#[tokio::test]
async fn every_option_works_under_the_shipped_role() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let plane = cluster.control_plane();
    tokio::try_join!(
        Box::pin(pods_that_are_not_selected_stay_and_are_recreated(plane)),
        Box::pin(conditions_follow_a_drain_that_an_uncordon_ends(plane)),
        Box::pin(storage_waits_for_its_user_and_the_node_is_deleted(plane)),
        Box::pin(only_volumes_of_pods_that_left_hold_the_drain(plane)),
        Box::pin(a_running_drain_is_escalated_step_by_step(plane)),
        Box::pin(forbid_on_another_request_does_not_defeat_the_escalation(plane)),
    )?;
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_group_leaves_together_also_without_permission_for_node_conditions() -> Result<()> {
    let cluster = Cluster::shared().await?;
    if text(&cluster.host()?.get("/version").await?.expect(200)?["minor"])?.parse::<u32>()? < 37 {
        return Ok(());
    }
    drop(cluster);
    let flags = [
        "--feature-gates=GenericWorkload=true",
        "--runtime-config=scheduling.k8s.io/v1beta1=true",
    ];
    let plane = ControlPlane::start(Options {
        apiserver_flags: flags.map(str::to_owned).into(),
        ..Options::default()
    })
    .await?;
    let _drydock = Drydock::start(&plane).await?;
    let scene = Scene::new(&plane, "groups").await?;
    let role = "/apis/rbac.authorization.k8s.io/v1/clusterroles/drydock-controller";
    let reduced = scene
        .host
        .get(role)
        .await?
        .text()
        .replace("nodes/status", "nothing");
    scene.patch(role, serde_json::from_str(&reduced)?).await?;
    plane.add_node("other", &[]).await?;
    for mode in ["all", "single"] {
        let spec = json!({"disruptionMode": {mode: {}}, "schedulingPolicy": {"gang": {"minCount": 2}}});
        scene
            .create("/apis/scheduling.k8s.io/v1beta1/NS/podgroups", mode, spec)
            .await?;
        for node in [scene.name, "other"] {
            let spec = json!({"nodeName": node, "schedulingGroup": {"podGroupName": mode}});
            scene.pod(&format!("{mode}-{node}"), spec).await?;
        }
    }
    scene.drain(json!({})).await?;
    scene.drained_except(&["single-other"]).await?;
    scene
        .until("/api/v1/events", |list| {
            texts(&list["items"], "/reason").contains(&"ConditionsNotWritten")
        })
        .await?;
    scene.end().await
}
