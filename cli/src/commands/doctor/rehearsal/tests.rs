//! Rehearsals against a mock cluster, from the calls to the text of the report.

use std::sync::{Arc, Mutex};

use drydock_analysis::installation::components::{NAME_LABEL, SERVER};
use drydock_drain::surge::SurgeMode;

use super::*;
use crate::commands::doctor::checks::tests::protected;
use crate::commands::doctor::checks::{Status as Verdict, diagnose, text};
use crate::terminal::Colour;
use crate::testing::mock;

/// The namespace in which a surge has detached the only pod of each Deployment.
const SURGING: &str = "surging";

/// Given the path and the body of a call, returns its duration in seconds and the message of its denial, if any.
type Admission = fn(&str, &Value) -> (u64, Option<&'static str>);

/// A cluster with Drydock in the namespace `ops`, and with Deployments that are surged.
struct Cluster {
    /// The namespace, name and replicas of each Deployment.
    deployments: Vec<(String, String, usize)>,
    admission: Admission,
    /// The service accounts that the user may not impersonate.
    forbidden_accounts: &'static str,
    mode: SurgeMode,
}

struct Printed {
    text: String,
    last_line: String,
    /// The `generateName` of each pod that was tried, in order.
    pods: Vec<String>,
}

fn owned(namespace: &str, name: &str, (kind, owner): (&str, &str), app: &str) -> Value {
    let labels = json!({"app": app, "pod-template-hash": "h"});
    let owner =
        json!({"apiVersion": "apps/v1", "kind": kind, "name": owner, "uid": owner, "controller": true});
    json!({"namespace": namespace, "name": name, "uid": name, "labels": labels, "ownerReferences": [owner]})
}

fn items(deployments: &[(String, String, usize)], uri: &http::Uri) -> Vec<Value> {
    let query: BTreeMap<_, _> = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).collect();
    let app = query
        .get("labelSelector")
        .and_then(|selector| selector.strip_prefix("app="));
    let own = |name: &str| json!({"metadata": {"name": name}, "spec": {"template": {"metadata": {"labels": {NAME_LABEL: name}}}}});
    match (&uri.path().split('/').rev().collect::<Vec<_>>()[..2], app) {
        (["deployments", "v1"], _) => {
            let deployment = |(namespace, name, replicas): &(String, String, usize)| {
                let labels = json!({"app": name});
                let template = json!({"metadata": {"labels": labels}, "spec": {"containers": []}});
                json!({
                    "metadata": {"namespace": namespace, "name": name, "uid": name},
                    "spec": {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template},
                    "status": {"readyReplicas": if namespace == SURGING { 0 } else { *replicas }},
                })
            };
            deployments.iter().map(deployment).collect()
        }
        (["deployments", "ops"], _) => vec![own(CONTROLLER), own("stranger")],
        (["statefulsets", "ops"], _) => vec![own(SERVER)],
        (["daemonsets", "agents"], _) => vec![own("drydock-node-agent")],
        (["replicasets", namespace], Some(app)) => {
            let set = |hash: &str, owner: &str, ready: u8| {
                let metadata = owned(namespace, &format!("{app}-{hash}"), ("Deployment", owner), app);
                json!({"metadata": metadata, "status": {"readyReplicas": ready}})
            };
            vec![
                set("old", app, 0),
                set("foreign", "other", 1),
                set("h", app, (*namespace != SURGING).into()),
            ]
        }
        (["pods", "v1"], _) => {
            let detached = |(namespace, name, _): &(String, String, usize)| {
                let set = format!("{name}-h");
                let record = json!({"replicaSet": set, "replicaSetUid": set, "requestUid": "r", "time": "2026-01-01T00:00:00Z"});
                let mut metadata = owned(namespace, "pod", ("Deployment", name), name);
                metadata["annotations"] = json!({drydock_drain::surge::DETACHED_KEY: record.to_string()});
                json!({"metadata": metadata})
            };
            deployments
                .iter()
                .filter(|one| one.0 == SURGING)
                .map(detached)
                .collect()
        }
        (["pods", namespace], Some(app)) if *namespace != SURGING => {
            let metadata = owned(namespace, "pod", ("ReplicaSet", &format!("{app}-h")), app);
            vec![
                json!({"metadata": metadata, "status": {"conditions": [{"type": "Ready", "status": "True"}]}}),
            ]
        }
        _ => Vec::new(),
    }
}

