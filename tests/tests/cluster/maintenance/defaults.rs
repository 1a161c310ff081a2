//! A drain has one set of defaults. The same scenes lose the same pods in the same order, whatever starts their drain.
//!
//! Each scene is one node with the pod `app`, and the system-critical pod `critical`, which leaves in a later step. When something
//! *holds* the drain, the test notes that, and then removes the cause as the pod's owner would.

use anyhow::{Context as _, Result, bail, ensure};
use drydock_tests::calls::Watch;
use drydock_tests::clients::eventually;
use futures_util::future::{join_all, try_join};
use futures_util::{StreamExt as _, stream};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::fixture::{
    Actor, Build as _, Cluster, POOL, Scope, TIMEOUT, collection_of, interceptor, is_blocked_by,
    is_terminating, is_true, name, node, node_selector, now, object, path, path_of, pdb, request_of, text,
    workload,
};
use crate::plugin::Plugin;
use crate::scenes::fragile::{Backup, Declaration, Fragile, Volume};

const SCENES_AT_A_TIME: usize = 6;
const BUSY: &str = "karpenter.sh/do-not-disrupt";
/// A PDB holds a drain once it has blocked for longer than the default of `entryTimeoutSeconds`.
const STRICT_SECONDS: i64 = 45;

/// What happens in a scene, in order: a pod's name when it leaves, and a reason when that holds the drain.
type Events = &'static [&'static str];

const LEAVES: Events = &["app", "critical"];
const KEEPS_DATA: Events = &["EmptyDirPod", "app", "critical"];
const KEEPS_POD: Events = &["UnmanagedPod", "app", "critical"];
const HOLDS: [&str; 5] = [
    "EmptyDirPod",
    "UnmanagedPod",
    "BusyPod",
    "VolumeAttached",
    "Budget",
];

const PLAIN: Fragile = Fragile::with_volumes(&[]);
const DATABASE: Fragile = Fragile::with_volumes(&[Volume::Data]);
const TWO_VOLUMES: Fragile = Fragile::with_volumes(&[Volume::Cache, Volume::Memory]);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Plugin,
    Manifest,
    V1alpha1,
    Rollout,
}

impl Way {
    const ALL: [Self; 4] = [Self::Plugin, Self::Manifest, Self::V1alpha1, Self::Rollout];
}

/// What is special about a scene.
#[derive(Clone, Copy)]
enum Scene {
    Pod(Fragile),
    /// `app` is a database with a registered interceptor of this name and `onFailure`.
    Intercepted(&'static str, &'static str, Selection),
    Busy,
    /// `app` has a volume, and the DaemonSet `driver` runs on the node.
    AttachedVolume,
    /// As with Longhorn, a PDB keeps `app` until its user `critical` is gone.
    Storage {
        has_own_plan: bool,
    },
}

/// How the pod gets its interceptor.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Selection {
    ByLabel,
    WithAllPods,
    ByItsAnnotation,
}

struct Row {
    name: &'static str,
    scene: Scene,
    events: Events,
    /// Those of a rollout. They differ only where the manual says so.
    rollout_events: Events,
}

fn row(name: &'static str, scene: Scene, events: Events) -> Row {
    Row {
        name,
        scene,
        events,
        rollout_events: events,
    }
}

fn volumes_and_annotations() -> Vec<Row> {
    use Declaration::{AllVolumes, FirstVolume, SafeToEvict};
    use Volume::{Cache, Istio, LikeIstio, Linkerd, Memory, OfInitContainer, OfSidecar, ReadOnly};
    let with = Fragile::with_volumes;
    [
        ("data", DATABASE, KEEPS_DATA),
        ("memory", with(&[Memory]), KEEPS_DATA),
        ("tmp", with(&[Cache]), KEEPS_DATA),
        ("sidecar", with(&[OfSidecar]), KEEPS_DATA),
        ("like-mesh", with(&[LikeIstio]), KEEPS_DATA),
        ("mesh", with(&[Istio, Linkerd]), LEAVES),
        ("not-writable", with(&[ReadOnly, OfInitContainer]), LEAVES),
        ("all-listed", TWO_VOLUMES.declared(AllVolumes), LEAVES),
        ("one-listed", TWO_VOLUMES.declared(FirstVolume), KEEPS_DATA),
        ("safe", DATABASE.declared(SafeToEvict(true)), LEAVES),
        ("bare", Fragile::BARE, KEEPS_POD),
        ("bare-and-safe", Fragile::BARE.declared(SafeToEvict(true)), LEAVES),
    ]
    .map(|(name, pod, events)| row(name, Scene::Pod(pod), events))
    .into()
}

