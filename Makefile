# Assent. `make help` lists the targets. Run `make check` while you work; `make test` must pass before a merge.

GO       ?= go
SEEDS    ?= 20000
CLUSTERS ?= 10000
FUZZTIME ?= 60s
ROUNDS   ?= 20
MINUTES  ?= 10
KILLS    ?= 100
HISTORY_SECONDS ?= 60
SESSIONS ?= 5000
MUTANTS  ?=
PARTS    ?=
BENCH    ?= .

# Only the command line sets these, because the environment may use the names for something else.
SDK    =
MEMORY = 0

# Everything is compiled as a release is, so that checks, tests and packages share what has been compiled.
export CGO_ENABLED := 0
export GOFLAGS := $(shell $(GO) env GOFLAGS) -trimpath

# packages lists the packages that match the regular expression $(2); with $(1) = -v, those that do not.
packages = $$($(GO) list ./... | grep $(1) -E '$(2)')

# These tests only compute, and the race detector makes them many times slower, so they run without
# it. Some seeds of internal/test/sim/single also run with it, to show that shards share no memory.
SIMULATIONS = /internal/(lock|shard|txn|test/sim/(actions|cluster|exhaust|order|sessions|single|steady))$$
CHECKERS    = /internal/test/(check|compat)$$

# `make check` leaves out these packages, whose tests take minutes or need other programs.
SLOW = /(cmd/assent|participant|rm/rmtest|examples/.*|internal/(agent/.*|cluster|console|replog|test/(check|client|e2e|[a-z]+test|sim/(cluster|exhaust|order|sessions|steady))))$$

# `make test-go` leaves out these packages and tests. The console's tests get an accessibility checker from
# npm, and Kafka runs on Java.
TOOLCHAIN_PACKAGES = /internal/(console|agent/kafka)$$
TOOLCHAIN_TESTS    = TestKafkaGuide|TestBenchBrokers/kafka|TestShopBrokers/kafka

# The tests of the SDKs have a build tag, which keeps them out of ./... They run other programs, so the race
# detector would find nothing, and Go's test cache would miss changes.
SDKTEST = $(if $(SDK),$(if $(wildcard sdk/$(SDK)/test.sh),,$(error SDK must be typescript, python or java)))$(GOTEST) -tags sdks -count=1 ./internal/test/sdks

# `make lint` includes every check of vet, so `go test` need not repeat them for each kind of build.
GOTEST = $(GO) test -vet=off

# The race detector needs its own build of every package. That is faster without debug information, which
# `go test` discards, and with less garbage collection in the compiler and linker. Only that build needs cgo:
# the programs that tests build reuse the packages that `make lint` has compiled.
# Pointer checks are off in SQLite, which is translated from C and would spend half its time on them.
RACETEST = CGO_ENABLED=1 $(GOTEST) -race -gcflags=all=-dwarf=false -gcflags='modernc.org/...=-dwarf=false -d=checkptr=0' \
	-toolexec='env GOGC=400' -exec='env CGO_ENABLED=0'

# The linters are pinned here, and not in go.mod, so that users of the module do not carry them.
GOLANGCI = $(GO) run github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v2.15.0

# Go files under version control or about to be; generated ones are formatted too.
GOFILES = $(shell find . \( -name '.?*' -o -name testdata -o -name node_modules \) -prune -o -name '*.go' -print)

# The packages with generated files, or with files for one of the tests' build tags.
VET = $(sort $(dir $(shell grep -lE '^// Code generated |^//go:build .*(mutants|failpoints|previouslevel)' $(GOFILES))))

.DEFAULT_GOAL := help
.PHONY: help deps build release check test test-go test-real-time test-simulated test-packaging test-sdks test-servers test-deploy lint lint-go lint-console
.PHONY: deps-go fmt fuzz sim mutants kill kill-postgres kill-sdks chaos failover versions neighbours history bench bench-sdks proto demo

help: ## this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-13s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)
	@echo
	@echo "  make sim SEEDS=$(SEEDS) CLUSTERS=$(CLUSTERS)   make fuzz FUZZTIME=$(FUZZTIME)   make kill ROUNDS=$(ROUNDS)   make mutants MUTANTS='name name'   make test-sdks SDK=python"

deps: ## install the missing programs that the tests need (a C compiler for the race detector, databases, brokers, Prometheus, a browser, the SDKs' toolchains)
	@scripts/install-test-deps.sh

deps-go:
	@scripts/install-test-deps.sh go

build: ## bin/assent, static
	$(GO) build -o bin/assent ./cmd/assent

