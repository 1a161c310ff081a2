#!/usr/bin/env bash
# Checks the files of `make release`. It runs the Linux programs of every architecture under qemu-user, with their image's libraries.
#
#   artifacts.sh DIRECTORY OS/ARCH...
source "$(dirname "${BASH_SOURCE[0]}")/../../deploy/release/common.sh"
source "$root/tests/nodes/wait.sh"

[ $# -ge 2 ] || { echo "usage: artifacts.sh DIRECTORY OS/ARCH..." >&2; exit 2; }
dist=$(realpath "$1")
shift
"$root/.ci/tools.sh" file jq qemu-user skopeo
kubectl=$("$root/deploy/demo/kubectl.sh")
work=$(mktemp -d) server=
trap '[ -z "$server" ] || kill "$server"; wait; rm -rf "$work"' EXIT
export KUBECONFIG=$work/kubeconfig
kubectl() { "$kubectl" --cache-dir "$work/cache" "$@"; }
packages() { jq -r '.packages[].name' "$dist/$1.spdx.json"; }

# lists SBOM PACKAGE...
lists() {
  local missing
  missing=$(comm -13 <(packages "$1" | sort) <(printf '%s\n' "${@:2}" | sort))
  [ -z "$missing" ] || fail "the SBOM of $1 lacks $missing"
}

# has_license PATTERN: the release has the text of a licence file whose crate and path match.
has_license() { grep -qx "$1" "$dist/THIRD-PARTY-LICENSES.txt" || fail "the licences lack $1"; }

# unpack IMAGE ARCH: the file system that a node of this architecture would pull.
unpack() {
  local pulled=$work/$1-$2
  skopeo copy --quiet --override-arch "$2" "oci-archive:$dist/$1-$version.oci.tar" "dir:$pulled"
  [ "$(skopeo inspect --format '{{.Architecture}}' "dir:$pulled")" = "$2" ] || fail "the image $1 for $2 names another architecture"
  tar --extract --directory "$pulled" --file "$pulled/$(jq -r '.layers[0].digest | ltrimstr("sha256:")' "$pulled/manifest.json")"
}

# start_server ARCH
start_server() {
  local image=$work/drydock-apiserver-$1
  rm -f "$KUBECONFIG"
  "$qemu" -L "$image" "$image/usr/local/bin/drydock-apiserver" standalone --data-dir "$work/data-$1" --bind-address 127.0.0.1 \
    --secure-port 0 --write-kubeconfig "$KUBECONFIG" &>"$work/server.log" &
  server=$!
  # Without a kubeconfig, kubectl would call a default address.
  eventually 180 test -s "$KUBECONFIG" && eventually 180 kubectl get --raw /readyz && return
  fail "the server for $1 did not start: $(tail "$work/server.log")"
}

stop_server() {
  kill "$server"
  wait "$server" || fail "the server did not stop cleanly: $(tail "$work/server.log")"
  server=
}

check_linux() {
  local name program uid
  qemu=qemu-$(rust_target "linux/$1" | cut -d - -f 1)
  for name in drydock-apiserver drydock-controller drydock-node-agent; do
    unpack $name "$1"
    for program in "$work/$name-$1"/usr/local/bin/*; do
      [ "$("$qemu" -L "$work/$name-$1" "$program" --version)" = "${program##*/} $version" ] || fail "$program does not run"
    done
    lists "$name-$version-linux-$1" libc6 libgcc-s1 rustls
  done
  lists "drydock-apiserver-$version-linux-$1" libstdc++6 librocksdb-sys
  has_license 'librocksdb-sys .*: rocksdb/LICENSE.leveldb'

  start_server "$1"
  uid=$(kubectl create -f "$root/deploy/demo/maintenance.yaml" -o 'jsonpath={.metadata.uid}')
  stop_server
  start_server "$1"
  [ "$(kubectl get nodemaintenances -o 'jsonpath={.items[*].metadata.uid}')" = "$uid" ] || fail "the server for $1 lost an object"
  "$qemu" -L "$work/drydock-apiserver-$1" "$work/plugin/kubectl-drydock" status >/dev/null
  stop_server
  echo "linux/$1: the server stored an object, and read it after a restart"
}

cd "$dist"
sha256sum --check --strict --quiet SHA256SUMS
diff <(cut -c 67- SHA256SUMS | sort) <(find . -type f ! -name 'SHA256SUMS*' ! -name '.*' -printf '%P\n' | sort)
has_license Preact
has_license 'aws-lc-sys .*: aws-lc/LICENSE'
(cd "$root/deploy/chart" && for file in {platforms,drainers}/*; do cmp "$file" "$dist/${file/\//-}"; done)
for platform in "$@"; do
  name=kubectl-drydock-$version-${platform/\//-}
  grep -A 1 "uri: .*/$name.tar.gz" drydock.yaml | grep -q "sha256: $(sha256sum <"$name.tar.gz" | cut -d ' ' -f 1)" \
    || fail "krew's manifest lacks $name or its checksum"
  lists "$name" drydock-cli rustls
  if packages "$name" | grep rocksdb; then fail "the SBOM of $name lists crates of the server"; fi
  rm -rf "$work/plugin"
  mkdir "$work/plugin"
  tar --extract --file "$name.tar.gz" --directory "$work/plugin"
  case $platform in
    linux/*) check_linux "${platform#*/}" ;;
    darwin/amd64) file --brief "$work/plugin/kubectl-drydock" | grep 'Mach-O.*x86_64' ;;
    darwin/arm64) file --brief "$work/plugin/kubectl-drydock" | grep 'Mach-O.*arm64' ;;
    windows/amd64) file --brief "$work/plugin/kubectl-drydock.exe" | grep 'PE32+.*x86-64' ;;
  esac
done