fn hooks_and_interceptors() -> Vec<Row> {
    use Selection::{ByItsAnnotation, ByLabel, WithAllPods};
    let hook = |backup| Scene::Pod(DATABASE.saved_by(backup));
    let blocking = Backup::BLOCKING;
    let times_out = Backup {
        on_failure: None,
        finishes: false,
        ..blocking
    };
    [
        ("hook", hook(blocking), LEAVES),
        ("hook-times-out", hook(times_out), KEEPS_DATA),
        (
            "hook-for-all",
            hook(Backup {
                selects_all: true,
                ..blocking
            }),
            KEEPS_DATA,
        ),
        (
            "hook-with-when",
            hook(Backup {
                when: Some(true),
                ..blocking
            }),
            KEEPS_DATA,
        ),
        (
            "rule",
            Scene::Intercepted("defaults-a.example.com", "Block", ByLabel),
            LEAVES,
        ),
        (
            "rule-continues",
            Scene::Intercepted("defaults-b.example.com", "Continue", ByLabel),
            KEEPS_DATA,
        ),
        (
            "rule-for-all",
            Scene::Intercepted("defaults-c.example.com", "Block", WithAllPods),
            KEEPS_DATA,
        ),
        (
            "named",
            Scene::Intercepted("defaults-d.example.com", "Block", ByItsAnnotation),
            LEAVES,
        ),
        (
            "named-continues",
            Scene::Intercepted("defaults-e.example.com", "Continue", ByItsAnnotation),
            KEEPS_DATA,
        ),
    ]
    .map(|(name, scene, events)| row(name, scene, events))
    .into()
}

fn waits() -> Vec<Row> {
    vec![
        // A rollout keeps its entry timeout with any plan.
        Row {
            name: "own-plan",
            scene: Scene::Storage { has_own_plan: true },
            events: &["Budget", "app", "critical"],
            rollout_events: &["critical", "app"],
        },
        row(
            "storage",
            Scene::Storage { has_own_plan: false },
            &["critical", "app"],
        ),
        // A rollout leaves DaemonSets alone.
        Row {
            name: "volume",
            scene: Scene::AttachedVolume,
            events: &["app", "critical", "VolumeAttached", "driver"],
            rollout_events: &["app", "critical", "VolumeAttached"],
        },
        row("busy", Scene::Busy, &["BusyPod", "app", "critical"]),
    ]
}

impl Scene {
    fn fragile(self) -> Fragile {
        match self {
            Self::Pod(pod) => pod,
            Self::Intercepted(..) => DATABASE,
            Self::Busy | Self::AttachedVolume | Self::Storage { .. } => PLAIN,
        }
    }

    fn app(self, node: &str) -> Value {
        let app = self.fragile().pod("app");
        match self {
            Self::Intercepted(interceptor, _, Selection::ByItsAnnotation) => app.intercepted_by(interceptor),
            Self::Busy => app
                .annotation(BUSY, "true")
                .pod_spec(json!({"restartPolicy": "Never"})),
            Self::AttachedVolume => {
                let volume = json!({"name": "data", "persistentVolumeClaim": {"claimName": "data"}});
                app.pod_spec(json!({"volumes": [volume]})).on(node)
            }
            _ => app,
        }
    }

    fn plan(self) -> Option<Value> {
        matches!(self, Self::Storage { has_own_plan: true })
            .then(|| json!([{"podType": "Default", "podPriority": 1000}]))
    }
}

impl Row {
    fn scope_name(&self, way: Way) -> String {
        format!("defaults-{}-{way:?}", self.name).to_lowercase()
    }

