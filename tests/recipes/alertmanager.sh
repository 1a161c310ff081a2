#!/usr/bin/env bash
# Asks amtool who gets which alert, once the manual's routes for Slack are added to a configuration.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
config=$work/alertmanager.yml
if ! amtool=$(command -v amtool); then
  # Unpacked, not installed: the package starts a service.
  apt-get update -qq
  (cd "$work" && apt-get download -qq -o APT::Sandbox::User=root prometheus-alertmanager && dpkg-deb --extract ./*.deb .)
  amtool=$work/usr/bin/amtool
fi
sed -n '/yaml test=alertmanager$/,/^`/p' docs/guides/rollouts.md | sed -e '/^`/d' \
  -e '/^route:/a\  receiver: default' \
  -e '/continue: true/a\    - {matchers: [rollout = ceph], receiver: storage}' \
  -e '/^receivers:/a\  - name: default\n  - name: storage' >"$config"

# reaches RECEIVERS LABEL...
reaches() { "$amtool" config routes test --config.file="$config" --verify.receivers="$1" "${@:2}"; }

for alert in Failed Blocked BreakerTripped; do reaches rollouts,default alertname=DrydockRollout$alert severity=warning; done
for alert in Started NodeActive Complete; do reaches rollouts alertname=DrydockRollout$alert severity=info; done
reaches rollouts,storage alertname=DrydockRolloutFailed severity=warning rollout=ceph
reaches default alertname=DrydockEvictionsFail severity=warning
