#!/usr/bin/env bash
# Installs what real nodes need, once per machine, and prints the directory with bin/, cni/ and images/.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
cache=${DRYDOCK_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/drydock}/nodes
mkdir -p "$cache"
exec 9>"$cache/.lock"
flock 9

"$root/.ci/tools.sh" binutils ca-certificates conntrack crun curl dbus-bin dbus-daemon iproute2 jq libsystemd-shared nftables openssl \
  python3-jeepney skopeo umoci
kubernetes=$("$root/tests/cluster/build.sh")
helm=$("$root/tests/cluster/build.sh" helm)
coredns=$("$root/tests/cluster/build.sh" coredns)
tools=$cache/$(echo "$kubernetes $helm $coredns" | cat - "${BASH_SOURCE[0]}" "$root"/deploy/images/{pack,rootfs}.sh | sha256sum | cut -c1-12)

if [ ! -d "$tools" ]; then
  work=$(mktemp -d "$cache/.build-XXXXXX")
  trap 'rm -rf "$work"' EXIT
  cd "$work"
  # Unpacked, not installed: these packages start services, and conflict with Docker's.
  apt-get update -qq >&2
  apt-get download -qq -o APT::Sandbox::User=root busybox-static containerd containernetworking-plugins docker-registry \
    libsystemd-shared systemd >&2
  for package in *.deb; do dpkg-deb --extract "$package" debian; done
  mkdir -p tools/bin
  mv debian/usr/bin/{containerd,containerd-shim-runc-v2,ctr,docker-registry} tools/bin
  mv debian/usr/lib/cni tools
  mkdir tools/systemd
  mv debian/usr/lib/*/systemd/libsystemd-shared-*.so debian/lib/systemd/systemd-logind debian/bin/systemd-inhibit tools/systemd
  for program in systemd-logind systemd-inhibit; do
    printf '#!/bin/sh\nLD_LIBRARY_PATH="%s" exec "%s" "$@"\n' "$tools/systemd" "$tools/systemd/$program" >tools/bin/$program
  done
  ln -s "$kubernetes"/{etcd,kube*} "$helm/helm" tools/bin
  printf '#!/bin/sh\nexec crun --cgroup-manager=disabled "$@"\n' >tools/bin/crun-without-cgroups
  chmod +x tools/bin/{crun-without-cgroups,systemd-*}

  # Like the real one, it reaps the orphans of a pod that shares its process namespace.
  printf '#include <signal.h>\n#include <unistd.h>\nint main(void) { signal(SIGCHLD, SIG_IGN); for (;;) pause(); }\n' | cc -static -x c -o pause -
  pack=$root/deploy/images/pack.sh
  "$pack" tools/images/pause.tar pause:1 pause
  "$pack" tools/images/busybox.tar busybox:1 "$(find debian -path '*/bin/busybox' -type f)"
  "$pack" tools/images/coredns.tar coredns:1 "$coredns/coredns"
  "$pack" tools/images/etcd.tar "etcd:$("$kubernetes/etcd" --version | sed -n 's/^etcd Version: //p')" "$kubernetes"/etcd{,ctl}
  mv -T tools "$tools"
fi
echo "$tools"
