#!/usr/bin/env bash
# Writes the file system of an image: stripped programs, the libraries they link, CA certificates and a non-root user.
#
#   rootfs.sh DIRECTORY PROGRAM...
#
#   IMAGE_BASE   a directory of base.sh, whose libraries are taken instead of this machine's
#   STRIP        the strip for the programs' architecture
set -euo pipefail
umask 022

[ $# -ge 2 ] || { echo "usage: rootfs.sh DIRECTORY PROGRAM..." >&2; exit 2; }
rootfs=$1
shift
install -d "$rootfs"/{etc/ssl/certs,usr/lib,usr/local/bin}
[ -z "${IMAGE_BASE:-}" ] || cp -a "$IMAGE_BASE/." "$rootfs"
for program in "$@"; do
  install --strip --strip-program="${STRIP:-strip}" "$program" "$rootfs/usr/local/bin/"
  # ldd fails for a static program, and for one of another architecture.
  { ldd "$program" 2>/dev/null || true; } | sed -n 's#^[^/]*\(/[^ ]*\) (0x.*#\1#p' | while read -r library; do
    # The base has the system's libraries, but not those that an unoptimized build loads from the cache.
    [[ -n ${IMAGE_BASE:-} && $library =~ ^(/usr)?/lib ]] || install -D "$library" "$rootfs$library"
    [[ $library =~ ^(/usr)?/lib ]] || echo "${library%/*}" >>"$rootfs/etc/ld.so.conf"
  done
done
# Only the cache makes the loader prefer a newer GCC's libraries to those of the base. A cross compiler is the distribution's,
# so its programs need none.
if [ -e "$rootfs/etc/ld.so.conf" ]; then
  /sbin/ldconfig -X -r "$rootfs"
  # It has inode numbers and times, which differ from build to build.
  rm -rf "$rootfs/var/cache/ldconfig"
fi
# Not the bundle in /etc/ssl, which also has the private CAs of the build machine.
awk 1 /usr/share/ca-certificates/mozilla/*.crt >"$rootfs/etc/ssl/certs/ca-certificates.crt"
echo 'nonroot:x:65532:65532::/:/sbin/nologin' >"$rootfs/etc/passwd"
echo 'nonroot:x:65532:' >"$rootfs/etc/group"
echo 'hosts: files dns' >"$rootfs/etc/nsswitch.conf"
for package in libc6 libgcc-s1 libstdc++6 ca-certificates; do
  notice=/usr/share/doc/$package/copyright
  [ ! -f "$notice" ] || install -D --mode=644 "$notice" "$rootfs$notice"
done
install -D --mode=644 "$(dirname "${BASH_SOURCE[0]}")/../../LICENSE" "$rootfs/usr/share/doc/drydock/LICENSE"
