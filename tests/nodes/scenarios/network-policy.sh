# shellcheck shell=bash
# Drydock in a namespace that denies all traffic by default, and an upgrade with wrong addresses of the control plane.
source tests/nodes/steps.sh
source tests/nodes/outages.sh

findings() { { kubectl drydock doctor -o json || true; } | jq -j --arg status "$1" '[.findings[] | select(.status == $status).check] | join(" ")'; }
pod_uids() { system get pods -o 'jsonpath={.items[*].metadata.uid}'; }

kubectl create namespace drydock-system
system create -f - <<<'apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: default-deny}
spec: {podSelector: {}, policyTypes: [Ingress, Egress]}'
enforce_network_policies

step "Without the chart's policies, the installer names the address that it cannot reach"
helm install drydock deploy/chart -n drydock-system
eventually 90 mentions '10\.96\.0\.1:443.*refused' system logs deployment/drydock-installer

step "With them, Drydock starts"
upgrade_drydock --set 'networkPolicy.enabled=true,networkPolicy.controlPlane.cidrs={10.77.0.1/32}'
eventually 60 mentions 'ok +Network' kubectl drydock doctor

step "Wrong addresses restart no pod and leave the API up, but doctor fails"
uids=$(pod_uids)
upgrade_drydock --set 'networkPolicy.controlPlane.cidrs={192.0.2.0/24}'
eventually 30 prints Network findings Failed
mentions 'drydock-apiserver-0.*192\.0\.2\.0/24.*networkPolicy.controlPlane.cidrs' fails kubectl drydock doctor -o wide
touch "$CLUSTER/drop"
eventually 60 mentions 'FAILED +Network.*no response' fails kubectl drydock doctor -o wide
rm "$CLUSTER/drop"
prints "$uids" pod_uids

step "The next server and the stand-in are unreachable, and doctor blames no node"
system delete pod drydock-apiserver-0
eventually 120 is_served_by drydock-stand-in
eventually 60 system wait pod/drydock-apiserver-0 --for=condition=Ready --timeout=0
mentions 'FAILED +Network' fails kubectl drydock doctor
[[ $(findings Failed) != *Server* ]]

step "A rollback repairs it"
show helm rollback drydock -n drydock-system --wait --timeout 10m
eventually 120 kubectl drydock doctor

step "The Job of the uninstall outlasts the refusal of its first calls"
uninstall_drydock
nothing_is_left
