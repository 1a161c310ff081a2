#!/usr/bin/env bash
# Compiles the programs of one platform: all of them for Linux, and the plugin for macOS and Windows.
#
#   compile.sh OS/ARCH PROFILE DIRECTORY [--without-plugin]
#
#   REGISTRY, RELEASE_URL     with both, the plugin prints commands that install from that address
#   CARGO_BUILD_JOBS          default: one for each core, as far as the memory lasts
#   CROSS_ROCKSDB_OPT_LEVEL   0 to 3 (default): the optimisation of RocksDB for another architecture than this machine's
source "$(dirname "${BASH_SOURCE[0]}")/../../deploy/release/common.sh"

[[ $# -eq 3 || $# -eq 4 && $1 == linux/* && $4 == --without-plugin ]] \
  || { echo "usage: compile.sh OS/ARCH PROFILE DIRECTORY, or compile.sh linux/ARCH PROFILE DIRECTORY --without-plugin" >&2; exit 2; }
platform=$1 profile=$2
target=$(rust_target "$platform")
mkdir -p "$3"
directory=$(cd "$3" && pwd)
cd "$root"
cache=${DRYDOCK_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/drydock}
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$cache/target}
host=$(rustc -vV | sed -n 's/^host: //p')
if [[ $target == *-darwin && $host != *-darwin && -z ${SDKROOT:-} ]]; then
  fail "the plugin for $platform links Apple's Security framework: build it on a Mac, or set SDKROOT to a macOS SDK"
fi

# macOS has Bash 3, which cannot convert case.
upper() { echo "$1" | tr a-z- A-Z_; }

subcommand=build flags=(--locked --profile "$profile") output=$CARGO_TARGET_DIR
if [ "$target" != "$host" ]; then
  rustup target add "$target"
  flags+=(--target "$target")
  output+=/$target
fi
if [ "$profile" = dev ]; then output+=/debug; else output+=/$profile; fi

if [[ $platform == linux/* ]]; then
  programs=(drydock-apiserver drydock-controller drydock-installer drydock-node-agent)
  # Not --workspace, which would turn on the features that the tests need.
  flags+=(--package=drydock-{server,controller,installer,node-agent})
  if [ $# -eq 3 ]; then programs+=(kubectl-drydock) flags+=(--package=drydock-cli); fi
  flags+=("${programs[@]/#/--bin=}")
  .ci/tools.sh
  if [ "$target" = "$host" ]; then
    ROCKSDB_LIB_DIR=$(storage/rocksdb/build.sh)
  else
    gnu=${target/-unknown/}
    .ci/tools.sh "g++-${gnu/_/-}"
    export "CARGO_TARGET_$(upper "$target")_LINKER=$gnu-gcc"
    ROCKSDB_LIB_DIR=$(storage/rocksdb/build.sh "$gnu" "${CROSS_ROCKSDB_OPT_LEVEL:-3}")
  fi
  export ROCKSDB_LIB_DIR ROCKSDB_STATIC=1
  # jemalloc aborts on a kernel whose pages are larger than it was built for, and some arm64 kernels use 64 KiB.
  export AARCH64_UNKNOWN_LINUX_GNU_JEMALLOC_SYS_WITH_LG_PAGE=16
  # jemalloc's Makefile would add debug information, whatever the profile says.
  export EXTRA_CFLAGS=-g0
else
  programs=(kubectl-drydock)
  [[ $platform != windows/* ]] || programs=(kubectl-drydock.exe)
  flags+=(--package drydock-cli --bin kubectl-drydock)
  export "CARGO_PROFILE_$(upper "$profile")_STRIP=symbols" AWS_LC_SYS_PREBUILT_NASM=1
  if [[ $host != *-darwin ]]; then
    zigbuild=0.24.0 zig=0.15.2
    venv=$cache/tools/cargo-zigbuild-$zigbuild-$zig
    if [ ! -x "$venv/bin/cargo-zigbuild" ]; then
      .ci/tools.sh python3-venv
      python3 -m venv "$venv"
      "$venv/bin/pip" install --quiet --only-binary=:all: "cargo-zigbuild==$zigbuild" "ziglang==$zig"
    fi
    PATH=$venv/bin:$PATH
    subcommand=zigbuild
  fi
fi

# Inline functions are then compiled once for each crate, and nothing is optimised twice. Cargo.toml leaves this out, since a
# rebuild after an edit would use one core.
export CARGO_PROFILE_RELEASE_CODEGEN_UNITS=1
# As one unit, the library of the server takes over 2 GiB to compile, and that of the controller is larger.
[ "$profile" != release ] || flags+=(--config=profile.release.package.drydock-{apiserver,controller}.codegen-units=16)
if [ "$profile" = dist ]; then compiler=lto; else compiler=rustc; fi
export CARGO_BUILD_JOBS=${CARGO_BUILD_JOBS:-$(storage/rocksdb/jobs.sh "$compiler")}
DRYDOCK_RELEASE_URL=$(published_url) storage/rocksdb/without-setup.sh "$subcommand" "${flags[@]}"
install "${programs[@]/#/$output/}" "$directory"
