use super::*;

/// The kind of the workload that runs drydock-apiserver, and the flag that selects its store.
type Server = (&'static str, &'static str);

const EMBEDDED: Server = ("StatefulSet", "--data-dir=/data");
const MIGRATED: Server = ("StatefulSet", "--storage-backend=etcd");
const STATELESS: Server = ("Deployment", "--storage-backend=etcd");

fn serve(facts: &mut Facts, workloads: &[Server], pods: &[Server]) {
    let template = |(kind, flag): &Server| {
        let mut pod = pod(SERVER);
        pod["metadata"]["ownerReferences"] = json!([{"kind": kind.replace("Deployment", "ReplicaSet")}]);
        pod["spec"]["containers"][0]["args"] = json!([flag]);
        pod
    };
    let workloads = workloads.iter().map(|one| {
        let spec = json!({"replicas": 1, "template": template(one)});
        typed(json!({"kind": one.0.to_lowercase(), "metadata": {"name": SERVER}, "spec": spec}))
    });
    facts.workloads.as_mut().unwrap().splice(..1, workloads);
    facts
        .pods
        .as_mut()
        .unwrap()
        .splice(..1, pods.iter().map(template).map(typed));
}

#[test]
fn two_stores_fail_and_the_steps_of_a_migration_do_not() {
    let rows: [(&[Server], &[Server], Status, &str); 6] = [
        (&[EMBEDDED], &[EMBEDDED], Status::Ok, NO_ALARM),
        (&[MIGRATED], &[EMBEDDED], Status::Ok, NO_ALARM),
        (&[STATELESS], &[STATELESS], Status::Ok, NO_ALARM),
        (&[STATELESS, MIGRATED], &[STATELESS, MIGRATED], Warning, "step 3"),
        (&[STATELESS, EMBEDDED], &[STATELESS], Failed, "Two stores"),
        (&[EMBEDDED], &[STATELESS, EMBEDDED], Failed, "Two stores"),
    ];
    for (workloads, pods, status, words) in rows {
        check(status, words, |facts| serve(facts, workloads, pods));
    }
    check(Status::Ok, NO_ALARM, |facts| {
        serve(facts, &[STATELESS, EMBEDDED], &[EMBEDDED, STATELESS]);
        facts.workloads.as_mut().unwrap()[1].spec.replicas = 0;
        server(facts).metadata.deletion_timestamp = typed(json!(facts.now));
    });
}

#[test]
fn the_pod_of_another_workload_is_not_counted() {
    check(Failed, "0 of 1 ready", |facts| {
        serve(facts, &[STATELESS, MIGRATED], &[MIGRATED]);
    });
}

#[test]
fn an_embedded_store_is_reported_while_traces_of_etcd_exist() {
    let claim = json!({"metadata": {"name": "data-etcd", "labels": {components::NAME_LABEL: ETCD}}});
    let timeout = Err(Error::Unreachable("timeout".to_owned()));
    for (server, claims, secret, status, words) in [
        (
            EMBEDDED,
            json!([claim]),
            forbidden(),
            Warning,
            "claim data-etcd exists",
        ),
        (EMBEDDED, json!([]), Ok(true), Warning, "stores is unfinished"),
        (EMBEDDED, json!([]), timeout, NotChecked, "timeout"),
        (
            EMBEDDED,
            json!([{"metadata": {}}]),
            forbidden(),
            Status::Ok,
            NO_ALARM,
        ),
        (MIGRATED, json!([claim]), Ok(true), Status::Ok, NO_ALARM),
    ] {
        check(status, words, |facts| {
            serve(facts, &[server], &[server]);
            (facts.claims, facts.has_etcd_client) = (Ok(typed(claims)), secret);
        });
    }
}
