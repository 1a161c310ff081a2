//! The command line of `rollout`, and the NodeRollout spec that the flags of `rollout start` produce.

use std::time::Duration;

use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser, TypedValueParser};
use clap::{Arg, ArgGroup, Args, Subcommand};
use drydock_client::noderollout::{
    Action, Breaker, ExternalAction, JobAction, MaintenanceTemplate, NodeRolloutSpec, RebootAction, Timeouts,
    Until, Window,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::flags::{DryRunFlag, Format, NodesFlags, WaitFlags, node_name};
use super::gates::GateFlags;
use super::options::DrainOptions;
use super::trigger::{TriggerFlags, limit};
use super::window::window;
use crate::args::bool_flag::BoolFlag as _;
use crate::args::duration::{parse_duration, seconds};
use crate::connection::api::typed;
use crate::error::Error;

/// A command for rollouts.
#[derive(Debug, Subcommand)]
pub enum RolloutCommand {
    /// Start a rollout. If the rollout is already running, apply the flags to it.
    #[command(mut_args = for_rollouts, after_help = "Examples:
  # Reboot every node of a pool, one at a time
  kubectl drydock rollout start -l pool=old --reboot

  # Print the order of the nodes and the next window, without starting
  kubectl drydock rollout start -l pool=old --reboot --window 'Sat 22:00-04:00 Europe/Berlin' --dry-run

  # From now on, reboot each node that needs it, unless a critical alert fires
  kubectl drydock rollout start -l pool=old --when reboot-required --reboot --block-on-alerts severity=critical

  # Run a Job on each node, two at a time, and wait for the end
  kubectl drydock rollout start -l pool=old --job ops/patch-node --max-unavailable 2 --wait

  # Run a command on this machine for each drained node
  kubectl drydock rollout start -l pool=old --exec 'ssh $NODE sudo ./patch.sh'")]
    Start(Box<StartFlags>),
    /// List all rollouts, or show one rollout with its active and failed nodes.
    #[command(after_help = "Examples:
  # Watch until the rollout is complete (exit code 0) or has failed (exit code 9)
  kubectl drydock rollout status kernel --watch")]
    Status(RolloutStatusFlags),
    /// Pause a rollout. Nodes that are in progress still finish.
    #[command(after_help = "Examples:
  kubectl drydock rollout pause kernel")]
    Pause(RolloutTarget),
    /// Resume a rollout that is paused, or that its circuit breaker has stopped.
    #[command(after_help = "Examples:
  kubectl drydock rollout resume kernel")]
    Resume(RolloutTarget),
    /// Drain failed nodes again, and repeat their action.
    #[command(after_help = "Examples:
  kubectl drydock rollout retry kernel node-a")]
    Retry {
        /// Which rollout.
        #[command(flatten)]
        target: RolloutTarget,
        /// The nodes to retry. By default, all failed nodes are retried.
        #[arg(value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Leave pending or failed nodes as they are, and continue with the others.
    #[command(after_help = "Examples:
  kubectl drydock rollout skip kernel node-a")]
    Skip {
        /// Which rollout.
        #[command(flatten)]
        target: RolloutTarget,
        /// The nodes.
        #[arg(value_name = "NODE", required = true)]
        nodes: Vec<String>,
    },
    /// Cancel and delete a rollout. Nodes that are draining return to service, no further action begins, running actions finish, and failed nodes
    /// stay cordoned.
    #[command(after_help = "Examples:
  kubectl drydock rollout cancel kernel --wait")]
    Cancel {
        /// Which rollout.
        #[command(flatten)]
        target: RolloutTarget,
        /// Waiting.
        #[command(flatten)]
        wait: WaitFlags,
    },
}

/// The rollout that a command changes.
#[derive(Debug, Clone, Args)]
pub struct RolloutTarget {
    /// The rollout.
    #[arg(value_name = "NAME")]
    pub name: String,
    /// The output format.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    pub output: Option<Format>,
}

/// `rollout status`.
#[derive(Debug, Clone, Args)]
pub struct RolloutStatusFlags {
    /// The rollout.
    #[arg(value_name = "NAME")]
    pub name: Option<String>,
    /// Watch until the rollout is complete or has failed. Without a name, watch until Ctrl-C.
    #[arg(short, long, switch())]
    pub watch: bool,
    /// List each node of the rollout: its outcome, when its drain and its action began and ended, the action's result, and its
    /// boot ID and versions before and after.
    #[arg(long, switch(), requires = "name", conflicts_with = "watch")]
    pub nodes: bool,
    /// How long to watch, such as 90s or 1h; 0 watches forever.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "0", requires_all = ["watch", "name"])]
    pub timeout: Duration,
    /// The output format.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    pub output: Option<Format>,
}

/// `rollout start`.
#[derive(Debug, Clone, Args)]
#[command(group = ArgGroup::new("waits").args(["wait", "exec"]).multiple(true))]
pub struct StartFlags {
    /// Which nodes.
    #[command(flatten)]
    pub nodes: NodesFlags,
    /// The name of the NodeRollout. By default, the name is derived from the nodes.
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// A human-readable reason, shown in events and messages.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    reason: String,
    /// Wait until the rollout is complete or has failed.
    #[arg(long, switch())]
    wait: bool,
    /// How long to wait, such as 90s or 1h; 0 waits forever. The rollout continues when the time is up.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "0", requires = "waits")]
    pub timeout: Duration,
    /// `--dry-run`.
    #[command(flatten)]
    pub dry_run: DryRunFlag,

    /// Have the node agent reboot each drained node.
    #[arg(long, switch(), help_heading = "Action", conflicts_with_all = ["job", "exec", "until"])]
    reboot: bool,
    /// Run a Job on each drained node. The Job is created from the template of this suspended CronJob.
    #[arg(long, value_name = "NAMESPACE/CRONJOB", value_parser = job, help_heading = "Action", conflicts_with_all = ["exec", "until"])]
    job: Option<JobAction>,
    /// Use this if the Job reboots the node. Its script must exit with 0 first, so delay the reboot, or else add an
    /// --after-gate that only a patched node passes.
    #[arg(long, optional_switch(), help_heading = "Action", requires = "job", conflicts_with_all = ["reboot", "exec", "until"])]
    expect_reboot: Option<bool>,
    /// Run this shell command on your machine for each drained node, with the node's name in $NODE. If the command exits
    /// with 0, the node returns to service, unless --until says otherwise. Any other exit code marks the node as failed.
    /// Implies --wait.
    #[arg(long, value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new(), help_heading = "Action")]
    pub exec: Option<String>,
    /// What the rollout waits for after it has drained a node. completed (the default): you complete the node's
    /// maintenance. rebooted: the node has rebooted. deleted: the Node object is deleted. drained: nothing, and the node
    /// stays out of service. recovered: the trigger of --when is false again.
    #[arg(long, value_name = "EVENT", ignore_case = true, value_parser = until(), help_heading = "Action")]
    until: Option<Until>,

    /// How many nodes of the pool may be unavailable, for whatever reason, such as 2 or 10% [default: 1].
    #[arg(long, value_name = "COUNT", value_parser = limit, help_heading = "Schedule")]
    max_unavailable: Option<IntOrString>,
    /// Group the nodes by this label, such as topology.kubernetes.io/zone, and work on one group at a time. The rollout
    /// finishes each group before it starts the next, unless you use --when.
    #[arg(long, value_name = "LABEL", help_heading = "Schedule")]
    topology_key: Option<String>,
    /// Start a node's drain only in this weekly maintenance window, such as 'Mon-Fri 22:00-04:00 Europe/Berlin' or 'mo,tu
    /// 9am-5pm'. The days default to every day, the times to the whole day, and the time zone to UTC. Repeatable.
    #[arg(long, value_name = "WINDOW", value_parser = window, help_heading = "Schedule")]
    window: Vec<Window>,
    /// Leave this node out of the rollout. Repeatable.
    #[arg(long, value_name = "NODE", help_heading = "Schedule")]
    skip_node: Vec<String>,
    /// Pause the rollout: it starts no node until you run rollout resume.
    #[arg(long, optional_switch(), help_heading = "Schedule")]
    paused: Option<bool>,
    /// Keep the rollout running indefinitely. Each time a node begins to match the selector, the rollout drains that node
    /// and runs the action.
    #[arg(long, optional_switch(), help_heading = "Schedule")]
    continuous: Option<bool>,

    /// How long a node must stay healthy after its return to service before it counts as done [default: 0].
    #[arg(long, value_name = "DURATION", value_parser = seconds, help_heading = "Checks")]
    min_ready: Option<i32>,
    /// If a node is not drained after this long, mark the node as failed and return it to service. The wait for busy pods
    /// does not count [default: 1h].
    #[arg(long, value_name = "DURATION", value_parser = seconds, help_heading = "Checks")]
    drain_timeout: Option<i32>,
    /// If a node's action has not ended after this long, mark the node as failed and leave it cordoned [default: 30m].
    #[arg(long, value_name = "DURATION", value_parser = seconds, help_heading = "Checks")]
    action_timeout: Option<i32>,
    /// If a node or the workloads that were evicted from it are not ready this long after the action, mark the node as
    /// failed [default: 15m].
    #[arg(long, value_name = "DURATION", value_parser = seconds, help_heading = "Checks")]
    return_timeout: Option<i32>,
    /// Start no further node while more nodes than this have failed [default: 0].
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(0..), help_heading = "Checks")]
    max_failed: Option<i32>,

    #[command(flatten)]
    trigger: TriggerFlags,
    #[command(flatten)]
    gates: GateFlags,
    /// The options of each node's drain.
    #[command(flatten)]
    options: DrainOptions,
}

