//! Why the only writer of a volume gets no surge. The bridge creates no request for such a pod, so no message says it.

use drydock_machinery::interceptors::Declarations;
use serde_json::json;

use super::Facts;
use super::steps::{Advice, does, says};
use crate::surge::{self, Consent, DEPLOYMENT_INTERCEPTOR, SURGE_ANNOTATION, Skip};
use crate::workloads::owner;
use crate::{pod_fields, shell};

pub(super) fn advice(facts: &Facts<'_>) -> Option<Advice> {
    if facts.surroundings.is_surge_off {
        return None;
    }
    let pod = facts.pod.filter(|pod| !surge::is_marked(&pod.metadata))?;
    let workload = facts.surroundings.workloads.of(pod);
    let workload = workload.filter(|one| surge::opt_in(&one.metadata) != Ok(Some(false)))?;
    let deployment = workload.deployment.as_ref()?;
    let is_named = Declarations::of_pod(&json!({"metadata": pod.metadata})).names(DEPLOYMENT_INTERCEPTOR);
    let lasting = workload.lasting_facts(&deployment.template, is_named, &facts.surroundings.claims);
    let Err(skip @ Skip::SecondWriter(..)) = surge::method(Consent::Implied, deployment, &lasting) else {
        return None;
    };
    let text =
        format!("The pod is not surged: {skip}. Only if two instances may write there at once, opt in");
    Some(match owner(&workload.metadata) {
        Some(owner) => says(format!("{text} through {owner}.")),
        None => does(
            format!("{text}:"),
            format!(
                "kubectl annotate {} -n {} --overwrite {SURGE_ANNOTATION}=true",
                shell::quoted(&workload.name),
                shell::quoted(pod_fields::namespace(pod))
            ),
        ),
    })
}
