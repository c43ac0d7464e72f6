name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+", "v[0-9]+.[0-9]+.[0-9]+-*"]

permissions:
  contents: read

# These apply only to the jobs of this file. A called workflow does not inherit them, and fixes its seeds itself.
env:
  RAPID_SEED: 1
  TEST_SEED: 1

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  test-dist:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    # The target expects root on Debian.
    container:
      image: golang:1.27-bookworm
    env:
      GOTOOLCHAIN: auto # the image may be older than the version in go.mod
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          fetch-depth: 0 # the version comes from the tags
      - uses: ./.github/actions/debian
      - run: make test-dist

  # A release candidate has a hyphen in its tag, and does not need the long suites.
  test-long:
    if: ${{ !contains(github.ref_name, '-') }}
    uses: ./.github/workflows/nightly.yml
    with:
      release-seeds: true

  release:
    needs: [test, test-dist, test-long]
    # Without a status function such as cancelled(), GitHub would skip this job whenever it skips test-long.
    if: >-
      !cancelled() &&
      needs.test.result == 'success' &&
      needs.test-dist.result == 'success' &&
      (needs.test-long.result == 'success' || contains(github.ref_name, '-'))
    runs-on: ubuntu-latest
    timeout-minutes: 60
    permissions:
      contents: write # the release and its files
      packages: write # the images
      id-token: write # the identity with which cosign signs
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@924ae3a1cded613372ab5595356fb5720e22ba16 # v6.5.0
        with:
          go-version: "1.27" # go.mod names the oldest version that compiles, which may lack security fixes
          check-latest: true
          cache: false
      # `make release-tools` gets GoReleaser and Syft through micromamba.
      - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
        with:
          init-shell: none
      - uses: sigstore/cosign-installer@faadad0cce49287aee09b3a48701e75088a2c6ad # v4.0.0
      - uses: docker/setup-buildx-action@8d2750c68a42422c14e847fe6c8ac0403b4cbd6f # v3.12.0
      - uses: docker/login-action@c94ce9fb468520275223c153574b00df6fe4bcc9 # v3.7.0
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ secrets.GITHUB_TOKEN }}
      - run: make release-tools
      - run: make release IMAGE="ghcr.io/${GITHUB_REPOSITORY,,}"
        env:
          GITHUB_TOKEN: ${{ secrets.GITHUB_TOKEN }}
          GORELEASER_CURRENT_TAG: ${{ github.ref_name }} # a commit may also have a pre-release tag
