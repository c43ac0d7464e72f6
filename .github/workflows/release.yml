name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+", "v[0-9]+.[0-9]+.[0-9]+-*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  test-long:
    uses: ./.github/workflows/nightly.yml

  release:
    needs: [test, test-long]
    runs-on: ubuntu-latest
    timeout-minutes: 60
    permissions:
      contents: write # the release and its files
      packages: write # the images
      id-token: write # the identity with which cosign signs
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
          cache: false
      - uses: sigstore/cosign-installer@v4.0.0
      - uses: docker/setup-buildx-action@v3
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ secrets.GITHUB_TOKEN }}
      - run: make release-tools
      - run: make release IMAGE="ghcr.io/${GITHUB_REPOSITORY,,}"
        env:
          GITHUB_TOKEN: ${{ secrets.GITHUB_TOKEN }}
          GORELEASER_CURRENT_TAG: ${{ github.ref_name }} # a commit may also have a pre-release tag
