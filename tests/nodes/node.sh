#!/usr/bin/env bash
# The first process of a node, in the namespaces that hosts.sh made for it.
set -euo pipefail

[ $$ -eq 1 ] || { echo "node: use cluster.sh" >&2; exit 1; }
node=$1 number=${1#n} home=$CLUSTER/$1
mkdir -p "$home"/{lib/manifests,log,dbus}
hostname "$node"
mount -t tmpfs run /run
# Empty, until hosts.sh starts this node's own bus.
mkdir /run/dbus
mount --bind "$home/dbus" /run/dbus
mount --bind "$home/lib" /var/lib
mount --bind "$home/log" /var/log
sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 net.ipv6.conf.default.accept_dad=0

# cover FILE TEXT: this node sees the text in place of the machine's file.
cover() {
  local file
  file=$(mktemp /run/cover-XXXXXX)
  echo "$2" >"$file"
  mount --bind "$file" "$1"
}

# The machine stays as it is: cgroups are read-only, and the kubelet finds the global sysctls that it would set.
# crun rejects hybrid cgroups.
if mountpoint -q /sys/fs/cgroup/unified; then umount /sys/fs/cgroup/unified; fi
for cgroup in $(findmnt --submounts --list --noheadings --output TARGET /sys/fs/cgroup); do
  mount -o remount,bind,ro "$cgroup"
done
cover /proc/sys/vm/overcommit_memory 1
cover /proc/sys/vm/panic_on_oom 0
cover /proc/sys/kernel/panic 10
cover /proc/sys/kernel/panic_on_oops 1
cover /proc/sys/kernel/keys/root_maxkeys 1000000
cover /proc/sys/kernel/keys/root_maxbytes 25000000
# The node agent reads this file, since a container's /proc has the machine's boot ID. While the file NODE.soft exists, a boot keeps
# the ID, as a soft reboot does.
[ -e "$home.soft" ] || cat /proc/sys/kernel/random/uuid >/run/dbus/boot_id
cover /proc/sys/kernel/random/boot_id "$(cat /run/dbus/boot_id)"
# With systemd-resolved it is a link into /run, which is empty here.
if [ -e /etc/resolv.conf ]; then cover /etc/resolv.conf ""; else install -D /dev/null "$(realpath -m /etc/resolv.conf)"; fi
mount --make-rshared /

install -D /dev/stdin /run/cni/pods.conflist <<JSON
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": {"type": "host-local", "dataDir": "/run/ipam",
  "ranges": [[{"subnet": "10.78.$number.0/24"}], [{"subnet": "fd78:$number::/64"}]],
  "routes": [{"dst": "0.0.0.0/0"}, {"dst": "::/0"}]}}]}
JSON
cat >/run/containerd.toml <<TOML
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "pause:1"
disable_cgroup = true
disable_apparmor = true
restrict_oom_score_adj = true
cni = {bin_dir = "$CLUSTER/tools/cni", conf_dir = "/run/cni"}
[plugins."io.containerd.grpc.v1.cri".registry.mirrors."10.77.0.1:5000"]
endpoint = ["http://10.77.0.1:5000"]
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options = {BinaryName = "crun-without-cgroups"}
TOML
cat >/run/kubelet.yaml <<YAML
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: "$CLUSTER/ca.crt"}}
cgroupsPerQOS: false
enforceNodeAllocatable: []
failCgroupV1: false
failSwapOn: false
oomScoreAdj: 0
protectKernelDefaults: true
localStorageCapacityIsolation: false
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 0%}
makeIPTablesUtilChains: false
clusterDNS: [10.96.0.10]
clusterDomain: cluster.local
resolvConf: ""
staticPodPath: /var/lib/manifests
volumePluginDir: /run/volume-plugins
# Changed Secrets reach pods soon, for certificates that last a minute.
syncFrequency: 3s
YAML

containerd --config /run/containerd.toml &>>/var/log/containerd.log &
# shellcheck source=tests/nodes/wait.sh
source "$(dirname "${BASH_SOURCE[0]}")/wait.sh"
eventually 60 ctr version
kube-proxy --kubeconfig "$CLUSTER/admin.conf" --proxy-mode nftables --cluster-cidr 10.78.0.0/16 --oom-score-adj 0 \
  --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0 \
  &>>/var/log/kube-proxy.log &
kubelet --config /run/kubelet.yaml --kubeconfig "$CLUSTER/$node.conf" --node-ip "10.77.0.1$number" &>>/var/log/kubelet.log &
wait
