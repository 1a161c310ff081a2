//! Guesses whether a pod keeps data on its node, which an eviction would lose. The guess relies mostly on the names and paths of
//! volumes, so it may warn, but never permits an eviction. [`crate::pods::empty_dirs`] decides that.

use std::collections::HashMap;
use std::path::Path;

use k8s_openapi::api::core::v1::{HostPathVolumeSource, Pod, Volume};

/// Words in a volume's name or path that suggest disposable content. `config`, `home`, `certs` and `logs` are not listed, because
/// applications keep settings, keys and transaction logs there.
const DISPOSABLE_WORDS: [&str; 14] = [
    "cache", "caches", "dshm", "pid", "scratch", "shm", "sock", "socket", "sockets", "temp", "tempdir",
    "tmp", "tmpdir", "tmpfs",
];
/// The standard directories for runtime files and diagnostic logs.
const DISPOSABLE_DIRECTORIES: [&str; 3] = ["/run", "/var/log", "/var/run"];
/// Words in a volume's name or path that suggest user data.
const DATA_WORDS: [&str; 26] = [
    "appdata",
    "backup",
    "backups",
    "buffer",
    "buffers",
    "data",
    "database",
    "datadir",
    "db",
    "documents",
    "downloads",
    "files",
    "journal",
    "media",
    "pgdata",
    "photos",
    "queue",
    "spool",
    "state",
    "storage",
    "store",
    "upload",
    "uploads",
    "userdata",
    "videos",
    "wal",
];

/// The node's system directories, in which a pod does not keep its data.
const NODE_DIRECTORIES: [&str; 17] = [
    "/boot",
    "/dev",
    "/etc",
    "/lib",
    "/opt/cni",
    "/proc",
    "/run",
    "/sys",
    "/tmp",
    "/usr",
    "/var/cache",
    "/var/lib/containerd",
    "/var/lib/docker",
    "/var/lib/kubelet",
    "/var/log",
    "/var/run",
    "/var/tmp",
];

/// What an emptyDir volume seems to contain, from the least to the most valuable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum VolumeContent {
    /// Presumably no data.
    Cache,
    /// The volume's name and path give no hint, or conflicting hints, so it may contain data.
    Unknown,
    /// Most likely data.
    Data,
}

/// The likely content of a volume that is mounted writable at this path. `None` unless it is an emptyDir.
pub fn content(volume: &Volume, path: &str) -> Option<VolumeContent> {
    let medium = volume.empty_dir.as_ref()?.medium.as_deref();
    let is_memory = medium.is_some_and(|medium| medium == "Memory" || medium.starts_with("HugePages"));
    let (is_cache_by_name, is_cache_by_path) =
        (has_word(&volume.name, &DISPOSABLE_WORDS), is_disposable(path));
    let is_data_by_name = has_word(&volume.name, &DATA_WORDS);
    let is_data_by_path = has_word(path, &DATA_WORDS) || (path.starts_with("/var/lib/") && !is_cache_by_path);
    Some(
        match (
            is_data_by_name || is_data_by_path,
            is_cache_by_name || is_cache_by_path,
        ) {
            (false, true) => VolumeContent::Cache,
            (false, false) if is_memory => VolumeContent::Cache,
            (true, false) => VolumeContent::Data,
            _ if is_data_by_name && !is_cache_by_name => VolumeContent::Data,
            _ => VolumeContent::Unknown,
        },
    )
}

fn is_disposable(path: &str) -> bool {
    let path = path.trim_end_matches('/');
    // Ignore a leading `/tmp`, which alone does not make a directory disposable: Kafka keeps its data in `/tmp/kafka-logs` by
    // default.
    let below_tmp = path
        .strip_prefix("/tmp/")
        .or_else(|| path.strip_prefix("/var/tmp/"));
    has_word(below_tmp.unwrap_or(path), &DISPOSABLE_WORDS)
        || DISPOSABLE_DIRECTORIES
            .iter()
            .any(|directory| Path::new(path).starts_with(directory))
}

/// Whether a hostPath can hold a pod's data: it is not a socket, a device or the root, and not in one of the node's system
/// directories.
pub(crate) fn can_have_data(source: &HostPathVolumeSource) -> bool {
    let path = Path::new(&source.path);
    let is_socket = path
        .extension()
        .is_some_and(|extension| extension == "sock" || extension == "socket");
    let is_special = matches!(
        source.type_.as_deref(),
        Some("Socket" | "CharDevice" | "BlockDevice")
    );
    !(is_socket
        || is_special
        || path.parent().is_none()
        || NODE_DIRECTORIES.iter().any(|own| path.starts_with(own)))
}

/// The first hostPath that the pod mounts writable and that can hold its data.
pub fn written_host_path(pod: &Pod) -> Option<&str> {
    let mut sources = writable_mounts(pod).filter_map(|(volume, _)| volume.host_path.as_ref());
    sources
        .find(|source| can_have_data(source))
        .map(|source| source.path.as_str())
}

/// The names of the PVCs that the pod's containers and sidecars mount writable.
pub fn written_claims(pod: &Pod) -> impl Iterator<Item = &str> {
    let sources = writable_mounts(pod).filter_map(|(volume, _)| volume.persistent_volume_claim.as_ref());
    sources
        .filter(|source| source.read_only != Some(true))
        .map(|source| source.claim_name.as_str())
}

