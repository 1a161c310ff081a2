name: Tools
description: Adds Go, Python and micromamba to a job in Rust's Debian image. The Makefile installs the rest.
runs:
  using: composite
  steps:
  # The checkout belongs to the runner's user, and the job runs as root.
  - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
    shell: bash
  - uses: actions/setup-go@v7
    with: {go-version: "1.27", cache: false}
  # Both are pinned, since they also run in the job that signs a release. Dependabot updates the action, but not micromamba.
  - uses: mamba-org/setup-micromamba@f457c30a868e4760d3a6fcea5f25dc655b8edf39 # v3.2.1
    with: {micromamba-version: 2.9.0-0, init-shell: none}
  # setup-python has no builds for Debian. The venv keeps conda-forge's other programs, such as openssl, off the PATH.
  - run: |
      micromamba create --quiet --yes --prefix "$RUNNER_TEMP/conda-python" --override-channels --channel conda-forge "python=$(<.python-version)"
      "$RUNNER_TEMP/conda-python/bin/python3" -m venv "$RUNNER_TEMP/python"
      echo "$RUNNER_TEMP/python/bin" >>"$GITHUB_PATH"
    shell: bash
