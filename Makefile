# fleet: `make help` lists the targets.

GO             ?= go
BIN            := $(CURDIR)/bin
TOOLS          := $(BIN)/tools
VERSION        ?= $(shell sed -n 's/^var version = "\(.*\)"$$/\1/p' main.go)
COMMIT         ?= $(shell git describe --always --dirty --abbrev=8 --exclude '*' 2>/dev/null)
FUZZTIME       ?= 60s
LAB_RUN        ?= .
BENCH          ?= .
BENCHTIME      ?= 5s
BENCH_PACKAGES ?= ./node/systemtest/loopback ./node/devfleet ./node/feature/inventory ./node/feature/session ./node/gateway

# The linter is pinned, because other versions report different findings.
LINT_VERSION := v2.16.0
GOLANGCI     ?= $(TOOLS)/golangci-lint-$(LINT_VERSION)

# One static, stripped binary; the same source gives the same bytes in any directory.
# The tag omits an unused Markdown parser that would be initialized at every start.
export CGO_ENABLED ?= 0
TAGS    := -tags=urfave_cli_no_docs
RELEASE := $(TAGS) -trimpath -buildvcs=false
GOBUILD := $(GO) build $(RELEASE) -ldflags "-s -w -X main.version=$(VERSION) -X main.commit=$(COMMIT)"

.DEFAULT_GOAL := build

.PHONY: help
help: ## list the targets
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | awk -F ':.*## ' '{ printf "  %-22s %s\n", $$1, $$2 }'

.PHONY: version
version: ## print the version of this tree
	@echo '$(VERSION)'

.PHONY: build
build: console ## build bin/fleet; with Node.js, it includes the web console
	$(GOBUILD) -o $(BIN)/fleet .

# The console's page is built from WEB into a directory that the binary embeds.
# CONSOLE=1 requires it. CONSOLE=0 skips it, for a machine that has Node.js but no registry.
WEB         := node/console/web
PAGE        := node/console/assets/page/index.html
WEB_MODULES := $(WEB)/node_modules/.package-lock.json
HAS_NODE     = command -v npm >/dev/null && node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)'
CONSOLE     ?= $(shell $(HAS_NODE) 2>/dev/null && echo 1)

.PHONY: console
console: $(if $(filter 1,$(CONSOLE)),$(PAGE)) ## build the web console's page (Node.js 26 or later)

.PHONY: has-node
has-node:
	@$(HAS_NODE) || { echo "the web console needs npm and Node.js 26 or later" >&2; exit 1; }

$(WEB_MODULES): $(WEB)/package-lock.json | has-node
	cd $(WEB) && npm ci || { echo 'cannot install the packages of the web console; "make CONSOLE=0" builds without it' >&2; exit 1; }

ifeq ($(CONSOLE),1)
$(PAGE): $(WEB_MODULES) $(shell find $(WEB)/index.html $(WEB)/vite.config.ts $(WEB)/src 2>/dev/null)
	cd $(WEB) && npm run --silent build
else
# An older page must not be embedded beside newer routes.
console:
	@echo "note: not building the web console, which needs npm and Node.js 26 or later" >&2
	@[ -z "$$(find $(WEB)/index.html $(WEB)/src -newer $(PAGE) -type f 2>/dev/null)" ] || rm -rf $(dir $(PAGE))
endif

.PHONY: lint-console
lint-console: $(WEB_MODULES) ## type-check and lint the web console, with its tests
	$(GO) run $(RELEASE) ./scripts/consoletypes >$(WEB)/api.gen.ts
	cd $(WEB) && npm run --silent lint
	cd scripts/sso && ../../$(WEB)/node_modules/.bin/biome ci --error-on-warnings --indent-style=space --line-width=130 oidc.js

.PHONY: test-console
test-console: $(WEB_MODULES) build ## test the web console in Chromium against a real fleet (SPECS="hosts run"; SCREENSHOTS=DIR)
	. scripts/tmpdir.sh && cd $(WEB) && npm test --silent -- $(SPECS)

