# Two commands do everything: `make up` and `make test`. Needs Rust (cargo) and
# Debian's build-essential; both commands install the rest, and say what.

CARGO   ?= cargo
BIN     := target/x86_64-unknown-linux-gnu/debug
LOCAL   := $(BIN)/etcd-local
AGENTS  ?= 3
OPTIONS ?=
ISOLATION ?=
SECONDS ?= 600
SEEDS   ?= 10000
RUNS    ?= 20

.PHONY: help protoc build setup up down status build-tests test steady \
	simulation chaos lint deny release packages bench pictures

help:
	@echo 'make up [OPTIONS=options.json] [AGENTS=3]   starts Mesos and a three-member etcd on this machine;'
	@echo '                                             ETCD=3.6.17 make up runs another release of etcd'
	@echo '                                             ISOLATION=linux make up enforces limits, as DC/OS does'
	@echo 'make status [VERBOSE=1]                     how the cluster is; with VERBOSE=1 all plans and warnings'
	@echo 'make down [CLEAN=1]                         stops everything; with CLEAN=1 deletes everything that make up created'
	@echo 'make test [T=NAME]                          all tests, or those with this in their names'
	@echo 'make setup | build | steady | simulation | chaos | lint | deny | release | packages | bench | pictures'

protoc:
	@[ -e $(LOCAL) ] || echo 'First build: 6 to 11 minutes on 2 cores; later builds take seconds.'
	@crates/local/install-protoc

# Mesos and etcd are fetched and built beside the rest of our programs. If that fails, whoever needs
# them says why.
define build_and_setup
	@$(CARGO) build --workspace --bin etcd-local $(2)
	@$(LOCAL) setup $(3) >/dev/null & \
	$(CARGO) build --workspace $(1); built=$$?; wait; exit $$built
endef

build: protoc
	$(call build_and_setup,--bin etcd-scheduler --bin etcd-executor --bin dcos-etcd)

setup: build
	@$(LOCAL) setup

up: build
	@$(LOCAL) up --agents $(AGENTS) $(if $(OPTIONS),--options $(OPTIONS)) \
		$(if $(ISOLATION),--isolation $(ISOLATION))

$(LOCAL):
	@echo 'Nothing has been built yet. Run make up first.' >&2; exit 1

down: | $(LOCAL)
	@$(LOCAL) down $(if $(CLEAN),--clean)

status: | $(LOCAL)
	@$(LOCAL) status $(if $(VERBOSE),--verbose)

# Everything is built before, since tests start the programs of other parts; with the
# tests, since Cargo would build some libraries again for another set of targets.
build-tests: protoc
	$(call build_and_setup,--profile test --bins --tests,--profile test --test options_page,--for-tests)
	@$(LOCAL) setup --for-tests >/dev/null

# Most tests wait for Mesos and etcd: at most four for each core, and fewer while the cores are busy.
TEST = RUST_TEST_THREADS="$${RUST_TEST_THREADS:-$$((4 * $$(nproc)))}" \
	ETCD_TEST_BIN_DIR="$$($(LOCAL) setup)" $(CARGO) test --workspace --no-fail-fast

# Members with real limits are too slow beside the other clusters, so they run after them.
test: build-tests
	$(TEST) $(T)
	! $(LOCAL) can-isolate || $(TEST) --test system $(T) -- --ignored --skip previous_release

# Only an unstable flag of Rust's tests changes their order.
steady: build-tests
	for seed in $$(seq $(RUNS)); do \
		CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER='env RUSTC_BOOTSTRAP=1' \
		$(TEST) --test system $(T) -- -Zunstable-options --shuffle-seed $$seed || exit; \
	done

simulation:
	ETCD_SIMULATION_SEEDS=$(SEEDS) $(CARGO) test -p etcd-planner --profile simulation --test simulation $(T)

# Faults at random, under clients, for so long. CONTRIBUTING.md says more.
chaos: build-tests
	ETCD_CHAOS_SECONDS=$(SECONDS) ETCD_CHAOS_REPORT=$(CURDIR)/target/chaos.txt \
	$(TEST) --test system chaos:: -- --ignored --nocapture

# The pictures in the documents, from a real cluster in a real browser.
pictures: build-tests
	ETCD_PICTURES=$(CURDIR)/docs/pictures $(TEST) --test system page::

lint:
	$(CARGO) fmt --all -- --check
	$(CARGO) clippy --workspace --all-targets -- -D warnings

# Needs `cargo install --locked cargo-deny`; what is refused stands in deny.toml.
deny:
	$(CARGO) deny check

# A program is linked at its own level of optimisation. Below 3, zlib-rs gets no vector instructions
# there, and a backup takes half as long again. The scheduler's library stays small.
release: protoc
	$(CARGO) build --release -p etcd-executor -p dcos-etcd -p etcd-universe
	$(CARGO) rustc --release -p etcd-scheduler --bin etcd-scheduler -- -C opt-level=3

packages: release
	packages/build target/x86_64-unknown-linux-gnu/release target/packages

# The figures are those of the profile of `make up`, and of `make release` if that was run before.
bench: protoc
	$(if $(B),,$(CARGO) bench --quiet --workspace --bench offers --profile test)
	$(call build_and_setup,--bins)
	$(BIN)/etcd-bench $(B)
