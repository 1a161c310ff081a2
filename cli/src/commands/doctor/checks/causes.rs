//! Shortens `doctor`'s report to the root causes. While Drydock's server is down, many other checks fail as a consequence.

use super::workloads::{ETCD_CHECK, SERVER_CHECK};
use super::{Facts, Finding, FindingOrigin, Report, SERVER, Status, network, registration};

/// Removes the findings that only repeat an earlier one, or follow from it. The report's overall status does not change.
pub(crate) fn keep_causes(report: &mut Report, facts: &Facts) {
    let mut all = without_repeats(std::mem::take(&mut report.findings));
    let mut causes = vec![ETCD_CHECK.0, SERVER_CHECK.0];
    causes.extend(network::blocks_server(facts).then_some(network::CHECK.0));
    let is_cause = |one: &Finding| one.status == Status::Failed && causes.contains(&one.check);
    let first = all.iter().position(is_cause).filter(|_| facts.api.is_err());
    let mut later = first.map_or_else(Vec::new, |at| all.split_off(at + 1));
    if let Some(cause) = all.last_mut() {
        let mut of_api = later.iter_mut().filter(|one| one.check == registration::CHECK.0);
        if let Some(effect) = of_api.find(|one| one.origin == FindingOrigin::Outage) {
            if cause.check == SERVER_CHECK.0 && registration::ready(facts, SERVER).next().is_some() {
                // A server pod is ready, so a firewall may be the real cause. Keep the `APIService` finding, whose fix mentions
                // firewalls.
                effect.origin = FindingOrigin::Own;
            } else {
                // The `APIService` finding is dropped below, so append its text to the cause. The text may say that no
                // namespace can be deleted, which concerns the whole cluster.
                cause.message = format!("{} Effect: {}", cause.message, effect.message);
            }
        }
        later.retain(|one| one.origin != FindingOrigin::Outage || one.check == cause.check);
    }
    all.extend(later);
    report.findings = all;
}

/// Merges consecutive findings about pods with the same fault into one, and joins the commands of their fixes.
fn without_repeats(mut all: Vec<Finding>) -> Vec<Finding> {
    fn command(finding: &mut Finding) -> Option<&mut String> {
        finding.fix.as_mut()?.command.as_mut()
    }
    all.dedup_by(|next, first| {
        let is_repeat = next.origin == FindingOrigin::Repeat;
        if is_repeat
            && let Some((first, next)) = command(first).zip(command(next))
            && first != next
        {
            *first = format!("{first}; {next}");
        }
        is_repeat
    });
    all
}
