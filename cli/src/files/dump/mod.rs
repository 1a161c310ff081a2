//! Reads cluster dumps for `check`, as `kubectl get` and `kubectl cluster-info dump` write them. Start at [`Dump::read`].
//!
//! `text` decodes a file, `json` or `yaml` splits it into objects, and `api` serves them in place of a cluster. A "manifest" here
//! is an object that shows no sign of having been stored in a cluster. `unapplied` keeps those.

mod api;
mod coverage;
mod duplicates;
mod error;
mod json;
pub(crate) mod kinds;
mod lease;
mod paths;
#[cfg(test)]
mod tests;
mod text;
pub(crate) mod unapplied;
mod wrapped;
mod yaml;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use drydock_analysis::packed::{PackedText, TextPacker};
use drydock_analysis::preflight::{PackedPod, ParsedPod, PodPacker};
use drydock_analysis::trim;
use drydock_connect::objects::{self, Excess, Unreadable, check_size, decode_with, is_repaired_time};
use drydock_drain::pods::pod_fields;
use drydock_drain::text::names::truncated;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;

use self::api::Objects;
use self::duplicates::DuplicateChoice;
use self::error::{DumpError, MAX_BYTES, MAX_OBJECTS, NEEDS_PODS};
use self::kinds::{KNOWN, KnownKind, PROTECTING_RESOURCES};
use self::paths::{dumps_in, is_diagnostic, name_of};
use self::text::{DumpText, Sink};
use self::unapplied::{Unapplied, without_nulls};
use self::wrapped::WrappedObject;
use crate::connection::api::Session;
use crate::error::Error;
use crate::output::{abridged, counted};
use crate::terminal::printable;
use crate::terminal::same_cluster::SameCluster;
use crate::views::unread::UnreadResource;

/// A namespace and a name.
type Key = (String, String);

/// The `apiVersion` and `kind` of any object. Objects of unknown kinds may have values of any type in these fields.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct TypeHeader {
    api_version: Value,
    kind: Value,
}

/// The objects that have been read from the dump's files.
#[derive(Default)]
pub(crate) struct Dump {
    objects: Objects,
    /// The pods in parsed form. They are also in `objects`, and share their JSON with it.
    pods: Vec<PackedPod>,
    /// Each pod's index in `pods`. A map of the pods themselves would waste memory, because the nodes of a B-tree can be half
    /// empty, and pods are large.
    positions: BTreeMap<Key, usize>,
    /// The current file's pods that have no `status.phase`, each with its line number. Such a pod is an error, unless the dump
    /// also has a copy of it with a phase.
    manifests: Vec<(Key, usize)>,
    /// List items without a `kind`, each with its line number. They wait here for their list's kind, such as `PodList`, which may
    /// come after the items in the file.
    items_without_kind: Vec<(PackedText, usize)>,
    /// Whether an item of the current document has the `kind` of a Kubernetes object.
    has_item_with_kind: bool,
    /// The names of the objects that have a UID, but whose kind is unknown. Any of them may block a drain.
    unidentified: Vec<String>,
    /// How many documents were skipped because nothing shows that they are Kubernetes objects.
    foreign_documents: usize,
    /// The objects inside those documents that could block a drain, each with the name of its file.
    wrapped: Vec<(WrappedObject, String)>,
    packer: TextPacker,
    pod_packer: PodPacker,
    /// Whether any pod has a resourceVersion.
    has_stored_pods: bool,
    bytes: u64,
    count: usize,
    /// How many files have contributed objects.
    files: usize,
    /// The latest timestamp found in the pods, the nodes and the nodes' Leases. It estimates when the dump
    /// was made.
    time: Option<Timestamp>,
    /// Whether the dump seems to come from `kubectl cluster-info dump`, because it has an `EventList` or a
    /// `ReplicationControllerList`. `kubectl get` writes a plain `List` instead.
    is_cluster_info: bool,
    /// For each known kind that the dump has as a typed list, such as a `PodList`: whether the dump includes the list's last
    /// page.
    has_last_page: BTreeMap<String, bool>,
    /// The objects for which `objects` has a placeholder.
    unreadable: Vec<Unreadable>,
    pub(crate) unapplied: Unapplied,
}