impl Cluster {
    /// Each of `namespaces` gets `each` Deployments of one replica. The first is named like `shop-0`.
    fn new(namespaces: &[impl AsRef<str>], each: usize, admission: Admission) -> Self {
        let of = |namespace: &str| {
            let all = (0..each).map(|number| (namespace.to_owned(), format!("{namespace}-{number}"), 1));
            all.collect::<Vec<_>>()
        };
        Self {
            deployments: namespaces.iter().flat_map(|name| of(name.as_ref())).collect(),
            admission,
            forbidden_accounts: "",
            mode: SurgeMode::All,
        }
    }

    fn session(&self, pods: Arc<Mutex<Vec<String>>>) -> Session {
        let (deployments, admission) = (self.deployments.clone(), self.admission);
        mock::session_of(move |uri, body| {
            assert!(
                body.is_null() || uri.query().unwrap().contains("dryRun=All"),
                "{uri}"
            );
            let name = body["metadata"]["generateName"]
                .as_str()
                .filter(|_| body["kind"] == "Pod");
            pods.lock().unwrap().extend(name.map(str::to_owned));
            let (seconds, denial) = admission(uri.path(), &body);
            let (code, body) = match denial {
                Some(message) => (403, json!({"code": 403, "message": message})),
                None if uri.path().contains("/clusterrolebindings/") => {
                    (200, json!({"subjects": [{"namespace": "agents"}]}))
                }
                None => (200, json!({"metadata": {}, "items": items(&deployments, uri)})),
            };
            async move {
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                http::Response::builder().status(code).body(body).unwrap()
            }
        })
    }

    /// Also asserts that `doctor` exits with 0.
    async fn rehearse(&self) -> Printed {
        let (pods, mut facts) = (Arc::default(), protected());
        let session = self.session(Arc::clone(&pods));
        let namespace = |(name, ..): &(String, String, usize)| json!({"metadata": {"name": name}});
        facts.namespaces =
            crate::connection::api::typed(self.deployments.iter().map(namespace).collect::<Vec<_>>());
        let account = |name: &str| Account {
            name: name.to_owned(),
            client: (!self.forbidden_accounts.contains(name)).then(|| session.client()),
        };
        let rehearser = Rehearser {
            session: &session,
            facts: &facts,
            controller: account(CONTROLLER),
            pod_creators: POD_CREATORS.map(|(kind, name)| (kind, account(name))).into(),
        };
        let settings = Settings {
            surge: self.mode,
            surges_rollouts: false,
            ..Settings::default()
        };
        let plan = Box::pin(Plan::read(&session, &facts, &settings)).await;
        let rehearsal = Box::pin(rehearser.run(&plan)).await;
        facts.rehearsal = Some(rehearsal);
        let report = diagnose(&facts);
        assert!(report.status <= Verdict::Warning, "{report:#?}");
        let text = text::render(&report, usize::MAX, Colour::Off);
        let pods = pods.lock().unwrap().clone();
        Printed {
            last_line: text.lines().last().unwrap().to_owned(),
            text,
            pods,
        }
    }
}

impl Printed {
    #[track_caller]
    fn has(&self, phrases: &[&str]) {
        for phrase in phrases {
            assert!(self.text.contains(phrase), "{phrase}\n{}", self.text);
        }
    }
}

fn numbered(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("team{number}")).collect()
}

#[tokio::test(start_paused = true)]
async fn each_own_template_and_each_running_replica_set_is_tried_once() {
    let printed = Cluster::new(&["shop"], 2, |_, _| (0, None)).rehearse().await;
    assert_eq!(printed.last_line, "Drydock is healthy.");
    let mut pods = printed.pods.clone();
    pods.sort();
    assert_eq!(
        pods,
        [
            "drydock-apiserver-",
            "drydock-controller-",
            "drydock-node-agent-",
            "shop-0-h-",
            "shop-1-h-"
        ]
    );
    printed.has(&["EvictionRequest in 1 namespace, the detach in 1, 2 replacement pods, and 3 pods of"]);
}

#[tokio::test(start_paused = true)]
async fn before_any_opt_in_the_workloads_that_could_opt_in_are_tried() {
    let mut cluster = Cluster::new(&["shop"], 2, |path, _| {
        (0, path.ends_with("/pods/pod").then_some("frozen"))
    });
    cluster.mode = SurgeMode::Annotated;
    cluster.rehearse().await.has(&[
        "Drydock cannot detach a pod",
        "only for workloads that opt in. Cause: frozen",
        "the detach in 1, 2 replacement pods",
        "those that could opt in",
    ]);
}

