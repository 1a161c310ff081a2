//! A controller that may not watch disruption budgets: what budgets hold says so, and everything else goes on.

use anyhow::{Result, ensure};
use drydock_tests::clients::Protocol;
use drydock_tests::cluster::Part;
use serde_json::{Value, json};

use crate::fixture::{Cluster, TIMEOUT, condition, is_blocked_by, node, pdb, pod, request_of};

#[tokio::test]
async fn budgets_that_cannot_be_watched_hold_only_what_they_protect() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    let scope = cluster.scope("pdb-outage").await?;
    scope.add_node(node("pdb-outage")).await?;
    let (held, free) = (scope.run(pod("held")).await?, scope.run(pod("free")).await?);
    let budget = scope.protect(pdb("held", "minAvailable", 1), 1).await?;

    cluster.drydock.stop_part(Part::Controller).await?;
    let role = scope.path("ClusterRole", "drydock-controller");
    let rules = scope.get(&role).await?["rules"].take();
    let all = rules.as_array().into_iter().flatten();
    let others: Vec<_> = all
        .filter(|rule| !rule["resources"].to_string().contains("poddisruptionbudgets"))
        .collect();
    scope.patch(&role, json!({"rules": others})).await?;
    let controller = cluster.controller("without-budgets", &["--watch-failure-deadline=3s"])?;
    let outage = async {
        scope.request_eviction(&held).await?;
        scope.request_eviction(&free).await?;
        scope.becomes(&request_of(&free), "Evicted").await?;
        let names_the_cause = |request: &Value| {
            let blocked = condition(request, "Blocked").map_or_default(Value::to_string);
            is_blocked_by(request, "BudgetNotObserved")
                && blocked.contains("cannot be watched")
                && blocked.contains("forbidden")
        };
        scope.until(&request_of(&held), names_the_cause).await?;
        // It is ready and still leads, although the deadline of watches passed long ago.
        let ready = cluster
            .drydock
            .controller_client(None, Protocol::Http1)?
            .get("/readyz")
            .await?;
        ensure!(ready.status().is_success(), "{}", ready.status());
        ensure!(
            cluster.leader().await?.starts_with("without-budgets"),
            "the Lease was given up"
        );
        Ok(())
    };
    let outcome = Box::pin(outage).await;
    scope.patch(&role, json!({"rules": rules})).await?;
    outcome?;

    scope.delete(&budget).await?;
    scope.becomes(&request_of(&held), "Evicted").await?;
    controller.terminate(TIMEOUT).await?;
    scope.remove().await
}
