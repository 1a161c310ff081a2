//! `drain --kubectl-compatible`: the steps and the output of `kubectl drain`.
//!
//! Each node gets two NodeMaintenances ("maintenances"): one cordons it, and one drains it. When kubectl fails or is interrupted,
//! its evictions stop and the node stays cordoned. To match that, this command then deletes only the draining maintenance. An
//! uncordon completes both, and so does the deletion of the Node.
//!
//! For kubectl's steps, see
//! <https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/kubectl/pkg/drain/drain.go>.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use drydock_analysis::kubectl_filter::{FilteredPods, exceeded_limit, filter};
use drydock_client::nodemaintenance::{NodeMaintenance, NodeMaintenanceSpec};
use drydock_client::reason::Reason;
use drydock_connect::objects::Api;
use drydock_drain::budgets::{self, EvictionHealth};
use drydock_drain::pods::busy::NOT_WAITING;
use drydock_drain::pods::pod_fields;
use drydock_machinery::clock::Clock;
use drydock_machinery::selector::Selector;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt as _;

use crate::args::{DrainFlags, selectors};
use crate::cluster::{cordon, maintenance, predictions, read};
use crate::connection::api::{DryRun, Session};
use crate::connection::concurrent::try_each;
use crate::error::Error;
use crate::follow::{DrainGoal, observe};
use crate::terminal::{note, printable};
use crate::views::progress::{DrainSnapshot, is_routine};
use crate::wait::interrupt::{interruptible, within};
use crate::wait::poll_pause::PollPause;
use crate::wait::{Poller, REPEAT};

/// The poll interval, the same as kubectl's.
const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn run(session: &Session, flags: &DrainFlags, clock: &dyn Clock) -> Result<(), Error> {
    let spec = NodeMaintenanceSpec {
        reason: flags.reason.clone(),
        ..flags.options.spec()?
    };
    let selector = spec.pod_selector.as_ref().map(Selector::try_from).transpose();
    let mut drain = CompatibleDrain {
        session,
        flags,
        clock,
        selector: selector
            .map_err(|error| Error::Usage(error.to_string()))?
            .unwrap_or_else(Selector::everything),
        spec,
        unfinished: None,
    };
    #[cfg(unix)]
    let terminated = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate());
    #[cfg(windows)]
    let terminated = tokio::signal::windows::ctrl_break();
    let mut terminated = terminated.map_err(|error| Error::io("signals", error))?;
    let result = tokio::select! {
        result = interruptible(Box::pin(drain.all_nodes())) => result,
        _ = terminated.recv() => Err(Error::Interrupted),
    };
    if matches!(result, Err(Error::Interrupted)) {
        match interruptible(Box::pin(drain.stop())).await {
            Ok(()) => note("\nThe drain was stopped. Nodes stay cordoned."),
            Err(error) => note(&format!("error: {error}")),
        }
    }
    if let Some(name) = drain.unfinished {
        let cancel = session.for_same_cluster(&format!("kubectl drydock cancel {name} --wait"));
        note(&format!("Evictions may continue. To stop them:\n  {cancel}"));
    }
    result
}

struct CompatibleDrain<'a> {
    session: &'a Session,
    flags: &'a DrainFlags,
    clock: &'a dyn Clock,
    /// The spec of each node's drain, without a node selector.
    spec: NodeMaintenanceSpec,
    selector: Selector,
    /// The name of the draining maintenance to delete if the command fails or is interrupted.
    unfinished: Option<String>,
}

/// The pods that are waited for, by UID.
type PendingPods<'a> = BTreeMap<&'a str, &'a Pod>;

