# Trivium. `make` lists the targets.

GO      ?= go
BIN     := bin/trivium
VERSION := $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)
LDFLAGS := -s -w -X github.com/trivium-mq/trivium/cmd/trivium/server.Version=$(VERSION)

# Every go command, including those that tests start, uses the same flags, so each
# package is compiled once. Only `make check` runs vet, in golangci-lint. With fewer
# garbage collections, the compiler and the linker take a fifth less time.
# The linker discards debug data (-w), so the compiler does not produce it.
export GOFLAGS     := -trimpath -buildvcs=false -vet=off -gcflags=all=-dwarf=false '-toolexec=env GOGC=400 GOMEMLIMIT=1GiB' $(shell $(GO) env GOFLAGS)
export CGO_ENABLED := 0

# absolute returns the absolute path of a file as one word of the shell. The path of the checkout may have spaces.
absolute = '$(subst ','\'',$(if $(filter /%,$(firstword $1)),,$(CURDIR)/)$1)'
# USE_BIN makes the black-box tests run the binary that `make build` has built.
USE_BIN = TRIVIUM_BIN=$(call absolute,$(BIN))

# JOBS is the number of packages tested at once. Most tests wait on timers and
# fsync, so this exceeds the core count of a small machine.
JOBS ?= 4
# -count=1 because go test's result cache does not notice changes to $(BIN).
GOTEST = $(USE_BIN) $(REPORT) $(GO) test -json -count=1 -p $(JOBS)
REPORT = $(GO) run ./integration/testreport -skipped bin/$@-skipped.txt -failures bin/$@-failures.txt
# The longest-running packages start first. PACKAGES selects others.
ALL_PACKAGES := ./kernel/datagroup/store ./kernel/control/topology ./kernel/protocolstate/mqtt/session ./kernel/broker ./metasvc/cluster ./integration/cluster ./storage/raftgroup ./metasvc/... ./...
# `make test` runs the black-box tests of each protocol, and the unit tests that link little. Each further
# package costs seconds of compiling and linking on a new machine, so the others are left to test-full.
FAST_PACKAGES := $(addprefix ./integration/,mqtt amqp amqp10 kafka http mixed pubsub shovels quota exchangelog definitions routes problems serve formats arch mutants bench/page) \
	./sharegroup/... ./storage/... ./kernel ./kernel/rules/... ./protocols/amqp/wire ./protocols/amqp10/wire ./protocols/mqtt/wire ./cmd/trivium/config
# race-short leaves out these packages, whose tests take too long under the race detector. `make race` has them all.
RACE_EXCLUDED := kernel/datagroup/leader kernel/datagroup/store kernel/node metasvc metasvc/cluster metasvc/controller metasvc/placement
RACE_ROOTS    := ./kernel/... ./metasvc/... ./sharegroup/... ./storage/... ./protocols/...
RACE_PACKAGES ?= $(filter-out $(addprefix %/trivium/,$(RACE_EXCLUDED)),$(shell $(GO) list $(RACE_ROOTS)))

.PHONY: help build demo test test-full check race race-short clients crash simulate test-cluster chaos fuzz bench clean

##@ Build and test

help: ## list the targets
	@awk -F ':.*## ' '/^##@ / { printf "\n%s\n", substr($$0, 5) } /^[a-z0-9-]+:.*## / { printf "  make %-18s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

build: ## build bin/trivium
	@test -e $(BIN) || echo "Building $(BIN). The first build downloads and compiles everything, which takes a few minutes."
	@sh .ci/progress.sh $(GO) build -v -ldflags '$(LDFLAGS)' -o $(BIN) ./cmd/trivium

demo: build ## publish over MQTT, consume over AMQP, replay over Kafka; ARGS=--watch keeps it running for the console
	$(BIN) demo $(ARGS)

test: build ## the fast tests, with Go clients against the real binary; needs only Go
	@echo "Running the fast tests. The first run compiles them, which takes a few minutes."
	@$(GOTEST) -short -timeout 30m $(or $(PACKAGES),$(FAST_PACKAGES))

