# shellcheck shell=bash
# Shutdowns of n1 that do not end in a new kernel: soft reboots, a reboot that logind rejects, and a machine that is gone for good.
source tests/nodes/reboots.sh

shutdown_stages() { kubectl get nodemaintenances -o json | jq -r '[.items[] | select(.metadata.name | startswith("shutdown-")) | .spec.stage] | join(" ")'; }

step "Install Drydock on n2. The agents start although the manifest directory is missing"
only_on n2 install_with_agent --set nodeAgent.shutdown.enabled=true,nodeAgent.shutdown.completeAfterBoot=true \
  --set nodeAgent.staticPods.enabled=true,nodeAgent.staticPods.manifestDir=/var/lib/missing
eventually 60 mentions "with systemd 249, the commands reboot" agent_log n1
boot=$(boot_of n1)

step "After a soft reboot the agent completes the maintenance of the shutdown"
touch "$CLUSTER/n1.soft"
hosts call_logind n1 Reboot boolean:false
eventually 240 prints Complete shutdown_stages
prints 1 reboots_of n1
nodes_are_in_service

step "A soft reboot ends a rollout that waits for a reboot"
eventually 60 mentions 'softReboots\\":1' kubectl get node n1 -o 'jsonpath={.metadata.annotations}'
rollout start n1 --until rebooted --name soft
eventually 120 prints Acting rollout_status soft '.nodes[0].phase'
hosts call_logind n1 Reboot boolean:false
eventually 180 prints 1 rollout_status soft .counts.done
prints "$boot" boot_of n1
rm "$CLUSTER/n1.soft"

step "A rollout says that logind rejects the reboot, and continues when it no longer does"
touch "$CLUSTER/n1.masked"
rollout start n1 --reboot --name kernel
eventually 120 mentions "logind rejected the reboot" rollout_status kernel
rm "$CLUSTER/n1.masked"
eventually 240 prints 1 rollout_status kernel .counts.done
has_rebooted n1 "$boot"
prints 3 reboots_of n1

step "The maintenance of a power-off ends with its Node"
eventually 60 is_inhibited n1 drydock-node-agent
hosts call_logind n1 PowerOff boolean:false
eventually 120 test ! -e "$CLUSTER/n1.pid"
mentions Drain shutdown_stages
kubectl delete node n1
eventually 120 prints "Complete Complete" shutdown_stages
