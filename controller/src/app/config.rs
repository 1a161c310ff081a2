//! The configuration of the process, parsed and validated into a typed [`Config`].
//!
//! A flag can also be set by an environment variable (`DRYDOCK_LOG_LEVEL` for `--log-level`), or by a key in the YAML file that
//! `--config` names. The command line overrides the environment, which overrides the file, which overrides the default.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgAction, CommandFactory as _, Parser, ValueEnum};
use drydock_connect::flags::{self, List, items};
use drydock_drain::requests::request_labels::RequestLabels;
use drydock_machinery::field_error::FieldPath;
use drydock_machinery::names::AllowedNames;

use crate::app::controllers::Controllers;
use crate::registry::{GoDuration, InvalidFlag, Register};
use crate::runtime::access::DEFAULT_OPEN_PATHS;
use crate::runtime::leader::ElectionTiming;
use crate::runtime::listener::CertificateFiles;

/// The validated configuration.
#[derive(Debug)]
pub struct Config {
    /// The kubeconfig for kube-apiserver; `None` uses the pod's service account.
    pub kubeconfig: Option<PathBuf>,
    /// The kubeconfig of drydock-apiserver; `None` reaches that server through kube-apiserver.
    pub apiserver_kubeconfig: Option<PathBuf>,
    /// Leader election; `None` acts without a Lease.
    pub election: Option<ElectionConfig>,
    /// The namespace of the Lease. A process with `--kubeconfig` stores the history of drains in this namespace. A process
    /// without that flag stores the history in its service account's namespace.
    pub history_namespace: String,
    /// The address of the HTTPS port that serves health checks, metrics and webhooks.
    pub address: SocketAddr,
    /// The paths of health checks and metrics that need no authorization. The others need the bearer token of a user who has
    /// permission to get them.
    pub open_paths: Vec<String>,
    /// The certificate of the secure port; `None` creates a self-signed one.
    pub certificate: Option<CertificateFiles>,
    /// The format and level of the log.
    pub log: LogConfig,
    /// How long the watch of an essential kind, such as pods, may fail before the leader gives up the Lease.
    pub watch_failure_deadline: Duration,
    /// The names under `k8s.io` and `kubernetes.io` that interceptors may use.
    pub allowed_names: AllowedNames,
    /// Which labels eviction requests copy from their pods.
    pub labels: RequestLabels,
    /// The flags of the controllers.
    pub controllers: Controllers,
}

/// The settings of the leader election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ElectionConfig {
    /// The namespace of the Lease.
    pub namespace: String,
    /// The durations of the election.
    pub timing: ElectionTiming,
}

/// The settings of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogConfig {
    /// The format of log lines.
    pub format: LogFormat,
    /// The level, or directives per module.
    pub level: String,
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Plain text.
    Text,
    /// One JSON object a line.
    Json,
}

/// Why the configuration was rejected.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// clap cannot parse a flag from the command line, the environment or the `--config` file. `--help` and `--version` return
    /// this variant too.
    #[error("{0}")]
    Arguments(#[source] clap::Error),
    /// The `--config` file cannot be read.
    #[error("cannot read the configuration file {path}: {source}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The `--config` file is not a mapping of flags to values.
    #[error("the configuration file {path} is not a mapping of flags to values: {message}")]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong with the file's content.
        message: String,
    },
    /// The value of a flag is invalid.
    #[error(transparent)]
    Value(#[from] InvalidFlag),
}