test-full: build clients ## all tests: every package, clusters, crashes, Python, Node.js and C clients
	$(GOTEST) -timeout 25m $(or $(PACKAGES),$(ALL_PACKAGES))

# test-ci leaves the rest of test-full to a job of its own, because all of it takes half an hour on two cores.
# race-short runs the unit tests of RACE_PACKAGES, so test-ci does not run them again.
CI_PACKAGES      = $(filter-out $(shell $(GO) list $(FAST_PACKAGES)) $(RACE_PACKAGES),$(shell $(GO) list ./...))
# These cluster tests have found faults, or cover a failover, a split or growth from end to end.
CI_CLUSTER_TESTS := LedgerOverPausesAndACrash AddedNodesTakeOverLoad SplitKeepsTheStateOfClients AMQPSurvivesFailover MQTTSurvivesFailover \
	QoS2RepeatedBeforeItsAnswer QoS2RepeatedBeforeItsRelease SettledBeforeAPlannedChange \
	InputPrecedesWillAndTakeover PublishAcrossDataGroups PublishDoesNotRecreateQueueDeletedOnAnotherNode \
	SessionOrderAcrossNodes KafkaForwardedDeletionIsAudited
CI_FOLLOWER_TESTS := RequeueKeepsOrder DeadLetterHops Overflow BindingsRoute TxPublish OutcomesOfPublishes OutcomesOfDeliveries \
	Paho5 SessionKept Retained SharedSubscription FullQueueAmongOthers IdempotentProducer ShareMemberOfQueue TransactionsCommitAndAbortAcrossTopics
empty :=
any_of = '^Test($(subst $(empty) $(empty),|,$(strip $1)))$$'

.PHONY: test-ci
test-ci: build clients ## the fast tests of the other packages, and a sample of the crash, cluster, tiered and follower tests
	@$(GOTEST) -short -timeout 15m $(CI_PACKAGES)
	$(GOTEST) -timeout 15m ./integration/crash ./integration/ordinary
	$(GOTEST) -timeout 15m ./integration/shovels -run '^TestBridgeSurvivesFaults$$/Mosquitto'
	$(GOTEST) -timeout 15m ./integration/tiered ./kernel/datagroup/store -run $(call any_of,ReadersWaitOutAnOutage SplitHistories)
	$(GOTEST) -timeout 15m ./integration/cluster -run $(call any_of,$(CI_CLUSTER_TESTS))
	$(MAKE) test-follower PACKAGES='$(filter-out %/mixed,$(PROTOCOL_PACKAGES))' RUN=$(subst $$,$$$$,$(call any_of,$(CI_FOLLOWER_TESTS)))

# The tests of each protocol, and of what connects them.
PROTOCOL_PACKAGES := $(addprefix ./integration/,amqp amqp10 mqtt kafka mixed)

.PHONY: test-follower
test-follower: build ## the protocol tests, through a follower of three nodes; RUN selects tests
	TEST_FOLLOWER=1 $(GOTEST) -timeout 1h -run '$(RUN)' $(or $(PACKAGES),$(PROTOCOL_PACKAGES))

.PHONY: build-checked test-laws test-laws-long
build-checked: # the broker that checks its invariants at run time
	$(GO) build -tags invariants -ldflags '$(LDFLAGS)' -o bin/trivium.checked ./cmd/trivium

# LAWS holds further flags of the test: -at-once N, -keep-going, -known, -nodes N, -addition NAME, -shrink DURATION, -steps.
test-laws: build-checked ## check laws on random installations: SEEDS (default 16) seeds from TEST_SEED (1), or new ones for MINUTES
	TRIVIUM_BIN=$(call absolute,bin/trivium.checked) $(GO) test -count=1 -timeout 0 -v -run '^TestLaws$$' ./integration/laws \
		-seeds $(or $(SEEDS),16) -minutes $(or $(MINUTES),0) $(LAWS)

test-laws-long: # for the nightly workflow
	$(MAKE) test-laws MINUTES=$(or $(MINUTES),60)

##@ Documentation

SITE_TOOLS := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/trivium/site

