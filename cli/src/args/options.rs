//! The options of a drain, which `drain`, `preflight` and `rollout start` share.
//!
//! A *maintenance* is the NodeMaintenance object of a drain. A *compatible* drain (`--kubectl-compatible`) behaves like
//! `kubectl drain`.

use std::path::PathBuf;

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use drydock_client::nodemaintenance::{
    DaemonSetPods, ENTRY_TIMEOUT_SECONDS, Escalation, LoadBalancers, NodeMaintenanceSpec, PodPolicy, Stage,
};
use drydock_machinery::disposable_volumes;
use drydock_machinery::field_error::FieldPath;

use crate::args::bool_flag::BoolFlag as _;
use crate::args::duration::seconds;
use crate::args::plan::read_plan;
use crate::args::selectors;
use crate::error::Error;

/// How long the maintenances of `cordon` and of a compatible drain are kept after they complete. Scripts that were written for
/// kubectl never delete them.
pub(crate) const COMPATIBLE_TTL_SECONDS: i32 = 600;

/// The options of a drain.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Drain options")]
pub struct DrainOptions {
    /// A file with the drain plan, which sets the order of evictions: a list of {podType, podPriority, podSelector}, or
    /// an object with the field drainPlan. Pass - for standard input. Pods that the plan does not name are evicted too;
    /// to leave pods on the node, use --only-pods.
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,
    /// Drain only the pods that match this label selector.
    #[arg(long, value_name = "SELECTOR", conflicts_with = "pod_selector")]
    only_pods: Option<String>,
    /// Whether DaemonSet pods are evicted after the other pods (drain, the default) or stay on the node (ignore). A
    /// kubectl-compatible drain defaults to kubectl's behavior.
    #[arg(long, value_name = "POLICY", ignore_case = true, conflicts_with = "ignore_daemonsets",
        value_parser = one_of([("drain", DaemonSetPods::Drain), ("ignore", DaemonSetPods::Ignore)]))]
    pub daemonset_pods: Option<DaemonSetPods>,
    /// Whether pods without a controller are evicted, and so lost, or block the drain of their node. Without this flag, the
    /// command changes nothing if it finds such a pod, and one that appears later blocks.
    #[arg(long, value_name = "POLICY", ignore_case = true, conflicts_with = "force",
        value_parser = one_of([("evict", PodPolicy::Evict), ("block", PodPolicy::Block)]))]
    unmanaged_pods: Option<PodPolicy>,
    /// Whether pods with an emptyDir volume are evicted, and so lose its data, or block the drain of their node. With
    /// evict-disposable, a pod is evicted if it lists its writable emptyDir volumes in the annotation
    /// cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes. Without this flag, the same applies, but
    /// the command changes nothing if it finds a pod that would block. A kubectl-compatible drain defaults to kubectl's behavior.
    #[arg(long, value_name = "POLICY", ignore_case = true, conflicts_with = "delete_emptydir_data",
        value_parser = one_of([("evict", PodPolicy::Evict), ("evict-disposable", PodPolicy::EvictDisposable), ("block", PodPolicy::Block)]))]
    emptydir_pods: Option<PodPolicy>,
    /// The emptyDir volumes that this drain may destroy, as if their pods had declared them disposable. Separate the entries
    /// by commas. An entry is VOLUME or NAMESPACE/VOLUME, in which * matches any text. Repeating the command replaces the list
    /// of a running drain, and '' empties it. Ignored under --emptydir-pods=block, the default of a kubectl-compatible drain.
    #[arg(long, value_name = "VOLUMES", value_delimiter = ',')]
    disposable_volumes: Option<Vec<String>>,
    /// Let kubectl uncordon end the drain; otherwise Drydock cordons the node again. Only for a drain of one node that
    /// you name.
    #[arg(long, optional_switch())]
    complete_on_uncordon: Option<bool>,
    /// If nothing but PDBs has blocked a step of the drain plan for this long, start the next step early [default: 30s; with
    /// --plan, never, except with --kubectl-compatible].
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    entry_timeout: Option<i32>,
    /// How long to wait at most for the volumes of evicted pods to detach; 0 does not wait [default: 5m].
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    volume_detach_timeout: Option<i32>,
    /// The longest wait for a busy pod to finish before it is evicted; 0 does not wait. A busy pod is one that can
    /// finish, such as a Job's, and has a do-not-evict mark, such as karpenter.sh/do-not-disrupt [default: 45m; 0 with
    /// --kubectl-compatible].
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    busy_pod_timeout: Option<i32>,
    /// Take each node out of external load balancers once its pods are gone, until it returns to service.
    #[arg(long, optional_switch())]
    exclude_from_load_balancers: Option<bool>,
    /// After a node is excluded from load balancers, wait this long before the node counts as drained. Implies
    /// --exclude-from-load-balancers [default: 30s].
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    load_balancer_delay: Option<i32>,
    /// Override the termination grace period of the pods.
    #[arg(long, value_name = "DURATION", value_parser = seconds, conflicts_with = "grace_period")]
    pod_grace_period: Option<i32>,
    /// Once the drain has run this long, evict pods without waiting for surges, hooks or other interceptors; 0 does so at
    /// once. PDBs still apply, and a protected pod still waits for the hook that saves its data. Warning: this applies to the
    /// pods on all nodes of the drain, not only to a blocked pod, and it also evicts pods that are marked do-not-disrupt.
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    skip_interceptors_after: Option<i32>,
    /// Once the drain has run this long, delete pods instead of evicting them; 0 does so at once. Warning: this bypasses
    /// PDBs, which can cause downtime or a loss of quorum. It applies to every pod on every node of the drain, including
    /// pods that are marked do-not-disrupt.
    #[arg(long, value_name = "DURATION", value_parser = seconds, conflicts_with = "disable_eviction")]
    ignore_pdbs_after: Option<i32>,
    /// Stop waiting for a terminating pod this long after its deletionTimestamp. Warning: the pod's processes may still
    /// run when the node counts as drained.
    #[arg(long, value_name = "DURATION", value_parser = seconds, conflicts_with = "skip_wait_for_delete_timeout")]
    ignore_terminating_after: Option<i32>,
    /// Delete the NodeMaintenance this long after it is completed [default: never; 10m with --kubectl-compatible].
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    ttl_after_complete: Option<i32>,
    /// Behave like kubectl drain: cordon all nodes, drain them one at a time, and wait. The command rejects the same pods
    /// as kubectl, prints the same lines, and exits with 1 on any failure. kubectl uncordon ends the drain.
    #[arg(long, optional_switch())]
    pub kubectl_compatible: Option<bool>,
    /// The flags of `kubectl drain`.
    #[command(flatten)]
    pub kubectl: KubectlFlags,
}

