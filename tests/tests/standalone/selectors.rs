//! Field selectors on the built-in kinds.

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::Protocol;
use drydock_tests::standalone::Standalone;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn a_field_that_an_object_lacks_is_selected_by_the_value_that_kubernetes_gives_it() -> Result<()> {
    let server = Standalone::start().await?;
    let caller = server.caller(Protocol::Http2)?;
    let unschedulable = json!({"nodeSelector": {"no": "node"}, "containers": [{"name": "c", "image": "c"}]});
    for (collection, mut object, selectors) in [
        (
            "namespaces/default/pods",
            json!({"spec": unschedulable}),
            ["spec.nodeName=", "spec.nodeName!=a"],
        ),
        (
            "nodes",
            json!({}),
            ["spec.unschedulable=false", "spec.unschedulable!=true"],
        ),
        (
            "namespaces/default/events",
            json!({"source": {"component": "a"}}),
            ["reason=", "source=a"],
        ),
    ] {
        let collection = format!("/api/v1/{collection}");
        object["metadata"] = json!({"name": "selected"});
        caller.post(&collection, &object).await?.expect(201)?;
        for selector in selectors {
            let selected = format!("{collection}?fieldSelector={}", selector.replace('=', "%3D"));
            let list = caller.get(&selected).await?.expect(200)?;
            let items = list["items"].as_array().context("items")?;
            ensure!(
                items.iter().any(|item| item["metadata"]["name"] == "selected"),
                "{selected}: {list}"
            );
            let mut watch = caller.watch(&format!("{selected}&watch=true")).await?;
            while watch.type_and_name().await?.1 != "selected" {}
        }
    }
    Ok(())
}
