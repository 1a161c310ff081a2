//! The commands of `docs/operations/etcd.md`: moving to etcd and back, and restoring a backup.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_client::nodemaintenance::RESTORED_ANNOTATION;
use drydock_tests::calls::Watch;
use drydock_tests::clients::Protocol;
use drydock_tests::cluster::{Etcd, own_binaries};
use drydock_tests::conformance::{Endpoint, version};
use drydock_tests::standalone::Standalone;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_mins(1);

fn block(label: &str) -> Result<String> {
    drydock_tests::manual::block("docs/operations/etcd.md", label)
}

/// Runs a block as an operator at the machine of a member, and returns its output.
async fn run(
    block: &str,
    members: &Etcd,
    member: usize,
    folder: &Path,
    more: &[(&str, &Path)],
) -> Result<String> {
    let mut path = std::ffi::OsString::from(own_binaries().await?);
    path.push(":");
    path.push(members.binaries());
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap_or_default());
    let output = Command::new("bash")
        .args(["-euo", "pipefail", "-c", block])
        .current_dir(folder)
        .env("PATH", path)
        .env("DRYDOCK_STORAGE_ANY_FILE_SYSTEM", "true")
        .envs(members.environment(member)?)
        .envs(more.iter().copied())
        .kill_on_drop(true)
        .output();
    let output = timeout(PATIENCE, output)
        .await
        .context("the commands do not end")??;
    ensure!(
        output.status.success(),
        "{block}\n{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?)
}

/// All maintenances by name, without their revisions, and the revision of the list.
async fn objects(endpoint: &Endpoint) -> Result<(BTreeMap<String, Value>, u64)> {
    let mut list = endpoint.caller.get(&endpoint.maintenances()).await?.expect(200)?;
    let revision = version(&list)?;
    let items = list["items"].as_array_mut().context("items")?;
    let mut objects = BTreeMap::new();
    for item in items {
        ensure!(version(item)? <= revision, "{item} is newer than its list");
        let metadata = item["metadata"].as_object_mut().context("metadata")?;
        metadata.remove("resourceVersion");
        let name = metadata["name"].as_str().context("a name")?.to_owned();
        objects.insert(name, item.clone());
    }
    Ok((objects, revision))
}

/// Revisions are above all that clients knew, and a watch from one of these is told to list again.
async fn is_above(endpoint: &Endpoint, known: u64) -> Result<()> {
    let list = endpoint.caller.get(&endpoint.maintenances()).await?.expect(200)?;
    for item in list["items"].as_array().context("items")?.iter().chain([&list]) {
        ensure!(version(item)? > 0, "{item}");
    }
    ensure!(version(&list)? > known, "the list is at {}", version(&list)?);
    watch_is_expired(endpoint, known).await?;
    let created = endpoint.create(&format!("after-{known}")).await?;
    ensure!(version(&created)? > known, "{created}");
    Ok(())
}

async fn watch_is_expired(endpoint: &Endpoint, known: u64) -> Result<()> {
    let expired = |status: &Value| status["code"] == 410;
    let path = format!("{}?watch=true&resourceVersion={known}", endpoint.maintenances());
    let watch: Result<Watch> = endpoint.caller.watch(&path).await;
    match watch {
        Ok(mut watch) => {
            let event = timeout(PATIENCE, watch.next()).await??.context("an event")?;
            ensure!(event["type"] == "ERROR" && expired(&event["object"]), "{event}");
        }
        Err(error) => ensure!(error.to_string().contains("410"), "{error:#}"),
    }
    Ok(())
}

/// The revision and the continue token of a list's first page.
async fn first_page(endpoint: &Endpoint) -> Result<(u64, String)> {
    let path = format!("{}?limit=1", endpoint.maintenances());
    let page = endpoint.caller.get(&path).await?.expect(200)?;
    let token = page["metadata"]["continue"].as_str().context("a token")?;
    Ok((version(&page)?, token.to_owned()))
}

async fn page_is_expired(endpoint: &Endpoint, (known, token): &(u64, String)) -> Result<()> {
    for query in [
        format!("resourceVersion={known}&resourceVersionMatch=Exact"),
        format!("limit=1&continue={token}"),
    ] {
        let path = format!("{}?{query}", endpoint.maintenances());
        endpoint.caller.get(&path).await?.expect(410)?;
    }
    watch_is_expired(endpoint, *known).await
}

fn endpoint(server: &Standalone) -> Result<Endpoint> {
    Ok(Endpoint::in_default(server.caller(Protocol::Http2)?))
}