/// The heading of [`KubectlFlags`] in the help.
pub(super) const KUBECTL_HEADING: &str = "Flags of kubectl drain (each implies --kubectl-compatible)";

/// The flags of `kubectl drain`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = KUBECTL_HEADING)]
pub struct KubectlFlags {
    /// Also evict pods without a controller.
    #[arg(long, optional_switch())]
    force: Option<bool>,
    /// Leave DaemonSet pods on the node instead of failing.
    #[arg(long, optional_switch())]
    pub ignore_daemonsets: Option<bool>,
    /// Also evict pods with an emptyDir volume, whose data is lost.
    #[arg(long, optional_switch())]
    delete_emptydir_data: Option<bool>,
    /// Override the termination grace period of the pods. With a negative value, each pod keeps its own grace period.
    #[arg(
        long,
        value_name = "SECONDS",
        allow_negative_numbers = true,
        overrides_with = "grace_period"
    )]
    grace_period: Option<i64>,
    /// Drain only the pods that match this label selector.
    #[arg(long, value_name = "SELECTOR")]
    pod_selector: Option<String>,
    /// Delete pods instead of evicting them. This bypasses PDBs and interceptors.
    #[arg(long, optional_switch())]
    pub disable_eviction: Option<bool>,
    /// Stop waiting for a terminating pod this long after its deletionTimestamp; 0 always waits.
    #[arg(long, value_name = "SECONDS", allow_negative_numbers = true)]
    skip_wait_for_delete_timeout: Option<i32>,
    /// List objects in pages of this size; 0 turns paging off [default: 500].
    #[arg(long, value_name = "COUNT")]
    pub chunk_size: Option<u32>,
}

