//! The flags of a server, and their validation.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    str::FromStr,
    time::Duration,
};

use clap::Args;
use drydock_connect::flags::{List, items};

use super::{
    admission::AdmissionFlags,
    audit::AuditFlags,
    error::ConfigError,
    settings::{BackupSchedule, CertificateFiles, ServeConfig, ServerConfig, StorageConfig},
    storage::StorageFlags,
    values::{GoDuration, parse_tls_version},
};
use crate::{
    authorization::DEFAULT_ALWAYS_ALLOW,
    filters::InFlightLimits,
    host::{
        kube::{AuthenticationOverrides, HostConfig, RequestHeaderOverrides},
        reviews::ReviewTtls,
    },
    http::tls::MinTlsVersion,
    telemetry::{LogConfig, LogFormat, TracingSettings},
};

/// Flags of `serve`.
#[derive(Debug, Args)]
pub struct ServeFlags {
    #[command(flatten)]
    host: HostFlags,
    #[command(flatten)]
    admission: AdmissionFlags,
    #[command(flatten)]
    server: ServerFlags,
}

#[derive(Debug, Args)]
struct HostFlags {
    /// Kubeconfig of the cluster that Drydock is installed in (the host cluster). Default: the pod's service account.
    #[arg(long, env = "DRYDOCK_KUBECONFIG", value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Kubeconfig for token reviews, and for reading the host cluster's authentication settings.
    #[arg(long, env = "DRYDOCK_AUTHENTICATION_KUBECONFIG", value_name = "FILE")]
    authentication_kubeconfig: Option<PathBuf>,
    /// Kubeconfig for access reviews.
    #[arg(long, env = "DRYDOCK_AUTHORIZATION_KUBECONFIG", value_name = "FILE")]
    authorization_kubeconfig: Option<PathBuf>,
    /// Do not read authentication settings from the host cluster.
    #[arg(long, env = "DRYDOCK_AUTHENTICATION_SKIP_LOOKUP", value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    authentication_skip_lookup: bool,
    /// Start even if the host cluster's authentication settings cannot be read.
    #[arg(long, env = "DRYDOCK_AUTHENTICATION_TOLERATE_LOOKUP_FAILURE", value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    authentication_tolerate_lookup_failure: bool,
    /// CA bundle that verifies users' client certificates. Default: that of the host cluster.
    #[arg(long, env = "DRYDOCK_CLIENT_CA_FILE", value_name = "FILE")]
    client_ca_file: Option<PathBuf>,
    /// CA bundle that verifies the front proxy's client certificate. Default: that of the host cluster.
    #[arg(long, env = "DRYDOCK_REQUESTHEADER_CLIENT_CA_FILE", value_name = "FILE")]
    requestheader_client_ca_file: Option<PathBuf>,
    /// Allowed common names of the front proxy's client certificate. If empty, any name is allowed. Ignored without
    /// --requestheader-client-ca-file.
    #[arg(long, env = "DRYDOCK_REQUESTHEADER_ALLOWED_NAMES", value_name = "NAMES")]
    requestheader_allowed_names: Vec<List<String>>,
    /// Request headers in which the front proxy passes the user name.
    #[arg(
        long,
        env = "DRYDOCK_REQUESTHEADER_USERNAME_HEADERS",
        default_value = "x-remote-user",
        value_name = "HEADERS"
    )]
    requestheader_username_headers: Vec<List<String>>,
    /// Request headers in which the front proxy passes the user's UID.
    #[arg(long, env = "DRYDOCK_REQUESTHEADER_UID_HEADERS", value_name = "HEADERS")]
    requestheader_uid_headers: Vec<List<String>>,
    /// Request headers in which the front proxy passes the user's groups.
    #[arg(
        long,
        env = "DRYDOCK_REQUESTHEADER_GROUP_HEADERS",
        default_value = "x-remote-group",
        value_name = "HEADERS"
    )]
    requestheader_group_headers: Vec<List<String>>,
    /// Prefixes of the request headers in which the front proxy passes the user's extra attributes.
    #[arg(
        long,
        env = "DRYDOCK_REQUESTHEADER_EXTRA_HEADERS_PREFIX",
        default_value = "x-remote-extra-",
        value_name = "PREFIXES"
    )]
    requestheader_extra_headers_prefix: Vec<List<String>>,
}

