//! Every command behind a proxy that answers in place of kube-apiserver. None may take such an answer for a result.

use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{Lifetime, Ports, Process, own_binaries};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::fixture::{Cluster, TIMEOUT};
use crate::plugin::apps::Apps;
use crate::plugin::{COMMAND_DEADLINE, Plugin};

/// Commands that change nothing, given the state that the test sets up.
const READERS: [&str; 9] = [
    "check",
    "doctor",
    "preflight proxied-0",
    "interceptors proxied-pod -n proxied",
    "status",
    "explain proxied-1",
    "report nm/proxied-held",
    "rollout status",
    "rollout retry proxied-runs proxied-2",
];
const WRITERS: [&str; 13] = [
    "drain proxied-0 --wait=false",
    "drain proxied-0 --kubectl-compatible",
    "cordon proxied-0",
    "uncordon proxied-4",
    "complete proxied-held",
    "cancel proxied-held",
    "release proxied-1 --force",
    "evict proxied-pod -n proxied",
    "rollout start proxied-0 --name proxied-new --until drained --wait=false",
    "rollout pause proxied-runs",
    "rollout resume proxied-paused",
    "rollout skip proxied-waits proxied-4",
    "rollout cancel proxied-runs",
];

/// The status line and the headers of each faulty response, and its body.
const FAULTS: [(&str, &[u8]); 13] = [
    (
        "403 Forbidden\r\nContent-Type: text/html; charset=iso-8859-1",
        b"Zugriff f\xfcr Sie gesperrt",
    ),
    ("503 Service Unavailable", b"Au\xdfer Betrieb"),
    ("401 Unauthorized", br#"{"message":"Unauthorized"}"#),
    ("404 Not Found", b"<html>No such site</html>"),
    ("302 Found\r\nLocation: /login", b""),
    (
        "200 OK\r\nContent-Type: text/html",
        b"<html>\n<body>Blocked</body>\n</html>\n",
    ),
    (
        "200 OK\r\nContent-Type: application/json",
        br#"{"error":"blocked"}"#,
    ),
    (
        "200 OK\r\nContent-Type: application/json; charset=utf-16",
        b"\xff\xfe{\0}\0",
    ),
    ("200 OK\r\nContent-Encoding: br", b"\x8b\x00\x80{}\x03"),
    ("200 OK\r\nContent-Encoding: gzip", b"\x1f\x8b\x08\0"),
    ("200 OK\r\nContent-Length: 0", b""),
    ("200 OK", br#"{"metadata":{},"items":["#),
    ("200 OK\r\nContent-Length: 999", br#"{"metadata":{},"items":[]}"#),
];

/// Which requests, by their first line, get the faulty response.
type Filter = fn(&str) -> bool;

struct Proxy {
    address: SocketAddr,
    faults: Arc<AtomicUsize>,
    task: JoinHandle<()>,
}

impl Proxy {
    async fn start(server: SocketAddr, is_faulty: Filter, (head, body): (&str, &[u8])) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (address, faults) = (listener.local_addr()?, Arc::new(AtomicUsize::new(0)));
        let response = [
            format!("HTTP/1.1 {head}\r\nConnection: close\r\n\r\n").as_bytes(),
            body,
        ]
        .concat();
        let counter = Arc::clone(&faults);
        let task = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(serve(
                    client,
                    server,
                    is_faulty,
                    response.clone(),
                    Arc::clone(&counter),
                ));
            }
        });
        Ok(Self {
            address,
            faults,
            task,
        })
    }
}

/// Serves one request, and closes the connection.
async fn serve(
    client: TcpStream,
    server: SocketAddr,
    is_faulty: Filter,
    response: Vec<u8>,
    faults: Arc<AtomicUsize>,
) -> Result<()> {
    let (mut client, mut head) = (BufReader::new(client), String::new());
    while client.read_line(&mut head).await? > 2 {}
    if is_faulty(head.lines().next().unwrap_or_default()) {
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "));
        client
            .read_exact(&mut vec![0; length.unwrap_or("0").parse()?])
            .await?;
        faults.fetch_add(1, Ordering::SeqCst);
        return Ok(client.write_all(&response).await?);
    }
    let mut server = TcpStream::connect(server).await?;
    let head = format!("{}\r\nConnection: close\r\n\r\n", head.trim_end());
    server.write_all(head.as_bytes()).await?;
    copy_bidirectional(&mut client, &mut server).await?;
    Ok(())
}

