//! Advice for a pending pod that preempts other pods, its *victims*. The advice names the victims that the pod is waiting for.

use drydock_client::evictionrequest::EvictionRequest;
use drydock_drain::pods::pod_fields;
use drydock_drain::requests::preemption::{Preemption, nominated_node};
use drydock_drain::text::shell;

use super::Facts;
use super::steps::{Advice, text_only, with_command};

/// How many victims the advice names at most.
const MAX_VICTIMS: usize = 5;

/// A step for each victim, up to `MAX_VICTIMS`; `None` unless the pod is nominated to a node.
pub(super) fn advice(facts: &Facts<'_>) -> Option<Vec<Advice>> {
    let pod = facts.pod?;
    let node = shell::quoted(nominated_node(pod)?);
    let victim = |request: &EvictionRequest| {
        let preemption =
            Preemption::of(request).filter(|one| one.uid == pod_fields::uid(pod) && !one.is_withdrawn)?;
        let namespace = shell::quoted(request.metadata.namespace.as_deref()?);
        let name = shell::quoted(&request.spec.target.pod.as_ref()?.name);
        Some(with_command(
            format!(
                "The pod waits on node {node} for its preemption victim {namespace}/{name}, which is deleted by \
                 {:.0}. See what the victim is waiting for:",
                preemption.deadline
            ),
            format!("kubectl drydock explain pod/{name} -n {namespace}"),
        ))
    };
    let open = facts.related.requests.iter().filter(|one| !one.is_finished());
    let mut steps: Vec<Advice> = open.filter_map(victim).collect();
    let count = steps.len();
    if count == 0 {
        let object = shell::object("pod", pod_fields::name(pod), pod_fields::namespace(pod));
        steps.push(with_command(
            format!("The pod is nominated to node {node}. None of the EvictionRequests that you may read is for a pod \
                that it preempts. See the pod's events:"),
            format!("kubectl describe {object}"),
        ));
    } else if count > MAX_VICTIMS {
        steps.truncate(MAX_VICTIMS);
        steps.push(text_only(format!("The pod waits for {count} victims in all.")));
    }
    Some(steps)
}