/// Carries out EvictionRequests, NodeMaintenances and NodeRollouts.
#[derive(Debug, Parser)]
#[command(name = "drydock-controller", version, args_override_self = true)]
struct Flags {
    /// The kubeconfig of the cluster. By default, the controller uses its pod's service account.
    #[arg(long, env = "DRYDOCK_KUBECONFIG", value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// A kubeconfig for connecting directly to drydock-apiserver. Without this flag, or while the direct connection
    /// fails, the controller connects through kube-apiserver.
    #[arg(long, env = "DRYDOCK_APISERVER_KUBECONFIG", value_name = "FILE")]
    apiserver_kubeconfig: Option<PathBuf>,
    /// Run the controllers only while holding a Lease, so that several replicas can run.
    #[arg(long, env = "DRYDOCK_LEADER_ELECT", default_value_t = true, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    leader_elect: bool,
    /// The namespace of the Lease.
    #[arg(
        long,
        env = "DRYDOCK_LEADER_ELECT_RESOURCE_NAMESPACE",
        default_value = "drydock-system",
        value_name = "NAMESPACE"
    )]
    leader_elect_resource_namespace: String,
    /// How long the other replicas wait after the Lease's last renewal before they try to acquire it.
    #[arg(
        long,
        env = "DRYDOCK_LEADER_ELECT_LEASE_DURATION",
        default_value = "15s",
        value_name = "DURATION"
    )]
    leader_elect_lease_duration: GoDuration,
    /// How long the leader keeps working while it cannot renew the Lease.
    #[arg(
        long,
        env = "DRYDOCK_LEADER_ELECT_RENEW_DEADLINE",
        default_value = "10s",
        value_name = "DURATION"
    )]
    leader_elect_renew_deadline: GoDuration,
    /// The interval between attempts to acquire or renew the Lease.
    #[arg(
        long,
        env = "DRYDOCK_LEADER_ELECT_RETRY_PERIOD",
        default_value = "2s",
        value_name = "DURATION"
    )]
    leader_elect_retry_period: GoDuration,
    /// If the watch of pods, nodes, namespaces, EvictionRequests, EvictionInterceptors or NodeMaintenances keeps failing
    /// for this long, the leader gives up the Lease and exits.
    #[arg(
        long,
        env = "DRYDOCK_WATCH_FAILURE_DEADLINE",
        default_value = "2m",
        value_name = "DURATION"
    )]
    watch_failure_deadline: GoDuration,
    /// The address on which the controller serves health checks, metrics and webhooks, over HTTPS.
    #[arg(long, env = "DRYDOCK_BIND_ADDRESS", default_value_t = IpAddr::V4(Ipv4Addr::UNSPECIFIED), value_name = "IP")]
    bind_address: IpAddr,
    /// The port on which the controller serves health checks, metrics and webhooks; 0 chooses a free port.
    #[arg(
        long,
        env = "DRYDOCK_SECURE_PORT",
        default_value_t = 10258,
        value_name = "PORT"
    )]
    secure_port: u16,
    /// Paths of health checks and metrics that need no authorization, separated by commas. The others need the bearer
    /// token of a user who has permission to get them. This flag does not apply to webhooks.
    #[arg(
        long,
        env = "DRYDOCK_AUTHORIZATION_ALWAYS_ALLOW_PATHS",
        default_value = DEFAULT_OPEN_PATHS,
        value_name = "PATHS"
    )]
    authorization_always_allow_paths: Vec<List<String>>,
    /// The serving certificate of --secure-port. The file is reloaded when it changes. By default, the controller creates
    /// a self-signed certificate.
    #[arg(long, env = "DRYDOCK_TLS_CERT_FILE", value_name = "FILE")]
    tls_cert_file: Option<PathBuf>,
    /// The private key of --tls-cert-file.
    #[arg(long, env = "DRYDOCK_TLS_PRIVATE_KEY_FILE", value_name = "FILE")]
    tls_private_key_file: Option<PathBuf>,
    /// The format of log lines.
    #[arg(long, env = "DRYDOCK_LOG_FORMAT", value_enum, default_value = "text")]
    log_format: LogFormat,
    /// Which log lines are written: error, warn, info, debug, trace, or directives per module.
    #[arg(long, env = "DRYDOCK_LOG_LEVEL", default_value = "info", value_name = "LEVEL")]
    log_level: String,
    /// Names under k8s.io and kubernetes.io that interceptors may have in addition to the built-in ones, separated by commas.
    #[arg(long, env = "DRYDOCK_ALLOWED_RESERVED_NAMES", value_name = "NAMES")]
    allowed_reserved_names: Vec<List<String>>,
    /// Pod labels with these prefixes, separated by commas, are not copied to eviction requests. Tracking labels with a
    /// prefix of Argo CD, Flux, kapp or Velero, such as argocd.argoproj.io/, are never copied.
    #[arg(long, env = "DRYDOCK_EXCLUDED_LABEL_PREFIXES", value_name = "PREFIXES")]
    excluded_label_prefixes: Vec<List<String>>,
    #[command(flatten)]
    controllers: Controllers,
    /// A YAML file of flags and their values.
    #[arg(long, env = "DRYDOCK_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
}

impl Config {
    /// Reads the configuration from the command line, the environment and the `--config` file.
    ///
    /// # Errors
    ///
    /// [`ConfigError`]. `--help` and `--version` return an error too, which contains the text to print.
    pub fn from_process() -> Result<Self, ConfigError> {
        Self::from_arguments(std::env::args_os().collect(), |name| std::env::var_os(name))
    }

