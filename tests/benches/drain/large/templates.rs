//! The objects of a generated cluster, as kube-apiserver would return them. `~name~` is a placeholder.

use drydock_tests::objects::merged;
use serde_json::{Map, Value, json};

const TIME: &str = "2025-01-01T00:00:00Z";
const HOST: &str = "kubernetes.io/hostname";
const ZONE: &str = "topology.kubernetes.io/zone";
/// With this many variables, a pod has about 8 KiB of JSON.
const VARIABLES: usize = 24;
/// The current revision of each Deployment, which keeps the ReplicaSets of all earlier ones.
pub(super) const REVISION: u64 = 11;

/// One of the Deployments that the cluster has for each node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum App {
    /// A single replica that cannot be surged, and whose PDB blocks.
    Single,
    Plain,
    /// With a required anti-affinity over nodes.
    Apart,
    /// With a required spread over zones.
    Spread,
    /// With a PDB that allows one disruption, and a preferred spread over zones.
    Guarded,
    /// With a required spread over nodes.
    Worker,
}

impl App {
    pub(super) const ALL: [Self; 6] = [
        Self::Single,
        Self::Plain,
        Self::Apart,
        Self::Spread,
        Self::Guarded,
        Self::Worker,
    ];

    pub(super) const fn replicas(self) -> u64 {
        match self {
            Self::Single => 1,
            Self::Worker => 4,
            // One zone has a pod more than the others.
            Self::Spread => 7,
            Self::Plain | Self::Apart | Self::Guarded => 6,
        }
    }

    fn name(self) -> String {
        format!("{self:?}-~group~").to_lowercase()
    }

    fn uid(self, kind: u8, ordinal: &str) -> String {
        format!("000~group~-000{kind}-400{}-8000-0000000{ordinal}", self as u8)
    }

    fn selector(self) -> Value {
        json!({"matchLabels": {"app": self.name()}})
    }

    fn pod_template(self) -> Value {
        let variable =
            |index| json!({"name": format!("SETTING_{index}"), "value": format!("value-{index}-of-~group~")});
        let probe = json!({
            "httpGet": {"path": "/ready", "port": 8080, "scheme": "HTTP"},
            "timeoutSeconds": 1, "periodSeconds": 10, "successThreshold": 1, "failureThreshold": 3,
        });
        let spec = json!({
            "containers": [{
                "name": "main", "image": "registry.example.com/shop/web:1.2.3", "imagePullPolicy": "IfNotPresent",
                "env": (0..VARIABLES).map(variable).collect::<Value>(),
                "ports": [{"name": "http", "containerPort": 8080, "protocol": "TCP"}],
                "resources": {"requests": {"cpu": "100m", "memory": "256Mi"}, "limits": {"memory": "512Mi"}},
                "readinessProbe": probe, "livenessProbe": probe,
                "volumeMounts": [{"name": "config", "mountPath": "/etc/web"}],
            }],
            "volumes": [{"name": "config", "configMap": {"name": "web", "defaultMode": 420}}],
            "restartPolicy": "Always", "terminationGracePeriodSeconds": 30, "dnsPolicy": "ClusterFirst",
            "schedulerName": "default-scheduler", "securityContext": {"runAsNonRoot": true},
        });
        let spread = |key: &str, otherwise: &str| {
            json!({"topologySpreadConstraints": [
                {"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": otherwise, "labelSelector": self.selector()},
            ]})
        };
        let rules = match self {
            Self::Apart => {
                json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
                    {"topologyKey": HOST, "labelSelector": self.selector()},
                ]}}})
            }
            Self::Spread => spread(ZONE, "DoNotSchedule"),
            Self::Guarded => spread(ZONE, "ScheduleAnyway"),
            Self::Worker => spread(HOST, "DoNotSchedule"),
            Self::Single | Self::Plain => json!({}),
        };
        let labels = json!({
            "app": self.name(), "app.kubernetes.io/name": "web", "app.kubernetes.io/instance": self.name(),
            "app.kubernetes.io/version": "1.2.3", "app.kubernetes.io/managed-by": "Helm",
        });
        let annotations =
            json!({"prometheus.io/scrape": "true", "checksum/config": format!("{:059}~group~", 0)});
        json!({"metadata": {"labels": labels, "annotations": annotations}, "spec": merged(spec, rules)})
    }

    pub(super) fn deployment(self) -> Value {
        let strategy = match self {
            Self::Single => json!({"type": "Recreate"}),
            _ => {
                json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%", "maxUnavailable": "25%"}})
            }
        };
        let replicas = self.replicas();
        stored(json!({
            "apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": {
                "namespace": "~namespace~", "name": self.name(), "uid": self.uid(1, "00000"),
                "annotations": {"deployment.kubernetes.io/revision": REVISION.to_string()},
            },
            "spec": {"replicas": replicas, "selector": self.selector(), "strategy": strategy, "template": self.pod_template()},
            "status": merged(counts(replicas), json!({"updatedReplicas": replicas, "conditions": conditions(&["Available"])})),
        }))
    }

    pub(super) fn replica_set(self, revision: u64) -> Value {
        let replicas = if revision == REVISION { self.replicas() } else { 0 };
        let hash = json!({"pod-template-hash": format!("7c9d5f6b{revision:02}")});
        let template = merged(self.pod_template(), json!({"metadata": {"labels": hash}}));
        stored(json!({
            "apiVersion": "apps/v1", "kind": "ReplicaSet",
            "metadata": {
                "namespace": "~namespace~", "name": format!("{}-7c9d5f6b{revision:02}", self.name()),
                "uid": self.uid(2, &format!("{revision:05}")), "labels": template.pointer("/metadata/labels"),
                "annotations": {"deployment.kubernetes.io/revision": revision.to_string()},
                "ownerReferences": owned_by(&self.deployment()),
            },
            "spec": {"replicas": replicas, "selector": merged(self.selector(), json!({"matchLabels": hash})), "template": template},
            "status": counts(replicas),
        }))
    }

    pub(super) fn pod(self) -> Value {
        let set = self.replica_set(REVISION);
        let tolerations = ["not-ready", "unreachable"].map(|state| {
            json!({"key": format!("node.kubernetes.io/{state}"), "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300})
        });
        let own = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {
                "namespace": "~namespace~", "name": format!("{}-7c9d5f6b{REVISION}-~node~", self.name()),
                "uid": self.uid(3, "~node~"), "ownerReferences": owned_by(&set),
            },
            "spec": {"tolerations": tolerations, "serviceAccountName": "default", "priority": 0},
            "status": {
                "phase": "Running", "qosClass": "Burstable", "startTime": TIME, "hostIP": "192.0.2.1", "podIP": "192.0.2.2",
                "conditions": conditions(&["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"]),
                "containerStatuses": [{
                    "name": "main", "ready": true, "started": true, "restartCount": 0, "state": {"running": {"startedAt": TIME}},
                    "image": "registry.example.com/shop/web:1.2.3", "imageID": format!("sha256:{:064}", 0),
                    "containerID": format!("containerd://{:064}", 0),
                }],
            },
        });
        let template = set.pointer("/spec/template").cloned().unwrap_or_default();
        // A binding has no field manager.
        merged(
            stored(merged(template, own)),
            json!({"spec": {"nodeName": "node-~node~"}}),
        )
    }

    pub(super) fn budget(self) -> Option<Value> {
        let allowed = match self {
            Self::Single => 0,
            Self::Guarded => 1,
            _ => return None,
        };
        let replicas = self.replicas();
        Some(stored(json!({
            "apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
            "metadata": {"namespace": "~namespace~", "name": self.name(), "uid": self.uid(4, "00000")},
            "spec": {"minAvailable": replicas - allowed, "selector": self.selector()},
            "status": {
                "observedGeneration": 1, "expectedPods": replicas, "currentHealthy": replicas,
                "desiredHealthy": replicas - allowed, "disruptionsAllowed": allowed,
            },
        })))
    }
}