.PHONY: docs
docs: ## build a searchable site from docs/ in bin/site; fails on a broken link; needs Python
	cmp -s .ci/site/requirements.txt $(SITE_TOOLS)/installed || { python3 -m venv --clear $(SITE_TOOLS) && \
		$(SITE_TOOLS)/bin/pip install -q -r .ci/site/requirements.txt && cp .ci/site/requirements.txt $(SITE_TOOLS)/installed; }
	NO_MKDOCS_2_WARNING=1 $(SITE_TOOLS)/bin/mkdocs build -f .ci/site/mkdocs.yml

##@ Formats

.PHONY: generate
generate: ## regenerate the OpenAPI file from the declarations, and the protobuf and gRPC code from the .proto files
	$(GO) run ./protocols/admin/api/openapi
	$(GO) tool -modfile=.ci/tools/go.mod buf generate --template .ci/tools/buf.gen.yaml

.PHONY: formats test-rollback
formats: build ## rewrite the fixtures, golden files and protobuf baseline of an unreleased cluster version; needs `make clients`
	$(USE_BIN) WRITE_FORMATS=1 $(GO) test -count=1 -run '^TestWriteFixtures$$' ./integration/formats
	WRITE_FORMATS=1 $(GO) test -count=1 -run '^TestFormat' $$(git grep -l 'formats\.Golden(' -- '*_test.go' | xargs -n1 dirname | sed 's|^|./|' | sort -u) ./integration/formats
	$(USE_BIN) $(GO) test -count=1 ./integration/formats

test-rollback: build ## check that the binary PREVIOUS, of the last release, reads what this program writes
	$(USE_BIN) $(GO) test -count=1 -run '^TestRollback$$' ./integration/formats -previous $(call absolute,$(or $(PREVIOUS),$(error set PREVIOUS)))

##@ Static checks and the race detector

# A linter is the binary in LINT_DIR or on the PATH. Without one, go builds the pinned version.
GOLANGCI_LINT_VERSION := 2.12.2
ACTIONLINT_VERSION    := 1.7.12
BUF_VERSION           := 1.66.0
GOVULNCHECK_VERSION   := 1.11.0
LINT_DIR := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/trivium/lint
linter = $(or $(wildcard $(LINT_DIR)/bin/$1),$(shell command -v $1),$(GO) run $2)
GOLANGCI_LINT ?= $(call linter,golangci-lint,github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v$(GOLANGCI_LINT_VERSION))
ACTIONLINT    ?= $(call linter,actionlint,github.com/rhysd/actionlint/cmd/actionlint@v$(ACTIONLINT_VERSION))
BUF           ?= $(or $(wildcard $(LINT_DIR)/bin/buf),$(shell command -v buf),$(GO) tool -modfile=.ci/tools/go.mod buf)
# Cached findings hold absolute paths, so checkouts cannot share a cache.
export GOLANGCI_LINT_CACHE ?= $(CURDIR)/bin/lint-cache

check: ## gofmt, golangci-lint, actionlint, buf breaking, import rules, and references in comments and documentation
	@test -z "$$(gofmt -l $$(git ls-files '*.go'))" || { echo "not formatted:"; gofmt -l $$(git ls-files '*.go'); exit 1; }
	$(GOLANGCI_LINT) run ./...
	$(ACTIONLINT) .github/workflows/*.yml
	for baseline in integration/formats/testdata/v*/schema.binpb; do $(BUF) breaking --config .ci/tools/buf.yaml --against $$baseline || exit; done
	$(GO) test -count=1 ./integration/arch

.PHONY: vet-darwin
vet-darwin: ## check that the program and all tests compile for macOS
	GOOS=darwin GOARCH=arm64 $(GO) vet ./...

.PHONY: linters govulncheck
linters: ## install the linters with micromamba, so that `make check` need not compile them
	ls $(LINT_DIR)/conda-meta/golangci-lint-$(GOLANGCI_LINT_VERSION)-*.json $(LINT_DIR)/conda-meta/actionlint-$(ACTIONLINT_VERSION)-*.json $(LINT_DIR)/conda-meta/buf-$(BUF_VERSION)-*.json >/dev/null 2>&1 || \
		micromamba create -q -y -p $(LINT_DIR) -c conda-forge golangci-lint=$(GOLANGCI_LINT_VERSION) actionlint=$(ACTIONLINT_VERSION) buf=$(BUF_VERSION)

