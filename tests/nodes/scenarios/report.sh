# shellcheck shell=bash
# The report has what only real kubelets and a real scheduler show: a preemption, a failing probe, and a reboot.
source tests/nodes/web.sh

# start_task NAME: a pod of a CI runner on n1, which succeeds when it has the file /work/done.
start_task() {
  kubectl apply -f - <<YAML
apiVersion: v1
kind: Pod
metadata:
  name: $1
  labels: {task: $1}
  ownerReferences: [{apiVersion: example.com/v1, kind: Run, name: $1, uid: $1, controller: true}]
spec:
  nodeSelector: {kubernetes.io/hostname: n1}
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  containers:
  - name: task
    image: busybox:1
    args: [sh, -c, "until [ -e /work/done ]; do busybox sleep 1; done; busybox sleep 1"]
    volumeMounts: [{name: work, mountPath: /work}]
  volumes: [{name: work, emptyDir: {}}]
YAML
  kubectl wait "pod/$1" --for=condition=Ready --timeout=2m
}

# start_on_device NAME PRIORITY
start_on_device() {
  kubectl create priorityclass "$1" --value "$2"
  kubectl create deployment "$1" --image pause:1 --dry-run=client -o json | jq --arg class "$1" \
    '.spec.template.spec |= (.priorityClassName = $class | .containers[0].resources.limits["example.com/device"] = 1)' | kubectl apply -f -
  eventually 120 is_settled "$1"
}

reported() { kubectl drydock report n1 -o json | jq -r "$1"; }
harms() { reported "[.$1[] | .name + \":\" + .outcome] | unique | join(\" \")"; }
is_at_hook() { mentions ci kubectl get er -l "task=$1" -o 'jsonpath={.items[0].status.activeInterceptors}'; }

step "Install Drydock as the README does, but surge every Deployment"
only_on n3 install_as_in_readme --set surge.mode=all
bridge_is_called

step "Two workloads take the only two devices; a web server and three tasks run on n1"
for node in n1 n2; do
  kubectl patch node $node --subresource status --patch '{"status": {"capacity": {"example.com/device": "1"}}}'
done
only_on n1 start_on_device high 2
only_on n2 start_on_device low 1
only_on n1 start_web web 1
for task in evicted succeeds cleaned; do start_task $task; done
kubectl apply -f - <<YAML
apiVersion: coordination.k8s.io/v1alpha3
kind: EvictionHook
metadata: {name: ci}
spec:
  podSelector: {matchExpressions: [{key: task, operator: In, values: [succeeds, cleaned]}]}
  wait: {}
  timeoutSeconds: 600
YAML
kubectl wait evictionhook/ci --for=condition=Accepted --timeout=1m

step "While the hook waits, the node is not drained"
kubectl_drain n1 &
drainer=$!
for task in succeeds cleaned; do eventually 60 is_at_hook $task; done
eventually 180 is_empty n1 -l app
prints false reported '.drains[0].isDrained'
prints low:Preempted harms down

step "One task succeeds, and the runner deletes the other"
kubectl exec succeeds -- busybox touch /work/done
kubectl delete pod cleaned
wait $drainer
prints "true 2 evicted" reported '[.drains[0].isDrained, .workloads.finished, .interrupted[].name] | join(" ")'
prints "" kubectl get events --field-selector reason=HookLostInDrain -o name

step "The replacement fails after the drain"
kubectl exec deployment/web -- busybox rm /www/index.html
kubectl wait pod -l app=web --for=condition=Ready=false --timeout=1m
prints "low:Preempted web:Unready" harms down
prints true reported 'all(.down[]; .until == null)'
kubectl delete deployment web high low
kubectl uncordon n1

step "A cordoned node reboots with its pods"
start_task rebooted
only_on n1 start_web stays 1
kubectl cordon n1
hosts off n1
hosts on n1
kubectl wait pod/rebooted --for='jsonpath={.status.phase}=Failed' --timeout=3m
mentions rebooted:NodeLost harms interrupted
eventually 60 mentions stays: harms down
show kubectl drydock report

step "The guide's gate fails without a history, also in a shell without pipefail"
system delete configmap drydock-history
set +o pipefail
mentions "It was deleted" fails paste_block gate docs/guides/check.md
