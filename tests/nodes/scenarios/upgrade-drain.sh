# shellcheck shell=bash
# Helm upgrades the last release in the middle of a kubectl drain that waits for a surge, and rolls back after a failed upgrade.
# The argument is from tests/releases/build.sh.
source tests/nodes/web.sh
source tests/nodes/outages.sh
# On a busy machine kube-proxy can take seconds to remove an endpoint.
export PRE_STOP_SECONDS=6

release=$1
load_release "$release"
surged_apps() { kubectl get pods -l evictionrequest.coordination.k8s.io/surged -o 'jsonpath={.items[*].metadata.labels.app}'; }

# protected_during COMMAND...: probes the bridge until it answers after the command, and fails if a probe has passed it by.
protected_during() {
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
  prints "" cat "$CLUSTER/bypassed"
}

step "The last release surges a pod for kubectl drain; a readiness gate keeps the replacement unready"
hosts proxy
CHART=$release/deploy/chart only_on n2 install_drydock --set image.tag=released
HAS_GATE=1 only_on n1 start_web web 1
bridge_is_called
start_load request "$(url_of web)"
pod=$(kubectl get pods -l app=web -o 'jsonpath={.items[0].metadata.name}')
kubectl_drain n1 --timeout 10m &>"$CLUSTER/drain.log" &
drainer=$!
eventually 60 prints web surged_apps

step "The upgrade keeps the surge and the secret paths, and Argo CD and Flux would see no drift"
paths=$(secret_paths)
protected_during upgrade_drydock --set image.tag=
eventually 120 runs_no_released_image
prints "$paths" secret_paths
helm get manifest drydock -n drydock-system | kubectl diff --server-side --field-manager=helm -f - >"$CLUSTER/drift" || true
fails grep -E '^[-+] +(path|caBundle):' "$CLUSTER/drift"
prints web surged_apps
is_running "$pod"

step "The drain ends"
open_gates web
wait $drainer
is_empty n1
eventually 60 is_settled web
were_replaced web 1
no_request_failed
kubectl uncordon n1
nodes_are_in_service
show kubectl drydock report
show kubectl drydock doctor

step "An upgrade breaks the server, and Helm does not take the stand-in for it"
fails upgrade_drydock --set 'apiserver.extraArgs={--no-such-flag}' --timeout 40s
eventually 60 stand_in_answers
namespace_can_be_deleted

step "A rollback to the last release brings the API back"
show helm rollback drydock 1 -n drydock-system --wait
eventually 120 is_available
is_served_by drydock-apiserver
bridge_is_called
prints "$paths" secret_paths