impl CompatibleDrain<'_> {
    async fn all_nodes(&mut self) -> Result<(), Error> {
        let nodes = cordon::cordon_all(self.session, &self.flags.nodes, &self.flags.reason).await?;
        predictions::warn_of_quorum(self.session, &nodes, &self.spec, self.clock).await;
        let (mut failed, mut errors) = (Vec::new(), Vec::new());
        for node in &nodes {
            let (uid, node) = (node.uid(), node.name_any());
            let result = Box::pin(self.one_node(&node, uid)).await;
            if let Err(error) = &result {
                note(&format!(
                    "error: unable to drain node {node:?} due to error: {error}, continuing command..."
                ));
            }
            self.stop().await?;
            match result {
                Ok(()) => self.report(&format!("node/{node} drained"))?,
                Err(
                    error @ (Error::OutputClosed
                    | Error::Forbidden(_)
                    | Error::Unauthorized(_)
                    | Error::LoginFailed(_)
                    | Error::WaitEnded { .. }),
                ) => {
                    return Err(error);
                }
                Err(error) => {
                    failed.push(node);
                    match error {
                        Error::Several(causes) => errors.extend(causes),
                        error => errors.push(error.to_string()),
                    }
                }
            }
        }
        if failed.is_empty() {
            return cordon::print_nodes(self.session, &self.flags.nodes).await;
        }
        note(&format!(
            "There are pending nodes to be drained:\n {}\n{}",
            failed.join("\n "),
            errors.join("\n")
        ));
        Err(Error::NotDrained)
    }

    async fn one_node(&mut self, node: &str, uid: Option<String>) -> Result<(), Error> {
        let found = self.pods(node).await?;
        let FilteredPods {
            evicted,
            warnings,
            errors,
        } = self.filter(&found);
        fail_with(&errors)?;
        if !warnings.is_empty() {
            note(&format!("Warning: {}", warnings.join("; ")));
        }
        let now = self.session.cluster_time(self.clock);
        let busy = Box::pin(read::busy_pods_without_hook(
            self.session,
            evicted.iter().copied(),
            now,
        ))
        .await;
        let busy: Vec<String> = busy.into_iter().map(pod_fields::full_name).collect();
        if !busy.is_empty() && self.spec.busy_pod_timeout_seconds == Some(0) {
            note(&format!("Warning: {NOT_WAITING} ({})", busy.join(", ")));
        }
        if !self.deletes() || self.session.dry_run == DryRun::Client {
            for pod in &evicted {
                self.report(&format!("evicting pod {}", pod_fields::full_name(pod)))?;
            }
        }
        let name = self.start(node, uid).await?;
        match self.session.dry_run {
            DryRun::None => {}
            DryRun::Server if !self.deletes() => return self.check_budgets(&evicted).await,
            DryRun::Client | DryRun::Server => return Ok(()),
        }
        let mut pending = PendingPods::new();
        for pod in evicted {
            if !pod_fields::is_terminal(pod) || self.delete_finished(pod).await? {
                pending.insert(pod_fields::uid(pod), pod);
            }
        }
        let timeout = self.flags.timeout.unwrap_or_default();
        let result = within(timeout, Box::pin(self.wait(node, &name, &found, &mut pending))).await;
        let result =
            result.unwrap_or_else(|| Err(Error::TimedOut(format!("global timeout reached: {timeout:?}"))));
        if let Err(error) = &result
            && !pending.is_empty()
        {
            note(&format!(
                "There are pending pods in node {node:?} when an error occurred: {error}"
            ));
            for pod in pending.values() {
                note(&format!("pod/{}", pod_fields::name(pod)));
            }
        }
        result
    }

    /// Creates the maintenance that drains a node. An earlier maintenance of the same name is replaced, since its flags may have
    /// differed. Fails if that maintenance has not ended and seems to be somebody else's.
    async fn start(&mut self, node: &str, uid: Option<String>) -> Result<String, Error> {
        let name = match &self.flags.name {
            Some(name) if self.flags.nodes.names().len() == 1 => name.clone(),
            prefix => maintenance::name_for(prefix.as_deref().unwrap_or("kubectl-drain"), node),
        };
        let spec = NodeMaintenanceSpec {
            node_selector: Some(selectors::nodes_by_name(vec![node])),
            ..self.spec.clone()
        };
        if let Some(old) = self.session.find(None, &name).await? {
            cordon::ensure_replaceable(&old, &spec)?;
            maintenance::remove(self.session, &old).await?;
        }
        // Record the name first: the create may succeed although its response is lost.
        self.unfinished = Some(name.clone());
        let created = maintenance::create(self.session, &name, &spec, uid).await;
        if matches!(created, Err(Error::Conflict(_))) {
            self.unfinished = None;
        }
        created.map(|_| name)
    }

    async fn stop(&mut self) -> Result<(), Error> {
        if let Some(name) = &self.unfinished
            && let Some(found) = self.session.find::<NodeMaintenance>(None, name).await?
        {
            maintenance::remove(self.session, &found).await?;
        }
        self.unfinished = None;
        Ok(())
    }

    /// Deletes a finished pod, as kubectl does and a maintenance does not. Returns whether to wait for the pod.
    async fn delete_finished(&self, pod: &Pod) -> Result<bool, Error> {
        match self.session.delete(pod).await {
            Ok(()) | Err(Error::NotFound(_) | Error::Conflict(_)) => Ok(true),
            Err(Error::Forbidden(_)) => {
                note(&format!(
                    "Warning: no permission to delete the finished pod {}: it stays",
                    pod_fields::full_name(pod)
                ));
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    async fn wait(
        &mut self,
        node: &str,
        name: &str,
        before: &[Pod],
        pending: &mut PendingPods<'_>,
    ) -> Result<(), Error> {
        let known: BTreeSet<&str> = before.iter().map(pod_fields::uid).collect();
        let mut printed = Vec::new();
        let mut wait = Poller::new(self.session, REPEAT);
        let mut pause = PollPause::new(Api::all(self.session.client()));
        loop {
            let read = async {
                Ok((
                    observe(self.session, name, self.clock).await?,
                    self.pods(node).await?,
                ))
            };
            let Some((observed, mut found)) = wait.poll(Box::pin(read)).await? else {
                continue;
            };
            let (object, snapshot) = observed.ok_or_else(|| Error::Ended(format!("{name} was deleted")))?;
            self.report_gone(pending, &found)?;
            note_changes(&mut printed, blocker_lines(&snapshot));
            // Keep waiting while a pod is terminating: a maintenance counts it as gone once its containers have ended, but
            // kubectl waits until the Pod object is deleted.
            let is_leaving = |pod: &Pod| {
                pod.metadata.deletion_timestamp.is_some() && pending.contains_key(pod_fields::uid(pod))
            };
            // If the node is deleted, don't call `is_reached`. The deletion completes the maintenance early, which `is_reached`
            // would report as a failure of the drain.
            let is_deleted = snapshot.nodes.is_empty();
            if !is_deleted
                && DrainGoal::Drained.is_reached(&object, &snapshot)?
                && !found.iter().any(is_leaving)
            {
                self.unfinished = None;
                return Ok(());
            }
            fail_with(&permanent_failures(pending, &snapshot))?;
            // If new pods have arrived or the node is deleted, stop waiting as soon as the original pods are gone: kubectl waits
            // only for the pods that it found at the start.
            found.retain(|pod| !known.contains(pod_fields::uid(pod)) && !pod_fields::is_terminal(pod));
            let new = self.filter(&found);
            if pending.is_empty() && !(new.evicted.is_empty() && new.errors.is_empty()) {
                let names: Vec<String> = found.iter().map(pod_fields::full_name).collect();
                note(&format!(
                    "Warning: not waiting for volumes to detach, since pods have arrived despite the cordon: {}",
                    names.join(", ")
                ));
                return Ok(());
            }
            if pending.is_empty() && is_deleted {
                return Ok(());
            }
            pause
                .until(name, |one| DrainGoal::Drained.seems_decided(one), INTERVAL)
                .await;
        }
    }

    fn report_gone(&self, pending: &mut PendingPods<'_>, found: &[Pod]) -> Result<(), Error> {
        let found: PendingPods<'_> = found.iter().map(|pod| (pod_fields::uid(pod), pod)).collect();
        let now = self.session.cluster_time(self.clock);
        let done = if self.deletes() { "deleted" } else { "evicted" };
        for (uid, pod) in std::mem::take(pending) {
            let name = pod_fields::name(pod);
            match found.get(uid).map(|pod| exceeded_limit(pod, &self.spec, now)) {
                None => self.report(&format!("pod/{name} {done}"))?,
                Some(Some(limit)) => self.report(&format!(
                    "pod {name:?} has DeletionTimestamp older than {limit} seconds, skipping"
                ))?,
                Some(None) => drop(pending.insert(uid, pod)),
            }
        }
        Ok(())
    }

    /// Predicts from the PDBs what a dry run of each eviction would return, so that the user needs no permission to evict.
    async fn check_budgets(&self, evicted: &[&Pod]) -> Result<(), Error> {
        let mut errors = Vec::new();
        let groups = || evicted.chunk_by(|a, b| pod_fields::namespace(a) == pod_fields::namespace(b));
        let lists = try_each(groups(), |pods| {
            let namespace = pods.first().map(|pod| pod_fields::namespace(pod));
            self.session.all::<PodDisruptionBudget>(namespace)
        });
        for (of_namespace, all) in groups().zip(lists.await?) {
            for pod in of_namespace {
                if let Some(reason) = budgets::rejection(EvictionHealth::of(pod), &budgets::of_pod(pod, &all))
                {
                    errors.push(format!(
                        "{}: a PDB rejects the eviction ({reason})",
                        evicting(&pod_fields::full_name(pod))
                    ));
                }
            }
        }
        fail_with(&errors)
    }

    async fn pods(&self, node: &str) -> Result<Vec<Pod>, Error> {
        read::pods_on(self.session, &[node.to_owned()]).await
    }

    fn filter<'p>(&self, found: &'p [Pod]) -> FilteredPods<'p> {
        let allows_daemon_sets = self.flags.options.allows_daemon_sets();
        let matching = found.iter().filter(|pod| {
            self.selector
                .matches(|key| pod.labels().get(key).map(String::as_str))
        });
        filter(
            matching,
            &self.spec,
            allows_daemon_sets,
            self.session.cluster_time(self.clock),
        )
    }

    fn deletes(&self) -> bool {
        self.flags.options.kubectl.disable_eviction == Some(true)
    }

    fn report(&self, line: &str) -> Result<(), Error> {
        cordon::report(self.session, &self.flags.nodes, line)
    }
}