async fn set_up(cluster: &Cluster, plugin: &Plugin) -> Result<()> {
    Apps::new(
        cluster,
        "proxied",
        &["proxied-pod", "guarded", "twice", "stuck", ""],
    )
    .await?;
    for line in [
        "drain proxied-1 --name proxied-held --wait=false",
        "rollout start proxied-2 --name proxied-runs --until drained --wait=false",
        "rollout start proxied-3 --name proxied-paused --until drained --wait=false",
        "rollout pause proxied-paused",
        "cordon proxied-4",
        "rollout start proxied-4 --name proxied-waits --until drained --wait=false",
    ] {
        plugin.ok(line).await?;
    }
    for group in ["", "rollout "] {
        let help = plugin.ok(&format!("{group}--help")).await?;
        let lines = help.lines().skip_while(|line| *line != "Commands:").skip(1);
        let lines = lines
            .take_while(|line| !line.is_empty())
            .filter(|line| !line.starts_with("   "));
        let names: Vec<_> = lines.filter_map(|line| line.split_whitespace().next()).collect();
        ensure!(names.contains(&"status"), "{help}");
        for name in names.into_iter().filter(|name| !["help", "ui"].contains(name)) {
            let mut tested = READERS.iter().chain(&WRITERS);
            ensure!(
                tested.any(|line| line.starts_with(&format!("{group}{name}"))),
                "{name} is not tested"
            );
        }
    }
    Ok(())
}

/// `ui` does not exit, so its page must say that no kind could be read.
async fn page_shows_failures(mut command: tokio::process::Command) -> Result<()> {
    let mut ui = command
        .args(["ui", "--port=0"])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let mut lines = BufReader::new(ui.stdout.take().context("its output")?).lines();
    let url = timeout(TIMEOUT, lines.next_line()).await??.context("its URL")?;
    let (address, token) = url
        .trim_start_matches("http://")
        .split_once('/')
        .context("a token")?;
    eventually("the failures on the page", TIMEOUT, async || {
        let (mut stream, mut response) = (TcpStream::connect(address).await?, String::new());
        let request = format!("GET /{token}state HTTP/1.0\r\nHost: {address}\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        stream.read_to_string(&mut response).await?;
        let state: Value = serde_json::from_str(response.split_once("\r\n\r\n").context("a body")?.1)?;
        let sources = state["sources"].as_object().context("its sources")?;
        let has_failed = |source: &Value| {
            let source = source.to_string().to_lowercase();
            source.contains("failed") || source.contains("forbidden")
        };
        ensure!(sources.values().all(has_failed), "{sources:?}");
        Ok(Some(()))
    })
    .await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn no_command_succeeds_on_the_answer_of_a_proxy() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    let plugin = Plugin::with(cluster.kubectl()).await?;
    set_up(&cluster, &plugin).await?;
    // Behind kubectl proxy, the plugin's calls are plain HTTP.
    let server = Ports::reserve(1)?.take()?;
    let mut command = Command::new(&plugin.kubectl.binary);
    command
        .args(["proxy", &format!("--port={}", server.port()), "--kubeconfig"])
        .arg(&plugin.kubectl.kubeconfig);
    let folder = cluster.control_plane().folder().path();
    let mut relay = Process::spawn(command, "proxy", folder, Lifetime::WithParent)?;
    relay
        .ready(TIMEOUT, async || Ok(TcpStream::connect(server).await.is_ok()))
        .await?;

    let binary = own_binaries().await?.join("kubectl-drydock");
    let scenes: [(&str, Filter, Vec<&str>); 3] = [
        ("every call", |_| true, [&READERS[..], &WRITERS].concat()),
        (
            "Drydock's API",
            |line| line.contains("/v1alpha3"),
            READERS[4..].to_vec(),
        ),
        ("writes", |line| !line.starts_with("GET "), WRITERS.to_vec()),
    ];
    let mut wrong = Vec::new();
    for (scene, is_faulty, lines) in scenes {
        for fault in FAULTS {
            let proxy = Proxy::start(server, is_faulty, fault).await?;
            let command = || {
                let mut command = plugin.program(&binary);
                command
                    .env("KUBECONFIG", "/dev/null")
                    .arg(format!("--server=http://{}", proxy.address));
                command
            };
            for line in &lines {
                let mut command = command();
                command.args(line.split(' '));
                let output = timeout(COMMAND_DEADLINE, command.output()).await;
                let output = output.map_err(|_| anyhow::anyhow!("{line} hangs: {scene}: {}", fault.0))??;
                let [out, error] =
                    [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
                let code = fault.0.split(' ').next().filter(|code| *code != "200");
                let is_right = proxy.faults.swap(0, Ordering::SeqCst) > 0
                    && output.status.code().is_some_and(|code| (1..100).contains(&code))
                    && !out
                        .lines()
                        .chain(error.lines())
                        .any(|line| line.starts_with("No ") && !line.contains("not everything was checked"))
                    && code.is_none_or(|code| out.contains(code) || error.contains(code));
                // The history comes from kube-apiserver, and is also for users who may not read Drydock's kinds.
                let is_answered = scene == "Drydock's API"
                    && line.starts_with("report")
                    && matches!(code, Some("401" | "403"));
                if !is_right && !is_answered {
                    wrong.push(format!(
                        "{scene}: {:?}: {line}: {}\n{out}{error}",
                        fault.0, output.status
                    ));
                }
            }
            if is_faulty("GET /api/v1/nodes") {
                page_shows_failures(command()).await.context(fault.0)?;
            }
            proxy.task.abort();
        }
    }
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
    Ok(())
}