    /// As [`Self::from_process`], from explicit arguments. The first argument is the program's name.
    pub fn from_arguments(
        arguments: Vec<OsString>,
        environment: impl Fn(&str) -> Option<OsString>,
    ) -> Result<Self, ConfigError> {
        let mut all: Vec<OsString> = arguments.iter().take(1).cloned().collect();
        if let Some(given) = flags::given::<Flags>(&arguments) {
            let command = Flags::command();
            let is_on_command_line = |flag: &str| {
                let argument = command
                    .get_arguments()
                    .find(|argument| argument.get_long() == Some(flag));
                argument.and_then(|argument| given.value_source(argument.get_id().as_str()))
                    == Some(ValueSource::CommandLine)
            };
            let path = if is_on_command_line("config") {
                given.get_one::<PathBuf>("config").cloned()
            } else {
                environment("DRYDOCK_CONFIG").map(PathBuf::from)
            };
            if let Some(path) = path {
                let is_set =
                    |flag: &str| is_on_command_line(flag) || environment(&env_var_of(flag)).is_some();
                all.extend(from_file(path, is_set)?);
            }
        }
        all.extend(arguments.into_iter().skip(1));
        Flags::try_parse_from(all)
            .map_err(ConfigError::Arguments)?
            .validate()
    }
}

/// Converts the YAML file's entries to command-line arguments.
///
/// Skips each flag that the command line or an environment variable sets. Otherwise the file's value would override the variable,
/// and a list in the file would be merged with the list on the command line.
fn from_file(path: PathBuf, is_set: impl Fn(&str) -> bool) -> Result<Vec<OsString>, ConfigError> {
    let text = match drydock_connect::file::read_text(&path) {
        Ok(text) => text,
        Err(source) => return Err(ConfigError::Read { path, source }),
    };
    let members: BTreeMap<String, serde_json::Value> =
        match serde_saphyr::from_str_with_options(&text, drydock_connect::file::yaml_options()) {
            Ok(members) => members,
            Err(error) => {
                let message = error.to_string();
                return Err(ConfigError::File { path, message });
            }
        };
    let mut arguments = Vec::new();
    for (flag, value) in members {
        if is_set(&flag) {
            continue;
        }
        let value = match value {
            serde_json::Value::String(text) => text,
            serde_json::Value::Array(items) => {
                let items: Vec<_> = items
                    .iter()
                    .map(|item| item.as_str().map_or_else(|| item.to_string(), str::to_owned))
                    .collect();
                items.join(",")
            }
            value @ (serde_json::Value::Bool(_) | serde_json::Value::Number(_)) => value.to_string(),
            value => {
                let message = format!("{flag} cannot be {value}");
                return Err(ConfigError::File { path, message });
            }
        };
        arguments.push(format!("--{flag}={value}").into());
    }
    Ok(arguments)
}

fn env_var_of(flag: &str) -> String {
    format!("DRYDOCK_{}", flag.replace('-', "_").to_uppercase())
}

impl Flags {
    fn validate(self) -> Result<Config, ConfigError> {
        let timing = ElectionTiming {
            lease_duration: self.leader_elect_lease_duration.0,
            renew_deadline: self.leader_elect_renew_deadline.0,
            retry_period: self.leader_elect_retry_period.0,
        };
        check_timing(timing)?;
        if self.watch_failure_deadline.0.is_zero() {
            return Err(invalid("watch-failure-deadline", "must be longer than 0"));
        }
        let certificate = match (self.tls_cert_file, self.tls_private_key_file) {
            (Some(certificate), Some(key)) => Some(CertificateFiles { certificate, key }),
            (None, None) => None,
            _ => {
                return Err(invalid(
                    "tls-cert-file",
                    "goes together with --tls-private-key-file",
                ));
            }
        };
        self.controllers.validate()?;
        let path = FieldPath::new("name");
        let mut allowed_names = AllowedNames::default();
        for name in &items(&self.allowed_reserved_names) {
            let mut trial = AllowedNames::default();
            trial.extend([name.clone()]);
            let errors = trial.validate(&path, name);
            if !errors.is_empty() {
                return Err(invalid("allowed-reserved-names", errors.to_string()));
            }
        }
        allowed_names.extend(items(&self.allowed_reserved_names));
        if items(&self.excluded_label_prefixes).iter().any(String::is_empty) {
            return Err(invalid("excluded-label-prefixes", "a prefix is empty"));
        }
        Ok(Config {
            kubeconfig: self.kubeconfig,
            apiserver_kubeconfig: self.apiserver_kubeconfig,
            history_namespace: self.leader_elect_resource_namespace.clone(),
            election: self.leader_elect.then_some(ElectionConfig {
                namespace: self.leader_elect_resource_namespace,
                timing,
            }),
            address: SocketAddr::new(self.bind_address, self.secure_port),
            open_paths: items(&self.authorization_always_allow_paths),
            certificate,
            log: LogConfig {
                format: self.log_format,
                level: self.log_level,
            },
            watch_failure_deadline: self.watch_failure_deadline.0,
            allowed_names,
            labels: RequestLabels::excluding(items(&self.excluded_label_prefixes)),
            controllers: self.controllers,
        })
    }
}

