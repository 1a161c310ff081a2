# Start with `make run` or `make test`. Both install what they need.
SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

CACHE ?= $(or $(DRYDOCK_CACHE),$(or $(XDG_CACHE_HOME),$(HOME)/.cache)/drydock)
# Builds are kept outside the repository, so that a fresh clone reuses them.
export CARGO_TARGET_DIR ?= $(CACHE)/target
# Incremental compilation makes the first build a fifth slower, so it is only for contributors, who have run make setup.
# All targets must agree on it, or they compile every crate again.
export CARGO_PROFILE_DEV_INCREMENTAL ?= $(if $(wildcard .cargo/local.toml),true,false)
KUBERNETES_VERSION ?= $(or $(DRYDOCK_KUBERNETES_VERSION),1.37.2)
CARGO := storage/rocksdb/cargo.sh

.PHONY: help
# A target's description follows ## and the first word of its heading.
help:
	@for heading in 'Every day' 'Try it' Build Generate 'More tests' Simulate Stress Measure Release; do \
		echo "$$heading"; sed -nE "s/^([a-z-]+):.* ##$${heading%% *} /  \1\t/Ip" Makefile | expand -t 22; \
	done

.PHONY: tools
tools: ##build Checks for what every build needs; on Debian and Ubuntu, installs it
	@.ci/requirements.sh
	@.ci/tools.sh gcc libc6-dev python3

.PHONY: setup
setup: tools ##build Prepares this clone for editors, and makes later builds incremental; run it once
	@config=$$($(CARGO) --print-config) && echo "$$config" >.cargo/local.toml
	@echo "setup: your editor is ready; the tests also need etcd"
	@tests/cluster/build.sh etcd >/dev/null
	@echo "setup: done"

# A profile of Cargo.toml. Demos use dev, which builds soonest. Releases use dist, which runs fastest.
PROFILE := release
PROGRAMS := drydock-apiserver drydock-controller drydock-installer drydock-node-agent kubectl-drydock
IMAGES := dist/images
define build_programs
@$(CARGO) build --locked --profile $(PROFILE) --workspace $(addprefix --bin ,$(PROGRAMS)) $(BUILD_FLAGS) $(BUILD_OUTPUT)
@install -D -t bin $(addprefix "$(CARGO_TARGET_DIR)"/$(PROFILE:dev=debug)/,$(PROGRAMS)) cli/kubectl_complete-drydock
endef

.PHONY: build
build: tools ##build Builds the programs into bin/
	$(build_programs)

# Before the build, since it can fail.
.PHONY: kubectl
kubectl: tools
	@deploy/demo/kubectl.sh >/dev/null

.PHONY: run
run: PROFILE := dev
run demo: BUILD_OUTPUT := 2>&1 | deploy/demo/progress.sh
# The workspace has no such targets, but with this flag Cargo gives dependencies the features of the tests, so make test reuses the build.
# Those include failpoints, which must stay out of images.
run demo: BUILD_FLAGS := --examples
run demo: PROGRAMS := drydock-apiserver drydock-controller kubectl-drydock
run: kubectl ##every Runs server and controller without a cluster, with demo objects; Ctrl-C stops it
	$(build_programs)
	@deploy/demo/run.sh run

.PHONY: demo
demo: PROFILE := dev
demo: kubectl ##try Drains one node with kubectl and one with Drydock in that setup, and compares
	$(build_programs)
	@deploy/demo/run.sh demo

.PHONY: demo-cluster
demo-cluster: root images ##try Installs the images with Helm on real nodes and drains each under load; needs root
	@DRYDOCK_KUBERNETES_VERSION=$(KUBERNETES_VERSION) tests/nodes/scenario.sh demo bin $(IMAGES)

.PHONY: root
root:
	@[ "$$(id -u)" -eq 0 ] || { echo "real nodes need root" >&2; exit 1; }

.PHONY: image-tools
image-tools:
	@.ci/tools.sh binutils ca-certificates jq skopeo umoci

