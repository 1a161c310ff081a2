mod before_install;
mod bridge;
mod causes;
mod hooks;
mod memory;
mod minikube;
mod namespace;
mod policies;
mod rehearsal;
mod released;
mod stores;
mod volume;

use drydock_drain::webhooks::AdmissionWebhook;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, date_time_ymd};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

pub(crate) use self::bridge::protected;
use super::Status::{Failed, NotChecked, Warning};
use super::scheduling::{GATE, PREEMPTION};
use super::*;
use crate::terminal::Colour;
use crate::testing::golden;

const SECRET: &str = "drydock-apiserver-serving";
/// How the last line of a report begins if there is no warning or failure. It does not say "healthy", because the fixture lacks
/// the bridge (Drydock's eviction webhook).
const NO_ALARM: &str = "Drydock runs.";
const HOST: &str = "drydock-apiserver.ops.svc";

fn typed<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn forbidden<T>() -> Read<T> {
    Err(Error::Forbidden("forbidden".to_owned()))
}

/// A certificate that is valid during 2026, from a new CA that expires at the start of the year `ca_end`.
fn issue(host: &str, ca_end: i32) -> Certificates {
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.not_after = date_time_ymd(ca_end, 1, 1);
    let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate().unwrap()).unwrap();
    let mut leaf = CertificateParams::new([host.to_owned()]).unwrap();
    (leaf.not_before, leaf.not_after) = (date_time_ymd(2026, 1, 1), date_time_ymd(2027, 1, 1));
    let leaf = leaf.signed_by(&KeyPair::generate().unwrap(), &ca).unwrap();
    Certificates {
        chain: ByteString(leaf.pem().into()),
        ca: ByteString(ca.pem().into()),
    }
}

fn pod(component: &str) -> Value {
    json!({
        "metadata": {"name": format!("{component}-0"), "labels": {drydock_analysis::installation::components::NAME_LABEL: component}},
        "spec": {
            "nodeName": "a",
            "containers": [{"name": "main", "image": concat!("registry.example.com:5000/d:", env!("CARGO_PKG_VERSION"))}],
            "volumes": [
                {"name": "serving", "secret": {"secretName": SECRET}},
                {"name": "data", "persistentVolumeClaim": {"claimName": "data-0"}},
            ],
        },
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    })
}

/// The `ConfigMap` that kube-apiserver publishes if it has all flags of the aggregation layer.
fn front_proxy() -> ConfigMap {
    typed(json!({"data": {
        "requestheader-client-ca-file": "ca",
        "requestheader-username-headers": r#"["X-Remote-User"]"#,
        "requestheader-group-headers": r#"["x-remote-group"]"#,
        "requestheader-extra-headers-prefix": r#"["X-Remote-Extra-"]"#,
    }}))
}

/// The facts of a working installation: a Helm release in the namespace `ops`.
fn installed(data: Certificates) -> Facts {
    let service = json!({
        "metadata": {"ownerReferences": [{"name": INSTALLER}]},
        "spec": {"caBundle": ByteString([issue(HOST, 2020).ca.0, data.ca.0.clone()].concat())},
        "status": {"conditions": [{"type": "Available", "status": "True"}]},
    });
    let workload = |name| {
        typed(json!({
            "kind": "deployment",
            "metadata": {"name": name, "annotations": {"meta.helm.sh/release-name": "dd"}},
            "spec": {"replicas": 1, "template": pod(name)},
        }))
    };
    let components = [SERVER, CONTROLLER, INSTALLER];
    Facts {
        now: "2026-06-01T00:00:00Z".parse().unwrap(),
        namespace: "ops".to_owned(),
        release_url: None,
        host_version: Ok("v1.32.9-eks-1".to_owned()),
        api_services: API_SERVICES.map(|name| (name, Ok(typed(service.clone())))).into(),
        api: Ok(()),
        workloads: Ok(components.map(workload).into()),
        pods: Ok(components.map(pod).map(typed).into()),
        claims: Ok(Vec::new()),
        volumes: Ok(Vec::new()),
        secrets: [(SECRET.to_owned(), Ok(Some(Secret { data })))].into(),
        has_etcd_client: Ok(false),
        controller: ControllerLiveness::Running("c is the leader.".to_owned()),
        webhook: Ok(None),
        is_bridge_reached: Ok(None),
        namespaces: Ok(Vec::new()),
        rehearsal: None,
        self_test: None,
        untested: None,
        authentication: Ok(Some(front_proxy())),
        network: Ok(None),
        cordon_denial: None,
        scheduling: vec![(PREEMPTION, Ok(None)), (GATE, Ok(None))],
        controller_endpoints: Ok(Vec::new()),
        user: Some("ann o'hara".to_owned()),
        denied_to_user: Ok(Vec::new()),
        denied: components.map(|name| (name, Ok(Vec::new()))).into(),
        nodes: Ok(Vec::new()),
        pod_count: None,
        maintenances: Ok(Vec::new()),
        rollouts: Ok(Vec::new()),
        detached: Vec::new(),
        hooks: Ok(Vec::new()),
        lacks_opt_in: false,
        surge_workloads: drydock_drain::surge::WorkloadList::default(),
        unmatched_entries: Ok(Vec::new()),
        hook_failures: Ok(Vec::new()),
        prerequisites: None,
        history: Ok(History::default()),
        server_events: Ok(Vec::new()),
    }
}