/// Flags common to `serve` and `standalone`.
#[derive(Debug, Args)]
pub struct ServerFlags {
    /// YAML file with flags as fields, in camelCase: `securePort: 6443`.
    #[arg(long, env = "DRYDOCK_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Address to listen on; 0.0.0.0 and :: both mean all IPv4 and IPv6 addresses. Standalone mode listens only on loopback,
    /// unless --insecure-allow-remote is set.
    #[arg(long, env = "DRYDOCK_BIND_ADDRESS", default_value_t = IpAddr::V4(Ipv4Addr::UNSPECIFIED), value_name = "IP")]
    bind_address: IpAddr,
    /// Port to listen on; with 0 the system chooses one, which is logged.
    #[arg(long, env = "DRYDOCK_SECURE_PORT", default_value_t = 443, value_name = "PORT")]
    secure_port: u16,
    /// Serving certificate with intermediates, PEM. Standalone mode ignores it, and generates its own.
    #[arg(long, env = "DRYDOCK_TLS_CERT_FILE", value_name = "FILE")]
    tls_cert_file: Option<PathBuf>,
    /// Key of the serving certificate, PEM.
    #[arg(long, env = "DRYDOCK_TLS_PRIVATE_KEY_FILE", value_name = "FILE")]
    tls_private_key_file: Option<PathBuf>,
    /// Minimum TLS version, `VersionTLS12` or `VersionTLS13`.
    #[arg(long, env = "DRYDOCK_TLS_MIN_VERSION", default_value = "VersionTLS12", value_parser = parse_tls_version, value_name = "VERSION")]
    tls_min_version: MinTlsVersion,
    /// Non-resource paths that need no authorization; a trailing * matches every such path with that prefix.
    #[arg(long, env = "DRYDOCK_AUTHORIZATION_ALWAYS_ALLOW_PATHS", default_values = DEFAULT_ALWAYS_ALLOW, value_name = "PATHS")]
    authorization_always_allow_paths: Vec<List<String>>,
    #[command(flatten)]
    store: StorageFlags,
    /// Reload `--encryption-provider-config` when the file changes.
    #[arg(
        long,
        env = "DRYDOCK_ENCRYPTION_PROVIDER_CONFIG_AUTOMATIC_RELOAD",
        default_value_t = false,
        num_args = 0..=1,
        default_missing_value = "true",
        require_equals = true,
        value_name = "BOOL",
        action = clap::ArgAction::Set
    )]
    encryption_provider_config_automatic_reload: bool,
    /// Directory, on any volume, for scheduled backups and for backups requested with `POST /storage/backups?incremental=true`.
    #[arg(long, env = "DRYDOCK_INCREMENTAL_BACKUP_DIR", value_name = "DIR")]
    incremental_backup_dir: Option<PathBuf>,
    /// Time between scheduled backups into --incremental-backup-dir; 0 = none.
    #[arg(
        long,
        env = "DRYDOCK_BACKUP_INTERVAL",
        default_value = "0s",
        value_name = "DURATION"
    )]
    backup_interval: GoDuration,
    /// How many of the newest backups the schedule keeps; 0 keeps all.
    #[arg(long, env = "DRYDOCK_BACKUP_KEEP", default_value_t = 24, value_name = "COUNT")]
    backup_keep: usize,
    /// How often every stored value is read and its checksums verified; 0 = never. Ignored with etcd.
    #[arg(
        long,
        env = "DRYDOCK_STORAGE_CHECK_INTERVAL",
        default_value = "168h",
        value_name = "DURATION"
    )]
    storage_check_interval: GoDuration,
    /// At shutdown, how long the server keeps listening after its readiness check starts to fail.
    #[arg(
        long,
        env = "DRYDOCK_SHUTDOWN_DELAY_DURATION",
        default_value = "5s",
        value_name = "DURATION"
    )]
    shutdown_delay_duration: GoDuration,
    /// Time limit of a request that is not a watch.
    #[arg(
        long,
        env = "DRYDOCK_REQUEST_TIMEOUT",
        default_value = "1m",
        value_name = "DURATION"
    )]
    request_timeout: GoDuration,
    /// Maximum number of concurrent reads; 0 = no limit. Cluster components, other authenticated users and anonymous users each
    /// get a fixed share.
    #[arg(
        long,
        env = "DRYDOCK_MAX_REQUESTS_INFLIGHT",
        default_value_t = 400,
        value_name = "COUNT"
    )]
    max_requests_inflight: usize,
    /// Maximum number of concurrent writes; 0 = no limit. Cluster components, other authenticated users and anonymous users each
    /// get a fixed share.
    #[arg(
        long,
        env = "DRYDOCK_MAX_MUTATING_REQUESTS_INFLIGHT",
        default_value_t = 200,
        value_name = "COUNT"
    )]
    max_mutating_requests_inflight: usize,
    /// How long the review of a valid token is cached.
    #[arg(
        long,
        env = "DRYDOCK_AUTHENTICATION_TOKEN_WEBHOOK_CACHE_TTL",
        default_value = "10s",
        value_name = "DURATION"
    )]
    authentication_token_webhook_cache_ttl: GoDuration,
    /// How long an authorization that was allowed is cached.
    #[arg(
        long,
        env = "DRYDOCK_AUTHORIZATION_WEBHOOK_CACHE_AUTHORIZED_TTL",
        default_value = "10s",
        value_name = "DURATION"
    )]
    authorization_webhook_cache_authorized_ttl: GoDuration,
    /// How long an authorization that was denied is cached.
    #[arg(
        long,
        env = "DRYDOCK_AUTHORIZATION_WEBHOOK_CACHE_UNAUTHORIZED_TTL",
        default_value = "10s",
        value_name = "DURATION"
    )]
    authorization_webhook_cache_unauthorized_ttl: GoDuration,
    /// For these users, one access review covers all objects of a resource even if kube-apiserver has a webhook authorizer.
    /// Warning: a webhook that denies access to single objects by name does not restrict these users.
    #[arg(
        long,
        env = "DRYDOCK_AUTHORIZATION_BULK_USERS",
        value_name = "USERS",
        default_value = "system:serviceaccount:drydock-system:drydock-controller"
    )]
    authorization_bulk_users: Vec<List<String>>,
    /// Run an access review for each object by name, for all users, even if kube-apiserver has no webhook authorizer. The server
    /// then ignores --authorization-bulk-users, and does not assume that the front proxy has authorized the name in a request.
    #[arg(long, env = "DRYDOCK_AUTHORIZATION_REVIEW_EVERY_NAME", value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    authorization_review_every_name: bool,
    /// Names under k8s.io and kubernetes.io that requesters and interceptors may have in addition to the built-in ones.
    #[arg(long, env = "DRYDOCK_ALLOWED_RESERVED_NAMES", value_name = "NAMES")]
    allowed_reserved_names: Vec<List<String>>,
    /// For tests: compare caches with the store this often, and abort the process if they differ.
    #[arg(
        long,
        env = "DRYDOCK_DEBUG_CACHE_CHECK_PERIOD",
        hide = true,
        value_name = "DURATION"
    )]
    debug_cache_check_period: Option<GoDuration>,
    #[command(flatten)]
    audit: Box<AuditFlags>,
    /// Tracing configuration (`apiserver.config.k8s.io/v1`), which names the OTLP collector for the spans of requests.
    /// Without this file, tracing is off.
    #[arg(long, env = "DRYDOCK_TRACING_CONFIG_FILE", value_name = "FILE")]
    tracing_config_file: Option<PathBuf>,
    /// Format of log lines.
    #[arg(long, env = "DRYDOCK_LOG_FORMAT", value_enum, default_value_t = LogFormat::Text, value_name = "FORMAT")]
    log_format: LogFormat,
    /// What is logged: a level, or directives such as `drydock_apiserver=debug,info`.
    #[arg(long, env = "DRYDOCK_LOG_LEVEL", default_value = "info", value_name = "LEVEL")]
    log_level: String,
}

