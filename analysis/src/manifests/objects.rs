//! The objects that a cluster has once manifests are applied.

use std::collections::{BTreeMap, BTreeSet};

use drydock_drain::text::names::truncated;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// The kinds of which `check` makes pods.
pub const WORKLOADS: [&str; 3] = ["Deployment", "StatefulSet", "Rollout"];
/// The kinds that are judged with the [`WORKLOADS`].
const NAMESPACED: [&str; 5] = [
    "EvictionHook",
    "HorizontalPodAutoscaler",
    "PersistentVolumeClaim",
    "PodDisruptionBudget",
    "Service",
];
const CLUSTER_SCOPED: [&str; 2] = ["EvictionInterceptor", "Namespace"];
/// Kinds that nearly every chart has, and that mean nothing to a drain. Naming them would hide the kinds that do.
const UNRELATED: [&str; 11] = [
    "ClusterRole",
    "ClusterRoleBinding",
    "ConfigMap",
    "CustomResourceDefinition",
    "Ingress",
    "IngressClass",
    "NetworkPolicy",
    "Role",
    "RoleBinding",
    "Secret",
    "ServiceAccount",
];

/// An object as its author has written it.
#[derive(Debug)]
pub struct Manifest {
    pub kind: &'static str,
    /// Empty if the manifest has none.
    pub namespace: String,
    pub name: String,
    /// The whole object, without nulls.
    pub value: Value,
    pub file: String,
}

/// Why manifests cannot be judged. The text names the file and the object, where there is one.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidManifests(pub(super) String);

/// The kind, the namespace and the name.
pub(super) type Key = (&'static str, String, String);

pub(super) struct Object {
    pub(super) value: Value,
    file: String,
}

pub(super) struct Objects {
    pub(super) by_key: BTreeMap<Key, Object>,
    left_out: BTreeSet<String>,
}

impl Objects {
    pub(super) fn new(
        manifests: impl Iterator<Item = Manifest>,
        left_out: BTreeSet<String>,
        default_namespace: &str,
    ) -> Result<Self, InvalidManifests> {
        let mut objects = Self {
            by_key: BTreeMap::new(),
            left_out,
        };
        for manifest in manifests {
            let (kind, file, mut value) = (manifest.kind, manifest.file, manifest.value);
            let is_namespaced = WORKLOADS.contains(&kind) || NAMESPACED.contains(&kind);
            if is_passing_hook(&value) {
                objects.leave_out("Helm's hooks and tests".to_owned());
                continue;
            }
            if !(is_namespaced || CLUSTER_SCOPED.contains(&kind)) {
                objects.leave_out(kind.to_owned());
                continue;
            }
            if manifest.name.is_empty() {
                return Err(InvalidManifests(format!("{file}: the {kind} has no name")));
            }
            let namespace = match manifest.namespace.as_str() {
                _ if !is_namespaced => "",
                "" => default_namespace,
                own => own,
            };
            if let Some(fields) = value.as_object_mut() {
                fields.remove("status");
            }
            set(&mut value, "/metadata", "namespace", json!(namespace));
            let key = (kind, namespace.to_owned(), manifest.name);
            // Which of the two a cluster gets is unknown, and the other may be the one that blocks a drain.
            if objects
                .by_key
                .get(&key)
                .is_some_and(|earlier| earlier.value != value)
            {
                return Err(objects.fault(
                    &key,
                    &format!("differs from another manifest of it in {file}. Check each by itself"),
                ));
            }
            objects.by_key.entry(key).or_insert(Object { value, file });
        }
        Ok(objects)
    }

    /// The objects of a kind.
    pub(super) fn all<K: DeserializeOwned>(&self, kind: &str) -> Result<Vec<K>, InvalidManifests> {
        let own = self.by_key.iter().filter(|(key, _)| key.0 == kind);
        own.map(|(key, object)| {
            K::deserialize(&object.value).map_err(|error| self.fault(key, &format!("is not valid: {error}")))
        })
        .collect()
    }

    /// An error that names the object and its file. `predicate` completes the sentence.
    pub(super) fn fault(&self, key: &Key, predicate: &str) -> InvalidManifests {
        let file = self.by_key.get(key).map_or("", |object| &object.file);
        InvalidManifests(format!("{file}: the {} {predicate}", describe(key)))
    }

    pub(super) fn leave_out(&mut self, what: String) {
        self.left_out.insert(what);
    }

    pub(super) fn left_out(&self) -> Vec<String> {
        let named = self
            .left_out
            .iter()
            .filter(|name| !UNRELATED.contains(&name.as_str()));
        named.cloned().collect()
    }

    pub(super) fn into_files(self) -> BTreeMap<(String, String), String> {
        let all = self.by_key.into_iter();
        all.map(|((kind, namespace, name), object)| {
            (
                (namespace, format!("{}/{name}", kind.to_lowercase())),
                object.file,
            )
        })
        .collect()
    }
}

pub(super) fn describe((kind, namespace, name): &Key) -> String {
    let name = format!("{}/{}", truncated(namespace), truncated(name));
    format!("{kind} {}", name.trim_start_matches('/'))
}

/// Sets a field of the map at this JSON pointer.
pub(super) fn set(object: &mut Value, pointer: &str, field: &str, value: Value) {
    if let Some(Value::Object(fields)) = object.pointer_mut(pointer) {
        fields.insert(field.to_owned(), value);
    }
}

/// Whether the object is a hook of Helm that an installed release lacks. Helm leaves any other hook in the cluster.
fn is_passing_hook(object: &Value) -> bool {
    let words = |key: &str| {
        let text = object.pointer("/metadata/annotations")?.get(key)?.as_str()?;
        Some(text.split(',').map(str::trim))
    };
    words("helm.sh/hook").is_some_and(|mut events| {
        events.all(|event| event.starts_with("test") || event.ends_with("-delete"))
            || words("helm.sh/hook-delete-policy")
                .is_some_and(|mut all| all.any(|one| one == "hook-succeeded"))
    })
}
