//! Predicts the interceptors of many pods, without a pass over the cluster's rules, hooks or nodes for each.

use std::collections::{HashMap, HashSet};

use drydock_client::evictionhook::EvictionHook;
use drydock_client::evictionrequest::{DEPLOYMENT_INTERCEPTOR, STATEFUL_SET_INTERCEPTOR};
use drydock_drain::hooks;
use drydock_drain::interceptors::{self, DeclaredInterceptors, RuleSource, Rules};
use drydock_drain::maintenance::agent;
use drydock_drain::pods::start::PodStart;
use drydock_drain::pods::{self, pod_fields};
use drydock_drain::surge::{self, SurgeMode};
use drydock_machinery::names::AllowedNames;
use k8s_openapi::api::core::v1::{Node, Pod};

use crate::preflight::capacity::node_equivalence::name;
use crate::preflight::input::facts::ClusterFacts;
use crate::preflight::input::index::SelectorIndex;
use crate::preflight::input::parsed_pod::ParsedPod;

/// What gives the pods of a cluster their interceptors.
#[derive(Debug)]
pub struct InterceptorIndex<'a> {
    facts: &'a ClusterFacts,
    rules: Rules<'a>,
    rule_index: SelectorIndex<'a>,
    hook_index: SelectorIndex<'a>,
    /// By name, the nodes whose agent is ready.
    with_agent: HashMap<&'a str, &'a Node>,
    /// The UIDs of the pods whose unfinished request the agent has missed.
    missed: HashSet<Option<&'a str>>,
}

impl<'a> InterceptorIndex<'a> {
    /// Indexes the facts.
    pub fn new(facts: &'a ClusterFacts) -> Self {
        let rules = Rules::new(&facts.rules);
        let rule_selectors = rules
            .pod_selectors()
            .map(|one| (SelectorIndex::ANY_NAMESPACE, Some(one)));
        let hook_selectors = facts
            .hooks
            .iter()
            .map(|one| (hooks::namespace(one), one.spec.pod_selector.as_ref()));
        let mut by_agent = HashMap::<_, Vec<_>>::new();
        for node in facts.all_nodes.iter() {
            if let Some(pod) = agent::announced_pod(node) {
                by_agent.entry(pod).or_default().push(node);
            }
        }
        let ready = facts.pod_summaries().filter(|pod| pod.is_ready);
        let with_agent = ready.filter_map(|pod| by_agent.remove(&pod.key())).flatten();
        let missed = facts
            .requests
            .iter()
            .filter(|one| !one.is_finished() && agent::has_missed_request(one));
        Self {
            facts,
            rule_index: SelectorIndex::of_selectors(rule_selectors),
            rules,
            hook_index: SelectorIndex::of_selectors(hook_selectors),
            with_agent: with_agent.map(|node| (name(node), node)).collect(),
            missed: missed.map(|one| one.metadata.name.as_deref()).collect(),
        }
    }

    /// The interceptors that the pod's EvictionRequest is predicted to have.
    pub fn of(&self, found: &ParsedPod) -> DeclaredInterceptors {
        let (facts, pod) = (self.facts, &found.pod);
        let is_paced = facts.workloads.of(pod).is_some_and(|workload| {
            facts.settings.surge != SurgeMode::Off
                && workload.deployment.is_none()
                && surge::joint_opt_in(&pod.metadata, &workload.metadata) == Some(true)
        });
        let name = match facts.surge_opt_in(found) {
            Some(Ok(_)) => Some(DEPLOYMENT_INTERCEPTOR),
            _ => is_paced.then_some(STATEFUL_SET_INTERCEPTOR),
        };
        let built_in = name.map(|name| RuleSource {
            name,
            priority: 10_000,
            is_controller: true,
        });
        let built_in = built_in.or_else(|| self.agent_stops(pod).then_some(agent::INTERCEPTOR));
        let candidates = self.rule_index.candidates(&pod.metadata);
        let mut rules = candidates.iter().filter_map(|rule| facts.rules.get(*rule));
        let object = if rules.any(|rule| !rule.spec.match_conditions.is_empty()) {
            found.object()
        } else {
            found.outline()
        };
        interceptors::of_pod(
            (&object, PodStart::of(pod)),
            (&self.rules, &candidates),
            &self.hooks(pod),
            facts.namespace(pod),
            built_in.as_slice(),
            &AllowedNames::default(),
        )
    }

    /// A superset of the hooks that select the pod, all of its namespace.
    pub(crate) fn hooks(&self, pod: &Pod) -> Vec<&'a EvictionHook> {
        let positions = self.hook_index.candidates(&pod.metadata).into_iter();
        positions.filter_map(|hook| self.facts.hooks.get(hook)).collect()
    }

    /// Whether this is a static pod that Drydock's node agent will stop.
    pub(crate) fn agent_stops(&self, pod: &Pod) -> bool {
        pods::is_static(&pod.metadata)
            && agent::stops_if(
                pod,
                self.with_agent.get(pod_fields::node(pod)).copied(),
                |_, _| true,
            )
            && !self.missed.contains(&pod.metadata.uid.as_deref())
    }
}
