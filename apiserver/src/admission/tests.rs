use std::collections::BTreeMap;
use std::sync::Mutex;

use prometheus_client::registry::Registry;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::*;
use crate::host::reviews::{ANY_NAME_PREFIX, ReviewTtls, Reviews};
use crate::host::{AccessVerdict, AuthenticationConfig, HostError, HostEvent, NodeMetadata, TokenVerdict};
use crate::metrics::{Metrics, ServedResource};
use crate::registry::admission::{Operation, Options};
use crate::registry::part::ObjectPart;
use crate::registry::registration::Registration;
use crate::registry::{evictionrequest, nodemaintenance};
use crate::request::audit::TARGET_AUTHORIZATION;
use crate::request::options::WriteOptions;
use crate::request::{AuditLevel, AuditRecord, UserInfo, Warnings};

/// A fake cluster in which the user has the permissions in `allowed`.
///
/// A permission is written `VERB RESOURCE/NAMESPACE/NAME`. The verb `delete` is left out. An empty name stands for all objects.
#[derive(Default)]
struct Cluster {
    allowed: Vec<&'static str>,
    /// Whether an empty name in `allowed` stands only for itself, as in `resourceNames: [""]`.
    lists_empty_name: bool,
    is_down: bool,
    is_overloaded: bool,
    nodes: Vec<(&'static str, Vec<&'static str>)>,
    reviewed: Mutex<Vec<String>>,
}

impl Host for Cluster {
    fn authentication(&self) -> watch::Receiver<Arc<AuthenticationConfig>> {
        watch::channel(Arc::default()).1
    }

    fn review_token<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<TokenVerdict, HostError>> {
        Box::pin(async { Ok(TokenVerdict::Unknown) })
    }

    fn review_access<'a>(
        &'a self,
        review: &'a AccessReview,
    ) -> BoxFuture<'a, Result<AccessVerdict, HostError>> {
        Box::pin(async move {
            let Attributes::Resource(resource) = &review.attributes else {
                panic!("only resources are reviewed")
            };
            if resource.resource == "drydock-wildcard-check" {
                return Ok(AccessVerdict::NoOpinion(String::new()));
            }
            let expected = match resource.verb.as_str() {
                "intercept" | "coordinate" => ("coordination.k8s.io", "v1alpha3"),
                _ => ("", "v1"),
            };
            assert_eq!((resource.group.as_str(), resource.version.as_str()), expected);
            assert_eq!(
                (review.user.name.as_str(), resource.subresource.as_str()),
                ("jane", "")
            );
            let verb = match resource.verb.as_str() {
                "delete" => String::new(),
                verb => format!("{verb} "),
            };
            let reviewed = format!(
                "{verb}{}/{}/{}",
                resource.resource, resource.namespace, resource.name
            );
            // A review of all names only confirms the one without a name before it.
            if !resource.name.starts_with(ANY_NAME_PREFIX) {
                self.reviewed.lock().unwrap().push(reviewed.clone());
            }
            if self.is_down {
                return Err(HostError::Timeout);
            }
            if self.is_overloaded {
                return Err(HostError::Overloaded);
            }
            let all = reviewed.strip_suffix(&resource.name).unwrap();
            Ok(
                if self.allowed.contains(&reviewed.as_str())
                    || (self.allowed.contains(&all) && !self.lists_empty_name)
                {
                    AccessVerdict::Allowed(String::new())
                } else {
                    AccessVerdict::NoOpinion(String::new())
                },
            )
        })
    }

    fn namespace<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Namespace, HostError>> {
        Box::pin(async move {
            match name {
                "shop" => Ok(Namespace::Active(Arc::default())),
                "closing" => Ok(Namespace::Terminating(Arc::default())),
                "unknown" => Err(HostError::Timeout),
                _ => Ok(Namespace::Missing),
            }
        })
    }

    fn pod<'a>(&'a self, _: &'a str, _: &'a str) -> BoxFuture<'a, Result<Option<Value>, HostError>> {
        panic!("the pod must not be looked up")
    }

    fn nodes(&self) -> BoxFuture<'_, Result<Arc<[NodeMetadata]>, HostError>> {
        let label = |label: &&str| ((*label).to_owned(), String::new());
        let node = |(name, labels): &(&str, Vec<&str>)| NodeMetadata {
            name: (*name).to_owned(),
            labels: labels.iter().map(label).collect::<BTreeMap<_, _>>(),
        };
        let nodes = self.nodes.iter().map(node).collect();
        Box::pin(async {
            if self.is_down {
                Err(HostError::NotSynced("nodes"))
            } else {
                Ok(nodes)
            }
        })
    }

    fn served_locally<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Vec<String>, HostError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn record_event(&self, _: HostEvent) {}

    fn is_synced(&self) -> bool {
        true
    }
}

