#!/usr/bin/env bash
# Writes an image archive without a daemon or a registry. The first program is the entrypoint.
#
#   pack.sh ARCHIVE NAME:TAG PROGRAM...
#
#   IMAGE_ARCHITECTURE   default: this machine's
set -euo pipefail

[ $# -ge 3 ] || { echo "usage: pack.sh ARCHIVE NAME:TAG PROGRAM..." >&2; exit 2; }
here=$(dirname "${BASH_SOURCE[0]}")
archive=$1 reference=$2
shift 2
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

"$here/rootfs.sh" "$work/rootfs" "$@"
# Fixed times and owners: the same programs give the same layer.
tar --create --file "$work/layer.tar" --directory "$work/rootfs" --owner=0 --group=0 --sort=name --mtime=@0 .
image=$work/layout:image
umoci init --layout "$work/layout"
umoci new --image "$image"
umoci raw add-layer --image "$image" "$work/layer.tar"
umoci config --image "$image" ${IMAGE_ARCHITECTURE:+--architecture "$IMAGE_ARCHITECTURE"} \
  --config.user 65532:65532 --config.env PATH=/usr/local/bin \
  --config.entrypoint "/usr/local/bin/${1##*/}" \
  --config.label "org.opencontainers.image.title=${reference%:*}" \
  --config.label "org.opencontainers.image.version=${reference##*:}" \
  --config.label "org.opencontainers.image.revision=$(git -C "$here" rev-parse HEAD 2>/dev/null || echo unknown)" \
  --config.label org.opencontainers.image.licenses=Apache-2.0
skopeo copy --quiet "oci:$image" "docker-archive:$work/image.tar:$reference"
mkdir -p "$(dirname "$archive")"
mv "$work/image.tar" "$archive"