.PHONY: manual
manual: ## build the manual as a searchable offline site, bin/manual/index.html (needs mdBook, or micromamba to install it)
	@GO="$(GO)" scripts/manual/build.sh '$(BIN)' '$(VERSION)'
	@echo "open $(BIN)/manual/index.html"

.PHONY: test-manual
test-manual: $(WEB_MODULES) manual ## check that site's links, anchors and search in Chromium, offline
	cd $(WEB) && MANUAL_DIR='$(abspath $(BIN))/manual' npx playwright test -c e2e/manual

.PHONY: test-aws
test-aws: build ## test the SSM API with boto3, the AWS CLI and OpenTofu, installed by micromamba (K=PATTERN selects tests)
	scripts/aws/run.sh $(if $(K),-k '$(K)')

# The script builds while its servers start.
.PHONY: test-sso
test-sso: $(WEB_MODULES) ## as root: test single sign-on against an OIDC provider, slapd and Samba, from the CLI and in Chromium
	scripts/sso/run.sh

# 96 MiB leaves room to grow, and catches an accident such as an embedded test file.
MAX_BINARY := 100663296
PLATFORMS  ?= linux/amd64 linux/arm64 windows/amd64 darwin/amd64 darwin/arm64

# One architecture of each other system is enough to cover every build constraint.
VET_PLATFORMS ?= windows/amd64 darwin/arm64

.PHONY: cross
cross: console ## build for every release platform, vet for every system, and check the size of each binary
	@set -e; for platform in $(PLATFORMS); do \
		export GOOS=$${platform%/*} GOARCH=$${platform#*/}; \
		$(GOBUILD) -o $(BIN)/$$platform/ .; \
		size=$$(wc -c <$(BIN)/$$platform/fleet$$($(GO) env GOEXE)); \
		echo "$$platform: $$size bytes"; \
		[ $$size -lt $(MAX_BINARY) ] || { echo "$$platform: the binary must be under $(MAX_BINARY) bytes" >&2; exit 1; }; \
	done
	$(GO) build -o $(BIN)/tools/vet ./scripts/vet
	set -e; for platform in $(VET_PLATFORMS); do GOOS=$${platform%/*} GOARCH=$${platform#*/} $(BIN)/tools/vet ./...; done

PREFIX ?= /usr/local
INSTALLED_MANUAL = $(DESTDIR)$(PREFIX)/share/doc/fleet/manual

.PHONY: install
install: $(BIN)/fleet ## install bin/fleet, its man pages, completions and, if built, the manual (PREFIX=/usr/local, DESTDIR=); "fleet init" and "fleet join" install the service
	install -d $(addprefix $(DESTDIR)$(PREFIX)/,bin share/fleet share/man/man1 share/bash-completion/completions share/zsh/site-functions share/fish/vendor_completions.d)
	install -m 0755 $(BIN)/fleet $(DESTDIR)$(PREFIX)/bin/fleet
	install -m 0644 docs/observe/prometheus-rules.yml docs/observe/grafana-dashboard.json $(DESTDIR)$(PREFIX)/share/fleet
	$(BIN)/fleet man $(DESTDIR)$(PREFIX)/share/man/man1
	$(BIN)/fleet completion bash >$(DESTDIR)$(PREFIX)/share/bash-completion/completions/fleet
	$(BIN)/fleet completion zsh >$(DESTDIR)$(PREFIX)/share/zsh/site-functions/_fleet
	$(BIN)/fleet completion fish >$(DESTDIR)$(PREFIX)/share/fish/vendor_completions.d/fleet.fish
	@set -e; if [ -d $(BIN)/manual ]; then \
		echo "installing the manual in $(INSTALLED_MANUAL)"; \
		install -d "$(INSTALLED_MANUAL)"; \
		cp -R $(BIN)/manual/. "$(INSTALLED_MANUAL)"; \
		chmod -R u=rwX,go=rX "$(INSTALLED_MANUAL)"; \
	fi

