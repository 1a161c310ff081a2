//! The values of Drydock's chart: `--values` reads them, and `-o values` prints those that opt workloads in to surges.

use std::collections::BTreeMap;
use std::path::Path;

use drydock_analysis::installation::bridge::InstallationState;
use drydock_analysis::installation::components::DEFAULT_NAMESPACE;
use drydock_analysis::preflight::check::{UpgradeOutcome, WorkloadPrediction};
use drydock_connect::file;
use drydock_drain::settings::Settings;
use drydock_machinery::codec::yaml;
use serde_json::Value;

use crate::args::CheckFlags;
use crate::error::Error;
use crate::terminal::{note, printable, quoted};
use crate::views::forecast::Forecast;

/// The file of `--values`, if there is one.
pub(crate) fn of_flags(flags: &CheckFlags) -> Result<Option<Value>, Error> {
    flags.values.as_deref().map(read).transpose()
}

/// Reads a values file, and checks the values that a prediction uses.
pub(crate) fn read(path: &Path) -> Result<Value, Error> {
    let what = format!("the values file {}", printable(&path.display().to_string()));
    let text = file::read_text(path).map_err(|error| Error::io(&what, error))?;
    let invalid =
        |why: &dyn ToString| Error::Usage(format!("{what} is invalid: {}", printable(&why.to_string())));
    let decoded = yaml::decode(text.as_bytes()).map_err(|error| invalid(&error))?;
    if let Some(duplicate) = decoded.duplicates.first() {
        return Err(invalid(duplicate));
    }
    Settings::default()
        .with_values(&decoded.value)
        .map_err(|error| invalid(&error))?;
    if !sets_workloads(&decoded.value) {
        note(&format!("Warning: {what} does not set surge.workloads."));
    }
    Ok(decoded.value)
}

pub(crate) fn sets_workloads(values: &Value) -> bool {
    values.pointer("/surge/workloads").is_some()
}

/// The command that prints the values for the same input and scope.
pub(crate) fn command(namespace: Option<&str>, flags: &CheckFlags) -> String {
    let mut words = vec!["kubectl drydock check".to_owned()];
    let option = |flag: &str, value: &dyn ToString| format!("{flag} {}", quoted(&value.to_string()));
    words.extend(flags.nodes.iter().map(|node| quoted(node)));
    words.extend(namespace.iter().map(|name| option("-n", name)));
    words.extend(flags.selector.iter().map(|selector| option("-l", selector)));
    words.extend(flags.filename.iter().map(|path| option("-f", &path.display())));
    words.extend(
        flags
            .values
            .iter()
            .map(|path| option("--values", &path.display())),
    );
    words.extend((flags.spare_nodes > 0).then(|| option("--spare-nodes", &flags.spare_nodes)));
    words.join(" ") + " -o values"
}

/// The values file: every present entry, and each proposed one as a comment.
pub(crate) fn render(forecast: &Forecast) -> Result<String, Error> {
    let Some(listed) = &forecast.values.listed else {
        let why = "the installed surge.workloads cannot be read, and Helm would replace it with a list that lacks its entries. \
                   Name your present values with --values FILE, or";
        return Err(match forecast.absent_kinds {
            Some(_) => Error::IncompleteDump(format!("{why} dump leases and apiservices too.")),
            None if forecast.manifests.is_some() => Error::Usage(format!("{why} check the cluster")),
            None if forecast.installation == InstallationState::NotInstalled => Error::Forbidden(format!(
                "{why} make sure that you may list Leases, and that an earlier release has left no Lease drydock-controller"
            )),
            None => Error::Forbidden(format!(
                "{why} make sure that Drydock runs, and that you may get its Lease drydock-controller"
            )),
        });
    };
    let namespace = quoted(forecast.values.namespace.as_deref().unwrap_or(DEFAULT_NAMESPACE));
    let mut lines = vec![
        "# Values for Drydock's chart. Uncomment an entry to confirm that two instances of that workload may run at once.".to_owned(),
        "# Then upgrade with the chart that you installed. Without --reset-then-reuse-values, Helm drops your other settings.".to_owned(),
        "#".to_owned(),
        format!("#   helm upgrade drydock deploy/chart -n {} --reset-then-reuse-values -f FILE", printable(&namespace)),
        "surge:".to_owned(),
        "  workloads:".to_owned(),
    ];
    lines.extend(listed.entries().iter().map(|entry| format!("    - \"{entry}\"")));
    // A Deployment and an Argo Rollout of the same name share their entry.
    let proposed = forecast.upgrade.workloads.iter();
    let gains: BTreeMap<_, _> = proposed
        .filter_map(|one| Some((one.proposal.as_ref()?.entry.as_ref()?, gain(one))))
        .collect();
    lines.extend(
        gains
            .iter()
            .map(|(entry, gain)| format!("    # - \"{entry}\"  # {gain}")),
    );
    Ok(lines.join("\n") + "\n")
}

fn gain(workload: &WorkloadPrediction) -> String {
    let gain = match workload.drydock {
        UpgradeOutcome::Blocks => "would no longer block a drain",
        UpgradeOutcome::MayBlock => "would no longer risk blocking a drain",
        UpgradeOutcome::Down => "would no longer go down",
        UpgradeOutcome::MayGoDown | UpgradeOutcome::Unharmed => "would no longer risk going down",
    };
    match workload.after_opt_in {
        UpgradeOutcome::Unharmed => gain.to_owned(),
        _ => format!("{gain}, if its replacement can start"),
    }
}
