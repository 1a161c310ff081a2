//! What works for kubectl works for our programs: the same files and environment, against a mock on loopback.

mod mock;

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context as _, Result, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drydock_tests::cluster::pki::{Authority, Credential, Validity};
use drydock_tests::cluster::{Binaries, DEFAULT_KUBERNETES_VERSION, own_binaries};
use serde::Deserialize;
use serde_json::json;
use tokio::process::Command;
use tokio::time::timeout;

use self::mock::{Logged, Mock};
use crate::fixture::TIMEOUT;

const OTHER: &str = "current-context: other
contexts: [{name: other, context: {cluster: c, user: u, namespace: shop}}]
clusters: [{name: prefixed, cluster: {server: 'https://localhost:$PORT/k8s/', certificate-authority: ca}}]
users: [{name: u, user: {token: other}}, {name: bob, user: {token: bob}}]";
const PLUGIN: &str = r#"case $KUBERNETES_EXEC_INFO in *'"config":{"audience":"a"}'*) TOKEN=informed ;; esac
printf '{"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": {"token": "%s"}}' "$TOKEN""#;
const EXEC: &str = "apiVersion: client.authentication.k8s.io/v1, interactiveMode: IfAvailable, command: ../sh, args: [plugin]";

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Case {
    cluster: String,
    user: Option<String>,
    context: String,
    env: String,
    flags: String,
    seen: Option<String>,
    error: String,
}

struct Setup {
    home: tempfile::TempDir,
    mock: Mock,
    self_signed: Mock,
    v1: String,
}

impl Setup {
    async fn new() -> Result<Self> {
        let ca = Authority::new("ca")?;
        let serving = ca.serving(&[], Validity::Current)?;
        let [v1, ..] = ca.unusual_clients("ann", Validity::Current)?;
        let mut params = rcgen::CertificateParams::new(["localhost".to_owned()])?;
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let key = rcgen::KeyPair::generate()?;
        let self_signed = Credential {
            certificate: params.self_signed(&key)?.pem(),
            key: key.serialize_pem(),
        };
        let issued = json!({
            "apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential",
            "status": {"clientCertificateData": v1.certificate, "clientKeyData": v1.key, "token": "both"},
        });
        let setup = Self {
            home: tempfile::tempdir()?,
            mock: Mock::start(&serving, &ca.certificate()).await?,
            self_signed: Mock::start(&self_signed, &ca.certificate()).await?,
            v1: v1.certificate + &v1.key,
        };
        std::fs::create_dir(setup.home.path().join(".kube"))?;
        std::os::unix::fs::symlink("/bin/sh", setup.home.path().join("sh"))?;
        for (name, text) in [
            ("empty", ""),
            ("other", OTHER),
            ("broken", "users:\n- user:\n    token: SECRET\n\tx: y\n"),
            ("token", "file\n"),
            ("plugin", PLUGIN),
            ("certificate.json", &issued.to_string()),
            ("ca", &ca.certificate()),
            ("v1", &setup.v1),
            ("self-signed", &(self_signed.certificate + &self_signed.key)),
        ] {
            setup.write(name, text)?;
        }
        Ok(setup)
    }

    fn expand(&self, text: &str) -> String {
        text.replace(
            "$REMOTE",
            "server: 'https://0.0.0.0:$PORT', tls-server-name: localhost",
        )
        .replace("$PORT", &self.mock.port.to_string())
        .replace("$SELF_SIGNED", &self.self_signed.port.to_string())
        .replace("$V1", &STANDARD.encode(&self.v1))
        .replace("$EXEC", EXEC)
    }

    fn write(&self, name: &str, text: &str) -> Result<()> {
        Ok(std::fs::write(self.home.path().join(name), self.expand(text))?)
    }

    fn command(&self, program: &Path, arguments: &str, case: &Case) -> Result<Command> {
        let Case {
            cluster,
            context,
            env,
            flags,
            ..
        } = case;
        let user = case.user.as_deref().unwrap_or("token: t");
        let config = format!(
            "current-context: c
contexts: [{{name: c, context: {{cluster: c, user: u, {context}}}}}]
clusters: [{{name: c, cluster: {{server: 'https://localhost:$PORT', certificate-authority: ../ca, {cluster}}}}}]
users: [{{name: u, user: {{{user}}}}}]"
        );
        self.write(".kube/config", &config)?;
        // kubectl's default server is the mock too.
        let env = self.expand(&format!(
            "PATH=/usr/bin:/bin KUBERNETES_MASTER=localhost:$PORT {env}"
        ));
        let mut command = Command::new(std::path::absolute(program)?);
        command
            .args(self.expand(&format!("{arguments} {flags}")).split_whitespace())
            .current_dir(&self.home)
            .env_clear()
            .env("HOME", self.home.path())
            .envs(env.split(' ').filter_map(|variable| variable.split_once('=')))
            .stdin(Stdio::null())
            .kill_on_drop(true);
        Ok(command)
    }

