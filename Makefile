# What a developer and CI call. `make demo` is the place to start; CONTRIBUTING.md says more.

GO          ?= go
# An export has no .git, and must not take the version of a repository that it happens to lie in.
VERSION     ?= $(shell test -e .git && git describe --tags --always --dirty 2>/dev/null || echo unknown)
REVISION    ?= $(shell test -e .git && git describe --always --abbrev=12 --exclude='*' --dirty=+ 2>/dev/null)
STATICCHECK ?= honnef.co/go/tools/cmd/staticcheck@v0.8.2
# What the compiler knows of how the program is used: CONTRIBUTING.md. Without it (off) a first build takes half as long.
PROFILE     ?= cmd/ringside/serve.pgo
PREFIX      ?= /usr/local
DESTDIR     ?=
PLATFORMS   ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64
FORMATS     ?= tar.gz deb
OUTPUT      := bin/ringside
PACKAGES    ?=
TESTFLAGS   ?=
RESUME      ?=
TIMEOUT     ?= 60m
# How long make proof goes on: at least 2,000,000 checked reads and 100,000 writes are wanted.
PROOF       ?= 10m
RUNS        ?=
FUZZTIME    ?= 30s
BENCH       ?= .
BENCHTIME   ?= 100ms
SIDE        ?=
COST        ?=
MOVE        ?=
OVERLOAD    ?=
SQLCOST     ?=
SCATTER     ?=
FULL        ?=
ARGS        ?=

.PHONY: build install uninstall dist demo test-setup test test-fast test-faults soak drivers docs vet vet-linux lint fmt-check staticcheck bench proof fuzz clean

build: ## bin/ringside, one static binary, as it is released
	CGO_ENABLED=0 $(GO) build -pgo=$(PROFILE) -trimpath -ldflags '-s -w -X main.released=$(VERSION) -X main.revision=$(REVISION)' -o '$(OUTPUT)' ./cmd/ringside

install: ## the program and its shell completions, below DESTDIR and PREFIX
	@GO='$(GO)' PREFIX='$(PREFIX)' DESTDIR='$(DESTDIR)' scripts/install

uninstall: ## removes what make install has put there; it touches no server
	@PREFIX='$(PREFIX)' DESTDIR='$(DESTDIR)' scripts/install --remove

dist: ## archives, Debian packages and their checksums in dist/; PLATFORMS=linux/amd64 and FORMATS=tar.gz make fewer
	@GO='$(GO)' VERSION='$(VERSION)' PROFILE='$(PROFILE)' PLATFORMS='$(PLATFORMS)' FORMATS='$(FORMATS)' scripts/dist

demo: ## everything for real on 127.0.0.1, until interrupted; ARGS='--caches 5' and so on
	@scripts/setup
	@GOGC=400 $(MAKE) --no-print-directory build PROFILE=off
	@exec bin/ringside demo $(ARGS)

# With -trimpath, clones and the releases that systemtest/compat builds share the build cache. The compiler is faster if
# it writes nothing for debuggers, and it and the tests are faster if they collect less often. The demo
# has the same flags, so that the tests reuse its SQL parser, the longest part of a build.
CHECKS := demo test-fast test test-faults soak drivers docs vet vet-linux staticcheck proof
$(CHECKS): export GOFLAGS := $(shell $(GO) env GOFLAGS 2>/dev/null) -buildvcs=false -trimpath -gcflags=all=-dwarf=false
$(filter-out demo,$(CHECKS)): export GOGC ?= 400
RUNNER = $(GO) run ./internal/rig/runner

test-fast: ## the tests that need no server, in a minute; PACKAGES=./ring/... and TESTFLAGS='-run X -v' choose
	@$(RUNNER) fast $(PACKAGES) $(TESTFLAGS)

test-setup:
	@scripts/setup race pooler

# `make test test-faults` runs each test once: test then leaves out what test-faults runs under the race detector.
test: ## what a change needs: one build, the package tests, both ports on real servers, cached results
	@scripts/setup pooler
	@$(RUNNER) $(if $(filter test-faults,$(MAKECMDGOALS)),-before-faults) test $(PACKAGES) $(TESTFLAGS)

test-faults: test-setup ## the race detector, a short form of each fault, the other system tests, the README, the last release
	@$(RUNNER) faults $(PACKAGES) $(TESTFLAGS)

soak: ## the rest, with a new seed: all kill points, large tables, other languages, network faults; RESUME=1 resumes
	@scripts/setup race pooler clients queues sql drivers bench metrics page network dist deploy
	@$(GO) -C examples/lint test -count=1 ./...
	@$(RUNNER) -revision='$(REVISION)' $(if $(RESUME),-resume) soak $(PACKAGES) $(TESTFLAGS)

