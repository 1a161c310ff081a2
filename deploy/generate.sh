#!/usr/bin/env bash
# Renders the plain manifests, the kustomization's resources and the table of values from the chart. Needs helm, in $HELM or on the PATH.
#
#   generate.sh [--check]    --check writes nothing, and fails if a file is out of date
set -euo pipefail

mode=$*
[[ -z $mode || $mode == --check ]] || { echo "usage: $0 [--check]" >&2; exit 2; }
deploy=$(dirname "$0")
stale=0

# generate FILE SOURCE COMMAND...
generate() {
  local file=$deploy/$1 notice="Generated from deploy/$2 by deploy/generate.sh." text
  if [[ $file == *.md ]]; then notice="<!-- $notice -->"; else notice="# $notice"; fi
  text=$notice$'\n'$("${@:3}")
  if [[ $mode == --check ]]; then
    diff -u "$file" - <<<"$text" || stale=1
  else
    printf '%s\n' "$text" >"$file"
  fi
}

# Helm versions differ in blank lines.
render() {
  "${HELM:-helm}" template drydock "$deploy/chart" --namespace drydock-system --kube-version 1.32.0 "$@" |
    sed -e 1d -e '/^# Source: /d' -e '/^$/d'
}

# plain VALUES NAME...: these settings are fixed, since the files are applied over existing installations.
# They have no installer, so a controller must be able to start on a node whose label is out of date.
plain() {
  local name
  for name in "${@:2}"; do
    generate "$name.yaml" chart render --show-only "templates/$name.yaml" --set "$1" \
      --set storage.accessMode=ReadWriteOncePod,certificates.mode=cert-manager,networkPolicy.enabled=true \
      --set surge.unreadyDelaySeconds=0,controller.avoidDrainedNodes=preferred \
      --set 'networkPolicy.controlPlane.cidrs={192.0.2.0/24},networkPolicy.controlPlane.konnectivity=true' \
      --set 'bridge.annotations.cert-manager\.io/inject-ca-from=drydock-system/drydock-controller'
  done
}

# A chart cannot read files outside its directory.
for alerts in alerts{,-etcd,-backup}.yaml; do
  generate "chart/files/$alerts" "monitoring/$alerts" cat "$deploy/monitoring/$alerts"
done
generate chart/README.md chart/values.yaml awk -f "$deploy/values-table.awk" "$deploy/chart/values.yaml"
# The kustomization must also apply on GKE, which restricts FlowSchemas.
generate base/drydock.yaml chart render --set flowSchema=false
generate jobs/uninstall.yaml chart render --show-only templates/installer/uninstall.yaml --set uninstall.templateHooks=true
plain bridge.mode=off rbac/{accounts,apiserver,controller,people,quota} apiserver/{service,statefulset} controller/deployment \
  certificates/cert-manager network/policy flowcontrol/flowschema
# The released quota: a larger database than the new one allows would stop taking writes.
plain bridge.mode=off,storage.backend=etcd,etcd.quotaGiB=8 etcd/{apiserver,etcd,network,certificates/cert-manager}
plain bridge.mode=drains bridge/{cert-manager,rbac,service,webhook}

((stale == 0)) || { echo "manifests are out of date: edit their source, then run deploy/generate.sh" >&2; exit 1; }