/// Hides the options of `drain` that a rollout does not have, and rewords the help of those that differ for a rollout.
fn for_rollouts(flag: Arg) -> Arg {
    match flag.get_id().as_str() {
        "kubectl_compatible" | "ttl_after_complete" => flag.hide(true),
        "daemonset_pods" => flag.help("Whether DaemonSet pods are evicted after the other pods (drain) or stay on the node (ignore, the default)"),
        "complete_on_uncordon" => flag.help("Let kubectl uncordon complete a node's maintenance. Only with --until completed"),
        "exclude_from_load_balancers" => flag.help(
            "Take each drained node out of external load balancers before its action [default: true for reboots, if the cluster has a Service of type LoadBalancer or NodePort]",
        ),
        "entry_timeout" => flag.help(
            "If nothing but PDBs has blocked a step of the drain plan for this long, start the next step early [default: 30s]",
        ),
        _ if flag.get_help_heading() == Some(super::options::KUBECTL_HEADING) => flag.hide(true),
        _ => flag,
    }
}

impl StartFlags {
    /// Whether the command waits for the rollout to end.
    pub(crate) fn waits(&self) -> bool {
        self.wait || self.exec.is_some()
    }

    /// The circuit breaker (`spec.breaker`) for a rollout that gets its first trigger (`--when`). A `condition=` or `taint=`
    /// trigger gets the plugin's default limits, unless `--no-breaker` is set.
    pub(crate) fn first_breaker(&self) -> Option<Breaker> {
        self.trigger.breaker_with_defaults()
    }

