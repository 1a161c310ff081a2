# shellcheck shell=bash
# A release is pushed to a registry, and installed and used outside the checkout. The argument is from deploy/release/pack.sh.
source tests/nodes/steps.sh

dist=$1
version=$(drydock-apiserver --version | cut -d ' ' -f 2)

step "Push the release"
start_registry
show make push IMAGES="$dist" REGISTRY=127.0.0.1:5000/team PUSH_FLAGS=--dest-tls-verify=false CHART_PUSH_FLAGS=--plain-http HELM=helm
# What `make sign` would sign: three images and the chart.
prints 4 grep -c @sha256: "$dist/.pushed"
while read -r reference; do skopeo inspect --raw --tls-verify=false "docker://$reference" >/dev/null; done <"$dist/.pushed"
mentions image.index skopeo inspect --raw --tls-verify=false "docker://127.0.0.1:5000/team/drydock-apiserver:$version"

step "Install the chart from the registry, and the plugin from its archive"
mkdir "$CLUSTER/user"
cd "$CLUSTER/user" || exit
tar --extract --file "$dist/kubectl-drydock-$version-linux-$(dpkg --print-architecture).tar.gz"
PATH=$PWD:$PATH
show helm install drydock oci://127.0.0.1:5000/team/drydock --version "$version" --plain-http -n drydock-system --create-namespace --wait
# The packaged chart names the registry, so the nodes have pulled every image.
system get pods -o json | jq -e '[.items[].spec.containers[].image] | length > 0 and all(startswith("10.77.0.1:5000/team/"))'
show kubectl drydock doctor

step "Drain a node, and uninstall"
node=$(other_node "$(server_node)")
start_pod application "$node"
drain "$node"
is_empty "$node" --namespace default
complete_drain "drain-$node"
uninstall_drydock
nothing_is_left
