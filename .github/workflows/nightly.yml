name: Nightly
on:
  schedule: [{cron: "17 2 * * *"}]
  workflow_dispatch:
permissions: {contents: read}
jobs:
  # GitHub stops a job after six hours, and `make nightly` takes longer. The phases of a job share their builds.
  nightly:
    name: ${{ matrix.job }}
    strategy:
      fail-fast: false
      matrix:
        include:
        - {job: suites, phases: test test-ci test-newest test-benchmarks stress-drains stress-oracle stress-refusals}
        - {job: integrations, phases: test-integrations}
        - {job: nodes, phases: test-nodes}
        - {job: versions, phases: test-oldest test-next}
        - {job: crates, phases: test-packages fuzz}
        - {job: optimized, phases: crash stress-histories stress-moving stress-faults simulate soak abuse}
    uses: ./.github/workflows/test.yml
    with:
      job: ${{ matrix.job }}
      phases: ${{ matrix.phases }}