/// A dump, ready to be used in place of a cluster.
pub(crate) struct OpenedDump {
    pub(crate) session: Session,
    /// All pods. The caller gets them here, because listing them through `session` would be too expensive.
    pub(crate) pods: Vec<PackedPod>,
    /// The kinds that `check` reports as absent from the dump. The cluster may still have objects of these kinds.
    pub(crate) absent_kinds: Vec<&'static str>,
    /// The resources that the dump evidently lacks, wholly or in part, each with the evidence.
    pub(crate) missing_subjects: Vec<(UnreadResource, String)>,
    /// A warning that the dump lacks some of its pods' nodes. If more than half are missing, `missing_subjects` says so instead.
    pub(crate) warning: Option<String>,
    pub(crate) has_several_files: bool,
}

impl Dump {
    /// Reads files, the JSON and YAML files in and below directories, and standard input for `-`.
    pub(crate) fn read(paths: &[PathBuf]) -> Result<Self, Error> {
        let (mut dump, mut manifests) = (Self::default(), Vec::new());
        for path in paths {
            dump.read_path(path, &mut manifests)?;
        }
        for (object, file) in &dump.wrapped {
            let name = object.name_if_absent(&dump.objects);
            dump.unidentified
                .extend(name.map(|name| format!("{name} in {file}")));
        }
        if dump.has_only_manifests() {
            let skipped = format!("{} without a kind", counted(dump.foreign_documents, "document"));
            dump.unapplied
                .other_kinds
                .extend((dump.foreign_documents > 0).then_some(skipped));
            return Ok(dump);
        }
        if let Some((_, error)) = manifests
            .into_iter()
            .find(|(key, _)| !dump.positions.contains_key(key))
        {
            return Err(error);
        }
        if dump.pods.is_empty() {
            if let Some(objects) = dump.describe_unidentified() {
                return Err(Error::IncompleteDump(format!(
                    "the dump has no pods, but it has objects without a kind ({objects})."
                )));
            }
            let names: Vec<_> = paths.iter().map(|path| name_of(path)).collect();
            let stored = dump.unapplied.first_stored.unwrap_or_default();
            return Err(Error::Dump(printable(&format!(
                "{}: there are no pods. This is a dump, since {stored} has a uid or resourceVersion. {NEEDS_PODS}",
                names.join(", ")
            ))));
        }
        if let Some((kind, _)) = dump.has_last_page.iter().find(|(_, has)| !**has) {
            return Err(Error::Dump(format!(
                "the {kind}List lacks its last page: metadata.continue is set. List without a limit"
            )));
        }
        dump.drop_unapplied();
        Ok(dump)
    }

    /// Whether nothing in the files comes from a cluster.
    pub(crate) fn has_only_manifests(&self) -> bool {
        self.pods.is_empty() && self.unidentified.is_empty() && self.unapplied.first_stored.is_none()
    }

    /// A warning of the workloads' manifests that a check of the dump passes over.
    pub(crate) fn passed_over(&self, namespace: Option<&str>) -> Option<String> {
        self.unapplied.without_pods(&self.pods, namespace)
    }

    fn describe_unidentified(&self) -> Option<String> {
        let (count, names) = (self.unidentified.len(), abridged(&self.unidentified));
        (count > 0).then(|| printable(&format!("{count}: {names}")))
    }

    /// Drops manifests of EvictionHooks, webhooks and the like, which protect nothing until they are applied. Drops none if no
    /// pod has a resourceVersion: in a handwritten or redacted dump, manifests cannot be told from stored objects.
    fn drop_unapplied(&mut self) {
        if self.has_stored_pods {
            self.objects.retain(|plural, all| {
                if PROTECTING_RESOURCES.contains(plural) {
                    all.retain(|_, json| !duplicates::is_manifest(&json.text()));
                }
                !all.is_empty()
            });
        }
    }

