##@ Further suites that CI runs

# test-ci leaves the rest of test-full to a job of its own, because all of it would take too long for .ci/run.
# race-short runs the unit tests of RACE_PACKAGES, so test-ci does not run them again.
CI_PACKAGES      = $(filter-out $(shell $(GO) list $(FAST_PACKAGES)) $(RACE_PACKAGES),$(shell $(GO) list ./...))
# These cluster tests cover races between nodes, or a failover, a split or growth from end to end.
CI_CLUSTER_TESTS := PromotedStandbyHasEveryKindOfState InterruptedPromotionLeavesTheClusterServing LedgerOverPausesAndACrash AddedNodesTakeOverLoad SplitKeepsTheStateOfClients AMQPSurvivesFailover MQTTSurvivesFailover \
	QoS2RepeatedBeforeItsAnswer QoS2RepeatedBeforeItsRelease SettledBeforeAPlannedChange \
	InputPrecedesWillAndTakeover PublishAcrossDataGroups PublishDoesNotRecreateQueueDeletedOnAnotherNode \
	SessionOrderAcrossNodes KafkaForwardedDeletionIsAudited StandbyConsumerTakesOverInOrder
CI_FOLLOWER_TESTS := RequeueKeepsOrder DeadLetterHops Overflow BindingsRoute TxPublish OutcomesOfPublishes OutcomesOfDeliveries \
	Paho5 SessionKept Retained SharedSubscription FullQueueAmongOthers IdempotentProducer ShareMemberOfQueue TransactionsCommitAndAbortAcrossTopics \
	StompPy ReceiptsKeepTheOrderOfTheSends
# These tests put an upper bound on real time, which no test of `make test` does.
CI_TIMED_TESTS := KeepAlive SIGTERMDrains
empty :=
any_of = '^Test($(subst $(empty) $(empty),|,$(strip $1)))$$'

.PHONY: test-ci
test-ci: build clients ## the fast tests of the other packages, and a sample of the crash, cluster, tiered and follower tests
	@$(GOTEST) -short -timeout 15m $(CI_PACKAGES)
	$(GOTEST) -short -timeout 15m $(RACE_SKIPPED_PACKAGES) -run $(call any_of,$(RACE_SKIPPED_TESTS))
	$(GOTEST) -timeout 15m ./integration/protocols/mqtt ./integration/operations/serve -run $(call any_of,$(CI_TIMED_TESTS))
	$(GOTEST) -timeout 15m ./integration/failures/crash ./integration/system/ordinary
	$(GOTEST) -timeout 15m ./integration/features/shovels -run '^TestBridgeSurvivesFaults$$/Mosquitto'
	$(GOTEST) -timeout 15m ./integration/features/tiered ./kernel/datagroup/store -run $(call any_of,ReadersWaitOutAnOutage SplitHistories)
	$(GOTEST) -p 1 -timeout 15m ./integration/failures/cluster/... -run $(call any_of,$(CI_CLUSTER_TESTS))
	$(MAKE) test-follower PACKAGES='$(filter-out %/mixed,$(PROTOCOL_PACKAGES))' RUN=$(subst $$,$$$$,$(call any_of,$(CI_FOLLOWER_TESTS)))

# The tests of each protocol, and of what connects them.
PROTOCOL_PACKAGES := $(addprefix ./integration/,protocols/amqp protocols/amqp10 protocols/mqtt protocols/kafka protocols/stomp protocols/mixed)

.PHONY: test-follower
test-follower: build ## the protocol tests, through a follower of three nodes; RUN selects tests
	TEST_FOLLOWER=1 $(GOTEST) -timeout 1h -run '$(RUN)' $(or $(PACKAGES),$(PROTOCOL_PACKAGES))

.PHONY: build-checked test-laws test-laws-long
build-checked: # the broker that checks its invariants at run time
	$(GO) build -tags invariants -ldflags '$(LDFLAGS)' -o bin/trivium.checked ./cmd/trivium

# LAWS holds further flags of the test: -at-once N, -corrected, -keep-going, -known, -nodes N, -addition NAME, -shrink DURATION, -steps.
test-laws: build-checked ## check laws on random installations: SEEDS (default 16) seeds from TEST_SEED (1), or new ones for MINUTES
	TRIVIUM_BIN=$(call absolute,bin/trivium.checked) $(GO_TEST) -timeout 0 -v -run '^TestLaws$$' ./integration/system/laws \
		-seeds $(or $(SEEDS),16) -minutes $(or $(MINUTES),0) $(LAWS)

