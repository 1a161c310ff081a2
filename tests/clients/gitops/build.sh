#!/usr/bin/env bash
# Builds GitOps clients, once per machine and version, and prints the path of each.
#
#   build.sh [PROGRAM...]   kustomize, or programs of this folder (default: all)
#
#   DRYDOCK_CACHE   where builds are kept (default: ${XDG_CACHE_HOME:-~/.cache}/drydock)
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=${DRYDOCK_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/drydock}/clients
command -v go >/dev/null || { echo "clients: Go is missing; install Go 1.27 or newer (https://go.dev/dl)" >&2; exit 1; }
[ $# -gt 0 ] || set -- argo-cd controller flux flux-health kustomize

export GOWORK=off CGO_ENABLED=0
key=$({ cat "$here"/{,argo-cd/}{go.mod,go.sum} "$here"/*/main.go "$here"/../../../clients/go/coordination/*/*.go; go version; } | sha256sum | cut -c1-12)
folder=$cache/gitops-$key
mkdir -p "$folder"
exec 9>"$cache/.gitops.lock"
for program; do
  [ -x "$folder/$program" ] || flock 9
  if [ ! -x "$folder/$program" ]; then
    echo "clients: building $program once into $folder (up to 3 minutes on 2 cores)" >&2
    # argo-cd is a module of its own: it fixes the versions of Kubernetes' modules, older ones than the others use.
    directory=$here/$program package=.
    [ "$program" != kustomize ] || directory=$here package=sigs.k8s.io/kustomize/kustomize/v5
    go -C "$directory" build -mod=readonly -trimpath -buildvcs=false -ldflags="-s -w" -o "$folder/.incomplete" "$package"
    mv "$folder/.incomplete" "$folder/$program"
  fi
  echo "$folder/$program"
done
