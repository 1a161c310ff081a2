//! kubectl's connection flags, and how a [`Session`] is created from them.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser as _};
use drydock_connect::{Context, Options, Overrides, Protocol, Target};
use drydock_machinery::duration::parse as parse_duration;

use crate::args::bool_flag::BoolFlag as _;
use crate::connection::api::Session;
use crate::connection::transport::{Settings, Transport};
use crate::error::Error;
use crate::terminal::same_cluster::{SameCluster, without_secrets};

pub(crate) const CLIENT: Options = Options {
    protocol: Protocol::Http2 {
        ping: Duration::from_secs(15),
    },
    ..Options::new(concat!("kubectl-drydock/", env!("CARGO_PKG_VERSION")))
};

/// kubectl's flags that choose cluster, user and namespace. They mean here what they mean there.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Connection")]
pub struct ConnectionFlags {
    /// Path to the kubeconfig file to use.
    #[arg(long, global = true, value_name = "FILE", value_parser = OsStringValueParser::new().map(PathBuf::from))]
    pub kubeconfig: Option<PathBuf>,
    /// The name of the kubeconfig context to use.
    #[arg(long, global = true, value_name = "NAME")]
    pub context: Option<String>,
    /// The name of the kubeconfig cluster to use.
    #[arg(long, global = true, value_name = "NAME")]
    pub cluster: Option<String>,
    /// The name of the kubeconfig user to use.
    #[arg(long, global = true, value_name = "NAME")]
    pub user: Option<String>,
    /// The namespace of the pods that you name. For check, report and ui, it limits the workloads that are shown. For
    /// doctor, it is the namespace that Drydock is installed in.
    #[arg(short, long, global = true, value_name = "NAMESPACE")]
    pub namespace: Option<String>,
    /// The user to impersonate.
    #[arg(long = "as", global = true, value_name = "USER")]
    pub impersonate: Option<String>,
    /// A group to impersonate; can be repeated.
    #[arg(long = "as-group", global = true, value_name = "GROUP")]
    pub impersonate_groups: Vec<String>,
    /// The UID to impersonate.
    #[arg(long = "as-uid", global = true, value_name = "UID")]
    pub impersonate_uid: Option<String>,
    /// The timeout of each API request, such as 10s or 1m. With 0, the default, a request fails after 30s without data, or after 10m in all.
    #[arg(long, global = true, value_name = "DURATION", value_parser = parse_request_timeout)]
    pub request_timeout: Option<Duration>,
    /// The address of the API server.
    #[arg(short, long, global = true, value_name = "URL")]
    pub server: Option<String>,
    /// A bearer token for the API server.
    #[arg(long, global = true, value_name = "TOKEN", hide_short_help = true)]
    pub token: Option<String>,
    /// Path to the CA certificate that verifies the server.
    #[arg(long, global = true, value_name = "FILE", hide_short_help = true)]
    pub certificate_authority: Option<String>,
    /// Path to a client certificate for TLS.
    #[arg(long, global = true, value_name = "FILE", hide_short_help = true)]
    pub client_certificate: Option<String>,
    /// Path to the key of the client certificate.
    #[arg(long, global = true, value_name = "FILE", hide_short_help = true)]
    pub client_key: Option<String>,
    /// The name that the server's certificate must have.
    #[arg(long, global = true, value_name = "NAME", hide_short_help = true)]
    pub tls_server_name: Option<String>,
    /// Do not check the server's certificate. Insecure.
    #[arg(long, global = true, hide_short_help = true, switch())]
    pub insecure_skip_tls_verify: bool,
    /// Do not ask for compressed responses.
    #[arg(long, global = true, hide_short_help = true, switch())]
    disable_compression: bool,
    /// An extra attribute of the impersonated user; can be repeated.
    #[arg(long, global = true, value_name = "KEY=VALUE", hide_short_help = true, value_parser = parse_extra)]
    as_user_extra: Vec<(String, String)>,
    /// The user name for basic authentication.
    #[arg(long, global = true, value_name = "NAME", hide_short_help = true)]
    username: Option<String>,
    /// The password for basic authentication.
    #[arg(long, global = true, hide_short_help = true, allow_hyphen_values = true)]
    password: Option<String>,
    /// Overrides proxy-url of the kubeconfig.
    #[arg(long, global = true, value_name = "URL", hide_short_help = true)]
    proxy_url: Option<String>,
    /// The log level. Level 6 and higher log each API request.
    #[arg(
        short = 'v',
        long = "v",
        global = true,
        value_name = "LEVEL",
        hide_short_help = true
    )]
    verbosity: Option<i32>,
    /// Exit with 1 when the server has sent a warning.
    #[arg(long, global = true, hide_short_help = true, switch())]
    pub warnings_as_errors: bool,
    /// Accepted without effect.
    #[command(flatten)]
    pub ignored: IgnoredFlags,
}

