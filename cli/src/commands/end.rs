//! `complete` and `cancel`: end NodeMaintenances ("maintenances"), which returns their nodes to service.

use std::collections::{BTreeMap, BTreeSet};

use drydock_analysis::node_state;
use drydock_client::nodemaintenance::{NodeMaintenance, Stage};
use drydock_drain::node_drain::{OtherDrain, drainer_name, is_drained_by_other};
use drydock_machinery::clock::Clock;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use kube::api::ListParams;
use serde_json::json;

use crate::args::{EndFlags, maintenance_name, node_name, selectors};
use crate::cluster::maintenance::{self, confined_to, explain_deleted_node, is_active};
use crate::cluster::{other_drains, read, working_jobs};
use crate::connection::api::Session;
use crate::connection::concurrent::{each, try_flat};
use crate::error::Error;
use crate::follow::{DrainGoal, follow};
use crate::output::{abridged, list, print_as_or};
use crate::terminal::{note, printable};

/// What the arguments or the selector stand for.
#[derive(Default)]
struct Targets {
    found: Vec<NodeMaintenance>,
    /// The nodes that were named or selected.
    nodes: Vec<Node>,
    /// Why `found` is incomplete.
    failure: Option<Error>,
}

/// Moves maintenances to the stage Complete or, for [`DrainGoal::Gone`], deletes them, which completes them too.
pub(super) async fn run(
    session: &Session,
    flags: &EndFlags,
    goal: DrainGoal,
    clock: &dyn Clock,
) -> Result<(), Error> {
    let Targets {
        mut found,
        nodes,
        mut failure,
    } = match &flags.selector {
        Some(selector) => selected(session, selector).await?,
        None => named(session, &flags.names).await,
    };
    if let Some(drains) = Box::pin(unaffected_drains(session, &found, nodes, clock)).await {
        // Leave the maintenances that have ended: they are only the records of earlier drains.
        found.retain(is_active);
        let text = format!("this command ends only Drydock's maintenances. {drains}");
        match failure {
            Some(_) => note(&drains),
            None => failure = Some(Error::Refused(text)),
        }
    }
    let (mut objects, mut lines) = (Vec::new(), Vec::new());
    for one in &found {
        let (object, done) = if goal == DrainGoal::Gone {
            session.delete(one).await?;
            let has_ended = one.spec.stage == Stage::Complete;
            (
                json!(one),
                if has_ended {
                    "had ended already, and is deleted"
                } else {
                    "canceled"
                },
            )
        } else if one.spec.stage == Stage::Complete {
            (json!(one), "is completed already")
        } else {
            (
                maintenance::change(session, one, json!({"stage": Stage::Complete})).await?,
                "completed",
            )
        };
        objects.push(object);
        lines.push(format!("nodemaintenance/{} {done}\n", one.name_any()));
    }
    let printed = if found.is_empty() {
        Ok(())
    } else {
        print_as_or(flags.output, &list(objects), || lines.concat())
    };
    working_jobs::warn_for(session, &found).await;
    // A closed pipe, as with `head`, must not hide that a maintenance was not found.
    failure.map_or(printed, Err)?;
    for one in &found {
        maintenance::note_forbidden_cancellations(session, one).await;
        if flags.wait.wait {
            follow(
                session,
                &one.name_any(),
                goal,
                flags.wait.timeout,
                flags.output,
                clock,
            )
            .await?;
        }
    }
    // Ignore a failed read here: ending a maintenance must work without permission to read nodes.
    for (why, nodes) in still_cordoned(session, &found).await.unwrap_or_default() {
        note(&printable(&format!(
            "Not uncordoned: {} ({why})",
            abridged(&Vec::from_iter(nodes))
        )));
    }
    Ok(())
}

/// The report on other programs' drains that the user may expect this command to end. `named` are the nodes that the arguments
/// name.
async fn unaffected_drains(
    session: &Session,
    found: &[NodeMaintenance],
    named: Vec<Node>,
    clock: &dyn Clock,
) -> Option<String> {
    if named.is_empty() {
        // Ignore a failed read: ending a maintenance must work without permission to read nodes.
        let selected = try_flat(found, |one| read::selected_nodes(session, one)).await;
        return other_drains::report_under_way(session, &selected.ok()?, clock).await;
    }
    // A mere cordon counts if it is newer than all that this command would end. It may be a drain whose evictions bypass the
    // bridge, and in any case the node would not return to service.
    let is_meant = |drain: &OtherDrain<'_>| {
        let is_older = |one: &NodeMaintenance| {
            !is_active(one)
                && one
                    .creation_timestamp()
                    .is_some_and(|at| at.0 < drain.drain.since)
        };
        drain.activity.is_draining() || found.iter().all(is_older)
    };
    other_drains::report(session, &named, is_meant, clock).await
}

