# shellcheck shell=bash
# What the scenarios of databases share. Each has a start_writer, which sets $writer.
source tests/nodes/web.sh

report_examples() {
  [ "$1" -ne 0 ] || return 0
  set +e
  kubectl logs -l app --all-containers --prefix --tail=30
  kubectl get evictionhooks -o yaml
  tail -n 20 "$CLUSTER/writer.log"
  report_failure "$@"
} >&2
trap 'report_examples $? "$BASH_COMMAND"' EXIT

# install_apart NODE: Drydock and DNS run on this node, which gets no other pods.
install_apart() {
  kubectl_drain -l "kubernetes.io/hostname!=$1"
  kubectl label node "$1" pool=system
  install_drydock --set nodeSelector.pool=system
  bridge_is_called
  kubectl taint node "$1" pool=system:NoSchedule
  kubectl uncordon -l kubernetes.io/hostname
}

# Leaves the counts in $CLUSTER/writes.
stop_writer() {
  kill "${writer:?}"
  wait "$writer"
}

# drain_leader_three_times PRINT-ITS-NODE IS-SETTLED: no acknowledged write is lost, and at most two fail in each drain.
drain_leader_three_times() {
  local drainer node
  for drainer in drain kubectl_drain drain; do
    node=$("$1")
    step "Drain the leader's node, $node, under a writer"
    start_writer
    "$drainer" "$node"
    mentions "^n[^${node#n}]$" "$1"
    kubectl delete nodemaintenances --all
    kubectl uncordon "$node"
    eventually 240 "$2"
    stop_writer
    mentions '^[0-2] of [1-9][0-9]{2,} failed, 0 lost' cat "$CLUSTER/writes"
  done
}
