# shellcheck shell=bash
# A drain of the last release continues under today's manifests, and then under Helm.
# The argument is from tests/releases/build.sh.
source tests/nodes/steps.sh

release=$1
load_release "$release"
rolled_out() { system rollout status statefulset/drydock-apiserver deployment/drydock-controller --timeout=4m; }
maintenance_uid() { kubectl get nm -o 'jsonpath={.items[*].metadata.uid}'; }

step "The last release, installed as its manual says, starts a drain"
old=$CLUSTER/old
cp -r "$release/deploy" "$old"
sed -i -E 's/(image: "drydock-[a-z]+):[^"]+/\1:released/' "$old"/{apiserver,controller}/*.yaml
kubectl apply -f "$old/namespace.yaml" -f "$old/rbac/"
ca=$("$old/certificates/create.sh")
kubectl apply -f "$old/apiserver/" -f "$old/controller/"
kubectl patch apiservice v1alpha{1,3}.coordination.k8s.io --type=merge --patch "{\"spec\": {\"caBundle\": \"$ca\"}}"
rolled_out
eventually 60 is_available
# The server's own node: the new server has to start on a node that is cordoned.
node=$(server_node)
start_blocked_drain "$node"
uid=$(maintenance_uid)

step "Today's manifests"
show kubectl apply -f deploy/rbac/ -f deploy/apiserver/statefulset.yaml -f deploy/controller/
rolled_out
eventually 60 prints "$uid" maintenance_uid
eventually 60 runs_no_released_image

step "Helm adopts them"
install_drydock --take-ownership --force-conflicts --set storage.accessMode=ReadWriteOncePod
eventually 60 prints "$uid" maintenance_uid
finish_blocked_drain "$node"
show kubectl drydock doctor
uninstall_drydock
nothing_is_left
