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
	$(RELEASE_PATH) $(GO) test -count=1 -v -run '^TestRelease' ./integration/operations/deploy -dist "$$PWD/dist"

test-deploy: ## run the packages, image, Compose file and chart under systemd, Podman and Kubernetes; RUN selects tests; needs root on Debian, and micromamba
	$(MAKE) dist PLATFORMS=linux/$$($(GO) env GOARCH) SKIP=archive,sbom
	$(GO) test -c -o bin/deploy.test ./integration/operations/deploy
	integration/operations/deploy/sandbox/sandbox.sh test -test.v -test.timeout 1h -test.run '$(or $(RUN),^Test(Systemd|Image|Compose|Kubernetes))'

release: release-tools ## build, sign and publish the tagged commit and its images; the release workflow runs it
	mkdir -p bin
	sh $(RELEASE_DIR)/notes.sh "$${GORELEASER_CURRENT_TAG:-$$(git describe --tags --exact-match)}" >bin/release-notes.md
	$(GORELEASER) --release-notes bin/release-notes.md
