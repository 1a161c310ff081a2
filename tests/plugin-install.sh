#!/usr/bin/env bash
# Proves that the plugin installs outside the checkout, without RocksDB or protoc: with `cargo install --git` from the
# last commit, and from the krew archive of that program, with krew and with tar.
#
#   tests/plugin-install.sh [BIN_DIRECTORY]
#
# With a directory, its kubectl-drydock is packed and cargo is not run.
set -euo pipefail

fail() { echo "plugin-install.sh: $*" >&2; exit 1; }

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cache=${DRYDOCK_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/drydock}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
bin=$(realpath -m "${1:-$work/cargo/bin}")
cd "$work"

# Runs the plugin with nothing but its own directory in the environment.
runs() {
  env -i PATH="$1" kubectl-drydock doctor --help >help || fail "$1/kubectl-drydock does not run"
  grep -q 'kubectl drydock doctor' help || fail "$1/kubectl-drydock has no doctor command"
}

if [ $# -eq 0 ]; then
  mkdir trap
  printf '#!/bin/sh\ntouch "%s"\nexit 1\n' "$work/protoc-ran" >trap/protoc
  chmod +x trap/protoc
  # rust-toolchain.toml does not apply outside the checkout.
  toolchain=$(sed -n 's/^channel = "\(.*\)"/\1/p' "$root/rust-toolchain.toml")
  env -u ROCKSDB_LIB_DIR -u ROCKSDB_STATIC -u PROTOC PATH="$work/trap:$PATH" RUSTUP_TOOLCHAIN="${RUSTUP_TOOLCHAIN:-$toolchain}" \
    cargo install --git "file://$root" --rev "$(git -C "$root" rev-parse HEAD)" drydock-cli --debug --locked \
    --root "$work/cargo" --target-dir "$cache/plugin-install" --message-format json-render-diagnostics >build.json
  # The messages also list crates that were cached.
  grep -o '"package_id":"[^"]*"' build.json | sort -u >crates || true
  grep -q 'drydock-cli@' crates || fail "cargo did not list the crates that it used"
  if grep -E '#(librocksdb-sys|etcd-client|protobuf-src|protoc[^@]*)@' crates; then fail "these crates need RocksDB or protoc"; fi
  [ ! -e protoc-ran ] || fail "the build ran protoc"
  runs "$bin"
  echo "cargo install: ok"
fi

manifest=$(DRYDOCK_BIN_DIR=$bin "$root/deploy/krew/package.sh" "$work/dist" https://example.com/kubectl-drydock.tar.gz)
archive=$(echo "$work"/dist/*.tar.gz)
echo "$(sed -n 's/^ *sha256: //p' "$manifest")  $archive" | sha256sum --check --quiet
krew=$("$root/tests/cluster/build.sh" krew)/krew
# krew insists on an index, even for a local manifest.
git init --quiet krew/index/default
git -C krew/index/default remote add origin "$work/krew/index/default"
KREW_ROOT=$work/krew KREW_NO_UPGRADE_CHECK=1 PATH="$work/krew/bin:$PATH" "$krew" install --manifest "$manifest" --archive "$archive"
runs "$work/krew/bin"
mkdir unpacked
tar --extract --file "$archive" --directory unpacked
runs "$work/unpacked"
readelf --wide --sections --dynamic krew/bin/kubectl-drydock >elf
if grep -E '\.symtab|\.debug_(info|line)' elf; then fail "the plugin in the archive is not stripped"; fi
if grep -E 'NEEDED.*(rocksdb|stdc\+\+)' elf; then fail "the plugin links RocksDB"; fi
echo "krew archive: ok"