/// A write by the user jane.
struct Write {
    registration: &'static Registration,
    namespace: &'static str,
    operation: Operation,
    part: ObjectPart,
    object: Option<Value>,
    old: Option<Value>,
}

static REQUEST: &Registration = &evictionrequest::REGISTRATION;
static MAINTENANCE: &Registration = &nodemaintenance::REGISTRATION;

impl Write {
    fn of(
        registration: &'static Registration,
        operation: Operation,
        object: Option<Value>,
        old: Option<Value>,
    ) -> Self {
        let is_namespaced = registration.kind().is_namespaced();
        let namespace = if is_namespaced { "shop" } else { "" };
        Self {
            registration,
            namespace,
            operation,
            part: ObjectPart::Main,
            object,
            old,
        }
    }

    /// Runs the write through admission, and returns the result and the permissions that admission asked `cluster` about. The
    /// result holds the warnings, or else the error's code and message.
    async fn outcome(&self, cluster: Cluster) -> (Result<Vec<String>, (u16, String)>, Vec<String>) {
        let cluster = Arc::new(cluster);
        let host: Arc<dyn Host> = Arc::clone(&cluster) as _;
        let served = ServedResource {
            group: "coordination.k8s.io",
            version: "v1alpha3",
            resource: self.registration.kind().plural,
        };
        let metrics = Metrics::register(&mut Registry::default(), [served]);
        let reviews = Arc::new(Reviews::new(Arc::clone(&host), ReviewTtls::default()).unwrap());
        let authorizer = Arc::new(Authorizer::new(reviews, Vec::new(), metrics));
        let chain = AdmissionChain::new(host, authorizer, Some("own".to_owned()));
        let resource = Arc::new(self.registration.resource(&Arc::default()).unwrap());
        let endpoint = Endpoint::stored(&resource);
        let user = Arc::new(UserInfo {
            name: "jane".to_owned(),
            ..UserInfo::default()
        });
        let warnings = Warnings::default();
        let audit = AuditRecord::new(AuditLevel::Metadata);
        let caller = Caller {
            user: &user,
            user_agent: "",
            warnings: &warnings,
            audit: &audit,
        };
        let options = WriteOptions::default();
        let write = WriteAttributes {
            operation: self.operation,
            resource: &resource,
            endpoint: &endpoint,
            caller,
            part: self.part,
            namespace: self.namespace,
            name: "x",
            object: self.object.as_ref(),
            old: self.old.as_ref(),
            revision: None,
            options: Options::Write(&options),
            of_collection: false,
            dry_run: true,
        };
        let outcome = async {
            if self.operation == Operation::Create {
                chain.check_namespace(&write).await?;
            }
            chain.check(&write).await?;
            chain.validate(&write).await
        };
        let outcome = outcome.await.map(|()| warnings.texts());
        let annotations = audit.contents().annotations;
        let recorded = annotations.get(TARGET_AUTHORIZATION).map(String::as_str);
        let lacks_right = |error: &ApiError| {
            let text = error.to_string();
            text.contains("cannot delete resource \"pods\"")
                || text.contains("cannot maintain resource")
                || text.contains("cannot list resource")
        };
        let is_forbidden = outcome.as_ref().is_err_and(lacks_right);
        assert_eq!(
            recorded == Some("forbid"),
            is_forbidden,
            "{annotations:?} {outcome:?}"
        );
        let reviewed = cluster.reviewed.lock().unwrap().clone();
        (
            outcome.map_err(|error: ApiError| (error.code().as_u16(), error.to_string())),
            reviewed,
        )
    }
}

fn request(pod: &str) -> Value {
    json!({"metadata": {"name": "x", "resourceVersion": "1"}, "spec": {"target": {"pod": {"name": pod, "uid": "x"}}}})
}

fn maintenance(label: &str) -> Value {
    let requirement = json!({"key": label, "operator": "Exists"});
    json!({"metadata": {"name": "x"}, "spec": {"nodeSelector": {"nodeSelectorTerms": [{"matchExpressions": [requirement]}]}}})
}

