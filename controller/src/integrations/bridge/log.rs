//! Logs how the bridge (our eviction webhook) answers other programs' evictions. Each line names the evicting user in the field
//! `requester`.

use drydock_drain::node_drain::signaled_at;

use super::review::Answer;
use super::{Bridge, Reply, ReviewError, ReviewedEviction};
use crate::integrations::temporary_requests::recorded_name;
use crate::runtime::action_log::LogSubject;
use crate::runtime::events::EventContent;

impl Bridge {
    pub(super) fn log_reply(&self, eviction: &ReviewedEviction<'_>, reply: Result<&Reply, &ReviewError>) {
        let ReviewedEviction { review, pod, .. } = *eviction;
        if review.is_dry_run || review.is_by_upkeep() {
            return;
        }
        let content = match reply {
            Ok((outcome, Answer::Allow { .. })) => {
                let note =
                    format!("The bridge lets the eviction pass ({outcome}). A PDB may still reject it.");
                EventContent::normal("EvictionAllowed", "Review", note)
            }
            Ok((_, Answer::RetryLater { message })) => {
                EventContent::normal("EvictionDelayed", "Review", message)
            }
            Ok((_, Answer::Gone { .. } | Answer::Probed)) => return,
            Err(failure) => EventContent::warning("ReviewFailed", "Review", failure.to_string()),
        };
        let subject = LogSubject {
            namespace: pod.namespace(),
            pod: pod.name(),
            node: pod.spec.node_name.as_deref().unwrap_or_default(),
            requester: recorded_name(&review.user),
        };
        // Log once for each pod, drain and outcome. The key contains nothing that a caller chooses, so that no caller can flood
        // the log. The key does contain the drain's start, such as the time of the cordon, so that a new drain is logged again.
        let drain = self
            .context
            .stores
            .node_of(pod)
            .and_then(|node| signaled_at(&node));
        let key = (pod.uid(), drain, reply.ok().map(|reply| reply.0));
        self.context.log.write_once(key, subject, &content);
    }
}