impl ServeFlags {
    /// The path of the configuration file, if any.
    pub fn config_file(&self) -> Option<&Path> {
        self.server.config_file()
    }

    /// The validated settings.
    pub fn validated(self) -> Result<ServeConfig, ConfigError> {
        let server = self.server.validated()?;
        if server.certificate.is_none() {
            return Err(ConfigError::value(
                "--tls-cert-file",
                "and --tls-private-key-file are needed to serve",
            ));
        }
        let (host, authentication) = self.host.validated()?;
        Ok(ServeConfig {
            host,
            authentication,
            plugins: self.admission.validated()?,
            server,
        })
    }
}

impl HostFlags {
    fn validated(self) -> Result<(HostConfig, AuthenticationOverrides), ConfigError> {
        if items(&self.requestheader_username_headers).is_empty() {
            return Err(ConfigError::value(
                "--requestheader-username-headers",
                "must name a header",
            ));
        }
        for (setting, headers) in [
            (
                "--requestheader-username-headers",
                &items(&self.requestheader_username_headers),
            ),
            (
                "--requestheader-uid-headers",
                &items(&self.requestheader_uid_headers),
            ),
            (
                "--requestheader-group-headers",
                &items(&self.requestheader_group_headers),
            ),
            (
                "--requestheader-extra-headers-prefix",
                &items(&self.requestheader_extra_headers_prefix),
            ),
        ] {
            if let Some(bad) = headers
                .iter()
                .find(|name| http::HeaderName::from_str(name).is_err())
            {
                return Err(ConfigError::value(
                    setting,
                    format!("{bad:?} is not a header name"),
                ));
            }
        }
        let request_header = self
            .requestheader_client_ca_file
            .map(|ca_file| RequestHeaderOverrides {
                ca_file,
                allowed_names: items(&self.requestheader_allowed_names),
                username_headers: items(&self.requestheader_username_headers),
                uid_headers: items(&self.requestheader_uid_headers),
                group_headers: items(&self.requestheader_group_headers),
                extra_headers_prefixes: items(&self.requestheader_extra_headers_prefix),
            });
        let host = HostConfig {
            kubeconfig: self.kubeconfig,
            authentication_kubeconfig: self.authentication_kubeconfig,
            authorization_kubeconfig: self.authorization_kubeconfig,
            skip_lookup: self.authentication_skip_lookup,
            tolerate_lookup_failure: self.authentication_tolerate_lookup_failure,
        };
        Ok((
            host,
            AuthenticationOverrides {
                client_ca_file: self.client_ca_file,
                request_header,
            },
        ))
    }
}

