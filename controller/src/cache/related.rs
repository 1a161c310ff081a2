//! Indexed lookups of related nodes, pods, PDBs and hooks. With the indexes, most lookups do not scan the namespace.
//!
//! A *hook* is an EvictionHook. It may limit how many pods it handles at a time. Each of those pods then occupies a *slot* in
//! the hook's status. A *request* is an EvictionRequest.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use drydock_client::evictionhook::{EvictionHook, NAME_LABEL, hook_name};
use drydock_client::evictionrequest::EvictionRequest;
use drydock_client::nodemaintenance::DRAIN_TAINT;
use drydock_drain::hooks::{self, EvictionRanking, slots, target};
use drydock_drain::interceptors::ProtectionLift;
use drydock_drain::node_drain::is_being_drained;
use drydock_drain::nodes::node_conditions::{self, DRAINED};
use drydock_drain::surge::controller_of;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use super::healthy_pods::{self, HealthyPods};
use super::hooks::{job_of, may_match};
use super::node_groups::is_schedulable;
use super::pod::Pod;
use super::stores::Stores;
use crate::runtime::informer::store_index::{Indexed, Term};

/// The index key of a PDB or hook whose selector cannot be indexed by a label. Such a selector is checked against every pod of its
/// namespace.
const ANY_LABELS: Term<'static> = Term::Class("unlabeled");
/// The index key of a hook with `spec.group.last`, which selects the pods to evict last.
const RANKING_HOOK: Term<'static> = Term::Class("ranks");
/// The index key of a pod whose condition `PodScheduled` is False and has a message.
const UNSCHEDULABLE: Term<'static> = Term::Everywhere("unschedulable");
/// The index key of the nodes that [`Stores::nodes_out_of_service`] returns.
const OUT_OF_SERVICE: Term<'static> = Term::Class("out of service");
/// The `app.kubernetes.io/name` of drydock-controller's pods, and the name of their PDB.
pub(crate) const CONTROLLER: &str = "drydock-controller";
/// If the index narrows a PDB's pods down to at most this many, its healthy pods are counted anew at each call. The counts of
/// larger PDBs are cached.
const FEW_PODS: usize = 64;

/// One list of labels for each `matchLabels` entry and each `In` expression of the selector. A selected pod has at least one
/// label of every list.
fn requirements(selector: Option<&LabelSelector>) -> impl Iterator<Item = Vec<Term<'_>>> {
    let labels = selector
        .into_iter()
        .flat_map(|one| one.match_labels.iter().flatten());
    let expressions = selector
        .into_iter()
        .flat_map(|one| one.match_expressions.iter().flatten());
    let sets = expressions.filter(|one| one.operator == "In").map(|one| {
        let values = one.values.iter().flatten();
        values
            .map(|value| Term::Label(&one.key, value))
            .collect::<Vec<_>>()
    });
    // Skip an `In` expression without values. It is invalid, and a hook with an invalid selector must still be found for every
    // pod that it may block.
    sets.filter(|set| !set.is_empty())
        .chain(labels.map(|(key, value)| vec![Term::Label(key, value)]))
}

fn or_any_labels(mut requirements: Vec<Vec<Term<'_>>>) -> Vec<Vec<Term<'_>>> {
    if requirements.is_empty() {
        requirements.push(vec![ANY_LABELS]);
    }
    requirements
}

/// The index keys of the selectors that may select any of these pods.
fn index_keys_of<'a>(pods: impl IntoIterator<Item = &'a Pod>) -> Vec<Term<'a>> {
    let labels = pods.into_iter().flat_map(Pod::labels);
    let labels: BTreeSet<_> = labels
        .flat_map(|(key, value)| [Term::Label(key, value), Term::LabelKey(key)])
        .collect();
    labels.into_iter().chain([ANY_LABELS]).collect()
}

