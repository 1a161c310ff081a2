#!/usr/bin/env bash
# Builds an earlier release from the history, once per machine, and prints the directory with its bin/ and deploy/.
#
#   release.sh COMMIT
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
cache=${DRYDOCK_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/drydock}/releases
commit=${1:?usage: release.sh COMMIT}

if [ ! -d "$cache/$commit/bin" ]; then
  echo "release: building $commit once into $cache/$commit" >&2
  mkdir -p "$cache/$commit"
  git -C "$root" archive "$commit" | tar --extract --touch --directory "$cache/$commit"
  cd "$cache/$commit"
  # Cargo does not tell two checkouts apart, so releases have a target directory of their own.
  ROCKSDB_LIB_DIR=$(storage/rocksdb/build.sh) ROCKSDB_STATIC=1 CARGO_TARGET_DIR=$cache/target \
    cargo build --locked --workspace --bin drydock-apiserver --bin drydock-controller
  mkdir -p .bin
  cp "$cache"/target/debug/drydock-{apiserver,controller} .bin
  mv .bin bin
fi
echo "$cache/$commit"
