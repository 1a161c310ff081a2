# shellcheck shell=bash
# A rollout stops and says why when a Job fails, and when a node does not come back. No request fails.
source tests/nodes/reboots.sh

# stops COMMAND...: the plugin exits as it does for a rollout that has stopped.
stops() {
  local status=0
  "$@" || status=$?
  prints 9 echo $status
}
progress() {
  kubectl get noderollout "$1" -o json | jq -r '.status | [.counts.done, .counts.pending, (.nodes[]? | .name, .phase)] | join(" ")'
}
attempts() { cat "$CLUSTER"/n?/log/patches | xargs; }

step "Install Drydock on n3, and send requests to two Deployments"
kubectl create namespace ops
only_on n3 install_with_agent --set 'rollouts.jobNamespaces={ops}'
start_servers
start_clients

step "A Job fails on n2"
kubectl apply -f - <<'YAML'
apiVersion: batch/v1
kind: CronJob
metadata: {name: patch, namespace: ops}
spec:
  suspend: true
  schedule: "@yearly"
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        spec:
          restartPolicy: Never
          securityContext: {runAsUser: 0}
          containers:
          - name: patch
            image: busybox:1
            args: [sh, -c, "echo $NODE >>/log/patches; [ ! -e /log/full ]"]
            env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
            volumeMounts: [{name: log, mountPath: /log}]
          volumes: [{name: log, hostPath: {path: /var/log, type: Directory}}]
YAML
on_node n2 touch /var/log/full
patch=(rollout start n1 n2 n3 --job ops/patch --name patch --wait --timeout 6m)
stops "${patch[@]}"
mentions 'n2.*Job' kubectl drydock explain nr/patch
prints "1 1 n2 Failed" progress patch
prints "n1 n2" attempts
is_cordoned n2

step "The node is repaired and retried"
on_node n2 rm /var/log/full
rollout retry patch
"${patch[@]}"
prints "n1 n2 n2 n3" attempts
show kubectl delete noderollout patch --timeout 2m
no_rollout_is_left
eventually 60 prints "" kubectl get jobs,pods -n ops -o name

step "n1 does not come back from its reboot"
touch "$CLUSTER/n1.broken"
stops rollout start -l kubernetes.io/os --reboot --name kernel --action-timeout 75s --wait --timeout 5m
mentions 'n1.*(reboot|boot ID)' kubectl drydock explain nr/kernel
prints "0 2 n1 Failed" progress kernel
prints 1 reboots_of n1
for node in n2 n3; do prints 0 reboots_of $node; done

step "Canceling the rollout leaves the failed node cordoned"
rollout cancel kernel --wait --timeout 2m
is_cordoned n1
boot=$(boot_of n1)
hosts on n1
eventually 180 has_rebooted n1 "$boot"
show kubectl delete nodemaintenances -l noderollout.coordination.k8s.io/name=kernel --timeout 2m
no_rollout_is_left
no_client_failed