fn has_word(text: &str, words: &[&str]) -> bool {
    let mut parts = text.split(|character: char| !character.is_ascii_alphabetic());
    parts.any(|part| words.iter().any(|word| word.eq_ignore_ascii_case(part)))
}

/// The volumes that the pod's containers and sidecars can write to, each with its mount path. Init containers that are not
/// sidecars are ignored, since they write their files again in the replacement pod.
pub(crate) fn writable_mounts(pod: &Pod) -> impl Iterator<Item = (&Volume, &str)> {
    pod.spec.iter().flat_map(|spec| {
        let volumes = spec.volumes.iter().flatten();
        let volumes: HashMap<_, _> = volumes.map(|volume| (&volume.name, volume)).collect();
        let init = spec.init_containers.iter().flatten();
        let sidecars = init.filter(|container| container.restart_policy.as_deref() == Some("Always"));
        let containers = spec.containers.iter().chain(sidecars);
        containers
            .flat_map(|container| container.volume_mounts.iter().flatten())
            .filter(|mount| mount.read_only != Some(true))
            .filter_map(move |mount| Some((*volumes.get(&mount.name)?, mount.mount_path.as_str())))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::pods::empty_dirs::likely_content;

    fn pod(volume: &Value, path: &str, is_read_only: bool) -> Pod {
        let mount = json!({"name": volume["name"], "mountPath": path, "readOnly": is_read_only});
        from_value(json!({"spec": {"volumes": [volume], "containers": [{"volumeMounts": [mount]}]}})).unwrap()
    }

    #[test]
    fn only_a_written_directory_of_its_own_is_data_on_the_node() {
        for (path, kind, is_data) in [
            ("/srv/wiki", "", true),
            ("/var/lib/app/db.sqlite", "FileOrCreate", true),
            ("/library", "", true),
            ("/srv/agent", "Socket", false),
            ("/srv/agent.sock", "", false),
            ("/var/run/docker", "", false),
            ("/etc/localtime", "", false),
            ("/", "", false),
        ] {
            let volume = json!({"name": "a", "hostPath": {"path": path, "type": kind}});
            assert_eq!(
                written_host_path(&pod(&volume, "/a", false)),
                is_data.then_some(path)
            );
            assert_eq!(written_host_path(&pod(&volume, "/a", true)), None);
        }
    }

    #[test]
    fn names_paths_and_memory_hint_at_the_content() {
        use VolumeContent::{Cache, Data, Unknown};
        for (name, path, medium, expected) in [
            ("data", "/data", "", Data),
            ("redis", "/data", "", Data),
            ("mysql", "/var/lib/mysql", "", Data),
            ("storage-volume", "/home/app", "", Data),
            ("data", "/data", "Memory", Data),
            ("work", "/work", "Memory", Cache),
            ("empty-dir", "/tmp", "", Cache),
            ("nginx", "/var/cache/nginx", "", Cache),
            ("config", "/etc/pihole", "", Unknown),
            ("config", "/config", "", Unknown),
            ("config", "/app/data", "", Data),
            ("config", "/app/appdata", "", Data),
            ("jenkins-home", "/var/jenkins_home", "", Unknown),
            ("videos", "/home/Shinobi/videos", "", Data),
            ("gitlab-etc", "/etc/gitlab", "", Unknown),
            ("certs", "/certs", "", Unknown),
            ("plugins", "/plugins", "", Unknown),
            ("kafka-logs", "/tmp/kafka-logs", "", Unknown),
            ("ocis", "/var/tmp/ocis", "", Unknown),
            ("data-log", "/log", "", Data),
            ("buffer", "/var/log/fluentd-buffers", "", Data),
            ("cache", "/data", "", Unknown),
            ("cache-data", "/srv", "", Unknown),
            ("cache", "/var/lib/redis", "", Unknown),
            ("job", "/runner/run", "", Unknown),
            ("tmp", "/tmp/loki", "", Cache),
            ("dexconfig", "/tmp/", "", Cache),
            ("logs", "/var/log/nginx", "", Cache),
            ("models", "/root/.cache/huggingface", "", Cache),
            ("socket-dir", "/var/lib/csi/sockets/pluginproxy/", "", Cache),
            (
                "workload-certs",
                "/var/run/secrets/workload-spiffe-credentials",
                "",
                Cache,
            ),
            ("istio-envoy", "/etc/istio/proxy", "", Cache),
            ("envoy-config", "/config", "", Unknown),
            ("istio-data", "/var/lib/istio/data", "", Cache),
            ("work", "/work", "", Unknown),
            ("catalog", "/template", "", Unknown),
        ] {
            let volume = json!({"name": name, "emptyDir": {"medium": medium}});
            assert_eq!(
                likely_content(&pod(&volume, path, false)),
                Some(expected),
                "{name}"
            );
            assert_eq!(likely_content(&pod(&volume, path, true)), Some(Cache), "{name}");
        }
        assert_eq!(
            likely_content(&pod(&json!({"name": "data"}), "/data", false)),
            None
        );
    }
}