    /// Reads a file, a directory or standard input. Adds each pod without a `status.phase` to `manifests`, together with an
    /// error. The caller reports that error unless the dump also has a copy of the pod with a phase.
    fn read_path(&mut self, path: &Path, manifests: &mut Vec<(Key, Error)>) -> Result<(), Error> {
        let failed = |fault: DumpError| Error::Dump(printable(&format!("{}: {fault}", name_of(path))));
        let (before, objects_before, unidentified_before) = (self.bytes, self.count, self.unidentified.len());
        self.unapplied.begin_file(name_of(path));
        let read = if path == Path::new("-") {
            self.read_stream(io::stdin().lock(), 0)
        } else if path.is_dir() {
            let entries = dumps_in(path).map_err(|error| failed(error.into()))?;
            self.unapplied.inspect_directory(path, &entries);
            return entries
                .iter()
                .try_for_each(|entry| self.read_path(entry, manifests));
        } else {
            let file = File::open(path).map_err(DumpError::from);
            file.and_then(|file| self.read_stream(&file, file.metadata()?.len()))
        };
        self.files += usize::from(self.count > objects_before);
        for name in self.unidentified.iter_mut().skip(unidentified_before) {
            *name = format!("{name} in {}", name_of(path));
        }
        for (_, file) in self
            .wrapped
            .iter_mut()
            .rev()
            .take_while(|(_, file)| file.is_empty())
        {
            *file = name_of(path);
        }
        for (key, line) in self.manifests.drain(..) {
            let error = failed(DumpError::NoStatus(line, truncated(&key.1).into_owned()));
            manifests.push((key, error));
        }
        if read.is_ok() && self.bytes == before && !is_diagnostic(path) {
            return Err(failed(DumpError::Empty));
        }
        read.map_err(|fault| {
            Error::Dump(printable(&format!(
                "{}: {fault}{}",
                name_of(path),
                self.unapplied.hint()
            )))
        })
    }

    /// Reads one stream, within the size limit of the whole dump. `size` is 0 if it is not known in advance.
    fn read_stream(&mut self, stream: impl Read, size: u64) -> Result<(), DumpError> {
        let left = MAX_BYTES - self.bytes;
        if size > left {
            return Err(DumpError::TooLarge);
        }
        let mut limited = stream.take(left + 1);
        let result = self.read_text(&mut limited);
        self.bytes = MAX_BYTES - limited.limit().checked_sub(1).ok_or(DumpError::TooLarge)?;
        result
    }

    fn read_text(&mut self, stream: impl Read) -> Result<(), DumpError> {
        let mut text = DumpText::new(stream)?;
        match text.peek()? {
            Some(b'{' | b'[') => json::read(&mut text, self),
            _ => yaml::read(&mut text, self),
        }
    }

    fn add(&mut self, api_version: &str, kind: &str, json: &str, line: usize) -> Result<(), DumpError> {
        let Some(known) = kinds::find(api_version, kind) else {
            let lacks_type = kind.is_empty() || (api_version.is_empty() && kinds::may_be_read(kind));
            self.unidentified
                .extend(lacks_type.then(|| stored_name(json)).flatten());
            self.unapplied.add_other(api_version, kind);
            if kind.is_empty() {
                let wrapped = WrappedObject::all_in(json).into_iter();
                self.wrapped.extend(wrapped.map(|one| (one, String::new())));
            }
            return self.within_limit(0);
        };
        let resource = &known.resource;
        if kind != resource.kind {
            // The kind is spelled in the wrong case. Tolerate that in an object without an apiVersion, which may belong to
            // another tool.
            if api_version.is_empty() {
                return Ok(());
            }
            let cause = format!("the kind {kind} must be spelled {}", resource.kind);
            return Err(DumpError::Invalid(line, cause));
        }
        check_size(json).map_err(|excess| DumpError::ObjectTooLarge(line, excess))?;
        self.within_limit(1)?;
        self.count += 1;
        let (key, json, pod) = match self.decode(known, api_version, json, line)? {
            DumpedObject::Pod(found) => {
                let key = pod_key(&found);
                if found
                    .pod
                    .status
                    .as_ref()
                    .is_none_or(|status| status.phase.is_none())
                {
                    let is_stored = duplicates::is_stored(json);
                    self.unapplied
                        .add(known, &key, &self.packer.pack(json), is_stored);
                    self.manifests.push((key, line));
                    return Ok(());
                }
                let packed = self.pod_packer.pack(&found);
                (key, packed.json(), Some((found, packed)))
            }
            DumpedObject::Other(object, json) => {
                self.time = self.time.max(object.time(kind));
                let Identity {
                    namespace,
                    name,
                    uid,
                    resource_version,
                } = object.metadata;
                let is_stored = uid.iter().chain(&resource_version).any(|text| !text.is_empty());
                let (key, json) = ((namespace, name), self.packer.pack(&json));
                self.unapplied.add(known, &key, &json, is_stored);
                (key, json, None)
            }
        };
        let all = self.objects.entry(&resource.plural).or_default();
        match all
            .get(&key)
            .map(|earlier| duplicates::choose(&earlier.text(), &json.text()))
        {
            Some(DuplicateChoice::Earlier) => return Ok(()),
            Some(DuplicateChoice::Ambiguous) => {
                let name = format!("{}/{}", truncated(&key.0), truncated(&key.1));
                return Err(DumpError::Ambiguous(
                    line,
                    format!("{kind} {}", name.trim_start_matches('/')),
                ));
            }
            Some(DuplicateChoice::Later) | None => all.insert(key, json),
        };
        if let Some((found, packed)) = pod {
            self.add_pod(&found, packed);
        }
        Ok(())
    }