.PHONY: images
images: tools image-tools ##build Writes the container images to dist/images, and the programs to bin/; PROFILE=dist for a release
	$(build_programs)
	@deploy/images/build.sh bin $(IMAGES)

.PHONY: login
login: image-tools ##release Stores REGISTRY_USER and REGISTRY_PASSWORD of the environment where skopeo, Helm and cosign all find them
	@[ -n "$${REGISTRY_USER:-}" ] && [ -n "$${REGISTRY_PASSWORD:-}" ] || { echo "login: set REGISTRY_USER and REGISTRY_PASSWORD for $(REGISTRY)" >&2; exit 1; }
	@printenv REGISTRY_PASSWORD | skopeo login --authfile "$$HOME/.docker/config.json" --username "$$REGISTRY_USER" --password-stdin \
		$(LOGIN_FLAGS) "$(firstword $(subst /, ,$(REGISTRY)))"

.PHONY: push
# make release removes dist/images, so this is whichever was made last.
push: IMAGES = $$([ -d dist/images ] && echo dist/images || echo dist)
push: image-tools ##release Pushes the images of make images, or the images and the chart of make release, to REGISTRY
	@deploy/images/push.sh "$(IMAGES)" "$(REGISTRY)" $(PUSH_FLAGS)

# Also darwin/arm64 and darwin/amd64, which need a Mac or its SDK.
PLATFORMS ?= linux/amd64 linux/arm64 windows/amd64

.PHONY: release
release: release-programs release-files ##release Writes images, chart, plugin archives, SBOMs, licences, notes and checksums for PLATFORMS to dist/

.PHONY: release-programs
release-programs: PROFILE := dist
release-programs: ##release The first half of release: compiles into bin/OS/ARCH
	@for platform in $(PLATFORMS); do deploy/release/compile.sh "$$platform" $(PROFILE) "bin/$$platform" || exit; done

.PHONY: release-files
release-files: ##release The second half of release: replaces dist/
	@rm -rf dist
	@deploy/release/pack.sh dist $(foreach platform,$(PLATFORMS),$(platform)=bin/$(platform))

.PHONY: test-release
test-release: ##release Checks dist/, and runs the server of each architecture under qemu-user
	@tests/releases/artifacts.sh dist $(PLATFORMS)

.PHONY: sign
sign: ##release Signs what make push has pushed of a release, and its checksums, with cosign
	@[ -s dist/.pushed ] || { echo "sign: nothing has been pushed: run make release push" >&2; exit 1; }
	@xargs "$$(.ci/tool.sh cosign)" sign --yes $(SIGN_FLAGS) <dist/.pushed
	@"$$(.ci/tool.sh cosign)" sign-blob --yes $(SIGN_FLAGS) --bundle dist/SHA256SUMS.sigstore.json dist/SHA256SUMS