# A current binary is installed without Go, which root may not have. The directories
# count as sources because deleting a file changes them.
$(BIN)/fleet: $(shell find go.mod go.sum main.go gossip node raftfsm \( -name testdata -o -path $(WEB) \) -prune -o ! -name '*_test.go' -print)
	@command -v $(GO) >/dev/null || { echo "bin/fleet is missing or older than the source, and $(GO) is not in PATH: run \"make build\" first" >&2; exit 1; }
	$(GOBUILD) -o $@ .

.PHONY: demo
demo: build ## start five nodes on loopback with sample data (DEMO_ONCE=1 runs the suggested commands and stops)
	FLEET=$(BIN)/fleet scripts/demo.sh

# The three tiers are "make test", .ci/run and "make test-all" (docs/internals/testing.md).
GOTEST = GO="$(GO)" BUILD_FLAGS="$(TAGS)" scripts/gotest.sh

.PHONY: test
test: ## the quick tier, without root; skips packages that passed unchanged (TEST_CACHE=0 runs all; TESTFLAGS=-v)
	@$(GOTEST) quick $(TESTFLAGS)

.PHONY: test-cpu
test-cpu: ## the CPU time of each quick test of one package (PACKAGE=./node/api)
	@$(GOTEST) each $(or $(PACKAGE),$(error specify a package, such as PACKAGE=./node/api)) $(TESTFLAGS)

.PHONY: coverage
coverage: ## the statements that the quick tier runs, across packages, in bin/coverage.txt (PACKAGES=./node/api selects the tests)
	@$(GOTEST) coverage $(TESTFLAGS) $(or $(PACKAGES),./gossip/... ./node/... ./raftfsm/...)

.PHONY: test-all
test-all: ## the jobs that .ci/run leaves out and that have not passed at this commit (root; hours; JOBS="long lab-1" selects some)
	@. .ci/env && scripts/jobs.sh run $(JOBS)

.PHONY: test-all-status
test-all-status: ## list the jobs of test-all, each with its latest result and commit
	@scripts/jobs.sh status

.PHONY: test-long
test-long: ## the tests that "make test" skips or shortens
	@$(GOTEST) long $(TESTFLAGS)

.PHONY: test-scripts
test-scripts: ## only the CLI scripts (TESTFLAGS=-processes starts a process for every command)
	@$(GOTEST) only -run '^Test(Scenario)?Scripts$$' ./node/cli $(TESTFLAGS)

.PHONY: test-released
test-released: ## run the last release's CLI scripts that differ from this tree's (TESTFLAGS=-processes runs all)
	@$(GOTEST) only -run '^TestReleasedScripts$$' ./node/cli -released $(TESTFLAGS)

.PHONY: test-race
test-race: ## test under the race detector (needs a C compiler; PACKAGES=./... SHARD=1/5)
	@$(GOTEST) race -timeout 90m $(TESTFLAGS) $(or $(PACKAGES),./...)

.PHONY: test-race-rest
test-race-rest: ## the same for the packages that have no race job of their own in scripts/jobs.txt
	@$(GOTEST) race -timeout 90m $(TESTFLAGS) $$($(GO) list ./... | grep -vxF "$$($(GO) list $(RACE_JOB_PACKAGES))")

RACE_JOB_PACKAGES = $(shell sed -n 's/.* test-race PACKAGES=\([^ ]*\).*/\1/p' scripts/jobs.txt)

.PHONY: test-race-ci
test-race-ci: ## test raftfsm and the command, peer and cluster packages under the race detector
	@$(GOTEST) race -short $(TESTFLAGS) ./raftfsm/... ./node/command/... ./node/peer/... ./node/cluster/...

# The fault tests described in docs/internals/reliability.md. Together they take under an
# hour on 2 cores, and each can run separately. ROUNDS=1 is the quick form for CI.
#   ROUNDS       rounds of scripts/faults.sh (default 3)
#   KILLS        simulated kills per cell of the kill table
#   FAULTS       simulated quorum faults (1000 for a full run); VOTERS sets the quorum size
#   REAL_KILLS   kills of real processes per cell
#   REAL_FAULTS  faults injected into real voters
#   SEED         reproduces an earlier run from the seed that it printed
KILLS       ?= 20
FAULTS      ?= 100
VOTERS      ?= 5
REAL_KILLS  ?= 3
REAL_FAULTS ?= 24
FAULTS_TEST  = FLEET_SEED=$(SEED) $(GO) test -vet=off -count=1 -timeout 60m -v

