//! Advice for a pod that waits for an EvictionHook. A hook can limit how many of its pods are disrupted at once: each such pod
//! then occupies a *slot*, and the other pods wait for a free one.

use std::collections::HashSet;

use drydock_client::evictionhook::{EvictionHook, NAME_LABEL, Phase, hook_name};
use drydock_drain::hooks;
use drydock_drain::pods::{self, pod_fields};
use drydock_drain::text::shell;

use super::Facts;
use super::hook_failure::HookFailure;
use super::steps::{Advice, text_only, with_command};
use crate::readiness;

/// The name of the active interceptor, if that is a hook.
fn interceptor<'a>(facts: &Facts<'a>) -> Option<&'a str> {
    let active = facts.request?.status.as_ref()?.active_interceptors.first()?;
    hook_name(active).map(|_| active.as_str())
}

/// The hook that is the active interceptor, if the user may read it.
pub(super) fn active<'a>(facts: &Facts<'a>) -> Option<&'a EvictionHook> {
    let namespace = pod_fields::namespace(facts.pod?);
    hooks::find(&facts.related.hooks, namespace, interceptor(facts)?)
}

/// Sentences that say whether the active hook is failing, what it does, and which pods occupy its slots.
pub(super) fn sentences(facts: &Facts<'_>) -> Vec<String> {
    let all = active(facts).map(|hook| {
        [
            Some(hooks::describe(hook)),
            hooks::fault(hook),
            hooks::describe_slot_holders(hook),
        ]
    });
    let failure = facts
        .request
        .and_then(|request| HookFailure::of(request, &facts.related.hooks));
    let failure = failure.map(|failure| failure.describe(Some(facts.now)));
    failure
        .into_iter()
        .chain(all.into_iter().flatten().flatten())
        .collect()
}

/// Whether the pod belongs to a Job that a hook runs. The hook's status must list the Job, since anybody can put a hook's label
/// on a pod.
pub(super) fn runs_job_of_pod(facts: &Facts<'_>) -> bool {
    let Some(pod) = facts.pod else { return false };
    let job = pods::controller(&pod.metadata).map(|owner| &owner.name);
    facts.related.hooks.iter().any(|hook| {
        hook.metadata.namespace == pod.metadata.namespace
            && pod_fields::label(pod, NAME_LABEL) == Some(hooks::name(hook))
            && hooks::slots(hook).iter().any(|slot| Some(&slot.job) == job)
    })
}

/// Advice if the hook fails for a pod that has a failing container: either this pod, or a pod that occupies the slot that this
/// pod waits for.
pub(super) fn broken_pod(facts: &Facts<'_>) -> Option<Vec<Advice>> {
    let own = facts.pod?;
    let (pod, failure) = if HookFailure::of(facts.request?, &facts.related.hooks).is_some() {
        (own, readiness::failures(own).next()?)
    } else {
        let hook = active(facts)?;
        let slots = hooks::slots(hook);
        if slots.iter().any(|slot| slot.uid == pod_fields::uid(own)) {
            return None;
        }
        let retried = slots.iter().filter(|slot| hooks::is_retried(&hook.spec, slot));
        let retried: HashSet<&str> = retried.map(|slot| slot.uid.as_str()).collect();
        let others = facts.related.neighbours.iter();
        others
            .filter(|other| retried.contains(pod_fields::uid(other)))
            .find_map(|other| Some((other, readiness::failures(other).next()?)))?
    };
    let name = pod_fields::name(pod);
    let mut advice = vec![
        with_command(
            format!("The hook fails for {name}, in which {failure}. See why:"),
            failure.command(pod),
        ),
        text_only(format!(
            "Repair {name}, or roll back the deploy that broke it. The hook is retried until it succeeds or that pod is gone."
        )),
    ];
    // Offer a deletion only if a controller would recreate the pod. Do not offer it if the failed container is running again,
    // since the container may be recovering.
    if pods::workload(&pod.metadata).is_some() && !failure.is_running {
        let text = format!(
            "Or delete {name} without running the hook. The pod's emptyDir data and any work that the pod has not \
             handed over are lost for good:"
        );
        let object = shell::object("pod", name, pod_fields::namespace(pod));
        advice.push(with_command(text, format!("kubectl delete {object}")).risky());
    }
    Some(advice)
}

/// The advice on where to look first, such as at the hook's Job for this pod, or at another pod that occupies a slot. `None`
/// unless a hook is the active interceptor.
pub(super) fn first_diagnostic_step(facts: &Facts<'_>) -> Option<Advice> {
    let (pod, name) = (facts.pod?, hook_name(interceptor(facts)?)?);
    let namespace = pod_fields::namespace(pod);
    let by_slots = active(facts).and_then(|hook| {
        let slots = hooks::slots(hook);
        let Some(own) = slots.iter().find(|slot| slot.uid == pod_fields::uid(pod)) else {
            let holder = slots.first().filter(|_| hook.spec.effective_group().is_some())?;
            let (name, namespace) = (shell::quoted(&holder.pod), shell::quoted(namespace));
            return Some(if holder.phase == Phase::Replacing {
                let text =
                    "The hook starts for the next pod once the workload has as many ready pods as before the last \
                     eviction. See the pods:";
                with_command(text, format!("kubectl get pods -n {namespace} -o wide"))
            } else {
                let command = format!("kubectl drydock explain pod/{name} -n {namespace}");
                with_command("This pod waits while another pod uses the hook's slot. See what that pod is waiting for:", command)
            });
        };
        let text = match own.phase {
            Phase::Failed => "The hook failed, and Drydock will retry it. Find the cause in the log of the hook's \
                Job, and fix it:",
            Phase::Running => "Wait for the hook. See the log of its Job:",
            _ => return None,
        };
        Some(with_command(text, hooks::log_command(hook, own)?))
    });
    let fallback = || {
        with_command(
            "See the hook's status and events:",
            hooks::describe_command(namespace, name),
        )
    };
    Some(by_slots.unwrap_or_else(fallback))
}