test-laws-long: # for the nightly workflow, and with RELEASE_SEEDS for a release
ifdef RELEASE_SEEDS
	$(MAKE) test-laws SEEDS=200 MINUTES=0 LAWS='-corrected $(LAWS)'
else
	$(MAKE) test-laws MINUTES=$(or $(MINUTES),60)
endif

##@ The race detector

# The packages that replicate messages and change the cluster. GitHub gives them a job of their own.
RACE_REPLICATION := kernel/datagroup/store kernel/datagroup/leader metasvc/cluster
# race-short leaves out these packages, whose tests take too long under the race detector. `make race` has them all.
RACE_EXCLUDED := $(RACE_REPLICATION) kernel/node metasvc metasvc/controller metasvc/placement
RACE_EXCLUDED += kernel/control/topology/scenarios kernel/node/datadir kernel/rules/access/scenarios
# It also leaves out these, which start no goroutines. CI runs their tests without the race detector.
RACE_EXCLUDED += kernel/datagroup/store/internal/fsm kernel/rules/access sharegroup storage/checkpoint storage/keyfile storage/record storage/segment
# It skips these tests of the other packages, which are slow under the race detector. test-ci runs them without it.
RACE_SKIPPED_TESTS := TenantDeleteIsAtomic CrashDuringChange AllStateSurvivesRestart CrashEverywhere Log CompactionModel \
	PowerLossDuringLinkedFlushLosesNothing LayoutKeepsReplaysCheapAndCopiesFew JoinChangesOnlyBoundaries \
	FirstLoadAfterAnUpgradeUndoesNoChange PasswordIsComparedInEveryForm FailuresOfOtherUsersDelayNobodyAtTheirAddress
RACE_SKIPPED_PACKAGES = $(sort $(addprefix ./,$(dir $(shell grep -rlE --include='*_test.go' \
	$(foreach test,$(RACE_SKIPPED_TESTS),-e '^func Test$(test)\b') $(RACE_ROOTS:./%/...=%)))))
RACE_ROOTS    := ./kernel/... ./metasvc/... ./sharegroup/... ./storage/... ./protocols/...
RACE_PACKAGES ?= $(filter-out $(addprefix %/trivium/,$(RACE_EXCLUDED)),$(shell $(GO) list $(RACE_ROOTS)))
RACE_GO = CGO_ENABLED=1 $(GO)

.PHONY: race race-short
race: ## all unit tests under the race detector, without the planted bugs; needs a C compiler
	$(RACE_GO) test -race $(RESUME) -timeout 3h $(RACE_ROOTS)

.PHONY: race-compile
race-compile: ## only compile the packages of `make race-short`, into Go's build cache
	@$(RACE_GO) list -race -export -test -deps $(RACE_PACKAGES) >/dev/null

race-short: ## the part of `make race` that CI runs
	$(RACE_GO) test -race -short -p $(JOBS) -timeout 15m -skip $(call any_of,$(RACE_SKIPPED_TESTS)) $(RACE_PACKAGES)

.PHONY: race-replication
race-replication: ## the part of `make race` that tests the store, its leaders and the cluster
	$(RACE_GO) test -race -timeout 2h $(addprefix ./,$(RACE_REPLICATION))

.PHONY: race-binary
race-binary: ## the fast black-box tests of each protocol and some cluster tests, against a binary with the race detector
	$(RACE_GO) build -race -o bin/trivium.race ./cmd/trivium
	TRIVIUM_BIN=$(call absolute,bin/trivium.race) $(GO_TEST) -short -p 2 -timeout 30m $(addprefix ./integration/,protocols/mqtt protocols/amqp protocols/amqp10 protocols/kafka protocols/stomp protocols/mixed features/shovels features/routes)
	TRIVIUM_BIN=$(call absolute,bin/trivium.race) $(GO_TEST) -p 1 -timeout 30m ./integration/failures/cluster/... -run '^Test(WaitingMethods|QoS2Repeated|LedgerOverPausesAndACrash|AddedNodesTakeOverLoad)'
