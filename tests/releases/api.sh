#!/usr/bin/env bash
# Fails if a program written against the library crates of the last release, with their default features, without
# them, or with any that the release had, may no longer compile.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
crates=(drydock-client drydock-proto drydock-machinery drydock-storage)
checks=$("$root/.ci/tool.sh" cargo-semver-checks)
release=$("$root/tests/releases/build.sh" --source)
export CARGO_TARGET_DIR=${release%/*}/api CARGO_INCREMENTAL=0
cd "$root"
RUSTUP_TOOLCHAIN=$(rustup show active-toolchain | cut -d ' ' -f 1)
export RUSTUP_TOOLCHAIN

# Each feature v0_N is compared by itself: a field that is new behind one of them breaks the programs that enable just that one.
mapfile -t variants < <(printf '%s\n' default no-default && sed -n 's/^\(v0_[0-9]*\) = .*/\1/p' "$release/client/Cargo.toml")

# describe CHECKOUT DIRECTORY: writes the rustdoc JSON of the crates for each variant. Left to itself, cargo-semver-checks would
# compile the dependencies once for each crate and checkout.
describe() (
  cd "$1"
  # Cargo does not tell two checkouts apart.
  cargo clean --quiet --locked "${crates[@]/#/--package=}"
  rm -rf "$CARGO_TARGET_DIR/doc" "$2" "$2.new"
  mkdir "$2.new"
  for variant in "${variants[@]}"; do
    case $variant in
      default) features=() ;;
      no-default) features=(--no-default-features) ;;
      # A bare name applies to every package that has such a feature.
      *) features=("--features=$variant,conformance,failpoints") ;;
    esac
    # Not --workspace, which would turn on the features of unreleased fields.
    RUSTC_BOOTSTRAP=1 RUSTDOCFLAGS="-Z unstable-options --output-format=json --document-private-items --document-hidden-items --cap-lints=allow" \
      "$root/storage/rocksdb/cargo.sh" doc --quiet --locked --lib --no-deps "${crates[@]/#/--package=}" "${features[@]}"
    mv "$CARGO_TARGET_DIR/doc" "$2.new/$variant"
  done
  mv "$2.new" "$2"
)

baseline=$release/api-$RUSTUP_TOOLCHAIN current=$CARGO_TARGET_DIR/current
[ -d "$baseline/no-default" ] || describe "$release" "$baseline"
describe "$root" "$current"
status=0
for variant in "${variants[@]}"; do
  for crate in "${crates[@]//-/_}"; do
    echo "api: $crate, $variant" >&2
    "$checks" semver-checks --release-type minor \
      --baseline-rustdoc "$baseline/$variant/$crate.json" --current-rustdoc "$current/$variant/$crate.json" || status=1
  done
done
exit $status
