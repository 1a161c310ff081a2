# A made-up cluster, in the form of kubectl get -o yaml, with only the fields that matter:
#   kubectl drydock check -f examples/check/cluster.yaml
apiVersion: v1
items:
- apiVersion: v1
  kind: Node
  metadata: {name: node-a}
  status: {conditions: [{type: Ready, status: "True"}]}
- apiVersion: v1
  kind: Node
  metadata: {name: node-b}
  status: {conditions: [{type: Ready, status: "True"}]}
# Two replicas and a PDB: nothing happens to it.
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: web, namespace: shop}
  spec: {replicas: 2}
- apiVersion: v1
  kind: Pod
  metadata:
    name: web-7d9f-k2x8p
    namespace: shop
    labels: {app: web, pod-template-hash: 7d9f}
    ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: web-7d9f, controller: true}]
  spec: {nodeName: node-a, containers: [{name: main, readinessProbe: {tcpSocket: {port: 80}}}]}
  status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
- apiVersion: v1
  kind: Pod
  metadata:
    name: web-7d9f-q6m4z
    namespace: shop
    labels: {app: web, pod-template-hash: 7d9f}
    ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: web-7d9f, controller: true}]
  spec: {nodeName: node-b, containers: [{name: main, readinessProbe: {tcpSocket: {port: 80}}}]}
  status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
- apiVersion: policy/v1
  kind: PodDisruptionBudget
  metadata: {name: web, namespace: shop}
  spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}
  status: {expectedPods: 2, currentHealthy: 2, desiredHealthy: 1, disruptionsAllowed: 1}
# One replica: it goes down until it opts in, so that its replacement starts first.
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: search, namespace: shop}
  spec: {replicas: 1}
- apiVersion: v1
  kind: Pod
  metadata:
    name: search-7d9f-b5t7w
    namespace: shop
    labels: {app: search, pod-template-hash: 7d9f}
    ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: search-7d9f, controller: true}]
  spec: {nodeName: node-a, containers: [{name: main, readinessProbe: {tcpSocket: {port: 80}}}]}
  status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
# One replica and a PDB that needs it: a drain hangs until it opts in.
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: checkout, namespace: shop}
  spec: {replicas: 1}
- apiVersion: v1
  kind: Pod
  metadata:
    name: checkout-7d9f-h9c2r
    namespace: shop
    labels: {app: checkout, pod-template-hash: 7d9f}
    ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: checkout-7d9f, controller: true}]
  spec: {nodeName: node-b, containers: [{name: main, readinessProbe: {tcpSocket: {port: 80}}}]}
  status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
- apiVersion: policy/v1
  kind: PodDisruptionBudget
  metadata: {name: checkout, namespace: shop}
  spec: {minAvailable: 1, selector: {matchLabels: {app: checkout}}}
  status: {expectedPods: 1, currentHealthy: 1, desiredHealthy: 1, disruptionsAllowed: 0}
# A database cannot run twice.
- apiVersion: apps/v1
  kind: StatefulSet
  metadata: {name: db, namespace: shop}
  spec: {replicas: 1}
- apiVersion: v1
  kind: Pod
  metadata:
    name: db-0
    namespace: shop
    labels: {app: db}
    ownerReferences: [{apiVersion: apps/v1, kind: StatefulSet, name: db, controller: true}]
  spec: {nodeName: node-b, containers: [{name: main}]}
  status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
# A storage operator keeps its pod until the node's volumes are safe.
- apiVersion: v1
  kind: Pod
  metadata:
    name: engine-a
    namespace: storage
    labels: {app: engine-a}
    ownerReferences: [{apiVersion: storage.example.com/v1, kind: Engine, name: engine-a, controller: true}]
  spec: {nodeName: node-a, containers: [{name: main}]}
  status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
- apiVersion: policy/v1
  kind: PodDisruptionBudget
  metadata: {name: engine-a, namespace: storage}
  spec: {minAvailable: 1, selector: {matchLabels: {app: engine-a}}}
  status: {expectedPods: 1, currentHealthy: 1, desiredHealthy: 1, disruptionsAllowed: 0}
# Webhooks that see every new pod, as those of a service mesh and a policy engine do. They change no verdict.
- apiVersion: admissionregistration.k8s.io/v1
  kind: MutatingWebhookConfiguration
  metadata: {name: mesh}
  webhooks:
  - name: inject.mesh.example.com
    rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
- apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingWebhookConfiguration
  metadata: {name: policy}
  webhooks:
  - name: validate.policy.example.com
    failurePolicy: Fail
    rules: [{apiGroups: ["*"], apiVersions: ["*"], operations: [CREATE, UPDATE], resources: ["*"]}]
kind: List
