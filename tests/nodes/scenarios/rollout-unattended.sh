# shellcheck shell=bash
# A continuous rollout waits for an inhibitor, a node that is down and a change freeze, and names each. No request fails.
source tests/nodes/reboots.sh

# waits_for PATTERN: the status and the plugin name the cause, and n2 has not rebooted.
waits_for() {
  eventually 120 mentions "$1" rollout_status reboots
  eventually 30 mentions "$1" kubectl drydock explain nr/reboots
  show kubectl drydock explain nr/reboots
  prints 0 reboots_of n2
}
freeze() { kubectl patch configmap change-freeze -p "{\"data\": {\"frozen\": \"$1\"}}"; }

step "Install Drydock on n3, and send requests to Deployments on n2 and n3"
only_on n3 install_with_agent --set nodeAgent.sentinel.enabled=true
only_on n2,n3 start_servers
start_clients
boot=$(boot_of n2)
kubectl create configmap change-freeze --from-literal frozen=false
rollout start --name reboots -l kubernetes.io/os --when reboot-required --reboot --freeze-configmap default/change-freeze

step "A package upgrade on n2 asks for a reboot, and still runs"
inhibit n2 APT block
eventually 30 mentions APT kubectl get node n2 -o 'jsonpath={.metadata.annotations}'
on_node n2 touch /var/run/reboot-required
waits_for 'inhibitor.*APT is busy'
fails is_cordoned n2

step "The upgrade ends while n1, which needs no reboot, is down"
hosts off n1
kubectl wait node/n1 --for=condition=Ready=Unknown --timeout=3m
kill "$inhibitor"
eventually 30 fails mentions APT kubectl get node n2 -o 'jsonpath={.metadata.annotations}'
waits_for 'n1.*not ready'
fails is_cordoned n2

step "n1 returns during a change freeze"
freeze true
hosts on n1
kubectl wait node/n1 --for=condition=Ready --timeout=3m
waits_for default/change-freeze
fails is_cordoned n2

step "The freeze ends, and another upgrade begins during the drain"
freeze false
eventually 120 is_cordoned n2
inhibit n2 APT block
eventually 180 prints Acting rollout_status reboots '.nodes[?(@.name=="n2")].phase'
waits_for 'inhibitor.*APT is busy'
kill "$inhibitor"

step "n2 reboots, and no other node does"
eventually 180 has_rebooted n2 "$boot"
eventually 120 prints "" rollout_status reboots '.nodes[*].phase'
nodes_are_in_service
prints 1 reboots_of n2
for node in n1 n3; do prints 0 reboots_of $node; done
no_client_failed

step "Nothing is left"
show kubectl delete noderollout reboots --timeout 2m
no_rollout_is_left
