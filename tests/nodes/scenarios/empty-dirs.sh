# shellcheck shell=bash
# With the chart's defaults, a rollout evicts a cache that declares its emptyDir, and keeps a database on one until it is given up.
source tests/nodes/web.sh

disposable=cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes

# start_app KIND NAME VOLUME ANNOTATIONS: one replica that mounts this emptyDir at /data.
start_app() {
  kubectl apply -f - <<YAML
apiVersion: apps/v1
kind: $1
metadata: {name: $2}
spec:
  selector: {matchLabels: {app: $2}}
  template:
    metadata: {labels: {app: $2}, annotations: $4}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - {name: main, image: "busybox:1", args: [sleep, "86400"], volumeMounts: [{name: data, mountPath: /data}]}
      volumes: [{name: data, emptyDir: $3}]
YAML
  kubectl rollout status "$1/$2" --timeout=2m
}
node_of() { kubectl get pods -l "app=$1" -o 'jsonpath={.items[*].spec.nodeName}'; }
write_data() { kubectl exec database-0 -- busybox sh -c 'echo 42 >/data/orders'; }
read_data() { kubectl exec database-0 -- busybox cat /data/orders; }
status_of() { kubectl get noderollout "$1" -o "jsonpath={.status$2}"; }

# start_rollout NAME NODES: its action is external, and its template is empty.
start_rollout() {
  kubectl create -f - <<YAML
apiVersion: coordination.k8s.io/v1alpha3
kind: NodeRollout
metadata: {name: $1}
spec:
  nodeSelector:
    nodeSelectorTerms:
    - matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [$2]}]
YAML
}

# act_on ROLLOUT NODE: waits until the node is drained, and reports its action as done.
act_on() {
  eventually 240 prints Acting status_of "$1" ".nodes[?(@.name==\"$2\")].phase"
  is_empty "$2"
  complete_drain "$2"
}

# keeps_database ROLLOUT NODE
keeps_database() {
  eventually 180 prints True/EmptyDirPod status_of "$1" \
    '.conditions[?(@.type=="Blocked")].status}/{.status.conditions[?(@.type=="Blocked")].reason'
  mentions 'database-0.*template' kubectl drydock explain "nr/$1"
  prints "" status_of "$1" '.nodes[*].name'
  prints "" kubectl get node "$2" -o 'jsonpath={.spec.unschedulable}'
  prints 42 read_data
}

# finishes ROLLOUT NODE
finishes() {
  act_on "$@"
  kubectl wait "noderollout/$1" --for=condition=Complete --timeout=3m
  show kubectl delete noderollout "$1" --timeout=2m
  nodes_are_in_service
  kubectl rollout status statefulset/database --timeout=2m
}

step "Install Drydock on n3, a database in memory on n1, and a cache on n2"
only_on n3 install_as_in_readme
only_on n1 start_app StatefulSet database '{medium: Memory}' '{}'
only_on n2 start_app Deployment cache '{}' "{$disposable: data}"
write_data

step "The plugin refuses a rollout, and names only the database"
status=0
refusal=$(kubectl drydock rollout start -l kubernetes.io/os 2>&1) || status=$?
prints 8 echo $status
mentions "default/statefulset/database: data.*$disposable" echo "$refusal"
fails grep default/deployment/cache <<<"$refusal"

step "A rollout from a manifest passes over n1, and moves the cache"
start_rollout patch n1,n2,n3
act_on patch n2
act_on patch n3
keeps_database patch n1
prints 2 status_of patch .counts.done
kubectl rollout status deployment/cache --timeout=2m

step "The database's owner declares its volume disposable"
show kubectl annotate pod database-0 "$disposable=data"
finishes patch n1
fails read_data

step "The new pod of the database blocks the next rollout, until its template allows the eviction"
node=$(node_of database)
write_data
start_rollout again "$node"
keeps_database again "$node"
show kubectl patch noderollout again --type=merge -p '{"spec": {"template": {"emptyDirPods": "Evict"}}}'
finishes again "$node"
fails read_data
