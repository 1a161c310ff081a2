//! `check`: reads a cluster, its dump or manifests once, and predicts a drain of each node in turn.

use drydock_analysis::installation::bridge::InstallationState;
use drydock_analysis::manifests::AppliedManifests;
use drydock_analysis::preflight::check::UpgradeScenario;
use drydock_drain::settings::Settings;
use drydock_machinery::clock::Clock;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::ResourceExt;
use kube::api::ListParams;
use serde_json::Value;

use crate::args::connection::ConnectionFlags;
use crate::args::{CheckFlags, FailOn, Format, node_name};
use crate::cluster::facts::{Purpose, Scope};
use crate::cluster::predictions;
use crate::cluster::read::list_nodes;
use crate::connection::api::Session;
use crate::error::Error;
use crate::files::dump::Dump;
use crate::files::dump::unapplied::Unapplied;
use crate::files::values;
use crate::output::{print, print_with_verdict};
use crate::terminal::{Terminal, note, printable};
use crate::views::forecast::{ChartValues, Detail, Forecast};
use crate::views::unread::{UnreadResource, UnreadResources};

pub(super) async fn run(
    session: &Session,
    namespace: Option<&str>,
    flags: &CheckFlags,
    clock: &dyn Clock,
) -> Result<(), Error> {
    report(
        &Box::pin(of_cluster(session, namespace, flags, clock)).await?,
        flags,
    )
}

pub(super) async fn run_on_dump(
    connection: &ConnectionFlags,
    flags: &CheckFlags,
    clock: &dyn Clock,
) -> Result<(), Error> {
    report(&Box::pin(of_dump(connection, flags, clock)).await?, flags)
}

fn report(forecast: &Forecast, flags: &CheckFlags) -> Result<(), Error> {
    if flags.output == Some(Format::Values) {
        return verdict(forecast, &[]).and(print(&values::render(forecast)?));
    }
    let result = print_with_verdict(verdict(forecast, &flags.fail_on), flags.output, forecast, || {
        let (detail, columns) = match flags.output {
            Some(Format::Wide) => (Detail::Wide, usize::MAX / 2),
            _ => (Detail::Brief, Terminal::size().0),
        };
        forecast
            .summary(detail)
            .render(columns, Terminal::detect().colour)
    });
    for ignore in flags
        .ignore
        .iter()
        .filter(|ignore| !forecast.upgrade.uses_ignore(ignore))
    {
        note(&format!(
            "Warning: --ignore {ignore} matches no finding. Name a workload as NAMESPACE/NAME; -o wide lists all findings."
        ));
    }
    result
}

fn verdict(forecast: &Forecast, fail_on: &[FailOn]) -> Result<(), Error> {
    let is_failure = |outcome, is_warning| fail_on.iter().any(|level| level.includes(outcome, is_warning));
    if forecast.installation.fails(&forecast.upgrade, is_failure) {
        return Err(Error::Blocked);
    }
    if forecast.not_checked.has(UnreadResource::Budgets) {
        let unknown = |why: &str| format!("it is unknown whether PDBs block a drain: {why}");
        return Err(match &forecast.absent_kinds {
            Some(absent) if !absent.contains(&"PodDisruptionBudget") => {
                Error::IncompleteDump(unknown("the dump lacks their status."))
            }
            Some(_) => Error::IncompleteDump(unknown("kubectl cluster-info dump leaves them out.")),
            None => Error::Forbidden(unknown("check needs permission to list poddisruptionbudgets")),
        });
    }
    if forecast.not_checked.has(UnreadResource::Undecodable) {
        return Err(Error::Undecodable);
    }
    if forecast.not_checked.has(UnreadResource::WithoutKind) {
        return Err(Error::IncompleteDump(
            "the check is incomplete, since objects in the dump lack their kind or apiVersion.".to_owned(),
        ));
    }
    let lacks = |subject| forecast.absent_kinds.is_some() && forecast.not_checked.has(subject);
    if lacks(UnreadResource::Pods) || lacks(UnreadResource::Nodes) {
        let what = if lacks(UnreadResource::Pods) {
            "pods. Were they listed with a filter, or without -A?"
        } else {
            "nodes."
        };
        return Err(Error::IncompleteDump(format!(
            "the check is incomplete, since the dump lacks {what}"
        )));
    }
    Ok(())
}

async fn of_cluster(
    session: &Session,
    namespace: Option<&str>,
    flags: &CheckFlags,
    clock: &dyn Clock,
) -> Result<Forecast, Error> {
    let values = values::of_flags(flags)?;
    Box::pin(predict(
        session,
        namespace,
        flags,
        (Purpose::Upgrade, values.as_ref()),
        clock,
    ))
    .await
}

