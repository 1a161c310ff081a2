# shellcheck shell=bash
# The server can run on every node.
source tests/nodes/steps.sh

install_drydock --set storage.className=movable
node=$(server_node)

step "The server moves, and the drain ends"
start_pod web "$node"
drain "$node"
is_empty "$node" --all-namespaces
eventually 60 is_available
complete_drain "drain-$node"

step "With all nodes selected it has nowhere to go, and stays"
uid=$(server_uid)
start_pod web n1
mentions OwnPod drain -l kubernetes.io/hostname --name all
is_empty n1
prints "$uid" server_uid
namespace_can_be_deleted
complete_drain all
nodes_are_in_service
