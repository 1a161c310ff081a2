name: Tools
description: Adds Go, Python and micromamba to a job in Rust's Debian image. The Makefile installs the rest.
runs:
  using: composite
  steps:
  # The checkout belongs to the runner's user, and the job runs as root.
  - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
    shell: bash
  - uses: actions/setup-go@v6
    with: {go-version: "1.27", cache: false}
  - uses: actions/setup-python@v6
    with: {python-version-file: .python-version}
  # Both are pinned, since they also run in the job that signs a release. Dependabot updates the action, but not micromamba.
  - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
    with: {micromamba-version: 2.9.0-0, init-shell: none}
