# shellcheck shell=bash
# A release is published, and installed outside the checkout with the commands that it prints. The argument is from tests/releases/rehearse.sh.
source tests/nodes/web.sh
# On a busy machine kube-proxy can take seconds to remove an endpoint.
export PRE_STOP_SECONDS=6

dist=$1 page=$1/RELEASE-NOTES.md
version=$(drydock-apiserver --version | cut -d ' ' -f 2)

step "Push the release"
start_registry
show make push IMAGES="$dist" REGISTRY=127.0.0.1:5000/team PUSH_FLAGS=--dest-tls-verify=false CHART_PUSH_FLAGS=--plain-http HELM=helm
# What `make sign` would sign: three images and the chart.
prints 4 grep -c @sha256: "$dist/.pushed"
while read -r reference; do skopeo inspect --raw --tls-verify=false "docker://$reference" >/dev/null; done <"$dist/.pushed"
mentions image.index skopeo inspect --raw --tls-verify=false "docker://127.0.0.1:5000/team/drydock-apiserver:$version"
python3 -m http.server --bind 127.0.0.1 --directory "$dist" 8000 &>"$CLUSTER/web.log" &
eventually 30 request http://127.0.0.1:8000/SHA256SUMS

step "From an empty directory, run the two commands of the release's notes"
mkdir "$CLUSTER"/user{,-bin}
cd "$CLUSTER/user" || exit
PATH=$CLUSTER/user-bin:$PATH
# The machine's own directory stays as it is.
sudo() { "${@/#\/usr\/local\/bin/$CLUSTER/user-bin}"; }
paste_block plugin
prints "$CLUSTER/user-bin/kubectl-drydock" command -v kubectl-drydock
# helm_command VERB COMMAND...: the Helm command with this verb in the output.
helm_command() { "${@:2}" | grep -o "helm $1 .*"; }
prints "$(helm_command install cat "$page")" helm_command install fails kubectl drydock doctor
only_on n2 paste_block install
# The packaged chart names the registry, so the nodes have pulled every image.
system get pods -o json | jq -e '[.items[].spec.containers[].image] | length > 0 and all(startswith("10.77.0.1:5000/team/"))'
bridge_is_called
show kubectl drydock doctor

step "kubectl drain surges a single replica"
only_on n1 start_web single 1
start_load request "$(url_of single)"
kubectl_drain n1 --pod-selector app=single
were_replaced single 1
no_request_failed
kubectl uncordon n1
nodes_are_in_service

step "With the registry's chart and without the bridge, doctor says how to turn the bridge on"
show helm upgrade drydock oci://127.0.0.1:5000/team/drydock --version "$version" --plain-http -n drydock-system --reset-then-reuse-values --wait --set bridge.mode=off
kubectl label node n1 kubernetes.azure.com/cluster=any
eventually 90 mentions platforms-aks.yaml helm_command upgrade kubectl drydock doctor
upgrade=$(helm_command upgrade kubectl drydock doctor)
eval "show $upgrade"
bridge_is_called
helm get values drydock -n drydock-system -o json | jq -e '.bridge.excludedNamespaces == ["kube-system"]'

step "Uninstall"
uninstall_drydock
nothing_is_left
