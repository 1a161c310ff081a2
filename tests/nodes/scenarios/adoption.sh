# shellcheck shell=bash
# A platform team opts in other teams' Deployments through the chart's values, drains under traffic, and takes entries back.
source tests/nodes/web.sh
# On a busy machine kube-proxy can take seconds to remove an endpoint.
export PRE_STOP_SECONDS=6 OPT_IN=no
values=$CLUSTER/opt-in.yaml

# upgrade_as_in_header FILE
upgrade_as_in_header() { eval "show $(sed -n 's/^# *\(helm upgrade .*\) FILE$/\1/p' "$1")" '"$1"' --wait; }
# listed FLAG...: the workloads that check finds opted in by the list.
listed() { kubectl drydock check --fail-on never -o json "$@" | jq -r '[.workloads[] | select(.optedInBy == "list").name | ltrimstr("deployment/")] | join(" ")'; }
entries() { kubectl drydock check -o values "$@" | sed -n 's/^ *- "\([^"]*\)".*/\1/p' | xargs; }
versions() { kubectl get deployments -o 'jsonpath={.items[*].metadata.generation} {.items[*].metadata.annotations}'; }
pods_of() { kubectl get pods -l "app=$1" -o name; }
has_two_pods() { [ "$(pods_of "$1" | wc -l)" -eq 2 ]; }
old_controllers_have_ended() {
  system get pods -l app.kubernetes.io/name=drydock-controller -o json \
    | jq -e 'all(.items[]; (.metadata.deletionTimestamp | not) or .status.phase != "Running")'
}
webhooks_are_complete() {
  kubectl get validatingwebhookconfigurations drydock-{eviction-bridge,own-evictions} -o json \
    | jq -e 'all(.items[].webhooks[].clientConfig; .service.path and .caBundle)'
}

step "Install Drydock as the README does"
only_on n2 install_as_in_readme --set bridge.deadline=20m

step "Single replicas under PDBs: two of Helm, and one of an operator"
only_on n1 start_web search 1
only_on n1 start_web operated 1
HAS_GATE=1 only_on n2 start_web gated 1
for app in search operated gated; do kubectl create pdb $app --selector app=$app --min-available 1; done
kubectl annotate deployment search gated meta.helm.sh/release-name=shop
owner=$(kubectl create configmap operator -o json | jq -c '{apiVersion, kind, name: .metadata.name, uid: .metadata.uid, controller: true}')
kubectl patch deployment operated --patch "{\"metadata\": {\"ownerReferences\": [$owner]}}"
before=$(versions)
bridge_is_called

step "check proposes values, and no annotations"
eventually 60 mentions 'check -n default -o values' fails kubectl drydock check -n default >"$CLUSTER/check.log"
fails grep 'kubectl annotate' "$CLUSTER/check.log"
show kubectl drydock check -o values | tee "$values" "$CLUSTER/none.yaml"
prints "" listed --values "$values"
sed -i 's|# - "default/|- "default/|' "$values"
echo '    - "team-*/missing"' >>"$values"
prints "gated operated search" listed --values "$values"
show kubectl drydock check -n default --values "$values"
prints "" listed

step "helm upgrade opts them in, keeps the other settings, and edits no workload"
upgrade_as_in_header "$values"
old_controllers_have_ended
eventually 90 prints "gated operated search" listed
mentions 'deadline: 20m' helm get values drydock -n drydock-system
prints "$before" versions
prints "default/gated default/operated default/search team-*/missing" entries -n kube-system
mentions 'surge: team-\*/missing\.' jq -r '.findings[].message' <(kubectl drydock doctor --no-rehearsal -o json || true)
mentions "Opted in by the chart's surge.workloads" kubectl drydock explain "$(pods_of search)"

step "A tenant learns no entry"
kubectl create rolebinding tenant --clusterrole view --user tenant
eventually 30 mentions 'not checked:.*surge.workloads' kubectl drydock check -n default --fail-on never --as tenant
prints "" fails kubectl drydock check -n default -o values --as tenant

step "kubectl drain, under traffic"
bridge_is_called
start_load request --fail-early "$(url_of search)" "$(url_of operated)" "$(url_of gated)"
kubectl_drain n1
is_empty n1
kubectl uncordon n1
eventually 60 mentions 'surge.workloads: 2 pods replaced' kubectl drydock report

step "Removing an entry ends a surge that is under way, and leaves the other entries"
pod=$(pods_of gated)
show kubectl drydock evict "$pod"
eventually 60 has_two_pods gated
kubectl drydock check -o values | grep -v 'default/gated\|default/search' >"$values"
upgrade_as_in_header "$values"
eventually 90 prints operated listed
eventually 90 prints "$pod" pods_of gated
is_settled gated

step "A later drain gets no surge, and so the PDB blocks it"
bridge_is_called
pod=$(pods_of search)
mentions 'disruption budget' fails kubectl drain n2 --pod-selector app=search --delete-emptydir-data --timeout 15s
prints "$pod" pods_of search
kubectl uncordon n2

step "A drain right after the upgrade that adds an entry gets its surge"
kubectl drydock check -o values | sed 's|# - "default/search|- "default/search|' >"$values"
upgrade_as_in_header "$values"
kubectl_drain n2 --pod-selector app=search --timeout 90s
fails prints "$pod" pods_of search
kubectl uncordon n2

step "The file that check printed first removes the last entries"
upgrade_as_in_header "$CLUSTER/none.yaml"
eventually 90 prints "" listed
prints "" entries
no_request_failed

step "An upgrade that replaces the objects erases the secret paths, and the installer writes new ones"
paths=$(secret_paths)
upgrade_drydock --force-replace --server-side=false
fails prints "$paths" secret_paths 2>/dev/null
eventually 30 webhooks_are_complete
bridge_is_called
eventually 120 kubectl drydock doctor --no-rehearsal
