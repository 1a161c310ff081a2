//! The settings of the audit log.

use std::path::PathBuf;
use std::time::Duration;

/// The settings of the audit log. They correspond to kube-apiserver's `--audit-*` flags.
#[derive(Clone, Debug, PartialEq)]
pub struct AuditSettings {
    /// The audit policy file.
    pub policy: PathBuf,
    /// The log, if any: a file or standard output.
    pub log: Option<LogSettings>,
    /// The webhook, if any.
    pub webhook: Option<WebhookSettings>,
}

/// How events are handed to a log or a webhook.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Mode {
    /// Events are buffered and written asynchronously. They are dropped when the buffer is full.
    Batch,
    /// Requests wait until their events are stored, up to 30 s for each event. A request whose event is lost proceeds.
    #[default]
    Blocking,
    /// As blocking, but a request whose first event (`RequestReceived`) is lost is rejected.
    BlockingStrict,
}

/// The form of a line of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// A JSON object.
    #[default]
    Json,
    /// Text, with less of the event.
    Legacy,
}

/// Size limits for audit events and batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TruncateSettings {
    /// An event larger than this loses its request and response bodies. If it is still too large, it is dropped.
    pub max_event_bytes: usize,
    /// A batch for the webhook is split if it has more bytes than this. The log does not use this limit.
    pub max_batch_bytes: usize,
}

/// How events are queued and batched in mode [`Mode::Batch`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct BatchSettings {
    /// The capacity of the queue, in events.
    pub buffer_size: usize,
    /// The maximum number of events in a batch.
    pub max_size: usize,
    /// How long the first event of a batch waits for others.
    pub max_wait: Duration,
    /// The rate limit for batches, if any.
    pub throttle: Option<Throttle>,
    /// How many batches may be in flight at once, at least 1.
    ///
    /// kube-apiserver has [no such limit][buffered] for its webhook: it sends a batch whenever the throttle allows, so batches
    /// that are being retried pile up while the webhook is down.
    ///
    /// [buffered]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apiserver/plugin/pkg/audit/buffered/buffered.go
    pub parallel: usize,
}

/// A rate limit for batches.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Throttle {
    /// The average number of batches per second; above 0.
    pub per_second: f32,
    /// How many batches may be sent in a burst after an idle period; at least 1.
    pub burst: u32,
}

/// The settings of the audit log file.
#[derive(Clone, Debug, PartialEq)]
pub struct LogSettings {
    /// The file; `-` is standard output.
    pub path: PathBuf,
    /// The size in bytes above which the file is rotated; 0 = never.
    pub max_bytes: u64,
    /// The age above which rotated files are removed; zero = never. Ages are checked only at startup and after each rotation.
    pub max_age: Duration,
    /// How many rotated files are kept; 0 = all.
    pub max_backups: usize,
    /// Whether rotated files are compressed with gzip.
    pub compress: bool,
    /// The format of each line.
    pub format: LogFormat,
    /// Whether requests wait until their events are stored.
    pub mode: Mode,
    /// The capacity of the queue in mode [`Mode::Batch`], in events.
    pub buffer_size: usize,
    /// Limits on the size of events, if any.
    pub truncate: Option<TruncateSettings>,
}

impl Default for LogSettings {
    fn default() -> Self {
        Self {
            path: PathBuf::from("-"),
            max_bytes: 100 << 20,
            max_age: Duration::from_hours(366 * 24),
            max_backups: 100,
            compress: false,
            format: LogFormat::default(),
            mode: Mode::default(),
            buffer_size: 10_000,
            truncate: None,
        }
    }
}

/// The settings of the audit webhook.
#[derive(Clone, Debug, PartialEq)]
pub struct WebhookSettings {
    /// A kubeconfig whose current context names the webhook and the credentials for it.
    pub config: PathBuf,
    /// The delay before the first retry of a failed call. Each later delay is 1.5 times the previous one, before jitter is added.
    pub initial_backoff: Duration,
    /// Whether requests wait until their events are stored.
    pub mode: Mode,
    /// How events are queued and batched. Used only in mode [`Mode::Batch`].
    pub batch: BatchSettings,
    /// Limits on the size of events and batches, if any.
    pub truncate: Option<TruncateSettings>,
}
