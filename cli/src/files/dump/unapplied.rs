//! The manifests among the objects that `check` reads, with the files that they come from.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use drydock_analysis::manifests::{Manifest, WORKLOADS};
use drydock_analysis::packed::PackedText;
use drydock_analysis::preflight::PackedPod;
use drydock_connect::objects::decode;
use drydock_drain::pods;
use drydock_drain::text::names::truncated;
use drydock_machinery::codec::yaml;
use serde_json::Value;

use super::kinds::{self, KnownKind};
use crate::error::Error;
use crate::output::abridged;
use crate::terminal::printable;

const KUSTOMIZATIONS: [&str; 3] = ["kustomization.yaml", "kustomization.yml", "Kustomization"];
/// How many kinds that `check` does not read are remembered.
const MAX_OTHER_KINDS: usize = 200;

/// A [`Manifest`] as text, which takes far less memory. A dump may have many objects that only look like manifests.
struct PackedManifest {
    kind: &'static str,
    /// Empty if the manifest has none.
    namespace: String,
    name: String,
    json: PackedText,
    /// The template that Helm names above the manifest, or else the file that was read.
    file: String,
}

#[derive(Default)]
pub(crate) struct Unapplied {
    manifests: Vec<PackedManifest>,
    /// The kinds that occur, but that `check` does not read.
    pub(crate) other_kinds: BTreeSet<String>,
    /// Why the manifests cannot be judged. Beside a dump, that does not matter.
    fault: Option<String>,
    /// Describes the first object that has a UID or a resourceVersion.
    pub(super) first_stored: Option<String>,
    /// The file that is being read.
    file: String,
    helm_source: Option<String>,
}

impl Unapplied {
    /// The manifests, and the kinds of the other documents.
    pub(crate) fn parse(self) -> Result<(impl Iterator<Item = Manifest>, BTreeSet<String>), Error> {
        if let Some(fault) = self.fault {
            return Err(Error::Dump(printable(&fault)));
        }
        let manifests = self.manifests.into_iter().map(|one| Manifest {
            kind: one.kind,
            namespace: one.namespace,
            name: one.name,
            value: without_nulls(&one.json.text()),
            file: one.file,
        });
        Ok((manifests, self.other_kinds))
    }

    pub(super) fn begin_file(&mut self, name: String) {
        (self.file, self.helm_source) = (name, None);
    }

    pub(super) fn set_helm_source(&mut self, template: Option<&[u8]>) {
        self.helm_source = template.map(|name| truncated(String::from_utf8_lossy(name).trim()).into_owned());
    }

    fn source(&self) -> &str {
        self.helm_source.as_ref().unwrap_or(&self.file)
    }

    /// What to append to an error in the document that is being read.
    pub(super) fn hint(&self) -> String {
        let source = self.helm_source.iter().map(|name| format!(" (in {name})"));
        source
            .chain(self.fault.iter().map(|fault| format!(". Also, {fault}")))
            .collect()
    }

    /// Notices a directory whose files are not what the cluster would get. `entries` are those that will be read.
    pub(super) fn inspect_directory(&mut self, directory: &Path, entries: &[PathBuf]) {
        let mut kustomizations = KUSTOMIZATIONS.iter().map(|name| directory.join(name));
        let (what, command) = if directory.join("Chart.yaml").is_file() {
            ("a chart", "helm template")
        } else if kustomizations.any(|file| file.is_file() && !only_lists(&file, entries)) {
            ("a kustomization", "kubectl kustomize")
        } else {
            return;
        };
        let directory = directory.display();
        self.fault.get_or_insert_with(|| {
            format!(
                "{directory} is {what}. Build it first: {command} {directory} | kubectl drydock check -f -"
            )
        });
    }

    pub(super) fn add(
        &mut self,
        known: &'static KnownKind,
        (namespace, name): &(String, String),
        json: &PackedText,
        is_stored: bool,
    ) {
        let kind = known.resource.kind.as_str();
        if !is_stored {
            self.manifests.push(PackedManifest {
                kind,
                namespace: namespace.clone(),
                name: name.clone(),
                json: json.clone(),
                file: self.source().to_owned(),
            });
        } else if self.first_stored.is_none() {
            self.first_stored = Some(format!("the {kind} {} in {}", truncated(name), self.source()));
        }
    }

