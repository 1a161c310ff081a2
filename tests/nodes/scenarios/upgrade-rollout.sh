# shellcheck shell=bash
# Helm upgrades the last release in mid-rollout: one node is done, one waits for a surge, and one is pending.
# The argument is from tests/releases/build.sh.
source tests/nodes/reboots.sh

release=$1
load_release "$release"
surged_pod() { kubectl get pods -l evictionrequest.coordination.k8s.io/surged -o 'jsonpath={.items[*].metadata.name}'; }
cordoned_node() { kubectl get nodes --field-selector spec.unschedulable=true -o 'jsonpath={.items[0].metadata.name}'; }
maintenance_uid() { kubectl get nm -o json | jq -er --arg node "$1" '.items[].metadata | select(.name | contains($node)).uid'; }

step "The last release starts to reboot all nodes"
CHART=$release/deploy/chart install_with_agent --set image.tag=released
own=$(server_node)
others=$(kubectl get nodes --field-selector "metadata.name!=$own" -o 'jsonpath={.items[*].metadata.name}')
for node in $others; do start_pod "database-$node" "$node"; done
kubectl label pods --all app=database
kubectl create pdb database --selector app=database --min-available 2
show "$release/bin/kubectl-drydock" rollout start -l kubernetes.io/os --reboot --name kernel --unmanaged-pods=evict
eventually 60 cordoned_node
first=$(cordoned_node)
second=$(tr ' ' '\n' <<<"$others" | grep -vx "$first")

step "$first is rebooted; a pod of $second is surged, and a readiness gate keeps its replacement unready"
kubectl label node "$second" example.com/fits=true
kubectl create deployment single --image pause:1 --dry-run=client -o json | jq '
  .metadata.annotations["evictionrequest.coordination.k8s.io/surge-timeout"] = "20m"
  | .spec.template.spec += {nodeSelector: {"example.com/fits": "true"}, readinessGates: [{conditionType: "example.com/open"}],
    terminationGracePeriodSeconds: 1}' | kubectl create -f -
opt_in single
eventually 120 is_settled single
pod=$(kubectl get pods -l app=single -o 'jsonpath={.items[0].metadata.name}')
open_gates single
kubectl wait "pod/$pod" --for=condition=Ready --timeout=1m
kubectl label node "$first" example.com/fits=true
kubectl delete pdb database
eventually 300 prints "$pod" surged_pod
eventually 60 prints 1 rollout_status kernel .counts.done
maintenance=$(maintenance_uid "$second")

step "Upgrade"
upgrade_drydock --set image.tag=
eventually 120 runs_no_released_image
eventually 60 prints "$maintenance" maintenance_uid "$second"
prints 1 rollout_status kernel .counts.done
prints "$second" cordoned_node
prints "$pod" surged_pod
is_running "$pod"

step "The surge and the rollout end, and each node was rebooted once"
open_gates single
eventually 480 prints 3 rollout_status kernel .counts.done
for node in n1 n2 n3; do prints 1 reboots_of $node; done
show kubectl drydock rollout status kernel --nodes
kubectl drydock rollout status kernel --nodes -o json | jq -e '[.nodes[].outcome] == ["Done", "Done", "Done"]'
eventually 120 is_settled single
prints "" kubectl get events --field-selector reason=SurgeAborted -o name
prints "" surged_pod
show kubectl delete noderollout kernel --timeout 2m
no_rollout_is_left
show kubectl drydock doctor
