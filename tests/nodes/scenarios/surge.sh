# shellcheck shell=bash
# Deployments lose no request in a drain, without a change to them: by Drydock, and by kubectl through the bridge.
source tests/nodes/web.sh
# On a busy machine kube-proxy can take seconds to remove an endpoint.
export PRE_STOP_SECONDS=6

step "Install Drydock with its default values"
only_on n3 install_drydock

step "One replica, one replica under a PDB, and two replicas on two nodes"
only_on n1 start_web single 1
only_on n1 start_web guarded 1
kubectl create pdb guarded --selector app=guarded --min-available 1
only_on n1,n2 start_web pair 2
start_load request --fail-early "$(url_of single)" "$(url_of guarded)" "$(url_of pair)"

step "Drain both nodes at once"
mentions surged kubectl drydock preflight n1 n2
drain n1 n2 --name both
is_empty n1
is_empty n2
complete_drain both

step "kubectl drain, through the bridge"
upgrade_drydock --set bridge.enabled=true
bridge_is_called
kubectl_drain n3 --pod-selector 'app in (single,guarded,pair)'
is_empty n3
kubectl uncordon n3

step "Uninstall while a replacement cannot start"
kubectl create quota full --hard pods=4
eventually 60 prints 4 kubectl get quota full -o 'jsonpath={.status.used.pods}'
pod=$(kubectl get pods -l app=single -o 'jsonpath={.items[0].metadata.name}')
show kubectl drydock evict "$pod"
eventually 90 mentions quota kubectl drydock explain "$pod"
upgrade_drydock --set uninstall.returnNodes=true
uninstall_drydock
is_running "$pod"
for app in single guarded pair; do eventually 60 is_settled $app; done
no_request_failed
