# shellcheck shell=bash
# The server cannot leave its node.
source tests/nodes/steps.sh

install_drydock
node=$(server_node) uid=$(server_uid)

step "The server stays, and is named"
start_pod web "$node"
mentions 'OwnPod' drain "$node"
is_empty "$node"
prints "$uid" server_uid

step "Drydock's cordon does not keep a new server off the node, even when the controllers restart too"
system delete pods --all
eventually 180 is_available
is_cordoned "$node"
complete_drain "drain-$node"

step "A power cut of the server's node in mid-drain"
other=$(other_node "$node")
drain "$other"
start_blocked_drain "$node"
boot=$(kubectl get node "$node" -o 'jsonpath={.status.nodeInfo.bootID}')
hosts off "$node"
fails is_available
show kubectl drydock release "$other" --force
start_pod released "$other"
hosts on "$node"
eventually 240 is_available
eventually 60 fails prints "$boot" kubectl get node "$node" -o 'jsonpath={.status.nodeInfo.bootID}'
eventually 60 is_running database
finish_blocked_drain "$node"

step "The node that was released by force is not drained again"
is_running released
complete_drain "drain-$other"
namespace_can_be_deleted