impl Indexed for Pod {
    fn terms(&self, add: &mut dyn FnMut(Term<'_>)) {
        for (key, value) in self.labels() {
            add(Term::Label(key, value));
        }
        if let Some(owner) = controller_of(&self.metadata) {
            add(Term::Owner(&owner.uid));
        }
        if let Some(node) = &self.spec.node_name {
            add(Term::Node(node));
        }
        if self.unschedulable().is_some() {
            add(UNSCHEDULABLE);
        }
        if is_controller(self) {
            add(Term::Everywhere(CONTROLLER));
        }
    }
}

/// Whether the pod is labeled as drydock-controller, and is neither terminating nor finished.
pub(crate) fn is_controller(pod: &Pod) -> bool {
    let name = pod.labels().get("app.kubernetes.io/name");
    name.is_some_and(|name| name == CONTROLLER) && !pod.is_terminating() && !pod.is_terminal()
}

/// Whether the PDB has the name of drydock-controller's PDB. Its namespace is not checked.
pub(crate) fn is_controller_budget(budget: &PodDisruptionBudget) -> bool {
    budget.metadata.name.as_deref() == Some(CONTROLLER)
}

impl Indexed for Node {
    fn terms(&self, add: &mut dyn FnMut(Term<'_>)) {
        let mut taints = self.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        if !is_schedulable(self)
            || is_being_drained(self)
            || taints.any(|taint| taint.key == DRAIN_TAINT)
            || node_conditions::find(self, DRAINED).is_some_and(|one| one.status == "True")
        {
            add(OUT_OF_SERVICE);
        }
        let addresses = self
            .status
            .iter()
            .flat_map(|status| status.addresses.iter().flatten());
        for address in addresses.filter_map(|one| target::parse(&one.address)) {
            add(Term::Address(address));
        }
    }
}

impl Indexed for PodDisruptionBudget {
    fn terms(&self, add: &mut dyn FnMut(Term<'_>)) {
        if is_controller_budget(self) {
            add(Term::Everywhere(CONTROLLER));
        }
    }

    fn alternatives(&self) -> Vec<Vec<Term<'_>>> {
        let selector = self.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        let expressions = selector
            .into_iter()
            .flat_map(|one| one.match_expressions.iter().flatten());
        let keys = expressions.filter(|one| one.operator == "Exists");
        let keys = keys.map(|one| vec![Term::LabelKey(&one.key)]);
        or_any_labels(requirements(selector).chain(keys).collect())
    }
}

impl Indexed for EvictionHook {
    fn terms(&self, add: &mut dyn FnMut(Term<'_>)) {
        add(Term::Label(NAME_LABEL, hooks::name(self)));
        for slot in slots(self) {
            add(Term::Pod(&slot.uid));
            add(Term::Owner(&slot.owner_uid));
        }
        if EvictionRanking::includes(self) {
            add(RANKING_HOOK);
        }
    }

    /// Prefers `matchLabels`, since an invalid hook applies to every pod that has those.
    fn alternatives(&self) -> Vec<Vec<Term<'_>>> {
        let selector = self.spec.pod_selector.as_ref();
        let labels = selector
            .into_iter()
            .flat_map(|one| one.match_labels.iter().flatten());
        let mut lists: Vec<_> = labels.map(|(key, value)| vec![Term::Label(key, value)]).collect();
        if lists.is_empty() {
            lists.extend(requirements(selector).last());
        }
        or_any_labels(lists)
    }
}

impl Stores {
    /// The pod's request, which is named after its UID.
    pub fn request_of(&self, pod: &Pod) -> Option<Arc<EvictionRequest>> {
        self.requests.get(pod.namespace(), pod.uid())
    }

    /// Whether one of these interceptors of the pod lifts its protection. `is_named` says whether the pod itself names one.
    pub fn protection_lift<'a>(
        &self,
        pod: &Pod,
        interceptors: impl Iterator<Item = &'a str>,
        is_named: impl Fn(&str) -> bool,
    ) -> ProtectionLift {
        let each = interceptors.map(|name| {
            let hook = hook_name(name).and_then(|hook| self.hooks.get(pod.namespace(), hook));
            // An EvictionInterceptor is named after its interceptor, with `.` for `/`.
            let rule = self.interceptors.get("", &name.replace('/', "."));
            ProtectionLift::by(
                name,
                is_named(name),
                pod.status.start,
                rule.as_deref().into_iter(),
                hook.as_deref().into_iter(),
            )
        });
        each.max().unwrap_or_default()
    }