/// Applies `change` to a working installation, and asserts that the report has this status. `words` must be in the first finding
/// with that status, or in the report's last line.
#[track_caller]
fn check(status: Status, words: &str, change: impl FnOnce(&mut Facts)) {
    let mut facts = installed(issue(HOST, 2036));
    change(&mut facts);
    let mut report = diagnose(&facts);
    assert_eq!(report.status, status, "{report:#?}");
    assert!(!format!("{report:?}").contains("doctor"), "{report:#?}");
    report.findings.retain(|finding| finding.status == status);
    report.findings.truncate(1);
    let text = text::render(&report, 999, Colour::Off);
    assert!(text.contains(words), "{text}");
}

fn server(facts: &mut Facts) -> &mut Pod {
    &mut facts.pods.as_mut().unwrap()[0]
}

fn unschedule(facts: &mut Facts, why: &str) {
    server(facts).spec.as_mut().unwrap().node_name = None;
    server(facts).status = typed(json!({"conditions": [{"type": "PodScheduled", "message": why}]}));
    facts.claims = Ok(typed(json!([{"metadata": {"name": "data-0"}, "spec": {}}])));
}

fn put_node_under_maintenance(facts: &mut Facts) {
    let record = json!({"nodemaintenance.coordination.k8s.io/status": r#"{"maintenances":[{"name":"m"}]}"#});
    facts.nodes = Ok(typed(json!([{"metadata": {"name": "a", "annotations": record}}])));
}

fn unregister(facts: &mut Facts) {
    facts.api_services = API_SERVICES.map(|name| (name, Ok(None))).into();
    facts.api = Err(Error::NotInstalled);
}

#[test]
fn working_installations_are_healthy_with_or_without_an_installer() {
    check(Status::Ok, NO_ALARM, |_| {});
    check(Status::Ok, NO_ALARM, |facts| {
        facts.workloads.as_mut().unwrap().pop();
        for service in facts.api_services.iter_mut().flat_map(|(_, read)| read).flatten() {
            service.metadata.owner_references = None;
        }
    });
}

#[test]
fn a_missing_history_is_a_warning() {
    check(Warning, "It was deleted", |facts| {
        facts.history = Err(Error::NotFound("It was deleted".to_owned()));
    });
}

#[test]
fn after_a_loss_the_first_advice_is_the_restore() {
    check(Warning, "restore it first", |facts| {
        put_node_under_maintenance(facts);
        let loss = json!({"at": facts.now, "missing": ["shop/db"]});
        facts.history.as_mut().unwrap().inventory.loss = typed(loss);
    });
}

#[test]
fn a_backup_that_fails_is_a_warning_until_one_succeeds_or_the_server_restarts() {
    let at = |minute: u8| format!("2026-05-31T23:{minute}:00.000000Z");
    let reported = |facts: &mut Facts, started, events: &[(&str, u8)]| {
        let events = events.iter().map(|(reason, minute)| {
            typed(json!({"metadata": {}, "reason": reason, "eventTime": at(*minute), "message": "disk full"}))
        });
        facts.server_events = Ok(events.collect());
        let state = json!({"name": "main", "ready": true, "state": {"running": {"startedAt": at(started)}}});
        server(facts).status.as_mut().unwrap().container_statuses = typed(json!([state]));
    };
    let failing = [("BackupFailed", 58), ("BackupTaken", 50), ("EtcdFull", 59)];
    check(Warning, "backup failed 2m ago: disk full", |facts| {
        reported(facts, 10, &failing);
    });
    check(Status::Ok, NO_ALARM, |facts| reported(facts, 59, &failing));
    check(Status::Ok, NO_ALARM, |facts| {
        reported(facts, 10, &[("BackupTaken", 59), ("BackupFailed", 58)]);
    });
    // If there is no server pod, a failed backup is reported only while the API responds: the server then runs outside the
    // cluster.
    for (api, expected) in [(Ok(()), Some(Warning)), (Err(Error::of_stand_in()), None)] {
        let mut facts = installed(issue(HOST, 2036));
        reported(&mut facts, 59, &failing);
        (facts.api, facts.pods) = (api, Ok(Vec::new()));
        assert_eq!(backups::check(&facts).map(|one| one.status), expected);
    }
}

#[test]
fn events_that_cannot_be_read_matter_only_if_backups_are_scheduled() {
    let mut facts = installed(issue(HOST, 2036));
    let status = |facts: &Facts| backups::check(facts).map(|one| one.status);
    facts.server_events = forbidden();
    assert_eq!(status(&facts), None);
    let template = facts.workloads.as_mut().unwrap()[0]
        .spec
        .template
        .spec
        .as_mut()
        .unwrap();
    template.containers[0].args = typed(json!(["--backup-interval=1h"]));
    assert_eq!(status(&facts), Some(Status::Skipped));
    facts.server_events = Err(Error::Unreachable("timeout".to_owned()));
    assert_eq!(status(&facts), Some(NotChecked));
}

#[test]
fn a_hook_that_is_not_accepted_is_a_warning() {
    for (status, expected, words) in [
        ("False", Warning, "shop/db is not accepted (PortNotFound)"),
        ("True", Status::Ok, NO_ALARM),
    ] {
        let accepted = json!({"type": "Accepted", "status": status, "reason": "PortNotFound", "message": "m", "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let hook =
            json!({"metadata": {"namespace": "shop", "name": "db"}, "status": {"conditions": [accepted]}});
        check(expected, words, |facts| facts.hooks = Ok(vec![typed(hook)]));
    }
    check(Status::Ok, NO_ALARM, |facts| facts.hooks = forbidden());
    for (age, expected, words) in [(61, Warning, "shop/db has no status"), (5, Status::Ok, NO_ALARM)] {
        check(expected, words, |facts| {
            let created = facts.now - jiff::SignedDuration::from_secs(age);
            let metadata = json!({"namespace": "shop", "name": "db", "creationTimestamp": created});
            facts.hooks = Ok(vec![typed(json!({"metadata": metadata}))]);
        });
    }
}

#[test]
fn what_cannot_be_read_is_not_checked() {
    let changes: [fn(&mut Facts); 13] = [
        |facts| facts.host_version = forbidden(),
        |facts| facts.api_services[1].1 = forbidden(),
        |facts| facts.api = forbidden(),
        |facts| facts.workloads = forbidden(),
        |facts| facts.pods = forbidden(),
        |facts| facts.secrets = [(SECRET.to_owned(), forbidden())].into(),
        |facts| facts.controller = ControllerLiveness::Unknown("forbidden".to_owned()),
        |facts| facts.webhook = forbidden(),
        |facts| facts.denied_to_user = forbidden(),
        |facts| facts.denied[0].1 = forbidden(),
        |facts| facts.nodes = forbidden(),
        |facts| facts.maintenances = forbidden(),
        |facts| facts.rollouts = forbidden(),
    ];
    for change in changes {
        check(NotChecked, "forbidden", change);
    }
}

#[test]
fn nodes_are_ok_only_if_everything_about_them_was_read() {
    type Change = fn(&mut Facts);
    let changes: [(Change, Status); 4] = [
        (|_| {}, Status::Ok),
        (|facts| facts.nodes = forbidden(), NotChecked),
        (|facts| facts.maintenances = Err(Error::of_stand_in()), NotChecked),
        (|facts| facts.rollouts = forbidden(), NotChecked),
    ];
    for (change, expected) in changes {
        let mut facts = installed(issue(HOST, 2036));
        change(&mut facts);
        let statuses: Vec<Status> = nodes::check(&facts).iter().map(|one| one.status).collect();
        assert_eq!(statuses, [expected]);
    }
}

#[test]
fn a_pod_that_is_not_ready_has_its_cause() {
    for (list, reason, words) in [
        ("containerStatuses", "ImagePullBackOff", "cannot pull the image i"),
        ("containerStatuses", "ContainerCreating", "Secret or volume"),
        (
            "initContainerStatuses",
            "CrashLoopBackOff",
            "-n ops logs drydock-apiserver-0 -c c",
        ),
    ] {
        let status = json!({list: [{"name": "c", "image": "i", "state": {"waiting": {"reason": reason}}}]});
        check(Failed, words, |facts| server(facts).status = typed(status));
    }
    check(Failed, "no storage class", |facts| {
        unschedule(facts, "unbound immediate PersistentVolumeClaims");
    });
    check(Failed, "unschedulable. Insufficient cpu", |facts| {
        unschedule(facts, "Insufficient cpu");
    });
    check(Failed, "describe node a", |facts| {
        server(facts).status = None;
        facts.nodes = Ok(typed(json!([{"metadata": {"name": "a"}, "status": {}}])));
    });
}

#[test]
fn missing_parts_are_found() {
    check(Failed, "helm get manifest dd -n ops |", |facts| {
        facts.workloads.as_mut().unwrap().truncate(2);
    });
    check(Failed, "scale deployment/drydock-controller", |facts| {
        facts.workloads.as_mut().unwrap()[1].spec.replicas = 0;
    });
    check(Warning, "1 of 2 ready", |facts| {
        facts.workloads.as_mut().unwrap()[1].spec.replicas = 2;
    });
    check(Failed, "expired", |facts| {
        facts.controller = ControllerLiveness::Down("expired".to_owned());
    });
    check(Failed, "The installer registers the API", unregister);
    check(Warning, "--eviction-bridge", |facts| {
        facts.webhook = Ok(typed(json!({})));
    });
    check(Failed, "without surges and hooks", |facts| {
        let spec = json!({"containers": [{"args": ["--eviction-bridge", "--other"]}]});
        facts.workloads.as_mut().unwrap()[1].spec.template.spec = typed(spec);
    });
}

#[test]
fn certificates_must_be_valid_and_trusted() {
    for (day, status, words) in [
        ("2025-12-31", Failed, "not valid before"),
        ("2026-12-20", Warning, "expires soon"),
        ("2027-01-02", Failed, "expired at 2027"),
    ] {
        check(status, words, |facts| {
            facts.now = format!("{day}T00:00:00Z").parse().unwrap();
        });
    }
    for (secret, words) in [
        (None, "is missing"),
        (Some(Secret::default()), "no certificate"),
        (
            Some(Secret {
                data: issue(HOST, 2036),
            }),
            "Copy the CA",
        ),
    ] {
        check(Failed, words, |facts| {
            facts.secrets = [(SECRET.to_owned(), Ok(secret))].into();
        });
    }
    check(Failed, "does not verify", |facts| {
        *facts = installed(issue("other.example.com", 2036));
    });
    check(Failed, "k8s.io expired at 2026", |facts| {
        *facts = installed(issue(HOST, 2026));
    });
}

#[test]
fn permissions_and_versions_are_checked() {
    let denied = |words: &str| Ok(vec![words.to_owned()]);
    check(Warning, r"--user='ann o'\''hara'", |facts| {
        facts.denied_to_user = denied("list pods");
    });
    check(Failed, "may not patch nodes", |facts| {
        facts.denied[1].1 = denied("patch nodes");
    });
    check(Failed, "may not get persistentvolumes", |facts| {
        facts.denied[1].1 = denied("get persistentvolumes");
    });
    check(Failed, "may not coordinate noderollouts", |facts| {
        facts.denied[1].1 = denied("coordinate noderollouts.coordination.k8s.io");
    });
    check(Warning, "to surge pods", |facts| {
        facts.denied[1].1 = denied("watch replicasets.apps");
    });
    check(Warning, "to surge Argo Rollouts", |facts| {
        facts.denied[1].1 = denied("list rollouts.argoproj.io");
    });
    check(Failed, "too old", |facts| {
        facts.host_version = Ok("v1.31.4".to_owned());
    });
    check(Warning, "different versions", |facts| {
        server(facts).spec = typed(json!({"containers": [{"image": "d:9.0.0@sha256:0"}]}));
    });
}

#[test]
fn a_maintenance_of_a_deleted_node_is_reported() {
    check(Warning, "kubectl drydock complete m\n", |facts| {
        let spec =
            json!({"stage": "Drain", "nodeSelector": crate::args::selectors::nodes_by_name(vec!["gone"])});
        facts.maintenances = Ok(typed(
            json!([{"metadata": {"name": "m"}, "spec": spec, "status": {"selectedNodes": 0}}]),
        ));
    });
}

#[test]
fn held_nodes_name_their_way_back() {
    check(Warning, "kubectl drydock release a\n", put_node_under_maintenance);
    check(Warning, "/restored-", |facts| {
        put_node_under_maintenance(facts);
        let annotations = json!({"nodemaintenance.coordination.k8s.io/restored": ""});
        facts.maintenances = Ok(typed(
            json!([{"metadata": {"name": "m", "annotations": annotations}}]),
        ));
    });
}

#[test]
fn a_server_that_is_locked_out_is_reported() {
    let mut facts = installed(issue(HOST, 2036));
    unschedule(
        &mut facts,
        "0/1 nodes are available: 1 node(s) were unschedulable.",
    );
    put_node_under_maintenance(&mut facts);
    let unavailable = || Error::NotAvailable("service unavailable".to_owned());
    (facts.api, facts.maintenances) = (Err(unavailable()), Err(unavailable()));
    for service in facts.api_services.iter_mut().flat_map(|(_, read)| read).flatten() {
        service.status = typed(json!({"conditions": [{"type": "Available", "message": "no endpoints"}]}));
    }
    let mut report = diagnose(&facts);
    keep_causes(&mut report, &facts);
    golden::check("doctor.txt", &text::render(&report, 120, Colour::Off));
}

fn stand_in(facts: &mut Facts, available: &str) {
    facts.api = Err(Error::of_stand_in());
    facts.secrets.clear();
    for service in facts.api_services.iter_mut().flat_map(|(_, read)| read).flatten() {
        service.spec.as_mut().unwrap().service = typed(json!({"name": "drydock-stand-in"}));
        service.status = typed(json!({"conditions": [{"type": "Available", "status": available}]}));
    }
}

#[test]
fn the_stand_in_is_not_taken_for_a_server() {
    check(
        Failed,
        "stand-in responds in its place, so namespaces can be deleted",
        |facts| stand_in(facts, "True"),
    );
    check(
        Failed,
        r#"-p '{"spec":{"service":{"name":"drydock-apiserver"}}}'"#,
        |facts| stand_in(facts, "False"),
    );
    let mut facts = installed(issue(HOST, 2036));
    stand_in(&mut facts, "False");
    wait_for_api(&mut facts);
    let text = text::render(&diagnose(&facts), 999, Colour::Off);
    assert!(text.contains("service-name=drydock-stand-in"), "{text}");
}

/// Moves the controller and the installer off the server's node. Both run but are unready, as they are while they wait for
/// Drydock's API.
fn wait_for_api(facts: &mut Facts) {
    for pod in facts.pods.as_mut().unwrap().iter_mut().skip(1) {
        pod.spec.as_mut().unwrap().node_name = Some("b".to_owned());
        pod.status = typed(json!({"containerStatuses": [{"name": "main", "state": {"running": {}}}]}));
    }
}

#[test]
fn after_a_power_cut_the_server_and_its_node_come_first() {
    for (ready, words) in [
        ("True", "drydock-apiserver-0 or its node a may be down"),
        ("Unknown", "The node a of drydock-apiserver-0 is not ready"),
    ] {
        let outages: [fn(&mut Facts); 2] = [
            |facts| facts.api = Err(Error::NoResponse(30)),
            |facts| stand_in(facts, "True"),
        ];
        for outage in outages {
            let mut facts = installed(issue(HOST, 2036));
            enable_scheduling(&mut facts);
            facts.controller_endpoints = Ok(endpoints(false));
            outage(&mut facts);
            wait_for_api(&mut facts);
            let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
            facts.nodes = Ok(typed(json!([{"metadata": {"name": "a"}, "status": status}])));
            let report = diagnose(&facts);
            let text = text::render(&report, 999, Colour::Off);
            let first = report.findings.iter().find(|one| one.status == Failed).unwrap();
            assert!(first.message.contains(words), "{text}");
            assert!(text.contains("kubectl describe node a"), "{text}");
            assert_eq!(text.matches("waits for the API.").count(), 2, "{text}");
            assert!(text.contains("may be the only reason"), "{text}");
            assert!(!text.contains(" logs "), "{text}");
        }
    }
}

#[test]
fn a_ready_server_is_no_suspect_if_the_outage_has_another_cause() {
    let causes: [fn(&mut Facts); 2] = [
        |facts| facts.secrets = [(SECRET.to_owned(), Ok(None))].into(),
        |facts| {
            let condition = json!({"type": "Available", "status": "False", "reason": "ServiceNotFound"});
            facts.api_services[0].1 = Ok(typed(json!({"status": {"conditions": [condition]}})));
        },
    ];
    for cause in causes {
        let mut facts = installed(issue(HOST, 2036));
        facts.api = Err(Error::NotAvailable("service unavailable".to_owned()));
        cause(&mut facts);
        let report = diagnose(&facts);
        let found = report.findings.iter().find(|one| one.check == "Server").unwrap();
        assert_eq!(found.status, Status::Ok, "{report:#?}");
    }
}

#[test]
fn a_certificate_without_the_name_of_the_stand_in_is_a_warning() {
    let enable = |facts: &mut Facts| {
        let installer = facts.workloads.as_mut().unwrap()[2].spec.template.spec.as_mut();
        installer.unwrap().containers[0].args = Some(vec!["--stand-in-port=8443".to_owned()]);
    };
    check(Warning, "lacks the DNS name drydock-stand-in.ops.svc", enable);
    check(Status::Ok, NO_ALARM, |facts| {
        *facts = installed(issue("*.ops.svc", 2036));
        enable(facts);
    });
}

#[test]
fn a_controller_without_pods_has_no_log_to_read() {
    check(Failed, "describe deployment/drydock-controller", |facts| {
        facts.workloads = forbidden();
        facts.pods.as_mut().unwrap().remove(1);
        facts.controller = ControllerLiveness::Down("The Lease has expired.".to_owned());
    });
}

#[test]
fn an_unready_pod_of_an_earlier_revision_is_to_be_deleted() {
    for (revision, words) in [
        ("old", "-n ops delete pod drydock-apiserver-0"),
        ("new", "describe pvc"),
    ] {
        check(Failed, words, |facts| {
            unschedule(facts, "unbound immediate PersistentVolumeClaims");
            facts.workloads.as_mut().unwrap()[0].status = typed(json!({"updateRevision": "new"}));
            let labels = server(facts).metadata.labels.as_mut().unwrap();
            labels.insert("controller-revision-hash".to_owned(), revision.to_owned());
        });
    }
}

#[test]
fn an_installer_that_only_waits_for_the_server_is_listed_after_it() {
    for (state, first) in [
        (json!({"running": {}}), "drydock-apiserver-0 is unschedulable"),
        (
            json!({"waiting": {"reason": "CrashLoopBackOff"}}),
            "drydock-installer-0 crashes",
        ),
    ] {
        check(Failed, first, |facts| {
            unschedule(facts, "Insufficient cpu");
            facts.pods.as_mut().unwrap()[2].status = typed(json!({"containerStatuses": [{"state": state}]}));
        });
    }
}

#[test]
fn a_restored_rollout_and_a_missing_lease_are_warnings() {
    check(Warning, "explain nr/kernel", |facts| {
        let annotations = json!({"nodemaintenance.coordination.k8s.io/restored": ""});
        facts.rollouts = Ok(typed(
            json!([{"metadata": {"name": "kernel", "annotations": annotations}}]),
        ));
    });
    check(Warning, "--leader-elect=false", |facts| {
        facts.controller = ControllerLiveness::NoLease;
    });
}

#[test]
fn a_denied_cordon_is_a_warning_with_the_words_of_the_policy() {
    check(Warning, "with your credentials: not recommended", |facts| {
        facts.cordon_denial = Some("not recommended".to_owned());
    });
}

#[test]
fn a_401_of_the_server_is_blamed_on_neither_a_firewall_nor_the_login() {
    let faults: [fn(&mut Facts); 3] = [
        |facts| facts.api = Err(Error::Unauthorized("Unauthorized".to_owned())),
        |facts| {
            let condition =
                json!({"type": "Available", "status": "False", "message": "bad status from https://a: 401"});
            facts.api_services[0].1.as_mut().unwrap().as_mut().unwrap().status =
                typed(json!({"conditions": [condition]}));
        },
        |facts| facts.authentication = Ok(typed(json!({"data": {"requestheader-username-headers": "null"}}))),
    ];
    for fault in faults {
        let mut facts = installed(issue(HOST, 2036));
        facts.api = Err(Error::NotAvailable("service unavailable".to_owned()));
        fault(&mut facts);
        let (checks, text) = causes::alarms(&facts);
        assert_eq!(diagnose(&facts).status, Failed);
        assert!(
            !checks.contains(&"Server") && text.contains("--requestheader-username-headers"),
            "{text}"
        );
        assert!(!text.contains("firewall") && !text.contains("Log in"), "{text}");
    }
}

#[test]
fn a_rejected_login_is_one_finding() {
    let report = rejected_login("ops", &Error::Unauthorized("Unauthorized".to_owned()));
    assert_eq!((report.status, report.findings.len()), (NotChecked, 1));
    assert!(!text::render(&report, 999, Colour::Off).contains("No check failed"));
}

#[test]
fn a_bridge_whose_only_server_cannot_move_is_a_warning() {
    let on = |nodes: Value| {
        let term = json!({"matchExpressions": [{"key": "host", "operator": "In", "values": nodes}]});
        json!({"required": {"nodeSelectorTerms": [term]}})
    };
    for (is_bridged, affinity, status, words) in [
        (
            true,
            on(json!(["a"])),
            Warning,
            "backup-restore.md#change-the-storageclass",
        ),
        (true, on(json!(["a", "b"])), Status::Ok, "is healthy."),
        (true, Value::Null, Status::Ok, "is healthy."),
        (false, on(json!(["a"])), Status::Ok, NO_ALARM),
    ] {
        check(status, words, |facts| {
            if is_bridged {
                let spec = json!({"containers": [{"args": ["--eviction-bridge"]}]});
                facts.workloads.as_mut().unwrap()[1].spec.template.spec = typed(spec);
                (facts.webhook, facts.is_bridge_reached) = (Ok(typed(json!({}))), Ok(Some(true)));
            }
            server(facts).metadata.namespace = Some("ops".to_owned());
            server(facts).metadata.owner_references = typed(json!([{"kind": "StatefulSet"}]));
            facts.workloads.as_mut().unwrap()[0].kind = "statefulset".to_owned();
            let node = |name| json!({"metadata": {"name": name, "labels": {"host": name}}});
            facts.nodes = Ok(typed(json!([node("a"), node("b")])));
            let claim = json!({"namespace": "ops", "name": "data-0"});
            let former = json!({"claimRef": claim, "nodeAffinity": on(json!(["a"]))});
            let former = json!({"spec": former, "status": {"phase": "Released"}});
            facts.volumes = Ok(typed(
                json!([{"spec": {"claimRef": claim, "nodeAffinity": affinity}}, former]),
            ));
        });
    }
}

#[test]
fn an_outage_is_reported_without_advice_to_run_doctor() {
    check(NotChecked, "a stand-in is responding in its place\n", |facts| {
        facts.maintenances = Err(Error::of_stand_in());
    });
    check(NotChecked, "(--request-timeout)\n", |facts| {
        facts.controller = ControllerLiveness::Unknown(Error::NoResponse(30).to_string());
    });
}

fn endpoints(is_ready: bool) -> Vec<EndpointSlice> {
    typed(json!([{"endpoints": [{"conditions": {"ready": is_ready}}]}]))
}

#[test]
fn a_webhook_without_a_secret_fails() {
    let mut facts = installed(issue(HOST, 2036));
    enable_scheduling(&mut facts);
    let pathless = || {
        Ok(typed(
            json!({"webhooks": [{"clientConfig": {"service": {"name": SERVER}}}]}),
        ))
    };
    facts.scheduling[1].1 = pathless();
    facts.scheduling.push((scheduling::OWN_EVICTIONS, pathless()));
    let statuses = super::scheduling::check(&facts).into_iter().map(|one| one.status);
    assert!(statuses.eq([Status::Ok, Status::Failed, Status::Failed]));
}

/// Turns on the webhooks for preemptions and for the DaemonSet gate, with a valid configuration and a ready endpoint.
fn enable_scheduling(facts: &mut Facts) {
    let controller = facts.workloads.as_mut().unwrap()[1].spec.template.spec.as_mut();
    controller.unwrap().containers[0].args = typed(json!(["--preemption-bridge", "--daemonset-gate"]));
    let ca = &facts.secrets[SECRET].as_ref().unwrap().as_ref().unwrap().data.ca;
    // Name the server's Service, because all components of the fixture share the server's certificate.
    let client = |webhook: AdmissionWebhook| json!({"caBundle": ca, "service": {"name": SERVER, "path": webhook.path(1)}});
    let by_scheduler =
        json!({"expression": r#"request.userInfo.username in ["system:kube-scheduler","batch"]"#});
    let preemption = json!({"webhooks": [{"clientConfig": client(AdmissionWebhook::PREEMPTIONS), "matchConditions": [by_scheduler]}]});
    let gate = json!({"webhooks": [{"clientConfig": client(AdmissionWebhook::DAEMON_SET_PODS), "reinvocationPolicy": "Never"}]});
    facts.scheduling = vec![(PREEMPTION, Ok(typed(preemption))), (GATE, Ok(typed(gate)))];
    facts.controller_endpoints = Ok(endpoints(true));
}

#[test]
fn scheduling_webhooks_are_reported_only_if_they_are_on() {
    let mut facts = installed(issue(HOST, 2036));
    facts.scheduling[0].1 = forbidden();
    facts.controller_endpoints = forbidden();
    assert!(scheduling::check(&facts).is_empty());
    enable_scheduling(&mut facts);
    assert_eq!(diagnose(&facts).status, Status::Ok);
    let findings = scheduling::check(&facts);
    let users = "user names: system:kube-scheduler, batch (Helm: preemption.schedulers).";
    assert!(findings[0].message.ends_with(users), "{findings:#?}");
    assert_eq!(
        findings[1].message,
        "The webhook drydock-daemonset-gate has a ready endpoint."
    );
}

#[test]
fn a_broken_scheduling_webhook_is_found() {
    let broken = |status: Status, words: &str, change: fn(&mut Facts)| {
        check(status, words, |facts| {
            enable_scheduling(facts);
            change(facts);
        });
    };
    broken(Failed, "drydock-preemption is missing", |facts| {
        facts.scheduling[0].1 = Ok(None);
    });
    broken(
        Failed,
        "patch mutatingwebhookconfiguration/drydock-daemonset-gate",
        |facts| {
            let gate = facts.scheduling[1].1.as_mut().unwrap().as_mut().unwrap();
            gate.webhooks[0].client_config.ca_bundle = None;
        },
    );
    broken(Failed, "no ready endpoint", |facts| {
        facts.controller_endpoints = Ok(endpoints(false));
    });
    broken(Failed, "helm get manifest", |facts| {
        facts.controller_endpoints = Ok(Vec::new());
    });
    broken(
        Warning,
        "no controller has the argument --preemption-bridge",
        |facts| {
            facts.workloads.as_mut().unwrap()[1].spec.template = typed(pod(CONTROLLER));
        },
    );
    broken(NotChecked, "drydock-preemption: forbidden", |facts| {
        facts.scheduling[0].1 = forbidden();
    });
    broken(NotChecked, "forbidden", |facts| {
        facts.controller_endpoints = forbidden();
    });
}

#[test]
fn a_detached_pod_is_named_while_drydock_is_gone() {
    let mut facts = installed(issue(HOST, 2036));
    let metadata = json!({"name": "web-0", "namespace": "shop", "uid": "u", "labels": {drydock_drain::surge::DETACHED_KEY: "u"}});
    facts.detached = typed(json!([{"metadata": metadata, "spec": {"nodeName": "a"}}]));
    let is_named = |facts: &Facts| format!("{:?}", diagnose(facts)).contains("detached the pod shop/web-0");
    assert!(!is_named(&facts));
    unregister(&mut facts);
    assert!(is_named(&facts));
}
