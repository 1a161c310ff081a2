//! The validated settings of a server. They are built from the flags.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use super::values::Durability;
use crate::{
    admission::AdmissionSettings,
    audit::AuditSettings,
    filters::InFlightLimits,
    host::{
        kube::{AuthenticationOverrides, HostConfig},
        reviews::ReviewTtls,
    },
    http::tls::MinTlsVersion,
    telemetry::{LogConfig, TracingSettings},
};

/// Settings of `serve`.
#[derive(Clone, Debug, PartialEq)]
pub struct ServeConfig {
    /// How to connect to kube-apiserver.
    pub host: HostConfig,
    /// Authentication settings that replace those read from kube-apiserver.
    pub authentication: AuthenticationOverrides,
    /// The admission plugins that run, their configuration, and the limits on EvictionHooks.
    pub plugins: AdmissionSettings,
    /// Settings common to `serve` and `standalone`.
    pub server: ServerConfig,
}

/// Settings common to `serve` and `standalone`.
#[derive(Clone, Debug, PartialEq)]
pub struct ServerConfig {
    /// Where to listen; with port 0 the system chooses the port.
    pub address: SocketAddr,
    /// The files of the serving certificate. `serve` requires them. `standalone` ignores them, and generates its own certificate.
    pub certificate: Option<CertificateFiles>,
    /// The minimum TLS version.
    pub min_tls_version: MinTlsVersion,
    /// Paths that need no authorization.
    pub always_allow_paths: Vec<String>,
    /// At shutdown, how long the server keeps listening after its readiness check starts to fail.
    pub shutdown_delay: Duration,
    /// The time limit of a request, unless it is long-running, such as a watch.
    pub request_timeout: Duration,
    /// Limits on concurrent requests.
    pub limits: InFlightLimits,
    /// How long the results of token reviews and access reviews are cached.
    pub review_ttls: ReviewTtls,
    /// Users for whom one access review covers all objects of a resource, even if kube-apiserver has a webhook authorizer.
    pub bulk_users: Vec<String>,
    /// Whether no access review may ever cover more than the object that it names.
    pub review_every_name: bool,
    /// Requester and interceptor names under `k8s.io` or `kubernetes.io` that are allowed in addition to the built-in ones.
    pub allowed_reserved_names: Vec<String>,
    /// Whether changes of the encryption configuration take effect without a restart.
    pub reload_encryption: bool,
    /// The storage settings.
    pub storage: StorageConfig,
    /// The settings of the audit log; `None` without an audit policy.
    pub audit: Option<AuditSettings>,
    /// The format and level of the server's own log.
    pub log: LogConfig,
    /// Where tracing spans are exported; `None` if tracing is off.
    pub tracing: Option<TracingSettings>,
    /// For tests: how often caches are compared with the store. The process aborts if they differ.
    pub debug_cache_check_period: Option<Duration>,
}

/// A serving certificate on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    /// Certificate and intermediates, PEM.
    pub certificate: PathBuf,
    /// Private key, PEM.
    pub key: PathBuf,
}

/// Settings of a store in etcd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdConfig {
    /// The client URLs of etcd's members.
    pub servers: Vec<String>,
    /// The TLS files for connecting to etcd.
    pub files: EtcdFiles,
    /// The prefix of all keys in etcd.
    pub prefix: String,
    /// How often etcd's history is compacted, unless kube-apiserver already compacts this etcd; zero = never.
    pub compaction_interval: Duration,
}

/// Certificates for the connections to etcd, PEM.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EtcdFiles {
    /// The CA bundle that verifies etcd's certificates.
    pub ca: Option<PathBuf>,
    /// The client certificate.
    pub certificate: Option<PathBuf>,
    /// The private key of the client certificate.
    pub key: Option<PathBuf>,
}

/// Settings of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageConfig {
    /// The etcd settings, if objects are stored in etcd. Most of the other fields concern only the embedded RocksDB store.
    pub etcd: Option<EtcdConfig>,
    /// The file that configures encryption at rest, if any.
    pub encryption: Option<PathBuf>,
    /// The directory of the embedded store.
    pub data_dir: PathBuf,
    /// Whether a write is acknowledged before or after it is synced to disk.
    pub durability: Durability,
    /// How long the watch caches and the embedded store normally keep past revisions, for lists and watches.
    pub history_window: Duration,
    /// The limit on the total size of all objects, in bytes; 0 = no limit. At the limit, the embedded store rejects creates, and
    /// most updates that enlarge an object.
    pub object_bytes_limit: u64,
    /// Whether to accept file systems that cannot guarantee that a synced write is on disk.
    pub any_file_system: bool,
    /// Where a running server keeps incremental backups, if anywhere.
    pub incremental_backup_dir: Option<PathBuf>,
    /// The schedule of automatic incremental backups, if any.
    pub backup_schedule: Option<BackupSchedule>,
    /// How often a running server verifies the checksums of every value; zero = never.
    pub check_interval: Duration,
}

/// Settings of scheduled backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupSchedule {
    /// The time between two backups.
    pub interval: Duration,
    /// How many backups are kept; 0 = all.
    pub keep: usize,
}
