//! Sorts the pods of each node: targeted, protected, excused, left alone, or Drydock's own.

use drydock_client::nodemaintenance::PodType;
use drydock_drain::plan::{Exemption, Protection, TargetedFrom, Treatment};

use super::{DrainProgress, Fate, PodFacts, escalation, own_pods, volumes};

impl<'a> DrainProgress<'a> {
    pub(super) fn find_fates(&mut self) {
        let state = self.state;
        // An own pod that is being recreated will need the DaemonSet pods again.
        for (node, facts) in self.nodes.iter_mut().zip(&state.nodes) {
            let kept_one = facts
                .record
                .as_ref()
                .is_some_and(|record| record.has_own_pods && record.is_drained());
            node.has_own_pods = kept_one && state.own_pods.is_recovering;
            node.keeps_own_pods = node.has_own_pods;
        }
        for (index, pod) in state.pods.iter().enumerate() {
            let fate = own_pods::fate(state, pod, self.starts.get(pod.node).copied().flatten());
            let Some(mut fate) = fate.filter(|_| !self.drainers_of(pod.node).is_empty()) else {
                continue;
            };
            if escalation::excuse(self, pod).is_some() {
                continue;
            }
            if self.find_targeted_from(pod).is_none() {
                fate = Fate::Stay("the drain does not select it".to_owned());
            }
            if let Some(node) = self.nodes.get_mut(pod.node) {
                node.has_own_pods = true;
                node.keeps_own_pods |= matches!(fate, Fate::Stay(_));
            }
            self.fates.insert(index, fate);
        }
    }

    /// Makes targets of the own pods whose turn has come at the levels that were reached.
    pub(super) fn target_own_pods(&mut self) {
        if self.fates.is_empty() {
            return;
        }
        let pods = self.state.pods.iter().zip(&self.targeted_from).enumerate();
        let others = pods
            .filter(|(_, (pod, from))| from.is_some() && escalation::excuse(self, pod).is_none())
            .map(|(index, (pod, _))| (index, self.is_targeted(index, pod)));
        for index in own_pods::due(self.state, &self.fates, others) {
            if let Some(from) = self.targeted_from.get_mut(index) {
                *from = Some(TargetedFrom::Always);
            }
        }
    }

    /// Counts an own pod, or a DaemonSet pod that stays as long as one does. Returns whether the pod is either.
    fn count_with_own_pods(&mut self, index: usize, pod: &'a PodFacts, is_drained: bool) -> bool {
        let Some(node) = self.nodes.get_mut(pod.node).filter(|node| node.has_own_pods) else {
            return false;
        };
        let is_agent = Some(pod.pod_type) == PodType::DaemonSet.rank() && is_drained;
        let stays = match self.fates.get(&index) {
            Some(fate) => matches!(fate, Fate::Stay(_)),
            None if is_agent => node.keeps_own_pods,
            None => return false,
        };
        if !stays {
            node.count_pod(self.state, pod, Some(&own_pods::last_default_entry()), false);
            self.protect(index, pod);
        }
        true
    }

    pub(super) fn count_pods(&mut self) {
        for (index, pod) in self.state.pods.iter().enumerate() {
            let mut from = self.find_targeted_from(pod);
            if self.count_with_own_pods(index, pod, from.is_some()) {
                from = None;
            } else if let Some(from) = &from {
                self.protect(index, pod);
                self.count_target(pod, from);
            } else if !pod.is_terminal && !self.state.is_agent(pod) {
                self.count_other(pod);
            }
            self.targeted_from.push(from);
        }
    }

    fn count_target(&mut self, pod: &'a PodFacts, from: &TargetedFrom) {
        let (excuse, is_successor) = (escalation::excuse(self, pod), self.is_successor(pod));
        let is_paused = self.is_paused(pod);
        let Some(node) = self.nodes.get_mut(pod.node) else {
            return;
        };
        node.has_daemon_set_pods |= pod.profile().is(&PodType::DaemonSet);
        match excuse {
            Some(excuse) => node.excused.push((pod, excuse)),
            None => node.count_pod(self.state, pod, Some(from), is_paused),
        }
        if let Some(returning) = pod
            .controller
            .as_ref()
            .and_then(|one| node.returning.get_mut(one.uid.as_str()))
        {
            if excuse.is_some() {
                // The life of this pod may never end.
                returning.is_settling = returning.settled_at().is_some_and(|until| until > self.now);
            } else if is_successor {
                returning.present.get_or_insert(pod);
            }
        }
    }

    /// Counts a pod that no maintenance drains.
    fn count_other(&mut self, pod: &'a PodFacts) {
        let exemption = self
            .plans_of(pod.node)
            .find_map(|rules| match rules.treat(&pod.profile()) {
                Treatment::Stay(why @ (Exemption::NotSelected | Exemption::Ignored | Exemption::Skipped)) => {
                    Some(why)
                }
                _ => None,
            });
        let Some(node) = self.nodes.get_mut(pod.node) else {
            return;
        };
        let Some(exemption) = exemption else {
            return node.count_pod(self.state, pod, None, false);
        };
        *node.spared.entry(exemption).or_default() += 1;
        if pod.profile().is(&PodType::DaemonSet) && !pod.is_tolerant_daemon_set_pod {
            node.spared_daemon_sets
                .extend(pod.controller.as_ref().map(|one| one.uid.as_str()));
        }
    }

    /// Notes a pod that one maintenance of its node blocks on, even if another would evict it.
    fn protect(&mut self, index: usize, pod: &PodFacts) {
        let blocker = self.maintenances_of(pod.node).find_map(|one| {
            let Treatment::Block(_, protection) = one.rules.treat(&pod.profile()) else {
                return None;
            };
            let loss = match protection {
                Protection::Unmanaged => "No controller would recreate the pod",
                Protection::EmptyDir => "The pod's emptyDir data would be lost",
            };
            let message = format!(
                "{loss}. To evict it, set spec.{} of maintenance {} to Evict.",
                protection.field(),
                one.name
            );
            Some((index, (protection.reason(), message)))
        });
        self.protected.extend(blocker);
    }

    pub(super) fn wait_for_volumes(&mut self) {
        for index in 0..self.nodes.len() {
            if let Some((detach, node)) = volumes::detach(self, index).zip(self.nodes.get_mut(index)) {
                if !detach.has_timed_out {
                    node.hold(&own_pods::last_default_entry(), false);
                }
                node.detach = Some(detach);
            }
        }
    }
}