fn may(allowed: &[&'static str]) -> Cluster {
    Cluster {
        allowed: allowed.to_vec(),
        ..Cluster::default()
    }
}

const NO_POD: &str = "evictionrequests.coordination.k8s.io \"x\" is forbidden: User \"jane\" cannot delete resource \"pods\" in API group \"\" in the namespace \"shop\": pod \"web-0\"";

#[tokio::test]
async fn creates_need_an_active_namespace() {
    for (namespace, expected) in [
        ("shop", None),
        ("absent", Some((404, "namespaces \"absent\" not found"))),
        (
            "closing",
            Some((
                403,
                "evictionrequests.coordination.k8s.io \"x\" is forbidden: unable to create new content in namespace closing because it is being terminated",
            )),
        ),
        (
            "unknown",
            Some((
                500,
                "Internal error occurred: the namespace could not be looked up",
            )),
        ),
    ] {
        let all: &'static str = Box::leak(format!("pods/{namespace}/").into_boxed_str());
        let mut write = Write::of(REQUEST, Operation::Create, Some(request("web-0")), None);
        write.namespace = namespace;
        let (outcome, _) = write.outcome(may(&[all])).await;
        assert_eq!(
            outcome.err(),
            expected.map(|(code, text)| (code, text.to_owned())),
            "{namespace}"
        );
        write.operation = Operation::Update;
        write.old = Some(request("web-0"));
        assert_eq!(
            write.outcome(may(&[all])).await.0,
            Ok(Vec::new()),
            "updates are not checked: {namespace}"
        );
    }
}

#[tokio::test]
async fn writing_a_request_requires_permission_to_delete_the_pod() {
    let mut updated = request("web-0");
    updated["spec"]["requesters"] = json!([{"name": "a.example.com"}]);
    for (operation, object, old) in [
        (Operation::Create, Some(request("web-0")), None),
        (Operation::Update, Some(updated), Some(request("web-0"))),
        (Operation::Delete, None, Some(request("web-0"))),
    ] {
        let write = Write::of(REQUEST, operation, object, old);
        let (outcome, reviewed) = write.outcome(may(&["pods/shop/"])).await;
        assert_eq!(
            (outcome, reviewed),
            (Ok(Vec::new()), vec!["pods/shop/web-0".to_owned()]),
            "{operation:?}"
        );
        let (outcome, _) = write.outcome(may(&["pods/shop/web-0"])).await;
        assert_eq!(outcome, Ok(Vec::new()), "{operation:?}");
        let (outcome, reviewed) = write
            .outcome(may(&["pods/other/", "pods/shop/web-1", "nodes//"]))
            .await;
        assert_eq!(outcome, Err((403, NO_POD.to_owned())), "{operation:?}");
        assert_eq!(reviewed, ["pods/shop/web-0"]);
        let (outcome, _) = write
            .outcome(Cluster {
                is_down: true,
                ..may(&["pods/shop/"])
            })
            .await;
        assert_eq!(outcome.unwrap_err().0, 500, "{operation:?}");
        let busy = Cluster {
            is_overloaded: true,
            ..may(&["pods/shop/"])
        };
        assert_eq!(write.outcome(busy).await.0.unwrap_err().0, 429, "{operation:?}");
    }
}

#[tokio::test]
async fn status_updates_and_no_op_updates_require_no_permission_on_the_target() {
    let mut moved = request("web-0");
    moved["metadata"]["managedFields"] = json!([{"manager": "m"}]);
    moved["metadata"]["resourceVersion"] = json!("2");
    let write = Write::of(REQUEST, Operation::Update, Some(moved), Some(request("web-0")));
    assert_eq!(write.outcome(may(&[])).await, (Ok(Vec::new()), Vec::new()));
    let mut status = Write::of(
        REQUEST,
        Operation::Update,
        Some(request("web-1")),
        Some(request("web-0")),
    );
    status.part = ObjectPart::Status;
    assert_eq!(status.outcome(may(&[])).await, (Ok(Vec::new()), Vec::new()));
}

#[tokio::test]
async fn an_update_of_the_target_requires_permission_for_both_pods() {
    let write = Write::of(
        REQUEST,
        Operation::Update,
        Some(request("web-1")),
        Some(request("web-0")),
    );
    assert_eq!(
        write.outcome(may(&["pods/shop/web-1"])).await.0,
        Err((403, NO_POD.to_owned()))
    );
    assert_eq!(
        write.outcome(may(&["pods/shop/web-0"])).await.0.unwrap_err().0,
        403
    );
    assert_eq!(
        write
            .outcome(may(&["pods/shop/web-0", "pods/shop/web-1"]))
            .await
            .0,
        Ok(Vec::new())
    );
}

fn nodes(allowed: &[&'static str]) -> Cluster {
    let control_plane = "node-role.kubernetes.io/control-plane";
    Cluster {
        nodes: vec![
            ("a", vec!["old"]),
            ("b", vec!["old"]),
            ("c", vec![control_plane]),
            ("own", vec!["mine"]),
        ],
        ..may(allowed)
    }
}

const NO_NODES: &str = "nodemaintenances.coordination.k8s.io \"x\" is forbidden: User \"jane\" cannot maintain resource \"nodes\" in API group \"\" at the cluster scope";

/// A NodeMaintenance that selects these nodes by name.
fn of_nodes(names: &[&str]) -> Value {
    let term =
        |name: &&str| json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [name]}]});
    let terms: Vec<Value> = names.iter().map(term).collect();
    json!({"metadata": {"name": "x"}, "spec": {"stage": "Idle", "nodeSelector": {"nodeSelectorTerms": terms}}})
}

