#!/usr/bin/env bash
# Runs cargo with what the native dependencies need: RocksDB, jemalloc, libclang and protoc.
#
#   cargo.sh ARGUMENT...
#   cargo.sh --print-config   prints the settings of an unoptimized build as a configuration file of Cargo, for `make setup`
#
# Unoptimized builds take all four from conda-forge, which needs no root and saves minutes of compiling. Their programs load the two
# libraries from the cache. Optimized builds, and all builds without micromamba, compile them and link them statically.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
prebuilt=$root/.ci/prebuilt.sh

is_optimized() {
  [[ " $* " =~ \ (--release|--profile[\ =](release|dist|bench))\  ]]
}

# The crate's version ends in that of RocksDB, as in 0.19.0+11.8.1.
version=$(sed -n '/^name = "librocksdb-sys"$/{n;s/.*+\(.*\)"/\1/p}' "$root/Cargo.lock")

rpath=
if ! is_optimized "$@" && libraries=$("$prebuilt" rocksdb "$version" jemalloc=5.3.0) \
  && clang=$("$prebuilt" libclang 22.1.6) && protobuf=$("$prebuilt" libprotobuf 7.35.1); then
  export ROCKSDB_LIB_DIR=${libraries%/bin}/lib LIBCLANG_PATH=${clang%/bin}/lib PROTOC=$protobuf/protoc
  export JEMALLOC_OVERRIDE=$ROCKSDB_LIB_DIR/libjemalloc.so
  unset ROCKSDB_STATIC
  # This libclang has no stddef.h or stdbool.h of its own.
  BINDGEN_EXTRA_CLANG_ARGS="-isystem $(cc -print-file-name=include)"
  # The libraries need the newer libstdc++ that lies beside them.
  rpath=-Clink-arg=-Wl,-rpath,$ROCKSDB_LIB_DIR
  export BINDGEN_EXTRA_CLANG_ARGS RUSTFLAGS="${RUSTFLAGS:+$RUSTFLAGS }$rpath" RUSTDOCFLAGS="${RUSTDOCFLAGS:+$RUSTDOCFLAGS }$rpath"
else
  "$root/.ci/tools.sh"
  ROCKSDB_LIB_DIR=$("$root/storage/rocksdb/build.sh")
  export ROCKSDB_LIB_DIR ROCKSDB_STATIC=1
fi

if [ "${1:-}" = --print-config ]; then
  echo "# Written by make setup, for this machine."
  echo "[env]"
  if [ -z "$rpath" ]; then
    printf "%s = '%s'\n" ROCKSDB_LIB_DIR "$ROCKSDB_LIB_DIR" ROCKSDB_STATIC 1
    exit 0
  fi
  for name in ROCKSDB_LIB_DIR JEMALLOC_OVERRIDE LIBCLANG_PATH BINDGEN_EXTRA_CLANG_ARGS PROTOC; do echo "$name = '${!name}'"; done
  # Flags for a target are added to those in the user's own configuration, such as the choice of a linker.
  cat <<TOML
# storage/rocksdb/guard.rs reads this.
DRYDOCK_PREBUILT_LIBRARIES = '1'

[target.'cfg(target_os = "linux")']
rustflags = ['$rpath']

[build]
rustdocflags = ['$rpath']
TOML
elif [ -n "$rpath" ]; then
  exec cargo "$@"
else
  if [[ " $* " =~ \ --profile[\ =]dist\  ]]; then compiler=lto; else compiler=rustc; fi
  export CARGO_BUILD_JOBS=${CARGO_BUILD_JOBS:-$("$root/storage/rocksdb/jobs.sh" "$compiler")}
  exec "$root/storage/rocksdb/without-setup.sh" "$@"
fi
