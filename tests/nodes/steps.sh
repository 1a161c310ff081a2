# shellcheck shell=bash
# What scenarios share. They run on the control plane's host, in the root of the checkout, and end at the first failed command.
set -euo pipefail
: "${CLUSTER:?use scenario.sh}"
source tests/nodes/wait.sh

report_failure() {
  [ "$1" -ne 0 ] || return 0
  set +e
  echo "failed: $2"
  kubectl get nodes,pods -A -o wide
  kubectl get events -n drydock-system --sort-by .lastTimestamp | tail -n 30
  kubectl get nm,er -A -o wide --request-timeout=5s
  timeout 20 kubectl logs -n drydock-system -l app.kubernetes.io/part-of=drydock --prefix --tail=15
} >&2
trap 'report_failure $? "$BASH_COMMAND"' EXIT

step() { printf '\n== %s (%d s)\n' "$*" "$SECONDS"; }
show() { echo "\$ $*" >&2; "$@"; }
hosts() { tests/nodes/hosts.sh "$@"; }
system() { kubectl -n drydock-system "$@"; }

# prints TEXT COMMAND...: the command succeeds, and prints exactly this.
prints() {
  local output
  output=$("${@:2}") && [ "$output" = "$1" ] && return
  echo "expected '$1' from ${*:2}, got '$output'" >&2
  return 1
}

# mentions PATTERN COMMAND...: the command succeeds, and its output matches.
mentions() {
  local output status=0
  output=$("${@:2}" 2>&1) || status=$?
  echo "$output"
  [ "$status" -eq 0 ] && [[ $output =~ $1 ]] && return
  echo "expected success and '$1' from ${*:2}" >&2
  return 1
}

# Unlike `!`, this is subject to `set -e`.
fails() { if "$@"; then echo "expected a failure of $*" >&2; return 1; fi; }

# paste_block LABEL [PAGE]: runs the code block with this label, by default of $page, in this shell, which keeps its functions and variables.
paste_block() {
  local commands file=${2:-${page:?}}
  commands=$(sed -n "/\`\`\`sh test=$1\$/,/\`\`\`\$/{/\`\`\`/!p}" "$file")
  [ -n "$commands" ] || { echo "$file has no code block with test=$1" >&2; return 1; }
  eval "$commands"
}

install_drydock() { show helm install drydock "${CHART:-deploy/chart}" -n drydock-system --create-namespace --wait "$@"; }
# install_as_in_readme HELM-ARGUMENT...: the README's command, with the images that are on the nodes.
install_as_in_readme() {
  local command
  command=$(awk '/^ *helm install drydock/ { found = 1 } found { print } found && !/\\$/ { exit }' README.md)
  [ -n "$command" ]
  eval "show $command" --set image.registry= '"$@"'
}
upgrade_drydock() { show helm upgrade drydock deploy/chart -n drydock-system --reset-then-reuse-values --wait "$@"; }
opt_in() { show kubectl annotate deployment "$1" evictionrequest.coordination.k8s.io/surge=true; }
uninstall_drydock() { show helm uninstall drydock -n drydock-system --wait "$@"; }
# The pods of start_pod have no controller.
drain() { show kubectl drydock drain --unmanaged-pods=evict --timeout 4m "$@"; }
complete_drain() { show kubectl drydock complete --wait --timeout 3m "$@"; }

