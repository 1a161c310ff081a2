#!/usr/bin/env bash
# Prints the notes of a release: its two install commands, if REGISTRY and RELEASE_URL are set, and its section of the changelog.
source "$(dirname "${BASH_SOURCE[0]}")/../../deploy/release/common.sh"

check_release
url=$(published_url)

install_section() {
  cat <<MARKDOWN
## Install

The kubectl plugin, on Linux or macOS:

\`\`\`sh test=plugin
curl -fsSL "$url/kubectl-drydock-$version-\$(uname -s | tr LD ld)-\$(uname -m | sed 's/x86_64/amd64/;s/aarch64/arm64/').tar.gz" |
  sudo tar -xzf - -C /usr/local/bin kubectl-drydock kubectl_complete-drydock
\`\`\`

Drydock itself. **On EKS, GKE, AKS, kOps or Talos, use the command that \`kubectl drydock doctor\` prints**, which adds your platform's file.

\`\`\`sh test=install
helm install drydock $url/drydock-$version.tgz -n drydock-system --create-namespace --wait
\`\`\`

Then run \`kubectl drydock check\`, which prints the commands that opt Deployments in to [surges](docs/guides/surge.md). A drain starts the replacement of such a Deployment's pod before it evicts the old pod.

The manual covers [krew and Windows](docs/reference/plugin.md#install), [mirrors and signatures](development/releasing.md#install-from-a-release), and [upgrades](docs/install/upgrade.md).

MARKDOWN
}

# On GitHub, the links lead to the pages of this tag.
pages=
[[ $url != */releases/download/* ]] || pages=${url%/releases/download/*}/blob/v$version/
{
  [ -z "$url" ] || install_section
  echo "## Changes"
  awk -v heading="## $version" '/^## / { inside = $0 == heading; next } inside' "$root/CHANGELOG.md"
} | sed -E -e 's|\]\(#|](CHANGELOG.md#|g' -e "s|\]\(([^):]+)\)|]($pages\1)|g"
