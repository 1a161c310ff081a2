# shellcheck shell=bash
# Deployments lose no request in a drain, without a change to them: by Drydock, and by kubectl through the bridge.
source tests/nodes/web.sh
# On a busy machine kube-proxy can take seconds to remove an endpoint.
export PRE_STOP_SECONDS=6

step "Install Drydock with its default values"
only_on n3 install_drydock

step "One replica, one replica under a PDB, two replicas on two nodes, and one without preStop"
only_on n1 start_web single 1
only_on n1 start_web guarded 1
kubectl create pdb guarded --selector app=guarded --min-available 1
only_on n1,n2 start_web pair 2
PRE_STOP_SECONDS=0 only_on n1 start_web abrupt 1
kubectl create pdb abrupt --selector app=abrupt --min-available 1
start_load request --fail-early "$(url_of single)" "$(url_of guarded)" "$(url_of pair)"

step "Drain both nodes at once"
mentions Surged: kubectl drydock preflight n1 n2
kubectl get pods --watch-only --no-headers \
  -o 'custom-columns=:.metadata.labels.app,:.status.conditions[?(@.type=="Ready")].reason,:.metadata.deletionTimestamp' >"$CLUSTER/pods.log" &
drain n1 n2 --name both
kill $!
is_empty n1
is_empty n2
complete_drain both

step "Only the pod without preStop left its Service before its eviction"
marked() { awk '$2 == "EvictionPending" && $3 == "<none>" { print $1 }' "$CLUSTER/pods.log" | sort -u; }
prints abrupt marked

step "The controller can change nothing else in a pod's status"
pod=$(kubectl get pods -l app=abrupt -o name)
# kubectl reads the status before it patches it.
kubectl create role status-reader --verb get --resource pods/status
kubectl create rolebinding status-reader --role status-reader --serviceaccount drydock-system:drydock-controller
is_denied() {
  mentions "may only set" fails kubectl patch "$pod" --subresource status --patch "$1" --as system:serviceaccount:drydock-system:drydock-controller
}
eventually 30 is_denied '{"status": {"message": "changed"}}'
is_denied '{"status": {"conditions": [{"type": "example.com/gate", "status": "True"}]}}'
is_denied '{"metadata": {"labels": {"app": "other"}}, "status": {"conditions": [{"type": "Ready", "status": "False"}]}}'
kubectl delete deployments,services,pods -l app=abrupt

step "kubectl drain, through the bridge"
upgrade_drydock -f deploy/chart/recommended.yaml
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