.PHONY: publish
publish: ##release Attaches dist/ to a draft of the GitHub release RELEASE_TAG
	@.ci/tools.sh gh
	@gh release create "$(RELEASE_TAG)" --draft --verify-tag --title "Drydock $(RELEASE_TAG:v%=%)" --notes-file dist/RELEASE-NOTES.md dist/*

GENERATE := HELM="$$(tests/cluster/build.sh helm)/helm" deploy/generate.sh

.PHONY: manifests
manifests: ##generate Generates the plain manifests and the kustomization's resources from the chart
	@$(GENERATE)

.PHONY: cluster-binaries
cluster-binaries: ##build Builds etcd, Kubernetes and kwok from Go modules, once per machine
	@tests/cluster/build.sh $(KUBERNETES_VERSION) >/dev/null

# The release of kubectl that the suite for the eviction bridge uses beside that of the control plane.
OTHER_KUBECTL := $(if $(filter 1.34 1.34.%,$(KUBERNETES_VERSION)),1.37.2,1.34)

.PHONY: neighbour-binaries
neighbour-binaries: ##build Builds programs that evict pods, for the tests, once per machine
	@tests/cluster/build.sh descheduler >/dev/null
	@tests/cluster/build.sh karpenter >/dev/null
	@tests/cluster/build.sh prometheus >/dev/null
	@tests/cluster/build.sh velero >/dev/null
	@tests/cluster/build.sh vpa >/dev/null
	@tests/cluster/build.sh kubectl $(OTHER_KUBECTL) >/dev/null
	@tests/cluster/build.sh argo-rollouts >/dev/null

.PHONY: peer-binaries
peer-binaries: ##build Builds the aggregated server in Go for the benchmarks, once per machine
	@tests/cluster/build.sh sample-apiserver >/dev/null

.PHONY: cluster
cluster: tools cluster-binaries ##try Starts a real control plane on loopback with Drydock; ETCD=1: three servers over its etcd
	@$(BUILD_TESTS) --bins --test architecture >/dev/null # With any test, the build has the features of make test, and shares its files.
	@DRYDOCK_BIN_DIR="$(CARGO_TARGET_DIR)/debug" "$(CARGO_TARGET_DIR)"/debug/drydock-cluster up --kubernetes-version $(KUBERNETES_VERSION) $(if $(ETCD),--etcd-servers 3)

.PHONY: cluster-down
cluster-down: ##try Stops the control plane of make cluster
	@"$(CARGO_TARGET_DIR)"/debug/drydock-cluster down

.PHONY: lint
lint: tools ##every Checks formatting, lock files, clippy, shell scripts, workflows, the chart and its manifests, and dependencies
	@cargo fmt --check
	@.ci/lint-locks.sh
	@.ci/lint-scripts.sh
	@"$$(.ci/tool.sh actionlint)"
	@"$$(tests/cluster/build.sh helm)/helm" lint --strict --quiet deploy/chart
	@$(GENERATE) --check
	@$(CARGO) clippy --locked --workspace --all-targets -- -D warnings
	@.ci/cargo-deny.sh

# More tests at a time than cores: most of them wait for a cluster.
RUST_TEST_THREADS ?= $(shell expr $$(nproc) + 2)
# Always --workspace: with -p, dependencies get other features and are compiled again.
CARGO_TEST := $(CARGO) test --locked --workspace
BUILD_TESTS := $(CARGO) build --locked --workspace --message-format=json-render-diagnostics
# --tests leaves out the suites that need Kubernetes or Helm, and Cargo ignores --test beside it.
SUITES := cluster nodes simulator
BUILD_ALL_TESTS = { $(BUILD_TESTS) --bins $(addprefix --test ,$(SUITES)) && $(BUILD_TESTS) --lib --bins --tests; }
RUN_TESTS = DRYDOCK_BIN_DIR="$(CARGO_TARGET_DIR)/debug" DRYDOCK_KUBERNETES_VERSION=$(KUBERNETES_VERSION) RUST_TEST_THREADS=$(RUST_TEST_THREADS) \
	tests/run.py

.PHONY: unit
unit: tools ##every Runs the unit tests, or those whose name contains T
	@$(CARGO_TEST) --lib --no-run --message-format=json-render-diagnostics | $(RUN_TESTS) $(T)

.PHONY: test-cluster
test-cluster: test-tools cluster-binaries ##every Runs the cluster suite with its slow tests, or the tests whose name contains T
	@$(BUILD_TESTS) --bins --test cluster | $(RUN_TESTS) --include-ignored $(T)

.PHONY: test-nodes
test-nodes: root tools cluster-binaries ##more Runs the real-node scenarios, or those whose name contains T; needs root
	@$(BUILD_TESTS) --bins --test nodes | $(RUN_TESTS) --include-ignored $(T) $(ONLY)

.PHONY: golden
golden: export UPDATE_GOLDEN := 1
golden: unit docs ##generate Rewrites the golden files and the reference pages; needs no cluster

.PHONY: docs
docs: tools ##generate Regenerates the reference pages from the code; needs no cluster
	@$(BUILD_TESTS) --bins --test architecture | UPDATE_GOLDEN=1 $(RUN_TESTS) manual

.PHONY: site
site: ##generate Builds the manual with navigation and search into site/, and fails on a broken link
	@docs/site/build.py "$$(.ci/tool.sh mdbook)" site

.PHONY: test-binaries
test-binaries: tools ##build Builds the programs and all tests, and runs none
	@$(BUILD_ALL_TESTS) >/dev/null

.PHONY: test
# conda-forge has this release, so it is not compiled. Without conda-forge, all targets share one build of the newest.
test test-ci: KUBERNETES_VERSION := $(or $(DRYDOCK_KUBERNETES_VERSION),$(if $(shell command -v micromamba 2>/dev/null),1.34,$(KUBERNETES_VERSION)))
test: tools ##every Runs the tests in tests/quick.txt: unit tests, drains, and one test of each other part; needs no root
	@tests/cluster/build.sh $(KUBERNETES_VERSION) >/dev/null
	@tests/cluster/build.sh helm >/dev/null
	@$(BUILD_ALL_TESTS) | $(RUN_TESTS) --tier=quick

# Without these, tests of the cluster suite are skipped, and make stress T=faults cuts off no member of etcd.
.PHONY: test-tools
test-tools: tools
	@.ci/tools.sh iproute2 jq

.PHONY: test-ci
test-ci: test-tools cluster-binaries ##more Runs all other tests that are not slow; real nodes need root
	@CGO_ENABLED=0 go -C clients/go test -trimpath ./drain ./interceptor
	@$(CARGO_TEST) --doc --quiet
	@$(BUILD_ALL_TESTS) | $(RUN_TESTS) --tier=rest

.PHONY: test-integrations
test-integrations: SUITES := cluster simulator
test-integrations: test-tools cluster-binaries neighbour-binaries ##more Runs the slow tests, and those that need third-party programs, but none on real nodes
	@.ci/tools.sh strace
	@tests/clients/gitops/build.sh >/dev/null
	@$(BUILD_ALL_TESTS) | $(RUN_TESTS) --ignored
	@for recipe in tests/recipes/*.sh; do $$recipe || exit; done

.PHONY: test-packages
test-packages: tools ##more Installs the plugin with Cargo and krew, and builds the client crate as other programs would
	@tests/plugin-install.sh
	@cargo check --locked -p drydock-client --no-default-features
	@cargo package --locked --allow-dirty -p drydock-client

.PHONY: test-newest
test-newest: test-tools cluster-binaries ##more Runs the cluster suite and the real-node tests of test-ci on the newest Kubernetes; real nodes need root
	@$(BUILD_TESTS) --bins --test cluster --test nodes | $(RUN_TESTS)

.PHONY: test-oldest
test-oldest: KUBERNETES_VERSION := $(shell sed -n 's/^kubeVersion: ">=\(1\.[0-9]*\).*/\1/p' deploy/chart/Chart.yaml)
test-oldest: test-tools cluster-binaries ##more Runs the cluster suite on the oldest Kubernetes that the chart allows, and its slow tests of scheduling and outages
	@$(BUILD_TESTS) --bins --test cluster | $(RUN_TESTS)
	@$(BUILD_TESTS) --bins --test cluster | $(RUN_TESTS) --ignored scheduling:: install::stand_in

