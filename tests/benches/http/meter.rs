//! Where the CPU time of a request through kube-apiserver goes. With all cores busy, the sum decides the rate.

use anyhow::{Context as _, Result};
use drydock_tests::cluster::{Component, Part};
use drydock_tests::load::{Unit, Usage};

use super::rows::Bench;

/// The CPU time of each process, before one request was sent for each object.
pub(crate) struct Meter {
    processes: Vec<(&'static str, u32, Usage)>,
    requests: u64,
}

impl Bench<'_> {
    pub(crate) fn meter(&self) -> Result<Meter> {
        let plane = self.drydock.control_plane();
        let processes = [
            ("client", Some(std::process::id())),
            ("kube-apiserver", plane.process_id(Component::ApiServer)),
            ("etcd", plane.process_id(Component::Etcd)),
            ("Drydock", self.drydock.process_id(Part::ApiServer)),
        ];
        let processes = processes.into_iter().map(|(name, id)| {
            let id = id.with_context(|| format!("{name} runs"))?;
            Ok((name, id, Usage::of(&[id])?))
        });
        Ok(Meter {
            processes: processes.collect::<Result<_>>()?,
            requests: self.settings.user_objects,
        })
    }
}

impl Meter {
    /// A text to follow a rate. `client` is the CPU seconds per request of a client that is not this process.
    pub(crate) fn per_request(&self, mut client: Option<f64>) -> Result<String> {
        let mut parts = Vec::new();
        for (name, id, before) in &self.processes {
            let own = Usage::of(&[*id])?.since(*before).as_secs_f64() / self.requests as f64;
            parts.push(format!(
                "{name} {}",
                Unit::Seconds.show(client.take().unwrap_or(own))
            ));
        }
        Ok(format!(" (CPU: {})", parts.join(", ")))
    }
}
