#!/usr/bin/env bash
# Runs the manual's command that patches a node, with this machine's apt and dpkg, in a throwaway root without a network. Needs root.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
root=$work/root
fail() { cat "$work/log"; echo "FAILED: $*"; exit 1; } >&2
on_node() {
  unshare --net --pid --fork sh -c 'ip link set lo up && exec "$@"' - \
    env --ignore-environment PATH=/usr/sbin:/usr/bin:/sbin:/bin chroot "$root" "$@" </dev/null &>"$work/log"
}

.ci/tools.sh iproute2 jq
kubectl=$(tests/cluster/build.sh)/kubectl
mapfile -d '' command < <(sed -n '/yaml test=cronjob$/,/^`/p' docs/guides/from-other-tools.md | sed '/^`/d' \
  | KUBECONFIG=/dev/null "$kubectl" patch --local -f - -p '{}' -o json \
  | jq -j '.spec.jobTemplate.spec.template.spec.containers[0] | (.command + .args)[] + "\u0000"')
[ "${command[*]:0:2}" = "chroot /host" ] || { echo "FAILED: the command must begin with chroot /host" >&2; exit 1; }
patch_node() { on_node "${command[@]:2}"; }

# publish NAME VERSION [DEPENDENCY]: the package's configuration file has its version, and its script fails if it may ask questions.
publish() {
  local tree=$work/$1-$2 file=$root/mirror/$1-$2.deb
  install -d "$tree"/{DEBIAN,etc}
  echo "$2" >"$tree/etc/$1.conf"
  echo "/etc/$1.conf" >"$tree/DEBIAN/conffiles"
  printf '%s\n' "Package: $1" "Version: $2" "Architecture: all" "Maintainer: none" "Description: none" ${3:+"Depends: $3"} >"$tree/DEBIAN/control"
  install /dev/stdin "$tree/DEBIAN/postinst" <<'SH'
#!/bin/sh
[ -z "$2" ] || { [ "$DEBIAN_FRONTEND" = noninteractive ] && [ ! -e /broken ]; }
SH
  dpkg-deb --build "$tree" "$file" >/dev/null
  printf '%s\n' "$(<"$tree/DEBIAN/control")" "Filename: ./${file##*/}" "Size: $(stat -c %s "$file")" \
    "SHA256: $(sha256sum "$file" | cut -d ' ' -f 1)" "" >>"$root/mirror/Packages"
}

# has NAME VERSION
has() { [ "$(dpkg-query --admindir "$root/var/lib/dpkg" -W -f '${db:Status-Status} ${Version}' "$1")" = "installed $2" ] || fail "$1 $2 is not installed"; }

mkdir -p "$root"/{dev,mirror,tmp,etc/apt/{apt.conf,preferences}.d,var/{cache/apt,lib/{apt,dpkg/updates},log/apt}}
touch "$root"/{dev/null,var/lib/dpkg/status}
programs=(/bin/{sh,rm,tar} /sbin/{ldconfig,start-stop-daemon} /usr/bin/{apt-get,diff,dpkg,dpkg-deb,dpkg-split} /usr/lib/apt/methods/{copy,file,gpgv,http,store})
mapfile -t libraries < <(ldd "${programs[@]}" | sed -n 's#^[^/]*\(/[^ ]*\) (0x.*#\1#p' | sort -u)
cp --parents --dereference "${programs[@]}" "${libraries[@]}" /usr/share/dpkg/*table "$root"
# The loader finds the libstdc++ of a GCC that is newer than the distribution's only through its cache.
dirname "${libraries[@]}" | sort -u >"$root/etc/ld.so.conf"
/sbin/ldconfig -X -r "$root"
echo 'deb [trusted=yes] file:/mirror ./' >"$root/etc/apt/sources.list"
echo 'Acquire::Retries "0";' >"$root/etc/apt/apt.conf"
publish kernel 1
publish daemon 1
on_node dpkg --install /mirror/{kernel,daemon}-1.deb || fail "dpkg does not work in the root"

publish kernel-2 1
publish kernel 2 kernel-2
patch_node || fail "a new kernel failed the command"
has kernel-2 1
[ "$(<"$root/etc/kernel.conf")" = 2 ] || fail "an unedited file was not updated"

echo edited >"$root/etc/daemon.conf"
publish daemon 2
patch_node || fail "an edited file failed the command"
has daemon 2

# An interrupted dpkg leaves an unpacked package, and an entry in its journal.
publish daemon 3
on_node dpkg --unpack /mirror/daemon-3.deb
touch "$root/var/lib/dpkg/updates/0000"
patch_node || fail "the command did not finish an interrupted try"
has daemon 3
[ "$(<"$root/etc/daemon.conf")" = edited ] || fail "an edited file was replaced"

publish daemon 4
touch "$root/broken"
if patch_node || patch_node; then fail "a broken package did not fail each try"; fi
rm "$root/broken"
patch_node || fail "a repaired package failed the command"

echo 'deb [trusted=yes] http://127.0.0.1:8080/ ./' >"$root/etc/apt/sources.list"
if patch_node; then fail "an unreachable mirror did not fail the command"; fi
echo "The command that patches a node works."
