# shellcheck shell=bash
# Helm upgrades 0.11.0, which surges every Deployment, in the middle of a kubectl drain that waits for two surges. Only one Deployment opts in.
# The argument is from tests/releases/build.sh.
source tests/nodes/web.sh
source tests/nodes/outages.sh
# On a busy machine kube-proxy can take seconds to remove an endpoint.
export PRE_STOP_SECONDS=6

release=$1
load_release "$release"
surged_apps() { kubectl get pods -l evictionrequest.coordination.k8s.io/surged -o 'jsonpath={.items[*].metadata.labels.app}'; }

# unprotected_during COMMAND...: probes the bridge until it answers again after the command. Sets how many probes have passed it by,
# and prints the time from the first of them to the last.
unprotected_during() {
  touch "$CLUSTER/probe.on"
  while [ -e "$CLUSTER/probe.on" ]; do
    bridge_answers &>/dev/null || echo "$SECONDS"
    sleep 0.2
  done >"$CLUSTER/bypassed" &
  local prober=$!
  "$@"
  bridge_is_called
  rm "$CLUSTER/probe.on"
  wait $prober
  bypassed=$(wc -l <"$CLUSTER/bypassed")
  awk 'NR == 1 { first = $1 } END { print NR " evictions were unprotected, within " (NR ? $1 - first + 1 : 0) " s" }' "$CLUSTER/bypassed"
}

start_both() {
  OPT_IN=no HAS_GATE=1 start_web opted 1 &
  OPT_IN=no HAS_GATE=1 start_web plain 1
  wait $!
}

step "0.11.0, installed as its README says, surges both; a readiness gate keeps the replacements unready"
hosts proxy
CHART=$release/deploy/chart only_on n2 install_drydock -f "$release/deploy/chart/recommended.yaml" --set image.tag=released
only_on n1 start_both
bridge_is_called
start_load request "$(url_of opted)"
pod=$(kubectl get pods -l app=opted -o 'jsonpath={.items[0].metadata.name}')
# The manual says to stop kubectl for this upgrade.
fails kubectl_drain n1 --timeout 10s
eventually 60 prints "opted plain" surged_apps

step "Opt in, and upgrade; the old chart's defaults are rejected"
opt_in opted
mentions 'pass --reset-then-reuse-values instead' fails helm upgrade drydock deploy/chart -n drydock-system --reuse-values
unprotected_during upgrade_drydock --set image.tag=
eventually 120 runs_no_released_image
kubectl_drain n1 --timeout 10m &>"$CLUSTER/drain.log" &
drainer=$!

step "A further upgrade keeps the secret paths, and Argo CD and Flux would see no drift"
paths=$(secret_paths)
unprotected_during upgrade_drydock --set 'controller.extraArgs={--log-level=info}'
[ "$bypassed" -eq 0 ]
prints "$paths" secret_paths
helm get manifest drydock -n drydock-system | kubectl diff --server-side --field-manager=helm -f - >"$CLUSTER/drift" || true
fails grep -E '^[-+] +(path|caBundle):' "$CLUSTER/drift"

step "One surge goes on; the other is undone, and its pod waits to leave last"
eventually 120 prints opted surged_apps
eventually 60 is_settled plain
eventually 60 grep '"plain-.*last replica' "$CLUSTER/drain.log"
is_running "$pod"

step "The drain ends"
open_gates opted
wait $drainer
is_empty n1
for app in opted plain; do eventually 60 is_settled $app; done
open_gates plain
were_replaced opted 1
no_request_failed
kubectl uncordon n1
nodes_are_in_service
show kubectl drydock report
show kubectl drydock doctor

step "An upgrade breaks the server, and Helm does not take the stand-in for it"
fails upgrade_drydock --set 'apiserver.extraArgs={--no-such-flag}' --timeout 40s
eventually 60 stand_in_answers
namespace_can_be_deleted

step "A rollback to 0.11.0 brings the API back"
unprotected_during show helm rollback drydock 1 -n drydock-system --wait --force-conflicts
eventually 120 is_available
is_served_by drydock-apiserver