.PHONY: test-next
test-next: KUBERNETES_VERSION := 1.38.0-rc.0
test-next: test-tools cluster-binaries ##more Runs the cluster suite on the next Kubernetes, and the bridge against its eviction controller
	@$(BUILD_TESTS) --bins --test cluster | $(RUN_TESTS)
	@$(BUILD_TESTS) --bins --test cluster | $(RUN_TESTS) --ignored bridge::native

.PHONY: test-benchmarks
# Without a selection, the benchmark runs every scenario of bench-drain. A missed goal does not fail it.
test-benchmarks: SMALLEST := PODS=10 NODES=3 FINISHED=10 LIVE=2 SECONDS=1 GROUPS=1 SIZES=500 REVIEWS=3 NAMESPACES=1
test-benchmarks: tools cluster-binaries ##more Runs each scenario of bench-drain once, small and unoptimized, and judges no times
	@$(BUILD_TESTS) --bins --bench drain >/dev/null
	@DRYDOCK_BIN_DIR="$(CARGO_TARGET_DIR)/debug" DRYDOCK_KUBERNETES_VERSION=$(KUBERNETES_VERSION) \
		DRYDOCK_DRAIN='' $(addprefix DRYDOCK_DRAIN_,$(SMALLEST)) $(CARGO_TEST) --bench drain -- --bench

