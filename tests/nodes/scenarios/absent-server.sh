# shellcheck shell=bash
# The server has a local volume, as on k3s, so it is unavailable for as long as its node is.
source tests/nodes/web.sh
export PRE_STOP_SECONDS=6

ready_controller_nodes() {
  system get pods -l app.kubernetes.io/name=drydock-controller -o json \
    | jq -r '.items[] | select(.status.containerStatuses[0].ready) | .spec.nodeName'
}

# The leader exits after two minutes without the server, and cannot become ready again.
drain_server_for_three_minutes() {
  kubectl_drain n1 2>&1 | stamp
  sleep 180
  fails is_available
  next=$(ready_controller_nodes)
  [[ $next == n[23] ]]
}

step "The server on n1, and a single replica on each other node"
hosts proxy
only_on n1 install_as_in_readme
prints n1 server_node
for node in n2 n3; do only_on $node start_web "web-$node" 1; done
bridge_is_called
start_load request --fail-early "$(url_of web-n2)" "$(url_of web-n3)"

step "Right after the uncordon, a drain of the only ready controller's node is protected"
drain_server_for_three_minutes
kubectl uncordon n1
kubectl_drain "$next" 2>&1 | stamp
no_request_failed
were_replaced "web-$next" 1
kubectl uncordon "$next"
system rollout status deployment/drydock-controller --timeout=3m

step "If the server never returns, that drain still ends"
drain_server_for_three_minutes
kubectl_drain "$next" --timeout 2m 2>&1 | stamp
is_empty "$next" --all-namespaces