    /// The EvictionInterceptor for the namespaces of all ways.
    fn registration(&self) -> Option<Value> {
        let Scene::Intercepted(name, on_failure, selection) = self.scene else {
            return None;
        };
        let namespaces = Way::ALL.map(|way| self.scope_name(way));
        let is_ours = json!({"key": "kubernetes.io/metadata.name", "operator": "In", "values": namespaces});
        let rule = match selection {
            Selection::ByLabel => interceptor(name, "app"),
            Selection::WithAllPods => {
                interceptor(name, "").spec(json!({"podSelector": {"matchLabels": null}}))
            }
            Selection::ByItsAnnotation => interceptor(name, "none"),
        };
        Some(
            rule.spec(json!({"onFailure": on_failure, "namespaceSelector": {"matchExpressions": [is_ours]}})),
        )
    }
}

/// A scene that is drained in one way. Its node, its drain and its `VolumeAttachment` have the name of its scope.
struct Run<'a> {
    plugin: &'a Plugin,
    scope: Scope,
    scene: Scene,
    way: Way,
}

impl Run<'_> {
    /// Returns the pods when they are ready.
    async fn build(&self) -> Result<Vec<Value>> {
        let (scope, name) = (&self.scope, &self.scope.name);
        let has_volume = matches!(self.scene, Scene::AttachedVolume);
        scope.add_node(node(name)).await?;
        if has_volume {
            let claim = json!({"volumeName": name, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
            scope
                .create(object("PersistentVolumeClaim", "data").spec(claim))
                .await?;
            let spec = json!({"attacher": "disk.example.com", "nodeName": name, "source": {"persistentVolumeName": name}});
            let attachment = path_of(&scope.create(object("VolumeAttachment", name).spec(spec)).await?);
            scope
                .patch(
                    &format!("{attachment}/status"),
                    json!({"status": {"attached": true}}),
                )
                .await?;
            scope.create(workload("DaemonSet", "driver", 0)).await?;
        }
        if let Some(hook) = self.scene.fragile().hook("app") {
            scope
                .becomes(&path_of(&scope.create(hook).await?), "Accepted")
                .await?;
        }
        scope.create(self.scene.app(name)).await?;
        let critical = PLAIN
            .pod("critical")
            .pod_spec(json!({"priorityClassName": "system-cluster-critical"}));
        scope.create(critical).await?;
        let pods = scope.ready_pods(2 + usize::from(has_volume)).await?;
        if matches!(self.scene, Scene::Storage { .. }) {
            scope.protect(pdb("app", "minAvailable", 1), 1).await?;
        }
        Ok(pods)
    }

    /// Returns the reason if the plugin refuses.
    async fn run_plugin(&self) -> Result<Option<&'static str>> {
        let mut command = self
            .plugin
            .command(&format!("drain {} --wait=false", self.scope.name));
        let file = tempfile::NamedTempFile::new()?;
        if let Some(plan) = self.scene.plan() {
            std::fs::write(&file, plan.to_string())?;
            command.arg("--plan").arg(file.path());
        }
        let output = tokio::time::timeout(TIMEOUT, command.output()).await??;
        let error = String::from_utf8_lossy(&output.stderr);
        match output.status.code() {
            Some(0) => Ok(None),
            Some(8) if error.contains("--emptydir-pods") => Ok(Some("EmptyDirPod")),
            Some(8) if error.contains("--unmanaged-pods") => Ok(Some("UnmanagedPod")),
            _ => bail!("the plugin ended with {}: {error}", output.status),
        }
    }

    /// Returns the reason if the drain is refused.
    async fn start(&self) -> Result<Option<&'static str>> {
        let (scope, plan) = (&self.scope, self.scene.plan());
        let maintenance =
            object("NodeMaintenance", &scope.name).spec(json!({"stage": "Drain", "drainPlan": plan}));
        let manifest = match self.way {
            Way::Plugin => return self.run_plugin().await,
            Way::Manifest => maintenance,
            Way::V1alpha1 => maintenance.with(json!({"apiVersion": "coordination.k8s.io/v1alpha1"})),
            Way::Rollout => object("NodeRollout", &scope.name).spec(json!({
                "action": {"external": {"until": "Drained"}}, "template": plan.map(|plan| json!({"drainPlan": plan})),
            })),
        };
        let manifest = manifest.spec(json!({"nodeSelector": node_selector(POOL, &[&scope.name])}));
        let response = scope.caller.post(&collection_of(&manifest), &manifest).await?;
        response.expect(201)?;
        let warning = response.header("warning");
        ensure!(
            warning.contains("emptyDir") == (self.way == Way::V1alpha1),
            "the warning is {warning:?}"
        );
        if self.way != Way::Rollout {
            // A GitOps tool would see any further field as a drift.
            let stored = scope.get(&scope.path("NodeMaintenance", &scope.name)).await?;
            let fields: Vec<_> = stored["spec"].as_object().context("a spec")?.keys().collect();
            let is_given = |field: &&String| ["drainPlan", "nodeSelector", "stage"].contains(&field.as_str());
            ensure!(fields.iter().all(is_given), "the stored spec has {fields:?}");
        }
        Ok(None)
    }

    /// What holds the drain now, or `None` if it has ended. Fails while neither is true.
    async fn state(&self) -> Result<Option<&'static str>> {
        let scope = &self.scope;
        let name = match self.way {
            Way::Plugin => format!("drain-{}", scope.name),
            Way::Manifest | Way::V1alpha1 => scope.name.clone(),
            Way::Rollout => {
                let rollout = scope.get(&scope.path("NodeRollout", &scope.name)).await?;
                let mut protections = HOLDS.into_iter().take(2);
                let hold = protections.find(|reason| is_blocked_by(&rollout, reason));
                if hold.is_some() || is_true(&rollout, "Complete") {
                    return Ok(hold);
                }
                text(&rollout["status"]["nodes"][0]["maintenance"])
                    .with_context(|| rollout["status"].to_string())?
            }
        };
        let maintenance = scope.get(&path("NodeMaintenance", "", &name)).await?;
        let mut blockers = maintenance["status"]["blockers"].as_array().into_iter().flatten();
        let hold = blockers.find_map(|blocker| {
            let reason = HOLDS.into_iter().find(|reason| blocker["reason"] == *reason)?;
            let since: Timestamp = blocker["since"].as_str()?.parse().ok()?;
            (reason != "Budget" || now().duration_since(since).as_secs() > STRICT_SECONDS).then_some(reason)
        });
        ensure!(
            hold.is_some() || is_true(&maintenance, "Drained"),
            "{}",
            maintenance["status"]
        );
        Ok(hold)
    }

    async fn remove_cause(&self, hold: &str) -> Result<()> {
        let (scope, app) = (&self.scope, self.scope.path("Pod", "app"));
        match hold {
            "VolumeAttached" => scope.delete(&scope.path("VolumeAttachment", &scope.name)).await,
            "Budget" => scope.delete(&scope.path("PodDisruptionBudget", "app")).await,
            "BusyPod" => scope
                .patch(&app, json!({"metadata": {"annotations": {BUSY: null}}}))
                .await
                .map(drop),
            _ => scope.patch(&app, self.scene.fragile().consent()).await.map(drop),
        }
    }

    /// How many of these pods have left, or are leaving.
    async fn count_gone(&self, pods: &[Value]) -> Result<usize> {
        let present = self.scope.pods().await?;
        let stays = |pod: &Value| {
            present
                .iter()
                .any(|one| name(one) == name(pod) && !is_terminating(one))
        };
        Ok(pods.iter().filter(|pod| !stays(pod)).count())
    }

    /// Drains the node to the end. Returns what held the drain, and after how many pods.
    async fn drain(&self, pods: &[Value]) -> Result<Option<(usize, &'static str)>> {
        let refusal = self.start().await?;
        let hold = match refusal {
            None => {
                eventually("a hold or the end", TIMEOUT * 2, async || {
                    self.state().await.map(Some)
                })
                .await?
            }
            refusal => refusal,
        };
        let Some(hold) = hold else { return Ok(None) };
        let gone = self.count_gone(pods).await?;
        self.remove_cause(hold).await?;
        if refusal.is_some() {
            ensure!(self.start().await?.is_none(), "the plugin still refuses");
        }
        let has_ended = async || Ok(self.state().await?.is_none().then_some(()));
        eventually(&format!("the end after {hold}"), TIMEOUT, has_ended).await?;
        Ok(Some((gone, hold)))
    }

    /// Acts as the scene's interceptor, or as its storage.
    async fn assist(&self, pods: &[Value]) -> Result<()> {
        let scope = &self.scope;
        match self.scene {
            Scene::Intercepted(interceptor, _, selection) => {
                for pod in pods
                    .iter()
                    .filter(|pod| name(pod) == "app" || selection == Selection::WithAllPods)
                {
                    let actor = Actor::new(scope, interceptor, &request_of(pod));
                    actor.begin("saving", &json!({})).await?;
                    actor.complete().await?;
                }
            }
            Scene::Storage { .. } => {
                scope.gone(&scope.path("Pod", "critical")).await?;
                scope
                    .caller
                    .delete(&scope.path("PodDisruptionBudget", "app"))
                    .await?;
            }
            _ => {}
        }
        Ok(())
    }

    async fn events(&self) -> Result<Vec<String>> {
        let pods = self.build().await.context("the set-up")?;
        let path = self.scope.path("Pod", "");
        let since = text(&self.scope.get(&path).await?["metadata"]["resourceVersion"])?;
        let watch = self
            .scope
            .caller
            .watch(&format!("{path}?watch=true&resourceVersion={since}"))
            .await?;
        let (hold, ()) = try_join(self.drain(&pods), self.assist(&pods)).await?;
        let mut events = departures(watch, self.count_gone(&pods).await?).await?;
        if let Some((position, reason)) = hold {
            events.insert(position, reason.to_owned());
        }
        Ok(events)
    }
}

