# Paths are relative to the repository root. dist.sh sets the variables.
name: trivium
arch: ${DEB_ARCH}
version: ${DEB_VERSION}
version_schema: none
section: net
priority: optional
maintainer: The Trivium maintainers
license: Apache-2.0
homepage: https://github.com/trivium-mq/trivium
description: |-
  Message broker for AMQP 0-9-1, MQTT and Kafka
  Clients of all three protocols share one replicated log.
depends: [passwd]
contents:
  - src: ${DEB_BINARY}
    dst: /usr/bin/trivium
    expand: true
  - src: cmd/trivium/deploy/deb/trivium.service
    dst: /lib/systemd/system/trivium.service
    file_info: {mode: 0644}
  - src: cmd/trivium/deploy/deb/trivium.yaml
    dst: /etc/trivium/trivium.yaml
    type: config|noreplace
    file_info: {mode: 0644}
  - src: cmd/trivium/deploy/deb/environment
    dst: /etc/trivium/environment
    type: config|noreplace
    file_info: {mode: 0600}
  - src: LICENSE
    dst: /usr/share/doc/trivium/copyright
    file_info: {mode: 0644}
  - src: protocols/admin/console/static/lib/LICENSES.txt
    dst: /usr/share/doc/trivium/LICENSES-console.txt
    file_info: {mode: 0644}
  - src: dist/LICENSES-go.txt
    dst: /usr/share/doc/trivium/LICENSES-go.txt
    file_info: {mode: 0644}
scripts:
  postinstall: cmd/trivium/deploy/deb/postinst
  preremove: cmd/trivium/deploy/deb/prerm
  postremove: cmd/trivium/deploy/deb/postrm
