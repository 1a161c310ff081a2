//! `kubectl drydock` against kubectl itself: the same scene and flags leave the same pods, nodes, lines and exit codes.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::fixture::Cluster;
use crate::plugin::apps::Apps;
use crate::plugin::{NODE_ADMIN, Plugin};

/// The pods of each node (see [`Apps::new`]), and command lines with their exit codes. `@` is the name of the pool.
type Case = (&'static [&'static str], &'static [(&'static str, i32)]);

const CASES: &[Case] = &[
    (
        &["guarded", ""],
        &[
            (
                "drain -l pool=@ --timeout=1s --pod-selector=app=guarded --dry-run=server",
                1,
            ),
            ("drain @-0 --timeout=1s --ignore-daemonsets", 1),
            ("drain @-0 --disable-eviction --pod-selector=app!=guarded", 0),
            ("drain -l pool=@ --disable-eviction", 0),
        ],
    ),
    (
        &["web daemon bare scratch mirror finished"],
        &[
            (
                "drain @-0 --force --ignore-daemonsets --delete-emptydir-data --dry-run=client",
                0,
            ),
            (
                "drain @-0 --force --ignore-daemonsets --delete-emptydir-data --dry-run=server",
                0,
            ),
            ("drain @-0 --force=false --dry-run=client", 1),
            ("drain @-0 --force --delete-emptydir-data", 1),
            ("drain @-0 --ignore-daemonsets --delete-emptydir-data", 1),
            ("drain @-0 --ignore-daemonsets=true --force", 1),
            (
                "drain --force node/@-0 --ignore-daemonsets --delete-emptydir-data --grace-period 5 --chunk-size=2",
                0,
            ),
        ],
    ),
    (
        &["bare", "managed"],
        &[
            ("drain @-0 @-1 --grace-period -1", 1),
            ("uncordon -l pool=@", 0),
            ("drain @-1 @-0 --force", 0),
        ],
    ),
    (
        &["web managed bare"],
        &[
            ("drain @-0 --pod-selector 'app notin (managed,bare)'", 0),
            ("drain @-0 --pod-selector app=managed", 0),
        ],
    ),
    (
        &["stuck managed"],
        &[("drain @-0 --skip-wait-for-delete-timeout=1", 0)],
    ),
    (&["twice managed"], &[("drain @-0 --force", 1)]),
    (&["pinned"], &[("drain @-0 --force", 0)]),
    (
        &["managed", ""],
        &[
            ("drain @-0 nowhere --force", 1),
            ("drain @-0 -l pool=@ --force", 1),
            ("drain @-0 --pod-selector 'a b'", 1),
            ("drain -l pool=@-typo --force", 0),
            ("cordon @-0 --dry-run=server", 0),
            ("cordon @-0", 0),
            ("cordon -l pool=@", 0),
            ("uncordon @-1 --dry-run=client", 0),
            ("uncordon @-1", 0),
            ("uncordon @-1", 0),
        ],
    ),
];

/// What a script can observe.
#[derive(Debug, PartialEq)]
struct Outcome {
    node_lines: Vec<String>,
    /// Pods are evicted concurrently.
    other_lines: BTreeSet<String>,
    pods: Vec<String>,
    cordoned: Vec<bool>,
}

async fn run(plugin: &Plugin, pool: &Apps, line: &str, code: i32) -> Result<Outcome> {
    let (out, error) = plugin.kubectl_ends(&pool.expand(line), code).await?;
    let (out, error) = (pool.anonymous(&out), pool.anonymous(&error));
    // kubectl 1.32 repeats these words in one message.
    let error = error.replace("cannot delete cannot delete", "cannot delete");
    let messages = error.lines().flat_map(|line| line.split("; "));
    let messages = messages.map(|line| line.trim_start_matches("Warning: ").trim_start_matches("error: "));
    let starts = [
        "cannot delete",
        "ignoring",
        "deleting",
        "There are pending nodes",
        " @",
    ];
    let messages = messages.filter(|line| starts.iter().any(|start| line.starts_with(start)));
    Ok(Outcome {
        node_lines: out
            .lines()
            .filter(|line| line.starts_with("node/"))
            .map(str::to_owned)
            .collect(),
        other_lines: out.lines().chain(messages).map(str::to_owned).collect(),
        pods: pool.survivors().await?,
        cordoned: pool.cordoned().await?,
    })
}

async fn compare(cluster: &Cluster, plugin: &Plugin, number: usize, (nodes, lines): Case) -> Result<()> {
    let names = [format!("theirs{number}"), format!("ours{number}")];
    let (theirs, ours) = tokio::try_join!(
        Apps::new(cluster, &names[0], nodes),
        Apps::new(cluster, &names[1], nodes)
    )?;
    for (line, code) in lines {
        let escalates = ["--grace-period 5", "--disable-eviction", "--skip-wait"]
            .iter()
            .any(|flag| line.contains(flag));
        let user = if escalates {
            format!("--as={NODE_ADMIN}")
        } else {
            String::new()
        };
        let with_plugin = format!("drydock {line} {user}");
        let (expected, actual) = tokio::try_join!(
            run(plugin, &theirs, line, *code),
            run(plugin, &ours, &with_plugin, *code)
        )?;
        ensure!(
            expected == actual,
            "{line}\nkubectl: {expected:#?}\nplugin: {actual:#?}"
        );
        let active = ours.active_maintenances().await?;
        ensure!(
            *code == 0 || !active.contains(&ours.expand("kubectl-drain-@-0")),
            "{line} failed and goes on"
        );
    }
    plugin.kubectl_ends(&ours.expand("uncordon -l pool=@"), 0).await?;
    ours.returns_to_service().await?;
    tokio::try_join!(theirs.remove(), ours.remove()).map(drop)
}

#[tokio::test]
async fn the_plugin_does_what_kubectl_does() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let plugin = Plugin::new(&cluster).await?;
    let cases = stream::iter(CASES.iter().enumerate());
    cases
        .map(|(number, case)| compare(&cluster, &plugin, number, *case))
        .buffer_unordered(4)
        .try_collect()
        .await
}

#[tokio::test]
async fn every_flag_in_the_help_of_kubectl_is_accepted_with_its_default() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let plugin = Plugin::new(&cluster).await?;
    let global = cluster.kubectl().ok(&["options"]).await?;
    for (command, own_flags) in [("drain", 11), ("cordon", 2), ("uncordon", 2)] {
        let help = cluster.kubectl().ok(&[command, "--help"]).await? + &global;
        let flags = help.lines().filter(|line| line.starts_with("    -"));
        let flags: Option<Vec<&str>> = flags
            .map(|line| line.get(line.find("--")?..)?.strip_suffix(':'))
            .collect();
        let flags = flags.context(help.clone())?;
        ensure!(flags.len() > 25 + own_flags, "{help}");
        let flags = flags
            .join(" ")
            // kubectl itself rejects this default.
            .replace("--kuberc=''", "--kuberc=/dev/null")
            .replace("--selector=''", "--selector=matches=nothing")
            .replace("--as=''", &format!("--as={NODE_ADMIN}"));
        plugin
            .ok(&format!("{command} {}", flags.replace("=[]", "=a=b")))
            .await?;
    }
    Ok(())
}