/// If every pending pod is blocked because several PDBs select it, returns an error for each. kubectl does not retry such an
/// eviction. Otherwise returns no errors.
fn permanent_failures(pending: &PendingPods<'_>, snapshot: &DrainSnapshot) -> Vec<String> {
    let failure = |pod: &&Pod| {
        let name = pod_fields::full_name(pod);
        let blocker = snapshot.blockers.iter().find(|blocker| blocker.pod == name)?;
        (blocker.reason == Reason::MultipleBudgets.as_str())
            .then(|| format!("{}: {}", evicting(&name), printable(&blocker.message)))
    };
    pending
        .values()
        .map(failure)
        .collect::<Option<_>>()
        .unwrap_or_default()
}

fn blocker_lines(snapshot: &DrainSnapshot) -> Vec<String> {
    let mut faults = snapshot.clone();
    faults.blockers.retain(|blocker| !is_routine(&blocker.reason));
    let blockers = snapshot.blockers.iter().map(|blocker| {
        let start = if blocker.pod.is_empty() {
            "waiting".to_owned()
        } else if is_routine(&blocker.reason) {
            format!("waiting to evict pod {}", blocker.pod)
        } else {
            evicting(&blocker.pod) + " (will retry)"
        };
        printable(&format!("{start}: {}: {}", blocker.reason, blocker.message))
    });
    blockers.chain(faults.hints(usize::MAX)).collect()
}