    /// Takes an object that `check` does not read. Its kind may have the name of one that `check` does read.
    pub(super) fn add_other(&mut self, api_version: &str, kind: &str) {
        if kind.is_empty() || self.other_kinds.len() >= MAX_OTHER_KINDS {
            return;
        }
        let group = truncated(api_version.split_once('/').map_or("", |(group, _)| group));
        if !kinds::may_be_read(kind) {
            self.other_kinds.insert(truncated(kind).into_owned());
        } else if group.contains('.') {
            self.other_kinds.insert(format!("{kind}.{group}"));
        } else if self.fault.is_none() {
            // The group of a custom resource has a dot.
            let (file, version) = (self.source(), truncated(api_version));
            self.fault = Some(format!(
                "{file}: Kubernetes has no {kind} with the apiVersion {version:?}"
            ));
        }
    }

    /// A warning of the workloads that should run pods in `namespace`, or in any, but of which the dump has none.
    pub(super) fn without_pods(&self, pods: &[PackedPod], namespace: Option<&str>) -> Option<String> {
        let workloads = self.manifests.iter().filter(|one| WORKLOADS.contains(&one.kind));
        let mut missed = BTreeMap::<_, BTreeMap<&str, BTreeSet<&str>>>::new();
        for one in workloads
            .filter(|one| without_nulls(&one.json.text()).pointer("/spec/replicas") != Some(&0.into()))
        {
            let own = Some(one.namespace.as_str())
                .filter(|own| !own.is_empty())
                .or(namespace);
            if namespace.is_none() || own == namespace {
                let namespaces = missed.entry((one.kind, one.name.as_str())).or_default();
                namespaces
                    .entry(own.unwrap_or_default())
                    .or_default()
                    .insert(&one.file);
            }
        }
        for pod in pods.iter().map(|pod| &pod.summary) {
            if let Some(namespaces) = pods::workload(&pod.metadata).and_then(|key| missed.get_mut(&key)) {
                // A manifest without a namespace may have been applied to any.
                namespaces.remove("");
                namespaces.remove(pod.namespace());
            }
        }
        let mut names = Vec::new();
        for ((kind, name), namespaces) in &missed {
            names.extend(
                namespaces
                    .values()
                    .flatten()
                    .map(|file| format!("{kind} {} in {file}", truncated(name))),
            );
        }
        (!names.is_empty()).then(|| {
            format!(
                "the dump has no pods of these manifests, so they are not judged: {}. Check them without the dump.",
                abridged(&names)
            )
        })
    }
}

/// Whether a kustomization does nothing but list these entries of its directory, so that building it changes nothing.
fn only_lists(file: &Path, entries: &[PathBuf]) -> bool {
    let listed = || {
        let mut fields = yaml::decode(&fs::read(file).ok()?)
            .ok()?
            .value
            .as_object()?
            .clone();
        let names: Vec<PathBuf> = serde_json::from_value(fields.remove("resources")?).ok()?;
        fields.retain(|key, _| !["apiVersion", "kind", "metadata"].contains(&key.as_str()));
        let directory = file.parent().filter(|_| fields.is_empty())?;
        Some(
            names
                .iter()
                .map(|name| directory.join(name))
                .collect::<BTreeSet<_>>(),
        )
    };
    listed().is_some_and(|listed| listed.iter().eq(entries.iter().filter(|entry| *entry != file)))
}

/// Parses a manifest, and drops its nulls. A template leaves one for each value that is not set, and Kubernetes accepts that.
pub(super) fn without_nulls(json: &str) -> Value {
    fn prune(value: &mut Value) -> bool {
        match value {
            Value::Object(fields) => fields.retain(|key, field| {
                // In a map of texts, Kubernetes reads a null as the empty text.
                if matches!(key.as_str(), "labels" | "matchLabels" | "annotations") {
                    let texts = field.as_object_mut().into_iter().flat_map(|all| all.values_mut());
                    texts
                        .filter(|text| text.is_null())
                        .for_each(|text| *text = "".into());
                }
                prune(field)
            }),
            Value::Array(items) => items.retain_mut(prune),
            _ => {}
        }
        !value.is_null()
    }
    let mut object = decode(json).unwrap_or_default();
    prune(&mut object);
    object
}
