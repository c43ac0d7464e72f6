##@ Further static checks

# A linter is the binary in LINT_DIR or on the PATH. Without one, go builds the pinned version.
GOLANGCI_LINT_VERSION := 2.16.0
ACTIONLINT_VERSION    := 1.7.12
BUF_VERSION           := 1.66.0
BIOME_VERSION         := 2.4.10
RUFF_VERSION          := 0.16.9
SHELLCHECK_VERSION    := 0.11.0
GOVULNCHECK_VERSION   := 1.11.0
LINT_DIR := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/trivium/lint
linter = $(or $(wildcard $(LINT_DIR)/bin/$1),$(shell command -v $1),$(GO) run $2)
# golangci-lint refuses a module that needs a newer Go than the one that built it, so it is always built here.
GOLANGCI_LINT ?= $(GO) run github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v$(GOLANGCI_LINT_VERSION)
ACTIONLINT    ?= $(call linter,actionlint,github.com/rhysd/actionlint/cmd/actionlint@v$(ACTIONLINT_VERSION))
BUF           ?= $(or $(wildcard $(LINT_DIR)/bin/buf),$(shell command -v buf),$(GO) tool -modfile=.ci/tools/go.mod buf)
# Go cannot build Biome, ruff and ShellCheck. Without them, their steps are skipped, which fails in CI.
BIOME         ?= $(or $(wildcard $(LINT_DIR)/bin/biome),$(shell command -v biome),$(if $(shell command -v npx),npx --yes @biomejs/biome@$(BIOME_VERSION)))
format_console = $(if $(BIOME),cd protocols/admin/console && $(BIOME) format $1,@echo "skipped the console's formatter, which needs Biome or Node.js")
RUFF          ?= $(or $(wildcard $(LINT_DIR)/bin/ruff),$(wildcard bin/ruff/bin/ruff),$(shell command -v ruff))
SHELLCHECK    ?= $(or $(wildcard $(LINT_DIR)/bin/shellcheck),$(shell command -v shellcheck))
# Cached findings hold absolute paths, so checkouts cannot share a cache.
export GOLANGCI_LINT_CACHE ?= $(CURDIR)/bin/lint-cache

.PHONY: lint-scripts
lint-scripts: ## lint JavaScript with Biome, Python with ruff and shell scripts with ShellCheck; a part of `make check`
	BIOME='$(BIOME)' RUFF='$(RUFF)' SHELLCHECK='$(SHELLCHECK)' bash .ci/lint/run.sh

.PHONY: vet-darwin
vet-darwin: ## check that the program and all tests compile for macOS
	GOOS=darwin GOARCH=arm64 $(GO) vet ./...

LINT_PACKAGES := actionlint=$(ACTIONLINT_VERSION) buf=$(BUF_VERSION) biome=$(BIOME_VERSION) ruff=$(RUFF_VERSION) shellcheck=$(SHELLCHECK_VERSION)

.PHONY: linters govulncheck
linters: ## install the linters other than golangci-lint with micromamba, so that `make check` need not compile them
	ls $(foreach package,$(LINT_PACKAGES),$(LINT_DIR)/conda-meta/$(subst =,-,$(package))-*.json) >/dev/null 2>&1 || \
		micromamba create -q -y -p $(LINT_DIR) -c conda-forge $(LINT_PACKAGES)

bin/ruff/bin/ruff:
	python3 -m venv bin/ruff && bin/ruff/bin/python -m pip install -q ruff==$(RUFF_VERSION)

govulncheck: ## report known vulnerabilities in the code that Trivium calls; needs the network
	$(GO) run golang.org/x/vuln/cmd/govulncheck@v$(GOVULNCHECK_VERSION) ./...