    /// The pod's request, unless it is finished.
    pub fn open_request_of(&self, pod: &Pod) -> Option<Arc<EvictionRequest>> {
        self.request_of(pod).filter(|request| !request.is_finished())
    }

    pub fn pod_of_request(&self, request: &EvictionRequest) -> Option<Arc<Pod>> {
        let target = request.spec.target.pod.as_ref()?;
        let pod = self
            .pods
            .get(request.metadata.namespace.as_deref()?, &target.name);
        pod.filter(|pod| pod.uid() == target.uid)
    }

    /// The node that the pod is bound to.
    pub fn node_of(&self, pod: &Pod) -> Option<Arc<Node>> {
        self.nodes.get("", pod.spec.node_name.as_ref()?)
    }

    /// The nodes that are not ready, are cordoned, or have any other sign of a drain.
    pub fn nodes_out_of_service(&self) -> Vec<Arc<Node>> {
        self.nodes.find("", &[OUT_OF_SERVICE])
    }

    /// Whether a node has this address. The caller must first convert an IPv4-mapped IPv6 address to IPv4.
    pub fn is_node_address(&self, address: IpAddr) -> bool {
        self.nodes.count("", &[Term::Address(address)]) > 0
    }

    /// Whether any pod in the cluster is labeled as drydock-controller, and is neither terminating nor finished.
    pub fn has_controller(&self) -> bool {
        self.pods.count("", &[Term::Everywhere(CONTROLLER)]) > 0
    }

    /// The PDBs that are named `drydock-controller`, in any namespace.
    pub fn controller_budgets(&self) -> Vec<Arc<PodDisruptionBudget>> {
        self.budgets.find("", &[Term::Everywhere(CONTROLLER)])
    }

    /// The pods that the scheduler has found no node for, or that a scheduling gate blocks.
    pub fn unschedulable_pods(&self) -> Vec<Arc<Pod>> {
        self.pods.find("", &[UNSCHEDULABLE])
    }

    pub fn pods_on(&self, node: &str) -> Vec<Arc<Pod>> {
        self.pods.find("", &[Term::Node(node)])
    }

    /// The pods whose controlling owner has one of these UIDs. A pod that Drydock has detached from its ReplicaSet, so that a
    /// replacement starts early, still counts for that ReplicaSet.
    pub fn pods_of_owners<'a>(
        &self,
        namespace: &str,
        uids: impl IntoIterator<Item = &'a str>,
    ) -> Vec<Arc<Pod>> {
        self.pods
            .find(namespace, &uids.into_iter().map(Term::Owner).collect::<Vec<_>>())
    }

    /// The other pods of the pod's controller.
    pub fn siblings(&self, pod: &Pod) -> Vec<Arc<Pod>> {
        let owner = controller_of(&pod.metadata);
        let mut pods = self.pods_of_owners(pod.namespace(), owner.iter().map(|owner| owner.uid.as_str()));
        pods.retain(|other| other.uid() != pod.uid());
        pods
    }

    /// A superset of the pods that the selector selects. Only one `matchLabels` entry or `In` expression is applied: the one that
    /// matches the fewest pods. If the selector has neither, returns all pods of the namespace.
    pub fn candidates(&self, namespace: &str, selector: Option<&LabelSelector>) -> Vec<Arc<Pod>> {
        match requirements(selector).min_by_key(|terms| self.pods.count(namespace, terms)) {
            Some(terms) => self.pods.find(namespace, &terms),
            None => self.pods.in_namespace(namespace),
        }
    }

