//! `report`: shows what past drains did to workloads. It needs only built-in Kubernetes APIs, so it works while Drydock is down.

use std::time::Duration;

use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::noderollout::{Counts, NodeRollout};
use drydock_drain::history::RETENTION;
use drydock_machinery::clock::Clock;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Namespace, Node};
use serde::Serialize;

use crate::args::{Format, ReportFlags};
use crate::cluster::history::{of_reading, read_current};
use crate::connection::api::Session;
use crate::error::Error;
use crate::output::print_as_or;
use crate::terminal::{Terminal, printable};
use crate::views::report::{Report, ReportSubject, text};
use crate::wait::interrupt::within;

/// The timeout for reading a rollout, since the report has to work while Drydock's server is down.
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn run(
    session: &Session,
    namespace: Option<&str>,
    flags: &ReportFlags,
    clock: &dyn Clock,
) -> Result<(), Error> {
    let subject = flags.name.as_deref().map(subject).transpose()?;
    let period = flags
        .since
        .map(|period| SignedDuration::try_from(period).unwrap_or(RETENTION));
    let reading = Box::pin(read_current(session, clock)).await?;
    let report = of_reading(&reading, subject.clone(), namespace, period);
    let counts = rollout_counts(session, subject.as_ref()).await;
    if let Some(subject) = subject.filter(|_| report.drains.is_empty())
        && is_unknown(session, subject.name()).await
    {
        let name = subject.name();
        return Err(Error::NotFound(format!(
            "no drain of {name} is recorded in this period, and there is no node, maintenance or rollout of that name"
        )));
    }
    // Fail if the namespace does not exist, because an empty report for a mistyped namespace would look as if nothing was harmed.
    if let Some(name) = namespace.filter(|name| !name.is_empty() && report.rows().next().is_none())
        && matches!(session.find::<Namespace>(None, name).await, Ok(None))
    {
        return Err(Error::NotFound(format!(
            "there is no namespace {}, and the history has no affected workload in it for this period",
            printable(name)
        )));
    }
    let report = &report;
    print_as_or(flags.output, &Output { report, counts }, || {
        let is_wide = flags.output == Some(Format::Wide);
        let progress = counts.map(|counts| text::rollout(report, &counts));
        progress.unwrap_or_default()
            + &text::render(report, is_wide, Terminal::size().0, Terminal::detect().colour)
    })
}

#[derive(Serialize)]
struct Output<'a> {
    #[serde(flatten)]
    report: &'a Report,
    /// The counts of the rollout that the report is about. The history has only the drains, which say nothing about the action.
    #[serde(skip_serializing_if = "Option::is_none")]
    counts: Option<Counts>,
}

/// `None` unless the subject is a rollout that still exists, and Drydock's server responds.
async fn rollout_counts(session: &Session, subject: Option<&ReportSubject>) -> Option<Counts> {
    let (ReportSubject::Rollout(name) | ReportSubject::Named(name)) = subject? else {
        return None;
    };
    let read = Box::pin(session.find::<NodeRollout>(None, name));
    Some(within(ROLLOUT_TIMEOUT, read).await?.ok()??.status?.counts)
}

fn subject(text: &str) -> Result<ReportSubject, Error> {
    let (kind, name) = text.split_once('/').unwrap_or(("", text));
    let name = name.to_owned();
    match kind.split('.').next().unwrap_or_default() {
        _ if name.is_empty() => Err(Error::Usage("a name is empty".to_owned())),
        "" => Ok(ReportSubject::Named(name)),
        "node" | "nodes" | "no" => Ok(ReportSubject::Node(name)),
        "nm" | "nodemaintenance" | "nodemaintenances" => Ok(ReportSubject::Maintenance(name)),
        "nr" | "noderollout" | "noderollouts" => Ok(ReportSubject::Rollout(name)),
        _ => Err(Error::Usage(format!(
            "{text} must start with node/, nm/ (a maintenance) or nr/ (a rollout). For the workloads of a namespace, use -n"
        ))),
    }
}

/// Whether it is certain that no node, NodeMaintenance or NodeRollout has this name.
async fn is_unknown(session: &Session, name: &str) -> bool {
    matches!(session.find::<Node>(None, name).await, Ok(None))
        && matches!(session.find::<NodeMaintenance>(None, name).await, Ok(None))
        && matches!(session.find::<NodeRollout>(None, name).await, Ok(None))
}
