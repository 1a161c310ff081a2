#!/usr/bin/env bash
# Unpacks Debian's PostgreSQL and PgBouncer, and PyPI's Patroni, into the image patroni:1, once per machine, and installs nothing.
# Prints a directory with the archive patroni.tar and its files in rootfs/. Needs root, pip, umoci and skopeo.
set -euo pipefail
umask 022

patroni_version=4.1.6
cache=${DRYDOCK_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/drydock}/patroni
result=$cache/$(cat /etc/os-release "${BASH_SOURCE[0]}" | sha256sum | cut -c1-12)
mkdir -p "$cache"
exec 9>"$cache/.lock"
flock 9

if [ ! -d "$result" ]; then
  work=$(mktemp -d "$cache/.build-XXXXXX")
  trap 'rm -rf "$work"' EXIT
  cd "$work"
  mkdir -p packages/partial result/rootfs/usr/{bin,sbin,lib,lib64}
  rootfs=result/rootfs
  ln -s usr/{bin,sbin,lib,lib64} $rootfs

  # With an empty list of installed packages, apt downloads every dependency.
  touch status
  apt-get update -qq >&2
  apt-get install -qq --download-only --no-install-recommends -o Dir::State::status="$work/status" -o Dir::Cache::pkgcache= \
    -o Dir::Cache::archives="$work/packages" -o APT::Sandbox::User=root \
    dash libc-bin patroni pgbouncer postgresql python3-kubernetes >&2
  # Debian's Patroni is years old, and only brings its dependencies.
  rm packages/patroni_*.deb
  # These are for JIT compilation, Debian's wrapper scripts and translations, and are half of the size.
  rm -f packages/{libllvm,libz3,libperl,perl,locales,libc-l10n}*.deb
  for package in packages/*.deb; do
    dpkg-deb --fsys-tarfile "$package" | tar --extract --keep-directory-symlink --directory $rootfs \
      --exclude ./usr/share/man --exclude ./usr/share/locale --exclude bitcode --exclude 'changelog*.gz'
  done
  python3 -m pip install --quiet --disable-pip-version-check --no-deps --no-compile --root-user-action ignore \
    --target $rootfs/usr/lib/python3/dist-packages patroni==$patroni_version >&2
  mv $rootfs/usr/lib/python3/dist-packages/bin/patroni{,ctl} $rootfs/usr/bin
  sed -i '1c #!/usr/bin/python3' $rootfs/usr/bin/patroni{,ctl}
  ln -sf dash $rootfs/usr/bin/sh
  install -d --mode=1777 $rootfs/tmp
  echo 'postgres:x:999:999::/tmp:/bin/sh' >$rootfs/etc/passwd
  echo 'postgres:x:999:' >$rootfs/etc/group
  # Caches the bytecode, which the containers cannot write. Without /proc, psutil prints a harmless traceback.
  chroot $rootfs /usr/bin/python3 -c 'import concurrent.futures.thread, http.server, multiprocessing, urllib.request, psycopg2.extras
import patroni.__main__, patroni.api, patroni.config, patroni.dcs.kubernetes, patroni.ha, patroni.log, patroni.postgresql' 2>python.log \
    || { cat python.log >&2; exit 1; }

  tar --create --file layer.tar --directory $rootfs .
  umoci init --layout layout
  umoci new --image layout:image
  umoci raw add-layer --image layout:image layer.tar
  umoci config --image layout:image --config.user 999:999 \
    --config.env "PATH=/usr/lib/postgresql/$(ls $rootfs/usr/lib/postgresql)/bin:/usr/sbin:/usr/bin"
  skopeo copy --quiet oci:layout:image docker-archive:result/patroni.tar:patroni:1
  mv -T result "$result"
fi
echo "$result"
