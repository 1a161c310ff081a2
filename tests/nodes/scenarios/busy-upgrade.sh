# shellcheck shell=bash
# Other programs drain a cluster whose machine has no idle core: an upgrade takes two nodes at a time, and a spot instance is reclaimed.
source tests/nodes/report.sh
source tests/nodes/web.sh
# On a busy machine kube-proxy can take seconds to remove an endpoint.
export PRE_STOP_SECONDS=6
records=$CLUSTER/records
notice=120 grace=30

# start_worker NAME REPLICAS: each pod notes in a file of its name that it was handed over, was told to stop, and has stopped. It
# needs nearly all of its grace period for that. While the file NAME.delay exists, a new pod takes that many seconds to start.
start_worker() {
  kubectl apply -f - <<YAML
apiVersion: apps/v1
kind: Deployment
metadata: {name: $1, labels: {app: $1}, annotations: {evictionrequest.coordination.k8s.io/surge: "true"}}
spec:
  replicas: $2
  selector: {matchLabels: {app: $1}}
  template:
    metadata: {labels: {app: $1}}
    spec:
      terminationGracePeriodSeconds: $grace
      containers:
      - name: worker
        image: busybox:1
        args: [sh, /records/worker.sh, $1, "${STOP_SECONDS:-0}"]
        ports: [{name: admin, containerPort: 8080}]
        readinessProbe: {tcpSocket: {port: admin}, periodSeconds: 1, timeoutSeconds: 5}
        volumeMounts: [{name: records, mountPath: /records}]
      volumes: [{name: records, hostPath: {path: "$records"}}]
YAML
  eventually 120 is_settled "$1"
}

install -d -m 777 "$records"
install -D /dev/stdin "$records/cgi-bin/handover" <<'SCRIPT'
#!/usr/local/bin/busybox sh
echo "$REQUEST_METHOD" >>"/records/$(busybox hostname)"
printf 'Content-Type: text/plain\r\n\r\n'
SCRIPT
install /dev/stdin "$records/worker.sh" <<'SCRIPT'
note() { echo "$1" >>"/records/$(busybox hostname)"; }
stop() { note "stopping $(busybox date +%s)"; busybox sleep "$1"; note stopped; exit; }
trap "stop $2" TERM
busybox sleep "$(busybox cat "/records/$1.delay" 2>/dev/null || echo 0)" &
wait
busybox httpd -f -p 8080 -h /records &
wait
SCRIPT

# pods_on NODE SELECTOR
pods_on() { kubectl get pods -A --field-selector "spec.nodeName=$1" -l "$2" -o 'jsonpath={.items[*].metadata.name}'; }

# cordon_as MANAGER NODE: the bridge knows a drainer by the field manager of its cordon.
cordon_as() { kubectl patch node "$2" --field-manager "$1" -p '{"spec": {"unschedulable": true}}'; }

# upgrade_node NODE: as EKS does, within its 15 minutes.
upgrade_node() {
  kubectl_drain "$1" --timeout 15m 2>&1 | stamp
  is_empty "$1" --all-namespaces
}

# upgrade NODE NODE
upgrade() {
  local node drains=() drain
  step "Upgrade $* at once"
  system logs -l app.kubernetes.io/part-of=drydock --follow --prefix --tail=0 --ignore-errors --max-log-requests=20 &>>"$CLUSTER/drydock.log" &
  for node in "$@"; do cordon_as node-manager "$node"; done
  for node in "$@"; do
    upgrade_node "$node" &
    drains+=($!)
  done
  for drain in "${drains[@]}"; do wait "$drain"; done
  for node in "$@"; do power_cycle "$node"; done
}

first_node() {
  start_web single 1 &
  start_worker hooked 1
  start_unprotectable
  install_as_in_readme --set storage.className=movable
  # The first controllers were scheduled before the cordoned nodes had their label.
  system delete pods -l app.kubernetes.io/name=drydock-controller
  system rollout status deployment/drydock-controller --timeout=3m
  wait $!
}

