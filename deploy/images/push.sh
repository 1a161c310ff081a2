#!/usr/bin/env bash
# Pushes the images of a directory under their own names and tags, and its chart if it has one.
#
#   push.sh ARCHIVE-DIRECTORY REGISTRY[/PATH] [FLAG OF skopeo copy...]
#
#   CHART_PUSH_FLAGS   flags of helm push
#
# For the files of a release, it lists what it pushed, with digests, in ARCHIVE-DIRECTORY/.pushed.
set -euo pipefail
shopt -s nullglob

[ -n "${2:-}" ] || { echo "push: name a registry: make push REGISTRY=registry.example.com/team" >&2; exit 2; }
directory=$1 registry=${2%/} pushed=()
shift 2
archives=("$directory"/*.tar)
[ "${#archives[@]}" -gt 0 ] || { echo "push: $directory has no images: run make images or make release" >&2; exit 1; }

for archive in "${archives[@]}"; do
  if [[ $archive == *.oci.tar ]]; then
    read -r name digest < <(tar --extract --to-stdout --file "$archive" index.json \
      | jq -r '.manifests[0] | "\(.annotations["org.opencontainers.image.ref.name"]) \(.digest)"')
    skopeo copy --quiet --all --preserve-digests "$@" "oci-archive:$archive" "docker://$registry/$name"
    pushed+=("$registry/${name%:*}@$digest")
  else
    name=$(skopeo inspect "docker-archive:$archive" \
      --format '{{index .Labels "org.opencontainers.image.title"}}:{{index .Labels "org.opencontainers.image.version"}}')
    skopeo copy --quiet "$@" "docker-archive:$archive" "docker://$registry/$name"
  fi
  echo "pushed $registry/$name"
done

# The chart goes last: whoever finds it can pull its images.
for chart in "$directory"/drydock-*.tgz; do
  helm=${HELM:-$("$(dirname "${BASH_SOURCE[0]}")/../../tests/cluster/build.sh" helm)/helm}
  read -ra flags <<<"${CHART_PUSH_FLAGS:-}"
  output=$("$helm" push "${flags[@]}" "$chart" "oci://$registry" 2>&1) || { echo "push: $output" >&2; exit 1; }
  pushed+=("$registry/drydock@$(sed -n 's/^Digest: //p' <<<"$output")")
  echo "pushed $(sed -n 's/^Pushed: //p' <<<"$output")"
done
[ "${#pushed[@]}" -eq 0 ] || printf '%s\n' "${pushed[@]}" >"$directory/.pushed"