#[tokio::test(start_paused = true)]
async fn a_denial_of_an_own_pod_names_the_values_of_the_chart() {
    let admission: Admission = |path, body| {
        (
            0,
            (body["kind"] == "Pod" && !path.contains("/shop/")).then_some("no CPU limit"),
        )
    };
    let printed = Cluster::new(&["shop"], 1, admission).rehearse().await;
    printed.has(&[
        "statefulset/drydock-apiserver cannot create a pod",
        "Cause: no CPU limit",
        "apiserver.resources.limits.cpu",
        "controller.resources.limits.cpu",
        "nodeAgent.resources.limits.cpu",
        "does not protect every drain",
    ]);
}

#[tokio::test(start_paused = true)]
async fn a_denial_is_found_behind_a_workload_that_complies() {
    let admission: Admission = |_, body| {
        let name = body["metadata"]["generateName"].as_str().unwrap_or_default();
        (
            0,
            ["shop-1-h-", "shop-4-h-"]
                .contains(&name)
                .then_some("violates PodSecurity"),
        )
    };
    Cluster::new(&["shop"], 5, admission).rehearse().await.has(&[
        "In the namespace shop, a ReplicaSet",
        "Affected: shop/deployment/shop-1, shop/deployment/shop-4. Cause",
        "does not protect every drain",
    ]);
}

#[tokio::test(start_paused = true)]
async fn no_tenant_fills_the_limit_and_the_last_line_states_it() {
    let mut cluster = Cluster::new(&["aaa"], 600, |_, _| (0, None));
    cluster.deployments[0].2 = 2;
    for namespace in numbered(110) {
        cluster.deployments.push((namespace.clone(), namespace, 3));
    }
    let printed = cluster.rehearse().await;
    let tried = |start: &str| printed.pods.iter().filter(|name| name.starts_with(start)).count();
    assert_eq!((tried("team"), tried("aaa"), tried("aaa-0-")), (110, 390, 0));
    assert_eq!(
        printed.last_line,
        "Drydock is healthy. The dry runs stopped at their limit of 500 workloads (210 more not tried) and 100 \
         namespaces (11 more not tried)."
    );
}

#[tokio::test(start_paused = true)]
async fn the_last_line_says_what_a_slow_webhook_left_untried() {
    let cluster = Cluster::new(&numbered(20), 1, |path, body| {
        (
            if body["kind"] == "Pod" && path.contains("/team") {
                25
            } else {
                0
            },
            None,
        )
    });
    assert_eq!(
        cluster.rehearse().await.last_line,
        "Drydock runs. No check failed. Not tried: the replacement pod of 5 workloads."
    );
}

#[tokio::test(start_paused = true)]
async fn one_slow_namespace_does_not_hold_up_the_others() {
    let admission: Admission = |path, body| {
        (
            if body["kind"] == "Pod" && path.contains("/team0/") {
                25
            } else {
                0
            },
            None,
        )
    };
    let printed = Cluster::new(&numbered(40), 1, admission).rehearse().await;
    assert_eq!(printed.last_line, "Drydock is healthy.");
}

