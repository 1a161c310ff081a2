# shellcheck shell=bash
# The server's node loses power in mid-drain, with an installer and the leading controller on it.
# With the argument cluster-ips, kube-apiserver calls the addresses of Services instead of their endpoints.
source tests/nodes/steps.sh
source tests/nodes/outages.sh

# leads_on NODE: otherwise it deletes the leader.
leads_on() {
  local leader
  leader=$(system get lease drydock-controller -o 'jsonpath={.spec.holderIdentity}') && [ -n "$leader" ] || return
  prints "$1" system get pod "${leader%%_*}" -o 'jsonpath={.spec.nodeName}' || { system delete pod "${leader%%_*}"; return 1; }
}

if [ "${1:-}" = cluster-ips ]; then
  hosts restart kube-apiserver --enable-aggregator-routing=false
  eventually 120 kubectl get --raw /readyz
  hosts proxy
fi
# Drydock gets n1 and n2, and n3 is drained.
kubectl label nodes n1 n2 pool=system
install_drydock --set nodeSelector.pool=system
node=$(server_node)
record_switches
prints "n1 n2" installer_nodes

step "A restart of the server switches nothing"
system delete pod drydock-apiserver-0
eventually 120 is_available
was_served_by apiserver

step "A drain waits for a PDB, and a namespace has a request"
start_blocked_drain n3
kubectl create namespace doomed
eventually 30 kubectl -n doomed run app --image pause:1 --overrides '{"spec": {"nodeSelector": {"pool": "none"}}}'
kubectl -n doomed annotate pod app evictionrequest.coordination.k8s.io/interceptors=absent.example.com
kubectl drydock evict app -n doomed
eventually 120 leads_on "$node"

step "The power is cut, and the controller manager restarts"
start_load is_never_denied drain-n3
hosts off "$node"
cut=$SECONDS
kubectl delete namespace doomed --wait=false
eventually 100 is_served_by drydock-stand-in
echo "The stand-in took over after $((SECONDS - cut)) s."
# kube-apiserver may first dial the dead server for its OpenAPI documents, for 30 s each.
eventually 70 stand_in_answers
hosts restart kube-controller-manager
is_gone_within_two_minutes doomed "$cut"

step "Other clients work, and doctor names the cause"
eventually 90 mentions "FAILED +Server .*node $node of drydock-apiserver-0 is not ready.*stand-in responds" \
  fails kubectl drydock doctor -o wide
kubectl api-resources --verbs=list >/dev/null
# A GitOps tool finds nothing to revert.
helm get manifest drydock -n drydock-system | kubectl diff -f -
is_cordoned n3

step "The node returns, and the drain continues"
hosts on "$node"
back=$SECONDS
eventually 180 is_available
echo "The API was back $((SECONDS - back)) s after the node."
finish_blocked_drain n3
no_request_failed
eventually 10 was_served_by apiserver stand-in apiserver

step "The request of the deleted namespace is removed"
eventually 60 prints "" kubectl get er -n doomed -o name
