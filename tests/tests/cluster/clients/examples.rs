//! The interceptors of `examples/` under the permissions of the guide, and the SDK's requester under its shipped role.

use std::assert_matches;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use drydock_client::Error;
use drydock_client::evictionrequest::EvictionRequest;
use drydock_client::interceptor::{self, End};
use drydock_client::requester::{Outcome, Requester};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{Lifetime, Process, own_binaries};
use drydock_tests::manual;
use futures_util::future::try_join_all;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, Patch, PatchParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Client, Config, ResourceExt as _};
use serde_json::json;
use tokio::time::timeout;

use crate::fixture::{Build as _, Cluster, TIMEOUT, go_client, is_blocked_by, page, path, pod, repository};
use crate::plugin::Plugin;

const GUIDE: &str = "docs/guides/write-an-interceptor.md";
const NAME: &str = "backup.example.com";

/// A namespace with the account of the guide, and one of a requester.
pub(super) struct Accounts<'a> {
    cluster: &'a Cluster,
    namespace: String,
    pods: Api<Pod>,
    requests: Api<EvictionRequest>,
}

impl<'a> Accounts<'a> {
    async fn new(cluster: &'a Cluster, name: &str) -> Result<Self> {
        let (namespace, kubectl) = (cluster.namespace(name).await?, cluster.kubectl());
        let permissions = manual::block(GUIDE, "permissions")?;
        kubectl
            .apply(
                &permissions
                    .replace("accounts", name)
                    .replace("intercept-as-backup", name),
            )
            .await?;
        let bind = format!(
            "create rolebinding requester -n {name} --clusterrole=drydock-requester --serviceaccount={name}:default"
        );
        kubectl.ok(&bind.split(' ').collect::<Vec<_>>()).await?;
        // Drydock caches denials, so nothing is tried before the bindings are in effect.
        for (account, action) in [
            ("default", "delete pods".to_owned()),
            ("backup", format!("intercept ei/{NAME}")),
        ] {
            let ask = format!("auth can-i {action} -n {name} --as=system:serviceaccount:{name}:{account}");
            let arguments = ask.split(' ').collect::<Vec<_>>();
            eventually(&ask, TIMEOUT, async || kubectl.ok(&arguments).await.map(Some)).await?;
        }
        Self::of(cluster, &namespace).await
    }

    /// The accounts that a namespace has.
    pub(super) async fn of(cluster: &'a Cluster, name: &str) -> Result<Self> {
        let admin = cluster.control_plane().client().await?;
        Ok(Self {
            cluster,
            namespace: name.to_owned(),
            pods: Api::namespaced(admin.clone(), name),
            requests: Api::namespaced(admin, name),
        })
    }

    pub(super) async fn kubeconfig(&self, account: &str) -> Result<PathBuf> {
        let namespace = &self.namespace;
        let token = self
            .cluster
            .kubectl()
            .ok(&["create", "token", account, "-n", namespace])
            .await?;
        self.cluster
            .control_plane()
            .kubeconfig_with_token(&format!("{namespace}-{account}"), token.trim())
    }

    pub(super) async fn client(&self, account: &str) -> Result<Client> {
        let kubeconfig = Kubeconfig::read_from(self.kubeconfig(account).await?)?;
        let mut config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
        config.proxy_url = None;
        Ok(Client::try_from(config)?)
    }

    /// Creates a pod that names the interceptor, or changes the state of its backup.
    async fn pod(&self, name: &str, backup: &str) -> Result<Pod> {
        let pod = pod(name)
            .unscheduled()
            .intercepted_by(NAME)
            .annotation("example.com/backup", backup);
        Ok(self
            .pods
            .patch(name, &PatchParams::apply("test"), &Patch::Apply(pod))
            .await?)
    }

