# shellcheck shell=bash
# A person ends a maintenance or cancels a rollout after the action was requested. The action does not begin.
# A node is not done by somebody else's reboot, nor without its command.
source tests/nodes/reboots.sh

as_operator() { show kubectl drydock --as operator "$@"; }
job_pods() { kubectl get pods -n ops -o 'jsonpath={.items[*].status.phase}'; }
no_job_is_left() { eventually 30 prints "" kubectl get jobs,pods -n ops -o name; }
images_of() { nsenter --mount --net --target "$(cat "$CLUSTER/$1.pid")" ctr --namespace k8s.io images "${@:2}"; }
# cut_power NODE: returns when the node is back.
cut_power() {
  hosts off "$1"
  boot=$(boot_of "$1")
  echo "The Job's pod was last reported as $(job_pods)."
  sleep 3
  hosts on "$1"
  eventually 120 has_rebooted "$1" "$boot"
}
# is_done_by_a_reboot ROLLOUT: n1 goes down as if its Job had rebooted it, its gate opens, and the rollout records that boot's end.
is_done_by_a_reboot() {
  cut_power n1
  kubectl label node n1 "$1=patched"
  as_operator rollout status "$1" --watch --timeout 3m
  as_operator rollout status "$1" --nodes
  as_operator rollout status "$1" --nodes -o json | jq -e --arg before "$boot" --arg after "$(boot_of n1)" \
    '.nodes[0] | [.outcome, .actionResult, .before.bootID, .after.bootID] == ["Done", "Succeeded", $before, $after]'
}
# start_job NAME IMAGE FLAG...: a rollout of n1, whose Job creates the file /var/log/begun, and runs until /var/log/done exists.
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
            securityContext: {runAsUser: 0}
            args: [sh, -c, ": >/log/begun; until [ -e /log/done ]; do busybox sleep 1; done; exit 1"]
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

step "After Ctrl-C, a person returns a node whose command has not run"
kubectl create deployment held --image pause:1 --dry-run=client -o json |
  jq '.spec.template.spec += {nodeSelector: {"kubernetes.io/hostname": "n1"}, terminationGracePeriodSeconds: 1}' | kubectl create -f -
eventually 120 is_settled held
kubectl create pdb held --selector app=held --min-available 1
start_local=(kubectl drydock --as operator rollout start n1 --name local --exec "touch $CLUSTER/patched")
mentions 'continues after Ctrl-C' fails timeout --signal INT 10 "${start_local[@]}"
is_cordoned n1
kubectl delete pdb/held deployment/held
eventually 120 prints Acting rollout_status local '.nodes[0].phase'
as_operator complete n1 --wait
eventually 30 prints MaintenanceEnded rollout_status local '.nodes[0].reason'
mentions 'Not done \(Failed, MaintenanceEnded\): n1' fails "${start_local[@]}"
fails test -e "$CLUSTER/patched"
as_operator rollout retry local
show "${start_local[@]}"
test -e "$CLUSTER/patched"
mentions 'local: 1 of 1 node done' as_operator rollout cancel local --wait --timeout 1m

step "Somebody reboots the node while its Job waits for an image"
on_node n1 rm /var/log/done /var/log/begun
start_job unasked late:1 --expect-reboot --after-gate "patched='unasked' in node.metadata.labels"
eventually 120 prints Pending job_pods
cut_power n1
eventually 60 prints "$(boot_of n1)" rollout_status unasked '.nodes[0].bootID'
busybox=$(images_of n1 list --quiet | grep '/busybox:1$')
images_of n1 tag "$busybox" "${busybox%busybox:1}late:1"
eventually 120 prints Running job_pods
eventually 30 mentions Z rollout_status unasked '.nodes[0].actionStartTime'
prints Acting rollout_status unasked '.nodes[0].phase'
is_cordoned n1
is_done_by_a_reboot unasked

step "The reboot ends a Job's pod before the kubelet has reported its start"
on_node n1 rm /var/log/begun
start_job sudden busybox:1 --expect-reboot --after-gate "patched='sudden' in node.metadata.labels"
# shellcheck disable=SC2016
timeout 120 bash -c 'until [ -e "$0" ]; do sleep 0.01; done' "/proc/$(cat "$CLUSTER/n1.pid")/root/var/log/begun"
is_done_by_a_reboot sudden
kubectl delete noderollouts --all --timeout 1m
no_rollout_is_left