impl DrainOptions {
    /// Whether a compatible drain accepts a node with DaemonSet pods.
    pub(crate) fn allows_daemon_sets(&self) -> bool {
        self.kubectl.ignore_daemonsets == Some(true) || self.daemonset_pods.is_some()
    }

    /// Whether the drain behaves as `kubectl drain`.
    pub(crate) fn is_compatible(&self) -> bool {
        self.kubectl_compatible == Some(true) || self.kubectl != KubectlFlags::default()
    }

    /// The spec of a new maintenance, without its nodes. Call this only once, since `--plan -` consumes standard input.
    pub(crate) fn spec(&self) -> Result<NodeMaintenanceSpec, Error> {
        Ok(self.with_defaults(self.given()?))
    }

    /// A spec with the stage `Drain` and the fields that the flags set. No defaults are added, so that a repeated `drain` command
    /// changes no other field of the existing maintenance.
    pub(crate) fn given(&self) -> Result<NodeMaintenanceSpec, Error> {
        let kubectl = &self.kubectl;
        if self.is_compatible() && [self.kubectl_compatible, self.complete_on_uncordon].contains(&Some(false))
        {
            return Err(Error::Usage(
                "the flags of kubectl drain imply --kubectl-compatible and --complete-on-uncordon".to_owned(),
            ));
        }
        let consent = |flag: Option<bool>| (flag == Some(true)).then_some(PodPolicy::Evict);
        let at_once = (kubectl.disable_eviction == Some(true)).then_some(0);
        let skip_wait = kubectl
            .skip_wait_for_delete_timeout
            .filter(|seconds| *seconds > 0);
        let grace_period = kubectl.grace_period.filter(|seconds| *seconds >= 0);
        let escalation = Escalation {
            skip_interceptors_after_seconds: self.skip_interceptors_after.or(at_once),
            ignore_budgets_after_seconds: self.ignore_pdbs_after.or(at_once),
            ignore_terminating_after_seconds: self.ignore_terminating_after.or(skip_wait),
        };
        let pod_selector =
            match &self.only_pods {
                Some(text) => Some(selectors::pods("--only-pods", text)?.ok_or_else(|| {
                    Error::Usage("--only-pods is empty: it would select every pod".to_owned())
                })?),
                None => selectors::pods(
                    "--pod-selector",
                    kubectl.pod_selector.as_deref().unwrap_or_default(),
                )?,
            };
        Ok(NodeMaintenanceSpec {
            stage: Stage::Drain,
            drain_plan: self
                .plan
                .as_deref()
                .map(read_plan)
                .transpose()?
                .unwrap_or_default(),
            pod_selector,
            daemon_set_pods: self.daemonset_pods.clone(),
            unmanaged_pods: self.unmanaged_pods.clone().or(consent(kubectl.force)),
            empty_dir_pods: self
                .emptydir_pods
                .clone()
                .or(consent(kubectl.delete_emptydir_data)),
            disposable_volumes: self
                .disposable_volumes
                .as_deref()
                .map(volume_entries)
                .transpose()?,
            complete_on_uncordon: self.complete_on_uncordon,
            entry_timeout_seconds: self.entry_timeout,
            volume_detach_timeout_seconds: self.volume_detach_timeout,
            busy_pod_timeout_seconds: self.busy_pod_timeout,
            grace_period_seconds: self.pod_grace_period.map(i64::from).or(grace_period),
            escalation: (escalation != Escalation::default()).then_some(escalation),
            ttl_seconds_after_complete: self.ttl_after_complete,
            load_balancers: self.load_balancers()?,
            ..NodeMaintenanceSpec::default()
        })
    }

