# shellcheck shell=bash
# Nodes that reboot, their agents, and a client that outlasts them.
source tests/nodes/web.sh
# On a busy machine kube-proxy can take seconds to remove an endpoint.
export PRE_STOP_SECONDS=6

agents() { kubectl -n drydock-node-agent "$@"; }
agent_of() { agents get pods --field-selector "spec.nodeName=$1" -o 'jsonpath={.items[0].metadata.name}'; }
agent_log() { agents logs "$(agent_of "$1")"; }
duties_of() { kubectl get node "$1" -o 'jsonpath={.metadata.annotations.nodemaintenance\.coordination\.k8s\.io/agent}'; }
on_node() { nsenter --mount --target "$(cat "$CLUSTER/$1.pid")" "${@:2}"; }
rollout() { show kubectl drydock rollout "$@"; }
rollout_status() { kubectl get noderollout "$1" -o "jsonpath={.status${2:-}}"; }

# reboots_of NODE: prints how often logind has told the node's PID 1 to reboot.
reboots_of() { grep -c "starting reboot.target" "$CLUSTER/$1-systemd.log" || true; }

# is_inhibited NODE WHO
is_inhibited() { mentions "string \"$2\"" hosts call_logind "$1" ListInhibitors; }

# inhibit NODE WHO block|delay: holds a shutdown inhibitor until `kill "$inhibitor"`.
inhibit() {
  tests/nodes/hosts.sh inhibit "$@" &>>"$CLUSTER/inhibitor.log" &
  # shellcheck disable=SC2034
  inhibitor=$!
  eventually 30 is_inhibited "$1" "$2"
}

# all_succeed PID...
all_succeed() {
  local pid
  for pid in "$@"; do wait "$pid"; done
}

# install_with_agent HELM-ARGUMENT...: with the duty Reboot, and a logind on every node.
install_with_agent() {
  local node nodes starts=()
  read -ra nodes <<<"$(kubectl get nodes -o 'jsonpath={.items[*].metadata.name}')"
  for node in "${nodes[@]}"; do
    # An agent is about to ask for reboots: its node must see no bus but the one that is started here.
    prints boot_id on_node "$node" ls /var/run/dbus/
    hosts logind "$node" 300 &
    starts+=($!)
  done
  all_succeed "${starts[@]}"
  install_drydock --set nodeAgent.enabled=true,nodeAgent.reboot.enabled=true \
    --set 'nodeAgent.extraArgs={--boot-id-file=/host/dbus/boot_id}' "$@"
  for node in "${nodes[@]}"; do eventually 120 mentions Reboot duties_of "$node"; done
}

# Deployments of one and of three replicas.
start_servers() {
  hosts proxy
  start_web single 1 &
  start_web triple 3
  wait $!
}

# Each Deployment gets 20 requests a second, until no_client_failed.
start_clients() {
  local log
  clients=()
  # Several, since each waits for its response.
  for log in {single,triple}-{1..4}; do
    curl --silent --rate 5/s --max-time 5 --write-out '%{stderr}%{http_code} %{errormsg}\n' "$(url_of "${log%-*}")/?[1-1000000]" \
      >/dev/null 2>"$CLUSTER/$log.requests" &
    clients+=($!)
  done
  clients_started=$SECONDS
}

no_client_failed() {
  local app count
  for app in single triple; do eventually 120 is_settled $app; done
  kill "${clients[@]}"
  wait "${clients[@]}" || true
  # The signal may have cut a last line.
  sed -i '$d' "$CLUSTER"/*.requests
  fails grep -nvx '200 ' "$CLUSTER"/*.requests
  for app in single triple; do
    count=$(cat "$CLUSTER/$app"-?.requests | wc -l)
    [ "$count" -ge 100 ]
    echo "$app: 0 of $count requests failed in $((SECONDS - clients_started)) s."
  done
}

no_rollout_is_left() {
  eventually 60 prints "" kubectl get noderollouts,nodemaintenances -o name
  nodes_are_in_service
  kubectl get nodes -o json | jq -e '[.items[].metadata | .annotations + .labels | keys[]] | all(contains("noderollout") | not)'
}
