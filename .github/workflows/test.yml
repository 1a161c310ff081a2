name: Test
on:
  push: {branches: [main]}
  pull_request:
  workflow_call:
    inputs:
      phases: {type: string, description: "Phases of make nightly, to run instead of .ci/run"}
      job: {type: string, description: A name for their cache and their logs}
permissions: {contents: read}
jobs:
  test:
    runs-on: ubuntu-24.04
    # Real nodes need root, namespaces and the packages of Debian 12.
    container:
      image: "rust:1.100.1-bookworm"
      options: --privileged --init
      volumes:
      # The nodes keep their containers in /tmp. containerd cannot mount an overlay on the overlay that is this container's root.
      - /tmp
      # A runner promises only 14 GB of free disk. These SDKs of its image are deleted to make room for the builds.
      - /usr/local/lib/android:/unused/android
      - /usr/local/.ghcup:/unused/haskell
      - /usr/share/dotnet:/unused/dotnet
    steps:
    - run: find /unused -mindepth 2 -delete && df -hT / /tmp && stat -fc 'cgroups are on %T' /sys/fs/cgroup
    - uses: actions/checkout@v7
      # The last release is built from the history.
      with: {fetch-depth: 0, persist-credentials: false}
    - uses: ./.github/actions/tools
    # Kubernetes, etcd and the tools. The name of each directory has its version, so an older cache is safe to start from.
    - id: restored
      uses: actions/cache/restore@v6
      with:
        path: |
          ~/.cache/drydock/cluster
          ~/.cache/drydock/tools
        # No key is this short, so the newest cache with one of these prefixes is restored.
        key: tools-${{ inputs.job || 'ci' }}-
        restore-keys: |
          tools-${{ inputs.job || 'ci' }}-
          tools-ci-
    # Rust's dependencies. The action expects them in the checkout.
    - run: echo "CARGO_TARGET_DIR=$PWD/target" >>"$GITHUB_ENV"
    - uses: Swatinem/rust-cache@v2
      with:
        cache-on-failure: true
        # This is evaluated again when the job ends. A cache cannot be amended, so save none until the programs are built.
        save-if: ${{ github.ref == 'refs/heads/main' && !inputs.phases && hashFiles('target/debug/drydock-controller.d') != '' }}
    - if: ${{ !inputs.phases }}
      run: .ci/run
    - if: inputs.phases
      run: .ci/nightly
      env:
        PHASES: ${{ inputs.phases }}
    # Also after a failure, so that the next attempt does not compile Kubernetes again. A cache cannot be amended, so its key
    # is a hash of the names in it: a run that gets further saves a new cache.
    - id: built
      if: always() && steps.restored.outcome == 'success'
      run: echo "key=tools-$JOB-$(find ~/.cache/drydock/cluster ~/.cache/drydock/tools -maxdepth 2 | sort | sha256sum | cut -c1-16)" >>"$GITHUB_OUTPUT"
      env:
        JOB: ${{ inputs.job || 'ci' }}
    - if: always() && steps.built.outcome == 'success' && steps.built.outputs.key != steps.restored.outputs.cache-matched-key
      uses: actions/cache/save@v6
      with:
        path: |
          ~/.cache/drydock/cluster
          ~/.cache/drydock/tools
        key: ${{ steps.built.outputs.key }}
    - if: failure() || cancelled()
      uses: actions/upload-artifact@v7
      with:
        name: test-logs-${{ inputs.job || 'ci' }}-${{ github.run_attempt }}
        path: ~/.cache/drydock/test-logs
        if-no-files-found: ignore
        retention-days: 14
