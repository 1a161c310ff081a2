//! The API of Jobs and CronJobs, which standalone mode lacks. The controller reads them and never watches them.

use std::collections::BTreeMap;

use http::Method;
use serde_json::{Value, json};

use crate::fixture::{Build as _, name, now};
use crate::front::Target;

/// The objects of one namespace, by name.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) cron_jobs: BTreeMap<String, Value>,
    pub(crate) jobs: BTreeMap<String, Value>,
    created: u64,
}

/// Whether the object matches the query's label selector, which may have the terms `KEY` and `KEY=VALUE`.
fn is_selected(object: &Value, query: &str) -> bool {
    let selector = query
        .split('&')
        .find_map(|one| one.strip_prefix("labelSelector="));
    let selector = selector.unwrap_or_default().replace("%2F", "/");
    let labels = &object["metadata"]["labels"];
    let mut terms = selector.split("%2C").filter(|term| !term.is_empty());
    terms.all(|term| match term.split_once("%3D") {
        Some((key, value)) => labels[key] == value,
        None => labels[term].is_string(),
    })
}

impl Batch {
    /// The response, or the code and the reason of an error.
    pub(crate) fn call(
        &mut self,
        method: &Method,
        target: Target<'_>,
        query: &str,
        body: Value,
    ) -> Result<Value, (u16, &'static str)> {
        let found = match (method.as_str(), target.resource, target.name) {
            ("GET", "cronjobs", named) => self.cron_jobs.get(named).cloned(),
            ("GET", "jobs", "") => {
                let items: Vec<_> = self.jobs.values().filter(|job| is_selected(job, query)).collect();
                Some(json!({"apiVersion": "batch/v1", "kind": "JobList", "metadata": {}, "items": items}))
            }
            ("GET", "jobs", named) => self.jobs.get(named).cloned(),
            ("DELETE", "jobs", named) => self.jobs.remove(named),
            ("POST", "jobs", "") if self.jobs.contains_key(name(&body)) => {
                return Err((409, "AlreadyExists"));
            }
            ("POST", "jobs", "") => {
                self.created += 1;
                let uid = format!("job-{}", self.created);
                let job = body
                    .with(json!({"metadata": {"uid": uid, "creationTimestamp": format!("{:.0}", now())}}));
                if !query.contains("dryRun=All") {
                    self.jobs.insert(name(&job).to_owned(), job.clone());
                }
                Some(job)
            }
            _ => return Err((405, "MethodNotAllowed")),
        };
        found.ok_or((404, "NotFound"))
    }
}
