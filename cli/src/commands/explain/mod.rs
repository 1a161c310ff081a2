//! `explain`: finds the pods that a name stands for, and explains why they have not been evicted yet.

mod rollout;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::noderollout::NodeRollout;
use drydock_machinery::clock::Clock;
use futures_util::TryFutureExt as _;
use k8s_openapi::api::core::v1::{Node, Pod};

use crate::args::ExplainFlags;
use crate::cluster::explain::{ExplainOutput, ExplainTarget, explain_subject, past};
use crate::cluster::other_drains;
use crate::cluster::rollouts::prefixed;
use crate::connection::api::Session;
use crate::error::Error;
use crate::output::{counted, print, print_as};
use crate::terminal::{Terminal, note, wrap};
use crate::views::explanation;
use crate::wait::repeat::{WatchState, repeat};

/// Runs `explain` for any kind. A name without `nr/` means a rollout only if no object of another kind is found under that name.
pub(super) async fn run(session: &Session, flags: &ExplainFlags, clock: &dyn Clock) -> Result<(), Error> {
    if let Some(name) = prefixed(&flags.what) {
        return rollout::run(session, name, flags, clock).await;
    }
    let result = Box::pin(run_on_pods(session, flags, clock)).await;
    if result.as_ref().is_err_and(Error::is_not_found)
        && session.get::<NodeRollout>(None, &flags.what).await.is_ok()
    {
        return rollout::run(session, &flags.what, flags, clock).await;
    }
    result
}

async fn run_on_pods(session: &Session, flags: &ExplainFlags, clock: &dyn Clock) -> Result<(), Error> {
    let subject = Box::pin(resolve(session, &flags.what, clock)).await?;
    let limit = if flags.limit == 0 { usize::MAX } else { flags.limit };
    if flags.watch {
        return repeat(session, async || {
            let explained = Box::pin(explain_subject(session, &subject, limit, Vec::new(), clock)).await?;
            Ok((render(session, &explained, clock).await, WatchState::Continue))
        })
        .await;
    }
    let explained = Box::pin(explain_subject(session, &subject, limit, Vec::new(), clock)).await?;
    if print_as(flags.output, &explained.explanations)? {
        if let Some(caveat) = &explained.caveat {
            note(caveat);
        }
        return Ok(());
    }
    print(&render(session, &explained, clock).await)
}

async fn render(session: &Session, explained: &ExplainOutput, clock: &dyn Clock) -> String {
    let colour = Terminal::detect().colour;
    let columns = Terminal::size().0;
    let mut parts: Vec<String> = explained
        .explanations
        .iter()
        .chain(&explained.others)
        .map(|one| explanation::render(one, clock.now(), columns, colour))
        .collect();
    parts.extend(explained.vanished.iter().cloned());
    if let Some(caveat) = &explained.caveat {
        parts.insert(0, wrap(caveat, columns).join("\n") + "\n");
    } else if parts.is_empty() {
        parts.push(format!("{}\n", explained.nothing));
    }
    if let Some(drains) = Box::pin(other_drains::report(session, &explained.nodes, |_| true, clock)).await {
        parts.insert(0, drains + "\n");
    }
    let history = explained
        .history
        .iter()
        .flat_map(|sentence| wrap(sentence, columns));
    parts.extend(Some(history.map(|line| line + "\n").collect::<String>()).filter(|text| !text.is_empty()));
    if explained.hidden > 0 {
        parts.push(format!(
            "{}; --limit 0 shows all.\n",
            counted(explained.hidden, "more pod")
        ));
    }
    parts.join("\n")
}