    /// What the program prints.
    async fn run(&self, program: &Path, arguments: &str, case: &Case) -> Result<String> {
        let output = timeout(TIMEOUT, self.command(program, arguments, case)?.output()).await??;
        Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
    }
}

fn seen(output: &str) -> Option<&str> {
    Some(output.split_once("<<")?.1.split_once(">>")?.0)
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_plugin_connects_as_kubectl_does() -> Result<()> {
    let kubectl = Binaries::build(DEFAULT_KUBERNETES_VERSION)
        .await?
        .command("kubectl");
    let plugin = own_binaries().await?.join("kubectl-drydock");
    let setup = Setup::new().await?;
    let mut failures = Vec::new();
    for case in serde_saphyr::from_str::<Vec<Case>>(include_str!("cases.yaml"))? {
        // Both begin with a namespaced request, without discovery.
        let theirs = setup.run(&kubectl, "create configmap x", &case).await?;
        let ours = setup.run(&plugin, "interceptors x", &case).await?;
        if [seen(&theirs), seen(&ours)] != [case.seen.as_deref(); 2]
            || !ours.contains(&case.error)
            || ours.contains("SECRET")
        {
            failures.push(format!("{case:?}\nkubectl: {theirs}plugin: {ours}"));
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

#[tokio::test]
async fn the_services_use_a_proxy_and_a_v1_certificate_and_print_no_secret() -> Result<()> {
    let (mut setup, binaries) = (Setup::new().await?, own_binaries().await?);
    let case = |kubeconfig: &str| Case {
        cluster: "$REMOTE".to_owned(),
        user: Some("client-certificate: ../v1, client-key: ../v1".to_owned()),
        env: "HTTPS_PROXY=http://localhost:$PORT".to_owned(),
        flags: format!("--kubeconfig={kubeconfig}"),
        ..Case::default()
    };
    for (name, arguments) in [
        ("drydock-installer", "uninstall --namespace=x"),
        (
            "drydock-node-agent",
            "--node-name=n --pod=x/a --sentinel-file=absent",
        ),
        ("drydock-controller", "--bind-address=127.0.0.1 --secure-port=0"),
        (
            "drydock-apiserver",
            "serve --bind-address=127.0.0.1 --secure-port=0 --storage-any-file-system --data-dir=data --tls-cert-file=self-signed --tls-private-key-file=self-signed",
        ),
    ] {
        let program = binaries.join(name);
        let error = setup.run(&program, arguments, &case("broken")).await?;
        ensure!(
            error.contains("at line") && !error.contains("SECRET"),
            "{name}: {error}"
        );

        let running = setup
            .command(&program, arguments, &case(".kube/config"))?
            .output();
        let is_expected = |Logged { agent, seen, .. }: &Logged| {
            agent.contains(name) && seen.starts_with("connect 0.0.0.0 mtls")
        };
        let arrived = timeout(
            TIMEOUT,
            setup.mock.log.wait_for(|log| log.iter().any(is_expected)),
        );
        tokio::select! {
            biased;
            arrived = arrived => drop(arrived.context(name)??),
            output = running => bail!("{name} ended: {output:?}"),
        }
    }
    Ok(())
}

/// Only HTTP/2 has pings, and only those reveal a dead connection that a proxy keeps open.
#[tokio::test]
async fn the_installer_and_the_node_agent_watch_nodes_over_http2() -> Result<()> {
    let (mut setup, binaries) = (Setup::new().await?, own_binaries().await?);
    let case = Case {
        flags: "--kubeconfig=.kube/config".to_owned(),
        ..Case::default()
    };
    for (name, arguments) in [
        ("drydock-installer", "run --namespace=x --health-port=0"),
        (
            "drydock-node-agent",
            "--node-name=n --pod=x/a --sentinel-file=absent",
        ),
    ] {
        let running = setup.command(&binaries.join(name), arguments, &case)?.output();
        // A watch begins with a list.
        let is_list = |call: &&Logged| call.agent.contains(name) && call.path == "/api/v1/nodes";
        let version = |log: &[Logged]| log.iter().find(is_list).map(|call| call.version);
        let arrived = timeout(TIMEOUT, setup.mock.log.wait_for(|log| version(log).is_some()));
        tokio::select! {
            biased;
            log = arrived => assert_eq!(version(&log.context(name)??), Some(http::Version::HTTP_2), "{name}"),
            output = running => bail!("{name} ended: {output:?}"),
        }
    }
    Ok(())
}