#[tokio::test]
async fn a_maintenance_of_nodes_by_label_requires_the_right_for_all_nodes() {
    let general = format!(
        "{NO_NODES}: a selector other than matchFields of metadata.name with In requires permission for all nodes"
    );
    let mut changed = maintenance("old");
    changed["spec"]["stage"] = json!("Cordon");
    for (operation, object, old) in [
        (Operation::Create, Some(maintenance("old")), None),
        (Operation::Create, Some(maintenance("future")), None),
        (Operation::Update, Some(changed), Some(maintenance("old"))),
        (
            Operation::Update,
            Some(of_nodes(&["a"])),
            Some(maintenance("old")),
        ),
        (Operation::Delete, None, Some(maintenance("old"))),
        (
            Operation::Delete,
            None,
            Some(json!({"spec": {"nodeSelector": 7}})),
        ),
    ] {
        let write = Write::of(MAINTENANCE, operation, object, old);
        let all = ["maintain nodes//".to_owned(), "nodes//".to_owned()];
        assert_eq!(
            write.outcome(nodes(&["maintain nodes//"])).await,
            (Ok(Vec::new()), all[..1].to_vec())
        );
        assert_eq!(
            write.outcome(nodes(&["nodes//"])).await,
            (Ok(Vec::new()), all.to_vec())
        );
        let (outcome, reviewed) = write.outcome(nodes(&["maintain nodes//a", "nodes//b"])).await;
        assert_eq!(outcome, Err((403, general.clone())));
        assert_eq!(reviewed, all, "no review tells which nodes match");
        let of_empty_name = Cluster {
            lists_empty_name: true,
            ..nodes(&["maintain nodes//", "nodes//"])
        };
        assert_eq!(write.outcome(of_empty_name).await.0, Err((403, general.clone())));
        let down = Cluster {
            is_down: true,
            ..nodes(&["nodes//"])
        };
        assert_eq!(write.outcome(down).await.0.unwrap_err().0, 500);
    }
}