govulncheck: ## report known vulnerabilities in the code that Trivium calls; needs the network
	$(GO) run golang.org/x/vuln/cmd/govulncheck@v$(GOVULNCHECK_VERSION) ./...

race: ## all unit tests under the race detector; needs a C compiler
	CGO_ENABLED=1 $(GO) test -race -timeout 60m $(RACE_ROOTS)

.PHONY: race-compile
race-compile: ## only compile the packages of `make race-short`, into Go's build cache
	@CGO_ENABLED=1 $(GO) list -race -export -test -deps $(RACE_PACKAGES) >/dev/null

race-short: ## the part of `make race` that CI runs
	CGO_ENABLED=1 $(GO) test -race -short -p $(JOBS) -timeout 15m $(RACE_PACKAGES)

.PHONY: race-binary
race-binary: ## the fast black-box tests of each protocol and some cluster tests, against a binary with the race detector
	CGO_ENABLED=1 $(GO) build -race -o bin/trivium.race ./cmd/trivium
	TRIVIUM_BIN=$(call absolute,bin/trivium.race) $(GO) test -count=1 -short -p 2 -timeout 30m $(addprefix ./integration/,mqtt amqp amqp10 kafka mixed shovels routes)
	TRIVIUM_BIN=$(call absolute,bin/trivium.race) $(GO) test -count=1 -timeout 30m ./integration/cluster -run '^Test(QoS2Repeated|LedgerOverPausesAndACrash|AddedNodesTakeOverLoad)'

##@ Other clients and brokers

clients: ## install the non-Go clients that the tests use (Debian packages, npm)
	sh integration/clients/install.sh

.PHONY: java test-java
java: # downloads and compiles what test-java needs
	sh integration/java/install.sh kafka spring spring-amqp10

test-java: build java ## Kafka's Java client, tools, Streams and Connect, and Spring Boot; needs a JDK and Maven
	$(USE_BIN) $(GO) test -count=1 -timeout 30m -run '$(RUN)' ./integration/java -java

DIFFERENTIAL = $(USE_BIN) $(GO) test -count=1 -timeout 2h ./integration/differential -first $(or $(FIRST),1) -seeds $(or $(SEEDS),300)

.PHONY: test-differential
test-differential: build ## compare SEEDS (default 300) random sequences, from FIRST (1), with RabbitMQ 4.2 and Kafka 4.4; PEER=rabbitmq or kafka selects one
ifneq ($(PEER),kafka)
	rabbitmq=$$(sh integration/differential/install.sh) && $(DIFFERENTIAL) -run MatchRabbitMQ -parallel 100 -rabbitmq "$$rabbitmq" && \
		$(subst integration/differential,integration/amqp10,$(DIFFERENTIAL)) -run MatchRabbitMQ -parallel 16 -rabbitmq "$$rabbitmq"
endif
ifneq ($(PEER),rabbitmq)
	kafka=$$(sh integration/differential/kafka/install.sh) && $(DIFFERENTIAL) -run MatchKafka -parallel 16 -kafka "$$kafka"
endif

.PHONY: test-migration
test-migration: build ## migrate a running RabbitMQ 4.2 and 3.10, and Kafka 4.4 across a kill -9; PEER=rabbitmq or kafka selects one
ifneq ($(PEER),kafka)
	rabbitmq=$$(sh integration/differential/install.sh) && rabbitmq3=$$(sh integration/differential/install.sh 3.10.8) && \
		$(USE_BIN) $(GO) test -count=1 -v -timeout 20m \
		./integration/shovels -run 'TestMigration|TestOversized' -rabbitmq "$$rabbitmq" -rabbitmq3 "$$rabbitmq3"
endif
ifneq ($(PEER),rabbitmq)
	sh integration/java/install.sh kafka
	kafka=$$(sh integration/differential/kafka/install.sh) && $(USE_BIN) $(GO) test -count=1 -v -timeout 30m \
		./integration/migration -run '$(RUN)' -kafka "$$kafka"
endif