    /// `spec.loadBalancers`, as the flags set it. `None` if neither flag for load balancers is given.
    pub(super) fn load_balancers(&self) -> Result<Option<LoadBalancers>, Error> {
        let mut options = LoadBalancers::default();
        options.delay_seconds = self.load_balancer_delay;
        options.exclude = match (self.exclude_from_load_balancers, self.load_balancer_delay) {
            (None, None) => return Ok(None),
            (Some(false), Some(_)) => {
                return Err(Error::Usage(
                    "--load-balancer-delay implies --exclude-from-load-balancers".to_owned(),
                ));
            }
            (exclude, _) => exclude.unwrap_or(true),
        };
        Ok(Some(options))
    }

    /// Adds what makes a compatible drain behave like kubectl. Other fields stay unset, and mean the same as in a manifest.
    pub(crate) fn with_defaults(&self, mut spec: NodeMaintenanceSpec) -> NodeMaintenanceSpec {
        spec.load_balancers.take_if(|options| !options.exclude);
        if self.is_compatible() {
            spec.complete_on_uncordon = Some(true);
            spec.daemon_set_pods.get_or_insert(DaemonSetPods::Ignore);
            spec.unmanaged_pods.get_or_insert(PodPolicy::Block);
            spec.empty_dir_pods.get_or_insert(PodPolicy::Block);
            spec.busy_pod_timeout_seconds.get_or_insert(0);
            // kubectl evicts all pods at once, so not even a plan with entries of its own is strict.
            spec.entry_timeout_seconds.get_or_insert(ENTRY_TIMEOUT_SECONDS);
            spec.ttl_seconds_after_complete
                .get_or_insert(COMPATIBLE_TTL_SECONDS);
        }
        spec
    }
}

/// The entries of `--disposable-volumes`. They are validated here, since `preflight` and a dry run do not ask the server.
fn volume_entries(given: &[String]) -> Result<Vec<String>, Error> {
    let entries = given.iter().map(|entry| entry.trim().to_owned());
    let entries: Vec<_> = entries.filter(|entry| !entry.is_empty()).collect();
    let errors = disposable_volumes::validate(&entries, &FieldPath::new("--disposable-volumes"));
    if errors.is_empty() {
        Ok(entries)
    } else {
        Err(Error::Usage(errors.to_string()))
    }
}

