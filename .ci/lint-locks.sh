#!/usr/bin/env bash
# Checks that each lock file of Cargo and Go matches its manifest, also where only the nightly job builds. It compiles nothing.
# cli/ui/run.sh checks npm's.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

fail() { echo "lint: $*" >&2; exit 1; }

git ls-files '*Cargo.lock' | while read -r lock; do
  update=(cargo update --workspace --manifest-path "${lock%.lock}.toml")
  "${update[@]}" --locked --quiet || fail "if $lock is outdated, run: ${update[*]}"
done

# Go's own check, `go mod tidy -diff`, would download gigabytes.
.ci/tools.sh jq
git ls-files '*go.sum' | while read -r lock; do
  missing=$(go mod edit -json "${lock%.sum}.mod" | jq -r --rawfile sums "$lock" '
    INDEX(.Replace[]?; .Old.Path) as $replaced | .Require[]? | $replaced[.Path].New // . | select(.Version)
    | "\(.Path) \(.Version)" | select([. + ("/go.mod ", " ") | inside($sums)] | all | not)')
  [ -z "$missing" ] || fail "$lock lacks $missing: run go mod tidy there"
done

# A module that uses clients/go from this checkout stops building when clients/go requires newer versions than it does.
git grep -l '=> .*/clients/go$' -- '*go.mod' | while read -r manifest; do
  GOWORK=off go -C "${manifest%/go.mod}" list -mod=readonly -m all >/dev/null || fail "if $manifest is outdated, run go mod tidy there"
done