/// Resolves the argument of `explain`: `KIND/NAME`, `NAMESPACE/POD`, or a bare name. Fails if several objects have the bare name.
async fn resolve(session: &Session, what: &str, clock: &dyn Clock) -> Result<ExplainTarget, Error> {
    let namespace = session.namespace();
    if let Some((kind, name)) = what.split_once('/') {
        let name = name.to_owned();
        return match kind {
            "pod" | "pods" | "po" => Ok(ExplainTarget::Pod(namespace.to_owned(), name)),
            "node" | "nodes" | "no" => Ok(ExplainTarget::Node(name)),
            "nm" | "nodemaintenance" | "nodemaintenances" => Ok(ExplainTarget::Maintenance(name)),
            "er" | "evictionrequest" | "evictionrequests" => Ok(ExplainTarget::Request(name)),
            // `deploy/NAME` or `sts/NAME` can also be read as `NAMESPACE/POD`. If that pod exists, prefer it to the workload.
            _ if let Some(workload) = past::workload(namespace, kind, &name)
                && !matches!(session.find::<Pod>(Some(kind), &name).await, Ok(Some(_))) =>
            {
                Ok(ExplainTarget::Workload(workload))
            }
            _ if !kind.is_empty()
                && (session.find::<Pod>(Some(kind), &name).await?.is_some()
                    || past::has_left(session, kind, &name, clock).await?) =>
            {
                Ok(ExplainTarget::Pod(kind.to_owned(), name))
            }
            _ => Err(Error::Usage(format!(
                "cannot explain {what}: there is no pod {name} in a namespace {kind}. For another kind of object, \
                 start the name with pod/, deploy/, sts/, node/, nm/ or er/"
            ))),
        };
    }
    let pod = ExplainTarget::Pod(namespace.to_owned(), what.to_owned());
    let (mut found, mut forbidden) = (Vec::new(), None);
    let reads = tokio::join!(
        Box::pin(session.get::<NodeMaintenance>(None, what).map_ok(drop)),
        Box::pin(session.get::<Node>(None, what).map_ok(drop)),
        Box::pin(session.get::<Pod>(Some(namespace), what).map_ok(drop)),
        Box::pin(session.get::<EvictionRequest>(Some(namespace), what).map_ok(drop)),
    );
    for (read, subject) in [
        (reads.0, ExplainTarget::Maintenance(what.to_owned())),
        (reads.1, ExplainTarget::Node(what.to_owned())),
        (reads.2, pod.clone()),
        (reads.3, ExplainTarget::Request(what.to_owned())),
    ] {
        match read {
            Ok(()) => found.push(subject),
            Err(error) if error.is_forbidden() && subject == pod => forbidden = Some(error),
            // Skip a kind that is forbidden or has no such object, so that a user who may not read nodes can still get a pod
            // explained.
            Err(error) if error.is_forbidden() || error.is_not_found() => {}
            Err(error) => return Err(error),
        }
    }
    if found.len() > 1 {
        return Err(Error::Usage(format!(
            "{what} is the name of more than one object: use pod/{what}, node/{what}, nm/{what} or er/{what}"
        )));
    }
    match (found.pop(), forbidden) {
        (Some(subject), _) => Ok(subject),
        (None, Some(error)) => Err(error),
        (None, None) => past::has_left(session, namespace, what, clock)
            .await?
            .then_some(pod)
            .ok_or_else(|| {
                Error::NotFound(format!(
                    "there is no pod {what} in namespace {namespace}, and no node or maintenance {what}"
                ))
            }),
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_user_who_may_not_read_nodes_gets_the_pods_of_a_maintenance_or_a_node() {
        let session = crate::testing::mock::session_with_bodies(|uri, _| {
            let blocker = json!({"node": "a", "namespace": "shop", "pod": "db", "reason": "EmptyDirPod"});
            let spec =
                json!({"stage": "Drain", "nodeSelector": crate::args::selectors::nodes_by_name(vec!["a"])});
            let maintenance =
                json!({"metadata": {"name": "m"}, "spec": spec, "status": {"blockers": [blocker]}});
            let pod = json!({"metadata": {"namespace": "shop", "name": "db", "uid": "u"}, "spec": {"nodeName": "a"}});
            match uri.path().rsplit('/').next().unwrap() {
                "m" => (200, maintenance),
                "nodemaintenances" => (200, json!({"items": [maintenance]})),
                "pods" => (200, json!({"items": [pod]})),
                "poddisruptionbudgets" => (200, json!({"items": []})),
                "u" => (404, json!({"code": 404, "details": {"name": "u"}})),
                _ => (403, json!({"code": 403})),
            }
        });
        let clock = drydock_machinery::clock::ManualClock::new(Timestamp::UNIX_EPOCH);
        let explained =
            async |subject| Box::pin(explain_subject(&session, &subject, 9, Vec::new(), &clock)).await;
        for subject in [
            ExplainTarget::Maintenance("m".to_owned()),
            ExplainTarget::Node("a".to_owned()),
        ] {
            let found = explained(subject).await.unwrap();
            assert_eq!(
                found.explanations[0].blocked.as_ref().unwrap().reason,
                "EmptyDirPod"
            );
            assert!(
                render(&session, &found, &clock)
                    .await
                    .contains("no permission to read nodes")
            );
        }
        assert!(matches!(
            explained(ExplainTarget::Node("typo".to_owned())).await,
            Err(Error::Forbidden(_))
        ));
    }
}