TEST_ALL := test test-ci test-integrations test-benchmarks test-nodes test-packages test-newest test-oldest test-next

.PHONY: test-all
test-all: ##more Runs test, test-ci, test-integrations, test-benchmarks, test-nodes, test-packages, test-newest, test-oldest and test-next; continues after a failure; needs root
	@.ci/phases.sh --keep-going $(TEST_ALL)

.PHONY: crash
crash: tools ##stress Runs 1000 rounds of kill -9 against the storage engine
	@DRYDOCK_CRASH_ROUNDS=1000 $(CARGO_TEST) --release --test crash -- --include-ignored --nocapture

.PHONY: soak
soak: build ##stress Runs 8 h of load with every event checked; options in tests/src/bin/drydock-soak.rs
	@$(CARGO) build --locked --release --workspace --bin drydock-soak
	@DRYDOCK_BIN_DIR="$(CURDIR)/bin" "$(CARGO_TARGET_DIR)"/release/drydock-soak

STRESS := $(addprefix stress-,histories moving faults drains oracle refusals)

.PHONY: stress
stress: $(filter $(STRESS),stress-$(T)) ##stress Runs the long test T: histories, moving, faults, drains, oracle or refusals; without T, says what each does
	@$(if $^,,sed -nE 's/^stress-([a-z]+):.*\#- /make stress T=\1\t/p' Makefile | expand -t 26; [ -z "$(T)" ] || { echo "stress: no test $(T)" >&2; exit 1; })

.PHONY: stress-histories
stress-histories: export DRYDOCK_HISTORY_OPERATIONS ?= 1000000
stress-histories: tools ##- Runs a million concurrent operations with engine failures and checks every result
	@$(CARGO_TEST) --release --test faults -- histories:: --nocapture

.PHONY: stress-faults
stress-faults: export DRYDOCK_FAULT_ROUNDS ?= 100
stress-faults: export DRYDOCK_FAULT_SEED ?= $(shell date +%s)
stress-faults: export DRYDOCK_FAULT_STRICT ?= 1
stress-faults: test-tools build ##- Runs 100 rounds of faults of three servers and three members of etcd under a load that is judged
	@DRYDOCK_BIN_DIR="$(CURDIR)/bin" $(CARGO_TEST) --release --test standalone -- \
		--include-ignored etcd::faults --nocapture

.PHONY: stress-drains
stress-drains: export DRYDOCK_DRAIN_ROUNDS ?= 20
stress-drains: tools cluster-binaries ##- Runs 20 drains while their parts are killed and stopped, and cancels 5000 requests in one
	@$(BUILD_TESTS) --bins --test cluster | $(RUN_TESTS) --include-ignored controller::faults --nocapture

.PHONY: simulate
simulate: export DRYDOCK_SIMULATOR_SEED := $(SEED)
simulate: export DRYDOCK_SIMULATOR_SEEDS := $(or $(SEEDS),0..1000)
# Only a clean working tree plays what its commit would.
simulate: export DRYDOCK_SIMULATOR_RECORD = $(or $(RECORD),$(if $(shell git status --porcelain 2>&1),,$(CACHE)/evictions/$(shell git rev-parse HEAD)))
simulate: tools ##simulate Plays the drains of the seeds 0 to 999, or SEEDS, in virtual time; SEED repeats and shrinks one
	@$(CARGO_TEST) --profile $(PROFILE) --test simulator -- seeds_keep_the_rules --ignored --nocapture

