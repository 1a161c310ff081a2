//! On every route of every listener, a caller without credentials changes nothing, and learns no object's name.
//!
//! The routes are read from the sources and from the server's OpenAPI documents, so that a new one is tested too.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use drydock_drain::webhooks::AdmissionWebhook;
use drydock_tests::calls::{Caller, MERGE_PATCH};
use drydock_tests::clients::{Protocol, RawClient, eventually};
use drydock_tests::cluster::{Part, Ports, SERVER_NAME, Webhooks};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader, copy_bidirectional, duplex};
use tokio::net::TcpStream;

use super::installer::{Installation, WEBHOOK, with_cluster};
use super::stand_in::add_name_to_certificate;
use crate::fixture::{
    Build as _, GUARD, TIMEOUT, idle_maintenance, maintenance, node, object, path, pod, repository,
    request_of, text,
};
use crate::plugin::Plugin;

/// The name of every object of this test.
const MARKER: &str = "zq7marker";
/// The files that accept connections. The test calls what each of them serves.
const LISTENERS: [&str; 4] = [
    "apiserver/src/http/listener.rs",
    "cli/src/commands/ui/server.rs",
    "controller/src/runtime/listener.rs",
    "installer/src/listener.rs",
];

/// The Rust files below a directory, each without its tests.
fn sources(directory: &Path) -> Result<Vec<(PathBuf, String)>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path
            .file_stem()
            .is_some_and(|name| name == "tests" || name == "fixtures")
        {
            continue;
        }
        if path.is_dir() {
            found.extend(sources(&path)?);
        } else if path.extension().is_some_and(|it| it == "rs") {
            let mut text = std::fs::read_to_string(&path)?;
            text.truncate(text.find("#[cfg(test)]\nmod tests {").unwrap_or(text.len()));
            found.push((path, text));
        }
    }
    Ok(found)
}

/// Every string in the sources that could be the path of a route.
fn paths_in(directory: &str) -> Result<BTreeSet<String>> {
    let is_path = |it: &&str| {
        it.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"/-._".contains(&byte))
            && !["metadata", "spec", "status"]
                .iter()
                .any(|pointer| it.starts_with(pointer))
    };
    let mut paths = BTreeSet::from(["/".to_owned()]);
    for (_, text) in sources(&repository()?.join(directory))? {
        let strings = text
            .split("\"/")
            .skip(1)
            .filter_map(|rest| rest.split('"').next());
        paths.extend(strings.filter(is_path).map(|path| format!("/{path}")));
    }
    Ok(paths)
}

#[test]
fn every_listener_is_known() -> Result<()> {
    let (root, mut found) = (repository()?, Vec::new());
    for program in [
        "apiserver",
        "cli",
        "connect",
        "controller",
        "installer",
        "node-agent",
        "standalone",
        "storage",
    ] {
        let mut files = sources(&root.join(program).join("src"))?;
        // The KMS plugin is for tests.
        files.retain(|(path, text)| {
            (text.contains(".accept()") || text.contains(".poll_accept(")) && !path.ends_with("kms/plugin.rs")
        });
        found.extend(files.into_iter().map(|(path, _)| path));
    }
    found.sort();
    assert_eq!(found, LISTENERS.map(|file| root.join(file)));
    Ok(())
}

/// A caller of a plain HTTP port on loopback.
fn plain(port: u16) -> Result<Caller> {
    let caller = Caller::in_memory(move || {
        let (near, mut far) = duplex(1 << 16);
        tokio::spawn(async move {
            let mut socket = TcpStream::connect(("127.0.0.1", port)).await?;
            copy_bidirectional(&mut far, &mut socket).await
        });
        near
    });
    caller.with_header("host", "localhost")
}

/// Sends each method to each path.
async fn learns_nothing(caller: &Caller, paths: &BTreeSet<String>, body: &Value) -> Result<()> {
    let methods = [
        Method::GET,
        Method::POST,
        Method::PUT,
        Method::PATCH,
        Method::DELETE,
    ];
    let calls = paths
        .iter()
        .flat_map(|path| methods.iter().map(move |method| (method, path)));
    let answers = stream::iter(calls).map(async |(method, path)| {
        let media_type = if method == Method::PATCH {
            MERGE_PATCH
        } else {
            "application/json"
        };
        let body = if method == Method::GET {
            String::new()
        } else {
            body.to_string()
        };
        let response = caller.call(method.clone(), path, media_type, body).await?;
        let (status, text) = (response.status, response.text());
        let is_quiet = if path.contains(MARKER) {
            [401, 403, 503].contains(&status)
        } else {
            !text.contains(MARKER)
        };
        ensure!(is_quiet, "{method} {path}: {status} {text}");
        ensure!(
            !path.starts_with("/admit/") || status == 403,
            "{method} {path}: {status}"
        );
        Ok(())
    });
    answers.buffer_unordered(4).try_collect().await
}

/// What a stranger must not change.
async fn state(cluster: &Installation<'_>) -> Result<Vec<Value>> {
    let mut state = Vec::new();
    for kind in [
        "Pod",
        "EvictionRequest",
        "EvictionHook",
        "EvictionInterceptor",
        "NodeMaintenance",
        "NodeRollout",
    ] {
        for object in cluster.list(&path(kind, "", "")).await? {
            let metadata = &object["metadata"];
            state.push(json!([
                kind,
                metadata["name"],
                metadata["deletionTimestamp"],
                object["spec"]
            ]));
        }
    }
    Ok(state)
}