#[tokio::test]
async fn a_maintenance_of_nodes_by_name_requires_the_right_for_each() {
    let write = Write::of(MAINTENANCE, Operation::Create, Some(of_nodes(&["a", "b"])), None);
    for allowed in [
        &["maintain nodes//"][..],
        &["maintain nodes//a", "maintain nodes//b"],
        &["maintain nodes//a", "nodes//b"],
    ] {
        assert_eq!(
            write.outcome(nodes(allowed)).await.0,
            Ok(Vec::new()),
            "{allowed:?}"
        );
    }
    for (allowed, named) in [
        (&[][..], "\"a\", \"b\""),
        (&["maintain nodes//a"], "\"b\""),
        (&["nodes//b"], "\"a\""),
    ] {
        assert_eq!(
            write.outcome(nodes(allowed)).await.0,
            Err((403, format!("{NO_NODES}: nodes {named}"))),
            "{allowed:?}"
        );
    }
    let absent = Write::of(MAINTENANCE, Operation::Create, Some(of_nodes(&["absent"])), None);
    assert_eq!(
        absent.outcome(nodes(&[])).await.0,
        Err((403, format!("{NO_NODES}: nodes \"absent\""))),
        "the same answer as for a node that exists"
    );
    let moved = Write::of(
        MAINTENANCE,
        Operation::Update,
        Some(of_nodes(&["a"])),
        Some(of_nodes(&["b"])),
    );
    assert_eq!(
        moved.outcome(nodes(&["maintain nodes//a"])).await.0,
        Err((403, format!("{NO_NODES}: nodes \"b\"")))
    );
    let many: Vec<String> = (0..501).map(|index| format!("n{index}")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    let write = Write::of(MAINTENANCE, Operation::Create, Some(of_nodes(&many)), None);
    let (outcome, reviewed) = write.outcome(nodes(&[])).await;
    assert_eq!(outcome.unwrap_err().0, 403);
    assert_eq!(reviewed.len(), 2);
}

/// If any term of a node selector is not a plain list of node names, the permission for the named nodes is not enough.
#[tokio::test]
async fn only_names_count_as_a_list_of_names() {
    let by_name = json!({"key": "metadata.name", "operator": "In", "values": ["a"]});
    for term in [
        json!({"matchFields": [by_name], "matchExpressions": [{"key": "l", "operator": "Exists"}]}),
        json!({"matchFields": [{"key": "metadata.name", "operator": "NotIn", "values": ["a"]}]}),
        json!({"matchFields": []}),
        json!({}),
    ] {
        let mut object = of_nodes(&["a"]);
        object["spec"]["nodeSelector"]["nodeSelectorTerms"]
            .as_array_mut()
            .unwrap()
            .push(term);
        let write = Write::of(MAINTENANCE, Operation::Create, Some(object), None);
        let (outcome, _) = write.outcome(nodes(&["maintain nodes//a"])).await;
        assert_eq!(outcome.unwrap_err().0, 403);
    }
}

#[tokio::test]
async fn metadata_and_the_end_of_a_deleted_maintenance_require_no_right() {
    let mut deleted = maintenance("old");
    deleted["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    let mut ended = deleted.clone();
    ended["spec"]["stage"] = json!("Complete");
    let mut labeled = maintenance("old");
    labeled["metadata"]["labels"] = json!({"a": "b"});
    labeled["metadata"]["finalizers"] = json!(["example.com/hold"]);
    for (object, old) in [(labeled, maintenance("old")), (ended.clone(), deleted.clone())] {
        let write = Write::of(MAINTENANCE, Operation::Update, Some(object), Some(old));
        assert_eq!(write.outcome(nodes(&[])).await, (Ok(Vec::new()), Vec::new()));
    }
    let mut drains = ended.clone();
    drains["spec"]["stage"] = json!("Drain");
    let mut other = ended.clone();
    other["spec"]["reason"] = json!("other");
    let mut alive = ended.clone();
    alive["metadata"]["deletionTimestamp"] = Value::Null;
    for (object, old) in [
        (drains, deleted.clone()),
        (other, deleted),
        (alive, maintenance("old")),
    ] {
        let write = Write::of(MAINTENANCE, Operation::Update, Some(object), Some(old));
        assert_eq!(write.outcome(nodes(&[])).await.0.unwrap_err().0, 403);
    }
}

/// Whether a user with the permissions `allowed` may write a NodeMaintenance that selects node `a` by default. `old` and `new`
/// hold spec fields that override the defaults. A null `old` means a create, and a null `new` means a delete.
async fn is_allowed(allowed: &[&'static str], old: &Value, new: &Value) -> bool {
    let object = |spec: &Value| {
        let mut object = of_nodes(&["a"]);
        object["spec"].as_object_mut()?.extend(spec.as_object()?.clone());
        Some(object)
    };
    let operation = match (old, new) {
        (Value::Null, _) => Operation::Create,
        (_, Value::Null) => Operation::Delete,
        _ => Operation::Update,
    };
    let write = Write::of(MAINTENANCE, operation, object(new), object(old));
    let (outcome, _) = write.outcome(nodes(allowed)).await;
    outcome.inspect_err(|(code, _)| assert_eq!(*code, 403)).is_ok()
}

#[tokio::test]
async fn grace_period_and_escalation_require_permission_to_delete_all_pods() {
    let operator = ["maintain nodes//", "pods/shop/"];
    for forced in [
        json!({"gracePeriodSeconds": 0}),
        json!({"escalation": {"skipInterceptorsAfterSeconds": 0}}),
        json!({"escalation": {"ignoreBudgetsAfterSeconds": 60}}),
        json!({"escalation": {"ignoreTerminatingAfterSeconds": 60}}),
    ] {
        let with = |field: &str, value: Value| {
            let mut spec = forced.clone();
            spec[field] = value;
            spec
        };
        let elsewhere = of_nodes(&["b"])["spec"]["nodeSelector"].take();
        for (old, new) in [
            (&Value::Null, &forced),
            (&json!({}), &forced),
            (&forced, &with("stage", json!("Drain"))),
            (&forced, &with("nodeSelector", elsewhere)),
        ] {
            assert!(!is_allowed(&operator, old, new).await, "{old} to {new}");
            assert!(!is_allowed(&["pods//"], old, new).await, "{old} to {new}");
            assert!(is_allowed(&["maintain nodes//a", "maintain nodes//b", "pods//"], old, new).await);
        }
        for new in [
            with("stage", json!("Complete")),
            json!({"escalation": {}}),
            Value::Null,
        ] {
            assert!(is_allowed(&operator, &forced, &new).await, "{forced} to {new}");
        }
    }
}

#[tokio::test]
async fn completion_by_uncordon_and_deletion_by_ttl_do_not_require_maintain() {
    let spec = |stage: &str, is_on: bool| json!({"stage": stage, "completeOnUncordon": is_on});
    for (allowed, was_on, stage, is_on, expected) in [
        ("patch nodes//a", true, "Complete", true, true),
        ("patch nodes//b", true, "Complete", true, false),
        ("patch nodes//a", true, "Drain", true, false),
        ("patch nodes//a", false, "Complete", true, false),
        ("patch nodes//a", false, "Complete", false, false),
    ] {
        let (old, new) = (spec("Cordon", was_on), spec(stage, is_on));
        assert_eq!(
            is_allowed(&[allowed], &old, &new).await,
            expected,
            "{allowed}: {old} to {new}"
        );
    }
    for (old, expected) in [
        (json!({"stage": "Complete", "ttlSecondsAfterComplete": 0}), true),
        (json!({"stage": "Drain", "ttlSecondsAfterComplete": 0}), false),
        (json!({"stage": "Complete"}), false),
    ] {
        assert_eq!(is_allowed(&[], &old, &Value::Null).await, expected, "{old}");
    }
}

#[tokio::test]
async fn binding_a_maintenance_to_a_node_requires_maintain_and_completing_it_does_not() {
    let object = |(stage, uid): (&str, Option<&str>)| {
        let mut object = of_nodes(&["a"]);
        object["spec"]["stage"] = json!(stage);
        if let Some(uid) = uid {
            object["metadata"]["annotations"] = json!({"nodemaintenance.coordination.k8s.io/node-uid": uid});
        }
        object
    };
    let (unbound, bound) = (("Drain", None), ("Drain", Some("u")));
    for (allowed, old, new, expected) in [
        ("patch nodes//a", bound, ("Complete", Some("u")), true),
        ("patch nodes//b", bound, ("Complete", Some("u")), false),
        ("patch nodes//a", unbound, ("Complete", Some("u")), false),
        ("patch nodes//a", unbound, bound, false),
        ("patch nodes//a", bound, ("Drain", Some("other")), false),
        ("patch nodes//a", bound, unbound, false),
        ("patch nodes//a", bound, ("Complete", Some("other")), false),
        (
            "patch nodes//a",
            ("Complete", Some("u")),
            ("Complete", None),
            false,
        ),
        ("maintain nodes//a", unbound, bound, true),
    ] {
        let write = Write::of(
            MAINTENANCE,
            Operation::Update,
            Some(object(new)),
            Some(object(old)),
        );
        let (outcome, _) = write.outcome(nodes(&[allowed])).await;
        assert_eq!(outcome.is_ok(), expected, "{allowed}: {old:?} to {new:?}");
    }
}

#[tokio::test]
async fn the_binding_of_a_rollouts_maintenance_gives_no_right_to_end_it() {
    let object = |stage: &str, uid: &str| {
        let mut object = of_nodes(&["a"]);
        object["spec"]["stage"] = json!(stage);
        object["metadata"]["annotations"] = json!({"noderollout.coordination.k8s.io/member-uid": uid});
        Some(object)
    };
    for (stage, uid, expected) in [
        ("Drain", "u", true),
        ("Complete", "u", false),
        ("Drain", "other", false),
    ] {
        let write = Write::of(
            MAINTENANCE,
            Operation::Update,
            object(stage, uid),
            object("Drain", "u"),
        );
        let (outcome, _) = write.outcome(nodes(&["patch nodes//a"])).await;
        assert_eq!(outcome.is_ok(), expected, "{stage} {uid}");
    }
}

#[tokio::test]
async fn a_new_or_changed_gate_requires_permission_to_list_its_objects() {
    let rollout = |expression: &str| {
        let mut object = of_nodes(&["a"]);
        object["spec"]["gates"] = json!([{"name": "freeze", "expression": expression,
            "objects": {"apiVersion": "v1", "resource": "configmaps", "namespace": "ops", "name": "freeze"}}]);
        object
    };
    let mut resumed = rollout("object.a");
    resumed["spec"]["paused"] = json!(false);
    for (allowed, old, is_allowed) in [
        ("list configmaps/ops/", None, true),
        ("list configmaps/ops/freeze", None, true),
        ("list configmaps/shop/", None, false),
        ("get configmaps/ops/", None, false),
        ("", Some(rollout("object.b")), false),
        ("", Some(resumed), true),
    ] {
        let operation = if old.is_some() {
            Operation::Update
        } else {
            Operation::Create
        };
        let registration = &crate::registry::noderollout::REGISTRATION;
        let write = Write::of(registration, operation, Some(rollout("object.a")), old);
        let (outcome, _) = write.outcome(nodes(&["maintain nodes//", allowed])).await;
        assert_eq!(outcome.is_ok(), is_allowed, "{allowed}: {outcome:?}");
        if let Err((code, message)) = outcome {
            assert!(
                code == 403 && message.contains("spec.gates[0].objects"),
                "{message}"
            );
        }
    }
}

#[tokio::test]
async fn nobody_without_rights_is_warned() {
    let write = Write::of(MAINTENANCE, Operation::Create, Some(maintenance("mine")), None);
    let (outcome, _) = write.outcome(nodes(&[])).await;
    let (code, message) = outcome.unwrap_err();
    assert_eq!(code, 403);
    assert!(!message.contains("own"), "{message}");
}

mod status_access {
    use super::*;

    const COORDINATE: &str = "coordinate evictionrequests/shop/";
    const ACME: &str = "intercept evictioninterceptors//acme.io.foo";
    const OTHER: &str = "intercept evictioninterceptors//other.io.bar";

    fn stored() -> Value {
        json!({
            "targetInterceptors": [{"name": "acme.io/foo"}, {"name": "other.io/bar"}],
            "activeInterceptors": ["acme.io/foo"],
            "interceptors": [{"name": "acme.io/foo", "activationTime": "2026-01-01T00:00:00Z"}, {"name": "other.io/bar"}],
        })
    }

    fn with(status: &Value) -> Value {
        let mut object = request("web-0");
        object["status"] = status.clone();
        object
    }

    /// A status update that sets the field at the JSON pointer to `value`. If the pointer's parent is an array, `value` is
    /// appended to the array instead.
    fn sets(pointer: &str, value: &Value) -> Write {
        let (parent, last) = pointer.rsplit_once('/').unwrap();
        let mut status = stored();
        let parent = status.pointer_mut(parent).unwrap();
        match parent {
            Value::Array(items) => items.push(value.clone()),
            parent => parent[last] = value.clone(),
        }
        let mut write = Write::of(
            REQUEST,
            Operation::Update,
            Some(with(&status)),
            Some(with(&stored())),
        );
        write.part = ObjectPart::Status;
        write
    }

    fn condition(type_: &str) -> Value {
        json!({"type": type_, "status": "True", "reason": "R", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"})
    }

    /// Tries to set `pointer` to `value` in the status, with one permission at a time: `COORDINATE`, `ACME` or `OTHER`. Asserts
    /// that only the permissions in `sufficient` allow that update.
    async fn check(pointer: &str, value: Value, sufficient: &[&'static str]) {
        let write = sets(pointer, &value);
        for right in [COORDINATE, "coordinate evictionrequests/shop/x", ACME, OTHER] {
            let is_sufficient = sufficient.contains(&right)
                || (right.starts_with("coordinate") && sufficient.contains(&COORDINATE));
            let (outcome, _) = write.outcome(may(&[right])).await;
            assert_eq!(
                outcome.is_ok(),
                is_sufficient,
                "{pointer} {value} {right}: {outcome:?}"
            );
        }
    }

    #[tokio::test]
    async fn what_an_interceptor_reports_requires_to_be_that_interceptor() {
        let time = json!("2026-01-01T00:00:10Z");
        for field in ["startTime", "heartbeatTime", "expectedFinishTime"] {
            check(&format!("/interceptors/0/{field}"), time.clone(), &[ACME]).await;
            check(&format!("/interceptors/1/{field}"), time.clone(), &[OTHER]).await;
        }
        check("/evictionRequestCancellationPolicy", json!("Forbid"), &[ACME]).await;
        let heartbeat = sets("/interceptors/0/heartbeatTime", &time);
        let forbidden = "evictionrequests.coordination.k8s.io \"x\" is forbidden: User \"jane\" cannot intercept resource \"evictioninterceptors\" in API group \"coordination.k8s.io\" at the cluster scope: interceptor \"acme.io/foo\"";
        assert_eq!(
            heartbeat.outcome(may(&[COORDINATE])).await,
            (Err((403, forbidden.to_owned())), vec![ACME.to_owned()])
        );
    }

    #[tokio::test]
    async fn whatever_decides_requires_to_coordinate() {
        for (pointer, value) in [
            ("/targetInterceptors", json!([])),
            ("/activeInterceptors", json!(["other.io/bar"])),
            ("/processedInterceptors", json!(["acme.io/foo"])),
            ("/interceptors/0/activationTime", json!("2026-01-01T00:00:01Z")),
            ("/interceptors/-", json!({"name": "third.io/x"})),
            ("/conditions", json!([condition("Evicted")])),
            ("/conditions", json!([condition("Canceled")])),
            ("/conditions", json!([condition("Blocked")])),
            ("/observedGeneration", json!(2)),
            ("/podEvictionStatus", json!({"failedAPIEvictionCounter": 1})),
        ] {
            check(pointer, value, &[COORDINATE]).await;
        }
        let evicted = sets("/conditions", &json!([condition("Evicted")]));
        let forbidden = "evictionrequests.coordination.k8s.io \"x\" is forbidden: User \"jane\" cannot coordinate resource \"evictionrequests\" in API group \"coordination.k8s.io\" in the namespace \"shop\"";
        assert_eq!(
            evicted.outcome(may(&[ACME])).await,
            (Err((403, forbidden.to_owned())), vec![format!("{COORDINATE}x")])
        );
    }

    #[tokio::test]
    async fn ends_and_other_conditions_require_either() {
        let time = json!("2026-01-01T00:00:10Z");
        check("/interceptors/0/message", json!("late"), &[COORDINATE, ACME]).await;
        check("/interceptors/1/completionTime", time, &[COORDINATE, OTHER]).await;
        let own = json!([condition("example.com/Saved")]);
        check("/conditions", own, &[COORDINATE, ACME, OTHER]).await;
    }

    #[tokio::test]
    async fn a_status_that_does_not_change_is_not_reviewed() {
        let mut write = sets("/activeInterceptors", &json!(["acme.io/foo"]));
        assert_eq!(write.outcome(may(&[])).await, (Ok(Vec::new()), Vec::new()));
        write.part = ObjectPart::Main;
        assert_eq!(write.outcome(may(&[])).await, (Ok(Vec::new()), Vec::new()));
    }

    #[tokio::test]
    async fn a_host_that_cannot_be_asked_allows_nothing() {
        let write = sets("/observedGeneration", &json!(2));
        let down = Cluster {
            is_down: true,
            ..may(&[COORDINATE])
        };
        assert_eq!(write.outcome(down).await.0.unwrap_err().0, 500);
    }
}

#[tokio::test]
async fn selections_of_all_nodes_or_the_own_node_cause_warnings() {
    let warnings = |label: &'static str| async move {
        let write = Write::of(MAINTENANCE, Operation::Create, Some(maintenance(label)), None);
        write.outcome(nodes(&["maintain nodes//"])).await.0.unwrap()
    };
    assert_eq!(warnings("old").await, Vec::<String>::new());
    assert_eq!(
        warnings("node-role.kubernetes.io/control-plane").await,
        ["spec.nodeSelector: matches every control-plane node"]
    );
    assert_eq!(
        warnings("mine").await,
        ["spec.nodeSelector: matches node \"own\", which this server runs on"]
    );
    let all = json!({"spec": {"nodeSelector": {"nodeSelectorTerms": [
        {"matchExpressions": [{"key": "none", "operator": "DoesNotExist"}]}]}}});
    let write = Write::of(MAINTENANCE, Operation::Create, Some(all), None);
    assert_eq!(
        write.outcome(nodes(&["nodes//"])).await.0.unwrap(),
        [
            "spec.nodeSelector: matches every node of the cluster",
            "spec.nodeSelector: matches node \"own\", which this server runs on",
        ]
    );
}