pub(super) fn node(is_cordoned: bool) -> Value {
    let room = json!({"cpu": "16", "memory": "64Gi", "pods": "110"});
    let image = |index| json!({"names": [format!("registry.example.com/shop/web@sha256:{index:064}")], "sizeBytes": 1 << 27});
    let cordon = json!({"unschedulable": true, "taints": [{"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}]});
    stored(json!({
        "apiVersion": "v1", "kind": "Node",
        "metadata": {
            "name": "node-~node~", "uid": "000~node~-0005-4000-8000-000000000000",
            "labels": {
                HOST: "node-~node~", ZONE: "zone-~zone~", "topology.kubernetes.io/region": "west",
                "kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64", "node.kubernetes.io/instance-type": "large",
            },
        },
        "spec": if is_cordoned { cordon } else { json!({}) },
        "status": {
            "capacity": room, "allocatable": room, "conditions": conditions(&["Ready"]),
            "images": (0..30).map(image).collect::<Value>(),
        },
    }))
}

pub(super) fn namespace() -> Value {
    stored(json!({
        "apiVersion": "v1", "kind": "Namespace",
        "metadata": {
            "name": "~namespace~", "uid": "000~group~-0006-4000-8000-000000000000",
            "labels": {"kubernetes.io/metadata.name": "~namespace~"},
        },
        "status": {"phase": "Active"},
    }))
}

fn counts(replicas: u64) -> Value {
    json!({"observedGeneration": 1, "replicas": replicas, "readyReplicas": replicas, "availableReplicas": replicas})
}

fn conditions(types: &[&str]) -> Value {
    let condition = |type_| json!({"type": type_, "status": "True", "lastTransitionTime": TIME});
    types.iter().map(condition).collect()
}

fn owned_by(owner: &Value) -> Value {
    json!([{
        "apiVersion": "apps/v1", "kind": owner.get("kind"), "controller": true, "blockOwnerDeletion": true,
        "name": owner.pointer("/metadata/name"), "uid": owner.pointer("/metadata/uid"),
    }])
}

/// Adds the metadata that the server sets.
fn stored(object: Value) -> Value {
    let managed = json!({
        "manager": "generator", "operation": "Update", "apiVersion": object.get("apiVersion"), "time": TIME,
        "fieldsType": "FieldsV1", "fieldsV1": field_set(&object),
    });
    let metadata = json!({"creationTimestamp": TIME, "generation": 1, "resourceVersion": "1", "managedFields": [managed]});
    merged(object, json!({"metadata": metadata}))
}

/// The managed fields of a value. A list is atomic unless its items have a name or a type.
fn field_set(value: &Value) -> Value {
    let fields = value.as_object().into_iter().flatten();
    let fields = fields.map(|(name, field)| (format!("f:{name}"), field_set(field)));
    let items = value.as_array().into_iter().flatten().filter_map(|item| {
        let key = ["name", "type"]
            .into_iter()
            .find_map(|key| Some(json!({key: item.get(key)?})))?;
        Some((format!("k:{key}"), merged(field_set(item), json!({".": {}}))))
    });
    fields.chain(items).collect::<Map<_, _>>().into()
}
