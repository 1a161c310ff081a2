//! The values of Drydock's chart that opt workloads in to surges: `--values` reads them, and `-o values` prints them.

use std::collections::BTreeMap;
use std::path::Path;

use drydock_analysis::preflight::check::{UpgradeOutcome, WorkloadPrediction};
use drydock_connect::file;
use drydock_drain::surge::{SurgeMode, WorkloadList};
use drydock_machinery::codec::yaml;
use serde_json::Value;

use crate::args::CheckFlags;
use crate::error::Error;
use crate::terminal::{note, printable, quoted};
use crate::views::forecast::{Forecast, InstallationState};
use drydock_analysis::installation::components::DEFAULT_NAMESPACE;

/// What a values file sets. Helm keeps the installed value of each field that is `None`.
#[derive(Debug, Default)]
pub(crate) struct ChosenValues {
    pub(crate) workloads: Option<WorkloadList>,
    pub(crate) mode: Option<SurgeMode>,
    pub(crate) argo_rollouts: Option<bool>,
    pub(crate) is_bridge_off: bool,
    pub(crate) unbridged_namespaces: Vec<String>,
}

/// The values of `--values`. Without that flag, nothing is set.
pub(crate) fn chosen(flags: &CheckFlags) -> Result<ChosenValues, Error> {
    let values = flags.values.as_deref().map(read).transpose()?;
    Ok(values.unwrap_or_default())
}

pub(crate) fn read(path: &Path) -> Result<ChosenValues, Error> {
    let what = format!("the values file {}", printable(&path.display().to_string()));
    let text = file::read_text(path).map_err(|error| Error::io(&what, error))?;
    let values =
        parse(&text).map_err(|why| Error::Usage(format!("{what} is invalid: {}", printable(&why))))?;
    if values.workloads.is_none() {
        note(&format!("Warning: {what} does not set surge.workloads."));
    }
    Ok(values)
}

fn parse(text: &str) -> Result<ChosenValues, String> {
    let decoded = yaml::decode(text.as_bytes()).map_err(|error| error.to_string())?;
    if let Some(duplicate) = decoded.duplicates.first() {
        return Err(duplicate.to_string());
    }
    let field = |name: &str| decoded.value.get("surge")?.get(name);
    let mode = field("mode")
        .filter(|mode| !mode.is_null())
        .map(|mode| match mode {
            // YAML reads a bare `off` as false.
            Value::Bool(false) => Some(SurgeMode::Off),
            _ => mode.as_str()?.parse().ok(),
        });
    let bridge = |name: &str| decoded.value.get("bridge")?.get(name);
    let excluded = bridge("excludedNamespaces")
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    Ok(ChosenValues {
        is_bridge_off: bridge("mode").is_some_and(|mode| *mode == "off" || mode.as_bool() == Some(false)),
        unbridged_namespaces: excluded.filter_map(Value::as_str).map(str::to_owned).collect(),
        workloads: field("workloads").map(workload_list).transpose()?,
        mode: mode
            .map(|mode| mode.ok_or("surge.mode must be annotated, all or off"))
            .transpose()?,
        argo_rollouts: field("argoRollouts").and_then(Value::as_bool),
    })
}

fn workload_list(list: &Value) -> Result<WorkloadList, String> {
    let entries: Option<Vec<String>> = serde_json::from_value(list.clone())
        .map_err(|_| "surge.workloads must be a list of NAMESPACE/NAME".to_owned())?;
    WorkloadList::new(entries.unwrap_or_default()).map_err(|error| format!("in surge.workloads, {error}"))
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