.PHONY: test-faults
test-faults: test-faults-loopback test-faults-processes test-faults-simulated ## kill, pause and disconnect leaders and hosts (ROUNDS=1 is quick; see the Makefile)

.PHONY: test-faults-loopback
test-faults-loopback: build ## real processes on loopback: kill -9 of the leader and of agents (ROUNDS=3)
	ROUNDS=$(or $(ROUNDS),3) scripts/faults.sh

.PHONY: test-faults-processes
test-faults-processes: ## kill real processes at exact steps of a command, and pause them (REAL_KILLS=3 REAL_FAULTS=24)
ifeq ($(ROUNDS),1)
	FLEET_KILLS=1 FLEET_FAULTS=4 $(FAULTS_TEST) -short -tags faults ./scripts/faults
else
	FLEET_KILLS=$(REAL_KILLS) FLEET_FAULTS=$(REAL_FAULTS) $(FAULTS_TEST) -tags faults ./scripts/faults
endif

.PHONY: test-faults-simulated
test-faults-simulated: ## simulate those faults many times (KILLS=20 FAULTS=100 VOTERS=5); skipped with ROUNDS=1, as test-long covers it
ifneq ($(ROUNDS),1)
	FLEET_KILLS=$(KILLS) $(FAULTS_TEST) -run '^TestKillTable(Relay)?$$' ./node/systemtest/commands
	FLEET_FAULTS=$(FAULTS) FLEET_VOTERS=$(VOTERS) $(FAULTS_TEST) -run '^TestHistories$$' ./node/systemtest/consensus
endif

.PHONY: test-faults-disks
test-faults-disks: ## as root: real voters on disks that are full, slow, hung, broken or lose their power at any write (MINUTES=10 of each long part)
	FLEET_MINUTES=$(or $(MINUTES),10) $(FAULTS_TEST) -tags 'faults disks' -run 'Disk$$|^TestPowerCuts$$|^TestPausedVoter$$' ./scripts/faults

.PHONY: test-upgrade
test-upgrade: ## run released binaries and library examples beside this tree: upgrades, downgrades and backups (ORDERS=1 SEED=1)
	@$(GOTEST) only -tags upgrade $(TESTFLAGS) ./scripts/upgrade

.PHONY: check-api
check-api: ## check that the Go library is compatible with that of the last release
	@$(GOTEST) only -tags upgrade -run '^TestReleased' $(TESTFLAGS) ./scripts/apicheck

.PHONY: corpus
corpus: ## at a release: keep samples of its wire formats and stored data under VERSION, for later releases to read
	scripts/upgrade/corpus.sh $(VERSION)

.PHONY: test-planted
test-planted: test-planted-units test-planted-year ## mutation tests: build with one deliberate bug at a time and check that a test finds it

.PHONY: test-planted-units
test-planted-units: ## only the bugs that a named test must find
	GO="$(GO)" scripts/planted.sh

.PHONY: test-planted-year
test-planted-year: ## only the bugs that the year simulation must find
	GO="$(GO)" scripts/planted-year.sh

.PHONY: check-planted
check-planted: ## check that every deliberate bug still applies and compiles, without running tests
	GO="$(GO)" scripts/planted.sh --check
	GO="$(GO)" scripts/planted-year.sh --check

.PHONY: test-year
test-year: ## simulate months of mixed operations and faults (SEEDS=200 from SEED=1; about 40 minutes on 2 cores)
	@FLEET_SEED=$(SEED) FLEET_SEEDS=$(or $(SEEDS),200) $(GOTEST) only -timeout 3h -v -run '^TestYear$$' ./node/systemtest/year

.PHONY: test-process
test-process: ## as root: kill each process tree ROUNDS=50 times, and read OUTPUT_MB=10240 of output
	FLEET_ROUNDS=$(or $(ROUNDS),50) $(GO) test -count=1 -timeout 60m -v -run '^TestTorture$$' ./node/system/process
	FLEET_OUTPUT_MB=$(or $(OUTPUT_MB),10240) $(GO) test -count=1 -timeout 60m -v -run '^TestAnyOutput$$' ./node/command/runcmd

