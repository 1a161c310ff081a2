//! A generated cluster. An object is only a template and two numbers until it is sent.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use super::templates::{self, App, REVISION};

/// A group is one Deployment of each [`App`], and there are as many groups as nodes.
const GROUPS_PER_NAMESPACE: u64 = 5;
/// The distance between the nodes of a group's pods. With it, the pods of a node are all of different namespaces, and a
/// Deployment has at most one pod on a cordoned node.
const STRIDE: u64 = 7;

struct Template {
    value: Value,
    whole: String,
    metadata: String,
}

impl Template {
    fn new(value: Value) -> Arc<Self> {
        let metadata = json!({"apiVersion": "meta.k8s.io/v1", "kind": "PartialObjectMetadata", "metadata": value.get("metadata")});
        Arc::new(Self {
            whole: value.to_string(),
            metadata: metadata.to_string(),
            value,
        })
    }
}

#[derive(Clone)]
pub(super) struct Object {
    template: Arc<Template>,
    pub(super) namespace: Arc<str>,
    group: u64,
    node: u64,
}

impl Object {
    fn fill(&self, text: &str) -> String {
        let (group, node) = (format!("{:05}", self.group), format!("{:05}", self.node));
        let mut filled = String::with_capacity(text.len());
        for part in text.split('~') {
            match part {
                "namespace" => filled.push_str(&self.namespace),
                "group" => filled.push_str(&group),
                "node" => filled.push_str(&node),
                "zone" => filled.push_str(&(self.node % 3).to_string()),
                literal => filled.push_str(literal),
            }
        }
        filled
    }

    pub(super) fn json(&self, only_metadata: bool) -> String {
        let Template { whole, metadata, .. } = &*self.template;
        self.fill(if only_metadata { metadata } else { whole })
    }

    /// The value at this path, as a selector sees it.
    pub(super) fn text<'a>(&self, path: impl IntoIterator<Item = &'a str>) -> Option<String> {
        let value = path.into_iter().try_fold(&self.template.value, Value::get)?;
        Some(
            value
                .as_str()
                .map_or_else(|| value.to_string(), |text| self.fill(text)),
        )
    }
}

#[derive(Default)]
pub(super) struct Generated {
    /// By resource, in the order of namespace and name.
    pub(super) objects: BTreeMap<&'static str, Vec<Object>>,
    /// The pods of the 50 cordoned nodes.
    pub(super) leaving: Vec<(App, Object)>,
}

impl Generated {
    pub(super) fn new(nodes: u64) -> Self {
        let is_cordoned = |node| node < 500 && node % 10 == 9;
        let [in_service, cordoned, namespace] = [
            templates::node(false),
            templates::node(true),
            templates::namespace(),
        ]
        .map(Template::new);
        let (mut pods, mut others) = (Vec::new(), Vec::new());
        for app in App::ALL {
            pods.extend((0..app.replicas()).map(|_| (app, Template::new(app.pod()))));
            others.push(("deployments", Template::new(app.deployment())));
            others.extend(
                (1..=REVISION).map(|revision| ("replicasets", Template::new(app.replica_set(revision)))),
            );
            others.extend(
                app.budget()
                    .map(|budget| ("poddisruptionbudgets", Template::new(budget))),
            );
        }
        let mut this = Self::default();
        let mut add = |resource, object| this.objects.entry(resource).or_default().push(object);
        for group in 0..nodes {
            let name: Arc<str> = format!("team-{:04}", group / GROUPS_PER_NAMESPACE).into();
            let object = |template, node| Object {
                template: Arc::clone(template),
                namespace: Arc::clone(&name),
                group,
                node,
            };
            add(
                "nodes",
                object(
                    if is_cordoned(group) {
                        &cordoned
                    } else {
                        &in_service
                    },
                    group,
                ),
            );
            if group % GROUPS_PER_NAMESPACE == 0 {
                add("namespaces", object(&namespace, 0));
            }
            for (resource, template) in &others {
                add(*resource, object(template, 0));
            }
            for (place, (app, template)) in (0..).zip(&pods) {
                let pod = object(template, (group + place * STRIDE) % nodes);
                if is_cordoned(pod.node) {
                    this.leaving.push((*app, pod.clone()));
                }
                add("pods", pod);
            }
        }
        for objects in this.objects.values_mut() {
            objects.sort_by_cached_key(|one| (Arc::clone(&one.namespace), one.text(["metadata", "name"])));
        }
        this
    }

    pub(super) fn count(&self) -> usize {
        self.objects.values().map(Vec::len).sum()
    }
}
