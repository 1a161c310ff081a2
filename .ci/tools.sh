#!/usr/bin/env bash
# Checks for the tools in these Debian packages, or in those that a build without conda-forge needs. With apt-get it installs what is
# missing; on other systems it names the missing commands.
#
#   tools.sh [PACKAGE...]
set -euo pipefail

has() { command -v "$1" >/dev/null; }

# The command by which a package is recognized; nothing for one that has only libraries or data.
command_of() {
  case $1 in
    lib* | python3-* | fonts-* | ca-certificates) ;;
    binutils) echo readelf ;;
    binutils-*) echo "${1#binutils-}-readelf" | sed s/x86-64/x86_64/ ;;
    dbus-bin) echo dbus-send ;;
    g++-*) echo "${1#g++-}-g++" | sed s/x86-64/x86_64/ ;;
    iproute2) echo ip ;;
    nftables) echo nft ;;
    ninja-build) echo ninja ;;
    protobuf-compiler) echo protoc ;;
    qemu-user) echo qemu-aarch64 ;;
    *) echo "$1" ;;
  esac
}

has cargo || { echo "tools: cargo is missing: install Rust 1.100 with rustup" >&2; exit 1; }
[ $# -gt 0 ] || set -- libclang-dev cmake ninja-build g++ make protobuf-compiler libprotobuf-dev python3
packages=() commands=()
for package in "$@"; do
  name=$(command_of "$package")
  if has dpkg-query; then
    if dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null | grep -qx installed; then continue; fi
  elif [ "$package" = libclang-dev ]; then
    # The build would miss it only after it has compiled RocksDB.
    if [ -n "${LIBCLANG_PATH:-}" ] || has clang || has llvm-config || compgen -G '/usr/lib*/libclang.so*' >/dev/null; then continue; fi
  elif [ -z "$name" ]; then
    # Other systems name their libraries differently. The program that needs one says if it is missing.
    continue
  fi
  if [ -z "$name" ] || ! has "$name"; then packages+=("$package") commands+=("${name:-$package}"); fi
done
[ "${#packages[@]}" -gt 0 ] || exit 0

as_root=(env)
[ "$(id -u)" -eq 0 ] || as_root=(sudo)
if ! has apt-get || ! has "${as_root[0]}"; then
  echo "tools: ${commands[*]} not found: install with your package manager (on Debian: ${packages[*]})" >&2
  exit 1
fi
echo "tools: installing ${packages[*]}" >&2
export DEBIAN_FRONTEND=noninteractive
"${as_root[@]}" apt-get update -qq
"${as_root[@]}" apt-get install -y -qq --no-install-recommends "${packages[@]}" >/dev/null