fn one_of<T: Clone + Send + Sync + 'static, const N: usize>(
    choices: [(&'static str, T); N],
) -> impl TypedValueParser<Value = T> {
    PossibleValuesParser::new(choices.each_ref().map(|(word, _)| *word)).try_map(move |given| {
        let choice = choices.iter().find(|(word, _)| word.eq_ignore_ascii_case(&given));
        choice.map(|(_, value)| value.clone()).ok_or("unknown value")
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::{Value, json};

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        options: DrainOptions,
    }

    fn spec(flags: &str) -> Option<Value> {
        let line = Line::try_parse_from(format!("drain {flags}").split_whitespace()).ok()?;
        Some(json!(line.options.spec().ok()?))
    }

    #[test]
    fn each_flag_sets_its_field_and_no_other() {
        let plain = json!({"nodeSelector": null, "stage": "Drain"});
        let compatible = json!({
            "nodeSelector": null, "stage": "Drain", "entryTimeoutSeconds": 30, "completeOnUncordon": true,
            "daemonSetPods": "Ignore", "unmanagedPods": "Block", "emptyDirPods": "Block", "ttlSecondsAfterComplete": 600,
            "busyPodTimeoutSeconds": 0,
        });
        let check = |defaults: &Value, cases: Value| {
            for (flags, fields) in cases.as_object().unwrap() {
                let mut expected = defaults.as_object().unwrap().clone();
                expected.extend(fields.as_object().unwrap().clone());
                assert_eq!(spec(flags), Some(json!(expected)), "{flags}");
            }
        };
        let selector = json!({"matchExpressions": [{"key": "app", "operator": "NotIn", "values": ["a"]}]});
        check(
            &plain,
            json!({
                "": {},
                "--only-pods app!=a": {"podSelector": selector},
                "--daemonset-pods Ignore": {"daemonSetPods": "Ignore"},
                "--unmanaged-pods block": {"unmanagedPods": "Block"},
                "--emptydir-pods Evict": {"emptyDirPods": "Evict"},
                "--disposable-volumes a,*-b, --disposable-volumes c/*": {"disposableVolumes": ["a", "*-b", "c/*"]},
                "--disposable-volumes=": {"disposableVolumes": []},
                "--emptydir-pods evict-disposable": {"emptyDirPods": "EvictDisposable"},
                "--complete-on-uncordon": {"completeOnUncordon": true},
                "--entry-timeout 1m": {"entryTimeoutSeconds": 60},
                "--volume-detach-timeout 0": {"volumeDetachTimeoutSeconds": 0},
                "--busy-pod-timeout 0": {"busyPodTimeoutSeconds": 0},
                "--pod-grace-period 500ms": {"gracePeriodSeconds": 1},
                "--skip-interceptors-after 1s": {"escalation": {"skipInterceptorsAfterSeconds": 1}},
                "--ignore-pdbs-after 2s": {"escalation": {"ignoreBudgetsAfterSeconds": 2}},
                "--ignore-terminating-after 3s": {"escalation": {"ignoreTerminatingAfterSeconds": 3}},
                "--exclude-from-load-balancers": {"loadBalancers": {"exclude": true}},
                "--exclude-from-load-balancers=false": {},
                "--ttl-after-complete 1h": {"ttlSecondsAfterComplete": 3600},
            }),
        );
        check(
            &compatible,
            json!({
                "--kubectl-compatible": {},
                "--ignore-daemonsets": {},
                "--chunk-size=0": {},
                "--ignore-daemonsets --busy-pod-timeout 1m": {"busyPodTimeoutSeconds": 60},
                "--force --force=false": {},
                "--grace-period -1 --skip-wait-for-delete-timeout=0 --pod-selector= --disable-eviction=false": {},
                "--force=True": {"unmanagedPods": "Evict"},
                "--delete-emptydir-data": {"emptyDirPods": "Evict"},
                "--grace-period=0": {"gracePeriodSeconds": 0},
                "--pod-selector=app!=a": {"podSelector": selector},
                "--disable-eviction": {"escalation": {"skipInterceptorsAfterSeconds": 0, "ignoreBudgetsAfterSeconds": 0}},
                "--skip-wait-for-delete-timeout 9": {"escalation": {"ignoreTerminatingAfterSeconds": 9}},
                "--kubectl-compatible --entry-timeout 5s": {"entryTimeoutSeconds": 5},
            }),
        );
    }

    #[test]
    fn ambiguous_options_are_rejected() {
        for flags in [
            "--only-pods=",
            "--only-pods a --only-pods b",
            "--only-pods a --pod-selector b",
            "--pod-selector size>3",
            "--force --unmanaged-pods block",
            "--force --kubectl-compatible=false",
            "--force=maybe",
            "--unmanaged-pods blok",
            "--unmanaged-pods evict-disposable",
            "--ignore-pdbs-after 999999h",
            "--disposable-volumes a/b/c",
        ] {
            assert_eq!(spec(flags), None, "{flags}");
        }
    }
}
