//! What only a soak does beside its load: reads of the past, and backups.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use bytes::Bytes;
use http::StatusCode;
use tokio::time::timeout;

use super::settings::Settings;
use crate::checked_load::{Beats, Class, Client, Opened, count, list};
use crate::ledger::wire::frame;
use crate::ledger::{Checker, Frame, Selection};
use crate::lines::Lines;
use crate::load::Call;

/// The server compacts once a minute; after this time it certainly has.
const COMPACTION: Duration = Duration::from_mins(3);

/// Reads the past: watches from within the window must be served, and those from much earlier must be expired.
pub(super) async fn past(mut client: Client, settings: Settings) {
    let load = Arc::clone(&client.load);
    let mut beats = Beats::new(&load, settings.probes_every);
    for class in load.classes().into_iter().cycle() {
        if !beats.next().await {
            return;
        }
        if let Some(revision) = load.revision_before(settings.probes_back)
            && let Err(fault) = replay(&mut client, class, revision).await
        {
            load.violation(
                &format!("{:?} from {revision}, within the window", class.1),
                &fault,
            );
        }
        if let Some(revision) = load.revision_before(2 * settings.window + COMPACTION)
            && let Err(fault) = expired(&mut client, class.1, revision).await
        {
            load.violation(
                &format!("{:?} from {revision}, before the window", class.1),
                &fault,
            );
        }
    }
}

async fn open(client: &mut Client, selection: Selection, parameters: &str) -> Result<Lines> {
    match client.watch(selection, parameters).await? {
        Opened::Lines(lines) => Ok(lines),
        Opened::Expired => bail!("the watch was rejected with 410"),
    }
}

/// Watches and lists at a revision of the past.
async fn replay(client: &mut Client, class: Class, revision: u64) -> Result<()> {
    let load = Arc::clone(&client.load);
    let known = load.run.ledger().known_to();
    let mut checker = Checker::after(class.0, revision, true);
    let parameters = format!("&allowWatchBookmarks=true&resourceVersion={revision}");
    let mut lines = open(client, class.1, &parameters).await?;
    let replayed = async {
        loop {
            checker.settle(&load.run.ledger())?;
            if checker.has_all_to(known, &load.run.ledger())? {
                return Ok::<_, anyhow::Error>(());
            }
            let line = lines.next().await?.context("the watch ended")?;
            let (frame, _) = frame(&line)?;
            if let Frame::Error { code } = frame {
                bail!("history window: ERROR event with code {code}");
            }
            checker.take(frame)?;
        }
    };
    timeout(load.profile.patience, replayed)
        .await
        .context("the replay timed out")??;
    // Lists do not reach as far back as watches, and the writers go on meanwhile.
    let known = load.run.ledger().known_to();
    let listable = known.saturating_sub(load.profile.listable_changes() / 2);
    if list(client, class, Some(revision.max(listable))).await?.is_some() {
        count(&load.counters.past);
    }
    Ok(())
}

/// A watch from a compacted revision must get 410 and nothing else.
async fn expired(client: &mut Client, selection: Selection, revision: u64) -> Result<()> {
    let mut lines = open(client, selection, &format!("&resourceVersion={revision}")).await?;
    let first = timeout(client.load.profile.patience, lines.next())
        .await
        .context("no event")??;
    match first.map(|line| frame(&line)).transpose()? {
        Some((Frame::Error { code: 410 }, _)) => {
            count(&client.load.counters.expired);
            Ok(())
        }
        other => bail!("history window: expected 410, got {other:?}"),
    }
}

/// Takes backups.
pub(super) async fn backups(mut client: Client, every: Duration) {
    let mut beats = Beats::new(&client.load, every);
    while beats.next().await {
        let taken = client
            .ask(&Call::post("/storage/backups?keep=1", Bytes::new()))
            .await;
        match taken.map(|response| response.status) {
            Ok(StatusCode::CREATED) => count(&client.load.counters.backups),
            Ok(status) => client
                .load
                .violation("a backup", &anyhow!("the status is {status}")),
            Err(fault) => client.load.violation("a backup", &fault),
        }
    }
}
