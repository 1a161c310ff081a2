#!/usr/bin/env bash
# Checks licences, sources and banned crates of all dependencies by deny.toml, and known vulnerabilities where their database is at
# hand.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

deny=$(.ci/tool.sh cargo-deny)
checks=(licenses bans sources)
# The database of advisories is a Git repository that not every network reaches.
if git ls-remote --exit-code https://github.com/rustsec/advisory-db HEAD >/dev/null 2>&1; then
  checks+=(advisories)
else
  echo "lint: the database of advisories cannot be reached: known vulnerabilities are not checked" >&2
fi
"$deny" --locked --log-level warn check --hide-inclusion-graph "${checks[@]}"
