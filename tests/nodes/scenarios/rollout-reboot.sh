# shellcheck shell=bash
# One command reboots every node, Drydock's own too, and no request fails.
source tests/nodes/reboots.sh

step "Install Drydock with the node agent, and send requests to two Deployments"
start_servers &
servers=$!
install_with_agent
wait $servers
start_clients
declare -A boots
for node in n1 n2 n3; do boots[$node]=$(boot_of $node); done
own=$(server_node)

step "Reboot all nodes; Drydock's server and its volume are on $own"
rollout start -l kubernetes.io/os --reboot --name kernel --wait --timeout 14m
for node in n1 n2 n3; do
  has_rebooted $node "${boots[$node]}"
  prints 1 reboots_of $node
done
grep reboot.target "$CLUSTER"/n?-systemd.log | sort -t : -k 2 | tail -n 1 | grep "/$own-systemd"
prints 3 kubectl get noderollout kernel -o 'jsonpath={.status.counts.done}'
# The controllers tolerate a cordon, but none was on a node during its reboot.
prints "0 0" system get pods -l app.kubernetes.io/name=drydock-controller --field-selector status.phase=Running \
  -o 'jsonpath={.items[*].status.containerStatuses[0].restartCount}'
nodes_are_in_service
no_client_failed

step "Nothing is left"
show kubectl delete noderollout kernel --timeout 2m
no_rollout_is_left
