//! `rollout status`: lists all NodeRollouts, or shows one in detail, or lists that rollout's nodes.

use drydock_client::noderollout::NodeRollout;
use drydock_machinery::clock::Clock;
use kube::Resource as _;
use kube::api::ListParams;
use serde_json::Value;

use super::follow::{RolloutGoal, follow};
use crate::args::{Format, RolloutStatusFlags};
use crate::cluster::installation;
use crate::cluster::installation::warn_if_stale;
use crate::cluster::rollouts::{observe, record, strip_kind_prefix};
use crate::connection::api::Session;
use crate::error::Error;
use crate::output::{as_list, print, print_as, print_as_or};
use crate::terminal::Terminal;
use crate::views::rollout::advice::{SkippableNodes, advise};
use crate::views::rollout::progress::RolloutProgress;
use crate::views::rollout::text;
use crate::wait::repeat::{WatchState, repeat};

pub(super) async fn run(
    session: &Session,
    flags: &RolloutStatusFlags,
    clock: &dyn Clock,
) -> Result<(), Error> {
    let is_wide = flags.output == Some(Format::Wide);
    let is_text = is_wide || flags.output.is_none();
    match flags.name.as_deref().map(strip_kind_prefix) {
        Some(name) if flags.watch => {
            // Read the rollout once, so that an unreachable cluster fails at once. `follow` would keep waiting for the cluster.
            session.get::<NodeRollout>(None, name).await?;
            follow(
                session,
                name,
                RolloutGoal::Complete,
                flags.timeout,
                None,
                None,
                clock,
            )
            .await
        }
        Some(name) if flags.nodes => {
            let record = record(session, &session.get(None, name).await?).await;
            if flags.output == Some(Format::Name) {
                print(&record.names())?;
            } else {
                print_as_or(flags.output, &record, || record.table(is_wide))?;
            }
            warn_if_stale(session, &installation::controller(session, clock).await);
            Ok(())
        }
        Some(name) if is_text => print(&one(session, name, is_wide, clock).await?),
        None if flags.watch => {
            repeat(session, async || {
                Ok((all(session, false, clock).await?, WatchState::Continue))
            })
            .await
        }
        None if is_text => print(&all(session, is_wide, clock).await?),
        name => {
            print_as(flags.output, &objects(session, name).await?)?;
            warn_if_stale(session, &installation::controller(session, clock).await);
            Ok(())
        }
    }
}

async fn one(session: &Session, name: &str, is_wide: bool, clock: &dyn Clock) -> Result<String, Error> {
    let (rollout, progress) = observe(session, name, clock).await?;
    let columns = if is_wide { usize::MAX } else { Terminal::size().0 };
    let mut lines = text::screen(&progress, clock.now(), (columns, None), Terminal::detect().colour);
    if !advise(&rollout, &progress, &SkippableNodes::default(), clock.now()).is_empty() {
        let explain = session.for_same_cluster(&format!("kubectl drydock explain nr/{name}"));
        lines.push(format!("What you can do: {explain}"));
    }
    Ok(lines.join("\n") + "\n")
}

async fn all(session: &Session, is_wide: bool, clock: &dyn Clock) -> Result<String, Error> {
    let rollouts: Vec<NodeRollout> = session.all(None).await?;
    if rollouts.is_empty() {
        let start = session.for_same_cluster("kubectl drydock rollout start -l SELECTOR --reboot");
        return Ok(format!("No rollouts. Start one: {start}\n"));
    }
    let controller = installation::controller(session, clock).await;
    let now = session.cluster_time(clock);
    let rows: Vec<RolloutProgress> = rollouts
        .iter()
        .map(|one| RolloutProgress::of(one).with_controller(one, &controller, now))
        .collect();
    Ok(text::overview(&rows, now, is_wide))
}

async fn objects(session: &Session, name: Option<&str>) -> Result<Value, Error> {
    if let Some(name) = name {
        return session.get_as::<NodeRollout, _>(None, name).await;
    }
    let mut objects: Vec<Value> = session
        .list_as::<NodeRollout, _>(None, &ListParams::default())
        .await?;
    // Make sure that each item has `apiVersion` and `kind`, as in the output of `kubectl get`.
    for fields in objects.iter_mut().filter_map(Value::as_object_mut) {
        fields.insert("apiVersion".to_owned(), NodeRollout::api_version(&()).into());
        fields.insert("kind".to_owned(), NodeRollout::kind(&()).into());
    }
    Ok(as_list(&objects))
}
