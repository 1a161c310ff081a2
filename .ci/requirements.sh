#!/usr/bin/env bash
# Names what the build needs and cannot install, before anything is compiled. It must also run in macOS's Bash 3.
#
#   requirements.sh      Linux and Rust
#   requirements.sh go   Go, for the control plane of the tests
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

fail() { echo "requirements: $*" >&2; exit 1; }

# require NAME VERSION ADVICE COMMAND...: fails unless the command prints this version or a newer one.
require() {
  local printed
  printed=$("${@:4}") || printed=
  [[ $printed =~ [0-9]+\.[0-9]+ ]] || fail "$1 $2 is missing: $3"
  printf '%s\n' "$2" "${BASH_REMATCH[0]}" | sort -CV || fail "$1 $2 is needed, and this is ${BASH_REMATCH[0]}: $3"
}

system=$(uname -s)
[ "$system" = Linux ] || fail "the server and the tests need Linux, and this is $system: use a Linux container or VM." \
  "The plugin builds here, with: cargo install --locked --path cli"

if [ "${1:-}" = go ]; then
  # Inside a module, an older Go may fetch the release that it names.
  cd tests/cluster/kwok
  require Go 1.27 "the tests compile parts of their control plane; install it from https://go.dev/dl" go version
else
  require Rust "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)" "get rustup from https://rustup.rs, and run rustup toolchain install here" cargo --version
fi