/// Global flags that concern only the kubectl binary.
#[derive(Debug, Clone, Default, Args)]
pub struct IgnoredFlags {
    #[arg(long, global = true, hide = true)]
    cache_dir: Option<String>,
    #[arg(long, global = true, hide = true)]
    kuberc: Option<String>,
    #[arg(long, global = true, hide = true)]
    log_flush_frequency: Option<String>,
    #[arg(long, global = true, hide = true)]
    profile: Option<String>,
    #[arg(long, global = true, hide = true)]
    profile_output: Option<String>,
    #[arg(long, global = true, hide = true)]
    vmodule: Option<String>,
    #[arg(long, global = true, hide = true, switch())]
    match_server_version: bool,
}

impl ConnectionFlags {
    /// Reads the kubeconfig and makes a client. Nothing is sent to the cluster yet, but the kubeconfig's credential plugin may
    /// run.
    pub async fn connect(&self) -> Result<Session, Error> {
        let target = Target::like_kubectl(self.kubeconfig.as_deref(), self.clone().overrides())
            .await
            .map_err(|error| Error::Kubeconfig(error.to_string()))?;
        let settings = Settings {
            deadline: self.request_timeout.filter(|timeout| !timeout.is_zero()),
            logs_calls: self.verbosity >= Some(6),
            asks_for_gzip: target.allows_compression(),
            target: Some(target.clone()),
        };
        let transport = Transport::new(target.client(CLIENT), settings);
        let mut session = Session::new(transport, self.same_cluster());
        session.http1 = target.client(Options::new(CLIENT.agent));
        Ok(session)
    }

    /// The flags for suggested commands: all that choose the cluster or the user, except a token and a login with a password.
    pub(crate) fn same_cluster(&self) -> SameCluster {
        let given = |(name, value): (&'static str, Option<String>)| {
            Some((name, value.filter(|value| !value.is_empty())?))
        };
        let cluster = [
            (
                "kubeconfig",
                self.kubeconfig.as_ref().map(|path| path.display().to_string()),
            ),
            ("context", self.context.clone()),
            ("cluster", self.cluster.clone()),
            ("server", self.server.as_deref().map(without_secrets)),
            ("proxy-url", self.proxy_url.as_deref().map(without_secrets)),
            ("certificate-authority", self.certificate_authority.clone()),
            ("tls-server-name", self.tls_server_name.clone()),
            (
                "insecure-skip-tls-verify",
                self.insecure_skip_tls_verify.then(|| "true".to_owned()),
            ),
        ];
        let mut user = vec![
            ("user", self.user.clone()),
            ("client-certificate", self.client_certificate.clone()),
            ("client-key", self.client_key.clone()),
            ("as", self.impersonate.clone()),
        ];
        user.extend(
            self.impersonate_groups
                .iter()
                .map(|group| ("as-group", Some(group.clone()))),
        );
        user.push(("as-uid", self.impersonate_uid.clone()));
        user.extend(
            self.as_user_extra
                .iter()
                .map(|(key, value)| ("as-user-extra", Some(format!("{key}={value}")))),
        );
        SameCluster {
            cluster: cluster.into_iter().filter_map(given).collect(),
            user: user.into_iter().filter_map(given).collect(),
        }
    }

