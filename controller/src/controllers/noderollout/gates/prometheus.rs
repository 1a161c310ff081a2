//! Gates on Prometheus: the query must return no series, from a Prometheus whose data shows that it would have.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use drydock_client::noderollout::GatePrometheus;
use drydock_connect::{Options, Target};
use jiff::SignedDuration;
use kube::Client;
use serde::Deserialize;

use super::fetch::{Error, get};
use crate::cache::request_labels::MANAGER;
use crate::controllers::nodemaintenance::plan::first_names;

/// How long Prometheus may go without a sample, in seconds. It allows for a scrape interval of one minute.
///
/// Together with the default warm-up this is less than the five minutes for which Prometheus finds an old sample. So after a
/// restart, either the alerts from before are still found, or the warm-up has not passed.
const MAX_SAMPLE_GAP: u32 = 90;

/// The Prometheus servers that gates may name.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sources {
    /// The file with the address and the credentials of each, by name.
    pub(crate) kubeconfigs: BTreeMap<String, PathBuf>,
    /// How long a server must have had data. One that has just started has no alerts yet.
    pub(crate) warm_up: Duration,
}

#[derive(Deserialize)]
struct Response {
    data: Data,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Deserialize)]
#[serde(tag = "resultType", content = "result", rename_all = "lowercase")]
enum Data {
    Vector(Vec<Series>),
    Matrix(Vec<Series>),
}

#[derive(Deserialize)]
struct Series {
    metric: BTreeMap<String, String>,
    /// The time and the value.
    value: Option<(f64, String)>,
}

impl Sources {
    /// Why the gate is closed; `None` if it is open. The newest sample must not be older than `max_age`.
    pub(super) async fn check(
        &self,
        gate: &str,
        spec: &GatePrometheus,
        max_age: SignedDuration,
    ) -> Result<Option<String>, Error> {
        let Some(kubeconfig) = self.kubeconfigs.get(&spec.source) else {
            return Err(Error::Invalid(format!(
                "the controller has no Prometheus source {:?}. Add it to the chart value rollouts.prometheus.sources",
                spec.source
            )));
        };
        // The file is read each time, so a Secret that is missing or rotated needs no restart.
        let target = Target::load(Some(kubeconfig)).await;
        let target = target.map_err(|error| Error::Invalid(format!("source {:?}: {error}", spec.source)))?;
        self.check_with(&target.client(Options::new(MANAGER)), gate, spec, max_age)
            .await
    }

    pub(super) async fn check_with(
        &self,
        client: &Client,
        gate: &str,
        spec: &GatePrometheus,
        max_age: SignedDuration,
    ) -> Result<Option<String>, Error> {
        // The age is read first, so the gate's query sees at least these samples.
        let age = query(client, &self.age_query()).await?;
        let age = age
            .first()
            .and_then(|series| series.value.as_ref()?.1.parse::<f64>().ok());
        let found = query(client, &spec.query).await?;
        let source = &spec.source;
        let cause = match age {
            _ if !found.is_empty() => {
                let mut names: Vec<String> = found.iter().map(Series::name).collect();
                names.sort_unstable();
                names.dedup();
                format!("is closed by {}", first_names(names))
            }
            None => format!(
                "waits until Prometheus {source:?} has had data for {} s",
                self.warm_up.as_secs()
            ),
            Some(age) if age <= max_age.as_secs_f64().min(MAX_SAMPLE_GAP.into()) => return Ok(None),
            Some(_) => format!("waits for recent samples in Prometheus {source:?}"),
        };
        Ok(Some(format!("Gate {gate:?} {cause}.")))
    }

    /// The age of the newest sample in seconds, by the clock of Prometheus. It returns nothing during the warm-up.
    fn age_query(&self) -> String {
        let age = "time() - max(timestamp(up))";
        match self.warm_up.as_secs() {
            0 => age.to_owned(),
            seconds => format!("({age}) and count(count_over_time(up[{MAX_SAMPLE_GAP}s] offset {seconds}s))"),
        }
    }
}

impl Series {
    /// The name of the alert, or else the labels.
    fn name(&self) -> String {
        if let Some(alert) = self.metric.get("alertname") {
            return format!("alert {alert}");
        }
        let labels = self.metric.iter().map(|(key, value)| format!("{key}={value:?}"));
        format!("{{{}}}", labels.collect::<Vec<_>>().join(","))
    }
}

async fn query(client: &Client, query: &str) -> Result<Vec<Series>, Error> {
    let response = get(client, "/api/v1/query", &[("query", query.to_owned())]).await?;
    let Ok(Response { data, warnings }) = serde_json::from_value(response) else {
        return Err(Error::Invalid(
            "the response is not a vector of series".to_owned(),
        ));
    };
    let (Data::Vector(series) | Data::Matrix(series)) = data;
    match warnings.first() {
        // Thanos and remote read report a missing store as a warning, and the series may be in that store.
        Some(warning) if series.is_empty() => {
            Err(Error::Invalid(format!("the result may be incomplete: {warning}")))
        }
        _ => Ok(series),
    }
}