drivers: ## the part of make soak that runs psycopg, asyncpg, JDBC and ActiveRecord through the SQL port
	@scripts/setup drivers
	@$(RUNNER) soak ./systemtest/sql -run '^TestDriver' $(TESTFLAGS)

docs: ## the generated pages of docs/reference
	$(GO) test -count=1 -run '^TestReferencePage' ./cmd/ringside ./sidecar ./sidecar/admin -update

vet-linux:
	GOOS=linux $(GO) vet ./...

vet: vet-linux # both systems: what the other one builds must compile here too
	GOOS=darwin $(GO) vet ./...
	$(GO) vet -tags failpoint ./...
	$(GO) -C examples/lint vet ./...
	$(GO) -C systemtest/keys/testdata/asynq vet ./...
	$(GO) -C systemtest/apps/testdata/rueidis vet ./...

lint: fmt-check vet staticcheck
	@if command -v shellcheck >/dev/null; then shellcheck scripts/* packaging/deb/p* .ci/run examples/*/*.sh; else echo 'lint: shellcheck is not installed; the scripts were not checked'; fi

fmt-check:
	@unformatted="$$(gofmt -l .)"; if [ -n "$$unformatted" ]; then echo "not gofmt'ed:"; echo "$$unformatted"; exit 1; fi

staticcheck: # tests too; the tag changes the files of one package only
	$(GO) run $(STATICCHECK) ./...
	$(GO) run $(STATICCHECK) -tags failpoint ./internal/failpoint
	$(GO) -C examples/lint run $(STATICCHECK) ./...
	$(GO) -C systemtest/keys/testdata/asynq run $(STATICCHECK) ./...
	$(GO) -C systemtest/apps/testdata/rueidis run $(STATICCHECK) ./...

bench: ## BENCH='Lookup' chooses; those of systemtest fail over their bounds; then ringside beside twemproxy, SIDE='--only get1 --rounds 9', with the near cache, SIDE='--only near', beside PostgreSQL, COST='--only herd'; what a move costs, MOVE='--rounds 3'; 40 sidecars that are asked for too much, OVERLOAD='--rounds 1'; beside PgBouncer, SQLCOST='--only simple,tpcb'; cached results, SQLCOST='--only results', on busy tables, SQLCOST='--only busy', with a standby, SQLCOST='--only standby'; SQL across shards, SCATTER='--scale 0.1'; changes of a full cache, FULL='--only 100B --phases add'
	@scripts/setup bench pooler
	missed=; \
	$(GO) test -run '^$$' -bench '$(BENCH)' -benchtime $(BENCHTIME) -benchmem $(TESTFLAGS) $$($(GO) list ./... | grep -v -x -e ringside/systemtest -e ringside/systemtest/guest -e ringside/systemtest/sql -e ringside/systemtest/compat -e ringside/systemtest/engine) || missed=1; \
	$(GO) test -run '^$$' -bench '$(BENCH)' -benchtime 1x -timeout $(TIMEOUT) -p 1 $(TESTFLAGS) ./systemtest ./systemtest/guest ./systemtest/sql ./systemtest/compat ./systemtest/engine || missed=1; \
	$(GO) run ./loadtest/fullcache $(FULL) || missed=1; \
	$(GO) run ./loadtest/sidebyside $(SIDE) && \
	$(GO) run ./loadtest/rowcost $(COST) && \
	$(GO) run ./loadtest/movecost $(MOVE) && \
	$(GO) run ./loadtest/overload $(OVERLOAD) && \
	$(GO) run ./loadtest/sqlcost $(SQLCOST) && \
	$(GO) run ./loadtest/scattercost $(SCATTER) && \
	test -z "$$missed" # a benchmark over its bound fails the target, and keeps no other from running

proof: ## PROOF=10m of reads and writes of rows and plain keys while everything fails, with every reply checked, as long with the near cache, as many reads of cached results, with misses on standbys, with more sidecars than pollers, and 300 cut-overs; RINGSIDE_SEED=1 repeats a schedule; RUNS=seed, serve, ^near, results, standbys, relay or cutovers chooses
	@scripts/setup race
	RINGSIDE_PROOF=$(PROOF) $(GO) test -count=1 -timeout 0 -v -run '^TestProof$$/$(RUNS)' $(TESTFLAGS) ./systemtest

fuzz: ## every fuzz target, FUZZTIME each
	@scripts/setup
	@scripts/fuzz $(FUZZTIME)

clean:
	rm -rf bin dist