    fn overrides(self) -> Overrides {
        let mut flags = Overrides {
            current_context: self.context,
            context: Context {
                cluster: self.cluster,
                user: self.user,
                namespace: self.namespace,
            },
            ..Overrides::default()
        };
        let Overrides { cluster, user, .. } = &mut flags;
        cluster.server = self.server;
        cluster.proxy_url = self.proxy_url;
        cluster.tls_server_name = self.tls_server_name;
        cluster.certificate_authority = self.certificate_authority;
        cluster.insecure_skip_tls_verify = self.insecure_skip_tls_verify.then_some(true);
        cluster.disable_compression = self.disable_compression.then_some(true);
        user.token = self.token;
        user.username = self.username;
        user.password = self.password;
        user.client_certificate = self.client_certificate;
        user.client_key = self.client_key;
        user.r#as = self.impersonate;
        user.as_uid = self.impersonate_uid;
        user.as_groups = Some(self.impersonate_groups);
        for (key, value) in self.as_user_extra {
            let extras = user.as_user_extra.get_or_insert_default();
            extras.entry(key).or_default().push(value);
        }
        flags
    }
}

/// A duration, or a number of seconds, as for kubectl.
fn parse_request_timeout(text: &str) -> Result<Duration, String> {
    match text.parse() {
        Ok(seconds) => Ok(Duration::from_secs(seconds)),
        Err(_) if text.is_empty() => Ok(Duration::ZERO),
        Err(_) => parse_duration(text).map_err(|error| error.to_string()),
    }
}

