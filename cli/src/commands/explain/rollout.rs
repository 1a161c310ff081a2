//! `explain` for a NodeRollout, which is written `nr/NAME` on the command line.

use drydock_machinery::clock::Clock;
use kube::api::ListParams;

use crate::args::ExplainFlags;
use crate::cluster::read::list_nodes;
use crate::cluster::rollouts::{job, observe, own_nodes, postponed};
use crate::connection::api::Session;
use crate::error::Error;
use crate::output::print_as_or;
use crate::terminal::Terminal;
use crate::views::rollout::advice::{RolloutExplanation, SkippableNodes};
use crate::views::rollout::progress::RolloutState;
use crate::views::rollout::text;
use crate::wait::repeat::{WatchState, repeat};

pub(super) async fn run(
    session: &Session,
    name: &str,
    flags: &ExplainFlags,
    clock: &dyn Clock,
) -> Result<(), Error> {
    let render = |explained: &RolloutExplanation| {
        text::explanation(
            explained,
            clock.now(),
            Terminal::size().0,
            Terminal::detect().colour,
        )
    };
    if flags.watch {
        return repeat(session, async || {
            Ok((
                render(&explain(session, name, clock).await?),
                WatchState::Continue,
            ))
        })
        .await;
    }
    let explained = explain(session, name, clock).await?;
    print_as_or(flags.output, &explained, || render(&explained))
}

async fn explain(session: &Session, name: &str, clock: &dyn Clock) -> Result<RolloutExplanation, Error> {
    let (rollout, progress) = observe(session, name, clock).await?;
    let mut skippable = SkippableNodes::default();
    // List the nodes only for a waiting rollout, whose advice may be to skip nodes or to raise `maxUnavailable`.
    if progress.state == RolloutState::Waiting
        && let Ok(nodes) = list_nodes(session, &ListParams::default()).await
    {
        let postponed = Box::pin(postponed(session, &rollout, &nodes, clock)).await;
        skippable = SkippableNodes::of(
            &rollout,
            &Vec::from_iter(&nodes),
            &own_nodes(session).await,
            &postponed,
        );
    }
    skippable.unmatched = Box::pin(job::unmatched_nodes(session, &rollout)).await;
    Ok(RolloutExplanation::new(
        &rollout,
        progress,
        &skippable,
        session.same_cluster(),
        clock.now(),
    ))
}

#[cfg(test)]
mod tests {
    use drydock_machinery::clock::SystemClock;
    use serde_json::json;

    use super::*;
    use crate::testing::mock;

    #[tokio::test]
    async fn the_selector_replaces_the_log_of_a_pod_that_never_started() {
        for (disk, reason, names_selector) in [
            ("hdd", Some("NodeAffinity"), true),
            ("hdd", None, false),
            ("ssd", None, false),
        ] {
            let session = mock::session(move |path| {
                let object = match path.rsplit('/').next().unwrap() {
                    "kernel" => json!({
                        "metadata": {"name": "kernel"},
                        "spec": {"action": {"job": {"namespace": "ops", "fromCronJob": "patch"}}},
                        "status": {"nodes": [{"name": "a", "phase": "Failed", "reason": "JobFailed", "maintenance": "m", "job": "j"}]},
                    }),
                    "j" => json!({"spec": {"template": {"spec": {"nodeSelector": {"disk": "ssd"}}}}}),
                    "a" => json!({"metadata": {"name": "a", "labels": {"disk": disk}}}),
                    "pods" => json!({"metadata": {}, "items": [
                        {"status": {"phase": "Failed", "reason": reason, "startTime": "2026-01-02T12:00:00Z"}},
                    ]}),
                    _ => return (403, json!({"code": 403})),
                };
                (200, object)
            });
            let explained = Box::pin(explain(&session, "kernel", &SystemClock)).await.unwrap();
            let advice = json!(explained.advice).to_string();
            assert_eq!(
                (
                    advice.contains("nodeSelector disk=ssd"),
                    advice.contains("kubectl logs")
                ),
                (names_selector, !names_selector),
                "{advice}"
            );
        }
    }
}