    /// Decodes an object. One that a cluster has stored gets a placeholder if that fails. In any other, the failure is a mistake
    /// that the file's author can correct.
    fn decode(
        &mut self,
        known: &KnownKind,
        api_version: &str,
        json: &str,
        line: usize,
    ) -> Result<DumpedObject, DumpError> {
        let read = |json: &str| DumpedObject::parse(known, api_version, json);
        decode_with(json, read).or_else(|error| {
            let kind = &known.resource.kind;
            if !duplicates::is_stored(json) {
                let json = without_nulls(json).to_string();
                return decode_with(&json, read).map_err(|error| {
                    let cause = Unreadable::new(kind, &json, &error)
                        .with_field(&json, known.validate)
                        .cause;
                    DumpError::Invalid(line, format!("the {kind} is not valid: {cause}"))
                });
            }
            let object = Unreadable::new(kind, json, &error).with_field(json, known.validate);
            let Some(Ok(placeholder)) = object.placeholder(json).map(|json| read(&json)) else {
                return Err(DumpError::Invalid(line, object.to_string()));
            };
            self.unreadable.push(object);
            Ok(placeholder)
        })
    }

    fn add_pod(&mut self, found: &ParsedPod, packed: PackedPod) {
        let pod = &found.pod;
        self.has_stored_pods |= pod.metadata.resource_version.is_some();
        let conditions = pod
            .status
            .iter()
            .flat_map(|status| status.conditions.iter().flatten());
        let changes = conditions.filter_map(|condition| condition.last_transition_time.as_ref());
        self.time = self.time.max(
            changes
                .chain(&pod.metadata.creation_timestamp)
                .map(|time| time.0)
                .filter(|time| !is_repaired_time(*time))
                .max(),
        );
        let position = *self.positions.entry(pod_key(found)).or_insert(self.pods.len());
        match self.pods.get_mut(position) {
            Some(earlier) => *earlier = packed,
            None => self.pods.push(packed),
        }
    }

    fn within_limit(&self, more: usize) -> Result<(), DumpError> {
        if self.count + self.unidentified.len() + self.wrapped.len() + more > MAX_OBJECTS {
            return Err(DumpError::TooManyObjects);
        }
        Ok(())
    }

