#!/usr/bin/env bash
# Starts and stops the control plane and the nodes. Runs inside the namespaces of cluster.sh, which has the commands.
#
# Hosts are 10.77.0.0/24 on a bridge, pods of node N 10.78.N.0/24 and fd78:N::/64, Services 10.96.0.0/16.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
: "${CLUSTER:?use cluster.sh}"
source "$here/wait.sh"
api=10.77.0.1

# start NAME COMMAND...
start() {
  setsid "${@:2}" </dev/null &>>"$1.log" &
  echo $! >"$1.pid"
}

# certificate NAME SUBJECT [CA [NAMES]]: a key, a certificate and a kubeconfig; without CA, a CA.
certificate() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj "$2" -keyout "$1.key" -out "$1.crt" \
    ${3:+-CA "$3.crt" -CAkey "$3.key" -addext basicConstraints=CA:FALSE} ${4:+-addext "subjectAltName=$4"} 2>>openssl.log
  install --mode=600 /dev/stdin "$1.conf" <<YAML
apiVersion: v1
kind: Config
current-context: nodes
contexts: [{name: nodes, context: {cluster: nodes, user: $1}}]
clusters: [{name: nodes, cluster: {server: "https://$api:6443", certificate-authority: ca.crt}}]
users: [{name: $1, user: {client-certificate: $1.crt, client-key: $1.key}}]
YAML
}

control_plane() {
  sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1
  ip -batch - <<IP
link set lo up
link add br0 address 02:00:00:77:00:01 up type bridge
address add $api/24 dev br0
address add fd77::1/64 dev br0 nodad
route add 10.96.0.0/16 via 10.77.0.11
IP
  openssl genrsa -out sa.key 2048
  certificate ca /CN=ca
  certificate proxy-ca /CN=proxy-ca
  certificate proxy /CN=front-proxy-client proxy-ca
  certificate admin /O=system:masters/CN=admin ca
  certificate api /CN=kube-apiserver ca "IP:$api,IP:10.96.0.1,DNS:kubernetes.default.svc"
  start etcd etcd --data-dir=etcd --log-level=warn --unsafe-no-fsync
  start kube-apiserver kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address=$api --allow-privileged \
    --service-cluster-ip-range=10.96.0.0/16 --authorization-mode=Node,RBAC --enable-admission-plugins=NodeRestriction \
    --client-ca-file=ca.crt --tls-cert-file=api.crt --tls-private-key-file=api.key \
    --service-account-key-file=sa.key --service-account-signing-key-file=sa.key \
    --service-account-issuer=https://kubernetes.default.svc \
    --requestheader-client-ca-file=proxy-ca.crt --requestheader-allowed-names=front-proxy-client \
    --requestheader-username-headers=X-Remote-User --requestheader-group-headers=X-Remote-Group \
    --requestheader-extra-headers-prefix=X-Remote-Extra- \
    --proxy-client-cert-file=proxy.crt --proxy-client-key-file=proxy.key --enable-aggregator-routing \
    --kubelet-preferred-address-types=InternalIP --kubelet-client-certificate=admin.crt --kubelet-client-key=admin.key
  eventually 180 kubectl get --raw /readyz
  start kube-controller-manager kube-controller-manager --kubeconfig=admin.conf --leader-elect=false --secure-port=0 \
    --use-service-account-credentials --service-account-private-key-file=sa.key --root-ca-file=ca.crt \
    --kube-api-qps=200 --kube-api-burst=400 --flex-volume-plugin-dir=/run/volume-plugins
  start kube-scheduler kube-scheduler --kubeconfig=admin.conf --leader-elect=false --secure-port=0
}

