//! Tests of how the summary of `check` lists Drydock's own workloads.

use super::*;

#[tokio::test]
async fn an_outage_of_drydock_is_listed_apart_but_a_block_is_not() {
    for has_pdb in [false, true] {
        let mut objects = three_nodes();
        objects.workload("StatefulSet", "system/server", "a", json!({}), &json!({}));
        objects.0["pods"][0]["metadata"]["labels"]["app.kubernetes.io/part-of"] = json!("drydock");
        if has_pdb {
            objects.pdb("system/server", 1, 1);
        }
        let forecast = objects.check(None, |_| false).await.unwrap();
        let text = forecast.summary(Detail::Brief).render(120, Colour::Off);
        assert!(
            text.contains("system/server") && !text.contains("Workloads that go down"),
            "{text}"
        );
        assert_eq!(
            text.contains("Workloads that block the upgrade"),
            has_pdb,
            "{text}"
        );
        assert_eq!(text.contains("own pods"), !has_pdb, "{text}");
        let text = forecast.summary(Detail::Rollout).render(120, Colour::Off);
        let is_one_line = text.contains("own pods that restart (counted above): system/server.\n");
        assert_eq!(
            (is_one_line, text.contains("block the upgrade")),
            (!has_pdb, has_pdb),
            "{text}"
        );
    }
}
