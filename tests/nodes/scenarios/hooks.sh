# shellcheck shell=bash
# The examples of a CI job, an HTTP hand-over and a checkpoint: a drain interrupts no work.
source tests/nodes/examples.sh

# events_of POD: what a worker has logged, on one line.
events_of() { sed -nE 's/^task (.*)/\1/p; s/.*"([A-Z]+) \/handover.* ([0-9]{3}) .*/\1:\2/p' "$CLUSTER/$1.log" | uniq | tr '\n' ' '; }

step "Install Drydock on n2"
kubectl label node n2 pool=system
hosts load "$patroni/patroni.tar"
for node in n1 n2; do
  nsenter --mount --net --target "$(cat "$CLUSTER/$node.pid")" ctr --namespace k8s.io images tag docker.io/library/{patroni:1,python:3}
done
install_drydock --set nodeSelector.pool=system

step "With the plugin's defaults, the CI job finishes"
only_on n1 start_build
drain n1 &
eventually 25 mentions BusyPod kubectl get nm drain-n1 -o 'jsonpath={.status.blockers}'
wait $!
prints 1 starts_of_build
kubectl delete job build --cascade=foreground
complete_drain drain-n1

step "With its hook, it also finishes under kubectl drain"
kubectl apply -f examples/ci-job/hook.yaml
bridge_is_called
only_on n1 start_build
kubectl_drain n1
prints 1 starts_of_build
kubectl uncordon n1

step "A worker takes tasks again after a canceled eviction"
only_on n1 eval 'kubectl apply -k examples/http-handover && kubectl rollout status deployment/worker --timeout=2m'
read -r first second <<<"$(kubectl get pods -l app=worker -o 'jsonpath={.items[*].metadata.name}')"
logs=()
for pod in "$first" "$second"; do
  kubectl logs --follow "$pod" >"$CLUSTER/$pod.log" &
  logs+=($!)
done
# The hook is called after the surge, and the eviction is withdrawn while the worker finishes a task.
eventually 30 mentions 'finished started $' events_of "$first"
show kubectl drydock evict "$first"
eventually 30 mentions POST:202 events_of "$first"
show kubectl drydock evict "$first" --withdraw
eventually 60 mentions 'POST:202 .*DELETE:200 .*started' events_of "$first"
# The replacement is deleted, and both workers go on.
eventually 60 is_settled worker
prints "$first $second" kubectl get pods -l app=worker -o 'jsonpath={.items[*].metadata.name}'
eventually 30 mentions 'finished started $' events_of "$second"

step "In a drain, each worker finishes its task and starts no other"
drain n1
wait "${logs[@]}"
for pod in "$first" "$second"; do mentions 'finished (POST:202 )?POST:200 $' events_of "$pod"; done
eventually 60 is_settled worker
complete_drain drain-n1

step "A computation resumes on another node, from the step that it saved"
kubectl annotate storageclass local storageclass.kubernetes.io/is-default-class-
kubectl annotate storageclass movable storageclass.kubernetes.io/is-default-class=true
only_on n1 eval 'kubectl apply -k examples/checkpoint && eventually 120 mentions "starting after step 0" kubectl logs job/train'
kubectl logs --follow job/train >"$CLUSTER/train.log" &
eventually 30 grep starting "$CLUSTER/train.log"
kubectl_drain n1
wait $!
saved=$(sed -n 's/^saved step //p' "$CLUSTER/train.log" | tail -n 1)
[ "$saved" -gt 0 ]
eventually 120 mentions "starting after step $saved$" kubectl logs job/train
prints n2 node_of app=train
prints "" kubectl get job train -o 'jsonpath={.status.failed}{.status.succeeded}'

# These nodes do not enforce NetworkPolicies.
step "The ingress rule selects the controllers"
selector=$(kubectl get networkpolicy worker-admin -o json \
  | jq -r '.spec.ingress[0].from[0].podSelector.matchLabels | to_entries | map("\(.key)=\(.value)") | join(",")')
mentions pod/drydock-controller- system get pods -l "$selector" -o name
