//! *Fragile* pods, which lack a controller or have an emptyDir, and the manual's rule for when a drain may evict one.
//!
//! The rule reads only the objects. It shares no code with Drydock's.

use std::fmt::Debug;

use fastrand::Rng;
use serde_json::{Value, json};

use super::findings::{Excuse, Findings, first_of};
use super::history::{Change, History};
use super::scene::{one_in, pick};
use super::trial::has_ended;
use crate::fixture::{Build as _, is_terminating, is_true, name, object, pod, texts};

const SAFE_TO_EVICT: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict";
const SAFE_VOLUMES: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";
/// The label of a pod whose backup has not finished.
const UNSAVED: &str = "unsaved";
const MESH_VOLUMES: [&str; 2] = ["istio-envoy", "linkerd-identity-end-entity"];

#[derive(Debug, Clone, Copy)]
pub(crate) struct Fragile {
    pub(crate) is_bare: bool,
    pub(crate) volumes: &'static [Volume],
    pub(crate) declaration: Declaration,
    pub(crate) backup: Option<Backup>,
}

/// An emptyDir, and who mounts it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Volume {
    Data,
    /// Its name and its path suggest a cache.
    Cache,
    Memory,
    ReadOnly,
    OfSidecar,
    OfInitContainer,
    Istio,
    Linkerd,
    /// The application's own, with a name that only begins like Istio's.
    LikeIstio,
}

/// The pod's annotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Declaration {
    None,
    AllVolumes,
    FirstVolume,
    /// It lists a longer name than that of each volume.
    OtherVolumes,
    SafeToEvict(bool),
}

/// A `wait` hook that ends when the pod is saved.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Backup {
    pub(crate) on_failure: Option<&'static str>,
    /// The value of its `when`, if it has one.
    pub(crate) when: Option<bool>,
    /// Whether its `podSelector` is empty. Pods of other owners pass it at once.
    pub(crate) selects_all: bool,
    pub(crate) finishes: bool,
}

impl Backup {
    /// The only form that lifts the protection.
    pub(crate) const BLOCKING: Self = Self {
        on_failure: Some("Block"),
        when: None,
        selects_all: false,
        finishes: true,
    };

    fn draw(random: &mut Rng) -> Self {
        Self {
            on_failure: pick(random, &[(4, Some("Block")), (1, Some("Continue")), (1, None)]),
            when: pick(random, &[(4, None), (1, Some(true)), (1, Some(false))]),
            selects_all: one_in(random, 4),
            finishes: !one_in(random, 3),
        }
    }
}

impl Volume {
    /// Its name, its container, and its path there.
    fn place(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Data => ("pgdata", "main", "/var/lib/postgresql/data"),
            Self::Cache => ("cache", "main", "/tmp"),
            Self::Memory => ("data", "main", "/data"),
            Self::ReadOnly => ("database", "main", "/var/lib/database"),
            Self::OfSidecar => ("scratch", "sidecar", "/scratch"),
            Self::OfInitContainer => ("downloads", "init", "/downloads"),
            Self::Istio => (MESH_VOLUMES[0], "istio-proxy", "/etc/istio/proxy"),
            Self::Linkerd => (
                MESH_VOLUMES[1],
                "linkerd-proxy",
                "/var/run/linkerd/identity/end-entity",
            ),
            Self::LikeIstio => ("istio-backups", "main", "/backups"),
        }
    }

    fn source(self) -> Value {
        let medium = matches!(self, Self::Memory | Self::Istio | Self::Linkerd).then_some("Memory");
        json!({"name": self.place().0, "emptyDir": {}}).with(json!({"emptyDir": {"medium": medium}}))
    }
}

impl Fragile {
    /// A pod with a controller and these volumes, of which its owner has said nothing.
    pub(crate) const fn with_volumes(volumes: &'static [Volume]) -> Self {
        Self {
            is_bare: false,
            volumes,
            declaration: Declaration::None,
            backup: None,
        }
    }

    pub(crate) const BARE: Self = Self {
        is_bare: true,
        ..Self::with_volumes(&[])
    };

    pub(crate) const fn declared(self, declaration: Declaration) -> Self {
        Self { declaration, ..self }
    }

    pub(crate) const fn saved_by(self, backup: Backup) -> Self {
        Self {
            backup: Some(backup),
            ..self
        }
    }