async fn stop(server: &Standalone) -> Result<()> {
    let status = server.stop().await?.context("it runs")?;
    ensure!(status.success(), "{status}");
    Ok(())
}

async fn on_etcd(members: &Etcd) -> Result<Standalone> {
    let flags = members.server_flags();
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    Standalone::start_with(&flags).await
}

/// A stopped server with an active maintenance and some idle ones, its maintenances, and its revision.
async fn source() -> Result<(Standalone, BTreeMap<String, Value>, u64)> {
    let source = Standalone::start().await?;
    let at_source = endpoint(&source)?;
    for number in 0..20 {
        at_source.create(&format!("moved-{number}")).await?;
    }
    let drain = json!({ "spec": { "stage": "Drain" } });
    at_source.merge("moved-3", &drain).await?.expect(200)?;
    let (expected, newest) = objects(&at_source).await?;
    stop(&source).await?;
    Ok((source, expected, newest))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_into_a_new_etcd_continues_above_the_revisions_of_its_source() -> Result<()> {
    let import = block("import")?;
    let folder = tempfile::tempdir()?;
    let members = Etcd::start(1, &[Etcd::NO_FSYNC]).await?;
    let (source, expected, newest) = source().await?;
    let (data, file) = (source.data(), folder.path().join("all.export"));
    let paths = [("DATA_DIR", data.as_path()), ("EXPORT", &file)];
    let export = r#"drydock-apiserver storage export --data-dir "$DATA_DIR" --to "$EXPORT""#;
    run(export, &members, 0, folder.path(), &paths).await?;
    run(&import, &members, 0, folder.path(), &paths).await?;
    let moved = on_etcd(&members).await?;
    let (found, _) = objects(&endpoint(&moved)?).await?;
    ensure!(found == expected, "{found:?} instead of {expected:?}");
    is_above(&endpoint(&moved)?, newest).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_that_fails_marks_nothing_and_one_that_succeeds_marks_only_the_old_store() -> Result<()> {
    let migrate = drydock_tests::manual::block("docs/operations/etcd.md", "by-hand")?;
    let folder = tempfile::tempdir()?;
    let members = Etcd::start(1, &[Etcd::NO_FSYNC]).await?;
    let (source, expected, _) = source().await?;
    let run_on = async |script: &str, data: &Path| {
        run(script, &members, 0, folder.path(), &[("DATA_DIR", data)]).await
    };
    let (data, missing) = (source.data(), folder.path().join("missing"));
    let refused = async |script: &str, data: &Path, cause: &str| {
        let outcome = format!("{:?}", run_on(script, data).await);
        ensure!(outcome.starts_with("Err") && outcome.contains(cause), "{outcome}");
        Ok(())
    };
    refused(&migrate, &missing, "missing").await?;
    refused(&migrate, folder.path(), "there is no store").await?;
    // etcd accepts the connection, and rejects the first write.
    let full = Etcd::start(1, &[Etcd::NO_FSYNC, "--quota-backend-bytes=1"]).await?;
    let outcome = run(&migrate, &full, 0, folder.path(), &[("DATA_DIR", &data)]).await;
    ensure!(format!("{outcome:?}").contains("step: check"), "{outcome:?}");
    ensure!(!data.join("migration.export").exists());

    run_on(&migrate, &data).await?;
    for data in [&data, &missing] {
        let again = run_on(&migrate, data).await?;
        ensure!(again.contains("alreadyMigrated"), "{again}");
    }
    let moved = on_etcd(&members).await?;
    let (found, _) = objects(&endpoint(&moved)?).await?;
    ensure!(found == expected, "{found:?} instead of {expected:?}");

    source.start_again().await?;
    let old = endpoint(&source)?;
    let drain = old.read("moved-3").await?;
    ensure!(
        drain["metadata"]["annotations"][RESTORED_ANNOTATION].is_string(),
        "{drain}"
    );
    // Now etcd has the old orders.
    old.caller.delete(&old.path("moved-3")).await?.expect(200)?;
    stop(&source).await?;
    refused(&migrate, &data, "has served since").await
}

/// The second migration follows a removed store, whose states etcd still has under the same revisions.
#[tokio::test(flavor = "multi_thread")]
async fn a_migration_needs_only_the_documented_role_and_expires_old_versions_without_compacting() -> Result<()>
{
    let migrate = drydock_tests::manual::block("docs/operations/etcd.md", "by-hand")?;
    let members = Etcd::start(1, &[Etcd::NO_FSYNC, "--bcrypt-cost=4"]).await?;
    let (source, ..) = source().await?;
    source.start_again().await?;
    let mut pages = vec![first_page(&endpoint(&source)?).await?];
    stop(&source).await?;
    let data = source.data();
    let shell = async |script: &str| run(script, &members, 0, &data, &[("DATA_DIR", &data)]).await;
    shell("etcdctl put /other first; etcdctl put /other second").await?;
    shell(&block("roles")?).await?;
    shell("etcdctl user add root:secret; etcdctl auth enable").await?;
    ensure!(shell("etcdctl get /other").await.is_err());
    for _ in 0..2 {
        shell(&migrate).await?;
        ensure!(shell(&migrate).await?.contains("alreadyMigrated"));
        let servers = [on_etcd(&members).await?, on_etcd(&members).await?];
        let (first, token) = first_page(&endpoint(&servers[0])?).await?;
        endpoint(&servers[0])?.create("later").await?;
        servers[1].kill();
        servers[1].start_again().await?;
        for server in &servers {
            let replica = endpoint(server)?;
            for page in &pages {
                page_is_expired(&replica, page).await?;
            }
            let path = format!("{}?continue={token}", replica.maintenances());
            let rest = replica.caller.get(&path).await?.expect(200)?;
            ensure!(rest["items"].as_array().map(Vec::len) == Some(19), "{rest}");
            server.kill();
        }
        pages.push((first, token));
        shell(&block("failed-import")?).await?;
    }
    let history = shell("etcdctl --user=root:secret get /other --rev=2 --print-value-only").await?;
    ensure!(history == "first\n", "{history}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_move_to_etcd_and_back_as_the_page_says() -> Result<()> {
    let migrate = drydock_tests::manual::block("docs/operations/etcd.md", "by-hand")?;
    let back = block("back")?;
    let folder = tempfile::tempdir()?;
    let members = Etcd::start(1, &[Etcd::NO_FSYNC]).await?;
    let (source, expected, newest) = source().await?;
    // Not even root can create a file here.
    let read_only = Path::new("/proc");
    run(&migrate, &members, 0, read_only, &[("DATA_DIR", &source.data())]).await?;
    let moved = on_etcd(&members).await?;
    let at_etcd = endpoint(&moved)?;
    let (found, _) = objects(&at_etcd).await?;
    ensure!(found == expected, "{found:?} instead of {expected:?}");
    is_above(&at_etcd, newest).await?;
    let (expected, newest) = objects(&at_etcd).await?;
    stop(&moved).await?;

    let new = folder.path().join("new");
    run(&back, &members, 0, read_only, &[("NEW_DATA_DIR", &new)]).await?;
    let returned = Standalone::start_with(&["--data-dir", &new.display().to_string()]).await?;
    let at_home = endpoint(&returned)?;
    let (found, _) = objects(&at_home).await?;
    ensure!(found == expected, "{found:?} instead of {expected:?}");
    is_above(&at_home, newest).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_restored_as_the_page_says() -> Result<()> {
    let (save, restore) = (block("save")?, block("restore")?);
    let folder = tempfile::tempdir()?;
    let members = Etcd::start(3, &[Etcd::NO_FSYNC]).await?;
    let servers = [on_etcd(&members).await?, on_etcd(&members).await?];
    let [one, two] = [endpoint(&servers[0])?, endpoint(&servers[1])?];
    for number in 0..5 {
        one.create(&format!("kept-{number}")).await?;
    }
    let (expected, _) = objects(&one).await?;
    run(&save, &members, 1, folder.path(), &[]).await?;
    two.create("too-late").await?;
    two.caller.delete(&two.path("kept-0")).await?.expect(200)?;
    let (_, newest) = objects(&two).await?;
    for server in &servers {
        stop(server).await?;
    }
    for member in 0..members.count() {
        members.kill(member);
    }
    let bump = run(&block("bump")?, &members, 0, folder.path(), &[]).await?;
    let restore = format!("{bump}{restore}");
    for member in 0..members.count() {
        run(&restore, &members, member, folder.path(), &[]).await?;
        members.start_member(member)?;
    }
    members.healthy().await?;
    for server in &servers {
        server.start_again().await?;
        let (found, _) = objects(&endpoint(server)?).await?;
        ensure!(found == expected, "{found:?} instead of {expected:?}");
    }
    is_above(&endpoint(&servers[0])?, newest).await
}
