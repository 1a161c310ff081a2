# shellcheck shell=bash
# Deployments that opt in lose no request in a drain: by Drydock, and by kubectl through the bridge. Another one never runs twice.
source tests/nodes/report.sh
source tests/nodes/web.sh
# On a busy machine kube-proxy can take seconds to remove an endpoint.
export PRE_STOP_SECONDS=6

install_beside_plain() {
  OPT_IN=no PRE_STOP_SECONDS=0 start_web plain 1 &
  install_as_in_readme
  wait $!
}

step "Install Drydock as the README does, beside a Deployment that does not opt in"
only_on n3 install_beside_plain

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
bridge_is_called
old=$(kubectl get pods -l app=plain -o 'jsonpath={.items[0].metadata.name}')
kubectl get pods -l app=plain --watch --no-headers -o 'custom-columns=:.metadata.name,:.metadata.deletionTimestamp' >"$CLUSTER/plain.log" &
observers=($!)
curl --silent --rate 10/s --max-time 1 --write-out '%{stderr}%{http_code}\n' "$(url_of plain)/?[1-100000]" >/dev/null 2>"$CLUSTER/plain.requests" &
observers+=($!)
eventually 30 grep "$old" "$CLUSTER/plain.log"
eventually 30 grep -x 200 "$CLUSTER/plain.requests"
kubectl_drain n3 --pod-selector app 2>&1 | tee "$CLUSTER/drain.log"
is_empty n3
kubectl uncordon n3

step "The Deployment that has not opted in left last, without a surge, and only that one was down"
kill "${observers[@]}"
grep -q '"single-.*waiting for its replacement' "$CLUSTER/drain.log"
grep -q '"plain-.*last replica' "$CLUSTER/drain.log"
# The old pod was terminating before its replacement existed.
first_change() { awk -v old="$old" '$1 != old || $2 != "<none>" { print $1; exit }' "$CLUSTER/plain.log"; }
prints "$old" first_change
echo "plain: $(grep -cvx 200 "$CLUSTER/plain.requests") of $(wc -l <"$CLUSTER/plain.requests") requests failed during the drain."
eventually 60 mentions '^plain( still)?$' reported_down
show kubectl drydock report
kubectl delete deployments,services,pods -l app=plain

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