.PHONY: simulate-blocking
simulate-blocking: export DRYDOCK_SIMULATOR_BLOCKING_SEEDS := $(or $(SEEDS),0..2000)
simulate-blocking: tools ##simulate Tries to evict a pod without its backup, with the seeds 0 to 1999, or SEEDS, in virtual time
	@$(CARGO_TEST) --profile $(PROFILE) --test simulator -- a_pod_under_block --nocapture

.PHONY: simulate-rollouts
simulate-rollouts: export DRYDOCK_SIMULATOR_ROLLOUT_SEEDS := $(or $(SEEDS),0..5000)
simulate-rollouts: tools ##simulate Plays the rollouts of the seeds 0 to 4999, or SEEDS, in virtual time
	@$(CARGO_TEST) --profile $(PROFILE) --test simulator -- rollouts_keep_their_rules --nocapture

.PHONY: search
search: ##simulate Does the same with 1000 new seeds, to find unknown faults
	@now=$$(date +%s); seeds=$${SEEDS:-$$now..$$((now + 1000))}; echo "search: SEEDS=$$seeds"; $(MAKE) --no-print-directory simulate SEEDS="$$seeds"

.PHONY: compare-evictions
compare-evictions: ##simulate Compares who evicts each pod, and when, between the commit BASE and the working tree, for 100 seeds or SEEDS
	@tests/compare_evictions.py "$(CACHE)/evictions" "$(or $(BASE),HEAD)" "$(or $(SEEDS),0..100)"

.PHONY: stress-moving
stress-moving: export DRYDOCK_MOVED_OBJECTS ?= 150000
stress-moving: tools ##- Moves 150,000 objects from RocksDB to etcd and back, within two minutes each
	@$(CARGO_TEST) --release --test faults -- many_objects_move --nocapture

.PHONY: abuse
abuse: build ##stress Runs 10 min of abuse by 20 users beside an honest client; options in tests/src/bin/drydock-abuse.rs
	@$(CARGO) build --locked --release --workspace --bin drydock-abuse
	@DRYDOCK_BIN_DIR="$(CURDIR)/bin" "$(CARGO_TARGET_DIR)"/release/drydock-abuse

.PHONY: stress-oracle
stress-oracle: export DRYDOCK_ORACLE_STEPS ?= 10000
stress-oracle: export DRYDOCK_ORACLE_SEED ?= $(shell date +%s)
stress-oracle: tools cluster-binaries ##- Compares 10,000 random writes with those of a custom resource of the same schema
	@$(BUILD_TESTS) --bins --test cluster | $(RUN_TESTS) --include-ignored oracle::sequences --nocapture

.PHONY: stress-refusals
stress-refusals: export DRYDOCK_REFUSALS ?= 100000
stress-refusals: export DRYDOCK_ANONYMOUS_CLIENTS ?= 450
stress-refusals: tools cluster-binaries ##- Sends 100,000 rejected requests, and those of 450 anonymous clients, while another user works
	@$(BUILD_TESTS) --bins --test cluster | $(RUN_TESTS) --include-ignored abuse::refusals abuse::strangers --nocapture

NIGHTLY := $(TEST_ALL) crash $(STRESS) simulate soak abuse fuzz

.PHONY: nightly
nightly: export DRYDOCK_SOAK_SECONDS ?= 600
nightly: export DRYDOCK_SOAK_ABUSERS ?= 20
nightly: ##more Runs test-all, crash, each test of stress, simulate, soak (10 min), abuse and fuzz, or only PHASES; continues after a failure; needs root
	$(foreach phase,$(filter-out $(NIGHTLY) test-all,$(PHASES)),$(error unknown phase $(phase): choose from $(NIGHTLY)))
	@.ci/phases.sh --keep-going $(or $(PHASES),$(NIGHTLY))