    /// Whether `--no-breaker` asks to remove the rollout's circuit breaker.
    pub(crate) fn removes_breaker(&self) -> bool {
        self.trigger.removes_breaker()
    }

    /// A spec with the fields that the flags set. The action gets its default if no flag chooses one, but other fields stay
    /// unset. Call this only once, since `--plan -` consumes standard input.
    pub(crate) fn given(&self) -> Result<NodeRolloutSpec, Error> {
        let mut skipped_nodes: Vec<String> = self
            .skip_node
            .iter()
            .map(|one| node_name(one).to_owned())
            .collect();
        skipped_nodes.sort_unstable();
        skipped_nodes.dedup();
        let trigger = self.trigger.trigger();
        if trigger.is_some() && self.continuous == Some(false) {
            return Err(Error::Usage("--when implies --continuous".to_owned()));
        }
        if trigger.is_none() && self.until == Some(Until::Recovered) {
            return Err(Error::Usage("--until recovered requires --when".to_owned()));
        }
        Ok(NodeRolloutSpec {
            node_selector: Some(self.nodes.node_selector()?),
            template: self.template()?,
            max_unavailable: self.max_unavailable.clone(),
            topology_key: self.topology_key.clone().unwrap_or_default(),
            windows: self.window.clone(),
            action: self.action()?,
            gates: self.gates.gates(),
            min_ready_seconds: self.min_ready,
            timeouts: Timeouts {
                drain_seconds: self.drain_timeout,
                action_seconds: self.action_timeout,
                return_seconds: self.return_timeout,
            },
            max_failed: self.max_failed,
            paused: self.paused,
            continuous: (self.continuous == Some(true) || trigger.is_some()).then_some(true),
            skipped_nodes,
            retries: Vec::new(),
            trigger,
            breaker: self.trigger.breaker(),
            load_balancers: self.options.load_balancers()?,
        })
    }

