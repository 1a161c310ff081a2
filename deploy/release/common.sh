# shellcheck shell=bash
# What the scripts of a release share.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
# Programs for other platforms cannot be asked for their version.
# shellcheck disable=SC2034
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' "$root/Cargo.toml")

fail() { echo "release: $*" >&2; exit 1; }

# rust_target OS/ARCH
rust_target() {
  case $1 in
    linux/amd64) echo x86_64-unknown-linux-gnu ;;
    linux/arm64) echo aarch64-unknown-linux-gnu ;;
    darwin/amd64) echo x86_64-apple-darwin ;;
    darwin/arm64) echo aarch64-apple-darwin ;;
    windows/amd64) echo x86_64-pc-windows-gnu ;;
    *) fail "unknown platform $1: choose from linux/amd64, linux/arm64, darwin/amd64, darwin/arm64 and windows/amd64" ;;
  esac
}
