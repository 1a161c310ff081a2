# shellcheck shell=bash
# A scheduled backup from the middle of a drain is restored after the node has returned to service.
# Then the data volume is lost, and the newest backup is restored to an empty one.
source tests/nodes/steps.sh

backups() { system exec drydock-apiserver-0 -- drydock-apiserver storage list-backups --from=/var/backups/drydock/store; }
newest_backup() { backups | jq 'last.number'; }
has_backup() { [ "$(newest_backup)" -ge "$1" ]; }

install_drydock --set backup.enabled=true,backup.interval=3s,backup.keep=200,backup.storageClass=movable
node=$(other_node "$(server_node)")
start_blocked_drain "$node"
# The next one may have begun already.
backup=$(($(newest_backup) + 2))
eventually 60 has_backup $backup
show kubectl delete nm "drain-$node" --timeout=2m
nodes_are_in_service
eventually 60 prints "" kubectl get er -o 'jsonpath={.items[*].spec.requesters}'
# Until the request is canceled an eviction can be in flight, which only the PDB rejects.
kubectl wait "er/$(kubectl get pod database -o 'jsonpath={.metadata.uid}')" --for=condition=Canceled --timeout=1m
kubectl delete pdb database

step "The restored maintenance waits"
upgrade_drydock --set restore.id=first,restore.backup=$backup
eventually 120 mentions Restored kubectl get nm "drain-$node" -o 'jsonpath={.status.blockers}'
start_pod witness "$node"
kubectl drydock evict witness --wait --timeout 2m
is_running database
nodes_are_in_service

step "Once it is confirmed, it drains"
show kubectl annotate nm "drain-$node" nodemaintenance.coordination.k8s.io/restored-
kubectl wait "nm/drain-$node" --for=condition=Drained --timeout=3m
is_empty "$node"
kubectl delete nm "drain-$node" --timeout=2m

step "A restart does not restore again"
system delete pod drydock-apiserver-0
eventually 120 prints "" kubectl get nm -o name

step "The data volume is lost"
# Otherwise the first backup would be restored to the new volume at once.
upgrade_drydock --set restore.id= --set restore.backup=0
eventually 120 is_available
show kubectl drydock cordon "$node"
eventually 120 is_cordoned "$node"
uid=$(kubectl get nm "cordon-$node" -o 'jsonpath={.metadata.uid}')
backup=$(($(newest_backup) + 2))
eventually 60 has_backup $backup
# The new claim gets an unused volume: each node has two, and a released one is not bound again.
system delete pvc data-drydock-apiserver-0 --wait=false
system delete pod drydock-apiserver-0
eventually 180 prints "" kubectl get nm -o name
eventually 120 mentions "contains backups of the store" system logs drydock-apiserver-0
is_cordoned "$node"

step "The newest backup brings the objects back"
upgrade_drydock --set restore.id=second
eventually 120 prints "$uid" kubectl get nm "cordon-$node" -o 'jsonpath={.metadata.uid}'
backup=$(($(newest_backup) + 1))
eventually 60 has_backup $backup
complete_drain "cordon-$node"
nodes_are_in_service