async fn of_dump(
    connection: &ConnectionFlags,
    flags: &CheckFlags,
    clock: &dyn Clock,
) -> Result<Forecast, Error> {
    let namespace = connection.namespace.as_deref().filter(|name| !name.is_empty());
    let (dump, values) = (Dump::read(&flags.filename)?, values::of_flags(flags)?);
    if dump.has_only_manifests() {
        return of_manifests(dump.unapplied, namespace, flags, values.as_ref(), clock);
    }
    let passed_over = dump.passed_over(namespace);
    let dump = dump.open(namespace, connection.same_cluster(), clock.now());
    for warning in passed_over.iter().chain(&dump.warning) {
        note(&format!("Warning: {}", printable(warning)));
    }
    let purpose = Purpose::UpgradeOfDump {
        pods: dump.pods,
        is_saved_gradually: dump.has_several_files,
    };
    let mut forecast = Box::pin(predict(
        &dump.session,
        namespace,
        flags,
        (purpose, values.as_ref()),
        clock,
    ))
    .await?;
    for (subject, why) in dump.missing_subjects {
        forecast.not_checked.explain(subject, why);
    }
    forecast.absent_kinds = Some(dump.absent_kinds);
    // A dump without APIServices or Leases does not show that Drydock is absent, so the installation may have entries.
    if forecast.installation == InstallationState::NotInstalled
        && !values.as_ref().is_some_and(values::sets_workloads)
        && (dump.session.all::<APIService>(None).await?.is_empty()
            || dump.session.count::<Lease>().await? == Some(0))
    {
        forecast.values.listed = None;
    }
    Ok(forecast)
}

/// Predicts an upgrade of a cluster that runs these manifests, and Drydock with the chart's defaults and `values`.
fn of_manifests(
    unapplied: Unapplied,
    namespace: Option<&str>,
    flags: &CheckFlags,
    values: Option<&Value>,
    clock: &dyn Clock,
) -> Result<Forecast, Error> {
    if !flags.nodes.is_empty() || flags.selector.as_ref().is_some_and(|text| !text.is_empty()) {
        return Err(Error::Usage(
            "manifests have no nodes to select. For several files, repeat -f or name their directory"
                .to_owned(),
        ));
    }
    // The entries of the cluster that will run the manifests are unknown.
    let defaults = Settings {
        surge_workloads: None,
        ..Settings::default()
    };
    let settings = defaults.with_values(values.unwrap_or(&Value::Null));
    let settings = settings.map_err(|error| Error::Usage(error.to_string()))?;
    let (manifests, other_kinds) = unapplied.parse()?;
    let applied = AppliedManifests::new(manifests, other_kinds, namespace.unwrap_or("default"), settings);
    let mut applied = applied.map_err(|fault| Error::Dump(printable(&fault.to_string())))?;
    applied.facts.spec = predictions::default_drain();
    let (upgrade, mut not_checked) = (
        applied.predict(scenario(flags), clock.now()),
        UnreadResources::default(),
    );
    not_checked.add_doubts(upgrade.doubts.iter().copied());
    Ok(Forecast {
        installation: InstallationState::Bridged,
        upgrade,
        values: ChartValues {
            listed: applied.facts.settings.surge_workloads,
            ..ChartValues::default()
        },
        not_checked,
        manifests: Some(applied.judged),
        ..Forecast::default()
    })
}

fn scenario(flags: &CheckFlags) -> UpgradeScenario {
    UpgradeScenario {
        spare_nodes: flags.spare_nodes.into(),
        ignored: flags.ignore.clone(),
        ..UpgradeScenario::default()
    }
}

/// Predicts an upgrade of the nodes that the flags select, in a cluster or in its dump.
async fn predict(
    session: &Session,
    namespace: Option<&str>,
    flags: &CheckFlags,
    (purpose, values): (Purpose, Option<&Value>),
    clock: &dyn Clock,
) -> Result<Forecast, Error> {
    let mut nodes: Vec<String> = flags
        .nodes
        .iter()
        .map(|word| node_name(word).to_owned())
        .collect();
    if let Some(selector) = flags.selector.as_deref().filter(|selector| !selector.is_empty()) {
        let selected = list_nodes(session, &ListParams::default().labels(selector)).await?;
        if selected.is_empty() {
            return Err(Error::NotFound("the selector selects no node".to_owned()));
        }
        nodes = selected.iter().map(ResourceExt::name_any).collect();
    }
    let scope = Scope {
        nodes,
        purpose,
        values,
        ..predictions::all_nodes(namespace)
    };
    let (mut forecast, _) = Box::pin(predictions::upgrade(session, scope, scenario(flags), clock)).await?;
    forecast.values.command = session.for_same_cluster(&values::command(namespace, flags));
    Ok(forecast)
}

#[cfg(test)]
mod tests;
