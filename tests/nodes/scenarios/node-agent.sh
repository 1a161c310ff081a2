# shellcheck shell=bash
# The node agent's duties on n1, and what its token cannot do to n2.
source tests/nodes/reboots.sh

sentinel_labels() { kubectl get nodes -l nodemaintenance.coordination.k8s.io/reboot-required=true -o name; }
mirror_pod() { kubectl get pod static-n1 --ignore-not-found -o name; }
static_pod_answers() { request http://10.77.0.11:8080; }
ledger_request() { kubectl get evictionrequest "$ledger" -o "jsonpath=$1"; }
as_agent() { kubectl --kubeconfig /dev/null --server https://10.77.0.1:6443 --certificate-authority "$CLUSTER/ca.crt" --token "$token" "$@"; }

# is_denied PATTERN COMMAND...
is_denied() { mentions "$1" fails "${@:2}"; }

# maintain NODE: the agent of n1 tries to create a maintenance like that of a shutdown.
maintain() {
  as_agent create --dry-run=server --validate=false -f - <<YAML
apiVersion: coordination.k8s.io/v1alpha3
kind: NodeMaintenance
metadata:
  generateName: shutdown-$1-
  annotations: {nodemaintenance.coordination.k8s.io/shutdown: $(boot_of "$1")}
spec:
  stage: Drain
  nodeSelector: {nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: In, values: [$1]}]}]}
YAML
}

step "Install Drydock on n2, with every duty of the agent"
only_on n2 install_with_agent --set nodeAgent.shutdown.enabled=true,nodeAgent.sentinel.enabled=true \
  --set nodeAgent.staticPods.enabled=true,nodeAgent.staticPods.manifestDir=/var/lib/manifests

step "The sentinel sets and clears the label"
on_node n1 touch /var/run/reboot-required
eventually 60 prints node/n1 sentinel_labels
on_node n1 rm /var/run/reboot-required
eventually 60 prints "" sentinel_labels

step "The token of n1's agent works on n1 only"
token=$(agents create token drydock-node-agent --bound-object-kind Pod --bound-object-name "$(agent_of n1)")
label=(nodemaintenance.coordination.k8s.io/reboot-required=true --dry-run=server)
as_agent label node n1 "${label[@]}"
maintain n1
is_denied drydock-node-agent as_agent label node n2 "${label[@]}"
is_denied drydock-node-agent as_agent patch node n2 -p '{"spec": {"unschedulable": true}}'
is_denied drydock-node-agent as_agent patch node n2 --subresource status \
  -p '{"status": {"conditions": [{"type": "Ready", "status": "False"}]}}'
is_denied Forbidden maintain n2
show kubectl drydock cordon n2
is_denied Forbidden as_agent patch nodemaintenance cordon-n2 --type merge -p '{"spec": {"stage": "Drain"}}'
is_denied Forbidden as_agent patch nodemaintenance cordon-n2 --type merge -p '{"spec": {"stage": "Complete"}}'
is_denied Forbidden as_agent delete nodemaintenance cordon-n2
complete_drain cordon-n2

step "A drain stops a static pod, whose directory belongs to another user"
on_node n1 chown 999 /var/lib/manifests
cat >"$CLUSTER/static.yaml" <<'YAML'
apiVersion: v1
kind: Pod
metadata: {name: static, namespace: default, annotations: {evictionrequest.coordination.k8s.io/drain: "true"}}
spec:
  hostNetwork: true
  containers:
  - name: web
    image: busybox:1
    args: [sh, -c, "trap exit TERM; echo ok >/www/index.html; busybox httpd -f -p 8080 -h /www & wait"]
    volumeMounts: [{name: www, mountPath: /www}]
  volumes: [{name: www, emptyDir: {}}]
YAML
on_node n1 cp "$CLUSTER/static.yaml" /var/lib/manifests
eventually 120 static_pod_answers
eventually 60 mentions default/static-n1 kubectl get node n1 -o 'jsonpath={.metadata.annotations}'
drain n1
fails static_pod_answers
prints "" mirror_pod

step "It stays stopped across a reboot, and returns when the maintenance is complete"
boot=$(boot_of n1)
hosts call_logind n1 Reboot boolean:false
eventually 180 has_rebooted n1 "$boot"
eventually 120 is_inhibited n1 drydock-node-agent
fails static_pod_answers
prints "" on_node n1 ls /var/lib/manifests
complete_drain drain-n1
eventually 120 static_pod_answers
on_node n1 cmp "$CLUSTER/static.yaml" /var/lib/manifests/static.yaml

step "A shutdown waits for an interceptor"
kubectl run ledger --image pause:1 --overrides '{"spec": {"nodeName": "n1", "terminationGracePeriodSeconds": 1}}' \
  --annotations evictionrequest.coordination.k8s.io/interceptors=backup.example.com
kubectl wait pod/ledger --for=condition=Ready --timeout=2m
ledger=$(kubectl get pod ledger -o 'jsonpath={.metadata.uid}') boot=$(boot_of n1)
hosts call_logind n1 Reboot boolean:false
eventually 120 prints backup.example.com ledger_request '{.status.activeInterceptors[0]}'
kubectl wait node/n1 --for=condition=GracefulNodeShutdownInProgress --timeout=1m
mentions backup.example.com kubectl drydock explain ledger
is_running ledger
prints 1 reboots_of n1
now=$(date --utc +%FT%TZ)
kubectl apply --server-side --subresource status --field-manager backup.example.com -f - <<YAML
apiVersion: coordination.k8s.io/v1alpha3
kind: EvictionRequest
metadata: {name: $ledger}
status: {interceptors: [{name: backup.example.com, startTime: "$now", heartbeatTime: "$now", completionTime: "$now"}]}
YAML
eventually 240 has_rebooted n1 "$boot"
prints 2 reboots_of n1
fails grep "inhibitor timeout is reached" "$CLUSTER/n1-logind.log"
is_empty n1

step "After the boot the node stays cordoned until its maintenance is completed"
eventually 120 is_inhibited n1 drydock-node-agent
is_cordoned n1
shutdown=$(kubectl get nodemaintenances -o name | grep -o 'shutdown-n1-.*')
complete_drain "$shutdown"
nodes_are_in_service
eventually 120 static_pod_answers

step "The agents' resident memory"
for process in /proc/[0-9]*; do
  if [[ $(readlink "$process/exe") == */drydock-node-agent ]]; then grep -E '^(VmRSS|RssAnon)' "$process/status" | xargs; fi
done | grep VmRSS

step "The agent warns if the kubelet's graceful node shutdown is on too"
warning="graceful node shutdown is on too"
agent_log n2 >"$CLUSTER/agent.log"
fails grep "$warning" "$CLUSTER/agent.log"
inhibit n2 kubelet delay
agents delete pod "$(agent_of n2)"
eventually 120 mentions "$warning" agent_log n2
kill "$inhibitor"
