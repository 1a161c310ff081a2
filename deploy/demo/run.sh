#!/usr/bin/env bash
# Starts the server in standalone mode and the controller on loopback, with two nodes and a small application.
#
#   run.sh run [BIN]    leaves them running and prints commands to try; Ctrl-C stops everything
#   run.sh demo [BIN]   drains one node with kubectl and the other with Drydock, and fails unless it observes what it announces
#
# BIN is the directory of the programs: bin/ by default.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
mode=${1:-run}
[[ $mode == run || $mode == demo ]] || { echo "usage: run.sh run|demo [BIN]" >&2; exit 2; }
bin=$(cd "${2:-$here/../../bin}" && pwd)
kubectl_path=$("$here/kubectl.sh")
state=$(mktemp -d "${TMPDIR:-/tmp}/drydock-XXXXXX")
children=()

finish() {
  trap - EXIT INT TERM
  for child in "${children[@]}"; do kill "$child" 2>/dev/null || true; done
  for child in "${children[@]}"; do wait "$child" 2>/dev/null || true; done
  if [ "${failed:-0}" = 1 ]; then
    echo "the logs are in $state" >&2
  else
    rm -rf "$state"
  fi
}
trap finish EXIT
trap 'exit 130' INT TERM

fail() {
  failed=1
  echo "FAILED: $*" >&2
  for log in "$state"/*.log; do echo "--- last lines of $(basename "$log")" >&2; tail -n 15 "$log" >&2; done
  exit 1
}
# The plugin is found on PATH, and its commands get the kubeconfig from the environment.
export PATH="$bin:$PATH" KUBECONFIG="$state/kubeconfig" KUBECACHEDIR="$state/cache"
kubectl() { "$kubectl_path" "$@"; }
# eventually SECONDS FAILURE COMMAND…: repeats the command until it succeeds.
eventually() {
  local deadline=$((SECONDS + $1)) what=$2
  shift 2
  until "$@" >/dev/null 2>&1; do
    [ "$SECONDS" -lt "$deadline" ] || fail "$what"
    for child in "${children[@]}"; do kill -0 "$child" 2>/dev/null || fail "a process ended while waiting: $what"; done
    sleep 0.2
  done
}

"$bin/drydock-apiserver" standalone --data-dir "$state/data" --bind-address 127.0.0.1 --secure-port 0 \
  --write-kubeconfig "$state/kubeconfig" >"$state/apiserver.log" 2>&1 &
children+=($!)
eventually 30 "the server did not become ready" test -s "$state/kubeconfig"
eventually 30 "the server did not become ready" kubectl get --raw /readyz
# The surge flags are the defaults of the chart.
"$bin/drydock-controller" --kubeconfig "$state/kubeconfig" --leader-elect --leader-elect-resource-namespace default \
  --surge=annotated --surge-unready-delay=2s --bind-address 127.0.0.1 --secure-port 0 >"$state/controller.log" 2>&1 &
children+=($!)
kubectl apply -f "$here/nodes.yaml" >/dev/null || fail "the nodes could not be applied"
# The database starts first, so that it gets node-a, and web gets node-b, which is still empty.
kubectl apply -f "$here/application.yaml" -l app=database >/dev/null || fail "the database could not be applied"
database_is_on_node_a() { [ -n "$(kubectl get pods -l app=database --field-selector spec.nodeName=node-a -o name)" ]; }
eventually 30 "the database did not get node-a" database_is_on_node_a
kubectl apply -f "$here/application.yaml" >/dev/null || fail "the application could not be applied"
kubectl wait --for=condition=Available deployment/web --timeout=30s >/dev/null || fail "web did not start"
leads() { [ -n "$(kubectl get lease drydock-controller -o 'jsonpath={.spec.holderIdentity}')" ]; }
eventually 30 "the controller did not start" leads

opt_in="kubectl annotate deployment/web -n default evictionrequest.coordination.k8s.io/surge=true"

if [ "$mode" = run ]; then
  # From here on, Ctrl-C is the normal way to end.
  trap 'exit 0' INT TERM
  cat <<TEXT

Drydock runs without a cluster: nodes and pods are simulated. All files are in $state.
On node-b runs web, a Deployment with one replica. On node-a runs database, whose eviction a hook delays until it has
a backup, and whose PodDisruptionBudget (PDB) needs one ready replica. In two more terminals, in $(cd "$here/../.." && pwd):

  export KUBECONFIG=$state/kubeconfig PATH="$bin:$(dirname "$kubectl_path"):\$PATH"

Keep this running in one of them:
  kubectl get pods -o wide --watch

In the other, drain without Drydock. web is down until its new pod is ready:
  kubectl drain node-b
  kubectl uncordon node-b

See which workloads would stay up with Drydock, and opt web in with the command that check prints:
  kubectl drydock check
  $opt_in

Drain with Drydock. The old pod of web stays until the new one is ready:
  kubectl drydock drain node-a --wait=false

Ask why the database is still there, and end the hook's wait:
  kubectl drydock explain deploy/database
  kubectl label pod -l app=database backup=done --overwrite

Now the PDB blocks. Add a second replica, wait until the node is empty, and return it to service:
  kubectl scale deploy/database --replicas=2
  kubectl drydock drain node-a
  kubectl drydock complete node-a --wait

See what both drains did:
  kubectl drydock report

At any time, this prints the URL of a live web page:
  kubectl drydock ui

Ctrl-C stops everything.
TEXT
  wait -n "${children[@]}" || true
  fail "a process ended unexpectedly"
fi

# Turns the events of a watch into a line for each change: milliseconds, the number of ready pods, the pod, and what happened.
observe() {
  local -A known=()
  local event pod node ready deleted change serving other
  while IFS='|' read -r event pod node ready deleted; do
    if [ "$event" = DELETED ] || [ -n "$deleted" ]; then
      change="is evicted from $node"
    elif [ "$ready" = True ]; then
      change="is ready on $node"
    elif [ -n "$node" ]; then
      change="is starting on $node"
    else
      continue
    fi
    [ "${known[$pod]:-}" != "$change" ] || continue
    known[$pod]=$change
    serving=0
    for other in "${known[@]}"; do [[ $other != "is ready"* ]] || serving=$((serving + 1)); done
    echo "$((${EPOCHREALTIME//[!0-9]/} / 1000)) $serving $pod $change"
  done
}
seconds() { echo "$(($1 / 1000)).$(($1 % 1000 / 100)) s"; }
# has_moved FROM TO: whether the watch has seen both ends of a move since the last report.
has_moved() {
  local changes
  changes=$(tail -n "+$((reported + 1))" "$state/web.log")
  [[ $changes == *"is evicted from $1"* && $changes == *"is ready on $2"* ]]
}
# report FROM TO: waits until web has moved, and prints what the watch saw. Sets fewest, the lowest number of ready pods, and outage.
report() {
  local time serving pod change first='' before=0 was_serving=1 down=0 mark
  eventually 30 "web did not move from $1 to $2" has_moved "$@"
  fewest=1
  printf '\n    %-7s %-46s %s\n' TIME "SEEN BY A WATCH OF WEB'S PODS" "READY PODS"
  while read -r time serving pod change; do
    first=${first:-$time} mark='' reported=$((reported + 1))
    [ "$was_serving" -gt 0 ] || down=$((down + time - before))
    [ "$serving" -gt 0 ] || fewest=0 mark='  <- web is down'
    printf '    %-7s %-46s %s\n' "$(seconds $((time - first)))" "$pod $change" "$serving$mark"
    before=$time was_serving=$serving
  done < <(tail -n "+$((reported + 1))" "$state/web.log")
  outage=$(seconds "$down")
}
bold() { if [[ -t 1 && -z ${NO_COLOR:-} ]]; then printf '\033[1m%s\033[0m\n' "$*"; else echo "$*"; fi; }
heading() { echo; bold "$*"; }
# Runs a command, and prints it with its output. To fit two screens, it leaves out alternative advice, hints and heartbeats.
# A patch is too long for one line, so it is continued with a backslash and can still be pasted. The indentation also makes two sentences too long.
show() {
  echo "  \$ kubectl $*"
  kubectl "$@" 2>&1 |
    sed -e '/^ *Or[ ,]/,$d' -e '/^Recorded until/d' -e '/^To see how workloads/,/ report /d' -e '/^To return the nodes/,$d' -e '/: stage Drain$/d' -e '/^$/d' |
    sed -e '/is draining already$/d' -e '/^ *heartbeat /d' -e '/^A workload that opts in/d' -e '/^Slowest to evict/d' |
    sed -e '/^ *Drydock does not start a replacement/,/opt in to surges/d' -e '/^ *The active step has onFailure/,$d' |
    sed -e 's/^/    /' -e 's/^\( *\)\(Since [^.]*\.\) /\1\2\n\1/' -e 's/^\( *\)\(kubectl patch .*\) -p /\1\2 \\\n\1  -p /' |
    sed -e '/ Nothing recreates the$/{N;s/ \(Nothing recreates the\)\(\n *\)/\2\1 /}' | fold -s -w 120 || fail "kubectl $*"
}
# The same for a command whose output says nothing new.
show_quietly() {
  echo "  \$ kubectl $*"
  kubectl "$@" >>"$state/kubectl.log" 2>&1 || fail "kubectl $*"
}
explains() { [[ $(kubectl drydock explain deploy/database | tr -s '[:space:]' ' ') =~ $1 ]]; }
database_has_moved() { [ "$(kubectl get pods -l app=database -o 'jsonpath={.items[*].spec.nodeName}')" = "node-b node-b" ]; }
is_cordoned() { [ "$(kubectl get node node-a -o 'jsonpath={.spec.unschedulable}')" = true ]; }

fields='{.type}|{.object.metadata.name}|{.object.spec.nodeName}|{.object.status.conditions[?(@.type=="Ready")].status}'
"$kubectl_path" get pods -l app=web --watch --output-watch-events \
  -o "jsonpath=$fields|"'{.object.metadata.deletionTimestamp}{"\n"}' > >(observe >"$state/web.log") &
children+=($!)
eventually 30 "the watch does not see web on node-b" grep -q 'is ready on node-b' "$state/web.log"
reported=1

echo "Drydock's real server and controller, on two simulated nodes. web is a Deployment with one replica, slow to start."
show get pods -o wide

heading "1. Without Drydock: kubectl drain evicts the pod, and only then does its replacement start."
show_quietly drain node-b --timeout 30s
report node-b node-a
[ "$fewest" = 0 ] || fail "web stayed up in a plain drain"
plain_outage=$outage
echo
show_quietly uncordon node-b

heading "2. check finds that web would stay up if it opted in, and ends with the command for that."
proposes() { [ "$(kubectl drydock check --fail-on never | tail -n 1)" = "  $opt_in" ]; }
eventually 30 "check does not propose the opt-in of web" proposes
read -ra words <<<"$opt_in"
echo "  \$ kubectl drydock check"
show_quietly "${words[@]:1}"

heading "3. With Drydock: the replacement starts first, and the pod is evicted when that is ready."
show_quietly drydock drain node-a --reason replace-disk --wait=false
report node-a node-b
[ "$fewest" -gt 0 ] || fail "web was down for $outage in Drydock's drain"

heading "4. A hook delays the eviction of the database until its backup is done, which a label of the pod shows."
eventually 30 "the hook does not wait for the backup" explains 'Waiting for .*labels.backup'
show drydock explain deploy/database
show_quietly label pod -l app=database backup=done --overwrite

heading "5. Now its PodDisruptionBudget (PDB) protects the only replica, and Drydock says so. A second replica ends the wait."
eventually 30 "the explanation does not name the PDB" explains 'Blocked: Budget'
database_is_on_node_a || fail "the database was evicted in spite of its PDB"
is_cordoned || fail "node-a is not cordoned"
show drydock explain deploy/database
show_quietly scale deploy/database --replicas=2

heading "6. The database moves, the drain finishes, and the node returns to service."
eventually 30 "the database did not move" database_has_moved
# The status lags behind the pods, and drain would print its stale blocker.
kubectl wait nodemaintenance/drain-node-a --for=condition=Drained --timeout=30s >/dev/null || fail "the drain did not finish"
show drydock drain node-a --timeout 30s
show_quietly drydock complete drain-node-a --wait --timeout 30s
! is_cordoned || fail "node-a is still cordoned"
[ "$(wc -l <"$state/web.log")" = "$reported" ] || fail "web was disturbed after its move"

heading "7. The report tells afterwards what each drain did, whoever ran it."
is_recorded() { [[ $(kubectl drydock report) == *"3 pods of 2 workloads removed"* ]]; }
eventually 30 "the report lacks a pod" is_recorded
show drydock report

heading "web was down for $plain_outage with kubectl drain, and for $outage with Drydock. To try it yourself: make run"
