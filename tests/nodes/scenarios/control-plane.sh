# shellcheck shell=bash
# The bridge holds twenty pods through an outage of kube-apiserver, a restart of the server and an upgrade, with the chart's timing.
source tests/nodes/web.sh

pods=(task-{1..20})

# evict POD: retries every 10 s, as Karpenter and Cluster Autoscaler do, and logs each status.
evict() {
  local status
  until [[ ${status:-} == @(201|404) ]]; do
    status=$(curl --silent --max-time 30 --output "$CLUSTER/$1.response" --write-out '%{http_code}' --cacert "$CLUSTER/ca.crt" \
      --cert "$CLUSTER/admin.crt" --key "$CLUSTER/admin.key" "https://10.77.0.1:6443/api/v1/namespaces/default/pods/$1/eviction" \
      --json "{\"apiVersion\": \"policy/v1\", \"kind\": \"Eviction\", \"metadata\": {\"name\": \"$1\"}}") || true
    echo "$SECONDS s: $1 $status" >>"$CLUSTER/evictions.log"
    sleep 10
  done
}
asked_since() { awk -v since="$1" '$1 > since && $3 ~ /^task/ && $4 == 429 { print $3 }' "$CLUSTER/evictions.log" | sort -u | wc -l; }
# Each pod is refused once more, and none has left.
all_are_held() {
  eventually 40 prints 20 asked_since "$SECONDS" || { grep 'failing open' "$CLUSTER/kube-apiserver.log"; return 1; }
  prints "" kubectl get pods "${pods[@]}" -o 'jsonpath={.items[*].metadata.deletionTimestamp}'
}
# work_goes_on POD: its task ends, and the leader lets it go. The kubelet's watch may take longer to return.
work_goes_on() {
  local start=$SECONDS
  is_running "$1"
  kubectl label pod "$1" state=idle
  eventually 30 grep -E " $1 (201|404)$" "$CLUSTER/evictions.log"
  echo "Work went on within $((SECONDS - start)) s."
}

step "Twenty tasks that a hook holds, and one that ends after each fault"
hosts proxy
for pod in "${pods[@]}" after-{outage,restart,upgrade}; do
  echo "---
{apiVersion: v1, kind: Pod, metadata: {name: $pod, labels: {app: task}}, spec: {nodeName: n2, containers: [{name: task, image: 'pause:1'}]}}"
done | kubectl create -f - >/dev/null
only_on n1 install_as_in_readme
kubectl create -f - <<'YAML'
apiVersion: coordination.k8s.io/v1alpha3
kind: EvictionHook
metadata: {name: task}
spec:
  podSelector: {matchLabels: {app: task}}
  wait: {until: "pod.metadata.labels.?state.orValue('') == 'idle'"}
  timeoutSeconds: 3000
YAML
kubectl wait pods --all --for=condition=Ready --timeout=3m >/dev/null
bridge_is_called
kubectl cordon n2
# Staggered, so that some eviction meets even a short gap.
for pod in "${pods[@]}" after-{outage,restart,upgrade}; do
  evict "$pod" &>/dev/null &
  sleep 0.4
done
all_are_held

step "kube-apiserver is away for a minute"
# kube-controller-manager normally exits with its Lease. Here it has none, and its stale caches would take all nodes for dead.
kill -STOP "$(cat "$CLUSTER/kube-controller-manager.pid")"
DOWN_SECONDS=60 hosts restart kube-apiserver
eventually 120 kubectl get --raw /readyz
hosts restart kube-controller-manager
work_goes_on after-outage
all_are_held

step "The server restarts"
system delete pod drydock-apiserver-0
eventually 120 is_available
work_goes_on after-restart
all_are_held

step "An upgrade replaces the server and both controllers"
# The logs of a pod go with it.
system logs -l app.kubernetes.io/part-of=drydock --follow --prefix --tail=-1 --max-log-requests=20 &>"$CLUSTER/drydock.log" &
system get pods
mapfile -t old < <(system get pods -l app.kubernetes.io/name=drydock-controller -o name)
upgrade_drydock --set-string controller.podAnnotations.revision=2,apiserver.podAnnotations.revision=2
system wait "${old[@]}" --for=delete --timeout=2m
work_goes_on after-upgrade
all_are_held
echo "No pod was lost in $(grep -c 'task.* 429$' "$CLUSTER/evictions.log") refused evictions, and $SECONDS s."