fn parse_extra(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    async fn connect(cluster: &str, user: &str) -> Result<Session, Error> {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = format!(
            "clusters: [{{name: c, cluster: {{server: 'https://cluster.invalid', {cluster}}}}}]
users: [{{name: u, user: {user}}}]
contexts: [{{name: c, context: {{cluster: c, user: u}}}}]
current-context: c"
        );
        std::fs::write(file.path(), text).unwrap();
        let flags = ConnectionFlags {
            kubeconfig: Some(file.path().to_owned()),
            ..ConnectionFlags::default()
        };
        flags.connect().await
    }

    #[tokio::test]
    async fn the_password_of_a_proxy_is_not_printed() {
        let error = connect("proxy-url: 'ftp://ann:FAKE-TOKEN@proxy.invalid'", "{}")
            .await
            .err()
            .unwrap()
            .to_string();
        assert!(
            error.contains("proxy-url") && !error.contains("FAKE-TOKEN"),
            "{error}"
        );
    }

    #[tokio::test]
    async fn the_output_and_arguments_of_a_credential_plugin_are_not_printed() {
        for script in ["echo FAKE-TOKEN; exit 1", "echo '{status: {token: FAKE-TOKEN'"] {
            let user = serde_json::json!({"exec": {"command": "sh", "args": ["-c", script]}});
            let error = connect("insecure-skip-tls-verify: true", &user.to_string())
                .await
                .err()
                .unwrap()
                .to_string();
            assert!(
                error.contains("credential plugin") && !error.contains("FAKE-TOKEN"),
                "{error}"
            );
        }
    }

    #[test]
    fn suggested_commands_keep_the_context() {
        let flags = ConnectionFlags {
            context: Some("my prod".to_owned()),
            ..ConnectionFlags::default()
        };
        assert_eq!(
            flags
                .same_cluster()
                .command("helm get manifest d | kubectl apply -f -"),
            "helm --kube-context='my prod' get manifest d | kubectl --context='my prod' apply -f -"
        );
    }

    #[tokio::test]
    async fn a_server_name_that_only_go_accepts_names_the_way_around() {
        let cluster = format!(
            "insecure-skip-tls-verify: true, tls-server-name: {}.test",
            "a".repeat(64)
        );
        let error = connect(&cluster, "{}").await.err().unwrap().to_string();
        assert!(error.contains("kubectl proxy"), "{error}");
        let flags = error.split(' ').filter(|word| word.starts_with("--"));
        let program =
            <crate::args::ParsedArgs as clap::Parser>::parse_from(["d", "status"].into_iter().chain(flags));
        program.connection.connect().await.map(drop).unwrap();
    }

    #[tokio::test]
    async fn the_flag_or_the_kubeconfig_turns_compression_off() {
        for (flag, setting) in [(false, false), (true, false), (false, true)] {
            let file = tempfile::NamedTempFile::new().unwrap();
            let cluster = format!("{{server: 'http://cluster.invalid', disable-compression: {setting}}}");
            std::fs::write(&file, format!("clusters: [{{name: '', cluster: {cluster}}}]")).unwrap();
            let flags = ConnectionFlags {
                disable_compression: flag,
                ..ConnectionFlags::default()
            };
            let target = Target::like_kubectl(Some(file.path()), flags.overrides()).await;
            assert_eq!(target.unwrap().allows_compression(), !flag && !setting);
        }
    }

    #[tokio::test]
    async fn a_login_that_hangs_is_not_taken_for_a_silent_cluster() {
        let directory = tempfile::tempdir().unwrap();
        let expired = r#"{"status": {"token": "t", "expirationTimestamp": "2000-01-01T00:00:00Z"}}"#;
        let script = r#"mkdir "$0" 2>/dev/null || exec sleep 600; echo "$1""#;
        let args = serde_json::json!(["-c", script, directory.path().join("ran"), expired]);
        let user = serde_json::json!({"exec": {"command": "sh", "args": args}});
        let session = connect("insecure-skip-tls-verify: true", &user.to_string())
            .await
            .unwrap();
        tokio::time::pause();
        let error = session.get_path("/version").await.unwrap_err();
        assert_matches!(error, Error::LoginFailed(_), "{error}");
    }

    #[test]
    fn suggested_commands_keep_the_cluster_and_the_user_but_no_secret() {
        let suggest = |flags: &str, command: &str| {
            let words = ["d", "status"].into_iter().chain(flags.split(' '));
            let program = <crate::args::ParsedArgs as clap::Parser>::parse_from(words);
            program.connection.same_cluster().command(command)
        };
        let same = |flags| (flags, flags);
        for (given, kept) in [
            same("--cluster=b --user=ann --as=bob --as-group=x --as-group=y --as-uid=7"),
            same("--server=https://b:6443/k8s --certificate-authority=/ca --tls-server-name=b"),
            same("--client-certificate=/crt --client-key=/key"),
            ("--as=bob --as-user-extra=a=b", "--as=bob --as-user-extra='a=b'"),
            (
                "-s b --insecure-skip-tls-verify",
                "--server=b --insecure-skip-tls-verify=true",
            ),
            (
                "--cluster=b --user= --token=SECRET --username=ann --password=SECRET",
                "--cluster=b",
            ),
            (
                "--server=https://ann:SE@CRET@b/k8s?token=SECRET",
                "--server=https://b/k8s",
            ),
            ("--server=SECRET@b:80#SECRET", "--server=b:80"),
            ("--server=https://ann:SE/CRET@b", "--server='<URL>'"),
            ("--proxy-url=socks5://ann:SECRET@p", "--proxy-url=socks5://p"),
        ] {
            assert_eq!(suggest(given, "kubectl get no"), format!("kubectl {kept} get no"));
            assert_eq!(
                suggest(given, "kubectl drydock ui"),
                format!("kubectl drydock ui {kept}")
            );
        }
        assert_eq!(
            suggest("--context=a --server=https://b --as=bob", "helm list"),
            "helm --kube-context=a --kube-apiserver=https://b --kube-as-user=bob list"
        );
        assert_eq!(
            suggest("--context=a --cluster=b --user=ann", "helm list"),
            "helm --kube-context='<CONTEXT>' list"
        );
        assert_eq!(
            suggest(
                "--cluster=b --user=ann --as=bob",
                "kubectl create clusterrolebinding x --user=bob"
            ),
            "kubectl --cluster=b create clusterrolebinding x --user=bob"
        );
    }
}
