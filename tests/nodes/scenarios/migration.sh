# shellcheck shell=bash
# The manual's migration to etcd, in mid-drain, with encryption and backups: first without etcd, then killed halfway, then to its end.
# A client lists hooks all the while. After the drain has ended, a rollback to the old store does not repeat it.
# The arguments are Helm's directory, and the source of the release whose chart makes the first revision.
source tests/nodes/steps.sh
source tests/nodes/outages.sh
source tests/nodes/stores.sh

PATH=$1:$PATH
released_chart=$2/deploy/chart
export HELM_MAX_HISTORY=0

migration_container() {
  system get pod drydock-apiserver-0 -o json | jq -er '.status.initContainerStatuses[0] | select(.state.running) | .containerID | ltrimstr("containerd://")'
}
# on_node NODE CTR-ARGUMENT...
on_node() { nsenter --mount --net --target "$(cat "$CLUSTER/$1.pid")" ctr --namespace k8s.io "${@:2}"; }
in_etcd() {
  system exec "$member" -c etcd -- etcdctl --endpoints="https://$member.drydock-etcd.drydock-system.svc:2379" \
    --cacert=/etc/etcd/ca.crt --cert=/etc/etcd/tls.crt --key=/etc/etcd/tls.key "$@"
}
backups_uid() { system get pvc drydock-backups -o 'jsonpath={.metadata.uid}'; }
is_complete() { prints Complete kubectl get nm "drain-$node" -o 'jsonpath={.spec.stage}'; }
roll_back_to() { show helm rollback drydock "$1" -n drydock-system --wait; }
# Kubernetes rejects the controller's change, so Helm creates the new servers and deletes nothing.
fail_to_finish() {
  mentions 'memory limit' fails upgrade_drydock --set storage.migrate=false,controller.resources.limits.memory=1Mi
  prints "Deployment StatefulSet" servers
}

step "Install the released chart with Helm $(helm version --short), and start a drain"
CHART=$released_chart install_embedded
released=$(release_revision)
backups=$(backups_uid)
home=$(server_node)
node=$(other_node "$home")
kubectl create -f examples/ci-job/hook.yaml
# So much that the copy takes long enough to be interrupted.
kubectl create namespace bulk
head -c 180000 /dev/urandom | base64 -w0 | jq -R '. as $text | {apiVersion: "v1", kind: "List", items: [range(25) | {
  apiVersion: "coordination.k8s.io/v1alpha3", kind: "EvictionHook", metadata: {name: "bulk-\(.)", annotations: {text: $text}},
  spec: {podSelector: {matchLabels: {app: "none"}}, wait: {}, timeoutSeconds: 60}}]}' | kubectl -n bulk create --validate=false -f - >/dev/null
start_blocked_drain "$node"
before=$(identities)
version=$(kubectl get evictionhook build -o 'jsonpath={.metadata.resourceVersion}')
start_load lists_the_hook

step "etcd cannot be reached: the last step is rejected, and the way back finds the old store as it was"
paste_block migrate
eventually 300 mentions 'cannot reach any etcd member' migration_log
mentions 'has not finished' fails upgrade_drydock --set storage.migrate=false
go_back_to "$released"
eventually 180 is_unchanged

step "After a failed migration the old values need no confirmation"
paste_block migrate
eventually 180 migration_log
apply_values old
eventually 180 is_unchanged

step "The migration is killed while it writes"
hosts load "$CLUSTER/tools/images/etcd.tar"
for name in n1 n2 n3; do
  on_node $name images tag "$(on_node $name images list --quiet | grep /etcd:)" "$(grep -om1 'registry.example.com/etcd:[v0-9.]*' $page)"
done
paste_block migrate
deadline=$((SECONDS + 400))
# It may first exit because etcd is still starting.
until container=$(migration_container 2>/dev/null) && grep -qx 'step: write' <(migration_log --follow); do
  [ $SECONDS -lt $deadline ]
  sleep 0.2
done
on_node "$home" tasks kill --signal KILL "$container"
member=$(system get pods -l app.kubernetes.io/name=drydock-etcd --field-selector status.phase=Running -o 'jsonpath={.items[0].metadata.name}')
mentions importUnfinished in_etcd get /registry/drydock

step "It starts over, and the drain continues on etcd"
paste_block wait
eventually 180 is_unchanged
[ "$(kubectl get evictionhook build -o 'jsonpath={.metadata.resourceVersion}')" -gt "$version" ]
stored=$(in_etcd get --print-value-only /registry/drydock/coordination.k8s.io/evictionhooks/default/build | tr -d '\0')
[[ $stored == *key1* && $stored != *podSelector* ]]
old_values_are_rejected

step "Both steps can be repeated, also after a failure"
paste_block migrate
paste_block wait
migrated=$(release_revision)
fail_to_finish
prints Warning store_status
paste_block finish
prints Deployment servers
old_values_are_rejected
paste_block values >"$CLUSTER/new.yaml"
apply_values new
finished=$(release_revision)
eventually 180 is_unchanged
finish_blocked_drain "$node"
system rollout status statefulset/drydock-etcd deployment/drydock-apiserver --timeout=5m
eventually 120 kubectl drydock doctor
prints "" store_status

step "A rollback by one step stays on etcd, also after a failure"
roll_back_to "$migrated"
fail_to_finish
go_back_to "$migrated"
prints StatefulSet servers
mentions alreadyMigrated migration_log
eventually 120 is_complete
paste_block finish

step "A rollback alone leaves only the old store, which is reported and does not drain the node again"
start_pod witness "$node"
roll_back_to "$released"
prints StatefulSet servers
eventually 180 mentions Restored kubectl get nm "drain-$node" -o 'jsonpath={.status.blockers}'
eventually 60 prints Warning store_status

step "etcd's store can still be chosen, also after a failed attempt to leave it"
go_back_to "$finished"
eventually 120 is_complete
paste_block stop
mentions 'memory limit' fails apply_values old --set controller.resources.limits.memory=1Mi
go_back_to "$finished"
prints Deployment servers
prints "" kubectl get validatingwebhookconfiguration drydock-own-evictions --ignore-not-found -o name
eventually 120 is_complete

step "Deleting the servers confirms the old values"
paste_block stop
apply_values old
prints StatefulSet servers
CHART=$released_chart apply_values new
eventually 180 is_complete

step "A sync of the old values without pruning starts a second store, and doctor fails"
helm template drydock deploy/chart -n drydock-system -f "$CLUSTER/old.yaml" --show-only templates/apiserver/statefulset.yaml | kubectl create -f -
mentions 'Two stores' fails kubectl drydock doctor

step "The way back ends that, also after the released chart"
go_back_to "$released"
prints StatefulSet servers
eventually 180 mentions Restored kubectl get nm "drain-$node" -o 'jsonpath={.status.blockers}'
is_running witness
nodes_are_in_service
paste_block remove
prints "data-drydock-apiserver-0 drydock-backups" system get pvc -o 'jsonpath={.items[*].metadata.name}'
prints "$backups" backups_uid
prints "" store_status
no_request_failed