    /// The pods that the PDB selects.
    pub fn pods_of_budget(&self, budget: &PodDisruptionBudget) -> Vec<Arc<Pod>> {
        let (Some(namespace), Some(selector)) =
            (&budget.metadata.namespace, self.selectors.of_budget(budget))
        else {
            return Vec::new();
        };
        let mut pods = self.candidates(
            namespace,
            budget.spec.as_ref().and_then(|spec| spec.selector.as_ref()),
        );
        pods.retain(|pod| selector.matches(|key| pod.labels().get(key).map(String::as_str)));
        pods
    }

    /// The pods that claim to run a Job of the hook: a Job controls them, and their `NAME_LABEL` names the hook.
    pub fn job_pods(&self, hook: &EvictionHook) -> Vec<Arc<Pod>> {
        let mut pods = self.pods.find(
            hooks::namespace(hook),
            &[Term::Label(NAME_LABEL, hooks::name(hook))],
        );
        pods.retain(|pod| job_of(hook, pod).is_some());
        pods
    }

    /// The PDBs that select the pod, sorted by name, each with its count of healthy pods corrected by [`Self::budget_for`].
    pub fn budgets_of(&self, pod: &Pod) -> Vec<Arc<PodDisruptionBudget>> {
        let budgets = self.budgets_of_any(pod.namespace(), &[pod]);
        budgets
            .iter()
            .map(|budget| Self::budget_for(budget, pod, || self.healthy_pods(budget)))
            .collect()
    }

    /// The PDB, corrected for predicting the eviction of one of its pods. If that pod is unready, but neither Pending nor
    /// terminating, `status.currentHealthy` is capped at the result of `healthy_pods`. If the pod is ready and already holds a
    /// disruption, as during its hand-over, that disruption counts as allowed.
    ///
    /// A PDB's status lags, and still counts a pod that has just failed a probe. Without the correction, the PDB would seem to
    /// have enough healthy pods besides that pod, and so to allow the pod's eviction:
    /// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/registry/core/pod/storage/eviction.go>
    pub fn budget_for(
        budget: &Arc<PodDisruptionBudget>,
        pod: &Pod,
        healthy_pods: impl FnOnce() -> i32,
    ) -> Arc<PodDisruptionBudget> {
        let mut budget = Arc::clone(budget);
        if pod.is_ready()
            && !pod.is_terminating()
            && drydock_drain::budgets::holds_disruption(&budget, pod.name())
            && let Some(status) = &mut Arc::make_mut(&mut budget).status
        {
            *status.disruptions_allowed.get_or_insert_default() += 1;
            *status.current_healthy.get_or_insert_default() += 1;
        }
        if pod.is_ready() || pod.is_pending() || pod.is_terminating() {
            return budget;
        }
        let healthy = healthy_pods();
        let counted = budget.status.as_ref().and_then(|status| status.current_healthy);
        if counted > Some(healthy)
            && let Some(status) = &mut Arc::make_mut(&mut budget).status
        {
            status.current_healthy = Some(healthy);
        }
        budget
    }

    /// How many pods of a PDB are healthy, counted from the cached pods rather than read from the PDB's status.
    pub fn healthy_pods(&self, budget: &PodDisruptionBudget) -> i32 {
        let (Some(namespace), Some(selector)) =
            (&budget.metadata.namespace, self.selectors.of_budget(budget))
        else {
            return 0;
        };
        let labels = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        let healthy = if requirements(labels).any(|terms| self.pods.count(namespace, &terms) <= FEW_PODS) {
            let pods = self.candidates(namespace, labels);
            pods.iter()
                .filter(|pod| healthy_pods::is_healthy_match(&selector, pod))
                .count()
        } else {
            self.pods.view(namespace, |known: &mut HealthyPods, pods| {
                known.count(namespace, selector, pods)
            })
        };
        healthy.try_into().unwrap_or(i32::MAX)
    }

    /// The PDBs that select any of these pods of one namespace, sorted by name.
    pub fn budgets_of_any(&self, namespace: &str, pods: &[&Pod]) -> Vec<Arc<PodDisruptionBudget>> {
        if self.budgets.len_in(namespace) == 0 {
            return Vec::new();
        }
        let mut budgets = self.budgets.find(namespace, &index_keys_of(pods.iter().copied()));
        budgets.retain(|budget| pods.iter().any(|pod| self.selectors.budget_selects(budget, pod)));
        budgets.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
        budgets
    }