.PHONY: test-scale
test-scale: ## simulate 1,000 gossip members and a day-long partition, and run long flood and model tests (about half an hour on 2 cores)
	FLEET_SCALE=1 $(GO) test -count=1 -p 1 -timeout 60m -v -run '^(TestLongPartition|TestScale.*|TestFlappingHost|TestFlood|TestPaceAgainstModel|TestDamagedSnapshots)$$' ./gossip ./node/systemtest/hosts ./node/devfleet ./node/command/dispatch ./raftfsm

.PHONY: test-windows
test-windows: build ## run the Windows tests under Wine, and a Windows host in a Linux fleet
	scripts/wine/test.sh

# The lab's hosts keep their files in TMPDIR, and are too large for memory.
LAB_TEST = LAB=1 TMPDIR=$(or $(TMPDIR),/tmp) $(GOTEST) only -tags lab

.PHONY: test-lab
test-lab: console ## all lab tests, on hosts in namespaces (root; LAB_RUN=TestFaults or SHARD=1/4)
	@$(LAB_TEST) -timeout 3h -parallel 4 -run '$(LAB_RUN)' -skip '^TestSystem' $(TESTFLAGS) ./scripts/lab

.PHONY: test-systems
test-systems: ## one scenario on each of Debian 13, hardened hosts, dnf5, SELinux and arm64 in virtual machines, an air gap, a slow link and a dead host (root; SYSTEM=SELinux selects one)
	@$(LAB_TEST) -v -timeout 3h -parallel 2 -run '^TestSystem$(SYSTEM)' ./scripts/lab

# TestManual uses every feature on real hosts. It takes longest, so it has its own process
# and starts at once. The others cover what needs such a host and is not in the manual.
LAB_CI_TESTS := SystemDebian13|Readme|Enroll|JoinScript|InstallMistakes|Repositories|Patches|Teams|PersonalAccounts|PersonalJobs|PersonalAccountAtBoot|Auditor|LoginPolicy|EmergencyAccess|SessionClient|KillWhileCutOff|Copy|OneLiners|Resources|RecoveryEmptyMachine|NightUndoRestore
LAB_CI_RUN    = LAB_HOSTS=8 $(LAB_TEST) -timeout 30m $(TESTFLAGS) ./scripts/lab

.PHONY: test-lab-ci
test-lab-ci: ## the lab tests that CI runs: the README, the manual, patch nights, a restore and more (root)
	$(LAB_CI_RUN) -run '^TestManual$$' & manual=$$!; \
	$(LAB_CI_RUN) -parallel 2 -run '^Test($(LAB_CI_TESTS))$$'; \
	rest=$$?; wait $$manual && exit $$rest

.PHONY: lab-clean
lab-clean: ## remove what an interrupted lab left behind
	scripts/lab/clean.sh --dead

.PHONY: fuzz
fuzz: ## run every fuzz target for FUZZTIME (default 60s each; SHARD=1/3)
	GO="$(GO)" FUZZTIME="$(FUZZTIME)" scripts/fuzz.sh

.PHONY: bench
bench: ## run Go benchmarks (BENCH=PATTERN BENCH_PACKAGES=./node/gateway)
	$(GO) test -run '^$$' -bench '$(BENCH)' -benchtime $(BENCHTIME) -timeout 60m $(BENCH_PACKAGES)

.PHONY: bench-all
bench-all: ## run every command of docs/reference/performance.md in turn (root; 20 GB of memory, about two hours on 2 cores)
	@sed -n 's/^    //p' docs/reference/performance.md | { status=0; while read -r line; do \
		printf '\n### %s %s\n' "$$(date +%T)" "$$line"; \
		sh -c "$$line" </dev/null || { echo "### failed"; status=1; }; \
	done; exit $$status; }

.PHONY: bench-console
bench-console: $(WEB_MODULES) build ## measure the web console with a large fleet (HOSTS=10000 ROUNDS=5)
	$(GO) test -c -o $(BIN)/largefleet ./node/systemtest/loopback
	cd $(WEB) && npx playwright test -c bench