/// The start of kubectl's error message for a failed eviction. `pod` is `NAMESPACE/POD`.
fn evicting(pod: &str) -> String {
    let (namespace, name) = pod.split_once('/').unwrap_or_default();
    format!("error when evicting pods/{name:?} -n {namespace:?}")
}

fn note_changes(printed: &mut Vec<String>, lines: Vec<String>) {
    for line in lines.iter().filter(|line| !printed.contains(line)) {
        note(line);
    }
    *printed = lines;
}

/// Fails if there are errors.
fn fail_with(errors: &[String]) -> Result<(), Error> {
    match errors {
        [] => Ok(()),
        [only] => Err(Error::Refused(only.clone())),
        several => Err(Error::Several(several.to_vec())),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_own_pod_that_waits_is_no_error() {
        let blockers = ["OwnPodWaiting", "Budget"].map(
            |reason| json!({"node": "a", "namespace": "n", "pod": "p", "reason": reason, "message": "m"}),
        );
        let maintenance = serde_json::from_value(json!({"status": {"blockers": blockers}})).unwrap();
        assert_eq!(
            blocker_lines(&DrainSnapshot::from_status(&maintenance)),
            [
                "waiting to evict pod n/p: OwnPodWaiting: m",
                r#"error when evicting pods/"p" -n "n" (will retry): Budget: m"#
            ]
        );
    }
}