release: ## dist/: binaries, packages, image, SDKs, SBOM and checksums; VERSION, TARGETS and PUSH are optional
	$(GO) -C deploy run ./release --out ../dist --version "$(VERSION)" --targets "$(TARGETS)" --push "$(PUSH)"

check: lint ## formatting, linters and the fast tests, in about five minutes with a warm cache
	$(GOTEST) $(call packages,-v,$(SLOW)|/internal/test/arch$$)

# The tests include a bounded share of the long runs below: simulated seeds, the corpora of the fuzz
# targets, one round of kills, and every planted bug. Each -j2 pairs a job that often waits with one
# that only computes. The remaining jobs take the place of whichever ends first.
test: ## everything that must pass
	$(MAKE) -j2 deps lint-go
	$(MAKE) lint-console
	$(MAKE) -j2 test-real-time test-simulated test-sdks test-packaging

test-go: ## the Go tests and linters that need no Node.js, Python or Java; it lists what it leaves out
	$(MAKE) -j2 deps-go lint-go
	$(MAKE) -j2 test-real-time test-simulated test-packaging GO_ONLY=1
	@echo 'Left out, because they need Node.js, Python or Java (`make test` runs them):'
	@echo '  targets   lint-console test-sdks'
	@echo '  packages  $(TOOLCHAIN_PACKAGES)'
	@echo '  tests     $(TOOLCHAIN_TESTS)'

# Tests that depend on the real clock. The longest packages are named first, so that they start first.
test-real-time:
	$(GOTEST) $(call packages,,$(CHECKERS))
	$(GOTEST) -tags previouslevel -run PreviousLevel ./internal/txn ./internal/shard
	$(RACETEST) -timeout 60m $(if $(GO_ONLY),-skip '$(TOOLCHAIN_TESTS)') ./internal/test/e2e ./participant ./internal/replog ./internal/test/client \
		$(call packages,-v,$(SIMULATIONS)|$(CHECKERS)|/internal/test/arch$$$(if $(GO_ONLY),|$(TOOLCHAIN_PACKAGES)))

# Tests in virtual time. They run at low priority, on the CPU time that test-real-time leaves idle, so
# they do not delay its processes but need long timeouts. mutants.sh lowers its own priority.
test-simulated:
	nice $(GOTEST) -timeout 90m $(call packages,,$(SIMULATIONS))
	nice env $(RACETEST) -timeout 90m ./internal/test/sim/single -seeds 40
	scripts/mutants.sh $(MUTANTS)

test-packaging:
	$(GO) -C deploy test -vet=off ./...

test-sdks: deps ## the SDKs for TypeScript, Python and Java, and an audited transfer across all languages; or only one SDK
	$(SDKTEST) -timeout 90m $(if $(SDK),-run 'TestSDK/^$(SDK)$$')

test-servers: ## the agents and the SDK against other servers and versions, which it installs, and their long runs; or only PARTS
	@scripts/install-test-deps.sh servers
	scripts/test-servers.sh $(PARTS)

test-deploy: ## the whole release, packages under systemd, the chart and the Compose file, with real processes
	@scripts/install-test-deps.sh deploy
	cd deploy && $(GOLANGCI) run --build-tags deploy ./...
	PATH="$$PATH:$(CURDIR)/bin" $(GO) -C deploy test -tags deploy -count=1 -p 1 -timeout 90m ./...

# The console's checkers, as package-lock.json pins them.
NPM = internal/console/testdata
$(NPM)/node_modules/.package-lock.json: $(NPM)/package-lock.json
	cd $(NPM) && npm ci --ignore-scripts --no-audit --no-fund --prefer-offline

lint: lint-go lint-console ## formatting, vet and other linters, the architecture's rules, generated files, and the console's types

# golangci-lint includes vet. `go vet` covers what it skips: generated files, and files with build tags.
lint-go:
	@unformatted="$$(gofmt -l $(GOFILES))"; test -z "$$unformatted" || { echo "gofmt -w is needed for:" $$unformatted; exit 1; }
	$(GOTEST) ./internal/test/arch
	$(GOLANGCI) run --build-tags sdks ./...
	cd deploy && $(GOLANGCI) run ./...
	$(GO) vet -tags mutants,failpoints,previouslevel $(VET)
	scripts/proto.sh --check

lint-console: $(NPM)/node_modules/.package-lock.json
	$(NPM)/node_modules/.bin/tsc --allowJs --checkJs --noEmit --strict --noUnusedLocals --skipLibCheck --target es2022 --moduleDetection force internal/console/static/console.js

