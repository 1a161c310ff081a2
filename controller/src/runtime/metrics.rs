//! The metrics of the process. Metrics that are defined by KEP-4563 (EvictionRequest) or Kubernetes' work queues have the same
//! names here.
//!
//! Label values are names of such things as interceptors, queues and nodes that are being drained, so the number of series does
//! not grow with the number of pods. Each controller adds its own metrics as a [`MetricSet`], or as a
//! [`LabeledCounter`] if one counter is all that it needs.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};

use http::Extensions;
use jiff::SignedDuration;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::metrics::{MetricType, TypedMetric};
use prometheus_client::registry::{Metric, Registry};

use crate::runtime::sync::lock;

/// One label and its value.
pub(crate) type Label = [(&'static str, String); 1];

/// A counter whose name has no `_total` suffix, as in the KEPs. It is exposed with the type `unknown`, since `OpenMetrics`
/// appends the suffix to counters.
#[derive(Debug, Clone, Default)]
pub(crate) struct PlainCounter(pub Counter);

impl TypedMetric for PlainCounter {
    const TYPE: MetricType = MetricType::Unknown;
}

impl EncodeMetric for PlainCounter {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        encoder.encode_gauge(&i64::try_from(self.0.get()).unwrap_or(i64::MAX))
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

/// The metrics of one controller.
pub trait MetricSet: Send + Sync + 'static {
    /// Creates the metrics and registers them in `to`.
    fn new(to: &mut Registry) -> Self;
}

/// The declaration of a counter with `N` labels. [`Metrics::counter`] returns its series.
#[derive(Debug)]
pub struct LabeledCounter<const N: usize> {
    name: &'static str,
    help: &'static str,
    labels: [&'static str; N],
}

impl<const N: usize> LabeledCounter<N> {
    /// Declares a counter. Its exposed name is `name` with the suffix `_total`.
    pub const fn new(name: &'static str, help: &'static str, labels: [&'static str; N]) -> Self {
        Self { name, help, labels }
    }
}

/// The series of one [`LabeledCounter`], by their labels and values.
type CounterFamily = Family<Vec<(&'static str, &'static str)>, Counter>;

/// A gauge with one label, which usually counts objects.
#[derive(Debug)]
pub struct Counts {
    name: &'static str,
    help: &'static str,
    label: &'static str,
    /// The gauge's value for each value of the label.
    pub samples: BTreeMap<String, i64>,
}

impl Counts {
    /// A gauge without samples.
    pub const fn new(name: &'static str, label: &'static str, help: &'static str) -> Self {
        Self {
            name,
            help,
            label,
            samples: BTreeMap::new(),
        }
    }

    /// Counts one object under this label value.
    pub fn count(&mut self, value: &str) {
        if let Some(count) = self.samples.get_mut(value) {
            *count += 1;
        } else {
            self.samples.insert(value.to_owned(), 1);
        }
    }
}

/// Gauges that are computed at each scrape.
struct Scraped(Box<dyn Fn() -> Vec<Counts> + Send + Sync>);

impl fmt::Debug for Scraped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Scraped")
    }
}

impl Collector for Scraped {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        for gauge in self.0() {
            let mut family = encoder.encode_descriptor(gauge.name, gauge.help, None, MetricType::Gauge)?;
            for (value, count) in &gauge.samples {
                family
                    .encode_family(&[(gauge.label, value.as_str())])?
                    .encode_gauge(count)?;
            }
        }
        Ok(())
    }
}

/// Every metric of the process. Clones share their values.
#[derive(Debug, Clone)]
pub struct Metrics {
    registry: Arc<Mutex<Registry>>,
    queues: QueueFamilies,
    invalid_status_writes: Family<Label, Counter>,
    sets: Arc<Mutex<Extensions>>,
    counters: Arc<Mutex<BTreeMap<&'static str, CounterFamily>>>,
    leader: Gauge,
    aggregator_fallback: Gauge,
    clock_skew: Gauge<f64, AtomicU64>,
    unfinished: UnfinishedWork,
}

/// The metrics of all work queues, by queue name.
#[derive(Debug, Clone)]
struct QueueFamilies {
    depth: Family<Label, Gauge>,
    adds: Family<Label, Counter>,
    retries: Family<Label, Counter>,
    queue_duration: Family<Label, Histogram, fn() -> Histogram>,
    work_duration: Family<Label, Histogram, fn() -> Histogram>,
}

/// Registers a metric and returns it.
pub(crate) fn registered<M: Metric + Clone>(registry: &mut Registry, name: &str, help: &str, metric: M) -> M {
    registry.register(name, help, metric.clone());
    metric
}

/// Creates the series of these label values at 0, because Prometheus misses the first increase of a series that did not exist
/// before.
pub(crate) fn expose<M>(family: &Family<Label, M>, label: &'static str, values: &[&str]) {
    for &value in values {
        drop(family.get_or_create(&[(label, value.to_owned())]));
    }
}

/// Histograms whose buckets are the powers of ten from a microsecond to ten seconds. They suit work queues and admission reviews.
pub(crate) fn durations() -> Family<Label, Histogram, fn() -> Histogram> {
    Family::new_with_constructor(|| Histogram::new((-6..=1).map(|exponent| 10_f64.powi(exponent))))
}

impl QueueFamilies {
    fn new(to: &mut Registry) -> Self {
        Self {
            depth: registered(
                to,
                "workqueue_depth",
                "Keys that wait for a worker",
                Family::default(),
            ),
            adds: registered(to, "workqueue_adds", "Keys added", Family::default()),
            retries: registered(
                to,
                "workqueue_retries",
                "Keys scheduled again after a failure",
                Family::default(),
            ),
            queue_duration: registered(
                to,
                "workqueue_queue_duration_seconds",
                "Time a key waits for a worker",
                durations(),
            ),
            work_duration: registered(
                to,
                "workqueue_work_duration_seconds",
                "Time a reconciliation takes",
                durations(),
            ),
        }
    }
}

impl Default for Metrics {
    fn default() -> Self {
        let mut registry = Registry::default();
        let to = &mut registry;
        Self {
            queues: QueueFamilies::new(to),
            invalid_status_writes: registered(
                to,
                "drydock_controller_invalid_status_writes",
                "Status writes that the API rejected as invalid, by resource",
                Family::default(),
            ),
            sets: Arc::default(),
            counters: Arc::default(),
            leader: registered(
                to,
                "leader_election_master_status",
                "Whether this process is the leader",
                Gauge::default(),
            ),
            aggregator_fallback: registered(
                to,
                "drydock_controller_aggregator_fallback",
                "1 while the direct route to drydock-apiserver fails and the aggregator is used",
                Gauge::default(),
            ),
            clock_skew: registered(
                to,
                "drydock_controller_clock_skew_seconds",
                "The time of drydock-apiserver minus the time of this machine",
                Gauge::default(),
            ),
            unfinished: UnfinishedWork::registered(to),
            registry: Arc::new(Mutex::new(registry)),
        }
    }
}

/// The age of the running reconciles of all queues. It is read at every scrape.
#[derive(Clone, Default)]
struct UnfinishedWork(Arc<Mutex<Vec<(&'static str, UnfinishedWorkSource)>>>);

/// Returns the age of each running reconcile of one queue.
type UnfinishedWorkSource = Box<dyn Fn() -> Vec<SignedDuration> + Send + Sync>;

impl fmt::Debug for UnfinishedWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(lock(&self.0).iter().map(|(name, _)| name))
            .finish()
    }
}

impl UnfinishedWork {
    fn registered(to: &mut Registry) -> Self {
        let sources = Self::default();
        to.register_collector(Box::new(sources.clone()));
        sources
    }
}

impl Collector for UnfinishedWork {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let seconds: Vec<(&'static str, Vec<f64>)> = lock(&self.0)
            .iter()
            .map(|(name, source)| (*name, source().iter().map(SignedDuration::as_secs_f64).collect()))
            .collect();
        for (name, help, value) in [
            (
                "workqueue_unfinished_work_seconds",
                "Total age of all running reconciliations",
                (|all| all.iter().sum()) as fn(&[f64]) -> f64,
            ),
            (
                "workqueue_longest_running_processor_seconds",
                "Age of the longest running reconciliation",
                |all| all.iter().copied().fold(0.0, f64::max),
            ),
        ] {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (queue, all) in &seconds {
                family
                    .encode_family(&[("name", *queue)])?
                    .encode_gauge(&value(all))?;
            }
        }
        Ok(())
    }
}

impl Metrics {
    /// The metrics of one controller. The first call registers them.
    pub fn of<M: MetricSet>(&self) -> Arc<M> {
        let new = || Arc::new(M::new(&mut lock(&self.registry)));
        Arc::clone(lock(&self.sets).get_or_insert_with(new))
    }

    /// The counter's series with these label values. The first call creates the series at 0.
    pub fn counter<const N: usize>(&self, counter: &LabeledCounter<N>, values: [&'static str; N]) -> Counter {
        let LabeledCounter { name, help, labels } = *counter;
        let new = || registered(&mut lock(&self.registry), name, help, CounterFamily::default());
        lock(&self.counters)
            .entry(name)
            .or_insert_with(new)
            .get_or_create_owned(&labels.into_iter().zip(values).collect())
    }

    /// Adds gauges that are computed at each scrape, not updated at each change.
    pub fn add_counts(&self, counts: impl Fn() -> Vec<Counts> + Send + Sync + 'static) {
        self.register_collector(Scraped(Box::new(counts)));
    }

    /// The metrics of one work queue.
    pub fn queue(&self, name: &'static str) -> QueueMetrics {
        QueueMetrics::new(&self.queues, name)
    }

    /// Counts a status write that the API rejected as invalid.
    pub fn count_invalid_status_write(&self, resource: &str) {
        self.invalid_status_writes
            .get_or_create(&[("resource", resource.to_owned())])
            .inc();
    }

    /// Sets whether calls to drydock-apiserver go through kube-apiserver's aggregator because the direct connection fails.
    pub fn set_aggregator_fallback(&self, is_active: bool) {
        self.aggregator_fallback.set(is_active.into());
    }

    /// Sets the time of drydock-apiserver minus the local time.
    pub fn set_clock_skew(&self, skew: SignedDuration) {
        self.clock_skew.set(skew.as_secs_f64());
    }

    /// Adds a queue to the metrics of unfinished work. `processing` returns the age of each running reconcile.
    pub fn add_unfinished_work(
        &self,
        queue: &'static str,
        processing: impl Fn() -> Vec<SignedDuration> + Send + Sync + 'static,
    ) {
        lock(&self.unfinished.0).push((queue, Box::new(processing)));
    }

    /// Sets whether this process is the leader.
    pub fn set_leader(&self, is_leader: bool) {
        self.leader.set(i64::from(is_leader));
    }

    /// Adds a collector that is evaluated at every scrape.
    pub fn register_collector(&self, collector: impl Collector + 'static) {
        lock(&self.registry).register_collector(Box::new(collector));
    }

    /// All metrics, as `OpenMetrics` text.
    pub fn render(&self) -> String {
        let mut text = String::new();
        // Writing to a String does not fail.
        let _written: fmt::Result =
            prometheus_client::encoding::text::encode(&mut text, &lock(&self.registry));
        text
    }
}

/// The metrics of one work queue.
#[derive(Debug, Clone)]
pub struct QueueMetrics {
    depth: Gauge,
    adds: Counter,
    retries: Counter,
    queue_duration: Histogram,
    work_duration: Histogram,
}

impl QueueMetrics {
    fn new(queues: &QueueFamilies, name: &'static str) -> Self {
        let label = [("name", name.to_owned())];
        Self {
            depth: queues.depth.get_or_create_owned(&label),
            adds: queues.adds.get_or_create_owned(&label),
            retries: queues.retries.get_or_create_owned(&label),
            queue_duration: queues.queue_duration.get_or_create_owned(&label),
            work_duration: queues.work_duration.get_or_create_owned(&label),
        }
    }

    /// Records that a key was added, and that `depth` keys are waiting.
    pub fn added(&self, depth: usize) {
        self.adds.inc();
        self.depth.set(i64::try_from(depth).unwrap_or(i64::MAX));
    }

    /// Records that a worker took a key that had waited for `waited`, and that `depth` keys are still waiting.
    pub fn taken(&self, depth: usize, waited: Option<SignedDuration>) {
        self.depth.set(i64::try_from(depth).unwrap_or(i64::MAX));
        if let Some(waited) = waited {
            self.queue_duration.observe(waited.as_secs_f64());
        }
    }

    /// Records how long the reconciliation of a key took.
    pub fn worked(&self, took: SignedDuration) {
        self.work_duration.observe(took.as_secs_f64());
    }

    /// Records that the reconciliation of a key failed, and is scheduled again.
    pub fn retried(&self) {
        self.retries.inc();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_labeled_counter_is_registered_once_and_counts_each_series_apart() {
        const PATCHES: LabeledCounter<2> = LabeledCounter::new("patches", "Patches", ["action", "result"]);
        const REVIEWS: LabeledCounter<1> = LabeledCounter::new("reviews", "Reviews", ["outcome"]);
        let metrics = Metrics::default();
        for result in ["success", "error", "success"] {
            metrics.counter(&PATCHES, ["set", result]).inc();
        }
        metrics.counter(&REVIEWS, ["allowed"]);
        let text = metrics.render();
        for line in [
            "# TYPE patches counter",
            "patches_total{action=\"set\",result=\"success\"} 2",
            "patches_total{action=\"set\",result=\"error\"} 1",
            "reviews_total{outcome=\"allowed\"} 0",
        ] {
            let found = text.lines().filter(|found| *found == line);
            assert_eq!(found.count(), 1, "{line} in\n{text}");
        }
    }

    #[test]
    fn metrics_have_the_names_of_the_proposals() {
        let metrics = Metrics::default();
        metrics.queue("evictionrequests").added(3);
        metrics.set_leader(true);
        metrics.add_unfinished_work("evictionrequests", || {
            vec![SignedDuration::from_secs(2), SignedDuration::from_secs(3)]
        });
        metrics.add_unfinished_work("daemonsets", Vec::new);
        let text = metrics.render();
        for line in [
            "workqueue_depth{name=\"evictionrequests\"} 3",
            "workqueue_adds_total{name=\"evictionrequests\"} 1",
            "leader_election_master_status 1",
            "workqueue_unfinished_work_seconds{name=\"evictionrequests\"} 5.0",
            "workqueue_longest_running_processor_seconds{name=\"evictionrequests\"} 3.0",
            "workqueue_longest_running_processor_seconds{name=\"daemonsets\"} 0.0",
        ] {
            assert!(
                text.lines().any(|found| found == line),
                "{line} is not in\n{text}"
            );
        }
    }
}