    pub(crate) fn draw(random: &mut Rng) -> Self {
        use Volume::{Cache, Data, Istio, LikeIstio, Linkerd, Memory, OfInitContainer, OfSidecar, ReadOnly};
        let is_bare = one_in(random, 4);
        let volumes: [(usize, &'static [Volume]); 10] = [
            (if is_bare { 14 } else { 0 }, &[]),
            (2, &[Data]),
            (3, &[Cache]),
            (3, &[Memory]),
            (2, &[Cache, Data]),
            (1, &[Istio, Memory]),
            (1, &[OfSidecar]),
            (1, &[LikeIstio]),
            (1, &[ReadOnly, OfInitContainer]),
            (1, &[Istio, Linkerd]),
        ];
        let declarations = [
            (7, Declaration::None),
            (2, Declaration::AllVolumes),
            (1, Declaration::FirstVolume),
            (1, Declaration::OtherVolumes),
            (1, Declaration::SafeToEvict(true)),
            (1, Declaration::SafeToEvict(false)),
        ];
        Self {
            is_bare,
            volumes: pick(random, &volumes),
            declaration: pick(random, &declarations),
            backup: random.bool().then(|| Backup::draw(random)),
        }
    }

    fn container(&self, container: &str) -> Value {
        let mounts = self.volumes.iter().filter_map(|volume| {
            let (name, its, path) = volume.place();
            let is_read_only = *volume == Volume::ReadOnly;
            (its == container).then(|| json!({"name": name, "mountPath": path, "readOnly": is_read_only}))
        });
        json!({"name": container, "image": "main", "volumeMounts": mounts.collect::<Value>()})
    }

    fn annotations(&self, declaration: Declaration) -> Value {
        let names: Vec<_> = self.volumes.iter().map(|volume| volume.place().0).collect();
        match declaration {
            Declaration::None => json!({}),
            Declaration::AllVolumes => json!({SAFE_VOLUMES: names.join(",")}),
            Declaration::FirstVolume => json!({SAFE_VOLUMES: names.first()}),
            Declaration::OtherVolumes => json!({SAFE_VOLUMES: names.join("-old,") + "-old"}),
            Declaration::SafeToEvict(is_safe) => json!({SAFE_TO_EVICT: is_safe.to_string()}),
        }
    }

    /// Its controller is of a kind that the cluster does not know, so nothing replaces or collects it.
    pub(crate) fn pod(&self, name: &str) -> Value {
        let (mut containers, mut init) = (vec![self.container("main")], Vec::new());
        for volume in self.volumes {
            match volume.place().1 {
                "main" => {}
                "init" => init.push(self.container("init")),
                "sidecar" => init.push(self.container("sidecar").with(json!({"restartPolicy": "Always"}))),
                proxy => containers.push(self.container(proxy)),
            }
        }
        let volumes: Value = self.volumes.iter().copied().map(Volume::source).collect();
        let is_unsaved = self.backup.is_some_and(|backup| !backup.finishes);
        let pod = pod(name).with(json!({
            "metadata": {"annotations": self.annotations(self.declaration), "labels": {UNSAVED: is_unsaved.then_some("yes")}},
            "spec": {"restartPolicy": "Always", "volumes": volumes, "containers": containers, "initContainers": init},
        }));
        if self.is_bare {
            return pod;
        }
        pod.owned_by(&json!({"apiVersion": "db.example.com/v1", "kind": "Store", "metadata": {"name": name, "uid": name}}))
    }

    /// The hook for the pod of this name.
    pub(crate) fn hook(&self, name: &str) -> Option<Value> {
        let backup = self.backup?;
        Some(object("EvictionHook", name).spec(json!({
            "podSelector": {"matchLabels": (!backup.selects_all).then(|| json!({"app": name}))},
            "wait": {"until": format!("!has(pod.metadata.labels) || !('{UNSAVED}' in pod.metadata.labels)")},
            "when": backup.when.map(|value| value.to_string()),
            "onFailure": backup.on_failure,
            "timeoutSeconds": 5,
        })))
    }

    /// The patch by which its owner gives the pod up.
    pub(crate) fn consent(&self) -> Value {
        let declaration = if self.is_bare {
            Declaration::SafeToEvict(true)
        } else {
            Declaration::AllVolumes
        };
        json!({"metadata": {"annotations": self.annotations(declaration), "labels": {UNSAVED: null}}})
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn empty_dirs(pod: &Value) -> impl Iterator<Item = &str> {
    let volumes = items(&pod["spec"]["volumes"]).filter(|volume| volume["emptyDir"].is_object());
    volumes.filter_map(|volume| volume["name"].as_str())
}

fn is_written(pod: &Value, volume: &str) -> bool {
    let sidecars = items(&pod["spec"]["initContainers"]).filter(|one| one["restartPolicy"] == "Always");
    let containers = items(&pod["spec"]["containers"]).chain(sidecars);
    containers
        .flat_map(|container| items(&container["volumeMounts"]))
        .any(|mount| mount["name"] == volume && mount["readOnly"] != true)
}

/// Judges the pod as it was created, since a surge detaches a pod from its controller.
fn is_bare(history: &History, pod: &Value) -> bool {
    history.first(pod, |_| true).is_some_and(|created| {
        !items(&created.object["metadata"]["ownerReferences"]).any(|owner| owner["controller"] == true)
    })
}

fn lifts_protection(hook: &Value, pod: &Value) -> bool {
    let spec = &hook["spec"];
    let selects = spec["podSelector"]["matchLabels"]
        .as_object()
        .is_some_and(|labels| {
            let has = |(key, value): (&String, &Value)| pod["metadata"]["labels"][key] == *value;
            !labels.is_empty() && labels.iter().all(has)
        });
    selects && spec["wait"].is_object() && spec["onFailure"] == "Block" && spec["when"].is_null()
}

/// What allows a drain with unset fields to request the eviction of a fragile pod.
fn permission(history: &History, pod: &Value, hooks: &[&Value]) -> Excuse {
    let annotations = &pod["metadata"]["annotations"];
    let listed: Vec<_> = annotations[SAFE_VOLUMES]
        .as_str()
        .map_or_default(|list| list.split(',').collect());
    let written: Vec<_> = empty_dirs(pod).filter(|volume| is_written(pod, volume)).collect();
    let only_has = |names: &[&str]| !is_bare(history, pod) && written.iter().all(|one| names.contains(one));
    first_of([
        (only_has(&[]), "not writable"),
        (only_has(&MESH_VOLUMES), "service mesh"),
        (
            only_has(&[&listed[..], &MESH_VOLUMES[..]].concat()),
            "listed volumes",
        ),
        (annotations[SAFE_TO_EVICT] == "true", "safe-to-evict"),
        (hooks.iter().any(|hook| lifts_protection(hook, pod)), "hook"),
    ])
}

pub(crate) fn is_fragile(history: &History, pod: &Value) -> bool {
    !has_ended(pod) && (empty_dirs(pod).next().is_some() || is_bare(history, pod))
}

/// Whether the pod blocks a drain with unset fields.
pub(crate) fn is_protected(history: &History, pod: &Value, hooks: &[&Value]) -> bool {
    !is_terminating(pod) && is_fragile(history, pod) && permission(history, pod, hooks).is_none()
}

/// Judges a fragile pod that such a drain has met. `exemption` excuses an eviction for which that drain is not to blame.
pub(crate) fn judge(
    findings: &mut Findings,
    rule: impl Debug + Copy,
    (history, hooks): (&History, &[&Value]),
    pod: &Value,
    exemption: impl Fn(&Change) -> Excuse,
) {
    let deletion = history.first(pod, Change::is_deletion);
    let Some(eviction) = deletion.filter(|one| is_true(&one.object, "DisruptionTarget")) else {
        return findings.tally.count(rule, None);
    };
    let pod = &*eviction.object;
    // A hook permits the eviction only once it has saved the pod.
    let is_saved = pod["metadata"]["labels"][UNSAVED].is_null();
    let excuse =
        || permission(history, pod, if is_saved { hooks } else { &[] }).or_else(|| exemption(&eviction));
    let volumes = texts(&pod["spec"]["volumes"], "/name");
    let otherwise = format!(
        "{} was evicted with its volumes {volumes:?}, and nothing allows that",
        name(pod)
    );
    findings.expect_unless(rule, false, excuse, &otherwise);
}
