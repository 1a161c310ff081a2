# shellcheck shell=bash
# A benchmark: the requests that fail during a drain, by kubectl drain and by Drydock, and the time of a rolling restart.
# Its arguments are the directory that `tests/cluster/build.sh descheduler` prints (without it, that row is left out), and a regular
# expression that selects rows.
# It fails if a drain through Drydock or the bridge loses a request or does not finish.
source tests/nodes/web.sh

only=${2:-.}
declare -A milliseconds_of

# 20 requests a second, whether earlier ones were answered or not. One that takes a second has failed.
client() {
  local next=${EPOCHREALTIME/./} left
  while [ -e "$CLUSTER/load.on" ]; do
    if curl --silent --fail --max-time 1 --output /dev/null "$1"; then echo ok; else echo failed; fi &
    next=$((next + 50000)) left=$((next - ${EPOCHREALTIME/./}))
    [ $left -le 0 ] || sleep "${left}e-6"
  done
  wait
}

# measure ROW REPLICAS NODES COMMAND...: from the start of the command until the Deployment has settled.
measure() {
  local start outcome="" milliseconds settled
  [[ $1 =~ $only ]] || return 0
  step "$1"
  only_on "$3" start_web web "$2"
  touch "$CLUSTER/load.on"
  client "$(url_of web)" >"$CLUSTER/load.log" &
  start=${EPOCHREALTIME/./}
  "${@:4}" || outcome=", did not finish"
  milliseconds=$(((${EPOCHREALTIME/./} - start) / 1000))
  milliseconds_of[$1]=$milliseconds
  eventually 120 is_settled web
  settled=$(((${EPOCHREALTIME/./} - start) / 1000))
  rm "$CLUSTER/load.on"
  wait $!
  printf '%-58s %3d of %4d failed, %5.1f s, all ready after %5.1f s%s\n' "$1" "$(grep -c failed "$CLUSTER/load.log")" "$(wc -l <"$CLUSTER/load.log")" \
    "${milliseconds}e-3" "${settled}e-3" "$outcome" | tee -a "$CLUSTER/report"
  kubectl delete nodemaintenances --all
  kubectl delete deployments,services,pods -l app=web
  kubectl uncordon n1 n2
}

# ratio WORKLOAD COMMAND: Drydock's time divided by that of the other command.
ratio() {
  [[ "$1: Drydock" =~ $only && "$1: $2" =~ $only ]] || return 0
  printf '%s: Drydock takes %.2f times as long as %s\n' "$1" \
    "$((1000 * ${milliseconds_of["$1: Drydock"]} / ${milliseconds_of["$1: $2"]}))e-3" "$2"
}

# As a drain does, this ends when the old pods are gone.
restart() {
  local old
  mapfile -t old < <(kubectl get pods -l app=web -o name)
  kubectl rollout restart deployment/web && kubectl wait --for=delete --timeout=4m "${old[@]}"
}

restart_at_full_capacity() {
  kubectl patch deployment web -p '{"spec": {"strategy": {"rollingUpdate": {"maxUnavailable": 0}}}}' && restart
}

# deschedule FOLDER: one pass of the descheduler, which evicts from the tainted n1. Its request outlasts it.
deschedule() {
  local old
  old=$(kubectl get pods -l app=web -o name)
  cat >"$CLUSTER/policy.yaml" <<YAML
apiVersion: descheduler/v1alpha2
kind: DeschedulerPolicy
profiles:
- name: taints
  pluginConfig:
  - {name: DefaultEvictor, args: {podProtections: {defaultDisabled: [PodsWithLocalStorage]}}}
  - {name: RemovePodsViolatingNodeTaints, args: {namespaces: {include: [default]}}}
  plugins: {deschedule: {enabled: [RemovePodsViolatingNodeTaints]}}
YAML
  kubectl taint node n1 retired:NoSchedule \
    && show "$1/descheduler" --kubeconfig "$KUBECONFIG" --policy-config-file "$CLUSTER/policy.yaml" --descheduling-interval 0 --secure-port 0 \
    && kubectl wait --for=delete --timeout=4m "$old" && kubectl taint node n1 retired-
}

# Only the application runs on the nodes that are drained.
kubectl_drain n1 n2
kubectl label nodes n3 n4 pool=system
only_on n3,n4 install_drydock --set nodeSelector.pool=system
measure "one replica: kubectl rollout restart" 1 n1 restart
measure "one replica: kubectl drain" 1 n1 kubectl_drain n1
measure "one replica: Drydock" 1 n1 drain n1
measure "four replicas on two nodes: kubectl rollout restart" 4 n1,n2 restart
measure "four replicas on two nodes: restart with maxUnavailable 0" 4 n1,n2 restart_at_full_capacity
measure "four replicas on two nodes: kubectl drain" 4 n1,n2 kubectl_drain n1 n2
measure "four replicas on two nodes: Drydock" 4 n1,n2 drain n1 n2
PRE_STOP_SECONDS=0 measure "four replicas without preStop: kubectl drain" 4 n1,n2 kubectl_drain n1 n2
PRE_STOP_SECONDS=0 measure "four replicas without preStop: Drydock" 4 n1,n2 drain n1 n2
MAX_SURGE=100% measure "four replicas, max-surge 100%: kubectl drain" 4 n1,n2 kubectl_drain n1 n2
MAX_SURGE=100% measure "four replicas, max-surge 100%: Drydock" 4 n1,n2 drain n1 n2
kubectl create pdb web --selector app=web --max-unavailable 1
measure "four replicas, maxUnavailable 1: kubectl drain" 4 n1,n2 kubectl_drain n1 n2
measure "four replicas, maxUnavailable 1: Drydock" 4 n1,n2 drain n1 n2
kubectl delete pdb web
kubectl create pdb web --selector app=web --min-available 1
measure "one replica, minAvailable 1: kubectl drain" 1 n1 kubectl_drain n1 --timeout 30s
measure "one replica, minAvailable 1: Drydock" 1 n1 drain n1
kubectl delete pdb web
only_on n3,n4 upgrade_drydock --set bridge.enabled=true
bridge_is_called
measure "one replica: kubectl drain through the bridge" 1 n1 kubectl_drain n1
[ -z "${1:-}" ] || measure "one replica: the descheduler through the bridge" 1 n1 deschedule "$1"
step Result
cat "$CLUSTER/report"
ratio "one replica" "kubectl rollout restart"
ratio "four replicas on two nodes" "kubectl rollout restart"
ratio "four replicas on two nodes" "restart with maxUnavailable 0"
ratio "four replicas, max-surge 100%" "kubectl drain"

step "Drydock and the bridge finish without a failed request"
grep -E 'Drydock|bridge' "$CLUSTER/report" >"$CLUSTER/drydock-rows"
fails grep -vE ' 0 of +[1-9][0-9]* failed, .* s$' "$CLUSTER/drydock-rows"
