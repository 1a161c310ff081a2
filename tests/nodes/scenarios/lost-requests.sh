# shellcheck shell=bash
# A benchmark: the requests that fail and the time that it takes, for a rolling restart, for kubectl drain without Drydock, for
# Drydock's own drain, and for kubectl drain through the bridge. Times are medians; failures are those of all runs.
# Its arguments are the directory that `tests/cluster/build.sh descheduler` prints (without it, that row is left out), a regular
# expression that selects rows, and the number of runs. With three runs of every row, it takes about an hour.
# It fails if a drain through Drydock or the bridge loses a request or does not finish.
source tests/nodes/web.sh

only=${2:-.} runs=${3:-3}
# By row, in milliseconds: until the command ended, and until all replacements were ready.
declare -A command_time ready_time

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

# Prints the time in microseconds, the name and the readiness of a pod of the application whenever one changes.
watch_pods() {
  local line
  exec kubectl get pods -l app=web --watch \
    -o 'jsonpath={.metadata.name} {.status.conditions[?(@.type=="Ready")].status}{"\n"}' \
    > >(while read -r line; do echo "${EPOCHREALTIME/./} $line"; done >"$CLUSTER/pods.log")
}

# replaced_at OLD-PODS REPLICAS: when that many other pods had become ready. Nothing if they never did.
replaced_at() {
  awk -v old=" $1 " -v replicas="$2" \
    '$3 == "True" && !index(old, " " $2 " ") && !seen[$2]++ && ++ready == replicas { print $1 }' "$CLUSTER/pods.log"
}

# run_once REPLICAS NODES COMMAND...: appends to the file `runs` the failed and all requests, whether the command finished, and
# the milliseconds until it ended and until the replacements were ready.
run_once() {
  local old start ended replaced watcher load finished=1
  only_on "$2" start_web web "$1"
  old=$(kubectl get pods -l app=web -o 'jsonpath={.items[*].metadata.name}')
  : >"$CLUSTER/pods.log"
  watch_pods &
  watcher=$!
  eventually 30 test -s "$CLUSTER/pods.log"
  touch "$CLUSTER/load.on"
  client "$(url_of web)" >"$CLUSTER/load.log" &
  load=$!
  start=${EPOCHREALTIME/./}
  "${@:3}" || finished=0
  ended=${EPOCHREALTIME/./}
  eventually 120 is_settled web
  rm "$CLUSTER/load.on"
  wait "$load"
  kill "$watcher"
  replaced=$(replaced_at "$old" "$1")
  echo "$(grep -c failed "$CLUSTER/load.log") $(wc -l <"$CLUSTER/load.log") $finished" \
    "$(((ended - start) / 1000)) $(((${replaced:-$ended} - start) / 1000))" >>"$CLUSTER/runs"
  [ -z "${is_installed:-}" ] || kubectl delete nodemaintenances --all
  kubectl delete deployments,services,pods -l app=web
  kubectl uncordon n1 n2
}

sum_of() { awk -v column="$1" '{ sum += $column } END { print sum }' "$CLUSTER/runs"; }
median_of() { cut -d ' ' -f "$1" "$CLUSTER/runs" | sort -n | sed -n "$((runs / 2 + 1))p"; }

# measure ROW REPLICAS NODES COMMAND...
measure() {
  local run outcome=""
  [[ $1 =~ $only ]] || return 0
  : >"$CLUSTER/runs"
  for ((run = 1; run <= runs; run++)); do
    step "$1, run $run"
    run_once "${@:2}"
  done
  command_time[$1]=$(median_of 4) ready_time[$1]=$(median_of 5)
  [ "$(sum_of 3)" = "$runs" ] || outcome=", did not finish"
  printf '%-72s %3d of %4d failed, %5.1f s, replaced after %5.1f s%s\n' "$1" "$(sum_of 1)" "$(sum_of 2)" \
    "${command_time[$1]}e-3" "${ready_time[$1]}e-3" "$outcome" | tee -a "$CLUSTER/report"
}

# with_pdb FLAG VALUE COMMAND...
with_pdb() {
  kubectl create pdb web --selector app=web "$1" "$2"
  "${@:3}"
  kubectl delete pdb web
}