impl ServerFlags {
    /// The path of the configuration file, if any.
    pub fn config_file(&self) -> Option<&Path> {
        self.config.as_deref()
    }

    /// The validated settings.
    pub fn validated(self) -> Result<ServerConfig, ConfigError> {
        let certificate = certificate_files(self.tls_cert_file, self.tls_private_key_file)?;
        if self.request_timeout.0 < Duration::from_secs(1) {
            return Err(ConfigError::value("--request-timeout", "must be at least 1s"));
        }
        let storage = StorageConfig {
            incremental_backup_dir: self.incremental_backup_dir,
            check_interval: self.storage_check_interval.0,
            backup_schedule: backup_schedule(self.backup_interval.0, self.backup_keep),
            ..self.store.validated()?
        };
        check_backup_schedule(&storage)?;
        if self.encryption_provider_config_automatic_reload && storage.encryption.is_none() {
            return Err(ConfigError::value(
                "--encryption-provider-config-automatic-reload",
                "must be set with --encryption-provider-config",
            ));
        }
        let always_allow_paths = items(&self.authorization_always_allow_paths);
        if let Some(bad) = always_allow_paths.iter().find(|path| !path.starts_with('/')) {
            return Err(ConfigError::value(
                "--authorization-always-allow-paths",
                format!("{bad:?} does not start with /"),
            ));
        }
        if let Err(error) = tracing_subscriber::EnvFilter::try_new(&self.log_level) {
            return Err(ConfigError::value("--log-level", error.to_string()));
        }
        let tracing = self
            .tracing_config_file
            .as_deref()
            .map(TracingSettings::read)
            .transpose()
            .map_err(|error| ConfigError::value("--tracing-config-file", error.to_string()))?;
        Ok(ServerConfig {
            tracing,
            address: SocketAddr::new(self.bind_address, self.secure_port),
            certificate,
            min_tls_version: self.tls_min_version,
            always_allow_paths,
            shutdown_delay: self.shutdown_delay_duration.0,
            request_timeout: self.request_timeout.0,
            limits: InFlightLimits {
                reading: self.max_requests_inflight,
                mutating: self.max_mutating_requests_inflight,
            },
            review_ttls: ReviewTtls {
                token: self.authentication_token_webhook_cache_ttl.0,
                authorized: self.authorization_webhook_cache_authorized_ttl.0,
                unauthorized: self.authorization_webhook_cache_unauthorized_ttl.0,
            },
            bulk_users: items(&self.authorization_bulk_users),
            review_every_name: self.authorization_review_every_name,
            reload_encryption: self.encryption_provider_config_automatic_reload,
            allowed_reserved_names: items(&self.allowed_reserved_names),
            debug_cache_check_period: self.debug_cache_check_period.map(|period| period.0),
            storage,
            audit: self.audit.validated()?,
            log: LogConfig {
                format: self.log_format,
                level: self.log_level,
            },
        })
    }
}

fn certificate_files(
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
) -> Result<Option<CertificateFiles>, ConfigError> {
    match (certificate, key) {
        (Some(certificate), Some(key)) => Ok(Some(CertificateFiles { certificate, key })),
        (None, None) => Ok(None),
        (Some(_), None) => Err(ConfigError::value(
            "--tls-private-key-file",
            "is needed with --tls-cert-file",
        )),
        (None, Some(_)) => Err(ConfigError::value(
            "--tls-cert-file",
            "is needed with --tls-private-key-file",
        )),
    }
}

fn backup_schedule(interval: Duration, keep: usize) -> Option<BackupSchedule> {
    (!interval.is_zero()).then_some(BackupSchedule { interval, keep })
}

fn check_backup_schedule(storage: &StorageConfig) -> Result<(), ConfigError> {
    let problem = match storage.backup_schedule {
        Some(_) if storage.etcd.is_some() => "is for RocksDB only: use etcdctl snapshot save",
        Some(_) if storage.incremental_backup_dir.is_none() => "needs --incremental-backup-dir",
        Some(schedule) if schedule.interval < Duration::from_secs(1) => "must be 0 or at least 1s",
        _ => return Ok(()),
    };
    Err(ConfigError::value("--backup-interval", problem))
}
