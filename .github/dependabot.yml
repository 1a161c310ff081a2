version: 2
updates:
# Rust's version stays that of rust-toolchain.toml. CI builds with it, and so fails an update that needs a newer one.
# Announce a new major version of kube, k8s-openapi or jiff in the changelog: the programs that use drydock-client must follow it.
- package-ecosystem: cargo
  # The fuzz targets have a lock file of their own, which must match the workspace's manifests.
  directories: [/, /tests/fuzz]
  schedule: {interval: monthly}
  commit-message: {prefix: deps}
  allow:
  - dependency-type: all
  groups:
    crates: {update-types: [minor, patch]}
  ignore:
  # Unoptimized builds link conda-forge's RocksDB, whose version these crates must match: see storage/rocksdb/cargo.sh.
  - {dependency-name: rocksdb}
  - {dependency-name: librocksdb-sys}

# The modules in tests/cluster and tests/clients/gitops are left out. Each builds a chosen release of another project's program,
# which the tests need with the dependencies of that release.
- package-ecosystem: gomod
  # tests/clients/go imports clients/go, so one pull request updates all three.
  directories: [/clients/go, /examples/go, /tests/clients/go]
  schedule: {interval: monthly}
  commit-message: {prefix: deps}
  groups:
    go: {patterns: ["*"]}

# If an update changes the embedded page, CI fails until you run cli/ui/run.sh build and commit the result.
- package-ecosystem: npm
  directory: /cli/ui
  schedule: {interval: monthly}
  commit-message: {prefix: deps}
  groups:
    web-page: {update-types: [minor, patch]}
  ignore:
  # These types describe the oldest Node.js that must run the page's tests.
  - {dependency-name: "@types/node", update-types: ["version-update:semver-major"]}

- package-ecosystem: github-actions
  directories: [/, /.github/actions/*]
  schedule: {interval: monthly}
  commit-message: {prefix: ci}
  groups:
    actions: {patterns: ["*"]}
