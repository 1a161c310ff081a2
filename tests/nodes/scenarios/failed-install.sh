# shellcheck shell=bash
# An installation that cannot start harms nothing, says why, and can be corrected or removed.
source tests/nodes/steps.sh

registry=10.77.0.1:5000/team

step "No such storage class"
helm install drydock deploy/chart -n drydock-system --create-namespace --set storage.className=no-such-class
eventually 120 system get secret drydock-apiserver-serving
namespace_can_be_deleted
is_unregistered
mentions no-such-class fails kubectl drydock doctor
uninstall_drydock
kubectl delete namespace drydock-system --timeout=2m

step "No such image"
cat >"$CLUSTER/registry.yaml" <<YAML
{version: 0.1, http: {addr: ":5000"}, storage: {filesystem: {rootdirectory: "$CLUSTER/registry"}}}
YAML
docker-registry serve "$CLUSTER/registry.yaml" &>"$CLUSTER/registry.log" &
helm install drydock deploy/chart -n drydock-system --create-namespace --set image.registry=$registry
eventually 120 mentions "$registry/drydock-controller" fails kubectl drydock doctor
namespace_can_be_deleted
is_unregistered

step "The images are pushed, and the nodes pull them"
show make push IMAGES="$IMAGES" REGISTRY=127.0.0.1:5000/team PUSH_FLAGS=--dest-tls-verify=false
system delete pods --all
upgrade_drydock
show kubectl drydock doctor

step "A removal without Helm's hook leaves no APIService either"
uninstall_drydock --no-hooks
nothing_is_left
