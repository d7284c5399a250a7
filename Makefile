# What a developer and CI call. `make demo` is the place to start; CONTRIBUTING.md says more.

GO          ?= go
RELEASE     := $(shell cat cmd/ringside/VERSION)
# After the release's tag, git adds the number of later commits. An export has no .git, and must not take the tags of a
# repository that it happens to lie in.
VERSION     ?= $(patsubst v%,%,$(shell test -e .git && git describe --tags --match 'v$(RELEASE)' --dirty 2>/dev/null || echo $(RELEASE)))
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

.PHONY: build help install uninstall dist demo test-setup test test-fast test-faults soak drivers docs vet vet-linux lint fmt-check staticcheck bench proof fuzz clean

build: ## bin/ringside, one static binary, as it is released
	CGO_ENABLED=0 $(GO) build -pgo=$(PROFILE) -trimpath -ldflags '-s -w -X main.released=$(VERSION) -X main.revision=$(REVISION)' -o '$(OUTPUT)' ./cmd/ringside

help: ## this list
	@echo 'make TARGET, where TARGET is one of these. CONTRIBUTING.md has their variables.'
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  %-12s %s\n", $$1, $$2 }' Makefile

install: ## the binary and its shell completions, below DESTDIR and PREFIX
	@GO='$(GO)' PREFIX='$(PREFIX)' DESTDIR='$(DESTDIR)' scripts/install

uninstall: ## removes what make install has put there; it touches no server
	@PREFIX='$(PREFIX)' DESTDIR='$(DESTDIR)' scripts/install --remove

dist: ## archives, Debian packages and checksums in dist/; PLATFORMS=linux/amd64 FORMATS=tar.gz make fewer
	@GO='$(GO)' VERSION='$(VERSION)' PROFILE='$(PROFILE)' PLATFORMS='$(PLATFORMS)' FORMATS='$(FORMATS)' scripts/dist

demo: ## a throwaway cluster on 127.0.0.1, until Ctrl-C; ARGS='--caches 5' changes it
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

test-fast: ## the tests that need no server; PACKAGES=./ring/... and TESTFLAGS='-run X -v' choose
	@$(RUNNER) fast $(PACKAGES) $(TESTFLAGS)

test-setup:
	@scripts/setup race pooler

# `make test test-faults` runs each test once: test then leaves out what test-faults runs under the race detector.
test: ## what a change needs: one build, the package tests, both ports on real servers, cached results
	@scripts/setup pooler
	@$(RUNNER) $(if $(filter test-faults,$(MAKECMDGOALS)),-before-faults) test $(PACKAGES) $(TESTFLAGS)

test-faults: test-setup ## the race detector, a short form of each fault, other system tests, the README, the last release
	@$(RUNNER) faults $(PACKAGES) $(TESTFLAGS)

soak: ## the long tests: all kill points, large tables, other languages, network faults; RESUME=1 resumes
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

lint: fmt-check vet staticcheck ## gofmt, vet for Linux and macOS, staticcheck and shellcheck
	@if command -v shellcheck >/dev/null; then shellcheck scripts/* packaging/deb/p* .ci/run examples/*/*.sh; else echo 'lint: shellcheck is not installed; the scripts were not checked'; fi

fmt-check:
	@unformatted="$$(gofmt -l .)"; if [ -n "$$unformatted" ]; then echo "not gofmt'ed:"; echo "$$unformatted"; exit 1; fi

staticcheck: # tests too; the tag changes the files of one package only
	$(GO) run $(STATICCHECK) ./...
	$(GO) run $(STATICCHECK) -tags failpoint ./internal/failpoint
	$(GO) -C examples/lint run $(STATICCHECK) ./...
	$(GO) -C systemtest/keys/testdata/asynq run $(STATICCHECK) ./...
	$(GO) -C systemtest/apps/testdata/rueidis run $(STATICCHECK) ./...

# BENCH selects Go benchmarks. SIDE, COST, MOVE, OVERLOAD, SQLCOST, SCATTER and FULL are the flags of the programs under
# loadtest, as in SIDE='--only get1 --rounds 9'.
bench: ## all benchmarks, each against its bound; docs/design/benchmarks.md has the results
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

# RUNS=seed, serve, ^near, results, standbys, relay or cutovers selects runs, and RINGSIDE_SEED=1 repeats a schedule.
proof: ## checked reads and writes while everything fails, PROOF=10m for each run
	@scripts/setup race
	RINGSIDE_PROOF=$(PROOF) $(GO) test -count=1 -timeout 0 -v -run '^TestProof$$/$(RUNS)' $(TESTFLAGS) ./systemtest

fuzz: ## every fuzz target, FUZZTIME each
	@scripts/setup
	@scripts/fuzz $(FUZZTIME)

clean: ## removes bin and dist
	rm -rf bin dist
