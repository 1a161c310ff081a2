#!/usr/bin/env bash
# Builds the last release from the Git history, once per machine, and prints the directory with its source and its bin/.
#
#   build.sh [--source]   with the flag, nothing is compiled
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
cache=${DRYDOCK_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/drydock}/releases
read -r commit _ < <(tail -n 1 "$root/tests/releases/commits")
release=$cache/$commit
programs=(drydock-apiserver drydock-controller drydock-installer drydock-node-agent kubectl-drydock)

mkdir -p "$cache"
exec 9>"$cache/.lock"
flock 9
if [ ! -d "$release" ]; then
  git -C "$root" cat-file -e "$commit" || { echo "releases: this clone lacks $commit: run git fetch --unshallow" >&2; exit 1; }
  rm -rf "$cache/.source"
  git -C "$root" archive --prefix=.source/ "$commit" | tar --extract --touch --directory "$cache"
  mv "$cache/.source" "$release"
fi
if [ "${1:-}" != --source ] && [ ! -d "$release/bin" ]; then
  echo "releases: building $commit once into $release" >&2
  cd "$release"
  # Cargo does not tell two checkouts apart, so releases have a target directory of their own.
  CARGO_TARGET_DIR=$cache/target CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false \
    "$root/storage/rocksdb/cargo.sh" build --locked --workspace "${programs[@]/#/--bin=}"
  install -D -t .bin "${programs[@]/#/$cache/target/debug/}"
  mv .bin bin
  rm -rf "$cache/target"
fi
echo "$release"