    /// Opens the dump as a cluster whose clock stands at the time of the dump, so that a pod that was starting then does not look
    /// stuck now. `namespace` is the namespace to check, or `None` for all.
    pub(crate) fn open(
        self,
        namespace: Option<&str>,
        same_cluster: SameCluster,
        now: Timestamp,
    ) -> OpenedDump {
        let is_absent = |plural: &str| !self.objects.contains_key(plural);
        let has_drydock = api::has_drydock(&self.objects);
        let reports_absence = |known: &KnownKind| {
            known.is_absence_reported || (has_drydock && known.resource.kind == "EvictionHook")
        };
        let absent = KNOWN
            .iter()
            .filter(|known| reports_absence(known) && is_absent(&known.resource.plural));
        let mut missing_subjects = coverage::missing_subjects(&self.objects, &self.pods, namespace);
        if self.is_cluster_info && is_absent("poddisruptionbudgets") {
            missing_subjects.push((UnreadResource::Budgets, "not in the dump".to_owned()));
        }
        missing_subjects.extend(
            self.describe_unidentified()
                .map(|objects| (UnreadResource::WithoutKind, objects)),
        );
        if self.foreign_documents > 0 {
            let skipped = counted(self.foreign_documents, "document");
            missing_subjects.push(("other programs' data".into(), format!("{skipped} skipped")));
        }
        let time = self.time.max(lease::last_renewal(&self.objects, &self.pods));
        let opened = OpenedDump {
            absent_kinds: absent.map(|known| known.resource.kind.as_str()).collect(),
            missing_subjects,
            warning: coverage::few_missing_nodes(&self.objects, &self.pods),
            has_several_files: self.files > 1,
            pods: self.pods,
            session: api::session(self.objects, time.map_or(now, |time| time.min(now)), same_cluster),
        };
        // One fault of a collector can spoil every object, so `check` sums them up instead of warning of each.
        opened.session.unreadable().extend(self.unreadable);
        opened
    }
}

/// The `apiVersion` of Helm's `Chart.yaml`, which has no kind. No object has this version, nor one that begins with it.
const CHART_API_VERSION: &str = "v2";

impl Sink for Dump {
    fn set_helm_source(&mut self, template: Option<&[u8]>) {
        self.unapplied.set_helm_source(template);
    }

    fn add_item(&mut self, json: &str, line: usize) -> Result<(), DumpError> {
        if !json.starts_with('{') {
            return Ok(());
        }
        let head: TypeHeader = parse(json, line)?;
        if let Some(kind) = head.kind.as_str() {
            let api_version = head.api_version.as_str().unwrap_or_default();
            self.has_item_with_kind |= !api_version.is_empty() || kinds::may_be_read(kind);
            // Unpack an item that is itself a list: `jq --slurp` makes an array of lists.
            if !(kind.ends_with("List") && kinds::may_be_read(kind)) {
                return self.add(api_version, kind, json, line);
            }
            let outer = std::mem::take(&mut self.items_without_kind);
            for item in objects::items(json) {
                self.add_item(item, line)?;
            }
            self.add_document(json, line)?;
            (self.items_without_kind, self.has_item_with_kind) = (outer, true);
            return Ok(());
        }
        self.items_without_kind
            .push((self.packer.pack(&trim::json(json)), line));
        self.within_limit(self.items_without_kind.len())
    }

    fn add_document(&mut self, json: &str, line: usize) -> Result<(), DumpError> {
        let (head, items): (TypeHeader, _) =
            (parse(json, line)?, std::mem::take(&mut self.items_without_kind));
        let (api_version, kind) = match (head.api_version.as_str(), head.kind.as_str()) {
            (Some(version), None) if version != CHART_API_VERSION && stored_name(json).is_none() => {
                return Err(DumpError::Invalid(
                    line,
                    "the object has no kind; is the file truncated?".to_owned(),
                ));
            }
            (api_version, kind) => (api_version.unwrap_or_default(), kind.unwrap_or_default()),
        };
        // Reject a `Status`: it is an error that the API server sent in place of a list, and that `curl` wrote to the file.
        if (api_version, kind) == ("v1", "Status") {
            let status: Value = parse(json, line)?;
            let cause = status.get("message").and_then(Value::as_str).unwrap_or_default();
            return Err(DumpError::Invalid(
                line,
                format!("this is an error of the API server: {cause}"),
            ));
        }
        let has_item_with_kind = std::mem::take(&mut self.has_item_with_kind);
        let Some(kind) = kind.strip_suffix("List") else {
            let before = self.unidentified.len();
            for (item, line) in items {
                self.add("", "", &item.text(), line)?;
            }
            self.add(api_version, kind, json, line)?;
            let has_objects = has_item_with_kind || self.unidentified.len() > before;
            self.foreign_documents += usize::from(kind.is_empty() && !has_objects);
            return Ok(());
        };
        self.is_cluster_info |= ["Event", "ReplicationController"].contains(&kind);
        if kinds::find(api_version, kind).is_some() {
            let list: Value = parse(json, line)?;
            let next = list.pointer("/metadata/continue").and_then(Value::as_str);
            *self.has_last_page.entry(kind.to_owned()).or_default() |= next.is_none_or(str::is_empty);
        }
        items
            .into_iter()
            .try_for_each(|(json, line)| self.add(api_version, kind, &json.text(), line))
    }
}