fmt: ## format as `make lint` wants it
	$(GOLANGCI) fmt ./...

sim: ## SEEDS simulated coordinators, as many with actions and with order keys, and CLUSTERS simulated clusters; a failing seed prints how to run it alone
	$(GO) test ./internal/test/sim/single -count=1 -timeout 0 -v -run TestSeeds -seeds $(SEEDS)
	$(GO) test ./internal/test/sim/actions -count=1 -timeout 0 -v -run TestSeeds -seeds $(SEEDS)
	$(GO) test ./internal/test/sim/order -count=1 -timeout 0 -v -run TestSeeds -seeds $(SEEDS)
	$(GO) test ./internal/test/sim/cluster -count=1 -timeout 0 -v -run TestSeeds -seeds $(CLUSTERS)

fuzz: ## every fuzz target for FUZZTIME
	@set -e; for dir in $$(grep -rl --include='*_test.go' --exclude-dir=node_modules '^func Fuzz' . | xargs -n1 dirname | sort -u); do \
		for target in $$(grep -rhoE '^func Fuzz[A-Za-z0-9_]*' $$dir/*_test.go | cut -c6-); do \
			echo "== $$dir $$target"; \
			$(GO) test -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) $$dir; \
		done; \
	done

mutants: ## plant each known bug (or MUTANTS): some test must fail for each
	scripts/mutants.sh $(MUTANTS)

kill: ## ROUNDS of SIGKILL at every named point under load, with an audit after each
	$(GO) test ./internal/test/e2e -count=1 -timeout 0 -v -run Kill -kill.rounds $(ROUNDS)

history: ## HISTORY_SECONDS of killing while clients append and read, with a check of their results; SESSIONS seeds of the same in simulation
	$(GO) test ./internal/test/sim/sessions -count=1 -timeout 0 -v -run 'TestSessions$$' -seeds $(SESSIONS)
	$(GO) test ./internal/test/e2e -count=1 -timeout 0 -v -run TestHistories -history.seconds $(HISTORY_SECONDS)

kill-postgres: ## MINUTES of killing coordinator, servers, agents and service while money moves between two databases
	$(GO) test ./internal/test/e2e -count=1 -timeout 0 -v -run KillPostgres -kill.minutes $(MINUTES)

kill-sdks: ## MINUTES of killing nodes, services, agents and databases while money moves between all four languages
	$(SDKTEST) -timeout 0 -v -run TestTransfer -transfer.duration $(MINUTES)m

chaos: ## MINUTES of breaking nodes, networks, services and databases of a cluster at random, with an audit every 90 s; CHAOS_SEED repeats an order of faults
	$(GO) test ./internal/test/e2e -count=1 -timeout 0 -v -run 'TestChaos$$' -chaos.minutes $(MINUTES) -chaos.seed $(or $(CHAOS_SEED),0)

failover: ## KILLS of leaders under load: how long nothing commits
	$(GO) test ./internal/test/e2e -count=1 -timeout 0 -v -run 'TestFailoverGap$$' -failover.kills $(KILLS)

neighbours: ## MINUTES of a cluster with a dead service, a shard that is intermittently absent and a wrong clock, beside a healthy one: unrelated transactions must be unaffected
	$(GO) test ./internal/test/e2e -count=1 -timeout 0 -v -run 'TestNeighbours$$' -neighbours.minutes $(MINUTES)

versions: ## ROUNDS of changing the nodes of a cluster to this version and back to each release, under load; then with open sagas
	$(GO) test ./internal/test/e2e -count=1 -timeout 0 -v -run 'TestVersions$$' -versions.rounds $(ROUNDS)
	$(GO) test ./internal/test/e2e -count=1 -timeout 0 -v -run TestVersionsWithSagas -versions.all

bench: ## benchmarks matching BENCH, then the coordinator as a whole; docs/reference/performance.md says what to expect
	$(GO) test -run '^$$' -bench '$(BENCH)' -benchmem -benchtime 300ms ./...
	$(GO) run ./cmd/assent bench --suite

bench-sdks: ## each SDK, or only one SDK, beside hand-written HTTP calls; with MEMORY=100000, its heap over that many transactions
	$(SDKTEST) -timeout 0 -v -run '^$$' -bench 'SDK/$(SDK)' -benchtime 1x -sdk.memory $(MEMORY)

proto: ## generate Go code and api/openapi.json from the proto files
	scripts/proto.sh

demo: ## a coordinator that is killed again and again, two ledgers, an audit
	$(GO) run ./cmd/assent demo
