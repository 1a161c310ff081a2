#!/usr/bin/env bash
# Generates the types and their deep copies from the OpenAPI document that the server's tests pin.
#
#   generate.sh [--check]   --check changes nothing, and fails if the files are out of date
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
export GOWORK=off CGO_ENABLED=0 GOFLAGS=-trimpath
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp -r "$here/." "$work"
cd "$work"

package=coordination/v1alpha3
go run ./internal/gentypes <"$here/../../apiserver/src/openapi/golden/openapi-v1alpha3.json" >$package/zz_generated.types.go
go tool deepcopy-gen --go-header-file /dev/null --output-file zz_generated.deepcopy.go ./$package
if [ "${1:-}" = --check ]; then
  diff -ru "$here/$package" $package || { echo "the Go types are out of date: run clients/go/generate.sh" >&2; exit 1; }
else
  cp $package/zz_generated.* "$here/$package"
fi
