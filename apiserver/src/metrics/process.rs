//! The standard Prometheus `process_*` metrics, read from `/proc` at each scrape.

use procfs::process::LimitValue;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{counter::ConstCounter, gauge::ConstGauge},
};

/// The `process_*` metrics. Values that cannot be read are omitted.
#[derive(Debug)]
pub(super) struct Process;

/// The process's resource usage, as read from `/proc`.
#[derive(Debug, Default)]
struct Usage {
    cpu_seconds: Option<f64>,
    start_seconds: Option<f64>,
    resident_bytes: Option<f64>,
    virtual_bytes: Option<f64>,
    open_files: Option<f64>,
    max_files: Option<f64>,
}

impl Collector for Process {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), std::fmt::Error> {
        let usage = Usage::read().unwrap_or_default();
        if let Some(seconds) = usage.cpu_seconds {
            let counter = ConstCounter::new(seconds);
            counter.encode(encoder.encode_descriptor(
                "process_cpu_seconds",
                "User and system time in seconds",
                None,
                counter.metric_type(),
            )?)?;
        }
        for (name, help, value) in [
            (
                "process_resident_memory_bytes",
                "Memory in RAM",
                usage.resident_bytes,
            ),
            (
                "process_virtual_memory_bytes",
                "Address space",
                usage.virtual_bytes,
            ),
            ("process_open_fds", "Open file descriptors", usage.open_files),
            (
                "process_max_fds",
                "Limit of open file descriptors",
                usage.max_files,
            ),
            (
                "process_start_time_seconds",
                "Start in seconds since 1970",
                usage.start_seconds,
            ),
        ] {
            if let Some(value) = value {
                let gauge = ConstGauge::new(value);
                gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)?;
            }
        }
        Ok(())
    }
}

impl Usage {
    #[expect(
        clippy::cast_precision_loss,
        reason = "Prometheus stores every sample as a float"
    )]
    fn read() -> Option<Self> {
        let process = procfs::process::Process::myself().ok()?;
        let stat = process.stat().ok()?;
        let seconds = |ticks: u64| ticks as f64 / procfs::ticks_per_second() as f64;
        let boot = procfs::boot_time_secs().ok();
        Some(Self {
            cpu_seconds: Some(seconds(stat.utime + stat.stime)),
            start_seconds: boot.map(|boot| boot as f64 + seconds(stat.starttime)),
            resident_bytes: Some((stat.rss * procfs::page_size()) as f64),
            virtual_bytes: Some(stat.vsize as f64),
            open_files: process.fd_count().ok().map(|count| count as f64),
            max_files: match process.limits().map(|limits| limits.max_open_files.soft_limit) {
                Ok(LimitValue::Value(limit)) => Some(limit as f64),
                _ => None,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn the_usage_is_in_seconds_and_bytes() {
        let usage = Usage::read().unwrap();
        let age = UNIX_EPOCH.elapsed().unwrap().as_secs_f64() - usage.start_seconds.unwrap();
        assert!(age.abs() < 86_400.0, "{usage:?}");
        assert!(usage.resident_bytes > Some(1e6), "{usage:?}");
        assert!(usage.virtual_bytes > usage.resident_bytes, "{usage:?}");
        assert!(
            usage.open_files >= Some(3.0) && usage.max_files > usage.open_files,
            "{usage:?}"
        );
    }
}