.PHONY: test-bridges
test-bridges: build clients ## take shovels to and from Mosquitto, RabbitMQ 4.2 and Kafka 4.4 through restarts, bad links and denials; RUN selects a broker
	rabbitmq=$$(sh integration/differential/install.sh) && kafka=$$(sh integration/differential/kafka/install.sh) && \
		$(USE_BIN) $(GO) test -count=1 -v -timeout 30m ./integration/shovels -run '^TestBridgeSurvivesFaults$$/$(RUN)' \
		-large 1000000 -rabbitmq "$$rabbitmq" -kafka "$$kafka"

.PHONY: test-amqp091
test-amqp091: build ## run amqp091-go's own integration tests against one node
	$(USE_BIN) $(GO) test -count=1 -timeout 0 -v -run AMQP091Suite ./integration/amqp -suite

.PHONY: test-amqp10
test-amqp10: build ## RabbitMQ's Go, Python and Java clients for AMQP 1.0, and Qpid JMS; needs ports 5672 and 15672, Python, a JDK and Maven
	sh integration/java/install.sh amqp10
	$(USE_BIN) $(GO) test -count=1 -timeout 0 -v -run Suite ./integration/amqp10 -suite

.PHONY: test-kgo
test-kgo: build ## run franz-go's own client tests against one node; RUN selects tests
	$(USE_BIN) $(GO) test -count=1 -timeout 0 -v -run KgoSuite ./integration/kafka -suite -args -- -test.run '$(RUN)'

##@ Long runs

# The suites that CI skips. The nightly workflow runs each in a job of its own.
LONG_SUITES ?= test-full test-laws-long test-follower test-orders test-ordinary test-cluster race race-binary test-java test-differential test-migration test-bridges test-amqp091 test-amqp10 test-kgo test-tiered test-arm64 vet-darwin crash simulate soak

.PHONY: test-long long-suites
test-long: ## all suites that CI skips, or those in LONG_SUITES; goes on after a failure (hours; needs root and micromamba)
	$(MAKE) --keep-going --jobs=1 $(LONG_SUITES)

long-suites: # lists them for the nightly workflow
	@echo $(LONG_SUITES)

.PHONY: test-mutants
test-mutants: ## check that the simulations detect each planted bug; test-full does so too, unless TEST_SKIP_MUTANTS is set
	TEST_SKIP_MUTANTS= $(GO) test -count=1 -timeout 1h -run 'Mutants|Catch|FindsEarlyConfirm' $$(git grep -lE 'mutants\.(Check|CheckedBroker|SkipIfUnwanted)\(' -- '*_test.go' | xargs -n1 dirname | sed 's|^|./|' | sort -u)

.PHONY: test-orders
test-orders: build ## create, read, configure and delete a name in every order; test-full runs a sixth of the orders
	$(USE_BIN) TEST_ALL_ORDERS=1 $(GO) test -count=1 -timeout 1h -run '^Test(OnlyOwnersDeleteRecords|SharedNameRules)$$' ./integration/names

crash: build ## long crash run: many rounds of kill -9, many more simulated histories
	$(USE_BIN) TEST_CRASH_ROUNDS=200 $(GO) test -count=1 -timeout 2h -run 'Kill' -v ./integration/crash
	TEST_HISTORIES=200000 $(GO) test -count=1 -timeout 2h -run '^TestHistories$$' -v ./kernel/datagroup/store

simulate: ## simulate SEEDS cluster histories (default 200000), SPLITS with splits (10000), DISKS with storage faults (20000) and STREAMS stream histories (1000), from seed FIRST (1)
	TEST_HISTORIES=$(or $(SEEDS),200000) TEST_SEED=$(or $(FIRST),1) $(GO) test -count=1 -timeout 24h -run '^Test(Cluster|Catalog)Histories$$' -v ./kernel/datagroup/store ./metasvc
	TEST_HISTORIES=$(or $(SPLITS),10000) TEST_SEED=$(or $(FIRST),1) $(GO) test -count=1 -timeout 24h -run '^TestSplitHistories$$' -v ./kernel/datagroup/store
	TEST_HISTORIES=$(or $(DISKS),20000) TEST_SEED=$(or $(FIRST),1) $(GO) test -count=1 -timeout 24h -run '^TestStorageFaultHistories$$' -v ./kernel/datagroup/store
	TEST_HISTORIES=$(or $(STREAMS),1000) TEST_SEED=$(or $(FIRST),1) $(GO) test -count=1 -timeout 24h -run 'Histories$$' -v ./kernel/datagroup ./kernel/datagroup/leader ./metasvc/controller

