# shellcheck shell=bash
# Three servers on the chart's etcd, whose volumes are pinned.
source tests/nodes/steps.sh

hosts load "$CLUSTER/tools/images/etcd.tar"
install_drydock --set storage.backend=etcd
show kubectl drydock doctor

for node in n1 n2 n3; do
  step "Drain $node"
  start_pod web $node
  drain $node
  is_empty $node --all-namespaces
  namespace_can_be_deleted
  complete_drain drain-$node
  system rollout status statefulset/drydock-etcd deployment/drydock-apiserver --timeout=3m
done

step "A drain of all nodes keeps the quorum"
mentions OwnPod drain -l kubernetes.io/hostname --name all
namespace_can_be_deleted
complete_drain all
nodes_are_in_service