# load_release DIRECTORY: the images of an earlier release get the tag `released`, since today's may still have its version.
load_release() {
  IMAGE_TAG=released deploy/images/build.sh "$1/bin" "$CLUSTER/released"
  hosts load "$CLUSTER"/released/*.tar
  rm -r "$CLUSTER/released"
}
runs_no_released_image() { kubectl get pods -A -o json | jq -e 'all(.items[].spec.containers[].image; endswith(":released") | not)'; }

# Packs the manual's image busybox:musl, with its programs at the same paths.
load_busybox() {
  local work=$CLUSTER/busybox program
  mkdir -p "$work/bin"
  skopeo copy --quiet "docker-archive:$CLUSTER/tools/images/busybox.tar" "oci:$work/layout:busybox"
  for program in busybox cat cp mkdir mv rm sh sleep sync true; do ln -s /usr/local/bin/busybox "$work/bin/$program"; done
  umoci insert --image "$work/layout:busybox" "$work/bin" /bin
  umoci config --image "$work/layout:busybox" --clear config.entrypoint --config.env PATH=/bin --config.user 0:0
  skopeo copy --quiet "oci:$work/layout:busybox" "docker-archive:$work/busybox.tar:busybox:musl"
  hosts load "$work/busybox.tar"
}

# Nodes pull from it as 10.77.0.1:5000.
start_registry() {
  echo "{version: 0.1, http: {addr: ':5000'}, storage: {filesystem: {rootdirectory: '$CLUSTER/registry'}}}" >"$CLUSTER/registry.yaml"
  docker-registry serve "$CLUSTER/registry.yaml" &>"$CLUSTER/registry.log" &
  eventually 30 request http://127.0.0.1:5000/v2/
}

enforce_network_policies() {
  /usr/bin/python3 tests/nodes/network_policies.py &>"$CLUSTER/network-policies.log" &
  eventually 30 mentions applied cat "$CLUSTER/network-policies.log"
}

server_node() { system get pod drydock-apiserver-0 -o 'jsonpath={.spec.nodeName}'; }
secret_paths() { kubectl get validatingwebhookconfigurations -o 'jsonpath={.items[*].webhooks[*].clientConfig.service.path}' | sha256sum; }
server_uid() { system get pod drydock-apiserver-0 -o 'jsonpath={.metadata.uid}'; }
other_node() { kubectl get nodes --field-selector "metadata.name!=$1" -o 'jsonpath={.items[0].metadata.name}'; }
is_available() { kubectl get --raw /apis/coordination.k8s.io/v1alpha3/nodemaintenances --request-timeout=5s; }
is_unregistered() { prints "" kubectl get apiservice v1alpha{1,3}.coordination.k8s.io --ignore-not-found -o name; }
# is_empty NODE [FLAG...]: the kubelet may take a moment to delete a pod that has ended.
is_empty() {
  prints "" kubectl get pods --field-selector "spec.nodeName=$1,status.phase!=Succeeded,status.phase!=Failed" -o name "${@:2}"
}
is_cordoned() { prints true kubectl get node "$1" -o 'jsonpath={.spec.unschedulable}'; }
is_running() { prints Running kubectl get pod "$1" -o 'jsonpath={.status.phase}{.metadata.deletionTimestamp}'; }
boot_of() { kubectl get node "$1" -o 'jsonpath={.status.nodeInfo.bootID}'; }
# has_rebooted NODE OLD-BOOT-ID
has_rebooted() { [ "$(boot_of "$1")" != "$2" ] && kubectl wait "node/$1" --for=condition=Ready --timeout=0; }

bridge_marks() {
  kubectl get nodes -o json | jq -j '.items[].metadata | .labels + .annotations | keys[] | select(test("^evictionrequest.*/(bridged-drain|cordoned)$"))'
}

nodes_are_in_service() {
  eventually 30 prints "" kubectl get nodes -o \
    'jsonpath={range .items[*]}{.spec.unschedulable}{.spec.taints}{.metadata.annotations.nodemaintenance\.coordination\.k8s\.io/status}{end}'
  eventually 30 prints "" bridge_marks
}

# An unavailable APIService blocks this in the whole cluster.
namespace_can_be_deleted() {
  kubectl create namespace scratch >/dev/null
  show kubectl delete namespace scratch --timeout=3m
}

nothing_is_left() {
  eventually 60 is_unregistered
  prints "" kubectl get validatingwebhookconfigurations,clusterroles,clusterrolebindings,flowschemas,prioritylevelconfigurations -l app.kubernetes.io/part-of=drydock -o name
  nodes_are_in_service
  namespace_can_be_deleted
}

# start_pod NAME NODE
start_pod() {
  kubectl run "$1" --image pause:1 --overrides "{\"spec\": {\"nodeName\": \"$2\", \"terminationGracePeriodSeconds\": 1}}"
  kubectl wait "pod/$1" --for=condition=Ready --timeout=2m
}

# start_blocked_drain NODE: a drain that stays in progress until the PDB `database` is deleted.
start_blocked_drain() {
  start_pod database "$1"
  kubectl create pdb database --selector run=database --min-available 1
  show kubectl drydock drain "$1" --unmanaged-pods=evict --wait=false
  eventually 120 mentions Budget kubectl get nm "drain-$1" -o 'jsonpath={.status.blockers}'
}

# finish_blocked_drain NODE
finish_blocked_drain() {
  is_running database
  is_cordoned "$1"
  kubectl delete pdb database
  drain "$1"
  is_empty "$1"
  eventually 120 is_available
  complete_drain "drain-$1"
  nodes_are_in_service
}

# start_load COMMAND...: repeats the command in the background, until no_request_failed or the end of the cluster.
start_load() {
  touch "$CLUSTER/load.on"
  while [ -e "$CLUSTER/load.on" ]; do
    if "$@" >/dev/null; then echo ok; else echo "failed at $SECONDS s"; fi
    sleep 0.05
  done &>"$CLUSTER/load.log" &
  load=$!
}

no_request_failed() {
  rm "$CLUSTER/load.on"
  wait "$load"
  fails grep -vx ok "$CLUSTER/load.log"
  [ "$(wc -l <"$CLUSTER/load.log")" -ge 20 ]
  echo "0 of $(wc -l <"$CLUSTER/load.log") requests failed."
}

request() { curl --silent --show-error --fail --max-time 10 "$@"; }
