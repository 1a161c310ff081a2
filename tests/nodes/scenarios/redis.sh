# shellcheck shell=bash
# Redis with Sentinel on four nodes loses no acknowledged write in a drain, even if the hook's Job is killed.
# The argument is the archive of tests/nodes/redis-image.sh.
source tests/nodes/databases.sh

redis() { kubectl exec "$1" -c redis -- redis-cli -e "${@:2}"; }
master() { redis statefulset/redis -p 26379 sentinel get-master-addr-by-name main | sed -n '1s/\..*//p'; }
master_node() { kubectl get pod "$(master)" -o 'jsonpath={.spec.nodeName}'; }
stored_writes() { redis "$(master)" scard writes; }
has_more_writes_than() { [ "$(stored_writes)" -gt "$1" ]; }
redis_is_settled() {
  kubectl wait pod/redis-{0,1,2} --for=condition=Ready --timeout=0 && mentions 'online.*online' redis "$(master)" info replication
}

# The writer runs on the control plane's host, and uses the cluster's DNS, since Sentinel responds with names.
start_writer() {
  printf 'nameserver 10.96.0.10\nsearch default.svc.cluster.local cluster.local\noptions ndots:5\n' >"$CLUSTER/resolv.conf"
  # With systemd-resolved it is a link into /run, which is empty here.
  [ -e /etc/resolv.conf ] || install -D /dev/null "$(realpath -m /etc/resolv.conf)"
  # shellcheck disable=SC2016
  REDISCLI_AUTH=$(kubectl get secret redis -o 'jsonpath={.data.REDISCLI_AUTH}' | base64 --decode) unshare --mount \
    sh -ec 'mount --bind "$CLUSTER/resolv.conf" /etc/resolv.conf; exec /usr/bin/python3 tests/nodes/redis_writer.py' \
    >"$CLUSTER/writes" 2>"$CLUSTER/writer.log" &
  writer=$!
  eventually 60 grep -x writing "$CLUSTER/writer.log"
}

# use_script SED-SCRIPT: later Jobs run the example's script with this change.
use_script() {
  kubectl create configmap redis-handover --from-literal="handover.sh=$(sed "$1" examples/redis/handover.sh)" --dry-run=client -o yaml \
    | kubectl replace -f -
}

step "Start Drydock and the example"
hosts load "${1:?pass the archive of tests/nodes/redis-image.sh}"
hosts proxy
install_apart n4
paste_block install examples/redis/README.md
kubectl wait evictionhook/redis --for=condition=Accepted --timeout=2m
eventually 240 redis_is_settled

step "The guide's commands hand over, and then evict what is now a replica"
mentions 'paused writes.*redis-[12].* is the master' paste_block try-script docs/guides/hooks.md
leader=$(master)
paste_block try-hook docs/guides/hooks.md
eventually 240 redis_is_settled
prints "$leader" master
eventually 60 prints "" kubectl get jobs -o name

drain_leader_three_times master_node redis_is_settled

for line in "paused writes" "asked for a failover"; do
  step "Kill the Job when it has $line"
  leader=$(master) node=$(master_node)
  use_script "/echo \"$line\"/a echo 'stopped: $line'; exec sleep 600"
  start_writer
  show kubectl drydock drain "$node" --wait=false
  eventually 120 mentions "stopped: $line" kubectl logs -l app=redis-handover
  # The next Jobs fail at once, so that none of them ends the pause.
  use_script '1a exit 1'
  kubectl delete pods -l app=redis-handover --now
  eventually 90 has_more_writes_than "$(stored_writes)"
  is_running "$leader"
  use_script ''
  drain "$node"
  complete_drain "drain-$node"
  eventually 240 redis_is_settled
  stop_writer
  mentions ' 0 lost, slowest 1[0-9]\.' cat "$CLUSTER/writes"
done

step "A replica that is down does not block its eviction"
kubectl set image "pod/$leader" redis=pause:1 sentinel=pause:1
kubectl wait "pod/$leader" --for=condition=Ready=false --timeout=2m
show kubectl drydock evict "$leader" --wait --timeout 3m
