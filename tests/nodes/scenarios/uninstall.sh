# shellcheck shell=bash
# `helm uninstall` in mid-drain.
source tests/nodes/steps.sh

install_as_in_readme
show kubectl drydock doctor
node=$(server_node)
drain "$(other_node "$node")"
mentions nodemaintenance.coordination.k8s.io/drain kubectl get nodes -o 'jsonpath={..taints}'
start_blocked_drain "$node"

step "It refuses, says why, and changes nothing"
mentions "drain-$node" fails uninstall_drydock
is_available >/dev/null
is_cordoned "$node"

step "When asked to, it returns the nodes"
show helm rollback drydock 1 -n drydock-system
upgrade_drydock --set uninstall.returnNodes=true
uninstall_drydock
nothing_is_left
prints "" system get secrets -o name

step "A new installation on the same volume does not resume the drain"
kubectl delete pdb database
install_drydock
start_pod witness "$node"
kubectl drydock evict witness --wait --timeout 2m
is_running database
nodes_are_in_service
