#!/usr/bin/env bash
# Checks what is not Rust: ShellCheck; gofmt, go vet and the generated Go types; Ruff and mypy; the web page.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

.ci/tools.sh shellcheck
git ls-files -z --cached --others --exclude-standard '*.sh' .ci/run .ci/nightly | xargs -0 shellcheck

clients/go/generate.sh --check
for module in clients/go examples/go tests/cluster/coredns; do
  gofmt -d $module | diff - /dev/null
  # The flags of the build, whose compiled packages it then shares.
  GOWORK=off CGO_ENABLED=0 go -C $module vet -trimpath ./...
done
# The module's other programs need generated code.
gofmt -d tests/clients/go/load | diff - /dev/null
GOWORK=off CGO_ENABLED=0 go -C tests/clients/go vet -trimpath ./load

python=$(tests/clients/python/build.sh)
"$python" -m ruff check --quiet --no-cache deploy docs/site examples tests/nodes tests/*.py tests/clients/python/outage.py
"$python" -m mypy --strict --ignore-missing-imports --no-error-summary --cache-dir /dev/null deploy/release tests/*.py docs/site examples/{python,postgresql,http-handover,checkpoint} tests/nodes/*.py tests/clients/python/outage.py

cli/ui/run.sh lint