/// The maintenances that the arguments name, directly or by their nodes. At the first error, returns that error and the
/// maintenances that earlier arguments name directly.
async fn named(session: &Session, words: &[String]) -> Targets {
    let (mut found, mut nodes) = (Vec::<NodeMaintenance>::new(), Vec::<Node>::new());
    let all = async {
        for one in each(words, |word| Box::pin(look_up(session, word))).await {
            let (maintenance, node) = one?;
            found.extend(maintenance);
            nodes.extend(node);
        }
        if !nodes.is_empty() {
            found.extend(of_nodes(session, &nodes).await?);
        }
        Ok(())
    };
    let failure = all.await.err();
    let mut seen = BTreeSet::new();
    found.retain(|one| seen.insert(one.uid()));
    Targets {
        found,
        nodes,
        failure,
    }
}

/// Looks up an argument as the name of a maintenance, or else of a node.
async fn look_up(session: &Session, word: &str) -> Result<(Option<NodeMaintenance>, Option<Node>), Error> {
    let name = node_name(word);
    let mut missing = None;
    if name == word {
        match session.get::<NodeMaintenance>(None, maintenance_name(word)).await {
            Err(error) if error.is_not_found() && maintenance_name(word) == word => missing = Some(error),
            one => return Ok((Some(one?), None)),
        }
    }
    match read::node(session, name).await {
        Ok(node) => Ok((None, Some(node))),
        Err(error) => Err(explain_deleted_node(session, name, missing.unwrap_or(error)).await),
    }
}

/// The active maintenances that have exactly this selector, even if the selector matches no node. If there is no such
/// maintenance, returns the maintenances of the matching nodes.
async fn selected(session: &Session, text: &str) -> Result<Targets, Error> {
    let selector = Some(selectors::nodes_by_labels(text)?);
    let mut same = session.all::<NodeMaintenance>(None).await?;
    same.retain(|one| is_active(one) && one.spec.node_selector == selector);
    if !same.is_empty() {
        return Ok(Targets {
            found: same,
            ..Targets::default()
        });
    }
    let nodes = read::list_nodes(session, &ListParams::default().labels(text)).await?;
    let (found, failure) = match of_nodes(session, &nodes).await {
        Ok(found) => (found, None),
        Err(error) => (Vec::new(), Some(error)),
    };
    Ok(Targets {
        found,
        nodes,
        failure,
    })
}

/// The active maintenances of the nodes. If none is active, returns the maintenances that have ended, so that a repeated
/// `complete` succeeds.
async fn of_nodes(session: &Session, nodes: &[Node]) -> Result<Vec<NodeMaintenance>, Error> {
    let mut found = confined_to(session, nodes).await?;
    if found.iter().any(is_active) {
        found.retain(is_active);
    }
    if found.is_empty() {
        return Err(Error::NotFound("no maintenance selects these nodes".to_owned()));
    }
    Ok(found)
}

/// The nodes of the `ended` maintenances that stay cordoned, grouped by a text that says why.
async fn still_cordoned(
    session: &Session,
    ended: &[NodeMaintenance],
) -> Result<BTreeMap<String, BTreeSet<String>>, Error> {
    let names: BTreeSet<String> = ended.iter().map(NodeMaintenance::name_any).collect();
    let statuses = ended.iter().flat_map(|one| &one.status);
    let before: BTreeSet<&String> = statuses.flat_map(|status| &status.cordoned_before).collect();
    let mut causes = BTreeMap::<_, BTreeSet<_>>::new();
    for node in try_flat(ended, |one| read::selected_nodes(session, one)).await? {
        let mut remaining = node_state::recorded_maintenances(&node);
        remaining.retain(|recorded| !names.contains(recorded));
        let why = if !remaining.is_empty() {
            format!("still under maintenance: {}", remaining.join(", "))
        } else if before.contains(&node.name_any()) && node_state::is_cordoned(&node) {
            "cordoned before the maintenance; use kubectl uncordon".to_owned()
        } else if let Some(drainer) = drainer_name(&node).filter(|_| is_drained_by_other(&node)) {
            format!("cordoned or tainted by {drainer}")
        } else {
            continue;
        };
        causes.entry(why).or_default().insert(node.name_any());
    }
    Ok(causes)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn names_are_read_together_and_count_up_to_the_first_error() {
        let session = crate::testing::mock::distant_session(Duration::from_secs(1), |uri, _| {
            match uri.path().rsplit('/').next().unwrap() {
                "typo" => (404, json!({"code": 404, "details": {"name": "typo"}})),
                name => (200, json!({"metadata": {"name": name, "uid": name}, "spec": {}})),
            }
        });
        let began = tokio::time::Instant::now();
        let Targets { found, failure, .. } =
            named(&session, &["b", "a", "nm/typo", "c"].map(str::to_owned)).await;
        assert_eq!(
            found.iter().map(NodeMaintenance::name_any).collect::<Vec<_>>(),
            ["b", "a"]
        );
        assert!(failure.unwrap().is_not_found());
        assert_eq!(began.elapsed().as_secs(), 1);
    }
}
