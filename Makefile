# Two commands do everything: `make up` and `make test`. Needs Rust (cargo) and
# Debian's build-essential; both commands install the rest, and say what.

export CARGO ?= cargo
BIN     := target/x86_64-unknown-linux-gnu/debug
RELEASE := target/x86_64-unknown-linux-gnu/release
LOCAL   := $(BIN)/etcd-local
AGENTS  ?= 3
OPTIONS ?=
ISOLATION ?=
RELEASES ?=
SECONDS ?= 600
SEEDS   ?= 10000
RUNS    ?= 20

.PHONY: help platform dist cli-macos protoc preflight build setup up down status build-tests setup-tests test test-system test-long steady \
	test-cluster test-package simulation compare-decisions chaos fuzz lint deny release packages bench pictures

help:
	@echo 'make up [OPTIONS=options.json] [AGENTS=3]   starts Mesos and a three-member etcd on this machine;'
	@echo '                                             ETCD=3.6.18 make up runs another release of etcd'
	@echo '                                             make up RELEASES=3.5,3.6 lets etcd.version choose these too'
	@echo '                                             ISOLATION=linux make up enforces limits, as DC/OS does'
	@echo '                                             INSTALL=0 make up leaves dcos package install etcd to you'
	@echo 'make status [VERBOSE=1]                     how the cluster is; with VERBOSE=1 all plans and warnings'
	@echo 'make down [CLEAN=1]                         stops everything; with CLEAN=1 deletes everything that make up created'
	@echo 'make test [T=NAME]                          the quick tests, or those with this in their names'
	@echo 'make test-system | test-long [T=NAME]       the other tiers: see docs/development/testing.md'
	@echo 'make test-cluster [CONFIRM=SERVICE]         tests an empty service on your own cluster, which the CLI finds'
	@echo 'make test-package [OPTIONS=options.json]    installs, tests and uninstalls the package on the DC/OS at DCOS_URL'
	@echo 'make setup | build | steady | simulation | compare-decisions | chaos | fuzz | lint | deny | release | packages | dist | bench | pictures'

platform:
	@crates/local/check-platform

protoc: platform
	@crates/local/install-packages protobuf

preflight: platform
	@crates/local/install-packages
	@[ -e $(LOCAL) ] || echo 'The first build takes several minutes.'

# Mesos and etcd are fetched and built beside the rest of our programs. If that fails, whoever needs
# them says why.
define build_and_setup
	@$(CARGO) build --workspace --bin etcd-local $(2)
	@$(LOCAL) setup >/dev/null & \
	$(CARGO) build --workspace $(1); built=$$?; wait; exit $$built
endef

# With the feature that the tests enable, so that `make test` need not build the planner and the scheduler again.
build: preflight
	$(call build_and_setup,--bin etcd-scheduler --bin etcd-executor --bin dcos-etcd --features etcd-planner/test-support)

setup: build
	@$(LOCAL) setup

up: build
	@$(LOCAL) up --agents $(AGENTS) $(if $(OPTIONS),--options "$(OPTIONS)") \
		$(addprefix --releases=,$(RELEASES)) $(if $(ISOLATION),--isolation $(ISOLATION)) $(if $(filter 0,$(INSTALL)),--no-install)

$(LOCAL):
	@echo 'Nothing has been built yet. Run make up first.' >&2; exit 1

down: | $(LOCAL)
	@$(LOCAL) down $(if $(CLEAN),--clean)

status: | $(LOCAL)
	@$(LOCAL) status $(if $(VERBOSE),--verbose)

# Everything is built before, since tests start the programs of other parts; with the
# tests, since Cargo would build some libraries again for another set of targets.
build-tests: preflight
	$(call build_and_setup,--profile test --bins --tests,--profile test --test options_page)

# What the system tests need beyond `make up`: older etcd releases, ZooKeeper, a browser.
setup-tests: build-tests
	@$(CARGO) build --workspace --profile test --test system
	@$(CARGO) build --workspace --profile test --config .cargo/simulation.toml --test simulation
	@$(LOCAL) setup --for-tests >/dev/null

test: build-tests
	@tests/run quick $(T)

test-system: setup-tests
	@tests/run system $(T)

test-long: export ETCD_ARCHIVE ?= test-build
test-long: setup-tests $(if $(T),$(findstring dist,$(T)),dist)
	@tests/run long $(T)

test-cluster: protoc
	@$(CARGO) build --workspace --bin dcos-etcd --bin etcd-test-cluster
	@$(BIN)/etcd-test-cluster $(CONFIRM)

test-package: protoc
	@$(CARGO) build --workspace --bin dcos-etcd --bin etcd-test-cluster
	@$(BIN)/etcd-test-cluster --package $(if $(OPTIONS),"$(OPTIONS)")

# Only an unstable flag of Rust's tests changes their order.
steady: setup-tests
	for seed in $$(seq $(RUNS)); do \
		CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER='env RUSTC_BOOTSTRAP=1' ETCD_SIMULATION_SEEDS=0 \
		TEST_FLAGS="-Zunstable-options --shuffle-seed $$seed" tests/run system $(T) || exit; \
	done

simulation:
	ETCD_SIMULATION_SEEDS=$(SEEDS) $(CARGO) test -p etcd-planner --profile simulation --test simulation $(T)

compare-decisions: protoc
	@tests/compare-decisions "$(BASE)" $(if $(filter file,$(origin SEEDS)),20,$(SEEDS)) $(T)

# Faults at random, under clients, for so long. docs/development/testing.md says more.
chaos: setup-tests
	ETCD_CHAOS_SECONDS=$(SECONDS) ETCD_CHAOS_REPORT="$(CURDIR)/target/chaos.txt" \
	TEST_FLAGS=--nocapture tests/run long chaos::

fuzz: build-tests
	tests/fuzz/run $(SECONDS) $(T)

# The pictures and output blocks in the documents, from real clusters.
pictures: setup-tests
	ETCD_PICTURES="$(CURDIR)/docs/pictures" tests/run system page::
	ETCD_PICTURES="$(CURDIR)/docs/pictures" tests/run long page::under_load::
	ETCD_PICTURES="$(CURDIR)/docs/pictures" tests/run long manual::

lint: protoc
	$(CARGO) fmt --all -- --check
	$(CARGO) clippy --workspace --all-targets -- -D warnings

# Needs `cargo install --locked cargo-deny`; what is refused stands in deny.toml.
deny:
	$(CARGO) deny check

# Cargo's own files there are hard links, which must not be written through.
release: protoc
	packages/compile linux-amd64 $(ALSO)
	mkdir -p $(RELEASE)
	cp -r --remove-destination target/platforms/linux-amd64/. $(RELEASE)

dist: protoc
	packages/dist

# On a Mac with protoc. The DC/OS package has a slot only for x86-64.
cli-macos:
	rustup target add x86_64-apple-darwin
	$(CARGO) build --locked --release -p dcos-etcd --target x86_64-apple-darwin

packages: release
	packages/build $(RELEASE) target/packages

# The harness measures the binaries beside it. Unoptimised, its clients would take the CPU that etcd needs.
bench: ALSO = --example=etcd-bench
bench: release build-tests
	cp $(LOCAL) target/x86_64-unknown-linux-musl/release/examples/etcd-bench $(RELEASE)
	env $(addprefix -u ,$(filter ETCDCTL_% ETCDFW_% DCOS_%,$(.VARIABLES))) $(RELEASE)/etcd-bench $(B)
