//! Credential plugins: the `exec` section of a user.

use std::io::{self, IsTerminal as _};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};

use super::Credential;
use crate::authorization::bearer;
use crate::kubeconfig::Exec;
use crate::{Cluster, Error, tls};

/// Long enough for a login in a browser.
const TIMEOUT: Duration = Duration::from_mins(5);
/// The limit of what a plugin prints, in MiB.
const MAX_OUTPUT_MIB: u64 = 1;
/// The extension of a cluster that is passed to plugins.
const EXTENSION: &str = "client.authentication.k8s.io/exec";

async fn output(child: &mut Child) -> io::Result<(ExitStatus, Vec<u8>)> {
    let mut printed = Vec::new();
    if let Some(stdout) = child.stdout.take() {
        let mut limited = stdout.take((MAX_OUTPUT_MIB << 20) + 1);
        limited.read_to_end(&mut printed).await?;
        if limited.limit() == 0 {
            let cause = format!("its output exceeds the limit of {MAX_OUTPUT_MIB} MiB");
            return Err(io::Error::other(cause));
        }
    }
    Ok((child.wait().await?, printed))
}

pub(super) async fn run(plugin: &Exec, cluster: &Cluster) -> Result<Credential, Error> {
    let name = plugin
        .command
        .as_deref()
        .ok_or(Error::Invalid("exec.command", "set"))?;
    let failed = |how: &str| Error::Plugin(name.to_owned(), how.trim_end().to_owned());
    let mode = plugin.interactive_mode.as_deref();
    let is_interactive = mode != Some("Never") && std::io::stdin().is_terminal();
    if mode == Some("Always") && !is_interactive {
        return Err(failed(
            "needs a terminal on standard input (interactiveMode: Always)",
        ));
    }
    let spec = match plugin.provide_cluster_info {
        Some(true) => json!({"interactive": is_interactive, "cluster": cluster_info(cluster)?}),
        _ => json!({"interactive": is_interactive}),
    };
    let info = json!({"apiVersion": plugin.api_version, "kind": "ExecCredential", "spec": spec});
    let mut child = Command::new(name)
        .args(plugin.args.iter().flatten())
        .envs(
            plugin
                .env
                .iter()
                .flatten()
                .map(|one| (&one.name, one.value.as_deref().unwrap_or_default())),
        )
        .env("KUBERNETES_EXEC_INFO", info.to_string())
        .stdin(if is_interactive {
            Stdio::inherit()
        } else {
            Stdio::null()
        })
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| {
            let hint = plugin
                .install_hint
                .as_deref()
                .unwrap_or_default()
                .replace(char::is_control, " ");
            failed(&format!("cannot be started: {error}. {hint}"))
        })?;
    let (status, stdout) = tokio::time::timeout(TIMEOUT, output(&mut child))
        .await
        .map_err(|_| failed(&format!("did not finish within {} s", TIMEOUT.as_secs())))?
        .map_err(|error| failed(&format!("failed: {error}")))?;
    if !status.success() {
        return Err(failed(&format!("failed ({status})")));
    }
    // JSON is YAML too.
    let printed: Value =
        serde_saphyr::from_slice(&stdout).map_err(|_| failed("printed no valid ExecCredential"))?;
    let field = |name: &str| {
        printed
            .get("status")?
            .get(name)?
            .as_str()
            .filter(|text| !text.is_empty())
    };
    let identity = match (
        field("clientCertificateData"),
        field("clientKeyData"),
        field("token"),
    ) {
        (Some(chain), Some(key), _) => Some(tls::identity(chain.as_bytes(), key.as_bytes())?),
        (None, None, Some(_)) => None,
        _ => return Err(failed("must print a token, or a certificate and its key")),
    };
    let expires = field("expirationTimestamp").map(str::parse).transpose();
    Ok(Credential {
        authorization: field("token").map(bearer).transpose()?,
        identity,
        expires: expires.map_err(|_| failed("printed an invalid expirationTimestamp"))?,
    })
}

fn cluster_info(cluster: &Cluster) -> Result<Value, Error> {
    let mut extensions = cluster.extensions.iter().flatten();
    let config = extensions.find(|one| one.get("name").is_some_and(|name| name == EXTENSION));
    let fields = [
        ("server", json!(cluster.server)),
        ("tls-server-name", json!(cluster.tls_server_name)),
        (
            "insecure-skip-tls-verify",
            json!(cluster.insecure_skip_tls_verify),
        ),
        (
            "certificate-authority-data",
            json!(cluster.ca()?.map(|pem| STANDARD.encode(pem))),
        ),
        ("proxy-url", json!(cluster.proxy_url)),
        ("disable-compression", json!(cluster.disable_compression)),
        ("config", json!(config.and_then(|one| one.get("extension")))),
    ];
    Ok(fields.into_iter().filter(|(_, value)| !value.is_null()).collect())
}
