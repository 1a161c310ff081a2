# shellcheck shell=bash
# An administrator follows doctor and the manual: after the loss of the server's local volume, to a volume that can move, and
# under a policy that would deny Drydock's own pods. The argument `no-policy` leaves out the last part.
source tests/nodes/web.sh
# shellcheck disable=SC2034  # paste_block reads it.
page=docs/operations/backup-restore.md

# finding STATUS PATTERN: prints doctor's findings of this status whose message or advice matches.
finding() {
  { kubectl drydock doctor -o json --request-timeout=5s || true; } | jq -e --arg status "$1" --arg pattern "$2" \
    '.findings[] | select(.status == $status and ("\(.message) \(.fix.text)" | test($pattern)))'
}
is_healthy() { mentions 'Drydock is healthy[^,]*$' kubectl drydock doctor; }
hook_uid() { kubectl get evictionhook db -o 'jsonpath={.metadata.uid}'; }
newest_backup() {
  system exec drydock-apiserver-0 -- drydock-apiserver storage list-backups --from=/var/backups/drydock/store | jq -e 'last.number'
}
has_backup() { [ "$(newest_backup)" -ge "$1" ]; }
replica_node() { kubectl get pods -l app=single -o 'jsonpath={.items[0].spec.nodeName}'; }
move_server() { system delete pod drydock-apiserver-0; eventually 60 prints "$1" server_node; }

# survives_drain [FLAG...]: no request fails while kubectl drains the replica's node, and Drydock's API works afterwards.
survives_drain() {
  local node
  node=$(replica_node)
  start_load request "$url"
  kubectl_drain "$node" "$@"
  no_request_failed
  eventually 60 is_available
  kubectl uncordon "$node"
  eventually 60 is_settled single
}

step "The README's install, with the server on a local volume of n3"
kubectl patch pv n3-a -p '{"spec": {"claimRef": {"namespace": "drydock-system", "name": "data-drydock-apiserver-0"}}}'
only_on n1,n2 start_web single 1
url=$(url_of single)
install_as_in_readme --set backup.enabled=true,backup.storageClass=movable,backup.interval=3s
kubectl create -f - <<YAML
apiVersion: coordination.k8s.io/v1alpha3
kind: EvictionHook
metadata: {name: db}
spec: {podSelector: {matchLabels: {app: db}}, wait: {}, timeoutSeconds: 60, onFailure: Continue}
YAML
uid=$(hook_uid)
eventually 30 newest_backup
# The next one may have begun already.
eventually 60 has_backup $(($(newest_backup) + 2))
eventually 60 mentions default/db system get configmap drydock-history -o yaml

step "n3 loses power, and its Node is deleted"
hosts off n3
kubectl delete node n3
eventually 120 finding Failed 'No Node fits.*First bring that machine back.*discards.*restore a backup'
command=$(finding Failed 'No Node fits' | jq -r .fix.command)
grep -qF "$command" "$page"
eval "show $command"
eventually 180 finding Warning 'Missing: default/db.*restore it first'

step "The restore brings the hook back"
show helm upgrade drydock deploy/chart -n drydock-system --reset-then-reuse-values --wait --set restore.id=incident-1
eventually 60 prints "$uid" hook_uid
bridge_is_called
survives_drain --pod-selector app=single

step "An upgrade cannot change the class, and the manual's steps can"
eventually 60 finding Warning "cannot move.*$page#change-the-storageclass"
mentions "$page#change-the-storageclass" fails upgrade_drydock --set storage.className=movable
# The steps save a file in the current directory.
mkdir "$CLUSTER/work"
ln -s "$PWD"/{deploy,docs} "$CLUSTER/work"
cd "$CLUSTER/work"
for block in save back-up verify delete install clear; do
  step "The manual's block $block"
  CLASS=movable paste_block $block
done
cd "$OLDPWD"
prints movable system get pvc data-drydock-apiserver-0 -o 'jsonpath={.spec.storageClassName}'
prints "" system get pod drydock-apiserver-0 -o 'jsonpath={.spec.initContainers}'
eventually 90 is_healthy
survives_drain
prints "$uid" hook_uid
[ "${1:-}" != no-policy ] || exit 0

step "A policy requires CPU limits, which Drydock's pods lack"
kubectl apply -f - <<YAML
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: cpu-limits}
spec:
  matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]}
  validations: [{expression: "object.spec.containers.all(one, one.?resources.?limits[?'cpu'].hasValue())"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: cpu-limits}
spec:
  policyName: cpu-limits
  validationActions: [Deny]
  matchResources: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: drydock-system}}}
YAML
eventually 90 finding Warning 'drydock-apiserver cannot create a pod.*cpu-limits'
limits=$(finding Warning cpu-limits | grep -oE '[A-Za-z]+\.resources\.limits\.cpu' | sort -u | sed 's/$/=2/' | paste -sd ,)
show helm upgrade drydock deploy/chart -n drydock-system --reset-then-reuse-values --wait --set "$limits"
eventually 90 is_healthy

step "The server returns after a drain of its node"
node=$(replica_node)
if [ "$(server_node)" != "$node" ]; then
  only_on "$node" move_server "$node"
  eventually 90 is_healthy
fi
server=$(server_uid)
survives_drain
fails prints "$server" server_uid
