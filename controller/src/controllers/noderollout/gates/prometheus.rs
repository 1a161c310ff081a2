//! The rollout gates (health checks) that query Prometheus. A gate is *open*, and lets nodes proceed, only if its query returns
//! no series and Prometheus has enough recent data for the empty result to be trusted.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use drydock_client::noderollout::GatePrometheus;
use drydock_connect::{Options, Target};
use drydock_drain::requests::request_labels::MANAGER;
use drydock_drain::rollout::alerts::with_current_exclusions;
use http::HeaderMap;
use jiff::SignedDuration;
use kube::Client;
use serde::Deserialize;

use super::fetch::{Error, get};
use super::pending::including_pending;
use crate::controllers::nodemaintenance::plan::first_names;

/// How old the newest sample may be for Prometheus's data to count as current, in seconds. It allows for a scrape interval of one
/// minute.
///
/// This age plus the default `warm_up` is less than Prometheus's default lookback of five minutes, so that a restart of
/// Prometheus cannot hide an alert. After a short outage, the query still finds the alert's earlier samples. After a longer
/// outage, the gate waits for the warm-up, by the end of which the alert is pending again.
const MAX_SAMPLE_AGE: u32 = 90;

/// The Prometheus servers that gates may name.
#[derive(Debug, Clone, Default)]
pub(crate) struct PrometheusSources {
    pub(crate) by_name: BTreeMap<String, PrometheusSource>,
    /// How long a server must have had data before it is trusted. A server that has just started has no alerts yet.
    pub(crate) warm_up: Duration,
}

/// One server with the query API of Prometheus.
#[derive(Debug, Clone, Default)]
pub(crate) struct PrometheusSource {
    /// The kubeconfig file with the server's address and credentials.
    pub(crate) kubeconfig: PathBuf,
    /// The HTTP headers to send with each query, such as the tenant header for Mimir.
    pub(crate) headers: HeaderMap,
    /// The selector of the series that show that the server's data is current; by default `up`. That default is not always
    /// enough: Thanos can silently omit a store that is down, and its other stores still have `up`.
    pub(crate) freshness: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    data: Data,
    /// Thanos and remote read report a failed store in `warnings`.
    #[serde(default)]
    warnings: Vec<String>,
    /// `VictoriaMetrics` sets this flag while some of its storage nodes are down.
    #[serde(default)]
    is_partial: bool,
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

impl PrometheusSources {
    /// Why the gate is closed; `None` if it is open. The gate stays closed while the server's newest sample is older than
    /// `max_age` or than `MAX_SAMPLE_AGE`.
    pub(super) async fn check(
        &self,
        gate: &str,
        spec: &GatePrometheus,
        max_age: SignedDuration,
    ) -> Result<Option<String>, Error> {
        let Some(source) = self.by_name.get(&spec.source) else {
            return Err(Error::Invalid(format!(
                "the controller has no Prometheus source {:?}. Add it to the chart value rollouts.prometheus.sources",
                spec.source
            )));
        };
        // Read the kubeconfig each time, so that the controller needs no restart when the Secret with that file is created or
        // rotated.
        let target = Target::load(Some(&source.kubeconfig)).await;
        let target = target.map_err(|error| Error::Invalid(format!("source {:?}: {error}", spec.source)))?;
        self.check_with(&target.client(Options::new(MANAGER)), source, gate, spec, max_age)
            .await
    }

    pub(super) async fn check_with(
        &self,
        client: &Client,
        source: &PrometheusSource,
        gate: &str,
        spec: &GatePrometheus,
        max_age: SignedDuration,
    ) -> Result<Option<String>, Error> {
        // Query the age of the newest sample first, so that the gate's own query sees data that is at least that new.
        let age = source.query(client, &self.age_query(source)).await?;
        let age = age
            .first()
            .and_then(|series| series.value.as_ref()?.1.parse::<f64>().ok());
        let query = with_current_exclusions(&spec.query);
        let mut found = source.query(client, &query).await?;
        // Also run the query widened to pending alerts; both must be empty. The widened query alone is not enough: under PromQL's
        // `unless` or `absent`, more alerts give fewer series.
        if found.is_empty()
            && let Some(widened) = including_pending(&query)
        {
            found = source.query(client, &widened).await?;
        }
        let of_series = source.freshness.as_ref().map(|series| format!(" for {series}"));
        let source = format!("{:?}{}", spec.source, of_series.unwrap_or_default());
        let cause = match age {
            _ if !found.is_empty() => {
                let mut names: Vec<String> = found.iter().map(Series::name).collect();
                names.sort_unstable();
                names.dedup();
                format!("is closed by {}", first_names(names))
            }
            None => format!(
                "waits until Prometheus {source} has had data for {} s",
                self.warm_up.as_secs()
            ),
            Some(age) if age <= max_age.as_secs_f64().min(MAX_SAMPLE_AGE.into()) => return Ok(None),
            Some(_) => format!("waits for recent samples in Prometheus {source}"),
        };
        Ok(Some(format!("Gate {gate:?} {cause}.")))
    }

    /// The query for the age of the newest sample in seconds, by the clock of Prometheus. With a nonzero `warm_up`, the query
    /// returns nothing unless there also were samples about `warm_up` ago, and about half as long ago.
    fn age_query(&self, source: &PrometheusSource) -> String {
        let series = source.freshness.as_deref().unwrap_or("up");
        let age = format!("time() - max(timestamp({series}))");
        let had_data =
            |ago: u64| format!("count(count_over_time({series}[{MAX_SAMPLE_AGE}s] offset {ago}s))");
        match self.warm_up.as_secs() {
            0 => age,
            seconds => format!(
                "({age}) and {} and {}",
                had_data(seconds),
                had_data(seconds.div_ceil(2))
            ),
        }
    }
}

impl Series {
    /// The name of the alert, or else the labels.
    fn name(&self) -> String {
        if let Some(alert) = self.metric.get("alertname") {
            let is_pending = self
                .metric
                .get("alertstate")
                .is_some_and(|state| state == "pending");
            return format!("alert {alert}{}", if is_pending { " (pending)" } else { "" });
        }
        let labels = self.metric.iter().map(|(key, value)| format!("{key}={value:?}"));
        format!("{{{}}}", labels.collect::<Vec<_>>().join(","))
    }
}

impl PrometheusSource {
    async fn query(&self, client: &Client, query: &str) -> Result<Vec<Series>, Error> {
        let response = get(
            client,
            "/api/v1/query",
            &[("query", query.to_owned())],
            &self.headers,
        )
        .await?;
        let Ok(Response {
            data,
            warnings,
            is_partial,
        }) = serde_json::from_value(response)
        else {
            return Err(Error::Invalid(
                "the response is not a vector of series".to_owned(),
            ));
        };
        let (Data::Vector(series) | Data::Matrix(series)) = data;
        let partial = is_partial.then_some("the server marks it with isPartial");
        match warnings.first().map(String::as_str).or(partial) {
            // Treat an empty partial result as an error, because the series may be in the missing part.
            Some(cause) if series.is_empty() => {
                Err(Error::Invalid(format!("the result may be incomplete: {cause}")))
            }
            _ => Ok(series),
        }
    }
}
