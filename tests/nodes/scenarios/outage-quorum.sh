# shellcheck shell=bash
# The chart's etcd loses one of three nodes, and then its quorum.
source tests/nodes/steps.sh
source tests/nodes/outages.sh

hosts load "$CLUSTER/tools/images/etcd.tar"
install_drydock --set storage.backend=etcd
record_switches
read -r survivor second <<<"$(installer_nodes)"
first=$(printf '%s\n' n1 n2 n3 | grep -vx -e "$survivor" -e "$second")
kubectl create -f - <<YAML
apiVersion: coordination.k8s.io/v1alpha3
kind: NodeMaintenance
metadata: {name: planned}
spec:
  stage: Idle
  nodeSelector: {nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: In, values: [n1]}]}]}
YAML
kubectl create namespace doomed
start_load is_never_denied planned

step "Without one node, the other servers serve"
hosts off "$first"
kubectl wait "node/$first" --for=condition=Ready=Unknown --timeout=2m
eventually 60 is_available
was_served_by apiserver

step "Without two, the stand-in answers"
hosts off "$second"
cut=$SECONDS
kubectl delete namespace doomed --wait=false
is_gone_within_two_minutes doomed "$cut"
eventually 30 stand_in_answers

step "With the quorum, the API returns"
hosts on "$first"
hosts on "$second"
eventually 180 kubectl get nm planned
no_request_failed
eventually 10 was_served_by apiserver stand-in apiserver