    fn template(&self) -> Result<MaintenanceTemplate, Error> {
        if self.options.is_compatible() {
            return Err(Error::Usage(
                "rollouts do not take the flags of kubectl drain: see the drain options in --help".to_owned(),
            ));
        }
        let options = self.options.given()?;
        if options.ttl_seconds_after_complete.is_some() {
            return Err(Error::Usage(
                "--ttl-after-complete does not apply: a rollout deletes its own maintenances".to_owned(),
            ));
        }
        if self.exec.is_some() && options.complete_on_uncordon == Some(true) {
            return Err(Error::Usage(
                "--exec cannot be used with --complete-on-uncordon: the exit code returns the node"
                    .to_owned(),
            ));
        }
        Ok(MaintenanceTemplate {
            reason: self.reason.clone(),
            ..typed(options)?
        })
    }

    fn action(&self) -> Result<Action, Error> {
        let until = self.until.clone().unwrap_or_default();
        if self.exec.is_some() && until == Until::Drained {
            return Err(Error::Usage(
                "--exec cannot be used with --until drained, which has no action".to_owned(),
            ));
        }
        let job = self.job.clone().map(|job| JobAction {
            expect_reboot: self.expect_reboot.filter(|is_expected| *is_expected),
            ..job
        });
        Ok(Action {
            external: (!self.reboot && job.is_none()).then_some(ExternalAction { until }),
            job,
            reboot: self.reboot.then_some(RebootAction {}),
        })
    }
}

fn until() -> impl TypedValueParser<Value = Until> {
    PossibleValuesParser::new(["completed", "rebooted", "deleted", "drained", "recovered"]).map(|word| {
        let known = Until::KNOWN
            .iter()
            .find(|known| known.eq_ignore_ascii_case(&word));
        Until::from(known.copied().unwrap_or(&word))
    })
}

