# shellcheck shell=bash
# A managed upgrade through the bridge: it takes every node, Drydock's among them, and waits for nothing but the drain and the boot.
source tests/nodes/web.sh
# On a busy machine kube-proxy can take seconds to remove an endpoint.
export PRE_STOP_SECONDS=6

# upgrade_node NODE LIMIT
upgrade_node() {
  step "Upgrade $1 within $2"
  # The logs of a pod go with it.
  system logs -l app.kubernetes.io/part-of=drydock --follow --prefix --tail=0 --ignore-errors --max-log-requests=20 &>>"$CLUSTER/drydock.log" &
  kubectl_drain "$1" --timeout "$2" 2>&1 | stamp
  kubectl get --raw /metrics | grep ^apiserver_admission_webhook_fail_open_count || echo "No webhook has failed open."
  is_empty "$1" --all-namespaces
  power_cycle "$1"
}

start_single_replicas() {
  start_web single 1 &
  start_web guarded 1
  wait $!
  kubectl create pdb guarded --selector app=guarded --min-available 1
}

start_four_replicas() {
  # The default grace period of 30 s leaves a surge no time at all.
  start_web patient 4 &
  GRACE_SECONDS=7 start_web brisk 4
  wait $!
}

install_with_workloads() {
  start_single_replicas &
  install_as_in_readme -f deploy/chart/drainers/talos.yaml --set storage.className=movable
  wait $!
}

step "Drydock's server and two single replicas, one under a PDB, on the first node"
hosts proxy
kubectl get pods -A -o wide --watch | stamp >"$CLUSTER/pods.log" &
only_on n1 install_with_workloads
prints n1 server_node
bridge_is_called
start_load request --fail-early "$(url_of single)" "$(url_of guarded)"

for node in n1 n2 n3; do upgrade_node $node 5m; done
eventually 120 is_available
no_request_failed
were_replaced single 2
were_replaced guarded 2

step "Twice four replicas on a node with a limit of 40 s, which surges in turn would exceed"
kubectl delete deployments single guarded
node=$(other_node "$(server_node)")
upgrade_drydock --set bridge.deadline=40s &
helm=$!
only_on "$node" start_four_replicas
wait $helm
bridge_is_called
start_load request "$(url_of brisk)"
upgrade_node "$node" 40s
no_request_failed
were_replaced brisk 4
for app in patient brisk; do eventually 60 is_settled $app; done
nodes_are_in_service