enum DumpedObject {
    Pod(Box<ParsedPod>),
    /// An object of another kind, and its trimmed JSON.
    Other(ObjectTimes, String),
}

impl DumpedObject {
    fn parse(known: &KnownKind, api_version: &str, json: &str) -> serde_json::Result<Self> {
        let json: Cow<'_, str> = if api_version == known.resource.api_version {
            json.into()
        } else {
            // Rewrite the apiVersion to the expected one. This assumes that the fields that `check` reads are the same in all
            // versions.
            let mut object: serde_json::Map<String, Value> = serde_json::from_str(json)?;
            object.insert(
                "apiVersion".to_owned(),
                known.resource.api_version.as_str().into(),
            );
            Value::from(object).to_string().into()
        };
        if known.resource.kind == "Pod" {
            return Ok(Self::Pod(Box::new(ParsedPod::parse(&json)?)));
        }
        let json = trim::json(&json);
        (known.validate)(&json)?;
        Ok(Self::Other(serde_json::from_str(&json)?, json.into_owned()))
    }
}

/// An object's name, and the fields that may have timestamps from which to estimate when the dump was made.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ObjectTimes {
    metadata: Identity,
    spec: Value,
    status: Value,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Identity {
    namespace: String,
    name: String,
    uid: Option<String>,
    resource_version: Option<String>,
}

impl ObjectTimes {
    fn time(&self, kind: &str) -> Option<Timestamp> {
        let time = |value: Option<&Value>| {
            let time = value?.as_str()?.parse::<Timestamp>().ok();
            time.filter(|time| !is_repaired_time(*time))
        };
        match kind {
            "Node" => {
                let conditions = self.status.get("conditions")?.as_array()?.iter();
                conditions
                    .filter_map(|condition| time(condition.get("lastHeartbeatTime")))
                    .max()
            }
            // A tenant can write any time into its own Leases.
            "Lease" if self.metadata.namespace == "kube-node-lease" => time(self.spec.get("renewTime")),
            _ => None,
        }
    }
}

/// The namespace and name of an object that has a UID. Only a cluster gives it one.
fn stored_name(json: &str) -> Option<String> {
    let object: Value = objects::decode(json).ok()?;
    let field = |name: &str| Some(truncated(object.get("metadata")?.get(name)?.as_str()?));
    let name = field("name").unwrap_or(field("uid")?);
    Some(match field("namespace") {
        Some(namespace) => format!("{namespace}/{name}"),
        None => name.into_owned(),
    })
}

fn pod_key(found: &ParsedPod) -> Key {
    let pod = &found.pod;
    (
        pod_fields::namespace(pod).to_owned(),
        pod_fields::name(pod).to_owned(),
    )
}

fn parse<'a, T: Deserialize<'a>>(json: &'a str, line: usize) -> Result<T, DumpError> {
    // Volumes and containers are large only in the types of the kinds that `check` reads.
    if let Err(excess @ (Excess::Bytes | Excess::Values)) = check_size(json) {
        return Err(DumpError::ObjectTooLarge(line, excess));
    }
    serde_json::from_str(json)
        .map_err(|error| DumpError::Invalid(line, format!("the object is not valid: {error}")))
}

/// The entry point for fuzzing: reads any bytes as a dump. It must not panic, hang or use unbounded memory.
#[doc(hidden)]
pub fn fuzz_read(bytes: &[u8]) {
    drop(Dump::default().read_stream(bytes, 0));
}