test-cluster: build ## inject each fault once on three nodes and measure failover (an hour; needs root)
	export $(USE_BIN) TEST_NEMESES=1; status=0; \
	$(GO) test -count=1 -p 1 -timeout 3h -v ./integration/cluster/... ./integration/harness || status=1; \
	$(GO) test -count=1 -p 1 -timeout 1h -v ./integration/backup ./integration/mixed ./integration/pressure \
		-run 'BackupAfterADeletedGroup|OrderByKeyAcrossLeaderKill|HostileTenantInACluster' || status=1; \
	exit $$status

.PHONY: test-tiered
test-tiered: build clients ## write SIZE MiB (default 5120) through volumes of a fifth of that to an S3 server, and replay it (needs root)
	$(USE_BIN) $(GO) test -count=1 -timeout 60m -v -run HistoryLargerThanTheVolume ./integration/tiered -size $(or $(SIZE),5120)

# The black-box tests stay native. They start the emulated broker through a script.
# TestResponsesMatchKfake expects no throttle time, which the broker reports when a produce request is slow.
EMULATED_BIN := $(call absolute,bin/trivium.emulated)

.PHONY: test-arm64
test-arm64: build ## fast unit, format and protocol tests on arm64 under QEMU, and a cluster of both architectures; needs qemu-user-static, or root to install it
	command -v qemu-aarch64-static >/dev/null || { apt-get update -qq && apt-get install -y -qq --no-install-recommends qemu-user-static; }
	GOARCH=arm64 $(MAKE) build BIN=bin/trivium.arm64
	printf '#!/bin/sh\nexec qemu-aarch64-static "%s" "$$@"\n' $(call absolute,bin/trivium.arm64) >$(EMULATED_BIN) && chmod +x $(EMULATED_BIN)
	$(REPORT) env GOARCH=arm64 $(GO) test -json -count=1 -p 1 -exec qemu-aarch64-static -short -timeout 30m $(filter-out ./integration/%,$(FAST_PACKAGES))
	TRIVIUM_BIN=$(EMULATED_BIN) $(REPORT) $(GO) test -json -count=1 -p 1 -short -timeout 30m -skip ResponsesMatchKfake ./integration/formats $(PROTOCOL_PACKAGES)
	$(USE_BIN) $(GO) test -count=1 -timeout 30m -v -run TwoArchitectures ./integration/cluster -other-architecture $(EMULATED_BIN)

chaos: build ## inject random faults on three nodes for MINUTES (default 60); TEST_SEED replays a round
	$(USE_BIN) TEST_CHAOS=$(or $(MINUTES),60) $(GO) test -count=1 -timeout 24h -run '^TestChaos$$' -v ./integration/cluster

.PHONY: test-ordinary
test-ordinary: build ## an ordinary installation with 3,000 devices; fails on any refusal, discard or disconnect; with DURATION=40m also on growth
	$(USE_BIN) $(GO) test -count=1 -timeout 0 -v ./integration/ordinary -idle-machine -run ThreeNodes -devices 3000 -cameras 400 -duration $(or $(DURATION),0)
	$(USE_BIN) $(GO) test -count=1 -timeout 30m -v ./integration/ordinary -idle-machine -run OneSmallNode -devices 500 -cameras 100

.PHONY: soak
soak: build ## churn retained messages, sessions, queues and connections for DURATION (default 10m); fails on growth
	$(USE_BIN) $(GO) test -count=1 -timeout 0 -v ./integration/soak -duration $(or $(DURATION),10m)

fuzz: ## every fuzz target for FUZZTIME (default 1m) each
	sh integration/fuzz.sh $(or $(FUZZTIME),1m)

##@ Benchmarks