FUZZ_SECONDS ?= 60
FUZZ_TARGETS := $(notdir $(wildcard tests/fuzz/corpus/*))
HOST = $(shell rustc -vV | sed -n 's/^host: //p')

.PHONY: fuzz
fuzz: export CARGO_TARGET_DIR := $(CACHE)/fuzz
fuzz: export RUSTFLAGS := -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table
fuzz: tools ##stress Fuzzes every parser of untrusted input for FUZZ_SECONDS each
	@$(CARGO) build --locked --manifest-path tests/fuzz/Cargo.toml --features server --target $(HOST) --bins
	@failed=; for target in $(FUZZ_TARGETS); do \
		mkdir -p "$(CACHE)/fuzz/corpus/$$target" "$(CACHE)/test-logs/fuzz"; \
		"$(CACHE)/fuzz/$(HOST)/debug/$$target" -max_total_time=$(FUZZ_SECONDS) -max_len=4096 \
			-artifact_prefix="$(CACHE)/test-logs/fuzz/$$target-" "$(CACHE)/fuzz/corpus/$$target" "tests/fuzz/corpus/$$target" || failed+=" $$target"; \
	done; [ -z "$$failed" ] || { echo "fuzz: failed:$$failed; the inputs are in $(CACHE)/test-logs/fuzz" >&2; exit 1; }

# With DRYDOCK_BIN_DIR, bench-server, bench-drain and bench-growth measure the programs in that directory, and PROFILE applies only to the benchmark.
BENCH_PROGRAMS := $(if $(DRYDOCK_BIN_DIR),tools,build)
BENCH := DRYDOCK_BIN_DIR="$(abspath $(or $(DRYDOCK_BIN_DIR),bin))" DRYDOCK_KUBERNETES_VERSION=$(KUBERNETES_VERSION) \
	$(CARGO) bench --locked --workspace --profile $(PROFILE)

.NOTPARALLEL:
.PHONY: bench
bench: bench-server bench-drain bench-growth bench-limits bench-traffic ##measure Runs the five benchmarks below

.PHONY: bench-server
bench-server: $(BENCH_PROGRAMS) cluster-binaries peer-binaries ##measure Measures the API server; options in tests/benches/http/main.rs
	@$(BENCH) --bench commit_path --bench http

.PHONY: bench-drain
bench-drain: $(BENCH_PROGRAMS) cluster-binaries ##measure Measures drains of kwok nodes; options in tests/benches/drain/main.rs
	@$(BENCH) --bench drain

.PHONY: bench-growth
bench-growth: $(BENCH_PROGRAMS) cluster-binaries ##measure Measures how each command, controller and verb grows with its input, or the rows that match ONLY
	@DRYDOCK_DRAIN=growth DRYDOCK_GROWTH="$(ONLY)" $(BENCH) --bench drain

.PHONY: bench-limits
bench-limits: PROGRAMS += drydock-limits
bench-limits: tools ##measure Measures large collections and a full store, or the rows that match ONLY; options in tests/src/bin/drydock-limits/main.rs
	$(build_programs)
	@DRYDOCK_BIN_DIR="$(CURDIR)/bin" bin/drydock-limits $(ONLY)

bench_on_nodes = DRYDOCK_TIME_LIMIT=2h DRYDOCK_KUBERNETES_VERSION=$(KUBERNETES_VERSION) tests/nodes/scenario.sh $(1) bin "$(CARGO_TARGET_DIR)/bench-images" 4

.PHONY: bench-traffic
bench-traffic: root build image-tools ##measure Counts failed requests, writes and jobs in drains of real nodes, or runs the rows of the latter two that match ONLY; needs root
	@deploy/images/build.sh bin "$(CARGO_TARGET_DIR)/bench-images"
	@$(if $(ONLY),,$(call bench_on_nodes,lost-requests) "$$(tests/cluster/build.sh descheduler)")
	@$(call bench_on_nodes,lost-writes) "$$(examples/postgresql/image.sh)" "$(ONLY)"