fn check_timing(timing: ElectionTiming) -> Result<(), ConfigError> {
    if timing.retry_period.is_zero() {
        return Err(invalid("leader-elect-retry-period", "must be longer than 0"));
    }
    if timing.renew_deadline <= timing.retry_period.mul_f64(1.2) {
        return Err(invalid(
            "leader-elect-renew-deadline",
            "must be longer than 1.2 times the retry period",
        ));
    }
    // Round the lease duration down before comparing, because a Lease stores it in whole seconds.
    if Duration::from_secs(timing.lease_duration.as_secs()) <= timing.renew_deadline {
        return Err(invalid(
            "leader-elect-lease-duration",
            "must be longer than the renew deadline, in whole seconds",
        ));
    }
    if timing.lease_duration.as_secs() < 1 {
        return Err(invalid("leader-elect-lease-duration", "must be at least 1s"));
    }
    Ok(())
}

fn invalid(flag: &'static str, message: impl Into<String>) -> ConfigError {
    InvalidFlag::new(flag, message).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    fn parse(arguments: &[&str], environment: &[(&str, &str)]) -> Result<Config, ConfigError> {
        let arguments = std::iter::once("drydock-controller").chain(arguments.iter().copied());
        Config::from_arguments(arguments.map(OsString::from).collect(), |name| {
            environment
                .iter()
                .find(|(key, _)| *key == name)
                .map(|(_, value)| OsString::from(value))
        })
    }

    /// Searches the `Debug` output, because the fields of the controllers' flags are private.
    fn assert_has(config: &Config, flag: &str) {
        let flags = format!("{:?}", config.controllers);
        assert!(flags.contains(flag), "{flags}");
    }

    /// `from_file` derives the name of a flag's environment variable from the flag. A variable with any other name would not
    /// override the `--config` file.
    #[test]
    fn every_flag_has_help_and_the_variable_of_its_name() {
        let command = Flags::command();
        assert!(
            command
                .get_about()
                .unwrap()
                .to_string()
                .starts_with("Carries out")
        );
        for argument in command.get_arguments() {
            let flag = argument.get_long().unwrap();
            assert_eq!(argument.get_env(), Some(env_var_of(flag).as_ref()));
            assert!(argument.get_help().is_some(), "{flag}");
        }
    }

    #[test]
    fn defaults_are_valid() {
        let config = parse(&[], &[]).unwrap();
        assert_has(&config, "default_ttl_after_finished: GoDuration(86400s)");
        assert_has(&config, "eviction_bridge_request_lifetime: GoDuration(900s)");
        assert_has(&config, "static_pods: Reported");
        let election = config.election.unwrap();
        assert_eq!(election.namespace, "drydock-system");
        assert_eq!(election.timing.lease_duration, Duration::from_secs(15));
        assert_eq!(config.address.port(), 10258);
    }

    #[test]
    fn flags_are_parsed() {
        let config = parse(
            &[
                "--leader-elect=false",
                "--secure-port=0",
                "--bind-address=127.0.0.1",
                "--default-ttl-after-finished=0",
                "--static-pods=required",
                "--log-format=json",
                "--allowed-reserved-names=mine.k8s.io,yours.kubernetes.io",
            ],
            &[],
        )
        .unwrap();
        assert!(config.election.is_none());
        assert_eq!(config.address, "127.0.0.1:0".parse().unwrap());
        assert_has(&config, "static_pods: Required");
        assert_has(&config, "default_ttl_after_finished: GoDuration(0ns)");
        assert!(
            config
                .allowed_names
                .validate(&FieldPath::new("name"), "mine.k8s.io")
                .is_empty()
        );
    }

    #[test]
    fn flags_override_the_environment_which_overrides_the_file() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(
            b"secure-port: 1111\nleader-elect: false\nlog-level: debug\ndefault-ttl-after-finished: 1h30m\nallowed-reserved-names: [a.k8s.io, b.k8s.io]\n",
        )
        .unwrap();
        let path = file.path().to_str().unwrap();
        let config = parse(&["--config", path, "--log-level=trace"], &[]).unwrap();
        assert_eq!(
            (config.address.port(), config.log.level.as_str()),
            (1111, "trace")
        );
        assert_has(&config, "default_ttl_after_finished: GoDuration(5400s)");
        assert!(config.election.is_none());
        // The fake `DRYDOCK_SECURE_PORT` makes `from_file` skip the file's port. clap reads the real environment, which lacks
        // that variable, so the default port applies.
        let config = parse(&[], &[("DRYDOCK_CONFIG", path), ("DRYDOCK_SECURE_PORT", "2222")]).unwrap();
        assert_eq!(config.address.port(), 10258);
        assert_eq!(config.log.level, "debug");
    }

    #[test]
    fn a_list_flag_replaces_the_list_of_the_file_and_can_be_repeated() {
        const FLAG: &str = "--authorization-always-allow-paths";
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(b"authorization-always-allow-paths: [/healthz, /metrics]\n")
            .unwrap();
        let path = file.path().to_str().unwrap();
        let open_paths = |flags: &[&str]| parse(flags, &[("DRYDOCK_CONFIG", path)]).unwrap().open_paths;
        let joined = format!("{FLAG}=/livez");
        assert_eq!(open_paths(&["--log-level=trace"]), ["/healthz", "/metrics"]);
        assert_eq!(open_paths(&[joined.as_str()]), ["/livez"]);
        assert_eq!(open_paths(&[FLAG, "/readyz"]), ["/readyz"]);
        assert!(open_paths(&[FLAG, ""]).is_empty());
        assert_eq!(
            open_paths(&[joined.as_str(), FLAG, "/readyz"]),
            ["/livez", "/readyz"]
        );
    }

    #[test]
    fn an_empty_list_in_the_file_is_accepted_and_replaces_a_default() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(b"excluded-label-prefixes: []\nallowed-reserved-names: []\nauthorization-always-allow-paths: []\n")
            .unwrap();
        let config = parse(&[], &[("DRYDOCK_CONFIG", file.path().to_str().unwrap())]).unwrap();
        assert!(config.open_paths.is_empty());
    }

    #[test]
    fn invalid_values_are_reported_with_their_flag() {
        for (arguments, expected) in [
            (
                &["--leader-elect-renew-deadline=20s"][..],
                "--leader-elect-lease-duration: must be longer",
            ),
            (
                &[
                    "--leader-elect-lease-duration=10.9s",
                    "--leader-elect-renew-deadline=10.5s",
                ],
                "--leader-elect-lease-duration: must be longer",
            ),
            (
                &["--leader-elect-retry-period=9s"],
                "--leader-elect-renew-deadline: must be longer",
            ),
            (
                &["--leader-elect-retry-period=0"],
                "--leader-elect-retry-period: must be longer than 0",
            ),
            (
                &["--watch-failure-deadline=0"],
                "--watch-failure-deadline: must be longer than 0",
            ),
            (&["--tls-cert-file=a.pem"], "--tls-cert-file: goes together"),
            (
                &["--eviction-bridge", "--eviction-bridge-client-names=apiserver"],
                "needs --eviction-bridge-client-ca-file",
            ),
            (
                &["--eviction-bridge-client-ca-file=ca.pem"],
                "needs --eviction-bridge",
            ),
            (
                &["--eviction-bridge", "--eviction-bridge-request-lifetime=59s"],
                "must be at least 1m",
            ),
            (
                &["--eviction-bridge-deadline=0"],
                "--eviction-bridge-deadline: must be positive",
            ),
            (
                &["--eviction-bridge-deadline=99999999999h"],
                "for '--eviction-bridge-deadline",
            ),
            (
                &["--eviction-bridge-self-test-namespace=a/b"],
                "not the name of a",
            ),
            (&["--allowed-reserved-names=No"], "--allowed-reserved-names: "),
            (
                &["--default-ttl-after-finished=soon"],
                "is not a duration such as",
            ),
            (
                &["--config=/does/not/exist"],
                "cannot read the configuration file",
            ),
            (&["--static-pods=maybe"], "maybe"),
            (
                &["--excluded-label-prefixes=a.example.com/,"],
                "a prefix is empty",
            ),
        ] {
            let message = parse(arguments, &[]).unwrap_err().to_string();
            assert!(message.contains(expected), "{arguments:?}: {message}");
        }
    }
}