    /// The hooks that may apply to a pod, given one or more versions of it (`states`). These are the hooks whose selector may
    /// match any version's labels, the hook that the pod's `NAME_LABEL` names, and the hooks with a slot that names the pod or
    /// the pod's controller.
    pub fn hooks_concerning(&self, states: &[&Pod]) -> Vec<Arc<EvictionHook>> {
        let Some(pod) = states.last().filter(|pod| self.hooks.len_in(pod.namespace()) > 0) else {
            return Vec::new();
        };
        let (mut terms, owner) = (
            index_keys_of(states.iter().copied()),
            controller_of(&pod.metadata),
        );
        terms.push(Term::Pod(pod.uid()));
        terms.extend(owner.iter().map(|owner| Term::Owner(&owner.uid)));
        let mut found = self.hooks.find(pod.namespace(), &terms);
        found.retain(|hook| {
            let is_selected_or_named = |pod: &&Pod| {
                may_match(hook.spec.pod_selector.as_ref(), pod.labels())
                    || pod.labels().get(NAME_LABEL) == hook.metadata.name.as_ref()
            };
            let is_owner = |uid: &String| owner.iter().any(|owner| owner.uid == *uid);
            states.iter().any(is_selected_or_named)
                || slots(hook)
                    .iter()
                    .any(|slot| slot.uid == pod.uid() || is_owner(&slot.owner_uid))
        });
        found
    }

    /// The hooks in which the pod has a slot.
    pub fn hooks_with_slot_for(&self, pod: &Pod) -> Vec<Arc<EvictionHook>> {
        self.hooks.find(pod.namespace(), &[Term::Pod(pod.uid())])
    }

    /// The hooks of a namespace that have `spec.group.last`, and so affect the order of evictions.
    pub fn ranking_hooks(&self, namespace: &str) -> Vec<Arc<EvictionHook>> {
        self.hooks.find(namespace, &[RANKING_HOOK])
    }
}

#[cfg(test)]
mod tests {
    use kube::runtime::watcher::Event;
    use serde_json::{Value, json};

    use super::*;
    use crate::cache::stores::Informers;
    use crate::fixtures::{empty_stores, pod, typed};

    #[test]
    fn a_pod_and_the_budgets_and_hooks_that_select_it_find_each_other() {
        let labels = json!({"app": "web", "tier": "front"});
        let expression = |operator: &str, values: Value| json!({"matchExpressions": [{"key": "app", "operator": operator, "values": values}]});
        for (namespace, selector, is_met) in [
            ("shop", json!({"matchLabels": {"app": "web"}}), true),
            ("shop", json!({"matchLabels": labels}), true),
            ("shop", expression("Exists", json!([])), true),
            ("shop", expression("In", json!(["api", "web"])), true),
            ("shop", expression("NotIn", json!(["api"])), true),
            ("shop", json!({"matchLabels": {}}), true),
            ("shop", expression("In", json!(["api"])), false),
            ("shop", json!({"matchLabels": {"app": "api"}}), false),
            ("bank", json!({"matchLabels": {"app": "web"}}), false),
        ] {
            let (stores, web) = (empty_stores(), pod(&json!({"metadata": {"labels": labels}})));
            let metadata = json!({"namespace": namespace, "name": "web"});
            let budget: PodDisruptionBudget =
                typed(json!({"metadata": metadata, "spec": {"selector": selector}}));
            stores.hooks.put(typed(
                json!({"metadata": metadata, "spec": {"podSelector": selector}}),
            ));
            stores.budgets.put(budget.clone());
            stores.pods.put(web.clone());
            let found = [
                stores.budgets_of(&web).len(),
                stores.pods_of_budget(&budget).len(),
                stores.hooks_concerning(&[&web]).len(),
            ];
            assert_eq!(found, [usize::from(is_met); 3], "{namespace}: {selector}");
        }
    }