second_node() {
  start_web guarded 1 &
  # This CoreDNS lacks the plugin whose lameduck setting delays its shutdown.
  kubectl -n kube-system patch deployment coredns -p "spec: {template: {spec: {containers: [
    {name: coredns, lifecycle: {preStop: {sleep: {seconds: $PRE_STOP_SECONDS}}}}]}}}"
  kubectl -n kube-system rollout status deployment/coredns --timeout=3m
  wait $!
}

spot_node() {
  STOP_SECONDS=$((grace - 5)) start_worker slow 3 &
  STOP_SECONDS=$((grace - 5)) start_worker stuck 1
  wait $!
  STOP_SECONDS=$((grace - 5)) start_worker quick 1
}

step "Drydock, a single replica and a pod with a hook on n1; both CoreDNS pods and a single replica under a PDB on n2"
hosts proxy
kubectl label nodes --all eks.amazonaws.com/nodegroup=main
kubectl get pods -A -o wide --watch | stamp >"$CLUSTER/pods.log" &
only_on n1 first_node
only_on n2 second_node
kubectl create pdb guarded --selector app=guarded --min-available 1
kubectl apply -f - <<YAML
apiVersion: coordination.k8s.io/v1alpha3
kind: EvictionHook
metadata: {name: hooked}
spec: {podSelector: {matchLabels: {app: hooked}}, http: {port: admin, path: /cgi-bin/handover}, timeoutSeconds: 120}
YAML
kubectl wait evictionhook/hooked --for=condition=Accepted --timeout=1m
prints n1 server_node
eventually 60 prints "n2 n2" kubectl -n kube-system get pods -l k8s-app=kube-dns -o 'jsonpath={.items[*].spec.nodeName}'
bridge_is_called
show kubectl drydock doctor

# They end with the cluster at the latest.
for _ in $(seq "$(nproc)"); do timeout 20m bash -c 'while :; do :; done' & done
start_load request --fail-early "$(url_of single)" "$(url_of guarded)"
/usr/bin/python3 tests/nodes/resolve.py "$CLUSTER/load.on" >"$CLUSTER/dns.log" &
resolver=$!

upgrade n1 n2
upgrade n3 n4
eventually 180 is_available
no_request_failed
wait $resolver
fails grep -vx ok "$CLUSTER/dns.log"
[ "$(wc -l <"$CLUSTER/dns.log")" -ge 20 ]
echo "0 of $(wc -l <"$CLUSTER/dns.log") DNS queries failed."
were_replaced single 2
were_replaced guarded 2
# The pod has moved twice, and each one was called before it was told to stop.
prints $'POST\nPOST' head --quiet --lines=1 "$records"/hooked-*
only_unprotectable_were_down

step "A spot instance has $notice s left, and two of its workloads cannot be replaced in that time"
kubectl delete deployments single guarded hooked
spot=$(other_node "$(server_node)")
only_on "$spot" spot_node
echo 45 >"$records/slow.delay"
echo 600 >"$records/stuck.delay"
kubectl label node "$spot" eks.amazonaws.com/capacityType=SPOT
bridge_is_called
read -ra pods <<<"$(pods_on "$spot" 'app in (slow,stuck,quick)')"
[ ${#pods[@]} -eq 5 ]
end=$((EPOCHSECONDS + notice))
# As aws-node-termination-handler does by default: a cordon without a taint, and a drain.
cordon_as node-termination-handler "$spot"
{ kubectl_drain "$spot" --timeout ${notice}s 2>&1 | stamp; } &
sleep $((end - EPOCHSECONDS))
hosts off "$spot"
for pod in "${pods[@]}"; do
  left=$((end - $(sed -n 's/^stopping //p' "$records/$pod")))
  echo "$pod was told to stop $left s before the power cut."
  [ "$left" -ge $grace ]
  prints stopped tail --lines=1 "$records/$pod"
done
were_replaced quick 1
