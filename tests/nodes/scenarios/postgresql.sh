# shellcheck shell=bash
# PostgreSQL on local volumes, with its pools, through a reboot of every node: no write fails, and none is lost.
source tests/nodes/reboots.sh
source tests/nodes/examples.sh

step "Start the example and Drydock"
hosts load "$patroni/patroni.tar"
hosts proxy
start_postgresql
install_with_agent
kubectl apply -f examples/postgresql/hook.yaml
kubectl wait evictionhook/postgres --for=condition=Accepted --timeout=1m
eventually 300 postgresql_is_settled
leader=$(node_of app=postgres,role=master)

step "The script lifts a pause that an earlier attempt has left, also if its pod no longer leads"
pool=$(kubectl get pods -l app=pgbouncer -o name | tail -n 1)
# shellcheck disable=SC2016
kubectl exec "$pool" -- sh -c 'PGPASSWORD=$HANDOVER_PASSWORD psql -h 127.0.0.1 -U handover pgbouncer -c "PAUSE app"'
standby=$(kubectl get pods -l app=postgres,role=replica -o json \
  | jq '.items[0] | [{name: "POD_NAME", value: .metadata.name}, {name: "POD_IP", value: .status.podIP}]')
kubectl create job again --from=cronjob/handover --dry-run=client -o json \
  | jq --argjson standby "$standby" '.spec.template.spec.containers[0].env += $standby' | kubectl create -f -
kubectl wait job/again --for=condition=Complete --timeout=2m
# shellcheck disable=SC2016
prints 1 timeout 30 kubectl exec "$pool" -- sh -c 'PGPASSWORD=$APP_PASSWORD psql -At -h 127.0.0.1 -U app -c "SELECT 1"'
kubectl delete job again

step "Reboot all nodes at 20 writes a second; the leader is on $leader"
declare -A boots
for node in n1 n2 n3; do boots[$node]=$(boot_of $node); done
start_writer
rollout start -l kubernetes.io/os --reboot --name kernel --wait --timeout 14m
for node in n1 n2 n3; do has_rebooted $node "${boots[$node]}"; done
eventually 120 postgresql_is_settled
stop_writer
mentions '^0 of [1-9][0-9]{2,} failed, 0 lost' cat "$CLUSTER/writes"

step "Nothing is left"
show kubectl delete noderollout kernel --timeout 2m
no_rollout_is_left
eventually 60 prints "" kubectl get evictionhook postgres -o 'jsonpath={.status.slots}'
