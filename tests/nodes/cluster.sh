#!/usr/bin/env bash
# A Kubernetes cluster with real nodes (kubelet, containerd, kube-proxy, CoreDNS) on one machine. Needs root.
#
#   cluster.sh up DIRECTORY [NODES [PID]]   starts nodes n1...; the cluster ends with process PID
#   cluster.sh run DIRECTORY COMMAND...     runs a command on the control plane's host, with kubectl and helm set up
#   cluster.sh load DIRECTORY ARCHIVE...    imports images on every node
#   cluster.sh off|on DIRECTORY NODE        cuts a node's power; boots it with a new boot ID
#   cluster.sh logind DIRECTORY NODE        gives a node a private system bus, with a systemd-logind that reboots it
#   cluster.sh down DIRECTORY               ends the cluster, and keeps the directory with its logs
#
# The cluster has network, mount and PID namespaces of its own and no link to the machine's network. When its first process
# ends, the kernel removes all of it.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
fail() { echo "cluster: $*" >&2; exit 1; }
[ $# -ge 2 ] || { sed -n '4,9s/^#//p' "${BASH_SOURCE[0]}" >&2; exit 2; }
[ "$(id -u)" -eq 0 ] || fail "real nodes need root"
verb=$1 state=$(realpath -m "$2")
shift 2

# Prints the ID of the cluster's first process, after checking that no other process has got that ID since.
first_process() {
  local pid
  read -r pid <"$state/pid" && [ "/proc/$pid/cwd" -ef "$state" ] && echo "$pid"
}

run() {
  local pid
  pid=$(first_process) || fail "no cluster runs in $state"
  # An empty environment: proxy settings, credentials and bus addresses of the machine stay outside. Nothing inside may call reboot(2).
  nsenter --target "$pid" --net --mount --pid setpriv --bounding-set -sys_boot --inh-caps -sys_boot \
    env --ignore-environment --chdir "$PWD" TERM="${TERM:-dumb}" HOME="$state" \
    PATH="$state/tools/bin:$PATH" CLUSTER="$state" KUBECONFIG="$state/admin.conf" "$@"
}

down() {
  local pid
  pid=$(first_process) || return 0
  kill -KILL "$pid"
  tail --pid "$pid" --sleep-interval 0.1 --follow /dev/null
}

up() {
  [[ ${1:-3} == [1-9] ]] || fail "a cluster has 1 to 9 nodes"
  [ ! -e "$state/pid" ] || fail "$state belongs to another cluster"
  # The machine's system bus has its socket there, and only /run is covered.
  [ /var/run -ef /run ] || fail "/var/run must be a link to /run"
  local tools
  tools=$("$here/tools.sh")
  install -d --mode=700 "$state"
  cd "$state"
  ln -s "$tools" tools
  mkfifo started
  # The first process reads its ID from the machine's /proc, and then reaps orphans until its input ends.
  # shellcheck disable=SC2016
  { setsid tail ${2:+--pid "$2"} --follow /dev/null | setsid unshare --net --mount --pid --fork --kill-child bash -ec '
      read -r pid _ </proc/self/stat; mount -t proc proc /proc; mount -t tmpfs run /run; echo "$pid"; cat; exit' >started &
  } </dev/null &>init.log
  head -n 1 started >pid
  [ -s pid ] || fail "namespaces cannot be created: $(cat init.log)"
  run "$here/hosts.sh" up "${1:-3}" || { down; fail "the cluster did not start; its logs are in $state"; }
}

case $verb in
  up | run | down) "$verb" "$@" ;;
  load | off | on | logind) run "$here/hosts.sh" "$verb" "$@" ;;
  *) fail "unknown command $verb" ;;
esac
