# shellcheck shell=bash
# A benchmark on four nodes: what a drain does to a CI job and to PostgreSQL, by kubectl drain, with a preStop hook, and by Drydock.
# Its arguments are the directory that examples/postgresql/image.sh prints, and a regular expression that selects rows.
# It fails if Drydock restarts the job, or a write fails or is lost in one of its rows.
source tests/nodes/examples.sh
only=${2:-.}

# is_selected ROW...
is_selected() { printf '%s\n' "$@" | grep -qE "$only"; }

# timed COMMAND...: sets $seconds.
timed() {
  local start=$SECONDS
  "$@"
  seconds=$((SECONDS - start))
}

# record ROW RESULT
record() {
  printf '%-44s drained in %3d s, %s\n' "$1" "$seconds" "$2" | tee -a "$CLUSTER/report"
}

return_nodes() {
  kubectl delete nodemaintenances --all
  kubectl uncordon n1 n2 n3
}

# measure_build ROW DRAIN-COMMAND [JQ-FILTER]
measure_build() {
  is_selected "$1" || return 0
  step "$1"
  start_build "${3:-.}"
  timed "$2" "$(node_of app=build)"
  record "$1" "the job was started $(starts_of_build) time(s)"
  kubectl delete job build --cascade=foreground
  return_nodes
}

# measure_writes ROW DRAIN-COMMAND SELECTOR: drains the nodes of these members, and writes until the database has settled.
measure_writes() {
  is_selected "$1" || return 0
  step "$1"
  local nodes
  read -ra nodes <<<"$(node_of "$3")"
  start_writer
  timed "$2" "${nodes[@]}"
  return_nodes
  eventually 240 postgresql_is_settled
  stop_writer
  record "$1" "$(cat "$CLUSTER/writes")"
  head -n 4 "$CLUSTER/writer.log"
}

# measure_database MODE DRAIN-COMMAND
measure_database() {
  measure_writes "leader's node: $1" "$2" app=postgres,role=master
  measure_writes "both members' nodes: $1" "$2" app=postgres
}

needs_database() { is_selected "leader's node: $1" "both members' nodes: $1"; }

# Drydock, DNS and PgBouncer run on n4, which is never drained. The members' volumes can move.
start_database() {
  hosts load "$patroni/patroni.tar"
  hosts proxy
  kubectl annotate storageclass local storageclass.kubernetes.io/is-default-class-
  kubectl annotate storageclass movable storageclass.kubernetes.io/is-default-class=true
  start_postgresql
  kubectl patch deployment pgbouncer -p '{"spec": {"template": {"spec": {"nodeName": "n4"}}}}'
  kubectl delete replicasets -l app=pgbouncer
  eventually 300 postgresql_is_settled
}

kubectl_drain n1 n2 n3
kubectl label node n4 pool=system
# The rows with kubectl drain show what happens without Drydock.
install_drydock --set nodeSelector.pool=system,bridge.mode=off
kubectl cordon n4
kubectl uncordon n1 n2 n3

measure_build "CI job: kubectl drain" kubectl_drain
# The hook waits until the container ends. Without that policy, Kubernetes starts a second pod as soon as the first terminates.
measure_build "CI job: preStop" kubectl_drain '.spec.podReplacementPolicy = "Failed" | .spec.template.spec |=
  (.terminationGracePeriodSeconds = 3600 | .containers[0].lifecycle.preStop.exec.command = ["busybox", "sleep", "3600"])'
measure_build "CI job: Drydock, the plugin's defaults" drain
if is_selected "CI job: Drydock's hook"; then
  kubectl apply -f examples/ci-job/hook.yaml
  measure_build "CI job: Drydock's hook" drain
fi

if needs_database "kubectl drain" || needs_database "Drydock's hook" || needs_database preStop; then start_database; fi
measure_database "kubectl drain" kubectl_drain
if needs_database "Drydock's hook"; then
  kubectl apply -f examples/postgresql/hook.yaml
  measure_database "Drydock's hook" drain
  kubectl delete -f examples/postgresql/hook.yaml
fi
if needs_database preStop; then
  kubectl patch statefulset postgres --patch-file examples/postgresql/prestop.yaml
  kubectl rollout status statefulset postgres --timeout=5m
  eventually 240 postgresql_is_settled
  measure_database preStop kubectl_drain
fi

step Result
[ -s "$CLUSTER/report" ] || { echo "no row matches $only" >&2; exit 2; }
cat "$CLUSTER/report"
prints "" awk '/Drydock/ && !/ started 1 time| 0 of [1-9][0-9]+ failed, 0 lost/' "$CLUSTER/report"