# has_ended PID: a process keeps its ports until the last of its threads has ended, which need not be the main one.
has_ended() { ! grep -qs '^State:.[^ZX]' "/proc/$1"/task/*/status; }

# restart PROGRAM [FLAG...]: kills a program of the control plane, and starts it with these further flags, after DOWN_SECONDS.
restart() {
  local pid command
  cd "$CLUSTER"
  pid=$(cat "$1.pid")
  mapfile -d '' command <"/proc/$pid/cmdline"
  kill -KILL "$pid"
  eventually 30 has_ended "$pid"
  sleep "${DOWN_SECONDS:-0}"
  start "$1" "${command[@]}" "${@:2}"
}

# volume NAME CLASS NODE-REQUIREMENT: prints a PersistentVolume.
volume() {
  mkdir -p "volumes/$1"
  cat <<YAML
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: $1}
spec:
  storageClassName: $2
  capacity: {storage: 100Gi}
  accessModes: [${mode:-ReadWriteOnce}]
  local: {path: "$CLUSTER/volumes/$1"}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, $3}]}]}}
YAML
}

on() {
  local node=$1 number=${1#n}
  cd "$CLUSTER"
  [ -f "$node.conf" ] || { echo "cluster: there is no node $node" >&2; return 1; }
  ip -batch - <<IP
netns add $node
link add $node master br0 up type veth peer name eth0 address 02:00:00:77:00:1$number netns $node
route replace 10.78.$number.0/24 via 10.77.0.1$number
route replace fd78:$number::/64 via fd77::1$number
IP
  ip -netns "$node" -batch - <<IP
link set lo up
link set eth0 up
address add 10.77.0.1$number/24 dev eth0
address add fd77::1$number/64 dev eth0 nodad
route add 0.0.0.0/0 via $api
route add ::/0 via fd77::1
IP
  start "$node" nsenter --net="/run/netns/$node" unshare --mount --pid --uts --ipc --fork --kill-child --mount-proc \
    "$here/node.sh" "$node"
}

off() {
  # The link goes first: a machine without power does not close its connections.
  ip link delete "$1"
  kill -KILL "$(cat "$CLUSTER/$1.pid")"
  rm "$CLUSTER/$1.pid"
  ip netns delete "$1"
}

# shut_down NODE reboot|off: the end of a shutdown. A node stays off while the file NODE.broken exists.
shut_down() {
  off "$1"
  if [ "$2" = reboot ] && [ ! -e "$CLUSTER/$1.broken" ]; then sleep 3; on "$1"; fi
}

# logind NODE [INHIBIT-DELAY-SECONDS]: the bus, logind and the mock of PID 1 run outside the node, and outlast its reboots.
logind() {
  # Relative, since the path of a socket has at most 99 bytes.
  local bus=unix:path=$1/dbus/system_bus_socket
  cd "$CLUSTER"
  start "$1-bus" dbus-daemon --nofork --nosyslog --config-file "$here/bus.conf" --address "$bus"
  eventually 30 test -S "${bus#*=}"
  start "$1-systemd" /usr/bin/python3 "$here/systemd.py" "$bus" "$1" "$here/hosts.sh" shut_down "$1"
  eventually 30 dbus-send --bus="$bus" --print-reply --dest=org.freedesktop.systemd1 /org/freedesktop/systemd1 \
    org.freedesktop.systemd1.Manager.Subscribe
  start "$1-logind" unshare --mount --pid --net --ipc --uts --fork --kill-child --mount-proc "$here/logind.sh" "$1" "${2:-120}"
  eventually 30 call_logind "$1" ListInhibitors
}

# call_logind NODE METHOD ARGUMENT...
call_logind() {
  cd "$CLUSTER"
  dbus-send --bus="unix:path=$1/dbus/system_bus_socket" --print-reply --dest=org.freedesktop.login1 /org/freedesktop/login1 \
    "org.freedesktop.login1.Manager.$2" "${@:3}"
}

# inhibit NODE WHO block|delay: holds a shutdown inhibitor on the node's bus, until this process is killed.
inhibit() {
  cd "$CLUSTER"
  DBUS_SYSTEM_BUS_ADDRESS=unix:path=$1/dbus/system_bus_socket \
    exec systemd-inhibit --what=shutdown --who="$2" --why="$2 is busy" --mode="$3" sleep infinity
}

# Lets the control plane's host reach Services by itself, as a load balancer would. Otherwise it does so through n1.
proxy() {
  cd "$CLUSTER"
  start kube-proxy kube-proxy --kubeconfig admin.conf --hostname-override n1 --proxy-mode nftables --oom-score-adj 0 \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
  eventually 60 curl --silent --fail http://127.0.0.1:10256/livez
}

load() {
  local record archive ctr
  for record in "$CLUSTER"/n[1-9].pid; do
    ctr=(nsenter --mount --net --target "$(cat "$record")" ctr --namespace k8s.io)
    eventually 60 "${ctr[@]}" version
    for archive in "$@"; do "${ctr[@]}" images import - <"$archive" >/dev/null; done
  done
}

up() {
  local node nodes
  mapfile -t nodes < <(seq --format n%g "$1")
  cd "$CLUSTER"
  control_plane
  for node in "${nodes[@]}"; do
    certificate "$node" "/O=system:nodes/CN=system:node:$node" ca
    on "$node"
    volume "$node-a" local "operator: In, values: [$node]"
    volume "$node-b" local "operator: In, values: [$node]"
    mode=ReadWriteOncePod volume "$node-c" local "operator: In, values: [$node]"
    volume "movable-${node#n}" movable "operator: Exists"
  done >volumes.yaml
  load tools/images/{pause,busybox,coredns}.tar
  eventually 180 kubectl wait --for=condition=Ready node "${nodes[@]}"
  kubectl create -f "$here/addons.yaml" -f volumes.yaml >/dev/null
  kubectl rollout status -n kube-system deployment/coredns --timeout=180s >/dev/null
}

"$@"