fn job(text: &str) -> Result<JobAction, &'static str> {
    match text.split_once('/') {
        Some((namespace, name)) if !namespace.is_empty() && !name.is_empty() => Ok(JobAction {
            namespace: namespace.to_owned(),
            from_cron_job: name.to_owned(),
            expect_reboot: None,
        }),
        _ => Err("expected NAMESPACE/CRONJOB"),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::{Value, json};

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(subcommand)]
        command: RolloutCommand,
    }

    /// The spec that these flags of `rollout start` produce. In `flags`, an underscore stands for a space within an argument.
    fn spec(flags: &str) -> Result<Value, String> {
        let line = format!("rollout start a {flags}");
        let words = line.split_whitespace().map(|word| word.replace('_', " "));
        match Line::try_parse_from(words)
            .map_err(|error| error.to_string())?
            .command
        {
            RolloutCommand::Start(flags) => Ok(json!(flags.given().map_err(|error| error.to_string())?)),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn each_flag_sets_its_field_and_no_other() {
        let night = json!({"start": "22:00", "end": "04:00"});
        let cases = json!({
            "--exec true --timeout 1h": {"action": {"external": {"until": "Completed"}}},
            "--reboot --wait --timeout 1h": {"action": {"reboot": {}}},
            "--job ops/patch --expect-reboot": {"action": {"job": {"namespace": "ops", "fromCronJob": "patch", "expectReboot": true}}},
            "--until rebooted --exec true": {"action": {"external": {"until": "Rebooted"}}},
            "--until Drained": {"action": {"external": {"until": "Drained"}}},
            "--max-unavailable 2": {"maxUnavailable": 2},
            "--max-unavailable 10%": {"maxUnavailable": "10%"},
            "--topology-key rack": {"topologyKey": "rack"},
            "--window 22:00-04:00 --window 22:00-04:00_UTC": {"windows": [night, {"start": "22:00", "end": "04:00", "timeZone": "UTC"}]},
            "--window sat-mon,Sun,Wed_22:00-04:00_Europe/Berlin": {"windows": [
                {"days": ["Mon", "Wed", "Sat", "Sun"], "start": "22:00", "end": "04:00", "timeZone": "Europe/Berlin"},
            ]},
            "--after-gate b=true --before-gate a=1==1": {"gates": [
                {"name": "a", "when": "Before", "expression": "1==1"}, {"name": "b", "when": "After", "expression": "true"},
            ]},
            "--skip-node node/b --skip-node b": {"skippedNodes": ["b"]},
            "--paused --continuous": {"paused": true, "continuous": true},
            "--when node.x --when-for 1m --until recovered": {
                "continuous": true, "trigger": {"expression": "node.x", "forSeconds": 60}, "action": {"external": {"until": "Recovered"}},
            },
            "--when node.x --max-triggered 5 --max-starts 2 --max-starts-per 1d": {
                "continuous": true, "trigger": {"expression": "node.x"}, "breaker": {"maxTriggered": 5, "maxStarts": 2, "perSeconds": 86400},
            },
            "--load-balancer-delay 1m": {"loadBalancers": {"exclude": true, "delaySeconds": 60}},
            "--exclude-from-load-balancers=false": {"loadBalancers": {"exclude": false}},
            "--block-on-alerts a=b --prometheus-source p": {"gates": [{
                "name": "alerts", "when": "Before",
                "prometheus": {"source": "p", "query": r#"ALERTS{alertname!~"DrydockRollout.*|DrydockDrainStuck",a="b"}"#},
            }]},
            "--busy-pod-timeout 1m": {"template": {"busyPodTimeoutSeconds": 60}},
            "--min-ready 1m --max-failed 3": {"minReadySeconds": 60, "maxFailed": 3},
            "--drain-timeout 1s --action-timeout 2s --return-timeout 3s": {"timeouts": {"drainSeconds": 1, "actionSeconds": 2, "returnSeconds": 3}},
            "--reason disk --emptydir-pods block --ignore-pdbs-after 9s": {"template": {
                "reason": "disk", "emptyDirPods": "Block", "escalation": {"ignoreBudgetsAfterSeconds": 9},
            }},
        });
        for (flags, fields) in cases.as_object().unwrap() {
            let mut expected = spec("").unwrap().as_object().unwrap().clone();
            expected.extend(fields.as_object().unwrap().clone());
            assert_eq!(spec(flags), Ok(json!(expected)), "{flags}");
        }
    }

    #[test]
    fn only_conditions_and_taints_get_a_breaker_by_default() {
        for (flags, breaker) in [
            (
                "condition=KernelDeadlock",
                json!({"maxTriggered": "20%", "maxStarts": 3}),
            ),
            (
                "taint=notice --max-starts 9",
                json!({"maxTriggered": "20%", "maxStarts": 9}),
            ),
            ("taint=notice --no-breaker", Value::Null),
            ("reboot-required", Value::Null),
            ("reboot-required --max-starts 9", json!({"maxStarts": 9})),
            ("node.x", Value::Null),
        ] {
            let line = Line::parse_from(format!("rollout start a --when {flags}").split(' '));
            let RolloutCommand::Start(start) = line.command else {
                panic!()
            };
            assert_eq!(json!(start.first_breaker()), breaker, "{flags}");
        }
    }

    #[test]
    fn a_wrong_command_line_names_its_fault() {
        for (flags, cause) in [
            ("--reboot --exec true", "--exec"),
            ("--reboot --job a/b", "--job"),
            ("--job patch", "NAMESPACE/CRONJOB"),
            ("--expect-reboot", "--job"),
            ("--reboot --expect-reboot", "--expect-reboot"),
            ("--exec=", "--exec"),
            ("--exec true --until drained", "no action"),
            ("--exec true --complete-on-uncordon", "exit code"),
            ("--timeout 1h", "--wait"),
            ("--max-unavailable 0", "--max-unavailable"),
            ("--max-unavailable 101%", "--max-unavailable"),
            ("--window 22:00-04:00_Europe/Atlantis", "Atlantis"),
            ("--before-gate node.a==1", "NAME=CEL"),
            ("--before-gate node.a!=1", "NAME=CEL"),
            ("--when reboot", "reboot-required"),
            ("--when condition=Ready", "Ready=False"),
            ("--when condition=A=maybe", "Unknown"),
            ("--when taint=a'b", "valid name"),
            ("--when taint=a --continuous=false", "implies --continuous"),
            ("--until recovered", "requires --when"),
            ("--max-starts 3", "--when"),
            ("--when taint=a --no-breaker --max-starts 3", "--no-breaker"),
            ("--prometheus-source p", "--block-on-alerts"),
            ("--freeze-configmap freeze", "NAMESPACE/NAME"),
            (
                "--exclude-from-load-balancers=false --load-balancer-delay 1s",
                "--load-balancer-delay",
            ),
            ("--ignore-daemonsets", "flags of kubectl drain"),
            ("--ttl-after-complete 1h", "does not apply"),
        ] {
            let error = spec(flags).unwrap_err();
            assert!(error.contains(cause), "{flags}: {error}");
        }
    }
}
