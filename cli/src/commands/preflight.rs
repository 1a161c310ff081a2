//! `preflight`: reads the cluster, predicts a drain of the given nodes, and prints what would block the drain or harm workloads.

use drydock_analysis::preflight::{ClusterFacts, Severity, predict_with_advice};
use drydock_machinery::clock::Clock;

use crate::args::{Format, PreflightFlags};
use crate::cluster::{predictions, read};
use crate::connection::api::Session;
use crate::error::Error;
use crate::output::print_with_verdict;
use crate::terminal::{Terminal, note};
use crate::views::preflight::PreflightResult;
use crate::views::unread::UnreadResource;
use crate::wait::repeat::{WatchState, repeat};

pub(super) async fn run(session: &Session, flags: &PreflightFlags, clock: &dyn Clock) -> Result<(), Error> {
    let spec = flags.options.spec()?;
    let check = async || {
        let nodes = read::nodes(session, &flags.nodes).await?;
        if nodes.is_empty() {
            return Err(Error::NotFound("the selector selects no node".to_owned()));
        }
        let predict = |facts: &ClusterFacts, now| {
            let mut prediction = predict_with_advice(facts, now);
            if flags.options.is_compatible() {
                prediction.adapt_to_kubectl(facts, flags.options.allows_daemon_sets(), now);
            }
            prediction
        };
        let predicted = predictions::drain(session, (&nodes, &spec), usize::MAX, predict, clock);
        Ok(Box::pin(predicted).await?.1)
    };
    let (output, colour) = (flags.nodes.output, Terminal::detect().colour);
    if flags.watch {
        return repeat(session, async || {
            let checked = check().await?;
            let is = if blocks(&checked)? {
                WatchState::Continue
            } else {
                WatchState::Done
            };
            Ok((checked.render(Terminal::size().0, colour), is))
        })
        .await;
    }
    let checked = check().await?;
    let verdict = blocks(&checked).and_then(|blocks| if blocks { Err(Error::Blocked) } else { Ok(()) });
    let result = print_with_verdict(verdict, output, &checked.prediction.findings, || match output {
        Some(Format::Wide) => checked.render_by_node(usize::MAX / 2, colour),
        _ => checked.render(Terminal::size().0, colour),
    });
    // The text formats already say what was not checked.
    if !matches!(output, None | Some(Format::Wide)) && !checked.unread.is_empty() {
        note(&format!("not checked: {}", checked.unread));
    }
    result
}

/// Whether something would block the drain; an error when that is unknown.
fn blocks(checked: &PreflightResult) -> Result<bool, Error> {
    let blocks = checked.count(Severity::Blocks) > 0;
    if !blocks && checked.unread.has(UnreadResource::Budgets) {
        let message =
            "preflight needs permission to list poddisruptionbudgets, which drydock-node-operator grants";
        return Err(Error::Forbidden(message.to_owned()));
    }
    Ok(blocks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_pdb_permission_names_the_role_that_grants_it() {
        let mut checked = PreflightResult::default();
        checked.unread.explain(UnreadResource::Budgets, "forbidden");
        let error = blocks(&checked).unwrap_err().to_string();
        assert!(error.contains("drydock-node-operator"), "{error}");
    }
}
