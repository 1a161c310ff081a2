# shellcheck shell=bash
# The manual's migration to an etcd that has authentication and another client, and the way back that keeps later changes.
# The argument is Helm's directory.
source tests/nodes/steps.sh
source tests/nodes/outages.sh
source tests/nodes/stores.sh

PATH=$1:$(dirname "$(realpath "$CLUSTER/tools/bin/etcd")"):$PATH
endpoint=https://10.77.0.1:3379
hooks=/apis/coordination.k8s.io/v1alpha3/evictionhooks

etcdctl() { command etcdctl --endpoints=$endpoint --cacert="$CLUSTER/ca.crt" --cert="$CLUSTER/root.crt" --key="$CLUSTER/root.key" "$@"; }
start_etcd() (
  local hosts=$PWD/tests/nodes/hosts.sh
  cd "$CLUSTER"
  "$hosts" certificate root /CN=root ca
  "$hosts" certificate drydock /CN=drydock ca
  "$hosts" start existing etcd --data-dir=existing --unsafe-no-fsync --listen-peer-urls=http://127.0.0.1:3380 \
    --{listen,advertise}-client-urls=$endpoint --client-cert-auth --trusted-ca-file=ca.crt --cert-file=api.crt --key-file=api.key
  system create secret generic drydock-etcd-client --from-file=ca.crt,tls.crt=drydock.crt,tls.key=drydock.key
  eventually 60 etcdctl endpoint health
)
# migrate_with VALUES: the first step, with these in place of etcd's image.
migrate_with() { paste_block migrate <(sed "s|--set etcd.image=.*|--set '$1'|" $page); }
add_hook() { sed "s/name: build/name: $1/" examples/ci-job/hook.yaml | kubectl create -f -; }
first_page() { kubectl get --raw "$hooks?limit=1" | jq -r '.metadata | "\(.resourceVersion) \(.continue)"'; }
# is_expired FIRST-PAGE
is_expired() {
  mentions Expired fails kubectl get --raw "$hooks?resourceVersionMatch=Exact&resourceVersion=${1% *}" &&
    mentions Expired fails kubectl get --raw "$hooks?limit=1&continue=${1#* }" &&
    mentions '"code":410' kubectl get --raw "$hooks?watch=true&timeoutSeconds=5&resourceVersion=${1% *}"
}
backed_up_store() {
  system exec drydock-apiserver-0 -c drydock-apiserver -- drydock-apiserver storage list-backups --from=/var/backups/drydock/store | jq -er last.store
}

step "Install with Helm $(helm version --short), and leave the id of a restore in the values"
load_busybox
install_embedded
eventually 60 backed_up_store
old_store=$(backed_up_store)
upgrade_drydock --set restore.id=earlier
embedded=$(release_revision)
node=$(other_node "$(server_node)")
eventually 60 add_hook build
add_hook removed
before=$(identities)
known=$(first_page)
start_load lists_the_hook

step "Without its role the migration fails, and with it the next attempt succeeds"
start_etcd
etcdctl put /other first
etcdctl put /other second
etcdctl user add --no-password root
etcdctl auth enable
migrate_with "etcd.endpoints={$endpoint}"
eventually 180 mentions 'permission denied' migration_log
paste_block roles docs/operations/etcd.md
paste_block wait
eventually 120 prints "$before" identities
eventually 30 is_expired "$known"
paste_block finish
eventually 120 prints "$before" identities
eventually 30 is_expired "$known"
prints first etcdctl get /other --rev=2 --print-value-only
old_values_are_rejected

step "Hooks change, and a drain starts"
add_hook added
kubectl delete evictionhook removed
start_blocked_drain "$node"
before=$(identities)
known=$(first_page)

step "The copy can be repeated, after a failure and after a success"
etcdctl user revoke-role drydock drydock
paste_block copy
system wait pod/copy-store --for='jsonpath={.status.phase}=Failed' --timeout=3m
mentions 'permission denied' system logs copy-store --all-containers --ignore-errors
etcdctl user grant-role drydock drydock
for _ in 1 2; do
  paste_block copy
  paste_block copied
done

step "After a failed rollback, an upgrade does not start etcd's servers beside the embedded store"
paste_block stop
fails helm rollback drydock "$embedded" -n drydock-system --wait --timeout=1s
mentions 'could leave both running' fails upgrade_drydock
prints StatefulSet servers

step "The embedded store has the changes, takes backups, and finishes the drain"
go_back_to "$embedded"
prints StatefulSet servers
eventually 120 is_expired "$known"
prints "added build" kubectl get evictionhooks -o 'jsonpath={.items[*].metadata.name}'
is_unchanged
eventually 60 backed_up_store
[ "$(backed_up_store)" != "$old_store" ]
paste_block failed-import docs/operations/etcd.md
paste_block remove
finish_blocked_drain "$node"
eventually 120 kubectl drydock doctor
prints "" store_status
prints first etcdctl get /other --rev=2 --print-value-only

step "The copy also works from the chart's etcd, and after both claims were deleted"
hosts load "$CLUSTER/tools/images/etcd.tar"
migrate_with "etcd.members=1,etcd.image=etcd:$(etcd --version | sed -n 's/^etcd Version: //p')"
paste_block wait
paste_block finish
system delete pvc data-drydock-apiserver-0 drydock-backups
for label in finish claim copy copied stop; do paste_block $label; done
apply_values old
eventually 180 prints "added build" kubectl get evictionhooks -o 'jsonpath={.items[*].metadata.name}'
prints StatefulSet servers
no_request_failed