#[tokio::test(start_paused = true)]
async fn what_the_user_may_impersonate_is_rehearsed() {
    let admission: Admission = |path, body| {
        (
            0,
            (path.ends_with("/evictionrequests") || body["kind"] == "Pod").then_some("a policy"),
        )
    };
    let (request, replacement) = ("cannot create an EvictionRequest", "cannot create a replacement");
    for (accounts, found, untried) in [
        (
            "replicaset-controller statefulset-controller daemon-set-controller",
            (true, false),
            "the replacement pod of 1 workload.",
        ),
        (
            "drydock-controller",
            (false, true),
            "the EvictionRequest and the detach in 1 namespace.",
        ),
        (
            "drydock-controller replicaset-controller statefulset-controller daemon-set-controller",
            (false, false),
            "Not tried: the dry runs of a surge.",
        ),
    ] {
        let mut cluster = Cluster::new(&["shop"], 1, admission);
        cluster.forbidden_accounts = accounts;
        let Printed { text, last_line, .. } = cluster.rehearse().await;
        assert_eq!(
            (text.contains(request), text.contains(replacement)),
            found,
            "{text}"
        );
        assert!(
            text.contains("you may not impersonate") && last_line.ends_with(untried),
            "{text}"
        );
        assert!(!last_line.contains("healthy"), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_of_the_controller_that_takes_too_long_is_a_warning() {
    fn takes(path: &str, end: &str, seconds: u64) -> (u64, Option<&'static str>) {
        (if path.ends_with(end) { seconds } else { 0 }, None)
    }
    let cases: [(Admission, bool); 5] = [
        (|path, _| takes(path, "/evictionrequests", 21), true),
        (|path, _| takes(path, "/evictionrequests", 99), true),
        (|path, _| takes(path, "/evictionrequests", 14), false),
        (|path, _| takes(path, "/pods/pod", 21), true),
        (|path, _| takes(path, "/pods/pod", 14), false),
    ];
    for (admission, is_late) in cases {
        let Printed { text, last_line, .. } = Cluster::new(&["shop"], 1, admission).rehearse().await;
        assert_eq!(
            text.contains("more than 15 s") && text.contains("timeoutSeconds"),
            is_late,
            "{text}"
        );
        assert_eq!(last_line.contains("healthy"), !is_late, "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_eviction_webhook_is_a_warning_if_it_cannot_be_called_but_not_if_it_fails_for_an_absent_pod() {
    macro_rules! case {
        ($is_broken:literal, $($part:literal),+) => {
            (|path, _| (0, path.ends_with("/eviction").then_some(concat!($($part),+))), $is_broken)
        };
    }
    macro_rules! failed {
        ($is_broken:literal, $why:literal) => {
            case!(
                $is_broken,
                r#"Internal error occurred: failed calling webhook "w.example.com": "#,
                $why
            )
        };
    }
    let cases: [(Admission, bool); 8] = [
        failed!(
            true,
            r#"failed to call webhook: Post "https://w/": no endpoints available for service "w""#
        ),
        failed!(
            true,
            r#"failed to call webhook: Post "https://w/": context deadline exceeded"#
        ),
        failed!(
            true,
            "could not get REST client: unable to load root certificates"
        ),
        failed!(
            false,
            r#"failed to call webhook: an error on the server ("no pod") has prevented the request"#
        ),
        failed!(
            false,
            "failed to call webhook: the server could not find the requested resource"
        ),
        failed!(false, r#"failed to call webhook: Post "https://w/": EOF"#),
        failed!(
            false,
            "received invalid webhook response: webhook response was absent"
        ),
        case!(
            false,
            r#"admission webhook "w.example.com" denied the request: no such pod"#
        ),
    ];
    for (admission, is_broken) in cases {
        let Printed { text, last_line, .. } = Cluster::new(&["shop"], 1, admission).rehearse().await;
        assert_eq!(
            text.contains("no pod can be evicted") && text.contains("Repair"),
            is_broken,
            "{text}"
        );
        assert_eq!(last_line.contains("healthy"), !is_broken, "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_list_is_not_taken_for_a_cluster_without_workloads() {
    let cases: [Admission; 6] = [
        |path, _| (0, path.ends_with("/v1/deployments").then_some("forbidden")),
        |path, _| {
            (
                0,
                path.ends_with("/persistentvolumeclaims").then_some("forbidden"),
            )
        },
        |path, _| (0, path.ends_with("/poddisruptionbudgets").then_some("forbidden")),
        |path, _| (0, path.ends_with("/statefulsets").then_some("forbidden")),
        |path, _| (0, path.ends_with("/replicasets").then_some("forbidden")),
        |path, body| {
            (
                0,
                (path.ends_with("/pods") && body.is_null()).then_some("forbidden"),
            )
        },
    ];
    for admission in cases {
        let Printed { text, last_line, .. } = Cluster::new(&["shop"], 1, admission).rehearse().await;
        assert!(
            last_line.starts_with("Drydock runs. No check failed. Not tried: "),
            "{text}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_denied_replacement_is_still_found_while_its_surge_waits() {
    let admission: Admission = |path, body| {
        let is_replacement = path.contains(SURGING) && body["kind"] == "Pod";
        (0, is_replacement.then_some("violates PodSecurity"))
    };
    let Printed { text, last_line, .. } = Cluster::new(&[SURGING], 1, admission).rehearse().await;
    assert!(
        text.contains("deployment/surging-0") && text.contains("PodSecurity"),
        "{text}"
    );
    assert_ne!(last_line, "Drydock is healthy.");
}
