# The commands for developers. Each target first installs its missing tools (Debian packages, Rust, Envoy, cargo-deny).
# Builds and tools go into $WEFT_CACHE (~/.cache/weft by default), outside the clone.
SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
MAKEFLAGS += --no-print-directory
ENV := source scripts/env.sh
# With a test among its targets, cargo selects the features of `cargo test`, so that builds and tests share all crates.
BUILD := cargo build --workspace --locked --test published_descriptors
# cargo locks a target directory, so checks have their own and can run beside builds and tests.
CHECKED := --workspace --locked --target-dir "$$CARGO_TARGET_DIR/check"
# A build script compiles this program, so cargo neither formats nor lints it.
CNI_PLUGIN := controlplane/k8s/src/cni/plugin/program/main.rs
DEPLOY_TESTS := controlplane/tests/deploy
FUZZ_TARGETS := $(basename $(notdir $(wildcard proxy-lite/fuzz/fuzz_targets/*.rs)))

.PHONY: help setup build build-tests dist linker-scripts train profile-check package stack spring vm compose project compose-upgrade fleet outside image release install manual demo demo-federation bare clients dashboards ui kubernetes conformance kubernetes-shell test coverage check advisories code-size fix bench compare bad-days jepsen random-faults upgrades selftest sim fuzz-api fuzz nightly soak gate gate-status

# Lists the targets that have a comment after `##`, under the headings that begin with `##@`.
help:
	@echo 'weft: a service mesh in one binary'
	@sed -n 's/^##@ /\n/p; s/^\([a-z-]*\):.*## \(.*\)/  make \1\t\2/p' Makefile | expand -t 25

##@ Daily work

demo: setup ## run two services with sidecars, deny and allow calls; ONCE=1 exits at the end, PROXY=envoy uses Envoy
	@$(ENV); $(BUILD) --bin weft --no-default-features
	@$(ENV); PROXY='$(PROXY)'; [ "$$PROXY" != envoy ] || WEFT_ENVOY=$$(scripts/envoy.sh); export PROXY WEFT_ENVOY; WEFT_BIN=$$CARGO_TARGET_DIR/debug/weft deploy/demo/demo.sh $(if $(ONCE),--once)

build: setup ## build the weft binary (dev profile) and print its path
	@$(ENV); $(BUILD) --bin weft; echo "built $$CARGO_TARGET_DIR/debug/weft"

test: setup ## run all tests, including those with real agents and Envoys; ONLY=mtls: those whose name contains mtls
	@scripts/test.sh $(ONLY)

check: setup ## check the lock file, licences, format, scripts, clippy and docs; writes nothing into the clone
	@$(ENV); cargo fetch --locked
	@$(ENV); $$(scripts/cargo-tool.sh cargo-deny) --locked check licenses bans sources
	@$(ENV); cargo fmt --all --check
	@$(ENV); rustfmt --check $(CNI_PLUGIN)
	@deploy/grafana/generate.py --check
	@scripts/lint.sh
	@scripts/checks/main.py docs --check
	@scripts/checks/test_checks.py
	@$(DEPLOY_TESTS)/checks-test.sh
	@$(ENV); cargo clippy $(CHECKED) --all-targets -- -D warnings
	@$(ENV); clippy-driver $(CNI_PLUGIN) --edition=2024 -Cpanic=abort --emit=metadata -o "$$CARGO_TARGET_DIR/check/weft-cni.rmeta" -D warnings
	@$(ENV); RUSTDOCFLAGS='-D warnings' cargo doc $(CHECKED) --no-deps

fix: setup ## format the code and apply clippy's automatic fixes
	@$(ENV); cargo clippy $(CHECKED) --all-targets --fix --allow-dirty --allow-staged -- -D warnings
	@$(ENV); cargo fmt --all
	@$(ENV); rustfmt $(CNI_PLUGIN)

ui: build ## test the web UI in Chromium; PICTURES=1 writes the manual's screenshots instead, 6 min
	@scripts/setup.sh chromium-headless-shell openssl $(if $(PICTURES),fonts-inter pngquant)
	@api/tests/ui/run.sh $(if $(PICTURES),pictures.js,$(SCRIPT))

manual: build ## build the site of the manual, with search, and print the path of its first page
	@$(ENV); scripts/manual.sh "$$CARGO_TARGET_DIR/debug/weft" "$$WEFT_CACHE/manual"; echo "built $$WEFT_CACHE/manual/index.html"

install: setup ## build and install the optimized binary, its manual and Envoy into PREFIX (/usr/local); DESTDIR=DIR leaves out Envoy
	@scripts/build-optimized.sh weft
	@$(ENV); scripts/install.sh "$$CARGO_TARGET_DIR/release/weft" "$(DESTDIR)$(or $(PREFIX),/usr/local)"
	@$(if $(DESTDIR),,scripts/install-envoy.sh "$(or $(PREFIX),/usr/local)")

##@ Whole runs (docs/development/checks.md); .ci/run is what every change must pass

nightly: setup ## run the slow checks, and print a table; STAGES='sim fuzz', RESUME=jepsen, BOOK=servers
	@$(ENV); scripts/checks/main.py run nightly $(STAGES) $(if $(RESUME),--resume $(RESUME))

soak: setup ## run the longest checks: Kubernetes, virtual machines, an hour of random faults; STAGES='sim fuzz', RESUME=selftest
	@$(ENV); scripts/checks/main.py run soak $(STAGES) $(if $(RESUME),--resume $(RESUME),$(if $(STAGES),,$(if $(MINUTES),random-faults)))

gate: setup ## run the checks of a release that have not passed for today's code; STAGES='sim fuzz'
	@$(ENV); scripts/checks/main.py run gate $(STAGES) $(if $(RESUME),--resume $(RESUME))

gate-status: setup ## list the checks of a release that have not passed for today's code
	@$(ENV); scripts/checks/main.py status

coverage: setup ## run the tests, and report which lines they and their processes have run; ONLY=mtls
	@scripts/coverage.sh $(ONLY)

##@ Builds and releases

setup: ## install missing build tools: Debian packages, Rust, the prebuilt RocksDB
	@scripts/setup.sh

build-tests: setup ## build the dev binaries and all tests
	@$(ENV); $(BUILD) --bins --tests

dist: setup ## build the binary for packages, reproducibly and with debug information, and print its path
	@$(ENV); scripts/dist.sh weft; echo "built $$CARGO_TARGET_DIR/dist/stripped/weft"

image: dist ## build the container image (OCI layout, for Docker and Podman) and test it with runc
	@scripts/setup.sh python3-yaml runc skopeo umoci
	@$(ENV); made=("$$CARGO_TARGET_DIR"/dist/{stripped/weft,image}); \
	    SOURCE_DATE_EPOCH=$${SOURCE_DATE_EPOCH:-$$(git log -1 --format=%ct)} python3 -B deploy/image/image.py "$${made[@]}"; \
	    $(DEPLOY_TESTS)/image/test.sh "$${made[@]}"

release: setup ## build and test package, archive and image, also for arm64 unless ARM64=0; FULL=1: reproducible build, cargo install
	@$(ENV); deploy/release/release.sh "$${OUT:-$$WEFT_CACHE/release}" $(if $(FULL),full)

code-size: build ## check that the code of the dev binary is within its budget
	@$(ENV); scripts/code-size.sh "$$CARGO_TARGET_DIR/debug/weft"

linker-scripts: dist ## check that the sidecar's linker script still names the functions of the optimized binary
	@$(ENV); scripts/check-function-order.py sidecar "$$CARGO_TARGET_DIR/dist/stripped/weft.debug"

train: setup ## run benchmarks with an instrumented build, and store the profile by which `make dist` optimizes
	@scripts/pgo/train.sh

profile-check: dist ## check that the stored profile still names the functions of the optimized binary
	@$(ENV); scripts/pgo/check.py "$$CARGO_TARGET_DIR/dist/stripped/weft.debug"

advisories: setup ## check the locked dependencies against the RustSec database of advisories; needs the network
	@$(ENV); $$(scripts/cargo-tool.sh cargo-deny) --locked check advisories

##@ Real programs and machines

demo-federation: build ## run two datacenters, call across them, kill one and fail over; ONCE=1 exits at the end
	@$(ENV); WEFT_BIN=$$CARGO_TARGET_DIR/debug/weft deploy/demo/federation.sh $(if $(ONCE),--once)

bare: setup ## run the README's commands and example on a minimal Debian; PARTS='debian-13 ci release' STEPS=test ONLY=mtls
	@$(DEPLOY_TESTS)/bare/test.sh $(or $(PARTS),readme)

clients: build ## test unmodified Consul clients through client agents; VIA=server; QUICK=1 skips Nomad and other slow ones
	@scripts/setup.sh $(if $(QUICK),,$$(ls -d /usr/lib/postgresql/*/bin >/dev/null 2>&1 || echo postgresql))
	@QUICK=$(QUICK) $(DEPLOY_TESTS)/clients/test.sh

dashboards: build ## test the alerts, and every query of the Grafana dashboards with Prometheus, an agent and proxies
	@$(ENV); $(DEPLOY_TESTS)/grafana/test.sh "$$CARGO_TARGET_DIR/debug/weft"

package: build ## build a Debian package of the dev build and test it on a minimal Debian under systemd
	@$(ENV); $(DEPLOY_TESTS)/debian/test.sh "$$CARGO_TARGET_DIR/debug/weft"

stack: build ## move PostgreSQL, MariaDB, Redis, NATS, RabbitMQ, a mail server and Patroni into the mesh, under systemd
	@$(ENV); ENVOY=$$(scripts/envoy.sh) $(DEPLOY_TESTS)/stack/test.sh "$${WEFT_BIN:-$$CARGO_TARGET_DIR/debug/weft}"
	@$(ENV); ENVOY=$$(scripts/envoy.sh) $(DEPLOY_TESTS)/stack/patroni.sh "$${WEFT_BIN:-$$CARGO_TARGET_DIR/debug/weft}"

spring: build ## move a Spring Cloud Consul application into the mesh, roll back a canary, and restart its programs
	@$(ENV); ENVOY=$$(scripts/envoy.sh) $(DEPLOY_TESTS)/stack/spring.sh "$${WEFT_BIN:-$$CARGO_TARGET_DIR/debug/weft}"

compose: build ## move a Compose stack into the mesh with Docker and Podman, and keep strangers out; QUICK=1: only Docker
	@$(ENV); $(if $(QUICK),QUICK=1,ENVOY=$$(scripts/envoy.sh)) $(DEPLOY_TESTS)/stack/compose.sh "$${WEFT_BIN:-$$CARGO_TARGET_DIR/debug/weft}"
	@$(ENV); $(if $(QUICK),,$(DEPLOY_TESTS)/stack/compose-servers.sh "$${WEFT_BIN:-$$CARGO_TARGET_DIR/debug/weft}")

project: build ## take a Compose project on one machine to default deny with the manual's five commands
	@$(ENV); $(DEPLOY_TESTS)/stack/project.sh "$${WEFT_BIN:-$$CARGO_TARGET_DIR/debug/weft}"

compose-upgrade: build ## upgrade the machines of that stack from the last release, under calls
	@$(ENV); UPGRADE_FROM=$$(scripts/released.sh "$$(scripts/releases.sh | tail -n 1)") $(DEPLOY_TESTS)/stack/compose.sh "$${WEFT_BIN:-$$CARGO_TARGET_DIR/debug/weft}"

fleet: build ## boot 50 machines from one cloud-init file, and move one into the mesh by its plan; MACHINES=6 is quicker
	@$(ENV); for test in plan fleet; do $(DEPLOY_TESTS)/stack/$$test.sh "$${WEFT_BIN:-$$CARGO_TARGET_DIR/debug/weft}" || exit; done

outside: build ## deny the hosts outside the mesh under load, with curl, psql, OpenSSH and Chromium as clients
	@scripts/setup.sh chromium dnsmasq-base dropbear-bin nginx-light openssh-client openssl postgresql
	@$(ENV); $(DEPLOY_TESTS)/outside/test.sh "$${WEFT_BIN:-$$CARGO_TARGET_DIR/debug/weft}"

vm: $(if $(WEFT_BIN),setup,dist) ## test a transparent machine in a virtual machine with Debian 13 and firewalld; SYSTEM=oldest: Linux 5.10
	@$(ENV); $(DEPLOY_TESTS)/vm/test.sh "$${WEFT_BIN:-$$CARGO_TARGET_DIR/dist/stripped/weft}" $(or $(SYSTEM),current)
	@$(ENV); $(DEPLOY_TESTS)/vm/newer-nft.sh

##@ Kubernetes

kubernetes: build ## test the chart and the controller with Kubernetes and real pods; FULL=1: 5,000 pods, two datacenters
	@$(ENV); $(DEPLOY_TESTS)/kubernetes/test.sh $(if $(FULL),full)

conformance: build ## run the conformance suite of the Gateway API and write its report; PROXY=envoy ONLY=CORS PROFILES=GATEWAY-HTTP
	@PROXY='$(PROXY)' ONLY='$(ONLY)' PROFILES='$(PROFILES)' $(DEPLOY_TESTS)/kubernetes/conformance/test.sh

kubernetes-shell: build ## open a shell in a Kubernetes cluster with two nodes, and with images of weft and Envoy
	@$(ENV); WEFT_ENVOY=$$(scripts/envoy.sh) WEFT_BIN=$$CARGO_TARGET_DIR/debug/weft PATH=$$CARGO_TARGET_DIR/debug:$$PATH \
	    $(DEPLOY_TESTS)/kubernetes/cluster.sh node bash

##@ Faults and random input

jepsen: setup ## test real clusters under crashes, partitions, power failures, disk corruption, 10 min; SEED=2 ONLY=S1,S3
	@$(ENV); $(BUILD) --bin weft --bin weft-jepsen
	@$(ENV); WEFT_ENVOY=$$(scripts/envoy.sh); export WEFT_ENVOY; \
	    debug=$$CARGO_TARGET_DIR/debug; WEFT_BIN=$$debug/weft $$debug/weft-jepsen ci --out $$WEFT_CACHE/jepsen \
	    $(if $(SEED),--seed $(SEED)) $(if $(ONLY),--only $(ONLY)) $(if $(DURATION),--seconds $(DURATION)) \
	    $${WEFT_NO_SKIP:+--backend root}

random-faults: setup ## run the jepsen tests with random, overlapping faults for an hour; MINUTES=10 SEED=2
	@$(ENV); $(BUILD) --bin weft --bin weft-jepsen
	@$(ENV); debug=$$CARGO_TARGET_DIR/debug; WEFT_BIN=$$debug/weft $$debug/weft-jepsen soak --out $$WEFT_CACHE/jepsen \
	    --minutes $(or $(MINUTES),60) $(if $(SEED),--seed $(SEED))

upgrades: setup ## test rolling upgrades from each released commit, downgrades, and upgrades again; FROM=f6b08cca SEED=2
	@$(ENV); $(BUILD) --bin weft --bin weft-jepsen
	@$(ENV); debug=$$CARGO_TARGET_DIR/debug; commits="$(or $(FROM),$$(scripts/releases.sh))"; for commit in $$commits; do \
	    WEFT_RELEASED=$$(WEFT_RELEASED= scripts/released.sh $$commit); export WEFT_RELEASED; \
	    WEFT_BIN=$$debug/weft $$debug/weft-jepsen ci --out $$WEFT_CACHE/jepsen --only upgrade $(if $(SEED),--seed $(SEED)); \
	    scripts/test.sh --test cluster --run-ignored only is_upgraded_and; done

selftest: setup ## verify that the jepsen tests detect deliberate bugs, and judge etcd and Consul right; MUTANTS=M1,M4 QUICK=1
	@$(ENV); WEFT_RELEASED=$$(scripts/released.sh); WEFT_JEPSEN_CONSUL=$$(scripts/consul.sh); \
	    WEFT_JEPSEN_ETCD=$$(scripts/kubernetes.sh)/etcd; export WEFT_RELEASED WEFT_JEPSEN_CONSUL WEFT_JEPSEN_ETCD; \
	    WEFT_ENVOY=$$(scripts/envoy.sh); export WEFT_ENVOY; $(BUILD) --bin weft --bin weft-jepsen; \
	    debug=$$CARGO_TARGET_DIR/debug; WEFT_BIN=$$debug/weft $$debug/weft-jepsen selftest --out $$WEFT_CACHE/jepsen \
	    $(if $(QUICK),--quick,--controls) $(if $(MUTANTS),--mutants $(MUTANTS))

bad-days: $(if $(WEFT_BIN),setup,dist) ## count the failed calls while instances fail, hang or are overloaded, beside HAProxy; ONLY=frozen,good
	@scripts/setup.sh haproxy
	@$(ENV); ENVOY=$${ENVOY:-$$(scripts/envoy.sh)}; export ENVOY; only='$(or $(ONLY),bad far good)'; \
	    WEFT=$${WEFT_BIN:-$$CARGO_TARGET_DIR/dist/stripped/weft} controlplane/tests/bad-days/bad_days.py $${only//,/ } \
	    --settings default --keep "$$WEFT_CACHE/bad-days" $(FLAGS)

sim: setup ## simulate whole clusters in one process, one run per seed; SEEDS=0..5000
	@$(ENV); $(BUILD) --bin weft --bin weft-sim; sim=$$CARGO_TARGET_DIR/debug/weft-sim; \
	    for scenario in faults partitions recovery; do $$sim --scenario $$scenario --seeds $(or $(SEEDS),0..5000); done; \
	    $$sim --scenario installing --seeds $(or $(INSTALLING),$(SEEDS),0..500)

fuzz: setup ## fuzz the parsers of the built-in proxy with libFuzzer, 1 min each; MINUTES=10 TARGET=frames
	@DURATION=$(or $(DURATION),$$(($(or $(MINUTES),1) * 60))) scripts/fuzz.sh $(or $(TARGET),$(FUZZ_TARGETS))

fuzz-api: setup ## send randomly mutated API requests, one run per seed; SEEDS=0..500
	@$(ENV); WEFT_SEEDS=$(or $(SEEDS),0..500) scripts/test.sh --no-capture -E 'package(weft-api) & test(/^fuzz_api::/)'

##@ Performance

bench: setup ## run short benchmarks of the release build and Envoy; HAProxy, etcd and Consul if on PATH
	@scripts/build-optimized.sh weft weft-bench
	@$(ENV); built=$$CARGO_TARGET_DIR/release; etcd=$$(command -v etcd || true); consul=$$(command -v consul || true); \
	    WEFT_ENVOY=$$(scripts/envoy.sh); WEFT_GRPC_CHAIN=$$(scripts/grpc-go.sh)/chain; export WEFT_ENVOY WEFT_GRPC_CHAIN; \
	    $$built/weft-bench --short --weft $$built/weft $${etcd:+--etcd $$etcd} $${consul:+--consul $$consul} all

compare: setup ## measure both proxies and the store in turns with the last release, and fail on a loss of 5 %; CLIENTS=1,64
	@$(ENV); scripts/dist.sh weft weft-bench; built=$$CARGO_TARGET_DIR/dist/stripped; \
	    former=$$(WEFT_RELEASED= scripts/released.sh "$$(scripts/releases.sh | tail -n 1)" optimized); \
	    envoy=$$(scripts/envoy.sh); $$built/weft-bench --weft $$built/weft --envoy "$$envoy" $(if $(CLIENTS),--clients $(CLIENTS)) compare "$$former"
