//! Which objects a workload owns, and what becomes of them when it is deleted.

use std::collections::{HashMap, HashSet};

use drydock_apiserver::registry::part::ObjectPart;
use drydock_proto::kinds::CollectionFinalizers;
use serde_json::{Value, json};

use super::spec;
use super::write::Write;
use crate::object::{controller, is_terminating, items, member_mut, selects, set, text};
use crate::objects::Kind;

/// Marks what a simulated controller has created or adopted. Only that is garbage collected: the pods that tests write by hand
/// often name an owner that was never stored.
const MANAGED: &str = "standalone.coordination.k8s.io/managed";

/// Makes a workload the controller of an object.
pub(super) fn own(owner: &Value, object: &mut Value) {
    let reference = json!({
        "apiVersion": "apps/v1", "kind": text(owner, "/kind"), "name": text(owner, "/metadata/name"),
        "uid": text(owner, "/metadata/uid"), "controller": true, "blockOwnerDeletion": true,
    });
    disown(owner, object);
    let mut references = items(object, "/metadata/ownerReferences").to_vec();
    references.push(reference);
    let metadata = member_mut(object, "metadata");
    set(metadata, "namespace", json!(text(owner, "/metadata/namespace")));
    set(metadata, "ownerReferences", Value::Array(references));
    set(member_mut(metadata, "annotations"), MANAGED, json!("true"));
}

fn disown(owner: &Value, object: &mut Value) {
    let uid = text(owner, "/metadata/uid");
    retain(object, "ownerReferences", |other| text(other, "/uid") != uid);
}

/// Filters a list in the metadata, and removes it if nothing is left.
fn retain(object: &mut Value, field: &str, keep: impl Fn(&Value) -> bool) {
    if let Value::Object(metadata) = member_mut(object, "metadata")
        && let Some(Value::Array(mut list)) = metadata.remove(field)
    {
        list.retain(keep);
        if !list.is_empty() {
            metadata.insert(field.to_owned(), Value::Array(list));
        }
    }
}

/// All ReplicaSets or all pods.
pub(super) struct Dependents<'a> {
    kind: Kind,
    /// By namespace and the UID of the controller, which is empty for orphans.
    by_owner: HashMap<(&'a str, &'a str), Vec<&'a Value>>,
}

impl<'a> Dependents<'a> {
    pub(super) fn new(kind: Kind, objects: &'a [Value]) -> Self {
        let mut by_owner: HashMap<_, Vec<_>> = HashMap::new();
        for object in objects {
            let owner = controller(object).map_or("", |owner| text(owner, "/uid"));
            let key = (text(object, "/metadata/namespace"), owner);
            by_owner.entry(key).or_default().push(object);
        }
        Self { kind, by_owner }
    }

    /// The next writes for a workload of this kind. Once it owns what it selects and nothing else, `scale` decides.
    pub(super) fn plan(
        &self,
        kind: Kind,
        owner: &'a Value,
        scale: impl FnOnce(&[&'a Value]) -> Vec<Write>,
    ) -> Vec<Write> {
        let of = |uid| {
            let found = self.by_owner.get(&(text(owner, "/metadata/namespace"), uid));
            found.map_or_default(Vec::as_slice)
        };
        let (dependents, orphans) = (of(text(owner, "/metadata/uid")), of(""));
        if is_terminating(owner) {
            return self.finalize(kind, owner, dependents);
        }
        // An earlier release stored workloads without validating them.
        if !spec::validate(owner).is_empty() {
            return Vec::new();
        }
        let strays = dependents.iter().filter(|object| !selects(owner, object));
        let adopted = orphans
            .iter()
            .filter(|object| !is_terminating(object) && selects(owner, object));
        let writes: Vec<Write> = strays
            .filter_map(|object| self.edit(object, |object| disown(owner, object)))
            .chain(adopted.filter_map(|object| self.edit(object, |object| own(owner, object))))
            .collect();
        if writes.is_empty() {
            scale(dependents)
        } else {
            writes
        }
    }

    /// Serves `kubectl delete` with `--cascade=orphan` or `--cascade=foreground`.
    fn finalize(&self, kind: Kind, owner: &Value, dependents: &[&Value]) -> Vec<Write> {
        let CollectionFinalizers { orphan, foreground } = CollectionFinalizers::STORED;
        let has = |name: &str| items(owner, "/metadata/finalizers").iter().any(|one| one == name);
        if dependents.is_empty() {
            let done =
                |owner: &mut Value| retain(owner, "finalizers", |one| one != orphan && one != foreground);
            Vec::from_iter(Write::edit(kind, ObjectPart::Main, owner, done))
        } else if has(orphan) {
            dependents
                .iter()
                .filter_map(|object| self.edit(object, |object| disown(owner, object)))
                .collect()
        } else if has(foreground) {
            dependents
                .iter()
                .filter_map(|object| self.delete(object))
                .collect()
        } else {
            Vec::new()
        }
    }

    /// Deletes the objects whose workload is none of `owners`, which are UIDs.
    pub(super) fn garbage(&self, owners: &HashSet<&str>) -> Vec<Write> {
        let is_garbage = |object: &Value| {
            let annotations = object.pointer("/metadata/annotations");
            annotations.is_some_and(|all| all.get(MANAGED).is_some())
                && controller(object).is_some_and(|owner| {
                    matches!(text(owner, "/kind"), "Deployment" | "ReplicaSet")
                        && !owners.contains(text(owner, "/uid"))
                })
        };
        let all = self.by_owner.values().flatten();
        all.filter(|object| is_garbage(object))
            .filter_map(|object| self.delete(object))
            .collect()
    }

    fn edit(&self, object: &Value, edit: impl FnOnce(&mut Value)) -> Option<Write> {
        Write::edit(self.kind, ObjectPart::Main, object, edit)
    }

    fn delete(&self, object: &Value) -> Option<Write> {
        (!is_terminating(object)).then(|| Write::Delete(self.kind, object.clone()))
    }
}
