#!/usr/bin/env bash
# Writes the files of a release from compiled programs: images, the chart and its values files, the plugin's archives, SBOMs,
# licences, notes and checksums.
#
#   pack.sh NEW-DIRECTORY OS/ARCH=PROGRAM-DIRECTORY...
#
#   REGISTRY      the default of the chart's image.registry
#   RELEASE_URL   where the files will be published, for krew's manifest and, with REGISTRY, for the commands that users are shown
#   RELEASE_TAG   if set, it must be the version with a v before it
source "$(dirname "${BASH_SOURCE[0]}")/../../deploy/release/common.sh"

[ $# -ge 2 ] || { echo "usage: pack.sh NEW-DIRECTORY OS/ARCH=PROGRAM-DIRECTORY..." >&2; exit 2; }
[ ! -e "$1" ] || fail "$1 exists already"
check_release
published=$(published_url)
destination=$1
shift
for pair in "$@"; do
  rust_target "${pair%%=*}" >/dev/null
  compgen -G "${pair#*=}/kubectl-drydock*" >/dev/null || fail "${pair#*=} has no programs: run make release-programs PLATFORMS=${pair%%=*}"
  grep -qF "$published" "${pair#*=}"/kubectl-drydock* || fail "the plugin in ${pair#*=} was compiled without this REGISTRY and RELEASE_URL"
done
"$root/.ci/tools.sh" binutils ca-certificates jq python3 skopeo umoci
syft=$("$root/.ci/tool.sh" syft)
helm=$("$root/tests/cluster/build.sh" helm)/helm
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
dist=$work/dist
mkdir "$dist"

# crates OS/ARCH PROGRAM...: prints the crates that the programs depend on, as lines of JSON.
crates() {
  (cd "$root" && cargo metadata --locked --format-version 1 --filter-platform "$(rust_target "$1")") | jq -c '
    (.resolve.nodes | map({key: .id, value: [.deps[] | select(any(.dep_kinds[]; .kind == null)).pkg]}) | from_entries) as $needs
    | def widen: [.[], $needs[.[]][]] | unique;
    ([.packages[] | select(any(.targets[]; .kind == ["bin"] and (.name | IN($ARGS.positional[])))).id] | until(widen == .; widen)) as $ids
    | .packages[] | select(.id | IN($ids[]))' --args "${@:2}"
}

# sbom NAME TAR-FILE [OS/ARCH]: describes the files, the packages and, with a platform, the crates of the programs in an archive.
sbom() {
  local content=$work/content programs
  mkdir "$content"
  tar --extract --touch --file "$2" --directory "$content"
  if [ $# -eq 3 ]; then
    mapfile -t programs < <(find "$content" -type f -executable -printf '%f\n' | sed 's/\.exe$//')
    crates "$3" "${programs[@]}" | tee -a "$work/crates" \
      | jq -r '"[[package]]\nname = \"\(.name)\"\nversion = \"\(.version)\"\nsource = \"\(.source // "")\"\n"' >"$content/Cargo.lock"
  fi
  SYFT_CHECK_FOR_APP_UPDATE=false SYFT_FILE_METADATA_SELECTION=all "$syft" scan --quiet "dir:$content" --base-path "$content" \
    --source-name "$1" --source-version "$version" --output "spdx-json=$dist/$1.spdx.json"
  rm -rf "$content"
}

# add_images ARCH PROGRAM-DIRECTORY: adds the images of an architecture to one OCI layout for each name.
add_images() {
  local archive name layout layer
  "$root/deploy/images/base.sh" "$work/base-$1" "$1"
  IMAGE_TAG=$version IMAGE_ARCHITECTURE=$1 IMAGE_BASE=$work/base-$1 "$root/deploy/images/build.sh" "$2" "$work/images-$1"
  for archive in "$work/images-$1"/*.tar; do
    name=$(basename "$archive" .tar) layout=$work/layouts/$name
    mkdir -p "$layout"
    skopeo copy --quiet "docker-archive:$archive" "oci:$layout:$1"
    layer=$(skopeo inspect --raw "oci:$layout:$1" | jq -r '.layers[0].digest | sub(":"; "/")')
    sbom "$name-$version-linux-$1" "$layout/blobs/$layer" "linux/$1"
  done
  rm -rf "$work/images-$1"
}

# write_index LAYOUT: puts the layout's images under one index, and writes it as an OCI archive.
write_index() {
  local name=${1##*/} type=application/vnd.oci.image.index.v1+json digest
  jq -c --arg type $type '{schemaVersion: 2, mediaType: $type, manifests: [.manifests[]
    | {mediaType, digest, size, platform: {os: "linux", architecture: .annotations["org.opencontainers.image.ref.name"]}}]}' \
    "$1/index.json" >"$work/index"
  digest=$(sha256sum "$work/index" | cut -d ' ' -f 1)
  jq -nc --arg type $type --arg digest "sha256:$digest" --argjson size "$(wc -c <"$work/index")" --arg name "$name:$version" \
    '{schemaVersion: 2, manifests: [{mediaType: $type, $digest, $size, annotations: {"org.opencontainers.image.ref.name": $name}}]}' \
    >"$1/index.json"
  mv "$work/index" "$1/blobs/sha256/$digest"
  tar --create --file "$dist/$name-$version.oci.tar" --directory "$1" --owner=0 --group=0 --sort=name --mtime=@0 oci-layout index.json blobs
}

for pair in "$@"; do
  platform=${pair%%=*}
  [[ $platform == linux/* ]] || continue
  gnu=$(rust_target "$platform" | sed 's/-unknown//')
  "$root/.ci/tools.sh" "binutils-${gnu/_/-}"
  STRIP=$gnu-strip add_images "${platform#*/}" "${pair#*=}"
done
shopt -s nullglob
for layout in "$work"/layouts/*; do write_index "$layout"; done

url=${RELEASE_URL:-https://example.com/drydock/v$version}
"$root/deploy/krew/package.sh" "$dist" "${url%/}/" "$@" >/dev/null
for pair in "$@"; do
  platform=${pair%%=*} name=kubectl-drydock-$version-${platform/\//-}
  sbom "$name" "$dist/$name.tar.gz" "$platform"
done

cp -rL "$root/deploy/chart" "$work/chart"
cp "$root/LICENSE" "$work/chart"
if [ -n "${REGISTRY:-}" ]; then
  sed -i "s|^  registry: \"\"$|  registry: \"${REGISTRY%/}\"|" "$work/chart/values.yaml"
  "$helm" lint --quiet "$work/chart" >&2 || fail "the chart rejects REGISTRY=$REGISTRY"
fi
"$helm" package "$work/chart" --destination "$dist" >/dev/null
sbom "drydock-$version" "$dist/drydock-$version.tgz"
# Helm reads no values file from inside a chart's archive, and a GitHub release has no directories.
(cd "$work/chart" && for file in {platforms,drainers}/*.yaml; do cp "$file" "$dist/${file/\//-}"; done)

"$root/deploy/release/licenses.py" <"$work/crates" >"$dist/THIRD-PARTY-LICENSES.txt"
"$root/deploy/release/notes.sh" >"$dist/RELEASE-NOTES.md"

(cd "$dist" && sha256sum -- *) >"$work/SHA256SUMS"
mv "$work/SHA256SUMS" "$dist"
# Moved when complete, so that a failure leaves nothing that could be pushed.
mv -T "$dist" "$destination"
du -h "$destination"/* >&2
