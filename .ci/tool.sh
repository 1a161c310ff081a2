#!/usr/bin/env bash
# Prints the path of a tool in its pinned version: conda-forge's build, or one that is compiled once per machine.
#
#   tool.sh NAME
set -euo pipefail

name=${1:?usage: tool.sh NAME} go_package=
case $name in
  actionlint) version=1.7.12 go_package=github.com/rhysd/actionlint/cmd/actionlint ;;
  cargo-deny) version=0.19.0 ;;
  cosign) version=3.0.5 go_package=github.com/sigstore/cosign/v3/cmd/cosign ;;
  kubeconform) version=0.8.0 go_package=github.com/yannh/kubeconform/cmd/kubeconform ;;
  mdbook) version=0.5.2 ;;
  syft) version=1.44.0 go_package=github.com/anchore/syft/cmd/syft ;;
  *) echo "tools: unknown tool $name" >&2; exit 2 ;;
esac
tools=${DRYDOCK_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/drydock}/tools
bin=$tools/$name-$version/bin

compile() {
  echo "tools: building $name $version into $bin, once per machine; this takes some minutes"
  if [ -n "$go_package" ]; then
    GOBIN=$bin CGO_ENABLED=0 go install "$go_package@v$version"
  else
    CARGO_TARGET_DIR=$tools/build-$name CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 \
      cargo install --quiet --debug --locked --root "${bin%/bin}" "$name@$version" && rm -rf "$tools/build-$name"
  fi
} >&2

if [ ! -x "$bin/$name" ]; then
  if prebuilt=$("$(dirname "${BASH_SOURCE[0]}")/prebuilt.sh" "$name" "$version"); then
    bin=$prebuilt
  elif ! compile; then
    echo "tools: $name $version cannot be built: install it as $bin/$name" >&2
    exit 1
  fi
fi
echo "$bin/$name"
