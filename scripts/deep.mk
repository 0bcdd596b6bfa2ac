# The targets of the deep tier, and the benchmarks. The Makefile includes this file.

SEEDS    ?= 20000
CLUSTERS ?= 10000
STEADY   ?= 500
SESSIONS ?= 5000
FUZZTIME ?= 60s
ROUNDS   ?= 20
MINUTES  ?= 10
KILLS    ?= 100
BENCH    ?= .
HISTORY_SECONDS ?= 60
MEMORY = 0

DEEP = -tags integration,deep
E2E  = $(GOTEST) $(DEEP) ./internal/test/e2e -timeout 0 -v

DEEP_PARTS = test-matrix mutants test-race test-long sim fuzz kill kill-postgres kill-sdks kill-joint history chaos failover neighbours versions test-servers test-deploy

# The race detector would slow the simulations down many times, and does not see the child processes of e2e and the SDKs.
# Some seeds of sim/single do run under it, to show that shards share no memory.
UNRACED = -race -slowrace -$(SIM) -$(E2ETESTS) -$(SDKS)

##@ The deep tier

test-deep: $(if $(PARTS),,check-deps) ## all of the following, for hours; or only PARTS='sim fuzz'
	$(MAKE) --keep-going -j1 $(or $(PARTS),$(DEEP_PARTS)) PARTS= FIRST_SEED=$(or $(FIRST_SEED),$$(date +%s)000)
	$(if $(PARTS),,@$(TIERS) check deep $(patsubst %,$(TIMINGS)/%.json,test-combinations test-long mysql-8.4 test-deploy))

test-matrix: export ASSENT_TEST_MATRIX = whole
test-matrix: ## the combinations of tests, servers, frameworks and modes that test-integration leaves out
	$(MAKE) --keep-going -j1 test-slow-races test-combinations test-sdks

test-combinations: check-deps
	@rm -f $(TIMINGS)/$@.json
	@$(RECORD) $(GOTEST) $(call select,matrix)

test-slow-races: check-deps
	@rm -f $(TIMINGS)/$@.json
	@$(RECORD) $(RACETEST) $(FILL) $(call select,slowrace)
	@$(RECORD) env CGO_ENABLED=1 $(GO) -C examples/gorm test -vet=off -count=1 $(RACEFLAGS) $(JSON) -tags integration .

mutants: ## plant each known bug, or MUTANTS='name name': some test must fail for each
	scripts/mutants.sh $(MUTANTS)

test-race: test-slow-races ## the race detector on all tests that test-integration runs without it
	@rm -f $(TIMINGS)/$@.json
	@$(RECORD) $(RACETEST) $(call select,-deep $(UNRACED))

test-long: ## every test with the tag "deep" once, and a build for macOS
	@scripts/install-test-deps.sh deep
	GOOS=darwin $(GO) vet ./...
	@rm -f $(TIMINGS)/$@.json
	@$(TIERS) run $(TIMINGS)/$@.json $(GOTEST) $(JSON) $(DEEP) -timeout 3h -p 1 $$($(TIERS) select deep -matrix)

