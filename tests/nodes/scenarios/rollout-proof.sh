# shellcheck shell=bash
# A Job patches and reboots its node. The node is done only on proof, and no command of the operator ends a working script.
source tests/nodes/reboots.sh

log=$CLUSTER/n1/log
entry() { rollout_status "$1" '.nodes[0]'"$2"; }
has_logged() { grep -qx "$1" "$log/patch"; }
# start_patch NAME SCRIPT FLAG...: a rollout of n1. In its script, `work` lasts until the file go-on exists.
start_patch() {
  : >"$log/patch"
  rm -f "$log/go-on"
  jq -n --arg name "$1" --arg script "$2" '{
    apiVersion: "batch/v1", kind: "CronJob", metadata: {name: $name, namespace: "ops"},
    spec: {suspend: true, schedule: "@yearly", jobTemplate: {spec: {template: {spec: {
      restartPolicy: "Never",
      volumes: [{name: "log", hostPath: {path: "/var/log", type: "Directory"}}],
      containers: [{
        name: "patch", image: "busybox:1", securityContext: {runAsUser: 0}, volumeMounts: [{name: "log", mountPath: "/log"}],
        args: ["sh", "-c", "say() { echo $1 >>/log/patch; }; work() { until [ -e /log/go-on ]; do busybox sleep 1; done; }; say begun; " + $script]
      }]
    }}}}}}' | kubectl apply -f -
  rollout start n1 --job "ops/$1" --name "$1" --expect-reboot "${@:3}"
  eventually 120 has_logged begun
}
# restart_n1: the machine goes down under its pods, and comes back.
restart_n1() {
  boot=$(boot_of n1)
  hosts shut_down n1 reboot
  eventually 120 has_rebooted n1 "$boot"
}
is_done() {
  eventually 180 prints 1 rollout_status "$1" .counts.done
  prints 1 grep -c begun "$log/patch"
  show kubectl delete noderollout "$1" --timeout 1m
  no_rollout_is_left
}
# has_failed NAME PATTERN: also ends the rollout, and returns the node.
has_failed() {
  eventually 180 prints Failed entry "$1" .phase
  mentions "$2" entry "$1" .message
  prints 0 rollout_status "$1" .counts.done
  prints 1 grep -c begun "$log/patch"
  is_cordoned n1
  rollout cancel "$1" --wait --timeout 1m
  show kubectl delete nodemaintenances --all --timeout 1m
  no_rollout_is_left
}
gate() { echo "kernel=node.metadata.labels[?'kernel'].orValue('') == '$1'"; }

step "Install Drydock on n2"
kubectl create namespace ops
only_on n2 install_drydock --set 'rollouts.jobNamespaces={ops}'

step "A script patches, exits, and the node reboots later"
start_patch delayed 'say patched'
eventually 60 prints Succeeded entry delayed .jobResult
kubectl delete pods -n ops --all
prints Acting entry delayed .phase
is_cordoned n1
restart_n1
is_done delayed

step "A script fails, and a reboot follows"
start_patch broken 'exit 100' --after-gate "$(gate broken)"
eventually 60 prints Failed kubectl get pods -n ops -o 'jsonpath={.items[*].status.phase}'
kubectl label node n1 kernel=broken --overwrite
restart_n1
has_failed broken 'failed: .*backoff limit'

step "A script reboots at once, and no gate shows its success"
start_patch sudden 'say patched; work'
eventually 30 has_logged patched
restart_n1
has_failed sudden 'no proof.*delay the reboot.*After gate'

step "The same with a gate. The node is cordoned until that holds"
start_patch gated 'say patched; work' --after-gate "$(gate gated)"
eventually 30 has_logged patched
restart_n1
eventually 120 mentions 'gate is still false' entry gated .message
is_cordoned n1
kubectl label node n1 kernel=gated --overwrite
is_done gated

step "The power is cut in mid-script"
start_patch cut 'work; say patched'
eventually 60 mentions Z entry cut .actionStartTime
boot=$(boot_of n1)
hosts off n1
hosts on n1
eventually 120 has_rebooted n1 "$boot"
has_failed cut 'no proof'
fails has_logged patched

step "While no controller runs, the pod is evicted, and its script exits with 0"
start_patch evicted 'trap "exit 0" TERM; say trapped; work; say patched'
eventually 30 has_logged trapped
system scale deployment/drydock-controller --replicas 0
eventually 120 prints "" system get pods -l app.kubernetes.io/name=drydock-controller -o name
pod=$(kubectl get pods -n ops -o 'jsonpath={.items[0].metadata.name}')
kubectl create --raw "/api/v1/namespaces/ops/pods/$pod/eviction" -f - <<<'{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "'"$pod"'"}}'
kubectl wait jobs -n ops --all --for condition=Complete --timeout 2m
system scale deployment/drydock-controller --replicas 1
has_failed evicted 'is complete, but.*no proof'

step "A script outlasts its timeout, a skip and a cancellation"
start_patch slow 'work; say patched' --action-timeout 15s
eventually 60 prints ActionTimeout entry slow .reason
mentions 'the rollout waits for its end' rollout skip slow n1
mentions 'kubectl delete -n ops job slow-n1-' rollout status slow
fails rollout cancel slow --wait --timeout 10s
prints Running kubectl get pods -n ops -o 'jsonpath={.items[*].status.phase}{.items[*].metadata.deletionTimestamp}'
touch "$log/go-on"
eventually 60 prints "" kubectl get noderollouts,jobs -n ops -o name
has_logged patched
is_cordoned n1
