//! Sets up logging, as text or JSON on standard error. [`spans`] exports the traces of requests, if a collector is configured.

mod settings;
pub mod spans;

use tracing_subscriber::{EnvFilter, layer::SubscriberExt, util::SubscriberInitExt};

pub use self::settings::{LogConfig, LogFormat, TracingFileError, TracingSettings};

/// Why logging or tracing cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// The tracing configuration cannot be used.
    #[error(transparent)]
    Tracing(#[from] TracingFileError),
    /// The OTLP exporter for the configured collector cannot be created.
    #[error("the collector of spans cannot be used")]
    Collector(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The log level cannot be parsed.
    #[error("invalid log level")]
    Level(#[source] tracing_subscriber::filter::ParseError),
    /// Logging is already set up.
    #[error("logging is already set up")]
    Twice(#[source] tracing_subscriber::util::TryInitError),
}

/// Sets up the log of the process. May be called once.
pub fn init(config: &LogConfig) -> Result<(), TelemetryError> {
    let filter = EnvFilter::try_new(&config.level).map_err(TelemetryError::Level)?;
    let registry = tracing_subscriber::registry().with(filter);
    let lines = tracing_subscriber::fmt::layer().with_writer(drydock_connect::LogLine::stderr);
    match config.format {
        LogFormat::Text => registry.with(lines.with_ansi(false)).try_init(),
        LogFormat::Json => registry.with(lines.json().flatten_event(true)).try_init(),
    }
    .map_err(TelemetryError::Twice)
}