# docs/reference/benchmarks.md lists the parts and the variables. A trial uses TRIVIUM_BIN if that is set.
TRIAL_BIN := $(if $(TRIAL),$(TRIVIUM_BIN))

bench: $(if $(TRIAL_BIN)$(filter none,$(ONLY)),,build) ## compare with the peers on an idle machine and write the figures (40 minutes; needs root); takes ONLY, RUNS, BASELINE, ARGS and TRIAL
	$(GO) run ./integration/bench/run -bin $(call absolute,$(or $(TRIAL_BIN),$(BIN))) -only '$(ONLY)' -runs $(or $(RUNS),$(if $(TRIAL),1,3)) \
		$(if $(BASELINE),-baseline $(call absolute,$(BASELINE))) $(if $(TRIAL),-trial) -- $(ARGS)

##@ Releases

# A release tool is the binary in RELEASE_TOOLS or on the PATH. A missing one is installed with
# micromamba, or else compiled.
GORELEASER_VERSION := 2.11.2
SYFT_VERSION       := 1.44.0
RELEASE_TOOLS := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/trivium/release
RELEASE_PATH  := PATH="$(RELEASE_TOOLS)/bin:$$PATH"
RELEASE_DIR   := cmd/trivium/deploy/release
GORELEASER    := $(RELEASE_PATH) goreleaser release --clean --config $(RELEASE_DIR)/goreleaser.yaml
installed = ($(RELEASE_PATH); command -v $1 >/dev/null)

.PHONY: release-tools dist test-dist test-deploy release
release-tools:
	@{ $(call installed,goreleaser) && $(call installed,syft); } || ! command -v micromamba >/dev/null || \
		micromamba create -q -y -p $(RELEASE_TOOLS) -c conda-forge goreleaser=$(GORELEASER_VERSION) syft=$(SYFT_VERSION) || true
	@$(call installed,goreleaser) || GOBIN=$(RELEASE_TOOLS)/bin $(GO) install github.com/goreleaser/goreleaser/v2@v$(GORELEASER_VERSION)
	@$(call installed,syft) || GOBIN=$(RELEASE_TOOLS)/bin $(GO) install github.com/anchore/syft/cmd/syft@v$(SYFT_VERSION)

# SKIP names further steps of GoReleaser to leave out, such as sbom.
dist: release-tools ## build archives, packages, SBOMs and checksums in dist/ for PLATFORMS (default: Linux and macOS, amd64 and arm64)
	version=$$(sh $(RELEASE_DIR)/version.sh) && SNAPSHOT_VERSION=$$version $(GORELEASER) --snapshot \
		--skip=docker,sign $(if $(SKIP),--skip=$(SKIP)) $(if $(findstring linux,$(or $(PLATFORMS),linux)),,--skip=nfpm)

test-dist: ## check this platform's release files and the order of package versions; needs root on Debian
	command -v rpm >/dev/null || { apt-get update -qq && apt-get install -y -qq --no-install-recommends rpm; }
	$(MAKE) dist PLATFORMS=linux/$$($(GO) env GOARCH)
	$(RELEASE_PATH) $(GO) test -count=1 -v -run '^TestRelease' ./integration/deploy -dist "$$PWD/dist"

test-deploy: ## run the packages, image, Compose file and chart under systemd, Podman and Kubernetes; RUN selects tests; needs root on Debian, and micromamba
	$(MAKE) dist PLATFORMS=linux/$$($(GO) env GOARCH) SKIP=archive,sbom
	$(GO) test -c -o bin/deploy.test ./integration/deploy
	integration/deploy/sandbox/sandbox.sh test -test.v -test.timeout 1h -test.run '$(or $(RUN),^Test(Systemd|Image|Compose|Kubernetes))'

release: release-tools ## build, sign and publish the tagged commit and its images; the release workflow runs it
	mkdir -p bin
	sh $(RELEASE_DIR)/notes.sh "$$(git describe --tags --exact-match)" >bin/release-notes.md
	$(GORELEASER) --release-notes bin/release-notes.md

clean: ## remove build output
	rm -rf bin dist integration/clients/node_modules integration/java/*/target
