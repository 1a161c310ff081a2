# shellcheck shell=bash
# Runs the commands of the on-call page: stops everything, repairs the embedded store, and restores a snapshot of the chart's etcd on new volumes.
source tests/nodes/steps.sh

page=$PWD/docs/operations/troubleshooting.md

# Nodes cannot pull, so this packs the two images of other projects, with their programs at the same paths.
load_images() {
  local work=$CLUSTER/on-call etcd
  etcd=$(realpath "$CLUSTER/tools/bin/etcd")
  deploy/images/pack.sh "$work/etcd.tar" etcd:on-call "$etcd"{,ctl,utl}
  hosts load "$work/etcd.tar"
  load_busybox
}

in_rescue_pod() { show system exec rescue-drydock-apiserver-0 -- sh -ec "$1"; }
maintenances() { kubectl get nm -o name; }

load_images
kubectl create namespace drydock-system
kubectl label namespace drydock-system pod-security.kubernetes.io/enforce=restricted
install_drydock
node=$(other_node "$(server_node)")

step "Stop everything, and cancel the drain that could now go on"
start_blocked_drain "$node"
paste_block pause
kubectl delete pdb database
paste_block cancel
is_cordoned "$node"
paste_block resume
eventually 120 prints "" maintenances
nodes_are_in_service
is_running database
kubectl delete pod database

step "Repair the embedded store in mid-drain"
start_blocked_drain "$node"
paste_block rescue
paste_block stop-server
in_rescue_pod 'test -f /var/lib/drydock/data/ballast; mkdir /var/lib/drydock/data.before-ID'
# shellcheck disable=SC2016
mapfile -t repairs < <(sed -n '/test=stop-server$/,/test=start-server$/s/.*, run `\([^`]*\)`.*/\1/p' "$page")
prints 4 echo "${#repairs[@]}"
for repair in "${repairs[@]}"; do in_rescue_pod "$repair"; done
in_rescue_pod 'test ! -e /var/lib/drydock/data/ballast; test ! -e /var/lib/drydock/data.before-ID'
paste_block start-server
eventually 120 is_available
finish_blocked_drain "$node"

step "Take a snapshot of etcd while a node is cordoned"
upgrade_drydock --set storage.backend=etcd,etcd.image=etcd:on-call
eventually 120 prints "" maintenances
kubectl drydock cordon "$node"
# The page's commands write backup.db into the working directory.
cd "$CLUSTER/on-call"
paste_block etcdctl
paste_block snapshot
paste_block free-space "${page%/*}/etcd.md"
kubectl drydock cancel "cordon-$node" --wait --timeout 2m

step "Move etcd to new volumes of another class"
ln -s "$OLDPWD/deploy" .
CLASS=movable paste_block reinstall-etcd "${page%/*}/backup-restore.md"
prints movable system get pvc data-drydock-etcd-2 -o 'jsonpath={.spec.storageClassName}'

step "Restore the snapshot: the maintenance is back, and waits for its review"
paste_block stop-etcd
paste_block restore-members
paste_block start-etcd
paste_block mark-restored
paste_block start-servers
eventually 180 mentions restored kubectl get nm "cordon-$node" -o 'jsonpath={.metadata.annotations}'
start_pod witness "$node"
kubectl drydock evict witness --wait --timeout 3m
nodes_are_in_service
kubectl annotate nm "cordon-$node" nodemaintenance.coordination.k8s.io/restored-
eventually 120 is_cordoned "$node"
