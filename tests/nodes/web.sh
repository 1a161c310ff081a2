# shellcheck shell=bash
# Web servers that take 8 s to start, with a readiness probe and a preStop hook.
source tests/nodes/steps.sh

# only_on NODES COMMAND...: what the command creates is scheduled to these nodes.
only_on() {
  kubectl cordon -l "kubernetes.io/hostname notin ($1)" >/dev/null
  "${@:2}"
  kubectl uncordon -l kubernetes.io/hostname >/dev/null
}

# start_web NAME REPLICAS: PRE_STOP_SECONDS=0 leaves the hook out, MAX_SURGE sets that annotation, and GRACE_SECONDS the grace period.
# The Deployment opts in to surges, unless OPT_IN=no. With HAS_GATE=1, later pods stay unready until open_gates.
start_web() {
  local lifecycle="preStop: {sleep: {seconds: ${PRE_STOP_SECONDS:-3}}}"
  [ "${PRE_STOP_SECONDS:-}" != 0 ] || lifecycle=
  kubectl apply -f - <<YAML
apiVersion: apps/v1
kind: Deployment
metadata: {name: $1, labels: {app: $1}}
spec:
  replicas: $2
  selector: {matchLabels: {app: $1}}
  template:
    metadata:
      labels: {app: $1}
      annotations: {cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: cache}
    spec:
      terminationGracePeriodSeconds: ${GRACE_SECONDS:-30}
      readinessGates: [${HAS_GATE:+conditionType: example.com/open}]
      topologySpreadConstraints:
      - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {app: $1}}}
      containers:
      - name: web
        image: busybox:1
        args: [sh, -c, "trap exit TERM; busybox sleep 8; echo ok >/www/index.html; busybox httpd -f -p 8080 -h /www & wait"]
        readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1, timeoutSeconds: 5}
        lifecycle: {$lifecycle}
        volumeMounts: [{name: cache, mountPath: /www}]
      volumes: [{name: cache, emptyDir: {}}]
YAML
  [ "${OPT_IN:-}" = no ] || opt_in "$1"
  [ -z "${MAX_SURGE:-}" ] || kubectl annotate deployment "$1" "evictionrequest.coordination.k8s.io/max-surge=$MAX_SURGE"
  kubectl expose deployment "$1" --port 80 --target-port 8080
  eventually 120 is_settled "$1"
  [ -z "${HAS_GATE:-}" ] || open_gates "$1"
  eventually 60 request "$(url_of "$1")"
}

# open_gates NAME: for all present pods of the Deployment.
open_gates() {
  kubectl get pods -l "app=$1" -o name \
    | xargs kubectl patch --subresource status --patch '{"status": {"conditions": [{"type": "example.com/open", "status": "True"}]}}'
}

url_of() { kubectl get service "$1" -o 'jsonpath=http://{.spec.clusterIP}'; }

# is_settled NAME: the Deployment has exactly its replicas, all ready and owned by a ReplicaSet.
is_settled() {
  kubectl get deployments,pods -l "app=$1" -o json | jq -e '.items | .[0].spec.replicas == length - 1 and all(.[1:][];
    .metadata.ownerReferences[0].kind == "ReplicaSet" and .status.containerStatuses[0].ready and (.metadata.deletionTimestamp | not))'
}

kubectl_drain() { show kubectl drain --ignore-daemonsets --delete-emptydir-data --timeout 4m "$@"; }

# The webhook fails open, so until kube-apiserver reaches it evictions pass it by.
bridge_is_called() {
  echo '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "drydock-doctor-probe"}}' >"$CLUSTER/eviction.json"
  eventually 120 prints "" system get pods -o 'jsonpath={.items[*].metadata.deletionTimestamp}'
  eventually 60 bridge_answers
}

bridge_answers() {
  mentions "has received the probe" fails kubectl create -f "$CLUSTER/eviction.json" \
    --raw '/api/v1/namespaces/default/pods/drydock-doctor-probe/eviction?dryRun=All'
}

stamp() { while IFS= read -r line; do echo "$SECONDS s: $line"; done; }

# were_replaced NAME COUNT: at least so many pods of the Deployment have left, each after its replacement was available.
were_replaced() {
  kubectl get er -l "app=$1" -o json | jq -e --argjson least "$2" '[.items[].status.interceptors[0].message] | debug
    | length >= $least and all(startswith("Replaced"))'
}

# power_cycle NODE: returns a drained node to service after a new boot.
power_cycle() {
  local boot
  boot=$(boot_of "$1")
  hosts off "$1"
  hosts on "$1"
  eventually 120 has_rebooted "$1" "$boot"
  kubectl uncordon "$1"
}