# The simulators run one after the other, because each uses all CPUs. A failure does not stop the later ones.
sim: ## SEEDS runs of each simulator, CLUSTERS of clusters and STEADY of steady load, from FIRST_SEED on
	@failed=; for batch in single:$(SEEDS) actions:$(SEEDS) order:$(SEEDS) keys:$(SEEDS) records:$(SEEDS) cluster:$(CLUSTERS) steady:$(STEADY); do \
		echo "== $${batch%:*}: $${batch#*:} seeds from $(or $(FIRST_SEED),0)"; \
		$(GOTEST) $(SIM)/$${batch%:*} -timeout 0 -v -run '^Test(Restore)?Seeds|^TestFaultsSpare' \
			-seed $(or $(FIRST_SEED),0) -seeds $${batch#*:} || failed="$$failed $${batch%:*}"; \
	done; \
	test -z "$$failed" || { echo "these simulators failed:$$failed"; exit 1; }

fuzz: ## every fuzz target for FUZZTIME
	@set -e; for dir in $$(grep -rl --include='*_test.go' --exclude-dir=node_modules '^func Fuzz' . | xargs -n1 dirname | sort -u); do \
		for target in $$(grep -rhoE '^func Fuzz[A-Za-z0-9_]*' $$dir/*_test.go | cut -c6-); do \
			echo "== $$dir $$target"; \
			$(GO) test -tags integration -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) $$dir; \
		done; \
	done

kill: ## ROUNDS of SIGKILL at every named point under load
	$(E2E) -run Kill -kill.rounds $(ROUNDS)

kill-postgres: ## MINUTES of kills while money moves between two databases
	$(E2E) -run KillPostgres -kill.minutes $(MINUTES)

kill-sdks: ## MINUTES of kills while money moves between all four languages
	$(SDKTEST) -timeout 0 -v -run TestTransfer -transfer.duration $(MINUTES)m

kill-joint: ## MINUTES of kills and pauses while Java pods make joint commits in PostgreSQL and MySQL databases
	$(if $(ASSENT_TEST_MYSQL),,@scripts/install-test-deps.sh servers)
	ASSENT_TEST_MYSQL=$(or $(ASSENT_TEST_MYSQL),$(CURDIR)/bin/servers/mysql-8.4) \
		$(GOTEST) $(DEEP) $(SDKS) -timeout 0 -v -run TestJointTransfer -joint.duration $(MINUTES)m

history: ## SESSIONS simulated histories, then a real one with HISTORY_SECONDS of kills
	$(GOTEST) $(SIM)/sessions -timeout 0 -v -run 'TestSessions$$' -seed $(or $(FIRST_SEED),0) -seeds $(SESSIONS)
	$(E2E) -run TestHistories -history.seconds $(HISTORY_SECONDS)

chaos: ## MINUTES of random faults in a cluster; CHAOS_SEED repeats their order
	$(E2E) -run 'TestChaos$$' -chaos.minutes $(MINUTES) -chaos.seed $(or $(CHAOS_SEED),0)

failover: ## KILLS of leaders under load: how long nothing commits
	$(E2E) -run 'TestFailoverGap$$' -failover.kills $(KILLS)

neighbours: ## MINUTES of faults that must not affect unrelated transactions
	$(E2E) -run 'TestNeighbours$$' -neighbours.minutes $(MINUTES)

versions: ## ROUNDS of upgrades from the previous release and back, under load; then a restart from each older one
	$(E2E) -run '^TestVersions' -versions.rounds $(ROUNDS)
	$(E2E) -run 'TestOlderVersions$$|TestHeaderPaysOnceAcrossADirectUpgrade'

test-servers: ## other servers and versions, which it installs; or only PARTS
	@scripts/install-test-deps.sh servers
	scripts/test-servers.sh $(PARTS)

test-deploy: ## the release, packages under systemd, the chart and the Compose file
	@scripts/install-test-deps.sh deploy
	cd deploy && $(GOLANGCI) run --build-tags integration,deep,deploy ./...
	@rm -f $(TIMINGS)/$@.json
	@PATH="$$PATH:$(CURDIR)/bin" $(TIERS) run $(TIMINGS)/$@.json $(GO) -C deploy test -json $(DEEP),deploy -count=1 -p 1 -timeout 90m ./...

test-packaging: ## the part of test-deploy that needs no conda
	@scripts/install-test-deps.sh deep
	$(GO) -C deploy test -vet=off -count=1 -timeout 60m $(DEEP) ./...

##@ Measurements

performance: ## the results of docs/reference/performance.md; ARGS names benchmarks, or is -resume, -update, -render or -trial
	$(GO) run ./scripts/performance $(ARGS)

bench: build ## the benchmarks that match BENCH, then the coordinator as a whole
	$(GO) test $(DEEP) -run '^$$' -bench '$(BENCH)' -benchmem -benchtime 300ms $$($(GO) list $(DEEP) ./... | grep -v '$(SDKS:.%=%)$$')
	$(GO) run ./scripts/performance experiment suite

bench-sdks: ## each SDK, or one SDK, beside hand-written HTTP calls; MEMORY=100000 measures its heap
	$(SDKTEST) -timeout 0 -v -run '^$$' -bench 'SDK/$(SDK)' -benchtime 1x -sdk.memory $(MEMORY)

fleet: ## the same load on 20, 3,000 and 10,000 services, and faults among 3,000
	$(E2E) -run TestFleet $(ARGS)