# compare TIMES ROW BASELINE GOAL: the ratio of two rows, if both were measured. TIMES names one of the two arrays.
compare() {
  local -n times=$1
  [ -n "${times[$2]:-}" ] && [ -n "${times[$3]:-}" ] || return 0
  printf '%s of "%s" / "%s": %.3f (goal: %s)\n' "${1/_/ }" "$2" "$3" "$((1000 * ${times[$2]} / ${times[$3]}))e-3" "$4"
}

# As a drain does, this ends when the old pods are gone.
restart() {
  local old
  mapfile -t old < <(kubectl get pods -l app=web -o name)
  kubectl rollout restart deployment/web && kubectl wait --for=delete --timeout=4m "${old[@]}"
}

# The limit for a drain that keeps to maxSurge.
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

# drains NAME COMMAND: the rows of the README's table.
drains() {
  measure "one replica: $1" 1 n1 "$2" n1
  measure "four replicas: $1" 4 n1,n2 "$2" n1 n2
  with_pdb --max-unavailable 1 measure "four replicas, PDB maxUnavailable 1: $1" 4 n1,n2 "$2" n1 n2
  PRE_STOP_SECONDS=0 measure "four replicas without preStop: $1" 4 n1,n2 "$2" n1 n2
}

# Only the application runs on the nodes that are drained.
kubectl_drain n1 n2
kubectl uncordon n1 n2
kubectl label nodes n3 n4 pool=system
measure "one replica: rolling restart" 1 n1 restart
measure "four replicas: rolling restart" 4 n1,n2 restart_at_full_capacity
PRE_STOP_SECONDS=0 measure "four replicas without preStop: rolling restart" 4 n1,n2 restart_at_full_capacity
drains "kubectl drain" kubectl_drain
PRE_STOP_SECONDS=0 with_pdb --max-unavailable 1 \
  measure "four replicas without preStop, PDB maxUnavailable 1: kubectl drain" 4 n1,n2 kubectl_drain n1 n2
with_pdb --min-available 1 measure "one replica, PDB minAvailable 1: kubectl drain" 1 n1 kubectl_drain n1 --timeout 30s

only_on n3,n4 install_as_in_readme --set nodeSelector.pool=system
bridge_is_called
is_installed=1
drains Drydock drain
with_pdb --min-available 1 measure "one replica, PDB minAvailable 1: Drydock" 1 n1 drain n1
MAX_SURGE=100% with_pdb --max-unavailable 1 measure "four replicas, PDB, max-surge 100%: Drydock" 4 n1,n2 drain n1 n2
drains "kubectl drain through the bridge" kubectl_drain
with_pdb --min-available 1 measure "one replica, PDB minAvailable 1: kubectl drain through the bridge" 1 n1 kubectl_drain n1
MAX_SURGE=100% with_pdb --max-unavailable 1 \
  measure "four replicas, PDB, max-surge 100%: kubectl drain through the bridge" 4 n1,n2 kubectl_drain n1 n2
if [ -n "${1:-}" ]; then
  # The descheduler does not cordon, so the default mode lets its evictions pass.
  only_on n3,n4 upgrade_drydock --set bridge.mode=all
  bridge_is_called
  measure "one replica: the descheduler through the bridge" 1 n1 deschedule "$1"
fi

step Result
cat "$CLUSTER/report"
for workload in "four replicas" "four replicas without preStop"; do
  for drainer in Drydock "kubectl drain through the bridge"; do
    compare ready_time "$workload: $drainer" "$workload: rolling restart" "at most 1.05"
    compare ready_time "$workload: $drainer" "$workload, PDB maxUnavailable 1: kubectl drain" "below 1"
  done
done
compare command_time "four replicas, PDB, max-surge 100%: Drydock" "four replicas, PDB maxUnavailable 1: kubectl drain" "at most 0.5"

step "Drydock and the bridge finish without a failed request"
grep -E 'Drydock|bridge' "$CLUSTER/report" >"$CLUSTER/drydock-rows"
fails grep -vE ' 0 of +[1-9][0-9]* failed, .* s$' "$CLUSTER/drydock-rows"
