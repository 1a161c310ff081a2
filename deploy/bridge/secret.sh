#!/usr/bin/env bash
# Writes a new secret into the path of each of Drydock's webhooks. Run it once after you apply webhook.yaml, and with any kind of
# installation to rotate the secrets. The controller accepts the former paths for another 30 s. Requires kubectl.
set -euo pipefail

written=0
while read -r kind name route; do
  found=$(kubectl get "${kind}webhookconfiguration" "$name" --ignore-not-found -o name)
  [ -n "$found" ] || continue
  secret=$(od -An -N16 -tx1 /dev/urandom | tr -d ' \n')
  # Not as an argument, which other users of this machine could see. Flux would remove a field that kubectl manages.
  printf '[{"op": "add", "path": "/webhooks/0/clientConfig/service/path", "value": "/admit/%s/%s"}]' "$route" "$secret" |
    kubectl patch "$found" --type=json --patch-file=/dev/stdin --field-manager=drydock-installer
  written=1
done <<'WEBHOOKS'
validating drydock-eviction-bridge evictions
validating drydock-own-evictions own-evictions
validating drydock-preemption preemptions
mutating drydock-daemonset-gate daemonset-pods
WEBHOOKS
((written)) || { echo "none of Drydock's webhook configurations exists: apply deploy/bridge/webhook.yaml first" >&2; exit 1; }
