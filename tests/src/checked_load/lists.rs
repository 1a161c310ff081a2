//! Lists. Each must be the state at its revision.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context as _, Result};
use http::StatusCode;
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};

use super::client::Client;
use super::state::{Class, Load, count, read};
use crate::ledger::run::Phase;
use crate::ledger::wire::page;
use crate::ledger::{Digest, Rule, Violation};
use crate::load::Call;

/// Objects of a page.
const PAGE: u32 = 500;
/// One list of so many is of everything.
const OF_EVERYTHING: usize = 10;

/// Lists a selection page by page, checks it, and returns its revision. Unless the list is `at` a past revision, it may not be
/// older than any response before it. `None` if it has expired after more changes than a server has to undo.
pub(crate) async fn list(
    client: &mut Client,
    (class, selection): Class,
    at: Option<u64>,
) -> Result<Option<u64>> {
    let (load, began) = (Arc::clone(&client.load), Instant::now());
    let path = load.profile.place.path(selection);
    let mut next = at
        .map(|at| format!("&resourceVersion={at}&resourceVersionMatch=Exact"))
        .or(Some(String::new()));
    let (mut items, mut first) = (Digest::default(), None);
    while let Some(parameters) = next {
        let response = client
            .ask(&Call::get(format!("{path}&limit={PAGE}{parameters}")))
            .await?;
        if response.status == StatusCode::GONE
            && let Some(revision) = at.or(first.map(|(revision, _)| revision))
            && read(&load.newest) > revision + load.profile.listable_changes()
        {
            count(&load.counters.expired_lists);
            return Ok(None);
        }
        let page = page(&response.succeeded()?.start, &mut items)?;
        let (revision, _) = *first.get_or_insert((page.revision, client.newest_before));
        if revision != page.revision {
            let detail = format!("pages at {revision} and {}", page.revision);
            return Err(Violation::new(Rule::Snapshot, detail).into());
        }
        next = page.next;
    }
    client.record_wait(began);
    let (revision, before) = first.context("a list has a page")?;
    if at.is_none() && revision < before {
        let detail = format!("a list at {revision}, after a response at {before}");
        return Err(Violation::new(Rule::Ordered, detail).into());
    }
    load.newest.fetch_max(revision, Ordering::SeqCst);
    load.known_to(revision).await?;
    load.run.ledger().check_list(class, revision, items)?;
    count(&load.counters.lists);
    load.counters.listed.fetch_add(items.objects, Ordering::Relaxed);
    Ok(Some(revision))
}

/// Lists one selection after the other until the load ends.
pub(crate) async fn lists(mut client: Client, every: Duration) {
    let load = Arc::clone(&client.load);
    let (classes, answered) = (load.classes(), load.answered.add());
    let (mut beats, mut phases) = (Beats::new(&load, every), load.run.phases());
    for (number, class) in classes.iter().cycle().enumerate() {
        if !beats.next().await {
            return;
        }
        let class = *classes
            .first()
            .filter(|_| number % OF_EVERYTHING == 0)
            .unwrap_or(class);
        client.return_home();
        tokio::select! {
            listed = list(&mut client, class, None) => {
                if let Err(violation) = listed {
                    load.violation(&format!("a list of {:?}", class.1), &violation);
                }
            }
            // The list may wait for an event that does not come any more.
            _ = phases.wait_for(|phase| *phase > Phase::Load) => return,
        }
        count(&answered);
    }
}

/// A ticker that ends with the load.
pub(crate) struct Beats {
    interval: Interval,
    phases: watch::Receiver<Phase>,
}

impl Beats {
    pub(crate) fn new(load: &Load, every: Duration) -> Self {
        let mut interval = interval(every.max(Duration::from_millis(1)));
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            interval,
            phases: load.run.phases(),
        }
    }

    /// Waits for the next tick; false when the load has ended.
    pub(crate) async fn next(&mut self) -> bool {
        tokio::select! {
            biased;
            _ = self.phases.wait_for(|phase| *phase > Phase::Load) => false,
            _ = self.interval.tick() => true,
        }
    }
}