    #[test]
    fn a_pod_finds_few_of_the_selectors_that_share_some_of_its_labels() {
        let labels = |app: usize| json!({"all": "yes", "app": app.to_string(), format!("is-{app}"): "", "tier": "web"});
        let exists = |app| json!({"matchExpressions": [{"key": format!("is-{app}"), "operator": "Exists"}]});
        let stores = empty_stores();
        for app in 0..100 {
            let metadata = |name| json!({"namespace": "shop", "name": format!("{name}-{app}")});
            let selector = json!({"matchLabels": {"all": "yes", "app": app.to_string(), "tier": "web"}});
            stores.hooks.put(typed(
                json!({"metadata": metadata("hook"), "spec": {"podSelector": selector}}),
            ));
            for (name, selector) in [("labels", selector), ("exists", exists(app))] {
                stores.budgets.put(typed(
                    json!({"metadata": metadata(name), "spec": {"selector": selector}}),
                ));
            }
        }
        for app in 0..100 {
            let pod = pod(&json!({"metadata": {"labels": labels(app)}}));
            let terms = index_keys_of([&pod]);
            assert!(stores.budgets.count("shop", &terms) <= 4 && stores.hooks.count("shop", &terms) <= 3);
            assert_eq!(
                (
                    stores.budgets_of(&pod).len(),
                    stores.hooks_concerning(&[&pod]).len()
                ),
                (2, 1)
            );
            stores.budgets.delete("shop", &format!("labels-{app}"));
            assert_eq!(stores.budgets_of(&pod).len(), 1);
        }
    }

    #[test]
    fn the_count_of_healthy_pods_follows_every_change() {
        let ((mut informers, stores), mut random) = (Informers::new(), fastrand::Rng::with_seed(1));
        let budgets = [
            ("shop", json!({"app": "web"})),
            ("shop", json!({})),
            ("blog", json!({})),
        ]
        .map(|(namespace, labels)| {
            typed::<PodDisruptionBudget>(
                json!({"metadata": {"namespace": namespace}, "spec": {"selector": {"matchLabels": labels}}}),
            )
        });
        for step in 0..600 {
            let name = random.usize(..2 * FEW_PODS).to_string();
            let mut mostly = |usual, other| if random.u8(..8) > 0 { usual } else { other };
            let pod = pod(&json!({
                "metadata": {"name": name, "namespace": mostly("shop", "blog"), "labels": {"app": mostly("web", "db")}},
                "status": {"conditions": [{"type": "Ready", "status": mostly("True", "False")}]},
            }));
            informers.pods.deliver(match step {
                50 => Event::InitDone,
                _ if step % 9 == 0 => Event::Delete(pod),
                _ => Event::Apply(pod),
            });
            for budget in &budgets {
                let ready = stores
                    .pods_of_budget(budget)
                    .iter()
                    .filter(|pod| pod.is_ready())
                    .count();
                assert_eq!(stores.healthy_pods(budget).try_into(), Ok(ready), "step {step}");
            }
        }
        assert!(stores.pods_of_budget(&budgets[0]).len() > FEW_PODS);
    }

    #[test]
    fn the_index_follows_changes_deletions_and_new_lists() {
        let (mut informers, stores) = Informers::new();
        let on = |node: &str| pod(&json!({"spec": {"nodeName": node}}));
        let mut after = |events: Vec<Event<Pod>>| {
            for event in events {
                informers.pods.deliver(event);
            }
            ["a", "b"].map(|node| stores.pods_on(node).len())
        };
        assert_eq!(after(vec![Event::Apply(on("a"))]), [1, 0]);
        assert_eq!(after(vec![Event::Apply(on("b"))]), [0, 1]);
        assert_eq!(after(vec![Event::Init, Event::InitApply(on("a"))]), [0, 1]);
        assert_eq!(after(vec![Event::InitDone]), [1, 0]);
        assert_eq!(after(vec![Event::Delete(on("b"))]), [0, 0]);
    }
}
