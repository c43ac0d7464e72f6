#!/bin/bash
# Runs in the sandbox. Builds the image as a release does, around the release's binary.
set -euo pipefail

# No registry is needed: a few files stand in for the golang image, of which this variant runs only mkdir.
mkdir -p /base/etc/ssl/certs
cd /base
cp -L --parents /bin/sh /bin/mkdir $(ldd /bin/mkdir | grep -o '/[^ ]*') .
touch etc/ssl/certs/ca-certificates.crt
dockerfile=/share/src/cmd/trivium/deploy/docker/Dockerfile
tar c . | podman import -q -c 'ENV PATH=/bin' - "docker.io/library/$(grep -o 'golang:[^ ]*' $dockerfile)"

# Buildah 1.28 cannot name a stage with an ARG. Only Docker's image format has health checks.
sed 's/FROM ${BINARY}/FROM prebuilt/' $dockerfile >/Dockerfile
podman build -q --pull-never --format docker --isolation chroot -f /Dockerfile -t docker.io/library/trivium /share/src