/// The apps of the first so many pods that began to terminate.
async fn departures(mut watch: Watch, count: usize) -> Result<Vec<String>> {
    let mut apps = Vec::new();
    while apps.len() < count {
        let event = watch.event().await?;
        let app = text(&event["object"]["metadata"]["labels"]["app"])?;
        if (event["type"] == "DELETED" || is_terminating(&event["object"])) && !apps.contains(&app) {
            apps.push(app);
        }
    }
    Ok(apps)
}

/// Drains a row's scene in all ways side by side, and returns a line for each way that differs from the row.
async fn differences(cluster: &Cluster, plugin: &Plugin, row: &Row) -> Result<Vec<String>> {
    let registration = row.registration();
    if let Some(rule) = &registration {
        cluster
            .becomes(&path_of(&cluster.create(rule.clone()).await?), "Accepted")
            .await?;
    }
    let runs = Way::ALL.map(async |way| {
        let scope = cluster.slow().scope(&row.scope_name(way)).await?;
        let run = Run {
            plugin,
            scope,
            scene: row.scene,
            way,
        };
        let events = Box::pin(run.events()).await;
        run.scope.remove().await?;
        events
    });
    let results = Way::ALL.into_iter().zip(join_all(runs).await);
    if let Some(rule) = &registration {
        cluster.delete(&path_of(rule)).await?;
    }
    let lines = results.filter_map(|(way, events)| {
        let expected = if way == Way::Rollout {
            row.rollout_events
        } else {
            row.events
        };
        let found = match events {
            Ok(events) if events == expected => return None,
            Ok(events) => format!("{events:?}"),
            Err(error) => format!("{error:#}"),
        };
        Some(format!(
            "{}, {way:?}: expected {expected:?}, got {found}",
            row.name
        ))
    });
    Ok(lines.collect())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_same_pods_leave_in_the_same_order_whatever_starts_the_drain() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let plugin = Plugin::new(&cluster).await?;
    // The longest come first, so that the others fill their waits.
    let rows = [waits(), volumes_and_annotations(), hooks_and_interceptors()];
    let results =
        stream::iter(rows.iter().flatten()).map(|row| Box::pin(differences(&cluster, &plugin, row)));
    let results: Vec<_> = results.buffer_unordered(SCENES_AT_A_TIME).collect().await;
    let lines = results.into_iter().collect::<Result<Vec<_>>>()?.concat();
    ensure!(lines.is_empty(), "{}", lines.join("\n"));
    Ok(())
}
