# Build from the repository root:
#
#   docker build -f cmd/trivium/deploy/docker/Dockerfile -t trivium .
#
# A release sets BINARY=prebuilt, so that the image has the same binary as the archive.
ARG BINARY=compiled

FROM --platform=$BUILDPLATFORM golang:1.27 AS base
RUN mkdir /empty

FROM base AS compiled
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG TARGETOS TARGETARCH VERSION=dev
RUN CGO_ENABLED=0 GOOS=$TARGETOS GOARCH=$TARGETARCH go build -trimpath -buildvcs=false \
      -ldflags "-s -w -X github.com/trivium-mq/trivium/cmd/trivium/server.Version=$VERSION" \
      -o /out/trivium ./cmd/trivium \
 && sh cmd/trivium/deploy/release/licenses.sh /out/LICENSES-go.txt

FROM scratch AS prebuilt
COPY trivium bin/LICENSES-go.txt /out/

FROM ${BINARY} AS binary

FROM scratch
ARG VERSION=dev
LABEL org.opencontainers.image.source=https://github.com/trivium-mq/trivium \
      org.opencontainers.image.licenses=Apache-2.0 \
      org.opencontainers.image.version=$VERSION
COPY --from=base /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=binary /out/trivium /usr/bin/trivium
COPY --from=binary /out/LICENSES-go.txt /usr/share/doc/trivium/
COPY LICENSE /usr/share/doc/trivium/copyright
COPY protocols/admin/console/static/lib/LICENSES.txt /usr/share/doc/trivium/LICENSES-console.txt
COPY cmd/trivium/deploy/docker/trivium.yaml /etc/trivium/trivium.yaml
# New volumes inherit the owner of these directories.
COPY --from=base --chown=65532:65532 /empty /var/lib/trivium
COPY --from=base --chown=65532:65532 /empty /etc/trivium/certs
# serve --dev keeps its data here.
COPY --from=base --chown=65532:65532 /empty /tmp
USER 65532:65532
# The listeners are set in a file, because variables would override a user's "listen: off".
ENV TRIVIUM_CONFIG=/etc/trivium/trivium.yaml \
    TRIVIUM_NODE_DATA=/var/lib/trivium
VOLUME /var/lib/trivium
EXPOSE 1883 5672 9092 15672
HEALTHCHECK --interval=10s --timeout=10s --start-period=5m CMD ["/usr/bin/trivium", "health"]
ENTRYPOINT ["/usr/bin/trivium"]
CMD ["serve"]
