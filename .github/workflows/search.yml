# Looks for unknown faults, so it often fails. No release depends on it. See "Known failures" in development/testing.md.
name: Search
on:
  schedule: [{cron: "47 2 * * *"}]
  workflow_dispatch:
    inputs:
      seeds: {type: string, description: "Seeds instead of 1,000 new ones, as in 3,2000..3000"}
permissions: {contents: read}
jobs:
  search:
    runs-on: ubuntu-24.04
    container: {image: "rust:1.100.1-bookworm", options: --init}
    steps:
    - uses: actions/checkout@v7
      with: {persist-credentials: false}
    - uses: ./.github/actions/tools
    - run: make search
      env:
        SEEDS: ${{ inputs.seeds }}