    async fn reports(&self, request: &EvictionRequest, message: &str) -> Result<()> {
        eventually(message, TIMEOUT, async || {
            let status = self
                .requests
                .get(&request.name_any())
                .await?
                .status
                .unwrap_or_default();
            let entry = status.interceptors.first().context("no interceptors")?;
            ensure!(
                entry.message == message && entry.heartbeat_time.is_some(),
                "{status:?}"
            );
            Ok(Some(()))
        })
        .await
    }
}

async fn outcome(requester: &Requester, request: &EvictionRequest) -> Result<Outcome> {
    Ok(timeout(TIMEOUT, requester.wait(request)).await??)
}

async fn exercise(cluster: &Cluster, language: &str, command_line: &[PathBuf]) -> Result<()> {
    let accounts = Accounts::new(cluster, &format!("example-{language}")).await?;
    let kubeconfig = accounts.kubeconfig("backup").await?;
    let (program, arguments) = command_line.split_first().context("a program")?;
    let start = || {
        let mut command = Command::new(program);
        command
            .args(arguments)
            .arg(&accounts.namespace)
            .env("KUBECONFIG", &kubeconfig);
        let logs = cluster.control_plane().folder().path();
        Process::spawn(command, &accounts.namespace, logs, Lifetime::WithParent)
    };
    let process = start()?;
    let requester = Requester::new(accounts.client("default").await?, "test.example.com");
    let resumed = requester
        .request(&accounts.pod("resumed", "running").await?)
        .await?;
    let canceled = requester
        .request(&accounts.pod("canceled", "running").await?)
        .await?;
    for request in [&resumed, &canceled] {
        accounts.reports(request, "Waiting for the backup.").await?;
    }

    requester.withdraw(&canceled).await?;
    let ended = outcome(&requester, &canceled).await?;
    ensure!(
        matches!(&ended, Outcome::Canceled { reason, .. } if reason == "NoRequesters"),
        "{ended:?}"
    );
    let again = requester
        .request(&accounts.pod("canceled", "done").await?)
        .await?;
    ensure!(again.name_any() == canceled.name_any() && again.uid() != canceled.uid());
    ensure!(outcome(&requester, &again).await? == Outcome::Evicted);

    // Kills it.
    drop(process);
    ensure!(
        accounts.pod("resumed", "done").await?.uid() == resumed.metadata.name,
        "evicted before its backup"
    );
    let _process = start()?;
    ensure!(outcome(&requester, &resumed).await? == Outcome::Evicted);
    accounts.reports(&resumed, "The backup is done.").await
}

#[tokio::test]
async fn each_example_delays_evictions_through_a_cancellation_and_a_crash() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let mut build = tokio::process::Command::new(repository()?.join("tests/clients/python/build.sh"));
    let built = build.stderr(Stdio::inherit()).output().await?;
    ensure!(
        built.status.success(),
        "the Python environment could not be built"
    );
    let python = PathBuf::from(String::from_utf8(built.stdout)?.trim_end());
    let examples = [
        ("rust", vec![own_binaries().await?.join("backup-interceptor")]),
        (
            "go",
            vec![go_client("example").await?.as_std().get_program().into()],
        ),
        (
            "python",
            vec![python, repository()?.join("examples/python/interceptor.py")],
        ),
    ];
    try_join_all(examples.iter().map(async |(language, command_line)| {
        Box::pin(exercise(&cluster, language, command_line))
            .await
            .context(*language)
    }))
    .await?;
    Ok(())
}

