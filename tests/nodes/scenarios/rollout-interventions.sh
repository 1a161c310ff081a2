# shellcheck shell=bash
# A person ends a maintenance or cancels a rollout after the action was requested. The action does not begin.
source tests/nodes/reboots.sh

as_operator() { show kubectl drydock --as operator "$@"; }
job_pods() { kubectl get pods -n ops -o 'jsonpath={.items[*].status.phase}'; }
no_job_is_left() { eventually 30 prints "" kubectl get jobs,pods -n ops -o name; }
# start_job NAME IMAGE FLAG...: a rollout of n1, whose Job runs until the file /var/log/done exists.
start_job() {
  kubectl apply -f - <<YAML
apiVersion: batch/v1
kind: CronJob
metadata: {name: $1, namespace: ops}
spec:
  suspend: true
  schedule: "@yearly"
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          containers:
          - name: patch
            image: $2
            imagePullPolicy: Never
            args: [sh, -c, "until [ -e /log/done ]; do busybox sleep 1; done; exit 1"]
            volumeMounts: [{name: log, mountPath: /log}]
          volumes: [{name: log, hostPath: {path: /var/log, type: Directory}}]
YAML
  rollout start n1 --job "ops/$1" --name "$1" "${@:3}"
}

step "Install Drydock on n2"
kubectl create namespace ops
only_on n2 install_with_agent --set 'rollouts.jobNamespaces={ops}'
kubectl create clusterrolebinding operator --clusterrole drydock-node-operator --user operator

step "The node returns to service while its Job waits for an image"
start_job waiting missing:1 --expect-reboot
eventually 120 prints Pending job_pods
as_operator complete n1
no_job_is_left
eventually 30 prints MaintenanceEnded rollout_status waiting '.nodes[0].reason'
rollout cancel waiting --wait --timeout 1m
no_rollout_is_left

step "The same after the action's timeout"
start_job late missing:1 --expect-reboot --action-timeout 5s
eventually 120 prints ActionTimeout rollout_status late '.nodes[0].reason'
eventually 30 prints Pending job_pods
as_operator complete n1
no_job_is_left
rollout cancel late --wait --timeout 1m
no_rollout_is_left

step "A working pod is left alone, and is not retried when it fails"
start_job working busybox:1
eventually 120 prints Running job_pods
mentions 'Warning: pod ops/working-n1-.* is still working on node n1' as_operator complete n1 --wait
mentions 'Warning: pod ops/working-n1-' as_operator uncordon n1
prints Running job_pods
on_node n1 touch /var/log/done
no_job_is_left
eventually 30 mentions 'before its retry' rollout_status working '.nodes[0].message'
eventually 30 is_cordoned n1
rollout cancel working --wait --timeout 1m
as_operator complete n1 --wait
kubectl delete nodemaintenances --all
no_rollout_is_left

step "A cancellation withdraws a Job that waits for an image"
start_job canceled missing:1
eventually 120 prints Pending job_pods
as_operator rollout cancel canceled --wait --timeout 1m
no_job_is_left
no_rollout_is_left

step "A cancellation withdraws a reboot that an inhibitor blocks"
start_pod database n1
kubectl create pdb database --selector run=database --min-available 1
rollout start n1 --reboot --name kernel --unmanaged-pods=evict
eventually 60 is_cordoned n1
inhibit n1 APT block
kubectl delete pdb database
eventually 120 prints RebootBlocked rollout_status kernel '.nodes[0].reason'
as_operator rollout cancel kernel --wait --timeout 15s
no_rollout_is_left
kill "$inhibitor"
eventually 30 fails mentions APT kubectl get node n1 -o 'jsonpath={.metadata.annotations}'
prints 0 reboots_of n1

step "The node reboots for the next rollout, and only for that one"
rollout start n1 --reboot --name again --wait --timeout 4m
prints 1 reboots_of n1
