# shellcheck shell=bash
# An installation that cannot start harms nothing, says why, and can be corrected or removed.
source tests/nodes/steps.sh

registry=10.77.0.1:5000/team

# check_image NAME PROGRAM...: what the registry serves under this name.
check_image() {
  local version image pulled=$CLUSTER/pulled-$1 program
  version=$(drydock-apiserver --version | cut -d ' ' -f 2)
  image=docker://127.0.0.1:5000/team/$1:$version
  skopeo inspect --tls-verify=false --config "$image" | jq .config | tee "$pulled.json"
  jq -e --arg name "$1" --arg version "$version" '.User == "65532:65532" and .Entrypoint == ["/usr/local/bin/\($name)"] and (.Labels
    | with_entries(.key |= ltrimstr("org.opencontainers.image."))
    | .title == $name and .version == $version and .licenses == "Apache-2.0" and (.revision | length > 0))' "$pulled.json"
  skopeo copy --quiet --src-tls-verify=false "$image" "dir:$pulled"
  tar --extract --directory "$pulled" --file "$pulled/$(jq -r '.layers[0].digest | ltrimstr("sha256:")' "$pulled/manifest.json")"
  grep -q '^nonroot:x:65532:65532:' "$pulled/etc/passwd"
  openssl x509 -noout -in "$pulled/etc/ssl/certs/ca-certificates.crt"
  for program in "${@:2}"; do
    readelf --wide --sections "$pulled/usr/local/bin/$program" >"$pulled/sections"
    fails grep -E '\.symtab|\.debug_(info|line)' "$pulled/sections"
  done
}

step "No such storage class"
helm install drydock deploy/chart -n drydock-system --create-namespace --set storage.className=no-such-class
eventually 120 system get secret drydock-apiserver-serving
namespace_can_be_deleted
is_unregistered
mentions no-such-class fails kubectl drydock doctor
uninstall_drydock
kubectl delete namespace drydock-system --timeout=2m

step "No such image"
start_registry
helm install drydock deploy/chart -n drydock-system --create-namespace --set image.registry=$registry
eventually 120 mentions "$registry/drydock-controller" fails kubectl drydock doctor
namespace_can_be_deleted
is_unregistered

step "The images are pushed, and the nodes pull them"
show make push IMAGES="$IMAGES" REGISTRY=127.0.0.1:5000/team PUSH_FLAGS=--dest-tls-verify=false
system delete pods --all
upgrade_drydock
show kubectl drydock doctor

step "The images have stripped programs, CA certificates, a non-root user and OCI labels"
check_image drydock-apiserver drydock-apiserver
check_image drydock-controller drydock-controller drydock-installer
check_image drydock-node-agent drydock-node-agent

step "A removal without Helm's hook leaves no APIService either"
uninstall_drydock --no-hooks
nothing_is_left

step "Without its image, an uninstall fails early and names the cause"
# The default timeout would only make this test slower.
helm install drydock deploy/chart -n drydock-system --set image.registry=$registry/missing,uninstall.startTimeoutSeconds=10
mentions drydock-uninstall-image-check fails timeout 60 helm uninstall drydock -n drydock-system --wait
uninstall_drydock --no-hooks
nothing_is_left