#[tokio::test]
async fn requesters_share_a_request_and_cannot_withdraw_while_that_is_forbidden() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let accounts = Accounts::new(&cluster, "sdk-requesters").await?;
    let client = accounts.client("default").await?;
    let [first, second, invalid] =
        ["a.example.com", "example.com/b", "c"].map(|name| Requester::new(client.clone(), name));
    let pod = accounts.pod("shared", "running").await?;
    assert_matches!(first.request(&Pod::default()).await, Err(Error::Missing(_)));
    assert_eq!(invalid.request(&pod).await.unwrap_err().code(), Some(422));
    first.request(&pod).await?;
    let request = second.request(&pod).await?;
    assert_eq!(request.spec.requesters.len(), 2);

    let (sender, mut turns) = tokio::sync::mpsc::channel(1);
    let requests = Api::namespaced(accounts.client("backup").await?, &accounts.namespace);
    tokio::spawn(interceptor::run(requests, NAME, move |turn| {
        sender.try_send(turn).ok();
        std::future::pending()
    }));
    let turn = timeout(TIMEOUT, turns.recv()).await?.context("a turn")?;
    first.withdraw(&request).await?;
    timeout(TIMEOUT, turn.forbid_cancellation()).await??;
    assert_eq!(
        json!(turn.request().spec.requesters),
        json!([{ "name": "example.com/b" }])
    );
    let rejection = second.withdraw(&request).await.unwrap_err().to_string();
    assert!(rejection.contains("is Forbid"), "{rejection}");
    timeout(TIMEOUT, turn.allow_cancellation()).await??;
    second.withdraw(&request).await?;
    assert_eq!(timeout(TIMEOUT, turn.ended()).await?, End::Canceled);
    outcome(&second, &request).await?;

    let name = request.name_any();
    let set_finalizers = async |finalizers: &[&str]| {
        let patch = Patch::Merge(json!({ "metadata": { "finalizers": finalizers } }));
        accounts
            .requests
            .patch(&name, &PatchParams::default(), &patch)
            .await
    };
    set_finalizers(&["example.com/audit"]).await?;
    let obstacle = first.request(&pod).await.unwrap_err().to_string();
    assert!(obstacle.contains("example.com/audit"), "{obstacle}");
    set_finalizers(&[]).await?;
    let (one, other) = tokio::try_join!(first.request(&pod), second.request(&pod))?;
    assert_eq!(one.uid(), other.uid());
    accounts.requests.delete(&name, &DeleteParams::default()).await?;
    assert_eq!(outcome(&first, &one).await?, Outcome::Deleted);
    Ok(first.withdraw(&one).await?)
}

#[tokio::test]
async fn explain_shows_the_reason_that_an_interceptor_has_chosen() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let accounts = Accounts::new(&cluster, "sdk-reason").await?;
    let requests = Api::namespaced(accounts.client("backup").await?, &accounts.namespace);
    tokio::spawn(interceptor::run(requests, NAME, |turn| {
        turn.blocked("NoShardTarget", "No node has room.");
        std::future::pending()
    }));
    let pod = accounts.pod("shard", "running").await?;
    let requester = Requester::new(accounts.client("default").await?, "test.example.com");
    let request = path(
        "EvictionRequest",
        &accounts.namespace,
        &requester.request(&pod).await?.name_any(),
    );
    cluster
        .until(&request, |it| is_blocked_by(it, "NoShardTarget"))
        .await?;
    cluster.event("shard", "EvictionBlocked").await?;
    let output = Plugin::new(&cluster)
        .await?
        .command("explain shard -n sdk-reason")
        .output()
        .await?;
    let printed = String::from_utf8(output.stdout)?;
    ensure!(
        printed.contains("NoShardTarget") && printed.contains("No node has room."),
        "{printed}"
    );

    // Java's client reads every number of a custom object as a float, and sends it back as one.
    eventually("the replacement to be accepted", TIMEOUT, async || {
        let mut read = cluster.get(&request).await?;
        read["metadata"]["generation"] = json!(read["metadata"]["generation"].as_f64());
        cluster.caller.put(&request, &read).await?.expect(200).map(Some)
    })
    .await
    .map(drop)
}

#[test]
fn the_guide_quotes_the_rust_example() -> Result<()> {
    ensure!(page("examples/rust/src/main.rs")?.ends_with(&manual::block(GUIDE, "program")?));
    Ok(())
}
