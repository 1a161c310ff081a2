# A tag publishes. A manual run does everything else, and leaves the files in the artifact "dist". See development/releasing.md.
name: Release
on:
  push: {tags: ["v*"]}
  workflow_dispatch:
permissions: {contents: read}
jobs:
  # A wrong tag or password fails here, and not after the build.
  settings:
    runs-on: ubuntu-24.04
    container: rust:1.100.1-bookworm
    permissions: {contents: read, packages: read}
    outputs:
      registry: ${{ steps.settings.outputs.registry }}
      url: ${{ steps.settings.outputs.url }}
    steps:
    - uses: actions/checkout@v7
      with: {persist-credentials: false}
    - id: settings
      run: deploy/release/github.sh >>"$GITHUB_OUTPUT"
      env:
        REGISTRY: ${{ vars.REGISTRY }}
    - uses: ./.github/actions/login
      with:
        registry: ${{ steps.settings.outputs.registry }}
        user: ${{ vars.REGISTRY_USER }}
        password: ${{ secrets.REGISTRY_PASSWORD }}

  test:
    needs: settings
    uses: ./.github/workflows/test.yml

  programs:
    needs: settings
    strategy:
      fail-fast: false
      matrix:
        include:
        # Debian 12 decides which glibc the programs need.
        - {os: linux, arch: amd64, runner: ubuntu-24.04, image: "rust:1.100.1-bookworm"}
        - {os: linux, arch: arm64, runner: ubuntu-24.04, image: "rust:1.100.1-bookworm"}
        - {os: windows, arch: amd64, runner: ubuntu-24.04, image: "rust:1.100.1-bookworm"}
        - {os: darwin, arch: amd64, runner: macos-15, image: ""}
        - {os: darwin, arch: arm64, runner: macos-15, image: ""}
    runs-on: ${{ matrix.runner }}
    container: ${{ matrix.image }}
    env:
      PLATFORM: ${{ matrix.os }}/${{ matrix.arch }}
      REGISTRY: ${{ needs.settings.outputs.registry }}
      RELEASE_URL: ${{ needs.settings.outputs.url }}
    steps:
    - uses: actions/checkout@v7
      with: {persist-credentials: false}
    # macOS runners have another Rust than rust-toolchain.toml names.
    - run: rustup toolchain install --no-self-update
    # Not through the Makefile, since macOS has GNU Make 3.81.
    - run: deploy/release/compile.sh "$PLATFORM" dist "bin/$PLATFORM"
    - uses: actions/upload-artifact@v7
      with:
        name: programs-${{ matrix.os }}-${{ matrix.arch }}
        path: bin
        if-no-files-found: error
        overwrite: true
        retention-days: 14

  files:
    needs: [settings, programs]
    runs-on: ubuntu-24.04
    container: rust:1.100.1-bookworm
    env:
      PLATFORMS: linux/amd64 linux/arm64 windows/amd64 darwin/amd64 darwin/arm64
      REGISTRY: ${{ needs.settings.outputs.registry }}
      RELEASE_URL: ${{ needs.settings.outputs.url }}
    steps:
    - uses: actions/checkout@v7
      with: {persist-credentials: false}
    - uses: ./.github/actions/tools
    - uses: actions/download-artifact@v8
      with: {pattern: "programs-*", path: bin, merge-multiple: true}
    - run: make release-files test-release
    - uses: actions/upload-artifact@v7
      with: {name: dist, path: dist, if-no-files-found: error, overwrite: true, retention-days: 14}

  publish:
    # A manual run can have a tag as its ref too.
    if: github.event_name == 'push'
    needs: [settings, test, files]
    runs-on: ubuntu-24.04
    container: rust:1.100.1-bookworm
    # cosign signs with the workflow's identity, without a key.
    permissions: {contents: write, packages: write, id-token: write}
    steps:
    - uses: actions/checkout@v7
      with: {persist-credentials: false}
    - uses: ./.github/actions/tools
    - uses: actions/download-artifact@v8
      with: {name: dist, path: dist}
    - uses: ./.github/actions/login
      with:
        registry: ${{ needs.settings.outputs.registry }}
        user: ${{ vars.REGISTRY_USER }}
        password: ${{ secrets.REGISTRY_PASSWORD }}
    - run: make push sign publish
      env:
        REGISTRY: ${{ needs.settings.outputs.registry }}
        RELEASE_TAG: ${{ github.ref_name }}
        GH_REPO: ${{ github.repository }}
        GH_TOKEN: ${{ github.token }}
