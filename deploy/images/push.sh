#!/usr/bin/env bash
# Pushes image archives under their own names and tags, with the credentials of `skopeo login` or `docker login`.
#
#   push.sh ARCHIVE-DIRECTORY REGISTRY[/PATH] [FLAG OF skopeo copy...]
set -euo pipefail

[ -n "${2:-}" ] || { echo "push: name a registry: make push REGISTRY=registry.example.com/team" >&2; exit 2; }
for archive in "$1"/*.tar; do
  [ -f "$archive" ] || { echo "push: $1 has no images: run make images" >&2; exit 1; }
  name=$(skopeo inspect "docker-archive:$archive" \
    --format '{{index .Labels "org.opencontainers.image.title"}}:{{index .Labels "org.opencontainers.image.version"}}')
  skopeo copy --quiet "${@:3}" "docker-archive:$archive" "docker://${2%/}/$name"
  echo "pushed ${2%/}/$name"
done
