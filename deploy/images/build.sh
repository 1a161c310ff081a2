#!/usr/bin/env bash
# Packs Drydock's images from built programs, under the names that the manifests use.
#
#   build.sh PROGRAM-DIRECTORY ARCHIVE-DIRECTORY
#
#   IMAGE_TAG   default: the version that the server prints
set -euo pipefail

[ $# -eq 2 ] || { echo "usage: build.sh PROGRAM-DIRECTORY ARCHIVE-DIRECTORY" >&2; exit 2; }
pack=$(dirname "${BASH_SOURCE[0]}")/pack.sh
version=${IMAGE_TAG:-$("$1/drydock-apiserver" --version | cut -d ' ' -f 2)}
"$pack" "$2/drydock-apiserver.tar" "drydock-apiserver:$version" "$1/drydock-apiserver"
"$pack" "$2/drydock-controller.tar" "drydock-controller:$version" "$1"/drydock-{controller,installer}
"$pack" "$2/drydock-node-agent.tar" "drydock-node-agent:$version" "$1/drydock-node-agent"
du -h "$2"/drydock-{apiserver,controller,node-agent}.tar >&2
