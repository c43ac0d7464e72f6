# `make dist` builds a snapshot from this file, and `make release` publishes a tag.
# Paths are relative to the repository root.
version: 2
project_name: trivium

env:
  - CGO_ENABLED=0
  - PLATFORMS={{ envOrDefault "PLATFORMS" "linux/amd64 linux/arm64 darwin/amd64 darwin/arm64" }}
  - IMAGE={{ envOrDefault "IMAGE" "trivium" }}

before:
  hooks:
    - sh cmd/trivium/deploy/release/licenses.sh bin/LICENSES-go.txt
    - sh cmd/trivium/deploy/release/chart.sh {{ .Version }} {{ .Env.IMAGE }}

snapshot:
  version_template: "{{ .Env.SNAPSHOT_VERSION }}"

# Only a whole build can be skipped, so each platform has its own.
builds:
  - &build
    id: linux-amd64
    targets: [linux_amd64_v1]
    skip: '{{ not (contains .Env.PLATFORMS "linux/amd64") }}'
    main: ./cmd/trivium
    flags: [-trimpath, -buildvcs=false]
    ldflags: ["-s -w -X github.com/trivium-mq/trivium/cmd/trivium/server.Version={{ .Version }}"]
  - <<: *build
    id: linux-arm64
    targets: [linux_arm64_v8.0]
    skip: '{{ not (contains .Env.PLATFORMS "linux/arm64") }}'
  - <<: *build
    id: darwin-amd64
    targets: [darwin_amd64_v1]
    skip: '{{ not (contains .Env.PLATFORMS "darwin/amd64") }}'
  - <<: *build
    id: darwin-arm64
    targets: [darwin_arm64_v8.0]
    skip: '{{ not (contains .Env.PLATFORMS "darwin/arm64") }}'

archives:
  - id: program
    wrap_in_directory: true
    files:
      - LICENSE
      - README.md
      - CHANGELOG.md
      - docs
      - {src: bin/LICENSES-go.txt, strip_parent: true}
      - {src: protocols/admin/console/static/lib/LICENSES.txt, dst: console, strip_parent: true}
      - {src: cmd/trivium/deploy/monitoring/*, dst: monitoring}
  - id: chart
    meta: true
    formats: [tgz]
    name_template: "trivium-{{ .Version }}"
    files:
      - {src: bin/chart, dst: trivium}

# The package version of v0.1.0-rc.1 is 0.1.0~rc.1, which sorts before 0.1.0.
nfpms:
  - formats: [deb, rpm]
    section: net
    priority: optional
    maintainer: The Trivium maintainers
    license: Apache-2.0
    homepage: https://github.com/trivium-mq/trivium
    description: |-
      Message broker for AMQP, MQTT and Kafka
      Clients of all three protocols share one replicated log.
    overrides:
      deb: {dependencies: [passwd]}
      rpm: {dependencies: [shadow-utils]}
    contents:
      - src: cmd/trivium/deploy/package/trivium.service
        dst: /usr/lib/systemd/system/trivium.service
        file_info: {mode: 0644}
      - src: cmd/trivium/deploy/package/trivium.yaml
        dst: /etc/trivium/trivium.yaml
        type: config|noreplace
        file_info: {mode: 0640} # it may hold secrets; postinst sets its group
      - src: cmd/trivium/deploy/package/environment
        dst: /etc/trivium/environment
        type: config|noreplace
        file_info: {mode: 0600}
      - src: cmd/trivium/deploy/monitoring/*
        dst: /usr/share/trivium/monitoring/
        file_info: {mode: 0644}
      - src: LICENSE
        dst: /usr/share/doc/trivium/copyright
        file_info: {mode: 0644}
      - src: protocols/admin/console/static/lib/LICENSES.txt
        dst: /usr/share/doc/trivium/LICENSES-console.txt
        file_info: {mode: 0644}
      - src: bin/LICENSES-go.txt
        dst: /usr/share/doc/trivium/LICENSES-go.txt
        file_info: {mode: 0644}
    scripts:
      postinstall: cmd/trivium/deploy/package/postinst
      preremove: cmd/trivium/deploy/package/prerm
      postremove: cmd/trivium/deploy/package/postrm

sboms:
  - artifacts: archive
    ids: [program]
    args: [$artifact, --output, spdx-json=$document]
    env: [SYFT_CHECK_FOR_APP_UPDATE=false]

checksum:
  name_template: SHA256SUMS

dockers:
  - &image
    goarch: amd64
    image_templates: ["{{ .Env.IMAGE }}:{{ .Version }}-amd64"]
    build_flag_templates:
      - --platform=linux/amd64
      - &prebuilt --build-arg=BINARY=prebuilt
      - &version --build-arg=VERSION={{ .Version }}
      - &provenance --provenance=false # docker manifest cannot combine images that have attestations
    use: buildx
    dockerfile: cmd/trivium/deploy/docker/Dockerfile
    extra_files:
      - LICENSE
      - bin/LICENSES-go.txt
      - protocols/admin/console/static/lib/LICENSES.txt
      - cmd/trivium/deploy/docker/trivium.yaml
  - <<: *image
    goarch: arm64
    image_templates: ["{{ .Env.IMAGE }}:{{ .Version }}-arm64"]
    build_flag_templates: [--platform=linux/arm64, *prebuilt, *version, *provenance]

docker_manifests:
  - name_template: "{{ .Env.IMAGE }}:{{ .Version }}"
    image_templates: &images
      - "{{ .Env.IMAGE }}:{{ .Version }}-amd64"
      - "{{ .Env.IMAGE }}:{{ .Version }}-arm64"
  - name_template: "{{ .Env.IMAGE }}:latest"
    image_templates: *images
    skip_push: auto # not for pre-releases

# cosign signs with the workflow's identity, so there is no key to store. The checksums cover all files.
signs:
  - cmd: cosign
    artifacts: checksum
    signature: ${artifact}.sigstore.json
    args: [sign-blob, --yes, "--bundle=${signature}", "${artifact}"]

docker_signs:
  - artifacts: all
    args: [sign, --yes, "${artifact}@${digest}"]

release:
  prerelease: auto
