//! Finds the objects that could block a drain inside other documents, such as watch events or the results of Ansible.
//!
//! `check` does not read such an object, since its wrapper may say that it was deleted. But a dump that has no other copy of the
//! object is incomplete.

use drydock_connect::objects;
use serde_json::Value;

use super::api::Objects;
use super::kinds::{self, PROTECTING_RESOURCES};

/// An object that a cluster has stored, inside a document that is no Kubernetes object.
pub(super) struct WrappedObject {
    resource: &'static str,
    /// Its namespace and name.
    key: (String, String),
}

impl WrappedObject {
    /// Those that the document has, at any depth.
    pub(super) fn all_in(document: &str) -> Vec<Self> {
        let document: Value = objects::decode(document).unwrap_or_default();
        let (mut found, mut unvisited) = (Vec::new(), vec![&document]);
        while let Some(value) = unvisited.pop() {
            found.extend(Self::of(value));
            unvisited.extend(value.as_array().into_iter().flatten());
            unvisited.extend(value.as_object().into_iter().flat_map(|all| all.values()));
        }
        found
    }

    fn of(value: &Value) -> Option<Self> {
        let text = |path| value.pointer(path)?.as_str();
        text("/metadata/uid")?;
        let resource = kinds::find(text("/apiVersion")?, text("/kind")?)?
            .resource
            .plural
            .as_str();
        let namespace = text("/metadata/namespace").unwrap_or_default();
        let key = (namespace.to_owned(), text("/metadata/name")?.to_owned());
        (resource == "poddisruptionbudgets" || PROTECTING_RESOURCES.contains(&resource))
            .then_some(Self { resource, key })
    }

    /// Its resource and its name, unless the dump has the object.
    pub(super) fn name_if_absent(&self, dump: &Objects) -> Option<String> {
        let Self { resource, key } = self;
        let is_present = dump.get(resource).is_some_and(|all| all.contains_key(key));
        let name = format!("{}/{}", key.0, key.1);
        (!is_present).then(|| format!("a wrapper of {resource} {}", name.trim_start_matches('/')))
    }
}
