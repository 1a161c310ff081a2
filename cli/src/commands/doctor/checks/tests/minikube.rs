//! Tests of `doctor` on an installation that uses minikube's default volumes.

use super::*;

/// Up to two minikube nodes: the primary node `a`, and then `b`.
pub(super) fn nodes(count: usize) -> Vec<Node> {
    let node = |(name, is_first): (&str, &str)| {
        typed(json!({"metadata": {"name": name, "labels": {"minikube.k8s.io/primary": is_first}}}))
    };
    [("a", "true"), ("b", "false")]
        .into_iter()
        .take(count)
        .map(node)
        .collect()
}

#[test]
fn a_server_that_may_leave_the_first_node_is_named() {
    let (default, pin) = (
        "k8s.io/minikube-hostpath",
        json!({"minikube.k8s.io/primary": "true"}),
    );
    for (count, provisioner, node, selector, expected) in [
        (2, default, "b", json!({}), Some("cannot start on b.")),
        (2, default, "a", json!({}), Some("recreated on another node.")),
        (2, default, "a", pin, None),
        (1, default, "a", json!({}), None),
        (2, "rancher.io/local-path", "b", json!({}), None),
    ] {
        let mut facts = installed(issue(HOST, 2036));
        let annotations = json!({"volume.kubernetes.io/storage-provisioner": provisioner});
        facts.claims = Ok(typed(
            json!([{"metadata": {"name": "data-0", "annotations": annotations}}]),
        ));
        facts.nodes = Ok(nodes(count));
        server(&mut facts).status = None;
        server(&mut facts).spec.as_mut().unwrap().node_name = Some(node.to_owned());
        let template = &mut facts.workloads.as_mut().unwrap()[0].spec.template;
        template.spec.as_mut().unwrap().node_selector = typed(selector);
        let found = diagnose(&facts)
            .findings
            .into_iter()
            .find(|one| one.check == "Storage");
        assert_eq!(found.is_some(), expected.is_some(), "{found:?}");
        assert!(
            found
                .iter()
                .zip(expected)
                .all(|(one, words)| one.message.ends_with(words)),
            "{found:?}"
        );
    }
}