/// The paths that the server lists, and those of its OpenAPI documents for the objects of this test.
async fn api_paths(admin: &Caller) -> Result<BTreeSet<String>> {
    let mut paths: BTreeSet<String> =
        serde_json::from_value(admin.get("/").await?.expect(200)?["paths"].take())?;
    let document = admin.get("/openapi/v2").await?.expect(200)?;
    let templates = document["paths"].as_object().context("paths")?.keys();
    paths.extend(templates.map(|path| path.replace("{namespace}", MARKER).replace("{name}", MARKER)));
    ensure!(
        paths
            .iter()
            .any(|path| path.ends_with(&format!("/evictionhooks/{MARKER}")))
    );
    Ok(paths)
}

async fn web_page(cluster: &Installation<'_>) -> Result<()> {
    let plugin = Plugin::with(cluster.drydock.control_plane().admin()).await?;
    // Not through kubectl, so that dropping the child ends the listener.
    let mut command = plugin.program(
        &drydock_tests::cluster::own_binaries()
            .await?
            .join("kubectl-drydock"),
    );
    let mut child = command
        .args(["ui", "--port=0"])
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut lines = BufReader::new(child.stdout.take().context("its output")?).lines();
    let line = tokio::time::timeout(TIMEOUT, lines.next_line())
        .await??
        .context("its URL")?;
    let address = line
        .split("http://")
        .nth(1)
        .and_then(|rest| rest.split('/').next());
    let address: SocketAddr = address.context(line.clone())?.parse()?;
    // One check of the token precedes all its routes.
    let paths = [
        "/state".to_owned(),
        "/wrong/state".to_owned(),
        format!("/wrong/node/{MARKER}"),
    ];
    learns_nothing(&plain(address.port())?, &paths.into(), &json!({})).await
}

#[tokio::test]
async fn no_route_changes_or_names_anything() -> Result<()> {
    with_cluster(async |cluster| {
        let (drydock, plane) = (&cluster.drydock, cluster.drydock.control_plane());
        Webhooks::register(drydock).await?;
        drydock.stop_part(Part::Controller).await?;
        drydock.start_part_with(Part::Controller, &Webhooks::FLAGS).await?;
        cluster.set_server_ready(true).await?;
        add_name_to_certificate(cluster).await?;
        let stand_in = Ports::reserve(1)?.take()?;
        let installer = cluster.run(&format!("--bridge --certificates=external --stand-in-port={}", stand_in.port()))?;
        let secret = |it: &Value| text(&it["webhooks"][0]["clientConfig"]["service"]["path"]);
        let secret = secret(&cluster.until(WEBHOOK, |it| secret(it).is_ok()).await?)?;

        let scope = cluster.scope(MARKER).await?;
        scope.add_node(node(MARKER)).await?;
        let guarded = scope.run(pod(MARKER).intercepted_by(GUARD)).await?;
        scope.set_unschedulable(MARKER, true).await?;
        scope.create(idle_maintenance(MARKER, MARKER)).await?;
        let hook = json!({"podSelector": {"matchLabels": {"app": "none"}}, "timeoutSeconds": 1, "wait": {}});
        scope.create(object("EvictionHook", MARKER).spec(hook)).await?;
        let review = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": {
            "uid": "forged", "resource": {"resource": "pods"}, "subResource": "eviction", "operation": "CREATE",
            "namespace": MARKER, "name": MARKER, "userInfo": {"username": "admin"},
        }});
        let before = state(cluster).await?;

        let controller = Caller::new(drydock.controller_client(None, Protocol::Http2)?);
        let mut paths = paths_in("controller/src")?;
        paths.extend(AdmissionWebhook::ALL.iter().flat_map(|one| [one.route.to_owned(), one.path(1)]));
        paths.extend([format!("{secret}0"), format!("{secret}/")]);
        ensure!(paths.contains("/descheduling/nominations") && paths.contains("/metrics"));
        learns_nothing(&controller, &paths, &review).await?;

        let admin = Caller::new(drydock.raw_client(Some(&plane.pki().admin), Protocol::Http2)?);
        let mut paths = api_paths(&admin).await?;
        paths.extend(paths_in("installer/src")?);
        let drain = maintenance("strange", &[MARKER]);
        let authority = plane.pki().drydock.certificate();
        let stand_in = Caller::new(RawClient::new(stand_in, SERVER_NAME, &authority, None, Protocol::Http1)?);
        eventually("the stand-in", TIMEOUT, async || stand_in.get("/").await.map(Some)).await?;
        learns_nothing(&stand_in, &paths, &drain).await?;
        paths.extend(paths_in("apiserver/src")?);
        learns_nothing(&Caller::new(drydock.raw_client(None, Protocol::Http2)?), &paths, &drain).await?;
        learns_nothing(&plain(installer.port)?, &paths_in("installer/src")?, &drain).await?;
        web_page(cluster).await?;
        assert_eq!(state(cluster).await?, before);

        // With the secret, the same review has an effect.
        eventually("the request", TIMEOUT, async || {
            controller.post(&secret, &review).await?.expect(200)?;
            scope.get(&request_of(&guarded)).await.map(Some)
        })
        .await?;
        installer.stop().await
    })
    .await
}