.PHONY: bench-copy
bench-copy: ## compare fleet cp with clush --copy on 30 hosts, and measure agent memory (root; 10 GB of memory, about seven minutes)
	LAB=1 $(GO) test -vet=off -tags lab -run '^$$' -bench '^BenchmarkCopy' -benchtime 1x ./scripts/lab

.PHONY: bench-enroll
bench-enroll: ## compare fleet enroll with an Ansible playbook, then enroll with faults (root; HOSTS=30)
	LAB=1 $(GO) test -vet=off -tags lab -run '^$$' -bench '^BenchmarkEnroll$$' -benchtime 1x -timeout 60m -v ./scripts/lab -enroll-hosts $(or $(HOSTS),30)

.PHONY: bench-bundle
bench-bundle: ## import and install a bundle of 10 GB, and measure memory (root; 50 GB of disk, about 30 minutes)
	BUNDLE_MIB=10240 LAB=1 $(GO) test -v -count=1 -vet=off -tags lab -run '^TestBundleInterrupted$$' -timeout 60m ./scripts/lab

.PHONY: bench-idle
bench-idle: build ## measure an idle host in a fleet of 100 (root; about seven minutes)
	FLEET=$(BIN)/fleet $(GO) test -v -count=1 -tags idle -run '^TestIdle$$' -timeout 30m ./node/devfleet

.PHONY: bench-scale
bench-scale: build ## measure three voters with thousands of lightweight hosts (HOSTS="1000 10000"; Linux, the AWS CLI, 20 GB of memory, 30 to 60 minutes on 2 cores)
	$(GO) test -run '^$$' -bench '^BenchmarkScale$$' -benchtime 1x -timeout 0 ./node/systemtest/loopback -scale-binary $(or $(FLEET),$(BIN)/fleet) -scale-hosts '$(or $(HOSTS),1000 10000)'

.PHONY: bench-rivals
bench-rivals: build ## compare fleet with ClusterShell, pdsh, ansible, serf and a bare server (root; TARGETS="100 200" ROUNDS=5)
	FLEET=$(BIN)/fleet scripts/bench/rivals.sh

.PHONY: packages
packages: ## packages, archives, licenses and SBOMs in dist/; with REPOSITORY=DIR SIGNING_KEY=KEY, also apt and dnf repositories
	@scripts/packages.sh

.PHONY: lint
lint: $(GOLANGCI) ## golangci-lint, pinned; installed into bin/tools when absent
	$(GOLANGCI) run $(LINT_FLAGS) ./...
	cd scripts/packages && $(GOLANGCI) run $(LINT_FLAGS) ./...
	cd scripts/faults/disk && $(GOLANGCI) run $(LINT_FLAGS) ./...

.PHONY: lint-sources
lint-sources: ## check formatting, go.mod and the Python code
	@! git ls-files -z '*.go' | xargs -0 gofmt -l | sed 's/$$/: not formatted/' | grep .
	$(GO) mod tidy -diff
	pyflakes3 node/system/login/pam.py scripts/aws scripts/smtptest scripts/wine scripts/sso/*.py scripts/lab/testdata/terminal.py
	mypy --strict --cache-dir /dev/null node/system/login/pam.py scripts/lab/testdata/terminal.py

.PHONY: lint-workflow
lint-workflow: ## check the workflow for hosted runners and its scripts (needs actionlint and shellcheck)
	actionlint .github/workflows/*.yml
	shellcheck --external-sources scripts/runners/*.sh scripts/packages/check-go.sh

$(TOOLS)/golangci-lint-$(LINT_VERSION):
	@mkdir -p $(TOOLS)
	GOBIN=$(TOOLS) GOFLAGS="$(filter -trimpath -p=%,$(GOFLAGS))" $(GO) install github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$(LINT_VERSION)
	mv $(TOOLS)/golangci-lint $@

.PHONY: clean
clean: ## remove bin and the test cache of this module
	rm -rf $(BIN) coverage.out
	$(GO) clean -testcache
